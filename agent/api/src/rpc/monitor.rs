//! The messages between a monitor and the leader. Votes never enter the log.

use lictor_catalog::Status;
use lictor_catalog::health::Test;
use lictor_catalog::model::Secret;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// [`Report`], with a [`Response`].
pub(crate) const MONITOR: &str = "/monitor";
/// No request. The response has the IDs of the caller's instances whose service is below its minimum.
pub(crate) const PROTECTED: &str = "/protected";
/// Maximum size of a report, in bytes.
pub(crate) const REPORT_MAX: usize = 2 << 20;
/// Maximum number of votes or assignments in a message.
pub(crate) const BATCH_MAX: usize = 1000;
/// Maximum size of a finding's text, in bytes.
pub(crate) const TEXT_MAX: usize = 1024;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) token: Secret,
    pub(crate) zone: String,
    /// Whether the last response reported other monitors. A new leader then waits for them.
    pub(crate) has_peers: bool,
    /// The [`digest`] of the targets that the monitor has or requests.
    pub(crate) digest: u64,
    pub(crate) requested: Vec<u64>,
    pub(crate) votes: Vec<Vote>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Vote {
    pub(crate) target: u64,
    pub(crate) finding: Finding,
    /// Whether the target has ever responded to this monitor, which therefore allows its address.
    pub(crate) has_responded: bool,
    /// The time since the run ended.
    pub(crate) age: Duration,
    /// How long the status had been the same by then.
    pub(crate) duration: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// `None` if the monitor refuses the target.
    pub(crate) status: Option<Status>,
    /// The output, or the reason for the refusal.
    pub(crate) text: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    NotLeader,
    /// The leader does not take this monitor's votes yet.
    NotReady,
    TokenError(String),
    Accepted(Acceptance),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Acceptance {
    /// Changes when the leader has lost the monitor's votes.
    pub(crate) session: u64,
    pub(crate) has_peers: bool,
    /// Whether there are targets, and the token may write none.
    pub(crate) is_denied: bool,
    /// All targets of the monitor, if its digest differs.
    pub(crate) targets: Option<Vec<u64>>,
    pub(crate) assignments: Vec<Assignment>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) target: u64,
    pub(crate) name: String,
    pub(crate) test: Test,
    /// The recorded status, from which the success and failure thresholds count.
    pub(crate) status: Option<Status>,
}

/// IDs are hashes, so their sum identifies a set.
pub(crate) fn digest<'a>(targets: impl IntoIterator<Item = &'a u64>) -> u64 {
    targets.into_iter().copied().fold(0, u64::wrapping_add)
}
