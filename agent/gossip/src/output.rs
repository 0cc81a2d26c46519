//! The actions and events that gossip returns to its host.

use super::history::ClusterHistory;
use super::keyring::Key;
use super::lineage::Lineage;
use super::member::Member;
use super::rekey::KeyResponse;
use super::user_event::UserEvent;
use super::wire::JoinRefused;
use bytes::Bytes;
use lictor_catalog::model::NodeName;
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

/// An action or an event. The host must handle them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send over UDP.
    Packet {
        to: SocketAddr,
        bytes: Bytes,
    },
    /// Connect over TCP, send the body, read one response and pass it to `Gossip::answered`.
    Dial {
        to: SocketAddr,
        dial: u64,
        body: Bytes,
    },
    /// The list of members has changed.
    Changed,
    Event(MemberEvent),
    /// A user event. Each is delivered once.
    Heard(Arc<UserEvent>),
    /// The join succeeded at `reached` addresses.
    Joined {
        ticket: u64,
        reached: usize,
    },
    /// A live member holds this agent's name. The join is retried until the name is free; the ticket stays open.
    JoinWaits {
        ticket: u64,
        to: SocketAddr,
        reason: JoinRefused,
    },
    /// The join failed at every address. The ticket is closed; the host may join again.
    JoinFailed {
        ticket: u64,
        failures: Vec<(SocketAddr, JoinError)>,
    },
    /// Two live members have the same name. The host can only report it.
    Conflict {
        name: NodeName,
        first: SocketAddr,
        second: SocketAddr,
    },
    /// Another live process has this agent's node id: this one must exit and name both addresses.
    Clone {
        id: Uuid,
        holder: SocketAddr,
        joiner: SocketAddr,
    },
    /// The responses of all live members to a keyring operation.
    Keys {
        ticket: u64,
        /// Whether the operation only listed the keys.
        listed: bool,
        told: Vec<KeyResponse>,
    },
    /// The keyring has changed; the host should persist these keys.
    Rekeyed(Vec<Key>),
    /// The leave has been announced often enough; the host may exit.
    Gone,
    /// This agent now belongs to the cluster `lineage`.
    Cluster {
        lineage: Lineage,
        former: Option<Lineage>,
    },
    /// A client agent's history of servers and clusters, to persist. It is emitted before a change of cluster.
    History(ClusterHistory),
}

/// A change of another member. A member is reported only once its tags are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberEvent {
    Joined(Member),
    Left(Member),
    Failed(Member),
    /// The member's tags, address or name changed.
    Updated(Member),
    /// No longer on the list.
    Reaped(Member),
}

/// Why a TCP request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The host answered that the port is closed.
    #[error("connection refused")]
    Refused,
    #[error("no answer in time")]
    TimedOut,
    #[error("unreachable or broken off")]
    Unreachable,
}

/// Why a join failed at one address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error("{0}: is an agent running there, and is its serf_lan port open for TCP?")]
    Dial(#[from] DialError),
    #[error(transparent)]
    Refused(#[from] JoinRefused),
    #[error("the answer could not be read: is that port lictor's gossip port, and is `encrypt` the same there?")]
    Unreadable,
    #[error("the member is busy, or is still checking whether another agent has this agent's ID or name")]
    Waited,
    #[error("too many addresses at once")]
    TooMany,
    #[error("this agent is leaving")]
    Leaving,
}

/// `force-leave` of a name that no member has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("agent: No node found with name '{0}'")]
pub struct UnknownMember(pub String);
