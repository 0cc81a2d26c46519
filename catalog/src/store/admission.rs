//! Refuses an expensive write before it enters the log. Once there, every server would apply it, and again at every
//! start.

use super::register::instance_id;
use super::{Refusal, Store};
use crate::command::{Command, MeshCommand};
use crate::cost::{ENTRY_MAX, WRITE_MAX, weight};
use crate::mesh::{Invalid, Kind};
use crate::model::{Check, Service, folded};
use crate::shared_node::{InstanceChange, SHARED_NODE, SharedNodeCommand};
use crate::txn::{TxnOp, TxnPut};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of a root certificate in bytes. A restore must fit all retired roots into one log entry.
const ROOT_MAX: usize = 256 << 10;
/// Maximum size of an ACME row in bytes. A usual one has 4 KiB.
const ACME_ROW_MAX: usize = 24 << 10;

impl Store {
    /// Checks the cost of a command as the next entry. Whether it is valid is left to [`Self::apply`].
    ///
    /// # Errors
    /// [`Refusal::Mesh`].
    pub fn check_cost(&self, command: &Command) -> Result<(), Refusal> {
        let result = match command {
            Command::Mesh(command) if self.replication().is_none() => self.check_mesh_cost(command),
            Command::Register(register) => {
                let node = &*register.node.name;
                let services = register.service.iter().map(|service| (node, service));
                self.check_tag_cost(services, register.checks.iter().map(|check| (node, check)))
            }
            Command::Txn(txn) => {
                let services = txn.ops.iter().filter_map(|op| match op {
                    TxnOp::Put(TxnPut::Service(service), _) => Some((&*service.node, &**service)),
                    _ => None,
                });
                let checks = txn.ops.iter().filter_map(|op| match op {
                    TxnOp::Put(TxnPut::Check(check), _) => Some((&*check.node, &**check)),
                    _ => None,
                });
                self.check_tag_cost(services, checks)
            }
            Command::SharedNode(SharedNodeCommand::Change(_, request)) => {
                let instance = match request {
                    InstanceChange::Register { instance, .. } | InstanceChange::Define { instance, .. } => {
                        Some(instance)
                    }
                    _ => None,
                };
                let services = instance.into_iter().map(|instance| (SHARED_NODE, &**instance));
                self.check_tag_cost(services, request.checks().iter().map(|check| (SHARED_NODE, check)))
            }
            // Replication and restores compile nothing, and must take the rows that an earlier release has accepted.
            _ => Ok(()),
        };
        result.map_err(|invalid| Refusal::Mesh(invalid.0))
    }

    fn check_mesh_cost(&self, command: &MeshCommand) -> Result<(), Invalid> {
        let entries = self.config_entries();
        match command {
            MeshCommand::Put { entry, .. } => entries.check_cost(entry.kind(), entry.name(), Some(Arc::clone(entry))),
            MeshCommand::Delete { kind, name, .. } => entries.check_cost(*kind, name, None),
            MeshCommand::Intention(write) => write
                .apply(entries, self.feature_level)
                .map_or(Ok(()), |(name, entry)| entries.check_cost(Kind::ServiceIntentions, &name, entry)),
            MeshCommand::ConfigureCa(update) | MeshCommand::DelegateCa { update, .. }
                if update.successor.as_ref().is_some_and(|next| next.root.certificate.len() > ROOT_MAX) =>
            {
                Err(Invalid(format!("the root certificate is larger than {} KiB; use a smaller one", ROOT_MAX >> 10)))
            }
            MeshCommand::PutAcme { row, .. } if weight(row) > ACME_ROW_MAX => {
                Err(Invalid(format!("the certificate or its order is larger than {} KiB", ACME_ROW_MAX >> 10)))
            }
            MeshCommand::ConfigureCa(_)
            | MeshCommand::DelegateCa { .. }
            | MeshCommand::PruneRoots { .. }
            | MeshCommand::PutAcme { .. }
            | MeshCommand::RetryAcme { .. } => Ok(()),
        }
    }

    /// Bounds the cost of copying: each check holds a copy of its service's tags, and adding a check copies its
    /// instance's list of checks. Each row is passed with the name of its node.
    fn check_tag_cost<'a>(
        &self,
        services: impl Iterator<Item = (&'a str, &'a Service)>,
        mut checks: impl Iterator<Item = (&'a str, &'a Check)>,
    ) -> Result<(), Invalid> {
        let tags =
            |service: &Service| service.tags.iter().map(|tag| tag.len() + 2 * size_of::<String>()).sum::<usize>();
        let mut cost = 0_usize;
        let mut largest = 0;
        for (node, service) in services.filter(|(_, service)| !service.tags.is_empty()) {
            let copies = self.checks.of_instance(&folded(node), &folded(instance_id(service))).len();
            cost = cost.saturating_add(copies.saturating_mul(tags(service)));
            largest = largest.max(tags(service));
        }

        let mut added = BTreeMap::new();
        let fits = cost <= WRITE_MAX
            && checks.all(|(node, check)| {
                let size = self.service(node, &check.service_id).map_or(0, |service| tags(service)).max(largest);
                let mut listed = 0;
                if self.check(node, &check.id).is_none_or(|old| old.service_id != check.service_id) {
                    let instance = (folded(node), folded(&check.service_id));
                    let stored = self.checks.of_instance(&instance.0, &instance.1).len();
                    listed = stored + *added.entry(instance).and_modify(|count| *count += 1).or_insert(1);
                }
                cost += size + listed;
                cost <= WRITE_MAX && listed.saturating_mul(size) <= ENTRY_MAX
            });

        if fits {
            return Ok(());
        }
        Err(Invalid(
            "there are too many checks, or the tags of their service are too large to repeat in each; use fewer"
                .to_owned(),
        ))
    }
}
