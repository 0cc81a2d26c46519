//! When an agent requests the status of all servers. A client agent does so rarely while the heartbeats of its home
//! server show nothing new, since it has no connection to the others.

use super::clock_skew;
use crate::forward;
use crate::host::{Host, member_count};
use crate::servers::state::home::Heartbeat;
use lictor_base::time::Instant;
use lictor_catalog::model::Condition;
use std::net::SocketAddr;
use std::time::Duration;

/// The time between two routine examinations: all agents together make fewer than one in two seconds.
const ROUTINE_PER_MEMBER: Duration = Duration::from_secs(2);
const ROUTINE_MIN: Duration = Duration::from_secs(180);
/// In a large cluster, the examinations after a server has joined or failed to respond are spread over this time.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Schedule {
    /// `None` until the servers are known.
    next: Option<Instant>,
    servers: Vec<SocketAddr>,
    /// The last examination has found a problem with the servers.
    has_problem: bool,
    /// It has covered only the home server.
    is_partial: bool,
    /// What the home server's clock said about this machine's then.
    skew: Option<Condition>,
    /// `next` takes an unreachable server into account.
    is_recheck_scheduled: bool,
}

fn heartbeat<H: Host>(host: &H) -> Option<Heartbeat> {
    host.state().home.heartbeat().filter(|heartbeat| heartbeat.status.is_some())
}

impl Schedule {
    /// The last heartbeat, if it can replace an examination.
    pub(super) fn sufficient_heartbeat<H: Host>(&mut self, host: &H) -> Option<Heartbeat> {
        self.note_servers(host);
        heartbeat(host).filter(|heartbeat| !self.has_problem && !self.is_due(host, heartbeat))
    }

    /// The servers for the next examination. After an outage all agents have a problem, so in a very large cluster
    /// they examine only their home server until that sends heartbeats again.
    pub(super) fn servers_to_examine<H: Host>(&mut self, host: &H) -> Vec<SocketAddr> {
        let has_other_problem = self.has_problem && !self.is_partial;
        let needs_all = heartbeat(host).is_some_and(|heartbeat| has_other_problem || self.is_due(host, &heartbeat));
        self.is_partial = !needs_all && forward::is_in_very_large_cluster(host);
        if self.is_partial { forward::servers_from_home(host) } else { forward::servers(host) }
    }

    pub(super) fn record<H: Host>(&mut self, host: &H, has_problem: bool) {
        self.note_servers(host);
        self.has_problem = has_problem;
        // One server does not show whose clock is wrong.
        self.skew = heartbeat(host).filter(|_| !self.is_partial).and_then(|one| clock_skew(&[one.ahead_ms]));
        if !self.is_partial {
            self.is_recheck_scheduled = false;
            let interval = ROUTINE_MIN.max(ROUTINE_PER_MEMBER * member_count(host));
            self.next = Some(host.now() + interval + host.rng().span(interval / 2));
        }
    }

    /// Whether all servers must be examined despite this heartbeat.
    fn is_due<H: Host>(&self, host: &H, heartbeat: &Heartbeat) -> bool {
        self.next.is_some_and(|next| host.now() >= next)
            || clock_skew(&[heartbeat.ahead_ms]) != self.skew
            || (self.has_unreachable_server(host) && !forward::is_in_very_large_cluster(host))
    }

    fn has_unreachable_server<H: Host>(&self, host: &H) -> bool {
        self.servers.iter().any(|server| host.state().servers().is_unreachable(*server))
    }

    fn note_servers<H: Host>(&mut self, host: &H) {
        let mut servers = forward::servers(host);
        servers.sort_unstable();
        // One time is drawn for each examination: the earliest of many would undo the spread.
        let needs_recheck = self.has_unreachable_server(host) && !self.is_recheck_scheduled;
        self.is_recheck_scheduled |= needs_recheck;
        if servers.iter().any(|server| !self.servers.contains(server)) || needs_recheck {
            let is_large = forward::is_in_large_cluster(host);
            let window = if is_large { SPREAD_PER_MEMBER * member_count(host) } else { Duration::ZERO };
            let due = host.now() + host.rng().span(window);
            self.next = Some(self.next.map_or(due, |next| next.min(due)));
        }
        self.servers = servers;
    }
}
