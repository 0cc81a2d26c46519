//! The journal of recent changes. It is part of the store, so that every server reports the same, also after a restart.

use super::apply::Change;
use super::history::truncate_output;
use super::{Store, Watch};
use crate::command::{CHECK_RESULTS_LEVEL, CONDITIONS_LEVEL, JOURNAL_LEVEL};
use crate::model::{
    Check, Event, EventKind, Index, JournalEntry, NodeName, ServerState, Service, Status, Turn, folded,
};
use imbl::Vector;
use std::sync::Arc;

/// Maximum number of entries of one kind. A limit for each kind keeps busy keys from evicting everything else.
const ENTRIES_MAX: usize = 2_000;

/// Maximum length in bytes of a key in the journal. Longer keys are left out: they would take too much memory, and a
/// truncated key would name another one.
const KEY_MAX: usize = 1024;

/// Entries by kind, the oldest first.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Journal([Vector<Arc<JournalEntry>>; EventKind::ALL.len()]);

impl Journal {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Vector::len).sum()
    }

    /// The entries of one kind, the newest first.
    pub(crate) fn of(&self, kind: EventKind) -> impl Iterator<Item = &Arc<JournalEntry>> {
        self.0[kind as usize].iter().rev()
    }

    /// All entries, as they are written into snapshots.
    pub(super) fn all(&self) -> impl Iterator<Item = Arc<JournalEntry>> + use<> {
        self.0.clone().into_iter().flatten()
    }

    /// The entries with [`Event::CheckResult`], which snapshots keep in a table of their own.
    pub(super) fn check_results(&self) -> Vector<Arc<JournalEntry>> {
        self.0[EventKind::Check as usize].skip(self.first_check_result())
    }

    /// The journal without [`Self::check_results`].
    pub(super) fn without_check_results(&self) -> Self {
        let mut journal = self.clone();
        journal.0[EventKind::Check as usize].truncate(self.first_check_result());
        journal
    }

    /// The position of the first `CheckResult`. All `Check` events precede it, since the feature level never falls.
    fn first_check_result(&self) -> usize {
        self.0[EventKind::Check as usize].iter().take_while(|entry| matches!(entry.event, Event::Check { .. })).count()
    }

    /// The index of the newest entry of one kind.
    pub(crate) fn index_of(&self, kind: EventKind) -> Index {
        self.of(kind).next().map_or(Index(0), |entry| entry.index)
    }

    /// The index of the newest entry.
    pub(crate) fn index(&self) -> Index {
        EventKind::ALL.map(|kind| self.index_of(kind)).into_iter().max().unwrap_or_default()
    }

    /// When the log entry with this index changed a service, if the journal reaches back that far.
    pub(crate) fn service_time_ms(&self, index: Index) -> Option<u64> {
        let entries = &self.0[EventKind::Service as usize];
        entries.front().filter(|oldest| oldest.index <= index)?;
        entries.binary_search_by_key(&index, |entry| entry.index).ok().map(|position| entries[position].unix_ms)
    }

    pub(super) fn push(&mut self, entry: Arc<JournalEntry>) {
        let entries = &mut self.0[entry.event.kind() as usize];
        if entries.len() >= ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back(entry);
    }
}

impl Store {
    /// Appends an event. Below [`JOURNAL_LEVEL`] it does nothing, since the effect of an entry at a released level must
    /// not change.
    pub(super) fn journal_event(&mut self, change: &mut Change, event: impl FnOnce() -> Event) {
        if self.feature_level < JOURNAL_LEVEL {
            return;
        }
        let unix_ms = self.clock().saturating_add(self.time_ms);
        self.journal.push(Arc::new(JournalEntry { index: change.index, unix_ms, event: event() }));
        change.touch(Watch::Journal);
    }

    pub(super) fn journal_key(&mut self, key: &Arc<str>, turn: Turn, change: &mut Change) {
        if key.len() <= KEY_MAX {
            self.journal_event(change, || Event::Key { key: Arc::clone(key), turn });
        }
    }

    pub(super) fn journal_service(&mut self, service: &Service, turn: Turn, change: &mut Change) {
        let Service { node, id, name, .. } = service;
        self.journal_event(change, || Event::Service {
            node: node.clone(),
            id: id.clone(),
            service: name.clone(),
            turn,
        });
    }

    /// Records a check's change of status, first failure or start of maintenance. Its history must include this write.
    pub(super) fn journal_check(&mut self, old: Option<&Check>, check: &Check, change: &mut Change) {
        match old {
            Some(old) if old.status != check.status => self.journal_status(check, Some(old.status), change),
            None if check.id.is_maintenance() => {
                self.journal_maintenance(check, Status::Passing, Status::Critical, change);
            }
            _ if self.is_first_failure(old, check) => self.journal_status(check, None, change),
            _ => {}
        }
    }

    /// Whether a check that has never passed is new, or has its first output.
    fn is_first_failure(&self, old: Option<&Check>, check: &Check) -> bool {
        check.status != Status::Passing
            && old.is_none_or(|old| old.output.is_empty() && !check.output.is_empty())
            && self.history.of(&check.node.folded(), &check.id.folded()).len() == 1
    }

    fn journal_status(&mut self, check: &Check, from: Option<Status>, change: &mut Change) {
        let node = check.node.clone();
        let id = check.id.clone();
        let name = truncate_output(&check.name).into();
        let service = check.service_name.clone();
        let to = check.status;
        let output = truncate_output(&check.output).into();

        if self.feature_level >= CHECK_RESULTS_LEVEL {
            let instance = check.service_id.clone();
            self.journal_event(change, || Event::CheckResult { node, id, name, service, instance, from, to, output });
        } else if let Some(from) = from {
            self.journal_event(change, || Event::Check { node, id, name, service, from, to, output });
        }
    }

    /// If this is a maintenance check, records the start or end of maintenance as a change of status, with the reason
    /// as its output.
    pub(super) fn journal_maintenance(&mut self, check: &Check, from: Status, to: Status, change: &mut Change) {
        if self.feature_level >= CONDITIONS_LEVEL && check.id.is_maintenance() {
            let result = Check { status: to, output: check.notes.clone(), ..check.clone() };
            self.journal_status(&result, Some(from), change);
        }
    }

    /// The last state that the leader recorded for a server, and when, in ms since 1970.
    pub fn server_state(&self, name: &str) -> Option<(ServerState, u64)> {
        let key = folded(name);
        self.journal.of(EventKind::Server).find_map(|entry| match &entry.event {
            Event::Server { node, state } if folded(node) == key => Some((*state, entry.unix_ms)),
            _ => None,
        })
    }

    /// Records a server's state as the leader sees it, if it has changed. `Leads` is recorded every time.
    pub(super) fn report_server(&mut self, node: &NodeName, state: ServerState, change: &mut Change) {
        if state == ServerState::Leads || self.server_state(node).is_none_or(|(last, _)| last != state) {
            self.journal_event(change, || Event::Server { node: node.clone(), state });
            change.touch(Watch::Servers);
        }
    }
}
