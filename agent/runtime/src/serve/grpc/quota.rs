//! A limit that tokens share. The more a token holds, the more it must leave free, so no token can exclude the others.

use lictor_base::sync::lock;
use lictor_catalog::model::Secret;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{LazyLock, Mutex};

/// A token gets another unit of the quota only while it holds fewer than this many times the free units.
const RATIO: usize = 4;

/// A hash that identifies a token, so that no secrets are compared.
pub(super) fn token_hash(token: &Secret) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(token.reveal())
}

pub(super) struct Quota(Mutex<Usage>);

struct Usage {
    free: usize,
    held: BTreeMap<u64, usize>,
}

/// One unit of a `Quota`, released on drop.
pub(super) struct Share {
    quota: &'static Quota,
    holder: u64,
}

impl Quota {
    pub(super) const fn new(size: usize) -> Self {
        Self(Mutex::new(Usage { free: size, held: BTreeMap::new() }))
    }

    pub(super) fn take(&'static self, token: &Secret) -> Option<Share> {
        let holder = token_hash(token);
        let mut usage = lock(&self.0);
        if usage.held.get(&holder).copied().unwrap_or_default() >= RATIO * usage.free {
            return None;
        }
        usage.free -= 1;
        *usage.held.entry(holder).or_default() += 1;
        Some(Share { quota: self, holder })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut usage = lock(&self.quota.0);
        usage.free += 1;
        match usage.held.get_mut(&self.holder) {
            Some(held @ 2..) => *held -= 1,
            _ => drop(usage.held.remove(&self.holder)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_holder_is_refused_first() {
        static QUOTA: Quota = Quota::new(100);
        let take_all = |token: &str| Vec::from_iter(std::iter::from_fn(|| QUOTA.take(&token.to_owned().into())));
        let shares = ["a", "b", "c"].map(take_all);
        assert_eq!(shares.each_ref().map(Vec::len), [80, 16, 4]);
        drop(shares);
        assert_eq!(take_all("c").len(), 80);
    }
}
