//! The requests that change one version of an external node into another.

use super::definitions::{check_document, monitored_definition};
use super::node::ExternalNode;
use super::results::Results;
use lictor_api::http::wire::{WireCheck, WireService};
use lictor_catalog::mesh::Proxy;
use lictor_catalog::{Check, Node, Status};
use lictor_client::Request;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The requests of one node, in order.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) additions: Vec<Request>,
    /// The requests that may take an instance out of discovery. They follow the additions of all nodes, since its replacement may
    /// be on another.
    pub(super) withdrawals: Vec<Request>,
}

/// Two versions of a node; `None` where it does not exist.
#[derive(Clone, Copy)]
pub(super) struct NodeChange<'a> {
    pub(super) old: Option<&'a ExternalNode>,
    pub(super) new: Option<&'a ExternalNode>,
}

impl<'a> NodeChange<'a> {
    /// Whether the node itself or its own checks change.
    pub(super) fn changes_head(self) -> bool {
        self.old.map(ExternalNode::head) != self.new.map(ExternalNode::head)
    }

    fn changes_instance(self, id: &str) -> bool {
        // The result of a check without a target belongs to the address of its instance.
        let moves = |(old, new): (&ExternalNode, &ExternalNode)| {
            old.address_of(id) != new.address_of(id)
                && new.checks_of(id).any(|check| monitored_definition(check).is_none())
        };
        self.old.and_then(|node| node.service_document(id)) != self.new.and_then(|node| node.service_document(id))
            || self.old.zip(self.new).is_some_and(moves)
    }

    /// The services whose instances or proxies change.
    pub(super) fn services(self) -> BTreeSet<String> {
        let instances = self.old.into_iter().chain(self.new).flat_map(|node| &node.services);
        let changed = instances.filter(|(id, _)| self.changes_instance(id));
        changed
            .flat_map(|(_, service)| Proxy::destination_of(service).into_iter().chain([service.name.to_string()]))
            .collect()
    }

    /// `results`: those of all nodes, as the plan has read them.
    pub(super) fn requests(self, results: &Results<'_>) -> Requests {
        let mut requests = Requests::default();
        let Some(new) = self.new else {
            requests.withdrawals.extend(self.old.map(|old| deregistration(old, "Node", old.name())));
            return requests;
        };

        let latest = Results::of(self.old);
        let results = [&latest, results];
        let moves = self.old.is_some_and(|old| old.node.address != new.node.address);
        let mut at_new_address = Vec::new();
        if self.changes_head() {
            let Node { id, name, address, tagged_addresses, meta, .. } = &new.node;
            let head = json!({"ID": id, "Node": &**name, "Address": address, "TaggedAddresses": tagged_addresses, "NodeMeta": meta});
            let list = if moves { &mut at_new_address } else { &mut requests.additions };
            list.extend(self.write(new, head, "", results));
        }

        for (id, service) in new.services.iter().filter(|(id, _)| self.changes_instance(id)) {
            let has_node_address = moves && service.address.is_empty();
            let is_critical = |check| with_result(new, check, results).status == Status::Critical;
            let list = match self.old.is_some_and(|old| old.services.contains_key(id)) {
                true if has_node_address || new.checks_of(id).any(is_critical) => &mut requests.withdrawals,
                false if has_node_address => &mut at_new_address,
                _ => &mut requests.additions,
            };
            let body = json!({"Node": new.name(), "SkipNodeUpdate": true, "Service": WireService::of(service)});
            list.extend(self.write(new, body, id, results));
        }

        let removed =
            self.old.into_iter().flat_map(|old| &old.services).filter(|(id, _)| !new.services.contains_key(*id));
        requests.withdrawals.extend(removed.map(|(_, service)| deregistration(new, "ServiceID", &service.id)));
        // An instance must lose the results of its old address before its node has the new one.
        requests.withdrawals.extend(at_new_address);
        requests
    }

    /// Registers the node or an instance together with its checks, and then removes its other checks.
    fn write(self, new: &'a ExternalNode, mut body: Value, id: &str, results: [&Results<'_>; 2]) -> Vec<Request> {
        let changed = new.checks_of(id).map(|check| with_result(new, check, results)).filter(|check| {
            let stored = self.old.and_then(|old| old.checks.get(&check.id.folded()));
            !stored.is_some_and(|stored| {
                is_same_check(stored, check) && (stored.status, &stored.output) == (check.status, &check.output)
            })
        });
        body["Checks"] = changed.map(|check| json!(WireCheck::from(&check))).collect();

        let former = self.old.into_iter().flat_map(|old| old.checks_of(id));
        let removed = former.filter(|check| !new.checks.contains_key(&check.id.folded()));
        let removals = removed.map(|check| deregistration(new, "CheckID", &check.id));
        [Request::put("/v1/catalog/register").json(&body)].into_iter().chain(removals).collect()
    }
}

/// The check with the result that its target has. Without one, it has the status of its definition.
fn with_result(node: &ExternalNode, check: &Check, results: [&Results<'_>; 2]) -> Check {
    let measured = results.iter().find_map(|results| results.find(node, check)).unwrap_or(check);
    Check { node: node.node.name.clone(), status: measured.status, output: measured.output.clone(), ..check.clone() }
}

fn deregistration(node: &ExternalNode, field: &str, id: &str) -> Request {
    Request::put("/v1/catalog/deregister").json(&json!({"Node": node.name(), field: id}))
}

pub(super) fn is_same_check(first: &Check, second: &Check) -> bool {
    first.service_id.folded() == second.service_id.folded() && check_document(first) == check_document(second)
}
