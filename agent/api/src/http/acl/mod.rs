//! `/v1/acl/...` and `/v1/agent/token/...`: who may do what. Without access control, all of these endpoints say so.
//!
//! Changes are read and checked on the leader, which knows every policy and role that is linked.

pub mod agent;
mod grants;
pub mod login;
pub mod methods;
pub mod policies;
pub mod rights;
pub mod roles;
pub mod templates;
pub mod tokens;

use super::route::Permission;
use super::wire::UNKNOWN_TOKEN;
use super::{Context, value};
use crate::acl::{Speaker, Stranger};
use crate::call::{Call, Plan, Reply};
use lictor_base::json::BadField;
use lictor_catalog::acl::{Access, Resource, Right};
use lictor_catalog::store::Acl;
use schemars::JsonSchema;
use serde_json::Value;
use std::fmt::Display;
use uuid::Uuid;

/// Header of answers without the rows that the client may not see.
pub const FILTERED: &str = "x-consul-results-filtered-by-acls";
/// Header of refusals: the rule that the client's token lacks, as a policy has it.
pub const MISSING_RULE: &str = "x-lictor-missing-rule";

/// The time that Go's clients send where they mean none.
pub(super) const NEVER: &str = "0001-01-01T00:00:00Z";
/// Ids that begin like this are those of what every datacenter has.
const RESERVED: &str = "00000000-0000-0000-0000-0000000000";

/// The refusal of a client that lacks a right.
pub fn denied(speaker: &Speaker, right: &Right, permission: Permission) -> Reply {
    let terse = matches!(permission, Permission::ReadTersely(_))
        || right.resource == Resource::Event
        || (right.access, right.resource) == (Access::Read, Resource::Query);
    let text = if terse { "Permission denied".to_owned() } else { speaker.lacks(right) };
    Reply::text(403, text).with(MISSING_RULE, right.rule().to_string())
}

/// The refusal of a client whose token is not valid.
pub fn stranger(why: Stranger, permission: Permission) -> Reply {
    let status = match (why, permission) {
        (_, Permission::Own) => return Reply::text(403, UNKNOWN_TOKEN),
        (Stranger::Reserved, _) | (_, Permission::Write(Resource::Event)) => 500,
        (Stranger::Unknown | Stranger::Unfounded, _) => 403,
    };
    Reply::text(status, why.to_string())
}

/// Refuses a call while access control is off.
fn enabled(context: &Context<'_>) -> Result<(), Reply> {
    let off = || Reply::text(401, "ACL support disabled");
    context.facts.config.acl.enabled.then_some(()).ok_or_else(off)
}

/// As [`enabled`], for changes, which are checked on the leader. `Ok(false)`: this is another server, or one that leads but
/// has not yet made what every datacenter has. Without the feature level, the catalog refuses the change.
fn leads(context: &Context<'_>) -> Result<bool, Reply> {
    enabled(context)?;
    let store = &context.view.store;
    Ok(context.view.leading && (store.acl().is_founded() || store.feature_level() < Acl::LEVEL))
}

/// The body of a request; `kind` is what Consul calls it.
fn body<T: JsonSchema>(call: &Call, kind: &'static str) -> Result<Value, Reply> {
    value::<T>(call, |cause| undecoded(kind, cause))
}

/// What is wrong with a body. It begins as Go's errors do, by which clients of Consul know them.
fn as_go(cause: impl Display) -> String {
    let cause = cause.to_string();
    let known = cause == "EOF" || cause.starts_with("json: unknown field");
    if known { cause } else { format!("unexpected input: {cause}") }
}

/// The error of a definition that cannot be read.
fn undecoded(kind: &'static str, cause: impl Display) -> Reply {
    Reply::text(400, format!("{kind} decoding failed: {}", as_go(cause)))
}

/// The error of any other body that cannot be read.
fn unread(cause: &dyn Display) -> Reply {
    Reply::text(400, format!("Failed to decode request body: {}", as_go(cause)))
}

/// The error of a field with a wrong type.
fn field(kind: &'static str) -> impl Fn(BadField) -> Reply {
    move |bad| undecoded(kind, bad)
}

/// The error of a definition that cannot be taken.
fn wrong(text: impl Into<String>) -> Reply {
    Reply::text(500, text)
}

/// The id or name at the end of a path.
fn present<'t>(text: &'t str, what: &str) -> Result<&'t str, Reply> {
    if text.is_empty() { Err(Reply::text(400, format!("Missing {what}"))) } else { Ok(text) }
}

/// The id of a row, in the one form that Consul reads.
fn id(text: &str) -> Option<Uuid> {
    super::session::id(text)
}

/// The id in a parameter that a list is restricted to.
fn wanted(call: &Call, name: &str, kind: &'static str) -> Result<Option<Uuid>, Reply> {
    match call.params.get(name) {
        None | Some("") => Ok(None),
        Some(text) => id(text).map(Some).ok_or_else(|| no_index(kind)),
    }
}

/// The error of a text that is no id.
fn no_index(kind: &'static str) -> Reply {
    wrong(format!("failed acl {kind} lookup: index error: UUID must be 36 characters"))
}

/// Whether a name consists only of letters, digits, `-` and `_`, and of at most `max` of them.
fn is_plain(name: &str, max: usize) -> bool {
    (1..=max).contains(&name.len()) && name.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_'))
}

pub fn replication(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    super::wan::replication(context, call, rest)
}
