//! Drives foca: sends its messages, and passes it the packets that arrive.
//!
//! foca only probes and acknowledges probes. Suspicion is implemented here, because foca runs its timer only at the
//! prober and cannot shorten it. The state of all members is in the [`table`](super::table), because foca searches its
//! list linearly.

use super::check::{CHECK_TIME, Purpose};
use super::config::GossipConfig;
use super::core::{Gossip, Phase, Swimmer};
use super::exchange::Errand;
use super::identity::{self, Identity, Swim};
use super::output::Output;
use super::queue::Key;
use super::seal::Kind;
use super::suspicion::{CONFIRMATIONS, Suspicion};
use super::table::{Life, Step};
use super::timers::Task;
use super::wire::{self, Ask, Card, Digest, Doubt, Item};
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
    let mut swim = foca::Config::simple();
    swim.probe_period = config.probe_period;
    swim.probe_rtt = config.probe_timeout;
    // foca's own updates are never sent: see `append_updates`.
    swim.max_transmissions = NonZeroU8::MIN;
    swim.suspect_to_down_after = Duration::from_secs(3600);
    // Members are reaped here, since those that failed and those that left are kept for different times.
    swim.remove_down_after = None;
    // foca would also send this notice to a member that refuted in time; ours is sent only when Down was applied.
    swim.notify_down_members = false;
    // The rest of the packet is kept for our items.
    let room = config.packet_size_max.saturating_sub(overhead) * 4 / 7;
    swim.max_packet_size = NonZeroUsize::new(room.max(256)).unwrap_or(NonZeroUsize::MIN);
    swim
}

/// Collects the effects that foca asks for while it runs.
#[derive(Default)]
pub(super) struct Caught {
    sent: Vec<(Identity, Vec<u8>)>,
    timers: Vec<(Timer<Identity>, Duration)>,
    active: bool,
    renewed: bool,
}

impl Runtime<Identity> for Caught {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::Active => self.active = true,
            Notification::Rejoin(_) => self.renewed = true,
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
    pub(super) fn drive<F>(&mut self, now: Instant, run: F) -> bool
    where
        F: FnOnce(&mut Swimmer, &mut Caught) -> Result<(), foca::Error>,
    {
        let mut caught = Caught::default();
        let fine = run(&mut self.swim, &mut caught).is_ok();
        for (to, bytes) in caught.sent {
            self.send_swim(now, &to, &bytes);
        }
        for (timer, after) in caught.timers {
            let after = match timer {
                // Handled here instead: see the module documentation.
                Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                    self.suspect(now, member_id, incarnation);
                    self.doubt(now, member_id, incarnation, self.card.id);
                    continue;
                }
                // A random first delay keeps members that start together from probing in lockstep.
                Timer::ProbeRandomMember(_) if caught.active => self.rng.span(after),
                Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } => self.probing.stretch(after),
                _ => after,
            };
            self.timers.set(now + after, Task::Swim(timer));
        }
        if caught.renewed {
            self.renewed(now);
        }
        fine
    }

    /// Handles a new identity: this agent was declared dead and has rejoined with a higher counter.
    fn renewed(&mut self, now: Instant) {
        self.card.counter = self.me().counter;
        self.incarnation = 0;
        self.publish(&self.card.clone());
        // foca would wait for an update before it probes again. An empty batch restarts it at once.
        self.drive(now, |swim, caught| swim.apply_many(std::iter::empty(), true, caught));
        // This agent was partitioned, so members that it alone declared dead are probably alive. Notify them, so that
        // they refute.
        let unconfirmed = self.table.entries.values().filter(|entry| entry.unconfirmed).map(|entry| entry.who);
        for who in unconfirmed.collect::<Vec<_>>() {
            self.tell_down(now, who);
        }
    }

    /// Raises this agent's counter above `counter`, which another member has recorded for it.
    pub(super) fn outbid(&mut self, now: Instant, counter: u64) {
        let Some(counter) = counter.checked_add(1) else { return };
        let next = Identity { counter, ..self.me() };
        if counter > self.me().counter && self.drive(now, |swim, caught| swim.change_identity(next, caught)) {
            self.renewed(now);
        }
    }

    /// Sends a message of foca, with as many pending updates and broadcasts piggybacked as fit.
    fn send_swim(&mut self, now: Instant, to: &Identity, swim: &[u8]) {
        let Ok(Swim { header, .. }) = Swim::read(swim) else { return };
        if header.src_incarnation > self.incarnation {
            // foca has refuted a suspicion, which Lifeguard counts against local health.
            self.probing.worse();
        }
        self.incarnation = header.src_incarnation;
        if let Message::Ping(number) = header.message {
            self.probing.started(now, *to, number);
        }
        let acks = matches!(header.message, Message::Ack(_));
        let has_news = !matches!(header.message, Message::Announce | Message::Broadcast | Message::TurnUndead);
        let Ok(mut swim) = (Swim { header, updates: Vec::new() }).write() else { return };
        if has_news {
            self.add_news(&mut swim);
        }
        let Ok(length) = u16::try_from(swim.len()) else { return };
        let room = self.packet_room();
        let mut payload = [length.to_be_bytes().as_slice(), &swim].concat();
        if let Some(lineage) = self.cluster.lineage {
            wire::append(&mut payload, &wire::write(&Item::Cluster(lineage)), room);
        }
        if let Some(suspicion) = self.suspicions.get(&to.id) {
            // Lifeguard's buddy system: every message to a suspect tells it of the suspicion, so that it can refute at
            // once.
            let doubt = Doubt { who: suspicion.who, incarnation: suspicion.incarnation, from: self.card.id };
            wire::append(&mut payload, &wire::write(&Item::Suspect(doubt)), room);
        }
        if let Some(coordinate) = self.coordinate().filter(|_| acks) {
            wire::append(&mut payload, &wire::write(&Item::Coordinate(coordinate)), room);
        }
        if acks && let Some(digest) = self.digest(now) {
            wire::append(&mut payload, &wire::write(&Item::Digest(digest)), room);
        }
        self.queue.fill(|item| wire::append(&mut payload, item, room));
        self.post(to.address, &payload);
    }

    /// Piggybacks pending updates in foca's format. foca's own would lack the members outside its sample.
    fn add_news(&mut self, swim: &mut Vec<u8>) {
        let room = self.swim_config.max_packet_size.get();
        let at = swim.len();
        swim.extend([0, 0]);
        let mut count = 0_u16;
        self.news.fill(|update| {
            let fits = swim.len() + update.len() <= room;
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
        if wire::append(&mut payload, item, self.packet_room()) {
            self.post(to, &payload);
        }
    }

    fn post(&mut self, to: SocketAddr, payload: &[u8]) {
        let bytes = Bytes::from(self.seal.close(Kind::Packet, payload));
        self.out.push(Output::Packet { to, bytes });
    }

    /// Handles a UDP packet. An invalid one is counted and dropped.
    pub fn packet(&mut self, now: Instant, from: SocketAddr, bytes: &[u8]) {
        // Nothing is sent before the first join is complete, and nothing after the leave was announced.
        if self.phase != Phase::Present || self.is_joining() {
            return;
        }
        let Ok(payload) = self.seal.open(Kind::Packet, bytes) else {
            self.counts.packets_refused += 1;
            return;
        };
        let is_known = |id, age| self.table.cards.get(&id).is_some_and(|card: &Card| card.age() >= age);
        let Some((swim, items)) = wire::split(&payload, is_known) else {
            self.counts.packets_malformed += 1;
            return;
        };
        let swim = if swim.is_empty() {
            None
        } else if let Ok(swim) = Swim::read(swim) {
            Some(swim)
        } else {
            self.counts.packets_malformed += 1;
            return;
        };
        let lineage =
            items.iter().find_map(|item| if let Item::Cluster(lineage) = item { Some(*lineage) } else { None });
        if let Some(Swim { header, .. }) = &swim
            && (header.dst.id != self.card.id || !self.accepts_packet(now, header.src, lineage))
        {
            self.counts.packets_refused += u64::from(self.is_foreign(lineage));
            return;
        }
        // Leaves first, so that a Down in the same packet is not taken for a failure.
        let (farewells, items): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| matches!(item, Item::Left(_)));
        for item in farewells {
            self.take_item(now, from, item);
        }
        if let Some(swim) = swim {
            let place =
                items.iter().find_map(|item| if let Item::Coordinate(place) = item { Some(*place) } else { None });
            let digest =
                items.iter().find_map(|item| if let Item::Digest(digest) = item { Some(*digest) } else { None });
            self.take_swim(now, swim, place, digest);
        }
        for item in items {
            self.take_item(now, from, item);
        }
        self.flush(now);
    }

    fn take_swim(&mut self, now: Instant, swim: Swim, place: Option<Coordinate>, digest: Option<Digest>) {
        let me = self.me();
        let src = swim.header.src;
        if src.id == me.id {
            return self.rival(now, src);
        }
        let meant = swim.header.dst == me || (swim.header.message == Message::Announce && swim.header.dst.id == me.id);
        if !meant || !self.admits(&src) {
            return;
        }
        if self.check_return(now, src) {
            if swim.header.message == Message::TurnUndead {
                self.hear(now, Life::down(me), true);
            }
            return;
        }
        if self.table.get(src.id).is_some_and(|known| known.who == src && !known.is_live()) {
            // Never answer such a notice with another: two members that consider each other dead would loop.
            if swim.header.message != Message::TurnUndead {
                self.tell_down(now, src);
            }
            return;
        }
        self.probing.heard(&src);
        self.symptoms.received(now);
        if let (Message::Ack(number), Some(place)) = (&swim.header.message, place)
            && self.config.coordinates
            && let Some(round_trip) = self.probing.round_trip(now, &src, *number)
        {
            self.vivaldi.observe(src.id, &place, round_trip);
            if let Some(coordinates) = &mut self.coordinates {
                coordinates.insert(src.id, place);
            }
        }
        if matches!(swim.header.message, Message::Ack(number) if self.probing.unanswered(&src) == Some(number)) {
            self.compare_lists(now, src, digest);
        }
        if let Message::ForwardedAck { origin, .. } = swim.header.message {
            self.check_relayed(origin);
        }
        if let Message::Ack(number) | Message::ForwardedAck { probe_number: number, .. } = swim.header.message {
            self.probing.answered(number);
            self.symptoms.acknowledged();
        }
        self.hear(now, Life::new(src, swim.header.src_incarnation, State::Alive), true);
        // Updates from an earlier start of a member are ignored: they are outdated.
        let is_current = self.table.get(src.id).is_some_and(|known| known.who == src);
        if is_current {
            for update in swim.updates {
                let who = *update.id();
                if who.id == me.id && who != self.me() {
                    self.rival(now, who);
                } else {
                    self.hear(now, update, true);
                    self.review(now, who.id);
                }
            }
        }
        self.review(now, src.id);
        if (is_current || swim.header.message == Message::TurnUndead) && !self.hand_over(now, swim.header) {
            self.counts.packets_malformed += 1;
        }
    }

    /// Passes a message to foca. Returns `false` if foca rejected it.
    pub(super) fn hand_over(&mut self, now: Instant, header: Header<Identity>) -> bool {
        let from = header.src;
        let Ok(bytes) = (Swim { header, updates: Vec::new() }).write() else { return false };
        let fine = self.drive(now, |swim, caught| swim.handle_data(&bytes, caught));
        if !self.is_probed(from.id) {
            // foca adds every sender of a message to its list.
            self.dismiss(now, from);
        }
        fine
    }

    /// Applies an update of a member's state: stores it, passes it to foca, and queues it if `rebroadcast` is set. An
    /// outdated update is ignored.
    pub(super) fn hear(&mut self, now: Instant, news: Life, pass_on: bool) {
        let id = news.id().id;
        if id == self.card.id {
            // Only foca can refute a suspicion, or rejoin with a new identity.
            if *news.id() == self.me() {
                self.drive(now, |swim, caught| swim.apply_many(std::iter::once(news), true, caught));
            }
            return;
        }
        if !self.admits(news.id()) {
            return;
        }
        if self.is_full() && self.table.get(id).is_none() {
            if news.state() == State::Down {
                return;
            }
            // Evict several at once, since finding them takes a pass over all members.
            self.forget(now, self.table.longest_down(1 + self.config.members_max / 256));
        }
        let Some(step) = self.table.hear(now, &news) else { return };
        self.touched.insert(id);
        if pass_on {
            let times = self.transmissions();
            self.news.push(Key::Life(id), times, || identity::update(&news));
        } else {
            self.news.remove(Key::Life(id));
        }
        if step == Step::Fell {
            self.suspicions.remove(&id);
            self.queue.drop_suspicions(id);
        }
        self.tell_foca(now, news, step);
    }

    /// Whether a member may be added: its network is allowed, it is in no other cluster, and the table has room.
    pub(super) fn admits(&self, who: &Identity) -> bool {
        self.is_allowed(who.address)
            && !self.is_excluded(who)
            && (self.table.living() < self.config.members_max || self.table.get(who.id).is_some())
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
    pub(super) fn tell_down(&mut self, now: Instant, who: Identity) {
        if self.table.get(who.id).is_some_and(|entry| entry.who == who && entry.has_left()) {
            return;
        }
        self.send_message(now, who, Message::TurnUndead);
    }

    pub(super) fn send_message(&mut self, now: Instant, to: Identity, message: Message<Identity>) {
        let header = Header { src: self.me(), src_incarnation: self.incarnation, dst: to, message };
        if let Ok(bytes) = (Swim { header, updates: Vec::new() }).write() {
            self.send_swim(now, &to, &bytes);
        }
    }

    fn take_item(&mut self, now: Instant, from: SocketAddr, item: Item) {
        match item {
            Item::Left(left) if left.id != self.card.id => self.take_left(now, left),
            Item::Left(_) => {}
            Item::Card(card) => self.take_card(now, &card, true),
            Item::Suspect(doubt) => self.take_doubt(now, &doubt),
            Item::Ping { nonce, target } if target == self.card.id => {
                let pong = wire::write(&Item::Pong { nonce, from: self.me() });
                self.send_item(from, &pong);
            }
            Item::Ping { .. } => {}
            Item::Pong { nonce, from } => self.check_answered(now, nonce, from),
            Item::Event(event) => self.take_event(event),
            // Already handled with the message that they are piggybacked on.
            Item::Coordinate(_) | Item::Cluster(_) | Item::Digest(_) => {}
        }
    }

    pub(super) fn take_card(&mut self, now: Instant, card: &Card, pass_on: bool) {
        self.follow_bootstrap(now, card.id, card.counter, card.lineage());
        // Metadata may arrive before its member has evicted a dead one, so its limit is higher.
        if card.id != self.card.id && self.table.learn(card, self.config.members_max.saturating_mul(2)) {
            self.touched.insert(card.id);
            self.classify(now, card);
            if pass_on {
                self.publish(card);
            }
        }
    }

    fn take_doubt(&mut self, now: Instant, doubt: &Doubt) {
        let Doubt { who, incarnation, from } = *doubt;
        let known = self.table.get(who.id).is_some_and(|known| known.who == who && known.is_live());
        // Ignore failed accusers: the fault may be that they receive nothing.
        let doubter_failed = self.table.get(from).is_some_and(|doubter| !doubter.is_live());
        if doubter_failed || (who != self.me() && !known) {
            return;
        }
        self.suspect(now, who, incarnation);
        if who.id != self.card.id {
            self.doubt(now, who, incarnation, from);
        }
    }

    /// Marks a member as suspect. A suspicion of this agent is refuted.
    pub(super) fn suspect(&mut self, now: Instant, who: Identity, incarnation: u16) {
        self.hear(now, Life::new(who, incarnation, State::Suspect), true);
    }

    /// Records that `from` failed to reach the member. Ignored unless the member is suspect at that incarnation.
    pub(super) fn doubt(&mut self, now: Instant, who: Identity, incarnation: u16, from: Uuid) {
        if !self.is_suspect(&who, incarnation) {
            return;
        }
        let known = self.suspicions.get(&who.id).is_some_and(|s| (s.who, s.incarnation) == (who, incarnation));
        if !known {
            let members = self.table.living() + 1;
            let suspicion = Suspicion::new(who, incarnation, now, members, self.config.suspicion_min);
            self.suspicions.insert(who.id, suspicion);
        }
        let Some(suspicion) = self.suspicions.get_mut(&who.id) else { return };
        let news = suspicion.doubt(from);
        let deadline = suspicion.deadline();
        let early = suspicion.early_deadline(self.config.suspicion_min);
        if news {
            let times = self.transmissions();
            let item = Item::Suspect(Doubt { who, incarnation, from });
            self.queue.push(Key::Suspect { who: who.id, from }, times, || wire::write(&item));
            self.urgent = true;
            self.timers.set(deadline, Task::Suspicion(who.id));
        }
        // Large clusters detect failures early by extra checks. Their timeout is too short for a WAN, and for an agent
        // with poor local health.
        if let Some(early) = early.filter(|_| news && self.probing.stretch(self.config.probe_timeout) < CHECK_TIME) {
            if from == self.card.id {
                self.timers.set(now.max(early - CHECK_TIME), Task::Ended(who, incarnation));
            }
            self.sweep(now);
        }
        if !known && from != self.card.id {
            self.look_for_ourselves(now, who, incarnation);
        }
        self.touched.insert(who.id);
    }

    /// If every member confirmed a suspicion only at its next probe, that would take longer the larger the cluster is.
    /// So a few members, about twice as many as are needed, check the suspect at once; their pings also tell it of the
    /// suspicion.
    fn look_for_ourselves(&mut self, now: Instant, who: Identity, incarnation: u16) {
        let wanted = 2 * CONFIRMATIONS as u64;
        if self.rng.below(self.table.living() as u64) < wanted {
            self.start_check(now, who, Purpose::Confirm(incarnation));
        }
    }

    pub(super) fn is_suspect(&self, who: &Identity, incarnation: u16) -> bool {
        let suspect = (*who, incarnation, State::Suspect);
        self.table.get(who.id).is_some_and(|known| (known.who, known.incarnation, known.state) == suspect)
    }

    /// Starts or ends the suspicion of a member, according to its known state.
    pub(super) fn review(&mut self, now: Instant, id: Uuid) {
        let known = self.table.get(id).filter(|known| known.state == State::Suspect);
        let suspect = known.map(|known| (known.who, known.incarnation));
        match (suspect, self.suspicions.get(&id)) {
            (Some((who, incarnation)), known)
                if known.is_none_or(|known| (known.who, known.incarnation) != (who, incarnation)) =>
            {
                // No accuser is known, so the maximum timeout applies until confirmations arrive.
                let members = self.table.living() + 1;
                let suspicion = Suspicion::new(who, incarnation, now, members, self.config.suspicion_min);
                self.timers.set(suspicion.deadline(), Task::Suspicion(id));
                self.suspicions.insert(id, suspicion);
                self.look_for_ourselves(now, who, incarnation);
                self.touched.insert(id);
            }
            (None, Some(_)) => {
                self.suspicions.remove(&id);
                self.queue.drop_suspicions(id);
                self.touched.insert(id);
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

    /// Ends a suspicion that was not refuted.
    pub(super) fn declare_down(&mut self, now: Instant, id: Uuid) {
        let Some(suspicion) = self.suspicions.get(&id) else { return };
        let who = suspicion.who;
        let incarnation = suspicion.incarnation;
        // An agent that receives nothing misses every refutation, so it does not broadcast a failure that no other
        // member has confirmed. The others run their own suspicion timers.
        let is_shared = suspicion.has_doubter_besides(self.card.id);
        if !self.is_suspect(&who, incarnation) {
            return self.review(now, id);
        }
        self.hear(now, Life::down(who), is_shared);
        if let Some(entry) = self.table.entries.get_mut(&id) {
            entry.unconfirmed = !is_shared;
        }
        self.urgent = true;
        self.tell_down(now, who);
    }

    pub(super) fn swim_timer(&mut self, now: Instant, timer: Timer<Identity>) {
        match &timer {
            Timer::ProbeRandomMember(_) => self.probing.finished(),
            Timer::SendIndirectProbe { probed_id, .. } => {
                // As in memberlist, a TCP probe runs beside the indirect ones, in case only UDP is blocked.
                if let Some(number) = self.probing.unanswered(probed_id) {
                    let target = *probed_id;
                    let suspected = self.suspicions.get(&target.id).map(|s| (s.who.counter, s.incarnation));
                    let ask = Ask::Ping { target: target.id, suspected };
                    self.dial(now, target.address, Errand::Fallback { target, number }, ask);
                }
            }
            _ => {}
        }
        self.drive(now, |swim, caught| swim.handle_timer(timer, caught));
    }
}
