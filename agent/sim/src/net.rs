//! The simulated network with its partitions, delays and losses, and the endpoints of checks.

use lictor_base::rng::Rng;
use lictor_catalog::health::Contact;
use lictor_local::checks::{CapturedOutput, Outcome, Probe};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How a checked endpoint answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// An HTTP status.
    Status(u16),
    /// Accepts connections, and answers HTTP with 200.
    Open,
    Refuses,
    /// Never answers.
    Hangs,
}

/// The simulated network. Nodes are identified by number.
#[derive(Clone, Debug)]
pub struct Net {
    /// Pairs of sender and receiver between which nothing arrives.
    pub cut: BTreeSet<(usize, usize)>,
    /// Percentage of packets and messages that are lost.
    pub loss: u64,
    /// Percentage that arrives twice.
    pub twice: u64,
    /// Shortest and longest delay, in ns.
    pub delay: (u64, u64),
    pub endpoints: BTreeMap<String, Endpoint>,
}

impl Default for Net {
    fn default() -> Self {
        Self { cut: BTreeSet::new(), loss: 0, twice: 0, delay: (100_000, 1_000_000), endpoints: BTreeMap::new() }
    }
}

impl Net {
    pub(crate) fn reaches(&self, from: usize, to: usize) -> bool {
        from == to || !self.cut.contains(&(from, to))
    }

    /// Splits the nodes into groups that cannot reach each other. Nodes in no group reach all others.
    pub fn partition(&mut self, sides: &[&[usize]]) {
        for (number, side) in sides.iter().enumerate() {
            let others = sides.iter().enumerate().filter(|(other, _)| *other != number).flat_map(|(_, side)| *side);
            for other in others {
                self.cut.extend(side.iter().map(|node| (*node, *other)));
            }
        }
    }

    pub fn heal(&mut self) {
        self.cut.clear();
        self.loss = 0;
        self.twice = 0;
        self.delay = Self::default().delay;
    }

    pub(crate) fn way(&self, rng: &mut Rng) -> u64 {
        self.delay.0 + rng.below(self.delay.1 - self.delay.0 + 1)
    }

    pub(crate) fn lost(&self, rng: &mut Rng) -> bool {
        self.loss > 0 && rng.below(100) < self.loss
    }

    pub(crate) fn doubled(&self, rng: &mut Rng) -> bool {
        self.twice > 0 && rng.below(100) < self.twice
    }

    /// The outcome of a probe, and its duration.
    pub(crate) fn probe(&self, probe: &Probe) -> (Duration, Outcome) {
        let quick = Duration::from_millis(2);
        let (target, timeout) = match probe {
            Probe::Http { url, timeout, .. } => (url, *timeout),
            Probe::Tcp { address, timeout, .. }
            | Probe::Udp { address, timeout }
            | Probe::Grpc { address, timeout, .. }
            | Probe::H2ping { address, timeout, .. } => (address, *timeout),
            Probe::Ping { host, timeout } => (host, *timeout),
            Probe::Invalid(cause) => return (quick, Outcome::Failed(cause.clone())),
            Probe::Alias { .. } => return (quick, Outcome::Lacking("no server was asked".to_owned())),
            Probe::Script { timeout, .. } | Probe::Docker { timeout, .. } | Probe::WindowsService { timeout, .. } => {
                return (quick.min(*timeout), Outcome::Exited { code: Some(0), output: CapturedOutput::default() });
            }
        };
        let http = matches!(probe, Probe::Http { .. });
        let answered =
            |code: u16| Outcome::Answered { code, reason: format!("{code}"), body: CapturedOutput::default() };
        let failure = |cause, contact| Outcome::Failure { cause: format!("dial tcp {target}: {cause}"), contact };
        match self.endpoints.get(target).copied().unwrap_or(Endpoint::Refuses) {
            Endpoint::Status(code) if http => (quick, answered(code)),
            Endpoint::Open if http => (quick, answered(200)),
            Endpoint::Status(_) | Endpoint::Open => (quick, Outcome::Connected),
            Endpoint::Refuses => (quick, failure("connect: connection refused", Contact::Closed)),
            Endpoint::Hangs => (timeout, failure("timed out", Contact::Silent)),
        }
    }
}
