//! The request bodies of the HTTP API. The server decodes these types with
//! [`Object::decode`](lictor_base::json::Object::decode), its clients send them, and the OpenAPI document describes them.
//!
//! A body is not validated: each handler converts it into the catalog's types. As in Go, a field that is absent or `null`
//! has its zero value, so a field is an `Option` only where that value means something else. A field is a `Value` where
//! its conversion has an error text of its own. Errors of decoding follow the order of the fields.

#[macro_use]
mod schema;

pub mod acl;
pub mod catalog;
pub mod check;
pub mod connect;
pub mod operator;
pub mod query;
pub mod service;
pub mod session;
#[cfg(test)]
mod tests;
pub mod txn;
mod value;

pub use value::{Ignored, Span};
