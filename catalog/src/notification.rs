//! The troubles that the leader has announced to a chat or a webhook. The rows let a later leader announce their ends.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// The feature level of [`Command::Announce`](crate::Command::Announce).
pub const NOTIFICATION_LEVEL: u32 = 18;

/// What a notification is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// The cluster, as one server sees it. No such row is stored.
    Cluster,
    /// A service, in lower case.
    Service(String),
    /// A node, in lower case.
    Node(String),
    /// The services and nodes for which a block has no row left.
    Others,
    /// The conditions of the whole datacenter, which the leader finds.
    Datacenter,
}

/// Why a subject needs attention, from the mildest cause to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TroubleCause {
    /// Callers look up a service that has no instance.
    Missing,
    /// A service or node has a critical trouble.
    Critical,
    /// Autopilot finds a server unhealthy.
    Unhealthy,
    /// A service has fewer passing instances than its minimum.
    BelowMinimum,
    /// An agent has failed.
    Failed,
    /// A service is down.
    Unavailable,
    /// A server sees no leader.
    NoLeader,
}

impl TroubleCause {
    /// The word for the cause in metrics and in notifications.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Critical => "critical",
            Self::Unhealthy => "unhealthy",
            Self::BelowMinimum => "below-minimum",
            Self::Failed => "failed",
            Self::Unavailable => "unavailable",
            Self::NoLeader => "no-leader",
        }
    }
}

/// The subjects that a receiver may take for troubled, each with the cause that it has got. The cause is `None` until
/// the last message about the subject is known to have arrived.
pub type Announcements = OrdMap<Subject, Option<TroubleCause>>;
