//! Carries out effects in the simulated world, in order, as `runtime/src/driver/effects.rs`, `disk.rs`, `writer.rs` and
//! `gossip.rs` do.

use super::bug::{self, Bug};
use super::federation::WAN_DIAL;
use super::history::Observation;
use super::host::TaskResponse;
use super::hub::Message;
use super::node::{Process, WAN_PORT};
use super::task::{Origin, TaskOutput};
use super::world::{MS, SECOND, SimEvent, World, effect_number};
use bytes::Bytes;
use lictor_api::conditions::Source;
use lictor_api::{hub, rpc};
use lictor_catalog::store::Restore;
use lictor_catalog::{Command, Store, Touched};
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_consensus::store::WriteError;
use lictor_consensus::{EngineId, Envelope, News, Write};
use lictor_core::effect::{Effect, ExitReason, Job, ServerClaim, Ticket};
use lictor_core::event::{Event, Lane, WanEvent};
use lictor_core::report::Digest;
use lictor_core::view::{LocalView, View};
use lictor_dispatch::forward;
use lictor_dispatch::host::Host as _;
use lictor_dispatch::sync::{self, Submitter, rows};
use lictor_dispatch::tasks::join;
use lictor_gossip::{ClusterHistory, DialError, Lineage};
use lictor_local::{Credential, SyncTicket, Ticket as RecordTicket, Write as Record};
use std::net::SocketAddr;
use std::sync::Arc;

/// The delay before a write to a full disk is retried, in ns, as in `runtime/src/storage/disk.rs`.
const DISK_FULL_BACKOFF: u64 = SECOND;
const BATCHES_MAX: usize = 256;
/// The timeout of a gossip request over TCP, in ns, as in `runtime/src/net/gossip.rs`.
const DIAL_TIMEOUT: u64 = 5 * SECOND;
/// The delay before an unreachable consensus peer is tried again, in ns, as in `runtime/src/rpc/client.rs`.
const PEER_BACKOFF: u64 = 100 * MS;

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
        // Only the compaction has failed; the batch itself is stored.
        Err(WriteError::Full(_)) => process.storage = None,
        Err(error) => return Some(Err(error)),
    }
    Some(Ok(()))
}

impl World {
    pub(super) fn apply_effect(&mut self, node: usize, effect: Effect) {
        self.trace.mix(&[self.now, node as u64, 1000 + effect_number(&effect)]);
        match effect {
            Effect::Packet { to, bytes } => self.send_packet(node, to, bytes),
            Effect::Dial { to, dial, body } => self.send_dial(node, to, dial, body),
            Effect::GossipAnswer { ticket, body } => self.send_gossip_response(node, ticket, body),
            Effect::Envelope { to, address, envelope, state } => {
                self.send_envelope(node, to, address, &envelope, state)
            }
            Effect::Bootstrap { address, message } => self.send_bootstrap(node, address, &message),
            Effect::Report { address, report } => {
                let report = rpc::decode_request(&rpc::encode(&report)).expect("an agent's own report");
                if self.setup.bug != Some(Bug::ReplicasNotCompared) {
                    self.send_to_server(node, address, Event::Report(report));
                }
            }
            Effect::ListJob(job) => self.deliver(node, Lane::Disk, Event::ListJobFinished(Box::new(job.run()))),
            Effect::ServersChanged => self.leadership_changed(node),
            Effect::Digest(store) => self.deliver(node, Lane::Disk, Event::Digest(Digest::of(&store))),
            Effect::ConfirmServer(claim) => self.confirm_server(node, claim),
            Effect::Cluster(cluster) => {
                self.observe(node, Observation::Cluster(cluster));
                if let Some(process) = self.process_mut(node) {
                    process.hello.cluster = Some(cluster);
                }
            }
            Effect::Lineage(lineage) => self.set_cluster(node, lineage),
            Effect::KeepHistory(history) => self.persist_history(node, history),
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
                self.schedule(
                    self.now + wait,
                    node,
                    SimEvent::Deliver(Lane::Probes, Box::new(Event::Probed { run, outcome })),
                );
            }
            // The outcome arrives anyway, as it may from a real prober; the agent knows that the run was cancelled.
            Effect::StopProbe { run: _ } => {}
            Effect::KeepKeys(keys) => {
                if let Some(process) = self.process(node) {
                    process.host.state.gossip_keys.send_replace(keys.clone());
                }
                self.nodes[node].gossip_keys = keys;
            }
            // These effects change nothing that is simulated.
            Effect::Told { after: _ } | Effect::MarkDuplicate(_) => {}
            Effect::Retire(store) => drop(store),
            Effect::SaveReplaced(replaced) => lictor_base::sync::lock(&self.discovery.former_data).push(replaced.store),
            Effect::Persist { ticket, writes } => self.persist(node, ticket, writes),
            Effect::Publish { view, touched } => self.publish(node, view, touched),
            Effect::PublishLocal(local) => self.publish_local(node, local),
            Effect::Answer { ticket, answer } => self.complete_request(node, ticket, TaskResponse::Answer(answer)),
            Effect::Fetch { ticket, known } => self.fetch(node, ticket, known),
            Effect::Push { ticket, command, credential } => self.push(node, ticket, command, credential),
            Effect::PublishDenied(denied) => {
                if let Some(process) = self.process(node) {
                    process.host.state.set_denied_services(denied);
                }
            }
            Effect::PublishWithdrawn(withdrawn) => {
                if let Some(process) = self.process(node) {
                    process.host.state.set_withdrawn_services(withdrawn);
                }
            }
            Effect::Conditions(found) => {
                if let Some(host) = self.process(node).map(|process| &process.host) {
                    host.state.conditions().set(Source::StateMachine, found, self.nodes[node].local_now(self.now));
                }
            }
            Effect::Wan(effect) => self.apply_wan_effect(node, effect),
            Effect::Exit(reason) => {
                let why = match reason {
                    ExitReason::Left => "left".to_owned(),
                    ExitReason::Fatal(why) => why,
                };
                self.handle_exit(node, why);
            }
        }
    }

    pub(super) fn send_packet(&mut self, node: usize, to: SocketAddr, bytes: Bytes) {
        assert!(self.nodes[node].gossips, "node {node} sends a packet despite disable_gossip");
        let Some(bytes) = bug::packet(self.setup.bug, bytes) else { return };
        self.trace.mix(&[u64::from(crc32c::crc32c(&bytes))]);
        let from = SocketAddr::new(self.nodes[node].ip, to.port());
        let Some(target) = self.node_at(to.ip()).filter(|target| self.gossip_reaches(node, *target)) else { return };
        let copies = 1 + u64::from(self.net.doubled(&mut self.rng));
        for _ in 0..copies {
            let lost = self.net.lost(&mut self.rng) || !self.net.reaches(node, target);
            let latency = self.latency(node, Some(target));
            if !lost {
                let event = match to.port() {
                    WAN_PORT => Event::Wan(WanEvent::Packet { from, bytes: bytes.clone() }),
                    _ => Event::Packet { from, bytes: bytes.clone() },
                };
                self.schedule_for_node(self.now + latency, target, SimEvent::Deliver(Lane::Gossip, Box::new(event)));
            }
        }
    }

    pub(super) fn send_dial(&mut self, node: usize, to: SocketAddr, dial: u64, body: Bytes) {
        assert!(self.nodes[node].gossips, "node {node} dials a member despite disable_gossip");
        let body = bug::body(self.setup.bug, body);
        let life = self.nodes[node].life;
        let open =
            self.node_at(to.ip()).filter(|target| self.net.reaches(node, *target) && self.net.reaches(*target, node));
        let latency = self.net.way(&mut self.rng);
        match open.filter(|target| self.gossip_reaches(node, *target)) {
            Some(target) => {
                self.schedule_for_node(
                    self.now + latency,
                    target,
                    SimEvent::GossipRequest { from: node, life, dial, body },
                );
                // Has no effect if a response came earlier: gossip ignores answers to finished dials.
                self.schedule_dial_response(node, life, DIAL_TIMEOUT, dial, Err(DialError::TimedOut));
            }
            None => self.schedule_dial_response(node, life, DIAL_TIMEOUT, dial, Err(DialError::TimedOut)),
        }
    }

    fn schedule_dial_response(
        &mut self,
        node: usize,
        life: u64,
        wait: u64,
        dial: u64,
        answer: Result<Bytes, DialError>,
    ) {
        let event = match dial & WAN_DIAL {
            0 => Event::GossipAnswered { dial, answer },
            _ => Event::Wan(WanEvent::Response { dial: dial & !WAN_DIAL, answer }),
        };
        self.schedule_for_process(self.now + wait, node, life, SimEvent::Deliver(Lane::Gossip, Box::new(event)));
    }

    pub(super) fn handle_dial(&mut self, node: usize, from: usize, life: u64, dial: u64, body: Bytes) {
        let Some(process) = self.process_mut(node) else { return };
        let ticket = process.host.next_id();
        process.dials.insert(ticket, (from, life, dial));
        let event = match dial & WAN_DIAL {
            0 => Event::GossipAsked { ticket, body },
            _ => Event::Wan(WanEvent::Request { ticket, body }),
        };
        self.deliver(node, Lane::Gossip, event);
    }

    pub(super) fn send_gossip_response(&mut self, node: usize, ticket: Ticket, body: Bytes) {
        let Some(process) = self.process_mut(node) else { return };
        let Some((from, life, dial)) = process.dials.remove(&ticket) else { return };
        if self.net.reaches(node, from) {
            let latency = self.net.way(&mut self.rng);
            let body = bug::body(self.setup.bug, body);
            self.schedule_dial_response(from, life, latency, dial, Ok(body));
        }
    }

    /// Handles what reaches a machine without a running process.
    pub(super) fn handle_without_process(&mut self, node: usize, event: SimEvent) {
        let latency = self.net.way(&mut self.rng);
        match event {
            SimEvent::GossipRequest { from, life, dial, .. } if self.net.reaches(node, from) => {
                self.schedule_dial_response(from, life, latency, dial, Err(DialError::Refused));
            }
            SimEvent::Request { requester, .. } => self.refuse_connection(node, requester),
            _ => {}
        }
    }

    fn send_envelope(
        &mut self,
        node: usize,
        to: EngineId,
        address: Option<SocketAddr>,
        envelope: &Envelope,
        state: Option<Store>,
    ) {
        let latency = self.net.way(&mut self.rng);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        let Some(address) = address else {
            self.deliver(node, Lane::Consensus, Event::Peer { peer: to, news: News::Unreachable });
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
        let state = state.map(|store| round_trip_snapshot(&store));
        let Some(target) = target.filter(|_| !lost) else {
            let news = if streamed { News::SnapshotLost } else { News::Unreachable };
            self.schedule(
                self.now + PEER_BACKOFF,
                node,
                SimEvent::Deliver(Lane::Consensus, Box::new(Event::Peer { peer: to, news })),
            );
            if !streamed && !lost {
                if let Some(process) = self.process_mut(node) {
                    process.unreachable.insert(to);
                }
                self.schedule(self.now + PEER_BACKOFF, node, SimEvent::BackoffEnded(to));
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
            self.schedule_for_process(
                self.now + latency * (copy + 1),
                target,
                life,
                SimEvent::Deliver(Lane::Consensus, Box::new(event)),
            );
        }
        if streamed {
            let event = Event::Peer { peer: to, news: News::SnapshotArrived };
            self.schedule(self.now + 2 * latency, node, SimEvent::Deliver(Lane::Consensus, Box::new(event)));
        }
    }

    pub(super) fn allow_retry(&mut self, node: usize, peer: EngineId) {
        if let Some(process) = self.process_mut(node) {
            process.unreachable.remove(&peer);
        }
    }

    fn send_bootstrap(&mut self, node: usize, address: SocketAddr, message: &BootstrapMessage) {
        let message = BootstrapMessage::decode(&message.encode()).expect("an agent's own message");
        self.send_to_server(node, address, Event::Bootstrap { message });
    }

    /// Sends a one-way message to a server.
    fn send_to_server(&mut self, node: usize, address: SocketAddr, event: Event) {
        let Some(target) = self.node_at(address.ip()) else { return };
        let Some(process) = self.nodes[node].process.as_ref() else { return };
        let theirs = self.nodes[target].process.as_ref().map(|theirs| &theirs.hello);
        let admitted = theirs.is_some_and(|theirs| theirs.admit(&process.hello).is_ok());
        let open = self.net.reaches(node, target) && self.net.reaches(target, node);
        if !admitted || !open || self.net.lost(&mut self.rng) {
            return;
        }
        let latency = self.net.way(&mut self.rng);
        self.schedule_for_node(self.now + latency, target, SimEvent::Deliver(Lane::Consensus, Box::new(event)));
    }

    fn confirm_server(&mut self, node: usize, claim: ServerClaim) {
        let Some(target) = self.node_at(claim.address.ip()) else { return };
        let holds = self.process(target).is_some_and(|server| {
            server.engine == Some(claim.engine) && claim.cluster.is_none_or(|id| server.hello.cluster == Some(id))
        });
        let open = self.net.reaches(node, target) && self.net.reaches(target, node);
        if holds && open && !self.net.lost(&mut self.rng) {
            let round_trip = 2 * self.net.way(&mut self.rng);
            self.schedule(
                self.now + round_trip,
                node,
                SimEvent::Deliver(Lane::Consensus, Box::new(Event::ServerConfirmed(claim))),
            );
        }
    }

    fn store(&mut self, node: usize, job: Job) {
        let Some(process) = self.process_mut(node) else { return };
        process.jobs.push_back(job);
        if process.writing.is_empty() {
            self.start_disk_write(node);
        }
    }

    fn start_disk_write(&mut self, node: usize) {
        let (shortest, longest) = self.sync_time;
        let span = shortest + self.rng.below(longest - shortest + 1);
        let Some(process) = self.process_mut(node) else { return };
        let count = process.jobs.len().min(BATCHES_MAX);
        process.writing = process.jobs.drain(..count).collect();
        if process.writing.is_empty() {
            return;
        }
        let installs = process.is_installing();
        let mut wait = span / 20;
        if process.writing.iter().any(|job| job.sync) {
            wait = span + self.nodes[node].disk.slowness();
        }
        if installs {
            wait += self.rng.below(self.install_time + 1);
        }
        self.schedule(self.now + wait, node, SimEvent::Disk);
    }

    pub(super) fn finish_disk_write(&mut self, node: usize) {
        let fresh = self.rng.number();
        if self.nodes[node].process.as_ref().is_some_and(|process| process.storage.is_none()) {
            let bug = self.nodes[node].bug;
            let reopened = self.nodes[node].open_log(fresh).ok().map(|(log, _)| bug::storage(bug, log));
            if let Some(process) = self.process_mut(node) {
                process.storage = reopened;
            }
        }
        let Some(process) = self.process_mut(node) else { return };
        match write(process) {
            Some(Ok(())) => {
                let done = std::mem::take(&mut process.writing);
                for job in done {
                    self.deliver(node, Lane::Disk, Event::Stored { batch: job.batch });
                }
                self.start_disk_write(node);
            }
            Some(Err(WriteError::Full(_))) | None => {
                process.storage = None;
                let batch = process.writing[0].batch;
                self.deliver(node, Lane::Disk, Event::StoreFull { batch });
                self.schedule(self.now + DISK_FULL_BACKOFF, node, SimEvent::Disk);
            }
            Some(Err(error)) => self.handle_exit(node, error.to_string()),
        }
    }

    fn persist(&mut self, node: usize, ticket: Option<RecordTicket>, writes: Vec<Record>) {
        let wait = MS / 2 + self.rng.below(3 * MS);
        let now = self.now;
        let Some(process) = self.process_mut(node) else { return };
        process.files_free_at = process.files_free_at.max(now) + wait;
        let when = process.files_free_at;
        self.schedule(when, node, SimEvent::Files(ticket, writes));
    }

    pub(super) fn finish_file_writes(&mut self, node: usize, ticket: Option<RecordTicket>, writes: Vec<Record>) {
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
            self.deliver(node, Lane::Disk, Event::Persisted { ticket, failed: None });
        }
    }

    /// Publishes a server's new state. The hub gets it first, so that it is never older than what a client has seen.
    fn publish(&mut self, node: usize, view: Arc<View>, touched: Touched) {
        self.send_to_hub(node, Message::Published(Arc::clone(&view), touched));
        self.discovery.published(self.now, &view);
        let every = self.setup.hash_every;
        let Some(process) = self.process_mut(node) else { return };
        let old = std::mem::replace(&mut process.view, Arc::clone(&view));
        if forward::leadership_differs(&old, &view) {
            self.leadership_changed(node);
        }
        if (view.applied, view.store.index()) < (old.applied, old.store.index())
            || view.store.index() < old.store.index()
        {
            self.observe(node, Observation::WentBack { from: old.store.index(), to: view.store.index() });
        }
        self.record_applied(node, &old, &view);
        if old.applied != view.applied {
            if view.applied.0.is_multiple_of(every) && view.caught_up {
                let hash = view.store.hash();
                self.trace.mix(&[view.applied.0, hash]);
                self.observe(node, Observation::State { applied: view.applied, hash });
            }
            self.wake_index_waiters(node);
        }
        if view.leading && self.leaders_seen.insert((node, self.nodes[node].life, view.epoch)) {
            self.observe(node, Observation::Leads { epoch: view.epoch });
        }
    }

    fn publish_local(&mut self, node: usize, local: Arc<LocalView>) {
        // When `Roster` replaces gossip, client agents never restart, so skip the costly choice of their peers.
        let remembers = self.roster.is_none() || self.nodes[node].server;
        let peers = if remembers { join::peers(&local.members, self.nodes[node].id) } else { Vec::new() };
        if !peers.is_empty() {
            self.nodes[node].peers = peers;
        }
        if let Some(process) = self.process_mut(node) {
            let old = std::mem::replace(&mut process.local, Arc::clone(&local));
            for removal in bug::removals(self.setup.bug, &old, &local) {
                self.push(node, SyncTicket(0), removal, Credential::Agent);
            }
            if hub::is_news_of_own(&old, &local) {
                self.send_to_hub(node, Message::Told(local));
            }
        }
    }

    fn persist_history(&mut self, node: usize, history: ClusterHistory) {
        if let Some(process) = self.process_mut(node) {
            process.host.state.servers().history().clone_from(&history);
        }
        self.nodes[node].history = history;
    }

    pub(super) fn set_cluster(&mut self, node: usize, lineage: Lineage) {
        let had_another = self.nodes[node].lineage.replace(lineage).is_some_and(|former| former != lineage);
        self.spawn_own(node, async move |host| join::set_cluster(&*host, lineage));
        if had_another && !self.nodes[node].server {
            self.disconnect(node);
        }
    }

    fn fetch(&mut self, node: usize, ticket: SyncTicket, known: Option<u64>) {
        self.spawn(node, Origin::Own, async move |host| {
            let rows = rows::fetch_own_rows(&*host, known, || host.send_event(Event::Held)).await;
            TaskOutput::Event(Box::new(Event::Fetched { ticket, rows }))
        });
    }

    fn push(&mut self, node: usize, ticket: SyncTicket, command: Command, credential: Credential) {
        self.spawn(node, Origin::Own, async move |host| {
            let token = host.resolver().credential(&credential);
            let result = sync::submit(&*host, command, Submitter::Token(&token), || host.send_event(Event::Held)).await;
            TaskOutput::Event(Box::new(Event::Pushed { ticket, result }))
        });
    }
}

/// A snapshot as its receiver gets it: encoded and decoded again.
fn round_trip_snapshot(store: &Store) -> Store {
    let mut restore = Restore::new();
    for chunk in store.chunks() {
        restore.feed(&chunk).expect("an agent's own state");
    }
    restore.finish().expect("an agent's own state")
}
