//! Orders writes so that a withdrawal (an instance leaves discovery) waits for earlier additions to its service.
//!
//! Each change has a position: the number of the last ticket when it was noticed. A withdrawal waits for the additions up to
//! its own position, so a stream of later ones cannot delay it for ever. Additions wait for nothing.

use crate::state::Key;
use std::collections::BTreeMap;

/// Positions by the key of the instance.
type Positions = BTreeMap<Key, u64>;

#[derive(Debug, Default)]
pub(super) struct WriteOrder {
    /// The additions that the catalog may lack, by the folded name of their service.
    additions: BTreeMap<Key, Positions>,
    /// The folded name of the service, for each instance in `additions`.
    names: BTreeMap<Key, Key>,
    /// The withdrawals that the catalog may lack.
    withdrawals: Positions,
    /// The withdrawals that wait for an addition, by the folded name of their service.
    waiting: BTreeMap<Key, Positions>,
}

impl WriteOrder {
    /// Notes an addition. If the instance has one already, the earlier position stays.
    pub(super) fn add(&mut self, name: Key, instance: &Key, position: u64) {
        if self.names.get(instance) != Some(&name) {
            self.cancel_addition(instance);
            self.withdrawals.remove(instance);
            self.additions.entry(Key::clone(&name)).or_default().insert(Key::clone(instance), position);
            self.names.insert(Key::clone(instance), name);
        }
    }

    /// Notes that the catalog has the instance's additions from before this position.
    pub(super) fn confirm(&mut self, instance: &Key, position: u64) {
        if let Some(pending) = self.names.get(instance).and_then(|name| self.additions.get_mut(name)?.get_mut(instance))
        {
            *pending = position;
        }
    }

    /// Cancels an instance's addition. Withdrawals that waited for it now wait for the other additions to its service.
    pub(super) fn cancel_addition(&mut self, instance: &Key) {
        let Some((name, position)) = self.remove_addition(instance) else { return };
        for other in self.additions.get_mut(&name).into_iter().flat_map(Positions::values_mut) {
            *other = position.min(*other);
        }
    }

    /// Forgets an instance's addition and withdrawal, because nothing more can be written for it.
    pub(super) fn finish(&mut self, instance: &Key) {
        self.remove_addition(instance);
        self.withdrawals.remove(instance);
    }

    fn remove_addition(&mut self, instance: &Key) -> Option<(Key, u64)> {
        let name = self.names.remove(instance)?;
        let additions = self.additions.get_mut(&name)?;
        let position = additions.remove(instance)?;
        if additions.is_empty() {
            self.additions.remove(&name);
        }
        Some((name, position))
    }

    /// The instances of a service that have an addition up to this position.
    pub(super) fn additions_until(&self, name: &Key, position: u64) -> impl Iterator<Item = &Key> {
        let additions = self.additions.get(name).into_iter().flatten();
        additions.filter(move |(_, added)| **added <= position).map(|(instance, _)| instance)
    }

    /// Notes a withdrawal, and returns whether it may be sent. Otherwise [`Self::take_ready`] will return its instance.
    pub(super) fn try_withdraw(&mut self, name: Key, instance: &Key, position: u64) -> bool {
        let position = *self.withdrawals.entry(Key::clone(instance)).or_insert(position);
        if self.additions_until(&name, position).all(|added| added == instance) {
            return true;
        }
        // A new name or tag is also an addition, and two instances that swap theirs would wait for each other.
        self.cancel_addition(instance);
        self.waiting.entry(name).or_default().insert(Key::clone(instance), position);
        false
    }

    pub(super) fn has_withdrawal(&self, instance: &Key) -> bool {
        self.withdrawals.contains_key(instance)
    }

    /// The instances whose withdrawal need not wait any longer.
    pub(super) fn take_ready(&mut self) -> Vec<Key> {
        let mut ready = Vec::new();
        self.waiting.retain(|name, waiting| {
            let first = self.additions.get(name).and_then(|additions| additions.values().min());
            let due = waiting.extract_if(.., |_, position| first.is_none_or(|first| *first > *position));
            ready.extend(due.map(|(instance, _)| instance));
            !waiting.is_empty()
        });
        ready
    }
}
