//! The state of a migration from Consul. Until it has finished, Consul is the source of truth for keys, sessions, ACLs,
//! config entries and prepared queries, and the store refuses to change them.

use crate::command::{Command, MeshCommand, SessionCommand};
use crate::model::{Index, Node, PreparedQuery, Secret};
use crate::replication::SharedChange;
use crate::store::Store;
use crate::txn::TxnOp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The meta key that marks a node as a mirror (a copy from the other cluster), and the ID of its mirrored `serfHealth`.
pub const MIRROR: &str = "lictor-mirror";

/// The phase of the migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Requests go to Consul.
    Running,
    /// New requests wait, while those in progress complete.
    Holding,
    /// Consul's snapshot is being imported. A write that Consul completes now may be missing from it.
    Importing,
    /// This cluster owns the data, as of this index of Consul.
    Finished(Index),
    /// The bridge was stopped before the migration finished. This cluster's data is outdated, so requests fail.
    Stopped,
    /// The bridge was stopped after the migration finished. Starting it again would discard newer data.
    Closed,
}

/// The replicated state of the bridge, which connects this cluster to Consul during a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bridge {
    pub(crate) phase: Phase,
    pub(crate) connection: Secret,
    pub(crate) index: Index,
}

impl Bridge {
    /// The phase of the migration.
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// Consul's addresses and credentials in JSON. Empty once a stopped bridge has removed its mirrors.
    pub const fn connection(&self) -> &Secret {
        &self.connection
    }

    /// The index of the bridge's last change.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// The command that switches to `phase`. It has no effect if the bridge has changed meanwhile.
    pub fn enter(&self, phase: Phase) -> Command {
        Command::Bridge(Some(self.index), BridgeCommand::Set(phase, self.connection.clone()))
    }
}

/// A step of the migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BridgeCommand {
    /// Sets the phase and the connection.
    Set(Phase, Secret),
    /// Updates the copies of Consul's rows.
    Copy(Vec<SharedChange>),
    /// Updates or removes the copy of a prepared query.
    CopyQuery(Uuid, Option<Box<PreparedQuery>>),
    /// Imports a staged snapshot, and makes this cluster the owner of its data. The catalog and the CA are not
    /// replaced.
    Finish {
        /// The id of the staged restore.
        id: u64,
        /// The number of steps in which the snapshot was staged.
        count: u64,
        /// The keys that are under a lock-delay in Consul. Consul's snapshot does not record lock-delays.
        delayed: Vec<String>,
    },
}

impl Node {
    /// Whether it is a copy of a node in the other cluster of a migration.
    pub fn is_mirror(&self) -> bool {
        self.meta.contains_key(MIRROR)
    }
}

impl Command {
    /// Whether it writes data that Consul still owns.
    pub fn belongs_to_consul(&self, store: &Store) -> bool {
        store.defers_to_consul()
            && match self {
                Self::Session(command) => !matches!(command, SessionCommand::Expire { .. }),
                Self::Txn(txn) => txn.fence.is_some() || txn.ops.iter().any(|op| matches!(op, TxnOp::Kv(_))),
                Self::Mesh(MeshCommand::Put { .. } | MeshCommand::Delete { .. } | MeshCommand::Intention(_)) => true,
                Self::Kv(_)
                | Self::Fenced(..)
                | Self::Prepared(_)
                | Self::Acl(_)
                | Self::Replication(_)
                | Self::Enrolment(_) => true,
                _ => false,
            }
    }
}
