//! Decides which cluster has the rows that a request names.

use super::local_plan;
use crate::forward::RequestContext;
use crate::host::Host;
use lictor_api::call::{Plan, Read, Subject};
use lictor_api::http::properties::Property;
use lictor_catalog::model::folded;
use lictor_catalog::{Command, Deregister, Query, TxnLook, TxnOp, TxnPut};
use std::collections::BTreeSet;

pub(super) const SEQUENCER: &str = "/v1/lock/sequencer/";
pub(super) const CA: &str = "/v1/connect/ca/configuration";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Lictor,
    Consul,
    /// A write to Consul, whose result is copied here.
    Copied,
    /// A read that runs on the local copy, blocking if requested, and then takes the selected rows from Consul.
    Originals(Rows),
    /// A transaction that would have to be applied in both clusters.
    Divided,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rows {
    All,
    /// As `All`, but the local copy is served while Consul is unavailable.
    IfAvailable,
    /// The rows of the nodes that have no agent in this cluster.
    OfOtherNodes,
}

pub(super) fn of<H: Host>(host: &H, request: &RequestContext<'_>) -> Owner {
    let RequestContext { route, call, rest, .. } = request;
    if route.has(Property::InConsul) {
        return Owner::Consul;
    }

    if !route.only_reads() {
        return match route.pattern.template() {
            "/v1/txn" => of_transaction(host, request),
            "/v1/catalog/register" | "/v1/catalog/deregister" => {
                let node = call.body_field("Node").unwrap_or_default();
                if own_nodes(host).contains(&*folded(&node)) { Owner::Lictor } else { Owner::Consul }
            }
            CA => Owner::Consul,
            _ if route.has(Property::CopiedWrite) => Owner::Copied,
            _ => Owner::Lictor,
        };
    }

    if !call.params.has("consistent") {
        // `config read` has no consistent mode, and its index is the one for `config write -cas`.
        let is_entry = call.path.starts_with("/v1/config/") && rest.contains('/');
        let is_plain = !["stale", "max_stale", "cached", "index"].iter().any(|name| call.params.has(name));
        return if is_entry && is_plain { Owner::Originals(Rows::IfAvailable) } else { Owner::Lictor };
    }

    if route.has(Property::CopiedRead) || (route.has(Property::OneNode) && !own_nodes(host).contains(&*folded(rest))) {
        Owner::Originals(Rows::All)
    } else if route.has(Property::ManyNodes) && !rest.eq_ignore_ascii_case("consul") {
        // The service `consul` is excluded because each cluster lists only its own servers under it.
        Owner::Originals(Rows::OfOtherNodes)
    } else {
        Owner::Lictor
    }
}

/// The nodes of this cluster's agents, in lower case.
pub(super) fn own_nodes<H: Host>(host: &H) -> BTreeSet<String> {
    let store = &host.view().store;
    let local = host.local();
    let nodes = local.members.iter().filter_map(|member| store.node(&member.name));
    nodes.filter(|node| !node.is_mirror()).map(|node| node.name.folded().to_string()).collect()
}

/// The owner of a transaction. Consul can serve reads of this cluster's nodes, but the bridge would undo a write there.
fn of_transaction<H: Host>(host: &H, request: &RequestContext<'_>) -> Owner {
    let operations = match local_plan(host, request) {
        Ok(Plan::Write(Command::Txn(txn), _)) if txn.fence.is_none() => txn.ops,
        Ok(Plan::Read(Read { subject: Subject::Catalog(Query::Txn { looks }), .. })) => {
            looks.into_iter().map(TxnOp::Look).collect()
        }
        _ => return Owner::Consul,
    };
    let nodes = own_nodes(host);
    let is_own = |operation: &&TxnOp| node_of(operation).is_some_and(|node| nodes.contains(&*folded(node)));
    let (own, others): (Vec<_>, Vec<_>) = operations.iter().partition(is_own);
    if others.is_empty() && !own.is_empty() {
        Owner::Lictor
    } else if own.iter().all(|operation| matches!(operation, TxnOp::Look(_))) {
        Owner::Consul
    } else {
        Owner::Divided
    }
}

fn node_of(operation: &TxnOp) -> Option<&str> {
    Some(match operation {
        TxnOp::Look(TxnLook::Node(_, node) | TxnLook::Service(node, _) | TxnLook::Check(node, _))
        | TxnOp::Remove(Deregister::Node(node) | Deregister::Service(node, _) | Deregister::Check(node, _), _) => node,
        TxnOp::Put(TxnPut::Node(node), _) => &node.name,
        TxnOp::Put(TxnPut::Service(service), _) => &service.node,
        TxnOp::Put(TxnPut::Check(check), _) => &check.node,
        TxnOp::Look(_) | TxnOp::Kv(_) => return None,
    })
}
