//! `/v1/acl/...` and `/v1/agent/token/...`: access control. With ACLs disabled, these endpoints respond with 401.
//!
//! The handlers parse and validate a request, and return a `Plan`. They never do I/O or change the store. Definitions
//! are validated on the leader, which knows every policy and role that they link to; elsewhere their handlers return
//! `Plan::Leader`. Resolving a request's token and parsing rules belong to `crate::acl`.
//!
//! `policies.rs`, `roles.rs` and `tokens.rs` serve those rows, and `grants.rs` parses what a role or token links to.
//! `templates.rs` shows the built-in policy templates. `methods.rs` serves auth methods and binding rules, by which
//! `login.rs` and `oidc.rs` exchange an external identity for a token. `invitations.rs` serves the invitations with
//! which machines enrol, `rights.rs` tests a token's permissions, and `agent.rs` replaces the agent's own tokens. This file has the
//! shared parsers and error responses, including the denial that other routes use too.

pub mod agent;
mod grants;
pub mod invitations;
pub mod login;
pub mod methods;
pub mod oidc;
pub mod policies;
pub mod rights;
pub mod roles;
pub mod templates;
pub mod tokens;

use super::Context;
use super::handler::{BodyError, decode_body};
use super::route::Permission;
use super::wire::UNKNOWN_TOKEN;
use crate::acl::{Caller, PERMISSION_DENIED, TOKEN_NOT_FOUND, TokenError};
use crate::call::{Call, Plan, Reply};
use lictor_catalog::acl::{Access, Resource, Right};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use uuid::Uuid;

/// The header that marks a response from which ACLs have removed rows.
pub const FILTERED: &str = "x-consul-results-filtered-by-acls";
/// The header of a denial that names the rule that the caller's token lacks, in the syntax of a policy.
pub const MISSING_RULE: &str = "x-lictor-missing-rule";

/// Go's zero time, which Go clients send for an unset timestamp.
pub(super) const ZERO_TIME: &str = "0001-01-01T00:00:00Z";
/// The prefix of the ids of built-in policies and tokens.
const RESERVED_ID_PREFIX: &str = "00000000-0000-0000-0000-0000000000";

/// The response to a caller that lacks a permission.
pub fn denied(caller: &Caller, right: &Right, permission: Permission) -> Reply {
    let terse = matches!(permission, Permission::ReadTersely(_))
        || right.resource == Resource::Event
        || (right.access, right.resource) == (Access::Read, Resource::Query);
    let text = if terse { PERMISSION_DENIED.to_owned() } else { caller.lacks(right) };
    Reply::text(403, text).with(MISSING_RULE, right.rule().to_string())
}

/// The response to a caller whose token is invalid.
pub fn token_error(why: TokenError, permission: Permission) -> Reply {
    let status = match (why, permission) {
        (_, Permission::Own) => return Reply::text(403, UNKNOWN_TOKEN),
        (TokenError::Reserved, _) | (_, Permission::Write(Resource::Event)) => 500,
        (TokenError::Unknown | TokenError::Unfounded, _) => 403,
    };
    Reply::text(status, why.to_string())
}

/// Whether a response reports an unknown token. The text is compared, since the response may come from another agent.
pub fn is_unknown_token(reply: &Reply) -> bool {
    matches!(reply.status, 403 | 500) && reply.body.ends_with(TOKEN_NOT_FOUND.as_bytes())
}

/// Fails with 401 if ACLs are disabled.
fn require_enabled(context: &Context<'_>) -> Result<(), Reply> {
    if context.facts.config.acl.enabled { Ok(()) } else { Err(Reply::text(401, "ACL support disabled")) }
}

/// Whether this server is the leader and has created the built-in policies and tokens. Fails with 401 if ACLs are
/// disabled.
fn is_ready_leader(context: &Context<'_>) -> Result<bool, Reply> {
    require_enabled(context)?;
    Ok(context.view.leading && context.view.store.acl().is_founded())
}

/// Parses the body of a policy, role, token and so on. `kind` is Consul's name for it in errors.
fn parse_definition<T: JsonSchema + DeserializeOwned>(call: &Call, kind: &'static str) -> Result<T, Reply> {
    decode_body(call).map_err(|error| decoding_error(&format!("{kind} decoding failed"), error))
}

/// The response to an undecodable body that is not the definition of a policy, role, token and so on.
fn body_error(error: impl Into<BodyError>) -> Reply {
    decoding_error("Failed to decode request body", error.into())
}

/// The 400 for an undecodable body. Its text is `prefix` and a Go-style error, since Consul's clients match on both.
fn decoding_error(prefix: &str, error: BodyError) -> Reply {
    match error {
        BodyError::Empty | BodyError::UnknownField(_) => Reply::text(400, format!("{prefix}: {error}")),
        _ => unexpected_input(prefix, error),
    }
}

fn unexpected_input(prefix: &str, cause: impl Display) -> Reply {
    Reply::text(400, format!("{prefix}: unexpected input: {cause}"))
}

/// The response to a definition that does not decode.
fn definition_error(kind: &'static str, cause: impl Display) -> Reply {
    unexpected_input(&format!("{kind} decoding failed"), cause)
}

/// The response to a request that decodes but is invalid. Consul uses 500 for these.
fn invalid_request(text: impl Into<String>) -> Reply {
    Reply::text(500, text)
}

/// Returns `text`, the id or name at the end of a path, or fails with 400 if it is empty.
fn require_present<'t>(text: &'t str, what: &str) -> Result<&'t str, Reply> {
    if text.is_empty() { Err(Reply::text(400, format!("Missing {what}"))) } else { Ok(text) }
}

/// Parses a UUID in the hyphenated form, the only one that Consul accepts.
fn parse_id(text: &str) -> Option<Uuid> {
    super::session::id(text)
}

/// The id in a query parameter that filters a list.
fn id_parameter(call: &Call, name: &str, kind: &'static str) -> Result<Option<Uuid>, Reply> {
    match call.params.get(name) {
        None | Some("") => Ok(None),
        Some(text) => parse_id(text).map(Some).ok_or_else(|| invalid_id_error(kind)),
    }
}

/// The response to a malformed id.
fn invalid_id_error(kind: &'static str) -> Reply {
    invalid_request(format!("failed acl {kind} lookup: index error: UUID must be 36 characters"))
}

/// Whether a name consists of 1 to `max` ASCII letters, digits, `-` and `_`.
fn is_valid_name(name: &str, max: usize) -> bool {
    (1..=max).contains(&name.len()) && name.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_'))
}

pub(crate) fn replication(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    super::wan::replication(context, call, rest)
}
