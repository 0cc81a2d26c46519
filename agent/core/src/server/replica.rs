//! This server's copy of the catalog: the consensus engine, the store it feeds, the lease, and the reads and writes
//! that wait.
//!
//! It turns committed entries into a newer [`View`] and publishes it once per batch, before that batch's answers are given.
//! It never touches a disk or a socket: the engine's writes and messages are returned as effects, in order.

mod admission;
mod catch_up;
mod failover;
pub(super) mod reconfiguration;
mod ticks;

use self::catch_up::CatchUp;
use super::deferred::Deferred;
use super::disk::DiskMonitor;
use super::health::ServerHealthTracker;
use super::lateness::LatenessMonitor;
use super::log_time::LogClock;
use super::notices::Notices;
use super::reads::Reads;
use super::replay::ReplayCost;
use super::sampler::Sampler;
use crate::effect::{Answer, Effect, Job, ReplacedState, Ticket};
use crate::unserved::Unserved;
use crate::view::{Leader, OUTDATED_AFTER, SILENT_AFTER, Server, View};
use admission::Admission;
use failover::Failover;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::SEGMENTS_LEVEL;
use lictor_catalog::model::NodeName;
use lictor_catalog::{Command, Entry, Index, Outcome, Store, Touched, Watch};
use lictor_consensus::lease::Lease;
use lictor_consensus::store::REBUILD;
use lictor_consensus::{
    Batch, Claim, Committed, Engine, EngineId, Envelope, Members, News, Ready, Refused, Status, Write,
};
use reconfiguration::QuorumCheck;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use ticks::Ticks;
use uuid::Uuid;

/// One tick of the engine's clock.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// Maximum number of reads that wait for a quorum; more are refused.
const READS_MAX: usize = 16_384;
/// Maximum number of writes that wait to be applied; more are refused.
const WRITES_MAX: usize = 65_536;
/// Maximum number of changed nodes that are listed; beyond it, all count as changed.
const CHANGED_NODES_MAX: usize = 16_384;

/// Another server, as gossip knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub name: NodeName,
    pub rpc: SocketAddr,
    /// Id of the log store that this server has now.
    pub engine: Option<EngineId>,
    pub alive: bool,
}

/// This server must stop: its catalog would diverge from that of its peers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DivergenceError {
    /// Written by a release that this one cannot read.
    #[error("log entry {index}: {cause}")]
    Unreadable { index: Index, cause: lictor_catalog::command::Unreadable },
    #[error("the snapshot at index {0} was installed, but its catalog is not here: this is a bug of lictor. {REBUILD}")]
    NoState(Index),
    /// The log has lost acknowledged entries. A [`Role`](super::role::Role) repairs that instead of stopping.
    #[error(
        "the consensus log lost records that were synced: it ends at index {last}, this server had acknowledged index {told}"
    )]
    Forgotten { last: Index, told: Index },
    #[error("the end of the consensus log is missing, and no other server has it. {REBUILD}")]
    Shortened,
    #[error(
        "this server's data differs from that of a majority of the servers, and is kept. It may hold writes that they have \
         lost, so back up both. To go on with their data, move the directory raft out of the data directory and restart. To go on with this \
         server's, stop the others, restart it, and run `lictor operator raft recover` here"
    )]
    Outvoted,
}

/// This server's copy of the catalog, with the consensus engine that feeds it and the requests that wait.
pub struct Replica {
    engine: Box<dyn Engine + Send>,
    lease: Lease,
    store: Store,
    /// The feature level that the store must reach before any other write.
    level_min: u32,
    /// Whether an outdated server keeps the cluster below that level.
    pub(super) is_level_blocked: bool,
    /// States that arrived with messages in this turn; the engine installs at most one of them.
    received_states: BTreeMap<Index, Store>,
    /// The state at the index to which the engine is compacting.
    compacting: Option<(Index, Store)>,
    replay_cost: ReplayCost,
    /// The state of the last compaction or installation, sent to peers that lag.
    snapshot_state: Option<(Index, Store)>,
    /// Proposed writes by their index, each with the id of its entry.
    writes: BTreeMap<Index, (Ticket, u64)>,
    next_entry_id: u64,
    admission: Admission,
    reads: Reads,
    clock: Option<LogClock>,
    /// Whether log time has resumed after a pause, so that the leader may have to correct the log's time of day.
    pub(super) has_clock_resumed: bool,
    /// The view that is published next.
    view: View,
    /// What has changed in the store since the last published view.
    touched: BTreeSet<Watch>,
    /// A snapshot or a restore has replaced the whole store since the last published view.
    store_replaced: bool,
    /// A node was added, changed or removed since the leader's last pass.
    nodes_changed: bool,
    /// The case-folded names of those nodes, and of others whose checks or services have changed; `None` for all.
    changed_nodes: Option<BTreeSet<Arc<str>>>,
    needs_publish: bool,
    answers: Vec<(Ticket, Answer)>,
    peers: BTreeMap<Uuid, Peer>,
    ticks: Ticks,
    catch_up: CatchUp,
    status: Status,
    server_health: ServerHealthTracker,
    disk: DiskMonitor,
    /// Whether outgoing messages are dropped, because they could acknowledge a recovered log that is not durable.
    is_muted: bool,
    pub(super) lateness: LatenessMonitor,
    deferred: Deferred,
    notices: Notices<Envelope>,
    failover: Failover,
    quorum_check: Option<QuorumCheck>,
    sampler: Sampler,
    divergence: Option<DivergenceError>,
}

impl Replica {
    /// `store` is the state at the engine's snapshot. `rng` seeds the ids of read-index requests and writes, which must
    /// not repeat across servers and restarts: a response to an earlier process, or an entry of another leader, would
    /// be taken for this server's.
    pub(crate) fn new(
        engine: Box<dyn Engine + Send>,
        lease: Lease,
        store: Store,
        level_min: u32,
        rng: &mut Rng,
        now: Instant,
    ) -> Self {
        let status = engine.status();
        Self {
            engine,
            lease,
            // Use the snapshot's own index: that of the store is the index of its last command, and may be lower.
            snapshot_state: Some((status.applied, store.clone())),
            view: View { store: store.clone(), algorithm: Some(status.algorithm), heard: now, ..View::default() },
            store,
            level_min,
            is_level_blocked: false,
            received_states: BTreeMap::new(),
            compacting: None,
            replay_cost: ReplayCost::default(),
            writes: BTreeMap::new(),
            next_entry_id: rng.number(),
            admission: Admission::default(),
            reads: Reads { next_request_id: rng.number() >> 1, ..Reads::default() },
            clock: None,
            has_clock_resumed: false,
            touched: BTreeSet::new(),
            store_replaced: true,
            nodes_changed: false,
            changed_nodes: None,
            needs_publish: true,
            answers: Vec::new(),
            peers: BTreeMap::new(),
            ticks: Ticks::new(now),
            catch_up: CatchUp::default(),
            status,
            server_health: ServerHealthTracker::default(),
            disk: DiskMonitor::default(),
            is_muted: false,
            lateness: LatenessMonitor::default(),
            deferred: Deferred::default(),
            notices: Notices::new(),
            failover: Failover::default(),
            quorum_check: None,
            sampler: Sampler::default(),
            divergence: None,
        }
    }

    pub const fn status(&self) -> &Status {
        &self.status
    }

    pub(super) const fn disk_has_failed(&self) -> bool {
        self.disk.has_failed()
    }

    pub(crate) const fn store(&self) -> &Store {
        &self.store
    }

    /// The servers, as they were published last.
    pub(crate) fn servers(&self) -> &[Server] {
        &self.view.servers
    }

    /// Whether this server leads, knows everything that was committed before its epoch, and may write.
    pub(crate) const fn settled(&self) -> bool {
        self.is_elected() && !self.awaits_level()
    }

    const fn is_elected(&self) -> bool {
        self.status.leading && self.status.settled
    }

    /// Whether this server leads a cluster below the minimum feature level.
    pub(super) const fn awaits_level(&self) -> bool {
        self.is_elected() && self.store.feature_level() < self.level_min
    }

    /// Proposes a rise to feature level `level`, unless an entry is still unapplied. Returns whether it was proposed.
    pub(super) fn propose_first_level(&mut self, level: u32) -> bool {
        let entry = Entry { time_ms: self.store.time_ms(), id: 0, command: Command::FeatureLevel(level) };
        !self.disk.has_failed()
            && self.status.applied >= self.status.last
            && self.engine.propose(entry.encode()).is_ok()
    }

    /// Whether this server has caught up and knows a leader.
    pub(crate) const fn serves(&self) -> bool {
        self.view.caught_up && self.view.leader.is_some()
    }

    /// Whether nodes have changed since the last call, which resets the flag.
    pub(crate) const fn nodes_changed(&mut self) -> bool {
        std::mem::replace(&mut self.nodes_changed, false)
    }

    /// The nodes whose rows have changed since the last call; `None` if any may have.
    pub(super) fn take_changed_nodes(&mut self) -> Option<BTreeSet<Arc<str>>> {
        self.changed_nodes.replace(BTreeSet::new())
    }

    pub(crate) const fn deadline(&self) -> Instant {
        let tick = self.ticks.deadline();
        match self.notices.deadline() {
            Some(due) if due.0 < tick.0 => due,
            _ => tick,
        }
    }

    /// The voters whose node now runs with a different log store, as after a wiped data directory.
    pub(super) fn replaced_voters(&self) -> Vec<EngineId> {
        let engine_of = |node| self.peers.get(node).filter(|peer| peer.alive)?.engine;
        let voters = self.status.members.voters.iter();
        let replaced = voters.filter(|voter| engine_of(&voter.node).is_some_and(|engine| engine != voter.engine));
        replaced.map(|voter| voter.engine).collect()
    }

    pub(super) fn knows(&self, peers: &BTreeMap<Uuid, Peer>) -> bool {
        self.peers == *peers
    }

    /// Takes the current addresses of the servers from gossip.
    pub(crate) fn peers(&mut self, peers: BTreeMap<Uuid, Peer>) {
        if self.peers != peers {
            self.peers = peers;
            self.needs_publish = true;
        }
    }

    /// Takes a consensus message from a peer, with the state of the snapshot that it carries, if any.
    pub(crate) fn envelope(&mut self, from: EngineId, envelope: Envelope, state: Option<Store>, now: Instant) {
        self.run_skipped_ticks(now);
        self.server_health.hear(from, now);
        match (envelope.needs_state(), state) {
            (Some(index), Some(state)) => {
                self.received_states.insert(index, state);
            }
            // Drop a snapshot without its state: installing it would advance the log, and leave the catalog unchanged.
            (Some(index), None) => {
                tracing::warn!("{from} sent the snapshot at index {index} without its state; it will be sent again");
                return;
            }
            (None, _) => {}
        }
        if self.status.leader == Some(from) {
            self.catch_up.record_contact(now);
        }
        match self.engine.step(from, envelope) {
            Ok(()) => {}
            Err(Refused::Forgotten { last, told }) if self.status.members.is_voter(from) => {
                self.divergence = Some(DivergenceError::Forgotten { last, told });
            }
            Err(refused) => tracing::debug!("refused a message from {from}: {refused}"),
        }
    }

    /// If the last message revealed lost entries, returns that error and the epoch, for the caller to repair the log.
    pub(super) fn take_loss(&mut self) -> Option<(DivergenceError, u64)> {
        Some((self.divergence.take()?, self.engine.status().epoch))
    }

    /// A checksum of the log entry at `index`, for comparison between servers; `None` unless the entry is committed.
    pub(super) fn fingerprint(&self, index: Index) -> Option<u32> {
        if index <= self.status.committed { self.engine.fingerprint(index) } else { None }
    }

    pub(super) const fn request_sample(&mut self, time_ms: u64, now: Instant) {
        self.sampler.request(time_ms, now);
    }

    pub(super) fn take_sample(&mut self, now: Instant) -> Option<Store> {
        self.sampler.take((self.status.applied >= self.status.told).then_some(&self.store), now)
    }

    /// Whether this follower has applied all that its present leader had committed when it was asked.
    const fn has_caught_up(&self) -> bool {
        self.catch_up.done && self.status.settled
    }

    /// On the leader: whether a peer responds.
    pub(super) fn is_responsive(&self, peer: EngineId, now: Instant) -> bool {
        self.server_health.heard_within(peer, SILENT_AFTER / 4, now)
    }

    /// Passes a change of the connection to a peer on to the engine.
    pub(crate) fn news(&mut self, peer: EngineId, news: News) {
        self.engine.peer(peer, news);
    }

    /// Everything up to this batch is on the disk.
    pub(crate) fn stored(&mut self, batch: u64, effects: &mut Vec<Effect>) {
        self.needs_publish |= self.disk.has_failed();
        self.disk.complete(batch);
        let envelopes = self.engine.stored(Batch(batch));
        self.send(envelopes, effects);
    }

    /// The log store could not write a batch.
    pub(crate) fn disk_full(&mut self) {
        self.disk.fail();
    }

    /// Drops the engine's messages until [`Self::unmute`], because the log store could only be read.
    pub(super) fn mute(&mut self) {
        self.is_muted = true;
        self.disk.fail();
    }

    /// Sends the engine's messages again, because the log store has completed a write.
    pub(super) fn unmute(&mut self) {
        if std::mem::take(&mut self.is_muted) {
            self.needs_publish = true;
            self.disk.complete(0);
        }
    }

    /// The log's time now; `None` unless this server leads and may propose.
    pub(crate) fn log_time(&self, now: Instant) -> Option<u64> {
        let clock = self.clock.filter(|clock| clock.epoch == self.status.epoch && self.settled())?;
        Some(clock.now_ms(now))
    }

    /// Proposes a command, and returns the index and the id of its entry. For a client, use [`Self::write`].
    pub(crate) fn propose(&mut self, command: Command, now: Instant) -> Result<(Index, u64), Unserved> {
        if self.disk.has_failed() || self.writes.len() >= WRITES_MAX {
            return Err(Unserved::Busy);
        }
        let Some(time_ms) = self.log_time(now) else { return Err(Unserved::NoLeader) };
        let id = self.next_entry_id;
        self.next_entry_id = id.wrapping_add(1);
        let entry = Entry { time_ms, id, command };
        match self.engine.propose(entry.encode()) {
            Ok(index) => Ok((index, id)),
            Err(Refused::NotLeader(_)) => Err(Unserved::NoLeader),
            Err(refused @ Refused::TooLarge(_)) => {
                tracing::error!("a write was refused: {refused}");
                Err(Unserved::Busy)
            }
            Err(_) => Err(Unserved::Busy),
        }
    }

    pub(crate) fn read_index(&mut self, ticket: Ticket, now: Instant) {
        if self.reads.waiting() >= READS_MAX {
            self.answers.push((ticket, Answer::Unserved(Unserved::Busy)));
            return;
        }
        self.reads.queued.push(ticket);
        if self.reads.in_flight.is_empty() {
            self.request_read_index(now);
        }
    }

    /// Asks a quorum to confirm all queued reads. That also renews the lease, so it is useful even without reads.
    fn request_read_index(&mut self, now: Instant) {
        let request_id = self.reads.next_request_id;
        self.reads.next_request_id += 1;
        self.lease.asked(request_id, &self.status, now);
        match self.engine.read_index(request_id) {
            Ok(()) => {
                let tickets = std::mem::take(&mut self.reads.queued);
                self.reads.in_flight.insert(request_id, (self.ticks.count, tickets));
            }
            Err(_) if !self.status.leading => {
                let refused = self.reads.queued.drain(..);
                self.answers.extend(refused.map(|ticket| (ticket, Answer::Unserved(Unserved::NoLeader))));
            }
            // A new leader must first commit an entry of its own term. A later tick tries again.
            Err(_) => {}
        }
    }

    /// For recovery from a lost quorum: this server's log, treated as agreed, and the state that its commands apply to.
    pub(crate) fn claim(&self, members: &Members) -> Option<(Claim, Store)> {
        Some((self.engine.claim(members)?, self.store.clone()))
    }

    /// Gives up this replica, and answers everything that waits for it.
    pub(crate) fn abandon(&mut self, effects: &mut Vec<Effect>) {
        let writes = std::mem::take(&mut self.writes).into_values().map(|(ticket, _)| (ticket, Answer::Unknown));
        let writes = writes.chain(self.admission.refuse_all(Unserved::NoLeader));
        self.reads.requeue(u64::MAX);
        let reads = self.reads.queued.drain(..).map(|ticket| (ticket, Answer::Unserved(Unserved::NoLeader)));
        effects.extend(writes.chain(reads).map(|(ticket, answer)| Effect::Answer { ticket, answer }));
    }

    /// Proposes another configuration; the engine takes one at a time.
    pub(crate) fn change(&mut self, members: &Members) -> Result<(), Refused> {
        self.engine.change(members)
    }

    /// Hands leadership over. The successor may be elected inside the lease, so readers lose the lease before the
    /// message leaves.
    pub(crate) fn transfer(&mut self, to: EngineId, now: Instant, effects: &mut Vec<Effect>) -> Result<(), Refused> {
        self.engine.transfer(to)?;
        self.status = self.engine.status();
        self.view.lease_until = self.lease.until(&self.status);
        self.needs_publish = true;
        self.publish(now, effects);
        Ok(())
    }

    /// Ends a turn: carries out what the engine asks for, publishes what changed, then answers.
    ///
    /// # Errors
    /// [`DivergenceError`]; the server must stop.
    pub(crate) fn finish(&mut self, now: Instant, effects: &mut Vec<Effect>) -> Result<(), DivergenceError> {
        if let Some(divergence) = self.divergence.take() {
            return Err(divergence);
        }

        self.fail_over(now, effects);
        loop {
            while let Some(ready) = self.engine.ready() {
                self.handle_ready(ready, effects)?;
            }
            self.status = self.engine.status();
            // Each of these can give the engine more work.
            let has_more = self.begin_compaction()
                || self.request_queued_reads(now)
                || self.admit_next(now)
                || self.begin_catch_up(now);
            if !has_more {
                break;
            }
        }

        for (to, envelope) in self.notices.take_due(now) {
            effects.push(Effect::Envelope { to, address: self.address(to), envelope, state: None });
        }
        let due = self.deferred.take_due();
        self.write_to_disk(due, effects);
        self.received_states.clear();

        self.update_view(now);
        self.plan_sleep();
        self.fail_pending_writes(now);
        self.publish(now, effects);
        effects.extend(self.answers.drain(..).map(|(ticket, answer)| Effect::Answer { ticket, answer }));
        Ok(())
    }

    /// Starts a compaction if one is due. Returns `true` if it did, so that the engine has more to do.
    fn begin_compaction(&mut self) -> bool {
        let applied = self.status.applied;
        let is_due = self.engine.needs_compaction() || self.replay_cost.needs_snapshot(&self.store);
        if !is_due || self.compacting.as_ref().is_some_and(|(index, _)| *index == applied) {
            return false;
        }
        self.replay_cost = ReplayCost::default();
        self.compacting = Some((applied, self.store.clone()));
        self.engine.compact(applied);
        true
    }

    /// Requests a read index for the queued reads once no request is in flight. Returns `true` if it did.
    fn request_queued_reads(&mut self, now: Instant) -> bool {
        if self.reads.queued.is_empty() || !self.reads.in_flight.is_empty() {
            return false;
        }
        self.request_read_index(now);
        !self.reads.in_flight.is_empty()
    }

    /// Carries out one `Ready` of the engine: sends its messages, queues its writes, and applies what is committed.
    fn handle_ready(&mut self, mut ready: Ready, effects: &mut Vec<Effect>) -> Result<(), DivergenceError> {
        self.send(ready.now, effects);

        let mut state = None;
        for write in &ready.store {
            let (snapshot, found) = match write {
                Write::Install(snapshot) => (snapshot, self.received_states.remove(&snapshot.index)),
                Write::Compact(snapshot) => {
                    let begun = self.compacting.take().filter(|(index, _)| *index == snapshot.index);
                    (snapshot, begun.map(|(_, store)| store))
                }
                _ => continue,
            };
            let store = found.ok_or(DivergenceError::NoState(snapshot.index))?;
            let before = self.snapshot_state.replace((snapshot.index, store.clone()));
            effects.extend(before.map(|(_, store)| Effect::Retire(store)));
            state = Some(store);
        }

        // Repeat `UseSegments` in every synced batch: a store that is reopened after a full disk has forgotten it.
        if ready.sync && self.store.feature_level() >= SEGMENTS_LEVEL {
            ready.store.push(Write::UseSegments);
        }

        // Each heartbeat yields an empty batch. Do not let those pile up: a later stored batch covers them.
        let empty = ready.store.is_empty() && !ready.sync && ready.then == 0;
        let is_stored = empty && self.disk.is_idle() && self.deferred.is_empty();
        let is_dropped = is_stored || (empty && self.disk.is_blocked());
        if !is_dropped {
            let job = Job { batch: ready.batch.0, writes: ready.store, sync: ready.sync, state };
            let urgent = self.deferred.add(job, ready.then > 0);
            self.write_to_disk(urgent, effects);
        }

        let mut last_applied = None;
        for committed in ready.apply {
            last_applied = Some(committed.index());
            self.apply(committed, effects)?;
        }
        if let Some(last_applied) = last_applied {
            self.engine.applied(last_applied);
        }

        for (request_id, index) in ready.reads {
            self.complete_read_index(request_id, index);
        }
        if is_stored {
            let envelopes = self.engine.stored(ready.batch);
            self.send(envelopes, effects);
        }
        Ok(())
    }

    fn write_to_disk(&mut self, job: Option<Job>, effects: &mut Vec<Effect>) {
        if let Some(job) = job {
            self.disk.submit(job.batch);
            effects.push(Effect::Store(job));
        }
    }

    fn send(&mut self, envelopes: Vec<(EngineId, Envelope)>, effects: &mut Vec<Effect>) {
        if self.is_muted {
            return;
        }
        for (to, envelope) in envelopes {
            if envelope.is_commit_notice() {
                self.notices.add(to, envelope);
                continue;
            }
            if envelope.is_bulk() {
                self.notices.supersede(to);
            }
            let needed = envelope.needs_state();
            let saved = self.snapshot_state.as_ref().filter(|(saved, _)| Some(*saved) == needed);
            let state = saved.map(|(_, store)| store.clone());
            if needed.is_some() && (state.is_none() || self.address(to).is_none()) {
                // Report the snapshot as lost: the engine waits for the result of each, and then sends a newer one.
                self.engine.peer(to, News::SnapshotLost);
                continue;
            }
            effects.push(Effect::Envelope { to, address: self.address(to), envelope, state });
        }
    }

    /// The RPC address of the server with this log store. It comes from gossip, since a server that is being added does
    /// not know the members yet. A wiped node does not match, and so gets no messages for its former log store.
    pub(super) fn address(&self, peer: EngineId) -> Option<SocketAddr> {
        self.peers.values().find(|known| known.engine == Some(peer)).map(|known| known.rpc)
    }

    fn apply(&mut self, committed: Committed, effects: &mut Vec<Effect>) -> Result<(), DivergenceError> {
        self.needs_publish = true;
        match committed {
            Committed::Command { index, command } => {
                let entry = Entry::decode(&command).map_err(|cause| DivergenceError::Unreadable { index, cause })?;
                self.sampler.before_entry(entry.time_ms, &self.store);
                let former = matches!(entry.command, Command::Restore(_)).then(|| self.store.clone());
                let applied = self.store.apply(index, &entry);
                effects
                    .extend(former.and_then(|former| ReplacedState::of(former, &self.store)).map(Effect::SaveReplaced));
                self.replay_cost.add(applied.work);
                self.note_changed_nodes(&applied.touched);
                self.store_replaced |= applied.touched.all;
                self.touched.extend(applied.touched.watches);
                self.answer_write(index, Some((entry.id, applied.outcome)));
            }
            Committed::Members { index, .. } => {
                self.lease.void();
                self.answer_write(index, None);
            }
            Committed::Nothing { index } => self.answer_write(index, None),
            Committed::Snapshot(snapshot) => {
                let saved = self.snapshot_state.as_ref().filter(|(index, _)| *index == snapshot.index);
                self.store = saved.ok_or(DivergenceError::NoState(snapshot.index))?.1.clone();
                self.store_replaced = true;
                self.nodes_changed = true;
                self.changed_nodes = None;
                let later = self.writes.split_off(&Index(snapshot.index.0 + 1));
                let lost = std::mem::replace(&mut self.writes, later);
                self.answers.extend(lost.into_values().map(|(ticket, _)| (ticket, Answer::Unknown)));
            }
        }
        Ok(())
    }

    fn note_changed_nodes(&mut self, touched: &Touched) {
        self.nodes_changed |= touched.all || touched.watches.contains(&Watch::Nodes);
        self.changed_nodes.take_if(|names| touched.all || names.len() >= CHANGED_NODES_MAX);
        if let Some(names) = &mut self.changed_nodes {
            let name = |watch: &Watch| if let Watch::Node(name) = watch { Some(Arc::clone(name)) } else { None };
            names.extend(touched.watches.iter().filter_map(name));
        }
    }

    /// Responds to the write that was proposed at `index`. If another entry was applied there, the write is lost.
    fn answer_write(&mut self, index: Index, applied: Option<(u64, Outcome)>) {
        let Some((ticket, id)) = self.writes.remove(&index) else { return };
        let answer = match applied {
            Some((applied_id, outcome)) if applied_id == id => Answer::Applied(outcome),
            _ => Answer::Unserved(Unserved::NoLeader),
        };
        self.answers.push((ticket, answer));
    }

    fn complete_read_index(&mut self, request_id: u64, index: Index) {
        let status = self.engine.status();
        // A quorum has confirmed this leader, so its state was current when it sent the request.
        let confirmed = if status.leading { self.lease.asked_at(request_id) } else { None };
        self.view.heard = self.view.heard.max(confirmed.unwrap_or_default());
        self.lease.answered(request_id, &status);

        if self.catch_up.target.is_none() && self.catch_up.first.is_some_and(|(first, _)| first <= request_id) {
            self.catch_up.target = Some(index);
        }
        let tickets = self.reads.complete(request_id);
        self.answers.extend(tickets.map(|ticket| (ticket, Answer::ReadAt(index))));
    }

    fn update_clock(&mut self, now: Instant) {
        if !self.settled() {
            self.clock = None;
            return;
        }
        let Status { epoch, applied, last, .. } = self.status;
        let can_write = !self.disk.has_failed() && (applied >= last || applied > self.view.applied);
        let time_ms = self.store.time_ms();
        // A restored snapshot may come from a log whose time was ahead of this one's: continue from there.
        self.clock.take_if(|clock| clock.epoch != epoch || clock.now_ms(now) < time_ms);
        let clock = self.clock.get_or_insert_with(|| LogClock::new(epoch, time_ms, now));
        if can_write {
            self.has_clock_resumed |= clock.confirm(now);
        }
    }

    /// Updates what follows from a turn: log time, lease, readiness.
    fn update_view(&mut self, now: Instant) {
        self.update_clock(now);
        let behind = !self.catch_up.done;
        if let Some(complete) = self.catch_up.observe(&self.status) {
            self.view.heard = self.view.heard.max(complete);
            self.needs_publish |= behind;
        }

        let caught_up = self.view.caught_up || self.is_elected() || self.catch_up.done;
        let lease_until = self.lease.until(&self.status);

        // Publish only a leader that was heard recently, so that requests do not wait for a silent one. The engine
        // names it until its election timeout, or for ever with a full disk.
        let is_heard =
            |peer: &EngineId| self.status.leading || self.server_health.heard_within(*peer, OUTDATED_AFTER, now);
        // Below the minimum feature level, publish only a leader of the previous release: no other serves requests.
        let is_waiting = self.status.leading || self.is_level_blocked;
        let is_serving = !caught_up || !is_waiting || self.store.feature_level() >= self.level_min;
        let leader = self.status.leader.filter(|peer| is_serving && is_heard(peer)).and_then(|peer| {
            let id = self.status.members.node(peer)?;
            self.peers.get(&id).filter(|peer| peer.engine.is_some()).map(|peer| Leader { id, rpc: peer.rpc })
        });

        let leading = self.settled();
        let view = &mut self.view;
        self.needs_publish |= (caught_up, leading, self.status.epoch) != (view.caught_up, view.leading, view.epoch)
            || lease_until != view.lease_until
            || leader != view.leader;

        if leading && !view.leading {
            // This leader's first entry was committed just now, so its state is current.
            view.heard = now;
            tracing::info!(epoch = self.status.epoch, "cluster leadership acquired");
        }
        if leader != view.leader
            && let Some(peer) = leader.as_ref().and_then(|leader| self.peers.get(&leader.id))
        {
            tracing::info!(payload = %peer.name, "New leader elected");
        }

        view.caught_up = caught_up;
        view.leading = leading;
        view.epoch = self.status.epoch;
        view.lease_until = lease_until;
        view.leader = leader;
        view.applied = self.status.applied;
    }

    fn publish(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if !std::mem::take(&mut self.needs_publish) {
            return;
        }
        self.view.store = self.store.clone();
        self.view.servers = self.server_states(now);
        let touched = Touched {
            all: std::mem::take(&mut self.store_replaced),
            watches: std::mem::take(&mut self.touched).into_iter().collect(),
        };
        effects.push(Effect::Publish { view: Arc::new(self.view.clone()), touched });
    }

    fn server_states(&mut self, now: Instant) -> Arc<[Server]> {
        self.server_health.forget(&self.status);
        let members = &self.status.members;
        members
            .all()
            .map(|member| {
                let peer = self.peers.get(&member.node);
                let leader = self.status.leader == Some(member.engine);
                let alive = if leader { !self.disk.has_failed() } else { peer.is_some_and(|peer| peer.alive) };
                // Fall back to the catalog: gossip does not know a server that has been down since this one started.
                let name = peer.map(|peer| &peer.name).or_else(|| Some(&self.store.node_by_id(member.node)?.name));
                Server {
                    id: member.node,
                    name: name.cloned().unwrap_or_default(),
                    address: peer.map(|peer| peer.rpc.to_string()).unwrap_or_default(),
                    leader,
                    voter: members.is_voter(member.engine),
                    last_index: self.status.progress.get(&member.engine).copied().unwrap_or_default(),
                    health: self.server_health.judge(now, member.engine, alive, &self.status, self.store.autopilot()),
                }
            })
            .collect()
    }
}
