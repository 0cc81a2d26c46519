//! Encodes rows.

use super::check::{WireCheck, WireTransition};
use super::coordinate::WirePlace;
use super::enrolment::{WireInvitation, WireMachine};
use super::kv::{WireKv, WireSequencer};
use super::node::WireNode;
use super::prepared::{WireExecuted, WireExplained, WireQuery};
use super::service::{CatalogService, WireService};
use super::session::WireSession;
use super::{Each, Encoded, acl, connect, go, gzip, mesh, state, txn, ui};
use crate::call::filter::Filter;
use crate::call::{Encoding, Form};
use bytes::Bytes;
use lictor_catalog::model::{Check, KvEntry, KvRow, Service, folded};
use lictor_catalog::query::{Instance, NodeDump, meta_match};
use lictor_catalog::{Node, PreparedQuery, Query, Rows, Status};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Rough size in bytes of a node, a service or a check; an estimate that avoids reallocations.
const ROW: usize = 512;

/// The error for a missing prepared query.
const QUERY: &str = "Query not found";

/// The header of a response whose instances are all critical. By it, an agent knows that its client finds none to use.
pub const ALL_CRITICAL: &str = "x-lictor-all-critical";

/// Headers for a raw value, so that a browser does not treat it as a page of this agent.
const RAW_HEADERS: &[(&str, &str)] = &[("x-content-type-options", "nosniff"), ("content-security-policy", "sandbox")];

/// Encodes the rows that `query` found.
#[must_use]
pub fn encode(query: &Query, rows: &Rows, encoding: &Encoding, datacenter: &str) -> Encoded {
    let plain = plain(query, rows, encoding, datacenter);
    if encoding.gzip && !plain.body.is_empty() {
        Encoded { body: gzip(&plain.body), gzip: true, ..plain }
    } else {
        plain
    }
}

pub(super) fn plain(query: &Query, rows: &Rows, encoding: &Encoding, datacenter: &str) -> Encoded {
    let pretty = encoding.pretty;
    if encoding.form == Form::Absent {
        return Encoded::json(go::to_vec(&[(); 0], pretty, 8));
    }
    let select = |filter| Cow::Owned(filtered(query, rows.clone(), filter, datacenter));
    let rows = encoding.filter.as_deref().map_or(Cow::Borrowed(rows), select);
    if let (Rows::Instances(instances), Form::Buckets(tags)) = (&*rows, &encoding.form) {
        return super::buckets::encode(instances, tags, datacenter);
    }
    let body = match &*rows {
        Rows::Nodes(nodes) => {
            let nodes_shown = Each(nodes.iter().map(|node| WireNode::of(node, datacenter)));
            go::to_vec(&nodes_shown, pretty, nodes.len() * ROW + 2)
        }
        Rows::Services(services) => go::to_vec(services, pretty, services.len() * 64 + 2),
        Rows::Node(found) => node(found.as_ref(), encoding, datacenter),
        Rows::Dump(nodes) if matches!(query, Query::Dump { node: Some(_) }) => return ui::node(nodes.first(), pretty),
        Rows::Dump(nodes) => match &encoding.form {
            Form::Names { meta } => {
                let names = names(nodes, meta, encoding.filter.as_deref(), datacenter);
                go::to_vec(&names, pretty, names.len() * 64 + 2)
            }
            _ => return ui::page(nodes, encoding),
        },
        Rows::Instances(instances) if query.has_checks() => {
            let capacity = instances.iter().map(|instance| (2 + instance.checks.len()) * ROW).sum();
            let shown =
                Each(instances.iter().map(|instance| HealthEntry::new(instance, datacenter, query.selects_passing())));
            let headers: &[_] = if are_all_critical(instances) { &[(ALL_CRITICAL, "true")] } else { &[] };
            return Encoded { headers, ..Encoded::json(go::to_vec(&shown, pretty, capacity)) };
        }
        Rows::Instances(instances) => {
            let shown = Each(
                instances.iter().map(|instance| CatalogService::of(&instance.node, &instance.service, datacenter)),
            );
            go::to_vec(&shown, pretty, instances.len() * 2 * ROW + 2)
        }
        Rows::Checks(checks) => go::to_vec(&CheckList(checks), pretty, checks.len() * ROW + 2),
        Rows::Transitions(None) => return Encoded::no("there is no such check on this node"),
        Rows::Transitions(Some(changes)) => go::to_vec(&Each(changes.iter().map(WireTransition::from)), pretty, ROW),
        Rows::Standings(standings) => return state::standings(standings, encoding),
        Rows::Troubles(troubles) => go::to_vec(&super::WireTrouble::list(troubles), pretty, ROW),
        Rows::Journal(entries) => state::journal(entries, pretty),
        Rows::Coordinates(rows) if rows.is_empty() && matches!(query, Query::Coordinate { .. }) => {
            return Encoded::not_found();
        }
        Rows::Coordinates(rows) => {
            let shown = Each(rows.iter().map(|row| WirePlace::from(&**row)));
            go::to_vec(&shown, pretty, rows.len() * ROW + 2)
        }
        Rows::KvEntry(row) => return key(row.as_ref(), encoding),
        Rows::KvEntries(rows) if encoding.form == Form::Sequencer => {
            go::to_vec(&Vec::from_iter(rows.iter().filter_map(|row| WireSequencer::of(&row.entry()))), pretty, ROW)
        }
        Rows::KvEntries(rows) if rows.is_empty() => return Encoded::not_found(),
        Rows::KvEntries(rows) => entries(rows, pretty),
        // No keys under a prefix mean that the prefix does not exist; without a prefix, that the store is empty.
        Rows::Keys(keys) if keys.is_empty() && !matches!(query, Query::KvKeys { prefix, .. } if prefix.is_empty()) => {
            return Encoded::not_found();
        }
        Rows::Keys(keys) => go::to_vec(keys, pretty, keys.iter().map(|key| key.len() + 4).sum()),
        Rows::Authority(found) => return connect::encode(found.as_deref(), None, encoding),
        Rows::Mesh(rows) => return mesh::encode(query, rows, encoding, datacenter),
        Rows::Txn(result) => return txn::transaction(result, pretty, datacenter),
        Rows::Sessions(sessions) => {
            let shown = Each(sessions.iter().map(|session| WireSession::from(&**session)));
            go::to_vec(&shown, pretty, sessions.len() * ROW + 2)
        }
        Rows::PreparedQueries(queries) => return prepared(query, queries, pretty),
        Rows::Acl(found) => return acl::rows(query, found, encoding),
        Rows::Invitations(rows) => go::to_vec(&Each(rows.iter().map(WireInvitation::from)), pretty, rows.len() * ROW),
        Rows::Machines(rows) => {
            go::to_vec(&Each(rows.iter().map(|row| WireMachine::from(&**row))), pretty, rows.len() * ROW)
        }
        Rows::Executed(None) => return Encoded::no(QUERY),
        Rows::Executed(Some(found)) => {
            let capacity = found.instances.iter().map(|instance| (2 + instance.checks.len()) * ROW).sum::<usize>();
            go::to_vec(&WireExecuted::of(found, datacenter), pretty, capacity + ROW)
        }
    };
    Encoded::json(body)
}

pub(super) fn are_all_critical(instances: &[Instance]) -> bool {
    !instances.is_empty() && instances.iter().all(|instance| instance.status() == Status::Critical)
}

fn node(found: Option<&(Arc<Node>, Vec<Arc<Service>>)>, encoding: &Encoding, datacenter: &str) -> Vec<u8> {
    let pretty = encoding.pretty;
    match (found, encoding.form == Form::List) {
        (None, true) => go::to_vec(&NodeList { node: None, services: &[] }, pretty, 64),
        (None, false) => go::to_vec(&(), pretty, 8),
        (Some((node, services)), as_list) => {
            let (node, capacity) = (WireNode::of(node, datacenter), (services.len() + 1) * ROW);
            if as_list {
                go::to_vec(&NodeList { node: Some(node), services }, pretty, capacity)
            } else {
                go::to_vec(&NodeMap { node, services: ServiceMap(services) }, pretty, capacity)
            }
        }
    }
}

fn entries(rows: &[KvRow], pretty: bool) -> Vec<u8> {
    let entries = || rows.iter().map(KvRow::entry);
    go::to_vec(&Each(entries().map(WireKv::from)), pretty, entries().map(|entry| size(&entry)).sum())
}

fn key(row: Option<&KvRow>, encoding: &Encoding) -> Encoded {
    let Some(row) = row else { return Encoded::not_found() };
    let (entry, pretty) = (row.entry(), encoding.pretty);
    match encoding.form {
        Form::Raw => raw(&entry),
        Form::Sequencer => WireSequencer::of(&entry).map_or_else(Encoded::not_found, |shown| {
            Encoded::json(go::to_vec(&shown, pretty, 2 * row.key().len() + 256))
        }),
        _ => Encoded::json(go::to_vec(&[WireKv::from(entry)], pretty, size(&entry))),
    }
}

fn prepared(query: &Query, found: &[Arc<PreparedQuery>], pretty: bool) -> Encoded {
    Encoded::json(match (query, found) {
        (Query::PreparedQueries, queries) => {
            let shown = Each(queries.iter().map(|query| WireQuery::from(&**query)));
            go::to_vec(&shown, pretty, queries.len() * ROW + 2)
        }
        (_, []) => return Encoded::no(QUERY),
        (Query::Explain { .. }, [query, ..]) => go::to_vec(&WireExplained::of(query), pretty, ROW),
        (_, [query, ..]) => go::to_vec(&[WireQuery::from(&**query)], pretty, ROW),
    })
}

/// The rows that a filter keeps. It sees each row as it would be sent.
fn filtered(query: &Query, mut rows: Rows, filter: &Filter, datacenter: &str) -> Rows {
    match &mut rows {
        Rows::Nodes(nodes) => nodes.retain(|node| filter.keeps(&WireNode::of(node, datacenter))),
        Rows::Node(Some((_, services))) => services.retain(|service| filter.keeps(&WireService::of(service))),
        Rows::Instances(instances) if query.has_checks() => {
            instances.retain(|instance| filter.keeps(&HealthEntry::new(instance, datacenter, query.selects_passing())));
        }
        Rows::Instances(instances) => {
            instances
                .retain(|instance| filter.keeps(&CatalogService::of(&instance.node, &instance.service, datacenter)));
        }
        Rows::Checks(checks) => checks.retain(|check| filter.keeps(&WireCheck::from(&**check))),
        Rows::Standings(found) => found.rows.retain(|row| filter.keeps(&HealthEntry::of(&row.instance, datacenter))),
        // Filtered while the answer is built.
        Rows::Dump(_) | Rows::Mesh(_) => {}
        Rows::Services(_)
        | Rows::Node(None)
        | Rows::Transitions(_)
        | Rows::Troubles(_)
        | Rows::Journal(_)
        | Rows::Coordinates(_)
        | Rows::KvEntry(_)
        | Rows::KvEntries(_)
        | Rows::Keys(_)
        | Rows::Sessions(_)
        | Rows::Authority(_)
        | Rows::Txn(_)
        | Rows::PreparedQueries(_)
        | Rows::Acl(_)
        | Rows::Invitations(_)
        | Rows::Machines(_)
        | Rows::Executed(_) => {}
    }
    rows
}

/// The services that have an instance which the filter keeps, with the tags of these instances. Each name is spelled as
/// in the first of them.
fn names<'a>(
    nodes: &'a [NodeDump],
    meta: &[(String, String)],
    filter: Option<&Filter>,
    datacenter: &str,
) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut names = BTreeMap::new();
    for dump in nodes.iter().filter(|dump| meta_match(&dump.node.meta, meta)) {
        for service in &dump.services {
            if filter.is_none_or(|filter| filter.keeps(&CatalogService::of(&dump.node, service, datacenter))) {
                let (_, tags) =
                    names.entry(folded(&service.name)).or_insert_with(|| (service.name.as_str(), BTreeSet::new()));
                tags.extend(service.tags.iter().map(String::as_str).filter(|tag| !tag.is_empty()));
            }
        }
    }
    names.into_values().collect()
}

/// Rough size of an encoded entry, with its value in base64.
fn size(entry: &KvEntry<'_>) -> usize {
    entry.value.len() / 3 * 4 + entry.key.len() + 256
}

fn raw(entry: &KvEntry<'_>) -> Encoded {
    let body = Bytes::copy_from_slice(entry.value);
    Encoded { status: 200, content_type: Some("text/plain"), body, gzip: false, headers: RAW_HEADERS }
}

/// `catalog/node`.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "NodeWithServices")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct NodeMap<'a> {
    node: WireNode<'a>,
    services: ServiceMap<'a>,
}

shown_as!(ServiceMap<'_>, BTreeMap<String, WireService<'_>>);

struct ServiceMap<'a>(&'a [Arc<Service>]);

impl Serialize for ServiceMap<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|service| (service.id.as_str(), WireService::of(service))))
    }
}

/// `catalog/node-services`.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "NodeWithServiceList")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct NodeList<'a> {
    node: Option<WireNode<'a>>,
    #[serde(serialize_with = "service_list")]
    #[schemars(with = "Vec<WireService<'_>>")]
    services: &'a [Arc<Service>],
}

pub(super) fn service_list<S: Serializer>(services: &&[Arc<Service>], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(services.iter().map(|service| WireService::of(service)))
}

/// An instance in `health/service`.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct HealthEntry<'a> {
    node: WireNode<'a>,
    service: WireService<'a>,
    checks: SelectedChecks<'a>,
    /// The failing checks of an instance that is retained. With `?passing` and in prepared queries, `Checks` omits them.
    #[serde(skip_serializing_if = "Option::is_none")]
    retained: Option<SelectedChecks<'a>>,
}

impl<'a> HealthEntry<'a> {
    pub(super) fn of(instance: &'a Instance, datacenter: &'a str) -> Self {
        Self::new(instance, datacenter, false)
    }

    /// `is_selected`: for its health. Clients such as consul-template filter such a list by `Checks` again.
    pub(super) fn new(instance: &'a Instance, datacenter: &'a str, is_selected: bool) -> Self {
        let Instance { node, service, checks } = instance;
        Self::of_rows(node, service, checks, datacenter, is_selected)
    }

    pub(super) fn of_rows(
        node: &'a Node,
        service: &'a Service,
        checks: &'a [Arc<Check>],
        datacenter: &'a str,
        is_selected: bool,
    ) -> Self {
        let retained = checks
            .iter()
            .any(|check| check.is_marker())
            .then_some(SelectedChecks(checks, Status::Warning..=Status::Critical));
        let worst = if is_selected && retained.is_some() { Status::Passing } else { Status::Critical };
        Self {
            node: WireNode::of(node, datacenter),
            service: WireService::of(service),
            checks: SelectedChecks(checks, Status::Passing..=worst),
            retained,
        }
    }
}

shown_as!(SelectedChecks<'_>, Vec<WireCheck<'_>>);

struct SelectedChecks<'a>(&'a [Arc<Check>], std::ops::RangeInclusive<Status>);

impl Serialize for SelectedChecks<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let selected = self.0.iter().filter(|check| self.1.contains(&check.status) && !check.is_marker());
        serializer.collect_seq(selected.map(|check| WireCheck::from(&**check)))
    }
}

shown_as!(CheckList<'_>, Vec<WireCheck<'_>>);

pub(super) struct CheckList<'a>(pub(super) &'a [Arc<Check>]);

impl Serialize for CheckList<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|check| WireCheck::from(&**check)))
    }
}
