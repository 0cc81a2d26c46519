//! The released functions, which take only instances.

use super::Ranked as _;
use crate::model::Locality;
use crate::query::Instance;
use crate::store::Store;

/// A weighted shuffle. `random(n)` returns a number below `n`.
pub fn shuffle(instances: &mut [Instance], random: &mut impl FnMut(u64) -> u64) {
    Instance::shuffle(instances, random);
}

/// Whether clients should try some instances more often than others.
pub fn are_weighted(instances: &[Instance]) -> bool {
    Instance::are_weighted(instances)
}

/// Puts the instances on this node first, then the others by their estimated round-trip time.
pub fn bring_near(store: &Store, instances: &mut [Instance], node: &str) {
    Instance::bring_near(store, instances, node);
}

/// Puts the instances of a zone first if they can serve its clients alone.
pub fn bring_zone(instances: &mut [Instance], own: &Locality) {
    Instance::bring_zone(instances, own);
}
