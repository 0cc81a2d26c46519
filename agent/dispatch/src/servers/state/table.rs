//! The servers of this datacenter: what is known of each, and which connection a request takes next.

use super::dial_limiter::DialLimiter;
use super::home::{Connectivity, Heartbeat, Home, SubscriptionState};
use super::policy::{Operation, Policy, Prefer, Traffic, Urgency};
use super::record::{Problem, ServerRecord};
use super::timing::Timing;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_config::facts::Facts;
use lictor_core::server::tags::ServerTags;
use lictor_core::view::OUTDATED_AFTER;
use lictor_gossip::{Lineage, Member};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The longest delay that a server may set for retries.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// How long a connection may be silent after a request, in addition to the round trip. It is less than an election
/// takes, and far less than pings need to notice a machine that is gone.
const SILENCE_MAX: Duration = Duration::from_millis(400);
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// The connections that a load balancer may lead to another server than the subscription.
const SIDE_CONNECTIONS: [ConnectionKind; 2] = [ConnectionKind::Bulk, ConnectionKind::Blocking];

/// Something that has happened between this agent and a server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Observation {
    /// A request that does not block is sent on an open connection.
    Request(ConnectionKind),
    /// A new connection is open.
    Connection,
    DialFailure,
    /// The server has served a request or a heartbeat.
    Response {
        leader: Option<SocketAddr>,
    },
    /// Whether the server at the end of this connection knows a leader.
    Leader(ConnectionKind, bool),
    /// A response has arrived on this connection, or a part of one.
    Arrival(ConnectionKind),
    /// A request or its result is too large for the shared connection, and moves to the bulk connection.
    Move,
    /// The server was in contact with a leader at this time.
    Confirmation(Instant),
    RetryAfter(Duration),
    Problem(Problem),
}

/// The connection for one attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Choice {
    pub(crate) key: ConnectionKey,
    pub(crate) is_open: bool,
    /// The problem of this server or connection, and when it began.
    problem: Option<(Problem, Instant)>,
}

impl Choice {
    /// A new connection to an address that may have open ones.
    pub(crate) const fn spare(server: SocketAddr) -> Self {
        Self { key: ConnectionKey { server, kind: ConnectionKind::Spare }, is_open: false, problem: None }
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        self.problem.map(|(problem, _)| problem)
    }
}

/// The servers of this datacenter, with what this agent has observed of each. The table chooses the connection for each
/// request, but sends nothing.
#[derive(Debug)]
pub struct ServerTable {
    /// The gossip members at the last update. The list is long and rarely changes, so it is compared by pointer.
    members: Option<Arc<[Member]>>,
    /// The minimum cluster size that `Timing` assumes, since gossip may not list all agents.
    members_min: usize,
    is_server: bool,
    /// The servers that gossip lists as alive, in an order of this agent's own. Without gossip, the configured
    /// addresses, each of which may lead to any server.
    live: Vec<SocketAddr>,
    /// Servers that respond although gossip lists them as failed.
    responding: Vec<SocketAddr>,
    /// Without gossip: the address in use that the configured name no longer resolves to, until the subscription moves.
    former: Option<SocketAddr>,
    records: BTreeMap<SocketAddr, ServerRecord>,
    /// The presumed leader. It is only a hint: every server forwards what it cannot serve.
    leader: Option<SocketAddr>,
    has_seen_leader: bool,
    pub(crate) home: Home,
    lineage: Option<Lineage>,
    dials: DialLimiter,
    /// The time from which background work may connect to servers other than the home server; `None` until it needs to.
    next_failover: Option<Instant>,
    /// The delay that an overloaded server has set, and when.
    retry_after: Option<(Duration, Instant)>,
    /// The round-trip times of the last three heartbeats.
    round_trips: [Option<Duration>; 3],
    rng: Rng,
}

impl Default for ServerTable {
    fn default() -> Self {
        Self {
            members: None,
            members_min: 0,
            is_server: false,
            live: Vec::new(),
            responding: Vec::new(),
            former: None,
            records: BTreeMap::new(),
            leader: None,
            has_seen_leader: false,
            home: Home::default(),
            lineage: None,
            dials: DialLimiter::with_gossip(),
            next_failover: None,
            retry_after: None,
            round_trips: [None; 3],
            // Seeded by the first update.
            rng: Rng::new(0),
        }
    }
}

/// The list of servers.
impl ServerTable {
    pub(crate) fn update(&mut self, members: &Arc<[Member]>, facts: &Facts, rng: impl FnOnce() -> Rng) {
        match &self.members {
            Some(known) if Arc::ptr_eq(known, members) => return,
            Some(_) => {}
            None => {
                self.rng = rng();
                if !facts.config.gossips {
                    self.dials = DialLimiter::without_gossip();
                }
            }
        }

        self.members = Some(Arc::clone(members));
        self.is_server = facts.config.server;
        if !facts.config.gossips {
            return;
        }

        let live = lictor_core::server::rpc_addresses(members, &facts.config.datacenter);
        if self.differs_from(&live) {
            // Assign the home server by the rank of this agent's ID: unlike a hash, that divides few agents evenly.
            let is_before = |member: &&Member| member.is_live() && member.id < facts.node_id && !member.is_server();
            self.set_live(live, members.iter().filter(is_before).count());
        }
    }

    /// Sets the server addresses of an agent without gossip, and returns whether they have changed. Such an agent knows
    /// no others, so its rank is derived from its node ID.
    pub(crate) fn set_configured(&mut self, addresses: Vec<SocketAddr>, node: Uuid) -> bool {
        let has_changed = self.differs_from(&addresses);
        if has_changed {
            self.former = self.subscribed_server().or(self.former).filter(|server| !addresses.contains(server));
            let (high, low) = node.as_u64_pair();
            self.set_live(addresses, Rng::new(high ^ low).number() as usize);
        }
        has_changed
    }

    /// Whether the agent still uses an address that its configuration no longer leads to.
    pub(crate) const fn has_former(&self) -> bool {
        self.former.is_some()
    }

    fn differs_from(&self, live: &[SocketAddr]) -> bool {
        live.len() != self.live.len() || live.iter().any(|server| !self.live.contains(server))
    }

    fn set_live(&mut self, mut live: Vec<SocketAddr>, rank: usize) {
        live.sort_unstable();
        if !self.is_server {
            self.home.assign(&self.live, &live, rank);
        }
        // A server that has returned is tried at once.
        let stays = |server| self.live.contains(&server) && live.contains(&server);
        self.records.retain(|server, _| stays(*server) || self.former == Some(*server));
        self.next_failover = None;
        self.rng.shuffle(&mut live);
        self.live = live;
    }

    /// Sets the servers that respond although gossip lists them as failed.
    pub(crate) fn set_responding(&mut self, servers: Vec<SocketAddr>) {
        self.responding = servers;
    }

    /// Whether gossip lists this server as alive, and none as failed that is in use.
    pub(crate) fn agrees_with_gossip(&self, server: SocketAddr) -> bool {
        self.responding.is_empty() && self.contains(server)
    }

    pub(crate) fn contains(&self, server: SocketAddr) -> bool {
        self.servers().any(|known| known == server)
    }

    fn servers(&self) -> impl Iterator<Item = SocketAddr> {
        let others = self.responding.iter().chain(&self.former).filter(|server| !self.live.contains(server));
        self.live.iter().chain(others).copied()
    }

    pub(crate) fn addresses(&self, now: Instant, rng: &mut Rng) -> Vec<SocketAddr> {
        let mut servers = Vec::from_iter(self.servers());
        rng.shuffle(&mut servers);
        servers.sort_by_key(|server| self.get(*server).problem(None, self.silence_max(), now).map(|(_, since)| since));
        servers
    }

    /// The agent's cluster, once it has one.
    pub const fn lineage(&self) -> Option<Lineage> {
        self.lineage
    }

    /// Sets the agent's cluster. Returns whether it had another one, whose servers it then forgets.
    pub(crate) fn set_lineage(&mut self, lineage: Lineage) -> bool {
        let has_changed = self.lineage.is_some_and(|former| former != lineage);
        self.lineage = Some(lineage);
        if has_changed {
            self.responding.clear();
            self.former = None;
            self.records.clear();
            self.leader = None;
        }
        has_changed
    }

    pub fn timing(&self) -> Timing {
        let members = self.members.as_ref().map_or(0, |members| members.len());
        Timing::new(members.max(self.members_min), self.is_server)
    }

    /// Sets the number of agents, where gossip does not list all of them.
    pub const fn assume_members(&mut self, members: usize) {
        self.members_min = members;
    }
}

/// Observations of the servers.
impl ServerTable {
    pub(crate) fn record(&mut self, server: SocketAddr, observation: Observation, now: Instant) {
        let record = self.records.entry(server).or_default();
        match observation {
            Observation::Request(kind) => record.note_request(kind, now),
            Observation::Connection => {
                record.dial_failure = None;
                self.dials.finish(server, now);
                self.dials.note_contact();
                // Restart the failover delay. It expires in an outage, and all agents would then try each returning
                // server that has no leader yet.
                if self.subscribed_server().is_none() {
                    self.next_failover = None;
                }
            }
            Observation::DialFailure => {
                if record.fail_dial(now, &mut self.rng) {
                    self.dials.note_failure(self.timing(), &mut self.rng, now);
                }
                self.dials.finish(server, now);
            }
            Observation::Response { leader } => {
                self.dials.note_contact();
                record.problem = if leader.is_some() { None } else { Some((Problem::NotServing, now)) };
                if leader == Some(server) {
                    record.confirmed = Some(now);
                }
                // A server that is cut off knows no leader, which says nothing about the others.
                if leader.is_some() || self.leader == Some(server) {
                    self.leader = leader;
                }
                self.has_seen_leader |= leader.is_some();
            }
            Observation::Leader(kind, has_leader) if SIDE_CONNECTIONS.contains(&kind) => {
                record.note_leader(kind, has_leader, now);
            }
            Observation::Leader(..) => {}
            Observation::Arrival(kind) => record.note_arrival(kind, now),
            Observation::Move => record.last_move = Some(now),
            Observation::Confirmation(at) => {
                record.confirmed = record.confirmed.max(Some(at));
                if now.since(at) >= OUTDATED_AFTER {
                    record.problem = Some((Problem::NotServing, now));
                }
            }
            Observation::RetryAfter(delay) => self.retry_after = Some((delay.min(RETRY_AFTER_MAX), now)),
            Observation::Problem(problem) => record.problem = Some((problem, now)),
        }
    }

    pub(crate) fn set_subscribed(&mut self, server: SocketAddr) {
        self.former.take_if(|former| *former != server);
        self.home.current = Some(server);
        self.home.subscription = SubscriptionState::Open;
        self.dials.reset();
    }

    /// Records a heartbeat. It shows that the home server works, so the delay before a failover restarts.
    pub(crate) fn set_heartbeat(&mut self, heartbeat: Heartbeat, now: Instant) {
        self.round_trips.rotate_right(1);
        self.round_trips[0] = Some(now.since(heartbeat.requested));
        self.home.heartbeat = Some(heartbeat);
        self.next_failover = None;
    }

    fn get(&self, server: SocketAddr) -> ServerRecord {
        self.records.get(&server).copied().unwrap_or_default()
    }

    pub(crate) const fn leader(&self) -> Option<SocketAddr> {
        self.leader
    }

    /// Whether a server has named a leader since this agent's start.
    pub(crate) const fn has_seen_leader(&self) -> bool {
        self.has_seen_leader
    }

    /// The server to which a client agent is subscribed, or will subscribe next.
    pub(crate) fn home_server(&self) -> Option<SocketAddr> {
        self.home.current.filter(|current| self.contains(*current)).or(self.home.assigned)
    }

    pub fn subscribed_server(&self) -> Option<SocketAddr> {
        if self.home.subscription == SubscriptionState::Open { self.home.current } else { None }
    }

    pub(crate) fn connectivity(&self) -> Connectivity {
        match self.home.subscription {
            SubscriptionState::Open => Connectivity::Online,
            _ if self.servers().next().is_none() => Connectivity::NoServers,
            SubscriptionState::Connecting => Connectivity::Online,
            SubscriptionState::Failed => Connectivity::Offline,
        }
    }

    /// How long a response to a probe may take.
    pub(crate) fn silence_max(&self) -> Duration {
        // Use the shortest round trip, so that a pause of the server does not count as network latency.
        let round_trip = self.round_trips.into_iter().flatten().min().unwrap_or_default();
        SILENCE_MAX + round_trip.min(ROUND_TRIP_MAX)
    }

    pub(crate) fn has_arrival_since(&self, key: ConnectionKey, since: Instant) -> bool {
        self.get(key.server).activity(key.kind).last_arrival >= Some(since)
    }

    pub(crate) fn has_move_since(&self, server: SocketAddr, since: Instant) -> bool {
        self.get(server).last_move >= Some(since)
    }

    pub(crate) fn is_confirmed_since(&self, server: SocketAddr, since: Instant) -> bool {
        self.get(server).confirmed >= Some(since)
    }

    /// Whether this address has led to a server, but is not that of any server, as with a load balancer.
    pub fn is_proxy(&self, address: SocketAddr) -> bool {
        let mut servers = self.members.iter().flat_map(|members| members.iter()).filter_map(ServerTags::of);
        self.get(address).confirmed.is_some() && servers.all(|server| server.rpc != address)
    }

    /// Whether a load balancer has led this connection to a server that is cut off: the home server has had a leader since
    /// this one reported none.
    fn is_misrouted(&self, key: ConnectionKey) -> bool {
        let leaderless_since = self.get(key.server).activity(key.kind).leaderless_since;
        leaderless_since.zip(self.home.heartbeat.as_ref()).is_some_and(|(since, heartbeat)| {
            heartbeat.requested - heartbeat.registration.stamp.age > since && self.is_proxy(key.server)
        })
    }

    /// Forgets the connections that are [misrouted](Self::is_misrouted), and returns them to be closed.
    pub(crate) fn take_misrouted(&mut self, now: Instant) -> Vec<ConnectionKey> {
        let keys = self.servers().flat_map(|server| SIDE_CONNECTIONS.map(|kind| ConnectionKey { server, kind }));
        let keys = Vec::from_iter(keys.filter(|key| self.is_misrouted(*key)));
        for key in &keys {
            self.record(key.server, Observation::Leader(key.kind, true), now);
        }
        keys
    }

    /// Whether the last connection to any live server has failed.
    pub(crate) fn has_dial_failure(&self, now: Instant) -> bool {
        self.servers().any(|server| self.get(server).down_since(now).is_some())
    }

    /// The delay that an overloaded server has set, until it has passed.
    pub(crate) fn retry_after(&self, now: Instant) -> Option<Duration> {
        let (delay, since) = self.retry_after?;
        (now.since(since) < delay).then_some(delay)
    }
}

/// The choice of a connection for a request.
impl ServerTable {
    /// The best connection to a server that has not been `tried`.
    pub(crate) fn choose(
        &mut self,
        policy: &Policy<'_>,
        open: &[ConnectionKey],
        tried: &[SocketAddr],
        now: Instant,
    ) -> Option<Choice> {
        let home = self.home_server();
        let stays_home = |choice: &Choice| choice.is_open || home.is_none_or(|home| choice.key.server == home);
        let is_untried = |choice: &Choice| !tried.contains(&choice.key.server);
        let best = self.best(policy, open, is_untried, now)?;
        let is_responding =
            |home| self.connection(home, policy.traffic, open, now).problem() == Some(Problem::NotServing);
        let may_leave = policy.urgency == Urgency::Caller
            // A write may report a change of health, for which the clients of other agents wait.
            || policy.operation == Operation::Write
            // The subscription leaves an unresponsive home server at once, and other background work follows it.
            || (policy.prefer == Prefer::Assigned && !home.is_some_and(is_responding));
        if stays_home(&best) || may_leave || self.may_fail_over(now) {
            return Some(best);
        }
        self.best(policy, open, |choice| is_untried(choice) && stays_home(choice), now)
    }

    fn best(
        &self,
        policy: &Policy<'_>,
        open: &[ConnectionKey],
        is_allowed: impl Fn(&Choice) -> bool,
        now: Instant,
    ) -> Option<Choice> {
        let home = self.home_server();
        let preferred = match policy.prefer {
            Prefer::Leader => self.leader,
            Prefer::Home => home,
            Prefer::Assigned => self.home.assigned,
        };
        let rank = |choice: &Choice| {
            let server = Some(choice.key.server);
            // Servers with the same kind of problem take turns, the one with the oldest first.
            let problem = match choice.problem {
                // Keep the leader first even if it is not serving: the other servers would only forward to it.
                Some((Problem::NotServing, _)) if policy.prefer == Prefer::Leader && server == preferred => None,
                problem => problem.map(|(problem, since)| (problem != Problem::NotServing, since)),
            };
            let needs_handshake = policy.avoids_handshakes() && !choice.is_open;
            // The subscription needs a connection to the home server anyway.
            let needs_extra_handshake = needs_handshake && server != home;
            (problem, needs_handshake, needs_extra_handshake, server != preferred, server != home, !choice.is_open)
        };
        let choice = |server| self.connection(server, policy.traffic, open, now);
        match policy.among {
            Some(servers) => servers.iter().copied().map(choice).filter(is_allowed).min_by_key(rank),
            None => self.servers().map(choice).filter(is_allowed).min_by_key(rank),
        }
    }

    /// The connection to this server for a kind of request.
    pub(crate) fn connection(
        &self,
        server: SocketAddr,
        traffic: Traffic,
        open: &[ConnectionKey],
        now: Instant,
    ) -> Choice {
        use ConnectionKind::{Blocking, Bulk, Shared};
        let record = self.get(server);
        let is_open = |kind| open.contains(&ConnectionKey { server, kind });
        let silence_max = self.silence_max();
        let works = |kind| is_open(kind) && record.activity(kind).silent_since(silence_max, now).is_none();

        // Behind a load balancer, the shared connection may have the leader that the other one lacks.
        let lacks_leader =
            record.activity(Bulk).leaderless_since.is_some() && self.home.heartbeat.is_some() && self.is_proxy(server);

        let kind = match traffic {
            Traffic::Blocking => Blocking,
            Traffic::Bulk => Bulk,
            _ if self.is_server => Bulk,
            Traffic::Own if works(Shared) => Shared,
            _ if works(Bulk) && !lacks_leader => Bulk,
            // Only the shared connection may be broken, so try a bulk connection.
            Traffic::Application if is_open(Shared) && !works(Shared) && record.down_since(now).is_none() => Bulk,
            Traffic::Application | Traffic::Own => Shared,
        };

        let is_open = is_open(kind);
        let problem = record.problem(is_open.then_some(kind), silence_max, now);
        Choice { key: ConnectionKey { server, kind }, is_open, problem }
    }

    /// Whether background work may connect to servers other than the home server. The first call starts a random delay.
    pub(crate) fn may_fail_over(&mut self, now: Instant) -> bool {
        let spread = self.timing().failover_spread();
        now >= *self.next_failover.get_or_insert_with(|| now + self.rng.span(spread))
    }

    /// Whether a connection may be opened now, which then counts as begun. All requests of a client agent share one
    /// backoff for each server.
    pub(crate) fn try_dial(&mut self, to: ConnectionKey, urgency: Urgency, now: Instant) -> bool {
        let failure = self.get(to.server).dial_failure;
        let timing = self.timing();
        match urgency {
            _ if self.is_server => true,
            Urgency::Caller => failure.is_none_or(|failure| now >= failure.at + failure.delay),
            _ if failure.is_some_and(|failure| now < failure.at + timing.stretched(failure.delay)) => false,
            _ => self.dials.try_begin(to, self.subscribed_server().is_some(), timing, &mut self.rng, now),
        }
    }

    /// Whether background work may connect to all servers at once.
    pub(crate) fn may_dial_all(&mut self, now: Instant) -> bool {
        self.may_fail_over(now) && !self.dials.spaces_attempts(self.subscribed_server().is_some(), self.timing())
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
