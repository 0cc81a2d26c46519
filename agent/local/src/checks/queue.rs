//! The checks that share a limited number of slots for concurrent runs, in the order in which they are due.
//!
//! A run cannot be interrupted, so some slots must stay free. No group of checks ([`Holder`]) may take the last ones:
//! its further checks wait for its own runs to end. Within a group, new checks come first.

use lictor_base::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// When a check is due, and its key.
pub(super) type Entry = (Instant, Arc<str>);

/// A group of checks whose runs together may occupy only a share of the slots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    /// The checks of the service with this lower-case name.
    Service(Arc<str>),
    /// All checks that are new or were recently slow. They share one limit, since one team may have many services.
    Slow,
}

impl Holder {
    /// How many slots the group may occupy for each free one. A service that has no slot gets the highest ratio. New
    /// checks get a higher one than others, since their instance may replace those that hang.
    const fn ratio(&self, is_new: bool, is_first_of_service: bool) -> usize {
        match self {
            Self::Service(_) if is_new => 11,
            Self::Service(_) => 7,
            Self::Slow if is_first_of_service && is_new => 31,
            Self::Slow if is_first_of_service => 23,
            Self::Slow => 15,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    due: BTreeSet<Entry>,
    /// Checks that are due but whose group has used up its share of slots, by group: the new checks, and the others.
    waiting: BTreeMap<Holder, [BTreeSet<Entry>; 2]>,
    held: BTreeMap<Holder, usize>,
    pub(super) running: usize,
}

impl Queue {
    pub(super) fn insert(&mut self, entry: Entry) {
        self.due.insert(entry);
    }

    /// Removes a check from the queue. `holders` must include every group that it may be waiting in.
    pub(super) fn remove(&mut self, entry: &Entry, holders: &[Holder]) {
        self.due.remove(entry);
        for holder in holders {
            for waiting in self.waiting.get_mut(holder).into_iter().flatten() {
                waiting.remove(entry);
            }
            // The removed check may have been the group's next to run, so let another take its turn.
            self.resume(holder);
        }
    }

    /// The earliest check that is not waiting for its group to free a slot.
    pub(super) fn first(&self) -> Option<&Entry> {
        self.due.first()
    }

    /// The check that has waited longest for its group to free a slot.
    pub(super) fn first_waiting(&self) -> Option<&Entry> {
        self.waiting.values().flatten().filter_map(BTreeSet::first).min()
    }

    /// Gives [`Self::first`] one of `limit` slots; `false` if it must wait, as one of its groups is at its share.
    pub(super) fn start_first(&mut self, holders: &[Holder], is_new: bool, limit: usize) -> bool {
        let Some(entry) = self.due.pop_first() else { return false };
        let free = limit - self.running;
        let held = |holder: &Holder| self.held.get(holder).copied().unwrap_or_default();
        let is_first = holders.iter().all(|holder| *holder == Holder::Slow || held(holder) == 0);
        let is_full = |holder: &&Holder| held(holder) >= holder.ratio(is_new, is_first) * free;
        if let Some(full) = holders.iter().find(is_full) {
            self.waiting.entry(full.clone()).or_default()[usize::from(!is_new)].insert(entry);
            return false;
        }
        for holder in holders {
            *self.held.entry(holder.clone()).or_default() += 1;
        }
        self.running += 1;
        true
    }

    pub(super) fn finish(&mut self, holders: &[Holder]) {
        self.running -= 1;
        // Any freed slot raises the share of the slow checks.
        self.resume(&Holder::Slow);
        for holder in holders {
            match self.held.get_mut(holder) {
                Some(held @ 2..) => {
                    *held -= 1;
                    // Resume two checks, so that the group can grow into the slots that others have freed.
                    self.resume(holder);
                    self.resume(holder);
                }
                _ => {
                    self.held.remove(holder);
                    self.due.extend(self.waiting.remove(holder).into_iter().flatten().flatten());
                }
            }
        }
    }

    fn resume(&mut self, holder: &Holder) {
        self.due.extend(self.waiting.get_mut(holder).into_iter().flatten().find_map(BTreeSet::pop_first));
    }
}
