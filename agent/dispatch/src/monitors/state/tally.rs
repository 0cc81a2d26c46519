//! The leader's list of monitors and targets. It assigns each target by rendezvous hashing, and collects the votes.
//! Those of callers need no assignment. A poll is reviewed only when it has changed, or one of its timers has ended.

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
use lictor_catalog::{Index, SplitMix64, Status, Store};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const MONITORS_PER_TARGET: usize = 3;
/// How long after the first report nothing is assigned, so that the first monitor does not get all targets.
const ASSIGNMENT_DELAY: Duration = Duration::from_millis(1500);
pub(super) const VERDICTS_MAX: usize = 256;
/// Size in bytes from which no further assignment is added to a response.
const ASSIGNMENTS_SIZE: usize = 256 << 10;

#[derive(Debug, Default)]
struct Monitor {
    zone: String,
    permissions: Permissions,
    first_heard: Instant,
    last_heard: Instant,
    /// Whether the monitor knew of other monitors when it first reported to this leader.
    had_peers: bool,
    is_assigned: bool,
    is_server: bool,
    targets: BTreeSet<u64>,
}

impl Monitor {
    /// Whether this monitor may vote on the target. Servers store the shared node's checks, so need no token for them.
    fn may_vote_on(&self, target: &Target) -> bool {
        (self.is_server && is_shared_node(&target.check().node)) || target.permits(&self.permissions)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    epoch: u64,
    /// The monitors, by lowercase node name.
    monitors: BTreeMap<Arc<str>, Monitor>,
    polls: BTreeMap<u64, Poll>,
    by_group: BTreeMap<TargetGroup, Vec<u64>>,
    /// The IDs of the polls that test an instance's address, by the lowercase name of its service.
    by_service: BTreeMap<Arc<str>, BTreeSet<u64>>,
    /// The polls to review at the next opportunity.
    changed: BTreeSet<u64>,
    /// The scheduled reviews of polls: when each is due, and the poll's ID.
    reviews: BTreeSet<(Instant, u64)>,
    /// The IDs of the polls with a problem: at index 1 those that all monitors refuse, at index 0 the others.
    problems: [BTreeSet<u64>; 2],
    /// The inputs whose change makes all polls due: whether monitors are awaited, and the index of the config entries.
    basis: (bool, Index),
    /// `Decision::Unknown` verdicts, which clear earlier verdicts on addresses that monitors no longer test.
    withdrawals: BTreeMap<TargetGroup, Vec<Verdict>>,
    /// The version of the catalog from which the targets were read.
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

    /// Drops all targets and their polls. Called in a cluster without monitors.
    pub(crate) fn forget_targets(&mut self) {
        self.polls.clear();
        self.by_group.clear();
        self.by_service.clear();
        self.changed.clear();
        self.reviews.clear();
        self.problems = Default::default();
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
                self.changed.insert(target);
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
            is_denied: monitor.targets.is_empty()
                && !self.polls.is_empty()
                && !self.polls.values().any(|poll| monitor.may_vote_on(&poll.target)),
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
            self.changed.extend(self.polls.keys());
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
                if poll.is_reachability() {
                    self.by_service.entry(poll.service()).or_default().insert(id);
                }
                self.polls.insert(id, poll);
                self.changed.insert(id);
                self.by_group.entry(group.clone()).or_default().push(id);
            }
            old.into_iter().for_each(|(id, poll)| self.forget(id, &poll));
        }
        self.source = Some(store.target_version());
    }

    /// Removes what refers to a poll that has ended.
    fn forget(&mut self, id: u64, poll: &Poll) {
        let targets = self.monitors.values_mut().map(|monitor| &mut monitor.targets);
        for ids in targets.chain(&mut self.problems).chain([&mut self.changed]) {
            ids.remove(&id);
        }
        if let Some(due) = poll.due {
            self.reviews.remove(&(due, id));
        }

        if let Entry::Occupied(mut others) = self.by_service.entry(poll.service())
            && others.get_mut().remove(&id)
        {
            // Review the service's other polls: this poll's votes may have been the evidence that theirs count.
            match others.get().first() {
                Some(other) => drop(self.changed.insert(*other)),
                None => drop(others.remove()),
            }
        }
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

        let awaits_monitors = self.awaits_monitors(now);
        let basis = (awaits_monitors, store.config_entries().index());
        let has_new_monitor = self.monitors.values().any(|monitor| !monitor.is_assigned);
        self.monitors.values_mut().for_each(|monitor| monitor.is_assigned = true);
        if std::mem::replace(&mut self.basis, basis) != basis || has_new_monitor {
            self.changed.extend(self.polls.keys());
        }
        self.changed.extend(self.reviews.iter().take_while(|(due, _)| *due <= now).map(|(_, id)| id));

        let mut services = BTreeSet::new();
        for id in &self.changed {
            let Some(poll) = self.polls.get_mut(id) else { continue };
            if has_new_monitor || poll.needs_monitors {
                assign(poll, &mut self.monitors);
            }
            services.extend(poll.is_reachability().then(|| poll.service()));
        }
        services.iter().for_each(|service| self.compare_instances(service, now));

        let mut verdicts = Vec::new();
        while verdicts.len() < VERDICTS_MAX
            && let Some(id) = self.changed.pop_first()
        {
            verdicts.extend(self.review(id, store, awaits_monitors, now));
        }
        verdicts.into_iter().chain(self.withdrawals.values().flatten().cloned()).take(VERDICTS_MAX).collect()
    }

    /// The verdict of one poll, if the catalog lacks it. Schedules the next review.
    fn review(&mut self, id: u64, store: &Store, awaits_monitors: bool, now: Instant) -> Option<Verdict> {
        let poll = self.polls.get_mut(&id)?;
        let decision = if poll.target.takes_verdicts() { poll.decide(store, awaits_monitors, now) } else { None };
        if decision == Some(Decision::Deregister) {
            tracing::info!(check = ?poll.name(), "deregistering the subject of a check that was critical for too long");
        }

        // Review again at once after a verdict, since its write may be lost.
        let due = if decision.is_some() { Some(now) } else { poll.next_review(now) };
        if let Some(old) = std::mem::replace(&mut poll.due, due) {
            self.reviews.remove(&(old, id));
        }
        self.reviews.extend(due.map(|due| (due, id)));

        for problems in &mut self.problems {
            problems.remove(&id);
        }
        if let Some((_, is_refused)) = poll.problem(now) {
            self.problems[usize::from(is_refused)].insert(id);
        }
        Some(poll.target.verdict(decision?))
    }

    /// Updates [`Ballot::reached`] in the polls on the addresses of a service.
    fn compare_instances(&mut self, service: &str, now: Instant) {
        let Some(ids) = self.by_service.get(service) else { return };
        let mut reached = BTreeMap::new();
        for poll in ids.iter().filter_map(|id| self.polls.get(id)) {
            for ballot in
                poll.ballots.iter().filter(|ballot| poll.choice(ballot, now) == Choice::Status(Status::Passing))
            {
                // A monitor does not test the instances on its own node, but its network works if others reach them.
                for node in [Arc::clone(&ballot.monitor), poll.target.check().node.folded()] {
                    let latest = reached.entry(node).or_default();
                    *latest = ballot.vote.as_ref().map(|vote| vote.ended).max(*latest);
                }
            }
        }

        for id in ids {
            for ballot in self.polls.get_mut(id).into_iter().flat_map(|poll| &mut poll.ballots) {
                let latest = reached.get(&ballot.monitor).copied().flatten();
                if std::mem::replace(&mut ballot.reached, latest) != latest && ballot.has_failed() {
                    self.changed.insert(*id);
                }
            }
        }
    }

    pub(crate) fn conditions(&self, now: Instant) -> Vec<Condition> {
        let condition = |(kind, ids): (ConditionKind, &BTreeSet<u64>)| {
            let mut polls = ids.iter().filter_map(|id| self.polls.get(id));
            let (poll, (text, _)) = polls.find_map(|poll| Some((poll, poll.problem(now)?)))?;
            let others = if ids.len() > 1 { format!(" (and {} more)", ids.len() - 1) } else { String::new() };
            Some(Condition::new(kind, format!("check {:?}: {text}{others}", poll.name())))
        };
        let kinds = [ConditionKind::MonitorVotes, ConditionKind::MonitorRefused];
        kinds.into_iter().zip(&self.problems).filter_map(condition).collect()
    }

    /// How many polls the next call of [`Self::decide`] would review.
    #[cfg(test)]
    pub(super) fn due_count(&self, now: Instant) -> usize {
        self.changed.len() + self.reviews.iter().filter(|(due, _)| *due <= now).count()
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
            let votes = poll.ballots.iter().map(|ballot| WireVote {
                monitor: ballot.monitor.to_string(),
                zone: zone(&ballot.monitor),
                status: poll.choice(ballot, now).as_str(),
                output: ballot.vote.as_ref().map(|vote| vote.finding.text.clone()).unwrap_or_default(),
            });
            let problem = poll.problem(now).map_or("", |(text, _)| text);
            WireMonitoredCheck::new(&poll.target, problem, votes.collect())
        };
        let monitored = polls.filter(|poll| is_selected(poll.target.check())).map(shown);
        monitored.chain(self.callers.list(&is_selected, zone, now)).collect()
    }
}

/// Assigns a target to its three highest-ranked monitors, from different zones if possible. A monitor that refuses the
/// target stays assigned, but does not count towards the three.
fn assign(poll: &mut Poll, monitors: &mut BTreeMap<Arc<str>, Monitor>) {
    let id = poll.target.id();
    let check = poll.target.check();
    // The instances of a service have the same monitors, which can then compare them.
    let seed = if poll.is_reachability() { hash(0, &poll.service()) } else { id };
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
