//! Applies the edits that restore a cluster's own backup. `restore_edits` plans them against one state of the store,
//! the *base*, which the server also saves. A row that was written after the base is kept, so no write is lost.
//!
//! Edits are staged first, and no query sees them. The commit applies as many as one entry may, which for most restores is
//! all. The leader applies the rest in further entries, so that no entry delays heartbeats or other writes for long.

use super::apply::Change;
use super::locks::Lock;
use super::rows::encode;
use super::{Refusal, Store};
use crate::command::{Command, Entry, PreparedCommand, RestoreCommand};
use crate::mesh::{ConfigEntry, Kind};
use crate::model::{Check, Index, KvRow, Node, NodeName, PreparedQuery, Service, ServiceId, folded};
use imbl::Vector;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// Maximum total cost of the restore edits that one log entry applies. All servers must agree, so it never changes.
const COST_MAX: usize = 10_000;
/// What an edit of an external node's rows counts towards `COST_MAX`. Any other edit counts 1.
const NODE_EDIT_COST: usize = 10;

/// A restore's write of one row. `existed` says whether the row was in the base: the store when the edit was planned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    PutKey {
        row: KvRow,
        existed: bool,
    },
    DeleteKey(String),
    /// Sequential keys get at least this number.
    RaiseSequence(u64),
    PutEntry {
        entry: Arc<ConfigEntry>,
        existed: bool,
    },
    DeleteEntry(Kind, String),
    PutQuery {
        query: Arc<PreparedQuery>,
        existed: bool,
    },
    DeleteQuery(Uuid),
    DropStoppedBridge,
    PutNode {
        node: Arc<Node>,
        existed: bool,
    },
    /// Writes an instance together with its new checks, since it would count as passing without them.
    PutInstance {
        instance: Arc<Service>,
        existed: bool,
        checks: Vec<Arc<Check>>,
    },
    /// Writes a check's definition if it still equals that of `base`, and keeps the current result. Indexes are not
    /// compared, because each result changes them.
    PutCheck {
        check: Arc<Check>,
        base: Option<Arc<Check>>,
    },
    /// Deletes a check, if it still equals this version from the base.
    DeleteCheck(Arc<Check>),
    /// Deletes an instance, unless it or its checks have changed. The list has its checks in the base.
    DeleteInstance(NodeName, ServiceId, Vec<Arc<Check>>),
    /// Deletes a node, unless it or its checks have changed or it is in use. The list has its node checks in the base.
    DeleteNode(NodeName, Vec<Arc<Check>>),
}

impl Edit {
    /// The size in the log, in bytes.
    pub fn size(&self) -> usize {
        encode(Vec::new(), self).len()
    }

    /// The external node that it concerns, if any.
    fn node(&self) -> Option<&NodeName> {
        match self {
            Self::PutNode { node, .. } => Some(&node.name),
            Self::PutInstance { instance, .. } => Some(&instance.node),
            Self::PutCheck { check, .. } | Self::DeleteCheck(check) => Some(&check.node),
            Self::DeleteInstance(node, ..) | Self::DeleteNode(node, _) => Some(node),
            _ => None,
        }
    }
}

/// The progress of the most recent restore that is applied as row edits.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Patch {
    pub(super) id: u64,
    /// The number of steps that have staged edits.
    pub(super) count: u64,
    /// The log time, in ms, of the last step that staged edits.
    pub(super) time_ms: u64,
    /// The highest index of the store against which the edits were planned.
    pub(super) base: Index,
    /// The index of the rows that the commit has written; 0 until then.
    pub(super) commit: Index,
    /// The number of keys whose edits were dropped for a newer write.
    pub(super) spared_keys: u64,
    /// The edits that are not applied yet.
    pub(super) edits: Vector<Edit>,
}

impl Patch {
    pub(super) const fn is_committed(&self) -> bool {
        self.commit.0 > 0
    }

    /// Whether a row is unchanged since the edits were planned. `modify_index` is `None` if the row is absent now.
    fn is_unchanged(&self, modify_index: Option<Index>, existed: bool) -> bool {
        modify_index.map_or(!existed, |index| existed && index <= self.base)
    }
}

impl Store {
    /// The command that continues a committed restore, while that has edits left.
    pub fn restore_continuation(&self) -> Option<Command> {
        let is_unfinished = self.patch.is_committed() && !self.patch.edits.is_empty();
        is_unfinished.then_some(Command::Restore(RestoreCommand::Continue))
    }

    /// The number of keys that the restore with this ID left alone, because they were written after it was planned.
    pub const fn spared_keys(&self, id: u64) -> u64 {
        if self.patch.id == id { self.patch.spared_keys } else { 0 }
    }

    /// A copy of this store with `edits` applied. They must have been planned against this store.
    #[must_use]
    pub fn with_edits(&self, edits: &[Edit]) -> Self {
        let base = self.highest_index();
        let patch = Patch { base, commit: Index(base.0 + 1), edits: edits.into(), ..Patch::default() };
        let mut store = Self { patch, ..self.clone() };
        while let Some(command) = store.restore_continuation() {
            let entry = Entry { time_ms: store.time_ms, id: 0, command };
            store.apply(Index(store.index.0 + 1), &entry);
        }
        store
    }

    pub(super) fn stage_edits(&mut self, id: u64, number: u64, edits: &[Edit]) -> Result<(), Refusal> {
        if self.patch.id != id && number == 0 && self.restore_continuation().is_none() {
            self.patch = Patch { id, ..Patch::default() };
        }
        if self.patch.id != id || number > self.patch.count {
            return Err(Refusal::NotStaged { id });
        }

        if number == self.patch.count && !self.patch.is_committed() {
            self.patch.count += 1;
            self.patch.time_ms = self.time_ms;
            self.patch.edits.extend(edits.iter().cloned());
        }
        Ok(())
    }

    pub(super) fn commit_edits(
        &mut self,
        id: u64,
        count: u64,
        base: Index,
        change: &mut Change,
    ) -> Result<(), Refusal> {
        // Refuse if a full restore came after the plan: its rows have old indexes, and would look unchanged.
        if self.patch.id != id || self.patch.count != count || base < self.restore_index {
            return Err(Refusal::NotStaged { id });
        }
        if !self.patch.is_committed() {
            self.patch.base = base;
            self.patch.commit = change.index;
            self.apply_edits(change);
        }
        Ok(())
    }

    /// Applies the next edits of a committed restore.
    pub(super) fn apply_edits(&mut self, change: &mut Change) {
        let mut cost = 0;
        while self.patch.is_committed()
            && cost < COST_MAX
            && let Some(edit) = self.patch.edits.pop_front()
        {
            let Some(node) = edit.node() else {
                cost += 1;
                self.apply_data_edit(&edit, change);
                continue;
            };
            cost += NODE_EDIT_COST;
            // Skip the edit if an agent has since registered a node of this name.
            if self.node(node).is_none_or(|present| self.is_data(present)) {
                self.apply_node_edit(&edit, &node.folded(), change);
            }
        }
    }

    fn apply_data_edit(&mut self, edit: &Edit, change: &mut Change) {
        let is_primary = self.replication().is_none();
        match edit {
            Edit::PutKey { row, existed } if self.is_key_unchanged(row.key(), *existed) => {
                let saved = row.entry();
                // Fencing relies on a lock index that never falls.
                let lock = self.lock_of(saved.key);
                let lock = Lock { index: lock.index.max(saved.lock_index), ..lock };
                self.put_key(saved.key, saved.value, saved.flags, lock, change);
            }
            Edit::DeleteKey(key) if self.is_key_unchanged(key, true) => self.remove_key(key, change),
            Edit::PutKey { .. } | Edit::DeleteKey(_) => self.patch.spared_keys += 1,
            Edit::RaiseSequence(number) => self.kv.next_number = self.kv.next_number.max(*number),
            Edit::PutEntry { entry, existed }
                if is_primary && self.is_entry_unchanged(entry.kind(), entry.name(), *existed) =>
            {
                self.copy_entry(entry.kind(), entry.name(), Some(entry), change);
            }
            Edit::DeleteEntry(kind, name) if is_primary && self.is_entry_unchanged(*kind, name, true) => {
                self.copy_entry(*kind, name, None, change);
            }
            Edit::PutQuery { query, existed } if self.is_query_unchanged(query.id, *existed) => {
                // It is refused if its session has ended, or if a query that stays has its name.
                let _ = self.put_prepared(query, change);
            }
            Edit::DeleteQuery(id) if self.is_query_unchanged(*id, true) => {
                self.apply_prepared(&PreparedCommand::Delete(*id), change);
            }
            Edit::DropStoppedBridge => {
                self.bridge = self.connected_bridge();
                change.touch_all();
            }
            _ => {}
        }
    }

    fn is_key_unchanged(&self, key: &str, existed: bool) -> bool {
        self.patch.is_unchanged(self.kv.get(key).map(|row| row.entry().modify_index), existed)
    }

    fn is_entry_unchanged(&self, kind: Kind, name: &str, existed: bool) -> bool {
        self.patch.is_unchanged(self.mesh.entries.get(kind, name).map(|row| row.modify_index), existed)
    }

    fn is_query_unchanged(&self, id: Uuid, existed: bool) -> bool {
        self.patch.is_unchanged(self.prepared(id).map(|query| query.modify_index), existed)
    }

    /// Applies an edit to the external node with the folded name `node`, unless the row has changed since the plan.
    fn apply_node_edit(&mut self, edit: &Edit, node: &str, change: &mut Change) {
        match edit {
            Edit::PutNode { node: saved, existed } if self.is_node_unchanged(node, *existed) => {
                self.copy_node(saved, change);
            }
            Edit::PutInstance { instance, existed, checks }
                if self.is_instance_unchanged(node, &instance.id, *existed) =>
            {
                let checks = checks.iter().filter(|check| self.check(node, &check.id).is_none());
                let checks = checks.map(|check| Check::clone(check)).collect();
                self.register_on(node, Some(instance), checks, change);
            }
            Edit::PutCheck { check, base } => match (self.check(node, &check.id), base) {
                (None, None) => self.register_on(node, None, vec![Check::clone(check)], change),
                (Some(present), Some(base)) if present.has_definition_of(base) => {
                    self.register_on(node, None, vec![check.with_result_of(present)], change);
                }
                _ => {}
            },
            Edit::DeleteCheck(base) => {
                let is_unchanged = self.check(node, &base.id).is_some_and(|present| present.equals_except_output(base));
                if is_unchanged && !self.checks_of_sessions(node).contains(&base.id.folded()) {
                    self.remove_check(node, &base.id.folded(), change);
                }
            }
            Edit::DeleteInstance(_, id, checks) if self.is_instance_unchanged(node, id, true) => {
                if self.may_remove_checks(node, id, checks) {
                    self.remove_service(node, &folded(id), change);
                }
            }
            Edit::DeleteNode(_, checks) if self.is_node_unchanged(node, true) => {
                let is_used = self.services_of(node).next().is_some() || self.sessions.of_node(node).next().is_some();
                if !is_used && self.may_remove_checks(node, "", checks) {
                    self.remove_node(node, change);
                }
            }
            _ => {}
        }
    }

    fn is_node_unchanged(&self, node: &str, existed: bool) -> bool {
        self.patch.is_unchanged(self.node(node).map(|node| node.modify_index), existed)
    }

    fn is_instance_unchanged(&self, node: &str, id: &str, existed: bool) -> bool {
        self.patch.is_unchanged(self.service(node, id).map(|instance| instance.modify_index), existed)
    }

    /// Whether the checks of an instance, or of the node if `instance` is empty, are among the `base` ones apart from their
    /// results, and no session needs them.
    fn may_remove_checks(&self, node: &str, instance: &str, base: &[Arc<Check>]) -> bool {
        let needed = self.checks_of_sessions(node);
        let is_unchanged = |check: &Check| {
            check.modify_index <= self.patch.base
                || check.is_verdict()
                || base.iter().any(|base| base.id == check.id && check.has_definition_of(base))
        };
        let checks = self.checks.of_instance(node, &folded(instance));
        checks.iter().all(|check| is_unchanged(check) && !needed.contains(&check.id.folded()))
    }
}
