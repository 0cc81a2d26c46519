//! Decides which cluster owns each node, and what must be written to its mirror in the other cluster.

use super::diff::{Rows, mirror_mark_removals, removal};
use super::servers;
use lictor_api::http::bridge::Machines;
use lictor_base::time::Instant;
use lictor_catalog::bridge::MIRROR;
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Command, Deregister, Node, Status, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long mirrored rows are kept without an original while their agent may be about to register, as after a restore.
const REGISTRATION_DELAY: Duration = Duration::from_secs(30);
/// How long a node's rows are left alone until gossip learns of its agent, which can register before that.
const GOSSIP_DELAY: Duration = Duration::from_secs(3);
/// How long a node may have a live agent in both clusters. This is longer than gossip takes to detect a killed agent.
const OVERLAP_MAX: Duration = Duration::from_secs(60);
/// Minimum number of nodes that must lose instances before the removal needs the operator's confirmation.
const MASS_LOSS_NODES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cluster {
    Consul,
    Lictor,
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) is_alive: bool,
    pub(super) is_server: bool,
}

/// One cluster, as it was read. Names are in lower case.
#[derive(Clone, Default)]
pub(super) struct ClusterState {
    pub(super) store: Store,
    pub(super) members: BTreeMap<Arc<str>, Member>,
    /// Nodes whose rows are not all understood, with the reason.
    pub(super) unreadable: BTreeMap<Arc<str>, String>,
}

impl ClusterState {
    fn original(&self, name: &str) -> Option<&Arc<Node>> {
        self.store.node(name).filter(|node| !node.is_mirror())
    }

    pub(super) fn has_live_member(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| member.is_alive)
    }

    /// Whether the node's agent has left or failed. If so, the absence of its rows is not a loss of data.
    fn has_former_member(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| !member.is_alive)
    }

    fn is_server(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| member.is_server)
    }

    /// Whether the node's agent is alive. Only valid for Consul, whose leader may know an agent that the queried server
    /// does not. In lictor, the checks of restored nodes pass too.
    pub(super) fn has_live_agent(&self, name: &str) -> bool {
        self.has_live_member(name)
            || self.store.check(name, SERF_HEALTH).is_some_and(|check| check.status == Status::Passing)
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    /// Removes a former agent from gossip. While it is listed there, its cluster would remove the mirror or make it
    /// critical.
    Prune(String),
    /// Executes these writes in order.
    Write(Vec<Command>),
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The actions, each with its cluster and node name. They are independent of each other.
    pub(super) actions: Vec<(Cluster, Arc<str>, Action)>,
    pub(super) machines: Machines,
    pub(super) problems: Vec<String>,
}

/// Why a node is not mirrored.
#[derive(Debug, thiserror::Error)]
enum MirrorError {
    #[error("it is alive on both sides; stop one of its agents")]
    AliveOnBothSides,
    #[error("{0} has its ID on the other side")]
    SameId(String),
    #[error("it is a server on the other side")]
    Server,
}

/// What a node waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// The node waits for one of the clusters to register it.
    Owner,
    /// The node waits for the gossip of the cluster that has its rows to learn of its agent.
    Gossip,
    /// The node waits for one of its two live agents to stop.
    OneSide,
    /// The node waits for the agent that has taken over its mirror to remove the mirror's marks.
    Takeover,
}

#[derive(Default)]
pub(super) struct Planner {
    now: Instant,
    /// When each wait began, for this pass and for the last.
    waits: BTreeMap<(Arc<str>, Wait), Instant>,
    former_waits: BTreeMap<(Arc<str>, Wait), Instant>,
}

impl Planner {
    pub(super) fn plan(
        &mut self,
        consul: &ClusterState,
        lictor: &ClusterState,
        now: Instant,
        is_confirmed: bool,
    ) -> Plan {
        self.now = now;
        self.former_waits = std::mem::take(&mut self.waits);

        let names = |side: &ClusterState| {
            Vec::from_iter(side.store.nodes().map(|node| node.name.folded()).chain(side.members.keys().cloned()))
        };
        let mut plan = Plan::default();
        plan.problems.extend(
            consul.unreadable.iter().map(|(name, cause)| format!("Consul's node {name} is not understood: {cause}")),
        );

        for name in BTreeSet::from_iter([consul, lictor].into_iter().flat_map(names)) {
            let in_consul = consul.has_live_agent(&name);
            let in_lictor = lictor.has_live_member(&name);
            match (in_consul && !consul.is_server(&name), in_lictor && !lictor.is_server(&name)) {
                (true, true) => plan.machines.both.push(name.to_string()),
                (true, false) => plan.machines.consul.push(name.to_string()),
                (false, true) => plan.machines.lictor.push(name.to_string()),
                (false, false) => {}
            }

            if consul.unreadable.contains_key(&name) {
                continue;
            }
            if consul.is_server(&name) && lictor.is_server(&name) {
                plan.problems.extend(servers::conflict(&name, &consul.store, &lictor.store));
                continue;
            }

            // Unlike a restored node, a lictor agent's node is in lictor's gossip, or has been mirrored to Consul.
            let is_known =
                lictor.members.contains_key(&name) || consul.store.node(&name).is_some_and(|node| node.is_mirror());
            // Whether Consul owns the node, and whether lictor does.
            let owners = if in_consul || in_lictor {
                (in_consul, in_lictor)
            } else {
                (consul.original(&name).is_some(), lictor.original(&name).is_some() && is_known)
            };

            let actions = match owners {
                (true, false) => vec![
                    (Cluster::Consul, Ok(self.unmark(&name, consul))),
                    (Cluster::Lictor, self.mirror(&name, consul, lictor, Cluster::Lictor)),
                ],
                (false, true) => vec![
                    (Cluster::Lictor, Ok(self.unmark(&name, lictor))),
                    (Cluster::Consul, self.mirror(&name, lictor, consul, Cluster::Consul)),
                ],
                (false, false) => vec![
                    (Cluster::Consul, Ok(self.orphan(&name, lictor, consul))),
                    (Cluster::Lictor, Ok(self.orphan(&name, consul, lictor))),
                ],
                (true, true) if in_consul && self.waited(&name, Wait::OneSide) > OVERLAP_MAX => {
                    vec![(Cluster::Lictor, Err(MirrorError::AliveOnBothSides))]
                }
                (true, true) => Vec::new(),
            };
            for (cluster, action) in actions {
                match action {
                    Ok(action) => plan.actions.extend(action.map(|action| (cluster, Arc::clone(&name), action))),
                    Err(cause) => plan.problems.push(format!("the node {name} is not mirrored: {cause}")),
                }
            }
        }

        if !is_confirmed {
            withhold_mass_loss(&mut plan, lictor, &consul.store, Cluster::Consul);
            withhold_mass_loss(&mut plan, consul, &lictor.store, Cluster::Lictor);
        }
        plan
    }

    fn waited(&mut self, name: &Arc<str>, wait: Wait) -> Duration {
        let key = (Arc::clone(name), wait);
        let since = self.former_waits.get(&key).copied().unwrap_or(self.now);
        self.waits.insert(key, since);
        self.now.since(since)
    }

    fn mirror(
        &mut self,
        name: &Arc<str>,
        owner: &ClusterState,
        target: &ClusterState,
        cluster: Cluster,
    ) -> Result<Option<Action>, MirrorError> {
        let Some(node) = owner.store.node(name) else { return Ok(self.orphan(name, owner, target)) };
        // The owner still has only a mirror: the node's new agent has not registered yet.
        if node.is_mirror() {
            return Ok(None);
        }

        // Look for another node with this ID in the target: registering the mirror would rename it.
        let same_id = node
            .id
            .and_then(|id| target.store.node_by_id(id))
            .filter(|same_id| same_id.name.folded() != *name && !same_id.is_mirror());
        match (same_id, target.members.get(name)) {
            (Some(same_id), _) if !owner.is_server(name) => {
                return Err(MirrorError::SameId(same_id.name.to_string()));
            }
            (_, Some(member)) if member.is_server => return Err(MirrorError::Server),
            (_, Some(member)) => return Ok(Some(Action::Prune(member.name.clone()))),
            (_, None) => {}
        }

        if target.original(name).is_some() && self.waited(name, Wait::Gossip) < GOSSIP_DELAY {
            return Ok(None);
        }

        // Drop a conflicting ID: a server that was given another's files has that server's node ID.
        let node = &Node { id: if same_id.is_some() { None } else { node.id }, ..Node::clone(node) };
        let writes = Rows::mirror(&owner.store, node, owner.has_live_member(name)).writes(&target.store, cluster);
        Ok((!writes.is_empty()).then_some(Action::Write(writes)))
    }

    /// Removes the mirror marks from a node that an agent has taken over, since an agent without a token cannot do so.
    fn unmark(&mut self, name: &Arc<str>, owner: &ClusterState) -> Option<Action> {
        let node = owner.store.node(name)?;
        let writes = mirror_mark_removals(&owner.store, node);
        // The rows that a restore has brought are outdated, and the agent is about to replace them.
        let delay = if node.modify_index < owner.store.restore_index() { REGISTRATION_DELAY } else { GOSSIP_DELAY };
        (!writes.is_empty() && self.waited(name, Wait::Takeover) >= delay).then_some(Action::Write(writes))
    }

    /// Removes a node that has no original in `source`. That also ends its sessions.
    fn orphan(&mut self, name: &Arc<str>, source: &ClusterState, target: &ClusterState) -> Option<Action> {
        let node = target.store.node(name)?;
        let has_agent = target.store.check(name, SERF_HEALTH).is_some();
        // Leave an agent's node to its own cluster, unless the node came from a restore.
        if has_agent && (target.members.contains_key(name) || !source.has_former_member(name)) {
            return None;
        }
        let may_register = source.has_live_member(name) || !(node.is_mirror() || has_agent);
        (!may_register || self.waited(name, Wait::Owner) >= REGISTRATION_DELAY).then(|| Action::Write(removal(node)))
    }
}

/// If the plan removes most mirrored instances and gossip does not explain that, withholds the removals until the
/// operator confirms them. A source that has lost its data looks like one whose services have all ended.
fn withhold_mass_loss(plan: &mut Plan, source: &ClusterState, target: &Store, cluster: Cluster) {
    let usable = |node: &str| {
        let is_critical = target.check(node, MIRROR).is_some_and(|check| check.status == Status::Critical);
        if is_critical { 0 } else { target.services_of(node).count() }
    };
    let lost = |(to, name, action): &(Cluster, Arc<str>, Action)| match action {
        Action::Write(writes) if *to == cluster && !source.has_former_member(name) => {
            let removed = writes.iter().map(|write| match write {
                Command::Deregister(Deregister::Node(_)) => usable(name),
                Command::Deregister(Deregister::Service(..)) => 1,
                _ => 0,
            });
            let added = writes.iter().filter(|write| matches!(write, Command::Register(row) if row.service.is_some()));
            removed.sum::<usize>().saturating_sub(added.count())
        }
        _ => 0,
    };

    let losses = Vec::from_iter(plan.actions.iter().map(lost).filter(|count| *count > 0));
    let count: usize = losses.iter().sum();
    let mirrored = target.nodes().filter(|node| node.is_mirror()).map(|node| usable(&node.name));
    if losses.len() >= MASS_LOSS_NODES && 2 * count > mirrored.sum::<usize>() {
        plan.actions.retain_mut(|action| {
            if let (true, Action::Write(writes)) = (lost(action) > 0, &mut action.2) {
                // The health of the remaining instances is still mirrored.
                writes.retain(|write| !matches!(write, Command::Deregister(Deregister::Service(..))));
            }
            lost(action) == 0
        });
        let name = if cluster == Cluster::Consul { "lictor" } else { "Consul" };
        plan.problems.insert(0, format!(
            "most instances of {name} are gone, and their mirrors stay: if that is intended, run `lictor migrate bridge confirm`"
        ));
    }
}
