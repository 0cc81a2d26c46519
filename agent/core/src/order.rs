//! The results and errors of an operator's requests: changes of the servers, reloads and recovery.

use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;
use uuid::Uuid;

/// How long an operation may take; then the answer is [`OperationError::Late`].
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of operations in progress.
pub(crate) const ORDERS_MAX: usize = 64;

/// Why an operation is refused. Nothing has changed, except where the text says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    #[error("server {0} is not another voter of this cluster: see `operator raft list-peers`")]
    NotAVoter(Uuid),
    #[error("no other voter is alive to take leadership: start one first")]
    NoHeir,
    #[error("id \"{0}\" was not found in the Raft configuration")]
    NotFound(Uuid),
    #[error(
        "without server {server} only {alive} of {voters} voters would be alive, which is no majority: start the others first, or, \
         if they are lost for good, recover with `operator raft recover` on the server that is left"
    )]
    Quorum { server: Uuid, alive: usize, voters: usize },
    #[error(
        "not done within {} s, but it may still happen: look at `operator raft list-peers` before trying again",
        TIMEOUT.as_secs()
    )]
    Late,
    #[error("{ORDERS_MAX} such orders are under way already; try again later")]
    TooMany,
    #[error("server {server} is not known to support feature level {level}: upgrade and start it, or remove it")]
    NotUpgraded { server: String, level: u32 },
    #[error("this server holds the upgrade, but not all others have confirmed that: run the command again")]
    HoldUnconfirmed,
    #[error(
        "this server keeps running, because the others would lose their quorum: only {alive} of {voters} voters would be \
         alive. First start the failed servers, or remove them with `lictor force-leave`"
    )]
    NeededForQuorum { alive: usize, voters: usize },
    #[error(
        "this server keeps running, because the leader has not removed it from the voters. That needs other voters, of \
         which a majority responds and can write: see `lictor operator raft list-peers` and `lictor troubles`"
    )]
    StillVoter,
    #[error(
        "without server {server} only {responsive} of {voters} voters would respond and have room on their disks, which is no \
         majority: see `lictor troubles`, and repair the others first"
    )]
    UnresponsiveVoters { server: Uuid, responsive: usize, voters: usize },
}

/// The result of a configuration reload.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Reloaded {
    /// Changed settings that are in effect now.
    pub applied: Vec<String>,
    /// Changed settings that take effect when the agent is started again.
    pub needs_restart: Vec<String>,
    /// The errors, each with its file. An invalid file's previous contents stay in effect; the rest was applied.
    pub refused: Vec<String>,
}

/// What a recovery would do, for the operator to read.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "Prospect")]
pub struct RecoveryPlan {
    /// The voters that the recovery removes.
    pub given_up: Vec<String>,
    /// Live voters whose `raft` directory must be emptied before they rejoin.
    pub to_empty: Vec<String>,
    /// The last index of this server's log. Entries up to this index are preserved.
    pub index: u64,
    /// The cluster runs Paxos, and would go on with Raft.
    pub leaves_paxos: bool,
    /// Fingerprint of this situation, which the confirmation has to repeat.
    pub confirm: String,
}

/// Why a recovery is refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterRecoveryError {
    #[error("this server takes part in no cluster: there is nothing to recover")]
    NoCluster,
    #[error(
        "this is a client agent, which has no log to recover: ask a server that survived, with \
         -http-addr=<its address>:<its HTTP port>"
    )]
    NoServer,
    #[error("the cluster has a leader: there is nothing to recover")]
    HasLeader,
    #[error("this server is no voter: recover on one of {0}")]
    NotAVoter(String),
    #[error("{alive} of {voters} voters are alive, which is a majority: they will elect a leader by themselves")]
    Majority { alive: usize, voters: usize },
    #[error("server {0} is alive and has not told yet how far its log reaches: try again in some seconds")]
    Silent(String),
    #[error("server {fresher} knows more than this one: recover there, or writes that were acknowledged are lost")]
    Staler { fresher: String },
    #[error("server {0} knows as much as this one and comes first by its id: recover there")]
    NotFirst(String),
    #[error("the log is being written just now: try again")]
    Busy,
    #[error("the situation is no longer the one that was shown: look at it again")]
    Changed,
}
