//! Classifies servers by their state in gossip. Removal, promotion, `leave`, `remove-peer`, recovery, upgrades and the
//! reports of health all use this, so that they agree.

use super::tags::ServerTags;
use lictor_consensus::Member as Voter;
use lictor_gossip::{Member, MemberStatus};

/// What gossip says of a voter or learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Alive,
    /// The server runs, and waits to be removed.
    Leaving,
    /// The server has missed a probe.
    Suspect,
    /// The server's node runs, but has not proved yet that it is this server.
    Unconfirmed,
    /// The server's node has failed, is unknown, or runs with another log.
    Failed,
    /// The server's node has left, or runs as a client agent.
    Retired,
}

impl Standing {
    /// The standing of a server whose node is `member`; pass `None` if gossip does not know the node.
    pub fn of_node(member: Option<&Member>) -> Self {
        let Some(member) = member else { return Self::Failed };
        match (member.status, ServerTags::of(member)) {
            (MemberStatus::Left, _) => Self::Retired,
            (MemberStatus::Dead, _) => Self::Failed,
            (_, None) if member.tags.is_empty() || member.is_server() => Self::Unconfirmed,
            (_, None) => Self::Retired,
            (MemberStatus::Suspect, _) => Self::Suspect,
            (MemberStatus::Alive, Some(tags)) if tags.leaving => Self::Leaving,
            (MemberStatus::Alive, Some(_)) => Self::Alive,
        }
    }

    pub(super) fn of(voter: &Voter, gossip: &[Member]) -> Self {
        let member = gossip.iter().find(|member| member.id == voter.node);
        let engine = member.and_then(ServerTags::of).and_then(|tags| tags.engine);
        match Self::of_node(member) {
            standing if standing.is_running() && engine.is_some_and(|engine| engine != voter.engine) => Self::Failed,
            standing => standing,
        }
    }

    /// Whether the server counts towards a quorum.
    pub(super) const fn is_alive(self) -> bool {
        matches!(self, Self::Alive | Self::Leaving)
    }

    /// Whether the server is alive, or suspect but not declared failed yet.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::Alive | Self::Leaving | Self::Suspect)
    }
}

/// How many of these voters count towards a quorum.
pub(super) fn count_alive(voters: &[Voter], gossip: &[Member]) -> usize {
    voters.iter().filter(|voter| Standing::of(voter, gossip).is_alive()).count()
}
