//! The context of a handler, and helpers that parse ids and request bodies.

use super::acl;
use super::openapi::fields::{self, UnknownFieldError};
use super::properties::Property;
use super::route::Permission;
use crate::acl::Caller;
use crate::call::{Call, Plan, Reply};
use lictor_base::json::{BadField, Object, TooManyValues, check_size};
use lictor_base::time::Instant;
use lictor_catalog::Authorizer;
use lictor_catalog::acl::{Access, RecordingAuthorizer, Resource};
use lictor_catalog::model::NodeName;
use lictor_config::facts::Facts;
use lictor_core::view::{LocalView, View};
use schemars::JsonSchema;
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Display;

/// The data that a handler may read.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    pub view: &'a View,
    pub local: &'a LocalView,
    pub facts: &'a Facts,
    pub now: Instant,
    /// The time of day as Unix time in ms.
    pub unix_ms: u64,
    /// The caller: its identity and permissions.
    pub speaker: &'a Caller,
    /// The properties of the request's route; none where no route is served.
    pub properties: &'static [Property],
}

impl<'a> Context<'a> {
    /// The node of the agent that the client called.
    pub(super) fn called_node(&self, call: &'a Call) -> &'a NodeName {
        call.agent.as_ref().unwrap_or(&self.facts.node_name)
    }

    /// Fails with 403 unless the caller has this permission.
    pub(super) fn require(&self, access: Access, resource: Resource, name: &str) -> Result<(), Reply> {
        let permitted = self.speaker.may.ask(access, resource, name);
        permitted.map_err(|right| acl::denied(self.speaker, &right, Permission::Filtered))
    }

    /// Adds the header that says that ACLs hid some rows, if they did and the caller may know it.
    pub(super) fn filtered(&self, reply: Reply, seen: &RecordingAuthorizer<'_>) -> Reply {
        if seen.left_out() && self.speaker.is_unresolved() {
            let cause = "this agent cannot resolve the token, because it reaches no server with a leader";
            return Reply::text(500, format!("No cluster leader: {cause}"));
        }
        if seen.left_out() && self.speaker.hears_of_filters() { reply.with(acl::FILTERED, "true") } else { reply }
    }
}

/// Turns a request into a plan. `rest` is the decoded id in the path. An `Err` is a response that is sent at once.
pub type Handler = fn(&Context<'_>, &Call, rest: &str) -> Result<Plan, Reply>;

/// Whether the response is indented: `?pretty`, or always under `-dev`.
pub fn pretty(facts: &Facts, call: &Call) -> bool {
    facts.config.dev || call.params.has("pretty")
}

/// The name at the end of the path, or 400 with the text `missing` if it is empty.
pub(super) fn require_name(rest: &str, missing: &'static str) -> Result<String, Reply> {
    if rest.is_empty() { Err(Reply::text(400, missing)) } else { Ok(rest.to_owned()) }
}

/// Why the body of a request does not decode. Clients know its texts from Go's decoder.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("EOF")]
    Empty,
    #[error("unexpected EOF")]
    Truncated,
    #[error(transparent)]
    TooLarge(#[from] TooManyValues),
    #[error(transparent)]
    Syntax(serde_json::Error),
    #[error(transparent)]
    UnknownField(#[from] UnknownFieldError),
    #[error(transparent)]
    Field(#[from] BadField),
    #[error("the body is no JSON object")]
    NoObject,
    #[error(transparent)]
    Document(#[from] lictor_notation::weak::Error),
}

/// Decodes the body, with the usual error response.
pub(super) fn parse_body<T: JsonSchema + DeserializeOwned>(call: &Call) -> Result<T, Reply> {
    decode_body(call).map_err(decode_error)
}

/// Decodes the body, after its field names are checked against `T`.
pub(super) fn decode_body<T: JsonSchema + DeserializeOwned>(call: &Call) -> Result<T, BodyError> {
    Ok(Object::decode(&checked_json::<T>(call)?)?)
}

/// Parses the body, and checks its field names against `T`.
pub(super) fn checked_json<T: JsonSchema>(call: &Call) -> Result<Value, BodyError> {
    let parsed = json(call)?;
    fields::check::<T>(&parsed)?;
    Ok(parsed)
}

/// Decodes a definition from a file, after its field names are checked against `T`.
pub(super) fn parse_document<T: JsonSchema + DeserializeOwned>(definition: &Value) -> Result<T, Reply> {
    fields::check::<T>(definition).map_err(decode_error)?;
    Object::decode(definition).map_err(decode_error)
}

/// The body as JSON. Like Go's decoder, it ignores what follows the first value.
pub(super) fn json(call: &Call) -> Result<Value, BodyError> {
    if call.body.iter().all(u8::is_ascii_whitespace) {
        return Err(BodyError::Empty);
    }
    check_size(&call.body)?;
    let value = Value::deserialize(&mut serde_json::Deserializer::from_slice(&call.body));
    value.map_err(|error| if error.is_eof() { BodyError::Truncated } else { BodyError::Syntax(error) })
}

pub(super) fn decode_error(cause: impl Display) -> Reply {
    Reply::text(400, format!("Request decode failed: {cause}"))
}
