//! Liveness checks outside SWIM's probe cycle: three UDP pings and one over TCP, with a result within a second.

use super::core::Gossip;
use super::exchange::Errand;
use super::identity::Identity;
use super::output::Output;
use super::suspicion::Suspicion;
use super::timers::Task;
use super::wire::{self, Ask, Item};
use foca::{Identity as _, Message, State};
use lictor_base::time::Instant;
use std::time::Duration;

const PINGS: u32 = 3;
const PING_PERIOD: Duration = Duration::from_millis(330);
pub(super) const CHECK_TIME: Duration = PING_PERIOD.saturating_mul(PINGS);
const CHECKS_MAX: usize = 64;
/// How many members each agent checks in a sweep, and the probe periods until its next.
const SWEEP_MEMBERS: usize = 2;
const SWEEP_PERIODS: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Another member suspects the target at this incarnation, and this agent may confirm it.
    Confirm(u16),
    /// This agent suspects the target at this incarnation. If its machine refuses connections, the process has exited
    /// and the suspicion can end early.
    Ended(u16),
    /// Several other members have failed, so the target may have too.
    Sweep,
    /// It holds the id or the name of an agent that wants to join.
    Holder,
    /// It has this agent's id and a later counter, at another address.
    Rival,
    /// The target had failed and has sent a message again, but may still be unreachable.
    Return,
}

#[derive(Debug)]
pub(super) struct Check {
    target: Identity,
    purpose: Purpose,
    nonce: u64,
    pings: u32,
    pub(super) is_refused: bool,
}

impl Gossip {
    /// False when too many checks are running. A check that is already running is not started twice.
    pub(super) fn start_check(&mut self, now: Instant, target: Identity, purpose: Purpose) -> bool {
        if self.checks.values().any(|check| check.target == target && check.purpose == purpose) {
            return true;
        }
        if self.checks.len() >= CHECKS_MAX {
            return false;
        }
        self.numbered += 1;
        let check = self.numbered;
        let nonce = self.rng.number();
        self.checks.insert(check, Check { target, purpose, nonce, pings: 0, is_refused: false });
        let suspected = match purpose {
            Purpose::Confirm(incarnation) | Purpose::Ended(incarnation) => Some((target.counter, incarnation)),
            Purpose::Holder | Purpose::Rival | Purpose::Return | Purpose::Sweep => None,
        };
        self.dial(now, target.address, Errand::Check(check), Ask::Ping { target: target.id, suspected });
        self.check_due(now, check);
        true
    }

    pub(super) fn check_due(&mut self, now: Instant, number: u64) {
        let Some(check) = self.checks.get_mut(&number) else { return };
        if check.pings == PINGS {
            return self.conclude(now, number, false);
        }
        check.pings += 1;
        let to = check.target.address;
        let ping = Item::Ping { nonce: check.nonce, target: check.target.id };
        // No probe has failed before a sweep, so it must rule out a broken path itself.
        if check.purpose == Purpose::Sweep && check.pings > 1 {
            let target = check.target;
            let [probe_number, ..] = check.nonce.to_le_bytes();
            for _ in 0..self.swim_config.num_indirect_probes.get() {
                if let Some(&relay) = self.probed.get(self.rng.below(self.probed.len() as u64) as usize)
                    && relay.id != target.id
                {
                    self.send_message(now, relay, Message::PingReq { target, probe_number });
                }
            }
        }
        self.send_item(to, &wire::write(&ping));
        self.timers.set(now + PING_PERIOD, Task::Check(number));
    }

    pub(super) fn check_answered(&mut self, now: Instant, nonce: u64, from: Identity) {
        let found = self.checks.iter().find(|(_, check)| check.nonce == nonce && check.target.id == from.id);
        if let Some((&number, _)) = found {
            self.conclude(now, number, true);
        }
    }

    /// Another member has reached `who` for this agent.
    pub(super) fn check_relayed(&mut self, who: Identity) {
        self.checks.retain(|_, check| (check.purpose, check.target) != (Purpose::Sweep, who));
    }

    /// The dial of a check was answered. A missing response decides nothing: a firewall may let only UDP through.
    pub(super) fn check_dialled(&mut self, now: Instant, number: u64, from: Identity, incarnation: u16) {
        let Some(check) = self.checks.get(&number).filter(|check| check.target.id == from.id) else { return };
        if let Purpose::Confirm(suspected) | Purpose::Ended(suspected) = check.purpose
            && incarnation > suspected
        {
            self.hear_alive(now, from, incarnation);
        }
        self.conclude(now, number, true);
    }

    fn conclude(&mut self, now: Instant, number: u64, lives: bool) {
        let Some(Check { target, purpose, is_refused, .. }) = self.checks.remove(&number) else { return };
        match (purpose, lives) {
            (Purpose::Confirm(_) | Purpose::Ended(_) | Purpose::Sweep, true) | (Purpose::Return, false) => {}
            // The kernel accepts connections for a paused or slow process, which therefore gets its full timeout.
            (Purpose::Ended(incarnation), false) => {
                let is_confirmed = self.suspicions.get(&target.id).is_some_and(Suspicion::is_confirmed);
                if is_refused && is_confirmed && self.is_suspect(&target, incarnation) {
                    self.declare_down(now, target.id);
                }
            }
            (Purpose::Sweep, false) => self.found_silent(now, target),
            (Purpose::Return, true) => self.hear_alive(now, target, 0),
            (Purpose::Confirm(incarnation), false) => self.doubt(now, target, incarnation, self.card.id),
            (Purpose::Holder, _) => {
                self.verdicts.insert(target, (now, lives));
                if !lives {
                    self.found_silent(now, target);
                }
            }
            (Purpose::Rival, true) => {
                let holder = target.address;
                let joiner = self.me().address;
                self.out.push(Output::Clone { id: target.id, holder, joiner });
            }
            (Purpose::Rival, false) => self.outbid(now, target.counter),
        }
    }

    /// Suspects a member that this agent failed to reach, with this agent as an accuser.
    pub(super) fn found_silent(&mut self, now: Instant, who: Identity) {
        let known = self.table.get(who.id).filter(|known| known.who == who);
        if let Some(incarnation) = known.map(|known| known.incarnation) {
            self.suspect(now, who, incarnation);
            self.doubt(now, who, incarnation, self.card.id);
        }
    }

    /// Random probes take long to find the last of many failures. So once there are two, each agent checks the members whose
    /// IDs follow its own.
    pub(super) fn sweep(&mut self, now: Instant) {
        if now < self.next_sweep || self.suspicions.values().filter(|one| one.is_confirmed()).nth(1).is_none() {
            return;
        }
        self.next_sweep = now + self.config.probe_period.saturating_mul(SWEEP_PERIODS);
        let following = self.table.entries.range(self.card.id..).chain(self.table.entries.range(..self.card.id));
        let alive = following.filter(|(_, entry)| entry.state == State::Alive).map(|(_, entry)| entry.who);
        for who in Vec::from_iter(alive.take(SWEEP_MEMBERS)) {
            self.start_check(now, who, Purpose::Sweep);
        }
    }

    /// Starts a check if the sender of a message is a later start of a failed or suspect member, and returns whether it
    /// is. The message only shows that it can send, so it stays failed until it answers. What other members say of it
    /// needs no check: one of them has reached it.
    pub(super) fn check_return(&mut self, now: Instant, sender: Identity) -> bool {
        let failed = self.table.get(sender.id).filter(|known| known.state != State::Alive && !known.has_left());
        let returns = failed.is_some_and(|known| sender.win_addr_conflict(&known.who));
        if returns && self.admits(&sender) {
            self.start_check(now, sender, Purpose::Return);
        }
        returns
    }

    /// Another agent uses this agent's id: an earlier or later start at this address, or a clone elsewhere.
    pub(super) fn rival(&mut self, now: Instant, who: Identity) {
        let me = self.me();
        if who == me || who.counter < me.counter {
            return;
        }
        if who.address == me.address {
            self.outbid(now, who.counter);
        } else {
            self.start_check(now, who, Purpose::Rival);
        }
    }
}
