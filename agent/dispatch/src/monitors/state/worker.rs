//! A monitor's targets (the checks and addresses that it probes), their schedule, and the results it has yet to send.

use lictor_api::rpc::monitor::{Acceptance, Assignment, BATCH_MAX, Finding, Report, TEXT_MAX, Vote, digest};
use lictor_base::time::Instant;
use lictor_catalog::Status;
use lictor_catalog::health::{Contact, Test};
use lictor_config::MonitorConfig;
use lictor_local::checks::{Checks, Outcome, Run, monitored};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug)]
struct LastRun {
    finding: Finding,
    ended: Instant,
    /// Since when the runs have had the status of `finding`.
    since: Instant,
    is_allowed: bool,
    contact: Contact,
}

#[derive(Debug, Default)]
pub(crate) struct Worker {
    /// The schedule of the targets' checks, whose keys are the IDs of the targets.
    pub(crate) checks: Checks,
    targets: BTreeMap<u64, Option<LastRun>>,
    /// Targets whose assignment has not arrived.
    requested: BTreeSet<u64>,
    /// The targets with an unsent vote, ordered by the end of their last run, so that none is starved.
    unsent: BTreeSet<(Instant, u64)>,
    /// The running checks of removed targets, which must be aborted to free their slots.
    pub(crate) cancelled: Vec<Run>,
    has_changes: bool,
    session: u64,
    has_peers: bool,
}

impl Worker {
    /// Whether the next report should not wait.
    pub(crate) fn is_urgent(&self) -> bool {
        self.has_changes || !self.requested.is_empty() || self.unsent.len() >= BATCH_MAX
    }

    pub(crate) fn report(&mut self, now: Instant) -> Report {
        let unsent = std::iter::from_fn(|| self.unsent.pop_first());
        let votes = unsent.filter_map(|(_, target)| {
            let LastRun { finding, ended, since, is_allowed, contact } = self.targets.get(&target)?.as_ref()?;
            Some(Vote {
                target,
                finding: finding.clone(),
                is_allowed: *is_allowed,
                contact: *contact,
                age: now.since(*ended),
                duration: ended.since(*since),
            })
        });
        let votes = votes.take(BATCH_MAX).collect();
        self.has_changes &= !self.unsent.is_empty();
        let requested = self.requested.iter().take(BATCH_MAX).copied().collect();
        Report { has_peers: self.has_peers, digest: digest(self.targets.keys()), requested, votes, ..Report::default() }
    }

    /// Queues all votes to be sent again, since the leader may lack any of them.
    pub(crate) fn resend(&mut self) {
        self.unsent = self.targets.iter().filter_map(|(target, run)| Some((run.as_ref()?.ended, *target))).collect();
        self.has_changes = true;
    }

    pub(crate) fn accept(&mut self, response: Acceptance, config: &MonitorConfig, now: Instant) {
        self.has_peers = response.has_peers;
        if let Some(targets) = response.targets {
            self.set_targets(&targets.into_iter().collect());
        }
        if std::mem::replace(&mut self.session, response.session) != response.session {
            self.resend();
        }
        for Assignment { target, name, test, status, service } in response.assignments {
            self.requested.remove(&target);
            match monitored::spec(&name, &test) {
                Ok(mut spec) => {
                    let (passing, critical) = config.thresholds();
                    let configured = [passing + 1, critical + 1, critical + 1];
                    [spec.success_before_passing, spec.failures_before_warning, spec.failures_before_critical] =
                        match &test {
                            Test::Connect(..) => [1; 3],
                            Test::Check(definition) => monitored::thresholds(definition).unwrap_or(configured),
                            Test::Ping(_) | Test::Reports => configured,
                        };
                    self.checks.begin(service, now, &target.to_string().into(), Arc::new(spec), None);
                    self.checks.continue_from(&target.to_string(), status.unwrap_or(Status::Passing));
                }
                Err(reason) => {
                    self.vote(target, Some(Finding { status: None, text: reason.to_string() }), Contact::Unknown, now)
                }
            }
        }
    }

    pub(crate) fn set_targets(&mut self, targets: &BTreeSet<u64>) {
        for (target, _) in self.targets.extract_if(.., |target, _| !targets.contains(target)) {
            self.cancelled.extend(self.checks.end(&target.to_string()));
            self.requested.remove(&target);
        }
        for target in targets {
            self.targets.entry(*target).or_insert_with(|| {
                self.requested.insert(*target);
                None
            });
        }
    }

    pub(crate) fn finish(&mut self, run: Run, outcome: Outcome, now: Instant) {
        let Some(target) = self.checks.key_of(run).and_then(|key| key.parse().ok()) else { return };
        let judged = self.checks.outcome(now, run, &outcome);
        let contact = outcome.contact().unwrap_or_default();
        match outcome {
            Outcome::Forbidden(text) => self.vote(target, Some(Finding { status: None, text }), contact, now),
            // This outcome says nothing about the target, so cast no vote and let the last one expire.
            Outcome::Lacking(_) | Outcome::Stopped => {}
            _ => self.vote(
                target,
                judged.map(|judged| Finding { status: judged.status, text: judged.output }),
                contact,
                now,
            ),
        }
    }

    /// Records a vote for the next report. Without a `finding`, as below a check's threshold, repeats the last one.
    fn vote(&mut self, target: u64, finding: Option<Finding>, contact: Contact, now: Instant) {
        let Some(last) = self.targets.get_mut(&target) else { return };
        let Some(mut finding) = finding.or_else(|| Some(last.as_ref()?.finding.clone())) else { return };
        finding.text.truncate(finding.text.floor_char_boundary(TEXT_MAX));
        let since = last.as_ref().filter(|last| last.finding.status == finding.status).map(|last| last.since);
        let was_allowed = last.as_ref().is_some_and(|last| last.is_allowed);
        let is_allowed = finding.status.is_some() && (was_allowed || contact != Contact::Unknown);
        self.has_changes |= since.is_none();
        let run = LastRun { finding, ended: now, since: since.unwrap_or(now), is_allowed, contact };
        if let Some(earlier) = last.replace(run) {
            self.unsent.remove(&(earlier.ended, target));
        }
        self.unsent.insert((now, target));
    }
}
