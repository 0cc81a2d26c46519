//! Decides which changes a receiver has yet to get: the difference between what is due and what was delivered.

use crate::notify::message::{Change, Finding};
use lictor_base::time::Instant;
use lictor_catalog::notification::{Announcements, Subject};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of a block's rows. Further subjects count as [`Subject::Others`].
const ROWS_MAX: usize = 1000;

/// The subjects that have a trouble now.
pub(super) type Findings = BTreeMap<Subject, Finding>;

/// What one receiver has been told, and since when each subject has been as it is now.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) rows: Announcements,
    troubled_since: BTreeMap<Subject, Instant>,
    /// The subjects with a row and without a trouble.
    clear_since: BTreeMap<Subject, Instant>,
    /// The rows before the last message.
    previous: Announcements,
    /// Whether a message has been sent since the last confirmed one.
    is_repeating: bool,
}

impl Ledger {
    pub(super) fn new(rows: Announcements) -> Self {
        Self { rows, ..Self::default() }
    }

    /// Records the findings, and returns the changes that are due. A trouble must last for `after`, and its absence
    /// for `end_after`.
    pub(super) fn due(
        &mut self,
        findings: Findings,
        after: Duration,
        end_after: Duration,
        now: Instant,
    ) -> Vec<Change> {
        let since = |times: &BTreeMap<Subject, Instant>, subject: &Subject| {
            (subject.clone(), times.get(subject).copied().unwrap_or(now))
        };
        self.troubled_since = findings.keys().map(|subject| since(&self.troubled_since, subject)).collect();
        // A message that may have failed is repeated at once, since a flapping subject would never be due again.
        let lasting = findings.into_iter().filter(|(subject, _)| {
            now.since(self.troubled_since[subject]) >= after
                || (self.is_repeating && self.rows.get(subject) == Some(&None))
        });
        let lasting = self.within_limit(lasting.collect());

        let has_others = lasting.last().is_some_and(|(subject, _)| *subject == Subject::Others);
        let clear = self.rows.keys().filter(|subject| match subject {
            Subject::Others => !has_others,
            subject => !self.troubled_since.contains_key(subject),
        });
        self.clear_since = clear.map(|subject| since(&self.clear_since, subject)).collect();

        let is_news = |(subject, finding): &(Subject, Finding)| self.rows.get(subject) < Some(&Some(finding.cause));
        let beginnings = lasting.into_iter().filter(is_news).map(|(subject, finding)| (subject, Some(finding)));
        let ends = self.clear_since.iter().filter(|(_, since)| now.since(**since) >= end_after);
        beginnings.chain(ends.map(|(subject, _)| (subject.clone(), None))).collect()
    }

    /// Replaces the mildest subjects for which no row is left with [`Subject::Others`], which comes last.
    fn within_limit(&self, mut lasting: Vec<(Subject, Finding)>) -> Vec<(Subject, Finding)> {
        lasting.sort_by_key(|(subject, finding)| (!self.rows.contains_key(subject), Reverse(finding.cause)));
        let with_row = lasting.partition_point(|(subject, _)| self.rows.contains_key(subject));
        let room = ROWS_MAX.saturating_sub(self.rows.len());
        let others = lasting.split_off(lasting.len().min(with_row + room));
        if let Some((_, worst)) = others.first() {
            lasting.push((Subject::Others, Finding { count: others.len(), ..Finding::new(worst.cause) }));
        }
        lasting
    }

    /// Notes that a message is about to be sent. Until it is confirmed, the receiver may or may not have it.
    pub(super) fn prepare(&mut self, changes: &[Change]) {
        self.previous = self.rows.clone();
        self.is_repeating = true;
        self.rows.extend(changes.iter().map(|(subject, _)| (subject.clone(), None)));
    }

    /// Notes that the message has certainly not arrived.
    pub(super) fn revert(&mut self) {
        self.rows = self.previous.clone();
    }

    /// Notes that the receiver has accepted a message.
    pub(super) fn confirm(&mut self, changes: &[Change]) {
        self.is_repeating = false;
        for (subject, finding) in changes {
            match finding {
                Some(finding) => self.rows.insert(subject.clone(), Some(finding.cause)),
                None => self.rows.remove(subject),
            };
        }
    }

    /// Whether a message may not have arrived.
    pub(super) fn has_unconfirmed(&self) -> bool {
        self.rows.values().any(Option::is_none)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::notification::TroubleCause::{self, BelowMinimum, Unavailable};

    const AFTER: Duration = Duration::from_secs(10);

    fn service(number: usize) -> Subject {
        Subject::Service(number.to_string())
    }

    /// The changes at a second at which `count` services have a cause. With `is_delivered` the receiver accepts them.
    fn step(ledger: &mut Ledger, second: u64, count: usize, cause: TroubleCause, is_delivered: bool) -> Vec<Change> {
        let findings = (0..count).map(|number| (service(number), Finding::new(cause))).collect();
        let changes = ledger.due(findings, AFTER, AFTER, Instant(0) + Duration::from_secs(second));
        ledger.prepare(&changes);
        if is_delivered {
            ledger.confirm(&changes);
        }
        changes
    }

    #[test]
    fn only_a_lasting_trouble_its_worsening_and_its_lasting_end_are_due() {
        let began = |cause| vec![(service(0), Some(Finding::new(cause)))];
        let steps = [
            (0, 1, Unavailable, vec![]),
            (9, 0, Unavailable, vec![]),
            (10, 1, Unavailable, vec![]),
            (20, 1, BelowMinimum, began(BelowMinimum)),
            (21, 1, Unavailable, began(Unavailable)),
            (22, 1, BelowMinimum, vec![]),
            (23, 0, Unavailable, vec![]),
            (32, 1, Unavailable, vec![]),
            (33, 0, Unavailable, vec![]),
            (43, 0, Unavailable, vec![(service(0), None)]),
            (99, 0, Unavailable, vec![]),
        ];
        let mut ledger = Ledger::default();
        for (second, count, cause, expected) in steps {
            assert_eq!(step(&mut ledger, second, count, cause, true), expected, "at {second} s");
        }
    }

    #[test]
    fn a_later_leader_repeats_only_what_was_not_confirmed() {
        for is_delivered in [true, false] {
            let mut first = Ledger::default();
            step(&mut first, 0, 1, Unavailable, true);
            step(&mut first, 10, 1, Unavailable, is_delivered);

            let mut second = Ledger::new(first.rows);
            assert_eq!(step(&mut second, 11, 1, Unavailable, true), []);
            assert_eq!(step(&mut second, 21, 1, Unavailable, true).len(), usize::from(!is_delivered));
        }
    }

    #[test]
    fn a_trouble_that_returns_after_an_unconfirmed_end_is_announced_again() {
        let mut ledger = Ledger::new(Announcements::unit(service(0), Some(Unavailable)));
        step(&mut ledger, 0, 0, Unavailable, true);
        assert_eq!(step(&mut ledger, 10, 0, Unavailable, false), [(service(0), None)]);
        assert_eq!(step(&mut ledger, 11, 1, Unavailable, true).len(), 1);
    }

    #[test]
    fn a_refused_beginning_gets_no_end() {
        let mut ledger = Ledger::default();
        step(&mut ledger, 0, 1, Unavailable, false);
        assert_eq!(step(&mut ledger, 10, 1, Unavailable, false).len(), 1);
        ledger.revert();
        step(&mut ledger, 11, 0, Unavailable, true);
        assert_eq!(step(&mut ledger, 99, 0, Unavailable, true), []);
    }

    #[test]
    fn subjects_beyond_the_limit_count_as_one() {
        let mut ledger = Ledger::default();
        step(&mut ledger, 0, 1500, Unavailable, true);
        let changes = step(&mut ledger, 10, 1500, Unavailable, true);
        assert_eq!(changes[ROWS_MAX..], [(Subject::Others, Some(Finding { count: 500, ..Finding::new(Unavailable) }))]);
        assert_eq!(step(&mut ledger, 30, 1500, Unavailable, true), []);

        step(&mut ledger, 31, 0, Unavailable, true);
        assert_eq!(step(&mut ledger, 41, 0, Unavailable, true).len(), ROWS_MAX + 1);
        assert!(ledger.rows.is_empty());
    }
}
