//! Shared connections to servers, opened when needed. One caller opens a connection while the others wait for it. A
//! broken connection is forgotten, and the next call opens another.

use super::client::Sender;
use crate::limits::pacing::Pacer;
use lictor_api::rpc::{Failed, Paths};
use lictor_base::sync::lock;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::OnceCell;

/// Maximum number of concurrent calls on one connection; further calls get another. Servers allow twice as many, so
/// that no call waits for a free stream.
pub(super) const CALLS_MAX: usize = 8192;

/// Kind of calls on a connection: short calls must not queue behind waiting ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Class {
    Short,
    Waiting,
    /// Not shared. Its frames are small, so that a large update shows progress on a slow link.
    Subscription,
    /// To another datacenter. Probes and calls share it, so that a probe shows whether calls get through.
    Remote,
    /// For probes while an upload delays those on the `Remote` connection.
    RemoteProbe,
}

impl Class {
    pub(super) const fn is_remote(self) -> bool {
        matches!(self, Self::Remote | Self::RemoteProbe)
    }
}

/// An open connection, and what the server at its end serves.
#[derive(Clone, Debug)]
pub(super) struct ServerConnection {
    pub(super) sender: Sender,
    pub(super) paths: Arc<Paths>,
    /// Only to another datacenter.
    pub(super) pacer: Option<Pacer>,
}

/// A connection, or the attempt to open one. Each call holds a reference until it is answered, so the references count
/// the calls.
pub(super) type PooledConnection = Arc<OnceCell<Result<ServerConnection, Failed>>>;

/// All shared connections.
#[derive(Debug, Default)]
pub(super) struct ConnectionPool(Mutex<HashMap<(SocketAddr, Class), Vec<PooledConnection>>>);

/// Whether it is open, or being opened by a caller that still waits for it.
fn is_usable(pooled: &PooledConnection) -> bool {
    match pooled.get() {
        Some(Ok(connection)) => !connection.sender.is_closed(),
        Some(Err(_)) => false,
        None => Arc::strong_count(pooled) > 1,
    }
}

impl ConnectionPool {
    /// A connection to this server with capacity for one more call.
    pub(super) fn get(&self, to: SocketAddr, class: Class) -> PooledConnection {
        let mut pool = lock(&self.0);
        let has_capacity = |pooled: &&PooledConnection| is_usable(pooled) && Arc::strong_count(pooled) <= CALLS_MAX;
        if let Some(connections) = pool.get_mut(&(to, class)) {
            // Additional connections are closed when they have no calls left.
            while connections.len() > 1 && connections.last().is_some_and(|last| Arc::strong_count(last) == 1) {
                connections.pop();
            }
            if let Some(pooled) = connections.iter().find(has_capacity) {
                return Arc::clone(pooled);
            }
        }
        // Also forget the connections to servers that have moved or gone.
        pool.retain(|_, pool| {
            pool.retain(is_usable);
            !pool.is_empty()
        });
        let pooled = PooledConnection::default();
        pool.entry((to, class)).or_default().push(Arc::clone(&pooled));
        pooled
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        lock(&self.0).values().map(Vec::len).sum()
    }
}
