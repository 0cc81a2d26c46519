//! Connections to servers, as `runtime/src/rpc/pool.rs` keeps them, and the load balancer that some agents use.

use super::host::SimHost;
use super::node::RPC_PORT;
use super::rpc::{CONNECT_TIMEOUT, Request};
use super::world::World;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_dispatch::host::{Clock as _, Machine as _};
use lictor_dispatch::servers::state::Timing;
use lictor_dispatch::tasks::servers::ServerLookup as _;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;

/// The address of the load balancer, which leads each new connection to any server that runs, and never closes one.
pub(super) const BALANCER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 255, 0, 1)), RPC_PORT);
/// The name by which the load balancer finds the servers that run.
pub(super) const BACKENDS_NAME: &str = "backends.test";

/// An open connection, as the server that it reaches, or a pending attempt. It is busy while a request holds a clone.
pub(super) type Connection = Arc<OnceCell<Result<SocketAddr, RpcError>>>;

fn server_of(connection: &Connection) -> Option<SocketAddr> {
    connection.get()?.as_ref().ok().copied()
}

/// The connections of a process, each with the time of its last use.
#[derive(Clone, Default)]
pub(super) struct Pool(Arc<Mutex<BTreeMap<ConnectionKey, (Connection, Instant)>>>);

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
            .filter(|(_, (connection, _))| server_of(connection).is_some())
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

    /// Closes the connections for which `is_selected` is true, given the key and the server actually reached.
    pub(super) fn close(&self, is_selected: impl Fn(ConnectionKey, SocketAddr) -> bool) {
        lock(&self.0).retain(|key, (connection, _)| {
            !connection.initialized() || !is_selected(*key, server_of(connection).unwrap_or(key.server))
        });
    }

    pub(super) fn remove(&self, connection: &Connection) {
        lock(&self.0).retain(|_, (other, _)| !Arc::ptr_eq(other, connection));
    }

    pub(super) fn promote_spare(&self, server: SocketAddr) {
        let mut pool = lock(&self.0);
        let Some(spare) = pool.remove(&ConnectionKey { server, kind: ConnectionKind::Spare }) else { return };
        pool.retain(|key, _| key.server != server);
        pool.insert(ConnectionKey { server, kind: ConnectionKind::Shared }, spare);
    }

    /// The server at the end of an open connection.
    pub(super) fn server_of(&self, key: ConnectionKey) -> Option<SocketAddr> {
        server_of(&lock(&self.0).get(&key)?.0)
    }
}

impl SimHost {
    /// Waits for an open connection, and returns it with its server. Those to other datacenters skip the handshake.
    pub(super) async fn connect(&self, to: ConnectionKey) -> Result<(SocketAddr, Connection), RpcError> {
        if to.kind.is_remote() {
            return Ok((to.server, Connection::default()));
        }
        let connection = self.pool.get(to, self.now());
        let server = connection.get_or_init(|| self.greet(to)).await.clone()?;
        Ok((server, connection))
    }

    /// The server that a new connection to this address reaches.
    pub(super) async fn route(&self, address: SocketAddr) -> Result<SocketAddr, RpcError> {
        if address != BALANCER {
            return Ok(address);
        }
        let mut servers = self.look_up(BACKENDS_NAME).await.or(Err(RpcError::NotSent))?;
        self.rng().shuffle(&mut servers);
        servers.pop().ok_or(RpcError::NotSent)
    }

    async fn greet(&self, to: ConnectionKey) -> Result<SocketAddr, RpcError> {
        let mut timeout = Duration::from_nanos(CONNECT_TIMEOUT);
        if matches!(to.kind, ConnectionKind::Shared | ConnectionKind::Spare) {
            timeout += self.state.servers().lock().timing().timeout_extension();
        }
        let server = self.route(to.server).await?;
        for step in [Request::Handshake, Request::Hello] {
            match self.send(server, step, timeout).await {
                Ok(_) => {}
                Err(RpcError::Lost) => return Err(RpcError::NotSent),
                Err(error) => return Err(error),
            }
        }
        Ok(server)
    }
}

impl World {
    /// Makes an agent forget its open connections to a server.
    pub(super) fn close_connections(&self, node: usize, server: usize) {
        if let Some((process, server)) = self.process(node).zip(self.nodes.get(server)) {
            process.host.pool.close(|_, end| end == server.rpc_address());
        }
    }

    /// The number of open connections at a server.
    pub(super) fn connections_to(&self, server: usize) -> u64 {
        let address = self.nodes[server].rpc_address();
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.flat_map(|process| process.host.pool.open()).filter(|key| key.server == address).count() as u64
    }
}
