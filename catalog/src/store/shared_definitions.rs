//! Applies registrations to the shared node, the synthetic node for applications without an agent, by an agent's rules.
//! Also removes the dead instances that a new registration replaces.
//!
//! Catalog rows can change after a registration, so a separate table records what each application last registered.

use super::apply::Change;
use super::{Refusal, Store, Watch, mix_encoded};
use crate::command::Register;
use crate::model::{Check, CheckId, Node, Service, Status, folded};
use crate::shared_node::{CheckReplacement, SHARED_NODE, SharedNodeRefusal, is_shared_node};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum time in ms between a program's listening and its registration. Its predecessor's check can pass meanwhile.
const STARTUP_MS_MAX: u64 = 30_000;

/// The last registration of each shared instance, by folded ID. Instances from a backup or an earlier level have none.
pub(super) type SharedDefinitions = OrdMap<Arc<str>, Arc<SharedDefinition>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SharedDefinition {
    /// The digest of the instance as it was registered.
    digest: u64,
    /// The checks that the application has defined, by folded ID.
    checks: BTreeMap<Arc<str>, DefinedCheck>,
    /// The Unix time in ms of the last check failure after which the instance registered again, and so was still alive.
    survived_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DefinedCheck {
    digest: u64,
    /// Whether the check came with the instance's registration, rather than separately.
    is_embedded: bool,
}

fn digest(definition: &impl Serialize) -> u64 {
    mix_encoded(0, definition)
}

impl SharedDefinition {
    fn is_embedded(&self, check: &str) -> bool {
        self.checks.get(check).is_some_and(|check| check.is_embedded)
    }

    fn add_check(&mut self, check: &Check, is_embedded: bool) {
        self.checks.insert(check.id.folded(), DefinedCheck { digest: digest(check), is_embedded });
    }

    /// Whether a registration, which removes the `replaced` checks, is the same as this recorded one.
    fn is_repeated_by(&self, instance: &Service, checks: &[Check], replaced: &[Arc<str>]) -> bool {
        let is_known =
            |check: &Check| self.checks.get(&check.id.folded()).is_some_and(|old| old.digest == digest(check));
        self.digest == digest(instance)
            && checks.iter().all(is_known)
            && !replaced.iter().any(|check| self.is_embedded(check))
    }
}

impl Store {
    pub(super) fn define_instance(
        &mut self,
        mut instance: Service,
        checks: &[Check],
        replacement: CheckReplacement,
        change: &mut Change,
    ) -> Result<(), Refusal> {
        self.ensure_instance_id_free(&instance).map_err(Refusal::SharedNode)?;
        let mut predecessors = self.holders_of_check_ids(&instance, checks)?;
        predecessors.extend(self.predecessors_at_address(&instance));

        let id = instance.id.folded();
        let replaced = self.replaced_checks(&instance, checks, replacement);
        let defined = digest(&instance);
        if let Some(row) = self.service(SHARED_NODE, &id).filter(|row| row.address == instance.address)
            && instance.enable_tag_override
            && self.definition_of(&id).map_or_else(
                || (row.port, &row.meta) == (instance.port, &instance.meta),
                |old| old.is_repeated_by(&instance, checks, &replaced),
            )
        {
            instance.tags.clone_from(&row.tags);
        }

        for check in &replaced {
            self.remove_check(SHARED_NODE, check, change);
        }
        for predecessor in &predecessors {
            self.remove_service(SHARED_NODE, predecessor, change);
        }
        self.put_checks(Some(instance), checks, change)?;

        let mut definition = self.definition_of(&id).unwrap_or_default();
        definition.digest = defined;
        definition.survived_ms = self.last_failure_ms(&id).or(definition.survived_ms);
        checks.iter().for_each(|check| definition.add_check(check, true));
        self.put_definition(id, definition, change);
        Ok(())
    }

    /// Registers a check separately from its instance.
    pub(super) fn define_check(
        &mut self,
        instance: &Service,
        check: &Check,
        change: &mut Change,
    ) -> Result<(), Refusal> {
        let checks = std::slice::from_ref(check);
        for holder in self.holders_of_check_ids(instance, checks)? {
            self.remove_service(SHARED_NODE, &holder, change);
        }

        let id = instance.id.folded();
        self.put_checks(None, checks, change)?;
        if let Some(mut definition) = self.definition_of(&id)
            && check.has_private_definition()
        {
            definition.add_check(check, false);
            self.put_definition(id, definition, change);
        }
        Ok(())
    }

    /// The recorded registration of the instance with this folded ID, without the checks that were removed since.
    fn definition_of(&self, id: &str) -> Option<SharedDefinition> {
        let mut definition = SharedDefinition::clone(self.shared_definitions.get(id)?);
        definition.checks.retain(|check, _| self.check(SHARED_NODE, check).is_some());
        Some(definition)
    }

    fn put_definition(&mut self, id: Arc<str>, definition: SharedDefinition, change: &mut Change) {
        if self.shared_definitions.get(&id).is_none_or(|old| **old != definition) {
            self.shared_definitions.insert(id, Arc::new(definition));
            // Touch a watch, because the leader does not write a command that touches none to the log.
            change.touch(Watch::Node(SHARED_NODE.into()));
        }
    }

    /// Writes an instance and its checks. A redefined check keeps its status, but not the old definition's output.
    fn put_checks(&mut self, service: Option<Service>, checks: &[Check], change: &mut Change) -> Result<(), Refusal> {
        let with_status = |check: &Check| match self.check(SHARED_NODE, &check.id) {
            Some(old) if old.plain_definition() == check.plain_definition() => check.with_result_of(old),
            Some(old) if old.has_private_definition() => Check { status: old.status, ..check.clone() },
            _ => check.clone(),
        };
        let checks = checks.iter().map(with_status).collect();
        self.register_unprotected(&Register { node: Node::shared(), skip_node_update: true, service, checks }, change)
    }

    /// The folded IDs of the checks that a registration removes. If the address changes, only maintenance is kept.
    fn replaced_checks(&self, instance: &Service, checks: &[Check], replacement: CheckReplacement) -> Vec<Arc<str>> {
        let has_moved = self.service(SHARED_NODE, &instance.id).is_some_and(|row| row.address != instance.address);
        let definition = self.shared_definitions.get(&instance.id.folded());
        let listed = BTreeSet::from_iter(checks.iter().map(|check| check.id.folded()));

        let is_replaced = |check: &&Arc<Check>| {
            if has_moved {
                return check.id != CheckId::maintenance_of(&check.service_id);
            }
            let id = check.id.folded();
            let is_embedded = definition.is_some_and(|definition| definition.is_embedded(&id));
            check.has_private_definition()
                && !listed.contains(&id)
                && replacement.removes(is_embedded, !checks.is_empty())
        };
        self.shared_checks(&instance.id).iter().filter(is_replaced).map(|check| check.id.folded()).collect()
    }

    /// The folded IDs of other instances that hold these check IDs. Fails unless each is a failed one of this service.
    fn holders_of_check_ids(&self, instance: &Service, checks: &[Check]) -> Result<Vec<Arc<str>>, Refusal> {
        let mut holders = Vec::new();
        for old in checks.iter().filter_map(|check| self.check(SHARED_NODE, &check.id)) {
            let holder = old.service_id.folded();
            if holder == instance.id.folded() {
                continue;
            }
            if old.service_name != instance.name || !self.has_failed_check(&holder) {
                return Err(Refusal::SharedNode(SharedNodeRefusal::CheckOfOtherInstance(old.id.to_string())));
            }
            holders.push(holder);
        }
        Ok(holders)
    }

    /// The folded IDs of dead instances at this instance's address and port. Their checks would pass again through it.
    fn predecessors_at_address(&self, instance: &Service) -> Vec<Arc<str>> {
        let Ok(address) = instance.address.parse() else { return Vec::new() };
        let is_there = |other: &&Arc<Service>| is_shared_node(&other.node) && other.port == instance.port;
        let neighbours =
            Vec::from_iter(self.services.at_address(address).filter(is_there).map(|other| other.id.folded()));
        if instance.port == 0 || neighbours.contains(&instance.id.folded()) {
            return Vec::new();
        }

        let is_dead = |id: &Arc<str>| {
            let failure_ms = self.last_failure_ms(id);
            failure_ms.is_some() && failure_ms != self.shared_definitions.get(id).and_then(|known| known.survived_ms)
        };
        neighbours.into_iter().filter(is_dead).collect()
    }

    /// The Unix time in ms at which a once passing instance last failed, if it still fails or has only just recovered.
    fn last_failure_ms(&self, id: &str) -> Option<u64> {
        let checks = self.shared_checks(id).iter().filter(|check| check.has_private_definition());
        // A heartbeat shows that the application itself runs, whereas any program at its address passes a test.
        let has_heartbeats = checks.clone().any(|check| check.ttl().is_some());

        let now_ms = self.clock().saturating_add(self.time_ms);
        let failure_ms = |check: &Arc<Check>| {
            let history = self.history.of(SHARED_NODE, &folded(&check.id));
            let at = history.iter().rposition(|change| change.status == Status::Critical)?;
            // An HTTP error shows that the old program was still running, so the recovery is not a successor's.
            let may_be_successor = !has_heartbeats && !history[at].output.starts_with("HTTP ");
            let is_current = history
                .get(at + 1)
                .is_none_or(|recovery| may_be_successor && now_ms.abs_diff(recovery.unix_ms) < STARTUP_MS_MAX);
            // Skip the initial status of a check that monitors run: it is not the result of a test.
            let mut results = history[..at].iter().skip(usize::from(check.ttl().is_none()));
            let has_passed = results.any(|change| change.status != Status::Critical);
            (is_current && has_passed).then_some(history[at].unix_ms)
        };
        checks.filter_map(failure_ms).max()
    }
}
