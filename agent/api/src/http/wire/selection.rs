//! Runs a query so that it skips the rows that `?filter=` and `?node-meta=` reject: by an index if possible, and
//! otherwise before a row is copied. This is only an optimization; the encoder still filters the remaining rows.

use super::check::WireCheck;
use super::node::WireNode;
use super::rows::HealthEntry;
use super::service::CatalogService;
use crate::call::{Encoding, Form};
use lictor_catalog::acl::Resource;
use lictor_catalog::model::ServiceKind;
use lictor_catalog::query::{NodeKey, RowFilter};
use lictor_catalog::store::NodeRange;
use lictor_catalog::{Authorizer, Check, Index, MeshQuery, Node, Query, Rows, Service, Store};
use std::sync::Arc;

/// Maximum number of nodes that are taken from indexes, for all comparisons of a filter together.
const INDEXED_NODES_MAX: usize = 1024;
/// The cost of looking up one node, expressed as bytes of a result that could be scanned instead.
const BYTES_PER_LOOKUP: usize = 2048;

/// A catalog query, with the filters and permissions that select its rows.
#[derive(Clone, Copy)]
pub(crate) struct Selection<'a> {
    pub(crate) store: &'a Store,
    pub(crate) query: &'a Query,
    pub(crate) encoding: &'a Encoding,
    pub(crate) permissions: &'a dyn Authorizer,
}

impl Selection<'_> {
    /// Uses indexes to find a few nodes that hold all rows of the response. Returns their lower-case names, sorted.
    pub(crate) fn indexed_nodes(self) -> Option<Vec<Arc<str>>> {
        let Self { store, query, encoding, permissions } = self;
        // Skip rows only if ACLs hide none: the "filtered by ACLs" header must not depend on `?filter=`.
        let may_skip = || {
            query.scans_by_node()
                && [Resource::Node, Resource::Service].into_iter().all(|all| permissions.shows_all(all))
        };
        if encoding.form == Form::Absent && may_skip() {
            return Some(Vec::new());
        }

        let filter = if encoding.filter.is_some() && may_skip() { encoding.filter.as_ref() } else { None };
        let meta = match &encoding.form {
            Form::Names { meta } if may_skip() => meta,
            _ => query.node_meta(),
        };
        if filter.is_none() && meta.is_empty() {
            return None;
        }

        let mut budget = INDEXED_NODES_MAX.min(query.estimate_size(store) / BYTES_PER_LOOKUP);
        let find = |key: NodeKey<'_>, budget: &mut usize| {
            // Spend at most half the budget on one lookup, so that the other comparisons can still use an index.
            let limit = budget.div_ceil(2);
            let found = key.find(store, limit);
            *budget -= if matches!(key, NodeKey::Tag(_)) { limit } else { found.as_ref().map_or(limit, Vec::len) };
            found
        };

        let by_meta =
            meta.iter().filter_map(|(key, value)| find(NodeKey::Meta(key, value), &mut budget)).min_by_key(Vec::len);
        if let Some(nodes) = &by_meta {
            // The filter's look-up must not cost more than it can save.
            budget = budget.min(2 * nodes.len());
        }
        let by_filter = filter.and_then(|filter| {
            filter.look_up(|selector, text| find(node_key(&encoding.form, selector, text)?, &mut budget))
        });

        let mut nodes = by_meta.into_iter().chain(by_filter).min_by_key(Vec::len)?;
        nodes.sort_unstable();
        nodes.dedup();
        Some(nodes)
    }

    /// As [`Query::estimate_size`], for a read that takes its nodes from an index.
    pub(crate) fn estimate_indexed_size(self) -> Option<usize> {
        // A mesh summary also reads the links of all gateways, so its size does not follow from its nodes.
        if matches!(self.query, Query::Mesh(_)) {
            return None;
        }

        let nodes = self.indexed_nodes()?;
        // Rows of health repeat the node and its checks for each instance.
        let size = |node: &Arc<str>| 2 * Query::Node { name: node.to_string() }.estimate_size(self.store);
        Some(nodes.iter().map(|node| size(node) + BYTES_PER_LOOKUP).sum())
    }

    pub(crate) fn run(self, datacenter: &str) -> (Index, Rows) {
        match self.indexed_nodes() {
            Some(nodes) => self.run_within(&Vec::from_iter(nodes.iter().map(|node| NodeRange::only(node))), datacenter),
            None => self.run_within(&[NodeRange::ALL], datacenter),
        }
    }

    pub(crate) fn run_within(self, ranges: &[NodeRange<'_>], datacenter: &str) -> (Index, Rows) {
        let Self { store, query, encoding, permissions } = self;
        let run = |filter: RowFilter<'_>| query.scan(store, ranges, filter, permissions);
        let Some(filter) = &encoding.filter else {
            let has_subject = matches!(query, Query::Mesh(MeshQuery::Summary(summary)) if summary.subject.is_some());
            return run(if has_subject { RowFilter::Neighbours } else { RowFilter::All });
        };

        // Mesh instances get their virtual address after this scan, so a filter on addresses cannot reject them yet.
        let names_addresses = filter.names_any(&["TaggedAddresses", "ServiceTaggedAddresses"]);
        let keeps_health = |node: &Node, service: &Service, checks: &[Arc<Check>]| {
            (names_addresses && is_in_mesh(service))
                || filter.keeps(&HealthEntry::of_rows(node, service, checks, datacenter, query.selects_passing()))
        };

        let is_health = query.has_checks()
            || matches!(query, Query::Standings { after: None, .. } | Query::Mesh(MeshQuery::Summary(_)));
        let is_catalog = matches!(query, Query::ServiceNodes { .. } | Query::Mesh(MeshQuery::Endpoints(_)))
            || matches!((query, &encoding.form), (Query::Dump { .. }, Form::Names { .. }));
        match query {
            _ if is_health && filter.names_any(&["Checks", "Retained"]) => run(RowFilter::Health(&keeps_health)),
            _ if is_health => run(RowFilter::Instances(&|node, service| keeps_health(node, service, &[]))),
            _ if is_catalog => run(RowFilter::Instances(&|node, service| {
                (names_addresses && is_in_mesh(service)) || filter.keeps(&CatalogService::of(node, service, datacenter))
            })),
            Query::Dump { .. } if filter.names_any(&["Checks", "Services"]) => run(RowFilter::All),
            Query::Nodes { .. } | Query::Dump { .. } => {
                run(RowFilter::Nodes(&|node| filter.keeps(&WireNode::of(node, datacenter))))
            }
            Query::HealthChecks { .. } | Query::HealthState { .. } => {
                run(RowFilter::Checks(&|check| filter.keeps(&WireCheck::from(check))))
            }
            _ => run(RowFilter::All),
        }
    }
}

fn is_in_mesh(service: &Service) -> bool {
    service.kind != ServiceKind::Typical || service.connect.native
}

/// The index key for the comparison of a selector with a string; `None` if the field has no index.
fn node_key<'a>(form: &Form, selector: &[&'a str], text: &'a str) -> Option<NodeKey<'a>> {
    Some(match selector {
        ["Node"] | ["Node", "Node"] => NodeKey::Name(text),
        ["Address"] | ["Node", "Address"] => NodeKey::Address(text.parse().ok()?),
        ["Meta" | "NodeMeta", key] | ["Node", "Meta", key] => NodeKey::Meta(key, text),
        ["ServiceName"] | ["Service" | "Services", "Service"] => NodeKey::Service(text),
        // Only for lists of service names: on checks, `ServiceTags` is the check's own copy of the tags.
        ["ServiceTags"] if matches!(form, Form::Names { .. }) => NodeKey::Tag(text),
        ["Status"] | ["Checks", "Status"] if text != "passing" => NodeKey::Failing,
        _ => return None,
    })
}
