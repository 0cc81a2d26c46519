//! The state and the public methods of [`Gossip`]. `swim` drives foca, `exchange` talks to peers over TCP, and `join`
//! handles joins.

use super::budget::ListBudget;
use super::check::{Check, CheckPurpose};
use super::cluster::OwnCluster;
use super::config::GossipConfig;
use super::diagnosis::Symptoms;
use super::digest::DigestState;
use super::exchange::PendingDial;
use super::identity::{Codec, Identity};
use super::job::ListJob;
use super::join::PendingJoin;
use super::keyring::{KeyLengthError, Keyring};
use super::lineage::{LINEAGE_TAG, Lineage};
use super::link::Link;
use super::member::{Member, MemberStatus, is_server};
use super::merge::Merge;
use super::missing::MissingMetas;
use super::output::{MemberEvent, Output, UnknownMember};
use super::pacing::Pacing;
use super::probing::ProbeTracker;
use super::queue::{BroadcastQueue, Key};
use super::rekey::Rekeying;
use super::seal::{Plaintext, Seal};
use super::suspicion::Suspicion;
use super::table::{MemberUpdate, Table};
use super::timers::{Task, Timers};
use super::user_event::Events;
use super::vivaldi::Vivaldi;
use super::wire::{self, Item, Left, NodeMeta};
use bytes::Bytes;
use foca::{Foca, NoCustomBroadcast};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::Coordinate;
use lictor_catalog::model::{NodeName, folded};
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Maximum number of client agents whose metadata waits to be gossiped. Beyond it, a push/pull spreads them faster.
const CLIENT_METAS_MAX: usize = 32;
/// Reconnect attempts per period while no member is alive. Without probes, nothing else detects that a partition has
/// healed.
const RECONNECTS_ALONE: u32 = 6;
/// Encoded size in bytes of [`Item::Cluster`], with its length prefix.
const CLUSTER_ITEM_SIZE: usize = 11;
/// The interval (`LEAVE_ROUND_INTERVAL`) and number (`LEAVE_ROUNDS`) of the gossip rounds that announce a leave.
const LEAVE_ROUND_INTERVAL: Duration = Duration::from_millis(100);
const LEAVE_ROUNDS: u32 = 10;
/// Maximum number of members that receive a leave message directly. Gossip carries it to the rest.
const LEAVE_DIRECT_MAX: usize = 64;
/// Maximum number of members up to which every change of the member list is reported to the host at once.
const SMALL_LIST: usize = 128;
/// Minimum time between two reports of the list, for each member beyond [`SMALL_LIST`]: each report costs the host a
/// pass over all members.
const REPORT_DELAY_PER_MEMBER: Duration = Duration::from_millis(10);
const REPORT_DELAY_MAX: Duration = Duration::from_secs(2);
/// Factor by which servers report the member list more often, since they write the changes to the catalog.
const SERVER_LIST_RATE: u32 = 10;

/// Counters of errors that gossip tolerates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipCounts {
    /// Packets of another cluster, key or version, and packets that are not gossip at all.
    pub packets_refused: u64,
    /// Packets that were decrypted, but could not be decoded or violated the protocol.
    pub packets_malformed: u64,
    /// Requests over TCP that were refused: of another cluster or key, unreadable, or not allowed.
    pub requests_refused: u64,
    /// Dials that were not made because too many were open.
    pub dials_dropped: u64,
    /// Lifeguard's local health of this agent: 0 is healthy, 8 the worst.
    pub unhealthy: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Present,
    Leaving,
    Gone,
}

pub(super) type FocaInstance = Foca<Identity, Codec, SmallRng, NoCustomBroadcast>;

/// The membership protocol of one agent, as a state machine without I/O: packets, responses and time go in, [`Output`]s
/// come out.
pub struct Gossip {
    pub(super) config: GossipConfig,
    pub(super) foca_config: foca::Config,
    pub(super) foca: FocaInstance,
    /// This agent's incarnation, as in the last packet that foca wrote.
    pub(super) incarnation: u16,
    /// This agent's own name and tags.
    pub(super) meta: NodeMeta,
    pub(super) table: Table,
    pub(super) digests: DigestState,
    pub(super) cluster: OwnCluster,
    pub(super) links: BTreeMap<SocketAddr, Link>,
    pub(super) suspicions: BTreeMap<Uuid, Suspicion>,
    /// The members that foca probes: all live ones, or a random sample in a large cluster (see `sample`).
    pub(super) probed: Vec<Identity>,
    /// Pending SWIM updates (alive, suspect, down), piggybacked on foca's messages.
    pub(super) updates: BroadcastQueue,
    /// Pending broadcasts of our own items: leaves, suspect messages, user events, and the metadata of servers and of
    /// this agent.
    pub(super) broadcasts: BroadcastQueue,
    /// Pending broadcasts of other client agents' metadata, which fill the space that is left in a packet.
    pub(super) client_metas: BroadcastQueue,
    pub(super) missing: MissingMetas,
    pub(super) events: Events,
    pub(super) seal: Seal,
    pub(super) timers: Timers,
    pub(super) probing: ProbeTracker,
    pub(super) symptoms: Symptoms,
    pub(super) vivaldi: Vivaldi,
    pub(super) coordinates: Option<BTreeMap<Uuid, Coordinate>>,
    /// TCP requests that the host is sending for this agent, by ID.
    pub(super) dials: BTreeMap<u64, PendingDial>,
    /// Liveness checks in progress (see `check`). They are unrelated to the health checks of services.
    pub(super) checks: BTreeMap<u64, Check>,
    /// Earliest time of the next [`Self::sweep`].
    pub(super) next_sweep: Instant,
    /// Recent results of checks on members whose name or ID a joiner claims: when, and whether the member was alive.
    pub(super) conflict_checks: BTreeMap<Identity, (Instant, bool)>,
    pub(super) joins: BTreeMap<u64, PendingJoin>,
    pub(super) merges: VecDeque<Merge>,
    pub(super) budget: ListBudget,
    /// Jobs that the host has yet to take; `None` if lists are not offloaded to it.
    pub(super) jobs: Option<Vec<ListJob>>,
    /// Responses that the host has yet to take, with their tickets.
    pub(super) responses: Vec<(u64, Bytes)>,
    /// Whether a join has fetched a long member list since the last periodic push/pull, which makes the next needless.
    pub(super) has_fresh_list: bool,
    /// Keyring operations in progress, by ticket.
    pub(super) rekeying: BTreeMap<u64, Rekeying>,
    /// The member whose keyring change this agent has agreed to, and when that reservation expires.
    pub(super) key_reservation: Option<(Uuid, Instant)>,
    pub(super) phase: Phase,
    pub(super) rng: Rng,
    /// The last ID that was given to a dial or a check.
    pub(super) last_id: u64,
    /// Members whose entries changed during the current call; [`Self::flush`] processes them.
    pub(super) dirty: BTreeSet<Uuid>,
    /// Whether the next gossip round should start almost at once.
    pub(super) urgent: bool,
    pub(super) pacing: Pacing,
    /// Whether the member list has changed since it was last reported to the host.
    changed: bool,
    /// Earliest time of the next report of the list; `None`: at once.
    pub(super) next_report: Option<Instant>,
    pub(super) out: Vec<Output>,
    pub(super) counts: GossipCounts,
}

impl Gossip {
    /// An agent that knows no other member. It sends nothing until it joins a member or a member joins it.
    ///
    /// # Errors
    /// [`KeyLengthError`] when the key does not have a length that AES supports.
    pub fn new(
        config: GossipConfig,
        me: Identity,
        name: NodeName,
        tags: BTreeMap<String, String>,
        mut rng: Rng,
        now: Instant,
    ) -> Result<Self, KeyLengthError> {
        let seal = Seal::new(&config.keys, &config.datacenter, &config.label, config.nonce_seed)?;
        let foca_config = super::swim::config(&config, seal.overhead());
        let foca_rng = rng.split().generator().clone();

        let mut gossip = Self {
            foca: Foca::new(me, foca_config.clone(), foca_rng, Codec),
            foca_config,
            incarnation: 0,
            meta: NodeMeta { id: me.id, counter: me.counter, version: 1, name, tags: Arc::new(tags) },
            table: Table::default(),
            digests: DigestState::default(),
            cluster: OwnCluster::default(),
            links: BTreeMap::new(),
            suspicions: BTreeMap::new(),
            probed: Vec::new(),
            updates: BroadcastQueue::default(),
            broadcasts: BroadcastQueue::default(),
            client_metas: BroadcastQueue::with_limit(CLIENT_METAS_MAX),
            missing: MissingMetas::default(),
            events: Events::default(),
            seal,
            timers: Timers::default(),
            probing: ProbeTracker::default(),
            symptoms: Symptoms::default(),
            vivaldi: Vivaldi::new(rng.split()),
            coordinates: None,
            dials: BTreeMap::new(),
            checks: BTreeMap::new(),
            next_sweep: now,
            conflict_checks: BTreeMap::new(),
            joins: BTreeMap::new(),
            merges: VecDeque::new(),
            budget: ListBudget::default(),
            jobs: None,
            responses: Vec::new(),
            has_fresh_list: false,
            rekeying: BTreeMap::new(),
            key_reservation: None,
            phase: Phase::Present,
            last_id: 0,
            dirty: BTreeSet::new(),
            urgent: false,
            pacing: Pacing::default(),
            changed: false,
            next_report: None,
            out: vec![Output::Changed],
            counts: GossipCounts::default(),
            rng,
            config,
        };

        for (period, task) in [
            (gossip.config.push_pull_period, Task::PushPull),
            (gossip.config.reconnect_period, Task::Reconnect(0)),
            (gossip.config.reap_period(), Task::Reap),
        ] {
            let first = gossip.rng.span(period);
            gossip.timers.set(now + first, task);
        }

        gossip.adopt(now, gossip.meta.lineage());
        Ok(gossip)
    }

    pub const fn allow_plaintext(&mut self, plaintext: Plaintext) {
        self.seal.plaintext = plaintext;
    }

    /// Replaces the keys, for a pool that shares those of another.
    ///
    /// # Errors
    /// [`KeyLengthError`]; the old keys stay.
    pub fn set_keys(&mut self, keys: &[super::keyring::Key]) -> Result<(), KeyLengthError> {
        *self.seal.keyring() = Keyring::new(keys)?;
        Ok(())
    }

    /// Remembers the coordinates of other members from now on, for a pool that has no catalog to store them.
    pub fn record_coordinates(&mut self) {
        self.coordinates.get_or_insert_default();
    }

    /// The coordinate that a member last reported, after [`Self::record_coordinates`]. Until its first probe it is that
    /// of a new member, with the largest error.
    pub fn coordinate_of(&self, id: Uuid) -> Option<Coordinate> {
        let own = self.coordinate()?;
        let others = self.coordinates.as_ref()?;
        Some(if id == self.meta.id { own } else { others.get(&id).copied().unwrap_or_else(crate::vivaldi::origin) })
    }

    /// The current identity of this agent. Its counter rises whenever the agent rejoins after it was declared dead.
    pub fn me(&self) -> Identity {
        *self.foca.identity()
    }

    /// All known members and this agent, by name; those that failed or left are included until they are reaped.
    pub fn members(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self.table.members().cloned().collect();
        members.push(Member {
            id: self.meta.id,
            name: self.meta.name.clone(),
            address: self.me().address,
            status: if self.phase == Phase::Present { MemberStatus::Alive } else { MemberStatus::Left },
            tags: Arc::clone(&self.meta.tags),
        });
        members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        members
    }

    pub(super) fn is_present(&self) -> bool {
        self.phase == Phase::Present
    }

    pub fn counts(&self) -> GossipCounts {
        GossipCounts { unhealthy: self.probing.local_health(), ..self.counts }
    }

    /// This agent's network coordinate; `None` if coordinates are off.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.config.coordinates.then(|| self.vivaldi.coordinate())
    }

    /// The outputs since the last call, in order.
    pub fn outputs(&mut self) -> Vec<Output> {
        if self.out.contains(&Output::Changed) {
            self.update_history();
        }
        std::mem::take(&mut self.out)
    }

    /// When [`Self::timer`] must be called next.
    pub fn deadline(&self) -> Option<Instant> {
        self.timers.deadline()
    }

    /// Runs all timers that have expired.
    pub fn timer(&mut self, now: Instant) {
        self.allow_for_lateness(now);
        while let Some(task) = self.timers.due(now) {
            self.run_task(now, task);
            self.flush(now);
        }
    }

    fn run_task(&mut self, now: Instant, task: Task) {
        match task {
            Task::LeaveRound(rounds) => self.gossip_leave(now, rounds),
            Task::DialTimeout(dial) => self.dial_timed_out(now, dial),
            Task::ReportList => self.next_report = self.next_report.filter(|at| *at > now),
            // The remaining tasks stop once this agent has begun to leave.
            _ if self.phase != Phase::Present => {}
            Task::Foca(timer) => self.on_foca_timer(now, timer),
            Task::Gossip => self.gossip_round(now),
            Task::PushPull => {
                let has_fresh_list = std::mem::take(&mut self.has_fresh_list);
                if !self.can_skip_push_pull(now) && !has_fresh_list && self.budget.has_room(now) {
                    self.push_pull(now);
                }
                // As in memberlist, push/pull less often in large clusters, where each one costs more.
                let scale = (self.table.live_count().max(1) as f64 / 32.0).log2().ceil().max(0.0) + 1.0;
                self.timers.set(now + self.config.push_pull_period.mul_f64(scale), Task::PushPull);
            }
            Task::Reconnect(step) => {
                // The timer fires several times per period. Only an agent without live members reconnects each time.
                if step == 0 || self.table.live_count() == 0 {
                    self.reconnect(now);
                }
                let next = Task::Reconnect((step + 1) % RECONNECTS_ALONE);
                self.timers.set(now + self.config.reconnect_period / RECONNECTS_ALONE, next);
            }
            Task::Links => self.poll_links(now),
            Task::Reap => {
                self.reap(now);
                self.timers.set(now + self.config.reap_period(), Task::Reap);
            }
            Task::Suspicion(id) => self.suspicion_due(now, id),
            Task::ExitCheck(identity, incarnation) => {
                if self.is_suspect(&identity, incarnation) {
                    self.start_check(now, identity, CheckPurpose::Exited(incarnation));
                }
            }
            Task::FetchMetas => self.fetch_metas(now),
            Task::Merge => self.continue_merge(now),
            Task::Offers => self.use_offers(now),
            Task::MeasureList(start) => self.budget.measure(start, now),
            Task::Check(check) => self.check_due(now, check),
            Task::Join { ticket, to, tries } => self.send_join(now, ticket, to, tries),
        }
    }

    /// Replaces this agent's tags and broadcasts them.
    pub fn set_tags(&mut self, now: Instant, tags: BTreeMap<String, String>) {
        self.update_tags(tags);
        if let Some(lineage) = self.meta.lineage().filter(|lineage| self.cluster.lineage != Some(*lineage)) {
            self.set_lineage(now, lineage);
        }
        self.flush(now);
    }

    pub(super) fn update_tags(&mut self, mut tags: BTreeMap<String, String>) {
        if let (None, Some(lineage)) = (Lineage::of_tags(&tags), self.cluster.lineage) {
            tags.insert(LINEAGE_TAG.to_owned(), lineage.to_string());
        }
        if *self.meta.tags == tags {
            return;
        }
        self.meta.version += 1;
        self.meta.tags = Arc::new(tags);
        self.out.push(Output::Changed);
        self.broadcast_meta(&self.meta.clone());
    }

    /// Announces that this agent leaves; [`Output::Gone`] reports the end of the announcement.
    pub fn leave(&mut self, now: Instant) {
        if self.phase != Phase::Present {
            return;
        }
        let item = self.announce_leave();
        self.broadcasts.clear();
        self.client_metas.clear();
        self.broadcasts.push(Key::Left(self.meta.id), u32::MAX, || item);
        self.phase = Phase::Leaving;
        self.out.push(Output::Changed);
        self.timers.set(now, Task::LeaveRound(0));
    }

    /// Sends the leave message directly to some members, and returns it encoded.
    pub(super) fn announce_leave(&mut self) -> Vec<u8> {
        let left = Left { id: self.meta.id, counter: self.me().counter, forced: false, prune: false };
        let item = wire::write(&Item::Left(left));
        let mut to: Vec<SocketAddr> = self.table.live().map(|entry| entry.identity.address).collect();
        self.rng.shuffle(&mut to);
        to.truncate(LEAVE_DIRECT_MAX);
        for to in to {
            self.send_item(to, &item);
        }
        item
    }

    fn gossip_leave(&mut self, now: Instant, rounds: u32) {
        if rounds < LEAVE_ROUNDS && self.table.live_count() > 0 {
            self.drive_foca(now, |foca, effects| foca.gossip(effects));
            self.timers.set(now + LEAVE_ROUND_INTERVAL, Task::LeaveRound(rounds + 1));
        } else if self.phase == Phase::Leaving {
            self.phase = Phase::Gone;
            self.dials.clear();
            self.out.push(Output::Gone);
        }
    }

    /// Treats a dead member as one that left; `prune` also removes it from the list. A live member refutes this by
    /// being alive: then nothing happens, as in Consul.
    ///
    /// # Errors
    /// [`UnknownMember`] when no member has this name.
    pub fn force_leave(&mut self, now: Instant, name: &str, prune: bool) -> Result<(), UnknownMember> {
        let found: Vec<Identity> = self.table.named(name).map(|entry| entry.identity).collect();
        if !self.unlink(name) && found.is_empty() && folded(name) != folded(&self.meta.name) {
            return Err(UnknownMember(name.to_owned()));
        }
        for identity in found {
            self.handle_leave(now, Left { id: identity.id, counter: identity.counter, forced: true, prune });
        }
        self.flush(now);
        Ok(())
    }

    /// Handles a voluntary or forced leave, and rebroadcasts it if it is new.
    pub(super) fn handle_leave(&mut self, now: Instant, left: Left) {
        let Some(entry) = self.table.entries.get_mut(&left.id) else { return };
        let is_duplicate = entry.left.is_some_and(|counter| counter >= left.counter) && (entry.pruned || !left.prune);
        if is_duplicate || entry.identity.counter > left.counter || (left.forced && entry.is_live()) {
            return;
        }

        entry.left = entry.left.max(Some(left.counter));
        entry.pruned |= left.prune;
        if entry.is_live() {
            // The intent to leave is a message of its own: a bare Down would look like a failure to a member that
            // receives it first.
            let down = MemberUpdate::down(entry.identity);
            self.apply_update(now, down, false);
        }

        self.dirty.insert(left.id);
        let transmits = self.retransmit_limit() * 2;
        self.broadcasts.push(Key::Left(left.id), transmits, || wire::write(&Item::Left(left)));
        self.urgent = true;
    }

    /// Queues a member's metadata for broadcast. If it is too large for a packet, only push/pull spreads it.
    pub(super) fn broadcast_meta(&mut self, meta: &NodeMeta) {
        let bytes = wire::write(&Item::NodeMeta(meta.clone()));
        let size_max =
            self.payload_size_max().saturating_sub(2 + CLUSTER_ITEM_SIZE + self.foca_config.max_packet_size.get());
        if bytes.len() + 2 <= size_max {
            let transmits = self.retransmit_limit();
            let is_preferred = meta.id == self.meta.id || is_server(&meta.tags);
            let queue = if is_preferred { &mut self.broadcasts } else { &mut self.client_metas };
            queue.push(Key::NodeMeta(meta.id), transmits, || bytes);
            self.urgent = true;
        }
    }

    pub(super) fn payload_size_max(&self) -> usize {
        self.config.packet_size_max.saturating_sub(self.seal.overhead())
    }

    /// How often each broadcast is transmitted: memberlist's 4 x ceil(log10(n + 1)).
    pub(super) fn retransmit_limit(&self) -> u32 {
        4 * ((self.table.live_count() + 2) as f64).log10().ceil() as u32
    }

    pub(super) fn remove_members(&mut self, now: Instant, members: Vec<Uuid>) {
        for id in members {
            self.digests.note_change(now);
            self.vivaldi.forget(id);
            if let Some(coordinates) = &mut self.coordinates {
                coordinates.remove(&id);
            }
            if let Some(member) = self.table.remove(id) {
                self.changed = true;
                self.out.push(Output::Event(MemberEvent::Reaped(member)));
            }
        }
    }

    fn reap(&mut self, now: Instant) {
        self.remove_members(now, self.table.expired(now, self.config.reconnect_timeout, self.config.left_retention()));
        let max_age = Duration::from_secs(10);
        self.conflict_checks.retain(|_, (at, _)| now.since(*at) < max_age);
    }

    /// Runs at the end of every call: processes the changed members, and schedules a gossip round if broadcasts are
    /// pending.
    pub(super) fn flush(&mut self, now: Instant) {
        while let Some(id) = self.dirty.pop_first() {
            self.digests.note_change(now);
            if id != self.meta.id {
                self.refresh_member(now, id);
            }
        }
        self.report_list(now);

        if self.phase != Phase::Present {
            return;
        }
        let has_pending = !self.updates.is_empty() || !self.broadcasts.is_empty() || !self.client_metas.is_empty();
        if has_pending && self.table.live_count() > 0 {
            self.schedule_round(now);
        }
        self.urgent = false;
    }

    /// Reports to the host that the list has changed. In a large cluster, several changes share one report.
    fn report_list(&mut self, now: Instant) {
        if !self.changed || self.next_report.is_some_and(|at| at > now) {
            return;
        }
        self.changed = false;
        self.out.push(Output::Changed);
        self.next_report = None;
        let excess = u32::try_from(self.table.live_count().saturating_sub(SMALL_LIST)).unwrap_or(u32::MAX);
        if excess > 0 {
            let rate = if is_server(&self.meta.tags) { SERVER_LIST_RATE } else { 1 };
            let at = now + REPORT_DELAY_PER_MEMBER.saturating_mul(excess).min(REPORT_DELAY_MAX) / rate;
            self.next_report = Some(at);
            self.timers.set(at, Task::ReportList);
        }
    }

    /// Updates the list with what is known of a member, and reports the change to the host.
    fn refresh_member(&mut self, now: Instant, id: Uuid) {
        let Some(entry) = self.table.entries.get_mut(&id) else { return };
        if entry.is_live() {
            entry.pruned = false;
            if self.table.lacks_meta(id) {
                self.note_missing_meta(now, id);
            }
        }

        let Some(event) = self.table.refresh(id) else { return };
        if self.cluster.lineage.is_none() {
            let live = self.table.reported(id).filter(|member| member.is_live());
            self.adopt(now, live.and_then(|member| Lineage::of_tags(&member.tags)));
        }

        self.changed = true;
        if self.table.reported(id).is_some_and(Member::is_server) {
            // Report a server's change at once, since requests are routed by the member list.
            self.next_report = None;
        }
        if !matches!(event, None | Some(MemberEvent::Updated(_))) {
            self.urgent = true;
        }
        self.out.extend(event.map(Output::Event));
        self.resolve_name_conflicts(now, id);
    }

    /// Enforces that a name belongs to one member.
    ///
    /// A live holder displaces those that failed or left. Two live holders at one address are a restart with an emptied
    /// data directory, so the earlier one is removed. Two live holders at different addresses are reported as a
    /// conflict.
    fn resolve_name_conflicts(&mut self, now: Instant, id: Uuid) {
        let Some(name) = self.table.reported(id).map(|member| member.name.clone()) else { return };
        let mut holders: Vec<(Identity, bool)> =
            self.table.named(&name).map(|entry| (entry.identity, entry.is_live())).collect();
        if folded(&name) == folded(&self.meta.name) {
            holders.push((self.me(), self.is_present()));
        }
        let Some(&(this, is_live)) = holders.iter().find(|(identity, _)| identity.id == id) else { return };

        for (other, other_is_live) in holders.into_iter().filter(|(identity, _)| identity.id != id) {
            let earlier = if (this.counter, this.id) < (other.counter, other.id) { this } else { other };
            match (is_live, other_is_live) {
                (true, true) if this.address == other.address && earlier.id != self.meta.id => {
                    let left = Left { id: earlier.id, counter: earlier.counter, forced: false, prune: true };
                    self.handle_leave(now, left);
                }
                (true, true) => self.report_conflict(id, name.clone(), other.id, other.address, this.address),
                (true, false) => self.prune(other.id),
                (false, true) => self.prune(id),
                (false, false) => {}
            }
        }
    }

    fn prune(&mut self, id: Uuid) {
        let Some(entry) = self.table.entries.get_mut(&id) else { return };
        entry.pruned = true;
        let event = self.table.refresh(id).flatten();
        self.out.extend(event.map(Output::Event));
    }

    fn report_conflict(&mut self, id: Uuid, name: NodeName, with: Uuid, first: SocketAddr, second: SocketAddr) {
        if let Some(entry) = self.table.entries.get_mut(&id)
            && entry.conflicts_with != Some(with)
        {
            entry.conflicts_with = Some(with);
            self.out.push(Output::Conflict { name, first, second });
        }
    }
}
