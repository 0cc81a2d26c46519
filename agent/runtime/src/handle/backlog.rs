//! The events that the state machine's thread has taken from its mailbox, and which of them fit into a turn.
//!
//! A turn is one batch of events. Its effects are carried out only at its end, so its duration is limited. Each turn
//! begins with the most urgent lane (a queue of the mailbox).

use lictor_base::time::Instant;
use lictor_core::event::{Event, LANES};
use std::collections::VecDeque;
use std::time::Duration;

/// After this time, a turn only gives each remaining lane its [`LANE_SHARE`].
const TURN_BUDGET: Duration = Duration::from_millis(20);
/// The time that a lane gets in each turn, however long the more urgent ones took.
const LANE_SHARE: Duration = Duration::from_millis(2);

/// Events by lane, each with the time of its arrival.
pub(super) type Queues = [VecDeque<(Instant, Event)>; LANES];

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(super) queues: Queues,
}

impl Backlog {
    /// The arrival time of the oldest event.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        self.queues.iter().filter_map(|queue| Some(queue.front()?.0)).min()
    }

    /// Passes the events of the turn that began at `start` to `step`, which returns the time after each.
    pub(crate) fn run_turn(&mut self, start: Instant, mut step: impl FnMut(Event) -> Instant) {
        let mut now = start;
        for queue in &mut self.queues {
            let end = (start + TURN_BUDGET).max(now + LANE_SHARE);
            while now < end
                && let Some((_, event)) = queue.pop_front()
            {
                now = step(event);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handle::mailbox::{Lane, Mailbox};

    /// The events of the next turn. An event's ticket is its cost in ms.
    fn turn(mailbox: &Mailbox, backlog: &mut Backlog) -> Vec<u64> {
        let mut costs = Vec::new();
        mailbox.fill(Duration::ZERO, backlog);
        backlog.run_turn(Instant(0), |event| {
            let Event::ReadIndex { ticket } = event else { panic!("{event:?}") };
            costs.push(ticket);
            Instant(0) + Duration::from_millis(costs.iter().sum())
        });
        costs
    }

    #[test]
    fn a_turn_ends_with_its_budget_and_serves_every_lane() {
        let mailbox = Mailbox::default();
        let mut backlog = Backlog::default();
        let push = |lane, ticket| mailbox.push(lane, Event::ReadIndex { ticket }).expect("there is room");
        (13..18).for_each(|cost| push(Lane::Gossip, cost));
        (0..5).for_each(|_| push(Lane::Calls, 1));
        assert_eq!(turn(&mailbox, &mut backlog), [13, 14, 1, 1]);
        push(Lane::Consensus, 0);
        assert_eq!(turn(&mailbox, &mut backlog), [0, 15, 16, 1, 1]);
        assert_eq!(turn(&mailbox, &mut backlog), [17, 1]);
        assert_eq!(backlog.oldest(), None);
    }
}
