//! Maintenance is a critical check of its own, so that everything that reads checks respects it.
//!
//! A drain is maintenance that may have a deadline, and that another drain replaces. Other maintenance takes precedence:
//! a drain never changes or ends it, and it replaces a drain.

use super::change::{Change, Refused};
use super::effect::{Effect, Write};
use super::record::DrainEnd;
use super::records;
use super::state::{Key, Local};
use super::validate::{ChangePlan, check_removal};
use lictor_base::time::Instant;
use lictor_catalog::Command;
use lictor_catalog::model::{Check, CheckId, Secret, ServiceId};
use std::sync::Arc;
use std::time::Duration;

const NODE_REASON: &str =
    "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
const SERVICE_REASON: &str =
    "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";

/// A request to drain a service or the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drain {
    /// The instance to drain; empty for the node.
    pub service_id: ServiceId,
    pub reason: String,
    /// The time after which the drain ends by itself.
    pub duration: Option<Duration>,
    /// How many instances must stay available. If above 0, the servers must first accept [`Local::drain_command`].
    pub min_available: u64,
    /// The client's token, which the servers authorize.
    pub token: Secret,
}

/// Builds a maintenance check. The caller fills in the node's name, and the service's name and tags.
pub fn check(service_id: &ServiceId, reason: &str) -> Check {
    let default = if service_id.is_empty() { NODE_REASON } else { SERVICE_REASON };
    Check::maintenance(service_id, if reason.is_empty() { default } else { reason })
}

/// The key of the maintenance check of a service, or of the node.
pub(super) fn key(service_id: &str) -> Key {
    CheckId::maintenance_of(service_id).folded()
}

fn persist(service_id: &ServiceId, reason: &str, drain: Option<DrainEnd>) -> ChangePlan {
    ChangePlan::Writes(vec![records::drain(service_id, reason, drain)])
}

fn in_maintenance(service_id: &str) -> Refused {
    Refused::InMaintenance(CheckId::maintenance_of(service_id).to_string())
}

/// Whether a service or the node is in maintenance, and of which kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Serving,
    Drained,
    Maintenance,
}

impl Change {
    /// The service (empty for the node) whose maintenance or drain this change ends.
    pub fn resumes(&self) -> Option<&str> {
        self.mode().filter(|(_, mode)| *mode == Mode::Serving).map(|(service_id, _)| service_id)
    }

    /// The service (empty for the node) whose mode this change sets, and that mode.
    pub(super) fn mode(&self) -> Option<(&str, Mode)> {
        let of = |reason: Option<&String>| reason.map_or(Mode::Serving, |_| Mode::Maintenance);
        match self {
            Self::NodeMaintenance(reason) => Some(("", of(reason.as_ref()))),
            Self::ServiceMaintenance(id, reason) => Some((id, of(reason.as_ref()))),
            Self::Drain(drain) => Some((&drain.service_id, Mode::Drained)),
            Self::EndDrain(id) => Some((id, Mode::Serving)),
            _ => None,
        }
    }
}

impl Local {
    /// The mode once all pending writes are on disk.
    fn mode_expected(&self, service_id: &ServiceId) -> Result<Mode, Refused> {
        if !service_id.is_empty() && !self.service_expected(&service_id.folded()) {
            return Err(Refused::UnknownService(service_id.to_string()));
        }
        let check = key(service_id);
        if !self.check_expected(&check) {
            return Ok(Mode::Serving);
        }
        let staged = self.staged.values().rev().filter_map(Change::mode).find(|(id, _)| key(id) == check);
        let current = match self.checks.get(&check) {
            // Another instance's check has this ID, so this one is not in maintenance; that check will be replaced.
            Some(other) if other.row.service_id.folded() != service_id.folded() => Mode::Serving,
            _ if self.drains.contains_key(&check) => Mode::Drained,
            _ => Mode::Maintenance,
        };
        Ok(staged.map_or(current, |(_, mode)| mode))
    }

    pub(super) fn validate_maintenance(
        &self,
        service_id: &ServiceId,
        reason: Option<&str>,
    ) -> Result<ChangePlan, Refused> {
        Ok(match (reason, self.mode_expected(service_id)?) {
            (Some(_), Mode::Maintenance) | (None, Mode::Serving) => ChangePlan::Nothing,
            (Some(reason), _) => persist(service_id, reason, None),
            (None, _) => ChangePlan::Writes(check_removal(&CheckId::maintenance_of(service_id)).into()),
        })
    }

    pub(super) fn validate_drain(&self, now: Instant, drain: &Drain) -> Result<ChangePlan, Refused> {
        match (self.mode_expected(&drain.service_id)?, drain.duration) {
            (Mode::Maintenance, None) => Ok(ChangePlan::Nothing),
            (Mode::Maintenance, Some(_)) => Err(in_maintenance(&drain.service_id)),
            (Mode::Serving | Mode::Drained, duration) => {
                let end = duration.map_or(DrainEnd::OnRequest, |duration| DrainEnd::At(self.unix_ms(now + duration)));
                Ok(persist(&drain.service_id, &drain.reason, Some(end)))
            }
        }
    }

    pub(super) fn validate_end_of_drain(&self, service_id: &ServiceId) -> Result<ChangePlan, Refused> {
        match self.mode_expected(service_id)? {
            Mode::Maintenance => Err(in_maintenance(service_id)),
            Mode::Serving | Mode::Drained => self.validate_maintenance(service_id, None),
        }
    }

    /// The command by which the servers decide a drain. `None` if it has no condition, or if [`Local::apply`] would
    /// refuse it or change nothing.
    pub fn drain_command(&self, now: Instant, drain: &Drain) -> Option<Command> {
        let is_needed = drain.min_available > 0 && matches!(self.validate_drain(now, drain), Ok(ChangePlan::Writes(_)));
        is_needed.then(|| Command::Drain {
            node: self.node.name.clone(),
            service_id: drain.service_id.clone(),
            reason: check(&drain.service_id, &drain.reason).notes,
            min_available: drain.min_available,
        })
    }

    /// Marks a maintenance check as a drain.
    pub(super) fn mark_drain(&mut self, now: Instant, service_id: &str, duration: Option<Duration>) {
        self.drains.insert(key(service_id), duration.map(|duration| now + duration));
    }

    /// Restores a record of maintenance; `false` if its service is gone. The record of an expired drain is removed.
    pub(super) fn restore_maintenance(
        &mut self,
        now: Instant,
        service_id: &ServiceId,
        reason: &str,
        drain: Option<DrainEnd>,
        writes: &mut Vec<Write>,
    ) -> bool {
        let remaining = match drain {
            Some(DrainEnd::At(end)) => Some(Duration::from_millis(end.saturating_sub(self.unix_ms(now)))),
            Some(DrainEnd::OnRequest) | None => None,
        };
        if remaining == Some(Duration::ZERO) {
            writes.extend(check_removal(&key(service_id)));
            return true;
        }
        let exists = self.put_maintenance(now, service_id, reason, remaining);
        if exists && drain.is_some() {
            self.mark_drain(now, service_id, remaining);
        }
        exists
    }

    /// Ends the drains that are due. That does not wait for the disk, since an expired record is never restored.
    pub(super) fn end_due_drains(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let due = self.drains.iter().filter(|(_, end)| end.is_some_and(|end| end <= now));
        for check in due.map(|(check, _)| Arc::clone(check)).collect::<Vec<_>>() {
            self.remove_check(&check, effects);
            // A pending write may have replaced the record.
            if self.options.persist && !self.check_expected(&check) {
                effects.push(Effect::Persist { ticket: None, writes: check_removal(&check).into() });
            }
        }
    }
}
