//! What every handler is given, and how it reads ids and bodies.

use super::acl;
use super::route::Permission;
use crate::acl::Speaker;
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
    /// The client.
    pub speaker: &'a Speaker,
}

impl<'a> Context<'a> {
    /// The node of the agent that the client called.
    pub(super) fn called_node(&self, call: &'a Call) -> &'a NodeName {
        call.agent.as_ref().unwrap_or(&self.facts.node_name)
    }

    /// Refuses a client that may not do this.
    pub(super) fn require(&self, access: Access, resource: Resource, name: &str) -> Result<(), Reply> {
        let asked = self.speaker.may.ask(access, resource, name);
        asked.map_err(|right| acl::denied(self.speaker, &right, Permission::Filtered))
    }

    /// A reply with what the client may see of a list, and whether that is all.
    pub(super) fn filtered(&self, reply: Reply, seen: &Noting<'_>) -> Reply {
        if seen.left_out() && self.speaker.hears_of_filters() { reply.with(acl::FILTERED, "true") } else { reply }
    }
}

/// Decides what to do with a call. `rest` is the decoded id in the path. An `Err` is an early answer.
pub type Handler = fn(&Context<'_>, &Call, rest: &str) -> Result<Plan, Reply>;

/// Whether the answer is indented: `?pretty`, or always under `-dev`.
pub fn pretty(facts: &Facts, call: &Call) -> bool {
    facts.config.dev || call.params.has("pretty")
}

/// The name at the end of the path.
pub(super) fn require_name(rest: &str, missing: &'static str) -> Result<String, Reply> {
    if rest.is_empty() { Err(Reply::text(400, missing)) } else { Ok(rest.to_owned()) }
}

/// The body as JSON, with only the fields that `T` has. Like Go's decoder, it ignores what follows the first value.
pub(super) fn parse_body<T: JsonSchema>(call: &Call) -> Result<Value, Reply> {
    parse_body_with::<T>(call, |cause| decode_error(cause))
}

/// As [`parse_body`], with another prefix for errors.
pub(super) fn parse_body_with<T: JsonSchema>(
    call: &Call,
    refuse: impl Fn(&dyn Display) -> Reply,
) -> Result<Value, Reply> {
    let parsed = json(call).map_err(|cause| refuse(&cause))?;
    super::openapi::fields::check::<T>(&parsed).map_err(|unknown| refuse(&unknown))?;
    Ok(parsed)
}

/// The body as JSON. The error is the cause, as Go's decoder words it if the body is cut short.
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
