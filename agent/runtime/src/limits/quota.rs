//! The share of an agent that callers without a token may occupy together, so that room remains for the others.
//!
//! Streams are counted whenever ACLs are enabled. Memory is counted only under default deny: otherwise anonymous
//! callers are ordinary clients, and may stop the agent anyway. Small requests that do not wait are never refused,
//! which keeps logins working.

use lictor_api::call::{Call, Read, Reply, Source};
use lictor_api::hub::{Full, WAITERS_MAX};
use lictor_config::AclConfig;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const WATCH_STREAMS_MAX: usize = 128;
/// Maximum number of anonymous streams of the log and of metrics together.
const MONITOR_STREAMS_MAX: usize = 32;
/// Maximum memory for anonymous callers' bodies, blocking queries and watches, in bytes.
const MEMORY_MAX: usize = 64 << 20;
/// Bodies up to this size are not counted.
pub(crate) const SMALL_BODY: usize = 16 << 10;
/// Estimated memory of a blocking query's task, in bytes. `READ_COPIES` copies of its parameters are added.
const READ_BYTES: usize = 8 << 10;
const READ_COPIES: usize = 8;
/// A filter counts as one more waiting read for each this many bytes.
const FILTER_BYTES_PER_WAITER: usize = 2 << 10;

#[derive(Debug, thiserror::Error)]
#[error("callers without a token have used up their share of this agent's {0}; send a token, or try again later")]
pub(crate) struct QuotaError(&'static str);

impl From<QuotaError> for Reply {
    fn from(exhausted: QuotaError) -> Self {
        Self::text(429, exhausted.to_string())
    }
}

/// A reserved part of the quota, released on drop. `None` where no limit applies.
pub(crate) type Permit = Option<OwnedSemaphorePermit>;

#[derive(Debug)]
struct Pool {
    name: &'static str,
    units: Option<Arc<Semaphore>>,
}

impl Pool {
    fn new(name: &'static str, limited: bool, units: usize) -> Self {
        Self { name, units: limited.then(|| Arc::new(Semaphore::new(units))) }
    }

    fn acquire(&self, units: usize) -> Result<Permit, QuotaError> {
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        self.units.clone().map(|pool| pool.try_acquire_many_owned(units).or(Err(QuotaError(self.name)))).transpose()
    }
}

#[derive(Debug)]
pub(crate) struct AnonymousQuota {
    watches: Pool,
    monitors: Pool,
    memory: Pool,
    waiters: Pool,
}

impl AnonymousQuota {
    pub(crate) fn new(acl: &AclConfig) -> Self {
        let default_deny = acl.enabled && !acl.open;
        Self {
            watches: Pool::new("streams", acl.enabled, WATCH_STREAMS_MAX),
            monitors: Pool::new("streams", acl.enabled, MONITOR_STREAMS_MAX),
            memory: Pool::new("memory", default_deny, MEMORY_MAX),
            waiters: Pool::new("blocking queries", default_deny, WAITERS_MAX / 4),
        }
    }

    pub(crate) const fn limits_memory(&self) -> bool {
        self.memory.units.is_some()
    }

    /// Reserves memory for a request whose body of this length is yet to be read.
    pub(crate) fn request(&self, call: &Call, body: usize) -> Result<Permit, QuotaError> {
        // A body is copied once, when it is joined or forwarded.
        self.memory.acquire((read_bytes(call) + 2 * body).min(MEMORY_MAX))
    }

    /// Reserves a stream and its memory, unless its caller has a token. Invalid tokens were refused before.
    pub(crate) fn stream(&self, source: &Source) -> Result<[Permit; 2], QuotaError> {
        match source {
            Source::Log { call, .. } | Source::Figures(call) if is_anonymous(call.secret()) => {
                Ok([self.monitors.acquire(1)?, None])
            }
            Source::Watch(stream) if stream.watches.iter().any(|watch| is_anonymous(watch.read.secret())) => {
                let bytes = stream.watches.iter().map(|watch| read_bytes(&watch.read)).sum();
                Ok([self.watches.acquire(1)?, self.memory.acquire(bytes)?])
            }
            _ => Ok([None, None]),
        }
    }

    /// Reserves a slot for an anonymous blocking query in a server's hub, which serves the queries of all agents.
    pub(crate) fn waiter(&self, read: &Read) -> Result<Permit, Full> {
        let filter = read.encoding.filter.as_ref().map_or(0, |filter| filter.size());
        self.waiters.acquire(1 + filter / FILTER_BYTES_PER_WAITER).or(Err(Full))
    }
}

/// Whether a secret means the anonymous token: it is empty, or that token's well-known secret.
pub(crate) fn is_anonymous(secret: &str) -> bool {
    matches!(secret, "" | "anonymous")
}

fn read_bytes(call: &Call) -> usize {
    READ_BYTES + READ_COPIES * call.head_size()
}
