//! The leader's lease: for how long it may answer reads without asking a quorum.
//!
//! Only the arithmetic: at each heartbeat the caller sends a read-index request through
//! [`Engine::read_index`](super::Engine::read_index), notes the time *before* sending, and reports the answer. The
//! lease holds because a voter that answered a request sent at `t` votes for no other server within the minimum
//! election timeout after `t`, unless a leadership transfer makes it do so; hence there is no lease in an epoch with a
//! transfer.
//!
//! That timeout is the shortest that any server can have. The leader does not know the multipliers of its voters, and a
//! voter may restart with a lower one while the lease runs.

use super::Status;
use super::config::ELECTION_TICKS;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of unanswered requests that are tracked.
const READ_INDEXES_MAX: usize = 64;
/// Maximum clock drift between two servers: one part in this many.
const DRIFT: u32 = 50;

/// Tracks how long the leader may answer reads without asking a quorum.
#[derive(Clone, Debug)]
pub struct Lease {
    duration: Duration,
    /// When each unanswered request was sent, and in which epoch.
    requests: BTreeMap<u64, (Instant, u64)>,
    until: Option<Instant>,
    epoch: u64,
}

impl Lease {
    /// Creates an expired lease. `tick` is the duration of one tick of the engine. The multiplier has no effect.
    pub fn new(tick: Duration, _multiplier: u32) -> Self {
        // A voter also counts the tick during which the request arrived, hence one less.
        let duration = tick * (ELECTION_TICKS - 1);
        Self { duration: duration - duration / DRIFT, requests: BTreeMap::new(), until: None, epoch: 0 }
    }

    /// Records a read-index request that is about to be sent. `request_id` must increase with every call.
    pub fn asked(&mut self, request_id: u64, status: &Status, now: Instant) {
        self.observe(status);
        if !status.leading {
            return;
        }
        while self.requests.len() >= READ_INDEXES_MAX {
            self.requests.pop_first();
        }
        self.requests.insert(request_id, (now, status.epoch));
    }

    /// When this request was sent, unless it was answered or dropped.
    pub fn asked_at(&self, request_id: u64) -> Option<Instant> {
        self.requests.get(&request_id).map(|(at, _)| *at)
    }

    /// Records the response to a read-index request. Returns when the lease expires, if there is one.
    pub fn answered(&mut self, request_id: u64, status: &Status) -> Option<Instant> {
        self.observe(status);
        let (at, epoch) = self.requests.remove(&request_id)?;
        // A request also confirms leadership at every earlier moment, so older ones add nothing.
        self.requests = self.requests.split_off(&request_id);
        if !status.leading || epoch != status.epoch {
            return None;
        }
        self.until = self.until.max(Some(at + self.duration));
        self.until(status)
    }

    /// When the current lease expires. Call it after every turn of the engine, so that a lost lease is published.
    pub fn until(&mut self, status: &Status) -> Option<Instant> {
        self.observe(status);
        if status.leading && status.settled && !status.transferred { self.until } else { None }
    }

    /// Ends the lease. Needed when the members change: the next leader may be elected by a different quorum.
    pub fn void(&mut self) {
        self.requests.clear();
        self.until = None;
    }

    fn observe(&mut self, status: &Status) {
        if self.epoch != status.epoch || !status.leading {
            self.epoch = status.epoch;
            self.void();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leading(epoch: u64) -> Status {
        Status { leading: true, settled: true, epoch, ..Status::default() }
    }

    #[test]
    fn a_lease_counts_from_the_ask_and_dies_with_its_epoch() {
        let mut lease = Lease::new(Duration::from_millis(50), 1);
        let now = Instant(1_000_000_000);
        let status = leading(3);
        lease.asked(1, &status, now);
        assert_eq!(lease.until(&status), None, "a request alone gives no lease");
        let until = lease.answered(1, &status).expect("answered");
        assert_eq!(until.since(now), Duration::from_millis(441), "ten ticks less one, less 2 %");
        assert_eq!(lease.answered(1, &status), None, "an answer counts once");
        lease.asked(2, &status, now + Duration::from_millis(100));
        let later = lease.answered(2, &status).expect("renewed");
        assert_eq!(later.since(until), Duration::from_millis(100));
        assert_eq!(lease.until(&Status { transferred: true, ..leading(3) }), None, "none after a transfer was begun");
        assert_eq!(lease.until(&Status { settled: false, ..leading(3) }), None, "none before an own entry is applied");
        assert_eq!(lease.until(&status), Some(later));
        assert_eq!(lease.until(&leading(4)), None, "none in another epoch");
        assert_eq!(lease.until(&status), None, "and it does not come back");
    }

    #[test]
    fn asks_of_another_time_give_nothing() {
        let mut lease = Lease::new(Duration::from_millis(50), 1);
        let now = Instant(5);
        lease.asked(1, &leading(3), now);
        assert_eq!(lease.answered(1, &leading(4)), None);
        lease.asked(2, &leading(4), now);
        lease.void();
        assert_eq!(lease.answered(2, &leading(4)), None, "the members changed in between");
        for request_id in 3..1000 {
            lease.asked(request_id, &leading(4), now);
        }
        assert!(lease.requests.len() <= READ_INDEXES_MAX);
    }
}
