//! Merges a cluster's own backup into its store, as [`CommitData`](crate::RestoreCommand::CommitData) does. These rules are
//! released, and never change. From feature level 18, `patch` takes their place.
//!
//! Keys are taken whole. Nodes and config entries are written row by row, so that all that is derived from them follows.

use super::Store;
use super::apply::Change;
use super::locks::Lock;
use super::table::SameCluster;
use super::tables::{TABLES, time_shift};
use crate::command::Register;
use crate::diff::differences;
use crate::model::{Behavior, Check, KvRow, Node, SEMAPHORE_FLAGS, SERVERS_SERVICE, Service, Token, folded};
use crate::shared_node::is_shared_node;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Store {
    /// A checksum for each kind of credentials (tokens, CA, ...) that restoring the cluster's own backup leaves as is.
    pub fn trust_checksums(&self) -> BTreeMap<String, u32> {
        let mut checksums = BTreeMap::<String, u32>::new();
        for table in TABLES {
            let SameCluster::KeepTrust(name) = table.in_same_cluster else { continue };
            let checksum = checksums.entry(name.to_owned()).or_default();
            let mut fill = (table.encode)(self);
            while let Some(payload) = fill(Vec::new()) {
                *checksum = crc32c::crc32c_append(*checksum, &payload);
            }
        }
        checksums
    }

    /// Whether the store has no user data: only agents' nodes, and rows from the servers' configuration or a primary.
    pub fn is_empty(&self) -> bool {
        let is_copy = self.replication().is_some();
        let mut tokens = self.acl.tokens().filter(|token| token.local || !is_copy);
        let has_tokens = tokens.any(|token| token.accessor != Token::ANONYMOUS && !token.looks_configured());
        let has_entries = !is_copy && !self.mesh.entries.rows().is_empty();
        let has_logins = self.acl.methods.len() + self.enrolments().invitations.len() > 0;
        let has_data = self.kv.len() + self.sessions.len() + self.prepared.len() > 0;
        let has_services = self.services().any(|instance| instance.name.as_str() != SERVERS_SERVICE);
        let has_external_nodes = self.nodes().any(|node| self.is_data(node));
        ![has_tokens, has_entries, has_logins, has_data, has_services, has_external_nodes].contains(&true)
    }

    /// Whether a node is external, so that no agent or application keeps it current.
    pub(super) fn is_data(&self, node: &Node) -> bool {
        !self.is_agent(node) && !node.is_mirror() && !is_shared_node(&node.name)
    }

    /// Replaces the external nodes by those of the backup.
    pub(super) fn merge_nodes(&mut self, backup: &Self, change: &mut Change) {
        let today = self.clone();
        for node in today.nodes().filter(|node| today.is_data(node)) {
            self.remove_unsaved_rows(node, backup, change);
        }

        for node in backup.nodes().filter(|node| backup.is_data(node)) {
            if self.node(&node.name).is_none_or(|present| self.is_data(present)) {
                self.add_saved_rows(node, backup, change);
            }
        }
    }

    /// Removes what the backup lacks of an external node, unless a session depends on it.
    fn remove_unsaved_rows(&mut self, node: &Node, backup: &Self, change: &mut Change) {
        let key = node.name.folded();
        let is_saved = backup.node(&key).is_some_and(|saved| backup.is_data(saved));
        if !is_saved && self.sessions.of_node(&key).next().is_none() {
            return self.remove_node(&key, change);
        }

        let needed = self.checks_of_sessions(&key);
        let is_needed = |check: &Arc<Check>| needed.contains(&check.id.folded());
        for id in Vec::from_iter(self.services_of(&key).map(|instance| instance.id.folded())) {
            let stays = is_saved && backup.service(&key, &id).is_some();
            if !stays && !self.checks.of_instance(&key, &id).iter().any(is_needed) {
                self.remove_service(&key, &id, change);
            }
        }
        for check in Vec::from_iter(self.checks_of(&key).cloned()) {
            let stays = is_saved && backup.check(&key, &check.id).is_some();
            if !stays && !is_needed(&check) && !check.is_verdict() {
                self.remove_check(&key, &check.id.folded(), change);
            }
        }
    }

    /// Registers an external node of the backup. Existing checks with the same definition keep their current results.
    fn add_saved_rows(&mut self, node: &Node, backup: &Self, change: &mut Change) {
        let key = node.name.folded();
        let node = self.with_free_id(node);

        let needed = self.checks_of_sessions(&key);
        let has_result = |saved: &Check| {
            let definition = self.check(&key, &saved.id).and_then(|present| present.plain_definition());
            definition.is_some() && definition == saved.plain_definition()
        };
        let is_taken =
            |saved: &Check| !saved.is_verdict() && !has_result(saved) && !needed.contains(&saved.id.folded());
        let checks = backup.checks_of(&key).filter(|saved| is_taken(saved)).map(|saved| Check::clone(saved)).collect();

        let instances = backup.services_of(&key).map(|instance| (Some(Service::clone(instance)), Vec::new()));
        for (service, checks) in instances.chain([(None, checks)]) {
            let register = Register { node: node.clone(), skip_node_update: false, service, checks };
            // Only a conflict with an agent's node is refused, and there is none.
            let _ = self.register_unprotected(&register, change);
        }

        // Queue the sessions, so that checks of type `session` are updated from those that exist now.
        change.sessions.extend(backup.sessions.of_node(&key).chain(self.sessions.of_node(&key)).cloned());
    }

    /// The folded IDs of the checks on which the sessions of a node depend.
    pub(super) fn checks_of_sessions(&self, node: &str) -> BTreeSet<Arc<str>> {
        self.sessions.of_node(node).flat_map(|session| session.checks()).map(|id| folded(id).into()).collect()
    }

    /// Replaces the keys by those of the backup, but keeps the current locks.
    pub(super) fn merge_keys(&mut self, backup: &Self, change: &mut Change) {
        let today = std::mem::replace(&mut self.kv, backup.kv.clone());
        self.kv.next_number = self.kv.next_number.max(today.next_number);
        self.kv.carry_over(time_shift(backup.time_ms, self.time_ms));

        for row in today.under("") {
            self.keep_lock(row, change);
        }

        for session in backup.sessions.iter() {
            for saved in backup.kv.held_by(session.id).filter_map(|key| backup.kv.get(key)).map(KvRow::entry) {
                let lock = Lock { session: None, ..self.lock_of(saved.key) };
                match today.get(saved.key).map(|row| row.entry().session) {
                    Some(Some(_holder)) => {}
                    // The key's session has ended and would have deleted it. If restored, it would stay forever.
                    None if session.behavior == Behavior::Delete => self.remove_key(saved.key, change),
                    _ => self.put_key(saved.key, saved.value, saved.flags, lock, change),
                }
            }
        }
    }

    /// Carries a current lock over to the restored keys. A key that stays keeps its lock index, which fencing needs.
    fn keep_lock(&mut self, row: &KvRow, change: &mut Change) {
        let today = row.entry();
        // The key that lists a semaphore's holders is not locked itself.
        let is_semaphore = today.flags == SEMAPHORE_FLAGS;
        if today.lock_index == 0 && !is_semaphore {
            return;
        }

        let saved = self.kv.get(today.key).cloned();
        let saved = saved.as_ref().map(KvRow::entry);
        let has_new_holder = today.session.is_some() && today.session != saved.and_then(|saved| saved.session);
        if has_new_holder || is_semaphore {
            self.kv.index = change.index;
            self.kv.insert(row.clone());
        } else if let Some(saved) = saved {
            let index = if today.session.is_some() { today.lock_index } else { today.lock_index.max(saved.lock_index) };
            self.put_key(saved.key, saved.value, saved.flags, Lock { session: today.session, index }, change);
        }
    }

    /// Replaces the prepared queries by the backup's. A query with a session exists only while that session does.
    pub(super) fn merge_queries(&mut self, backup: &Self, change: &mut Change) {
        let today = std::mem::replace(&mut self.prepared, backup.prepared.clone());
        for session in backup.sessions.iter() {
            if self.session(session.id).is_none() {
                self.end_prepared_of(session.id, change);
            }
        }

        for query in today.rows().values() {
            if query.session.is_some() && self.prepared(query.id).is_none() {
                self.copy_prepared(query.id, Some(query), change);
            }
        }
    }

    /// Replaces the config entries by those of the backup, unless they are replicated from a primary.
    pub(super) fn merge_entries(&mut self, backup: &Self, change: &mut Change) {
        if self.replication().is_some() {
            return;
        }

        let today = self.mesh.entries.clone();
        for (_, present, saved) in differences(today.rows(), backup.mesh.entries.rows()) {
            let [present, saved] = [present, saved].map(|row| row.map(|row| &row.entry));
            if present != saved
                && let Some(entry) = saved.or(present)
            {
                self.copy_entry(entry.kind(), entry.name(), saved, change);
            }
        }
    }
}
