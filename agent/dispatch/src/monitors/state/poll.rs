//! The results (votes) that monitors report for one check or address, and the status that they decide.

use lictor_api::rpc::monitor::Finding;
use lictor_base::time::Instant;
use lictor_catalog::health::{Contact, Decision, Target, Test};
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::shared_node::is_shared_node;
use lictor_catalog::{Status, Store};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

/// How long a monitor may be silent before it is dropped, and how long a sole remaining one waits to decide alone.
pub(super) const ABSENCE_MAX: Duration = Duration::from_secs(30);
/// Minimum time between two writes that change only an output.
pub(crate) const OUTPUT_INTERVAL: Duration = Duration::from_secs(300);
/// How long critical instances stay registered after their service is back at its minimum, plus their check interval.
pub(crate) const RECOVERY: Duration = Duration::from_secs(60);
/// How often a poll is reviewed if its decision depends on the health of other instances, or of its node.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);
/// A placeholder for the end time of a state that still lasted at the last review.
const ONGOING: Instant = Instant(u64::MAX);

#[derive(Debug)]
pub(super) struct ReceivedVote {
    pub(super) finding: Finding,
    /// Whether the monitor may test the address.
    pub(super) is_allowed: bool,
    pub(super) contact: Contact,
    pub(super) ended: Instant,
    pub(super) duration: Duration,
}

/// A monitor that is assigned to a target, with its latest vote.
#[derive(Debug)]
pub(super) struct Ballot {
    pub(super) monitor: Arc<str>,
    pub(super) vote: Option<ReceivedVote>,
    /// When this monitor last reached any instance of the service, by a valid vote.
    pub(super) reached: Option<Instant>,
}

impl Ballot {
    pub(super) fn has_failed(&self) -> bool {
        self.vote.as_ref().is_some_and(|vote| vote.finding.status > Some(Status::Passing))
    }

    pub(super) fn refusal(&self) -> Option<&str> {
        self.vote.as_ref().filter(|vote| vote.finding.status.is_none()).map(|vote| &*vote.finding.text)
    }
}

/// How a ballot counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Status(Status),
    /// The voter reaches no instance of the service, so the fault may be its own.
    Ignored,
    Refused,
    /// The service does not list the caller among its reporters.
    Unlisted,
    /// There is no vote, or it has expired or needs another run.
    Pending,
}

impl Choice {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Status(status) => status.as_str(),
            Self::Ignored => "ignored",
            Self::Refused => "refused",
            Self::Unlisted => "unlisted",
            Self::Pending => "pending",
        }
    }
}

/// What more than half of these voters have chosen.
pub(super) fn majority(choices: impl Iterator<Item = Choice> + Clone) -> Option<Choice> {
    let wins = |choice: &Choice| 2 * choices.clone().filter(|other| other == choice).count() > choices.clone().count();
    let statuses = [Status::Passing, Status::Warning, Status::Critical].map(Choice::Status);
    statuses.into_iter().chain([Choice::Ignored]).find(wins)
}

/// How long a vote counts.
pub(super) fn vote_ttl(test: &Test) -> Duration {
    let (interval, timeout) = test.timing();
    interval.saturating_mul(3).saturating_add(timeout)
}

#[derive(Debug)]
pub(super) struct Poll {
    pub(super) target: Target,
    pub(super) ballots: Vec<Ballot>,
    pub(super) needs_monitors: bool,
    /// When the poll is reviewed next, which is also its key in `Tally::reviews`.
    pub(super) due: Option<Instant>,
    /// Until when a majority agreed on a status, or when the poll began.
    decided: Instant,
    /// Until when the poll had votes from more than one monitor.
    shared: Option<Instant>,
    written: Option<Instant>,
    protected: Option<Instant>,
}

impl Poll {
    pub(super) fn new(target: Target, store: &Store, now: Instant) -> Self {
        // Start as protected: the previous leader may have seen the target's service below its minimum.
        let protected = store.has_minimum_for(target.check()).then_some(now);
        Self {
            target,
            ballots: Vec::new(),
            needs_monitors: true,
            due: None,
            decided: now,
            shared: None,
            written: None,
            protected,
        }
    }

    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.target.check().node, self.target.check().id)
    }

    /// The lowercase name of the target's service.
    pub(super) fn service(&self) -> Arc<str> {
        self.target.check().service_name.folded()
    }

    pub(super) const fn is_reachability(&self) -> bool {
        matches!(self.target.test(), Test::Connect(..))
    }

    pub(super) fn choice(&self, ballot: &Ballot, now: Instant) -> Choice {
        let Some(vote) = &ballot.vote else { return Choice::Pending };
        let (_, timeout) = self.target.test().timing();
        match (vote.finding.status, ballot.reached) {
            (None, _) => Choice::Refused,
            _ if now.since(vote.ended) > vote_ttl(self.target.test()) => Choice::Pending,
            (Some(status), _) if status == Status::Passing || !self.is_reachability() => Choice::Status(status),
            (_, None) => Choice::Ignored,
            // The failure counts once the monitor has seen it twice, and has reached another instance since the first.
            (Some(status), Some(reached))
                if !vote.duration.is_zero() && reached + vote.duration > vote.ended + timeout =>
            {
                Choice::Status(status)
            }
            _ => Choice::Pending,
        }
    }

    /// What more than half of the voters that count have chosen, and their votes.
    fn majority(&self, now: Instant) -> Option<(Choice, impl Iterator<Item = &ReceivedVote> + Clone)> {
        let choices = self.ballots.iter().map(|ballot| self.choice(ballot, now));
        let choice = majority(choices.filter(|choice| *choice != Choice::Refused))?;
        Some((
            choice,
            self.ballots
                .iter()
                .filter(move |ballot| self.choice(ballot, now) == choice)
                .flat_map(|ballot| &ballot.vote),
        ))
    }

    /// The decision to write, if the votes differ from the catalog. `awaits_monitors`: others may be about to report.
    pub(super) fn decide(&mut self, store: &Store, awaits_monitors: bool, now: Instant) -> Option<Decision> {
        let within = |time: Option<Instant>, span| time.is_some_and(|time| now.since(time) < span);
        let voters = self.ballots.iter().filter(|ballot| ballot.vote.is_some() && ballot.refusal().is_none()).count();
        self.shared = if voters > 1 { Some(ONGOING) } else { self.shared.min(Some(now)) };
        self.decided = self.decided.min(now);

        let check = self.target.check();
        let recorded = self.target.status();
        let limit = if recorded == Some(Status::Critical) { self.target.deregister_after() } else { None };
        if limit.is_some() && store.protects_subject_of(check) {
            self.protected = Some(now);
        }

        // If all monitors refuse a check of the shared port that has never run, make it critical. It must neither keep
        // its initial status nor hold its ID.
        if let Some((refusal, true)) = self.problem(now)
            && is_shared_node(&check.node)
            && matches!(self.target.test(), Test::Check(_))
            && check.output.is_empty()
            && !awaits_monitors
        {
            return Some(Decision::Status(Status::Critical, refusal.to_owned()));
        }

        // If a monitor refuses the address, a sole voter must not decide: with a working look-up it might refuse too.
        let may_refuse = self.ballots.iter().any(|ballot| ballot.refusal().is_some())
            && !self.ballots.iter().flat_map(|ballot| &ballot.vote).any(|vote| vote.is_allowed);
        let may_decide = voters > 1 || !(awaits_monitors || may_refuse || within(self.shared, ABSENCE_MAX));
        let decision = match self.majority(now) {
            Some((Choice::Status(status), votes)) if may_decide => {
                if let Some(update) = self.update(store, status, votes.clone(), now) {
                    Some(update)
                } else {
                    let is_protected = within(self.protected, RECOVERY.saturating_add(self.target.test().timing().0));
                    let overdue = votes.filter(|vote| limit.is_some_and(|limit| vote.duration > limit)).count();
                    (2 * overdue > voters && !is_protected).then_some(Decision::Deregister)
                }
            }
            // A verdict on an address lasts only while monitors renew it, or gossip agrees.
            undecided => {
                let has_expired =
                    (may_decide && undecided.is_some()) || (self.is_reachability() && self.is_stalled(now));
                let is_confirmed = |status: &Status| {
                    *status == Status::Critical
                        && store.check(&check.node, SERF_HEALTH).is_some_and(|gossip| gossip.status == *status)
                };
                return recorded.filter(|status| has_expired && !is_confirmed(status)).map(|_| Decision::Unknown);
            }
        };

        self.decided = ONGOING;
        self.written = decision.as_ref().map_or(self.written, |_| Some(now));
        decision
    }

    /// The next time at which the poll's decision or problem may change without a change of its votes or target.
    pub(super) fn next_review(&self, now: Instant) -> Option<Instant> {
        let test = self.target.test();
        let expiries =
            self.ballots.iter().flat_map(|ballot| &ballot.vote).map(|vote| (Some(vote.ended), vote_ttl(test)));
        let delays = [
            (Some(self.decided), ABSENCE_MAX.saturating_add(test.timing().1)),
            (self.shared, ABSENCE_MAX),
            (self.written, OUTPUT_INTERVAL),
        ];
        let ends =
            expiries.chain(delays).filter_map(|(start, span)| Some(start.filter(|start| *start != ONGOING)? + span));

        let is_critical = self.target.status() == Some(Status::Critical);
        let reads_others = is_critical && (self.target.deregister_after().is_some() || self.decided != ONGOING);
        ends.filter(|end| *end >= now).chain(reads_others.then(|| now + REVIEW_INTERVAL)).min()
    }

    /// The decision that records the votes of a majority, unless the catalog has them.
    fn update<'a>(
        &self,
        store: &Store,
        status: Status,
        votes: impl Iterator<Item = &'a ReceivedVote> + Clone,
        now: Instant,
    ) -> Option<Decision> {
        let check = self.target.check();
        let is_of_instance = matches!(self.target.test(), Test::Check(_)) && !check.service_id.is_empty();
        let is_ranked = status != Status::Passing && is_of_instance && store.has_minimum_for(check);

        let has_new_output = !self.is_reachability() && votes.clone().all(|vote| vote.finding.text != check.output);
        let is_output_due =
            check.output.is_empty() || self.written.is_none_or(|time| now.since(time) >= OUTPUT_INTERVAL);
        let has_new_contact = if is_ranked {
            votes.clone().all(|vote| vote.contact != self.target.contact())
        } else {
            // An unranked failure stores no `Contact`, so only its output can show a closed port.
            let is_closed = |output: &str| Contact::from_output(&check.kind, output) == Contact::Closed;
            has_new_output && votes.clone().all(|vote| is_closed(&vote.finding.text) != is_closed(&check.output))
        };

        let is_due = self.target.status() != Some(status) || has_new_contact || (has_new_output && is_output_due);
        if !is_due {
            return None;
        }

        let best = votes.min_by_key(|vote| Reverse(vote.contact))?;
        let output = best.finding.text.clone();
        Some(if is_ranked { Decision::Failure(status, output, best.contact) } else { Decision::Status(status, output) })
    }

    fn is_stalled(&self, now: Instant) -> bool {
        now.since(self.decided) > ABSENCE_MAX.saturating_add(self.target.test().timing().1)
    }

    /// Why the target's status is not kept current, and whether that is because all monitors refuse the target.
    pub(super) fn problem(&self, now: Instant) -> Option<(&str, bool)> {
        let has = |choice| self.ballots.iter().any(|ballot| self.choice(ballot, now) == choice);
        let text = match self.ballots.first() {
            _ if !self.target.takes_verdicts() => return None,
            Some(first) if self.ballots.iter().all(|ballot| ballot.refusal().is_some()) => {
                return Some((first.refusal()?, true));
            }
            _ if !self.is_stalled(now) => return None,
            None => "no monitor on another node is running with the permission to write it",
            _ if has(Choice::Ignored) => "monitors reach no instance of the service",
            _ => "its monitors have no majority",
        };
        Some((text, false))
    }
}
