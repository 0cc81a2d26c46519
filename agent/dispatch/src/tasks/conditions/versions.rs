//! Finds the agents that the servers do not support, and those for which the feature level must not rise by itself.

use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, perform};
use crate::servers::gossip;
use lictor_api::call::AgentAction;
use lictor_base::list::short_list;
use lictor_catalog::command::{CREDENTIALS_LEVEL, FEATURE_LEVEL};
use lictor_catalog::model::{Condition, ConditionKind, SERF_HEALTH, Status};
use lictor_core::upgrade::PREVIOUS_RELEASE;
use lictor_core::view::View;
use lictor_gossip::Member;
use std::collections::{BTreeMap, BTreeSet};

/// The versions before the previous release.
const OUTDATED: [&str; 2] = ["0.1.0", "0.2.0"];

/// The names of the live client agents that report one of these versions.
fn agents_of<'a>(versions: &[&str], view: &'a View, members: &'a [Member]) -> BTreeSet<&'a str> {
    let has_version = |labels: &BTreeMap<String, String>, key| {
        labels.get(key).is_some_and(|version| versions.contains(&version.as_str()))
    };
    let clients = members.iter().filter(|member| member.is_live() && !member.is_server() && !member.is_foreign());
    let clients = clients.filter(|member| has_version(&member.tags, "lictor"));

    // An agent without gossip has its version in its node.
    let store = &view.store;
    let nodes = store.nodes_without_gossip().filter(|node| has_version(&node.meta, "lictor-version"));
    let is_live = |name: &&str| store.check(name, SERF_HEALTH).is_some_and(|check| check.status != Status::Critical);
    let nodes = nodes.map(|node| node.name.as_str()).filter(is_live);

    clients.map(|member| member.name.as_str()).chain(nodes).collect()
}

/// The leader names the live client agents that the servers do not support.
pub(super) fn outdated_agents(view: &View, members: &[Member]) -> Option<Condition> {
    let names = view.leading.then(|| agents_of(&OUTDATED, view, members))?;
    (!names.is_empty()).then(|| Condition::new(ConditionKind::AgentOutdated, short_list(names.iter())))
}

/// What the state machine was last told.
#[derive(Default)]
pub(super) struct UpgradeDelay {
    is_delayed: bool,
}

impl UpgradeDelay {
    /// Every server delays the rise, so that a new leader knows at once. Only the leader reports what all of them see.
    pub(super) async fn update<H: Host>(&mut self, host: &H) -> Option<Condition> {
        let view = host.view();
        let local = host.local();
        let can_rise = host.facts().config.server
            && (1..CREDENTIALS_LEVEL).contains(&view.store.feature_level())
            && gossip::all_servers_offer(host, FEATURE_LEVEL);
        let mut unproved = host.state().unproved_callers.recent(host.now());
        let previous = if can_rise { agents_of(&[PREVIOUS_RELEASE], &view, &local.members) } else { BTreeSet::new() };
        unproved.retain(|name| can_rise && !previous.contains(name.as_str()));

        let is_delayed = !previous.is_empty() || !unproved.is_empty();
        if is_delayed != self.is_delayed && perform(host, AgentAction::DelayUpgrade(is_delayed), CALL_TIMEOUT).await {
            self.is_delayed = is_delayed;
        }

        let mut details = Vec::new();
        if view.leading && !previous.is_empty() {
            details.push(format!("on {PREVIOUS_RELEASE}: {}", short_list(previous.iter())));
        }
        if !unproved.is_empty() {
            details.push(format!("without a credential for the server port: {}", short_list(unproved.iter())));
        }
        (!details.is_empty()).then(|| Condition::new(ConditionKind::UpgradeDelayed, details.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::Command;
    use std::net::SocketAddr;

    #[test]
    fn the_leader_names_the_live_agents_of_outdated_releases() {
        use lictor_catalog::model::{Check, NO_GOSSIP_META, Node};
        use lictor_gossip::MemberStatus::{Alive, Left};
        let labels = |pairs: &[(&str, &str)]| pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect();

        let members = [("old", "0.2.0", Alive), ("gone", "0.1.0", Left), ("previous", "0.3.0", Alive)];
        let members = members.map(|(name, version, status)| Member {
            id: uuid::Uuid::nil(),
            name: name.into(),
            address: SocketAddr::from(([10, 0, 0, 1], 8301)),
            status,
            tags: std::sync::Arc::new(labels(&[("lictor", version)])),
        });

        let mut view = View { leading: true, ..View::default() };
        for (index, name, status) in [(1, "remote", Status::Passing), (2, "silent", Status::Critical)] {
            let meta = labels(&[NO_GOSSIP_META, ("lictor-version", "0.2.0")]);
            let node =
                Node { id: Some(uuid::Uuid::from_u128(index.into())), name: name.into(), meta, ..Node::default() };
            let checks = vec![Check { node: name.into(), id: SERF_HEALTH.into(), status, ..Check::default() }];
            let command = Command::Register(Box::new(lictor_catalog::Register { node, checks, ..Default::default() }));
            let entry = lictor_catalog::command::Entry { time_ms: 0, id: 0, command };
            view.store.apply(lictor_catalog::Index(index), &entry);
        }

        assert_eq!(outdated_agents(&view, &members).unwrap().detail, short_list(["old", "remote"].iter()));
        assert_eq!(outdated_agents(&View { leading: false, ..view }, &members), None);
    }
}
