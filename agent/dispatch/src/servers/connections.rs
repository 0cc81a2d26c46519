//! Opens a client agent's direct connections, so that no request waits for their handshakes, and closes idle ones.

use super::state::{Operation, Policy, Prefer, READ_TIMEOUT, Traffic, Urgency};
use super::{Link, timing};
use crate::host::{Host, sleep};
use futures_util::future::join;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind};
use lictor_base::backoff::Backoff;
use lictor_base::sync::lock;
use std::time::Duration;

/// The rate of requests per second above which they get a connection of their own, on which they are batched.
const RATE_MAX: u32 = 16;
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

pub async fn run<H: Host>(host: &H) {
    join(open_on_demand(host), close_idle(host)).await;
}

async fn open_on_demand<H: Host>(host: &H) {
    let servers = host.state().servers();
    let mut backoff = RETRY;
    loop {
        servers.new_demand.notified().await;
        let Some(server) = lock(&servers.demand).server.take() else { continue };
        // The probe opens the connection. If it is open already, the response clears its recorded problem.
        let link = Link::to(host, server, Traffic::Bulk, Urgency::Background);
        if Box::pin(link.registration(READ_TIMEOUT)).await.is_ok() {
            backoff = RETRY;
        }
        sleep(host, timing(host).stretched(backoff.delay(&mut host.rng()))).await;
    }
}

async fn close_idle<H: Host>(host: &H) {
    loop {
        sleep(host, host.now().until_tick(IDLE_INTERVAL)).await;
        host.close_idle(timing(host));
    }
}

/// Notes that a request was served on the connection `used`, and decides whether later ones need a better one.
pub(super) fn note_use<H: Host>(host: &H, policy: &Policy<'_>, used: ConnectionKey) {
    if !policy.avoids_handshakes() || host.facts().config.server {
        return;
    }

    let servers = host.state().servers();
    let best = match policy.prefer {
        Prefer::Leader => {
            let table = servers.lock();
            table.leader().filter(|leader| table.contains(*leader)).unwrap_or(used.server)
        }
        _ => used.server,
    };

    let is_application = policy.traffic == Traffic::Application;
    let is_indirect = best != used.server;
    let is_unbatched = is_application && used.kind == ConnectionKind::Shared;
    if !is_indirect && !is_unbatched {
        return;
    }

    let now = host.now();
    let mut demand = lock(&servers.demand);
    if now.since(demand.since) >= Duration::from_secs(1) {
        demand.since = now;
        demand.count = 0;
    }
    demand.count += 1;
    let is_frequent = demand.count > RATE_MAX;
    drop(demand);

    // Connect directly for an application: a failing or overloaded follower would lose or delay its requests.
    // Repeatable ones, such as renewals, do not need that.
    let is_wanted = is_frequent || (is_application && is_indirect && policy.operation != Operation::Repeatable);
    if is_wanted && servers.lock().contains(best) {
        lock(&servers.demand).server = Some(best);
        servers.new_demand.notify_one();
    }
}
