//! Which servers of Consul respond, and how the connections that they allow are shared.
//!
//! Consul limits the connections from one address. All of lictor's servers may have the same address, so the limit,
//! less a reserve for the bridge's own work, is divided equally among them. Each uses half of its share for blocking
//! queries, a quarter for other requests, and keeps a quarter for session renewals.

use crate::admission::state::Gate;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// Consul's default limit of connections per client address, assumed until a server has reported its own.
const DEFAULT_LIMIT: usize = 200;
/// Connections reserved for the leader: a blocking query for each list that it copies, and its writes to Consul.
const RESERVE: usize = 48;
const SHARE_MIN: usize = 8;
const SHARE_MAX: usize = 4096;
/// The silence after which a Consul server is avoided. It keeps a failover within half of the shortest session TTL.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// After this time without any response, or without a leader, requests fail at once. The holder of a lock learns of its
/// loss only from a failed query, and must do so before Consul ends its session.
const OUTAGE_MIN: Duration = Duration::from_secs(4);
const ELECTION_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) enum ProbeResult {
    Leader,
    NoLeader,
    /// The server has not responded; the text is the cause.
    Silence(String),
}

#[derive(Debug)]
pub(crate) struct Link {
    /// The position of the address to try first, modulo their number. It rises with each failure.
    pub(crate) turn: AtomicUsize,
    /// Admits the clients' requests that do not block.
    pub(crate) gate: Gate,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Consul's servers, by address.
    servers: BTreeMap<String, Server>,
    own_servers: usize,
}

#[derive(Debug, Default)]
struct Server {
    /// This and `leaderless_for` are sums over consecutive probes, so that a pause of this process adds little.
    silent_for: Duration,
    leaderless_for: Duration,
    has_no_leader: bool,
    cause: String,
    limit: Option<usize>,
    /// When each blocking query ends at the latest. Consul counts one until then even if it was abandoned.
    waits: Vec<Instant>,
}

impl Server {
    /// The preference for this server: 0 if it is silent, 1 if it has no leader, otherwise 2.
    fn rank(&self) -> u8 {
        if self.silent_for >= SILENCE_MAX { 0 } else { 2 - u8::from(self.has_no_leader) }
    }
}

impl State {
    fn limit(&self) -> usize {
        self.servers.values().filter_map(|server| server.limit).min().unwrap_or(DEFAULT_LIMIT)
    }

    /// How many connections this server may open to each Consul server.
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
    /// The lowest connection limit of Consul with which a bridge starts, for this many lictor servers.
    pub(crate) const fn limit_min(own_servers: usize) -> usize {
        RESERVE + own_servers * SHARE_MIN
    }

    /// Sets the addresses of Consul's servers, and forgets the probes' results, which may be for other credentials.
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

    /// Records the result of a probe. `duration` is the time since the last probe of this server.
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

    /// Divides Consul's connection limit among this many lictor servers.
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

    /// Whether another Consul server is in a better state than the one at `address`.
    pub(crate) fn avoids(&self, address: &str) -> bool {
        lock(&self.state).avoids(address)
    }

    pub(crate) fn is_silent(&self, address: &str) -> bool {
        lock(&self.state).servers.get(address).is_some_and(|server| server.rank() == 0)
    }

    /// The reason why no Consul server can serve a request; `None` if one can.
    pub(crate) fn outage(&self, needs_leader: bool) -> Option<String> {
        let servers = &lock(&self.state).servers;
        let first = servers.values().next()?;
        if servers.values().all(|server| server.silent_for >= OUTAGE_MIN) {
            return Some(first.cause.clone());
        }
        let is_leaderless = needs_leader && servers.values().all(|server| server.leaderless_for >= ELECTION_MAX);
        is_leaderless.then(|| "none of its servers has a leader".to_owned())
    }

    /// Reserves a slot for a blocking query until `end` or [`Self::end_wait`], and returns the address of its server.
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
