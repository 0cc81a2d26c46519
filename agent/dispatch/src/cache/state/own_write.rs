//! Lets the clients of an agent read what it has written, although its subscription may not have delivered that yet.
//!
//! A write hides all views. The next fetch brings an index that includes the write, and an early heartbeat then moves the
//! unchanged views to that index. Otherwise each name would need a fetch after each write.

use super::Entries;
use super::view::CachedView;
use lictor_api::rpc::views::Stamp;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use std::time::Duration;

/// How long a subscription may take to deliver this agent's own write.
const DELIVERY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct OwnWrite {
    acknowledged: Instant,
    /// That of a state which includes the write.
    index: Option<Index>,
    /// Whether a look-up has found its view hidden.
    is_awaited: bool,
    has_sent_heartbeat: bool,
}

impl OwnWrite {
    fn is_recent(&self, now: Instant) -> bool {
        now.since(self.acknowledged) <= DELIVERY_MAX
    }

    pub(super) fn note_response(&mut self, requested: Instant, stamp: &Stamp) {
        if requested >= self.acknowledged && stamp.age.is_zero() {
            self.index = self.index.or(stamp.index);
        }
    }

    /// Whether the view that a look-up needs may lack the write.
    pub(super) fn hides(&mut self, view: &CachedView, now: Instant) -> bool {
        let is_included = match self.index {
            Some(index) => view.index >= index,
            None => view.confirmed.age(self.acknowledged).is_zero(),
        };
        let is_hidden = !is_included && self.is_recent(now);
        self.is_awaited |= is_hidden;
        is_hidden
    }
}

impl Entries {
    /// Notes a write by this agent, which its clients expect to read at once.
    pub const fn wrote(&mut self, now: Instant) {
        self.own_write =
            Some(OwnWrite { acknowledged: now, index: None, is_awaited: false, has_sent_heartbeat: false });
    }

    /// The time of this agent's last write, while subscriptions may still lack it.
    pub(crate) fn recent_write(&self, now: Instant) -> Option<Instant> {
        self.own_write.filter(|write| write.is_recent(now)).map(|write| write.acknowledged)
    }

    /// Whether to send a heartbeat before it is due. That holds at most once for each write.
    pub(crate) fn take_early_heartbeat(&mut self) -> bool {
        let write = self.own_write.as_mut().filter(|write| write.is_awaited && write.index.is_some());
        write.is_some_and(|write| !std::mem::replace(&mut write.has_sent_heartbeat, true))
    }
}
