//! Lets a list skip the rows that its reader would discard, before they are copied.

use super::health::checks_of;
use super::secrets::{redact_checks, redacted_check};
use super::{MeshQuery, Query, Rows};
use crate::acl::Authorizer;
use crate::model::{Check, Index, Node, Service, Status, folded};
use crate::store::{NodeRange, Store};
use std::net::IpAddr;
use std::sync::Arc;

/// Ratio of the cost of a node look-up to that of a tag comparison. It decides when a search by tag is too slow.
const TAGS_PER_LOOKUP: usize = 64;

/// A predicate on an instance, given with its node and its checks.
type HealthFilter<'a> = &'a dyn Fn(&Node, &Service, &[Arc<Check>]) -> bool;

/// Selects the rows that a reader may want. It runs after the authorizer, so it does not affect "filtered by ACLs".
#[derive(Clone, Copy)]
pub enum RowFilter<'a> {
    All,
    Nodes(&'a dyn Fn(&Node) -> bool),
    Checks(&'a dyn Fn(&Check) -> bool),
    /// A predicate on instances. It sees them before their virtual addresses are added.
    Instances(&'a dyn Fn(&Node, &Service) -> bool),
    Health(HealthFilter<'a>),
    /// In a summary, the instances and proxies of its subject and of the services that are connected with that. The
    /// ranges do not apply.
    Neighbours,
}

/// Restricts a query to node ranges and a filter. The query must return all matching rows, and may return more.
#[derive(Clone, Copy)]
pub(super) struct Scan<'a> {
    /// The node ranges to visit, in order and without overlaps.
    pub(super) ranges: &'a [NodeRange<'a>],
    pub(super) filter: RowFilter<'a>,
    /// The reader's permissions. Checks are redacted before the filter sees them, or a filter could probe secrets.
    pub(super) permissions: &'a dyn Authorizer,
}

impl<'a> Scan<'a> {
    pub(super) fn nodes(self, store: &'a Store) -> impl Iterator<Item = &'a Arc<Node>> {
        self.ranges.iter().flat_map(|range| store.nodes.within(*range)).map(|(_, row)| &row.node)
    }

    /// The instances in its ranges, by name, node and ID.
    pub(super) fn instances_by_name(self, store: &'a Store) -> Box<dyn Iterator<Item = &'a Arc<Service>> + 'a> {
        if self.ranges.iter().any(|range| range.is_all()) {
            return Box::new(store.services.by_name());
        }
        let mut instances = Vec::from_iter(self.nodes(store).flat_map(|node| store.services_of(&node.name)));
        instances.sort_by_cached_key(|service| service.name.folded());
        Box::new(instances.into_iter())
    }

    pub(super) fn keeps_node(self, node: &Node) -> bool {
        !matches!(self.filter, RowFilter::Nodes(keeps) if !keeps(node))
    }

    pub(super) fn keeps_check(self, check: &Check) -> bool {
        let RowFilter::Checks(keeps) = self.filter else { return true };
        keeps(redacted_check(check, self.permissions).as_deref().unwrap_or(check))
    }

    /// The filter as a predicate on instances. It reuses one buffer for their checks.
    pub(super) fn instance_filter(self, store: &'a Store) -> impl FnMut(&(&Arc<Node>, &Arc<Service>)) -> bool {
        let mut checks = Vec::new();
        move |&(node, service)| match self.filter {
            RowFilter::Instances(keeps) => keeps(node, service),
            RowFilter::Health(keeps) => {
                checks.clear();
                checks.extend(checks_of(store, service).into_iter().flatten().cloned());
                redact_checks(&mut checks, self.permissions);
                // Always keep a retained instance: which of its checks the response shows depends on the query.
                let is_failing = checks.iter().any(|check| check.status != Status::Passing);
                keeps(node, service, &checks) || (is_failing && store.marker(service).is_some())
            }
            RowFilter::All | RowFilter::Nodes(_) | RowFilter::Checks(_) | RowFilter::Neighbours => true,
        }
    }
}

/// A value by which an index finds nodes.
#[derive(Clone, Copy, Debug)]
pub enum NodeKey<'a> {
    Name(&'a str),
    Address(IpAddr),
    /// Nodes whose metadata has this key with this value.
    Meta(&'a str, &'a str),
    /// Nodes with an instance of this service.
    Service(&'a str),
    /// Nodes with an instance that has this tag. The search may cost as much as its limit, even if it finds none.
    Tag(&'a str),
    /// Nodes with a check that does not pass.
    Failing,
}

impl NodeKey<'_> {
    /// The folded names of the nodes that match this key, possibly with duplicates and other nodes. `None` if there are
    /// more than `limit`, or if the store has no index for this key.
    pub fn find(self, store: &Store, limit: usize) -> Option<Vec<Arc<str>>> {
        let names: &mut dyn Iterator<Item = _> = match self {
            Self::Name(name) => &mut store.node(name).into_iter().map(|node| node.name.folded()),
            Self::Address(address) => &mut store.nodes.at_address(address).map(|node| node.name.folded()),
            Self::Meta(key, value) => &mut store.nodes_with_meta(key, value)?.cloned(),
            Self::Service(name) => &mut store.services.of_name(&folded(name)).map(|service| service.node.folded()),
            Self::Tag(_) if store.services.tags().len() / TAGS_PER_LOOKUP >= limit => return None,
            Self::Tag(tag) => &mut store
                .services
                .tags()
                .filter(move |[.., own]| *own == tag)
                .flat_map(|[name, ..]| store.services.of_name(name))
                .map(|service| service.node.folded()),
            Self::Failing => &mut store.checks.failing().map(|check| check.node.folded()),
        };
        let found = names.take(limit).collect();
        names.next().is_none().then_some(found)
    }
}

impl Query {
    /// Whether [`Self::scan`] visits only its ranges.
    pub const fn scans_by_node(&self) -> bool {
        self.lists_by_node()
            || matches!(
                self,
                Self::Dump { node: None } | Self::Standings { after: None, .. } | Self::Mesh(MeshQuery::Summary(_))
            )
    }

    /// The query's `?node-meta=`. It is tested before permissions, so [`Self::scan`] may skip other nodes for any reader.
    pub fn node_meta(&self) -> &[(String, String)] {
        match self {
            Self::Nodes { meta }
            | Self::Services { meta }
            | Self::ServiceNodes { meta, .. }
            | Self::HealthService { meta, .. }
            | Self::HealthChecks { meta, .. }
            | Self::HealthState { meta, .. } => meta,
            _ => &[],
        }
    }

    /// As [`Self::run`], with the same index. It may leave out the rows that the filter rejects, and those outside the
    /// ranges, which must be in order.
    pub fn scan(
        &self,
        store: &Store,
        ranges: &[NodeRange<'_>],
        filter: RowFilter<'_>,
        authorizer: &dyn Authorizer,
    ) -> (Index, Rows) {
        let (index, mut rows) = self.answer(store, Scan { ranges, filter, permissions: authorizer }, authorizer);
        rows.redact(authorizer);

        // An existing key keeps its own index after a restore: clients such as libkv use it for compare-and-set.
        let is_key = matches!(rows, Rows::KvEntry(Some(_)));
        let never_blocks = matches!(self, Self::Execute(_) | Self::Txn { .. });
        let lowest = if is_key || never_blocks { Index(0) } else { store.restore_index() };
        (index.max(lowest).max(Index(1)), rows)
    }
}
