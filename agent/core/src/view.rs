//! What readers load without waiting: the catalog as this agent knows it ([`View`]), and what the agent knows about
//! itself and the other members ([`LocalView`]).
//!
//! A view is published once per committed batch, before the batch's requests are answered, and never changes
//! afterwards.

pub use lictor_base::version::{CONSUL_LEVEL, VERSION};

use lictor_base::time::Instant;
use lictor_catalog::model::{CheckId, NodeName, ServerState, ServiceId};
use lictor_catalog::{Autopilot, Check, Coordinate, Index, Node, Service, Store};
use lictor_consensus::Algorithm;
use lictor_gossip::{Member, UserEvent};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The catalog at one index, and how fresh it is.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub store: Store,
    /// What this server's cluster runs, once it has one.
    pub algorithm: Option<Algorithm>,
    /// The leader, if there is one.
    pub leader: Option<Leader>,
    /// Whether this server leads.
    pub leading: bool,
    /// Rises with every change of leadership.
    pub epoch: u64,
    pub applied: Index,
    /// When this state was last known to be complete: this server had applied everything that its leader had committed,
    /// or, on the leader itself, a quorum confirmed it. Until it has caught up, when this server started.
    pub heard: Instant,
    /// Until then the leader may answer default reads without asking a quorum.
    pub lease_until: Option<Instant>,
    /// Whether this server has caught up since its start; until then it must not answer reads at all.
    pub caught_up: bool,
    /// The replicated configuration: every server, voters first.
    pub servers: Arc<[Server]>,
}

/// Age from which a view is outdated: longer than an election takes.
pub const OUTDATED_AFTER: Duration = Duration::from_secs(2);

impl View {
    /// How long ago nothing was missing in it. A leader with a lease misses nothing.
    #[must_use]
    pub fn age(&self, now: Instant) -> Duration {
        let leased = self.leading && self.lease_until.is_some_and(|until| now < until);
        let heard = if self.caught_up { self.heard } else { Instant::default() };
        if leased { Duration::ZERO } else { now.since(heard) }
    }

    /// Whether this server has stopped following the log: it is cut off, has no leader, or cannot write.
    #[doc(hidden)]
    pub fn is_outdated(&self, now: Instant) -> bool {
        self.caught_up && self.age(now) > OUTDATED_AFTER
    }

    /// The leader's address, if this view has not caught up or is outdated, although another server leads.
    #[doc(hidden)]
    pub fn leader_ahead(&self, now: Instant) -> Option<SocketAddr> {
        let is_behind = !self.caught_up || self.is_outdated(now);
        self.leader.as_ref().filter(|_| !self.leading && is_behind).map(|leader| leader.rpc)
    }

    /// The last index that this server's log is known to have. Only a leader tracks it beyond what is applied.
    #[doc(hidden)]
    pub fn last_index(&self, me: Uuid) -> Index {
        let own = self.servers.iter().find(|server| server.id == me);
        own.map_or(self.applied, |own| own.last_index.max(self.applied))
    }

    /// Whether this server leads with a full or stalled disk. Nothing else makes a leader unhealthy.
    #[doc(hidden)]
    pub fn leads_read_only(&self) -> bool {
        self.servers.iter().any(|server| server.leader && server.health.is_some_and(|health| !health.healthy))
    }
}

/// The leader, and where its internal RPC listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    pub id: Uuid,
    pub rpc: SocketAddr,
}

/// A member of the replicated configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The node's id, which the API shows as the Raft id.
    pub id: Uuid,
    /// Empty while neither gossip nor the catalog knows the server.
    pub name: NodeName,
    /// `ip:port` of its internal RPC; empty while gossip does not know the server.
    pub address: String,
    pub leader: bool,
    pub voter: bool,
    /// The last index that its log is known to have.
    pub last_index: Index,
    /// As the leader sees it; `None` on all other servers.
    pub health: Option<Health>,
}

/// Silence of a server after which it counts as unreachable, not only as slow.
pub(crate) const SILENT_AFTER: Duration = Duration::from_secs(1);

impl Server {
    /// The server's name, or its ID while the name is unknown.
    #[must_use]
    pub fn label(&self) -> String {
        if self.name.is_empty() { self.id.to_string() } else { self.name.to_string() }
    }

    /// How it is, as this server sees it if it leads; `last`: the end of the leader's log. What gossip says of it, its node's own
    /// check tells.
    #[must_use]
    pub fn state(&self, last: Index, rules: &Autopilot) -> Option<ServerState> {
        let Health { healthy, last_contact, .. } = self.health?;
        let entries = last.0.saturating_sub(self.last_index.0);
        Some(match () {
            () if self.leader => ServerState::Leads,
            () if last_contact.is_none_or(|silence| silence >= SILENT_AFTER) => ServerState::Silent,
            () if entries > rules.max_trailing_logs || (entries > 0 && !healthy) => ServerState::Trails { entries },
            () => ServerState::Follows,
        })
    }
}

/// The health of a server, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Health {
    pub healthy: bool,
    /// Time since the leader last heard it; `None`: never.
    pub last_contact: Option<Duration>,
    /// Since when `healthy` has had its value.
    pub since: Instant,
}

/// The WAN pool, as a server knows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WanView {
    /// The servers of all datacenters, named `node.datacenter`. Empty without a pool.
    pub members: Arc<[Member]>,
    pub coordinates: BTreeMap<Uuid, Coordinate>,
    /// Datacenters without a member here, which another server of this datacenter knows.
    pub unlisted: std::collections::BTreeSet<String>,
}

impl WanView {
    /// The servers of other datacenters that have not left.
    pub fn remote_servers<'a>(&'a self, own_datacenter: &'a str) -> impl Iterator<Item = &'a Member> {
        let is_remote = move |member: &&Member| member.tags.get("dc").is_some_and(|name| name != own_datacenter);
        self.members.iter().filter(is_remote).filter(|member| member.status != lictor_gossip::MemberStatus::Left)
    }
}

/// What this agent knows about itself and the other members.
#[derive(Clone, Debug, Default)]
pub struct LocalView {
    pub members: Arc<[Member]>,
    /// The services of this agent.
    pub services: Arc<BTreeMap<ServiceId, Arc<Service>>>,
    pub checks: Arc<BTreeMap<CheckId, Arc<Check>>>,
    pub node: Arc<Node>,
    /// The configuration as last read, as JSON; what needs a restart is in it, too.
    pub config: Arc<str>,
    /// User events that were received and are meant for this agent, oldest first.
    pub events: Arc<[Arc<UserEvent>]>,
    /// Its network coordinate when this was published; `None` if coordinates are disabled.
    pub coordinate: Option<Coordinate>,
    /// Local health score of Lifeguard when this was published: 0 is healthy, 8 the worst.
    pub health_score: u32,
    /// Rises with each view that is published.
    pub version: u64,
}
