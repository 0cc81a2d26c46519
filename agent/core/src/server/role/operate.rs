//! Orders of an operator to the leader: to hand leadership over, to remove a server, or to finish an upgrade. An order
//! is answered when it is done, was refused, or has timed out.
//!
//! A voter is never removed if the living ones would not be a majority without it. The leader never removes itself: it
//! hands over first, and its successor removes it.

use super::{Role, alive};
use crate::effect::{Answer, Effect, Ticket};
use crate::order::{CannotOperate, ORDERS_MAX, TIMEOUT};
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
const OFFER_AGAIN: Duration = Duration::from_secs(1);
/// An order under way.
pub(super) struct Order {
    ticket: Ticket,
    want: Want,
    deadline: Instant,
    next_try: Instant,
    /// The engine accepted it: it may still happen if this server no longer leads.
    proposed: bool,
}

#[derive(Clone, Copy)]
enum Want {
    /// To this voter, or to the one whose log reaches furthest.
    Transfer(Option<EngineId>),
    /// All log stores that the configuration has of this node.
    Remove(Uuid),
    /// That the other servers store this one's hold. Any server takes this order.
    Hold,
    /// The highest feature level.
    Finish,
}

impl Role {
    /// Hands leadership to a voter, or to the one whose log reaches furthest.
    pub fn transfer_leadership(&mut self, ticket: Ticket, to: Option<Uuid>, now: Instant, effects: &mut Vec<Effect>) {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.settled()) else {
            return effects.push(super::no_leader(ticket));
        };
        let voters = &replica.status().members.voters;
        let heir = to.map(|to| voters.iter().find(|voter| voter.node == to && voter.engine != self.engine));
        let refused = match heir {
            Some(None) => to.map(CannotOperate::NotAVoter),
            Some(Some(heir)) if !alive(&self.members, heir) => Some(CannotOperate::NoHeir),
            Some(Some(_)) => None,
            None => self.heir(now).is_none().then_some(CannotOperate::NoHeir),
        };
        let want = Want::Transfer(heir.flatten().map(|heir| heir.engine));
        self.order(ticket, want, refused, now, effects);
    }

    /// Removes a server from the configuration.
    pub fn remove_server(&mut self, ticket: Ticket, node: Uuid, now: Instant, effects: &mut Vec<Effect>) {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.settled()) else {
            return effects.push(super::no_leader(ticket));
        };
        let members = &replica.status().members;
        let left: Vec<_> = members.voters.iter().filter(|voter| voter.node != node).copied().collect();
        let living = left.iter().filter(|voter| alive(&self.members, voter)).count();
        let refused = if members.all().all(|member| member.node != node) {
            Some(CannotOperate::NotFound(node))
        } else if left.len() < members.voters.len() && !keeps_quorum(living, left.len()) {
            Some(CannotOperate::Quorum { server: node, alive: living, voters: left.len() })
        } else {
            None
        };
        self.order(ticket, Want::Remove(node), refused, now, effects);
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
                self.order(ticket, Want::Hold, None, now, effects);
            }
            UpgradeOrder::Finish if !replica.settled() => effects.push(super::no_leader(ticket)),
            UpgradeOrder::Finish => {
                let level = FEATURE_LEVEL;
                let behind = self.server_levels().into_iter().find(|server| server.level < Some(level));
                let refused = behind.map(|server| CannotOperate::NotUpgraded { server: server.name, level });
                self.order(ticket, Want::Finish, refused.filter(|_| self.feature_level() < level), now, effects);
            }
        }
    }

    fn upgrade_answer(&mut self, now: Instant) -> Answer {
        Answer::Upgrade(Box::new(self.upgrade_status(now)))
    }

    fn order(
        &mut self,
        ticket: Ticket,
        want: Want,
        refused: Option<CannotOperate>,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) {
        let full = (self.orders.len() >= ORDERS_MAX).then_some(CannotOperate::TooMany);
        if let Some(why) = refused.or(full) {
            return effects.push(Effect::Answer { ticket, answer: Answer::CannotOperate(why) });
        }
        self.orders.push(Order { ticket, want, deadline: now + TIMEOUT, next_try: now, proposed: false });
    }

    /// Continues every order, and answers those that are done.
    pub(super) fn carry_out_orders(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        for mut order in std::mem::take(&mut self.orders) {
            match self.carry_out_order(&mut order, now, effects) {
                Some(answer) => effects.push(Effect::Answer { ticket: order.ticket, answer }),
                None => self.orders.push(order),
            }
        }
    }

    fn carry_out_order(&mut self, order: &mut Order, now: Instant, effects: &mut Vec<Effect>) -> Option<Answer> {
        let status = self.replica.as_ref()?.status().clone();
        match order.want {
            Want::Transfer(_) if !status.leading => return Some(Answer::Transferred),
            Want::Remove(node)
                if status.leading && !status.changing && status.members.all().all(|member| member.node != node) =>
            {
                return Some(Answer::Done);
            }
            // The call is repeated at the new leader, unless the server may have been removed already.
            Want::Remove(_) if !status.leading && order.proposed => return Some(Answer::Unknown),
            Want::Remove(_) if !status.leading => return Some(Answer::Unserved(Unserved::NoLeader)),
            Want::Hold if self.is_hold_shared() => return Some(self.upgrade_answer(now)),
            Want::Hold if now >= order.deadline => return Some(Answer::CannotOperate(CannotOperate::HoldUnconfirmed)),
            Want::Finish if self.feature_level() >= FEATURE_LEVEL => return Some(self.upgrade_answer(now)),
            Want::Finish if !status.leading => return Some(Answer::Unserved(Unserved::NoLeader)),
            _ if now >= order.deadline => return Some(Answer::CannotOperate(CannotOperate::Late)),
            _ => {}
        }
        if now >= order.next_try {
            self.try_order(order, now, effects);
        }
        None
    }

    fn try_order(&mut self, order: &mut Order, now: Instant, effects: &mut Vec<Effect>) {
        let offered = match order.want {
            Want::Transfer(Some(heir)) => Some(heir),
            Want::Remove(node) if node != self.config.me => None,
            Want::Hold | Want::Finish => None,
            Want::Transfer(None) | Want::Remove(_) => self.heir(now),
        };
        let Some(replica) = &mut self.replica else { return };
        if let Some(heir) = offered {
            order.next_try = now + OFFER_AGAIN;
            // Refused while another change runs; it is offered again.
            let _ = replica.transfer(heir, now, effects);
        } else if let Want::Remove(node) = order.want {
            let mut wish = replica.status().members.clone();
            wish.voters.retain(|voter| voter.node != node);
            wish.learners.retain(|learner| learner.node != node);
            match replica.change(&wish) {
                Ok(()) => (order.proposed, order.next_try) = (true, order.deadline),
                Err(Refused::Unchanged | Refused::ChangePending | Refused::Busy) => {}
                Err(refused) => tracing::debug!("a server is not removed now: {refused}"),
            }
        } else if matches!(order.want, Want::Finish)
            && replica.propose(Command::FeatureLevel(FEATURE_LEVEL), now).is_ok()
        {
            order.next_try = order.deadline;
        }
    }
}
