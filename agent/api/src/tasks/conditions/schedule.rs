//! When an agent requests the status of all servers. A client agent does so rarely while the heartbeats of its home
//! server show nothing new, since it has no connection to the others.

use super::clock_skew;
use crate::forward;
use crate::host::Host;
use crate::state::home::Heartbeat;
use lictor_base::time::Instant;
use lictor_catalog::model::Condition;
use std::net::SocketAddr;
use std::time::Duration;

/// The time between two routine examinations: all agents together make fewer than one in two seconds.
const ROUTINE_PER_MEMBER: Duration = Duration::from_secs(2);
const ROUTINE_MIN: Duration = Duration::from_secs(180);
/// In a large cluster, the examinations after a change of the servers are spread over this time.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Schedule {
    /// `None` until the servers are known.
    next: Option<Instant>,
    servers: Vec<SocketAddr>,
    /// The last examination has found a problem with the servers.
    has_problem: bool,
    /// What the home server's clock said about this machine's then.
    skew: Option<Condition>,
}

fn members<H: Host>(host: &H) -> u32 {
    u32::try_from(host.local().members.len()).unwrap_or(u32::MAX)
}

fn heartbeat<H: Host>(host: &H) -> Option<Heartbeat> {
    host.state()?.home.heartbeat().filter(|heartbeat| heartbeat.status.is_some())
}

impl Schedule {
    /// The last heartbeat, if it can replace an examination.
    pub(super) fn sufficient_heartbeat<H: Host>(&mut self, host: &H) -> Option<Heartbeat> {
        self.note_servers(host);
        let known = host.state()?.servers();
        let is_due = self.has_problem
            || self.next.is_some_and(|next| host.now() >= next)
            || self.servers.iter().any(|server| known.is_unreachable(*server));
        heartbeat(host).filter(|heartbeat| !is_due && clock_skew(&[heartbeat.ahead_ms]) == self.skew)
    }

    pub(super) fn record<H: Host>(&mut self, host: &H, has_problem: bool) {
        self.note_servers(host);
        let interval = ROUTINE_MIN.max(ROUTINE_PER_MEMBER * members(host));
        self.next = Some(host.now() + interval + host.rng().span(interval / 2));
        self.has_problem = has_problem;
        self.skew = heartbeat(host).and_then(|heartbeat| clock_skew(&[heartbeat.ahead_ms]));
    }

    fn note_servers<H: Host>(&mut self, host: &H) {
        let mut servers = forward::servers(host);
        servers.sort_unstable();
        if servers.iter().any(|server| !self.servers.contains(server)) {
            let is_large = forward::is_in_large_cluster(host);
            let window = if is_large { SPREAD_PER_MEMBER * members(host) } else { Duration::ZERO };
            let due = host.now() + host.rng().span(window);
            self.next = Some(self.next.map_or(due, |next| next.min(due)));
        }
        self.servers = servers;
    }
}
