//! The journal of recent changes. It is part of the store, so that every server reports the same, also after a restart.

use super::apply::Change;
use super::history::truncate_output;
use super::{Store, Watch};
use crate::command::{CONDITIONS_LEVEL, JOURNAL_LEVEL};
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

    pub(super) fn journal_check(&mut self, check: &Check, from: Status, change: &mut Change) {
        self.journal_event(change, || Event::Check {
            node: check.node.clone(),
            id: check.id.clone(),
            name: truncate_output(&check.name).into(),
            service: check.service_name.clone(),
            from,
            to: check.status,
            output: truncate_output(&check.output).into(),
        });
    }

    /// If this is a maintenance check, records the start or end of maintenance as a change of status, with the reason
    /// as its output.
    pub(super) fn journal_maintenance(&mut self, check: &Check, from: Status, to: Status, change: &mut Change) {
        if self.feature_level >= CONDITIONS_LEVEL && check.id.is_maintenance() {
            self.journal_check(&Check { status: to, output: check.notes.clone(), ..check.clone() }, from, change);
        }
    }

    /// What the leader last saw of a server, and when.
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
