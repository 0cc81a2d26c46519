//! The wire formats of all but foca's own messages: items in packets, and requests and responses over TCP.
//!
//! They are encoded with postcard, so the order of fields and variants must not change.

use super::identity::{Identity, WireState};
use super::keyring::{Key, KeyringError, KeyringOperation};
use super::lineage::{CLUSTER_TAG, Lineage};
use super::user_event::UserEvent;
use lictor_catalog::Coordinate;
use lictor_catalog::model::NodeName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// A member's name and tags. The higher counter wins, then the higher version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeMeta {
    pub(crate) id: Uuid,
    pub(crate) counter: u64,
    pub(crate) version: u64,
    pub(crate) name: NodeName,
    pub(crate) tags: Arc<BTreeMap<String, String>>,
}

impl NodeMeta {
    pub(crate) const fn revision(&self) -> (u64, u64) {
        (self.counter, self.version)
    }

    pub(crate) fn lineage(&self) -> Option<Lineage> {
        Lineage::of_tags(&self.tags)
    }

    /// Whether the member is a server that has a log, and so never changes its cluster.
    pub(crate) fn has_log(&self) -> bool {
        self.tags.contains_key(CLUSTER_TAG)
    }
}

/// One of our own items in a packet. Each is preceded by its length, so that an older release can skip a newer kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Item {
    NodeMeta(NodeMeta),
    Left(Left),
    Suspect(SuspectMessage),
    /// Asks whether `target` is there.
    Ping {
        nonce: u64,
        target: Uuid,
    },
    Pong {
        nonce: u64,
        from: Identity,
    },
    Event(UserEvent),
    /// Sent with an ack: the sender's network coordinate.
    Coordinate(Coordinate),
    /// Sent with every message of foca: the sender's cluster.
    Cluster(Lineage),
    /// Sent with an ack, unless the sender's list has just changed.
    Digest(Digest),
}

/// Checksums of a list of members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The checksum of the live members and their metadata.
    pub(crate) live: u32,
    /// The checksum of all members with their states, and of the clock of user events.
    pub(crate) all: u32,
}

/// The first fields of an [`Item::NodeMeta`].
#[derive(Deserialize)]
enum ItemHead {
    NodeMeta { id: Uuid, revision: (u64, u64) },
}

/// A member left on purpose, or is to be treated as if it had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Left {
    pub(crate) id: Uuid,
    /// The member's start counter. The leave does not apply to later starts.
    pub(crate) counter: u64,
    /// Whether this comes from `force-leave`, which applies only where the member is already dead.
    pub(crate) forced: bool,
    /// Also remove it from the list.
    pub(crate) prune: bool,
}

/// `from` failed to reach `identity`. Each independent accuser shortens the suspicion (Lifeguard, section IV.B).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SuspectMessage {
    pub(crate) identity: Identity,
    pub(crate) incarnation: u16,
    pub(crate) from: Uuid,
}

/// One member in a push/pull.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub(crate) identity: Identity,
    pub incarnation: u16,
    pub(crate) state: WireState,
    pub(crate) left: bool,
    pub(crate) pruned: bool,
    /// How long the member has been down, in ms. Without it, agents would pass dead members back and forth forever.
    pub(crate) down_ms: u64,
    pub(crate) meta: Option<NodeMeta>,
}

/// One side of a push/pull.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushPull {
    pub(crate) datacenter: String,
    pub(crate) label: String,
    pub(crate) from: Identity,
    pub rows: Vec<Row>,
    /// The Lamport clock of events (`event_clock`), and the events in its window (`events`).
    pub(crate) event_clock: u64,
    pub(crate) events: Vec<UserEvent>,
    /// Whether the rows of all other members are added when the message is encoded.
    #[serde(skip)]
    pub(crate) adds_list: bool,
}

impl PushPull {
    pub(crate) fn sender(&self) -> Option<&NodeMeta> {
        self.rows.first()?.meta.as_ref().filter(|meta| meta.id == self.from.id)
    }

    pub(crate) fn live(&self) -> impl Iterator<Item = (SocketAddr, &NodeMeta)> {
        let live = self.rows.iter().filter(|row| row.state != WireState::Down);
        live.filter_map(|row| Some((row.identity.address, row.meta.as_ref()?)))
    }

    /// The live servers that have a log.
    pub(crate) fn servers(&self) -> impl Iterator<Item = (SocketAddr, &NodeMeta)> {
        self.live().filter(|(_, meta)| meta.has_log())
    }
}

/// Where the address of a request came from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinKind {
    /// The address is, or was, that of a member.
    #[default]
    Remembered,
    /// The address is from `retry_join`.
    Configured,
    /// The address was given to the command `join`.
    Explicit,
}

/// The sender's context, which is appended to every request as its first trailer.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RequestOrigin {
    pub(crate) kind: JoinKind,
    pub(crate) lineage: Option<Lineage>,
    /// Whether the sender knows a live server of its cluster.
    pub(crate) has_servers: bool,
}

/// Whether a joiner wants the member list now. Appended to a join request as its second trailer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinStep {
    /// Only offer a long list, without sending it: the joiner may get it elsewhere.
    Inquiry,
    #[default]
    List,
}

/// An offer to send the member list later, appended to a [`Response::Wait`] for an acceptable join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deferral {
    /// The sender (`member`), and the length of its list (`rows`).
    pub(crate) member: Uuid,
    pub(crate) rows: usize,
    /// How long until the sender expects to have time to send the list.
    pub(crate) delay: Duration,
}

/// A request to an agent's gossip port over TCP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// A join, sent before the first gossip packet.
    Join { name: NodeName, state: PushPull },
    /// The periodic push/pull, meant for this member only.
    PushPull { target: Uuid, state: PushPull },
    /// The fallback probe. It tells a suspect of the suspicion, which lets it refute in its response.
    Ping { target: Uuid, suspected: Option<(u64, u16)> },
    /// A push/pull with any agent of this name, at the address where a member of that name was.
    PushPullByName { name: NodeName, state: PushPull },
    /// A keyring operation. With `dry_run`, the receiver only checks that it could apply it.
    Keys { target: Uuid, by: Uuid, order: KeyringOperation, dry_run: bool },
    /// Requests the members, for the linked agent of another cluster that has this address.
    Link(SocketAddr),
}

impl Request {
    pub(crate) const fn state(&self) -> Option<&PushPull> {
        match self {
            Self::Join { state, .. } | Self::PushPull { state, .. } | Self::PushPullByName { state, .. } => Some(state),
            Self::Ping { .. } | Self::Keys { .. } | Self::Link(_) => None,
        }
    }
}

/// The response to a `Request`, on the same TCP connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    State(PushPull),
    Pong {
        from: Identity,
        incarnation: u16,
    },
    /// The holders of the joiner's id or name are being checked, or the member is busy with lists; retry shortly.
    Wait,
    Refused(JoinRefused),
    Keys(Result<Vec<Key>, KeyringError>),
}

/// A request or a response, with a random number that pairs them, so that an old response cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered<T> {
    pub(crate) number: u64,
    pub content: T,
}

/// Why a member refused a join or another request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinRefused {
    #[error("member of datacenter {theirs:?}, this agent is in {ours:?}: join a member of the same datacenter")]
    Datacenter { theirs: String, ours: String },
    #[error("member has gossip label {theirs:?}, this agent has {ours:?}: give both the same")]
    Label { theirs: String, ours: String },
    #[error("the member speaks gossip version {theirs}, this agent {ours}: upgrade the older of the two")]
    Version { theirs: u8, ours: u8 },
    #[error("gossip is encrypted there with another key than here: set the same `encrypt`")]
    Key,
    #[error("gossip is encrypted there and not here: set `encrypt`")]
    NeedsKey,
    #[error("gossip is not encrypted there: remove `encrypt` here or set it there")]
    NoKey,
    #[error("the member is leaving: join another")]
    Leaving,
    #[error("the member could not read the request: are both releases compatible?")]
    Unreadable,
    #[error("the member at that address is another one than was meant")]
    NotMe,
    #[error(
        "name {name:?} is held by the live agent at {holder}, and {joiner} asks for it: give one of them another \
         `node_name`, or stop the holder"
    )]
    Name { name: NodeName, holder: SocketAddr, joiner: SocketAddr },
    #[error(
        "node id {id} is in use by the live agent at {holder}, and {joiner} has it too: its data directory was copied; \
         empty one of them"
    )]
    Clone { id: Uuid, holder: SocketAddr, joiner: SocketAddr },
    #[error("the member knows as many members as it may")]
    Full,
    #[error("the member admits no agent from {0}: add its network to serf_lan_allowed_cidrs there")]
    Network(IpAddr),
    /// The member is in another cluster. `servers`: that cluster's live servers, if the joiner could move there.
    #[error("the member belongs to another cluster, {theirs}{}: correct retry_join, or move a client agent there with `lictor join`", no_servers_hint(.servers))]
    Cluster { theirs: Lineage, servers: Vec<SocketAddr> },
    #[error("the member has no cluster yet: try again when it has one")]
    NoCluster,
}

const fn no_servers_hint(servers: &[SocketAddr]) -> &'static str {
    if servers.is_empty() { ", which has no live server, or has a member with this agent's name" } else { "" }
}

pub fn write(record: &impl Serialize) -> Vec<u8> {
    write_after(Vec::new(), record)
}

pub(crate) fn write_after(bytes: Vec<u8>, record: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(record, bytes)
        .expect("growing a vector does not fail, and every type here has a known length")
}

pub fn read<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}

/// Decodes a request or a response, and those of its two trailers that it has.
pub(crate) fn read_with_trailers<T: DeserializeOwned, U: DeserializeOwned, V: DeserializeOwned>(
    bytes: &[u8],
) -> Option<(Numbered<T>, Option<U>, Option<V>)> {
    let (message, rest) = postcard::take_from_bytes(bytes).ok()?;
    Some(match postcard::take_from_bytes(rest) {
        Ok((first, rest)) => (message, Some(first), read(rest)),
        Err(_) => (message, None, None),
    })
}

/// Appends an item that [`write`] wrote; false when it does not fit below `size_max`.
pub(crate) fn append(payload: &mut Vec<u8>, item: &[u8], size_max: usize) -> bool {
    let Ok(length) = u16::try_from(item.len()) else { return false };
    if payload.len() + 2 + item.len() > size_max {
        return false;
    }
    payload.extend_from_slice(&length.to_be_bytes());
    payload.extend_from_slice(item);
    true
}

/// Splits a payload into foca's part and the items that this release can decode.
///
/// Metadata for which `is_known` holds, given its ID and revision, is skipped: it arrives many times, and its tags are
/// costly to decode.
pub(crate) fn split(payload: &[u8], is_known: impl Fn(Uuid, (u64, u64)) -> bool) -> Option<(&[u8], Vec<Item>)> {
    let (swim, mut rest) = split_length_prefixed(payload)?;
    let mut items = Vec::new();
    while !rest.is_empty() {
        let (item, after) = split_length_prefixed(rest)?;
        if !read(item).is_some_and(|ItemHead::NodeMeta { id, revision }| is_known(id, revision)) {
            items.extend(read::<Item>(item));
        }
        rest = after;
    }
    Some((swim, items))
}

fn split_length_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
}
