//! What a primary datacenter shares with its secondaries: policies, roles, global tokens, config entries and the roots
//! of the CA.
//!
//! The primary sends [`SharedRows::changes_since`] an earlier version, or since nothing. The secondary's leader proposes
//! them as a [`ReplicationCommand`]. While a store has a [`Replication`], it refuses all other writes to these rows.

use crate::command::{AclCommand, AclKey, AclRow, Command};
use crate::diff::differences;
use crate::mesh::{ConfigEntries, ConfigEntry, ConfigRow, Kind};
use crate::model::{AclPolicy, Authority, Grants, Index, Rotation, Token};
use crate::store::{Acl, Store};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// Identifies one state of the primary's shared rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedVersion {
    /// The primary's cluster.
    pub cluster: Uuid,
    /// The primary's [`Store::last_restore`], which is needed because a restore brings back earlier indexes.
    pub restore: Option<u64>,
    /// The primary's [`Store::shared_index`].
    pub index: Index,
}

/// The replication state of a secondary datacenter. A primary's store has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// The primary datacenter.
    pub source: String,
    /// The primary's cluster ID at the last complete copy. Before rows of another cluster are copied, the leader checks
    /// which local rows would be lost.
    pub cluster: Option<Uuid>,
    /// The version that the rows are a copy of; `None` until a full copy is complete.
    pub version: Option<SharedVersion>,
}

/// A change of one shared row. The indexes in it are zero: each datacenter has its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedChange {
    /// Removes a policy, a role or a global token.
    DeleteAcl(AclKey),
    /// Adds or replaces a policy, a role or a global token.
    PutAcl(AclRow),
    /// Removes a config entry.
    DeleteEntry(Kind, String),
    /// Adds or replaces a config entry.
    PutEntry(Arc<ConfigEntry>),
}

impl SharedChange {
    /// Removes a token's holder, for a datacenter below [`HOLDER_LEVEL`](crate::command::HOLDER_LEVEL).
    pub fn remove_holder(&mut self) {
        if let Self::PutAcl(AclRow::HeldToken(token, _)) = self {
            *self = Self::PutAcl(AclRow::Token(Arc::clone(token)));
        }
    }
}

/// The roots of a CA, without private keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roots {
    /// The root that signs certificates.
    pub active: Authority,
    /// The retired roots, and the CA's settings.
    pub rotation: Rotation,
}

/// The CA of a secondary, signed by the primary's root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intermediate {
    /// The [`Authority::id`] of the root that signed this intermediate.
    pub root: Bytes,
    /// The intermediate CA. Only the newest one keeps its private key.
    pub authority: Arc<Authority>,
}

/// A step of replication, which the secondary's leader proposes. An operator may start and stop it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationCommand {
    /// Makes this a secondary of `source`. Without `cas`, this also applies to an existing secondary, which then
    /// accepts whichever cluster is the primary.
    Start {
        /// The primary datacenter.
        source: String,
        /// Applies only if [`Store::shared_index`] still equals this, so that no row is replaced that the proposer has
        /// not seen.
        cas: Option<Index>,
    },
    /// Changes rows, unless the store has changed since the proposer compared them.
    Apply {
        /// The [`Store::last_restore`] that the proposer saw.
        restore: Option<u64>,
        /// The [`Replication::version`] that the proposer saw.
        base: Option<SharedVersion>,
        /// The version after these changes; `None` while a full copy is incomplete.
        version: Option<SharedVersion>,
        /// The changes, in the order in which they apply.
        changes: Vec<SharedChange>,
    },
    /// Replaces the roots, together with the intermediate that belongs to them.
    Ca {
        /// The primary's roots, and those that this datacenter has used and must still trust ([`Store::merge_roots`]).
        roots: Box<Roots>,
        /// The new intermediate; `None` keeps the current one.
        intermediate: Option<Intermediate>,
    },
    /// Makes this an independent datacenter, which keeps its rows.
    Stop,
}

/// The rows that a primary replicates to its secondaries: ACLs and config entries. A clone costs O(1).
#[derive(Clone, Default)]
pub struct SharedRows {
    acl: Acl,
    entries: ConfigEntries,
}

/// Omits the rows, which hold secrets.
impl std::fmt::Debug for SharedRows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedRows").finish_non_exhaustive()
    }
}

impl SharedRows {
    /// Builds the rows from the `Put` variants among `changes`. Deletions are ignored.
    pub fn from_changes(changes: &[SharedChange]) -> Self {
        let mut rows = Self::default();
        for change in changes {
            match change {
                SharedChange::PutAcl(row) => rows.acl.insert(row.clone()),
                SharedChange::PutEntry(entry) => {
                    let entry = Arc::clone(entry);
                    rows.entries.insert(ConfigRow { entry, create_index: Index(0), modify_index: Index(0) });
                }
                SharedChange::DeleteAcl(_) | SharedChange::DeleteEntry(..) => {}
            }
        }
        rows
    }

    /// Whether the rows come from a datacenter whose ACL system is initialized.
    pub fn has_acls(&self) -> bool {
        self.acl.is_founded()
    }

    /// What turns `old` into these rows: deletions first, then each row after those that it links to. The work is
    /// proportional to the changes if both are states of one store.
    pub fn changes_since(&self, old: &Self) -> Vec<SharedChange> {
        let before = &old.acl;
        let after = &self.acl;
        let global = |acl: &Acl, token: Option<&Arc<Token>>| {
            token.filter(|token| !token.local).map(|token| acl.token_row(Arc::clone(token)))
        };
        let policies = differences(&before.policies, &after.policies)
            .map(|(_, old, new)| [old, new].map(|row| row.cloned().map(AclRow::Policy)));
        let roles = differences(&before.roles, &after.roles)
            .map(|(_, old, new)| [old, new].map(|row| row.cloned().map(AclRow::Role)));
        let tokens =
            differences(&before.tokens, &after.tokens).map(|(_, old, new)| [global(before, old), global(after, new)]);

        let acl = policies.chain(roles).chain(tokens).filter_map(|rows| {
            match rows.map(|row| row.map(|row| row.at(Index(0), Index(0)))) {
                [old, new] if old == new => None,
                [_, Some(new)] => Some(SharedChange::PutAcl(new)),
                [old, None] => Some(SharedChange::DeleteAcl(old?.key())),
            }
        });

        let entries = differences(old.entries.rows(), self.entries.rows()).filter_map(|rows| match rows {
            (_, Some(old), Some(new)) if old.entry == new.entry => None,
            (_, _, Some(new)) => Some(SharedChange::PutEntry(Arc::clone(&new.entry))),
            (_, old, None) => old.map(|old| SharedChange::DeleteEntry(old.entry.kind(), old.entry.name().to_owned())),
        });

        let mut changes: Vec<_> = acl.chain(entries).collect();
        changes.sort_by_key(|change| !matches!(change, SharedChange::DeleteAcl(_)));
        changes
    }

    /// Names the rows that a copy of `primary` would delete or change, without tokens that have expired at this Unix time.
    pub fn lost_at(&self, primary: &Self, now_ms: u64) -> Vec<String> {
        let entry = |kind: Kind, name: &str| self.entries.get(kind, name).map(|_| format!("{kind} {name:?}"));
        let lost = |change: SharedChange| match change {
            SharedChange::DeleteAcl(AclKey::Token(accessor)) if self.acl.token(accessor)?.has_expired(now_ms) => None,
            SharedChange::DeleteAcl(key) => self.describe(&key, primary),
            SharedChange::PutAcl(row) => self.describe(&row.key(), primary),
            SharedChange::DeleteEntry(kind, name) => entry(kind, &name),
            SharedChange::PutEntry(new) => entry(new.kind(), new.name()),
        };
        primary.changes_since(self).into_iter().filter_map(lost).collect()
    }

    /// Names a local ACL row for `lost_at`; `None` if it does not exist, or if replacing it loses nothing.
    fn describe(&self, key: &AclKey, primary: &Self) -> Option<String> {
        match key {
            AclKey::Policy(id) if AclPolicy::is_built_in(*id) => None,
            AclKey::Policy(id) => Some(format!("policy {:?}", self.acl.policy(*id)?.name)),
            AclKey::Role(id) => Some(format!("role {:?}", self.acl.role(*id)?.name)),
            AclKey::Token(accessor) => {
                let token = self.acl.token(*accessor)?;
                let is_unused = *accessor == Token::ANONYMOUS && token.grants == Grants::default();
                let has_twin = primary.acl.token_by(&token.digest).is_some_and(|twin| twin.grants == token.grants);
                (!is_unused && !has_twin).then(|| format!("token {accessor} {:?}", token.description))
            }
            AclKey::Method(_) | AclKey::Binding(_) => None,
        }
    }
}

impl Store {
    /// The rows that this datacenter shares, or has copied.
    pub fn shared_rows(&self) -> SharedRows {
        SharedRows { acl: self.acl().clone(), entries: self.mesh.entries.clone() }
    }

    /// The index of the last change to the replicated rows or the CA's roots.
    pub fn shared_index(&self) -> Index {
        let ca = self.authority().map_or(Index(0), |authority| authority.modify_index);
        self.acl().index().max(self.mesh.entries.index).max(ca)
    }

    /// Whether anything was written to the shared rows, beyond those that every datacenter has.
    pub fn has_shared_rows(&self) -> bool {
        // All other ACL rows are written with a token that descends from the bootstrap token.
        self.acl().bootstrapped() != Index(0) || !self.mesh.entries.rows().is_empty()
    }
}

impl Command {
    /// Whether it writes something that only a primary datacenter may.
    pub fn is_shared(&self, store: &Store) -> bool {
        let is_shared = |key: &AclKey| match key {
            AclKey::Policy(_) | AclKey::Role(_) => true,
            // Treat an unknown token as global: it may exist in the primary, and not be replicated yet.
            AclKey::Token(accessor) => store.acl().token(*accessor).is_none_or(|token| !token.local),
            AclKey::Method(_) | AclKey::Binding(_) => false,
        };
        match self {
            Self::Acl(AclCommand::Create(row) | AclCommand::Update(row)) => {
                row.token().map_or_else(|| is_shared(&row.key()), |token| !token.local)
            }
            Self::Acl(AclCommand::Delete(key)) => is_shared(key),
            Self::Acl(AclCommand::Bootstrap { .. }) | Self::Mesh(_) | Self::Authority(_) | Self::Signing(_) => true,
            _ => false,
        }
    }
}
