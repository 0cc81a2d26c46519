//! The table of checks.

use super::NodeRange;
use super::key::{Key, Parts, at, from, under};
use crate::model::{Check, Index, Status, folded};
use imbl::OrdMap;
use std::sync::Arc;

/// Checks by node and id, and by their instance. Node checks belong to the instance with the empty id.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Checks {
    /// By node, check id.
    rows: OrdMap<Key<2>, Arc<Check>>,
    /// By node, service id; each list by check id. Lists are short and read far more often than written, so a reader pays
    /// one look-up for an instance, and a writer a copy of its list.
    by_instance: OrdMap<Key<2>, Arc<[Arc<Check>]>>,
    /// Those of `rows` that do not pass. Most checks do, and are found as quickly without an index.
    failing: OrdMap<Key<2>, Arc<Check>>,
    /// Those of the type `session`.
    of_sessions: OrdMap<Key<2>, Arc<Check>>,
    /// Those that have found the primary of a database.
    of_primaries: OrdMap<Key<2>, Arc<Check>>,
    /// Last change of any check.
    pub(crate) index: Index,
}

impl Checks {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, node: &str, id: &str) -> Option<&Arc<Check>> {
        at(&self.rows, &[node, id])
    }

    /// Every check, by node and id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.rows.values()
    }

    pub(crate) fn failing_len(&self) -> usize {
        self.failing.len()
    }

    pub(crate) fn failing(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.failing.values()
    }

    /// The first node from this one on that has a failing check. Both names are folded.
    pub(crate) fn next_failing_node(&self, node: &str) -> Option<&str> {
        from(&self.failing, [node, ""]).next().map(|(key, _)| &*key.0[0])
    }

    /// The checks on these nodes that have this status, or any, by node and id.
    pub(crate) fn with_status<'a>(
        &'a self,
        status: Option<Status>,
        range: NodeRange<'a>,
    ) -> impl Iterator<Item = &'a Arc<Check>> {
        let rows = if status.is_some_and(|status| status != Status::Passing) { &self.failing } else { &self.rows };
        let within = from(rows, [range.start, ""]).take_while(move |(key, _)| range.reaches(&key.0[0]));
        within.map(|(_, check)| check).filter(move |check| status.is_none_or(|status| check.status == status))
    }

    pub(crate) fn rows(&self) -> &OrdMap<Key<2>, Arc<Check>> {
        &self.rows
    }

    pub(crate) fn of_node(&self, node: &str) -> impl Iterator<Item = &Arc<Check>> + use<'_> {
        under(&self.rows, [node])
    }

    pub(super) fn of_sessions(&self, node: &str) -> impl Iterator<Item = &Arc<Check>> + use<'_> {
        under(&self.of_sessions, [node])
    }

    pub(crate) fn of_primaries(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.of_primaries.values()
    }

    /// The checks of one instance; with an empty `service` those of the node itself.
    pub(crate) fn of_instance(&self, node: &str, service: &str) -> &[Arc<Check>] {
        at(&self.by_instance, &[node, service]).map_or(&[], |checks| checks)
    }

    /// Puts a check in place of whatever had its node and id.
    pub(crate) fn insert(&mut self, check: Arc<Check>) {
        let (node, id, service) = (check.node.folded(), check.id.folded(), check.service_id.folded());
        let old = self.rows.insert(Key([Arc::clone(&node), Arc::clone(&id)]), Arc::clone(&check));
        let update = |subset: &mut OrdMap<Key<2>, Arc<Check>>, belongs: fn(&Check) -> bool| {
            if belongs(&check) {
                subset.insert(Key([Arc::clone(&node), Arc::clone(&id)]), Arc::clone(&check));
            } else if old.as_deref().is_some_and(belongs) {
                subset.remove(&[&*node, &*id] as &dyn Parts<2>);
            }
        };
        update(&mut self.failing, |check| check.status != Status::Passing);
        update(&mut self.of_sessions, |check| check.kind == "session");
        update(&mut self.of_primaries, Check::has_found_primary);
        if let Some(old_service) = old.map(|old| old.service_id.folded()).filter(|old| *old != service) {
            self.list(node.clone(), old_service, &id, None);
        }
        self.list(node, service, &id, Some(check));
    }

    pub(crate) fn remove(&mut self, node: &str, id: &str) -> Option<Arc<Check>> {
        let (key, check) = self.rows.remove_with_key(&[node, id] as &dyn Parts<2>)?;
        if check.status != Status::Passing {
            self.failing.remove(&key);
        }
        self.of_sessions.remove(&key);
        self.of_primaries.remove(&key);
        let Key([node, id]) = key;
        self.list(node, check.service_id.folded(), &id, None);
        Some(check)
    }

    /// Lists `check` under an instance, or removes the check with this id from the list.
    fn list(&mut self, node: Arc<str>, service: Arc<str>, id: &str, check: Option<Arc<Check>>) {
        let mut checks = self.of_instance(&node, &service).to_vec();
        let found = checks.binary_search_by(|listed| (*folded(&listed.id)).cmp(id));
        match (found, check) {
            (Ok(at), Some(check)) => checks[at] = check,
            (Err(at), Some(check)) => checks.insert(at, check),
            (Ok(at), None) => drop(checks.remove(at)),
            (Err(_), None) => return,
        }
        if checks.is_empty() {
            self.by_instance.remove(&[&*node, &*service] as &dyn Parts<2>);
        } else {
            self.by_instance.insert(Key([node, service]), checks.into());
        }
    }
}
