//! Holds back messages that only carry a new commit index, while writes follow each other closely. The next append
//! carries that index too, which saves each follower a wake-up. After a lone write, the message leaves at once.

use lictor_base::time::Instant;
use lictor_consensus::EngineId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum delay of a notice, and the interval below which commits follow each other closely.
const HOLD: Duration = Duration::from_millis(3);

#[derive(Debug)]
pub(super) struct Notices<T> {
    /// The latest commit notice for each peer.
    held: BTreeMap<EngineId, T>,
    /// Whether a notice was added in this turn.
    is_new: bool,
    /// When the last notice was added.
    last: Instant,
    due: Option<Instant>,
}

impl<T> Notices<T> {
    pub(super) fn new() -> Self {
        Self { held: BTreeMap::new(), is_new: false, last: Instant::default(), due: None }
    }

    pub(super) fn add(&mut self, to: EngineId, notice: T) {
        self.held.insert(to, notice);
        self.is_new = true;
    }

    /// Drops the notice for a peer, because an append with the same commit index has been sent to it.
    pub(super) fn supersede(&mut self, to: EngineId) {
        self.held.remove(&to);
        if self.held.is_empty() {
            self.due = None;
        }
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// The notices to send at the end of a turn.
    pub(super) fn take_due(&mut self, now: Instant) -> BTreeMap<EngineId, T> {
        if std::mem::take(&mut self.is_new) {
            let due = if now.since(self.last) < HOLD { self.due.unwrap_or(now + HOLD) } else { now };
            self.last = now;
            self.due = (!self.held.is_empty()).then_some(due);
        }
        if self.due.take_if(|due| *due <= now).is_some() { std::mem::take(&mut self.held) } else { BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: EngineId = EngineId(2);

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }

    fn sent(notices: &mut Notices<u64>, ms: u64) -> Option<u64> {
        notices.take_due(at(ms)).remove(&PEER)
    }

    fn commit(notices: &mut Notices<u64>, ms: u64) -> Option<u64> {
        notices.add(PEER, ms);
        sent(notices, ms)
    }

    #[test]
    fn a_lone_commit_is_sent_at_once() {
        let mut notices = Notices::new();
        assert_eq!([100, 103, 200].map(|ms| commit(&mut notices, ms)), [Some(100), Some(103), Some(200)]);
        assert_eq!(notices.deadline(), None);
    }

    #[test]
    fn close_commits_wait_for_the_next_append_but_no_longer_than_the_limit() {
        let mut notices = Notices::new();
        assert_eq!([100, 101].map(|ms| commit(&mut notices, ms)), [Some(100), None]);
        notices.supersede(PEER);
        assert_eq!(notices.deadline(), None);
        assert_eq!([102, 104].map(|ms| commit(&mut notices, ms)), [None, None]);
        assert_eq!(notices.deadline(), Some(at(105)));
        assert_eq!([104, 105, 106].map(|ms| sent(&mut notices, ms)), [None, Some(104), None]);
    }
}
