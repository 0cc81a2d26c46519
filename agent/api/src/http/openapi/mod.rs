//! `/v1/openapi.json`: the OpenAPI 3.1 description of the API, generated from the table of routes that serves it.
//!
//! Each route describes its purpose, parameters and responses ([`Doc`]). The parameters are defined in [`param`]. Responses
//! are described by the types that are serialised, and requests by the types of [`lictor_bodies`], which are decoded.
//! [`fields`] refuses requests with unknown fields.
//!
//! One extension tells clients what to rely on: `x-refused` on a parameter is the status for a value that does not
//! match its schema, or that names nothing. Without it, any value is accepted.

pub(super) mod document;
pub mod fields;
pub(super) mod mesh;
pub mod param;
#[cfg(test)]
mod tests;
pub(super) mod unions;

use param::Param;
use schemars::generate::{Contract, SchemaSettings};
use schemars::{JsonSchema, Schema, SchemaGenerator};

/// The documentation of an operation.
#[derive(Clone, Copy, Debug)]
pub struct Doc {
    /// One sentence, without the full stop.
    pub summary: &'static str,
    pub params: &'static [&'static [Param]],
    /// The body of a request, if the operation reads one.
    pub body: Option<Content>,
    /// Whether the body is required.
    pub body_required: bool,
    /// The possible bodies of a response: several if a parameter or header chooses, none if there is no body.
    pub answers: &'static [Content],
    /// Other statuses of this operation, and their meaning.
    pub others: &'static [Other],
}

/// The content of a body.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    Json(Make),
    /// Data of this media type.
    Media(&'static str),
}

/// Makes the schema of a type.
pub type Make = fn(&mut SchemaGenerator) -> Schema;

/// A response that is not 200.
#[derive(Clone, Copy, Debug)]
pub struct Other {
    pub status: u16,
    pub text: &'static str,
    /// The possible bodies: several if that depends on the error.
    pub answers: &'static [Content],
}

/// Makes the schemas of the document.
fn generator(contract: Contract) -> SchemaGenerator {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    settings.contract = contract;
    settings.into_generator()
}

/// JSON with the schema of this type.
pub(crate) const fn json<T: JsonSchema>() -> Content {
    Content::Json(SchemaGenerator::subschema_for::<T>)
}

/// A response with this type.
pub(crate) const fn one<T: JsonSchema>() -> &'static [Content] {
    const { &[json::<T>()] }
}

/// A response with a list of this type.
pub(crate) const fn list<T: JsonSchema>() -> &'static [Content] {
    one::<Vec<T>>()
}

/// An error with a plain text.
pub(crate) const fn words(status: u16, text: &'static str) -> Other {
    Other { status, text, answers: &[TEXT] }
}

/// An error with this type as its body.
pub(crate) const fn shape<T: JsonSchema>(status: u16, text: &'static str) -> Other {
    Other { status, text, answers: one::<T>() }
}

pub(crate) const BYTES: Content = Content::Media("application/octet-stream");
pub(crate) const TEXT: Content = Content::Media("text/plain");
pub(crate) const EVENTS: Content = Content::Media("text/event-stream");
pub(crate) const ARCHIVE: Content = Content::Media("application/x-gzip");
pub(crate) const PEM: Content = Content::Media("application/pem-certificate-chain");
