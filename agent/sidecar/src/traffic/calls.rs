//! The calls that an upstream or the public listener has counted since they were last collected.

use crate::balancer::{Address, Fault};
use lictor_base::metrics::Histogram;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of entries in [`Denials`].
pub(super) const DENIALS_MAX: usize = 50;

/// Why a call has failed. The text is fixed, so that no part of a request leaves the sidecar.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("no healthy instance")]
    NoInstance,
    #[error("the upstream's limit is reached")]
    Limit,
    #[error("the caller's sidecar lacks open files, ports or memory")]
    Shortage,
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
            Self::NoInstance | Self::Limit | Self::Shortage | Self::Response(_) => None,
        }
    }
}

/// The failures of one class.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    pub(super) count: u64,
    last: Option<Failure>,
}

impl Failures {
    fn record(&mut self, failure: Failure) {
        self.count += 1;
        self.last = Some(failure);
    }

    fn add(&mut self, later: &Self) {
        self.count += later.count;
        self.last = later.last.clone().or_else(|| self.last.take());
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

    /// `status`: that of HTTP, also for gRPC.
    pub(crate) fn count_error(&mut self, status: u16, fault: Fault) {
        let class = if status < 500 { &mut self.client_errors } else { &mut self.server_errors };
        class.record(Failure::Response(fault));
    }

    pub(crate) fn count_latency(&mut self, latency: Duration) {
        self.latency.buckets[Histogram::bucket(latency.as_secs_f64())] += 1;
    }

    /// A stream can fail long after it was counted, so the failures may outnumber the requests.
    pub(super) fn total(&self) -> u64 {
        (self.requests + self.connections).max(self.client_errors.count + self.failures())
    }

    pub(super) const fn failures(&self) -> u64 {
        self.server_errors.count + self.undelivered.count
    }

    /// The last failure of the class that matters most.
    pub(super) fn last_failure(&self) -> Option<&Failure> {
        let worst =
            if self.undelivered.count >= self.server_errors.count { &self.undelivered } else { &self.server_errors };
        worst.last.as_ref().or(self.client_errors.last.as_ref())
    }

    pub(super) fn add(&mut self, later: &Self) {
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

/// The calls of one source that the intentions have denied.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeniedCalls {
    pub(super) calls: u64,
    pub(super) intended: u64,
}

/// The calls that the intentions have denied.
#[derive(Debug, Default)]
pub(crate) struct Denials {
    /// By source, and by whether they were connections.
    pub(super) sources: BTreeMap<(String, bool), DeniedCalls>,
    pub(super) is_truncated: bool,
}

impl Denials {
    pub(crate) fn count(&mut self, source: &str, is_connection: bool, is_intended: bool) {
        self.add_source((source.to_owned(), is_connection), DeniedCalls { calls: 1, intended: is_intended.into() });
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.is_truncated |= other.is_truncated;
        for (key, denied) in &other.sources {
            self.add_source(key.clone(), *denied);
        }
    }

    fn add_source(&mut self, key: (String, bool), denied: DeniedCalls) {
        if self.sources.len() >= DENIALS_MAX && !self.sources.contains_key(&key) {
            self.is_truncated = true;
            return;
        }
        let sum = self.sources.entry(key).or_default();
        sum.calls += denied.calls;
        sum.intended += denied.intended;
    }
}
