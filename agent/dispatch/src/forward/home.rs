//! Sends a client agent's own requests to its home server, so that it needs one connection at rest.

use super::{servers, servers_from_leader};
use crate::host::Host;
use crate::servers::state::VERY_LARGE_CLUSTER;
use bytes::Bytes;
use lictor_api::rpc::views::{REGISTRATION, Registration};
use lictor_api::rpc::{self, Failed};
use lictor_base::backoff::stretch;
use std::net::SocketAddr;
use std::time::Duration;

/// A server forwards an agent's writes if it was in contact with its leader this recently.
const FORWARDING_AGE_MAX: Duration = Duration::from_millis(400);
/// How long a write waits to learn that.
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);

/// Whether this is a client agent among so many that their handshakes would burden the servers.
pub(crate) fn is_in_large_cluster<H: Host>(host: &H) -> bool {
    !host.facts().config.server && stretch(host.local().members.len()) > 1
}

/// Whether those handshakes would keep the servers busy for seconds.
pub(crate) fn is_in_very_large_cluster<H: Host>(host: &H) -> bool {
    !host.facts().config.server && host.local().members.len() > VERY_LARGE_CLUSTER
}

/// The server that should be this client agent's home, among `servers`.
pub(crate) fn assigned_server<H: Host>(host: &H, servers: &[SocketAddr]) -> Option<SocketAddr> {
    let state = host.state();
    state.home.assigned(servers, &host.local().members, host.facts().node_id)
}

/// As [`servers`], with the home server first, which the subscription chooses. A very large cluster gets only that one:
/// if all agents of a slow server turned to the others, their handshakes would slow those too.
pub(crate) fn servers_from_home<H: Host>(host: &H) -> Vec<SocketAddr> {
    let mut servers = servers(host);
    if host.facts().config.server {
        return servers;
    }
    let state = host.state();
    let current = state.home.current().filter(|current| servers.contains(current));
    let home = current.or_else(|| assigned_server(host, &servers));
    servers.sort_by_key(|server| Some(*server) != home);
    if is_in_very_large_cluster(host) {
        servers.truncate(1);
    }
    state.servers().postpone_unhelpful(&mut servers, host.now());
    servers
}

/// The age of a server's state, and this agent's node in it. `None` from an earlier release.
pub(crate) async fn request_registration<H: Host>(
    host: &H,
    server: SocketAddr,
    timeout: Duration,
) -> Result<Option<Registration>, Failed> {
    let requested = host.now();
    let Some(response) = host.request(server, REGISTRATION, Bytes::new(), timeout).await? else { return Ok(None) };
    let registration: Registration = rpc::decode(&response).or(Err(Failed::Lost))?;
    host.state().home.note_confirmation(server, requested - registration.stamp.age);
    Ok(Some(registration))
}

/// The servers for a write of this client agent, in order. A write that is lost on the way would delay all later ones
/// for seconds, so the home server must have been in contact with both this agent and the leader a moment ago.
pub(crate) async fn servers_for_own_write<H: Host>(host: &H) -> Vec<SocketAddr> {
    let state = host.state();
    if state.home.count_write(host.now()) {
        return servers_from_leader(host);
    }
    let servers = servers_from_home(host);
    let [home, _, ..] = servers[..] else { return servers };
    if state.home.is_confirmed_since(home, host.now() - FORWARDING_AGE_MAX) {
        return servers;
    }
    let probe = request_registration(host, home, PROBE_TIMEOUT).await;
    if probe
        .is_ok_and(|registration| registration.is_some_and(|registration| registration.stamp.age < FORWARDING_AGE_MAX))
    {
        return servers;
    }
    state.servers().unserved(home, host.now());
    let mut servers = servers_from_leader(host);
    servers.sort_by_key(|server| *server == home);
    servers
}
