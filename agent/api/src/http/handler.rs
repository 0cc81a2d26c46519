//! The context of a handler, and helpers that parse ids and request bodies.

use super::acl;
use super::route::Permission;
use crate::acl::Caller;
use crate::call::{Call, Plan, Reply};
use lictor_base::time::Instant;
use lictor_catalog::Authorizer;
use lictor_catalog::acl::{Access, Noting, Resource};
use lictor_catalog::model::NodeName;
use lictor_config::facts::Facts;
use lictor_core::view::{LocalView, View};
use schemars::JsonSchema;
use serde::Deserialize as _;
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
    pub(super) fn filtered(&self, reply: Reply, seen: &Noting<'_>) -> Reply {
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

/// Parses the body, and checks its field names against `T`. Like Go's decoder, it ignores what follows the first value.
pub(super) fn parse_body<T: JsonSchema>(call: &Call) -> Result<Value, Reply> {
    parse_body_with::<T>(call, |cause| decode_error(cause))
}

/// As [`parse_body`], with `refuse` building the error response.
pub(super) fn parse_body_with<T: JsonSchema>(
    call: &Call,
    refuse: impl Fn(&dyn Display) -> Reply,
) -> Result<Value, Reply> {
    let parsed = json(call).map_err(|cause| refuse(&cause))?;
    super::openapi::fields::check::<T>(&parsed).map_err(|unknown| refuse(&unknown))?;
    Ok(parsed)
}

/// The body as JSON. A truncated body gives the error text of Go's decoder.
pub(super) fn json(call: &Call) -> Result<Value, String> {
    if call.body.iter().all(u8::is_ascii_whitespace) {
        return Err("EOF".to_owned());
    }
    lictor_base::json::check_size(&call.body).map_err(|error| error.to_string())?;
    let value = Value::deserialize(&mut serde_json::Deserializer::from_slice(&call.body));
    value.map_err(|error| if error.is_eof() { "unexpected EOF".to_owned() } else { error.to_string() })
}

pub(super) fn decode_error(cause: impl Display) -> Reply {
    Reply::text(400, format!("Request decode failed: {cause}"))
}
