//! The journal of recent changes, for troubleshooting.

use super::{CheckId, Index, NodeName, ServiceId, ServiceName, Status};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An entry of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// The index of the log entry that caused the event.
    pub index: Index,
    /// The time of the event, in ms since 1970.
    pub unix_ms: u64,
    /// What happened.
    pub event: Event,
}

/// A change in the catalog or in a server's state, as the journal records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A node was added, changed, or removed with everything on it.
    Node {
        /// The name of the node.
        node: NodeName,
        /// The kind of change.
        turn: Turn,
    },
    /// An instance of a service was added, changed or removed.
    Service {
        /// The node of the instance.
        node: NodeName,
        /// The id of the instance.
        id: ServiceId,
        /// The name of the instance's service.
        service: ServiceName,
        /// The kind of change.
        turn: Turn,
    },
    /// The status of a check changed. From feature level 17, `CheckResult` is recorded instead.
    Check {
        /// The node of the check.
        node: NodeName,
        /// The id of the check.
        id: CheckId,
        /// The name of the check.
        name: Arc<str>,
        /// The check's service; empty for a node check.
        service: ServiceName,
        /// The previous status.
        from: Status,
        /// The new status.
        to: Status,
        /// The check's output at the change, truncated.
        output: Arc<str>,
    },
    /// A key was written or deleted. Its value is not recorded.
    Key {
        /// The key.
        key: Arc<str>,
        /// The kind of change.
        turn: Turn,
    },
    /// The leader observed a change of a server's state.
    Server {
        /// The name of the server.
        node: NodeName,
        /// The server's new state.
        state: ServerState,
    },
    /// The status of a check changed, or a new check does not pass.
    CheckResult {
        /// The node of the check.
        node: NodeName,
        /// The id of the check.
        id: CheckId,
        /// The name of the check.
        name: Arc<str>,
        /// The check's service; empty for a node check.
        service: ServiceName,
        /// The check's instance; empty for a node check.
        instance: ServiceId,
        /// The previous status; `None` if this is the check's first status.
        from: Option<Status>,
        /// The new status.
        to: Status,
        /// The check's output at the change, truncated.
        output: Arc<str>,
    },
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Turn {
    /// The row was added.
    Came,
    /// The row was modified.
    Changed,
    /// The row was removed.
    Went,
}

/// A server's state, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerState {
    /// The server has become the leader.
    Leads,
    /// The server follows the leader closely.
    Follows,
    /// The server's log lags behind the leader's by more than the limit.
    Trails {
        /// The lag in log entries when the leader noticed it.
        entries: u64,
    },
    /// The server does not respond to the leader.
    Silent,
}

impl ServerState {
    /// Whether the server leads, or keeps up with the leader.
    pub const fn is_well(self) -> bool {
        matches!(self, Self::Leads | Self::Follows)
    }
}

/// The kinds of events. Each discriminant is the position of that kind's list in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// [`Event::Node`]
    Node,
    /// [`Event::Service`]
    Service,
    /// [`Event::Check`] and [`Event::CheckResult`]
    Check,
    /// [`Event::Key`]
    Key,
    /// [`Event::Server`]
    Server,
}

impl EventKind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 5] = [Self::Node, Self::Service, Self::Check, Self::Key, Self::Server];

    /// The word used on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Service => "service",
            Self::Check => "check",
            Self::Key => "key",
            Self::Server => "server",
        }
    }

    /// The kind that `word` names, if any.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }
}

impl Event {
    /// The kind of this event, without its details.
    pub const fn kind(&self) -> EventKind {
        match self {
            Self::Node { .. } => EventKind::Node,
            Self::Service { .. } => EventKind::Service,
            Self::Check { .. } | Self::CheckResult { .. } => EventKind::Check,
            Self::Key { .. } => EventKind::Key,
            Self::Server { .. } => EventKind::Server,
        }
    }
}

/// A service that is looked up from a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dependency {
    /// The encoded `Attribution`: the calling instance's ID, empty if only the node is known, or a NUL-prefixed value.
    pub by: ServiceId,
    /// The service that is looked up.
    pub service: ServiceName,
}

/// The caller to which an agent attributes a service look-up. It is encoded in [`Dependency::by`], where earlier
/// releases read an encoded service name as the ID of an instance that no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attribution<'a> {
    Node,
    /// The instance that has the client's address.
    Instance(&'a str),
    /// The service that a token or a sidecar has identified.
    Service(&'a str),
    /// The probable caller: the only other service on the node.
    Probable(&'a str),
    /// A caller whose look-ups keep finding no healthy instance. The value is that caller's encoded attribution.
    Miss(&'a str),
    /// Not a caller: the leader's record that a service with no instances left once existed.
    Evidence,
    /// Not a caller: the leader's record that the service was down while callers were looking it up.
    Outage,
    /// Not a caller: the leader's record that the service has recovered from an outage.
    Recovery,
}

impl<'a> Attribution<'a> {
    const SERVICE: &'static str = "\0=";
    const PROBABLE: &'static str = "\0?";
    const MISS: &'static str = "\0!";
    const EVIDENCE: &'static str = "\0-";
    const OUTAGE: &'static str = "\0<";
    const RECOVERY: &'static str = "\0>";

    pub fn decode(by: &'a str) -> Self {
        match (by.strip_prefix(Self::SERVICE), by.strip_prefix(Self::PROBABLE)) {
            (Some(name), _) => Self::Service(name),
            (_, Some(name)) => Self::Probable(name),
            _ if by.is_empty() => Self::Node,
            _ if by == Self::EVIDENCE => Self::Evidence,
            _ if by == Self::OUTAGE => Self::Outage,
            _ if by == Self::RECOVERY => Self::Recovery,
            _ => by.strip_prefix(Self::MISS).map_or(Self::Instance(by), Self::Miss),
        }
    }

    pub fn encode(self) -> ServiceId {
        match self {
            Self::Node => ServiceId::default(),
            Self::Instance(id) => id.into(),
            Self::Service(name) => [Self::SERVICE, name].concat().as_str().into(),
            Self::Probable(name) => [Self::PROBABLE, name].concat().as_str().into(),
            Self::Miss(by) => [Self::MISS, by].concat().as_str().into(),
            Self::Evidence => Self::EVIDENCE.into(),
            Self::Outage => Self::OUTAGE.into(),
            Self::Recovery => Self::RECOVERY.into(),
        }
    }
}
