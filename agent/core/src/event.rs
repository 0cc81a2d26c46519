//! Everything the agent reacts to: one closed enum.

use crate::act::AgentAction;
use crate::effect::{PushResult, ServerClaim, Ticket};
use crate::owned::Settings;
use crate::report::{Digest, ReplicaReport};
use bytes::Bytes;
use lictor_catalog::{Command, Store};
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_consensus::{EngineId, Envelope, News};
use lictor_gossip::DialError;
use lictor_local::checks::{Outcome, Run};
use lictor_local::{FetchResult, SyncTicket, Ticket as PersistTicket};
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

/// An event. The time at which it happens is an argument of `Agent::step`.
#[derive(Debug)]
pub enum Event {
    /// The time of day was set: the Unix time of `Instant(0)` in ms.
    Dated {
        unix_ms_at_zero: u64,
    },
    /// A gossip packet.
    Packet {
        from: SocketAddr,
        bytes: Bytes,
    },
    /// A request on the gossip port over TCP; answered with its ticket.
    GossipAsked {
        ticket: Ticket,
        body: Bytes,
    },
    /// The result of an `Effect::Dial`.
    GossipAnswered {
        dial: u64,
        answer: Result<Bytes, DialError>,
    },
    /// A message of the consensus engine, with the state that travels with it, if it needs one.
    Envelope {
        from: EngineId,
        cluster: Option<Uuid>,
        envelope: Envelope,
        state: Option<Box<Store>>,
    },
    /// A change of the connection to a peer.
    Peer {
        peer: EngineId,
        news: News,
    },
    Bootstrap {
        message: BootstrapMessage,
    },
    /// The claim of an `Effect::ConfirmServer` holds.
    ServerConfirmed(ServerClaim),
    /// The server port's `verify_incoming` after a reload.
    VerifyIncoming(bool),
    /// Everything up to this batch is on the disk.
    Stored {
        batch: u64,
    },
    /// The disk is full; the batch is kept and written again.
    StoreFull {
        batch: u64,
    },
    Probed {
        run: Run,
        outcome: Outcome,
    },
    /// A local change is on the disk, or could not be written.
    Persisted {
        ticket: PersistTicket,
        /// Which file could not be written, and why.
        failed: Option<String>,
    },
    /// A write, on the server that considers itself the leader.
    Write {
        ticket: Ticket,
        command: Command,
    },
    /// A read that must be as fresh as a quorum knows.
    ReadIndex {
        ticket: Ticket,
    },
    Act {
        ticket: Ticket,
        act: AgentAction,
    },
    /// Names in `retry_join` were resolved.
    Join {
        addresses: Vec<SocketAddr>,
        ticket: Ticket,
    },
    /// The configuration was read again.
    Configure {
        ticket: Ticket,
        owned: Box<Settings>,
        /// For `DebugConfig`.
        shown: Arc<str>,
    },
    /// The rows of this node in the catalog, for anti-entropy.
    Fetched {
        ticket: SyncTicket,
        rows: Option<FetchResult>,
    },
    Pushed {
        ticket: SyncTicket,
        result: PushResult,
    },
    /// Anti-entropy could not reach any server; it keeps trying.
    Held,
    /// For the WAN pool.
    Wan(WanEvent),
    /// As [`Self::Join`], through the addresses of `retry_join`.
    JoinConfigured {
        addresses: Vec<SocketAddr>,
        ticket: Ticket,
    },
    /// From another server.
    Report(Box<ReplicaReport>),
    /// The result of an `Effect::Digest`.
    Digest(Digest),
}

/// The events of gossip, for the WAN pool.
#[derive(Debug)]
pub enum WanEvent {
    Packet { from: SocketAddr, bytes: Bytes },
    Request { ticket: Ticket, body: Bytes },
    Response { dial: u64, answer: Result<Bytes, DialError> },
    Join { addresses: Vec<SocketAddr>, ticket: Ticket },
}

/// The queues in which events wait, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Raft and bootstrap messages between servers.
    Consensus = 0,
    Gossip = 1,
    Disk = 2,
    Probes = 3,
    Calls = 4,
}

/// Number of lanes.
pub const LANES: usize = 5;
