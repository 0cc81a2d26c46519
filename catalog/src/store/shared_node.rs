//! Applies the commands for the synthetic node of applications without an agent, and finds what has changed on it.
//!
//! All applications share the node's IDs. Conflicts are decided here, in the order of the log, so that two requests which
//! were authorized at the same time cannot replace each other's rows.

use super::apply::Change;
use super::key::Key;
use super::retention::Row;
use super::{NodeRange, Refusal, Store};
use crate::command::{FLEET_LEVEL, Register, SHARED_DEFINITIONS_LEVEL};
use crate::diff::differences;
use crate::model::{Check, CheckId, Index, Node, Service, ServiceName, Status, folded};
use crate::shared_node::{InstanceChange, SHARED_NODE, SharedNodeCommand, SharedNodeRefusal, Timeout, is_shared_node};
use imbl::OrdMap;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The tables that hold the shared node's rows, at one index. Without that node they are empty.
#[derive(Clone, Default)]
pub struct SharedNodeVersion {
    instances: OrdMap<Key<2>, Arc<Service>>,
    checks: OrdMap<Key<2>, Arc<Check>>,
    retention: OrdMap<Key<2>, Row>,
}

impl std::fmt::Debug for SharedNodeVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SharedNodeVersion({} instances)", self.instances.len())
    }
}

/// The shared node's rows that differ, each with its folded ID and both versions. Unchanged subtrees are skipped.
fn changes<'a, V: PartialEq + Clone>(
    old: &'a OrdMap<Key<2>, V>,
    new: &'a OrdMap<Key<2>, V>,
) -> impl Iterator<Item = (&'a Arc<str>, Option<&'a V>, Option<&'a V>)> {
    differences(old, new).filter_map(|(Key([node, id]), old, new)| is_shared_node(node).then_some((id, old, new)))
}

impl SharedNodeVersion {
    /// The folded IDs of the checks that differ from those in `old`, each with its present row.
    pub fn changed_checks<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = (&'a Arc<str>, Option<&'a Arc<Check>>)> {
        changes(&old.checks, &self.checks).map(|(id, _, check)| (id, check))
    }

    /// The folded IDs of the instances whose row, checks or retention differ from those in `old`.
    pub(crate) fn changed_instances(&self, old: &Self) -> BTreeSet<Arc<str>> {
        let checks = changes(&old.checks, &self.checks).flat_map(|(_, old, new)| old.into_iter().chain(new));
        let mut ids = BTreeSet::from_iter(checks.map(|check| check.service_id.folded()));
        ids.extend(changes(&old.instances, &self.instances).map(|(id, ..)| Arc::clone(id)));
        ids.extend(changes(&old.retention, &self.retention).map(|(id, ..)| Arc::clone(id)));
        ids
    }
}

impl Store {
    /// A snapshot of the tables that hold the shared node's rows, to compare with a later one. Costs O(1).
    pub fn shared_node_version(&self) -> SharedNodeVersion {
        if self.node(SHARED_NODE).is_none() {
            return SharedNodeVersion::default();
        }
        SharedNodeVersion {
            instances: self.services.rows().clone(),
            checks: self.checks.rows().clone(),
            retention: self.retention.rows.clone(),
        }
    }

    /// The instances on the shared node of the service with this folded name.
    pub fn shared_instances<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        self.services.within(service, NodeRange::only(SHARED_NODE))
    }

    /// The checks of an instance on the shared node.
    pub fn shared_checks(&self, instance: &str) -> &[Arc<Check>] {
        self.checks.of_instance(SHARED_NODE, &folded(instance))
    }
}

impl Store {
    /// Refuses a catalog registration that changes the shared node itself, or writes any check but an instance's
    /// maintenance. A node check would fail all instances, and a check that is written back would lose its definition.
    pub(super) fn protect_shared_node(&self, register: &Register) -> Result<(), Refusal> {
        if self.feature_level < FLEET_LEVEL || !is_shared_node(&register.node.name) {
            return Ok(());
        }
        let given = Node { create_index: Index(0), modify_index: Index(0), ..register.node.clone() };
        let keeps_row = given == Node::shared() || (register.skip_node_update && self.node(SHARED_NODE).is_some());
        let is_maintenance =
            |check: &Check| !check.service_id.is_empty() && check.id == CheckId::maintenance_of(&check.service_id);
        if keeps_row && register.checks.iter().all(is_maintenance) {
            return Ok(());
        }
        Err(Refusal::SharedNode(SharedNodeRefusal::Reserved))
    }

    /// Whether `node` is the shared node and has instances. It must then stay: no agent would register them again.
    pub(super) fn is_shared_node_in_use(&self, node: &str) -> bool {
        self.feature_level >= FLEET_LEVEL && is_shared_node(node) && self.services_of(node).next().is_some()
    }

    pub(super) fn apply_to_shared_node(
        &mut self,
        command: &SharedNodeCommand,
        change: &mut Change,
    ) -> Result<(), Refusal> {
        match command {
            SharedNodeCommand::Change(service, request) => self.change_instance(service, request, change),
            SharedNodeCommand::Timeouts(timeouts) => {
                timeouts.iter().for_each(|(id, index, timeout)| self.time_out(id, *index, timeout, change));
                Ok(())
            }
        }
    }

    fn change_instance(
        &mut self,
        service: &ServiceName,
        request: &InstanceChange,
        change: &mut Change,
    ) -> Result<(), Refusal> {
        fn gone(id: &str) -> Refusal {
            Refusal::SharedNode(SharedNodeRefusal::Deregistered(id.to_owned()))
        }

        // Rules are case-sensitive, so another spelling is another service.
        let own_instance = |id: &str| {
            self.service(SHARED_NODE, id).filter(|instance| instance.name == *service).ok_or_else(|| gone(id))
        };
        let own_check = |id: &str| {
            self.check(SHARED_NODE, id).filter(|check| check.service_name == *service).ok_or_else(|| gone(id))
        };

        match request {
            InstanceChange::Register { instance, checks, replaces_checks } => {
                let instance = Service { name: service.clone(), ..Service::clone(instance) };
                self.ensure_instance_id_free(&instance)
                    .and_then(|()| self.ensure_check_ids_free(checks))
                    .map_err(Refusal::SharedNode)?;
                self.remove_replaced(&instance, checks, *replaces_checks, change);
                self.register_shared(Some(instance), checks, change)?;
            }
            InstanceChange::Define { instance, checks, replacement } => {
                let instance = Service { name: service.clone(), ..Service::clone(instance) };
                self.define_instance(instance, checks, *replacement, change)?;
            }
            InstanceChange::RegisterCheck(check) if self.feature_level >= SHARED_DEFINITIONS_LEVEL => {
                let instance = Arc::clone(own_instance(&check.service_id)?);
                self.define_check(&instance, check, change)?;
            }
            InstanceChange::RegisterCheck(check) => {
                own_instance(&check.service_id)?;
                self.ensure_check_ids_free(request.checks()).map_err(Refusal::SharedNode)?;
                self.register_shared(None, request.checks(), change)?;
            }
            InstanceChange::Deregister(id) => {
                own_instance(id)?;
                self.remove_service(SHARED_NODE, &folded(id), change);
            }
            InstanceChange::DeregisterCheck(id) => {
                own_check(id)?;
                self.remove_check(SHARED_NODE, &folded(id), change);
            }
            InstanceChange::Heartbeat(id, status, output) => {
                let check = Check { status: *status, output: output.clone(), ..Check::clone(own_check(id)?) };
                self.set_check(&check, change);
            }
        }
        Ok(())
    }

    /// Refuses an instance ID that belongs to another service, or to a live instance at another address. When that
    /// instance deregisters, it would remove the new one.
    pub(super) fn ensure_instance_id_free(&self, instance: &Service) -> Result<(), SharedNodeRefusal> {
        let Some(holder) = self.service(SHARED_NODE, &instance.id) else { return Ok(()) };
        if holder.name != instance.name {
            return Err(SharedNodeRefusal::IdOfOtherService(instance.id.to_string()));
        }
        let has_checks = self.shared_checks(&holder.id).iter().any(|check| check.has_private_definition());
        if holder.address != instance.address && has_checks && !self.has_failed_check(&holder.id) {
            return Err(SharedNodeRefusal::IdAtOtherAddress(instance.id.to_string(), holder.address.clone()));
        }
        Ok(())
    }

    pub(super) fn has_failed_check(&self, instance: &str) -> bool {
        // Ignore unmodified checks: a check is also critical before its first result.
        let has_failed =
            |check: &&Arc<Check>| check.status == Status::Critical && check.modify_index > check.create_index;
        self.shared_checks(instance).iter().filter(has_failed).any(|check| check.has_private_definition())
    }

    fn ensure_check_ids_free(&self, checks: &[Check]) -> Result<(), SharedNodeRefusal> {
        let is_taken = |check: &&Check| {
            self.check(SHARED_NODE, &check.id).is_some_and(|old| folded(&old.service_id) != folded(&check.service_id))
        };
        let taken = checks.iter().find(is_taken);
        taken.map_or(Ok(()), |check| Err(SharedNodeRefusal::CheckOfOtherInstance(check.id.to_string())))
    }

    /// Removes what a registration replaces: the whole instance if its address or port changes, else unlisted checks.
    fn remove_replaced(&mut self, instance: &Service, checks: &[Check], replaces_checks: bool, change: &mut Change) {
        let id = instance.id.folded();
        let has_moved = |old: &Arc<Service>| old.address != instance.address || old.port != instance.port;
        if self.service(SHARED_NODE, &id).is_some_and(has_moved) {
            self.remove_service(SHARED_NODE, &id, change);
        } else if replaces_checks {
            let listed = BTreeSet::from_iter(checks.iter().map(|check| check.id.folded()));
            let defined = self.shared_checks(&id).iter().filter(|check| check.has_private_definition());
            let stored = BTreeSet::from_iter(defined.map(|check| check.id.folded()));
            stored.difference(&listed).for_each(|check| self.remove_check(SHARED_NODE, check, change));
        }
    }

    /// Writes an instance and its checks. A check keeps its result only if its definition is unchanged.
    fn register_shared(
        &mut self,
        service: Option<Service>,
        checks: &[Check],
        change: &mut Change,
    ) -> Result<(), Refusal> {
        let mut checks = checks.to_vec();
        for check in &mut checks {
            match self.check(SHARED_NODE, &check.id) {
                Some(old) if old.plain_definition() == check.plain_definition() => *check = check.with_result_of(old),
                _ => self.remove_check(SHARED_NODE, &folded(&check.id), change),
            }
        }
        self.register_unprotected(&Register { node: Node::shared(), skip_node_update: true, service, checks }, change)
    }

    fn time_out(&mut self, id: &CheckId, index: Index, timeout: &Timeout, change: &mut Change) {
        let Some(check) = self.check(SHARED_NODE, id).filter(|check| check.modify_index == index).cloned() else {
            return;
        };
        match timeout {
            Timeout::Expiry(output) => {
                self.set_check(
                    &Check { status: Status::Critical, output: output.clone(), ..Check::clone(&check) },
                    change,
                );
            }
            Timeout::Removal if self.protects_subject_of(&check) => {}
            Timeout::Removal => self.remove_service(SHARED_NODE, &check.service_id.folded(), change),
        }
    }
}
