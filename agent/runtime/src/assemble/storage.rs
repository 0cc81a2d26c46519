//! The third stage of the start: opens the stores of the data directory, and reads what earlier runs have left in them.

use super::StartError;
use super::identity::NodeIdentity;
use crate::os::clock;
use crate::settings::role_config;
use crate::storage::disk::Reopen;
use crate::storage::peers::Peers;
use crate::storage::records::{Records, StoredRecords};
use crate::storage::writer::LocalStore;
use crate::storage::{bootstrap_permit, duplicate, hold, log_store, takeover};
use lictor_base::rng::Rng;
use lictor_config::Resolved;
use lictor_consensus::store;
use lictor_core::server::role::{History, Role};

pub(super) struct Storage {
    pub(super) recovered: RecoveredState,
    /// The cluster and the members that this agent last knew.
    pub(super) peers: Peers,
    /// The Raft log store. `None` on a client agent.
    pub(super) log: Option<ServerLog>,
    /// The store of this agent's own services and checks. `None` under `-dev`.
    pub(super) local: Option<LocalStore>,
}

/// What the state machine starts from.
#[derive(Default)]
pub(super) struct RecoveredState {
    /// A server's replica and its part in consensus.
    pub(super) role: Option<Role>,
    /// The services and checks that were registered with this agent.
    pub(super) registrations: StoredRecords,
}

/// A server's log store, for the disk thread.
pub(super) struct ServerLog {
    pub(super) storage: Box<dyn store::Storage>,
    pub(super) reopen: Reopen,
}

impl Storage {
    pub(super) fn open(config: &Resolved, identity: &NodeIdentity, rng: Rng) -> Result<Self, StartError> {
        let peers = config.data_dir.as_deref().map(Peers::read).unwrap_or_default();
        let mut storage = Self { recovered: RecoveredState::default(), peers, log: None, local: None };
        if config.server {
            let (role, log) = open_server_log(config, identity, rng)?;
            storage.recovered.role = Some(role);
            storage.log = Some(log);
        }
        if let Some(dir) = &identity.data_dir {
            let (mut records, mut registrations) = Records::open(dir.records())?;
            registrations.extend(takeover::registrations(dir.path(), &mut records)?);
            storage.recovered.registrations = registrations;
            storage.local = Some((dir.path().to_owned(), records));
        }
        Ok(storage)
    }
}

/// Opens the log store, and starts the server's role from its content.
fn open_server_log(config: &Resolved, identity: &NodeIdentity, rng: Rng) -> Result<(Role, ServerLog), StartError> {
    let data_dir = identity.data_dir.as_ref();
    if let Some(dir) = data_dir {
        duplicate::check(dir.path())?;
    }
    let has_peers = data_dir.is_some_and(|dir| !dir.peers().is_empty());
    let has_join_addresses = !config.join.names().is_empty();
    let log = log_store::open(data_dir, identity.node_id, has_peers || has_join_addresses)?;

    // Look for signs of an earlier cluster: a server that has lost its log must not bootstrap a second one beside it.
    let history = if bootstrap_permit::is_missing(config) {
        History::PermitUsed
    } else if log.has_orphans {
        History::Log
    } else if has_peers {
        History::Peers
    } else if config.bootstrap_expect == 1 && has_join_addresses {
        // The join addresses may lead to an existing cluster, so do not bootstrap alone before trying them.
        History::Unknown
    } else {
        History::None
    };
    let now = clock::now();
    let mut role = Role::start(role_config(config, identity.node_id), &log.recovered, log.snapshot, rng, now)?;
    role.set_integrity(log.integrity);
    if log.is_read_only {
        role.set_read_only();
    }
    role.set_hold(data_dir.and_then(|dir| hold::read(dir.path())));
    role.set_history(history);
    if let (Some(dir), Some(_)) = (data_dir, role.tags().cluster)
        && let Err(error) = bootstrap_permit::remove(dir.path())
    {
        tracing::warn!("cannot remove {} from {}: {error}", bootstrap_permit::PERMIT, dir.path().display());
    }

    let reopen = log_store::reopener(data_dir, identity.node_id, role.tags().engine);
    Ok((role, ServerLog { storage: log.storage, reopen }))
}
