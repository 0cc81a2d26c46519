//! The writes that change one version of an external node into another.

use super::definitions::{check_document, monitored_definition};
use super::node::ExternalNode;
use super::results::Results;
use lictor_api::http::wire::{WireCheck, WireService};
use lictor_catalog::mesh::Proxy;
use lictor_catalog::{Check, Node, Status};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// What is written for one node, in order.
#[derive(Default)]
pub(super) struct Writes {
    /// Catalog registrations of added instances. In a transaction, their checks would need `node:write`.
    pub(super) registrations: Vec<Value>,
    /// Transaction operations in groups. If several transactions are needed, each group stays within one.
    pub(super) groups: Vec<Vec<Value>>,
}

/// Whether a change removes a service's last usable instance from its node. Changes are written in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    NoLoss,
    /// The node loses one service and gains another. Such nodes may depend on each other, so they are written together.
    Exchange,
    Loss,
}

/// Two versions of a node; `None` where it does not exist.
#[derive(Clone, Copy)]
pub(super) struct NodeChange<'a> {
    pub(super) old: Option<&'a ExternalNode>,
    pub(super) new: Option<&'a ExternalNode>,
}

impl<'a> NodeChange<'a> {
    fn changes_head(self) -> bool {
        self.old.map(ExternalNode::head) != self.new.map(ExternalNode::head)
    }

    fn changes_instance(self, id: &str) -> bool {
        // A check that another program updates must be rewritten, losing its result, when its instance changes address.
        let moves = |(old, new): (&ExternalNode, &ExternalNode)| {
            old.address_of(id) != new.address_of(id)
                && new.checks_of(id).any(|check| monitored_definition(check).is_none())
        };
        self.old.and_then(|node| node.service_document(id)) != self.new.and_then(|node| node.service_document(id))
            || self.old.zip(self.new).is_some_and(moves)
    }

    fn stored_checks(self) -> BTreeMap<String, &'a Check> {
        self.old.map(ExternalNode::checks_by_id).unwrap_or_default()
    }

    fn is_added(self, id: &str) -> bool {
        self.old.is_none_or(|old| !old.services.contains_key(id))
    }

    /// Whether the node itself or its own checks change, or a new instance takes over a check.
    pub(super) fn needs_node_write(self) -> bool {
        let stored = self.stored_checks();
        let mut checks = self.new.into_iter().flat_map(|new| new.checks.keys());
        self.changes_head()
            || checks.any(|(owner, id)| !owner.is_empty() && self.is_added(owner) && stored.contains_key(id))
    }

    /// The services whose instances or proxies change.
    pub(super) fn services(self) -> BTreeSet<String> {
        let instances = self.old.into_iter().chain(self.new).flat_map(|node| &node.services);
        let changed = instances.filter(|(id, _)| self.changes_instance(id));
        changed
            .flat_map(|(_, service)| Proxy::destination_of(service).into_iter().chain([service.name.to_string()]))
            .collect()
    }

    pub(super) fn effect(self, results: &Results<'_>) -> Effect {
        let before = usable_services(self.old, |_, check| check.status);
        let after = usable_services(self.new, |node, check| results.find(node, check).unwrap_or(check).status);
        match (before.is_subset(&after), after.is_subset(&before)) {
            (true, _) => Effect::NoLoss,
            (false, false) => Effect::Exchange,
            (false, true) => Effect::Loss,
        }
    }

    /// The requests that make this change. `planned` has the check results of all nodes when the plan was made.
    pub(super) fn writes(self, planned: &Results<'_>) -> Writes {
        let mut writes = Writes::default();
        let Some(new) = self.new else {
            writes.groups.extend(self.old.map(|old| vec![operation("Node", "delete", json!({"Node": old.name()}))]));
            return writes;
        };

        let latest = Results::of(self.old);
        let checks = CheckChange {
            change: self,
            new,
            stored: self.stored_checks(),
            kept: new.checks_by_id(),
            results: [&latest, planned],
        };
        let service_operation = |verb, row| json!({"Service": {"Verb": verb, "Node": new.name(), "Service": row}});
        let adds_only = !self.needs_node_write();
        for (id, service) in new.services.iter().filter(|(id, _)| self.changes_instance(id)) {
            let row = json!(WireService::of(service));
            if adds_only && self.is_added(id) {
                let rows = checks.rows(id);
                writes
                    .registrations
                    .push(json!({"Node": new.name(), "SkipNodeUpdate": true, "Service": row, "Checks": rows}));
            } else {
                writes.groups.push([vec![service_operation("set", row)], checks.operations(id)].concat());
            }
        }

        let stored = self.old.into_iter().flat_map(|old| &old.services);
        let removed = stored.filter(|(id, _)| !new.services.contains_key(*id));
        writes
            .groups
            .extend(removed.map(|(_, service)| vec![service_operation("delete", json!({"ID": &*service.id}))]));

        if self.changes_head() {
            let Node { id, name, address, tagged_addresses, meta, .. } = &new.node;
            let row = json!({"ID": id, "Node": &**name, "Address": address, "TaggedAddresses": tagged_addresses, "Meta": meta});
            let ping = self.ping(new, planned).map(|check| operation("Check", "set", json!(WireCheck::from(&check))));
            let head = [vec![operation("Node", "set", row)], checks.operations(""), Vec::from_iter(ping)].concat();
            // An existing node is written last, so that its new address never appears with results from the old one.
            writes.groups.insert(if self.old.is_some() { writes.groups.len() } else { 0 }, head);
        }
        writes
    }

    /// The ping check to write if the node's address or name is new, with the last result for that address, if any.
    fn ping(self, new: &ExternalNode, results: &Results<'_>) -> Option<Check> {
        if !new.is_pinged() || self.old.is_some_and(|old| old.node.address == new.node.address) {
            return None;
        }
        let unmeasured =
            || Some(Check { status: Status::Critical, output: String::new(), ..self.old?.ping.as_deref()?.clone() });
        let check = results.ping(&new.node.address).cloned().or_else(unmeasured)?;
        Some(Check { node: new.node.name.clone(), ..check })
    }
}

/// The checks of the old and the new version of a node, by their lower-case IDs.
struct CheckChange<'a> {
    change: NodeChange<'a>,
    new: &'a ExternalNode,
    stored: BTreeMap<String, &'a Check>,
    kept: BTreeMap<String, &'a Check>,
    /// The known check results: first those just read from the node, then those from when the plan was made.
    results: [&'a Results<'a>; 2],
}

impl CheckChange<'_> {
    /// The checks to write for the instance `owner`, or for the node if it is empty. Each keeps the last result for its
    /// target, or else gets the initial status in its definition.
    fn rows(&self, owner: &str) -> Vec<Value> {
        let with_results = self.new.checks_of(owner).map(|check| {
            let measured = self.results.iter().find_map(|results| results.find(self.new, check)).unwrap_or(check);
            let node = self.new.node.name.clone();
            Check { node, status: measured.status, output: measured.output.clone(), ..check.clone() }
        });
        let is_stored = |check: &Check| {
            self.stored.get(&*check.id.folded()).is_some_and(|stored| {
                is_same_check(stored, check) && (stored.status, &stored.output) == (check.status, &check.output)
            })
        };
        with_results.filter(|check| !is_stored(check)).map(|check| json!(WireCheck::from(&check))).collect()
    }

    fn operations(&self, owner: &str) -> Vec<Value> {
        let former = self.change.old.into_iter().flat_map(|old| old.checks_of(owner));
        let removed = former.filter(|check| !self.kept.contains_key(&*check.id.folded()));
        let removals =
            removed.map(|check| operation("Check", "delete", json!({"Node": self.new.name(), "CheckID": &*check.id})));
        self.rows(owner).into_iter().map(|row| operation("Check", "set", row)).chain(removals).collect()
    }
}

fn operation(kind: &str, verb: &str, row: Value) -> Value {
    let mut operation = json!({kind: {"Verb": verb}});
    operation[kind][kind] = row;
    operation
}

/// The services that have an instance without a critical check on a node.
fn usable_services(node: Option<&ExternalNode>, status: impl Fn(&ExternalNode, &Check) -> Status) -> BTreeSet<&str> {
    let Some(node) = node else { return BTreeSet::new() };
    let passes = |owner| node.checks_of(owner).all(|check| status(node, check) != Status::Critical);
    if !passes("") {
        return BTreeSet::new();
    }
    node.services.iter().filter(|(id, _)| passes(id)).map(|(_, service)| service.name.as_str()).collect()
}

pub(super) fn is_same_check(first: &Check, second: &Check) -> bool {
    first.service_id.folded() == second.service_id.folded() && check_document(first) == check_document(second)
}
