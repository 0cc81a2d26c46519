//! Turns the reports of callers into votes, and decides for how long these remove an instance.

use super::poll::{Choice, majority, vote_ttl};
use super::tally::VERDICTS_MAX;
use lictor_api::acl::Permissions;
use lictor_api::http::reports::{CallerReport, InstanceResults};
use lictor_api::http::traffic::PROGRAM_UNREACHABLE;
use lictor_api::http::wire::votes::{WireMonitoredCheck, WireVote};
use lictor_base::time::Instant;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::health::{Decision, Target, Test, Verdict};
use lictor_catalog::mesh::or;
use lictor_catalog::{Authorizer as _, Check, Service, Status, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const VOTERS_MIN: usize = 2;
const FIRST_REMOVAL: Duration = Duration::from_secs(30);
const LONGEST_REMOVAL: Duration = Duration::from_secs(300);
/// A caller counts as served if at most one in this many of its requests fails.
const REQUESTS_PER_FAILURE: u64 = 20;
const VOTES_MAX: usize = 100_000;
/// Maximum length of the failure reason in a vote, in bytes.
const REASON_MAX: usize = 200;

/// The sender of a report.
pub(crate) struct Reporter<'a> {
    /// The lowercase name of the reporter's node.
    pub(crate) node: Arc<str>,
    pub(crate) token: Option<Uuid>,
    pub(crate) permissions: &'a Permissions,
}

#[derive(Debug, thiserror::Error)]
#[error("the leader has no room for more reports, and this token has the most: report later")]
pub(crate) struct TooManyVotes;

#[derive(Debug, Default)]
pub(crate) struct Callers {
    /// The instances with reports, by the ID of their target.
    instances: BTreeMap<u64, ReportedInstance>,
    /// The number of votes of each token.
    charges: BTreeMap<Option<Uuid>, usize>,
    /// When this leader began to count votes. `searched` is when it last looked for existing verdicts in the catalog.
    started: Option<Instant>,
    searched: Option<Instant>,
    /// The ID of the catalog's last restore. Another restore resets this state.
    restore: Option<u64>,
}

#[derive(Debug)]
struct ReportedInstance {
    target: Target,
    /// The votes, by the lowercase name of the caller's node.
    votes: BTreeMap<Arc<str>, CallerVote>,
    /// The address and the port that the votes are about.
    endpoint: (String, u16),
    /// The end and the duration of the instance's last removal.
    removal: Option<(Instant, Duration)>,
    is_removed: bool,
    /// Why the instance is not removed despite its failures; empty if there is no such reason.
    obstacle: &'static str,
    /// When this leader got the first of the reports that have suspected the instance ever since.
    suspected_since: Option<Instant>,
}

/// How well the other instances in a caller's report serve that caller, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Comparison {
    /// The report has no other instance.
    Missing,
    Failing,
    /// Only instances on the caller's own node serve it.
    Local,
    Served,
}

impl Comparison {
    /// Why callers' failures do not count against an instance, if this is the best comparison that any of them reports.
    const fn obstacle(self) -> Option<&'static str> {
        match self {
            Self::Missing => Some(
                "no other instance of the same subset or tag has had enough recent calls from these callers to compare it with",
            ),
            Self::Failing => Some("these callers report no other instances at which 95 % of their requests succeed"),
            Self::Local => Some("these callers report success only at instances on their own nodes"),
            Self::Served => None,
        }
    }
}

/// Where the reports place the fault of an instance that fails for its callers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Suspect {
    /// Other instances serve the same callers.
    Instance,
    /// The proxy cannot reach the program.
    Program,
    Unknown,
}

/// An instance that fails for a caller.
pub(crate) struct Failure<'a> {
    pub(crate) target: &'a Target,
    pub(crate) description: String,
    pub(crate) suspect: Suspect,
    pub(crate) since: Option<Instant>,
}

/// What the callers on one node have reported of an instance.
#[derive(Debug)]
struct CallerVote {
    has_failed: bool,
    text: String,
    /// Whether the service lists the caller among its reporters.
    is_listed: bool,
    others: Comparison,
    /// The accessor of the token that the vote is charged to.
    token: Option<Uuid>,
    received: Instant,
}

impl CallerVote {
    fn choice(&self, now: Instant) -> Choice {
        if now.since(self.received) > vote_ttl(&Test::Reports) {
            Choice::Pending
        } else if !self.is_listed {
            Choice::Unlisted
        } else if !self.has_failed {
            Choice::Status(Status::Passing)
        } else if self.others == Comparison::Served {
            Choice::Status(Status::Critical)
        } else {
            Choice::Ignored
        }
    }
}

fn summary(results: &InstanceResults) -> String {
    let reason = results.reason[..results.reason.floor_char_boundary(REASON_MAX)].replace(char::is_control, " ");
    let count = format!("{} of {} requests failed", results.failures, results.requests());
    if results.failures == 0 || reason.is_empty() { count } else { format!("{reason} ({count})") }
}

/// Whether the caller's own network and requests work. The better half of the instances that do not fail decides: the
/// best alone may have been lucky, and the worst may be beginning to fail too.
fn is_served<'a>(results: impl Iterator<Item = &'a InstanceResults>) -> bool {
    let mut others = Vec::from_iter(results.filter(|results| !results.has_failed()));
    others.sort_by_key(|results| u64::from(results.failures) * 1000 / results.requests());
    others.truncate(others.len().div_ceil(2));
    let failures: u64 = others.iter().map(|results| u64::from(results.failures)).sum();
    !others.is_empty() && failures * REQUESTS_PER_FAILURE <= others.iter().map(|results| results.requests()).sum()
}

impl Callers {
    pub(crate) fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    /// Records a caller's report as votes. Results for an address that no instance has are ignored.
    pub(crate) fn receive(
        &mut self,
        store: &Store,
        reporter: &Reporter<'_>,
        report: &CallerReport,
        now: Instant,
    ) -> Result<(), TooManyVotes> {
        let by_address: BTreeMap<_, _> = report
            .instances
            .iter()
            .filter(|results| results.requests() > 0)
            .map(|results| ((results.address.trim_matches(['[', ']']), results.port), results))
            .collect();

        let results_of = |instance: &Service| {
            let host = or(&instance.address, &store.node(&instance.node)?.address).trim_matches(['[', ']']);
            let ports = instance.extension.ports.iter().map(|port| port.port);
            [instance.port].into_iter().chain(ports).find_map(|port| by_address.get(&(host, port)).copied())
        };
        let endpoints = store.endpoints_of(&report.service);
        let reported = Vec::from_iter(endpoints.filter_map(|instance| Some((instance, results_of(instance)?))));

        let is_local = |instance: &Service| instance.node.folded() == reporter.node;
        // An instance on the caller's own node does not show that its network works.
        let is_served_remotely =
            is_served(reported.iter().filter(|(instance, _)| !is_local(instance)).map(|(_, results)| *results));
        let is_served_anywhere = is_served(reported.iter().map(|(_, results)| *results));
        let remote_comparison = if is_served_remotely {
            Comparison::Served
        } else if is_served_anywhere {
            Comparison::Local
        } else if reported.len() > 1 {
            Comparison::Failing
        } else {
            Comparison::Missing
        };

        let has_spare_room = self.make_room(reporter.token)? < VOTES_MAX / 2;
        for (instance, results) in reported {
            let Some(target) = store.caller_target(instance) else { continue };
            // A passing vote matters only once another is critical.
            let matters = results.has_failed()
                || has_spare_room
                || self.instances.get(&target.id()).is_some_and(ReportedInstance::is_suspected);
            if !matters {
                continue;
            }

            let is_listed = store
                .reporters_of(instance)
                .any(|name| reporter.permissions.allows(Access::Write, Resource::Service, name));
            let vote = CallerVote {
                has_failed: results.has_failed(),
                text: summary(results),
                is_listed,
                others: if is_local(instance) && is_served_anywhere { Comparison::Served } else { remote_comparison },
                token: reporter.token,
                received: now,
            };
            if self.instance(target, instance).cast(&reporter.node, vote) {
                *self.charges.entry(reporter.token).or_default() += 1;
            }
        }
        Ok(())
    }

    fn instance(&mut self, target: Target, instance: &Service) -> &mut ReportedInstance {
        self.instances.entry(target.id()).or_insert_with(|| ReportedInstance {
            target,
            votes: BTreeMap::new(),
            endpoint: (instance.address.clone(), instance.port),
            removal: None,
            is_removed: false,
            obstacle: "",
            suspected_since: None,
        })
    }

    /// Enforces `VOTES_MAX` by dropping the votes of the token with the most. Fails if that is `token` itself. Returns
    /// the number of votes before the eviction.
    fn make_room(&mut self, token: Option<Uuid>) -> Result<usize, TooManyVotes> {
        let total: usize = self.charges.values().sum();
        if total < VOTES_MAX {
            return Ok(total);
        }

        let Some((&largest, _)) = self.charges.iter().max_by_key(|(_, count)| **count) else { return Ok(total) };
        if largest == token {
            return Err(TooManyVotes);
        }
        self.charges.remove(&largest);
        for instance in self.instances.values_mut() {
            instance.votes.retain(|_, vote| vote.token != largest);
        }
        Ok(total)
    }

    /// Drops what has expired, and returns the next verdicts: at most one for each service, since they affect each other.
    pub(crate) fn decide(&mut self, store: &Store, now: Instant) -> Vec<Verdict> {
        let (interval, _) = Test::Reports.timing();
        if self.restore != store.last_restore() {
            *self = Self { restore: store.last_restore(), ..Self::default() };
        }

        // An earlier leader or a restore may have left verdicts.
        if self.searched.is_none_or(|searched| now.since(searched) >= interval) {
            self.searched = Some(now);
            for instance in store.removed_by_callers() {
                let Some(target) = store.caller_target(instance) else { continue };
                let reported = self.instance(target.clone(), instance);
                reported.target = target;
            }
        }

        self.instances.retain(|_, instance| instance.refresh(store, now));
        self.charges.clear();
        for vote in self.instances.values().flat_map(|instance| instance.votes.values()) {
            *self.charges.entry(vote.token).or_default() += 1;
        }

        // Wait for one interval: the first reports that reach a new leader may come from a minority.
        let is_ready = now.since(*self.started.get_or_insert(now)) >= interval;
        let mut removals_left = BTreeMap::new();
        let mut decided = BTreeSet::new();
        let mut verdicts = Vec::new();
        for reported in self.instances.values_mut().filter(|instance| instance.is_suspected()) {
            let check = reported.target.check();
            let Some(instance) = store.service(&check.node, &check.service_id) else { continue };
            let left = || *removals_left.entry(instance.name.folded()).or_insert_with(|| store.removals_left(instance));
            let Some(decision) = reported.decide(store, instance, left, now) else { continue };
            let is_due = is_ready || decision == Decision::Unknown;

            if is_due && decided.insert(instance.name.folded()) {
                let check = format!("{}/{}", reported.target.check().node, reported.target.check().id);
                match &decision {
                    Decision::Status(_, output) => {
                        tracing::warn!(?check, ?output, "removing an instance for its callers")
                    }
                    _ => {
                        tracing::info!(?check, "ending the removal of an instance for its callers")
                    }
                }
                verdicts.push(reported.target.verdict(decision));
            }
        }
        verdicts.truncate(VERDICTS_MAX);
        verdicts
    }

    /// The selected instances with a failure or a verdict, and why each is not removed.
    pub(super) fn list(
        &self,
        is_selected: impl Fn(&Check) -> bool,
        zone: impl Fn(&str) -> String,
        now: Instant,
    ) -> Vec<WireMonitoredCheck> {
        let shown = |(node, vote): (&Arc<str>, &CallerVote)| WireVote {
            monitor: node.to_string(),
            zone: zone(node),
            status: vote.choice(now).as_str(),
            output: vote.text.clone(),
        };
        let listed =
            self.instances.values().filter(|instance| instance.is_suspected() && is_selected(instance.target.check()));
        listed
            .map(|instance| {
                WireMonitoredCheck::new(&instance.target, instance.obstacle, instance.votes.iter().map(shown).collect())
            })
            .collect()
    }

    /// The selected instances that fail for a caller. If callers fail at all instances of a
    /// service, only one of those is returned.
    pub(crate) fn failures(
        &self,
        is_selected: impl Fn(&Target) -> bool,
        now: Instant,
    ) -> impl Iterator<Item = Failure<'_>> {
        let mut services = BTreeSet::new();
        let listed = self.instances.values().filter(move |instance| {
            let target = &instance.target;
            instance.is_suspected()
                && is_selected(target)
                && (instance.is_removed
                    || instance.fails_a_served_caller()
                    || services.insert(target.check().service_name.folded()))
        });
        listed.map(move |instance| {
            let votes = instance.votes.values();
            let failures = || describe(votes.clone().filter(|vote| vote.has_failed), votes.clone().count());
            let description = match instance.removal {
                Some((end, _)) if instance.is_removed => {
                    format!("has failed its callers, and is removed for another {} s", end.since(now).as_secs())
                }
                _ if instance.obstacle.is_empty() => failures(),
                _ => format!("{}; it stays, as {}", failures(), instance.obstacle),
            };
            Failure {
                target: &instance.target,
                description,
                suspect: instance.suspect(),
                since: instance.suspected_since,
            }
        })
    }
}

fn describe<'a>(failures: impl Iterator<Item = &'a CallerVote> + Clone, voters: usize) -> String {
    let example = failures.clone().max_by_key(|vote| vote.is_listed).map_or("", |vote| &vote.text);
    format!("fails for {} of {voters} reporting nodes: {example}", failures.count())
}

impl ReportedInstance {
    /// Records a node's vote, and returns whether it is its first. An unlisted reporter cannot replace a listed one's.
    fn cast(&mut self, node: &Arc<str>, vote: CallerVote) -> bool {
        if !vote.is_listed && self.votes.get(node).is_some_and(|earlier| earlier.is_listed) {
            return false;
        }
        if vote.has_failed && !self.is_suspected() {
            self.suspected_since = Some(vote.received);
        }
        self.votes.insert(Arc::clone(node), vote).is_none()
    }

    fn is_suspected(&self) -> bool {
        self.is_removed || self.target.status().is_some() || self.votes.values().any(|vote| vote.has_failed)
    }

    fn fails_a_served_caller(&self) -> bool {
        self.comparison() == Comparison::Served
    }

    /// The best `Comparison` among the callers for which this instance fails.
    fn comparison(&self) -> Comparison {
        let failures = self.votes.values().filter(|vote| vote.has_failed);
        failures.map(|vote| vote.others).max().unwrap_or(Comparison::Missing)
    }

    fn suspect(&self) -> Suspect {
        if self.votes.values().any(|vote| vote.has_failed && vote.text.starts_with(PROGRAM_UNREACHABLE)) {
            Suspect::Program
        } else if self.is_removed || self.fails_a_served_caller() {
            Suspect::Instance
        } else {
            Suspect::Unknown
        }
    }

    /// Updates this entry from the catalog, and drops expired votes. Returns whether the entry is still needed.
    fn refresh(&mut self, store: &Store, now: Instant) -> bool {
        if self.is_suspected() {
            let check = self.target.check();
            let Some(instance) = store.service(&check.node, &check.service_id) else { return false };
            let target = store.caller_target(instance).filter(|target| target.id() == self.target.id());
            let Some(target) = target else { return false };
            // The votes say nothing about an instance that has restarted or moved since.
            let has_moved = self.endpoint.0 != instance.address || self.endpoint.1 != instance.port;
            if has_moved || (target.status().is_none() && store.is_critical(instance)) {
                self.votes.clear();
            }
            if has_moved {
                self.endpoint = (instance.address.clone(), instance.port);
                self.removal = None;
            }
            self.target = target;
        }

        let recent = self.removal.filter(|(end, _)| now.since(*end) < LONGEST_REMOVAL);
        let is_removed = self.target.status().is_some();
        match (self.is_removed, is_removed) {
            (false, true) => {
                let length = recent.map_or(FIRST_REMOVAL, |(_, length)| (length * 2).min(LONGEST_REMOVAL));
                self.removal = Some((now + length, length));
            }
            // Another removal needs new evidence.
            (true, false) => self.votes.clear(),
            (true, true) | (false, false) => {}
        }

        self.is_removed = is_removed;
        self.votes.retain(|_, vote| vote.choice(now) != Choice::Pending);
        is_removed || recent.is_some() || !self.votes.is_empty()
    }

    fn decide(
        &mut self,
        store: &Store,
        instance: &Service,
        removals_left: impl FnOnce() -> isize,
        now: Instant,
    ) -> Option<Decision> {
        self.obstacle = "";
        if self.is_removed {
            let is_over = self.removal.is_none_or(|(end, _)| now >= end) || removals_left() < 0;
            return is_over.then_some(Decision::Unknown);
        }

        let counted = self.votes.values().filter(|vote| matches!(vote.choice(now), Choice::Status(_)));
        let voters = counted.clone().count();
        let choice = majority(counted.clone().map(|vote| vote.choice(now)));
        let obstacle = if let Some(obstacle) = self.comparison().obstacle() {
            obstacle
        } else if store.reporters_of(instance).next().is_none() {
            "the service has no lictor-reporters"
        } else if !self.votes.values().any(|vote| vote.is_listed) {
            "no token of these callers may write a service in lictor-reporters"
        } else if voters < VOTERS_MIN || choice != Some(Choice::Status(Status::Critical)) {
            "too few votes count; `lictor check votes` shows them"
        } else if removals_left() <= 0 {
            "the service would lose more than a third, or fall below its minimum"
        } else {
            let failures = describe(counted.filter(|vote| vote.has_failed), voters);
            return Some(Decision::Status(Status::Critical, format!("It {failures}")));
        };
        self.obstacle = obstacle;
        None
    }
}
