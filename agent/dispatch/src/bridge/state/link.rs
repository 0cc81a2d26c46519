//! Which servers of Consul respond, and how the connections that they allow are shared.
//!
//! Consul limits the connections from one address. All of lictor's servers may have the same one, so each takes an equal
//! part of what the bridge's own work leaves: half for blocking queries, a quarter for other requests, and a quarter
//! that only renewals may use.

use crate::admission::state::Gate;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// Consul's default, which applies until a server has named its own.
const DEFAULT_LIMIT: usize = 200;
/// For the leader's own work: a blocking query for each list that it copies, and the writes of mirrors.
const RESERVE: usize = 48;
const SHARE_MIN: usize = 8;
const SHARE_MAX: usize = 4096;
/// A frozen server is left within half of the shortest TTL of a session.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// After this time without any response, or without a leader, requests fail at once. The holder of a lock learns of its
/// loss only from a failed query, and must do so before Consul ends its session.
const OUTAGE_MIN: Duration = Duration::from_secs(4);
const ELECTION_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) enum ProbeResult {
    Leader,
    NoLeader,
    /// With the cause.
    Silence(String),
}

#[derive(Debug)]
pub(crate) struct Link {
    /// Which address is used. It rises with each failure.
    pub(crate) turn: AtomicUsize,
    /// Admits the clients' requests that do not block.
    pub(crate) gate: Gate,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// By address.
    servers: BTreeMap<String, Server>,
    own_servers: usize,
}

#[derive(Debug, Default)]
struct Server {
    /// Both are sums over consecutive probes, so that a pause of this process adds little.
    silent_for: Duration,
    leaderless_for: Duration,
    has_no_leader: bool,
    cause: String,
    limit: Option<usize>,
    /// When each blocking query ends at the latest. Consul counts one until then even if it was abandoned.
    waits: Vec<Instant>,
}

impl Server {
    /// The higher, the more useful.
    fn rank(&self) -> u8 {
        if self.silent_for >= SILENCE_MAX { 0 } else { 2 - u8::from(self.has_no_leader) }
    }
}

impl State {
    fn limit(&self) -> usize {
        self.servers.values().filter_map(|server| server.limit).min().unwrap_or(DEFAULT_LIMIT)
    }

    /// The connections that this server may open to each of Consul's.
    fn share(&self) -> usize {
        (self.limit().saturating_sub(RESERVE) / self.own_servers.max(1)).clamp(SHARE_MIN, SHARE_MAX)
    }

    fn avoids(&self, address: &str) -> bool {
        let best = self.servers.values().map(Server::rank).max();
        self.servers.get(address).is_some_and(|server| Some(server.rank()) < best)
    }
}

impl Default for Link {
    fn default() -> Self {
        let state = State::default();
        Self { turn: AtomicUsize::new(0), gate: Gate::standalone(state.share() / 4), state: Mutex::new(state) }
    }
}

impl Link {
    /// The lowest limit of connections with which a bridge starts.
    pub(crate) const fn limit_min(own_servers: usize) -> usize {
        RESERVE + own_servers * SHARE_MIN
    }

    /// Forgets the results of probes, which may have used other credentials.
    pub(crate) fn reset(&self, addresses: &[String]) {
        let servers = &mut lock(&self.state).servers;
        let mut former = std::mem::take(servers);
        for address in addresses {
            let Server { limit, waits, .. } = former.remove(address).unwrap_or_default();
            servers.insert(address.clone(), Server { limit, waits, ..Server::default() });
        }
    }

    fn update(&self, address: &str, change: impl FnOnce(&mut Server)) {
        if let Some(server) = lock(&self.state).servers.get_mut(address) {
            change(server);
        }
    }

    /// `duration`: the time since the last probe of this server.
    pub(crate) fn record_probe(&self, address: &str, result: ProbeResult, duration: Duration) {
        self.update(address, |server| {
            let has_leader = matches!(result, ProbeResult::Leader);
            server.leaderless_for = if has_leader { Duration::ZERO } else { server.leaderless_for + duration };
            if let ProbeResult::Silence(cause) = result {
                server.silent_for += duration;
                server.cause = cause;
            } else {
                server.silent_for = Duration::ZERO;
                server.has_no_leader = !has_leader;
            }
        });
    }

    pub(crate) fn set_limit(&self, address: &str, limit: usize) {
        self.update(address, |server| server.limit = Some(limit));
    }

    /// Divides the limit among so many servers of this cluster.
    pub(crate) fn divide(&self, own_servers: usize) {
        let mut state = lock(&self.state);
        state.own_servers = own_servers;
        self.gate.set_capacity(state.share() / 4);
    }

    /// Consul's limit, and how many blocking queries of this server fit into it. `None` if a higher one would not help.
    pub(crate) fn capacity(&self) -> Option<(usize, usize)> {
        let state = lock(&self.state);
        (state.share() < SHARE_MAX).then(|| (state.limit(), state.share() / 2 * state.servers.len()))
    }

    /// Whether another server is more useful.
    pub(crate) fn avoids(&self, address: &str) -> bool {
        lock(&self.state).avoids(address)
    }

    pub(crate) fn is_silent(&self, address: &str) -> bool {
        lock(&self.state).servers.get(address).is_some_and(|server| server.rank() == 0)
    }

    /// Why no server can serve a request, if so.
    pub(crate) fn outage(&self, needs_leader: bool) -> Option<String> {
        let servers = &lock(&self.state).servers;
        let first = servers.values().next()?;
        if servers.values().all(|server| server.silent_for >= OUTAGE_MIN) {
            return Some(first.cause.clone());
        }
        let is_leaderless = needs_leader && servers.values().all(|server| server.leaderless_for >= ELECTION_MAX);
        is_leaderless.then(|| "none of its servers has a leader".to_owned())
    }

    /// The address of a server that has room for a blocking query. The room is taken until `end`, or [`Self::end_wait`].
    pub(crate) fn begin_wait(&self, now: Instant, end: Instant) -> Option<String> {
        let mut state = lock(&self.state);
        for server in state.servers.values_mut() {
            server.waits.retain(|end| *end > now);
        }
        let room = state.share() / 2;
        let usable =
            state.servers.iter().filter(|(address, server)| server.waits.len() < room && !state.avoids(address));
        let address = usable.min_by_key(|(_, server)| server.waits.len())?.0.clone();
        state.servers.get_mut(&address)?.waits.push(end);
        Some(address)
    }

    pub(crate) fn end_wait(&self, address: &str, end: Instant) {
        self.update(address, |server| {
            if let Some(position) = server.waits.iter().position(|other| *other == end) {
                server.waits.swap_remove(position);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn link() -> Link {
        let link = Link::default();
        link.reset(&["a".to_owned(), "b".to_owned()]);
        link
    }

    #[test]
    fn an_abandoned_query_keeps_its_room_until_its_end() {
        let link = link();
        let now = Instant::default();
        link.set_limit("b", 108);
        link.divide(3);
        let fill = |now| std::iter::from_fn(|| link.begin_wait(now, now + 30 * SECOND)).count();
        assert_eq!((fill(now), link.capacity()), (20, Some((108, 20))));
        link.end_wait("a", now + 30 * SECOND);
        assert_eq!(fill(now + 29 * SECOND), 1);
        assert_eq!(fill(now + 30 * SECOND), 19);
    }

    #[test]
    fn an_outage_needs_every_server_and_an_election_gets_more_time() {
        let link = link();
        link.record_probe("a", ProbeResult::Silence("timeout".to_owned()), 10 * SECOND);
        assert!(link.avoids("a") && link.outage(true).is_none());
        link.record_probe("b", ProbeResult::NoLeader, 9 * SECOND);
        assert!(link.avoids("a") && !link.avoids("b") && link.outage(true).is_none());
        link.record_probe("b", ProbeResult::NoLeader, SECOND);
        assert!(link.outage(true).is_some() && link.outage(false).is_none());
        link.record_probe("b", ProbeResult::Silence("refused".to_owned()), 4 * SECOND);
        assert_eq!(link.outage(false).as_deref(), Some("timeout"));
        link.record_probe("a", ProbeResult::Leader, SECOND);
        assert!(link.avoids("b") && link.outage(true).is_none());
    }
}
