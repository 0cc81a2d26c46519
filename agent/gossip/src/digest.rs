//! Compares member lists by the digests that are piggybacked on acks. Equal lists skip the periodic push/pull, and a
//! list that lacks a live member triggers an early one.

use super::core::Gossip;
use super::identity::{Identity, WireState};
use super::wire::{self, Digest, NodeMeta};
use lictor_base::time::Instant;
use serde::Serialize;

/// Number of probe periods after a change during which no digest is sent or compared, as the change still spreads.
const SETTLING_PERIODS: u32 = 2;
/// Minimum number of consecutive digest mismatches that trigger a push/pull: the local list is then probably wrong.
const MISMATCHES_MIN: u32 = 3;
/// Per this many members, up to one more mismatch is needed, which bounds the cluster's rate of extra push/pulls.
const MEMBERS_PER_MISMATCH: usize = 128;
/// Maximum number of early push/pulls for one list. Some differences are permanent, such as those caused by allowed
/// networks.
const REPAIRS_MAX: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct DigestState {
    last_change: Instant,
    /// The digest that came with the last ack.
    received: Option<Digest>,
    /// The Lamport clock of user events at the last periodic push/pull.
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
    /// The digest of one member. A list's digest is the sum of its members', so it does not depend on their order.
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
    /// The digest of the local member list; `None` for `SETTLING_PERIODS` probe periods after a change.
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
        // Never skip it after new user events: even with equal clocks, an earlier event may be missing.
        let has_events = self.digests.event_clock != self.events.clock();
        self.digests.event_clock = self.events.clock();
        self.digests.received.take().is_some_and(|theirs| !has_events && self.digest(now) == Some(theirs))
    }
}
