//! When this agent gossips, and how it allows for its own delays.
//!
//! Gossip has a budget of bytes, which shrinks while timers are late.

use super::core::Gossip;
use super::output::Output;
use super::timers::Task;
use lictor_base::time::Instant;
use std::time::Duration;

/// Delay before an urgent broadcast is gossiped, instead of waiting for the next round.
const URGENT_DELAY: Duration = Duration::from_millis(10);
/// Gossip may send one round of full packets per gossip period, and use this many periods' budget in a burst.
const BURST_PERIODS: u32 = 10;
/// What a packet costs beyond its payload, in bytes: its headers, and the system calls at both ends.
const PACKET_OVERHEAD: usize = 256;
/// Each such step of average timer lateness adds 1 to the cost of a gossiped byte, up to [`LATENESS_FACTOR_MAX`].
const LATENESS_STEP: Duration = Duration::from_millis(1);
const LATENESS_FACTOR_MAX: u32 = 16;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    next_round: Option<Instant>,
    /// When the bytes that were gossiped so far are within the budget again.
    balanced_at: Instant,
    /// A moving average of how late the timers run.
    lateness: Duration,
    /// Earliest time to postpone failure detection again, so that an agent that is always late still probes.
    next_postponement: Instant,
}

impl Gossip {
    pub(super) fn schedule_round(&mut self, now: Instant) {
        let period = self.config.gossip_period;
        let within_budget = self.pacing.balanced_at - period * BURST_PERIODS;
        let at = (now + if self.urgent { URGENT_DELAY } else { period }).max(within_budget);
        if self.pacing.next_round.is_none_or(|next| next > at) {
            self.pacing.next_round = Some(at);
            self.timers.set(at, Task::Gossip);
        }
    }

    /// Sends pending broadcasts to a few random members.
    pub(super) fn gossip_round(&mut self, now: Instant) {
        if self.pacing.next_round.take_if(|at| *at <= now).is_none() {
            return;
        }
        let earlier = self.out.len();
        self.drive_foca(now, |foca, effects| foca.gossip(effects));
        let size = |output: &Output| match output {
            Output::Packet { bytes, .. } => bytes.len() + PACKET_OVERHEAD,
            _ => 0,
        };
        let sent: usize = self.out[earlier..].iter().map(size).sum();
        let full_round = self.foca_config.num_indirect_probes.get() * (self.config.packet_size_max + PACKET_OVERHEAD);
        // Gossip less while timers are late: on a busy machine, it would take the CPU time that probes need.
        let factor = 1.0 + self.pacing.lateness.div_duration_f64(LATENESS_STEP);
        let cost = self.config.gossip_period.mul_f64(factor * sent as f64 / full_round as f64);
        self.pacing.balanced_at = self.pacing.balanced_at.max(now) + cost;
    }

    /// If timers are very late, lowers the local health and postpones failure detection. A process that was paused or
    /// lacks CPU time must first read the acks and refutations that have arrived meanwhile.
    pub(super) fn allow_for_lateness(&mut self, now: Instant) {
        let lateness = self.timers.deadline().map_or(Duration::ZERO, |deadline| now.since(deadline));
        self.pacing.lateness = (self.pacing.lateness * 7 + lateness.min(LATENESS_STEP * LATENESS_FACTOR_MAX)) / 8;
        if lateness < self.config.probe_timeout / 2 || now < self.pacing.next_postponement {
            return;
        }
        self.probing.degrade_local_health();
        let resumption = now + self.config.probe_timeout;
        self.timers.postpone_verdicts(resumption);
        self.pacing.next_postponement = resumption + lateness.min(self.config.suspicion_min) + self.config.probe_period;
    }
}
