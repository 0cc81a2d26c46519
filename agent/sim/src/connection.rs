//! Connections to servers (`runtime/src/rpc/pool.rs`), in worlds that charge time. Elsewhere a request needs none.

use super::host::SimHost;
use super::rpc::{CONNECT_TIMEOUT, Request};
use super::world::World;
use lictor_api::rpc::Failed;
use lictor_base::backoff::stretch;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_dispatch::host::Host as _;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

/// As `runtime/src/rpc/client.rs`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);

/// The kind of requests on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// A client agent's own requests, and its subscription.
    Own,
    Short,
    Waiting,
}

/// The shared connections of a process, and its attempts to open them.
pub(super) type Pool = Mutex<BTreeMap<(SocketAddr, Class), Arc<Mutex<Connection>>>>;

#[derive(Default)]
pub(super) struct Connection {
    /// `None` while it is being opened.
    result: Option<Result<(), Failed>>,
    waiters: Vec<Waker>,
    last_used: Instant,
}

/// Keeps a connection from being closed as idle. `None` in a world without connections.
pub(super) type ConnectionUse = Option<Arc<Mutex<Connection>>>;

/// The caller that opens a connection. If it is dropped first, the attempt fails for those who wait.
struct Opener(Arc<Mutex<Connection>>);

impl Drop for Opener {
    fn drop(&mut self) {
        let mut connection = lock(&self.0);
        connection.result.get_or_insert(Err(Failed::NotSent));
        connection.waiters.drain(..).for_each(Waker::wake);
    }
}

impl SimHost {
    pub(super) fn own_class(&self) -> Class {
        if self.facts().config.server { Class::Short } else { Class::Own }
    }

    pub(super) fn timeout_extension(&self, class: Class) -> Duration {
        if class == Class::Own { self.state.servers().timeout_extension() } else { Duration::ZERO }
    }

    /// Closes a client agent's idle connections.
    pub(super) fn close_idle(&self, pool: &Pool) {
        let timeout = IDLE_TIMEOUT * stretch(self.local().members.len());
        lock(pool).retain(|_, connection| {
            let is_used = self.facts().config.server || Arc::strong_count(connection) > 1;
            let mut connection = lock(connection);
            if is_used {
                connection.last_used = self.now();
            }
            self.now().since(connection.last_used) < timeout
        });
    }

    /// Waits until a connection is open.
    pub(super) async fn connect(&self, to: SocketAddr, class: Class) -> Result<ConnectionUse, Failed> {
        let Some(pool) = self.pool.get() else { return Ok(None) };
        self.close_idle(pool);
        let is_usable = |connection: &Arc<Mutex<Connection>>| !matches!(lock(connection).result, Some(Err(_)));
        let shared = lock(pool).get(&(to, class)).cloned().filter(is_usable);
        let connection = shared.clone().unwrap_or_default();
        lock(&connection).last_used = self.now();
        if shared.is_none() {
            lock(pool).insert((to, class), Arc::clone(&connection));
            let opener = Opener(Arc::clone(&connection));
            let result = self.open(to).await;
            lock(&opener.0).result = Some(result);
        }
        std::future::poll_fn(|context| {
            let mut connection = lock(&connection);
            if connection.result.is_none() {
                connection.waiters.push(context.waker().clone());
            }
            connection.result.clone().map_or(Poll::Pending, Poll::Ready)
        })
        .await?;
        Ok(Some(connection))
    }

    /// A client agent fails at once during the backoff after a failure.
    async fn open(&self, to: SocketAddr) -> Result<(), Failed> {
        let known = self.state.servers();
        if self.facts().config.server {
            return self.greet(to).await;
        }
        if !known.may_connect(to, self.now(), &mut self.rng()) {
            return Err(Failed::NotSent);
        }
        let result = self.greet(to).await;
        match result {
            Err(Failed::NotSent | Failed::Lost) => known.connect_failed(to, self.now(), &mut self.rng()),
            Ok(()) | Err(Failed::Refused(_)) => known.connected(to),
        }
        result
    }

    async fn greet(&self, to: SocketAddr) -> Result<(), Failed> {
        for step in [Request::Handshake, Request::Hello] {
            match self.exchange(to, step, Duration::from_nanos(CONNECT_TIMEOUT)).await {
                Ok(_) => {}
                Err(Failed::Lost) => return Err(Failed::NotSent),
                Err(failed) => return Err(failed),
            }
        }
        Ok(())
    }
}

impl World {
    /// Makes an agent forget its open connections to a server.
    pub(super) fn close_connections(&self, node: usize, server: usize) {
        let pool = self.process(node).and_then(|process| process.host.pool.get());
        if let Some((pool, server)) = pool.zip(self.nodes.get(server).map(|server| server.rpc_address())) {
            lock(pool).retain(|(to, _), connection| *to != server || lock(connection).result.is_none());
        }
    }

    /// The number of open connections at a server.
    pub(super) fn connections_to(&self, server: usize) -> u64 {
        let address = self.nodes[server].rpc_address();
        let mut count = 0;
        for host in self.nodes.iter().filter_map(|node| Some(&node.process.as_ref()?.host)) {
            let Some(pool) = host.pool.get() else { continue };
            host.close_idle(pool);
            let pool = lock(pool);
            let shared = pool.range((address, Class::Own)..=(address, Class::Waiting));
            count += shared.filter(|(_, connection)| lock(connection).result == Some(Ok(()))).count();
        }
        count as u64
    }
}
