//! Drives foca: sends its messages, and passes it the packets that arrive.
//!
//! foca only probes and acknowledges probes. Suspicion is implemented here, because foca runs its timer only at the
//! prober and cannot shorten it. The state of all members is in the [`table`](super::table), because foca searches its
//! list linearly.

use super::check::{CHECK_TIME, CheckPurpose};
use super::config::GossipConfig;
use super::core::{FocaInstance, Gossip, Phase};
use super::exchange::DialPurpose;
use super::identity::{self, Identity, SwimMessage};
use super::output::Output;
use super::queue::Key;
use super::seal::Kind;
use super::suspicion::{CONFIRMATIONS, Suspicion};
use super::table::{MemberUpdate, Transition};
use super::timers::Task;
use super::wire::{self, Digest, Item, NodeMeta, Request, SuspectMessage};
use bytes::Bytes;
use foca::{Header, Message, Notification, Runtime, State, Timer};
use lictor_base::time::Instant;
use lictor_catalog::Coordinate;
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;
use uuid::Uuid;

/// foca's settings. Its periodic tasks are off: gossip rounds, push/pull and reconnecting to dead members are
/// implemented here, so that they carry our items, run only when there is something to send, and can use TCP.
pub(super) fn config(config: &GossipConfig, overhead: usize) -> foca::Config {
    let mut foca_config = foca::Config::simple();
    foca_config.probe_period = config.probe_period;
    foca_config.probe_rtt = config.probe_timeout;
    // foca's own updates are never sent: see `append_updates`.
    foca_config.max_transmissions = NonZeroU8::MIN;
    foca_config.suspect_to_down_after = Duration::from_secs(3600);
    // Members are reaped here, since those that failed and those that left are kept for different times.
    foca_config.remove_down_after = None;
    // We notify members ourselves, once Down was applied; foca would also notify one that refuted in time.
    foca_config.notify_down_members = false;
    // The rest of the packet is kept for our items.
    let size_max = config.packet_size_max.saturating_sub(overhead) * 4 / 7;
    foca_config.max_packet_size = NonZeroUsize::new(size_max.max(256)).unwrap_or(NonZeroUsize::MIN);
    foca_config
}

/// Collects the effects that foca asks for while it runs.
#[derive(Default)]
pub(super) struct FocaEffects {
    sent: Vec<(Identity, Vec<u8>)>,
    timers: Vec<(Timer<Identity>, Duration)>,
    /// Whether foca has got its first live member, and starts to probe.
    became_active: bool,
    /// Whether foca has rejoined with a new identity, after this agent was declared dead.
    has_new_identity: bool,
}

impl Runtime<Identity> for FocaEffects {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::Active => self.became_active = true,
            Notification::Rejoin(_) => self.has_new_identity = true,
            _ => {}
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.sent.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, event: Timer<Identity>, after: Duration) {
        self.timers.push((event, after));
    }
}

impl Gossip {
    /// Runs foca and carries out its effects. Returns `false` if foca returned an error.
    pub(super) fn drive_foca<F>(&mut self, now: Instant, run: F) -> bool
    where
        F: FnOnce(&mut FocaInstance, &mut FocaEffects) -> Result<(), foca::Error>,
    {
        let mut effects = FocaEffects::default();
        let is_ok = run(&mut self.foca, &mut effects).is_ok();

        for (to, bytes) in effects.sent {
            self.send_swim(now, &to, &bytes);
        }
        for (timer, after) in effects.timers {
            let after = match timer {
                // foca's suspicion timer is replaced by ours, which confirmations can shorten.
                Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                    self.suspect(now, member_id, incarnation);
                    self.confirm_suspicion(now, member_id, incarnation, self.meta.id);
                    continue;
                }
                // A random first delay keeps members that start together from probing in lockstep.
                Timer::ProbeRandomMember(_) if effects.became_active => self.rng.span(after),
                Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } => self.probing.scale_timeout(after),
                _ => after,
            };
            self.timers.set(now + after, Task::Foca(timer));
        }

        if effects.has_new_identity {
            self.on_new_identity(now);
        }
        is_ok
    }

    /// Handles a new identity: this agent was declared dead and has rejoined with a higher counter.
    fn on_new_identity(&mut self, now: Instant) {
        self.meta.counter = self.me().counter;
        self.incarnation = 0;
        self.broadcast_meta(&self.meta.clone());
        // foca would wait for an update before it probes again. An empty batch restarts it at once.
        self.drive_foca(now, |foca, effects| foca.apply_many(std::iter::empty(), true, effects));
        // This agent was partitioned, so members that it alone declared dead are probably alive. Notify them, so that
        // they refute.
        let unconfirmed = self.table.entries.values().filter(|entry| entry.unconfirmed).map(|entry| entry.identity);
        for identity in unconfirmed.collect::<Vec<_>>() {
            self.notify_down(now, identity);
        }
    }

    /// Raises this agent's counter above `counter`, which another member has recorded for it.
    pub(super) fn raise_counter(&mut self, now: Instant, counter: u64) {
        let Some(counter) = counter.checked_add(1) else { return };
        let next = Identity { counter, ..self.me() };
        if counter > self.me().counter && self.drive_foca(now, |foca, effects| foca.change_identity(next, effects)) {
            self.on_new_identity(now);
        }
    }

    /// Sends a message of foca, with as many pending updates and broadcasts piggybacked as fit.
    fn send_swim(&mut self, now: Instant, to: &Identity, swim: &[u8]) {
        let Ok(SwimMessage { header, .. }) = SwimMessage::read(swim) else { return };
        if header.src_incarnation > self.incarnation {
            // foca has refuted a suspicion, which Lifeguard counts against local health.
            self.probing.degrade_local_health();
        }
        self.incarnation = header.src_incarnation;
        if let Message::Ping(number) = header.message {
            self.probing.start(now, *to, number);
        }

        let is_ack = matches!(header.message, Message::Ack(_));
        let carries_updates = !matches!(header.message, Message::Announce | Message::Broadcast | Message::TurnUndead);
        let Ok(mut swim) = (SwimMessage { header, updates: Vec::new() }).write() else { return };
        if carries_updates {
            self.append_updates(&mut swim);
        }
        let Ok(length) = u16::try_from(swim.len()) else { return };

        let size_max = self.payload_size_max();
        let mut payload = [length.to_be_bytes().as_slice(), &swim].concat();
        if let Some(lineage) = self.cluster.lineage {
            wire::append(&mut payload, &wire::write(&Item::Cluster(lineage)), size_max);
        }
        if let Some(suspicion) = self.suspicions.get(&to.id) {
            // Lifeguard's buddy system: every message to a suspect tells it of the suspicion, so that it can refute at
            // once.
            let message =
                SuspectMessage { identity: suspicion.identity, incarnation: suspicion.incarnation, from: self.meta.id };
            wire::append(&mut payload, &wire::write(&Item::Suspect(message)), size_max);
        }
        if is_ack && let Some(coordinate) = self.coordinate() {
            wire::append(&mut payload, &wire::write(&Item::Coordinate(coordinate)), size_max);
        }
        if is_ack && let Some(digest) = self.digest(now) {
            wire::append(&mut payload, &wire::write(&Item::Digest(digest)), size_max);
        }

        self.broadcasts.fill(|item| wire::append(&mut payload, item, size_max));
        self.client_metas.fill(|item| wire::append(&mut payload, item, size_max));
        self.send_packet(to.address, &payload);
    }

    /// Piggybacks pending updates in foca's format. foca's own would lack the members outside its sample.
    fn append_updates(&mut self, swim: &mut Vec<u8>) {
        let size_max = self.foca_config.max_packet_size.get();
        let at = swim.len();
        swim.extend([0, 0]);
        let mut count = 0_u16;
        self.updates.fill(|update| {
            let fits = swim.len() + update.len() <= size_max;
            if fits {
                swim.extend_from_slice(update);
                count += 1;
            }
            fits
        });
        swim[at..at + 2].copy_from_slice(&count.to_be_bytes());
    }

    /// Sends one item in a packet of its own.
    pub(super) fn send_item(&mut self, to: SocketAddr, item: &[u8]) {
        let mut payload = vec![0, 0];
        if wire::append(&mut payload, item, self.payload_size_max()) {
            self.send_packet(to, &payload);
        }
    }

    fn send_packet(&mut self, to: SocketAddr, payload: &[u8]) {
        let bytes = Bytes::from(self.seal.wrap(Kind::Packet, payload));
        self.out.push(Output::Packet { to, bytes });
    }

    /// Handles a UDP packet. An invalid one is counted and dropped.
    pub fn packet(&mut self, now: Instant, from: SocketAddr, bytes: &[u8]) {
        // Ignore packets until the first join is complete, and once the leave was announced.
        if self.phase != Phase::Present || self.is_joining() {
            return;
        }

        let Ok(payload) = self.seal.open(Kind::Packet, bytes) else {
            self.counts.packets_refused += 1;
            return;
        };

        let is_known =
            |id, revision| self.table.metas.get(&id).is_some_and(|meta: &NodeMeta| meta.revision() >= revision);
        let Some((swim, items)) = wire::split(&payload, is_known) else {
            self.counts.packets_malformed += 1;
            return;
        };
        let Ok(swim) = (!swim.is_empty()).then(|| SwimMessage::read(swim)).transpose() else {
            self.counts.packets_malformed += 1;
            return;
        };

        let lineage =
            items.iter().find_map(|item| if let Item::Cluster(lineage) = item { Some(*lineage) } else { None });
        if let Some(SwimMessage { header, .. }) = &swim
            && (header.dst.id != self.meta.id || !self.accepts_packet(now, header.src, lineage))
        {
            self.counts.packets_refused += u64::from(self.is_foreign(lineage));
            return;
        }

        // Leaves first, so that a Down in the same packet is not taken for a failure.
        let (leaves, items): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| matches!(item, Item::Left(_)));
        for item in leaves {
            self.handle_item(now, from, item);
        }
        if let Some(swim) = swim {
            let coordinate = items
                .iter()
                .find_map(|item| if let Item::Coordinate(coordinate) = item { Some(*coordinate) } else { None });
            let digest =
                items.iter().find_map(|item| if let Item::Digest(digest) = item { Some(*digest) } else { None });
            self.handle_swim(now, swim, coordinate, digest);
        }
        for item in items {
            self.handle_item(now, from, item);
        }

        self.flush(now);
    }

    fn handle_swim(&mut self, now: Instant, swim: SwimMessage, coordinate: Option<Coordinate>, digest: Option<Digest>) {
        let me = self.me();
        let src = swim.header.src;
        if src.id == me.id {
            return self.handle_own_id(now, src);
        }
        let is_for_us =
            swim.header.dst == me || (swim.header.message == Message::Announce && swim.header.dst.id == me.id);
        if !is_for_us || !self.can_add_member(&src) {
            return;
        }

        if self.check_rejoin(now, src) {
            if swim.header.message == Message::TurnUndead {
                // It considers this agent dead, too. Rejoining with a new identity lets it accept this agent again.
                self.apply_update(now, MemberUpdate::down(me), true);
            }
            return;
        }
        if self.table.get(src.id).is_some_and(|known| known.identity == src && !known.is_live()) {
            // `TurnUndead` is foca's notice "you were declared dead".
            // Never answer such a notice with another: two members that consider each other dead would loop.
            if swim.header.message != Message::TurnUndead {
                self.notify_down(now, src);
            }
            return;
        }

        self.probing.on_message(&src);
        self.symptoms.received(now);
        if let (Message::Ack(number), Some(coordinate)) = (&swim.header.message, coordinate)
            && self.config.coordinates
            && let Some(round_trip) = self.probing.round_trip(now, &src, *number)
        {
            self.vivaldi.observe(src.id, &coordinate, round_trip);
            if let Some(coordinates) = &mut self.coordinates {
                coordinates.insert(src.id, coordinate);
            }
        }
        if matches!(swim.header.message, Message::Ack(number) if self.probing.unacked(&src) == Some(number)) {
            self.compare_lists(now, src, digest);
        }
        if let Message::ForwardedAck { origin, .. } = swim.header.message {
            self.on_indirect_ack(origin);
        }
        if let Message::Ack(number) | Message::ForwardedAck { probe_number: number, .. } = swim.header.message {
            self.probing.on_ack(number);
            self.symptoms.acknowledged();
        }

        self.apply_update(now, MemberUpdate::new(src, swim.header.src_incarnation, State::Alive), true);
        // Updates from an earlier start of a member are ignored: they are outdated.
        let is_current = self.table.get(src.id).is_some_and(|known| known.identity == src);
        if is_current {
            for update in swim.updates {
                let identity = *update.id();
                if identity.id == me.id && identity != self.me() {
                    self.handle_own_id(now, identity);
                } else {
                    self.apply_update(now, update, true);
                    self.update_suspicion(now, identity.id);
                }
            }
        }

        self.update_suspicion(now, src.id);
        if (is_current || swim.header.message == Message::TurnUndead) && !self.pass_to_foca(now, swim.header) {
            self.counts.packets_malformed += 1;
        }
    }

    /// Passes a message to foca. Returns `false` if foca rejected it.
    pub(super) fn pass_to_foca(&mut self, now: Instant, header: Header<Identity>) -> bool {
        let from = header.src;
        let Ok(bytes) = (SwimMessage { header, updates: Vec::new() }).write() else { return false };
        let is_ok = self.drive_foca(now, |foca, effects| foca.handle_data(&bytes, effects));
        if !self.is_probed(from.id) {
            // foca adds every sender of a message to its list.
            self.remove_from_foca(now, from);
        }
        is_ok
    }

    /// Applies an update of a member's state: stores it, passes it to foca, and queues it if `rebroadcast` is set. An
    /// outdated update is ignored.
    pub(super) fn apply_update(&mut self, now: Instant, update: MemberUpdate, rebroadcast: bool) {
        let id = update.id().id;
        if id == self.meta.id {
            // Only foca can refute a suspicion, or rejoin with a new identity.
            if *update.id() == self.me() {
                self.drive_foca(now, |foca, effects| foca.apply_many(std::iter::once(update), true, effects));
            }
            return;
        }

        if !self.can_add_member(update.id()) {
            return;
        }

        if self.is_full() && self.table.get(id).is_none() {
            if update.state() == State::Down {
                return;
            }
            // Evict several at once, since finding them takes a pass over all members.
            self.remove_members(now, self.table.longest_down(1 + self.config.members_max / 256));
        }

        let Some(transition) = self.table.apply_update(now, &update) else { return };
        self.dirty.insert(id);
        if rebroadcast {
            let transmits = self.retransmit_limit();
            self.updates.push(Key::MemberUpdate(id), transmits, || identity::encode_update(&update));
        } else {
            self.updates.remove(Key::MemberUpdate(id));
        }

        if transition == Transition::WentDown {
            self.suspicions.remove(&id);
            self.broadcasts.drop_suspicions(id);
        }
        self.update_sample(now, update, transition);
    }

    /// Whether a member may be added: its network is allowed, it is in no other cluster, and the table has room.
    pub(super) fn can_add_member(&self, identity: &Identity) -> bool {
        self.is_allowed(identity.address)
            && !self.is_excluded(identity)
            && (self.table.live_count() < self.config.members_max || self.table.get(identity.id).is_some())
    }

    pub(super) fn is_allowed(&self, address: SocketAddr) -> bool {
        let allowed = &self.config.allowed;
        allowed.is_empty() || allowed.iter().any(|network| network.contains(&address.ip().to_canonical()))
    }

    pub(super) fn is_full(&self) -> bool {
        self.table.entries.len() >= self.config.members_max
    }

    /// Notifies a member that it was declared dead, so that it rejoins with a higher counter. Members that left are not
    /// notified.
    pub(super) fn notify_down(&mut self, now: Instant, identity: Identity) {
        if self.table.get(identity.id).is_some_and(|entry| entry.identity == identity && entry.has_left()) {
            return;
        }
        self.send_message(now, identity, Message::TurnUndead);
    }

    pub(super) fn send_message(&mut self, now: Instant, to: Identity, message: Message<Identity>) {
        let header = Header { src: self.me(), src_incarnation: self.incarnation, dst: to, message };
        if let Ok(bytes) = (SwimMessage { header, updates: Vec::new() }).write() {
            self.send_swim(now, &to, &bytes);
        }
    }

    fn handle_item(&mut self, now: Instant, from: SocketAddr, item: Item) {
        match item {
            Item::Left(left) if left.id != self.meta.id => self.handle_leave(now, left),
            Item::Left(_) => {}
            Item::NodeMeta(meta) => self.handle_meta(now, &meta, true),
            Item::Suspect(message) => self.handle_suspect(now, &message),
            Item::Ping { nonce, target } if target == self.meta.id => {
                let pong = wire::write(&Item::Pong { nonce, from: self.me() });
                self.send_item(from, &pong);
            }
            Item::Ping { .. } => {}
            Item::Pong { nonce, from } => self.on_check_pong(now, nonce, from),
            Item::Event(event) => self.handle_event(event),
            // Already handled with the message that they are piggybacked on.
            Item::Coordinate(_) | Item::Cluster(_) | Item::Digest(_) => {}
        }
    }

    pub(super) fn handle_meta(&mut self, now: Instant, meta: &NodeMeta, rebroadcast: bool) {
        self.follow_bootstrap(now, meta.id, meta.counter, meta.lineage());
        // Allow metadata for twice `members_max`: it may arrive before its member has evicted a dead one.
        if meta.id != self.meta.id && self.table.insert_meta(meta, self.config.members_max.saturating_mul(2)) {
            self.dirty.insert(meta.id);
            self.update_foreign(now, meta);
            if rebroadcast {
                self.broadcast_meta(meta);
            }
        }
    }

    fn handle_suspect(&mut self, now: Instant, message: &SuspectMessage) {
        let SuspectMessage { identity, incarnation, from } = *message;
        let known = self.table.get(identity.id).is_some_and(|known| known.identity == identity && known.is_live());
        // Ignore failed accusers: the fault may be that they receive nothing.
        let accuser_failed = self.table.get(from).is_some_and(|accuser| !accuser.is_live());
        if accuser_failed || (identity != self.me() && !known) {
            return;
        }
        self.suspect(now, identity, incarnation);
        if identity.id != self.meta.id {
            self.confirm_suspicion(now, identity, incarnation, from);
        }
    }

    /// Marks a member as suspect, without starting its timer: [`Self::confirm_suspicion`] and
    /// [`Self::update_suspicion`] do that. A suspicion of this agent is refuted.
    pub(super) fn suspect(&mut self, now: Instant, identity: Identity, incarnation: u16) {
        self.apply_update(now, MemberUpdate::new(identity, incarnation, State::Suspect), true);
    }

    /// Records that `from` failed to reach the member, which starts or shortens its suspicion timer. Ignored unless the
    /// member is suspect at that incarnation.
    pub(super) fn confirm_suspicion(&mut self, now: Instant, identity: Identity, incarnation: u16, from: Uuid) {
        if !self.is_suspect(&identity, incarnation) {
            return;
        }

        let has_timer =
            self.suspicions.get(&identity.id).is_some_and(|s| (s.identity, s.incarnation) == (identity, incarnation));
        if !has_timer {
            let members = self.table.live_count() + 1;
            let suspicion = Suspicion::new(identity, incarnation, now, members, self.config.suspicion_min);
            self.suspicions.insert(identity.id, suspicion);
        }

        let Some(suspicion) = self.suspicions.get_mut(&identity.id) else { return };
        let is_new = suspicion.confirm(from);
        let deadline = suspicion.deadline();
        let early = suspicion.early_deadline(self.config.suspicion_min);
        if is_new {
            let transmits = self.retransmit_limit();
            let item = Item::Suspect(SuspectMessage { identity, incarnation, from });
            self.broadcasts.push(Key::Suspect { identity: identity.id, from }, transmits, || wire::write(&item));
            self.urgent = true;
            self.timers.set(deadline.max(now), Task::Suspicion(identity.id));
        }

        // The suspicion timeout grows with the cluster, so large clusters run extra checks that can end it early. A
        // check would time out too soon on a WAN, or on an agent with poor local health.
        if let Some(early) = early
            && is_new
            && self.probing.scale_timeout(self.config.probe_timeout) < CHECK_TIME
        {
            if from == self.meta.id {
                self.timers.set(now.max(early - CHECK_TIME), Task::ExitCheck(identity, incarnation));
            }
            self.sweep(now);
        }

        if !has_timer && from != self.meta.id {
            self.maybe_check_suspect(now, identity, incarnation);
        }
        self.dirty.insert(identity.id);
    }

    /// Checks a new suspect at once, with a probability at which about twice as many members do so as must confirm.
    /// Waiting for their next probes would take longer the larger the cluster is. The pings also tell the suspect of
    /// the suspicion.
    fn maybe_check_suspect(&mut self, now: Instant, identity: Identity, incarnation: u16) {
        let wanted = 2 * CONFIRMATIONS as u64;
        if self.rng.below(self.table.live_count() as u64) < wanted {
            self.start_check(now, identity, CheckPurpose::Confirm(incarnation));
        }
    }

    pub(super) fn is_suspect(&self, identity: &Identity, incarnation: u16) -> bool {
        let suspect = (*identity, incarnation, State::Suspect);
        self.table.get(identity.id).is_some_and(|known| (known.identity, known.incarnation, known.state) == suspect)
    }

    /// Starts or ends the suspicion of a member, according to its known state.
    pub(super) fn update_suspicion(&mut self, now: Instant, id: Uuid) {
        let known = self.table.get(id).filter(|known| known.state == State::Suspect);
        let suspect = known.map(|known| (known.identity, known.incarnation));
        match (suspect, self.suspicions.get(&id)) {
            (Some((identity, incarnation)), known)
                if known.is_none_or(|known| (known.identity, known.incarnation) != (identity, incarnation)) =>
            {
                // No accuser is known, so the maximum timeout applies until confirmations arrive.
                let members = self.table.live_count() + 1;
                let suspicion = Suspicion::new(identity, incarnation, now, members, self.config.suspicion_min);
                self.timers.set(suspicion.deadline(), Task::Suspicion(id));
                self.suspicions.insert(id, suspicion);
                self.maybe_check_suspect(now, identity, incarnation);
                self.dirty.insert(id);
            }
            (None, Some(_)) => {
                self.suspicions.remove(&id);
                self.broadcasts.drop_suspicions(id);
                self.dirty.insert(id);
            }
            _ => {}
        }
    }

    /// Declares the suspect dead if its suspicion has timed out.
    pub(super) fn suspicion_due(&mut self, now: Instant, id: Uuid) {
        let Some(suspicion) = self.suspicions.get(&id) else { return };
        if suspicion.deadline() > now {
            let at = suspicion.deadline();
            return self.timers.set(at, Task::Suspicion(id));
        }
        self.declare_down(now, id);
    }

    /// Declares a suspect dead, unless it has refuted the suspicion meanwhile.
    pub(super) fn declare_down(&mut self, now: Instant, id: Uuid) {
        let Some(suspicion) = self.suspicions.get(&id) else { return };
        let identity = suspicion.identity;
        let incarnation = suspicion.incarnation;
        // An agent that receives nothing misses every refutation, so it does not broadcast a failure that no other
        // member has confirmed. The others run their own suspicion timers.
        let is_confirmed = suspicion.has_accuser_besides(self.meta.id);
        if !self.is_suspect(&identity, incarnation) {
            return self.update_suspicion(now, id);
        }

        self.apply_update(now, MemberUpdate::down(identity), is_confirmed);
        if let Some(entry) = self.table.entries.get_mut(&id) {
            entry.unconfirmed = !is_confirmed;
        }
        self.urgent = true;
        self.notify_down(now, identity);
    }

    pub(super) fn on_foca_timer(&mut self, now: Instant, timer: Timer<Identity>) {
        match &timer {
            Timer::ProbeRandomMember(_) => self.probing.finish(),
            Timer::SendIndirectProbe { probed_id, .. } => {
                // As in memberlist, a TCP probe runs beside the indirect ones, in case only UDP is blocked.
                if let Some(number) = self.probing.unacked(probed_id) {
                    let target = *probed_id;
                    let suspected = self.suspicions.get(&target.id).map(|s| (s.identity.counter, s.incarnation));
                    let request = Request::Ping { target: target.id, suspected };
                    self.dial(now, target.address, DialPurpose::Fallback { target, number }, request);
                }
            }
            _ => {}
        }
        self.drive_foca(now, |foca, effects| foca.handle_timer(timer, effects));
    }
}
