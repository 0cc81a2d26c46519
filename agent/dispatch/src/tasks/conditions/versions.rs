//! Finds the agents that the servers do not support.

use lictor_base::list::short_list;
use lictor_catalog::model::{Condition, ConditionKind, SERF_HEALTH, Status};
use lictor_core::view::View;
use lictor_gossip::Member;
use std::collections::{BTreeMap, BTreeSet};

/// The versions before the previous release.
const OUTDATED: [&str; 3] = ["0.1.0", "0.2.0", "0.3.0"];

/// The leader names the live client agents that the servers do not support.
pub(super) fn outdated_agents(view: &View, members: &[Member]) -> Option<Condition> {
    if !view.leading {
        return None;
    }

    let is_outdated = |labels: &BTreeMap<String, String>, key| {
        labels.get(key).is_some_and(|version| OUTDATED.contains(&version.as_str()))
    };
    let clients = members.iter().filter(|member| member.is_live() && !member.is_server() && !member.is_foreign());
    let clients = clients.filter(|member| is_outdated(&member.tags, "lictor"));

    // An agent without gossip has its version in its node.
    let store = &view.store;
    let nodes = store.nodes_without_gossip().filter(|node| is_outdated(&node.meta, "lictor-version"));
    let is_live = |name: &&str| store.check(name, SERF_HEALTH).is_some_and(|check| check.status != Status::Critical);
    let nodes = nodes.map(|node| node.name.as_str()).filter(is_live);

    let names: BTreeSet<_> = clients.map(|member| member.name.as_str()).chain(nodes).collect();
    (!names.is_empty()).then(|| Condition::new(ConditionKind::AgentOutdated, short_list(names.iter())))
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

        let members = [("old", "0.3.0", Alive), ("gone", "0.1.0", Left), ("previous", "0.4.0", Alive)];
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
