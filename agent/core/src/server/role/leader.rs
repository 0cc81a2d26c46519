//! The leader's periodic work: it makes the catalog match gossip, and the voters match the live servers.

use super::{Role, SHORT_PASS_INTERVAL, SWEEP_INTERVAL};
use crate::effect::Effect;
use crate::server::replica::reconfiguration::ReconfigurationError;
use crate::server::replica::{DivergenceError, TICK};
use crate::server::reports::Reports;
use crate::server::standing::Standing;
use crate::server::voters::{Progress, VoterPlanner};
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, ServerState};
use lictor_catalog::{Autopilot, Command, Index, Store};
use lictor_consensus::{Member as Voter, Members};
use lictor_gossip::{Member, MemberStatus};
use std::time::Duration;
use uuid::Uuid;

/// Pause between two slices of one pass.
const SLICE_DELAY: Duration = Duration::from_millis(1);
/// Maximum difference in ms between the log's time of day and the leader's clock, before it is corrected.
const CLOCK_SKEW_MAX_MS: u64 = 1_000;

/// The state that ends when this server loses the lead.
pub(super) struct Leadership {
    reports: Reports,
    electorate: VoterPlanner,
    /// Index of the leader's own last write; the next pass waits until it is applied.
    last_proposed: Index,
    /// Index of the last command that ends a session. Until it is applied, the store still lists the same sessions as
    /// expired.
    pub(super) last_expiry: Index,
    pub(super) next_sweep: Instant,
    /// The wall clock was set since the last pass.
    pub(super) has_date_jumped: bool,
}

impl Leadership {
    pub(super) fn new(me: Uuid, needs_admission: bool, now: Instant) -> Self {
        Self {
            reports: Reports::default(),
            electorate: VoterPlanner::for_leader(me).with_admission(needs_admission),
            last_proposed: Index(0),
            last_expiry: Index(0),
            next_sweep: now + SWEEP_INTERVAL,
            has_date_jumped: false,
        }
    }
}

impl Role {
    /// One pass of the leader's work.
    pub(super) fn run_leader_pass(&mut self, now: Instant) {
        let (Some(replica), Some(leadership)) = (&self.replica, &mut self.leadership) else { return };
        // The store does not show the last pass yet, so the same commands would be proposed again.
        if replica.status().applied < leadership.last_proposed {
            self.next_pass = now + TICK;
            return;
        }

        if now >= leadership.next_sweep {
            leadership.next_sweep = now + SWEEP_INTERVAL;
            self.reconciler.start_sweep(replica.store());
        }
        if std::mem::take(&mut leadership.has_date_jumped) {
            self.reconciler.restart_grace_periods();
        }

        let commands = self.pass_commands(now);
        let (Some(replica), Some(leadership)) = (&mut self.replica, &mut self.leadership) else { return };
        for command in commands {
            let Ok((index, _)) = replica.propose(command, now) else {
                leadership.next_sweep = now + SHORT_PASS_INTERVAL;
                self.reconciler.discard_work();
                break;
            };
            leadership.last_proposed = index;
        }

        let next_sweep = leadership.next_sweep;
        let has_more_work = self.reconciler.has_written()
            || replica.status().changing
            || !replica.status().members.learners.is_empty()
            || self.has_peer(Standing::Leaving);

        let configuration_delay = self.update_configuration(now);
        let soon = now + SHORT_PASS_INTERVAL;
        let deadlines = [
            (!self.reconciler.is_finished()).then(|| now + SLICE_DELAY),
            has_more_work.then_some(soon),
            configuration_delay.map(|delay| now + delay),
            self.reconciler.due().map(|due| due.max(soon)),
        ];
        self.next_pass = deadlines.into_iter().flatten().fold(next_sweep, Instant::min);
    }

    /// Proposes the next change of voters and learners, if one is due. Returns when to look again.
    fn update_configuration(&mut self, now: Instant) -> Option<Duration> {
        let cluster = self.cluster?;
        let electorate = &mut self.leadership.as_mut()?.electorate;
        let replica = self.replica.as_mut().filter(|replica| !replica.status().changing)?;
        let status = replica.status().clone();
        let rules = replica.store().autopilot();

        let progress = Progress { committed: status.committed, matched: &status.progress, rules };
        let datacenter = &self.config.datacenter;
        let voters = status.members.voters.iter().map(|voter| voter.engine);

        electorate.set_level(replica.store().feature_level());
        electorate.set_exempt(voters.filter(|engine| replica.is_responsive(*engine, now)).collect());
        let Some(target) = electorate.plan(now, &status.members, &self.servers, cluster, datacenter, &progress) else {
            return electorate.has_failed_voter().then_some(SHORT_PASS_INTERVAL);
        };

        match replica.reconfigure(&target, now) {
            Ok(()) => {
                tracing::info!(voters = target.voters.len(), learners = target.learners.len(), "changes servers");
                self.replaced_servers.extend(replaced_server(&status.members, &target, &self.servers));
            }
            Err(ReconfigurationError::NoQuorum { .. }) => return Some(TICK),
            Err(refused) => tracing::debug!("servers are not changed now: {refused}"),
        }
        Some(SHORT_PASS_INTERVAL)
    }

    /// Sets whether new servers need [`Self::admit_server`] before they are added.
    pub(crate) const fn set_admission(&mut self, is_needed: bool) {
        self.needs_admission = is_needed;
    }

    /// Allows a server that has presented a credential to be added. Returns `false` unless this server leads.
    pub(crate) fn admit_server(&mut self, server: Voter, now: Instant) -> bool {
        let Some(leadership) = &mut self.leadership else { return false };
        leadership.electorate.admit(server);
        self.next_pass = now;
        true
    }

    /// The names of the servers that this leader would add if they had a credential.
    pub(super) fn unadmitted_servers(&self) -> Vec<String> {
        let (Some(replica), Some(leadership), Some(cluster)) = (&self.replica, &self.leadership, self.cluster) else {
            return Vec::new();
        };
        let electorate = &leadership.electorate;
        let mut waiting = electorate.eligible_servers(&self.servers, cluster, &self.config.datacenter);
        waiting.retain(|server| electorate.awaits_admission(server, &replica.status().members));

        let members = self.servers.iter().filter(|member| waiting.iter().any(|server| server.node == member.id));
        members.map(|member| format!("{} at {}", member.name, member.address.ip())).collect()
    }

    /// Takes the failed servers that were replaced as voters. They are to be marked as left, so no failure is reported.
    pub(crate) fn take_replaced_servers(&mut self) -> Vec<NodeName> {
        std::mem::take(&mut self.replaced_servers)
    }

    /// What the leader writes in this pass, the most urgent first.
    fn pass_commands(&mut self, now: Instant) -> Vec<Command> {
        let level = self.due_level(now);
        let Some(replica) = &self.replica else { return Vec::new() };
        let store = replica.store();
        let unix_ms = now.unix_ms(self.config.unix_ms_at_zero);
        self.reconciler.unix_ms = unix_ms;
        // Changes of status get their timestamps from this clock, so it is set first.
        let mut commands =
            Vec::from_iter(replica.log_time(now).and_then(|log_ms| clock_command(store, log_ms, unix_ms)));
        commands.extend(self.reconciler.next_writes(now, store, self.config.me, self.config.reap_after));
        if self.reconciler.is_finished() {
            commands.extend(level.map(Command::FeatureLevel));
            commands.extend(autopilot_command(store, &self.config.autopilot));
        }
        commands
    }

    /// Writes the state of each server to the log, so that any server can report it without a leader.
    pub(super) fn report_server_states(
        &mut self,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) -> Result<(), DivergenceError> {
        let (Some(replica), Some(leadership)) = (&mut self.replica, &mut self.leadership) else { return Ok(()) };
        let commands = leadership.reports.plan(now, replica.servers(), replica.status().last, replica.store());
        if commands.is_empty() {
            return Ok(());
        }
        for command in commands {
            let leads = matches!(command, Command::Server { state: ServerState::Leads, .. });
            if replica.propose(command, now).is_err() && leads {
                leadership.reports.lost();
            }
        }
        replica.finish(now, effects)
    }
}

/// The failed member whose vote another server takes over in `target`. `None` if a voter is merely removed.
fn replaced_server(current: &Members, target: &Members, gossip: &[Member]) -> Option<NodeName> {
    let former = current.voters.iter().find(|voter| !target.is_voter(voter.engine))?;
    let member = gossip.iter().find(|member| member.id == former.node && member.status == MemberStatus::Dead)?;
    (target.voters.len() == current.voters.len()).then(|| member.name.clone())
}

/// The configured autopilot settings, unless some are stored already. Defaults need no entry.
fn autopilot_command(store: &Store, configured: &Autopilot) -> Option<Command> {
    let unset = store.autopilot().create_index == Index(0);
    let command = || Command::Autopilot { settings: Box::new(configured.clone()), cas: Some(Index(0)) };
    (unset && *configured != Autopilot::default()).then(command)
}

/// Corrects the log's wall clock if it is off, as happens because log time stops while no leader can write.
fn clock_command(store: &Store, log_ms: u64, unix_ms: u64) -> Option<Command> {
    let zero_ms = unix_ms.saturating_sub(log_ms);
    (store.clock().abs_diff(zero_ms) > CLOCK_SKEW_MAX_MS).then_some(Command::Clock(zero_ms))
}
