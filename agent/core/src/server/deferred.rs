//! Holds back batches that nothing waits for, such as a new commit index, and joins them to the next one. Each would
//! otherwise wake the disk thread, and then this thread again.

use crate::effect::Job;

/// Maximum number of batches that are held back. The engine keeps each until it is reported as stored.
const BATCHES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Deferred {
    /// The writes of all held batches, under the number of the last one.
    job: Option<Job>,
    batches: usize,
    is_due: bool,
}

impl Deferred {
    /// Returns the job that the disk must get now, if any. `is_awaited`: messages wait for this batch.
    pub(super) fn add(&mut self, mut job: Job, is_awaited: bool) -> Option<Job> {
        if let Some(earlier) = self.job.take() {
            job.writes.splice(..0, earlier.writes);
        }
        self.batches += 1;
        let is_urgent = is_awaited || job.sync || job.state.is_some() || self.batches >= BATCHES_MAX;
        self.job = Some(job);
        if is_urgent { self.take() } else { None }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.job.is_none()
    }

    /// Makes the held batches due, so that none is held for longer than a tick.
    pub(super) const fn tick(&mut self) {
        self.is_due = self.job.is_some();
    }

    pub(super) fn take_due(&mut self) -> Option<Job> {
        if self.is_due { self.take() } else { None }
    }

    fn take(&mut self) -> Option<Job> {
        std::mem::take(self).job
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_consensus::Write;

    fn job(batch: u64, sync: bool) -> Job {
        Job { batch, writes: vec![Write::Forget(batch)], sync, state: None }
    }

    #[test]
    fn held_writes_precede_those_of_the_next_urgent_batch() {
        let mut deferred = Deferred::default();
        for (sync, is_awaited) in [(true, false), (false, true)] {
            assert!(deferred.add(job(1, false), false).is_none());
            let joined = deferred.add(job(2, sync), is_awaited).unwrap();
            assert_eq!((joined.batch, joined.sync, joined.writes), (2, sync, vec![Write::Forget(1), Write::Forget(2)]));
        }
    }

    #[test]
    fn batches_are_held_for_at_most_a_tick_and_up_to_a_limit() {
        let mut deferred = Deferred::default();
        assert!(deferred.add(job(1, false), false).is_none() && deferred.take_due().is_none());
        deferred.tick();
        assert_eq!(deferred.take_due().map(|job| job.batch), Some(1));
        let released = (2..).find_map(|batch| deferred.add(job(batch, false), false)).unwrap();
        assert_eq!(released.writes.len(), BATCHES_MAX);
    }
}
