//! When an agent requests the status of all servers. A client agent does so rarely while the heartbeats of its home
//! server show nothing new, since it has no connection to the others.

use super::clock_skew;
use crate::host::Host;
use crate::servers;
use crate::servers::state::Heartbeat;
use lictor_base::time::Instant;
use lictor_catalog::model::Condition;
use std::net::SocketAddr;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Schedule {
    /// When the status of all servers is requested next; `None` until the servers are known.
    next: Option<Instant>,
    servers: Vec<SocketAddr>,
    /// The last examination has found a problem with the servers.
    has_problem: bool,
    /// The last examination has found a problem although the home server sent heartbeats.
    has_other_problem: bool,
    /// The last examination has covered only the home server.
    is_partial: bool,
    /// The clock skew that the home server's heartbeat showed at the last examination.
    skew: Option<Condition>,
    /// Whether `next` has already been moved up because a server was unreachable.
    is_recheck_scheduled: bool,
}

fn heartbeat<H: Host>(host: &H) -> Option<Heartbeat> {
    host.state().servers().heartbeat()
}

impl Schedule {
    /// The last heartbeat, if it can replace an examination.
    pub(super) fn sufficient_heartbeat<H: Host>(&mut self, host: &H) -> Option<Heartbeat> {
        self.note_servers(host);
        heartbeat(host).filter(|heartbeat| !self.has_problem && !self.is_due(host, heartbeat))
    }

    /// The servers whose status to request next. In an outage all agents do so, and so start with their home server.
    pub(super) fn servers_to_examine<H: Host>(&mut self, host: &H) -> Vec<SocketAddr> {
        let needs_all =
            heartbeat(host).is_some_and(|heartbeat| self.has_other_problem || self.is_due(host, &heartbeat));
        self.is_partial = !needs_all && !servers::table(host).may_dial_all(host.now());
        if self.is_partial { Vec::from_iter(servers::table(host).home_server()) } else { servers::addresses(host) }
    }

    pub(super) fn record<H: Host>(&mut self, host: &H, has_problem: bool) {
        self.note_servers(host);
        self.has_problem = has_problem;
        if self.is_partial {
            // One server does not show whose clock is wrong.
            self.skew = None;
            self.has_other_problem = false;
            return;
        }
        let heartbeat = heartbeat(host);
        self.has_other_problem = has_problem && heartbeat.is_some();
        self.skew = heartbeat.and_then(|heartbeat| clock_skew(&[heartbeat.ahead_ms]));
        self.is_recheck_scheduled = false;
        let interval = servers::timing(host).routine_interval();
        self.next = Some(host.now() + interval + host.rng().span(interval / 2));
    }

    /// Whether all servers must be examined despite this heartbeat.
    fn is_due<H: Host>(&self, host: &H, heartbeat: &Heartbeat) -> bool {
        self.next.is_some_and(|next| host.now() >= next) || clock_skew(&[heartbeat.ahead_ms]) != self.skew
    }

    fn note_servers<H: Host>(&mut self, host: &H) {
        let servers = servers::addresses(host);
        if servers.iter().any(|server| !self.servers.contains(server)) {
            self.examine_within(host, servers::timing(host).new_server_spread());
        }
        self.servers = servers;
        // Draw only one random time for each examination: the earliest of many would defeat the jitter.
        if !self.is_recheck_scheduled && servers::table(host).has_dial_failure(host.now()) {
            self.is_recheck_scheduled = true;
            self.examine_within(host, servers::timing(host).failed_server_spread());
        }
    }

    fn examine_within<H: Host>(&mut self, host: &H, spread: Duration) {
        let due = host.now() + host.rng().span(spread);
        self.next = Some(self.next.map_or(due, |next| next.min(due)));
    }
}
