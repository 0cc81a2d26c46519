//! Liveness checks outside SWIM's probe cycle: three UDP pings and one over TCP, with a result within a second.

use super::core::Gossip;
use super::exchange::DialPurpose;
use super::identity::Identity;
use super::output::Output;
use super::suspicion::Suspicion;
use super::timers::Task;
use super::wire::{self, Item, Request};
use foca::{Identity as _, Message, State};
use lictor_base::time::Instant;
use std::time::Duration;

const PINGS: u32 = 3;
const PING_PERIOD: Duration = Duration::from_millis(330);
pub(super) const CHECK_TIME: Duration = PING_PERIOD.saturating_mul(PINGS);
const CHECKS_MAX: usize = 64;
/// How many members each agent checks in a sweep.
const SWEEP_MEMBERS: usize = 2;
/// The minimum number of probe periods between two sweeps.
const SWEEP_PERIODS: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CheckPurpose {
    /// Another member suspects the target at this incarnation, and this agent may confirm it.
    Confirm(u16),
    /// This agent suspects the target at this incarnation. If its machine refuses connections, the process has exited
    /// and the suspicion can end early.
    Exited(u16),
    /// Several other members have failed, so the target may have too.
    Sweep,
    /// The target holds the id or the name of an agent that wants to join.
    JoinConflict,
    /// The target has this agent's id and a later counter, at another address.
    DuplicateId,
    /// The target had failed and has sent a message again, but may still be unreachable.
    Rejoin,
}

#[derive(Debug)]
pub(super) struct Check {
    target: Identity,
    purpose: CheckPurpose,
    nonce: u64,
    pings: u32,
    /// The target's machine refused the TCP connection.
    pub(super) connection_refused: bool,
}

impl Gossip {
    /// Starts a liveness check, unless the same one is running. Returns `false` if too many checks are running.
    pub(super) fn start_check(&mut self, now: Instant, target: Identity, purpose: CheckPurpose) -> bool {
        if self.checks.values().any(|check| check.target == target && check.purpose == purpose) {
            return true;
        }
        if self.checks.len() >= CHECKS_MAX {
            return false;
        }

        self.last_id += 1;
        let check_id = self.last_id;
        let nonce = self.rng.number();
        self.checks.insert(check_id, Check { target, purpose, nonce, pings: 0, connection_refused: false });

        let suspected = match purpose {
            CheckPurpose::Confirm(incarnation) | CheckPurpose::Exited(incarnation) => {
                Some((target.counter, incarnation))
            }
            CheckPurpose::JoinConflict | CheckPurpose::DuplicateId | CheckPurpose::Rejoin | CheckPurpose::Sweep => None,
        };
        self.dial(now, target.address, DialPurpose::Check(check_id), Request::Ping { target: target.id, suspected });
        self.check_due(now, check_id);
        true
    }

    pub(super) fn check_due(&mut self, now: Instant, check_id: u64) {
        let Some(check) = self.checks.get_mut(&check_id) else { return };
        if check.pings == PINGS {
            return self.finish_check(now, check_id, false);
        }

        check.pings += 1;
        let to = check.target.address;
        let ping = Item::Ping { nonce: check.nonce, target: check.target.id };

        // Unlike the other checks, a sweep does not follow a failed probe. So it also pings indirectly, in case only
        // the path from this agent is broken.
        if check.purpose == CheckPurpose::Sweep && check.pings > 1 {
            let target = check.target;
            let [probe_number, ..] = check.nonce.to_le_bytes();
            for _ in 0..self.foca_config.num_indirect_probes.get() {
                if let Some(&relay) = self.probed.get(self.rng.below(self.probed.len() as u64) as usize)
                    && relay.id != target.id
                {
                    self.send_message(now, relay, Message::PingReq { target, probe_number });
                }
            }
        }

        self.send_item(to, &wire::write(&ping));
        self.timers.set(now + PING_PERIOD, Task::Check(check_id));
    }

    pub(super) fn on_check_pong(&mut self, now: Instant, nonce: u64, from: Identity) {
        let found = self.checks.iter().find(|(_, check)| check.nonce == nonce && check.target.id == from.id);
        if let Some((&check_id, _)) = found {
            self.finish_check(now, check_id, true);
        }
    }

    /// Ends the sweep's check of `identity`, which another member has reached on this agent's behalf.
    pub(super) fn on_indirect_ack(&mut self, identity: Identity) {
        self.checks.retain(|_, check| (check.purpose, check.target) != (CheckPurpose::Sweep, identity));
    }

    /// Handles the response to a check's TCP ping. A missing response decides nothing: a firewall may let only UDP
    /// through.
    pub(super) fn on_check_response(&mut self, now: Instant, check_id: u64, from: Identity, incarnation: u16) {
        let Some(check) = self.checks.get(&check_id).filter(|check| check.target.id == from.id) else { return };
        if let CheckPurpose::Confirm(suspected) | CheckPurpose::Exited(suspected) = check.purpose
            && incarnation > suspected
        {
            self.mark_alive(now, from, incarnation);
        }
        self.finish_check(now, check_id, true);
    }

    fn finish_check(&mut self, now: Instant, check_id: u64, is_alive: bool) {
        let Some(Check { target, purpose, connection_refused, .. }) = self.checks.remove(&check_id) else { return };
        match (purpose, is_alive) {
            (CheckPurpose::Confirm(_) | CheckPurpose::Exited(_) | CheckPurpose::Sweep, true)
            | (CheckPurpose::Rejoin, false) => {}
            // Declare it dead only if TCP was refused: the kernel accepts connections for a paused or slow process.
            (CheckPurpose::Exited(incarnation), false) => {
                let is_confirmed = self.suspicions.get(&target.id).is_some_and(Suspicion::is_confirmed);
                if connection_refused && is_confirmed && self.is_suspect(&target, incarnation) {
                    self.declare_down(now, target.id);
                }
            }
            (CheckPurpose::Sweep, false) => self.suspect_unreachable(now, target),
            (CheckPurpose::Rejoin, true) => self.mark_alive(now, target, 0),
            (CheckPurpose::Confirm(incarnation), false) => {
                self.confirm_suspicion(now, target, incarnation, self.meta.id)
            }
            (CheckPurpose::JoinConflict, _) => {
                self.conflict_checks.insert(target, (now, is_alive));
                if !is_alive {
                    self.suspect_unreachable(now, target);
                }
            }
            (CheckPurpose::DuplicateId, true) => {
                let holder = target.address;
                let joiner = self.me().address;
                self.out.push(Output::Clone { id: target.id, holder, joiner });
            }
            (CheckPurpose::DuplicateId, false) => self.raise_counter(now, target.counter),
        }
    }

    /// Suspects a member that this agent failed to reach, with this agent as an accuser.
    pub(super) fn suspect_unreachable(&mut self, now: Instant, identity: Identity) {
        let known = self.table.get(identity.id).filter(|known| known.identity == identity);
        if let Some(incarnation) = known.map(|known| known.incarnation) {
            self.suspect(now, identity, incarnation);
            self.confirm_suspicion(now, identity, incarnation, self.meta.id);
        }
    }

    /// Checks the members whose IDs follow this agent's, once there are two confirmed suspects. Random probes alone
    /// take long to find the last of many failures.
    pub(super) fn sweep(&mut self, now: Instant) {
        let confirmed = self.suspicions.values().filter(|suspicion| suspicion.is_confirmed());
        if now < self.next_sweep || confirmed.take(2).count() < 2 {
            return;
        }
        self.next_sweep = now + self.config.probe_period.saturating_mul(SWEEP_PERIODS);
        let following = self.table.entries.range(self.meta.id..).chain(self.table.entries.range(..self.meta.id));
        let alive = following.filter(|(_, entry)| entry.state == State::Alive).map(|(_, entry)| entry.identity);
        for identity in Vec::from_iter(alive.take(SWEEP_MEMBERS)) {
            self.start_check(now, identity, CheckPurpose::Sweep);
        }
    }

    /// Returns whether `sender` is a newer identity of a failed or suspect member, and if so starts a check of it.
    ///
    /// Its message only shows that it can send, so it stays failed until it responds. Updates about it from other
    /// members need no check: one of them has reached it.
    pub(super) fn check_rejoin(&mut self, now: Instant, sender: Identity) -> bool {
        let failed = self.table.get(sender.id).filter(|known| known.state != State::Alive && !known.has_left());
        let is_rejoining = failed.is_some_and(|known| sender.win_addr_conflict(&known.identity));
        if is_rejoining && self.can_add_member(&sender) {
            self.start_check(now, sender, CheckPurpose::Rejoin);
        }
        is_rejoining
    }

    /// Handles another agent with this agent's id: an earlier or later start at this address, or a clone elsewhere.
    pub(super) fn handle_own_id(&mut self, now: Instant, identity: Identity) {
        let me = self.me();
        if identity == me || identity.counter < me.counter {
            return;
        }
        if identity.address == me.address {
            self.raise_counter(now, identity.counter);
        } else {
            self.start_check(now, identity, CheckPurpose::DuplicateId);
        }
    }
}
