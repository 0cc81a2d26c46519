//! The data of Consul's web page: nodes with their services and checks, and summaries.

mod aggregates;

use super::node::{NodeId, OrNull};
use super::rows::{CheckList, HealthEntry, service_list};
use super::service::WireService;
use super::{Each, Encoded, go};
use crate::call::filter::Filter;
use crate::call::{Encoding, Form};
use aggregates::Aggregates;
pub(in crate::http) use aggregates::{Listed, Topology};
use lictor_catalog::model::{Check, Node, Service, Status};
use lictor_catalog::query::{Instance, NodeDump, Summary};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Rough size in bytes of a node with its services and checks.
const NODE_SIZE: usize = 2048;
/// Rough size in bytes of the summary of a service.
const SUMMARY_SIZE: usize = 512;

/// All nodes, in the form that the endpoint needs.
pub(super) fn page(nodes: &[NodeDump], encoding: &Encoding) -> Encoded {
    let pretty = encoding.pretty;
    let filter = encoding.filter.as_deref();
    Encoded::json(match &encoding.form {
        Form::Overview => go::to_vec(&Overview::of(nodes), pretty, SUMMARY_SIZE),
        _ => {
            let shown =
                nodes.iter().map(WireNodeDump::of).filter(|dump| filter.is_none_or(|filter| filter.keeps(dump)));
            go::to_vec(&Each(shown), pretty, nodes.len() * NODE_SIZE + 2)
        }
    })
}

/// Encodes a service's topology, or service summaries. If `subject` names a gateway, only its services are listed.
pub(super) fn summary(summary: &Summary, subject: Option<&str>, encoding: &Encoding, datacenter: &str) -> Encoded {
    let instances = instances(&summary.nodes, encoding.filter.as_deref(), datacenter);
    let mut aggregates = Aggregates::of(&instances, datacenter);
    aggregates.link(&summary.links);
    Encoded::json(if let Form::Topology { service, gateway } = &encoding.form {
        go::to_vec(&aggregates.topology(service, *gateway, summary), encoding.pretty, 2 * SUMMARY_SIZE)
    } else {
        let listed = aggregates.listed(subject);
        go::to_vec(&listed, encoding.pretty, listed.len() * SUMMARY_SIZE + 2)
    })
}

/// One node, or 404.
pub(super) fn node(found: Option<&NodeDump>, pretty: bool) -> Encoded {
    found.map_or_else(Encoded::not_found, |dump| Encoded::json(go::to_vec(&WireNodeDump::of(dump), pretty, NODE_SIZE)))
}

fn instances(nodes: &[NodeDump], filter: Option<&Filter>, datacenter: &str) -> Vec<Instance> {
    let matches_filter =
        |instance: &Instance| filter.is_none_or(|filter| filter.keeps(&HealthEntry::of(instance, datacenter)));
    nodes.iter().flat_map(NodeDump::instances).filter(matches_filter).collect()
}

/// A node with its services and checks.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "NodeDump")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireNodeDump<'a> {
    #[serde(rename = "ID")]
    id: NodeId,
    node: &'a str,
    address: &'a str,
    tagged_addresses: OrNull<'a>,
    meta: &'a BTreeMap<String, String>,
    #[serde(serialize_with = "service_list")]
    #[schemars(with = "Vec<WireService<'_>>")]
    services: &'a [Arc<Service>],
    checks: CheckList<'a>,
}

impl<'a> WireNodeDump<'a> {
    fn of(dump: &'a NodeDump) -> Self {
        let NodeDump { node, services, checks, asks: _ } = dump;
        let Node { id, name, address, tagged_addresses, meta, create_index: _, modify_index: _ } = &**node;
        Self {
            id: NodeId(*id),
            node: name,
            address,
            tagged_addresses: OrNull(tagged_addresses),
            meta,
            services,
            checks: CheckList(checks),
        }
    }
}

/// The number of objects in each state.
#[derive(Clone, Copy, Default, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Tally<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    total: u64,
    passing: u64,
    warning: u64,
    critical: u64,
}

impl Tally<'_> {
    const fn add(&mut self, status: Status) {
        self.total += 1;
        *match status {
            Status::Passing => &mut self.passing,
            Status::Warning => &mut self.warning,
            Status::Critical => &mut self.critical,
        } += 1;
    }
}

/// The worst status of these checks; passing if there are none.
fn worst<'c>(checks: impl Iterator<Item = &'c Arc<Check>>) -> Status {
    checks.map(|check| check.status).max().unwrap_or(Status::Passing)
}

/// `catalog-overview`: nodes by their own checks, instances by theirs, and checks by name. Empty lists are `null`.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct Overview<'a> {
    nodes: Option<[Tally<'a>; 1]>,
    services: Option<Vec<Tally<'a>>>,
    checks: Option<Vec<Tally<'a>>>,
}

impl<'a> Overview<'a> {
    fn of(dumps: &'a [NodeDump]) -> Self {
        let mut nodes = Tally::default();
        let mut services = BTreeMap::new();
        let mut checks = BTreeMap::new();

        fn named<'a, 'm>(tallies: &'m mut BTreeMap<&'a str, Tally<'a>>, name: &'a str) -> &'m mut Tally<'a> {
            tallies.entry(name).or_insert_with(|| Tally { name, ..Tally::default() })
        }

        for dump in dumps {
            nodes.add(worst(dump.own_checks()));
            for (service, checks) in dump.services_with_checks() {
                named(&mut services, &service.name).add(worst(checks.into_iter()));
            }
            for check in &dump.checks {
                named(&mut checks, &check.name).add(check.status);
            }
        }

        let non_empty =
            |tallies: BTreeMap<_, _>| Some(tallies.into_values().collect::<Vec<_>>()).filter(|all| !all.is_empty());
        Self { nodes: (nodes.total > 0).then_some([nodes]), services: non_empty(services), checks: non_empty(checks) }
    }
}
