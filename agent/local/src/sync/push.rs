//! Pushes to the catalog: queues the writes that clients submit, and handles the result of every push.

use super::compare::would_write_tags;
use super::{AntiEntropy, IN_FLIGHT_MAX, LastRefusal, Push, SyncEffect, SyncError, SyncTicket, Unit};
use crate::credential::Credential;
use crate::state::{Key, Local};
use lictor_base::backoff::stretch;
use lictor_base::list::short_list;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::{Command, Deregister};
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_catalog::{Node, Refusal};
use std::time::Duration;

/// Maximum backoff after a refusal, which may last until an operator acts; longer in large clusters.
const REFUSED_BACKOFF_MAX: Duration = Duration::from_secs(3);

impl AntiEntropy {
    /// Queues a client's write to a service (the empty key: the node's checks) behind the service's earlier pushes.
    /// None of the service's rows is removed until the result is known.
    pub fn submit(&mut self, now: Instant, service: Key, command: Command, credential: Credential) -> SyncTicket {
        let ticket = self.next_ticket();
        let push = Push { unit: Unit::Service(service), command, credential, since: now, outdated: false };
        self.queued.insert(ticket, push);
        ticket
    }

    /// Drops a write of [`AntiEntropy::submit`], unless it has been sent.
    pub fn cancel(&mut self, ticket: SyncTicket) {
        self.queued.remove(&ticket);
    }

    pub(super) fn send_queued(&mut self, now: Instant, local: &Local, effects: &mut Vec<SyncEffect>) {
        for (ticket, push) in std::mem::take(&mut self.queued) {
            let is_busy = self.pushes.len() >= IN_FLIGHT_MAX || self.pushes.values().any(|sent| sent.unit == push.unit);
            if is_busy || self.would_overtake(ticket, &push.command, local) {
                self.queued.insert(ticket, push);
                continue;
            }
            effects.push(SyncEffect::Push {
                ticket,
                command: push.command.clone(),
                credential: push.credential.clone(),
            });
            self.pushes.insert(ticket, Push { since: now, ..push });
        }
    }

    /// Whether the command is a drain that must wait, because the catalog lacks an earlier addition to its service.
    fn would_overtake(&self, ticket: SyncTicket, command: &Command, local: &Local) -> bool {
        let Command::Drain { service_id, .. } = command else { return false };
        let instance = local.services.get(&service_id.folded());
        instance.is_some_and(|entry| self.order.additions_until(&entry.row.name.folded(), ticket.0).next().is_some())
    }

    /// Takes the result of a push.
    pub fn pushed(
        &mut self,
        now: Instant,
        ticket: SyncTicket,
        result: Result<(), SyncError>,
        local: &mut Local,
        rng: &mut Rng,
        effects: &mut Vec<SyncEffect>,
    ) {
        let Some(push) = self.pushes.remove(&ticket) else { return };
        if push.outdated {
            self.schedule_full_sync(now);
        }

        match result {
            // `Unknown` is a success: a token without `node:write` gets it for removing a row that is already gone.
            Ok(()) | Err(SyncError::Refused(Refusal::Unknown(_))) => {
                if push.unit == Unit::Node {
                    // The coordinate can only be written once the node exists.
                    self.dirty.insert(Unit::Coordinate);
                }
                let changed = push.unit.key().and_then(|key| self.unsynced_since.remove(&key));
                effects.extend(changed.map(|since| SyncEffect::Told(now.since(since))));
                self.dirty.extend(self.failed_pushes.take_all());
                effects.extend(log_line(&push.command).map(SyncEffect::Info));

                self.record_push(push.command, local);
                if let Unit::Service(key) = &push.unit
                    && self.remote.as_ref().is_some_and(|remote| remote.is_available(key))
                {
                    self.order.confirm(key, ticket.0);
                }
                // The unit may need more writes, or have changed meanwhile.
                self.dirty.insert(push.unit);
            }
            // The client gets the refusal of its drain, and nothing is to be retried.
            Err(SyncError::Refused(_) | SyncError::Denied(_)) if matches!(push.command, Command::Drain { .. }) => {}
            Err(error) => {
                let message = self.push_failed(now, push, &error, local, rng);
                effects.extend(self.failures.record(now, message).map(SyncEffect::Warn));
            }
        }

        self.advance(now, local, rng, effects);
    }

    /// Updates the copy of the catalog after a push was applied.
    fn record_push(&mut self, command: Command, local: &mut Local) {
        // Coordinates are no part of the fingerprint.
        if !matches!(command, Command::Coordinate(_)) {
            self.fingerprint = None;
        }
        if let Command::Register(register) = &command {
            if let Some(service) = &register.service {
                local.confirm_tags(service);
                local.set_denied(&service.id.folded(), false);
            }
            for check in &register.checks {
                self.delayed_outputs.remove(&(check.service_id.folded(), check.id.folded()));
            }
        }
        if self.fetch.is_some() {
            self.applied_during_fetch.push(command.clone());
        }
        if let Some(remote) = &mut self.remote {
            remote.apply(command);
        }
    }

    /// Schedules the retry of a push that the catalog may or may not have applied.
    pub(super) fn push_unanswered(&mut self, now: Instant, unit: Unit, command: Command, local: &Local, rng: &mut Rng) {
        // Overloaded servers refuse coordinates first, and the next one is due soon enough.
        if unit == Unit::Coordinate {
            return;
        }
        if let (Unit::Service(key), Some(remote)) = (&unit, &mut self.remote) {
            remote.apply_unconfirmed(command);
            // Read before retrying a write that includes tags which the catalog owns: they may change meanwhile.
            self.needs_read |= would_write_tags(key, local, remote);
            // The instance may have been withdrawn during this write, or before a restart.
            self.note_withdrawal(key, local);
        }
        self.fingerprint = None;
        self.failed_pushes.insert(now, unit, self.members, rng);
        self.retry_unanswered(now, rng);
    }

    /// Schedules the read that may explain a refusal, even if an earlier failure has set a long backoff.
    fn push_refused(&mut self, now: Instant, rng: &mut Rng) {
        self.needs_read = true;
        self.retry(now, REFUSED_BACKOFF_MAX, rng);
        self.schedule_full_sync(now + REFUSED_BACKOFF_MAX * stretch(self.members));
    }

    /// Schedules the retry of a push, and returns the message for the log.
    fn push_failed(&mut self, now: Instant, push: Push, error: &SyncError, local: &Local, rng: &mut Rng) -> String {
        let Push { unit, command, credential, .. } = push;
        let subject = unit.describe(local);
        let message = match error {
            SyncError::Failed(_) => {
                self.push_unanswered(now, unit, command, local, rng);
                format!("to the catalog: {error}")
            }
            SyncError::Refused(refusal) => {
                let message = match refusal {
                    Refusal::NameTaken { holder, .. } => {
                        format!("{subject}: the agent with ID {holder} has its name, and has not failed")
                    }
                    Refusal::IdTaken { holder, .. } => {
                        format!("{subject}: {holder} has its ID; after a rename, that node fails within a minute")
                    }
                    _ => format!("{subject}: {error}"),
                };

                let holder = self.remote.as_ref().and_then(|remote| remote.node.as_deref());
                if let Unit::Service(key) = &unit {
                    self.order.finish(key);
                    self.note_refusal(unit, ConditionKind::RegistrationRefused, subject, &message);
                } else if local.node().is_without_gossip() || holder.is_some_and(Node::is_without_gossip) {
                    // A node is refused only for its name or ID. If both agents gossip, gossip reports that.
                    self.note_refusal(unit, ConditionKind::NameConflict, subject, &message);
                }
                self.push_refused(now, rng);
                message
            }
            SyncError::Denied(_) => {
                let message = format!("{subject}: {error}; the token is set by {}", credential.source());

                // If the response to a removal request is denied, the agent's token can only withdraw the request.
                if let Command::Register(register) = &command
                    && let Some(request) = register.checks.iter().find(|check| check.is_removal_request())
                {
                    let withdrawal = Command::Deregister(Deregister::Check(request.node.clone(), request.id.clone()));
                    self.submit(now, request.service_id.folded(), withdrawal, Credential::Agent);
                }

                let kind = match unit {
                    Unit::Service(_) => ConditionKind::RegistrationRefused,
                    Unit::Node | Unit::Coordinate => ConditionKind::AgentToken,
                };
                // The token to correct is that of the registration.
                if credential != Credential::HealthReport {
                    self.note_refusal(unit.clone(), kind, subject, &message);
                }

                // Another token may be able to write some of it.
                self.denied.entry(unit.clone()).or_default().push(credential);
                self.dirty.insert(unit);
                self.push_refused(now, rng);
                message
            }
        };

        format!("anti-entropy could not write {message}")
    }

    fn note_refusal(&mut self, unit: Unit, kind: ConditionKind, subject: String, message: &str) {
        self.refusals.insert(unit, LastRefusal { kind, subject, message: message.to_owned(), has_recurred: true });
    }

    /// The writes that the catalog keeps refusing.
    pub fn conditions(&self) -> Vec<Condition> {
        let (of_services, of_node): (Vec<_>, Vec<_>) =
            self.refusals.iter().partition(|(unit, _)| matches!(unit, Unit::Service(_)));

        let mut conditions = Vec::from_iter(self.overwrite.as_ref().and_then(super::twin::Overwrite::condition));
        if let Some((_, refusal)) = of_node.first() {
            conditions.push(Condition::new(refusal.kind, format!("cannot write {}", refusal.message)));
        }
        if let Some(((_, refusal), others)) = of_services.split_first() {
            let detail = match others.len() {
                0 => format!("cannot write {}", refusal.message),
                count => {
                    let named = short_list(others.iter().map(|(_, other)| &other.subject));
                    format!("cannot write {} (and {count} more: {named})", refusal.message)
                }
            };
            conditions.push(Condition::new(refusal.kind, detail));
        }
        conditions
    }
}

/// The log line for a committed push. Scripts and tests wait for these lines, so they are Consul's.
fn log_line(command: &Command) -> Option<String> {
    match command {
        Command::Register(register) => Some(match (&register.service, &register.checks[..]) {
            (Some(service), _) => format!("Synced service: service={}", service.id),
            (None, [check, ..]) if register.skip_node_update => format!("Synced check: check={}", check.id),
            (None, _) => "Synced node info".to_owned(),
        }),
        Command::Deregister(Deregister::Service(_, id)) => Some(format!("Deregistered service: service={id}")),
        Command::Deregister(Deregister::Check(_, id)) => Some(format!("Deregistered check: check={id}")),
        _ => None,
    }
}
