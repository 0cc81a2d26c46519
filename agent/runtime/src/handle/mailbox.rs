//! The queue of the state machine's thread: lanes in order of urgency, each bounded, with one place to wait.
//!
//! Raft messages come first, then gossip, the disk, probes, and calls. A turn takes a limited number of events of each
//! lane, so that a flood of packets or calls delays a heartbeat by at most one turn and never displaces it.

use super::backlog::{Backlog, Queues};
use crate::os::clock;
use lictor_base::sync::lock;
use lictor_core::event::Event;
use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) use lictor_core::event::{LANES, Lane};

/// Maximum number of queued events of each lane. When full, the lanes of messages and gossip drop events, as a network
/// would; the lane of calls refuses them.
const LANE_MAX: [usize; LANES] = [16_384, 16_384, 65_536, 16_384, 16_384];
/// Maximum number of events of each lane that one turn takes.
const TURN_MAX: [usize; LANES] = [16_384, 1024, 65_536, 16_384, 512];

/// The lane is full; the event was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

#[derive(Debug, Default)]
struct Lanes {
    queues: Queues,
    closed: bool,
}

/// The event queue of the state machine, with many writers and one reader.
#[derive(Debug, Default)]
pub struct Mailbox {
    lanes: Mutex<Lanes>,
    not_empty: Condvar,
    /// Wakes a reader that is an async task instead of a thread.
    #[cfg(feature = "light")]
    pub(crate) pushed: tokio::sync::Notify,
}

impl Mailbox {
    fn lock(&self) -> MutexGuard<'_, Lanes> {
        // A panic while this lock is held cannot leave a queue half changed.
        lock(&self.lanes)
    }

    pub(crate) fn push(&self, lane: Lane, event: Event) -> Result<(), Full> {
        let now = clock::now();
        let mut lanes = self.lock();
        let queue = &mut lanes.queues[lane as usize];
        if queue.len() >= LANE_MAX[lane as usize] {
            return Err(Full);
        }

        // Only an empty queue needs a wake-up. Otherwise the reader has had one, and another would cost a system call.
        let is_first = queue.is_empty();
        queue.push_back((now, event));
        drop(lanes);

        if is_first {
            self.not_empty.notify_one();
            #[cfg(feature = "light")]
            self.pushed.notify_one();
        }
        Ok(())
    }

    /// As [`Self::fill`], but appends all events to `turn`, for a reader that keeps no backlog.
    #[cfg(any(test, feature = "light"))]
    pub(crate) fn take(&self, timeout: Duration, turn: &mut Vec<Event>) -> bool {
        let mut backlog = Backlog::default();
        let is_open = self.fill(timeout, &mut backlog);
        turn.extend(backlog.queues.into_iter().flatten().map(|(_, event)| event));
        is_open
    }

    /// Fills `backlog` with one turn's worth of events. Waits at most `timeout`, if there are none. `false` once closed.
    pub(crate) fn fill(&self, timeout: Duration, backlog: &mut Backlog) -> bool {
        let is_empty = |queues: &Queues| queues.iter().all(VecDeque::is_empty);
        let idle = |lanes: &mut Lanes| !lanes.closed && is_empty(&lanes.queues) && is_empty(&backlog.queues);
        let (mut lanes, _) =
            self.not_empty.wait_timeout_while(self.lock(), timeout, idle).unwrap_or_else(PoisonError::into_inner);
        for ((queue, taken), turn_max) in lanes.queues.iter_mut().zip(&mut backlog.queues).zip(TURN_MAX) {
            let count = queue.len().min(turn_max - taken.len());
            taken.extend(queue.drain(..count));
        }
        !lanes.closed
    }

    /// Lets the reader stop after its next turn.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.not_empty.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(ticket: u64) -> Event {
        Event::ReadIndex { ticket }
    }

    fn tickets(turn: &mut Vec<Event>) -> Vec<u64> {
        turn.drain(..).map(|event| if let Event::ReadIndex { ticket } = event { ticket } else { 0 }).collect()
    }

    #[test]
    fn lanes_go_in_order_and_calls_are_rationed() {
        let mailbox = Mailbox::default();
        let mut turn = Vec::new();
        assert!(mailbox.take(Duration::ZERO, &mut turn) && turn.is_empty());
        for ticket in 0..600 {
            mailbox.push(Lane::Calls, event(1000 + ticket)).expect("there is room");
        }
        for (lane, ticket) in [(Lane::Probes, 3), (Lane::Disk, 2), (Lane::Consensus, 1)] {
            mailbox.push(lane, event(ticket)).expect("there is room");
        }
        mailbox.take(Duration::ZERO, &mut turn);
        let first = tickets(&mut turn);
        assert_eq!(first[..4], [1, 2, 3, 1000]);
        assert_eq!(first.len(), 3 + TURN_MAX[Lane::Calls as usize]);
        mailbox.push(Lane::Consensus, event(4)).expect("there is room");
        mailbox.take(Duration::ZERO, &mut turn);
        assert_eq!(
            tickets(&mut turn)[..2],
            [4, 1000 + TURN_MAX[Lane::Calls as usize] as u64],
            "a flood of calls delays no peer"
        );
    }

    #[test]
    fn a_full_lane_refuses_and_a_closed_box_says_so() {
        let mailbox = Mailbox::default();
        for ticket in 0..LANE_MAX[Lane::Calls as usize] as u64 {
            mailbox.push(Lane::Calls, event(ticket)).expect("there is room");
        }
        assert_eq!(mailbox.push(Lane::Calls, event(0)), Err(Full));
        assert_eq!(mailbox.push(Lane::Consensus, event(0)), Ok(()), "the others are not full");
        mailbox.close();
        assert!(!mailbox.take(Duration::from_secs(9), &mut Vec::new()));
    }
}
