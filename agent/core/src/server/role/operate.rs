//! An operator's requests to the leader: to transfer leadership, to remove a server, or to finish an upgrade. Each gets
//! its response when it is done, was refused, or has timed out.
//!
//! A voter is never removed if the living ones would not be a majority without it. The leader never removes itself: it
//! hands over first, and its successor removes it.

use super::Role;
use crate::effect::{Answer, Effect, Ticket};
use crate::order::{ORDERS_MAX, OperationError, TIMEOUT};
use crate::server::replica::reconfiguration::ReconfigurationError;
use crate::server::standing::count_alive;
use crate::server::voters::keeps_quorum;
use crate::unserved::Unserved;
use crate::upgrade::UpgradeOrder;
use lictor_base::time::Instant;
use lictor_catalog::Command;
use lictor_catalog::command::FEATURE_LEVEL;
use lictor_consensus::{EngineId, Refused};
use std::time::Duration;
use uuid::Uuid;

/// How often leadership is offered again to a voter that has not taken it.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);
/// An operation in progress.
pub(super) struct Operation {
    ticket: Ticket,
    goal: Goal,
    deadline: Instant,
    next_try: Instant,
    /// Whether the engine has accepted the change, which may then take effect even if this server no longer leads.
    proposed: bool,
    /// The response if the deadline passes.
    timeout_error: OperationError,
}

#[derive(Clone, Copy)]
enum Goal {
    /// Hand leadership to this voter, or to the one whose log reaches furthest.
    Transfer(Option<EngineId>),
    /// Remove all log stores that the configuration has of this node.
    Remove(Uuid),
    /// Have the other servers store this server's hold on the feature level. Any server accepts this request.
    Hold,
    /// Finish an upgrade by raising the feature level to the highest one.
    Finish,
}

impl Role {
    /// Hands leadership to a voter, or to the one whose log reaches furthest.
    pub(crate) fn transfer_leadership(
        &mut self,
        ticket: Ticket,
        to: Option<Uuid>,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.settled()) else {
            return effects.push(super::no_leader(ticket));
        };
        let voters = &replica.status().members.voters;
        let successor = to.map(|to| voters.iter().find(|voter| voter.node == to && voter.engine != self.engine));
        let refused = match successor {
            Some(None) => to.map(OperationError::NotAVoter),
            Some(Some(successor)) if !self.standing(successor).is_alive() => Some(OperationError::NoHeir),
            Some(Some(_)) => None,
            None => self.successor(now).is_none().then_some(OperationError::NoHeir),
        };
        let goal = Goal::Transfer(successor.flatten().map(|successor| successor.engine));
        self.begin_operation(ticket, goal, refused, now, effects);
    }

    /// Removes a server from the configuration.
    pub(crate) fn remove_server(&mut self, ticket: Ticket, node: Uuid, now: Instant, effects: &mut Vec<Effect>) {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.settled()) else {
            return effects.push(super::no_leader(ticket));
        };
        let members = &replica.status().members;
        let left: Vec<_> = members.voters.iter().filter(|voter| voter.node != node).copied().collect();
        let living = count_alive(&left, &self.servers);
        let refused = if members.all().all(|member| member.node != node) {
            Some(OperationError::NotFound(node))
        } else if left.len() < members.voters.len() && !keeps_quorum(living, left.len()) {
            Some(OperationError::Quorum { server: node, alive: living, voters: left.len() })
        } else {
            None
        };
        self.begin_operation(ticket, Goal::Remove(node), refused, now, effects);
    }

    pub(crate) fn upgrade(&mut self, ticket: Ticket, order: UpgradeOrder, now: Instant, effects: &mut Vec<Effect>) {
        let Some(replica) = self.replica.as_ref() else {
            return effects.push(super::no_leader(ticket));
        };
        match order {
            UpgradeOrder::Status => effects.push(Effect::Answer { ticket, answer: self.upgrade_answer(now) }),
            UpgradeOrder::Hold if !replica.serves() => effects.push(super::no_leader(ticket)),
            UpgradeOrder::Hold => {
                self.begin_hold();
                self.begin_operation(ticket, Goal::Hold, None, now, effects);
            }
            UpgradeOrder::Finish if !replica.settled() => effects.push(super::no_leader(ticket)),
            UpgradeOrder::Finish => {
                let level = FEATURE_LEVEL;
                let behind = self.server_levels().into_iter().find(|server| server.level < Some(level));
                let refused = behind.map(|server| OperationError::NotUpgraded { server: server.name, level });
                let refused = if self.feature_level() < level { refused } else { None };
                self.begin_operation(ticket, Goal::Finish, refused, now, effects);
            }
        }
    }

    fn upgrade_answer(&mut self, now: Instant) -> Answer {
        Answer::Upgrade(Box::new(self.upgrade_status(now)))
    }

    fn begin_operation(
        &mut self,
        ticket: Ticket,
        goal: Goal,
        refused: Option<OperationError>,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        let full = (self.operations.len() >= ORDERS_MAX).then_some(OperationError::TooMany);
        if let Some(why) = refused.or(full) {
            return effects.push(Effect::Answer { ticket, answer: Answer::CannotOperate(why) });
        }
        self.operations.push(Operation {
            ticket,
            goal,
            deadline: now + TIMEOUT,
            next_try: now,
            proposed: false,
            timeout_error: OperationError::Late,
        });
    }

    /// Advances every operation, and answers those that are done.
    pub(super) fn advance_operations(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        for mut operation in std::mem::take(&mut self.operations) {
            match self.advance_operation(&mut operation, now, effects) {
                Some(answer) => effects.push(Effect::Answer { ticket: operation.ticket, answer }),
                None => self.operations.push(operation),
            }
        }
    }

    fn advance_operation(
        &mut self,
        operation: &mut Operation,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) -> Option<Answer> {
        let status = self.replica.as_ref()?.status().clone();
        match operation.goal {
            Goal::Transfer(_) if !status.leading => return Some(Answer::Transferred),
            Goal::Remove(node)
                if status.leading && !status.changing && status.members.all().all(|member| member.node != node) =>
            {
                return Some(Answer::Done);
            }
            // The request is repeated at the new leader, unless the server may have been removed already.
            Goal::Remove(_) if !status.leading && operation.proposed => return Some(Answer::Unknown),
            Goal::Remove(_) if !status.leading => return Some(Answer::Unserved(Unserved::NoLeader)),
            Goal::Hold if self.is_hold_shared() => return Some(self.upgrade_answer(now)),
            Goal::Hold if now >= operation.deadline => {
                return Some(Answer::CannotOperate(OperationError::HoldUnconfirmed));
            }
            Goal::Finish if self.feature_level() >= FEATURE_LEVEL => return Some(self.upgrade_answer(now)),
            Goal::Finish if !status.leading => return Some(Answer::Unserved(Unserved::NoLeader)),
            _ if now >= operation.deadline => return Some(Answer::CannotOperate(operation.timeout_error.clone())),
            _ => {}
        }
        if now >= operation.next_try {
            self.attempt_operation(operation, now, effects);
        }
        None
    }

    fn attempt_operation(&mut self, operation: &mut Operation, now: Instant, effects: &mut Vec<Effect>) {
        let offered = match operation.goal {
            Goal::Transfer(Some(successor)) => Some(successor),
            Goal::Remove(node) if node != self.config.me => None,
            Goal::Hold | Goal::Finish => None,
            Goal::Transfer(None) | Goal::Remove(_) => self.successor(now),
        };

        let Some(replica) = &mut self.replica else { return };
        if let Some(successor) = offered {
            operation.next_try = now + TRANSFER_INTERVAL;
            // The transfer may be refused; it is tried again at `next_try`.
            let _ = replica.transfer(successor, now, effects);
        } else if let Goal::Remove(node) = operation.goal {
            let mut target = replica.status().members.clone();
            target.voters.retain(|voter| voter.node != node);
            target.learners.retain(|learner| learner.node != node);
            let earlier = std::mem::replace(&mut operation.timeout_error, OperationError::Late);
            match replica.reconfigure(&target, now) {
                Ok(()) => {
                    operation.proposed = true;
                    operation.next_try = operation.deadline;
                }
                Err(ReconfigurationError::NoQuorum { mut responsive }) => {
                    // Report the highest count so far: a quorum check that has just restarted has no responses yet.
                    if let OperationError::UnresponsiveVoters { responsive: before, .. } = earlier {
                        responsive = responsive.max(before);
                    }
                    operation.timeout_error =
                        OperationError::UnresponsiveVoters { server: node, responsive, voters: target.voters.len() };
                }
                Err(ReconfigurationError::Refused(Refused::Unchanged | Refused::ChangePending | Refused::Busy)) => {}
                Err(refused) => tracing::debug!("a server is not removed now: {refused}"),
            }
        } else if matches!(operation.goal, Goal::Finish)
            && replica.propose(Command::FeatureLevel(FEATURE_LEVEL), now).is_ok()
        {
            operation.next_try = operation.deadline;
        }
    }
}
