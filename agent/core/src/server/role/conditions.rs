//! The problems that a server finds with the other servers and with its settings.

use super::Role;
use crate::server::standing::Standing;
use crate::server::tags::ServerTags;
use crate::server::voters::intended_size;
use crate::upgrade::PREVIOUS_RELEASE;
use lictor_base::time::format_duration;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_catalog::{Autopilot, Index, Store};
use lictor_gossip::Member;

impl Role {
    pub(crate) fn voter_conditions(&self) -> Vec<Condition> {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.serves()) else { return Vec::new() };
        let store = replica.store();
        let mut found = vec![(ConditionKind::SettingOverridden, overridden(&self.config.autopilot, store.autopilot()))];
        if replica.settled() {
            found.push((ConditionKind::VoterLost, self.lost_voters(store)));
            found.push((ConditionKind::ServerUnauthorized, self.unadmitted_servers()));
            let voters = &replica.status().members.voters;
            let intended = intended_size(voters, &self.servers, store.autopilot());
            let shortage = (voters.len() < intended).then(|| format!("{} of {intended} servers vote", voters.len()));
            found.push((ConditionKind::TooFewServers, Vec::from_iter(shortage)));
        }
        found.retain(|(_, details)| !details.is_empty());
        found.into_iter().map(|(kind, details)| Condition::new(kind, details.join("; "))).collect()
    }

    /// The condition that lists the live servers that do not support the required feature level, if there are any.
    pub(crate) fn outdated_condition(&self) -> Option<Condition> {
        let level_min = self.config.level_min();
        // A follower leaves this report to its leader.
        if self.replica.as_ref().is_some_and(|replica| replica.serves() && !replica.settled()) {
            return None;
        }

        let needed = self.needed_level();
        let describe = |member: &Member| {
            let offered = ServerTags::of(member)?.level;
            (offered < needed).then(|| format!("{} supports feature level {offered}, and needs {needed}", member.name))
        };
        let mut details = Vec::from_iter(self.servers.iter().filter(|member| member.is_live()).filter_map(describe));
        if details.is_empty() {
            return None;
        }

        if self.feature_level() < level_min {
            details.push(format!(
                "upgrade all servers to {PREVIOUS_RELEASE} first, or stop all servers and start them with this release"
            ));
        }
        Some(Condition::new(ConditionKind::ServerOutdated, details.join("; ")))
    }

    /// The failed voters that have no node in the catalog, which would report the failure.
    fn lost_voters(&self, store: &Store) -> Vec<String> {
        let voters = self.replica.iter().flat_map(|replica| &replica.status().members.voters);
        voters
            .filter(|voter| self.standing(voter) == Standing::Failed && store.node_by_id(voter.node).is_none())
            .map(|voter| format!("the server with the ID {} is down, and still counts as a voter", voter.node))
            .collect()
    }
}

/// The configured settings that differ from both the default and the stored value.
fn overridden(configured: &Autopilot, stored: &Autopilot) -> Vec<String> {
    if stored.create_index == Index(0) {
        return Vec::new();
    }
    let values = |settings: &Autopilot| {
        [
            ("cleanup_dead_servers", settings.cleanup_dead_servers.to_string()),
            ("last_contact_threshold", format_duration(settings.last_contact_threshold)),
            ("max_trailing_logs", settings.max_trailing_logs.to_string()),
            ("min_quorum", settings.min_quorum.to_string()),
            ("server_stabilization_time", format_duration(settings.server_stabilization_time)),
        ]
    };
    let defaults = values(&Autopilot::default());
    std::iter::zip(values(configured), values(stored))
        .filter(|(configured, stored)| configured != stored && !defaults.contains(configured))
        .map(|((key, configured), (_, stored))| {
            format!("autopilot.{key} is configured as {configured}, but the cluster has stored {stored}")
        })
        .collect()
}
