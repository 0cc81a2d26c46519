//! How an agent sends requests to the servers of its datacenter.
//!
//! A caller describes its request in a [`Policy`], and [`send`] tries the servers. The [`state::ServerTable`] chooses
//! each connection, and a [`Link`] sends on it and records the result in the table. The host only carries bytes.
//!
//! # States of a server
//!
//! | State | After | Until |
//! |---|---|---|
//! | ready | a response that names a leader | |
//! | not serving | a response without a leader, from an old state, or that reports overload | its next good response |
//! | silent | a lost response, or no bytes for 0.4 s and a round trip after a request | any bytes |
//! | down | a connection that could not be opened | a new one, after a backoff; open ones stay in use |
//!
//! Servers are tried in this order, so a state never excludes one. A state expires after 30 s, and when gossip
//! lists the server anew.
//!
//! # Connections
//!
//! A client agent at rest has one connection, to its *home server*. It carries the subscription of the cache, whose
//! heartbeats bring all else that such an agent needs, so no task polls. A small request takes an open connection, since
//! every server forwards to the leader. If a direct connection is worth its handshake, [`connections::run`] opens one in
//! the background. Blocking queries and large requests have connections of their own.
//!
//! A load balancer may lead each connection to another server, and keep it open after that server has lost the leader. So
//! the subscription then tries a spare connection to the same address, and any other such connection is closed.
//!
//! # Invariants
//!
//! - [`send`] never repeats a write that may have been sent. So it probes a server that has not responded a moment ago,
//!   and sends no write to a silent one.
//! - A repeatable request that a caller waits for goes to the next server as well when a probe shows that the first is
//!   silent. A server that is merely slow responds to the probe, so overload does not multiply requests.
//! - The number of members selects no code. It lengthens timeouts and the delays of background work
//!   ([`state::Timing`]), but not the time until a caller's request goes to the next server.

mod client;
pub mod connections;
pub(crate) mod gossip;
mod link;
mod probe;
pub mod state;

pub(crate) use client::{SERVER_HOLD, request};
pub use client::{Verdict, send};
pub use link::Link;
pub use state::{Policy, Prefer, Traffic, Urgency};

use crate::host::Host;
use state::{ServerTable, Timing};
use std::net::SocketAddr;
use std::sync::MutexGuard;

/// Locks the server table, and updates it from gossip. Code that chooses no server locks it directly, which is cheaper.
pub(crate) fn table<H: Host>(host: &H) -> MutexGuard<'_, ServerTable> {
    let mut table = host.state().servers().lock();
    table.update(&host.local().members, host.facts(), || host.rng());
    table
}

/// The live servers of this datacenter, in random order. Those with a problem come last.
pub fn addresses<H: Host>(host: &H) -> Vec<SocketAddr> {
    table(host).addresses(host.now(), &mut host.rng())
}

pub(crate) fn timing<H: Host>(host: &H) -> Timing {
    table(host).timing()
}
