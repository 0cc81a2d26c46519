//! Replaces the store by a backup of the same cluster, but keeps the current sessions and their locks. The holders of
//! these are still running, while those of the backup's sessions may have ended.

use super::Store;
use super::apply::Change;
use super::locks::Lock;
use crate::model::{Check, KvRow, Node, Session};

impl Store {
    /// The store as it would be after [`CommitKeepingLocks`](crate::RestoreCommand::CommitKeepingLocks) with `backup`.
    #[must_use]
    pub fn replaced_keeping_locks(&self, backup: &Self) -> Self {
        let mut store = self.clone();
        store.replace_keeping_locks(backup.clone(), 0, &mut Change::default());
        store
    }

    pub(super) fn replace_keeping_locks(&mut self, backup: Self, id: u64, change: &mut Change) {
        let today = self.clone();
        self.replace(backup, id, change);
        self.autopilot = today.autopilot.clone();

        for id in Vec::from_iter(self.sessions.rows().keys().copied()) {
            self.end_session(id, change);
        }
        self.delays = today.delays.clone();

        // Copy all checks before inserting the sessions, because writing a check can end a session.
        for session in today.sessions.iter() {
            self.copy_dependencies(session, &today, change);
        }
        for row in today.sessions.rows().values() {
            self.sessions.insert(row.clone());
            self.sessions_changed(&row.session, change);
        }

        for row in today.keys_under("") {
            self.copy_lock(row, change);
        }
        for query in today.prepared_queries().filter(|query| query.session.is_some()) {
            self.copy_prepared(query.id, Some(query), change);
        }
    }

    /// Copies a session's node, and the checks that it needs with their instances, from `today` (the replaced store).
    fn copy_dependencies(&mut self, session: &Session, today: &Self, change: &mut Change) {
        let Some(node) = today.node(&session.node) else { return };
        let key = node.name.folded();
        // The backup may have an earlier machine of that name.
        let is_other = |saved: &Node| saved.id.is_some() && saved.id != node.id;
        if self.node(&key).is_some_and(|saved| is_other(saved)) {
            self.remove_node(&key, change);
        }
        self.copy_node(node, change);

        for check in session.checks().filter_map(|id| today.check(&key, id)) {
            let instance = today.service(&key, &check.service_id).map(AsRef::as_ref);
            self.register_on(&key, instance, vec![Check::clone(check)], change);
        }
    }

    /// Copies a key that was locked before the restore. Any other key keeps only its lock index, which fencing needs.
    fn copy_lock(&mut self, row: &KvRow, change: &mut Change) {
        let today = row.entry();
        if today.is_live() {
            self.kv.index = change.index;
            self.kv.insert(row.clone());
        } else if today.lock_index > 0
            && let Some(saved) = self.kv.get(today.key).cloned()
        {
            let saved = saved.entry();
            let lock = Lock { session: None, index: today.lock_index.max(saved.lock_index) };
            self.put_key(saved.key, saved.value, saved.flags, lock, change);
        }
    }
}
