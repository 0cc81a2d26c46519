//! Caches what a question finds among the many instances of a service, for up to a second.
//!
//! The first answer from one version of the rows reserves a slot, and the second fills it. So no `Pool` is built for
//! rows that change more often than they are queried. Large answers wait for a thread, and those that wait together
//! share a slot even if the rows keep changing.

use crate::answer::Answer;
use crate::lock;
use crate::pool::Pool;
use crate::settings::Settings;
use hickory_proto::op::Query;
use lictor_catalog::store::Scope;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};

/// Minimum number of instances for which a service's answers are cached in slots.
pub(crate) const INSTANCES_MIN: usize = 64;
/// Maximum number of cache slots of one listener.
const SLOTS_MAX: usize = 256;

/// One listener's cache of intermediate results for questions about large services. It is cleared every second.
#[derive(Debug, Default)]
pub(crate) struct Slots(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    settings: Option<Arc<Settings>>,
    second: u32,
    slots: HashMap<SlotKey, Arc<Slot>>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum SlotKey {
    /// The key for [`Slot::is_down`], which all questions about a service in one datacenter share.
    Scope(Option<String>, Scope),
    /// The key for one question's answer: the query, and the maximum number of records.
    Question(Query, usize),
}

/// The cached results for one question or service. It is shared with the threads that compute large answers.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    /// The version of the rows from which the slot is filled.
    rows: OnceLock<RowVersion>,
    /// Whether the service has no healthy instance, or the prepared query fails over.
    pub(crate) is_down: OnceLock<bool>,
    /// The instances to sample answers from; `None` if an answer is empty, or samples more than `DRAWS_MAX` of them.
    pub(crate) pool: OnceLock<Option<Pool>>,
    /// The answer, if it has no records.
    pub(crate) negative: OnceLock<Answer>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RowVersion {
    /// The source's [version](crate::Source::scope_version) of the rows, which changes whenever they do.
    pub(crate) version: Option<u64>,
    /// The source's [clock](crate::Source::moment) just before the rows were loaded.
    pub(crate) loaded: u64,
}

impl Slots {
    /// Drops the slots if the second or the settings have changed, and returns whether it did.
    pub(crate) fn expire(&self, settings: &Arc<Settings>, second: u32) -> bool {
        let mut table = lock(&self.0);
        if table.second == second && table.settings.as_ref().is_some_and(|cached| Arc::ptr_eq(cached, settings)) {
            return false;
        }

        let empty = Table { settings: Some(Arc::clone(settings)), second, slots: HashMap::new() };
        let expired = std::mem::replace(&mut *table, empty);
        // Freeing large pools must not hold up other connections.
        drop(table);
        drop(expired);
        true
    }

    /// Returns the slot for `key` if the answer is large, or was requested before at this `version`. Else reserves it.
    pub(crate) fn get(&self, key: SlotKey, version: Option<u64>, is_large: bool) -> Option<Arc<Slot>> {
        let slots = &mut lock(&self.0).slots;
        match slots.get(&key) {
            Some(slot) if slot.rows.get().map_or(is_large, |rows| rows.is(version)) => return Some(Arc::clone(slot)),
            // When full, drop the per-question slots, so that queries for many tags cannot lock out common ones.
            None if slots.len() >= SLOTS_MAX => slots.retain(|key, _| matches!(key, SlotKey::Scope(..))),
            _ => {}
        }

        let rows = if is_large { OnceLock::new() } else { OnceLock::from(RowVersion { version, loaded: 0 }) };
        let slot = Arc::new(Slot { rows, ..Slot::default() });
        slots.insert(key, Arc::clone(&slot));
        is_large.then_some(slot)
    }
}

impl Slot {
    /// Whether the slot can answer its question without visiting the service's instances.
    pub(crate) fn has_answer(&self) -> bool {
        self.negative.get().is_some() || matches!(self.pool.get(), Some(Some(_)))
    }

    /// Whether a question that has waited since `arrival`, and now has these rows, may use the slot.
    pub(crate) fn accepts(&self, rows: RowVersion, arrival: u64) -> bool {
        if self.rows.set(rows).is_ok() {
            return true;
        }

        // A slot of another version is usable if its rows were loaded after the question arrived, and it is complete.
        // Rows of two versions must not mix in it, and a prepared query that did not fail over may have to now.
        let is_final = self.has_answer() || self.is_down.get() == Some(&true);
        self.rows.get().is_some_and(|own| own.is(rows.version) || (own.loaded > arrival && is_final))
    }
}

impl RowVersion {
    fn is(self, version: Option<u64>) -> bool {
        version.is_some() && self.version == version
    }
}
