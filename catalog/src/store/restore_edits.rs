//! Plans the restore of a cluster's own backup. Live state is not restored: held locks, deny intentions, check results,
//! and the nodes of agents and catalog syncs keep their current values.
//!
//! Only the resulting edits enter the log, so these rules can change without a feature level.

use super::Store;
use super::changes::key_differences;
use super::patch::Edit;
use crate::diff::differences;
use crate::mesh::{ConfigEntry, ServiceIntentions, Source, WILDCARD};
use crate::model::{Behavior, Check, EXTERNAL_SOURCE_KEY, KvEntry, KvRow, Node, SEMAPHORE_FLAGS, Status, is_in_folder};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The keys to which a restore is limited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    /// The folder's key prefix. See [`is_in_folder`].
    pub name: String,
    /// Whether the keys that the backup lacks are deleted.
    pub prunes: bool,
}

/// The edits of a restore, and what it leaves different from the backup.
#[derive(Debug, Default)]
pub struct RestoreEdits {
    pub edits: Vec<Edit>,
    /// The current deny intentions that the backup lacks and the restore keeps, each as `source => destination`.
    pub kept_denials: Vec<String>,
    /// The backup's intentions that are not restored, because they would override one of `kept_denials`.
    pub omitted_intentions: Vec<String>,
    /// The nodes whose instances differ from the backup's, but are not restored because a catalog sync owns them.
    pub synced_nodes: BTreeSet<String>,
}

/// A source of a `service-intentions` entry, with the name of that entry.
#[derive(Clone, Copy)]
struct Intention<'a> {
    destination: &'a str,
    source: &'a Arc<Source>,
}

impl Intention<'_> {
    fn has_action(self, action: &str) -> bool {
        self.source.action == action || self.source.permissions.iter().any(|permission| permission.action == action)
    }

    /// Whether this intention allows a connection that `denial` matches, and takes precedence over it.
    fn overrides(self, denial: Self) -> bool {
        let overlap = |one: &str, other: &str| one == WILDCARD || other == WILDCARD || one.eq_ignore_ascii_case(other);
        self.has_action("allow")
            && self.source.precedence > denial.source.precedence
            && overlap(self.destination, denial.destination)
            && overlap(&self.source.name, &denial.source.name)
    }

    /// The intention in `store` that has the same source and destination.
    fn version_in(self, store: &Store) -> Option<&Arc<Source>> {
        let sources = &store.config_entries().service_intentions(self.destination)?.sources;
        sources.iter().find(|source| is_same_source(source, self.source))
    }

    fn has_effect_in(self, store: &Store) -> bool {
        let Source { action, permissions, .. } = &**self.source;
        self.version_in(store).is_some_and(|other| other.action == *action && other.permissions == *permissions)
    }

    fn label(self) -> String {
        format!("{} => {}", self.source.name, self.destination)
    }
}

fn is_same_source(one: &Source, other: &Source) -> bool {
    one.name == other.name && one.peer == other.peer
}

fn intentions(entry: &ServiceIntentions) -> impl Iterator<Item = Intention<'_>> {
    entry.sources.iter().map(|source| Intention { destination: &entry.name, source })
}

impl Store {
    /// The edits that bring back the data of a backup, or only one folder of its keys.
    pub fn restore_edits(&self, backup: &Self, folder: Option<&Folder>) -> RestoreEdits {
        let mut planner = Planner { today: self, backup, plan: RestoreEdits::default() };
        if folder.is_some() {
            planner.plan_keys(folder);
            return planner.plan;
        }

        // A bridge copies the queries and entries from Consul, and a secondary the entries from its primary.
        if !(self.defers_to_consul() && self.connected_bridge().is_some()) {
            planner.plan_queries();
            if self.replication().is_none() {
                planner.plan_entries();
            }
        }
        if self.bridge != self.connected_bridge() {
            planner.plan.edits.push(Edit::DropStoppedBridge);
        }

        // These edits may span several log entries, and callers see the states in between, so removals come last.
        planner.plan_keys(None);
        planner.plan_additions();
        planner.plan_removals();
        planner.plan
    }
}

struct Planner<'a> {
    today: &'a Store,
    backup: &'a Store,
    plan: RestoreEdits,
}

impl<'a> Planner<'a> {
    fn plan_keys(&mut self, folder: Option<&Folder>) {
        let prefix = folder.map_or("", |folder| &folder.name);
        for (key, present, saved) in key_differences(self.today, self.backup, prefix) {
            if folder.is_some_and(|folder| !is_in_folder(key, &folder.name)) {
                continue;
            }
            let edit = match (present.map(KvRow::entry), saved) {
                (Some(present), _) if present.is_live() => continue,
                (None, Some(saved)) if self.has_ended(saved.entry()) => continue,
                (_, Some(saved)) => Edit::PutKey { row: saved.clone(), existed: present.is_some() },
                (_, None) if folder.is_none_or(|folder| folder.prunes) => Edit::DeleteKey(key.to_owned()),
                (_, None) => continue,
            };
            self.plan.edits.push(edit);
        }

        // If the cluster was recovered from one surviving server, its sequence number may be behind the backup's.
        if self.backup.kv.next_number > self.today.kv.next_number {
            self.plan.edits.push(Edit::RaiseSequence(self.backup.kv.next_number));
        }
    }

    /// Whether a key in the backup is a semaphore, or is deleted with its session. If restored, it would leak.
    fn has_ended(&self, saved: KvEntry<'_>) -> bool {
        let holder = saved.session.and_then(|id| self.backup.session(id));
        saved.flags == SEMAPHORE_FLAGS || holder.is_some_and(|session| session.behavior == Behavior::Delete)
    }

    /// Plans the edits of prepared queries. A current query with a session is left alone: it ends with that session.
    fn plan_queries(&mut self) {
        let mut puts = Vec::new();
        for (id, present, saved) in differences(self.today.prepared.rows(), self.backup.prepared.rows()) {
            if present.is_some_and(|query| query.session.is_some()) {
                continue;
            }
            // Deletions come first, since they free the names.
            let keeps_name = present.zip(saved).is_some_and(|(present, saved)| present.name == saved.name);
            if present.is_some() && !keeps_name {
                self.plan.edits.push(Edit::DeleteQuery(*id));
            }
            puts.extend(saved.map(|query| Edit::PutQuery { query: Arc::clone(query), existed: keeps_name }));
        }
        self.plan.edits.append(&mut puts);
    }

    fn plan_entries(&mut self) {
        let rows = Vec::from_iter(differences(self.today.mesh.entries.rows(), self.backup.mesh.entries.rows()));
        // When this restore undoes the previous one, the deny intentions that the previous one wrote are not kept.
        let is_undo = self.backup.highest_index() == self.today.patch.base;
        let present = rows.iter().filter_map(|(_, present, _)| *present);
        let present = present.filter(|row| !(is_undo && row.modify_index == self.today.patch.commit));
        let present = present.filter_map(|row| row.entry.as_intentions()).flat_map(intentions);
        let denials = Vec::from_iter(present.filter(|one| one.has_action("deny") && !one.has_effect_in(self.backup)));
        self.plan.kept_denials = denials.iter().map(|denial| denial.label()).collect();

        for (_, present, saved) in rows {
            let [present, saved] = [present, saved].map(|row| row.map(|row| &row.entry));
            let Some(either) = saved.or(present) else { continue };
            let entry = match either.as_intentions() {
                Some(head) => self.with_denials(head, saved.is_some(), &denials),
                None => saved.cloned(),
            };
            match entry {
                entry if entry.as_ref() == present => {}
                Some(entry) => self.plan.edits.push(Edit::PutEntry { entry, existed: present.is_some() }),
                None => self.plan.edits.push(Edit::DeleteEntry(either.kind(), either.name().to_owned())),
            }
        }
    }

    /// Adds the current `denials` to a destination's entry, and omits what overrides them. `None` if it is left empty.
    fn with_denials(
        &mut self,
        entry: &'a ServiceIntentions,
        is_saved: bool,
        denials: &[Intention<'a>],
    ) -> Option<Arc<ConfigEntry>> {
        let own = Vec::from_iter(denials.iter().filter(|denial| denial.destination.eq_ignore_ascii_case(&entry.name)));
        let mut sources = Vec::new();
        for saved in is_saved.then(|| intentions(entry)).into_iter().flatten() {
            if own.iter().any(|denial| is_same_source(denial.source, saved.source)) {
                continue;
            }
            if denials.iter().any(|denial| saved.overrides(*denial)) && !saved.has_effect_in(self.today) {
                self.plan.omitted_intentions.push(saved.label());
                sources.extend(saved.version_in(self.today).cloned());
            } else {
                sources.push(Arc::clone(saved.source));
            }
        }

        sources.extend(own.iter().map(|denial| Arc::clone(denial.source)));
        sources.sort_by_key(|source| std::cmp::Reverse(source.precedence));
        let entry = ServiceIntentions { sources, ..entry.clone() };
        (!entry.sources.is_empty()).then(|| Arc::new(ConfigEntry::ServiceIntentions(Box::new(entry))))
    }

    /// Whether the restore covers this node: no agent, application or sync maintains it, now or in the backup.
    fn is_restored(&self, name: &str) -> bool {
        [self.today, self.backup].iter().all(|store| store.node(name).is_none_or(|node| store.is_data(node)))
            && !self.is_synced(name)
    }

    fn is_synced(&self, name: &str) -> bool {
        let has_source = |node: &Arc<Node>| node.meta.contains_key(EXTERNAL_SOURCE_KEY);
        self.today.node(name).or_else(|| self.backup.node(name)).is_some_and(has_source)
    }

    fn plan_additions(&mut self) {
        let Self { today, backup, .. } = *self;
        for node in backup.nodes() {
            let name = node.name.folded();
            if !self.is_restored(&name) {
                continue;
            }
            let present = today.node(&name);
            if present.is_none_or(|present| present.without_indexes() != node.without_indexes()) {
                self.plan.edits.push(Edit::PutNode { node: Arc::clone(node), existed: present.is_some() });
            }
            self.plan_checks(backup.checks.of_instance(&name, ""), present.is_some());

            for instance in backup.services_of(&name) {
                let present = today.service(&name, &instance.id);
                let checks = backup.checks.of_instance(&name, &instance.id.folded());
                if present.is_none_or(|present| present.without_indexes() != instance.without_indexes()) {
                    let new =
                        checks.iter().filter_map(|check| self.check_to_restore(check, present.is_some())).collect();
                    let instance = Arc::clone(instance);
                    self.plan.edits.push(Edit::PutInstance { instance, existed: present.is_some(), checks: new });
                    self.plan_changed_checks(checks);
                } else {
                    self.plan_checks(checks, true);
                }
            }
        }
    }

    /// Plans the edits for checks of the backup. `has_owner` says whether their node or instance exists now.
    fn plan_checks(&mut self, saved: &[Arc<Check>], has_owner: bool) {
        let new = Vec::from_iter(saved.iter().filter_map(|check| self.check_to_restore(check, has_owner)));
        self.plan.edits.extend(new.into_iter().map(|check| Edit::PutCheck { check, base: None }));
        self.plan_changed_checks(saved);
    }

    fn plan_changed_checks(&mut self, saved: &[Arc<Check>]) {
        for check in saved.iter().filter(|check| !check.is_verdict()) {
            let base = self.today.check(&check.node, &check.id).filter(|present| !check.has_definition_of(present));
            self.plan
                .edits
                .extend(base.map(|base| Edit::PutCheck { check: Arc::clone(check), base: Some(Arc::clone(base)) }));
        }
    }

    /// The backup's check to add, if it is missing now. Verdicts and maintenance that has ended are not restored.
    fn check_to_restore(&self, saved: &Arc<Check>, has_owner: bool) -> Option<Arc<Check>> {
        let has_ended = has_owner && saved.id.is_maintenance();
        if has_ended || saved.is_verdict() || self.today.check(&saved.node, &saved.id).is_some() {
            return None;
        }

        let Some(name) = self.today.session_name_of(saved) else { return Some(Arc::clone(saved)) };
        let is_held = self.today.sessions.of_node(&saved.node.folded()).any(|session| session.name == name);
        let status = if is_held { Status::Passing } else { Status::Critical };
        Some(Arc::new(Check { status, output: String::new(), ..Check::clone(saved) }))
    }

    fn plan_removals(&mut self) {
        let Self { today, backup, .. } = *self;
        for (key, present, saved) in differences(today.services.rows(), backup.services.rows()) {
            let Some(instance) = present.or(saved) else { continue };
            if self.is_synced(&key.0[0]) {
                self.plan.synced_nodes.insert(instance.node.to_string());
            } else if saved.is_none() && self.is_restored(&key.0[0]) {
                let checks = today.checks.of_instance(&key.0[0], &key.0[1]).to_vec();
                self.plan.edits.push(Edit::DeleteInstance(instance.node.clone(), instance.id.clone(), checks));
            }
        }

        for node in today.nodes() {
            let name = node.name.folded();
            if !self.is_restored(&name) {
                continue;
            }
            if backup.node(&name).is_none() {
                self.plan.edits.push(Edit::DeleteNode(node.name.clone(), today.checks.of_instance(&name, "").to_vec()));
                continue;
            }
            // Delete only passing checks: removing a failing one would put its instance back into discovery.
            let passing = today.checks_of(&name).filter(|check| check.status == Status::Passing && !check.is_verdict());
            let added = passing.filter(|check| backup.check(&name, &check.id).is_none());
            self.plan.edits.extend(added.cloned().map(Edit::DeleteCheck));
        }
    }
}
