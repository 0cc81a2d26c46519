//! Decides whether a server's response is newer or older than earlier ones, also across restores and rebuilt clusters.

use lictor_api::rpc::views::{History, Stamp};
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_core::server::lineage;
use lictor_gossip::Lineage;
use std::time::Duration;

/// A lower index that a leader confirms this long after a higher one was seen means that the servers' disks were rolled
/// back. It exceeds the time for which a follower can take a deposed leader for the current one.
const ROLLBACK_AFTER: Duration = Duration::from_secs(30);
/// How long a rebuilt cluster may reject the token before the old rows are dropped. Its backup may not be restored yet,
/// but the agent may also have been moved for good.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3600);

/// When a leader last confirmed a state, in ns on this process's clock. Signed, as it may precede the machine's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Confirmation(i64);

/// Never confirmed.
impl Default for Confirmation {
    fn default() -> Self {
        Self(i64::MIN)
    }
}

impl Confirmation {
    /// The confirmation of a state that was `age` old at the time `at`.
    pub(super) fn new(at: Instant, age: Duration) -> Self {
        let age = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
        Self(0_i64.saturating_add_unsigned(at.0).saturating_sub_unsigned(age))
    }

    /// The time from this confirmation to `later`; zero if `later` is earlier.
    pub(super) fn until(self, later: Self) -> Duration {
        Duration::from_nanos(later.0.max(self.0).abs_diff(self.0))
    }

    pub(super) fn age(self, now: Instant) -> Duration {
        self.until(Self::new(now, Duration::ZERO))
    }
}

/// How a server's state relates to the states seen before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// Indexes and fingerprints are comparable.
    Comparable,
    /// The server's state replaces everything seen before.
    Successor,
    /// The server's state has been replaced by one seen before.
    Superseded,
}

/// The newest catalog state that this agent has seen in any server's response.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub(super) history: Option<History>,
    pub(super) index: Index,
    /// When `index` was first seen.
    pub(super) reached: Confirmation,
    /// The latest confirmation of any state.
    pub(super) confirmed: Confirmation,
    /// When rebuilt servers first refused the token.
    pub(super) rebuilt: Option<Instant>,
}

impl Position {
    pub(crate) const fn index(&self) -> Index {
        self.index
    }

    /// Whether a response is from the cluster that earlier ones were from.
    pub(crate) fn is_same_cluster(&self, stamp: &Stamp) -> bool {
        self.history.zip(stamp.history).is_some_and(|(ours, theirs)| ours.cluster == theirs.cluster)
    }

    /// Whether a response is from a rebuilt cluster that has had no restore yet, within [`RESTORE_TIMEOUT`] of the
    /// first one.
    pub(super) fn awaits_restore(&mut self, stamp: &Stamp, now: Instant) -> bool {
        let is_rebuilt = |(ours, theirs): (History, History)| {
            Lineage::of(ours.cluster) != Lineage::of(theirs.cluster) && theirs.restore.is_none()
        };
        self.history.zip(stamp.history).is_some_and(is_rebuilt)
            && now.since(*self.rebuilt.get_or_insert(now)) < RESTORE_TIMEOUT
    }

    /// Moves to the state of a response if that is newer.
    pub(crate) fn advance(&mut self, stamp: &Stamp, requested: Instant, now: Instant) -> Relation {
        let relation = self.relation(stamp, requested);
        match relation {
            Relation::Superseded => return relation,
            Relation::Successor => *self = Self::default(),
            Relation::Comparable => {}
        }
        self.confirmed = self.confirmed.max(Confirmation::new(requested, stamp.age));
        if let Some(index) = stamp.index.filter(|index| *index >= self.index) {
            self.history = stamp.history.or(self.history);
            if index > self.index {
                self.index = index;
                self.reached = Confirmation::new(now, Duration::ZERO);
            }
        }
        relation
    }

    fn relation(&self, stamp: &Stamp, requested: Instant) -> Relation {
        let behind = stamp.index.is_some_and(|index| index < self.index);
        let rolled_back =
            behind && Confirmation::new(requested, stamp.age.saturating_add(ROLLBACK_AFTER)) > self.reached;
        let is_new = match self.history.zip(stamp.history) {
            Some((ours, theirs)) if ours.cluster != theirs.cluster => {
                lineage::supersedes(theirs.cluster, ours.cluster)
                    || Confirmation::new(requested, stamp.age) > self.confirmed
            }
            _ if rolled_back => true,
            Some((ours, theirs)) if ours.restore != theirs.restore => !behind,
            _ => return Relation::Comparable,
        };
        if is_new { Relation::Successor } else { Relation::Superseded }
    }
}
