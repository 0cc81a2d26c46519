//! The leader's list of monitors and targets. It assigns each target by rendezvous hashing, and collects the votes.
//! Those of callers need no assignment.

use super::callers::Callers;
use super::poll::{ABSENCE_MAX, Ballot, Choice, Poll, ReceivedVote};
use lictor_api::acl::Permissions;
use lictor_api::http::wire::votes::{WireMonitoredCheck, WireVote};
use lictor_api::rpc::monitor::{Acceptance, Assignment, BATCH_MAX, Report, Response, TEXT_MAX, Vote, digest};
use lictor_base::time::Instant;
use lictor_catalog::health::{Decision, Target, TargetGroup, TargetVersion, Verdict};
use lictor_catalog::mesh::or;
use lictor_catalog::model::{Check, Condition, ConditionKind, folded};
use lictor_catalog::shared_node::is_shared_node;
use lictor_catalog::{SplitMix64, Status, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const MONITORS_PER_TARGET: usize = 3;
/// How long after the first report nothing is assigned, so that the first monitor does not get all targets.
const ASSIGNMENT_DELAY: Duration = Duration::from_millis(1500);
pub(super) const VERDICTS_MAX: usize = 256;
/// A response takes no further assignment above this size, in bytes.
const ASSIGNMENTS_SIZE: usize = 256 << 10;

#[derive(Debug, Default)]
struct Monitor {
    zone: String,
    permissions: Permissions,
    first_heard: Instant,
    last_heard: Instant,
    /// Whether it knew of others when it was first heard.
    had_peers: bool,
    is_assigned: bool,
    is_server: bool,
    targets: BTreeSet<u64>,
}

impl Monitor {
    /// Servers have the definitions of the shared node anyway, so they need no token for it.
    fn may_vote_on(&self, target: &Target) -> bool {
        (self.is_server && is_shared_node(&target.check().node)) || target.permits(&self.permissions)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    epoch: u64,
    /// By folded node name.
    monitors: BTreeMap<Arc<str>, Monitor>,
    polls: BTreeMap<u64, Poll>,
    by_group: BTreeMap<TargetGroup, Vec<u64>>,
    /// The verdicts of `Decision::Unknown` that end earlier ones on addresses that monitors no longer test.
    withdrawals: BTreeMap<TargetGroup, Vec<Verdict>>,
    /// The state that the targets are from.
    source: Option<TargetVersion>,
    pub(crate) callers: Callers,
    /// Notified when a monitor appears, or the first caller reports.
    pub(crate) work: Arc<Notify>,
}

fn hash(seed: u64, name: &str) -> u64 {
    SplitMix64::new(seed ^ u64::from(crc32c::crc32c(name.as_bytes()))).below(u64::MAX)
}

impl Tally {
    /// Forgets everything from another leadership term.
    pub(crate) fn set_epoch(&mut self, epoch: u64) {
        if self.epoch != epoch {
            *self = Self { epoch, work: Arc::clone(&self.work), ..Self::default() };
        }
    }

    /// For a cluster without monitors.
    pub(crate) fn forget_targets(&mut self) {
        self.polls.clear();
        self.by_group.clear();
        self.withdrawals.clear();
        self.source = None;
    }

    pub(crate) fn has_monitors(&self) -> bool {
        !self.monitors.is_empty()
    }

    /// Whether a monitor has a target, and so the permission to vote.
    pub(crate) fn has_assignments(&self) -> bool {
        self.monitors.values().any(|monitor| !monitor.targets.is_empty())
    }

    pub(crate) fn receive(
        &mut self,
        node: &Arc<str>,
        is_server: bool,
        permissions: &Permissions,
        report: Report,
        now: Instant,
    ) -> Response {
        let has_peers = self.monitors.len() > 1 || self.awaits_monitors(now);
        let monitor = self.monitors.entry(Arc::clone(node)).or_insert_with(|| {
            self.work.notify_waiters();
            Monitor { first_heard: now, had_peers: report.has_peers, ..Monitor::default() }
        });
        let zone = &report.zone[..report.zone.floor_char_boundary(TEXT_MAX)];
        monitor.is_assigned &=
            monitor.zone == zone && monitor.is_server == is_server && monitor.permissions == *permissions;
        monitor.zone = zone.to_owned();
        monitor.permissions = permissions.clone();
        monitor.is_server = is_server;
        monitor.last_heard = now;
        if !monitor.is_assigned {
            return Response::NotReady;
        }
        for Vote { target, finding, is_allowed, age, duration, contact } in
            report.votes.into_iter().filter(|vote| vote.finding.text.len() <= TEXT_MAX)
        {
            let Some(poll) = self.polls.get_mut(&target) else { continue };
            if let Some(ballot) = poll.ballots.iter_mut().find(|ballot| ballot.monitor == *node) {
                poll.needs_monitors |= ballot.refusal().is_some() != finding.status.is_none();
                ballot.vote = Some(ReceivedVote { finding, is_allowed, ended: now - age, duration, contact });
            }
        }
        let mut size = 0;
        let requested = report.requested.iter().take(BATCH_MAX).filter(|target| monitor.targets.contains(target));
        let assignments = requested.filter_map(|id| self.polls.get(id)).map_while(|poll @ Poll { target, .. }| {
            // As at an agent, a check's first success counts without a threshold.
            let is_new = is_shared_node(&target.check().node) && target.check().output.is_empty();
            let assignment = (size < ASSIGNMENTS_SIZE).then(|| Assignment {
                target: target.id(),
                name: poll.name(),
                test: target.test().clone(),
                status: if is_new { None } else { target.status() },
                service: folded(or(&target.check().service_name, &target.check().node)).into(),
            })?;
            size += lictor_api::rpc::encode(&assignment).len();
            Some(assignment)
        });
        Response::Accepted(Acceptance {
            session: monitor.first_heard.0 ^ self.epoch,
            has_peers,
            is_denied: !self.polls.is_empty() && !self.polls.values().any(|poll| monitor.may_vote_on(&poll.target)),
            targets: (digest(&monitor.targets) != report.digest).then(|| monitor.targets.iter().copied().collect()),
            assignments: assignments.collect(),
        })
    }

    /// Removes the monitors that are silent, or that `is_live` rejects, with their votes.
    pub(crate) fn retain_monitors(&mut self, is_live: impl Fn(&str) -> bool, now: Instant) {
        let is_gone =
            |node: &Arc<str>, monitor: &mut Monitor| !is_live(node) || now.since(monitor.last_heard) > ABSENCE_MAX;
        for (node, _) in self.monitors.extract_if(.., is_gone) {
            for poll in self.polls.values_mut() {
                poll.ballots.retain(|ballot| ballot.monitor != node);
                poll.needs_monitors = true;
            }
        }
    }

    /// Reads the targets that may have changed.
    pub(crate) fn update_targets(&mut self, store: &Store, now: Instant) {
        let changed = self.source.take().and_then(|old| store.changed_target_groups(&old));
        let all = || {
            let known = self.by_group.keys().chain(self.withdrawals.keys()).cloned();
            Vec::from_iter(BTreeSet::from_iter(known.chain(store.target_groups())))
        };
        for group in changed.unwrap_or_else(all) {
            let ids = self.by_group.remove(&group).into_iter().flatten();
            let mut old: BTreeMap<_, _> = ids.filter_map(|id| self.polls.remove_entry(&id)).collect();
            self.withdrawals.remove(&group);
            for target in store.targets_in(&group) {
                if store.is_mysql_address(&target) {
                    if target.status().is_some() && target.takes_verdicts() {
                        self.withdrawals.entry(group.clone()).or_default().push(target.verdict(Decision::Unknown));
                    }
                    continue;
                }
                let id = target.id();
                let mut poll = old.remove(&id).unwrap_or_else(|| Poll::new(target.clone(), store, now));
                poll.target = target;
                self.polls.insert(id, poll);
                self.by_group.entry(group.clone()).or_default().push(id);
            }
            for id in old.keys() {
                for monitor in self.monitors.values_mut() {
                    monitor.targets.remove(id);
                }
            }
        }
        self.source = Some(store.target_version());
    }

    fn awaits_monitors(&self, now: Instant) -> bool {
        self.monitors.values().any(|monitor| monitor.had_peers && now.since(monitor.first_heard) < ABSENCE_MAX)
    }

    /// Assigns the targets, and returns the next verdicts that the catalog lacks.
    pub(crate) fn decide(&mut self, store: &Store, now: Instant) -> Vec<Verdict> {
        if self.has_monitors()
            && self.monitors.values().all(|monitor| now.since(monitor.first_heard) < ASSIGNMENT_DELAY)
        {
            return Vec::new();
        }
        let has_changed = self.monitors.values().any(|monitor| !monitor.is_assigned);
        self.monitors.values_mut().for_each(|monitor| monitor.is_assigned = true);
        for poll in self.polls.values_mut().filter(|poll| has_changed || poll.needs_monitors) {
            assign(poll, &mut self.monitors);
        }
        self.compare_instances(now);
        let awaits_monitors = self.awaits_monitors(now);
        let polls = self.polls.values_mut().filter(|poll| poll.target.takes_verdicts());
        let verdicts = polls.filter_map(|poll| {
            let decision = poll.decide(store, awaits_monitors, now)?;
            if decision == Decision::Deregister {
                tracing::info!(target: super::LOG, check = ?poll.name(), "deregistering the subject of a check that was critical for too long");
            }
            Some(poll.target.verdict(decision))
        });
        verdicts.chain(self.withdrawals.values().flatten().cloned()).take(VERDICTS_MAX).collect()
    }

    /// Updates [`Ballot::reached`].
    fn compare_instances(&mut self, now: Instant) {
        let mut reached = BTreeMap::new();
        let key = |check: &Check, ballot: &Ballot| (check.service_name.folded(), Arc::clone(&ballot.monitor));
        for poll in self.polls.values().filter(|poll| poll.is_reachability()) {
            for ballot in
                poll.ballots.iter().filter(|ballot| poll.choice(ballot, now) == Choice::Status(Status::Passing))
            {
                let check = poll.target.check();
                // A monitor does not test the instances on its own node, but its network works if others reach them.
                for key in [key(check, ballot), (check.service_name.folded(), check.node.folded())] {
                    let latest = reached.entry(key).or_default();
                    *latest = ballot.vote.as_ref().map(|vote| vote.ended).max(*latest);
                }
            }
        }
        for poll in self.polls.values_mut().filter(|poll| poll.is_reachability()) {
            for ballot in &mut poll.ballots {
                ballot.reached = reached.get(&key(poll.target.check(), ballot)).copied().flatten();
            }
        }
    }

    pub(crate) fn conditions(&self, now: Instant) -> Vec<Condition> {
        let condition = |kind, is_refused| {
            let problems = self.polls.values().filter_map(|poll| Some((poll, poll.problem(now)?)));
            let mut problems = problems.filter(|(_, problem)| problem.1 == is_refused);
            let (poll, (text, _)) = problems.next()?;
            let others = Some(problems.count()).filter(|count| *count > 0).map(|count| format!(" (and {count} more)"));
            Some(Condition::new(kind, format!("check {:?}: {text}{}", poll.name(), others.unwrap_or_default())))
        };
        let undecided = condition(ConditionKind::MonitorVotes, false);
        let refused = condition(ConditionKind::MonitorRefused, true);
        undecided.into_iter().chain(refused).collect()
    }

    pub(super) fn vote_counts(&self, now: Instant) -> BTreeMap<(Arc<str>, &'static str), usize> {
        let mut counts = BTreeMap::new();
        for poll in self.polls.values() {
            for ballot in &poll.ballots {
                *counts.entry((Arc::clone(&ballot.monitor), poll.choice(ballot, now).as_str())).or_default() += 1;
            }
        }
        counts
    }

    /// The selected targets, by node.
    pub(crate) fn list(&self, is_selected: impl Fn(&Check) -> bool, now: Instant) -> Vec<WireMonitoredCheck> {
        let polls = self.by_group.values().flatten().filter_map(|id| self.polls.get(id));
        let zone = |node: &str| self.monitors.get(node).map(|monitor| monitor.zone.clone()).unwrap_or_default();
        let shown = |poll: &Poll| {
            let ballot = |ballot: &Ballot| WireVote {
                monitor: ballot.monitor.to_string(),
                zone: zone(&ballot.monitor),
                status: poll.choice(ballot, now).as_str(),
                output: ballot.vote.as_ref().map(|vote| vote.finding.text.clone()).unwrap_or_default(),
            };
            let problem = poll.problem(now).map_or("", |(text, _)| text);
            WireMonitoredCheck::new(&poll.target, problem, poll.ballots.iter().map(ballot).collect())
        };
        let monitored = polls.filter(|poll| is_selected(poll.target.check())).map(shown);
        monitored.chain(self.callers.list(&is_selected, zone, now)).collect()
    }
}

/// Gives a target its first three monitors, from different zones if possible. One that refuses it keeps it, but does
/// not count.
fn assign(poll: &mut Poll, monitors: &mut BTreeMap<Arc<str>, Monitor>) {
    let id = poll.target.id();
    let check = poll.target.check();
    // The instances of a service have the same monitors, which can then compare them.
    let seed = if poll.is_reachability() { hash(0, &check.service_name.folded()) } else { id };
    let own_node = check.node.folded();
    let mut ranked: Vec<_> = monitors.iter_mut().collect();
    ranked.retain_mut(|(node, monitor)| {
        monitor.targets.remove(&id);
        **node != own_node && monitor.may_vote_on(&poll.target)
    });
    ranked.sort_by_cached_key(|(node, _)| hash(seed, node));
    let mut old = std::mem::take(&mut poll.ballots);
    let mut zones = Vec::new();
    while zones.len() < MONITORS_PER_TARGET && !ranked.is_empty() {
        let (node, monitor) =
            ranked.remove(ranked.iter().position(|(_, monitor)| !zones.contains(&&monitor.zone)).unwrap_or(0));
        let vote = old.iter_mut().find(|ballot| ballot.monitor == *node).and_then(|ballot| ballot.vote.take());
        let ballot = Ballot { monitor: Arc::clone(node), vote, reached: None };
        monitor.targets.insert(id);
        zones.extend(ballot.refusal().is_none().then_some(&monitor.zone));
        poll.ballots.push(ballot);
    }
    poll.needs_monitors = false;
}
