//! Everything the agent does to the outside world: one closed enum, carried out in order by the runtime or the
//! simulator.

use crate::contacts::Suspects;
use crate::order::{ClusterRecoveryError, OperationError, RecoveryPlan, Reloaded};
use crate::report::ReplicaReport;
use crate::unserved::Unserved;
use crate::upgrade::UpgradeStatus;
use crate::view::{LocalView, View, WanView};
use bytes::Bytes;
use lictor_catalog::model::{Condition, NodeName};
use lictor_catalog::{Command, Index, Outcome, Store, Touched};
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_consensus::store::State;
use lictor_consensus::{EngineId, Envelope, Write};
use lictor_gossip::{ClusterHistory, FireError, Key, Lineage, ListJob, UserEvent};
use lictor_local::checks::{Probe, Run};
use lictor_local::{Credential, Refused, SyncTicket, Ticket as PersistTicket, Write as Record};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Identifies a request; its answer carries the same ticket.
pub type Ticket = u64;

/// The catalog as it was just before a restore. It includes the writes since the backup that preceded the restore.
#[derive(Debug)]
pub struct ReplacedState {
    /// The ID of the restore.
    pub restore: u64,
    /// When the restore was committed, in ms since 1970. Taken from the log, so it is equal on all servers.
    pub unix_ms: u64,
    pub store: Store,
}

impl ReplacedState {
    /// Wraps `former` if the entry that led from it to `present` has committed a restore; otherwise `None`.
    pub(crate) fn of(former: Store, present: &Store) -> Option<Box<Self>> {
        let restore = present.last_restore().filter(|id| former.last_restore() != Some(*id))?;
        Some(Box::new(Self { restore, unix_ms: present.clock().saturating_add(present.time_ms()), store: former }))
    }
}

/// One batch for the log store. [`Event::Stored`](crate::event::Event::Stored) reports that it is written.
#[derive(Debug)]
pub struct Job {
    pub batch: u64,
    pub writes: Vec<Write>,
    /// Whether the batch must be synced before it is reported as written.
    pub sync: bool,
    /// The state that belongs to the `Install` or `Compact` among the writes.
    pub state: Option<Store>,
}

impl Job {
    /// The state in the form in which it is stored, with the index of its snapshot.
    pub fn state(&self) -> Option<(u64, State)> {
        let index = self.writes.iter().find_map(|write| match write {
            Write::Install(snapshot) | Write::Compact(snapshot) => Some(snapshot.index.0),
            _ => None,
        })?;
        let store = self.state.clone();
        Some((index, State::new(move || store.clone().into_iter().flat_map(|store| store.chunks().map(Bytes::from)))))
    }
}

/// The identity that a member claims in its gossip tags as a server, to be confirmed over the server port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerClaim {
    pub node: Uuid,
    pub address: SocketAddr,
    pub engine: EngineId,
    pub cluster: Option<Uuid>,
    /// This server's own cluster, if `cluster` is a later generation of it.
    pub supersedes: Option<Uuid>,
}

/// An output of the state machine, which does no I/O itself. The host must carry effects out in order.
#[derive(Debug)]
pub enum Effect {
    Packet {
        to: SocketAddr,
        bytes: Bytes,
    },
    /// Send `body` to a member's gossip port over TCP; its answer returns as an event.
    Dial {
        to: SocketAddr,
        dial: u64,
        body: Bytes,
    },
    GossipAnswer {
        ticket: Ticket,
        body: Bytes,
    },
    /// A Raft message to a peer's RPC port, with the state that must travel with it.
    Envelope {
        to: EngineId,
        address: Option<SocketAddr>,
        envelope: Envelope,
        state: Option<Store>,
    },
    Bootstrap {
        address: SocketAddr,
        message: BootstrapMessage,
    },
    /// Check the claim over the server port with verified TLS. If it holds, it returns as an event.
    ConfirmServer(ServerClaim),
    /// This server now belongs to this cluster; its messages and connection handshakes must carry the id.
    Cluster(Uuid),
    /// This agent is in this cluster from now on, as a server or as a client agent.
    Lineage(Lineage),
    /// Persist a client agent's history of servers and clusters. It is emitted before a change of cluster.
    KeepHistory(ClusterHistory),
    /// Persist the feature level at which an upgrade is held, before any later effect.
    KeepHold(Option<u32>),
    /// Prevent further starts from this data directory: it is a copy of that of the live server at this address.
    MarkDuplicate(SocketAddr),
    /// Write a batch to the log store.
    Store(Job),
    /// A state that is no longer needed. Dropping it takes long, so that is done on another thread.
    Retire(Store),
    /// Save the state that a restore has replaced, before the log is compacted. Until then, a restart repeats this.
    SaveReplaced(Box<ReplacedState>),
    /// Run a check once; its outcome returns as an event.
    Probe {
        run: Run,
        probe: Probe,
    },
    /// Cancel a run: its check was removed or replaced.
    StopProbe {
        run: Run,
    },
    /// Persist these gossip keys.
    KeepKeys(Vec<Key>),
    /// Persist these records of local state, in order; durably if a ticket waits for them.
    Persist {
        ticket: Option<PersistTicket>,
        writes: Vec<Record>,
    },
    /// Show readers a newer catalog, and wake the blocking queries for what is `touched`.
    Publish {
        view: Arc<View>,
        touched: Touched,
    },
    /// Show readers the agent's newer services, checks and members.
    PublishLocal(Arc<LocalView>),
    /// Respond to the request with this ticket.
    Answer {
        ticket: Ticket,
        answer: Answer,
    },
    /// Anti-entropy needs the rows of this node from the catalog.
    Fetch {
        ticket: SyncTicket,
        /// The fingerprint of the rows that were read last, so that unchanged rows need not be sent.
        known: Option<u64>,
    },
    /// For the metrics: how long a change of this agent's services took to reach the catalog.
    Told {
        after: Duration,
    },
    /// Anti-entropy writes to the catalog.
    Push {
        ticket: SyncTicket,
        command: Command,
        credential: Credential,
    },
    /// The problems that gossip, anti-entropy and the server's role have now.
    Conditions(Vec<Condition>),
    /// The agent must stop, for this reason.
    Exit(ExitReason),
    /// An effect of the WAN pool.
    Wan(WanEffect),
    /// Send a report on this replica to a peer's server port, if its release supports reports. It may be lost.
    Report {
        address: SocketAddr,
        report: Box<ReplicaReport>,
    },
    /// Compute the digest of this state on another thread; it returns as an event.
    Digest(Store),
    /// Encode or decode a member list on another thread, and report the result as `Event::ListJobFinished`.
    ListJob(Box<ListJob>),
    /// The set of live servers has changed; the local view that was published last has the new one.
    ServersChanged,
    /// Show readers which of the agent's services the servers have denied.
    PublishDenied(lictor_local::DeniedServices),
    /// Show readers the instances that were taken out of service here, but that the catalog may still serve.
    PublishWithdrawn(lictor_local::WithdrawnServices),
}

/// The effects of gossip, for the WAN pool and its port.
#[derive(Debug)]
pub enum WanEffect {
    Packet { to: SocketAddr, bytes: Bytes },
    Dial { to: SocketAddr, dial: u64, body: Bytes },
    Response { ticket: Ticket, body: Bytes },
    Publish(Arc<WanView>),
}

/// Why an agent stops by itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExitReason {
    #[error("left the cluster")]
    Left,
    #[error("{0}")]
    Fatal(String),
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A write was applied, with this outcome.
    Applied(Outcome),
    /// A write was proposed, but its outcome is unknown.
    Unknown,
    /// The request surely had no effect.
    Unserved(Unserved),
    /// The read may be answered by any view that has applied this index.
    ReadAt(Index),
    /// A change of this agent's services or checks was made, or refused.
    Local(Result<(), Refused>),
    /// How many members were reached, or why none.
    Joined(Result<usize, String>),
    /// The configuration was read again. `report`: the client wants the details.
    Reloaded {
        reloaded: Reloaded,
        report: bool,
    },
    /// A user event was fired, or why not.
    Fired(Result<Arc<UserEvent>, FireError>),
    /// Done; used for actions that cannot fail.
    Done,
    UnknownMember(String),
    /// Each live member's response to a keyring operation.
    Keys {
        listed: bool,
        holders: Vec<KeyringReport>,
    },
    /// Another server leads now.
    Transferred,
    CannotOperate(OperationError),
    /// What a recovery would do or did, or why there is none.
    Recovery(Result<RecoveryPlan, ClusterRecoveryError>),
    /// A write was proposed, but this server cannot store it. Its outcome is unknown.
    DiskFailed,
    Upgrade(Box<UpgradeStatus>),
    /// The agents that failed in gossip during a mass failure, by node ID. The leader needs their last contacts.
    Doubted(Vec<Uuid>),
    /// Whether this server gets enough CPU time, and is otherwise fit to lead.
    Prompt(bool),
    Credentials(Vec<Credential>),
    OwnKeys(Vec<Key>),
    RegistrationTokens(Vec<lictor_local::RegistrationToken>),
    /// The host and port to which a check connects; `None` if there is no such check, or it connects to nothing.
    CheckEndpoint(Option<(String, u16)>),
    /// The response to `AgentAction::ReportSilence`: the agents without gossip that the leader suspects.
    Suspects(Suspects),
}

impl Answer {
    /// The result of a write.
    pub fn into_outcome(self) -> Result<Outcome, WriteError> {
        match self {
            Self::Applied(outcome) => Ok(outcome),
            Self::Unserved(reason) => Err(WriteError::Unserved(reason)),
            Self::DiskFailed => Err(WriteError::DiskFailed),
            _ => Err(WriteError::Unknown),
        }
    }

    /// The result of a request for the commit index.
    pub fn into_read_index(self) -> Result<Index, Unserved> {
        match self {
            Self::ReadAt(index) => Ok(index),
            Self::Unserved(reason) => Err(reason),
            _ => Err(Unserved::NoLeader),
        }
    }
}

/// Why a write is not known to be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteError {
    /// The write surely had no effect.
    Unserved(Unserved),
    /// The write was proposed, but its outcome is unknown.
    Unknown,
    /// As `Unknown`, because this server cannot store it.
    DiskFailed,
}

/// A member's response to a keyring operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyringReport {
    pub name: NodeName,
    pub is_server: bool,
    /// The member's gossip keys, the primary key first.
    pub keys: Result<Vec<Key>, String>,
}

/// The result of a write of anti-entropy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushResult {
    Applied(Outcome),
    /// Anti-entropy tries it again later.
    Failed,
}
