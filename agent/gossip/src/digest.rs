//! Compares member lists by the digests that are piggybacked on acks. Equal lists skip the periodic push/pull, and a
//! list that lacks a live member triggers an early one.

use super::core::Gossip;
use super::identity::{Identity, WireState};
use super::wire::{self, Digest, NodeMeta};
use lictor_base::time::Instant;
use serde::Serialize;

/// A list that has changed within this many probe periods has no digest: gossip is still at work.
const SETTLING_PERIODS: u32 = 2;
/// After this many differing digests in a row, the local list is probably the wrong one.
const MISMATCHES_MIN: u32 = 3;
/// The threshold rises by up to one for each this many members, which bounds the rate of repairs in the whole cluster.
const MEMBERS_PER_MISMATCH: usize = 128;
/// Maximum number of early push/pulls for one list. Some differences are permanent, such as those caused by allowed
/// networks.
const REPAIRS_MAX: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct DigestState {
    last_change: Instant,
    /// The digest that came with the last ack.
    received: Option<Digest>,
    /// The clock of user events at the last periodic push/pull.
    event_clock: u64,
    mismatches: u32,
    /// The digest of the live members at the last early push/pull.
    repaired_digest: u32,
    /// Number of early push/pulls for that digest.
    repairs: u32,
}

impl DigestState {
    pub(super) const fn note_change(&mut self, now: Instant) {
        self.last_change = now;
        self.mismatches = 0;
    }
}

impl Digest {
    /// The digest of one member. That of a list is their sum, which does not depend on the order.
    pub(super) fn of(identity: Identity, meta: Option<&NodeMeta>, state: MemberState) -> Self {
        let start = (identity, meta.map(NodeMeta::revision));
        let live = if matches!(state, MemberState::Live(..)) { checksum(&start) } else { 0 };
        Self { live, all: checksum(&(start, state)) }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self { live: self.live.wrapping_add(other.live), all: self.all.wrapping_add(other.all) }
    }

    pub(super) const fn minus(self, other: Self) -> Self {
        Self { live: self.live.wrapping_sub(other.live), all: self.all.wrapping_sub(other.all) }
    }
}

#[derive(Clone, Copy, Serialize)]
pub(super) enum MemberState {
    Live(WireState, u16),
    Down { left: bool, pruned: bool },
}

fn checksum(record: &impl Serialize) -> u32 {
    crc32c::crc32c(&wire::write(record))
}

impl Gossip {
    /// The digest of the local list; `None` while the list is settling.
    pub(super) fn digest(&self, now: Instant) -> Option<Digest> {
        let settling = self.config.probe_period.saturating_mul(SETTLING_PERIODS);
        if now.since(self.digests.last_change) < settling {
            return None;
        }
        let own = Digest::of(self.me(), Some(&self.meta), MemberState::Live(WireState::Alive, self.incarnation));
        let digest = self.table.digest().plus(own);
        Some(Digest { all: digest.all.wrapping_add(checksum(&self.events.clock())), ..digest })
    }

    /// Compares the digest of an ack with the local one, and starts a push/pull after repeated mismatches.
    pub(super) fn compare_lists(&mut self, now: Instant, with: Identity, theirs: Option<Digest>) {
        self.digests.received = theirs;
        let Some((own, theirs)) = self.digest(now).zip(theirs) else { return };
        let spread = 1 + (self.table.live_count() / MEMBERS_PER_MISMATCH) as u32;
        let needed = MISMATCHES_MIN + checksum(&self.meta.id) % spread;
        let DigestState { mismatches, repaired_digest, repairs, .. } = &mut self.digests;
        *mismatches = if own.live == theirs.live { 0 } else { mismatches.saturating_add(1) };
        let count = if *repaired_digest == own.live { *repairs } else { 0 };
        if *mismatches >= needed && count < REPAIRS_MAX && self.budget.has_room(now) {
            *mismatches = 0;
            *repaired_digest = own.live;
            *repairs = count + 1;
            self.push_pull_with(now, with.id, with.address, false);
        }
    }

    /// Whether the periodic push/pull is unnecessary, because the digest of the last ack equals the local one. The
    /// member that sent it is as random as the partner of a push/pull. Consumes that digest, so that each ack saves at
    /// most one push/pull.
    pub(super) fn can_skip_push_pull(&mut self, now: Instant) -> bool {
        // After new user events it is never skipped: equal clocks do not show that an earlier event is missing.
        let has_events = self.digests.event_clock != self.events.clock();
        self.digests.event_clock = self.events.clock();
        self.digests.received.take().is_some_and(|theirs| !has_events && self.digest(now) == Some(theirs))
    }
}
