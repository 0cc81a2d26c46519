//! The messages between the leader and a monitor, an agent that checks other nodes. Its results never enter the log.

use super::request::Request;
use bytes::Bytes;
use lictor_catalog::Status;
use lictor_catalog::health::{Contact, Test};
use lictor_catalog::model::{Secret, ServiceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The path for a monitor's [`Report`]. The server responds with a [`Response`].
pub const MONITOR: &str = "/monitor/2";
/// As [`MONITOR`], from a follower: the name of a monitor without gossip, and its encoded report.
pub const RELAYED_MONITOR: &str = "/monitor/relayed";
/// Maximum size of a report, in bytes.
pub const REPORT_MAX: usize = 2 << 20;
/// Maximum number of votes or assignments in a message.
pub const BATCH_MAX: usize = 1000;
/// Maximum size of a finding's text, in bytes.
pub const TEXT_MAX: usize = 1024;

/// Asks which of the caller's instances belong to a service that is below its minimum of available instances.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProtectedRequest;

impl Request for ProtectedRequest {
    const PATH: &'static str = "/protected";
    /// The IDs of those instances; `None` if the server cannot tell.
    type Response = Option<Vec<ServiceId>>;
}

/// A monitor's request to the leader: its votes, and the targets whose assignments it needs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub token: Secret,
    pub zone: String,
    /// Whether the last response reported other monitors. A new leader then waits for them.
    pub has_peers: bool,
    /// The [`digest`] of the targets that the monitor has or requests.
    pub digest: u64,
    pub requested: Vec<u64>,
    pub votes: Vec<Vote>,
}

/// A monitor's latest result for one target.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Vote {
    pub target: u64,
    pub finding: Finding,
    /// Whether this monitor has ever looked up the target's address, and allowed it.
    pub is_allowed: bool,
    /// The time since the check's run ended.
    pub age: Duration,
    /// How long the status had been unchanged when the run ended.
    pub duration: Duration,
    #[serde(skip)]
    pub contact: Contact,
}

/// The outcome of one run of a target's test, or the monitor's refusal to run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// `None` if the monitor refuses the target.
    pub status: Option<Status>,
    /// The output, or the reason for the refusal.
    pub text: String,
}

/// The leader's response to a `Report`.
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    NotLeader,
    /// The leader does not take this monitor's votes yet.
    NotReady,
    TokenError(String),
    Accepted(Acceptance),
}

/// The response to a report that the leader has accepted, with the changes to the monitor's targets.
#[derive(Debug, Serialize, Deserialize)]
pub struct Acceptance {
    /// Identifies the leader's record of this monitor. It changes when the leader has lost the monitor's votes.
    pub session: u64,
    pub has_peers: bool,
    /// Whether targets exist, but the monitor's token may not write any of them.
    pub is_denied: bool,
    /// All targets of the monitor, if its digest differs.
    pub targets: Option<Vec<u64>>,
    pub assignments: Vec<Assignment>,
}

/// A target that the leader assigns to a monitor, with the test to run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Assignment {
    pub target: u64,
    pub name: String,
    pub test: Test,
    /// The recorded status, from which the success and failure thresholds count.
    pub status: Option<Status>,
    /// The lower-case name of the service, or else the node, whose share of concurrent runs this target uses.
    #[serde(skip)]
    pub service: Arc<str>,
}

impl Report {
    pub fn encode(&self) -> Bytes {
        super::encode(&(self, Vec::from_iter(self.votes.iter().map(|vote| vote.contact))))
    }

    pub fn decode(body: &[u8]) -> Result<Self, super::Malformed> {
        let (mut report, contacts): (Self, Vec<_>) = super::decode(body)?;
        for (vote, contact) in report.votes.iter_mut().zip(contacts) {
            vote.contact = contact;
        }
        Ok(report)
    }
}

impl Response {
    pub fn encode(&self) -> Bytes {
        let assignments = if let Self::Accepted(acceptance) = self { &acceptance.assignments[..] } else { &[] };
        super::encode(&(self, Vec::from_iter(assignments.iter().map(|assignment| &assignment.service))))
    }

    pub fn decode(body: &[u8]) -> Result<Self, super::Malformed> {
        let (mut response, services): (Self, Vec<_>) = super::decode(body)?;
        if let Self::Accepted(acceptance) = &mut response {
            for (assignment, service) in acceptance.assignments.iter_mut().zip(services) {
                assignment.service = service;
            }
        }
        Ok(response)
    }
}

/// The digest of a set of target IDs. IDs are hashes, so their sum identifies the set.
pub fn digest<'a>(targets: impl IntoIterator<Item = &'a u64>) -> u64 {
    targets.into_iter().copied().fold(0, u64::wrapping_add)
}
