//! The problems (conditions) that agents have reported about themselves.

use super::apply::Change;
use super::{Refusal, Store, Watch};
use crate::model::{Condition, Index, NodeName, folded};
use imbl::OrdMap;
use std::sync::Arc;

/// Maximum number of conditions of one node; further ones are ignored.
const PER_NODE_MAX: usize = 32;

/// The conditions of one node, each with the Unix time in ms at which its kind was first reported.
pub(crate) type Reported = Arc<[(Condition, u64)]>;

/// The conditions that agents have reported, by folded node name. Nodes without conditions have no row.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Conditions {
    pub(crate) rows: OrdMap<Arc<str>, Reported>,
    pub(crate) index: Index,
}

impl Store {
    /// The conditions that the agent of this node has last reported.
    pub fn conditions_of(&self, node: &str) -> impl Iterator<Item = &Condition> + use<'_> {
        self.conditions.rows.get(&*folded(node)).into_iter().flat_map(|row| row.iter().map(|(condition, _)| condition))
    }

    /// Replaces the conditions of a node.
    pub(super) fn set_conditions(
        &mut self,
        node: &NodeName,
        conditions: &[Condition],
        change: &mut Change,
    ) -> Result<(), Refusal> {
        let key = node.folded();
        if self.nodes.get(&key).is_none() {
            return Err(Refusal::MissingNode { node: node.clone() });
        }
        let old = self.conditions.rows.get(&key).cloned().unwrap_or_default();
        let now_ms = self.clock().saturating_add(self.time_ms);
        let dated = |condition: &Condition| {
            let earlier = old.iter().find(|(earlier, _)| earlier.name == condition.name);
            (condition.clone(), earlier.map_or(now_ms, |(_, since_ms)| *since_ms))
        };
        let new: Reported =
            conditions.iter().filter(|condition| condition.fits()).take(PER_NODE_MAX).map(dated).collect();
        if new.is_empty() {
            self.remove_conditions(&key, change);
        } else if new != old {
            self.conditions.rows.insert(key, new);
            self.conditions_changed(change);
        }
        Ok(())
    }

    pub(super) fn remove_conditions(&mut self, node: &str, change: &mut Change) {
        if self.conditions.rows.remove(node).is_some() {
            self.conditions_changed(change);
        }
    }

    fn conditions_changed(&mut self, change: &mut Change) {
        self.conditions.index = change.index;
        change.touch(Watch::Conditions);
    }
}
