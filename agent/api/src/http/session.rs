//! `/v1/session/...`: sessions, which hold locks for as long as their owner is alive.

use super::{Context, answer, options, parse_body};
use crate::call::{Call, Plan, Reply, WriteAnswer};
use lictor_base::json::GoDuration;
use lictor_base::time::{format_duration, parse_duration};
use lictor_bodies::session::{ServiceCheckGiven, SessionRequest};
use lictor_catalog::model::{Behavior, CheckId, SERF_HEALTH, ServiceCheck, Ttl};
use lictor_catalog::{Command, Query, Session, SessionCommand};
use std::time::Duration;
use uuid::Uuid;

const LOCK_DELAY: Duration = Duration::from_secs(15);
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::read(context, call, Query::Sessions)
}

pub(crate) fn of_node(context: &Context<'_>, call: &Call, node: &str) -> Result<Plan, Reply> {
    if node.is_empty() {
        return Err(Reply::text(400, "Missing node name"));
    }
    options::read(context, call, Query::SessionsOfNode { node: node.to_owned() })
}

pub(crate) fn info(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    // No session has the nil id, so text that is not an id finds none.
    options::read(context, call, Query::Session { id: id(require_session(text)?).unwrap_or_default() })
}

pub(crate) fn renew(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let id = id(require_session(text)?).ok_or_else(|| answer::no_session(text))?;
    Ok(Plan::Write(Command::Session(SessionCommand::Renew(id)), WriteAnswer::Session(id)))
}

/// Also succeeds for an unknown session.
pub(crate) fn destroy(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    Ok(match id(require_session(text)?) {
        Some(id) => Plan::Write(Command::Session(SessionCommand::Destroy(id)), WriteAnswer::Boolean),
        None => Plan::Answer(answer::boolean(true, super::pretty(context.facts, call))),
    })
}

/// The leader generates the id.
pub(crate) fn create(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let request = if call.body.is_empty() { SessionRequest::default() } else { parse_body(call)? };

    let node = request.node;
    let (node_checks, service_checks) = checks(request.node_checks, request.checks, request.service_checks);
    let mut session = Session {
        name: request.name,
        node: if node.is_empty() { context.called_node(call).clone() } else { node.as_str().into() },
        node_checks,
        service_checks,
        lock_delay: lock_delay(request.lock_delay.0),
        behavior: behavior(&request.behavior)?,
        ttl: ttl(context, request.ttl)?,
        ..Session::default()
    };
    super::shared::place_session(&context.view.store, call, &node, &mut session);
    Ok(Plan::Write(Command::Session(SessionCommand::Create(Box::new(session))), WriteAnswer::Id))
}

/// Why a text does not name a session.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionIdError {
    #[error("missing session")]
    Missing,
    #[error("invalid session {0:?}")]
    Invalid(String),
}

/// The session that acquires or releases a lock.
pub(super) fn holder(text: &str) -> Result<Uuid, SessionIdError> {
    if text.is_empty() {
        return Err(SessionIdError::Missing);
    }
    id(text).ok_or_else(|| SessionIdError::Invalid(text.to_owned()))
}

/// The id of a session or a prepared query, in the only form that Consul accepts.
pub(super) fn id(text: &str) -> Option<Uuid> {
    if text.len() == uuid::fmt::Hyphenated::LENGTH { Uuid::try_parse(text).ok() } else { None }
}

fn require_session(text: &str) -> Result<&str, Reply> {
    if text.is_empty() { Err(Reply::text(400, "Missing session")) } else { Ok(text) }
}

/// The checks that a session depends on: the node's `serfHealth`, unless `NodeChecks` or an empty list of `Checks`
/// replaces it; those in `ServiceChecks`; and the rest of `Checks`, the older field.
fn checks(
    node_checks: Option<Vec<String>>,
    legacy: Option<Vec<String>>,
    service_checks: Vec<ServiceCheckGiven>,
) -> (Vec<CheckId>, Vec<ServiceCheck>) {
    let is_legacy_empty = legacy.as_ref().is_some_and(Vec::is_empty);
    let default_checks = || if is_legacy_empty { Vec::new() } else { vec![SERF_HEALTH.to_owned()] };
    let node_checks: Vec<CheckId> = node_checks.unwrap_or_else(default_checks).into_iter().map(CheckId::from).collect();
    let mut service_checks: Vec<_> = service_checks
        .into_iter()
        .map(|check| ServiceCheck { id: check.id.into(), namespace: check.namespace })
        .collect();
    let legacy = legacy.unwrap_or_default();
    if legacy.iter().any(|id| !node_checks.iter().any(|named| **named == **id)) {
        service_checks.extend(legacy.into_iter().map(|id| ServiceCheck::older(id.into())));
    }
    (node_checks, service_checks)
}

/// A number below 1000 means seconds, a larger one nanoseconds.
fn lock_delay(given: GoDuration) -> Duration {
    let delay = given.value.unwrap_or(LOCK_DELAY);
    if given.numeric && delay.as_nanos() < 1000 { delay * 1_000_000_000 } else { delay }
}

fn behavior(word: &str) -> Result<Behavior, Reply> {
    let named = |behavior: &Behavior| behavior.as_str() == word || word.is_empty();
    let found = [Behavior::Release, Behavior::Delete].into_iter().find(named);
    found.ok_or_else(|| Reply::text(500, format!("Invalid Behavior setting '{word}'")))
}

fn ttl(context: &Context<'_>, text: String) -> Result<Ttl, Reply> {
    if text.is_empty() {
        return Ok(Ttl::default());
    }
    let span = parse_duration(&text).map_err(|bad| Reply::text(500, format!("Session TTL '{text}' invalid: {bad}")))?;
    let min = context.facts.config.http_config.session_ttl_min;
    if !span.is_zero() && !(min..=TTL_MAX).contains(&span) {
        let min = format_duration(min);
        let max = format_duration(TTL_MAX);
        let span = span.as_nanos();
        return Err(Reply::text(500, format!("Invalid Session TTL '{span}', must be between [{min}={max}]")));
    }
    Ok(Ttl { span: lifetime(span, context.facts.config.http_config.session_ttl_exact), text })
}

/// Consul ends a session only after twice its TTL, and so does lictor unless configured otherwise.
pub fn lifetime(ttl: Duration, exact: bool) -> Duration {
    if exact { ttl } else { ttl.saturating_mul(2) }
}
