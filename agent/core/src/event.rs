//! Everything the agent reacts to: one closed enum.

use crate::act::AgentAction;
use crate::effect::{PushResult, ServerClaim, Ticket};
use crate::owned::Settings;
use crate::report::{Digest, ReplicaReport};
use bytes::Bytes;
use lictor_catalog::{Command, Store};
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_consensus::{EngineId, Envelope, News};
use lictor_gossip::{DialError, FinishedJob};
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
    /// A server's `bootstrap_expect` and `autopilot` after a reload.
    VoterSettings {
        expect: u32,
        autopilot: Box<lictor_catalog::Autopilot>,
    },
    /// Everything up to this batch is on the disk.
    Stored {
        batch: u64,
    },
    /// The disk is full; the host keeps the batch and retries the write.
    StoreFull {
        batch: u64,
    },
    /// The result of an `Effect::Probe`.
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
    /// A consistent read needs the commit index, confirmed by a quorum.
    ReadIndex {
        ticket: Ticket,
    },
    /// A request for an action of this agent, such as a registration.
    Act {
        ticket: Ticket,
        act: AgentAction,
    },
    /// Join through these addresses, which a client or a task has requested. Their names are resolved already.
    Join {
        addresses: Vec<SocketAddr>,
        ticket: Ticket,
    },
    /// The configuration was read again.
    Configure {
        ticket: Ticket,
        /// The node, and the services and checks of the configuration files.
        owned: Box<Settings>,
        /// The whole configuration, as `DebugConfig` shows it.
        shown: Arc<str>,
    },
    /// The result of an `Effect::Fetch`; no rows if no server responded.
    Fetched {
        ticket: SyncTicket,
        rows: Option<FetchResult>,
    },
    /// The result of an `Effect::Push`.
    Pushed {
        ticket: SyncTicket,
        result: PushResult,
    },
    /// A fetch or a push of anti-entropy has failed at its first attempt, and is being retried. Responses to local
    /// changes stop waiting for the catalog.
    Held,
    /// A gossip event of the WAN pool.
    Wan(WanEvent),
    /// As [`Self::Join`], through the addresses of `retry_join`.
    JoinConfigured {
        addresses: Vec<SocketAddr>,
        ticket: Ticket,
    },
    /// Another server's report on its replica.
    Report(Box<ReplicaReport>),
    /// The result of an `Effect::Digest`.
    Digest(Digest),
    /// The result of an `Effect::ListJob`.
    ListJobFinished(Box<FinishedJob>),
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
