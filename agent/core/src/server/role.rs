//! What a server does besides being an agent: it holds a replica, bootstraps a cluster or waits to be added to one, and
//! while it leads it does the leader's work.
//!
//! A `Role` never uses a socket, a disk or a clock: messages, membership changes and time come in, and effects go out.
//! `Role::finish` ends each turn, and shows the order of the work.
//!
//! - Before there is a replica, `bootstrap` forms a cluster or waits for a leader, and `history` prevents a second one.
//! - At every server, `membership` tracks the members of gossip, and `integrity` connects the verifier of the log.
//!   `foreign` and `conditions` report problems with other servers.
//! - At the leader, `leader` makes the catalog match gossip and the voters match the live servers, and `sessions`
//!   expires sessions. `upgrade` decides when the feature level rises.
//! - On an operator's request, `operate` transfers leadership or removes a server, `leave` takes this server out, and
//!   `recovery` makes it the only voter after the loss of a quorum.

mod bootstrap;
mod conditions;
mod foreign;
mod history;
mod integrity;
mod leader;
mod leave;
mod membership;
pub mod operate;
pub mod recovery;
mod sessions;
mod upgrade;

pub use history::History;

use super::claims::Claims;
use super::reconcile::Reconciler;
use super::replica::{DivergenceError, Replica};
use super::standing::Standing;
use super::tags::OwnServer;
use super::verifier::Verifier;
use crate::effect::{Answer, Effect, Job, Ticket};
use crate::unserved::Unserved;
use crate::upgrade::LEVEL_MIN;
use leader::Leadership;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind, NodeName};
use lictor_catalog::{Autopilot, Command, Outcome, Refusal, Store};
use lictor_consensus::bootstrap::{Bootstrap, Candidate, PromiseDecodeError};
use lictor_consensus::lease::Lease;
use lictor_consensus::store::Recovered;
use lictor_consensus::{self as consensus, Algorithm, EngineId, Envelope, Make, Member as Voter, Write};
use lictor_gossip::Member;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// Interval between two sweeps over all members; changes are handled as they arrive.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between passes while work is pending, such as learners or a change of the configuration.
const SHORT_PASS_INTERVAL: Duration = Duration::from_secs(1);
/// Delay of the pass that gives a newly registered agent its `serfHealth`.
const REGISTRATION_DELAY: Duration = Duration::from_millis(20);

/// The kinds of writes that bypass the engine. A [`Job`] is identified only by a batch number, so each kind
/// has one that the engine, which counts from 1, never uses.
#[derive(Clone, Copy)]
#[repr(u64)]
enum WriteKind {
    Cluster = 0,
    Integrity = u64::MAX - 2,
    Recovery,
    Promise,
}

impl WriteKind {
    /// `None` for a batch of the engine.
    fn of(batch: u64) -> Option<Self> {
        [Self::Cluster, Self::Integrity, Self::Recovery, Self::Promise].into_iter().find(|kind| *kind as u64 == batch)
    }

    const fn persist(self, writes: Vec<Write>, state: Option<Store>) -> Effect {
        Effect::Store(Job { batch: self as u64, writes, sync: true, state })
    }
}

/// Configuration of a server.
#[derive(Clone, Debug)]
pub struct RoleConfig {
    pub me: Uuid,
    pub datacenter: String,
    pub rpc: SocketAddr,
    /// How many servers bootstrap together; 0: this one only joins.
    pub expect: u32,
    /// The consensus algorithm that a cluster must have chosen for this server to bootstrap or join it.
    pub algorithm: Algorithm,
    pub engine: Make,
    /// The highest feature level that this server supports. The simulator lowers it to imitate an earlier release.
    pub level: u32,
    pub consensus: consensus::Config,
    pub reap_after: Duration,
    /// Autopilot settings until an operator stores others.
    pub autopilot: Autopilot,
    /// The Unix time of `Instant(0)` in ms.
    pub unix_ms_at_zero: u64,
}

impl RoleConfig {
    fn level_min(&self) -> u32 {
        self.level.min(LEVEL_MIN)
    }

    /// A replica with the engine that the cluster runs, started from what the log store holds.
    fn replica(
        &self,
        cluster: Uuid,
        recovered_log: &Recovered,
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
        let engine = (self.engine)(running, recovered_log, &self.consensus, rng.split())?;
        let lease = Lease::new(super::replica::TICK, self.consensus.multiplier);
        Ok(Replica::new(engine, lease, store, self.level_min(), rng, now))
    }
}

/// The content of the log store is not usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoleStartError {
    #[error(transparent)]
    Engine(#[from] consensus::RecoverError),
    #[error(transparent)]
    Promise(#[from] PromiseDecodeError),
    #[error(transparent)]
    Algorithm(#[from] consensus::Mismatch),
}

/// Why this server has no cluster yet.
struct BootstrapWait {
    reason: String,
    since: Instant,
    is_logged: bool,
}

/// The state that only a server has: its replica, its way into a cluster, and its work as the leader.
pub struct Role {
    config: RoleConfig,
    engine: EngineId,
    cluster: Option<Uuid>,
    replica: Option<Replica>,
    verifier: Verifier,
    /// Whether the log's integrity must still be stored, because the log store was read-only at the start.
    is_integrity_unsaved: bool,
    history: History,
    bootstrap: Bootstrap,
    next_poll: Instant,
    bootstrap_wait: Option<BootstrapWait>,
    /// Makes the catalog match gossip. It is not part of `leadership`, because followers track the members too.
    reconciler: Reconciler,
    /// The state of a leader; present if this server led and could write in the last turn.
    leadership: Option<Leadership>,
    /// The failed servers that this leader has replaced as voters in this turn.
    replaced_servers: Vec<NodeName>,
    /// The members whose gossip tags claim that they are servers, and those that `claims` still lists as servers.
    claimants: BTreeMap<Uuid, Member>,
    /// The `claimants` as far as `claims` has confirmed them, and the other members that are voters or learners.
    servers: Vec<Member>,
    /// The log stores of the servers that do not support the required feature level.
    outdated: Vec<EngineId>,
    /// The voters and learners that have left, and that gossip no longer lists.
    pruned_peers: BTreeMap<Uuid, Member>,
    /// Confirms the servers' tags over the server port; `None` while gossip is fully trusted.
    claims: Option<Claims>,
    /// Whether a new server must show a credential to the leader.
    needs_admission: bool,
    /// The live servers that claim to have a cluster, confirmed or not.
    established: Vec<Candidate>,
    /// When a leader does the reconciler's work, or a follower discards it.
    next_pass: Instant,
    operations: Vec<operate::Operation>,
    upgrade: upgrade::Upgrade,
    recovering: Option<recovery::PendingRecovery>,
    /// When this process last knew a leader.
    last_led_at: Option<Instant>,
    /// Present while there is no leader.
    leaderless: Option<recovery::LeaderlessPeriod>,
    /// This server wants to leave, and waits until it is no longer a voter.
    leaving: bool,
    rng: Rng,
}

impl Role {
    /// Starts from the content of the log store and the state at its snapshot.
    ///
    /// # Errors
    /// [`RoleStartError`] when what was recovered does not fit together.
    pub fn start(
        config: RoleConfig,
        found: &Recovered,
        store: Store,
        mut rng: Rng,
        now: Instant,
    ) -> Result<Self, RoleStartError> {
        let engine = found.engine;
        let cluster = found.cluster;
        let me = Voter { engine, node: config.me };
        let expect = if cluster.is_some() { 0 } else { config.expect as usize };
        let mut bootstrap = Bootstrap::new(me, expect, config.algorithm, found.promise.as_deref())?;
        if let Some(cluster) = cluster {
            bootstrap.joined(cluster);
        }

        let replica = match cluster {
            Some(cluster) => {
                config.algorithm.fits(cluster)?;
                Some(config.replica(cluster, found, store, &mut rng, now)?)
            }
            None => None,
        };

        Ok(Self {
            config,
            engine,
            cluster,
            replica,
            verifier: Verifier::new(engine, rng.number()),
            is_integrity_unsaved: false,
            history: History::None,
            bootstrap,
            next_poll: now,
            bootstrap_wait: None,
            reconciler: Reconciler::default(),
            leadership: None,
            replaced_servers: Vec::new(),
            claimants: BTreeMap::new(),
            servers: Vec::new(),
            outdated: Vec::new(),
            pruned_peers: BTreeMap::new(),
            claims: None,
            needs_admission: false,
            established: Vec::new(),
            next_pass: now,
            operations: Vec::new(),
            upgrade: upgrade::Upgrade::default(),
            recovering: None,
            last_led_at: None,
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
            level: self.config.level,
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

    /// Handles a consensus message from a peer. It is dropped if the peer is outdated, or while a recovery, which has
    /// removed all peers, is being written.
    pub(crate) fn envelope(
        &mut self,
        from: EngineId,
        envelope: Envelope,
        state: Option<Store>,
        cluster: Option<Uuid>,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        if self.recovering.is_some() || self.outdated.contains(&from) {
            return;
        }
        if self.replica.is_none()
            && let Some(cluster) = cluster
        {
            let outputs = self.bootstrap.heard(cluster);
            self.handle_bootstrap_outputs(outputs, now, effects);
            if self.replica.is_none() && !self.bootstrap.is_bound() && self.config.algorithm.fits(cluster).is_ok() {
                // The leader of this cluster has added this server as a learner.
                self.enter_cluster(cluster, None, now, effects);
            }
        }
        if cluster == self.cluster {
            self.deliver(from, envelope, state, now, effects);
        }
    }

    pub(crate) fn stored(&mut self, batch: u64, now: Instant, effects: &mut Vec<Effect>) {
        match WriteKind::of(batch) {
            Some(WriteKind::Cluster) => {
                if let Some(cluster) = self.cluster {
                    self.bootstrap.joined(cluster);
                }
            }
            Some(WriteKind::Integrity) => self.with_replica(Replica::unmute),
            Some(WriteKind::Recovery) => self.recovered(now, effects),
            Some(WriteKind::Promise) => {
                let outputs = self.bootstrap.persisted();
                self.handle_bootstrap_outputs(outputs, now, effects);
            }
            None => self.with_replica(|replica| replica.stored(batch, effects)),
        }
    }

    /// Whether this server has a log, but has not known a leader since its start.
    pub(crate) const fn is_returning(&self) -> bool {
        self.cluster.is_some() && self.last_led_at.is_none()
    }

    /// Whether this server has caught up and knows a leader.
    pub(crate) fn serves(&self) -> bool {
        self.replica.as_ref().is_some_and(Replica::serves)
    }

    fn standing(&self, server: &Voter) -> Standing {
        Standing::of(server, &self.servers)
    }

    pub(crate) fn with_replica(&mut self, act: impl FnOnce(&mut Replica)) {
        if let Some(replica) = &mut self.replica {
            act(replica);
        }
    }

    /// Takes the settings of a reload.
    pub(crate) fn configure(&mut self, expect: u32, autopilot: Autopilot, now: Instant) {
        self.config.expect = expect;
        self.config.autopilot = autopilot;
        self.next_pass = now;
        if self.cluster.is_none() {
            self.bootstrap.set_expect(expect as usize);
        }
    }

    /// Sets the wall clock.
    pub(crate) const fn dated(&mut self, unix_ms_at_zero: u64) {
        self.config.unix_ms_at_zero = unix_ms_at_zero;
        if let Some(leadership) = &mut self.leadership {
            leadership.has_date_jumped = true;
        }
    }

    pub(crate) fn write(&mut self, ticket: Ticket, mut command: Command, now: Instant, effects: &mut Vec<Effect>) {
        self.generate_ids(&mut command);
        match &mut self.replica {
            Some(replica) if replica.settled() && command.level() > replica.store().feature_level() => {
                let needed = command.level();
                let cluster = replica.store().feature_level();
                let refused = Outcome::Refused(Refusal::Level { needed, cluster });
                effects.push(Effect::Answer { ticket, answer: Answer::Applied(refused) });
            }
            Some(replica) => replica.write(ticket, command, now),
            None => effects.push(no_leader(ticket)),
        }
    }

    pub(crate) fn read_index(&mut self, ticket: Ticket, now: Instant, effects: &mut Vec<Effect>) {
        match &mut self.replica {
            Some(replica) => replica.read_index(ticket, now),
            None => effects.push(no_leader(ticket)),
        }
    }

    /// Ends a turn.
    ///
    /// # Errors
    /// [`DivergenceError`]; the server must stop.
    pub(crate) fn finish(&mut self, now: Instant, effects: &mut Vec<Effect>) -> Result<(), DivergenceError> {
        if let Some(claims) = &mut self.claims {
            claims.probe(now, effects);
        }
        self.run_bootstrap(now, effects);
        self.save_initial_integrity(effects);

        let Some(replica) = &mut self.replica else { return Ok(()) };
        replica.timer(now);
        replica.finish(now, effects)?;

        self.add_missing_peers(now);
        self.verify(now, effects)?;
        self.watch_leader(now);
        self.store_hold(effects);

        let has_operations = !self.operations.is_empty();
        self.advance_operations(now, effects);
        if (self.raise_to_minimum(now) || has_operations)
            && let Some(replica) = &mut self.replica
        {
            replica.finish(now, effects)?;
        }

        let Some(replica) = &mut self.replica else { return Ok(()) };
        let settled = replica.settled();
        if replica.nodes_changed() {
            if let Some(names) = replica.take_changed_nodes() {
                self.reconciler.note_nodes(names);
            } else if let Some(leadership) = &mut self.leadership {
                leadership.next_sweep = now;
            }
            // Reconcile soon: a client may have overwritten what gossip knows better, such as a node that has left.
            let delay = if self.reconciler.awaits_registration() { REGISTRATION_DELAY } else { SHORT_PASS_INTERVAL };
            self.next_pass = self.next_pass.min(now + delay);
        }

        if std::mem::take(&mut replica.has_clock_resumed) {
            self.next_pass = now;
        }

        if !settled {
            self.leadership = None;
        } else if self.leadership.is_none() {
            self.leadership = Some(Leadership::new(self.config.me, self.needs_admission, now));
            self.next_pass = now;
            self.reconciler.restart(&self.servers, replica.store());
            self.update_brake(now);
        }

        if settled && now >= self.next_pass {
            self.run_leader_pass(now);
            if let Some(replica) = &mut self.replica {
                replica.finish(now, effects)?;
            }
        } else if now >= self.next_pass {
            self.reconciler.discard_work();
            self.next_pass = now + SWEEP_INTERVAL;
        }

        self.report_server_states(now, effects)?;
        self.expire_sessions(now, effects)
    }

    pub(crate) fn add_work(&mut self, work: Duration) {
        self.with_replica(|replica| replica.lateness.add_work(work));
    }

    /// Whether this server could take over from a leader that lacks CPU time.
    pub(crate) fn is_prompt(&self) -> bool {
        let is_fit = |replica: &Replica| replica.serves() && replica.lateness.is_prompt() && !replica.disk_has_failed();
        !self.leaving && self.replica.as_ref().is_some_and(is_fit)
    }

    pub(crate) fn starvation_condition(&self) -> Option<Condition> {
        let is_starved = self.replica.as_ref()?.lateness.is_starved();
        let detail = "the server waits for the CPU for a third of the time or more";
        is_starved.then(|| Condition::new(ConditionKind::CpuStarved, detail))
    }

    /// Why this server cannot take part in a cluster.
    pub(crate) fn condition(&self) -> Option<Condition> {
        if let Some(replica) = &self.replica {
            let failed = replica.disk_has_failed();
            return failed.then(|| Condition::new(ConditionKind::DiskFull, "the server cannot write its log"));
        }
        // The reason names servers by their IDs; replace those with names for the operator.
        let servers = self.servers.iter().filter(|member| member.is_server());
        let reason = self.bootstrap_wait.as_ref()?.reason.clone();
        let reason = servers.fold(reason, |reason, server| reason.replace(&server.id.to_string(), &server.name));
        Some(Condition::new(ConditionKind::NoCluster, reason))
    }
}

fn no_leader(ticket: Ticket) -> Effect {
    Effect::Answer { ticket, answer: Answer::Unserved(Unserved::NoLeader) }
}
