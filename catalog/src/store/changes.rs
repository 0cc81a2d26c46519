//! Counts what a restore changes, by comparing the store before it with the one after it.

use super::Store;
use crate::diff::differences;
use crate::mesh::{Kind, Source};
use crate::model::{Index, KvRow, Node, PreparedQuery, Service};
use imbl::OrdMap;
use std::collections::BTreeMap;

/// Maximum number of KV folders that a restore's summary counts separately.
const FOLDERS_MAX: usize = 100;
/// The label under which all folders beyond `FOLDERS_MAX` are counted. No real folder can have this name.
const OTHER_FOLDERS: &str = "(others)";

/// How many rows of one kind, and of one KV folder, a restore brings back, changes and removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeCount {
    /// The kind of rows, in the plural, such as `keys`.
    pub kind: &'static str,
    /// The KV folder; empty for keys outside any folder, and for other kinds of rows.
    pub folder: String,
    pub returned: u64,
    pub changed: u64,
    pub removed: u64,
}

/// Each key under a prefix whose value or flags differ, with its two versions.
pub(super) fn key_differences<'a>(
    old: &'a Store,
    new: &'a Store,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, Option<&'a KvRow>, Option<&'a KvRow>)> {
    let content = |row: &'a KvRow| (row.entry().value, row.entry().flags);
    let of_old = old.keys_under(prefix).map(|row| (row.key(), Some(row), new.key(row.key())));
    let only_new = new.keys_under(prefix).filter(|row| old.key(row.key()).is_none());
    let differing = of_old.filter(move |(_, old, new)| old.map(content) != new.map(content));
    differing.chain(only_new.map(|row| (row.key(), None, Some(row))))
}

/// The folder that holds a key, one level below a prefix; else the prefix.
fn folder_below<'a>(key: &'a str, prefix: &str) -> &'a str {
    let start = prefix.len() + usize::from(!prefix.is_empty() && key[prefix.len()..].starts_with('/'));
    &key[..key[start..].find('/').map_or(start, |slash| start + slash + 1)]
}

#[derive(Default)]
struct Tally(BTreeMap<(&'static str, String), [u64; 3]>);

impl Tally {
    fn add<T: PartialEq>(&mut self, kind: &'static str, folder: &str, old: Option<T>, new: Option<T>) {
        let column = match (old, new) {
            (old, new) if old == new => return,
            (None, _) => 0,
            (Some(_), Some(_)) => 1,
            (Some(_), None) => 2,
        };
        let mut key = (kind, folder.to_owned());
        if !folder.is_empty() && self.0.len() >= FOLDERS_MAX && !self.0.contains_key(&key) {
            key.1 = OTHER_FOLDERS.to_owned();
        }
        self.0.entry(key).or_default()[column] += 1;
    }

    /// Counts the rows of a table whose `content` differs.
    fn add_table<'a, K: Ord + Clone, V: PartialEq + Clone, T: PartialEq>(
        &mut self,
        kind: &'static str,
        [old, new]: [&'a OrdMap<K, V>; 2],
        content: impl Fn(&'a V) -> T,
    ) {
        for (_, old, new) in differences(old, new) {
            self.add(kind, "", old.map(&content), new.map(&content));
        }
    }

    fn add_entries(&mut self, [old, new]: [&Store; 2]) {
        for ((kind, name), old_row, new_row) in differences(old.mesh.entries.rows(), new.mesh.entries.rows()) {
            if *kind != Kind::ServiceIntentions {
                self.add("config entries", "", old_row.map(|row| &row.entry), new_row.map(|row| &row.entry));
                continue;
            }
            let sources = [old, new].map(|store| {
                let sources = store.mesh.entries.service_intentions(name).into_iter().flat_map(|entry| &entry.sources);
                sources
                    .map(|source| ((&source.peer, &source.name), &**source))
                    .collect::<OrdMap<(&String, &String), &Source>>()
            });
            self.add_table("intentions", sources.each_ref(), |source| source);
        }
    }

    fn add_catalog(&mut self, stores: [&Store; 2]) {
        self.add_table("nodes", stores.map(|store| store.nodes.rows()), |row| row.node.without_indexes());
        self.add_table("instances", stores.map(|store| store.services.rows()), |row| row.without_indexes());
        for (_, old, new) in differences(stores[0].checks.rows(), stores[1].checks.rows()) {
            if !old.zip(new).is_some_and(|(old, new)| old.equals_except_output(new)) {
                self.add("checks", "", old, new);
            }
        }
    }

    fn add_trust(&mut self, stores: [&Store; 2]) {
        let acls = stores.map(Store::acl);
        self.add_table("tokens", acls.map(|acl| &acl.tokens), |row| row);
        self.add_table("policies", acls.map(|acl| &acl.policies), |row| row);
        self.add_table("roles", acls.map(|acl| &acl.roles), |row| row);
        self.add_table("auth methods", acls.map(|acl| &acl.methods), |row| row);
        self.add_table("binding rules", acls.map(|acl| &acl.bindings), |row| row);
        self.add_table("invitations", acls.map(|acl| &acl.enrolments.invitations), |row| row);
        self.add_table("machines", acls.map(|acl| &acl.enrolments.machines), |row| row);

        let [old, new] = stores.map(|store| store.authority().map(|root| &root.id));
        self.add("CA roots", "", old, new);
    }
}

impl Store {
    /// What differs in the `restored` store. Keys are those under `prefix`, and are counted by the folders directly below it.
    pub fn count_changes(&self, restored: &Self, prefix: &str) -> Vec<ChangeCount> {
        let mut tally = Tally::default();
        for (key, old, new) in key_differences(self, restored, prefix) {
            tally.add("keys", folder_below(key, prefix), old, new);
        }

        let stores = [self, restored];
        tally.add_entries(stores);
        tally.add_table("prepared queries", stores.map(|store| store.prepared.rows()), |query| PreparedQuery {
            create_index: Index(0),
            modify_index: Index(0),
            ..PreparedQuery::clone(query)
        });
        tally.add_catalog(stores);
        tally.add_table("sessions", stores.map(|store| store.sessions.rows()), |row| &row.session);
        tally.add_trust(stores);

        let counts = tally.0.into_iter();
        counts
            .map(|((kind, folder), [returned, changed, removed])| ChangeCount {
                kind,
                folder,
                returned,
                changed,
                removed,
            })
            .collect()
    }

    /// The top-level KV folders that contain a held lock and whose data differs in `restored`, each with one such lock
    /// key. The lock's holder probably caches that data in memory, and would not notice the restore.
    pub fn changed_folders_of_locks(&self, restored: &Self) -> BTreeMap<String, String> {
        let locks = self.sessions.iter().flat_map(|session| self.kv.held_by(session.id));
        let mut folders: BTreeMap<_, _> =
            locks.map(|key| (folder_below(key, "").to_owned(), key.to_string())).collect();

        // Keys that have ever been locked, and semaphores, are coordination state and do not count as data.
        let is_data = |row: &KvRow| row.entry().lock_index == 0 && !row.entry().is_live();
        folders.retain(|folder, _| {
            !folder.is_empty()
                && key_differences(self, restored, folder).any(|(_, old, new)| old.into_iter().chain(new).all(is_data))
        });
        folders
    }
}

impl Node {
    pub(super) fn without_indexes(&self) -> Self {
        Self { create_index: Index(0), modify_index: Index(0), ..self.clone() }
    }
}

impl Service {
    pub(super) fn without_indexes(&self) -> Self {
        Self { create_index: Index(0), modify_index: Index(0), ..self.clone() }
    }
}
