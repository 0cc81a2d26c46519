//! Compares the node or one service with the catalog, and delays changes that affect only the output of a check.

use super::diff::ServiceDiff;
use super::node::node_registration;
use super::remote::{RemoteState, is_coordinate_outdated, same_service};
use super::{AntiEntropy, Unit};
use crate::credential::Credential;
use crate::state::{Key, Local};
use lictor_base::backoff::stretch;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::Command;
use lictor_catalog::health::Contact;
use lictor_catalog::{Check, NodeCoordinate, Status};
use std::sync::Arc;
use std::time::Duration;

/// Maximum time until the catalog has the changed output of a check that fails; longer in large clusters.
const FAILURE_OUTPUT_DELAY_MAX: Duration = Duration::from_secs(10);

impl AntiEntropy {
    /// The next write that brings the catalog closer to the local state of one unit, and whose token it needs; `None`
    /// if they match, or if it has to wait for the next full sync or for an addition.
    pub(super) fn next_write(
        &mut self,
        now: Instant,
        unit: &Unit,
        local: &mut Local,
        remote: &RemoteState,
        rng: &mut Rng,
    ) -> Option<(Command, Credential)> {
        let node = local.node();
        let command = match unit {
            Unit::Node if self.is_removing_node => self.node_removal(node, remote)?,
            _ if self.is_removing_node => return None,
            Unit::Node => node_registration(node, remote)?,
            Unit::Coordinate if !remote.has_node(node) => return None,
            Unit::Service(_) if !remote.has_node(node) && !self.is_node_hidden(remote) => return None,
            Unit::Coordinate => {
                let coordinate = self
                    .coordinate
                    .filter(|coordinate| is_coordinate_outdated(coordinate, remote.coordinate.as_ref()))?;
                Command::Coordinate(NodeCoordinate { node: node.name.clone(), coordinate })
            }
            Unit::Service(key) => return self.next_service_write(now, key, local, remote, rng),
        };
        (!self.denied.contains_key(unit)).then_some((command, Credential::Agent))
    }

    fn next_service_write(
        &mut self,
        now: Instant,
        key: &Key,
        local: &mut Local,
        remote: &RemoteState,
        rng: &mut Rng,
    ) -> Option<(Command, Credential)> {
        let unit = &Unit::Service(Arc::clone(key));
        // Only an agent that can read its node can tell which services the catalog lacks.
        if remote.node.is_some() {
            if !std::mem::replace(&mut self.has_seen_node, true) {
                local.restore_defined_tags(|key| remote.services.contains_key(key));
            }
            if !remote.services.contains_key(key) {
                local.drop_added_tags(key);
            }
        }
        if self.needs_read && !self.denied.contains_key(unit) && would_write_tags(key, local, remote) {
            return None;
        }

        let mut changed_checks = Vec::new();
        for check in local.checks_of(key) {
            let local_row = &local.checks[check];
            let remote_row = remote.checks.get(&(Arc::clone(key), Arc::clone(check)));
            let remote_row = if remote.unconfirmed_checks.contains_key(check) { None } else { remote_row };
            if self.is_check_due(now, key, check, &local_row.row, remote_row, rng) {
                changed_checks.push(local_row);
            }
        }

        let denied = self.denied.get(unit).map(Vec::as_slice).unwrap_or_default();
        let diff = ServiceDiff { key, local, remote, changed_checks: &changed_checks, denied };
        let Some((command, credential)) = diff.next_write() else {
            let denied_write = diff.denied_write();
            local.set_denied(key, matches!(denied_write, Some(Command::Register(_))));
            if (denied_write.is_none() || !local.is_withdrawn(key)) && self.withdrawn.contains(key) {
                Arc::make_mut(&mut self.withdrawn).remove(key);
            }
            self.order.finish(key);
            return None;
        };

        let withdraws_from = diff.withdraws_from();
        if credential == Credential::HealthReport {
            // Record the denial now: once the health report is applied, no difference is left that would reveal it.
            local.set_denied(key, true);
        }
        withdraws_from
            .is_none_or(|name| self.order.try_withdraw(name, key, self.last_ticket))
            .then_some((command, credential))
    }

    /// Whether a check must be pushed now. If only its output has changed, that may wait.
    fn is_check_due(
        &mut self,
        now: Instant,
        service: &Key,
        check: &Key,
        local_row: &Check,
        remote_row: Option<&Arc<Check>>,
        rng: &mut Rng,
    ) -> bool {
        let key = (Arc::clone(service), Arc::clone(check));
        let Some(remote_row) = remote_row.filter(|remote_row| local_row.equals_except_output(remote_row)) else {
            return true;
        };
        if local_row.output == remote_row.output {
            self.delayed_outputs.remove(&key);
            return false;
        }

        // Push a closed port at once: servers that have not asked for port states see it only in the output.
        let is_closed = |row: &Check| Contact::from_output(&row.kind, &row.output) == Contact::Closed;
        if is_closed(local_row) && !is_closed(remote_row) {
            return true;
        }

        let interval = self.options.check_update_interval;
        match self.delayed_outputs.until.get(&key) {
            Some(until) => *until <= now,
            // The first output is not delayed, since people look for it after a registration.
            None if interval.is_zero() || remote_row.output.is_empty() => true,
            None => {
                let delay = interval / 2 + rng.span(interval);
                let delay = match local_row.status {
                    Status::Passing => delay,
                    // Operators need the reason of a failure soon.
                    _ => delay.min(FAILURE_OUTPUT_DELAY_MAX * stretch(self.members)),
                };
                self.delayed_outputs.insert(key, now + delay);
                false
            }
        }
    }
}

/// Whether a service's next write would include tags that the catalog owns. Such a write waits for a fresh read.
pub(super) fn would_write_tags(key: &Key, local: &Local, remote: &RemoteState) -> bool {
    let entry = local.services.get(key).filter(|entry| entry.follows_catalog());
    let rows = entry.zip(remote.services.get(key));
    rows.is_some_and(|(entry, listed)| {
        remote.unconfirmed_services.contains_key(key) || !same_service(&entry.row, listed)
    })
}
