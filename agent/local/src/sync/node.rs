//! The writes of the node's own row. Without gossip, the agent also does what the leader does for a member: it creates
//! `serfHealth`, and removes the node when it leaves.

use super::remote::{RemoteState, same_node};
use super::{AntiEntropy, Unit};
use lictor_base::time::Instant;
use lictor_catalog::command::{Command, Deregister, Register};
use lictor_catalog::{Check, Node, Status, Txn, TxnOp};

pub(super) fn node_registration(node: &Node, remote: &RemoteState) -> Option<Command> {
    if remote.node.as_ref().is_some_and(|remote_row| same_node(node, remote_row)) {
        return None;
    }
    // `serfHealth` reserves the node's name, and sessions need it. Once it exists, only the leader changes it.
    let needs_check = node.is_without_gossip() && !remote.has_node(node);
    let checks = Vec::from_iter(needs_check.then(|| Check::serf_health(&node.name, Status::Passing)));
    Some(Command::Register(Box::new(Register { node: node.clone(), skip_node_update: false, service: None, checks })))
}

impl AntiEntropy {
    /// From now on, nothing is written but the removal of the node.
    pub fn remove_node(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.is_removing_node, true) {
            self.resync(now);
        }
    }

    /// Whether the catalog may still have the node, and this agent may be able to remove it.
    pub fn is_removal_pending(&self, node: &Node) -> bool {
        let is_listed = self.remote.as_ref().is_some_and(|remote| remote.own_node(node).is_some());
        !self.denied.contains_key(&Unit::Node) && (is_listed || !self.is_remote_current())
    }

    /// The command that removes this node. It is conditional on the index, in case another agent has taken the name.
    pub(super) fn node_removal(&self, node: &Node, remote: &RemoteState) -> Option<Command> {
        let listed = remote.own_node(node)?;
        let removal = TxnOp::Remove(Deregister::Node(node.name.clone()), Some(listed.modify_index));
        self.is_remote_current().then(|| Command::Txn(Txn { fence: None, ops: vec![removal] }))
    }

    /// Whether the copy of the catalog is current, with no push under way that could recreate the node.
    fn is_remote_current(&self) -> bool {
        !self.needs_read && self.pushes.is_empty()
    }
}
