//! Decides which cluster has the rows that a request names.

use super::local_plan;
use crate::forward::RequestContext;
use crate::host::Host;
use lictor_api::call::{Plan, Read, Subject};
use lictor_catalog::model::folded;
use lictor_catalog::{Command, Deregister, Query, TxnLook, TxnOp, TxnPut};
use std::collections::BTreeSet;

pub(super) const SEQUENCER: &str = "/v1/lock/sequencer/";
pub(super) const CA: &str = "/v1/connect/ca/configuration";
/// Routes whose data has no local copy: both reads and writes go to Consul.
const REMOTE: [&str; 5] = ["/v1/kv/", "/v1/session/", SEQUENCER, "/v1/acl/auth-method", "/v1/acl/binding-rule"];
/// Routes whose data is copied here.
const COPIED: [&str; 4] = ["/v1/acl/", "/v1/config", "/v1/connect/intentions", "/v1/query"];
/// Routes that read copied rows as they are stored.
const COPIES: [&str; 6] =
    ["/v1/acl/token", "/v1/acl/polic", "/v1/acl/role", CONFIG_ENTRY, "/v1/connect/intentions", "/v1/query/{query}"];
const CONFIG_ENTRY: &str = "/v1/config/";
/// Routes that read one node, and those that list the rows of many.
const NODE: [&str; 3] = ["/v1/catalog/node/", "/v1/catalog/node-services/", "/v1/health/node/"];
const NODES: [&str; 7] = [
    "/v1/catalog/nodes",
    "/v1/catalog/service/",
    "/v1/catalog/connect/",
    "/v1/health/checks/",
    "/v1/health/connect/",
    "/v1/health/service/",
    "/v1/health/state/",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Home {
    Lictor,
    Consul,
    /// A write to Consul, whose result is copied here.
    Copied,
    /// A read that waits for the copy, and then takes these rows from Consul.
    Originals(Rows),
    /// A transaction that would have to be applied in both clusters.
    Divided,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rows {
    All,
    /// As `All`, but the copy serves while Consul fails.
    IfAvailable,
    /// Those of the nodes that have no agent here.
    OfOtherNodes,
}

pub(super) fn of<H: Host>(host: &H, request: &RequestContext<'_>) -> Home {
    let RequestContext { route, call, rest, .. } = request;
    if route.is_among(&REMOTE) {
        return Home::Consul;
    }
    if !route.only_reads() {
        return match route.pattern.template() {
            "/v1/txn" => of_transaction(host, request),
            "/v1/catalog/register" | "/v1/catalog/deregister" => {
                let node = call.body_field("Node").unwrap_or_default();
                if own_nodes(host).contains(&*folded(&node)) { Home::Lictor } else { Home::Consul }
            }
            CA => Home::Consul,
            _ if route.is_among(&COPIED) => Home::Copied,
            _ => Home::Lictor,
        };
    }
    if !call.params.has("consistent") {
        // `config read` has no consistent mode, and its index is the one for `config write -cas`.
        let is_entry = route.is_among(&[CONFIG_ENTRY]) && rest.contains('/');
        let is_plain = !["stale", "max_stale", "cached", "index"].iter().any(|name| call.params.has(name));
        return if is_entry && is_plain { Home::Originals(Rows::IfAvailable) } else { Home::Lictor };
    }
    if route.is_among(&COPIES)
        || route.pattern.template() == "/v1/query"
        || (route.is_among(&NODE) && !own_nodes(host).contains(&*folded(rest)))
    {
        Home::Originals(Rows::All)
    } else if route.is_among(&NODES) && !rest.eq_ignore_ascii_case("consul") {
        // Each cluster lists only its own servers as that service.
        Home::Originals(Rows::OfOtherNodes)
    } else {
        Home::Lictor
    }
}

/// The nodes of this cluster's agents, in lower case.
pub(super) fn own_nodes<H: Host>(host: &H) -> BTreeSet<String> {
    let store = &host.view().store;
    let local = host.local();
    let nodes = local.members.iter().filter_map(|member| store.node(&member.name));
    nodes.filter(|node| !node.is_mirror()).map(|node| node.name.folded().to_string()).collect()
}

/// Consul can read the mirrors of this cluster's nodes, but the bridge would undo a write to them.
fn of_transaction<H: Host>(host: &H, request: &RequestContext<'_>) -> Home {
    let operations = match local_plan(host, request) {
        Ok(Plan::Write(Command::Txn(txn), _)) if txn.fence.is_none() => txn.ops,
        Ok(Plan::Read(Read { subject: Subject::Catalog(Query::Txn { looks }), .. })) => {
            looks.into_iter().map(TxnOp::Look).collect()
        }
        _ => return Home::Consul,
    };
    let nodes = own_nodes(host);
    let is_own = |operation: &&TxnOp| node_of(operation).is_some_and(|node| nodes.contains(&*folded(node)));
    let (own, others): (Vec<_>, Vec<_>) = operations.iter().partition(is_own);
    if others.is_empty() && !own.is_empty() {
        Home::Lictor
    } else if own.iter().all(|operation| matches!(operation, TxnOp::Look(_))) {
        Home::Consul
    } else {
        Home::Divided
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
