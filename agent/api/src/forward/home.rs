//! Sends a client agent's own requests to its home server, so that it needs one connection at rest.

use super::{servers, servers_from_leader, stretched};
use crate::host::Host;
use crate::rpc::ECHO;
use bytes::Bytes;
use std::net::SocketAddr;
use std::time::Duration;

/// A server that has responded within this time counts as reachable.
const RESPONSE_AGE_MAX: Duration = Duration::from_millis(250);
/// How long a write waits to learn whether the home server is reachable.
const ECHO_TIMEOUT: Duration = Duration::from_millis(400);

/// The server that should be this client agent's home, among `servers`.
pub(crate) fn assigned_server<H: Host>(host: &H, servers: &[SocketAddr]) -> Option<SocketAddr> {
    let state = host.state().filter(|_| !host.facts().config.server)?;
    state.home.assigned(servers, &host.local().members, host.facts().node_id)
}

/// As [`servers`], with that of the subscription first, or else the assigned one.
pub(crate) fn servers_from_home<H: Host>(host: &H) -> Vec<SocketAddr> {
    let mut servers = servers(host);
    let Some(state) = host.state() else { return servers };
    let home = state.cache().subscribed_server().or_else(|| assigned_server(host, &servers));
    servers.sort_by_key(|server| Some(*server) != home);
    state.servers().postpone_unhelpful(&mut servers, host.now());
    servers
}

/// The servers for a write of this client agent, in order. A write to a machine that is gone would delay all later ones
/// for seconds, so the home server must have responded a moment ago.
pub(crate) async fn servers_for_own_write<H: Host>(host: &H) -> Vec<SocketAddr> {
    let Some(state) = host.state().filter(|state| !state.home.count_write(host.now())) else {
        return servers_from_leader(host);
    };
    let servers = servers_from_home(host);
    let [home, _, ..] = servers[..] else { return servers };
    if state.servers().has_responded_since(home, host.now() - RESPONSE_AGE_MAX)
        || host.request(home, ECHO, Bytes::new(), stretched(host, ECHO_TIMEOUT)).await.is_ok()
    {
        return servers;
    }
    state.servers().unserved(home, host.now());
    let mut servers = servers_from_leader(host);
    servers.sort_by_key(|server| *server == home);
    servers
}
