//! Connections to servers, as `runtime/src/rpc/pool.rs` keeps them.

use super::host::SimHost;
use super::rpc::{CONNECT_TIMEOUT, Request};
use super::world::World;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_dispatch::host::Host as _;
use lictor_dispatch::servers::state::Timing;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;

/// A connection, or the attempt to open one. It is not idle while a request holds a reference.
pub(super) type Connection = Arc<OnceCell<Result<(), RpcError>>>;

/// The connections of a process, each with the time of its last use.
#[derive(Default)]
pub(super) struct Pool(Mutex<BTreeMap<ConnectionKey, (Connection, Instant)>>);

impl Pool {
    fn get(&self, key: ConnectionKey, now: Instant) -> Connection {
        let mut pool = lock(&self.0);
        let (connection, last_used) = pool.entry(key).or_default();
        if matches!(connection.get(), Some(Err(_))) {
            *connection = Connection::default();
        }
        *last_used = now;
        Arc::clone(connection)
    }

    pub(super) fn open(&self) -> Vec<ConnectionKey> {
        lock(&self.0)
            .iter()
            .filter(|(_, (connection, _))| connection.get() == Some(&Ok(())))
            .map(|(key, _)| *key)
            .collect()
    }

    pub(super) fn close_idle(&self, now: Instant, timing: Timing) {
        lock(&self.0).retain(|key, (connection, last_used)| {
            if Arc::strong_count(connection) > 1 {
                *last_used = now;
            }
            now.since(*last_used) < timing.idle_timeout(key.kind)
        });
    }

    pub(super) fn close(&self, is_selected: impl Fn(ConnectionKey) -> bool) {
        lock(&self.0).retain(|key, (connection, _)| !is_selected(*key) || !connection.initialized());
    }
}

impl SimHost {
    /// Waits until a connection is open. One to another datacenter needs no handshake here.
    pub(super) async fn connect(&self, to: ConnectionKey) -> Result<Connection, RpcError> {
        if to.kind.is_remote() {
            return Ok(Connection::default());
        }
        let connection = self.pool.get(to, self.now());
        connection.get_or_init(|| self.greet(to)).await.clone()?;
        Ok(connection)
    }

    async fn greet(&self, to: ConnectionKey) -> Result<(), RpcError> {
        let mut timeout = Duration::from_nanos(CONNECT_TIMEOUT);
        if to.kind == ConnectionKind::Shared {
            timeout += self.state.servers().lock().timing().timeout_extension();
        }
        for step in [Request::Handshake, Request::Hello] {
            match self.send(to.server, step, timeout).await {
                Ok(_) => {}
                Err(RpcError::Lost) => return Err(RpcError::NotSent),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl World {
    /// Makes an agent forget its open connections to a server.
    pub(super) fn close_connections(&self, node: usize, server: usize) {
        if let Some((process, server)) = self.process(node).zip(self.nodes.get(server)) {
            process.host.pool.close(|key| key.server == server.rpc_address());
        }
    }

    /// The number of open connections at a server.
    pub(super) fn connections_to(&self, server: usize) -> u64 {
        let address = self.nodes[server].rpc_address();
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.flat_map(|process| process.host.pool.open()).filter(|key| key.server == address).count() as u64
    }
}
