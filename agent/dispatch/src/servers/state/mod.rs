//! The servers that an agent sends requests to, and which of them leads.
//!
//! Servers name their leader with each response. It is only a hint: any server still forwards what it cannot serve.

pub(crate) mod home;

use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_gossip::{ClusterHistory, Lineage, Member};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How long a server that did not respond is tried last, whatever the others report. They may reach it when this agent
/// cannot.
const AVOID_FOR: Duration = Duration::from_secs(10);
/// How long the leader may leave all requests unanswered before it counts as failed. It is less than an election takes,
/// and far less than the connection needs to notice a machine that is gone.
const SILENCE_MAX: Duration = Duration::from_millis(300);
/// How long a server without a leader is tried last, since it would hold requests that another may serve.
const POSTPONE_FOR: Duration = Duration::from_secs(30);
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// With more members, the handshakes of all agents at once would keep the servers busy for seconds.
pub(crate) const VERY_LARGE_CLUSTER: usize = 1024;
/// In such a cluster, each further failure in a row adds this to the time over which agents spread their next dial.
const DIAL_SPREAD_PER_MEMBER: Duration = Duration::from_millis(1);
const DIAL_SPREAD_STEPS_MAX: u32 = 4;
/// How much longer a client agent waits for its home server, for each member of the cluster.
const TIMEOUT_EXTENSION_PER_MEMBER: Duration = Duration::from_micros(400);
/// The longest delay that a server may name.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// The addresses of the servers, and the presumed leader among them.
#[derive(Debug, Default)]
pub struct KnownServers {
    state: Mutex<State>,
    history: Mutex<ClusterHistory>,
}

#[derive(Debug, Default)]
struct State {
    lineage: Option<Lineage>,
    /// The last list of members, and the servers in it. The list is long, and rarely changes.
    members: Arc<[Member]>,
    addresses: Vec<SocketAddr>,
    /// Servers that respond although gossip lists them as failed.
    reachable: Vec<SocketAddr>,
    leader: Option<SocketAddr>,
    /// When the leader was first chosen for a request after its last response.
    silent_since: Option<Instant>,
    /// A presumed leader that did not respond, and when.
    failed: Option<(SocketAddr, Instant)>,
    /// When each server last had no leader or left a request unserved, unless it has named a leader since.
    unhelpful: BTreeMap<SocketAddr, Instant>,
    /// The servers to which the last connection failed, and when the next may be opened.
    unreachable: BTreeMap<SocketAddr, (Instant, Backoff)>,
    /// The connections to any server that have failed since one has last responded.
    dial_failures: u32,
    /// No connection is opened before then; `None` if the next attempt chooses the time.
    next_dial: Option<Instant>,
    /// The delay that an overloaded server has named, and when.
    retry_after: Option<(Duration, Instant)>,
}

impl State {
    /// A random delay for an agent that reaches no server, like all others after an outage.
    fn dial_spread(&self, rng: &mut Rng) -> Duration {
        let members = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let steps = self.dial_failures.saturating_sub(1).min(DIAL_SPREAD_STEPS_MAX);
        let is_very_large = self.members.len() > VERY_LARGE_CLUSTER;
        if is_very_large { rng.span(DIAL_SPREAD_PER_MEMBER * members * steps) } else { Duration::ZERO }
    }

    const fn note_success(&mut self) {
        self.dial_failures = 0;
        self.next_dial = None;
    }
}

impl KnownServers {
    /// The live servers among `members`, and the others that respond. The datacenter must be the same in each call.
    pub(crate) fn addresses(&self, members: &Arc<[Member]>, datacenter: &str) -> Vec<SocketAddr> {
        let mut state = self.lock();
        if !Arc::ptr_eq(&state.members, members) {
            let addresses = lictor_core::server::rpc_addresses(members, datacenter);
            if addresses != state.addresses {
                // A server that has returned is tried at once, unless a whole fleet would do so.
                state.next_dial = None;
                state.unreachable.clear();
                state.unhelpful.clear();
            }
            state.addresses = addresses;
            state.members = Arc::clone(members);
        }
        let others = state.reachable.iter().filter(|server| !state.addresses.contains(server));
        state.addresses.iter().chain(others).copied().collect()
    }

    /// What a client agent adds to the timeouts of its handshakes and its own requests. In a large cluster, a slow
    /// server is more likely busy than gone, and the work for all agents that give up is wasted.
    pub fn timeout_extension(&self) -> Duration {
        TIMEOUT_EXTENSION_PER_MEMBER * u32::try_from(self.lock().members.len()).unwrap_or(u32::MAX)
    }

    /// The agent's cluster, once it has one.
    pub fn lineage(&self) -> Option<Lineage> {
        self.lock().lineage
    }

    /// Returns whether the agent had another cluster.
    pub(crate) fn set_lineage(&self, lineage: Lineage) -> bool {
        let former = std::mem::replace(&mut *self.lock(), State { lineage: Some(lineage), ..State::default() });
        former.lineage.is_some_and(|former| former != lineage)
    }

    /// What gossip has last reported of earlier servers and clusters.
    pub fn history(&self) -> MutexGuard<'_, ClusterHistory> {
        lock(&self.history)
    }

    /// Whether requests go to servers that gossip lists as failed.
    pub(crate) fn uses_failed(&self) -> bool {
        !self.lock().reachable.is_empty()
    }

    pub(crate) fn set_reachable(&self, servers: Vec<SocketAddr>) {
        self.lock().reachable = servers;
    }

    /// Notes the response of a server, which names a leader or none.
    pub fn responded(&self, server: SocketAddr, leader: Option<SocketAddr>, now: Instant) {
        let mut state = self.lock();
        match leader {
            Some(_) => state.unhelpful.remove(&server),
            None => state.unhelpful.insert(server, now),
        };
        state.note_success();
        state.failed.take_if(|(failed, _)| *failed == server);
        if state.leader == Some(server) || leader.is_some_and(|leader| Some(leader) != state.leader) {
            state.silent_since = None;
        }
        // A server that is cut off knows no leader, which says nothing about the others.
        if leader.is_some() || state.leader == Some(server) {
            state.leader = leader;
        }
    }

    /// Whether the last connection to this server has failed.
    pub(crate) fn is_unreachable(&self, server: SocketAddr) -> bool {
        self.lock().unreachable.contains_key(&server)
    }

    /// Notes that a server has returned a request without serving it.
    pub(crate) fn unserved(&self, server: SocketAddr, now: Instant) {
        self.lock().unhelpful.insert(server, now);
    }

    /// Moves the servers that have lately been of no use to the end, the latest last, so that retries go to each in turn.
    pub(crate) fn postpone_unhelpful(&self, servers: &mut [SocketAddr], now: Instant) {
        let mut state = self.lock();
        state.unhelpful.retain(|_, since| now.since(*since) < POSTPONE_FOR);
        servers.sort_by_key(|server| state.unhelpful.get(server).copied());
    }

    /// Notes the delay that an overloaded server has named.
    pub fn set_retry_after(&self, delay: Duration, now: Instant) {
        self.lock().retry_after = Some((delay.min(RETRY_AFTER_MAX), now));
    }

    /// That delay, until it has passed.
    pub(crate) fn retry_after(&self, now: Instant) -> Option<Duration> {
        let (delay, named) = self.lock().retry_after?;
        (now.since(named) < delay).then_some(delay)
    }

    /// Whether a client agent may open a connection now. All its requests share one backoff for each server.
    pub fn may_connect(&self, server: SocketAddr, now: Instant, rng: &mut Rng) -> bool {
        let mut state = self.lock();
        let next_dial = state.next_dial.unwrap_or_else(|| now + state.dial_spread(rng));
        state.next_dial = Some(next_dial);
        now >= next_dial && state.unreachable.get(&server).is_none_or(|(next, _)| now >= *next)
    }

    pub fn connect_failed(&self, server: SocketAddr, now: Instant, rng: &mut Rng) {
        let mut state = self.lock();
        state.dial_failures = state.dial_failures.saturating_add(1);
        state.next_dial = Some(now + state.dial_spread(rng));
        let members = state.members.len();
        let (next, backoff) = state.unreachable.entry(server).or_insert((now, RECONNECT));
        *next = now + backoff.stretched_delay(members, rng);
    }

    pub fn connected(&self, server: SocketAddr) {
        let mut state = self.lock();
        state.note_success();
        state.unreachable.remove(&server);
    }

    /// Notes that a server did not respond.
    pub fn failed(&self, server: SocketAddr, now: Instant) {
        let mut state = self.lock();
        if state.leader == Some(server) {
            state.failed = Some((server, now));
        }
    }

    /// Moves the leader to the front, for a request that is sent now. An address that is not among `servers` is never
    /// added.
    pub(crate) fn order(&self, servers: &mut [SocketAddr], now: Instant) {
        let mut state = self.lock();
        let leader = state.leader;
        if state.silent_since.take_if(|since| now.since(*since) > SILENCE_MAX).is_some() {
            state.failed = leader.map(|leader| (leader, now));
        }
        let avoided = state.failed.filter(|(_, at)| now.since(*at) < AVOID_FOR).map(|(server, _)| server);
        if leader.is_some() && leader != avoided {
            state.silent_since.get_or_insert(now);
        }
        servers.sort_by_key(|server| (Some(*server) == avoided, Some(*server) != leader));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn order(known: &KnownServers, now: Instant) -> [u16; 3] {
        let mut servers = [1, 2, 3].map(server);
        known.order(&mut servers, now);
        servers.map(|server| server.port())
    }

    #[test]
    fn the_reported_leader_is_asked_first_until_it_knows_none() {
        let known = KnownServers::default();
        known.responded(server(1), Some(server(3)), Instant(0));
        known.responded(server(2), None, Instant(0));
        assert_eq!(order(&known, Instant(0)), [3, 1, 2]);
        known.responded(server(3), None, Instant(0));
        assert_eq!(order(&known, Instant(0)), [1, 2, 3]);
        known.responded(server(1), Some(server(9)), Instant(0));
        assert_eq!(order(&known, Instant(0)), [1, 2, 3], "it is no member");
    }

    #[test]
    fn a_silent_leader_is_asked_last_until_it_responds() {
        let known = KnownServers::default();
        let late = Instant(1) + SILENCE_MAX;
        known.responded(server(1), Some(server(2)), Instant(0));
        assert_eq!(order(&known, Instant(0)), [2, 1, 3]);
        known.responded(server(1), Some(server(2)), Instant(0));
        assert_eq!(order(&known, late), [1, 3, 2]);
        known.responded(server(2), Some(server(2)), Instant(0));
        assert_eq!(order(&known, late + SILENCE_MAX * 2), [2, 1, 3]);
    }

    #[test]
    fn a_leader_that_only_the_others_reach_is_asked_last_for_a_while() {
        let known = KnownServers::default();
        known.responded(server(1), Some(server(2)), Instant(0));
        known.failed(server(2), Instant(0));
        known.responded(server(1), Some(server(2)), Instant(0));
        assert_eq!(order(&known, Instant(1)), [1, 3, 2]);
        assert_eq!(order(&known, Instant(0) + AVOID_FOR), [2, 1, 3]);
    }

    #[test]
    fn servers_without_a_leader_are_asked_last_and_in_turn() {
        let known = KnownServers::default();
        let order = |now| {
            let mut servers = [1, 2, 3].map(server);
            known.postpone_unhelpful(&mut servers, now);
            servers.map(|server| server.port())
        };
        known.responded(server(2), None, Instant(1));
        known.unserved(server(1), Instant(2));
        assert_eq!(order(Instant(3)), [3, 2, 1]);
        known.responded(server(1), Some(server(3)), Instant(3));
        assert_eq!(order(Instant(3)), [1, 3, 2]);
        assert_eq!(order(Instant(1) + POSTPONE_FOR), [1, 2, 3]);
    }

    #[test]
    fn a_server_that_cannot_be_reached_is_dialled_about_once_a_second() {
        let known = KnownServers::default();
        let mut rng = Rng::new(1);
        let mut attempts = 0;
        for ms in 0..10_000 {
            let now = Instant(0) + Duration::from_millis(ms);
            if known.may_connect(server(1), now, &mut rng) {
                attempts += 1;
                known.connect_failed(server(1), now, &mut rng);
            }
        }
        assert!((14..=25).contains(&attempts), "{attempts}");
        let now = Instant(0) + Duration::from_secs(10);
        assert!(known.may_connect(server(2), now, &mut rng));
        known.connect_failed(server(1), now, &mut rng);
        known.connected(server(1));
        assert!(known.may_connect(server(1), now, &mut rng));
    }

    #[test]
    fn a_very_large_fleet_spreads_its_dials_after_an_outage() {
        let member = Member {
            id: uuid::Uuid::nil(),
            name: "agent".into(),
            address: server(1),
            status: lictor_gossip::MemberStatus::Alive,
            tags: Arc::default(),
        };
        let members: Arc<[Member]> = vec![member; 10_000].into();
        let mut rng = Rng::new(1);
        let mut dials_within = |failures, seconds| {
            let may_dial = |_: &u32| {
                let known = KnownServers::default();
                known.addresses(&members, "dc1");
                (0..failures).for_each(|_| known.connect_failed(server(1), Instant(0), &mut rng));
                known.may_connect(server(2), Instant(0) + Duration::from_secs(seconds), &mut rng)
            };
            (0..100).filter(may_dial).count()
        };
        assert_eq!(dials_within(1, 0), 100, "one server has failed");
        assert!((10..40).contains(&dials_within(9, 10)));
        assert_eq!(dials_within(9, 40), 100);
    }
}
