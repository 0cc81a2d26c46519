//! The queues in which requests wait at a server that cannot serve them all at once.
//!
//! There is one gate for each scarce resource. While it has room, passing it costs a lock and no wait.

mod fair_queue;
mod gate;
mod statistics;
#[cfg(test)]
mod tests;

pub(crate) use gate::{Gate, Permit};
pub use statistics::ClassSamples;

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, NodeName};
use statistics::{Statistics, WaitEnd};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use uuid::Uuid;

/// Maximum number of large reads in progress. It keeps the hub's threads busy, and its queue short.
const LARGE_READS_MAX: usize = 32;
/// Maximum size of the writes in progress, in bytes. An urgent write is committed behind these, and no others.
const LOG_BYTES_MAX: usize = 2 << 20;
/// Maximum size of the large requests that an agent has forwarded, in bytes. More would only wait at the leader, and
/// delay the small ones on the same connection.
const UPLOAD_BYTES_MAX: usize = 8 << 20;

/// The kinds of work, the most urgent first. Consensus has no class, because it never waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Registrations and their health, sessions, token look-ups, and an operator's requests.
    Health,
    /// What keeps the client cache, and so DNS, current.
    Subscription,
    Read,
    Write,
    /// Full syncs, handshakes, coordinates and reports. Their senders repeat them by themselves.
    Background,
}

impl Class {
    pub const ALL: [Self; 5] = [Self::Health, Self::Subscription, Self::Read, Self::Write, Self::Background];

    /// The label of this class in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Health => "health",
            Self::Subscription => "subscription",
            Self::Read => "read",
            Self::Write => "write",
            Self::Background => "background",
        }
    }

    /// The inverse of this class's share while several classes wait. Unlike a strict order, shares starve no class.
    const fn stride(self) -> u64 {
        match self {
            Self::Health => 1,
            Self::Subscription => 4,
            Self::Read | Self::Write => 16,
            Self::Background => 64,
        }
    }

    /// How long a request waits before it is refused.
    pub(crate) const fn wait_max(self) -> Duration {
        match self {
            Self::Health | Self::Read | Self::Write => Duration::from_secs(10),
            // Agents give up such requests after 900 ms, and should get the refusal first.
            Self::Subscription | Self::Background => Duration::from_millis(700),
        }
    }
}

/// The origin of a request, for fair queueing: within a class, requesters take turns.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Requester {
    /// The accessor of a valid token.
    pub(crate) token: Option<Uuid>,
    pub(crate) address: Option<IpAddr>,
    /// The agent that sent or forwarded the request.
    pub(crate) agent: Option<NodeName>,
}

impl fmt::Display for Requester {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            self.token.map(|accessor| format!("token {accessor}")),
            self.address.map(|address| format!("address {address}")),
            self.agent.as_ref().map(|agent| format!("agent {:.64}", agent.as_str())),
        ];
        let parts = Vec::from_iter(parts.into_iter().flatten());
        formatter.write_str(&if parts.is_empty() { "this server".to_owned() } else { parts.join(", ") })
    }
}

/// What the gates share.
#[derive(Debug, Default)]
struct Shared {
    statistics: Mutex<Statistics>,
    /// Wakes the task that runs the rounds and refuses late requests.
    attention: Notify,
}

/// The gates of one agent. Client agents use only `uploads`.
#[derive(Debug)]
pub struct Admission {
    /// Limits CPU time, by the number of requests that may start in one round of the event loop.
    pub(crate) starts: Gate,
    pub(crate) large_reads: Gate,
    pub(crate) log: Gate,
    pub(crate) uploads: Gate,
    shared: Arc<Shared>,
}

impl Default for Admission {
    fn default() -> Self {
        let shared = Arc::default();
        Self {
            // Unlimited until `admission::run` begins the first round.
            starts: Gate::new(usize::MAX, &shared),
            large_reads: Gate::new(LARGE_READS_MAX, &shared),
            log: Gate::new(LOG_BYTES_MAX, &shared),
            uploads: Gate::new(UPLOAD_BYTES_MAX, &shared),
            shared,
        }
    }
}

impl Admission {
    pub(crate) const fn gates(&self) -> [&Gate; 4] {
        [&self.starts, &self.large_reads, &self.log, &self.uploads]
    }

    /// Counts a request that was refused before it reached a gate.
    pub(crate) fn record_refusal(&self, class: Class, requester: Requester, waited: Duration, now: Instant) {
        lock(&self.shared.statistics).record(class, requester, WaitEnd::Refused, waited, now);
    }

    /// Completes when a gate gets its first waiting request, or half of its capacity comes into use.
    pub(crate) fn attention(&self) -> Notified<'_> {
        self.shared.attention.notified()
    }

    /// The retry-after delay that this server adds to its responses; `None` unless it has just refused a request.
    pub fn retry_after(&self, now: Instant) -> Option<Duration> {
        lock(&self.shared.statistics).retry_after(now)
    }

    /// What has happened in the queues since the last call, for each of [`Class::ALL`].
    pub fn take_samples(&self) -> [ClassSamples; Class::ALL.len()] {
        lock(&self.shared.statistics).take_samples()
    }

    /// The `Overloaded` condition, if an overload has lasted long enough to be reported.
    pub(crate) fn condition(&self, now: Instant) -> Option<Condition> {
        lock(&self.shared.statistics).condition(now)
    }
}
