//! What the sidecar has counted of an instance, for its reports.

use super::Address;
use std::time::Duration;

/// How an attempt has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("cannot connect")]
    Connect,
    #[default]
    #[error("the connection broke")]
    Broken,
    #[error("no response in time")]
    Timeout,
    /// The instance's proxy has responded in place of its program.
    #[error("the target's proxy cannot reach its program")]
    Program,
    #[error("status {0}")]
    Status(u16),
    #[error("gRPC status {0}")]
    Grpc(&'static str),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Results {
    pub(crate) successes: u32,
    pub(crate) failures: u32,
    /// The cause of the last failure.
    pub(crate) fault: Fault,
}

/// The moving averages of one instance.
#[derive(Clone, Debug)]
pub(crate) struct Averages {
    pub(crate) address: Address,
    pub(crate) error_share: f64,
    pub(crate) latency: Option<Duration>,
}

/// One bit for each recent attempt, set if it succeeded. Attempts at instances suspected of failing are left out.
#[derive(Default)]
pub(super) struct RecentAttempts(u32);

impl RecentAttempts {
    const LENGTH: u32 = 20;

    pub(super) fn push(&mut self, has_succeeded: bool) {
        self.0 = (self.0 << 1 | u32::from(has_succeeded)) % (1 << Self::LENGTH);
    }

    /// Whether at most one of the last 20 attempts has failed, which matches the leader's limit of 5 %.
    pub(super) const fn are_mostly_successful(&self) -> bool {
        self.0.count_ones() >= Self::LENGTH - 1
    }
}
