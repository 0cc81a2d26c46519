//! The order in which one request or connection tries the targets of an upstream.

use crate::upstream::{Lease, Upstream};
use std::sync::Arc;

/// The failover targets that have instances and have not been tried, in order of preference.
#[derive(Default)]
pub(crate) struct Fallbacks(std::vec::IntoIter<Arc<Upstream>>);

/// Chooses the first target that has instances and is not suspended, and returns it with its fallbacks. If none has
/// instances, returns the first target, whose error then explains why.
pub(crate) fn choose<'a>(targets: impl Iterator<Item = &'a Arc<Upstream>>) -> Option<(Arc<Upstream>, Fallbacks)> {
    let mut targets = targets.peekable();
    let first = targets.next()?;
    if targets.peek().is_none() {
        return Some((Arc::clone(first), Fallbacks::default()));
    }
    let mut usable: Vec<_> = [first].into_iter().chain(targets).filter(|target| target.size() > 0).cloned().collect();
    // Prefer a target with healthy instances to one that has only failing instances kept to meet a minimum.
    usable.sort_by_cached_key(|target| !target.has_healthy());
    let position = usable.iter().position(|target| target.should_try()).unwrap_or(0);
    let chosen = if usable.is_empty() { Arc::clone(first) } else { usable.remove(position) };
    Some((chosen, Fallbacks(usable.into_iter())))
}

impl Fallbacks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Replaces `current` by the next target, and returns an instance of that.
    pub(crate) fn advance(&mut self, current: &mut Arc<Upstream>) -> Option<Lease> {
        let (lease, next) = self.0.find_map(|target| Some((target.pick().ok()?, target)))?;
        *current = next;
        Some(lease)
    }

    /// As [`Self::advance`], when no instance of `current` has accepted a connection. Also suspends `current`, so that
    /// other requests skip it for a while.
    pub(crate) fn abandon(&mut self, current: &mut Arc<Upstream>) -> Option<Lease> {
        if !self.is_empty() {
            current.suspend();
        }
        self.advance(current)
    }
}
