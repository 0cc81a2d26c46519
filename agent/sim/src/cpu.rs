//! The CPU time of servers, in worlds that charge it.
//!
//! A server has one core with one queue, through which everything that arrives and every woken task passes in order, as
//! in tokio. The state machine and the hub have threads of their own, so they use up time but do not wait in the queue.
//! Client agents have unlimited time.

use super::world::{MS, SECOND, SimEvent, World};
use lictor_core::effect::Effect;
use lictor_core::event::{Event, Lane};
use std::collections::VecDeque;

/// The CPU time to receive or send one message, in ns. A request with its response was measured at 0.06 ms. It is
/// assumed that a refused request costs half of that.
pub(super) const MESSAGE: u64 = 30_000;
/// The CPU time of a TLS handshake, in ns, as measured.
const HANDSHAKE: u64 = 1_900_000;
/// For each member in a gossip list: the measured ns of CPU to build or merge it (`MEMBER`), and its bytes
/// (`MEMBER_SIZE`).
pub(super) const MEMBER: u64 = 1_300;
const MEMBER_SIZE: u64 = 240;
/// The CPU time per second for a connection's timers and pings, in ns. An idle agent was measured at a third of it.
const CONNECTION: u64 = 90_000;
/// The CPU time to poll a task, apart from its messages, in ns. This is an assumption.
const POLL: u64 = 1_000;
/// How often the time for connections is charged.
const UPKEEP_INTERVAL: u64 = 10 * MS;

/// The simulated CPU core of one server, with its queue of work.
#[derive(Default)]
pub(super) struct Cpu {
    queue: VecDeque<Job>,
    busy_until: u64,
    /// Whether a [`SimEvent::Cpu`] is due.
    is_running: bool,
    /// Open connections, as last counted.
    connections: u64,
    /// The total CPU time that was charged, in ns.
    pub(super) used: u64,
}

struct Job {
    since: u64,
    cost: u64,
    event: SimEvent,
}

/// The settings with which a world charges servers for CPU time, and the resulting statistics.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    /// The factor by which the measured CPU costs are scaled, in percent.
    pub(super) percent: u64,
    /// The percentage of each server's time that goes to work outside the simulation.
    pub(super) other_load: u64,
    pub(super) handshakes: u64,
    /// The longest time that an event has waited for a CPU, in ns.
    pub(super) delay_max: u64,
}

impl Costs {
    pub(super) const MEASURED: Self = Self { percent: 100, other_load: 0, handshakes: 0, delay_max: 0 };
}

const fn gossip_cost(size: usize) -> u64 {
    MESSAGE + size as u64 * MEMBER / MEMBER_SIZE
}

/// The CPU time of an event, in ns. `None` for one that bypasses the CPU's queue.
fn cost(event: &SimEvent) -> Option<u64> {
    match event {
        SimEvent::Request { .. } | SimEvent::Response { .. } | SimEvent::Frame { .. } => Some(MESSAGE),
        SimEvent::Poll(_) | SimEvent::Abandoned(_) => Some(POLL),
        SimEvent::GossipRequest { body, .. } => Some(gossip_cost(body.len())),
        SimEvent::Deliver(Lane::Consensus | Lane::Gossip, event) => match &**event {
            Event::GossipAnswered { answer: Ok(body), .. } => Some(gossip_cost(body.len())),
            _ => Some(MESSAGE),
        },
        _ => None,
    }
}

impl World {
    pub(super) fn is_charged(&self, node: usize) -> bool {
        self.costs.is_some() && self.nodes[node].server && self.nodes[node].process.is_some()
    }

    fn cpu(&mut self, node: usize) -> Option<&mut Cpu> {
        self.is_charged(node).then(|| self.process_mut(node)).flatten().map(|process| &mut process.cpu)
    }

    /// Charges a server `cost` ns of CPU time, which delays all events in its queue.
    pub(super) fn charge(&mut self, node: usize, cost: u64) {
        if let Some(costs) = self.costs {
            self.occupy(node, cost * costs.percent / 100);
        }
    }

    fn occupy(&mut self, node: usize, time: u64) {
        let now = self.now;
        let Some(cpu) = self.cpu(node) else { return };
        cpu.busy_until = cpu.busy_until.max(now) + time;
        cpu.used += time;
    }

    pub(super) fn charge_effect(&mut self, node: usize, effect: &Effect) {
        match effect {
            Effect::Packet { .. } | Effect::Envelope { .. } => self.charge(node, MESSAGE),
            Effect::Dial { body, .. } | Effect::GossipAnswer { body, .. } => self.charge(node, gossip_cost(body.len())),
            _ => {}
        }
    }

    /// Charges a server for a TLS handshake, even if the client has given up: a server learns that only after it has
    /// signed.
    pub(super) fn charge_handshake(&mut self, node: usize) {
        self.charge(node, HANDSHAKE);
        if let Some(costs) = &mut self.costs {
            costs.handshakes += 1;
        }
    }

    /// Handles an event, at once or when the work before it is done.
    pub(super) fn enqueue(&mut self, node: usize, event: SimEvent) {
        let since = self.now;
        let (Some(cpu), Some(cost)) = (self.cpu(node), cost(&event)) else { return self.handle_event(node, event) };
        cpu.queue.push_back(Job { since, cost, event });
        if !std::mem::replace(&mut cpu.is_running, true) {
            self.schedule(since, node, SimEvent::Cpu);
        }
    }

    /// Runs the oldest job, if the core is free.
    pub(super) fn run_job(&mut self, node: usize) {
        let now = self.now;
        let job = self.cpu(node).filter(|cpu| cpu.busy_until <= now).and_then(|cpu| cpu.queue.pop_front());
        if let (Some(job), Some(costs)) = (job, &mut self.costs) {
            costs.delay_max = costs.delay_max.max(now - job.since);
            self.charge(node, job.cost);
            self.handle_event(node, job.event);
        }
        let Some(cpu) = self.cpu(node) else { return };
        cpu.is_running = !cpu.queue.is_empty();
        if cpu.is_running {
            let free = cpu.busy_until;
            self.schedule(free, node, SimEvent::Cpu);
        }
    }

    /// How long the oldest event in a server's CPU queue has waited, in ns.
    pub(super) fn queue_delay(&self, node: usize) -> u64 {
        let oldest = self.nodes.get(node).and_then(|node| node.process.as_ref()?.cpu.queue.front());
        oldest.map_or(0, |job| self.now - job.since)
    }

    /// Charges a server for its open connections and outside load, and schedules the next such charge.
    pub(super) fn charge_upkeep(&mut self, node: usize) {
        let connections = self.now.is_multiple_of(SECOND).then(|| self.connections_to(node));
        let Some(cpu) = self.cpu(node) else { return };
        cpu.connections = connections.unwrap_or(cpu.connections);
        let cost = cpu.connections * CONNECTION * UPKEEP_INTERVAL / SECOND;
        self.charge(node, cost);
        self.occupy(node, self.costs.map_or(0, |costs| UPKEEP_INTERVAL * costs.other_load / 100));
        self.schedule((self.now + 1).next_multiple_of(UPKEEP_INTERVAL), node, SimEvent::Upkeep);
    }
}
