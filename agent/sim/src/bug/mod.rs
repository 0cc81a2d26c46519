//! Known bugs that can be injected into every node of a world, to prove that the invariants detect them.
//!
//! Each is a mistake that a real system shipped, or that one of lictor's rules prevents. They are decorators around the
//! log store ([`storage`]), the consensus engine ([`engine`]) and gossip's bytes ([`refutation`]), and in this file
//! around calls, hub, clocks and engine ids. The program itself contains none of them, and no switch for them.

mod engine;
mod refutation;
mod storage;

pub(super) use engine::engine;
pub(super) use storage::storage;

use bytes::Bytes;
use lictor_api::call::AgentAction;
use lictor_api::rpc::transport::{RpcError, RpcResponse};
use lictor_catalog::model::NodeName;
use lictor_catalog::{Command, Deregister, Outcome, Refusal};
use lictor_core::effect::PushResult;
use lictor_core::view::LocalView;
use lictor_dispatch::notify::state::DeliveryError;
use uuid::Uuid;

/// A bug to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bug {
    /// The log store keeps the term but forgets the vote, so a restarted server votes a second time. Raft's paper
    /// (§5.2, figure 2) requires both on stable storage before the response. With Paxos it forgets the promise (*Paxos
    /// Made Simple*, §2.5).
    VoteNotPersisted,
    /// Batches are reported as stored before they are synced. LazyFS showed such losses in seven systems; etcd
    /// #14370 is a lost acknowledged write.
    AckBeforeSync,
    /// An earlier response about the read index is reused without asking the quorum: etcd #20418, a stale linearizable
    /// read after a pause.
    StaleReadIndex,
    /// Some state changes never reach the hub, which wakes blocking reads, so such a read misses a change.
    LostWakeup,
    /// Other members never see a higher incarnation of a member, so every suspected member is declared dead although it
    /// is alive (SWIM, §4.2).
    RefutationIgnored,
    /// The bootstrap promise is not stored: after a crash at the right moment one set of servers forms two clusters.
    PromiseNotPersisted,
    /// A server with an emptied directory comes back under the engine id of its lost log and votes again, as in systems
    /// where the node's id is Raft's id.
    ReusedEngineId,
    /// A failed anti-entropy write is treated as applied, so the catalog lacks it until the next full sync.
    ForgetfulSync,
    /// After a restart the engine catches up on the ticks it missed, so the server votes during a lease that it helped
    /// to grant.
    VoteInsideLease,
    /// The lease continues after a leadership transfer has begun: the new leader writes while the old one still answers
    /// reads (Raft's dissertation, §6.4.1).
    LeaseInTransfer,
    /// A server that has lost its leader stands for election before the snapshot it received is on disk: raft 0.7.0
    /// stops the process. Paxos has no such trap.
    ElectionWhileInstalling,
    /// A compaction stores the state of the previous one, so the snapshot is older than its index.
    SnapshotOfEarlier,
    /// Clocks run three times too fast, and log time with them: sessions end before their TTL, and locks pass on while
    /// their holders still rely on them (Burrows 2006, §2.8: a master's clock may run only so much faster than a
    /// client's).
    RunawayClock,
    /// A lost response to a forwarded call is mistaken for a refused connection, and the write is repeated.
    LostTakenForUnsent,
    /// A server that has discarded the end of its log votes as if it had never acknowledged it.
    LossIgnored,
    /// Servers never compare their replicas, so those that differ all go on serving.
    ReplicasNotCompared,
    /// A removal is sent at once, so it can overtake the registration of the instance that replaces it.
    UnorderedRemoval,
    /// An anti-entropy write without a result counts as not applied, so nothing undoes it when it is applied late.
    UnknownTakenForRefused,
    /// An agent reports its problems only through the catalog, so those that keep it from writing go unreported.
    ConditionsNotAnnounced,
    /// The restore of a cluster's own backup also rewinds its tokens and sessions, as Consul's does.
    RewindingRestore,
    /// A restore replaces a state that is newer than the one it has saved for an undo, so some writes are lost.
    RestoreOutrunsSave,
    /// Any response of a chat counts as a delivery, so a message that it has refused is never repeated.
    FailureTakenForDelivery,
}

impl Bug {
    const ALL: [Self; 22] = [
        Self::VoteNotPersisted,
        Self::AckBeforeSync,
        Self::StaleReadIndex,
        Self::LostWakeup,
        Self::RefutationIgnored,
        Self::PromiseNotPersisted,
        Self::ReusedEngineId,
        Self::ForgetfulSync,
        Self::VoteInsideLease,
        Self::LeaseInTransfer,
        Self::ElectionWhileInstalling,
        Self::SnapshotOfEarlier,
        Self::RunawayClock,
        Self::LostTakenForUnsent,
        Self::LossIgnored,
        Self::ReplicasNotCompared,
        Self::UnorderedRemoval,
        Self::UnknownTakenForRefused,
        Self::ConditionsNotAnnounced,
        Self::RewindingRestore,
        Self::RestoreOutrunsSave,
        Self::FailureTakenForDelivery,
    ];

    pub fn all() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter()
    }

    /// The name used in the command that replays a run.
    pub const fn name(self) -> &'static str {
        match self {
            Self::VoteNotPersisted => "vote-not-persisted",
            Self::AckBeforeSync => "ack-before-sync",
            Self::StaleReadIndex => "stale-read-index",
            Self::LostWakeup => "lost-wakeup",
            Self::RefutationIgnored => "refutation-ignored",
            Self::PromiseNotPersisted => "promise-not-persisted",
            Self::ReusedEngineId => "reused-engine-id",
            Self::ForgetfulSync => "forgetful-sync",
            Self::VoteInsideLease => "vote-inside-lease",
            Self::LeaseInTransfer => "lease-in-transfer",
            Self::ElectionWhileInstalling => "election-while-installing",
            Self::SnapshotOfEarlier => "snapshot-of-earlier",
            Self::RunawayClock => "runaway-clock",
            Self::LostTakenForUnsent => "lost-taken-for-unsent",
            Self::LossIgnored => "loss-ignored",
            Self::ReplicasNotCompared => "replicas-not-compared",
            Self::UnorderedRemoval => "unordered-removal",
            Self::UnknownTakenForRefused => "unknown-taken-for-refused",
            Self::ConditionsNotAnnounced => "conditions-not-announced",
            Self::RewindingRestore => "rewinding-restore",
            Self::RestoreOutrunsSave => "restore-outruns-save",
            Self::FailureTakenForDelivery => "failure-taken-for-delivery",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|bug| bug.name() == name)
    }
}

/// The engine ID of a new log store: `fresh`, unless the bug reuses the node's ID.
pub(super) fn fresh_engine(bug: Option<Bug>, node: Uuid, fresh: u64) -> u64 {
    match bug {
        Some(Bug::ReusedEngineId) => node.as_u64_pair().0,
        _ => fresh,
    }
}

/// The clock error of a node, in parts per billion.
pub(super) const fn drift(bug: Option<Bug>, drift: i64) -> i64 {
    match bug {
        Some(Bug::RunawayClock) => 2_000_000_000,
        _ => drift,
    }
}

/// The packet as it arrives; `None` when it is lost.
pub(super) fn packet(bug: Option<Bug>, bytes: Bytes) -> Option<Bytes> {
    match bug {
        Some(Bug::RefutationIgnored) => refutation::packet(bytes),
        _ => Some(bytes),
    }
}

/// A request or a response of gossip over TCP, as it arrives.
pub(super) fn body(bug: Option<Bug>, bytes: Bytes) -> Bytes {
    match bug {
        Some(Bug::RefutationIgnored) => refutation::body(&bytes).unwrap_or(bytes),
        _ => bytes,
    }
}

/// Whether a published state reaches the hub of blocking reads; `count` is the number of publications so far.
pub(super) const fn reaches_hub(bug: Option<Bug>, count: u64) -> bool {
    !matches!(bug, Some(Bug::LostWakeup)) || !count.is_multiple_of(3)
}

/// The result of a push, as reported to anti-entropy.
pub(super) fn pushed(bug: Option<Bug>, result: PushResult) -> PushResult {
    match (bug, result) {
        (Some(Bug::ForgetfulSync), PushResult::Failed) => PushResult::Applied(Outcome::Done),
        (Some(Bug::UnknownTakenForRefused), PushResult::Failed) => {
            PushResult::Applied(Outcome::Refused(Refusal::MissingNode { node: NodeName::default() }))
        }
        (_, result) => result,
    }
}

/// The deregistrations that `UnorderedRemoval` sends at once, bypassing anti-entropy. Empty without that bug.
pub(super) fn removals(bug: Option<Bug>, old: &LocalView, new: &LocalView) -> Vec<Command> {
    if bug != Some(Bug::UnorderedRemoval) {
        return Vec::new();
    }
    let removed = old.services.keys().filter(|id| !new.services.contains_key(*id));
    removed.map(|id| Command::Deregister(Deregister::Service(new.node.name.clone(), id.clone()))).collect()
}

/// A task's action, as it reaches the agent.
pub(super) fn action(bug: Option<Bug>, action: AgentAction) -> AgentAction {
    match (bug, action) {
        (Some(Bug::ConditionsNotAnnounced), AgentAction::AnnounceConditions(_)) => {
            AgentAction::AnnounceConditions(String::new())
        }
        (_, action) => action,
    }
}

/// The result of a call, as reported to the agent that forwarded it.
pub(super) fn answered(bug: Option<Bug>, answer: Result<RpcResponse, RpcError>) -> Result<RpcResponse, RpcError> {
    match (bug, answer) {
        (Some(Bug::LostTakenForUnsent), Err(RpcError::Lost)) => Err(RpcError::NotSent),
        (_, answer) => answer,
    }
}

/// The result of a notification, as reported to the server that sent it.
pub(super) fn delivered(bug: Option<Bug>, result: Result<(), DeliveryError>) -> Result<(), DeliveryError> {
    if bug == Some(Bug::FailureTakenForDelivery) { Ok(()) } else { result }
}
