//! The recent successes and failures of an instance, which the sidecar reports while one fails.

use super::Outcome;
use lictor_base::time::Instant;

/// Results count half at this number, so that much earlier traffic does not hide new failures.
const WINDOW: u32 = 40;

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
    #[error("status {0}")]
    Status(u16),
    #[error("gRPC status UNAVAILABLE")]
    Unavailable,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Results {
    pub(crate) successes: u32,
    pub(crate) failures: u32,
    /// Of the last failure.
    pub(crate) fault: Fault,
    pub(super) succeeded_at: Instant,
    /// Its failures when an instance last became an outlier.
    pub(super) failures_at_onset: u32,
}

impl Results {
    pub(super) const fn count(&mut self, now: Instant, outcome: Outcome) {
        if self.successes + self.failures >= WINDOW {
            self.halve();
        }
        match outcome {
            Outcome::Success(_) | Outcome::Started(_) => {
                self.successes += 1;
                self.succeeded_at = now;
            }
            Outcome::Failure(fault) => {
                self.failures += 1;
                self.fault = fault;
            }
            // A stream was counted at its start, and the others do not show whether the instance serves.
            Outcome::Finished
            | Outcome::Inconclusive
            | Outcome::Error
            | Outcome::Abandoned(_)
            | Outcome::Stalled(_) => {}
        }
    }

    pub(super) const fn halve(&mut self) {
        self.successes /= 2;
        self.failures /= 2;
    }
}
