//! The WAN pool: a second membership, of the servers of all datacenters.
//!
//! A server announces its pool in its LAN tags, so that the servers of one datacenter join each other. It is then enough
//! to join any two servers of different datacenters. Both pools use the same keys.
//!
//! The servers that were known before a restart are listed as failed, and joined, until gossip knows better. They are not
//! gossiped, since they may have been removed meanwhile. The last servers of a datacenter stay listed in the same way once
//! gossip has forgotten them: only leaving removes a datacenter.

use crate::effect::{Answer, Effect, Ticket, WanEffect};
use crate::event::WanEvent;
use crate::server::tags::Own;
use crate::view::WanView;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::FEATURE_LEVEL;
use lictor_config::facts::Facts;
use lictor_gossip::{
    FEDERATED_TAG, Gossip, GossipConfig, Identity, Key, KeyLengthError, Member, MemberEvent, MemberStatus, Output,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The LAN tag with the port of a server's WAN pool.
const PORT_TAG: &str = "wan_join_port";
/// The LAN tag with the address of a server's WAN pool, if that differs from its address on the LAN.
const ADDRESS_TAG: &str = "wan_addr";
/// A LAN tag: the other datacenters that a server knows, separated by commas. Those without a live member come first.
const DATACENTERS_TAG: &str = "wan_dcs";
/// Maximum length in bytes of the value of `DATACENTERS_TAG`, so that all tags fit in a packet.
const DATACENTERS_MAX: usize = 256;
/// The ticket of joins that the pool makes by itself. Those of requests count up from 1.
const OWN_JOIN: Ticket = Ticket::MAX;
const JOIN_INTERVAL: Duration = Duration::from_secs(30);

/// Whether this member of the LAN is a server in a WAN pool.
pub fn has_pool(member: &Member) -> bool {
    member.tags.contains_key(PORT_TAG)
}

/// Whether this member of the LAN is a live server that knows another datacenter.
pub fn is_federated(member: &Member) -> bool {
    member.is_live() && member.tags.contains_key(FEDERATED_TAG)
}

/// As [`is_federated`], also for one that has failed.
pub fn was_federated(member: &Member) -> bool {
    member.status != MemberStatus::Left && member.tags.contains_key(FEDERATED_TAG)
}

fn pool_address(member: &Member) -> Option<SocketAddr> {
    let port = member.tags.get(PORT_TAG)?.parse().ok()?;
    let address = member.tags.get(ADDRESS_TAG).and_then(|address| address.parse().ok());
    Some(SocketAddr::new(address.unwrap_or_else(|| member.address.ip()), port))
}

/// A server's membership in the WAN pool, the gossip among the servers of all datacenters.
pub struct WanPool {
    gossip: Gossip,
    facts: Arc<Facts>,
    view: Arc<WanView>,
    /// The LAN's members as of the last search for servers to join.
    lan: Arc<[Member]>,
    /// When the next search for servers to join is due.
    next_join: Option<Instant>,
    remembered: Vec<Member>,
    /// When to stop joining the `remembered` servers, whose addresses may have been reused by then.
    remembered_until: Instant,
    /// Whether the members in `view` must be recomputed.
    is_outdated: bool,
}

impl WanPool {
    pub fn allow_plaintext(&mut self, plaintext: lictor_gossip::Plaintext) {
        self.gossip.allow_plaintext(plaintext);
    }

    pub fn new(
        facts: Arc<Facts>,
        config: GossipConfig,
        me: Identity,
        rng: Rng,
        now: Instant,
    ) -> Result<Self, KeyLengthError> {
        let mut tags = Own { id: facts.node_id, datacenter: &facts.config.datacenter, server: None }.tags();
        tags.insert("acls".to_owned(), u8::from(facts.config.acl.enabled).to_string());
        tags.insert("role".to_owned(), "consul".to_owned());
        tags.insert("port".to_owned(), facts.config.ports.server.to_string());
        tags.insert("raft_vsn".to_owned(), "3".to_owned());
        tags.insert("level".to_owned(), FEATURE_LEVEL.to_string());

        let name = format!("{}.{}", facts.node_name, facts.config.datacenter).into();
        let config = GossipConfig { coordinates: !facts.config.disable_coordinates, ..config };
        let remembered_until = now + config.reconnect_timeout;
        let mut gossip = Gossip::new(config, me, name, tags, rng, now)?;
        gossip.record_coordinates();

        Ok(Self {
            gossip,
            facts,
            view: Arc::default(),
            lan: Arc::default(),
            next_join: None,
            remembered: Vec::new(),
            remembered_until,
            is_outdated: true,
        })
    }

    /// Restores the [`WanView::remote_servers`] of the last run. They are listed as failed until they are joined.
    pub fn remember(&mut self, servers: Vec<Member>, now: Instant) {
        self.remembered = servers.into_iter().map(|server| Member { status: MemberStatus::Dead, ..server }).collect();
        self.next_join = Some(now);
    }

    /// Removes the remembered servers that match. Returns whether there were any.
    fn forget(&mut self, matches: impl Fn(&Member) -> bool) -> bool {
        let count = self.remembered.extract_if(.., |server| matches(server)).count();
        self.is_outdated |= count > 0;
        count > 0
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.gossip.deadline().into_iter().chain(self.next_join).min()
    }

    pub(crate) fn step(&mut self, now: Instant, event: WanEvent, effects: &mut Vec<Effect>) {
        match event {
            WanEvent::Packet { from, bytes } => self.gossip.packet(now, from, &bytes),
            WanEvent::Request { ticket, body } => {
                effects.push(Effect::Wan(WanEffect::Response { ticket, body: self.gossip.request(now, &body) }));
            }
            WanEvent::Response { dial, answer } => self.gossip.answered(now, dial, answer),
            WanEvent::Join { addresses, ticket } => self.gossip.join(now, addresses, ticket),
        }
    }

    pub(crate) fn leave(&mut self, now: Instant) {
        self.gossip.leave(now);
    }

    /// Forces the server with this name to leave. Returns whether there is one.
    pub(crate) fn force_leave(&mut self, now: Instant, name: &str, prune: bool) -> bool {
        self.forget(|server| server.name.eq_ignore_ascii_case(name)) | self.gossip.force_leave(now, name, prune).is_ok()
    }

    pub(crate) fn set_keys(&mut self, keys: &[Key]) {
        // This cannot fail: the LAN pool has accepted the same keys.
        let _ = self.gossip.set_keys(keys);
    }

    pub(crate) fn lan_tags(&self) -> BTreeMap<String, String> {
        let address = self.gossip.me().address;
        let mut tags = BTreeMap::from([(PORT_TAG.to_owned(), address.port().to_string())]);
        if address.ip() != self.facts.config.addresses.advertise {
            tags.insert(ADDRESS_TAG.to_owned(), address.ip().to_string());
        }
        let names = self.datacenters();
        if !names.is_empty() {
            tags.insert(DATACENTERS_TAG.to_owned(), names);
            tags.insert(FEDERATED_TAG.to_owned(), "1".to_owned());
        }
        tags
    }

    fn is_remote(&self, member: &Member) -> bool {
        member.tags.get("dc") != Some(&self.facts.config.datacenter)
    }

    /// The value of [`DATACENTERS_TAG`].
    fn datacenters(&self) -> String {
        let mut are_live = BTreeMap::<&str, bool>::new();
        for server in self.view.remote_servers(&self.facts.config.datacenter) {
            if let Some(name) = server.tags.get("dc") {
                *are_live.entry(name).or_default() |= server.is_live();
            }
        }
        let mut names = Vec::from_iter(are_live.keys().copied());
        names.sort_by_key(|name| are_live[name]);
        while names.len() > 1 && names.iter().map(|name| name.len() + 1).sum::<usize>() > DATACENTERS_MAX {
            names.pop();
        }
        names.join(",")
    }

    /// The datacenters that have no server in `members`, but that another server of this datacenter knows.
    fn unlisted(&self, members: &[Member]) -> BTreeSet<String> {
        let peers = self.lan.iter().filter(|peer| peer.is_live() && peer.id != self.facts.node_id);
        let names = peers.filter_map(|peer| peer.tags.get(DATACENTERS_TAG)).flat_map(|names| names.split(','));
        names
            .map(str::to_owned)
            .filter(|name| !members.iter().any(|member| member.tags.get("dc") == Some(name)))
            .collect()
    }

    /// Ends a turn. Returns whether [`Self::lan_tags`] have changed.
    pub(crate) fn finish(&mut self, now: Instant, lan: &Arc<[Member]>, effects: &mut Vec<Effect>) -> bool {
        let is_due = self.gossip.deadline().is_some_and(|deadline| deadline <= now);
        if is_due {
            self.gossip.timer(now);
        }
        if !Arc::ptr_eq(lan, &self.lan) || self.next_join.is_some_and(|next| next <= now) {
            self.join_missing_servers(now, lan);
            self.is_outdated |= self.unlisted(&self.view.members) != self.view.unlisted;
        }

        let mut changed = self.is_outdated;
        let mut answers = Vec::new();
        for output in self.gossip.outputs() {
            match output {
                Output::Packet { to, bytes } => effects.push(Effect::Wan(WanEffect::Packet { to, bytes })),
                Output::Dial { to, dial, body } => effects.push(Effect::Wan(WanEffect::Dial { to, dial, body })),
                Output::Changed => changed = true,
                Output::Joined { ticket, reached } => answers.push((ticket, Ok(reached))),
                Output::JoinFailed { ticket, failures } => {
                    let causes: Vec<_> = failures.iter().map(|(to, cause)| format!("{to}: {cause}")).collect();
                    answers.push((ticket, Err(causes.join("; ").replace("serf_lan", "serf_wan"))));
                }
                Output::Event(MemberEvent::Reaped(server))
                    if server.status == MemberStatus::Dead && self.is_remote(&server) =>
                {
                    tracing::info!("WAN member {} has failed for longer than reconnect_timeout_wan", server.name);
                    self.remembered.push(server);
                    changed = true;
                }
                other => self.log(other),
            }
        }

        let before = changed.then(|| self.datacenters());
        if changed || is_due {
            self.publish(changed, effects);
        }

        let answers = answers.into_iter().filter(|(ticket, _)| *ticket != OWN_JOIN);
        effects.extend(answers.map(|(ticket, result)| Effect::Answer { ticket, answer: Answer::Joined(result) }));
        before.is_some_and(|before| before != self.datacenters())
    }

    fn publish(&mut self, new_members: bool, effects: &mut Vec<Effect>) {
        let members = if new_members { self.members() } else { Arc::clone(&self.view.members) };
        let coordinate = |member: &Member| Some((member.id, self.gossip.coordinate_of(member.id)?));
        let unlisted = if new_members { self.unlisted(&members) } else { self.view.unlisted.clone() };
        let view = WanView { coordinates: members.iter().filter_map(coordinate).collect(), members, unlisted };
        if view != *self.view {
            self.view = Arc::new(view);
            effects.push(Effect::Wan(WanEffect::Publish(Arc::clone(&self.view))));
        }
    }

    fn members(&mut self) -> Arc<[Member]> {
        let mut members = self.gossip.members();
        // Once a server of a datacenter is live, gossip knows all its others.
        self.forget(|server| {
            let is_neighbour = |known: &Member| known.is_live() && known.tags.get("dc") == server.tags.get("dc");
            members.iter().any(|known| known.name == server.name || is_neighbour(known))
        });
        self.is_outdated = false;
        members.extend(self.remembered.iter().cloned());
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members.into()
    }

    /// Joins this datacenter's servers that are missing in the pool, and the remembered ones, until there are none.
    fn join_missing_servers(&mut self, now: Instant, lan: &Arc<[Member]>) {
        let missing = |lan: &[Member]| -> Vec<SocketAddr> {
            let is_joined = |id| self.view.members.iter().any(|member| member.id == id && member.is_live());
            let others = lan.iter().filter(|member| member.is_live() && member.id != self.facts.node_id);
            let local = others.filter(|member| member.is_server() && !is_joined(member.id)).filter_map(pool_address);
            let remembered: &[_] = if now < self.remembered_until { &self.remembered } else { &[] };
            local.chain(remembered.iter().map(|server| server.address)).collect()
        };

        let before = missing(&self.lan);
        let addresses = missing(lan);
        self.lan = Arc::clone(lan);
        if addresses.is_empty() {
            self.next_join = None;
        } else if addresses != before || self.next_join.is_none_or(|next| next <= now) {
            self.next_join = Some(now + JOIN_INTERVAL);
            self.gossip.join(now, addresses, OWN_JOIN);
        }
    }

    fn log(&self, output: Output) {
        let (word, member) = match output {
            Output::Event(MemberEvent::Joined(member)) => ("joined", member),
            Output::Event(MemberEvent::Left(member)) => ("left", member),
            Output::Event(MemberEvent::Failed(member)) => ("failed", member),
            Output::JoinWaits { to, reason, .. } => {
                return tracing::warn!("{to} does not admit this server to the WAN yet: {reason}");
            }
            Output::Conflict { name, first, second } => {
                return tracing::warn!("{name:?} is the name of two servers in the WAN, at {first} and {second}");
            }
            _ => return,
        };
        // Log only remote servers: the LAN pool logs those of this datacenter.
        if self.is_remote(&member) {
            tracing::info!("WAN member {} at {} {word}", member.name, member.address);
        }
    }
}
