//! Turns the result of a plan into a reply: headers of reads, bodies of writes, and errors in Consul's words.

use super::Context;
use super::acl;
use super::refusal;
use super::route::{Body, Route};
use super::wire::{self, Encoded, QueryMeta, WireId, WireSession, WithQueryMeta};
use crate::call::{Call, Consistency, Read, Reply, Subject, WriteAnswer};
use bytes::Bytes;
use lictor_base::time::Instant;
use lictor_catalog::query::Linked;
use lictor_catalog::store::Acl;
use lictor_catalog::{Index, MeshQuery, Outcome, Query, Refusal, TxnFailure, TxnFault};
use lictor_config::facts::Facts;
use lictor_core::order::{RecoveryPlan, Reloaded};
use lictor_core::view::View;
use lictor_gossip::{EVENT_MAX, FireError, UserEvent};
use lictor_local::Refused;
use serde::Serialize;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How fresh the view behind an answer is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    pub known_leader: bool,
    /// Time since the view was last known to be complete. Zero on a leader with a lease.
    pub last_contact: Duration,
}

impl Freshness {
    #[must_use]
    pub fn of(view: &View, now: Instant) -> Self {
        // A leader whose lease has expired, for example because it was paused, may have a successor.
        let lapsed = view.leading && view.lease_until.is_some_and(|until| until <= now);
        Self { known_leader: view.leader.is_some() && !lapsed, last_contact: view.age(now) }
    }

    /// The age of an answer as reported to the client, in milliseconds. An answer that the leader confirmed has age 0.
    #[must_use]
    pub fn age_ms(&self, consistency: Consistency) -> u64 {
        match consistency {
            Consistency::Stale => u64::try_from(self.last_contact.as_millis()).unwrap_or(u64::MAX),
            Consistency::Default | Consistency::Consistent => 0,
        }
    }
}

/// The reply to a read that was evaluated and encoded. The body is shared, not copied. `filtered`: the client is told that
/// something was left out.
#[must_use]
pub fn read_reply(read: &Read, index: Index, encoded: &Encoded, freshness: Freshness, filtered: bool) -> Reply {
    let mut headers = Vec::with_capacity(12);
    let query = match &read.subject {
        Subject::Catalog(query) => query,
        Subject::Events { .. } => {
            let reply = Reply::json(encoded.body.clone()).with("x-consul-index", decimal(index.0.max(1)));
            return if filtered { reply.with(acl::FILTERED, "true") } else { reply };
        }
        Subject::Service { .. } if encoded.status == 200 => {
            return Reply::from(encoded.clone()).with("x-consul-contenthash", format!("{:x}", index.0));
        }
        Subject::Service { .. } | Subject::View { .. } | Subject::Barrier => {
            return Reply::from(encoded.clone());
        }
    };
    let mut add = |name: &'static str, value: Cow<'static, str>| headers.push((Cow::Borrowed(name), value));
    if let Some(content_type) = encoded.content_type {
        add("content-type", content_type.into());
    }
    add("x-consul-index", decimal(index.0.max(1)));
    // A token that is not there is a refusal, which knows of no leader in Consul.
    let known_leader = freshness.known_leader && encoded.status != 403;
    add("x-consul-knownleader", if known_leader { "true" } else { "false" }.into());
    add("x-consul-lastcontact", decimal(freshness.age_ms(read.consistency)));
    let plain = |query: &Query| {
        matches!(query, Query::KvGet { .. } | Query::KvList { .. } | Query::KvKeys { .. } | Query::Txn { .. })
    };
    let word = if plain(query) { "" } else { read.consistency.word() };
    if !word.is_empty() {
        add("x-consul-effective-consistency", word.into());
    }
    add("x-consul-query-backend", "blocking-query".into());
    // Consul tells of what a transaction left out only in the body.
    if filtered && !matches!(query, Query::Txn { .. }) {
        add(acl::FILTERED, "true".into());
    }
    if encoded.gzip {
        add("content-encoding", "gzip".into());
    }
    for (name, value) in encoded.headers {
        add(name, (*value).into());
    }
    let tells = matches!(query, Query::Txn { .. } | Query::Execute(_) | Query::Explain { .. });
    let body = if tells && encoded.content_type == Some("application/json") {
        QueryMeta { results_filtered: filtered, ..about(index, word, freshness, read.consistency) }
            .added_to(&encoded.body, read.encoding.pretty)
            .into()
    } else {
        encoded.body.clone()
    };
    Reply { status: encoded.status, headers, body, stream: None }
}

fn about(index: Index, consistency_level: &'static str, freshness: Freshness, consistency: Consistency) -> QueryMeta {
    QueryMeta {
        index: index.0.max(1),
        last_contact: freshness.age_ms(consistency).saturating_mul(1_000_000),
        known_leader: freshness.known_leader,
        consistency_level,
        not_modified: false,
        backend: 0,
        results_filtered: false,
    }
}

/// An answer that a handler computed from the whole view, with the index and age of that view.
pub(super) fn told<T: Serialize>(context: &Context<'_>, call: &Call, consistency: Consistency, answer: T) -> Reply {
    let (index, freshness) = (context.view.applied, Freshness::of(context.view, context.now));
    let about = about(index, consistency.word(), freshness, consistency);
    dated(context, consistency, wire::reply(context, call, &WithQueryMeta { answer, about }))
}

/// Adds the index and age of the whole view to an answer that a handler computed from it.
pub(super) fn dated(context: &Context<'_>, consistency: Consistency, reply: Reply) -> Reply {
    let freshness = Freshness::of(context.view, context.now);
    read_headers(reply, context.view.applied, freshness.known_leader, freshness.age_ms(consistency))
        .with("x-consul-effective-consistency", consistency.word())
        .with("x-consul-query-backend", "blocking-query")
}

/// Adds what Consul tells of the state when it refuses a read.
#[must_use]
pub fn refused_read(reply: Reply, route: &Route, index: impl FnOnce() -> Index) -> Reply {
    if reply.status == 403 { with_refusal_headers(reply, route, index) } else { reply }
}

/// As [`refused_read`], when another datacenter cannot be read. No index of this one would be true there.
#[must_use]
pub fn failed_remote_read(reply: Reply, route: &Route) -> Reply {
    with_refusal_headers(reply, route, || Index(1))
}

fn with_refusal_headers(reply: Reply, route: &Route, index: impl FnOnce() -> Index) -> Reply {
    if !route.tells_index() || reply.header("x-consul-index").is_some() {
        return reply;
    }
    read_headers(reply, index(), false, 0).with("x-consul-query-backend", "blocking-query")
}

/// The refusal of a transaction that only reads, by its operations that the client may not do.
#[must_use]
pub fn refused_looks(lacking: impl IntoIterator<Item = (usize, String)>) -> Reply {
    let encoded = wire::transaction_failed(lacking, false);
    let body = QueryMeta::default().added_to(&encoded.body, false);
    Reply::from(encoded).body(body).with("x-consul-knownleader", "false")
}

/// Adds whether the answer was cached (`?cached`), and for how long, for endpoints that Consul's agents cache.
#[must_use]
pub fn cached(reply: Reply, subject: &Subject, age: Option<Duration>) -> Reply {
    let Subject::Catalog(query) = subject else { return reply };
    match query {
        Query::Authority | Query::Mesh(MeshQuery::Roots) if reply.headers.iter().any(|(name, _)| name == "x-cache") => {
            reply
        }
        Query::Services { .. }
        | Query::ServiceNodes { .. }
        | Query::HealthService { .. }
        | Query::Execute(_)
        | Query::Mesh(
            MeshQuery::Chain(_)
            | MeshQuery::Endpoints(_)
            | MeshQuery::Matches(..)
            | MeshQuery::Merged(_)
            | MeshQuery::Roots,
        )
        | Query::Authority => match age {
            Some(age) => reply.with("x-cache", "HIT").with("age", decimal(age.as_secs())),
            None => reply.with("x-cache", "MISS"),
        },
        _ => reply,
    }
}

/// The headers of a reply that shows the catalog as of this index.
#[must_use]
pub fn read_headers(reply: Reply, index: Index, known_leader: bool, last_contact_ms: u64) -> Reply {
    reply
        .with("x-consul-index", decimal(index.0.max(1)))
        .with("x-consul-knownleader", if known_leader { "true" } else { "false" })
        .with("x-consul-lastcontact", decimal(last_contact_ms))
}

impl From<Encoded> for Reply {
    /// An encoded answer to a call that is not a read.
    fn from(encoded: Encoded) -> Self {
        let content_type = encoded.content_type.into_iter().map(|kind| ("content-type", kind));
        let headers = content_type.chain(encoded.headers.iter().copied());
        headers.fold(Self::empty(encoded.status), |reply, (name, value)| reply.with(name, value)).body(encoded.body)
    }
}

fn decimal(number: u64) -> Cow<'static, str> {
    match number {
        0 => Cow::Borrowed("0"),
        1 => Cow::Borrowed("1"),
        _ => Cow::Owned(number.to_string()),
    }
}

/// Adds the headers that all replies have. Called once, by the agent that the client called.
#[must_use]
pub fn finish(mut reply: Reply, facts: &Facts) -> Reply {
    reply.headers.push((Cow::Borrowed("vary"), Cow::Borrowed("Accept-Encoding")));
    let policy = if facts.config.acl.allows_by_default() { "allow" } else { "deny" };
    reply.headers.push((Cow::Borrowed("x-consul-default-acl-policy"), Cow::Borrowed(policy)));
    for (name, value) in &facts.config.http_config.response_headers {
        reply.headers.push((Cow::Owned(name.to_ascii_lowercase()), Cow::Owned(value.clone())));
    }
    reply
}

/// The reply to a write that was applied. `acl` knows the names of what a row of access control links to.
#[must_use]
pub fn write_reply(outcome: &Outcome, answer: WriteAnswer, pretty: bool, (datacenter, acl): (&str, &Acl)) -> Reply {
    match (outcome, answer) {
        (Outcome::Refused(refusal), _) => refused_write(refusal),
        (Outcome::Acl(row), WriteAnswer::Acl(shown)) => {
            Reply::json(wire::acl_row(&Linked::of(acl, row.clone()), shown, pretty))
        }
        (_, WriteAnswer::Empty) => Reply::empty(200),
        (_, WriteAnswer::EmptyObject) => Reply::json(wire::shown(&serde_json::Map::new(), pretty)),
        (Outcome::Matched(matched), WriteAnswer::Boolean) => boolean(*matched, pretty),
        (Outcome::Session(Some(session)), WriteAnswer::Id) => made(session.id, pretty),
        (Outcome::Made(id), WriteAnswer::Id) => made(*id, pretty),
        (Outcome::Session(Some(session)), WriteAnswer::Session(_)) => {
            Reply::json(wire::shown(&[WireSession::from(&**session)], pretty))
        }
        (Outcome::Key(key), WriteAnswer::Key) => Reply::json(wire::shown(key, pretty)),
        (Outcome::Txn(result), WriteAnswer::Results) => {
            let failures = result.as_ref().err().map(Vec::as_slice).unwrap_or_default();
            with_missing_rule(wire::transaction(result, pretty, datacenter).into(), failures)
        }
        (_, WriteAnswer::Session(id)) => no_session(id),
        (_, WriteAnswer::Boolean | WriteAnswer::Id | WriteAnswer::Key | WriteAnswer::Results | WriteAnswer::Acl(_)) => {
            boolean(true, pretty)
        }
    }
}

/// The reply to a command that the servers refused.
pub(super) fn refused_write(refusal: &Refusal) -> Reply {
    let text = refusal::prefix(refusal).to_owned() + &refusal::text(refusal);
    let reply = Reply::text(refusal::status(refusal), text);
    match refusal {
        Refusal::Denied { rule, .. } if !rule.is_empty() => reply.with(acl::MISSING_RULE, rule.clone()),
        _ => reply,
    }
}

/// Names the first rule that an operation of a transaction lacks.
pub(super) fn with_missing_rule(reply: Reply, failures: &[TxnFailure]) -> Reply {
    match failures.first().map(|failure| &failure.fault) {
        Some(TxnFault::Refused(Refusal::Denied { rule, .. })) => reply.with(acl::MISSING_RULE, rule.clone()),
        _ => reply,
    }
}

fn made(id: Uuid, pretty: bool) -> Reply {
    Reply::json(wire::shown(&WireId { id }, pretty))
}

/// The error for an unknown session.
#[must_use]
pub(crate) fn no_session(id: impl std::fmt::Display) -> Reply {
    Reply::text(404, format!("Session id '{id}' not found"))
}

/// `true` or `false`; indented answers end with a newline.
#[must_use]
pub(crate) fn boolean(value: bool, pretty: bool) -> Reply {
    Reply::json(Bytes::from_static(match (value, pretty) {
        (true, false) => b"true",
        (false, false) => b"false",
        (true, true) => b"true\n",
        (false, true) => b"false\n",
    }))
}

/// The reply to a change of the agent's own services and checks.
#[must_use]
pub fn local_reply(result: Result<(), Refused>) -> Reply {
    match result {
        Ok(()) => Reply::empty(200),
        Err(refused) => {
            let status = match &refused {
                Refused::UnknownService(_) | Refused::UnknownCheck(_) | Refused::NoSuchServiceForCheck(_) => 404,
                Refused::DrainRefused(refusal) => return refused_write(refusal),
                Refused::InvalidCheck(_) => 400,
                Refused::InMaintenance(_) => 409,
                Refused::Busy(_) => 429,
                Refused::NotTtl(_)
                | Refused::NotRun(_)
                | Refused::ScriptsDisabled
                | Refused::RemoteScriptsDisabled
                | Refused::NotPersisted(_)
                | Refused::NoSidecarPort(..)
                | Refused::SidecarPortsDisabled
                | Refused::DrainUnconfirmed => 500,
            };
            Reply::text(status, refused.to_string())
        }
    }
}

/// The reply to a request to fire a user event.
#[must_use]
pub fn fired(result: Result<Arc<UserEvent>, FireError>, pretty: bool) -> Reply {
    match result {
        Ok(event) => Reply::json(wire::fired(&event, pretty)),
        Err(FireError::TooLarge { .. }) => event_too_large(),
        Err(why) => {
            let status = match why {
                FireError::NoName
                | FireError::TagWithoutService
                | FireError::Filter { .. }
                | FireError::TooLarge { .. } => 400,
                FireError::TooMany => 429,
                FireError::Leaving => 500,
            };
            Reply::text(status, why.to_string())
        }
    }
}

/// The reply to a join, leave or force-leave.
#[must_use]
pub fn act_reply<E: std::fmt::Display>(result: Result<(), E>) -> Reply {
    match result {
        Ok(()) => Reply::empty(200),
        Err(cause) => Reply::text(500, cause.to_string()),
    }
}

/// Whether the operation succeeded.
#[derive(schemars::JsonSchema, serde::Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Success {
    success: bool,
}

/// The response to a transfer of leadership that has succeeded.
pub fn transferred() -> Reply {
    Reply::json(wire::shown(&Success { success: true }, false))
}

/// What a recovery would do, or has done.
#[must_use]
pub fn recovery(prospect: &RecoveryPlan, pretty: bool) -> Reply {
    Reply::json(wire::shown(prospect, pretty))
}

/// The reply to a reload: as in Consul nothing but the status, and what is wrong; or all of it.
#[must_use]
pub fn reloaded(reloaded: &Reloaded, report: bool, pretty: bool) -> Reply {
    let status = if reloaded.refused.is_empty() { 200 } else { 500 };
    if report {
        return Reply { status, ..Reply::json(wire::shown(reloaded, pretty)) };
    }
    if status == 200 { Reply::empty(200) } else { Reply::text(status, reloaded.refused.join("\n")) }
}

/// The answer to a body over its limit, with the setting that changes the limit. `size` is the actual or announced
/// size.
#[must_use]
pub fn too_large(size: usize, body: Body, facts: &Facts) -> Reply {
    let limit = body.max(facts);
    let told = format!("Request body({size} bytes) too large, max size: {limit} bytes.");
    let setting = match body {
        Body::Payload => return event_too_large(),
        Body::KvValue => "kv_max_value_size",
        Body::Transaction => "txn_max_req_len",
        Body::None | Body::Json | Body::Streamed => return Reply::text(413, told),
    };
    let page = "https://developer.hashicorp.com/docs/agent/config/config-files";
    Reply::text(413, format!("{told} See {page}#{setting}."))
}

fn event_too_large() -> Reply {
    let text =
        format!("error broadcasting event: user event exceeds configured limit of {EVENT_MAX} bytes before encoding");
    Reply::text(500, text)
}

/// The answer to a query string that cannot be parsed.
#[must_use]
pub const fn bad_query() -> Reply {
    Reply::empty(500)
}

/// The answer to an unknown path. It is the only error text that ends with a newline.
#[must_use]
pub fn not_found(path: &str) -> Reply {
    Reply::text(
        404,
        if path.contains("/v1/") {
            "Invalid URL path: not a recognized HTTP API endpoint\n"
        } else {
            "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n"
        },
    )
}
