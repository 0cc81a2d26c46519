//! How this agent leaves its cluster, and makes a failed member leave.

use super::{Agent, LEAVE_TIMEOUT};
use crate::effect::{Answer, Effect, ExitReason, Ticket};
use crate::server::role::Role;
use lictor_base::time::Instant;
use std::time::Duration;

/// Maximum time that a leave waits to read service tags from the catalog (`EnableTagOverride`).
const TAGS_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a leaving leader offers leadership again. If no other server takes it before the leave ends, the others
/// elect.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);
/// Time reserved for leaving gossip, even if this server still leads or votes. An agent without gossip has as long to
/// remove its node.
const GOSSIP_LEAVE_TIME: Duration = Duration::from_secs(5);

/// A leave in progress, and the requests to answer when it is done.
pub(super) struct PendingLeave {
    tickets: Vec<Ticket>,
    pub(super) deadline: Instant,
    /// When to try the next leadership transfer; a failed one is repeated.
    next_transfer: Instant,
    started: Instant,
    /// Whether the agent stops even if the other voters need it for their quorum.
    is_unconditional: bool,
}

impl Agent {
    pub(super) fn force_leave(&mut self, now: Instant, node: &str, prune: bool) -> Answer {
        if let Some(wan) = &mut self.wan {
            wan.force_leave(now, &format!("{node}.{}", self.facts.config.datacenter), prune);
        }
        match self.gossip.force_leave(now, node, prune) {
            Ok(()) => Answer::Done,
            Err(unknown) => Answer::UnknownMember(unknown.0),
        }
    }

    pub(super) fn leave(&mut self, now: Instant, ticket: Ticket, is_unconditional: bool, effects: &mut Vec<Effect>) {
        if self.leaving.is_none() {
            tracing::info!("leaving the cluster");
            self.registry.resync(now);
        }
        let leaving = self.leaving.get_or_insert(PendingLeave {
            tickets: Vec::new(),
            deadline: now + LEAVE_TIMEOUT,
            started: now,
            next_transfer: now,
            is_unconditional,
        });
        leaving.tickets.push(ticket);
        leaving.is_unconditional |= is_unconditional;
        self.continue_leave(now, effects);
    }

    /// Advances the leave. A leader first hands leadership over, so that writes do not stop for an election. A voter
    /// first waits for its removal from the voters, so that the others keep a quorum.
    pub(super) fn continue_leave(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(leaving) = &mut self.leaving else { return };
        let is_overdue = now + GOSSIP_LEAVE_TIME >= leaving.deadline;
        if !leaving.is_unconditional
            && let Some(role) = &mut self.role
            && let Some(refusal) = role.leave_refusal(is_overdue)
        {
            tracing::warn!("{refusal}");
            role.cancel_leave();
            let tickets = self.leaving.take().into_iter().flat_map(|leaving| leaving.tickets);
            effects.extend(
                tickets.map(|ticket| Effect::Answer { ticket, answer: Answer::CannotOperate(refusal.clone()) }),
            );
            return;
        }

        // Wait to adopt overridden tags from the catalog: the leader is about to remove this node, and them with it.
        if now < leaving.started + TAGS_TIMEOUT && self.registry.awaits_tags() {
            return;
        }
        if !self.facts.config.gossips && self.registry.remove_node(now) {
            if now < leaving.started + GOSSIP_LEAVE_TIME {
                return;
            }
            tracing::warn!("no server has confirmed the leave, so this node may stay in the catalog as failed");
        }

        let may_transfer = now >= leaving.next_transfer;
        if may_transfer {
            leaving.next_transfer = now + TRANSFER_INTERVAL;
        }
        let waits = self.role.as_mut().is_some_and(|role| role.waits_to_leave(may_transfer, now, effects));
        if !waits || is_overdue {
            // Leaving gossip cannot be undone, and anti-entropy must not register the node again.
            leaving.is_unconditional = true;
            self.registry.stop_syncing();
            self.gossip.leave(now);
            if let Some(wan) = &mut self.wan {
                wan.leave(now);
            }
        }
    }

    pub(super) fn finish_leave(&mut self, effects: &mut Vec<Effect>) {
        if let Some(leaving) = self.leaving.take() {
            if self.role.as_ref().is_some_and(Role::needs_removal) {
                tracing::warn!(
                    "this server stops while it is still a voter: if the others have no leader, start it again"
                );
            }
            let tickets = leaving.tickets.into_iter();
            effects.extend(tickets.map(|ticket| Effect::Answer { ticket, answer: Answer::Done }));
            self.exit_reason = Some(ExitReason::Left);
        }
    }
}
