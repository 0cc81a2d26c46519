//! Instances with the reasons for their status, and entries of the journal.

use super::{Each, Encoded, go};
use crate::call::subscription::PARTIAL;
use crate::call::{Encoding, Form};
use lictor_base::date::rfc3339;
use lictor_catalog::mesh::Proxy;
use lictor_catalog::model::{Check, Event, JournalEntry, ServerState, Service, Status, Transition, Turn};
use lictor_catalog::query::{Standing, Standings};
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::Arc;

/// Maximum number of bytes of an output that are shown in a list of all instances.
const OUTPUT_MAX: usize = 200;

/// Rough size in bytes of a row.
const ROW_SIZE: usize = 512;

pub(super) fn standings(Standings { rows, partial }: &Standings, encoding: &Encoding) -> Encoded {
    let with_history = encoding.form == Form::History;
    let shown = Each(rows.iter().map(|standing| WireInstanceHealth::of(standing, with_history)));
    let body = go::to_vec(&shown, encoding.pretty, rows.len() * ROW_SIZE + 2);
    Encoded { headers: if *partial { &[(PARTIAL, "true")] } else { &[] }, ..Encoded::json(body) }
}

pub(super) fn journal(rows: &[Arc<JournalEntry>], pretty: bool) -> Vec<u8> {
    go::to_vec(&Each(rows.iter().map(|entry| WireChange::from(&**entry))), pretty, rows.len() * ROW_SIZE + 2)
}

/// An instance with the reason for its status.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "InstanceHealth")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireInstanceHealth<'a> {
    node: &'a str,
    service: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    address: &'a str,
    port: u16,
    tags: &'a [String],
    /// The kind of a proxy or gateway; left out for other services.
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    /// For a proxy, the service that it represents, and whose troubles and health it shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy_of: Option<String>,
    /// The system that has registered the instance, from the metadata `external-source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<&'a str>,
    #[schemars(with = "String")]
    status: &'static str,
    /// Whether discovery still returns the instance although it fails.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    retained: bool,
    /// When the instance entered this status; empty if unknown.
    since: String,
    /// The check with the worst status, unless all pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<FailingCheck<'a>>,
    /// Recent status changes of the deciding check, oldest first; omitted if the only change is the one at `Since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<Vec<Moment>>,
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "FailingCheck")]
#[serde(rename_all = "PascalCase")]
struct FailingCheck<'a> {
    #[serde(rename = "CheckID")]
    id: &'a str,
    name: &'a str,
    /// The ID of the check's instance; empty for a check of the node.
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    output: &'a str,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Moment {
    time: String,
    #[schemars(with = "String")]
    status: &'static str,
}

impl From<&Transition> for Moment {
    fn from(Transition { unix_ms, status, output: _ }: &Transition) -> Self {
        Self { time: rfc3339(*unix_ms), status: status.as_str() }
    }
}

/// Where an instance is reached: at its own address, or else at that of its node.
pub(super) fn address<'a>(service: &'a Service, node: &'a str) -> &'a str {
    if service.address.is_empty() { node } else { &service.address }
}

pub(super) fn truncate(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

impl<'a> WireInstanceHealth<'a> {
    fn of(standing: &'a Standing, with_history: bool) -> Self {
        let Standing { instance, check, history } = standing;
        let service = &*instance.service;
        let status = instance.status();
        let reason = |check: &'a Check| FailingCheck {
            id: &check.id,
            name: &check.name,
            service_id: &check.service_id,
            output: truncate(&check.output, OUTPUT_MAX),
        };

        Self {
            node: &instance.node.name,
            service: &service.name,
            id: &service.id,
            address: address(service, &instance.node.address),
            port: service.port,
            tags: &service.tags,
            kind: service.kind.as_str(),
            proxy_of: Proxy::destination_of(service),
            source: service.meta.get("external-source").map(String::as_str),
            status: status.as_str(),
            retained: instance.is_retained(),
            since: standing.since_ms().map(rfc3339).unwrap_or_default(),
            check: check.as_deref().filter(|check| check.status != Status::Passing).map(reason),
            history: (with_history && history.len() > 1).then(|| history.iter().map(Moment::from).collect()),
        }
    }
}

/// An entry of the change journal. Fields that do not apply to its kind are omitted.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Change")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireChange<'a> {
    index: u64,
    time: String,
    #[schemars(with = "String")]
    kind: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    node: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    service: &'a str,
    /// The ID of the check's instance. Absent in changes that were recorded below feature level 17.
    #[serde(rename = "ServiceID", skip_serializing_if = "str::is_empty")]
    service_id: &'a str,
    /// The id of the instance or check.
    #[serde(rename = "ID", skip_serializing_if = "str::is_empty")]
    id: &'a str,
    /// The name of the check.
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    key: &'a str,
    /// The previous status of the check. A check that has never passed may have none.
    #[serde(skip_serializing_if = "str::is_empty")]
    from: &'a str,
    /// The new status of a check. For a server: `leads`, `follows`, `trails` or `silent`. Otherwise: `created`,
    /// `changed` or `deleted`.
    #[schemars(with = "String")]
    to: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    output: &'a str,
}

impl<'a> From<&'a JournalEntry> for WireChange<'a> {
    fn from(JournalEntry { index, unix_ms, event }: &'a JournalEntry) -> Self {
        let base = |to| Self {
            index: index.0,
            time: rfc3339(*unix_ms),
            kind: event.kind().as_str(),
            node: "",
            service: "",
            service_id: "",
            id: "",
            name: "",
            key: "",
            from: "",
            to,
            output: "",
        };
        match event {
            Event::Node { node, turn } => Self { node, ..base(change_word(*turn)) },
            Event::Service { node, id, service, turn } => Self { node, id, service, ..base(change_word(*turn)) },
            Event::Check { node, id, name, service, from, to, output } => {
                Self { node, id, name, service, from: from.as_str(), output, ..base(to.as_str()) }
            }
            Event::CheckResult { node, id, name, service, instance, from, to, output } => {
                let from = from.map_or("", Status::as_str);
                Self { node, id, name, service, service_id: instance, from, output, ..base(to.as_str()) }
            }
            Event::Key { key, turn } => Self { key, ..base(change_word(*turn)) },
            Event::Server { node, state } => Self { node, ..base(server_state(*state).0) },
        }
    }
}

/// The name of a server's state, and by how many entries it is behind.
pub(in crate::http) const fn server_state(state: ServerState) -> (&'static str, u64) {
    match state {
        ServerState::Leads => ("leads", 0),
        ServerState::Follows => ("follows", 0),
        ServerState::Trails { entries } => ("trails", entries),
        ServerState::Silent => ("silent", 0),
    }
}

const fn change_word(turn: Turn) -> &'static str {
    match turn {
        Turn::Came => "created",
        Turn::Changed => "changed",
        Turn::Went => "deleted",
    }
}
