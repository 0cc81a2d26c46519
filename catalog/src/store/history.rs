//! The last changes of status of each check.

use super::key::{Key, Parts, at};
use crate::model::{Check, Transition};
use imbl::OrdMap;
use std::sync::Arc;

/// Maximum number of changes that are kept of one check.
const TRANSITIONS_MAX: usize = 50;
/// Maximum length in bytes of the check output that is stored with a change of status.
const OUTPUT_MAX: usize = 256;

/// The changes of status by node and check, and what time they happened at.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct History {
    /// Unix time in ms at log time 0; 0 while it is unknown.
    pub(crate) zero_ms: u64,
    rows: OrdMap<Key<2>, Arc<[Transition]>>,
}

/// Truncates an output to the length that is stored.
pub(super) fn truncate_output(output: &str) -> &str {
    &output[..output.floor_char_boundary(OUTPUT_MAX)]
}

impl History {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) const fn rows(&self) -> &OrdMap<Key<2>, Arc<[Transition]>> {
        &self.rows
    }

    /// The changes of a check, the oldest first.
    pub(crate) fn of(&self, node: &str, check: &str) -> &[Transition] {
        at(&self.rows, &[node, check]).map_or(&[], |transitions| transitions)
    }

    /// Adds the present status of a check.
    pub(super) fn record(&mut self, check: &Check, log_time_ms: u64) {
        let output = truncate_output(&check.output).into();
        let unix_ms = self.zero_ms.saturating_add(log_time_ms);
        let latest = Transition { unix_ms, status: check.status, output };
        let node = check.node.folded();
        let id = check.id.folded();
        let before = self.of(&node, &id);
        let kept = &before[before.len().saturating_sub(TRANSITIONS_MAX - 1)..];
        let transitions = kept.iter().cloned().chain([latest]).collect();
        self.insert(node, id, transitions);
    }

    /// Stores a check's history. Equal outputs share one allocation, since most checks alternate between a few.
    pub(super) fn insert(&mut self, node: Arc<str>, check: Arc<str>, mut transitions: Vec<Transition>) {
        for at in 1..transitions.len() {
            let (before, rest) = transitions.split_at_mut(at);
            if let Some(equal) = before.iter().rev().find(|earlier| earlier.output == rest[0].output) {
                rest[0].output = Arc::clone(&equal.output);
            }
        }
        self.rows.insert(Key([node, check]), transitions.into());
    }

    pub(super) fn forget(&mut self, node: &str, check: &str) {
        self.rows.remove(&[node, check] as &dyn Parts<2>);
    }
}
