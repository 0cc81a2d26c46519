//! The conditions (problems of this agent) that the state machine finds, and when it looks for them.

use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::facts::Facts;
use lictor_gossip::{Diagnosis, JoinError, JoinRefused, Member, Reachability};
use std::net::SocketAddr;
use std::time::Duration;

/// The gossip tag with the conditions that an agent may be unable to write to the catalog.
pub const CONDITION_TAG: &str = "condition";
/// Interval between two searches for conditions. Just under `TURN_INTERVAL_MAX`, so that no idle turn skips one.
const INTERVAL: Duration = Duration::from_millis(900);

#[derive(Debug, Default)]
pub(crate) struct ConditionMonitor {
    next: Instant,
    found: Vec<Condition>,
}

impl ConditionMonitor {
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.next
    }

    /// Returns the conditions if they have changed.
    pub(crate) fn update(&mut self, now: Instant, found: Vec<Condition>) -> Option<Vec<Condition>> {
        self.next = now + INTERVAL;
        if found == self.found {
            return None;
        }
        self.found.clone_from(&found);
        Some(found)
    }
}

/// The condition of an agent that cannot join through `member`.
pub fn of_join(member: SocketAddr, error: &JoinError) -> Condition {
    let kind = match error {
        JoinError::Refused(JoinRefused::Key | JoinRefused::NeedsKey | JoinRefused::NoKey) => ConditionKind::GossipKey,
        JoinError::Refused(JoinRefused::Datacenter { .. }) => ConditionKind::Datacenter,
        JoinError::Refused(JoinRefused::Name { .. }) => ConditionKind::NameConflict,
        JoinError::Refused(JoinRefused::NoCluster) => ConditionKind::NoServers,
        JoinError::Refused(_) | JoinError::Unreadable => ConditionKind::JoinRefused,
        _ => ConditionKind::NoServers,
    };
    Condition::new(kind, format!("cannot join {member}: {error}"))
}

pub(crate) fn of_gossip(diagnosis: Diagnosis, members: &[Member], facts: &Facts) -> Vec<Condition> {
    let Diagnosis { reachability, join_error, refused_joiners, links, namesake } = diagnosis;
    let config = &facts.config;
    let address = SocketAddr::new(config.addresses.advertise, config.ports.serf_lan);
    let mut found = Vec::new();

    // A single server may be a whole cluster, whatever `lictor join` was asked to do.
    let needs_members = !config.server || !config.join.retry_join.is_empty();
    let join = if needs_members { join_error.map(|(member, error)| of_join(member, &error)) } else { None };
    found.extend(join.filter(|join| !config.server || join.kind() != Some(ConditionKind::NoServers)));

    found.extend(match reachability {
        Reachability::Full => None,
        Reachability::TcpOnly => Some(Condition::new(
            ConditionKind::UdpBlocked,
            format!("the other members answer probes from {address} over TCP, but not over UDP"),
        )),
        Reachability::None => Some(Condition::new(
            ConditionKind::Unreachable,
            format!("this agent reaches the other members, but nothing arrives at its advertised address {address}"),
        )),
    });

    found.extend(links.first().map(|(name, lineage)| {
        Condition::new(
            ConditionKind::OtherCluster,
            format!("this agent was joined with {name}, which belongs to cluster {lineage}"),
        )
    }));
    found.extend(namesake.map(|other| {
        Condition::new(ConditionKind::NameConflict, format!("the live agent at {other} has this name too"))
    }));

    let is_member = |joiner| members.iter().any(|member| member.address == joiner && member.is_live());
    let refused = refused_joiners.iter().filter(|(joiner, ..)| !is_member(*joiner));
    let refused: Vec<_> = refused.map(|(joiner, name, why)| format!("{name:?} at {joiner} was told: {why}")).collect();
    if !refused.is_empty() {
        found.push(Condition::new(ConditionKind::JoinerRefused, refused.join("; ")));
    }
    found
}
