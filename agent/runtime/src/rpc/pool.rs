//! Shared connections to servers, opened when needed. One caller opens a connection while the others wait for it. A
//! broken connection is forgotten, and the next call opens another. A client agent also closes idle ones.

use super::client::Sender;
use crate::limits::pacing::Pacer;
use crate::os::clock;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind};
use lictor_api::rpc::{Failed, Paths};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_dispatch::servers::state::Timing;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use tokio::sync::OnceCell;

/// Maximum number of concurrent calls on one connection; further calls get another. Servers allow twice as many, so
/// that no call waits for a free stream.
pub(super) const CALLS_MAX: usize = 8192;

/// An open connection, and the RPC paths that its server supports.
#[derive(Clone, Debug)]
pub(super) struct ServerConnection {
    pub(super) sender: Sender,
    pub(super) paths: Arc<Paths>,
    /// Lets small messages overtake large ones. Only connections to another datacenter have one.
    pub(super) pacer: Option<Pacer>,
    /// Set while a large subscription update is arriving, behind which a response would have to wait.
    pub(super) is_congested: Arc<AtomicBool>,
}

impl ServerConnection {
    pub(super) fn new(sender: Sender, greeting: &[u8], pacer: Option<Pacer>) -> Self {
        let paths = Arc::new(Paths::read(greeting));
        Self { sender, paths, pacer, is_congested: Arc::default() }
    }
}

/// A connection, or the attempt to open one. Each call holds a reference until it is answered, so the references count
/// the calls.
pub(super) type PooledConnection = Arc<OnceCell<Result<ServerConnection, Failed>>>;

#[derive(Debug, Default)]
pub(super) struct ConnectionPool(Mutex<BTreeMap<ConnectionKey, Connections>>);

#[derive(Debug, Default)]
struct Connections {
    all: Vec<PooledConnection>,
    last_used: Instant,
}

/// Whether a connection is open, or is being opened by a caller that still waits for it.
fn is_usable(pooled: &PooledConnection) -> bool {
    match pooled.get() {
        Some(Ok(connection)) => !connection.sender.is_closed(),
        Some(Err(_)) => false,
        None => Arc::strong_count(pooled) > 1,
    }
}

impl ConnectionPool {
    /// A connection to this server with capacity for one more call.
    pub(super) fn get(&self, key: ConnectionKey) -> PooledConnection {
        let mut pool = lock(&self.0);
        let has_capacity = |pooled: &&PooledConnection| is_usable(pooled) && Arc::strong_count(pooled) <= CALLS_MAX;
        if let Some(Connections { all, last_used }) = pool.get_mut(&key) {
            *last_used = clock::now();
            // Additional connections are closed when they have no calls left.
            while all.len() > 1 && all.last().is_some_and(|last| Arc::strong_count(last) == 1) {
                all.pop();
            }
            if let Some(pooled) = all.iter().find(has_capacity) {
                return Arc::clone(pooled);
            }
        }

        // Also forget the connections to servers that have moved or gone.
        pool.retain(|_, connections| {
            connections.all.retain(is_usable);
            !connections.all.is_empty()
        });

        let pooled = PooledConnection::default();
        let connections = pool.entry(key).or_default();
        connections.last_used = clock::now();
        connections.all.push(Arc::clone(&pooled));
        pooled
    }

    pub(super) fn open(&self) -> Vec<ConnectionKey> {
        let is_open = |pooled: &PooledConnection| pooled.initialized() && is_usable(pooled);
        lock(&self.0)
            .iter()
            .filter(|(_, connections)| connections.all.iter().any(is_open))
            .map(|(key, _)| *key)
            .collect()
    }

    /// Removes a connection from the pool. It closes once its pending calls have their responses.
    pub(super) fn remove(&self, pooled: &PooledConnection) {
        for connections in lock(&self.0).values_mut() {
            connections.all.retain(|other| !Arc::ptr_eq(other, pooled));
        }
    }

    /// As [`Self::remove`], for all connections with this key.
    pub(super) fn close(&self, key: ConnectionKey) {
        lock(&self.0).remove(&key);
    }

    /// See [`Transport::promote_spare`](lictor_dispatch::host::Transport::promote_spare).
    pub(super) fn promote_spare(&self, server: SocketAddr) {
        let mut pool = lock(&self.0);
        let Some(spare) = pool.remove(&ConnectionKey { server, kind: ConnectionKind::Spare }) else { return };
        pool.retain(|key, _| key.server != server);
        pool.insert(ConnectionKey { server, kind: ConnectionKind::Shared }, spare);
    }

    /// Closes the connections that have been unused for their idle timeout. One with a pending call is in use.
    pub(super) fn close_idle(&self, now: Instant, timing: Timing) {
        lock(&self.0).retain(|key, connections| {
            if connections.all.iter().any(|pooled| Arc::strong_count(pooled) > 1) {
                connections.last_used = now;
            }
            now.since(connections.last_used) < timing.idle_timeout(key.kind)
        });
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        lock(&self.0).values().map(|connections| connections.all.len()).sum()
    }
}
