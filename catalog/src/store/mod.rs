//! The tables, and the one way to change them.
//!
//! Every table is a persistent ordered map, so a clone shares everything and costs O(1). Keys are folded names; rows are
//! shared with readers. [`Store::apply`] is the only write. `tables.rs` lists the tables and explains how to add one.

mod acl;
mod acme;
mod admission;
mod announcements;
mod apply;
mod bridge;
mod cached;
mod changes;
mod checks;
mod conditions;
mod configured_tokens;
mod coordinates;
mod credentials;
mod decoded;
mod delays;
mod delta;
mod dependencies;
mod drain;
mod enrolment;
mod health;
mod history;
mod import;
mod journal;
mod key;
mod kv;
mod locks;
mod losses;
mod merge;
mod mesh;
mod nodes;
mod part;
mod patch;
mod prepared;
mod proxied;
mod range;
mod register;
mod removal;
mod replication;
mod restore;
mod restore_edits;
mod restore_locks;
mod retention;
mod rows;
mod secondary;
mod services;
mod sessions;
mod shared_definitions;
mod shared_node;
mod snapshot;
mod staging;
mod table;
mod tables;
mod txn;

pub use acl::{Acl, AclRefusal, written};
pub use changes::ChangeCount;
pub use delta::{Delta, PartHistory};
pub(crate) use delta::{mix, mix_encoded};
pub use import::{Import, ImportRow};
pub(crate) use losses::{Misses, Outage};
pub use losses::{OutageCache, OutageWatch};
pub use part::Scope;
pub use patch::Edit;
pub(crate) use proxied::ProxiedInstance;
pub use range::{NodeRange, NodeVersions};
pub use restore::{Census, Damaged, Restore};
pub use restore_edits::{Folder, RestoreEdits};
pub(crate) use retention::PoolKey;
pub use shared_node::SharedNodeVersion;
pub(crate) use staging::level_of;
pub(crate) use txn::each;

use crate::command::{AclRow, FOUNDING_LEVEL, SessionCommand};
use crate::model::{
    Authority, Autopilot, Check, CheckId, Index, KvRow, Node, NodeCoordinate, NodeName, PreparedQuery, Sequencer,
    Service, ServiceName, Session, folded,
};
use crate::txn::{TxnResult, TxnTarget};
use checks::Checks;
use conditions::Conditions;
use coordinates::Coordinates;
use delays::Delays;
use dependencies::Dependencies;
use history::History;
use journal::Journal;
use kv::Kv;
use mesh::Mesh;
use nodes::Nodes;
use prepared::Prepared;
use replication::Secondary;
use services::Services;
use sessions::Sessions;
use staging::Staging;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// The replicated catalog at one index. A clone is a snapshot and costs O(1).
#[derive(Clone, Default, PartialEq)]
pub struct Store {
    index: Index,
    time_ms: u64,
    feature_level: u32,
    /// How far the indexes of rows are ahead of the log's: a restored snapshot may come from a log that had got further.
    lift: u64,
    /// The restore that was committed last, by its id.
    restored: Option<u64>,
    /// Above every index from before the last restore, and below those of later changes.
    restore_index: Index,
    /// The clusters whose backups were restored here, the latest first.
    predecessors: Vec<Uuid>,
    staging: Option<Arc<Staging>>,
    patch: patch::Patch,
    /// The first [`Self::clock`] that was replaced at [`FOUNDING_LEVEL`] or later; else 0.
    first_clock_ms: u64,
    /// What a partial store holds; `None` for the whole catalog.
    scope: Option<Scope>,
    pub(crate) nodes: Nodes,
    pub(crate) services: Services,
    pub(crate) checks: Checks,
    pub(crate) history: History,
    pub(crate) journal: Journal,
    pub(crate) dependencies: Dependencies,
    pub(crate) conditions: Conditions,
    pub(crate) coordinates: Coordinates,
    pub(crate) kv: Kv,
    pub(crate) sessions: Sessions,
    pub(crate) prepared: Prepared,
    pub(crate) mesh: Mesh,
    pub(crate) retention: retention::Retention,
    pub(crate) acme: acme::Acme,
    announcements: announcements::BlockAnnouncements,
    authority: Option<Arc<Authority>>,
    delays: Delays,
    autopilot: Autopilot,
    acl: Acl,
    configured_tokens: configured_tokens::ConfiguredTokens,
    shared_definitions: shared_definitions::SharedDefinitions,
    secondary: Secondary,
    bridge: Option<Arc<crate::bridge::Bridge>>,
}

impl Store {
    /// The index of the last command applied, refused ones included.
    #[must_use]
    pub const fn index(&self) -> Index {
        self.index
    }

    /// Log time in ms. It never falls.
    #[must_use]
    pub const fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// The level of commands that every server reads. It never falls.
    #[must_use]
    pub const fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// The id of the last restore. Rows keep their indexes in a restore, so only this shows that one took place.
    #[must_use]
    pub const fn last_restore(&self) -> Option<u64> {
        self.restored
    }

    /// The index of the last restore, or 0. A client with a lower one may have rows that were replaced.
    #[doc(hidden)]
    #[must_use]
    pub const fn restore_index(&self) -> Index {
        self.restore_index
    }

    /// No row or query has a higher index. After a restore it may be above [`Store::index`].
    #[doc(hidden)]
    #[must_use]
    pub const fn highest_index(&self) -> Index {
        Index(self.index.0 + self.lift)
    }

    /// The autopilot settings.
    #[must_use]
    pub const fn autopilot(&self) -> &Autopilot {
        &self.autopilot
    }

    /// How many rows there are.
    #[must_use]
    pub fn sizes(&self) -> Sizes {
        Sizes {
            nodes: self.nodes.len(),
            services: self.services.names().len(),
            instances: self.services.len(),
            checks: self.checks.len(),
            keys: self.kv.len(),
            sessions: self.sessions.len(),
            mortal_sessions: self.sessions.count_with_ttl(),
            prepared: self.prepared.len(),
        }
    }

    /// A node by its name, in whatever case.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(&folded(name)).map(|row| &row.node)
    }

    /// A node by its id.
    #[must_use]
    pub fn node_by_id(&self, id: Uuid) -> Option<&Arc<Node>> {
        self.nodes.by_id(id).map(|row| &row.node)
    }

    /// Every node, by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.iter().map(|row| &row.node)
    }

    /// One instance of a service.
    #[must_use]
    pub fn service(&self, node: &str, id: &str) -> Option<&Arc<Service>> {
        self.services.get(&folded(node), &folded(id))
    }

    /// Every instance of every service, by node and id.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.iter()
    }

    /// The instances on a node, by id.
    pub fn services_of(&self, node: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        self.services.of_node(&folded(node))
    }

    /// One check.
    #[must_use]
    pub fn check(&self, node: &str, id: &str) -> Option<&Arc<Check>> {
        self.checks.get(&folded(node), &folded(id))
    }

    /// Every check on a node, its services' checks included, by id.
    pub fn checks_of(&self, node: &str) -> impl Iterator<Item = &Arc<Check>> + use<'_> {
        self.checks.of_node(&folded(node))
    }

    /// Since when a check has its status, in ms since 1970; `None`: that is not known.
    #[doc(hidden)]
    #[must_use]
    pub fn status_since_ms(&self, node: &str, check: &str) -> Option<u64> {
        self.history.of(&folded(node), &folded(check)).last().map(|last| last.unix_ms)
    }

    /// Unix time in ms at log time 0, as the last leader saw it; 0 while it is unknown.
    #[must_use]
    pub const fn clock(&self) -> u64 {
        self.history.zero_ms
    }

    /// When the cluster was founded, in Unix ms. Time without a leader below feature level 18 makes it later.
    pub const fn founded_ms(&self) -> u64 {
        if self.first_clock_ms > 0 { self.first_clock_ms } else { self.clock() }
    }

    fn set_clock(&mut self, zero_ms: u64) {
        if self.feature_level >= FOUNDING_LEVEL {
            self.first_clock_ms = self.founded_ms();
        }
        self.history.zero_ms = zero_ms;
    }

    /// The coordinate of a node.
    #[must_use]
    pub fn coordinate(&self, node: &str) -> Option<&Arc<NodeCoordinate>> {
        self.coordinates.get(&folded(node))
    }

    /// The keys that start with `prefix`, in order.
    pub fn keys_under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a KvRow> {
        self.kv.under(prefix)
    }

    /// A key.
    #[must_use]
    pub fn key(&self, key: &str) -> Option<&KvRow> {
        self.kv.get(key)
    }

    /// A live session.
    #[must_use]
    pub fn session(&self, id: Uuid) -> Option<&Arc<Session>> {
        self.sessions.get(id).map(|row| &row.session)
    }

    /// A prepared query by its id.
    #[must_use]
    pub fn prepared(&self, id: Uuid) -> Option<&Arc<PreparedQuery>> {
        self.prepared.get(id)
    }

    /// The certificate authority, once there is one.
    #[must_use]
    pub const fn authority(&self) -> Option<&Arc<Authority>> {
        self.authority.as_ref()
    }

    /// The commands that end the sessions whose time to live is over at this log time.
    pub fn expiries(&self, now_ms: u64) -> impl Iterator<Item = SessionCommand> {
        self.sessions.due(now_ms).map(|row| SessionCommand::Expire { id: row.session.id, renewed_ms: row.renewed_ms })
    }
}

/// How many rows a store holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Nodes.
    pub nodes: usize,
    /// Names of services.
    pub services: usize,
    /// Instances of services.
    pub instances: usize,
    /// Checks.
    pub checks: usize,
    /// Keys.
    pub keys: usize,
    /// Sessions.
    pub sessions: usize,
    /// Those of them that have a time to live.
    pub mortal_sessions: usize,
    /// Prepared queries.
    pub prepared: usize,
}

/// Sizes only: a store may hold a million rows.
impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("index", &self.index)
            .field("time_ms", &self.time_ms)
            .field("feature_level", &self.feature_level)
            .field("scope", &self.scope)
            .field("sizes", &self.sizes())
            .finish()
    }
}

/// What a command did, and what it touched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The answer to the proposer.
    pub outcome: Outcome,
    /// What may wake waiting reads.
    pub touched: Touched,
    /// An estimate of the time that the entry took, in microseconds. It is the same at every server.
    pub work: usize,
}

/// The answer to the proposer of a command.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Outcome {
    /// Done, or nothing needed doing.
    Done,
    /// A compare-and-set, or a lock: whether it matched, or was taken or given back.
    Matched(bool),
    /// A session was made or renewed; `None`: there is none to renew.
    Session(Option<Arc<Session>>),
    /// Something was made, and has this id.
    Made(Uuid),
    /// A sequential key was created: this one.
    Key(String),
    /// A transaction was done, or failed; then nothing was changed.
    Txn(TxnResult),
    /// The current state does not allow the command; nothing was changed.
    Refused(Refusal),
    /// A row of access control was written: this one.
    Acl(AclRow),
}

/// Why the state does not allow a command. Codes, not texts: HTTP chooses the words.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Refusal {
    /// A check names a service that its node does not have.
    MissingService {
        /// The node.
        node: NodeName,
        /// The id that the check gave.
        service: String,
    },
    /// `SkipNodeUpdate` for a node that is not there.
    MissingNode {
        /// The node.
        node: NodeName,
    },
    /// The node id belongs to `holder`, which is alive.
    IdTaken {
        /// The id.
        id: Uuid,
        /// The node that asked for it.
        node: NodeName,
        /// The node that has it.
        holder: NodeName,
    },
    /// Nothing is staged under this id: another restore came in between, or this one took too long.
    NotStaged {
        /// The restore.
        id: u64,
    },
    /// The rows to restore are unsound. Nothing is staged any more.
    Unsound(Damaged),
    /// This needs a feature level that the cluster has not reached.
    Level {
        /// The level that it needs.
        needed: u32,
        /// The cluster's.
        cluster: u32,
    },
    /// The name belongs to a live node with another id.
    NameTaken {
        /// The name.
        node: NodeName,
        /// The id of the node that has it.
        holder: Uuid,
    },
    /// There is no certificate authority yet.
    NoAuthority,
    /// A new session needs a check that its node does not have.
    MissingCheck {
        /// The check.
        check: CheckId,
    },
    /// A new session needs a check that is critical.
    CriticalCheck {
        /// The check.
        check: CheckId,
    },
    /// There is a session with this id already.
    SessionTaken {
        /// The id.
        id: Uuid,
    },
    /// There is a prepared query with this id already.
    QueryTaken {
        /// The id.
        id: Uuid,
    },
    /// There is no prepared query with this id that could be changed.
    MissingQuery {
        /// The id.
        id: Uuid,
    },
    /// Another prepared query has this name.
    QueryNameTaken {
        /// The name; empty for the template of every name.
        name: String,
    },
    /// The name is the id of a prepared query.
    QueryNameIsId {
        /// The name.
        name: String,
    },
    /// There is no session with this id, so it can neither lock a key nor own a prepared query.
    MissingSession {
        /// The id.
        id: Uuid,
    },
    /// Every number that a sequential key can have has been given.
    NumbersSpent,
    /// The lock of a sequencer has been released or passed to another holder.
    StaleSequencer {
        /// The key that was locked.
        key: String,
        /// The sequencer of the current holder.
        holder: Option<Box<Sequencer>>,
    },
    /// A change of access control does not fit the state.
    Acl(AclRefusal),
    /// The client may not do this. Decided before the command is proposed, never by the store.
    Denied {
        /// In words for the client.
        why: String,
        /// The rule that its token lacks; empty if no rule would do.
        rule: String,
    },
    /// What is to be removed is not there, and the client may not remove anything else.
    Unknown(TxnTarget),
    /// A drain would leave too few passing instances.
    TooFewInstances {
        /// The number that must remain.
        min_available: u64,
        /// The services that would have fewer, each with its number. A client gets only those that it may read.
        remaining: Vec<(ServiceName, u64)>,
    },
    /// A change of the mesh contradicts its state; the text says how.
    Mesh(String),
    /// Only the primary datacenter may write this.
    Secondary,
    /// During a move, this data has its home in Consul.
    Bridged,
    /// An invitation does not allow it.
    #[doc(hidden)]
    Enrolment(crate::enrolment::EnrolmentRefusal),
    /// It conflicts with the shared node, or with an instance on it.
    #[doc(hidden)]
    SharedNode(crate::shared_node::SharedNodeRefusal),
}

/// What a batch of commands changed: the keys under which waiting reads are found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Touched {
    /// The whole store was replaced: every waiting read wakes.
    pub all: bool,
    /// Sorted, each once.
    pub watches: Vec<Watch>,
}

impl Touched {
    /// Adds what a later batch touched.
    pub fn merge(&mut self, later: Self) {
        self.all |= later.all;
        self.watches.extend(later.watches);
        self.watches.sort_unstable();
        self.watches.dedup();
    }
}

/// A thing that a read may wait for, and a write may touch. Names are folded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Watch {
    /// Any node's own row.
    Nodes,
    /// A node or anything on it.
    Node(Arc<str>),
    /// Any instance's own row.
    Services,
    /// A service: its instances, their nodes, and the checks of both.
    Service(Arc<str>),
    /// Any check at all (`health/state`).
    Checks,
    /// Any coordinate.
    Coordinates,
    /// One key was written or deleted. Prefix waiters are matched against it by the hub.
    Key(Arc<str>),
    /// Any session came or went.
    Sessions,
    /// Any prepared query came, went or changed.
    Prepared,
    /// The certificate authority was created, or its settings changed.
    Authority,
    /// Anything about access control came, went or changed.
    Acl,
    /// The journal has a new entry.
    Journal,
    /// The leader has told how a server is.
    Servers,
    /// Which services are asked for from where.
    Dependencies,
    /// The conditions of any agent.
    Conditions,
    /// All keys under a prefix: what a read waits for; never touched by a write as such.
    Prefix(Arc<str>),
    /// Any node or anything on it: what a read waits for; a write touches the [`Self::Node`].
    AnyNode,
    /// Any config entry or virtual address.
    ConfigEntries,
    /// The proxies and native instances of a service, their nodes, and the checks of both.
    Endpoints(Arc<str>),
    /// The entry or an instance of any ingress or terminating gateway.
    Gateways,
    /// The ACME rows of any gateway.
    Acme,
}
