//! Which entries a compaction keeps, although its snapshot covers them.
//!
//! The last entries stay for any peer that was away briefly. A peer that was sent a snapshot also needs all entries
//! since then. Without them it would need another snapshot, and never catch up if installing one takes longer than the
//! log takes to fill.

use crate::{Config, Peer};
use std::collections::BTreeMap;

/// Maximum size of the entries that are kept for the recipient of a snapshot.
const BACKLOG_BYTES_MAX: usize = 128 << 20;
/// Number of ticks after which nothing more is kept for a silent recipient. With Paxos, a new server is silent
/// during its installation.
const SILENT_TICKS_MAX: u64 = 6000;

#[derive(Debug)]
pub(crate) struct Trailing {
    entries: usize,
    bytes: usize,
    recipients: BTreeMap<Peer, Recipient>,
}

/// A peer that was sent a snapshot, and may not have caught up since.
#[derive(Debug)]
struct Recipient {
    snapshot: u64,
    /// The peer needs the entries after this index.
    position: u64,
    silent_ticks: u64,
}

impl Trailing {
    pub(crate) const fn new(config: &Config) -> Self {
        Self { entries: config.trailing_entries, bytes: config.log_bytes_max / 2, recipients: BTreeMap::new() }
    }

    pub(crate) fn tick(&mut self) {
        self.recipients.retain(|_, recipient| {
            recipient.silent_ticks += 1;
            recipient.silent_ticks <= SILENT_TICKS_MAX
        });
    }

    pub(crate) fn sent_snapshot(&mut self, to: Peer, snapshot: u64) {
        self.recipients.insert(to, Recipient { snapshot, position: snapshot, silent_ticks: 0 });
    }

    /// Notes a message of a peer, which shows that its log reaches at least this index.
    pub(crate) fn record_progress(&mut self, from: Peer, index: u64) {
        if let Some(recipient) = self.recipients.get_mut(&from) {
            recipient.position = recipient.position.max(index);
            recipient.silent_ticks = 0;
        }
    }

    /// How many entries to keep at a new snapshot, given the sizes of those that it covers, newest first.
    pub(crate) fn count(&mut self, snapshot: u64, sizes: &(impl Iterator<Item = usize> + Clone)) -> usize {
        let usual = count_within(sizes.clone().take(self.entries), self.bytes);
        let backlog =
            |recipient: &Recipient| usize::try_from(snapshot.saturating_sub(recipient.position)).unwrap_or(usize::MAX);
        self.recipients.retain(|_, recipient| {
            let backlog = backlog(recipient);
            let caught_up = recipient.position > recipient.snapshot && backlog <= usual;
            // A part of the backlog would be of no use.
            !caught_up && count_within(sizes.clone().take(backlog), BACKLOG_BYTES_MAX) == backlog
        });
        self.recipients.values().map(backlog).fold(usual, usize::max)
    }
}

fn count_within(sizes: impl Iterator<Item = usize>, bytes: usize) -> usize {
    sizes.scan(bytes, |left, size| left.checked_sub(size).map(|rest| *left = rest)).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EngineId;
    use std::iter::repeat_n;

    const PEER: Peer = EngineId(2);

    fn after_snapshot_at_100() -> Trailing {
        let mut trailing = Trailing::new(&Config { trailing_entries: 10, ..Config::default() });
        trailing.sent_snapshot(PEER, 100);
        trailing
    }

    #[test]
    fn the_backlog_is_kept_until_the_peer_has_caught_up() {
        let mut trailing = after_snapshot_at_100();
        let sizes = repeat_n(1, 1000);
        for (reached, snapshot, expected) in
            [(0, 105, 10), (100, 200, 100), (250, 300, 50), (395, 400, 10), (0, 500, 10)]
        {
            trailing.record_progress(PEER, reached);
            assert_eq!(trailing.count(snapshot, &sizes), expected, "at {snapshot}");
        }
    }

    #[test]
    fn the_backlog_is_bounded_in_size() {
        let mut trailing = after_snapshot_at_100();
        let sizes = repeat_n(BACKLOG_BYTES_MAX / 128, 1000);
        assert_eq!((trailing.count(228, &sizes), trailing.count(229, &sizes)), (128, 10));
    }

    #[test]
    fn nothing_is_kept_for_a_silent_peer() {
        let mut trailing = after_snapshot_at_100();
        let sizes = repeat_n(1, 1000);
        for _ in 0..2 {
            trailing.record_progress(PEER, 0);
            (0..SILENT_TICKS_MAX).for_each(|_| trailing.tick());
            assert_eq!(trailing.count(200, &sizes), 100);
        }
        trailing.tick();
        assert_eq!(trailing.count(200, &sizes), 10);
    }
}
