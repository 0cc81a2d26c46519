//! Maintenance on the condition that enough instances remain.

use super::apply::Change;
use super::{Refusal, Store};
use crate::command::{EDITS_LEVEL, Register};
use crate::model::{Check, CheckId, Node, NodeName, Service, ServiceName, Status};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Store {
    /// Writes the maintenance check, unless an affected service would keep fewer than `min_available` instances.
    pub(super) fn drain(
        &mut self,
        node: &NodeName,
        check: Check,
        min_available: u64,
        change: &mut Change,
    ) -> Result<(), Refusal> {
        if self.node(node).is_none() {
            return Err(Refusal::MissingNode { node: node.clone() });
        }
        let mut remaining = self.remaining_without(&node.folded(), &check.service_id.folded(), min_available);
        remaining.retain(|(_, count)| *count < min_available);
        if !remaining.is_empty() {
            return Err(Refusal::TooFewInstances { min_available, remaining });
        }
        let node = Node { name: node.clone(), ..Node::default() };
        self.register(&Register { node, skip_node_update: true, service: None, checks: vec![check] }, change)
    }

    /// The services that a drain takes an instance from, each with the number of passing instances that it keeps, up to `limit`.
    ///
    /// An instance with a warning is in DNS answers, so its loss counts. It is not in those of `?passing`, so it does
    /// not count as remaining. From feature level 18, neither does one whose proxies do not pass.
    fn remaining_without(&self, node: &str, id: &str, limit: u64) -> Vec<(ServiceName, u64)> {
        let is_drained =
            |instance: &Service| *instance.node.folded() == *node && (id.is_empty() || *instance.id.folded() == *id);
        let affected: BTreeMap<_, _> = self
            .services
            .of_node(node)
            .filter(|instance| is_drained(instance) && self.status_of(instance) != Status::Critical)
            .map(|instance| (instance.name.folded(), instance.name.clone()))
            .collect();
        let is_left = |row: &Service| !is_drained(row) && self.status_of(row) == Status::Passing;
        let limit = limit.try_into().unwrap_or(usize::MAX);
        let remaining = |name: &str| {
            if self.feature_level < EDITS_LEVEL || self.services.in_mesh(name).next().is_none() {
                return self.services.of_name(name).filter(|row| is_left(row)).take(limit).count() as u64;
            }
            self.proxied_instances(name).filter(|proxied| !proxied.is_in_state(|row| !is_left(row))).take(limit).count()
                as u64
        };
        affected.into_iter().map(|(key, name)| (name, remaining(&key))).collect()
    }

    /// Whether an instance, or with an empty ID a node, is drained or in maintenance. That of a node includes its instances.
    pub fn is_in_maintenance(&self, node: &str, id: &str) -> bool {
        let mut checks = ["", id].into_iter().filter_map(|id| self.check(node, &CheckId::maintenance_of(id)));
        checks.any(|check| check.is_planned_maintenance())
    }

    /// The worst status among the checks of an instance and of its node.
    pub(crate) fn status_of(&self, instance: &Service) -> Status {
        self.checks_affecting(instance).map(|check| check.status).max().unwrap_or(Status::Passing)
    }

    /// The checks of an instance and of its node.
    pub(crate) fn checks_affecting(&self, instance: &Service) -> impl Iterator<Item = &Arc<Check>> {
        let node = instance.node.folded();
        [self.checks.of_instance(&node, ""), self.checks.of_instance(&node, &instance.id.folded())]
            .into_iter()
            .flatten()
    }
}
