//! What a server does besides being an agent: it holds a replica, bootstraps a cluster or waits to be added to one, and
//! while it leads it does the leader's work.
//!
//! No socket, disk or clock: messages, membership changes and time come in, effects go out.

mod history;
mod integrity;
mod membership;
pub mod operate;
pub mod recovery;
mod sessions;
mod strangers;
pub(super) mod upgrade;

pub use history::History;

use super::claims::Claims;
use super::reconcile::Reconciler;
use super::replica::{Diverging, Peer, Replica};
use super::reports::Reports;
use super::tags::{OwnServer, ServerTags};
use super::verifier::Verifier;
use super::voters::{Electorate, Progress, keeps_quorum};
use crate::effect::{Answer, Effect, Job, Ticket};
use crate::unserved::Unserved;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::SEGMENTS_LEVEL;
use lictor_catalog::model::ServerState;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_catalog::{Autopilot, Command, Index, Outcome, Refusal, Store};
use lictor_consensus::bootstrap::{BadPromise, Bootstrap, Candidate, Message as BootstrapMessage, Output};
use lictor_consensus::lease::Lease;
use lictor_consensus::store::Recovered;
use lictor_consensus::{self as consensus, Algorithm, EngineId, Envelope, Make, Member as Voter, Members, Write};
use lictor_gossip::{Member, MemberStatus};
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// Interval between two full passes over the members; changes are handled as they arrive.
const FULL_PASS: Duration = Duration::from_secs(60);
/// Interval between passes while work is pending, such as learners or a change of the configuration.
const SHORT_PASS: Duration = Duration::from_secs(1);
/// Delay of the pass that gives a newly registered agent its `serfHealth`.
const REGISTRATION_PASS: Duration = Duration::from_millis(20);
/// Pause between two slices of one pass.
const SLICE_PAUSE: Duration = Duration::from_millis(1);
/// How often to look for candidates while there is no cluster.
const BOOTSTRAP_POLL: Duration = Duration::from_millis(200);
/// Log the reason for waiting only after it has lasted this long.
const REASON_LASTS: Duration = Duration::from_secs(1);
/// How far the time of day in the log may be off, in ms.
const CLOCK_OFF_MAX_MS: u64 = 10_000;
/// Maximum number of writes in one pass; the next pass continues.
const WRITES_A_PASS: usize = 256;
/// Batch numbers of writes that bypass the engine, whose own numbers start at 1: a cluster id, the log's integrity, a
/// recovered state and a promise.
const FOUNDED: u64 = 0;
const INTEGRITY: u64 = u64::MAX - 2;
const RECOVERED: u64 = u64::MAX - 1;
const PROMISED: u64 = u64::MAX;

/// Configuration of a server.
#[derive(Clone, Debug)]
pub struct RoleConfig {
    pub me: Uuid,
    pub datacenter: String,
    pub rpc: SocketAddr,
    /// How many servers bootstrap together; 0: this one only joins.
    pub expect: u32,
    /// What a cluster that this server bootstraps or joins must have chosen.
    pub algorithm: Algorithm,
    pub engine: Make,
    pub consensus: consensus::Config,
    pub reap_after: Duration,
    /// Autopilot settings until an operator stores others.
    pub autopilot: Autopilot,
    /// The Unix time of `Instant(0)` in ms.
    pub unix_ms_at_zero: u64,
}

impl RoleConfig {
    /// A replica with the engine that the cluster runs, started from what the log store holds.
    fn replica(
        &self,
        cluster: Uuid,
        held: &Recovered,
        store: Store,
        rng: &mut Rng,
        now: Instant,
    ) -> Result<Replica, consensus::RecoverError> {
        let running = Algorithm::of(cluster);
        if (self.algorithm, running) == (Algorithm::Paxos, Algorithm::Raft) {
            tracing::warn!(
                "this cluster runs Raft although consensus = \"paxos\": it was bootstrapped or recovered by one server alone; \
                 for Paxos, bootstrap a cluster of several servers and restore a snapshot there"
            );
        }
        let engine = (self.engine)(running, held, &self.consensus, rng.split())?;
        Ok(Replica::new(engine, Lease::new(super::replica::TICK, self.consensus.multiplier), store, rng, now))
    }
}

/// The content of the log store is not usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CannotStart {
    #[error(transparent)]
    Engine(#[from] consensus::RecoverError),
    #[error(transparent)]
    Promise(#[from] BadPromise),
    #[error(transparent)]
    Algorithm(#[from] consensus::Mismatch),
}

/// Why there is no cluster yet, since when, and whether it was logged.
struct Reason {
    reason: String,
    since: Instant,
    told: bool,
}

/// See the module documentation.
pub struct Role {
    config: RoleConfig,
    engine: EngineId,
    cluster: Option<Uuid>,
    replica: Option<Replica>,
    verifier: Verifier,
    history: History,
    bootstrap: Bootstrap,
    next_poll: Instant,
    /// Why there is no cluster yet.
    waiting: Option<Reason>,
    reconciler: Reconciler,
    reports: Reports,
    electorate: Electorate,
    /// The members of gossip, filtered by `claims`.
    members: Vec<Member>,
    /// `None` while gossip is fully trusted.
    claims: Option<Claims>,
    /// The live servers that claim to have a cluster, confirmed or not.
    established: Vec<Candidate>,
    next_pass: Instant,
    /// Index of the leader's own last write; the next pass waits until it is applied.
    under_way: Index,
    /// Index of the last command that ends a session. Until it is applied, the store still lists the same sessions as
    /// expired.
    expiring: Index,
    was_settled: bool,
    orders: Vec<operate::Order>,
    upgrade: upgrade::Upgrade,
    recovering: Option<recovery::Recovering>,
    /// When there was last a leader, since this process started.
    followed: Option<Instant>,
    /// Since when there is no leader, and whether it was logged.
    leaderless: Option<(Instant, bool)>,
    /// This server wants to leave, and waits until it is no longer a voter.
    leaving: bool,
    rng: Rng,
}

impl Role {
    /// Starts from the content of the log store and the state at its snapshot.
    ///
    /// # Errors
    /// [`CannotStart`] when what was recovered does not fit together.
    pub fn start(
        config: RoleConfig,
        found: &Recovered,
        store: Store,
        mut rng: Rng,
        now: Instant,
    ) -> Result<Self, CannotStart> {
        let engine = found.engine;
        let cluster = found.cluster;
        let me = Voter { engine, node: config.me };
        let expect = if cluster.is_some() { 0 } else { config.expect as usize };
        let mut bootstrap = Bootstrap::new(me, expect, config.algorithm, found.promise.as_deref())?;
        if let Some(cluster) = cluster {
            bootstrap.joined(cluster);
        }
        cluster.map_or(Ok(()), |cluster| config.algorithm.fits(cluster))?;
        let replica = cluster.map(|cluster| config.replica(cluster, found, store, &mut rng, now)).transpose()?;
        let electorate = Electorate::new(config.me, config.reap_after);
        Ok(Self {
            config,
            engine,
            cluster,
            replica,
            verifier: Verifier::new(engine, rng.number()),
            history: History::None,
            bootstrap,
            next_poll: now,
            waiting: None,
            reconciler: Reconciler::default(),
            reports: Reports::default(),
            electorate,
            members: Vec::new(),
            claims: None,
            established: Vec::new(),
            next_pass: now,
            under_way: Index(0),
            expiring: Index(0),
            was_settled: false,
            orders: Vec::new(),
            upgrade: upgrade::Upgrade::default(),
            recovering: None,
            followed: None,
            leaderless: None,
            leaving: false,
            rng,
        })
    }

    /// What this server announces in gossip.
    pub fn tags(&self) -> OwnServer {
        OwnServer {
            port: self.config.rpc.port(),
            engine: self.engine,
            cluster: self.cluster,
            expect: self.config.expect,
            algorithm: self.config.algorithm,
            bootstrap: self.config.expect == 1,
            leaving: self.leaving,
            log_end: self.log_end(),
        }
    }

    pub const fn cluster(&self) -> Option<Uuid> {
        self.cluster
    }

    pub const fn replica(&self) -> Option<&Replica> {
        self.replica.as_ref()
    }

    pub fn deadline(&self) -> Instant {
        match &self.replica {
            Some(replica) if replica.settled() => replica.deadline().min(self.next_pass),
            Some(replica) => replica.deadline(),
            None => self.next_poll,
        }
    }

    fn tell_replica(&mut self) {
        let datacenter = &self.config.datacenter;
        let peers = self
            .members
            .iter()
            .filter_map(|member| ServerTags::of(member).map(|tags| (member, tags)))
            .filter(|(_, tags)| tags.datacenter == *datacenter)
            .map(|(member, tags)| {
                let alive = member.status == MemberStatus::Alive;
                // A failed member keeps its tags unconfirmed, and must not receive the log.
                let engine =
                    tags.engine.filter(|_| self.claims.as_ref().is_none_or(|claims| claims.is_confirmed(member.id)));
                (member.id, Peer { name: member.name.clone(), rpc: tags.rpc, engine, alive })
            })
            .collect();
        if let Some(replica) = self.replica.as_mut().filter(|replica| !replica.knows(&peers)) {
            self.verifier.report_now();
            replica.peers(peers);
        }
    }

    fn candidate(&self, member: &Member) -> Option<Candidate> {
        let tags = ServerTags::of(member).filter(|tags| tags.datacenter == self.config.datacenter)?;
        matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect).then_some(())?;
        Some(Candidate {
            node: member.id,
            engine: tags.engine?,
            expect: tags.expect as usize,
            algorithm: tags.algorithm,
            cluster: tags.cluster,
        })
    }

    /// A message of the engine, from a peer of this cluster. Dropped while a recovery is being written, since the
    /// recovery has given up its sender.
    pub fn envelope(
        &mut self,
        from: EngineId,
        envelope: Envelope,
        state: Option<Store>,
        cluster: Option<Uuid>,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        if self.recovering.is_some() {
            return;
        }
        if self.replica.is_none()
            && let Some(cluster) = cluster
        {
            let outputs = self.bootstrap.heard(cluster);
            self.carry_out(outputs, now, effects);
            if self.replica.is_none() && !self.bootstrap.is_bound() && self.config.algorithm.fits(cluster).is_ok() {
                // The leader of this cluster has added this server as a learner.
                self.found(cluster, None, now, effects);
            }
        }
        if cluster == self.cluster {
            self.deliver(from, envelope, state, now, effects);
        }
    }

    /// A message about bootstrapping. Servers that lag are still answered after the start. Messages that arrive while
    /// the cluster id is being written are dropped; they are repeated.
    pub fn bootstrap(&mut self, message: BootstrapMessage, now: Instant, effects: &mut Vec<Effect>) {
        let is_writing = self.recovering.is_some() || (self.cluster.is_some() && !self.bootstrap.has_joined());
        if is_writing || self.bootstrap_obstacle().is_some() {
            return;
        }
        let outputs = self.bootstrap.receive(message);
        self.carry_out(outputs, now, effects);
    }

    /// Begins to take part in a cluster: as one of its first members, or, without members, as one that waits to be added.
    fn found(&mut self, cluster: Uuid, members: Option<&Members>, now: Instant, effects: &mut Vec<Effect>) {
        let snapshot = members.map(|members| Algorithm::of(cluster).bootstrap(members));
        let mut writes = vec![Write::Cluster(cluster), Write::Promise(None)];
        writes.extend(snapshot.clone().map(Write::Install));
        effects.push(Effect::Cluster(cluster));
        // Writes are stored in order: nothing of the engine's can be durable before this is.
        effects.push(Effect::Store(Job { batch: FOUNDED, writes, sync: true, state: None }));
        let held = Recovered { engine: self.engine, snapshot, ..Recovered::default() };
        match self.config.replica(cluster, &held, Store::default(), &mut self.rng, now) {
            Ok(replica) => {
                self.cluster = Some(cluster);
                self.replica = Some(replica);
                self.tell_replica();
                tracing::info!(%cluster, consensus = %Algorithm::of(cluster), "now part of the cluster");
            }
            Err(error) => tracing::error!("the consensus engine does not start: {error}"),
        }
    }

    pub fn stored(&mut self, batch: u64, now: Instant, effects: &mut Vec<Effect>) {
        match (batch, self.cluster, &mut self.replica) {
            (INTEGRITY, ..) => {}
            (RECOVERED, ..) => self.recovered(now, effects),
            (FOUNDED, Some(cluster), _) => self.bootstrap.joined(cluster),
            (PROMISED, ..) => {
                let outputs = self.bootstrap.persisted();
                self.carry_out(outputs, now, effects);
            }
            (_, _, Some(replica)) => replica.stored(batch, effects),
            (_, _, None) => {}
        }
    }

    /// Whether this server has a log, but has not known a leader since its start.
    pub(crate) const fn is_returning(&self) -> bool {
        self.cluster.is_some() && self.followed.is_none()
    }

    /// Whether this server has caught up and knows a leader.
    pub fn serves(&self) -> bool {
        self.replica.as_ref().is_some_and(Replica::serves)
    }

    /// The other living voter whose log reaches furthest, as far as the leader knows. Gossip takes seconds to notice
    /// a failure, so those that respond come first.
    fn heir(&self, now: Instant) -> Option<EngineId> {
        let replica = self.replica.as_ref()?;
        let status = replica.status();
        let others = status.members.voters.iter().filter(|voter| voter.engine != self.engine);
        let living = others.filter(|voter| alive(&self.members, voter) && !self.is_leaving(voter));
        living
            .max_by_key(|voter| (replica.hears(voter.engine, now), status.progress.get(&voter.engine)))
            .map(|voter| voter.engine)
    }

    /// Whether a voter is this server, or alive as far as gossip knows.
    fn lives(&self, voter: &Voter) -> bool {
        voter.engine == self.engine || alive(&self.members, voter)
    }

    fn is_leaving(&self, voter: &Voter) -> bool {
        let member = self.members.iter().find(|member| member.id == voter.node);
        member.and_then(ServerTags::of).is_some_and(|tags| tags.leaving)
    }

    /// Prepares to leave: the tags announce it, leadership is handed over, and the leader removes this server from the
    /// voters, so that the others keep a quorum. Returns `true` while that is worth waiting for. `offer`: offer
    /// leadership now.
    pub fn waits_to_leave(&mut self, offer: bool, now: Instant, effects: &mut Vec<Effect>) -> bool {
        self.leaving = true;
        let heir = self.heir(now);
        let Some(replica) = &mut self.replica else { return false };
        let status = replica.status();
        let needed = status.members.is_voter(self.engine) && heir.is_some();
        if let Some(heir) = heir.filter(|_| needed && offer && status.leading) {
            // Refused while a change runs; it is offered again.
            let _ = replica.transfer(heir, now, effects);
        }
        needed
    }

    pub fn with_replica(&mut self, act: impl FnOnce(&mut Replica)) {
        if let Some(replica) = &mut self.replica {
            act(replica);
        }
    }

    /// Sets the time of day.
    pub const fn dated(&mut self, unix_ms_at_zero: u64) {
        self.config.unix_ms_at_zero = unix_ms_at_zero;
        self.reconciler.has_date_jumped = true;
    }

    pub fn write(&mut self, ticket: Ticket, mut command: Command, now: Instant, effects: &mut Vec<Effect>) {
        self.resolve(&mut command);
        match &mut self.replica {
            Some(replica) if command.level() > replica.store().feature_level() => {
                let needed = command.level();
                let cluster = replica.store().feature_level();
                let refused = Outcome::Refused(Refusal::Level { needed, cluster });
                effects.push(Effect::Answer { ticket, answer: Answer::Applied(refused) });
            }
            Some(replica) => replica.write(ticket, command, now),
            None => effects.push(no_leader(ticket)),
        }
    }

    pub fn read_index(&mut self, ticket: Ticket, now: Instant, effects: &mut Vec<Effect>) {
        match &mut self.replica {
            Some(replica) => replica.read_index(ticket, now),
            None => effects.push(no_leader(ticket)),
        }
    }

    /// Ends a turn.
    ///
    /// # Errors
    /// [`Diverging`]; the server must stop.
    pub fn finish(&mut self, now: Instant, effects: &mut Vec<Effect>) -> Result<(), Diverging> {
        if let Some(claims) = &mut self.claims {
            claims.probe(now, effects);
        }
        self.run_bootstrap(now, effects);
        let Some(replica) = &mut self.replica else { return Ok(()) };
        replica.timer(now);
        replica.finish(now, effects)?;
        self.verify(now, effects)?;
        self.mind_leader(now);
        self.store_hold(effects);
        if !self.orders.is_empty() {
            self.carry_out_orders(now, effects);
            if let Some(replica) = &mut self.replica {
                replica.finish(now, effects)?;
            }
        }
        let Some(replica) = &mut self.replica else { return Ok(()) };
        let settled = replica.settled();
        if replica.nodes_changed() {
            // A client may have overwritten what gossip knows better, such as a node that has just left.
            let delay = if self.reconciler.awaits_registration { REGISTRATION_PASS } else { SHORT_PASS };
            self.next_pass = self.next_pass.min(now + delay);
        }
        if settled && !self.was_settled {
            self.next_pass = now;
            self.reconciler.restart();
            self.reports = Reports::default();
            self.electorate = Electorate::new(self.config.me, self.config.reap_after);
            self.under_way = Index(0);
            self.expiring = Index(0);
        }
        self.was_settled = settled;
        if settled && now >= self.next_pass {
            self.lead(now);
            if let Some(replica) = &mut self.replica {
                replica.finish(now, effects)?;
            }
        } else if now >= self.next_pass {
            self.next_pass = now + FULL_PASS;
        }
        if settled {
            self.report(now, effects)?;
        }
        self.expire_sessions(now, effects)
    }

    /// Tells all servers how each of them is.
    fn report(&mut self, now: Instant, effects: &mut Vec<Effect>) -> Result<(), Diverging> {
        let Some(replica) = &mut self.replica else { return Ok(()) };
        let wishes = self.reports.wish(now, replica.servers(), replica.status().last, replica.store());
        if wishes.is_empty() {
            return Ok(());
        }
        for command in wishes {
            let leads = matches!(command, Command::Server { state: ServerState::Leads, .. });
            if replica.propose(command, now).is_err() && leads {
                self.reports.lost();
            }
        }
        replica.finish(now, effects)
    }

    /// Logs when there is no leader for longer than elections take, and when there is one again.
    fn mind_leader(&mut self, now: Instant) {
        let Some(status) = self.replica.as_ref().map(Replica::status) else { return };
        if status.leader.is_some() {
            self.followed = Some(now);
            if let Some((since, true)) = self.leaderless.take() {
                tracing::info!("there is a leader again, after {:.0?}", now.since(since));
            }
            return;
        }
        let (since, told) = self.leaderless.get_or_insert((now, false));
        if *told || now.since(*since) < recovery::LEADERLESS {
            return;
        }
        *told = true;
        let voters = &status.members.voters;
        let living = voters.iter().filter(|voter| self.lives(voter)).count();
        if keeps_quorum(living, voters.len()) {
            tracing::warn!(
                "there is no leader, though {living} of {} voters are alive; their logs say why",
                voters.len()
            );
        } else {
            tracing::warn!(
                "there is no leader, and there can be none: {living} of {} voters are alive. Nothing is written until more come \
                 back; if they are lost for good, see what `lictor operator raft recover` would do",
                voters.len()
            );
        }
    }

    /// Why this server cannot take part in a cluster.
    pub(crate) fn condition(&self) -> Option<Condition> {
        if let Some(replica) = &self.replica {
            let failed = replica.disk_has_failed();
            return failed.then(|| Condition::new(ConditionKind::DiskFull, "the server cannot write its log"));
        }
        // Bootstrap knows servers by their ids, and operators by their names.
        let servers = self.members.iter().filter(|member| member.is_server());
        let reason = self.waiting.as_ref()?.reason.clone();
        let reason = servers.fold(reason, |reason, server| reason.replace(&server.id.to_string(), &server.name));
        Some(Condition::new(ConditionKind::NoCluster, reason))
    }

    /// Tries to bootstrap a cluster, and logs the reason if that has to wait.
    fn run_bootstrap(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.replica.is_some() || now < self.next_poll {
            return;
        }
        self.next_poll = now + BOOTSTRAP_POLL;
        if self.recovering.is_some() {
            return;
        }
        let confirmed = self.members.iter().filter_map(|member| self.candidate(member));
        let candidates: Vec<Candidate> = confirmed.chain(self.established.iter().copied()).collect();
        let waiting = self.bootstrap_obstacle().or_else(|| {
            let outputs = self.bootstrap.poll(now, &candidates, &mut self.rng);
            self.carry_out(outputs, now, effects);
            self.bootstrap.waiting()
        });
        match (waiting, &mut self.waiting) {
            (Some(reason), Some(told)) if reason == told.reason => {
                // Most reasons are gone with the next message: log only those that last.
                if !told.told && now.since(told.since) >= REASON_LASTS {
                    told.told = true;
                    tracing::info!("no cluster yet: {reason}");
                }
            }
            (reason, waiting) => *waiting = reason.map(|reason| Reason { reason, since: now, told: false }),
        }
    }

    fn carry_out(&mut self, outputs: Vec<Output>, now: Instant, effects: &mut Vec<Effect>) {
        for output in outputs {
            match output {
                Output::Send { to, message } => {
                    let server = self.members.iter().find(|member| member.id == to).and_then(ServerTags::of);
                    if let Some(server) = server {
                        effects.push(Effect::Bootstrap { address: server.rpc, message });
                    }
                }
                Output::Persist(promise) => {
                    let writes = vec![Write::Promise(Some(promise))];
                    effects.push(Effect::Store(Job { batch: PROMISED, writes, sync: true, state: None }));
                }
                Output::Start { .. } if self.replica.is_some() => {}
                Output::Start { cluster, members } => self.found(cluster, Some(&members), now, effects),
            }
        }
    }

    /// What the leader writes in this pass, the most urgent first.
    fn wishes(&mut self, now: Instant) -> Vec<Command> {
        let level = self.level_wish(now);
        let Some(replica) = &self.replica else { return Vec::new() };
        let store = replica.store();
        let unix_ms = now.unix_ms(self.config.unix_ms_at_zero);
        self.reconciler.unix_ms = unix_ms;
        let clock = || replica.log_time(now).and_then(|log_ms| clock_wish(store, log_ms, unix_ms));
        // Changes of status are dated by the clock, so it comes before them.
        let mut commands: Vec<Command> =
            if store.feature_level() >= 2 { clock().into_iter().collect() } else { Vec::new() };
        commands.extend(self.reconciler.wish(now, &self.members, store, self.config.me, self.config.reap_after));
        if self.reconciler.is_finished() {
            commands.extend(level.map(Command::FeatureLevel));
            commands.extend(autopilot_wish(store, &self.config.autopilot));
            if level.is_some_and(|level| level >= 2) {
                commands.extend(clock());
            }
        }
        commands
    }

    /// One pass of the leader's work.
    fn lead(&mut self, now: Instant) {
        let Some(replica) = &self.replica else { return };
        if replica.status().applied < self.under_way {
            self.next_pass = now + super::replica::TICK;
            return;
        }
        let commands = self.wishes(now);
        let finished = self.reconciler.is_finished();
        let Some(replica) = &mut self.replica else { return };
        let mut soon = commands.len() > WRITES_A_PASS;
        for command in commands.into_iter().take(WRITES_A_PASS) {
            match replica.propose(command, now) {
                Ok((index, _)) => self.under_way = index,
                Err(_) => {
                    soon = true;
                    break;
                }
            }
        }
        if soon {
            self.reconciler.look_again();
        } else if !finished {
            self.next_pass = now + SLICE_PAUSE;
            return;
        }
        let leaves = |member: &Member| {
            member.status == MemberStatus::Alive && ServerTags::of(member).is_some_and(|tags| tags.leaving)
        };
        soon |= !finished
            || replica.status().changing
            || !replica.status().members.learners.is_empty()
            || self.members.iter().any(leaves);
        if let Some(cluster) = self.cluster
            && !replica.status().changing
        {
            let status = replica.status().clone();
            let rules = replica.store().autopilot();
            let progress = Progress { committed: status.committed, matched: &status.progress, rules };
            let datacenter = &self.config.datacenter;
            let voters = status.members.voters.iter().map(|voter| voter.engine);
            // Below this level, a voter that is down holds the level back so that its release can still start.
            let holds_level = replica.store().feature_level() < SEGMENTS_LEVEL;
            self.electorate.set_exempt(voters.filter(|engine| holds_level || replica.hears(*engine, now)).collect());
            let wish = self.electorate.wish(now, &status.members, &self.members, cluster, datacenter, &progress);
            soon |= self.electorate.has_failed_voter();
            if let Some(wish) = wish {
                soon = true;
                match replica.change(&wish) {
                    Ok(()) => {
                        tracing::info!(voters = wish.voters.len(), learners = wish.learners.len(), "changes servers")
                    }
                    Err(refused) => tracing::debug!("servers are not changed now: {refused}"),
                }
            }
        }
        let next = now + if soon { SHORT_PASS } else { FULL_PASS };
        self.next_pass = self.reconciler.due().map_or(next, |due| next.min(due.max(now + SHORT_PASS)));
    }
}

/// A node that has returned with another log is not that voter any more.
fn alive(members: &[Member], voter: &Voter) -> bool {
    let has_log =
        |member| ServerTags::of(member).and_then(|tags| tags.engine).is_none_or(|engine| engine == voter.engine);
    members.iter().any(|member| member.id == voter.node && member.status == MemberStatus::Alive && has_log(member))
}

fn no_leader(ticket: Ticket) -> Effect {
    Effect::Answer { ticket, answer: Answer::Unserved(Unserved::NoLeader) }
}

/// The configured autopilot settings, unless some are stored already. Defaults need no entry.
fn autopilot_wish(store: &Store, configured: &Autopilot) -> Option<Command> {
    let unset = store.autopilot().create_index == Index(0);
    let command = || Command::Autopilot { settings: Box::new(configured.clone()), cas: Some(Index(0)) };
    (unset && *configured != Autopilot::default()).then(command)
}

/// The time of day, if what the log says of it is far off: log time stands still between leaders.
fn clock_wish(store: &Store, log_ms: u64, unix_ms: u64) -> Option<Command> {
    let zero_ms = unix_ms.saturating_sub(log_ms);
    (store.clock().abs_diff(zero_ms) > CLOCK_OFF_MAX_MS).then_some(Command::Clock(zero_ms))
}
