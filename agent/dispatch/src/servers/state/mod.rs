//! What an agent knows of its servers, and the choice of a connection for each request.
//!
//! This module never opens a connection, waits or reads a clock. The parent module sends the requests, and passes in
//! its observations with the time.
//!
//! `Servers` shares one `ServerTable` (`table`) between requests and tasks. A caller describes its request in a
//! `Policy` (`policy`), and the table chooses a server and a connection. The result returns as an `Observation`, which
//! updates that server's `ServerRecord` (`record`), and so the order of later attempts.
//!
//! `home` has a client agent's home server and the state of its subscription. `dial_limiter` limits the connections
//! that its background work opens, and `timing` computes the delays that grow with the cluster.

mod dial_limiter;
mod home;
mod policy;
mod record;
mod table;
mod timing;

pub(crate) use home::{Connectivity, Heartbeat, SubscriptionState};
pub use policy::{Operation, Policy, Prefer, Traffic, Urgency};
pub(crate) use record::Problem;
pub use table::ServerTable;
pub(crate) use table::{Choice, Observation};
pub(crate) use timing::READ_TIMEOUT;
pub use timing::Timing;

use lictor_api::rpc::transport::ConnectionKey;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_gossip::ClusterHistory;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Shares the table between requests and tasks.
#[derive(Debug, Default)]
pub struct Servers {
    table: Mutex<ServerTable>,
    history: Mutex<ClusterHistory>,
    pub(crate) new_heartbeat: Notify,
    /// Notified when the configured server addresses of an agent without gossip change.
    pub(crate) new_addresses: Notify,
    pub(super) demand: Mutex<Demand>,
    pub(super) new_demand: Notify,
}

/// The requests that would be better served by a direct connection.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// The start of the current second (`since`), and the number of such requests in it (`count`).
    pub(super) since: Instant,
    pub(super) count: u32,
    /// The server to connect to.
    pub(super) server: Option<SocketAddr>,
}

impl Servers {
    /// Locks the table without updating it from gossip.
    pub fn lock(&self) -> MutexGuard<'_, ServerTable> {
        lock(&self.table)
    }

    /// What gossip has last reported of earlier servers and clusters.
    pub fn history(&self) -> MutexGuard<'_, ClusterHistory> {
        lock(&self.history)
    }

    /// Notes that bytes have arrived on a connection.
    pub fn note_arrival(&self, key: ConnectionKey, now: Instant) {
        self.lock().record(key.server, Observation::Arrival(key.kind), now);
    }

    /// The last heartbeat. The subscription ends if the next one is overdue.
    pub(crate) fn heartbeat(&self) -> Option<Heartbeat> {
        self.lock().home.heartbeat.clone()
    }
}
