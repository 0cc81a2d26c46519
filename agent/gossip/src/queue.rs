//! A queue of broadcasts, each transmitted a limited number of times, like memberlist's `TransmitLimitedQueue`. foca's
//! own queues are unbounded and searched linearly.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const ITEMS_MAX: usize = 2048;
/// Number of consecutive items that do not fit, after which a packet counts as full.
const SKIPPED_MAX: usize = 8;

/// What a broadcast is about. A newer item with the same key replaces the older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Left(Uuid),
    Suspect {
        identity: Uuid,
        from: Uuid,
    },
    NodeMeta(Uuid),
    Event(Uuid),
    /// A member's SWIM state, which is sent in foca's part of the packet.
    MemberUpdate(Uuid),
}

struct Broadcast {
    bytes: Vec<u8>,
    transmits_left: u32,
}

pub(super) struct BroadcastQueue {
    items_max: usize,
    items: BTreeMap<Key, Broadcast>,
    /// The keys by transmissions left, so that the least sent item comes first.
    order: BTreeSet<(Reverse<u32>, Key)>,
}

impl Default for BroadcastQueue {
    fn default() -> Self {
        Self::with_limit(ITEMS_MAX)
    }
}

impl BroadcastQueue {
    pub(super) const fn with_limit(items_max: usize) -> Self {
        Self { items_max, items: BTreeMap::new(), order: BTreeSet::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.items.clear();
        self.order.clear();
    }

    pub(super) fn remove(&mut self, key: Key) {
        if let Some(Broadcast { transmits_left, .. }) = self.items.remove(&key) {
            self.order.remove(&(Reverse(transmits_left), key));
        }
    }

    /// Queues the bytes that `write` returns. A full queue evicts the item with the fewest transmissions left, unless
    /// that is the new one.
    pub(super) fn push(&mut self, key: Key, transmits: u32, write: impl FnOnce() -> Vec<u8>) {
        self.remove(key);
        if self.items.len() >= self.items_max
            && let Some(&(Reverse(transmits_left), most_sent)) = self.order.last()
        {
            if transmits_left >= transmits {
                return;
            }
            self.remove(most_sent);
        }
        self.items.insert(key, Broadcast { bytes: write(), transmits_left: transmits });
        self.order.insert((Reverse(transmits), key));
    }

    pub(super) fn drop_suspicions(&mut self, about: Uuid) {
        let suspicion = |from| Key::Suspect { identity: about, from };
        let about = suspicion(Uuid::nil())..=suspicion(Uuid::max());
        let keys: Vec<Key> = self.items.range(about).map(|(key, _)| *key).collect();
        for key in keys {
            self.remove(key);
        }
    }

    /// Offers items to `take`, the least sent first. Each item that it accepts counts as transmitted once.
    pub(super) fn fill(&mut self, mut take: impl FnMut(&[u8]) -> bool) {
        let mut sent = Vec::new();
        let mut skipped = 0;
        for (_, key) in &self.order {
            if self.items.get(key).is_some_and(|broadcast| take(&broadcast.bytes)) {
                sent.push(*key);
                skipped = 0;
            } else {
                skipped += 1;
                if skipped == SKIPPED_MAX {
                    break;
                }
            }
        }
        for key in sent {
            let Some(broadcast) = self.items.get_mut(&key) else { continue };
            self.order.remove(&(Reverse(broadcast.transmits_left), key));
            broadcast.transmits_left -= 1;
            if broadcast.transmits_left == 0 {
                self.items.remove(&key);
            } else {
                self.order.insert((Reverse(broadcast.transmits_left), key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta(number: u128) -> Key {
        Key::NodeMeta(Uuid::from_u128(number))
    }

    /// The first bytes of the items that one packet takes.
    fn packet(queue: &mut BroadcastQueue, mut room: usize) -> Vec<u8> {
        let mut taken = Vec::new();
        queue.fill(|item| {
            let fits = item.len() <= room;
            if fits {
                room -= item.len();
                taken.push(item[0]);
            }
            fits
        });
        taken
    }

    #[test]
    fn items_ride_a_limited_number_of_times_the_least_sent_first() {
        let mut queue = BroadcastQueue::default();
        queue.push(meta(1), 3, || vec![1; 40]);
        queue.push(meta(2), 2, || vec![2; 40]);
        let mut sent = Vec::new();
        while !queue.is_empty() {
            sent.extend(packet(&mut queue, 50));
        }
        assert_eq!(sent, [1, 1, 2, 1, 2]);
    }

    #[test]
    fn a_full_queue_gives_up_what_was_sent_most() {
        let mut queue = BroadcastQueue::default();
        for number in 0..3000 {
            queue.push(meta(number), 4, || vec![0; 8]);
        }
        assert_eq!((queue.items.len(), queue.order.len()), (ITEMS_MAX, ITEMS_MAX));
        queue.push(Key::Left(Uuid::nil()), 8, || vec![9; 8]);
        assert_eq!(packet(&mut queue, 8), [9], "what is more urgent finds room");
    }

    #[test]
    fn suspicions_about_one_member_are_dropped_together() {
        let mut queue = BroadcastQueue::default();
        let id = Uuid::from_u128;
        for (identity, from) in [(1, 5), (1, 6), (2, 5)] {
            queue.push(Key::Suspect { identity: id(identity), from: id(from) }, 4, || vec![identity as u8]);
        }
        queue.drop_suspicions(id(1));
        assert_eq!(packet(&mut queue, 8), [2]);
    }
}
