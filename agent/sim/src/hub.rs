//! The thread of the hub, which serves blocking reads. Messages reach it in order, after a short delay
//! (`runtime/src/driver/hub.rs`).

use super::bug;
use super::host::TaskResponse;
use super::world::{MS, SimEvent, World};
use lictor_api::hub::{Evaluated, Found, Full, Thresholds, Unheard, WaitId, Waiter};
use lictor_catalog::Touched;
use lictor_core::view::{LocalView, View};
use std::sync::Arc;

/// A message to the hub.
pub(super) enum Message {
    Wait(Waiter),
    Cancel(WaitId),
    Published(Arc<View>, Touched),
    Told(Arc<LocalView>),
    Evaluated(Box<Evaluated>),
}

/// The hub's size thresholds. Half of the processes treat every non-empty result as large, to cover that path.
pub(super) const fn thresholds(coin: u8) -> Thresholds {
    if coin.is_multiple_of(2) { Thresholds::DEFAULT } else { Thresholds { large: 1, block_rows: 1 } }
}

impl World {
    pub(super) fn send_to_hub(&mut self, node: usize, message: Message) {
        if matches!(message, Message::Published(..)) {
            self.publications += 1;
            if !bug::reaches_hub(self.setup.bug, self.publications) {
                return;
            }
        }
        let wait = self.rng.below(MS / 2);
        let now = self.now;
        let Some(process) = self.process_mut(node) else { return };
        process.hub_free_at = process.hub_free_at.max(now + wait);
        let when = process.hub_free_at;
        self.schedule(when, node, SimEvent::Hub(message));
    }

    pub(super) fn handle_hub_message(&mut self, node: usize, message: Message) {
        let now = self.nodes[node].local_now(self.now);
        let Some(process) = self.process_mut(node) else { return };
        let mut answers = Vec::new();
        let mut refused = None;
        match message {
            Message::Wait(waiter) => {
                let id = waiter.id;
                if let Err(Full) = process.hub.wait(waiter, &mut answers) {
                    refused = Some(id);
                }
            }
            Message::Cancel(id) => process.hub.cancel(id),
            Message::Published(view, touched) => process.hub.published(view, &touched, &mut answers),
            Message::Told(local) => process.hub.told(local, &mut answers),
            Message::Evaluated(evaluated) => process.hub.evaluated(*evaluated, &mut answers),
        }
        process.hub.timer(now, &mut answers);
        if let Some(id) = refused {
            self.complete_request(node, id, TaskResponse::Found(Err(Unheard::Full(Full))));
        }
        self.deliver_hub_results(node, answers);
    }

    pub(super) fn hub_timer(&mut self, node: usize) {
        let now = self.nodes[node].local_now(self.now);
        let Some(process) = self.process_mut(node) else { return };
        process.hub_timer = None;
        let mut answers = Vec::new();
        process.hub.timer(now, &mut answers);
        self.deliver_hub_results(node, answers);
    }

    fn deliver_hub_results(&mut self, node: usize, answers: Vec<(u64, Found)>) {
        for (id, found) in answers {
            self.trace.mix(&[self.now, node as u64, 200, id, found.index.0]);
            self.complete_request(node, id, TaskResponse::Found(Ok(found)));
        }
        while let Some(evaluation) = self.process_mut(node).and_then(|process| process.hub.next_evaluation()) {
            let when = self.now + self.rng.below(20 * MS);
            self.schedule(when, node, SimEvent::Hub(Message::Evaluated(Box::new(evaluation.run()))));
        }
        let clock = self.nodes[node].clock;
        let Some(process) = self.process_mut(node) else { return };
        let due = process.hub.deadline().map(|deadline| clock.when(deadline));
        if let Some(due) = due.filter(|due| process.hub_timer.is_none_or(|set| set > *due)) {
            process.hub_timer = Some(due);
            self.schedule(due, node, SimEvent::HubTimer);
        }
    }
}
