//! Carries out effects in the simulated world, in order, as `runtime/src/driver/world.rs`, `disk.rs`, `files.rs` and `gossip.rs`
//! do.

use super::bug::{self, Bug};
use super::call::Message;
use super::federation::WAN_DIAL;
use super::history::Sight;
use super::host::Given;
use super::node::{Process, WAN_PORT};
use super::task::{End, Origin};
use super::world::{Happening, MS, SECOND, World, kind};
use bytes::Bytes;
use lictor_api::authorize::{self, By};
use lictor_api::cache::rows;
use lictor_api::conditions::Source;
use lictor_api::host::Host as _;
use lictor_api::tasks::join;
use lictor_api::{forward, hub, rpc};
use lictor_catalog::store::Restore;
use lictor_catalog::{Command, Store, Touched};
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_consensus::store::WriteError;
use lictor_consensus::{EngineId, Envelope, News, Write};
use lictor_core::effect::{Effect, Ending, Job, ServerClaim, Ticket};
use lictor_core::event::{Event, Lane, WanEvent};
use lictor_core::report::Digest;
use lictor_core::view::{LocalView, View};
use lictor_gossip::{ClusterHistory, DialError, Lineage};
use lictor_local::{Credential, SyncTicket, Ticket as RecordTicket, Write as Record};
use std::net::SocketAddr;
use std::sync::Arc;

/// As `runtime/src/storage/disk.rs`.
const FULL_PAUSE: u64 = SECOND;
const BATCHES_MAX: usize = 256;
/// As `runtime/src/net/gossip.rs`.
const DIAL_TIMEOUT: u64 = 5 * SECOND;
/// As `runtime/src/rpc/client.rs`.
const PEER_REST: u64 = 100 * MS;

/// Writes all waiting jobs in one transaction.
pub(super) fn write(process: &mut Process) -> Option<Result<(), WriteError>> {
    let sync = process.writing.iter().any(|job| job.sync);
    let states = process.writing.iter().filter_map(Job::state).collect();
    let writes: Vec<Write> = process.writing.iter().flat_map(|job| job.writes.iter().cloned()).collect();
    let storage = process.storage.as_mut()?;
    if let Err(error) = storage.write(&writes, &states, sync) {
        return Some(Err(error));
    }
    // One step of compaction between two batches, as on a busy server.
    match storage.go_on() {
        Ok(_) => {}
        // The batch itself is stored.
        Err(WriteError::Full(_)) => process.storage = None,
        Err(error) => return Some(Err(error)),
    }
    Some(Ok(()))
}

impl World {
    pub(super) fn carry_out(&mut self, node: usize, effect: Effect) {
        self.trace.mix(&[self.now, node as u64, 1000 + kind(&effect)]);
        match effect {
            Effect::Packet { to, bytes } => self.packet(node, to, bytes),
            Effect::Dial { to, dial, body } => self.dial(node, to, dial, body),
            Effect::GossipAnswer { ticket, body } => self.gossip_answer(node, ticket, body),
            Effect::Envelope { to, address, envelope, state } => self.envelope(node, to, address, &envelope, state),
            Effect::Bootstrap { address, message } => self.bootstrap(node, address, &message),
            Effect::Report { address, report } => {
                let report = rpc::decode_request(&rpc::encode(&report)).expect("an agent's own report");
                if self.setup.bug != Some(Bug::ReplicasNotCompared) {
                    self.send_to_server(node, address, Event::Report(report));
                }
            }
            Effect::Digest(store) => self.take(node, Lane::Disk, Event::Digest(Digest::of(&store))),
            Effect::ConfirmServer(claim) => self.confirm_server(node, claim),
            Effect::Cluster(cluster) => {
                self.see(node, Sight::Cluster(cluster));
                if let Some(process) = self.running(node) {
                    process.hello.cluster = Some(cluster);
                }
            }
            Effect::Lineage(lineage) => self.set_cluster(node, lineage),
            Effect::KeepHistory(history) => self.keep_history(node, history),
            Effect::KeepHold(level) => self.nodes[node].hold = level,
            Effect::Store(job) => {
                for write in &job.writes {
                    self.logs.write(node, write);
                }
                self.store(node, job);
            }
            Effect::Probe { run, probe } => {
                let (wait, outcome) = self.net.probe(&probe);
                let wait = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX);
                self.at(self.now + wait, node, Happening::Take(Lane::Probes, Box::new(Event::Probed { run, outcome })));
            }
            // The outcome arrives anyway, as it may from a real prober; the agent knows that the run was cancelled.
            Effect::StopProbe { run: _ } => {}
            // Simulation runs use no gossip keys, and these effects change nothing that is simulated.
            Effect::Told { after: _ } | Effect::KeepKeys(_) | Effect::MarkDuplicate(_) => {}
            Effect::Retire(store) => drop(store),
            Effect::Persist { ticket, writes } => self.persist(node, ticket, writes),
            Effect::Publish { view, touched } => self.publish(node, view, touched),
            Effect::PublishLocal(local) => self.publish_local(node, local),
            Effect::Answer { ticket, answer } => self.give(node, ticket, Given::Answer(answer)),
            Effect::Fetch { ticket, known } => self.fetch(node, ticket, known),
            Effect::Push { ticket, command, credential } => self.push(node, ticket, command, credential),
            Effect::Conditions(found) => {
                if let Some(desk) = self.process(node).map(|process| &process.desk) {
                    desk.state.conditions().set(Source::StateMachine, found, self.nodes[node].local_now(self.now));
                }
            }
            Effect::Wan(effect) => self.carry_out_wan(node, effect),
            Effect::Exit(ending) => {
                let why = match ending {
                    Ending::Left => "left".to_owned(),
                    Ending::Fatal(why) => why,
                };
                self.ended(node, why);
            }
        }
    }

    pub(super) fn packet(&mut self, node: usize, to: SocketAddr, bytes: Bytes) {
        let Some(bytes) = bug::packet(self.setup.bug, bytes) else { return };
        self.trace.mix(&[u64::from(crc32c::crc32c(&bytes))]);
        let from = SocketAddr::new(self.nodes[node].ip, to.port());
        let Some(target) = self.owner(to.ip()).filter(|target| !self.firewalled.contains(target)) else { return };
        let copies = 1 + u64::from(self.net.doubled(&mut self.rng));
        for _ in 0..copies {
            let lost = self.net.lost(&mut self.rng) || !self.net.reaches(node, target);
            let way = self.way(node, Some(target));
            if !lost {
                let event = match to.port() {
                    WAN_PORT => Event::Wan(WanEvent::Packet { from, bytes: bytes.clone() }),
                    _ => Event::Packet { from, bytes: bytes.clone() },
                };
                self.at_any(self.now + way, target, Happening::Take(Lane::Gossip, Box::new(event)));
            }
        }
    }

    pub(super) fn dial(&mut self, node: usize, to: SocketAddr, dial: u64, body: Bytes) {
        let body = bug::body(self.setup.bug, body);
        let life = self.nodes[node].life;
        let open =
            self.owner(to.ip()).filter(|target| self.net.reaches(node, *target) && self.net.reaches(*target, node));
        let way = self.net.way(&mut self.rng);
        match open.filter(|target| !self.firewalled.contains(target)) {
            Some(target) => {
                self.at_any(self.now + way, target, Happening::Dialled { from: node, life, dial, body });
                // Has no effect if a response came earlier: gossip ignores answers to finished dials.
                self.dial_answer(node, life, DIAL_TIMEOUT, dial, Err(DialError::TimedOut));
            }
            None => self.dial_answer(node, life, DIAL_TIMEOUT, dial, Err(DialError::TimedOut)),
        }
    }

    fn dial_answer(&mut self, node: usize, life: u64, wait: u64, dial: u64, answer: Result<Bytes, DialError>) {
        let event = match dial & WAN_DIAL {
            0 => Event::GossipAnswered { dial, answer },
            _ => Event::Wan(WanEvent::Response { dial: dial & !WAN_DIAL, answer }),
        };
        self.at_life(self.now + wait, node, life, Happening::Take(Lane::Gossip, Box::new(event)));
    }

    pub(super) fn dialled(&mut self, node: usize, from: usize, life: u64, dial: u64, body: Bytes) {
        let Some(process) = self.running(node) else { return };
        let ticket = process.desk.number();
        process.dials.insert(ticket, (from, life, dial));
        let event = match dial & WAN_DIAL {
            0 => Event::GossipAsked { ticket, body },
            _ => Event::Wan(WanEvent::Request { ticket, body }),
        };
        self.take(node, Lane::Gossip, event);
    }

    pub(super) fn gossip_answer(&mut self, node: usize, ticket: Ticket, body: Bytes) {
        let Some(process) = self.running(node) else { return };
        let Some((from, life, dial)) = process.dials.remove(&ticket) else { return };
        if self.net.reaches(node, from) {
            let way = self.net.way(&mut self.rng);
            let body = bug::body(self.setup.bug, body);
            self.dial_answer(from, life, way, dial, Ok(body));
        }
    }

    /// Handles what reaches a machine without a running process.
    pub(super) fn nobody(&mut self, node: usize, what: Happening) {
        let way = self.net.way(&mut self.rng);
        match what {
            Happening::Dialled { from, life, dial, .. } if self.net.reaches(node, from) => {
                self.dial_answer(from, life, way, dial, Err(DialError::Refused));
            }
            Happening::Asked { asker, .. } => self.refused(node, asker),
            _ => {}
        }
    }

    fn envelope(
        &mut self,
        node: usize,
        to: EngineId,
        address: Option<SocketAddr>,
        envelope: &Envelope,
        state: Option<Store>,
    ) {
        let way = self.net.way(&mut self.rng);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let Some(address) = address else {
            self.take(node, Lane::Consensus, Event::Peer { peer: to, news: News::Unreachable });
            return;
        };
        if state.is_none() && process.unreachable.contains(&to) {
            return;
        }
        let from = process.engine.unwrap_or_default();
        let hello = process.hello.clone();
        let target = self.nodes.iter().position(|other| other.ip == address.ip()).filter(|target| {
            let theirs = self.nodes[*target].process.as_ref().map(|theirs| &theirs.hello);
            let open = self.net.reaches(node, *target) && self.net.reaches(*target, node);
            open && hello.cluster.is_some() && theirs.is_some_and(|theirs| theirs.admit(&hello).is_ok())
        });
        // A stream never loses single messages: a loss here stands for a stream that broke and was reopened.
        let lost = self.net.lost(&mut self.rng);
        let streamed = state.is_some();
        let state = state.map(|store| carried(&store));
        let Some(target) = target.filter(|_| !lost) else {
            let news = if streamed { News::SnapshotLost } else { News::Unreachable };
            self.at(
                self.now + PEER_REST,
                node,
                Happening::Take(Lane::Consensus, Box::new(Event::Peer { peer: to, news })),
            );
            if !streamed && !lost {
                if let Some(process) = self.running(node) {
                    process.unreachable.insert(to);
                }
                self.at(self.now + PEER_REST, node, Happening::Rest(to));
            }
            return;
        };
        let bytes = envelope.encode();
        self.trace.mix(&[u64::from(crc32c::crc32c(&bytes))]);
        let life = self.nodes[target].life;
        let copies = if streamed { 1 } else { 1 + u64::from(self.net.doubled(&mut self.rng)) };
        for copy in 0..copies {
            let envelope = Envelope::decode(&bytes).expect("an agent's own envelope");
            let event = Event::Envelope { from, cluster: hello.cluster, envelope, state: state.clone().map(Box::new) };
            self.at_life(self.now + way * (copy + 1), target, life, Happening::Take(Lane::Consensus, Box::new(event)));
        }
        if streamed {
            let event = Event::Peer { peer: to, news: News::SnapshotArrived };
            self.at(self.now + 2 * way, node, Happening::Take(Lane::Consensus, Box::new(event)));
        }
    }

    pub(super) fn rested(&mut self, node: usize, peer: EngineId) {
        if let Some(process) = self.running(node) {
            process.unreachable.remove(&peer);
        }
    }

    fn bootstrap(&mut self, node: usize, address: SocketAddr, message: &BootstrapMessage) {
        let message = BootstrapMessage::decode(&message.encode()).expect("an agent's own message");
        self.send_to_server(node, address, Event::Bootstrap { message });
    }

    /// Sends a one-way message to a server.
    fn send_to_server(&mut self, node: usize, address: SocketAddr, event: Event) {
        let Some(target) = self.owner(address.ip()) else { return };
        let Some(process) = self.nodes[node].process.as_ref() else { return };
        let theirs = self.nodes[target].process.as_ref().map(|theirs| &theirs.hello);
        let admitted = theirs.is_some_and(|theirs| theirs.admit(&process.hello).is_ok());
        let open = self.net.reaches(node, target) && self.net.reaches(target, node);
        if !admitted || !open || self.net.lost(&mut self.rng) {
            return;
        }
        let way = self.net.way(&mut self.rng);
        self.at_any(self.now + way, target, Happening::Take(Lane::Consensus, Box::new(event)));
    }

    fn confirm_server(&mut self, node: usize, claim: ServerClaim) {
        let Some(target) = self.owner(claim.address.ip()) else { return };
        let holds = self.process(target).is_some_and(|server| {
            server.engine == Some(claim.engine) && claim.cluster.is_none_or(|id| server.hello.cluster == Some(id))
        });
        let open = self.net.reaches(node, target) && self.net.reaches(target, node);
        if holds && open && !self.net.lost(&mut self.rng) {
            let round_trip = 2 * self.net.way(&mut self.rng);
            self.at(
                self.now + round_trip,
                node,
                Happening::Take(Lane::Consensus, Box::new(Event::ServerConfirmed(claim))),
            );
        }
    }

    fn store(&mut self, node: usize, job: Job) {
        let Some(process) = self.running(node) else { return };
        process.jobs.push_back(job);
        if process.writing.is_empty() {
            self.disk_begins(node);
        }
    }

    fn disk_begins(&mut self, node: usize) {
        let (quick, slow) = self.sync_time;
        let span = quick + self.rng.below(slow - quick + 1);
        let Some(process) = self.running(node) else { return };
        let count = process.jobs.len().min(BATCHES_MAX);
        process.writing = process.jobs.drain(..count).collect();
        if process.writing.is_empty() {
            return;
        }
        let install =
            |job: &Job| job.state.is_some() && job.writes.iter().any(|write| matches!(write, Write::Install(_)));
        let installs = process.writing.iter().any(install);
        let mut wait = span / 20;
        if process.writing.iter().any(|job| job.sync) {
            wait = span + self.nodes[node].disk.slowness();
        }
        if installs {
            wait += self.rng.below(self.install_time + 1);
        }
        self.at(self.now + wait, node, Happening::Disk);
    }

    pub(super) fn disk_done(&mut self, node: usize) {
        let fresh = self.rng.number();
        if self.nodes[node].process.as_ref().is_some_and(|process| process.storage.is_none()) {
            let bug = self.nodes[node].bug;
            let reopened = self.nodes[node].open_log(fresh).ok().map(|(log, _)| bug::storage(bug, log));
            if let Some(process) = self.running(node) {
                process.storage = reopened;
            }
        }
        let Some(process) = self.running(node) else { return };
        match write(process) {
            Some(Ok(())) => {
                let done = std::mem::take(&mut process.writing);
                for job in done {
                    self.take(node, Lane::Disk, Event::Stored { batch: job.batch });
                }
                self.disk_begins(node);
            }
            Some(Err(WriteError::Full(_))) | None => {
                process.storage = None;
                let batch = process.writing[0].batch;
                self.take(node, Lane::Disk, Event::StoreFull { batch });
                self.at(self.now + FULL_PAUSE, node, Happening::Disk);
            }
            Some(Err(error)) => self.ended(node, error.to_string()),
        }
    }

    fn persist(&mut self, node: usize, ticket: Option<RecordTicket>, writes: Vec<Record>) {
        let wait = MS / 2 + self.rng.below(3 * MS);
        let now = self.now;
        let Some(process) = self.running(node) else { return };
        process.files_free_at = process.files_free_at.max(now) + wait;
        let when = process.files_free_at;
        self.at(when, node, Happening::Files(ticket, writes));
    }

    pub(super) fn files_done(&mut self, node: usize, ticket: Option<RecordTicket>, writes: Vec<Record>) {
        let records = &mut self.nodes[node].records;
        for write in writes {
            match write {
                Record::Put { key, content } => {
                    records.insert(key.name(), content);
                }
                Record::Remove(key) => {
                    records.remove(&key.name());
                }
            }
        }
        if let Some(ticket) = ticket {
            self.take(node, Lane::Disk, Event::Persisted { ticket, failed: None });
        }
    }

    /// The hub first: a client that has seen the new view must find the hub at least as new.
    fn publish(&mut self, node: usize, view: Arc<View>, touched: Touched) {
        self.tell_hub(node, Message::Published(Arc::clone(&view), touched));
        self.discovery.published(self.now, &view.store);
        let every = self.setup.hash_every;
        let Some(process) = self.running(node) else { return };
        let old = std::mem::replace(&mut process.view, Arc::clone(&view));
        if forward::other_leadership(&old, &view) {
            self.leadership_changed(node);
        }
        if (view.applied, view.store.index()) < (old.applied, old.store.index())
            || view.store.index() < old.store.index()
        {
            self.see(node, Sight::WentBack { from: old.store.index(), to: view.store.index() });
        }
        self.look_at_log(node, &old, &view);
        if old.applied != view.applied {
            if view.applied.0.is_multiple_of(every) && view.caught_up {
                let hash = view.store.hash();
                self.trace.mix(&[view.applied.0, hash]);
                self.see(node, Sight::State { applied: view.applied, hash });
            }
            self.applied(node);
        }
        if view.leading && self.leaders_seen.insert((node, self.nodes[node].life, view.epoch)) {
            self.see(node, Sight::Leads { epoch: view.epoch });
        }
    }

    fn publish_local(&mut self, node: usize, local: Arc<LocalView>) {
        let peers = join::peers(&local.members, self.nodes[node].id);
        if !peers.is_empty() {
            self.nodes[node].peers = peers;
        }
        if let Some(process) = self.running(node) {
            let old = std::mem::replace(&mut process.local, Arc::clone(&local));
            let other_servers = forward::other_servers(&old, &local, &process.facts.config.datacenter);
            if hub::is_news_of_own(&old, &local) {
                self.tell_hub(node, Message::Told(local));
            }
            if other_servers {
                self.leadership_changed(node);
            }
        }
    }

    fn keep_history(&mut self, node: usize, history: ClusterHistory) {
        if let Some(process) = self.running(node) {
            process.desk.state.servers().history().clone_from(&history);
        }
        self.nodes[node].history = history;
    }

    pub(super) fn set_cluster(&mut self, node: usize, lineage: Lineage) {
        let had_another = self.nodes[node].lineage.replace(lineage).is_some_and(|former| former != lineage);
        self.spawn_own(node, async move |desk| join::set_cluster(&*desk, lineage));
        if had_another && !self.nodes[node].server {
            self.disconnect(node);
        }
    }

    fn fetch(&mut self, node: usize, ticket: SyncTicket, known: Option<u64>) {
        self.spawn(node, Origin::Own, async move |desk| {
            let rows = rows::own_rows(&*desk, known, || desk.tell(Event::Held)).await;
            End::Event(Box::new(Event::Fetched { ticket, rows }))
        });
    }

    fn push(&mut self, node: usize, ticket: SyncTicket, command: Command, credential: Credential) {
        self.spawn(node, Origin::Own, async move |desk| {
            let token = desk.speakers().credential(&credential);
            let result = authorize::submit(&*desk, command, By::Token(&token), || desk.tell(Event::Held)).await;
            End::Event(Box::new(Event::Pushed { ticket, result }))
        });
    }
}

/// A snapshot as its receiver gets it: encoded and decoded again.
fn carried(store: &Store) -> Store {
    let mut restore = Restore::new();
    for chunk in store.chunks() {
        restore.feed(&chunk).expect("an agent's own state");
    }
    restore.finish().expect("an agent's own state")
}
