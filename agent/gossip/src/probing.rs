//! Tracks foca's current probe by watching its messages, and this agent's own health (Lifeguard's local health
//! multiplier).

use super::identity::Identity;
use lictor_base::time::Instant;
use std::time::Duration;

const UNHEALTHY_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Probing {
    current: Option<Current>,
    /// Lifeguard's local health multiplier: 0 is healthy.
    unhealthy: u32,
}

#[derive(Debug)]
struct Current {
    target: Identity,
    number: u8,
    at: Instant,
    answered: bool,
    /// Another member was heard meanwhile, or the target's host answered: this agent is not the cause of the silence.
    heard: bool,
}

impl Probing {
    pub(super) fn started(&mut self, now: Instant, target: Identity, number: u8) {
        self.current = Some(Current { target, number, at: now, answered: false, heard: false });
    }

    /// Called before foca starts its next probe.
    pub(super) fn finished(&mut self) {
        if let Some(current) = self.current.take() {
            if current.answered {
                self.unhealthy = self.unhealthy.saturating_sub(1);
            } else if !current.heard {
                self.worse();
            }
        }
    }

    /// This agent had to refute a suspicion, or gets no answers: it may itself be the slow one.
    pub(super) fn worse(&mut self) {
        self.unhealthy = (self.unhealthy + 1).min(UNHEALTHY_MAX);
    }

    pub(super) fn heard(&mut self, from: &Identity) {
        if let Some(current) = &mut self.current
            && current.target.id != from.id
        {
            current.heard = true;
        }
    }

    /// The target's machine responded although the agent did not, so the failure does not count against local health.
    pub(super) fn host_answered(&mut self, target: &Identity) {
        if let Some(current) = self.current.as_mut().filter(|current| current.target == *target) {
            current.heard = true;
        }
    }

    /// The round-trip time, if this is the target's first ack of the current probe.
    pub(super) fn round_trip(&self, now: Instant, from: &Identity, number: u8) -> Option<Duration> {
        self.unanswered(from).filter(|waits| *waits == number)?;
        self.current.as_ref().map(|current| now.since(current.at))
    }

    pub(super) fn answered(&mut self, number: u8) {
        if let Some(current) = self.current.as_mut().filter(|current| current.number == number) {
            current.answered = true;
        }
    }

    /// The sequence number of the current probe, if it is of `target` and not yet acknowledged.
    pub(super) fn unanswered(&self, target: &Identity) -> Option<u8> {
        self.current.as_ref().filter(|c| c.target == *target && !c.answered).map(|c| c.number)
    }

    /// An unhealthy agent probes less often and waits longer for answers.
    pub(super) fn stretch(&self, span: Duration) -> Duration {
        span * (1 + self.unhealthy)
    }

    pub(super) const fn unhealthy(&self) -> u32 {
        self.unhealthy
    }
}
