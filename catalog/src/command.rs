//! Every write that may enter the replicated log: one closed enum, numbered and encoded here.
//!
//! An entry of the log is an [`Entry`]: the time its batch was proposed at, an id by which the proposer finds the answer,
//! and the command. An entry that this release cannot read stops the server rather than letting it diverge.

use crate::acme::{ACME_LEVEL, AcmeRow};
use crate::mesh::{ConfigEntry, IntentionChange, Kind};
use crate::model::{
    AclPolicy, AclRole, AuthMethod, Authority, Autopilot, BindingRule, Check, CheckId, Condition, Dependency, Holder,
    Index, Node, NodeCoordinate, NodeName, PreparedQuery, Sequencer, ServerState, Service, ServiceId, Session, Signing,
    Token, TokenSpelling,
};
use crate::notification::{NOTIFICATION_LEVEL, Subject, TroubleCause};
use crate::replication::ReplicationCommand;
use crate::shared_node::{InstanceChange, SharedNodeCommand};
use crate::store::Edit;
use crate::txn::{Txn, TxnOp, TxnPut};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// The highest feature level that this release reads and, once every server offers it, writes.
///
/// Level 2 adds services with named ports, the log's clock, and with it the history of checks; level 3 access control; level 4
/// the journal, and which services are asked for from where; level 5 drains that keep a minimum of instances;
/// level 6 the spelling of tokens, and imported catalogs; level 7 log stores with segments; level 8 the conditions of
/// agents, and maintenance in the journal; level 9 the service mesh; level 10 replication from a primary datacenter;
/// level 11 the index of a restore; level 12 old dependencies that make room for new ones; level 13 minimums of instances, monitors,
/// session checks, Vault and the bridge to Consul; level 14 the predecessors of a restored cluster, typed results of checks, and
/// verdicts of callers; level 15 stored invitations; level 16 reboots, lost nodes in a minimum, lasting revocations,
/// and the shared node; level 17 the instances and first failures of checks in the journal, lasting deletions of
/// configured tokens, credentials for the server port, and restores that take only the data; level 18 restores by edits,
/// whole restores that keep the locks, the date of a cluster's founding, the gateways' automatic certificates, the
/// holders of logins, and notifications.
///
/// Level 18 is for everything that 0.5.0 is the first to store.
pub const FEATURE_LEVEL: u32 = 18;

/// The feature level from which on there is a journal.
pub(crate) const JOURNAL_LEVEL: u32 = 4;

/// The feature level of [`Command::Drain`].
pub(crate) const DRAIN_LEVEL: u32 = 5;

/// The feature level of [`AclRow::SpelledToken`].
pub(crate) const SPELLING_LEVEL: u32 = 6;

/// The feature level from which on servers keep their log in segments. It adds no command.
pub const SEGMENTS_LEVEL: u32 = 7;

/// The feature level of [`Command::Conditions`].
pub(crate) const CONDITIONS_LEVEL: u32 = 8;

/// The feature level of [`Command::Mesh`], and of virtual addresses.
pub const MESH_LEVEL: u32 = 9;

/// The feature level of [`Command::Replication`].
pub const REPLICATION_LEVEL: u32 = 10;

/// The feature level from which on a restore raises the indexes of queries. It adds no command.
pub(crate) const RESTORE_INDEX_LEVEL: u32 = 11;

/// The feature level from which on old dependencies make room for new ones.
pub(crate) const EVICTION_LEVEL: u32 = 12;
/// The feature level of [`Command::Health`].
#[doc(hidden)]
pub const HEALTH_LEVEL: u32 = 13;
/// The feature level of [`MeshCommand::DelegateCa`].
#[doc(hidden)]
pub const PROVIDER_LEVEL: u32 = 13;
/// The feature level of [`Command::Bridge`].
const BRIDGE_LEVEL: u32 = 13;
/// The feature level of [`RestoreCommand::CommitAsSuccessor`].
#[doc(hidden)]
pub(crate) const SUCCESSOR_LEVEL: u32 = 14;
/// The feature level from which a minimum ranks instances by their node and their [`Contact`](crate::health::Contact).
#[doc(hidden)]
pub const LIVENESS_LEVEL: u32 = 14;
/// The feature level of [`Command::Enrolment`].
#[doc(hidden)]
pub(crate) const ENROLMENT_LEVEL: u32 = 15;
/// The feature level of [`SessionCommand::Reboot`] and [`Command::SharedNode`]. From it on, a percentage ignores the
/// instances of lost nodes, the revocation of a machine outlasts its next enrolment, and a new spelling of a service
/// wakes the readers of virtual addresses.
#[doc(hidden)]
pub const FLEET_LEVEL: u32 = 16;
/// The feature level of [`Event::CheckResult`](crate::model::Event::CheckResult). It adds no command.
pub(crate) const CHECK_RESULTS_LEVEL: u32 = 17;
/// The feature level from which a configured token stays deleted.
pub(crate) const CREDENTIALS_LEVEL: u32 = 17;
/// The feature level of [`RestoreCommand::CommitData`].
const DATA_RESTORE_LEVEL: u32 = 17;
/// The feature level from which a registration means the same on the shared node as at an agent.
pub(crate) const SHARED_DEFINITIONS_LEVEL: u32 = 17;
/// The feature level of [`RestoreCommand::StageEdits`] and the variants after it.
pub const EDITS_LEVEL: u32 = 18;
/// The feature level from which a write of one intention leaves the IDs and the metadata of the others.
pub(crate) const SINGLE_INTENTION_LEVEL: u32 = 18;
/// The feature level from which a change of the clock keeps the date of the cluster's founding.
pub(crate) const FOUNDING_LEVEL: u32 = 18;
/// The feature level of [`AclRow::HeldToken`], and of auth methods of the type [`AuthMethod::OIDC`].
pub const HOLDER_LEVEL: u32 = 18;

/// First byte of every encoded entry.
const FORMAT: u8 = 1;

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Log time in ms: it never falls, and stands still while there is no leader.
    pub time_ms: u64,
    /// Chosen by the proposer, unique enough to match the result with its caller; 0 when no caller waits.
    pub id: u64,
    /// What is to be done.
    pub command: Command,
}

/// A write. Everything volatile (time, ids, tokens) has been resolved into it by the proposer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Adds or changes a node, a service or checks.
    Register(Box<Register>),
    /// Removes a node, a service or a check.
    Deregister(Deregister),
    /// Changes keys.
    Kv(KvCommand),
    /// Changes keys if the sequencer is not stale.
    Fenced(Box<Sequencer>, KvCommand),
    /// Several operations, all or none.
    Txn(Txn),
    /// Creates, renews or ends a session.
    Session(SessionCommand),
    /// Creates, changes or deletes a prepared query.
    Prepared(PreparedCommand),
    /// Replaces everything with a snapshot, step by step.
    Restore(RestoreCommand),
    /// Sets how the leader manages the servers automatically.
    Autopilot {
        /// Replace the current settings; their indexes are ignored.
        settings: Box<Autopilot>,
        /// Only if its `modify_index` equals this.
        cas: Option<Index>,
    },
    /// Sets the certificate authority, unless there is one already. Its indexes are ignored.
    Authority(Box<Authority>),
    /// Every server supports this level now: commands of it may be proposed from here on. It never falls.
    FeatureLevel(u32),
    /// Sets the coordinate of a node. An unknown node is ignored.
    Coordinate(NodeCoordinate),
    /// Sets the parameters of certificates that are issued from now on.
    Signing(Box<Signing>),
    /// Tells what time it is: Unix time in ms at log time 0.
    Clock(u64),
    /// Changes access control.
    Acl(AclCommand),
    /// Tells how the leader sees a server.
    Server {
        /// The server.
        node: NodeName,
        /// How it is from now on.
        state: ServerState,
    },
    /// Tells which services are asked for from a node.
    Depend {
        /// The node.
        node: NodeName,
        /// The services, and what asks for them.
        on: Vec<Dependency>,
    },
    /// Writes the maintenance check of an instance or a node, unless too few instances would remain.
    Drain {
        /// The node.
        node: NodeName,
        /// The instance; empty for the whole node.
        service_id: ServiceId,
        /// The notes of the check.
        reason: String,
        /// Number of passing instances that must remain of each service that loses one.
        min_available: u64,
    },
    /// Replaces the problems that an agent has found with itself.
    Conditions {
        /// The agent's node.
        node: NodeName,
        /// All that it has now.
        conditions: Vec<Condition>,
    },
    /// Changes the service mesh.
    Mesh(MeshCommand),
    /// Copies what the primary datacenter shares.
    Replication(ReplicationCommand),
    /// Records what monitors have found, or ends retentions.
    Health(crate::health::HealthCommand),
    /// A step of a move from Consul, if the bridge still has this index.
    #[doc(hidden)]
    Bridge(Option<Index>, crate::bridge::BridgeCommand),
    /// Changes invitations and their machines.
    #[doc(hidden)]
    Enrolment(crate::enrolment::EnrolmentCommand),
    /// Changes the instances that were registered at a shared port.
    #[doc(hidden)]
    SharedNode(SharedNodeCommand),
    /// Changes the [announcements](crate::notification::Announcements) of one `notify` block.
    Announce {
        /// The block's name.
        block: String,
        /// The rows to add or replace.
        put: Vec<(Subject, Option<TroubleCause>)>,
        /// The rows to delete.
        delete: Vec<Subject>,
    },
}

impl Command {
    /// The feature level that the cluster must have reached before this command may enter the log; 0 for none.
    #[must_use]
    pub fn level(&self) -> u32 {
        let has_ports = |service: &Service| !service.extension.ports.is_empty();
        let later = match self {
            Self::Clock(_) => true,
            Self::Register(register) => register.service.as_ref().is_some_and(has_ports),
            Self::Txn(txn) => {
                txn.ops.iter().any(|op| matches!(op, TxnOp::Put(TxnPut::Service(service), _) if has_ports(service)))
            }
            // The catalog in a backup comes with the level of the cluster that it was taken from.
            Self::Restore(RestoreCommand::Stage { number: 0, rows, .. }) => return crate::store::level_of(rows),
            Self::Restore(RestoreCommand::CommitAsSuccessor { .. }) => return SUCCESSOR_LEVEL,
            Self::Restore(RestoreCommand::CommitData { .. }) => return DATA_RESTORE_LEVEL,
            Self::Restore(
                RestoreCommand::StageEdits { .. }
                | RestoreCommand::CommitEdits { .. }
                | RestoreCommand::Continue
                | RestoreCommand::CommitKeepingLocks { .. },
            ) => return EDITS_LEVEL,
            Self::Acl(AclCommand::Create(AclRow::SpelledToken(..)) | AclCommand::Update(AclRow::SpelledToken(..))) => {
                return SPELLING_LEVEL;
            }
            Self::Acl(AclCommand::Create(AclRow::HeldToken(..))) => return HOLDER_LEVEL,
            Self::Acl(AclCommand::RememberDeletion(_)) => return CREDENTIALS_LEVEL,
            Self::Acl(_) => return crate::store::Acl::LEVEL,
            Self::Server { .. } | Self::Depend { .. } => return JOURNAL_LEVEL,
            Self::Drain { .. } => return DRAIN_LEVEL,
            Self::Conditions { .. } => return CONDITIONS_LEVEL,
            Self::Announce { .. } => return NOTIFICATION_LEVEL,
            Self::Bridge(..) => return BRIDGE_LEVEL,
            Self::Enrolment(_) => return ENROLMENT_LEVEL,
            Self::SharedNode(SharedNodeCommand::Change(_, InstanceChange::Define { .. })) => {
                return SHARED_DEFINITIONS_LEVEL;
            }
            Self::Session(SessionCommand::Reboot { .. }) | Self::SharedNode(_) => return FLEET_LEVEL,
            Self::Health(command) => return command.level(),
            Self::Mesh(MeshCommand::DelegateCa { .. }) => return PROVIDER_LEVEL,
            Self::Mesh(MeshCommand::PutAcme { .. } | MeshCommand::RetryAcme { .. }) => return ACME_LEVEL,
            Self::Mesh(_) => return MESH_LEVEL,
            Self::Replication(_) => return REPLICATION_LEVEL,
            _ => false,
        };
        if later { 2 } else { 0 }
    }
}

/// A node, with any of: one of its services, some of its checks. All or nothing. The indexes in the rows are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// The node that everything else in the registration is on.
    pub node: Node,
    /// Leave the node's row as it is if it exists. One that does not is created, with an empty address if none is given.
    pub skip_node_update: bool,
    /// An instance on the node.
    pub service: Option<Service>,
    /// Checks of the node, of that instance, or of others on the node.
    pub checks: Vec<Check>,
}

/// What to remove. Unknown things count as removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deregister {
    /// The node and everything on it.
    Node(NodeName),
    /// The service and its checks.
    Service(NodeName, ServiceId),
    /// The check alone.
    Check(NodeName, CheckId),
}

/// A change of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvCommand {
    /// Sets whatever was there before, and leaves a lock on it alone.
    Set {
        /// The key.
        key: String,
        /// Its value from now on.
        value: Bytes,
        /// Its flags from now on.
        flags: u64,
    },
    /// Sets when the key's `modify_index` equals `index`; 0 means "must not exist".
    Cas {
        /// The key.
        key: String,
        /// Its value from now on.
        value: Bytes,
        /// Its flags from now on.
        flags: u64,
        /// What its `modify_index` must be.
        index: Index,
    },
    /// Deletes whatever was there before.
    Delete {
        /// The key.
        key: String,
    },
    /// Deletes when the key's `modify_index` equals `index`; an absent key counts as deleted.
    DeleteCas {
        /// The key.
        key: String,
        /// What its `modify_index` must be.
        index: Index,
    },
    /// Deletes every key that starts with `prefix`.
    DeleteTree {
        /// The prefix; the empty one means every key.
        prefix: String,
    },
    /// Locks the key for the session, and sets it. A session that already holds the lock may set the key again like
    /// this.
    Acquire {
        /// The key.
        key: String,
        /// Its value from now on.
        value: Bytes,
        /// Its flags from now on.
        flags: u64,
        /// The session that is to hold the lock.
        session: Uuid,
    },
    /// Unlocks the key if the session holds it, and sets it.
    Release {
        /// The key.
        key: String,
        /// Its value from now on.
        value: Bytes,
        /// Its flags from now on.
        flags: u64,
        /// The session that must hold the lock.
        session: Uuid,
    },
    /// Creates a key out of the prefix and a number of ten digits that is higher than any number given before
    /// (ZooKeeper's sequential nodes).
    Sequence {
        /// What the key begins with.
        prefix: String,
        /// Its value.
        value: Bytes,
        /// Its flags.
        flags: u64,
        /// The session that holds its lock from the beginning, if any.
        session: Option<Uuid>,
    },
}

impl KvCommand {
    /// The key that it is about, or the prefix.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Set { key, .. }
            | Self::Cas { key, .. }
            | Self::Delete { key }
            | Self::DeleteCas { key, .. }
            | Self::DeleteTree { prefix: key }
            | Self::Acquire { key, .. }
            | Self::Release { key, .. }
            | Self::Sequence { prefix: key, .. } => key,
        }
    }
}

/// A change of sessions. Unknown sessions count as ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionCommand {
    /// Creates it; its index is ignored.
    Create(Box<Session>),
    /// Restarts its time to live.
    Renew(Uuid),
    /// Ends it.
    Destroy(Uuid),
    /// Ends it if its time to live has passed, and it was not renewed since this log time.
    Expire {
        /// The session.
        id: Uuid,
        /// When it was renewed last, as the proposer knew.
        renewed_ms: u64,
    },
    /// Ends the earlier sessions of a node that depend on its `serfHealth`, because its machine has booted.
    Reboot {
        /// The node.
        node: NodeName,
        /// An index of the log that the agent has read since the boot. Later sessions stay, so a repetition does no harm.
        index: Index,
    },
}

/// A change of prepared queries. Their indexes are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreparedCommand {
    /// Creates it.
    Create(Box<PreparedQuery>),
    /// Replaces the query with this id, which must exist.
    Update(Box<PreparedQuery>),
    /// Deletes it; it must exist.
    Delete(Uuid),
}

/// A change of the service mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MeshCommand {
    /// Adds or replaces a config entry, which the proposer has validated.
    Put {
        /// The entry.
        entry: Arc<ConfigEntry>,
        /// A change is made only if its `modify_index` equals this; 0 means "must not exist".
        cas: Option<Index>,
    },
    /// Deletes a config entry. One that does not exist counts as deleted.
    Delete {
        /// Its kind.
        kind: Kind,
        /// Its name.
        name: String,
        /// Only if its `modify_index` equals this.
        cas: Option<Index>,
    },
    /// Writes one intention.
    Intention(IntentionChange),
    /// Replaces the settings of the CA, and perhaps its root.
    ConfigureCa(Box<CaUpdate>),
    /// Drops the retired roots whose time is over.
    PruneRoots {
        /// Unix time in ms.
        now_ms: u64,
    },
    /// As [`Self::ConfigureCa`], for a root whose key an external provider holds. It may be the first root.
    #[doc(hidden)]
    DelegateCa {
        update: Box<CaUpdate>,
        /// The provider's settings with their credentials, in JSON.
        provider: crate::model::Secret,
        /// It signs from now on.
        intermediate: crate::replication::Intermediate,
        /// The `modify_index` of the root that the proposer saw.
        cas: Option<Index>,
    },
    /// Writes an ACME row, if its version follows the stored one.
    PutAcme {
        /// The name of the row's gateway.
        gateway: String,
        /// The row.
        row: Box<AcmeRow>,
    },
    /// Ends the wait of a host whose certificate could not be obtained.
    RetryAcme {
        /// The name of the host's gateway.
        gateway: String,
        /// The host.
        host: String,
    },
}

/// New settings of the CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaUpdate {
    /// Parameters of certificates from now on.
    pub signing: Signing,
    /// See [`Rotation::config`](crate::model::Rotation::config).
    pub config: String,
    /// See [`Rotation::forced`](crate::model::Rotation::forced).
    pub forced: bool,
    /// The next root, if it changes.
    pub successor: Option<Successor>,
}

/// A root that replaces the active one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    /// The ID of the root that it replaces. The command is refused if another one is active by then.
    pub predecessor: Bytes,
    /// Its settings and indexes are ignored.
    pub root: Authority,
    /// See [`Rotation::cross_signed`](crate::model::Rotation::cross_signed).
    pub cross_signed: Bytes,
    /// Unix time in ms at which all certificates of the predecessor have expired.
    pub trust_predecessor_until_ms: u64,
}

/// A change of access control. The indexes of rows are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclCommand {
    /// Makes what every datacenter has: the built-in policies, and the token of clients without one.
    Found {
        /// SHA-256 of that token's secret.
        anonymous: [u8; 32],
        /// Unix time in ms.
        now_ms: u64,
    },
    /// Adds a row. An auth method of the same name is replaced.
    Create(AclRow),
    /// Replaces a row, which must exist.
    Update(AclRow),
    /// Adds the first token that may do everything; later ones only with the index of the last.
    Bootstrap {
        /// The token.
        token: Arc<Token>,
        /// Given by an operator who has lost the last one.
        reset: Option<Index>,
    },
    /// Deletes a row, which must exist.
    Delete(AclKey),
    /// Remembers a configured token that was deleted below level 17, by the digest of its secret. Only stored logs have it.
    RememberDeletion([u8; 32]),
}

/// A row of access control.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclRow {
    /// A policy.
    Policy(Arc<AclPolicy>),
    /// A role.
    Role(Arc<AclRole>),
    /// A token.
    Token(Arc<Token>),
    /// An auth method.
    Method(Arc<AuthMethod>),
    /// A binding rule.
    Binding(Arc<BindingRule>),
    /// A token with its spelling, which stays until the token is deleted. [`Token`] is a released format without a
    /// field for it.
    SpelledToken(Arc<Token>, Arc<TokenSpelling>),
    /// The token of a login with its holder, which stays until the token is deleted.
    HeldToken(Arc<Token>, Arc<Holder>),
}

/// What identifies an [`AclRow`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AclKey {
    /// The id of a policy.
    Policy(Uuid),
    /// The id of a role.
    Role(Uuid),
    /// The accessor of a token.
    Token(Uuid),
    /// The name of an auth method.
    Method(String),
    /// The id of a binding rule.
    Binding(Uuid),
}

impl AclRow {
    /// The row of a token, which is a plain one if nothing is spelled in an unusual way.
    #[must_use]
    pub fn spelled(token: Token, spelling: TokenSpelling) -> Self {
        if spelling == TokenSpelling::default() {
            return Self::Token(Arc::new(token));
        }
        Self::SpelledToken(Arc::new(token), Arc::new(spelling))
    }

    /// The token, if it is one.
    #[must_use]
    pub const fn token(&self) -> Option<&Arc<Token>> {
        match self {
            Self::Token(token) | Self::SpelledToken(token, _) | Self::HeldToken(token, _) => Some(token),
            Self::Policy(_) | Self::Role(_) | Self::Method(_) | Self::Binding(_) => None,
        }
    }

    /// What identifies it.
    #[must_use]
    pub fn key(&self) -> AclKey {
        match self {
            Self::Policy(policy) => AclKey::Policy(policy.id),
            Self::Role(role) => AclKey::Role(role.id),
            Self::Token(token) | Self::SpelledToken(token, _) | Self::HeldToken(token, _) => {
                AclKey::Token(token.accessor)
            }
            Self::Method(method) => AclKey::Method(method.name.clone()),
            Self::Binding(binding) => AclKey::Binding(binding.id),
        }
    }

    /// The entries of the log that created it, and that changed it last.
    pub(crate) fn indexes(&self) -> (Index, Index) {
        match self {
            Self::Policy(row) => (row.create_index, row.modify_index),
            Self::Role(row) => (row.create_index, row.modify_index),
            Self::Token(row) | Self::SpelledToken(row, _) | Self::HeldToken(row, _) => {
                (row.create_index, row.modify_index)
            }
            Self::Method(row) => (row.create_index, row.modify_index),
            Self::Binding(row) => (row.create_index, row.modify_index),
        }
    }

    /// The row with these indexes.
    #[doc(hidden)]
    #[must_use]
    pub fn at(&self, create_index: Index, modify_index: Index) -> Self {
        match self {
            Self::Policy(row) => Self::Policy(Arc::new(AclPolicy { create_index, modify_index, ..(**row).clone() })),
            Self::Role(row) => Self::Role(Arc::new(AclRole { create_index, modify_index, ..(**row).clone() })),
            Self::Token(row) => Self::Token(Arc::new(Token { create_index, modify_index, ..(**row).clone() })),
            Self::SpelledToken(row, spelling) => {
                let token = Token { create_index, modify_index, ..(**row).clone() };
                Self::SpelledToken(Arc::new(token), Arc::clone(spelling))
            }
            Self::HeldToken(row, holder) => {
                let token = Token { create_index, modify_index, ..(**row).clone() };
                Self::HeldToken(Arc::new(token), Arc::clone(holder))
            }
            Self::Method(row) => Self::Method(Arc::new(AuthMethod { create_index, modify_index, ..(**row).clone() })),
            Self::Binding(row) => {
                Self::Binding(Arc::new(BindingRule { create_index, modify_index, ..(**row).clone() }))
            }
        }
    }
}

/// A step of restoring a snapshot. Rows are staged, on every server alike, until all have come: a restore that is given up or
/// interrupted leaves the tables as they were. A step that is repeated counts as done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Starts a restore. Whatever was staged before is dropped.
    Begin {
        /// Chosen by the proposer; never used again.
        id: u64,
    },
    /// The next rows.
    Stage {
        /// The restore.
        id: u64,
        /// How many such steps came before.
        number: u64,
        /// Some of [`Store::tables`](crate::Store::tables).
        rows: Vec<Bytes>,
    },
    /// Replaces the tables with what was staged.
    Commit {
        /// The restore.
        id: u64,
        /// How many [`Self::Stage`] there were.
        count: u64,
    },
    /// Drops what was staged.
    Abort {
        /// The restore.
        id: u64,
    },
    /// As [`Self::Commit`], for a backup of another cluster, whose client agents may then follow.
    CommitAsSuccessor {
        /// The restore.
        id: u64,
        /// How many [`Self::Stage`] there were.
        count: u64,
        /// The ID of that cluster or, if the backup has none, the node IDs of its servers.
        predecessors: Vec<Uuid>,
    },
    /// As [`Self::Commit`], for a backup of this cluster. It takes the data, and keeps today's trust, agents and locks.
    CommitData {
        /// The restore.
        id: u64,
        /// How many [`Self::Stage`] there were.
        count: u64,
    },
    /// The next edits of a restore that needs no [`Self::Begin`]. The first drop whatever edits were staged before.
    StageEdits {
        /// The restore.
        id: u64,
        /// How many such steps came before.
        number: u64,
        /// Some of [`Store::restore_edits`](crate::Store::restore_edits).
        edits: Vec<Edit>,
    },
    /// Applies the staged edits, or the first of them.
    CommitEdits {
        /// The restore.
        id: u64,
        /// How many [`Self::StageEdits`] there were.
        count: u64,
        /// The highest index of the state from which they were planned.
        base: Index,
    },
    /// Applies the next of the committed edits. The leader proposes it until none are left.
    Continue,
    /// As [`Self::Commit`], for a backup of this cluster. It keeps today's sessions, locks and autopilot settings.
    CommitKeepingLocks {
        /// The restore.
        id: u64,
        /// How many [`Self::Stage`] there were.
        count: u64,
    },
}

/// An entry that this release cannot read. The server that meets one must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// There are no bytes.
    Empty,
    /// Written by a newer release, or damaged.
    Format(u8),
    /// Damaged, or written by a newer release.
    Damaged,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("the entry is empty"),
            Self::Format(format) => write!(
                f,
                "the entry has format {format}, this release reads format {FORMAT}: upgrade this server to the release of the others"
            ),
            Self::Damaged => f.write_str("the entry does not decode: it is damaged, or written by a newer release"),
        }
    }
}

impl std::error::Error for Unreadable {}

impl Entry {
    /// The bytes that go into the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let start = vec![FORMAT];
        let encoded = postcard::serialize_with_flavor(self, start)
            .expect("a command is a plain value and memory is the only sink");
        // The log would hold the vector's spare capacity too, which is up to its length.
        Bytes::copy_from_slice(&encoded)
    }

    /// The entry back from the log.
    ///
    /// # Errors
    /// [`Unreadable`] when the bytes are not an entry of this release; nothing was changed.
    pub fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        match bytes.split_first() {
            None => Err(Unreadable::Empty),
            Some((&FORMAT, body)) => postcard::from_bytes_exact(body).or(Err(Unreadable::Damaged)),
            Some((&format, _)) => Err(Unreadable::Format(format)),
        }
    }
}
