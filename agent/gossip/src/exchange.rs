//! Requests and responses over TCP: push/pull and the fallback probe. The host opens the connections.

use super::core::{Gossip, Phase};
use super::identity::{Identity, WireState};
use super::lineage::Lineage;
use super::merge::SLICE;
use super::output::{DialError, JoinError, Output};
use super::seal::{Kind, Seal, Unopened};
use super::table::{Entry, Life};
use super::timers::Task;
use super::wire::{self, Ask, JoinKind, JoinRefused, Numbered, Origin, Reply, Row, Sync};
use bytes::Bytes;
use foca::{Header, Message, State};
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, folded};
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// What a dial is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Errand {
    Join {
        ticket: u64,
        to: SocketAddr,
        tries: u32,
    },
    /// `is_retry` marks the second attempt, made if the first one gave this agent a new identity or reached another
    /// agent than intended.
    Sync {
        target: Uuid,
        with: SocketAddr,
        again: bool,
    },
    Fallback {
        target: Identity,
        number: u8,
    },
    Check(u64),
    Link(SocketAddr),
    Keys {
        ticket: u64,
        id: Uuid,
        name: NodeName,
    },
}

#[derive(Debug)]
pub(super) struct Dialing {
    pub(super) errand: Errand,
    number: u64,
}

impl Gossip {
    /// Has the host send a request. Returns `false` if too many dials are open.
    pub(super) fn dial(&mut self, now: Instant, to: SocketAddr, errand: Errand, ask: Ask) -> bool {
        if self.dials.len() >= self.config.dials_max {
            self.counts.dials_dropped += 1;
            return false;
        }
        self.numbered += 1;
        let dial = self.numbered;
        let number = self.rng.number();
        // Keys never travel in plain text.
        let close = if matches!(ask, Ask::Keys { .. }) { Seal::close_sealed } else { Seal::close };
        let kind = if let Errand::Join { ticket, .. } = errand { self.kind_of(ticket) } else { JoinKind::Remembered };
        // Skipped for the frequent probes, since finding the servers takes a pass over all members.
        let has_servers = !matches!(ask, Ask::Ping { .. } | Ask::Keys { .. }) && self.has_servers();
        let origin = Origin { kind, lineage: self.cluster.lineage, has_servers };
        let payload = wire::write(&(Numbered { number, content: ask }, origin));
        let body = Bytes::from(close(&mut self.seal, Kind::Request, &payload));
        self.dials.insert(dial, Dialing { errand, number });
        self.timers.set(now + self.config.dial_timeout, Task::Dial(dial));
        self.out.push(Output::Dial { to, dial, body });
        true
    }

    pub(super) fn dial_timed_out(&mut self, now: Instant, dial: u64) {
        self.answered(now, dial, Err(DialError::TimedOut));
    }

    /// The result of a dial. An unknown dial, or one that timed out, is ignored.
    pub fn answered(&mut self, now: Instant, dial: u64, result: Result<Bytes, DialError>) {
        let Some(Dialing { errand, number }) = self.dials.remove(&dial) else { return };
        if self.phase != Phase::Present {
            return;
        }
        let reply = match result {
            Ok(bytes) if bytes.len() > self.config.body_size_max => Err(JoinError::Unreadable),
            Ok(bytes) => Self::read_reply(&self.seal, number, &bytes),
            Err(error) => Err(JoinError::Dial(error)),
        };
        if let (Errand::Join { ticket, to, .. }, Ok((_, predecessors))) = (&errand, &reply) {
            self.note_predecessors(*ticket, *to, predecessors);
        }
        let reply = reply.map(|(reply, _)| reply);
        match errand {
            Errand::Join { ticket, to, tries } => self.join_answered(now, ticket, to, tries, reply),
            Errand::Sync { target, with, again } => match reply {
                Ok(Reply::State(sync)) => self.synced(now, with, again, sync),
                Ok(Reply::Refused(JoinRefused::NotMe)) if !again => self.meet_heir(now, target),
                _ => {}
            },
            Errand::Fallback { target, number } => self.fallback_answered(now, target, number, reply),
            Errand::Keys { ticket, id, name } => self.keys_told(now, ticket, id, name, reply),
            Errand::Link(to) => self.link_answered(now, to, reply),
            Errand::Check(check) => match reply {
                Ok(Reply::Pong { from, incarnation }) => self.check_dialled(now, check, from, incarnation),
                Err(JoinError::Dial(DialError::Refused)) => {
                    self.checks.entry(check).and_modify(|check| check.is_refused = true);
                }
                _ => {}
            },
        }
        self.flush(now);
    }

    /// The reply, and the predecessors of the sender's cluster if that is not this agent's.
    pub(super) fn read_reply(seal: &Seal, number: u64, bytes: &[u8]) -> Result<(Reply, Vec<Lineage>), JoinError> {
        match seal.open(Kind::Answer, bytes) {
            Err(Unopened::Version(theirs)) => {
                return Err(JoinError::Refused(JoinRefused::Version { theirs, ours: super::seal::VERSION }));
            }
            Ok(payload) => {
                if let Some((reply, predecessors)) = wire::read_with_trailer::<Reply, _>(&payload)
                    && reply.number == number
                {
                    return Ok((reply.content, predecessors.unwrap_or_default()));
                }
            }
            Err(_) => {}
        }
        // A member that cannot unseal the request can only refuse it unsealed, and without its number. Nothing else is
        // accepted unsealed.
        match Seal::open_plain(Kind::Answer, bytes).and_then(wire::read::<Numbered<Reply>>) {
            Some(Numbered { content: Reply::Refused(refused), .. })
                if matches!(refused, JoinRefused::Key | JoinRefused::NoKey | JoinRefused::NeedsKey) =>
            {
                Err(JoinError::Refused(refused))
            }
            _ => Err(JoinError::Unreadable),
        }
    }

    /// Handles a peer's request over TCP and returns the response. The sender's address is in the request, since behind
    /// NAT it differs from that of the connection.
    pub fn request(&mut self, now: Instant, body: &[u8]) -> Bytes {
        let opened = if body.len() > self.config.body_size_max {
            Err(Unopened::Truncated)
        } else {
            self.seal.open(Kind::Request, body)
        };
        let is_unauthenticated = self.seal.is_unauthenticated(Kind::Request, body);
        let (number, reply) = match opened {
            Ok(payload) => match wire::read_with_trailer(&payload) {
                Some((Numbered { number, content: Ask::Keys { .. } }, _)) if is_unauthenticated => {
                    (number, Reply::Refused(JoinRefused::NeedsKey))
                }
                Some((Numbered { number, content }, origin)) => (number, self.answer(now, content, origin)),
                None => (0, Reply::Refused(JoinRefused::Unreadable)),
            },
            Err(unopened) => {
                self.counts.requests_refused += 1;
                let refused = match unopened {
                    Unopened::Sealed => JoinRefused::NoKey,
                    Unopened::Plain => JoinRefused::NeedsKey,
                    Unopened::Key => JoinRefused::Key,
                    _ => JoinRefused::Unreadable,
                };
                let payload = wire::write(&Numbered { number: 0, content: Reply::Refused(refused) });
                return Bytes::from(self.seal.close_plain(Kind::Answer, &payload));
            }
        };
        if matches!(reply, Reply::Refused(_)) {
            self.counts.requests_refused += 1;
        }
        self.flush(now);
        let close = if is_unauthenticated { Seal::close } else { Seal::close_sealed };
        let is_foreign = matches!(reply, Reply::Refused(JoinRefused::Cluster { .. }));
        let mut payload = wire::write(&Numbered { number, content: reply });
        if is_foreign {
            payload.extend(wire::write(&self.predecessors()));
        }
        Bytes::from(close(&mut self.seal, Kind::Answer, &payload))
    }

    fn answer(&mut self, now: Instant, ask: Ask, origin: Option<Origin>) -> Reply {
        if self.phase != Phase::Present {
            return Reply::Refused(JoinRefused::Leaving);
        }
        match ask {
            Ask::Join { name, sync } => {
                let joiner = sync.from.address;
                let reply = self.answer_join(now, &name, sync, origin);
                if origin.is_none_or(|origin| origin.kind != JoinKind::Remembered)
                    || !matches!(reply, Reply::Refused(JoinRefused::Cluster { .. }))
                {
                    self.symptoms.answered_joiner(now, joiner, &name, &reply);
                }
                reply
            }
            Ask::Sync { target, sync } => {
                if let Some(refused) = self.foreign(&sync) {
                    return Reply::Refused(refused);
                }
                if target != self.card.id {
                    return Reply::Refused(JoinRefused::NotMe);
                }
                if !self.accepts_sync(&sync, origin) {
                    self.send_card(sync.from.address);
                    return Reply::Refused(JoinRefused::NotMe);
                }
                if self.is_joining() {
                    return Reply::Wait;
                }
                // A single row means that the sender only lacks this agent's metadata.
                let all = sync.rows.len() > 1;
                self.merge_request(now, sync);
                Reply::State(if all { self.state(now) } else { self.own_state(now) })
            }
            Ask::Heir { name, sync } => {
                if let Some(refused) = self.foreign(&sync) {
                    return Reply::Refused(refused);
                }
                let would_adopt =
                    self.cluster.lineage.is_some() && origin.is_some_and(|origin| origin.lineage.is_none());
                if folded(&name) != folded(&self.card.name) || would_adopt || !self.accepts_sync(&sync, origin) {
                    return Reply::Refused(JoinRefused::NotMe);
                }
                self.merge_request(now, sync);
                Reply::State(self.state(now))
            }
            Ask::Link(from) if self.links.contains_key(&from) => Reply::State(self.state(now)),
            Ask::Link(_) => Reply::Refused(JoinRefused::NotMe),
            Ask::Ping { target, .. } | Ask::Keys { target, .. }
                if target != self.card.id || self.is_foreign(origin.and_then(|origin| origin.lineage)) =>
            {
                Reply::Refused(JoinRefused::NotMe)
            }
            Ask::Keys { by, order, trial, .. } => Reply::Keys(self.obey(now, by, &order, trial)),
            Ask::Ping { suspected, .. } => {
                self.symptoms.received(now);
                if let Some((counter, incarnation)) = suspected
                    && counter == self.me().counter
                {
                    self.suspect(now, self.me(), incarnation);
                }
                Reply::Pong { from: self.me(), incarnation: self.incarnation }
            }
        }
    }

    /// The refusal for a push/pull from another datacenter or with another label.
    pub(super) fn foreign(&self, sync: &Sync) -> Option<JoinRefused> {
        let Sync { datacenter, label, .. } = sync;
        // `ours` and `theirs` are from the point of view of the agent that is refused.
        if *datacenter != self.config.datacenter {
            return Some(JoinRefused::Datacenter { theirs: self.config.datacenter.clone(), ours: datacenter.clone() });
        }
        (*label != self.config.label)
            .then(|| JoinRefused::Label { theirs: self.config.label.clone(), ours: label.clone() })
    }

    /// Starts a push/pull with a random live member.
    pub(super) fn push_pull(&mut self, now: Instant) {
        let live: Vec<Identity> = self.table.live().map(|entry| entry.who).collect();
        self.sync_with_one(now, &live);
    }

    /// Starts a push/pull with a random dead member, which heals a partition on both sides.
    pub(super) fn reconnect(&mut self, now: Instant) {
        let dead = |entry: &&Entry| !entry.is_live() && !entry.has_left() && !entry.pruned;
        let dead: Vec<Identity> = self.table.entries.values().filter(dead).map(|entry| entry.who).collect();
        self.sync_with_one(now, &dead);
    }

    fn sync_with_one(&mut self, now: Instant, among: &[Identity]) {
        let chosen = self.rng.below(among.len() as u64) as usize;
        if let Some(who) = among.get(chosen) {
            self.sync(now, who.id, who.address, false);
        }
    }

    pub(super) fn sync(&mut self, now: Instant, target: Uuid, with: SocketAddr, again: bool) {
        let ask = Ask::Sync { target, sync: self.state(now) };
        self.dial(now, with, Errand::Sync { target, with, again }, ask);
    }

    /// Starts a push/pull with the agent that now listens at this member's address. If it has the same name, it may be
    /// the same machine with an emptied data directory. It refuses if it has another cluster, or its own `retry_join`.
    fn meet_heir(&mut self, now: Instant, former: Uuid) {
        let (Some(entry), Some(card)) = (self.table.get(former), self.table.cards.get(&former)) else { return };
        let with = entry.who.address;
        let name = card.name.clone();
        let ask = Ask::Heir { name, sync: self.state(now) };
        self.dial(now, with, Errand::Sync { target: former, with, again: true }, ask);
    }

    /// Requests a member's metadata if gossip has not delivered it.
    pub(super) fn fetch(&mut self, now: Instant, id: Uuid) {
        let Some(entry) = self.table.get(id).filter(|entry| entry.is_live()) else { return };
        if self.table.cards.contains_key(&id) {
            return;
        }
        let with = entry.who.address;
        // In a small cluster, a full push/pull costs little more.
        let small = self.table.entries.len() <= SLICE;
        let sync = if small { self.state(now) } else { self.own_state(now) };
        let ask = Ask::Sync { target: id, sync };
        self.dial(now, with, Errand::Sync { target: id, with, again: false }, ask);
        let pause = Duration::from_secs(2);
        let at = now + pause + self.rng.span(pause);
        self.timers.set(at, Task::Fetch(id));
    }

    fn synced(&mut self, now: Instant, with: SocketAddr, again: bool, sync: Sync) {
        if self.foreign(&sync).is_some() {
            return;
        }
        if self.is_foreign(self.lineage_of(&sync)) {
            if let Some(card) = sync.sender() {
                self.take_card(now, card, true);
            }
            return;
        }
        let before = self.me();
        let target = sync.from.id;
        self.merge(now, sync, None);
        if self.me() != before && !again {
            // The peer took this agent for dead. It should receive the new identity directly.
            self.sync(now, target, with, true);
        }
    }

    /// The state of a push/pull with only this agent's own row.
    pub(super) fn own_state(&self, now: Instant) -> Sync {
        let mut sync = self.state_of(now, std::iter::empty());
        sync.events.clear();
        sync
    }

    /// The full local state for a push/pull, this agent's row first.
    pub(super) fn state(&self, now: Instant) -> Sync {
        self.state_of(now, self.table.entries.values().filter(|entry| !self.is_excluded(&entry.who)))
    }

    fn state_of<'a>(&self, now: Instant, others: impl Iterator<Item = &'a Entry>) -> Sync {
        let me = Row {
            who: self.me(),
            incarnation: self.incarnation,
            state: WireState::Alive,
            left: false,
            pruned: false,
            down_ms: 0,
            card: Some(self.card.clone()),
        };
        let others = others.map(|entry| Row {
            who: entry.who,
            incarnation: entry.incarnation,
            state: entry.state.into(),
            left: entry.has_left(),
            pruned: entry.pruned,
            down_ms: match entry.state {
                State::Down => u64::try_from(now.since(entry.since).as_millis()).unwrap_or(u64::MAX),
                State::Alive | State::Suspect => 0,
            },
            card: self.table.cards.get(&entry.who.id).cloned(),
        });
        let (event_clock, events) = self.events.state();
        Sync {
            datacenter: self.config.datacenter.clone(),
            label: self.config.label.clone(),
            from: self.me(),
            rows: std::iter::once(me).chain(others).collect(),
            event_clock,
            events,
        }
    }

    fn fallback_answered(&mut self, now: Instant, target: Identity, number: u8, reply: Result<Reply, JoinError>) {
        let waits = self.probing.unanswered(&target) == Some(number);
        match reply {
            Ok(Reply::Pong { from, incarnation }) if from == target => {
                if !waits {
                    return;
                }
                self.probing.answered(number);
                self.symptoms.fell_back(now);
                self.hear_alive(now, target, incarnation);
                let message = Message::Ack(number);
                self.hand_over(now, Header { src: target, src_incarnation: incarnation, dst: self.me(), message });
            }
            // A later start of the same member.
            Ok(Reply::Pong { from, incarnation }) if from.id == target.id => self.hear_alive(now, from, incarnation),
            // The host is up, but the member does not listen there: no need to wait for the end of the probe.
            Ok(Reply::Refused(JoinRefused::NotMe | JoinRefused::Leaving))
            | Err(JoinError::Dial(DialError::Refused))
                if waits =>
            {
                self.probing.host_answered(&target);
                self.found_silent(now, target);
                if matches!(reply, Ok(Reply::Refused(JoinRefused::NotMe))) {
                    self.meet_heir(now, target.id);
                }
            }
            _ => {}
        }
    }

    /// Marks a member as alive after a response from that member itself.
    pub(super) fn hear_alive(&mut self, now: Instant, who: Identity, incarnation: u16) {
        self.hear(now, Life::new(who, incarnation, State::Alive), true);
        self.review(now, who.id);
    }
}
