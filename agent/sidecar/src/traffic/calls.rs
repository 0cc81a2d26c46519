//! The calls that an upstream or the public listener has counted since they were last collected.

use crate::balancer::{Address, Fault};
use lictor_base::metrics::Histogram;
use lictor_base::time::Instant;
use lictor_runtime::os::clock;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of entries in [`Refusals`].
const REFUSALS_MAX: usize = 50;

/// Why a call has failed. The text is fixed, so that no part of a request leaves the sidecar.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("no healthy instance")]
    NoInstance,
    #[error("the upstream's limit is reached")]
    Limit,
    #[error("the caller's sidecar lacks open files, ports or memory")]
    Shortage,
    #[error("the caller does not speak HTTP")]
    NotHttp,
    #[error("the caller gave up waiting")]
    Abandoned(Address),
    #[error("{0}")]
    Attempt(Fault, Address),
    /// The final response of an instance.
    #[error("{0}")]
    Response(Fault),
}

impl Failure {
    pub(super) const fn address(&self) -> Option<&Address> {
        match self {
            Self::Abandoned(address) | Self::Attempt(_, address) => Some(address),
            Self::NoInstance | Self::Limit | Self::Shortage | Self::NotHttp | Self::Response(_) => None,
        }
    }
}

/// The failures of one class.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    pub(super) count: u64,
    last: Option<Failure>,
    last_at: Option<Instant>,
}

impl Failures {
    fn record(&mut self, failure: Failure) {
        self.count += 1;
        self.last = Some(failure);
        self.last_at = Some(clock::now());
    }

    fn add(&mut self, later: &Self) {
        self.count += later.count;
        self.last = later.last.clone().or_else(|| self.last.take());
        self.last_at = self.last_at.max(later.last_at);
    }
}

/// The calls to one target. A call counts once, however many attempts it takes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Calls {
    pub(super) requests: u64,
    pub(super) connections: u64,
    pub(super) client_errors: Failures,
    pub(super) server_errors: Failures,
    pub(super) undelivered: Failures,
    pub(super) latency: Histogram,
    /// Whether an attempt was made without the mesh's mutual TLS.
    pub(crate) has_plain: bool,
}

impl Calls {
    pub(crate) const fn count_request(&mut self) {
        self.requests += 1;
    }

    pub(crate) const fn count_connection(&mut self) {
        self.connections += 1;
    }

    pub(crate) fn count_undelivered(&mut self, failure: Failure) {
        self.undelivered.record(failure);
    }

    /// Counts an error response. `status` is the HTTP status, or for gRPC its HTTP equivalent.
    pub(crate) fn count_error(&mut self, status: u16, fault: Fault) {
        let class = if status < 500 { &mut self.client_errors } else { &mut self.server_errors };
        class.record(Failure::Response(fault));
    }

    pub(crate) fn count_latency(&mut self, latency: Duration) {
        self.latency.buckets[Histogram::bucket(latency.as_secs_f64())] += 1;
    }

    /// The number of calls, but at least that of the failures: a stream can fail in a later period than it began.
    pub(super) fn total(&self) -> u64 {
        (self.requests + self.connections).max(self.client_errors.count + self.failures())
    }

    pub(super) const fn failures(&self) -> u64 {
        self.server_errors.count + self.undelivered.count
    }

    /// The last failure of the larger class: undelivered calls or server errors. Otherwise, the last client error.
    pub(super) fn last_failure(&self) -> Option<&Failure> {
        let worst =
            if self.undelivered.count >= self.server_errors.count { &self.undelivered } else { &self.server_errors };
        worst.last.as_ref().or(self.client_errors.last.as_ref())
    }

    /// When a call last failed. A client error counts only if there is no other failure.
    pub(super) fn last_failure_at(&self) -> Option<Instant> {
        self.undelivered.last_at.max(self.server_errors.last_at).or(self.client_errors.last_at)
    }

    pub(super) fn add(&mut self, later: &Self) {
        self.has_plain |= later.has_plain;
        self.requests += later.requests;
        self.connections += later.connections;
        self.client_errors.add(&later.client_errors);
        self.server_errors.add(&later.server_errors);
        self.undelivered.add(&later.undelivered);
        for (sum, count) in self.latency.buckets.iter_mut().zip(later.latency.buckets) {
            *sum += count;
        }
    }
}

/// Why the public listener has not passed a call on. The caller's own proxy cannot see that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    DeniedRequest,
    DeniedConnection,
    /// The program has not accepted a TCP connection.
    Program,
    NotHttp,
}

impl Refusal {
    /// The failure to report for this refusal. `None` for a denial by intentions.
    pub(super) const fn failure(self) -> Option<Failure> {
        match self {
            Self::DeniedRequest | Self::DeniedConnection => None,
            Self::Program => Some(Failure::Response(Fault::Program)),
            Self::NotHttp => Some(Failure::NotHttp),
        }
    }
}

/// The calls of one source that were refused for one reason.
#[derive(Clone, Copy, Debug)]
pub(super) struct RefusedCalls {
    pub(super) calls: u64,
    /// How many of the calls were denied by an intention that names the source.
    pub(super) intended: u64,
    pub(super) last_at: Instant,
}

/// The calls that the public listener has not passed on.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    pub(super) sources: BTreeMap<(String, Refusal), RefusedCalls>,
    pub(super) is_truncated: bool,
}

impl Refusals {
    pub(crate) fn count(&mut self, source: &str, refusal: Refusal, is_intended: bool) {
        let refused = RefusedCalls { calls: 1, intended: is_intended.into(), last_at: clock::now() };
        self.add_source((source.to_owned(), refusal), refused);
    }

    pub(super) fn add(&mut self, later: &Self) {
        self.is_truncated |= later.is_truncated;
        for (key, refused) in &later.sources {
            self.add_source(key.clone(), *refused);
        }
    }

    fn add_source(&mut self, key: (String, Refusal), later: RefusedCalls) {
        if let Some(sum) = self.sources.get_mut(&key) {
            sum.calls += later.calls;
            sum.intended += later.intended;
            sum.last_at = later.last_at;
        } else if self.sources.len() < REFUSALS_MAX {
            self.sources.insert(key, later);
        } else {
            self.is_truncated = true;
        }
    }
}
