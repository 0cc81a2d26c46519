//! A cluster in one thread: virtual clock, a network that loses, delays and cuts, disks that sync late and lose what was not
//! synced. Safety is asserted at every event.

use crate::lease::Lease;
use crate::store::Recovered;
use crate::{
    Algorithm, Batch, Committed, Config, Engine, EngineId, Envelope, Index, Member, Members, News, Snapshot, Write,
};
use bytes::Bytes;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;
use uuid::Uuid;

pub(super) const TICK: u64 = 50;
type State = Vec<(u64, Bytes)>;

/// What a disk holds.
#[derive(Clone, Debug, Default)]
struct Content {
    vote: Option<Bytes>,
    snapshot: Option<(Snapshot, State)>,
    log: BTreeMap<u64, Bytes>,
}

impl Content {
    fn apply(&mut self, write: &Write, states: &BTreeMap<u64, State>) {
        match write {
            Write::Append(records) => {
                self.log.split_off(&records[0].0);
                self.log.extend(records.iter().cloned());
            }
            Write::Truncate(from) => {
                self.log.split_off(from);
            }
            Write::Vote { record, .. } => self.vote = Some(record.clone()),
            Write::Install(snapshot) => {
                self.log.clear();
                self.snapshot = Some((snapshot.clone(), states[&snapshot.index.0].clone()));
            }
            Write::Compact(snapshot) => {
                self.snapshot = Some((snapshot.clone(), states[&snapshot.index.0].clone()));
            }
            Write::Forget(before) => self.log = self.log.split_off(before),
            Write::Promise(_) | Write::Cluster(_) | Write::UseSegments | Write::Integrity(_) => {}
        }
    }
}

pub(super) struct Server {
    pub(super) member: Member,
    pub(super) engine: Option<Box<dyn Engine + Send>>,
    life: u64,
    written: Content,
    synced: Content,
    /// Contents after each queued batch, until it is reported.
    queued: VecDeque<(Batch, bool, Content)>,
    disk_free_at: u64,
    states: BTreeMap<u64, State>,
    pub(super) state: State,
    pub(super) applied: u64,
    pub(super) lease: Lease,
    next_request_id: u64,
    /// The newest acknowledged index when each read-index request was sent.
    pending_reads: BTreeMap<u64, u64>,
    pub(super) reads: Vec<(u64, u64)>,
}

enum Event {
    Tick(u64),
    Envelope { from: u64, to: u64, envelope: Envelope, state: Option<State> },
    Stored { server: u64, life: u64, batch: Batch },
    News { to: u64, about: u64, news: News },
}

pub(super) struct World {
    algorithm: Algorithm,
    pub(super) now: u64,
    seq: u64,
    events: BTreeMap<(u64, u64), Event>,
    pub(super) servers: BTreeMap<u64, Server>,
    pub(super) rng: Rng,
    pub(super) cut: BTreeSet<(u64, u64)>,
    pub(super) loss_percent: u64,
    /// Percentage of messages that arrive a second time, up to two seconds later.
    pub(super) repeat_percent: u64,
    pub(super) fsync_ms: u64,
    pub(super) compact_at: usize,
    /// The configuration of engines that start from now on.
    pub(super) config: Config,
    /// How much longer these servers' disks take for a sync.
    pub(super) slow_disks: BTreeMap<u64, u64>,
    /// How long a disk takes to install a state.
    pub(super) install_ms: u64,
    /// Size of the largest message so far.
    pub(super) largest_envelope: usize,
    /// Number of messages that brought a state.
    pub(super) states_sent: u64,
    pub(super) envelopes_sent: usize,
    /// When the last bulk message arrives on each link. A network without losses keeps these in order.
    bulk_arrives: BTreeMap<(u64, u64), u64>,
    leaders: BTreeMap<u64, u64>,
    pub(super) agreed: BTreeMap<u64, Bytes>,
    pub(super) acked: BTreeSet<Bytes>,
    proposed: BTreeMap<Bytes, u64>,
    next_command: u64,
    hash: DefaultHasher,
}

fn member(id: u64) -> Member {
    Member { engine: EngineId(id), node: Uuid::from_u128(u128::from(id)) }
}

pub(super) fn members(voters: &[u64], learners: &[u64]) -> Members {
    let list = |ids: &[u64]| ids.iter().map(|id| member(*id)).collect();
    Members { voters: list(voters), learners: list(learners) }
}

impl World {
    pub(super) fn new(algorithm: Algorithm, seed: u64, voters: &[u64], spares: &[u64]) -> Self {
        let mut world = Self {
            algorithm,
            now: 1000,
            seq: 0,
            events: BTreeMap::new(),
            servers: BTreeMap::new(),
            rng: Rng::new(seed),
            cut: BTreeSet::new(),
            loss_percent: 0,
            repeat_percent: 0,
            fsync_ms: 2,
            compact_at: 1000,
            config: Config { trailing_entries: 10, ..Config::default() },
            slow_disks: BTreeMap::new(),
            install_ms: 0,
            largest_envelope: 0,
            states_sent: 0,
            envelopes_sent: 0,
            bulk_arrives: BTreeMap::new(),
            leaders: BTreeMap::new(),
            agreed: BTreeMap::new(),
            acked: BTreeSet::new(),
            proposed: BTreeMap::new(),
            next_command: 0,
            hash: DefaultHasher::new(),
        };
        let first = algorithm.bootstrap(&members(voters, &[]));
        for id in voters.iter().chain(spares) {
            let mut content = Content::default();
            if voters.contains(id) {
                content.snapshot = Some((first.clone(), State::new()));
            }
            world.servers.insert(
                *id,
                Server {
                    member: member(*id),
                    engine: None,
                    life: 0,
                    written: content.clone(),
                    synced: content,
                    queued: VecDeque::new(),
                    disk_free_at: 0,
                    states: BTreeMap::new(),
                    state: State::new(),
                    applied: 0,
                    lease: Lease::new(Duration::from_millis(TICK), 1),
                    next_request_id: 0,
                    pending_reads: BTreeMap::new(),
                    reads: Vec::new(),
                },
            );
            world.start(*id);
            let phase = world.rng.below(TICK);
            world.at(world.now + phase, Event::Tick(*id));
        }
        world
    }

    fn at(&mut self, when: u64, event: Event) {
        self.seq += 1;
        self.events.insert((when, self.seq), event);
    }

    fn trace(&mut self, what: &impl Debug) {
        format!("{} {what:?}", self.now).hash(&mut self.hash);
    }

    pub(super) fn trace_hash(&self) -> u64 {
        self.hash.finish()
    }

    /// Everything not synced is gone.
    pub(super) fn crash(&mut self, id: u64) {
        let server = self.servers.get_mut(&id).unwrap();
        server.engine = None;
        server.life += 1;
        server.queued.clear();
        server.written = server.synced.clone();
        self.trace(&("crash", id));
    }

    pub(super) fn start(&mut self, id: u64) {
        let rng = self.rng.split();
        let server = self.servers.get_mut(&id).unwrap();
        if server.engine.is_some() {
            return;
        }
        let content = server.synced.clone();
        server.states.clear();
        server.state = State::new();
        server.applied = 0;
        if let Some((snapshot, state)) = &content.snapshot {
            server.states.insert(snapshot.index.0, state.clone());
            server.state = state.clone();
            server.applied = snapshot.index.0;
        }
        let snapshot = content.snapshot.map(|(snapshot, _)| snapshot);
        let mut covered = content.log;
        let log = covered.split_off(&snapshot.as_ref().map_or(0, |snapshot| snapshot.index.0 + 1));
        let found = Recovered {
            engine: EngineId(id),
            vote: content.vote,
            snapshot,
            trailing: covered.into_iter().collect(),
            log: log.into_iter().collect(),
            ..Recovered::default()
        };
        let engine = self.algorithm.make(&found, &self.config, rng);
        server.engine = Some(engine.expect("what was synced can be started from"));
        server.lease = Lease::new(Duration::from_millis(TICK), 1);
        server.disk_free_at = self.now;
        self.pump(id);
    }

    pub(super) fn engine(&mut self, id: u64) -> &mut dyn Engine {
        self.servers.get_mut(&id).unwrap().engine.as_deref_mut().expect("running")
    }

    /// The leader with the highest epoch.
    pub(super) fn leader(&self) -> Option<u64> {
        let leading = self.servers.values().filter_map(|server| {
            let status = server.engine.as_ref()?.status();
            status.leading.then_some((status.epoch, server.member.engine.0))
        });
        leading.max().map(|(_, id)| id)
    }

    pub(super) fn partition(&mut self, sides: &[&[u64]]) {
        self.cut.clear();
        let side = |id: u64| sides.iter().position(|side| side.contains(&id));
        let ids: Vec<u64> = self.servers.keys().copied().collect();
        for a in &ids {
            for b in &ids {
                if side(*a) != side(*b) {
                    self.cut.insert((*a, *b));
                }
            }
        }
    }

    pub(super) fn propose(&mut self, id: u64) -> Option<Bytes> {
        self.propose_long(id, 0)
    }

    /// A command of at least `length` bytes.
    pub(super) fn propose_long(&mut self, id: u64, length: usize) -> Option<Bytes> {
        self.next_command += 1;
        let mut command = format!("command {}", self.next_command).into_bytes();
        command.resize(command.len().max(length), b'.');
        let command = Bytes::from(command);
        self.engine(id).propose(command.clone()).ok()?;
        self.proposed.insert(command.clone(), id);
        self.pump(id);
        Some(command)
    }

    /// Asks for a read index; the answer, if any, is checked to be fresh.
    pub(super) fn request_read_index(&mut self, id: u64) -> u64 {
        let newest =
            self.agreed.iter().rev().find(|(_, command)| self.acked.contains(*command)).map_or(0, |(at, _)| *at);
        let server = self.servers.get_mut(&id).unwrap();
        server.next_request_id += 1;
        let request_id = server.life * 1_000_000 + server.next_request_id;
        let engine = server.engine.as_mut().expect("running");
        server.lease.asked(request_id, &engine.status(), Instant(self.now * 1_000_000));
        if engine.read_index(request_id).is_ok() {
            server.pending_reads.insert(request_id, newest);
        }
        self.pump(id);
        request_id
    }

    pub(super) fn run(&mut self, span_ms: u64) {
        let until = self.now + span_ms;
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > until {
                break;
            }
            self.now = self.now.max(entry.key().0);
            let event = entry.remove();
            self.handle(event);
            self.check();
        }
        self.now = until;
    }

    pub(super) fn run_until(&mut self, most_ms: u64, mut done: impl FnMut(&Self) -> bool) -> bool {
        for _ in 0..most_ms / 10 {
            if done(self) {
                return true;
            }
            self.run(10);
        }
        done(self)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(id) => {
                self.at(self.now + TICK, Event::Tick(id));
                if self.servers[&id].engine.is_none() {
                    return;
                }
                self.engine(id).tick();
                self.pump(id);
                let status = self.engine(id).status();
                if status.leading && (self.now / TICK).is_multiple_of(2) {
                    self.request_read_index(id);
                }
            }
            Event::Envelope { from, to, envelope, state } => self.deliver(from, to, envelope, state),
            Event::Stored { server: id, life, batch } => self.stored(id, life, batch),
            Event::News { to, about, news } => {
                if self.servers[&to].engine.is_some() {
                    self.trace(&(to, about, news));
                    self.engine(to).peer(EngineId(about), news);
                    self.pump(to);
                }
            }
        }
    }

    fn deliver(&mut self, from: u64, to: u64, envelope: Envelope, state: Option<State>) {
        let dead = self.cut.contains(&(from, to)) || self.servers[&to].engine.is_none();
        if envelope.needs_state().is_some() {
            let news = if dead { News::SnapshotLost } else { News::SnapshotArrived };
            self.at(self.now + 5, Event::News { to: from, about: to, news });
        }
        if dead {
            return;
        }
        if let (Some(Index(index)), Some(state)) = (envelope.needs_state(), state) {
            self.servers.get_mut(&to).unwrap().states.insert(index, state);
        }
        let bytes = envelope.encode();
        self.trace(&(from, to, crc32c::crc32c(&bytes)));
        self.largest_envelope = self.largest_envelope.max(bytes.len());
        let envelope = Envelope::decode(&bytes).expect("our own message");
        let stepped = self.engine(to).step(EngineId(from), envelope);
        assert_eq!(stepped, Ok(()), "a valid message is never refused: {:?}", Envelope::decode(&bytes));
        self.pump(to);
    }

    fn stored(&mut self, id: u64, life: u64, batch: Batch) {
        let server = self.servers.get_mut(&id).unwrap();
        if server.life != life {
            return;
        }
        while server.queued.front().is_some_and(|(queued, ..)| *queued <= batch) {
            let (_, sync, content) = server.queued.pop_front().unwrap();
            if sync {
                server.synced = content;
            }
        }
        self.trace(&(id, batch));
        let envelopes = self.engine(id).stored(batch);
        self.send(id, envelopes);
        self.pump(id);
    }

    fn send(&mut self, from: u64, envelopes: Vec<(EngineId, Envelope)>) {
        self.envelopes_sent += envelopes.len();
        for (to, envelope) in envelopes {
            let lost = self.rng.below(100) < self.loss_percent || !self.servers.contains_key(&to.0);
            let delay = 1 + self.rng.below(if self.loss_percent > 0 { 30 } else { 3 });
            let index = envelope.needs_state();
            if lost {
                if index.is_some() {
                    self.at(self.now + 100, Event::News { to: from, about: to.0, news: News::SnapshotLost });
                }
                continue;
            }
            let state = index.map(|index| self.servers[&from].states[&index.0].clone());
            self.states_sent += u64::from(state.is_some());
            if self.repeat_percent > 0 && self.rng.below(100) < self.repeat_percent {
                let later = self.now + self.rng.below(2_000);
                self.at(later, Event::Envelope { from, to: to.0, envelope: envelope.clone(), state: state.clone() });
            }
            let mut arrives = self.now + delay;
            if envelope.is_bulk() && self.loss_percent == 0 {
                let last = self.bulk_arrives.entry((from, to.0)).or_default();
                arrives = arrives.max(*last);
                *last = arrives;
            }
            self.at(arrives, Event::Envelope { from, to: to.0, envelope, state });
        }
    }

    fn pump(&mut self, id: u64) {
        while let Some(ready) = self.engine(id).ready() {
            self.send(id, ready.now);
            let slower = self.slow_disks.get(&id).copied().unwrap_or(0);
            let mut wait = if ready.sync { 1 + self.rng.below(self.fsync_ms) + slower } else { 0 };
            if ready.store.iter().any(|write| matches!(write, Write::Install(_))) {
                wait += self.install_ms;
            }
            let server = self.servers.get_mut(&id).unwrap();
            for write in &ready.store {
                server.written.apply(write, &server.states);
            }
            server.queued.push_back((ready.batch, ready.sync, server.written.clone()));
            server.disk_free_at = server.disk_free_at.max(self.now) + wait;
            let due = server.disk_free_at;
            let life = server.life;
            self.at(due, Event::Stored { server: id, life, batch: ready.batch });
            for (request_id, index) in ready.reads {
                self.on_read_index(id, request_id, index);
            }
            for committed in ready.apply {
                self.apply(id, committed);
            }
            let server = self.servers.get_mut(&id).unwrap();
            let engine = server.engine.as_mut().expect("running");
            engine.applied(Index(server.applied));
            let base = server.written.snapshot.as_ref().map_or(0, |(snapshot, _)| snapshot.index.0);
            if engine.needs_compaction() || server.written.log.range(base + 1..).count() > self.compact_at {
                server.states.insert(server.applied, server.state.clone());
                engine.compact(Index(server.applied));
            }
        }
    }

    fn on_read_index(&mut self, id: u64, request_id: u64, index: Index) {
        let server = self.servers.get_mut(&id).unwrap();
        let status = server.engine.as_ref().expect("running").status();
        server.lease.answered(request_id, &status);
        if let Some(newest) = server.pending_reads.remove(&request_id) {
            assert!(index.0 >= newest, "read index {index} misses what was acknowledged at {newest}");
        }
        server.reads.push((request_id, index.0));
    }

    fn apply(&mut self, id: u64, committed: Committed) {
        let server = self.servers.get_mut(&id).unwrap();
        let index = committed.index().0;
        match committed {
            Committed::Snapshot(snapshot) => {
                assert!(index >= server.applied, "state never goes back");
                server.state = server.states[&snapshot.index.0].clone();
                server.applied = index;
                return;
            }
            Committed::Command { command, .. } => {
                server.state.push((index, command.clone()));
                let first = self.agreed.entry(index).or_insert_with(|| command.clone());
                assert_eq!(*first, command, "log agreement at {index}");
                if self.proposed.get(&command) == Some(&id) {
                    self.acked.insert(command);
                }
            }
            Committed::Members { .. } => server.lease.void(),
            Committed::Nothing { .. } => {}
        }
        assert_eq!(index, server.applied + 1, "applied without a gap on {id}");
        server.applied = index;
    }

    /// At most one leader per epoch, and no newer one while a lease still runs.
    fn check(&mut self) {
        let now = Instant(self.now * 1_000_000);
        let mut leading = Vec::new();
        for (id, server) in &mut self.servers {
            let Some(engine) = &server.engine else { continue };
            let status = engine.status();
            if status.leading {
                let first = *self.leaders.entry(status.epoch).or_insert(*id);
                assert_eq!(first, *id, "two leaders in epoch {}", status.epoch);
                leading.push((status.epoch, server.lease.until(&status).is_some_and(|until| now < until)));
            }
        }
        let newest = leading.iter().map(|(epoch, _)| *epoch).max();
        assert!(leading.iter().all(|(epoch, lease)| !lease || Some(*epoch) == newest), "a lease beside a newer leader");
    }

    /// Every acknowledged command is in the state of each of these servers, once.
    pub(super) fn assert_survived(&self, ids: &[u64]) {
        for id in ids {
            let held: BTreeSet<&Bytes> = self.servers[id].state.iter().map(|(_, command)| command).collect();
            assert_eq!(held.len(), self.servers[id].state.len(), "applied once on {id}");
            for command in &self.acked {
                assert!(held.contains(command), "{command:?} was acknowledged and is lost on {id}");
            }
        }
    }
}
