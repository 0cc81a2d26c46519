//! Finds the targets (what monitors and callers vote on) that a change may affect, so that the leader reads only those.

use super::{Target, TargetBasis};
use crate::shared_node::{SHARED_NODE, is_shared_node};
use crate::store::{NodeRange, NodeVersions, SharedNodeVersion, Store};
use std::sync::Arc;

/// A group of monitor targets that the leader reads together, identified by a folded node name or instance ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetGroup {
    Node(Arc<str>),
    /// One instance of the shared node. That node may have thousands of instances, so each is its own group.
    SharedInstance(Arc<str>),
}

/// The state of the catalog that targets were read from.
#[derive(Debug)]
pub struct TargetVersion {
    basis: TargetBasis,
    nodes: NodeVersions,
    shared_node: SharedNodeVersion,
}

fn groups(
    nodes: impl IntoIterator<Item = Arc<str>>,
    shared_instances: impl IntoIterator<Item = Arc<str>>,
) -> Vec<TargetGroup> {
    let nodes = nodes.into_iter().filter(|node| !is_shared_node(node)).map(TargetGroup::Node);
    nodes.chain(shared_instances.into_iter().map(TargetGroup::SharedInstance)).collect()
}

impl Store {
    pub fn target_version(&self) -> TargetVersion {
        TargetVersion {
            basis: self.target_basis(),
            nodes: self.node_versions(),
            shared_node: self.shared_node_version(),
        }
    }

    pub fn target_groups(&self) -> Vec<TargetGroup> {
        let shared_instances = self.services_of(SHARED_NODE).map(|instance| instance.id.folded());
        groups(self.node_names(NodeRange::ALL).cloned(), shared_instances)
    }

    /// The groups that may differ from those at `old`; `None` if all may.
    pub fn changed_target_groups(&self, old: &TargetVersion) -> Option<Vec<TargetGroup>> {
        if self.target_basis() != old.basis {
            return None;
        }
        let nodes = self.changed_nodes(&old.nodes)?;
        Some(groups(nodes, self.shared_node_version().changed_instances(&old.shared_node)))
    }

    pub fn targets_in(&self, group: &TargetGroup) -> Vec<Target> {
        match group {
            TargetGroup::Node(node) => self.targets_on(node),
            TargetGroup::SharedInstance(id) => {
                let instance = self.service(SHARED_NODE, id);
                self.targets_among(SHARED_NODE, instance.into_iter(), self.shared_checks(id).iter())
            }
        }
    }
}
