//! Tracks foca's current probe by watching its messages, and this agent's own health (Lifeguard's local health
//! multiplier).

use super::identity::Identity;
use lictor_base::time::Instant;
use std::time::Duration;

const LOCAL_HEALTH_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct ProbeTracker {
    current: Option<Probe>,
    /// Lifeguard's local health multiplier: 0 is healthy.
    local_health: u32,
}

#[derive(Debug)]
struct Probe {
    target: Identity,
    probe_number: u8,
    started_at: Instant,
    is_acked: bool,
    /// Whether another member or the target's host has responded meanwhile, so that the silence is not a local fault.
    network_works: bool,
}

impl ProbeTracker {
    pub(super) fn start(&mut self, now: Instant, target: Identity, probe_number: u8) {
        self.current = Some(Probe { target, probe_number, started_at: now, is_acked: false, network_works: false });
    }

    /// Ends the current probe, and updates the local health from its result. Called before foca starts the next one.
    pub(super) fn finish(&mut self) {
        if let Some(current) = self.current.take() {
            if current.is_acked {
                self.local_health = self.local_health.saturating_sub(1);
            } else if !current.network_works {
                self.degrade_local_health();
            }
        }
    }

    /// Worsens the local health: this agent had to refute a suspicion or gets no responses, so it may be the slow one.
    pub(super) fn degrade_local_health(&mut self) {
        self.local_health = (self.local_health + 1).min(LOCAL_HEALTH_MAX);
    }

    pub(super) fn on_message(&mut self, from: &Identity) {
        if let Some(current) = &mut self.current
            && current.target.id != from.id
        {
            current.network_works = true;
        }
    }

    /// The target's machine responded although the agent did not, so the failure does not count against local health.
    pub(super) fn on_host_response(&mut self, target: &Identity) {
        if let Some(current) = self.current.as_mut().filter(|current| current.target == *target) {
            current.network_works = true;
        }
    }

    /// The round-trip time, if this is the target's first ack of the current probe.
    pub(super) fn round_trip(&self, now: Instant, from: &Identity, probe_number: u8) -> Option<Duration> {
        self.unacked(from).filter(|pending| *pending == probe_number)?;
        self.current.as_ref().map(|current| now.since(current.started_at))
    }

    pub(super) fn on_ack(&mut self, probe_number: u8) {
        if let Some(current) = self.current.as_mut().filter(|current| current.probe_number == probe_number) {
            current.is_acked = true;
        }
    }

    /// The sequence number of the current probe, if it is of `target` and not yet acknowledged.
    pub(super) fn unacked(&self, target: &Identity) -> Option<u8> {
        self.current.as_ref().filter(|c| c.target == *target && !c.is_acked).map(|c| c.probe_number)
    }

    /// Stretches a duration by the local health, so that an unhealthy agent probes less often and waits longer.
    pub(super) fn scale_timeout(&self, span: Duration) -> Duration {
        span * (1 + self.local_health)
    }

    pub(super) const fn local_health(&self) -> u32 {
        self.local_health
    }
}
