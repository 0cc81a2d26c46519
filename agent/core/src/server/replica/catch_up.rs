//! How a server learns that it has caught up with the leader.

use super::Replica;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_consensus::Status;
use std::time::Duration;

/// Longest gap in the leader's messages after which a follower still counts as caught up. In a longer one, because
/// messages were lost or this process did not run, the leader may have committed entries without this server: its next
/// message shows that it is alive, not that nothing is missing here.
const LEADER_SILENCE_MAX: Duration = Duration::from_millis(300);
/// Interval at which a follower has a quorum confirm its leader. A leader in a minority keeps sending heartbeats for up
/// to two of its own election timeouts, however long those are.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// How a follower learns that it has caught up: it asks the leader for its commit index, and applies everything up to
/// it. Until then, and after a gap in the leader's messages, the age of this server's state is unknown. Afterwards,
/// nothing is missing up to the moment of a message once everything is applied that the leader had reported as
/// committed by then.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CatchUp {
    /// The term of the leader. Catching up starts again with each term.
    epoch: u64,
    /// When the leader was last heard.
    pub(super) last_contact: Instant,
    /// Whether the leader was heard in this turn.
    has_new_contact: bool,
    /// When the leader was heard, and the commit index that it had reported by then, until that is applied.
    behind: Option<(Instant, Index)>,
    /// The first read-index request to this leader, and when it was sent.
    pub(super) first: Option<(u64, Instant)>,
    /// The leader's commit index from that request. Once it is applied, this server has caught up.
    pub(super) target: Option<Index>,
    pub(super) done: bool,
}

impl CatchUp {
    /// Records a message from the leader.
    pub(super) fn record_contact(&mut self, now: Instant) {
        let unconfirmed = self.first.is_some_and(|(_, sent_at)| now.since(sent_at) > CONFIRM_INTERVAL);
        if self.done && (unconfirmed || now.since(self.last_contact) > LEADER_SILENCE_MAX) {
            *self = Self { epoch: self.epoch, ..Self::default() };
        }
        self.last_contact = now;
        self.has_new_contact = true;
    }

    /// Ends a turn. Returns the time up to which nothing is missing here, if it has advanced.
    pub(super) fn observe(&mut self, status: &Status) -> Option<Instant> {
        if self.epoch != status.epoch {
            *self = Self { epoch: status.epoch, ..Self::default() };
        }
        let has_new_contact = std::mem::take(&mut self.has_new_contact);
        if !self.done {
            self.done = self.target.is_some_and(|index| status.applied >= index);
            return if self.done { self.first.map(|(_, sent_at)| sent_at) } else { None };
        }
        if has_new_contact {
            self.behind.get_or_insert((self.last_contact, status.told));
        }
        self.behind.take_if(|(_, commit)| *commit <= status.applied).map(|(last_contact, _)| last_contact)
    }
}

impl Replica {
    /// Asks the leader for its commit index, unless this server has caught up.
    pub(super) fn request_commit_index(&mut self, now: Instant) {
        if self.catch_up.done || self.status.leading || self.catch_up.target.is_some() {
            return;
        }
        let request_id = self.reads.next_request_id;
        self.reads.next_request_id += 1;
        // Keep the first request's id, so that any response counts. A slow leader would always miss the latest.
        if self.engine.read_index(request_id).is_ok() && self.catch_up.first.is_none() {
            self.catch_up.first = Some((request_id, now));
        }
    }

    /// Requests the leader's commit index right after a start, without waiting for a tick: if the leader failed first,
    /// this server could serve no reads. Returns `true` when the engine has more to do.
    pub(super) fn begin_catch_up(&mut self, now: Instant) -> bool {
        if self.view.caught_up || !self.status.settled || self.catch_up.first.is_some() {
            return false;
        }
        self.request_commit_index(now);
        self.catch_up.first.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Instant {
        Instant(ms * 1_000_000)
    }

    /// The leader sends a message. Returns up to when nothing is missing.
    fn record_contact(catch_up: &mut CatchUp, ms: u64, applied: u64, told: u64) -> Option<Instant> {
        catch_up.record_contact(at(ms));
        catch_up.observe(&Status { epoch: 3, applied: Index(applied), told: Index(told), ..Status::default() })
    }

    #[test]
    fn a_follower_is_as_old_as_what_it_was_told_of_and_has_not_applied() {
        let mut follower = CatchUp::default();
        assert_eq!(record_contact(&mut follower, 100, 4, 5), None, "it has asked nothing yet");
        follower.first = Some((1, at(110)));
        follower.target = Some(Index(5));
        assert_eq!(record_contact(&mut follower, 200, 4, 5), None);
        assert_eq!(
            record_contact(&mut follower, 300, 5, 5),
            Some(at(110)),
            "caught up with what there was when it asked"
        );
        assert_eq!(record_contact(&mut follower, 400, 5, 5), Some(at(400)));
        assert_eq!(record_contact(&mut follower, 500, 5, 9), None, "heard, but something is missing");
        assert_eq!(record_contact(&mut follower, 600, 8, 12), None);
        assert_eq!(record_contact(&mut follower, 700, 9, 12), Some(at(500)), "what it was told of at 500 ms is there");
        assert_eq!(record_contact(&mut follower, 1_100, 12, 12), None, "after a silence it asks again");
        assert_eq!(record_contact(&mut follower, 1_200, 12, 12), None);
    }
}
