//! The order in which clients get the instances of a service.

use super::{Instance, coordinates};
use crate::model::{Locality, Service, folded};
use crate::store::Store;
use std::collections::BTreeSet;
use std::time::Duration;

/// Replaces a weight of 0, so that such an instance nearly always comes last.
const MIN_WEIGHT: f64 = 1e-9;
/// How far, in percent, the load on a zone's instances may exceed the average if they serve its clients alone.
const OVERLOAD_PERCENT: u64 = 20;

/// An instance that can be ordered.
pub trait Ranked: Sized {
    fn row(&self) -> &Service;

    /// The instance's load-balancing weight at its current health.
    fn weight(&self) -> u16;

    /// A weighted shuffle: an instance comes first with a probability proportional to its weight. `random(n)` returns a
    /// number below `n`.
    fn shuffle(instances: &mut [Self], random: &mut impl FnMut(u64) -> u64) {
        const STEPS: u64 = 1 << 53;
        // Sort by an exponentially distributed key whose rate is the weight (Efraimidis and Spirakis, 2006). Positive
        // floats sort as their bits do.
        instances.sort_by_cached_key(|instance| {
            let chance = (random(STEPS) + 1) as f64 / STEPS as f64;
            (-chance.ln() / f64::from(instance.weight()).max(MIN_WEIGHT)).to_bits()
        });
    }

    /// Whether clients should try some instances more often than others.
    fn are_weighted(instances: &[Self]) -> bool {
        instances.windows(2).any(|pair| pair[0].weight() != pair[1].weight())
    }

    /// Puts the instances on this node first, then the others by their estimated round-trip time.
    fn bring_near(store: &Store, instances: &mut [Self], node: &str) {
        let from = folded(node);
        instances.sort_by_cached_key(|instance| distance(store, &from, instance.row()));
    }

    /// After [`Self::bring_near`], the lengths of the runs of equally near instances.
    fn equally_near(store: &Store, instances: &[Self], node: &str) -> Vec<usize> {
        let from = folded(node);
        let distances = Vec::from_iter(instances.iter().map(|instance| distance(store, &from, instance.row())));
        distances.chunk_by(PartialEq::eq).map(<[_]>::len).collect()
    }

    /// Puts the instances of a zone first if they can serve its clients alone, assuming that all zones have equally many
    /// clients. Returns how many it has put first.
    fn bring_zone(instances: &mut [Self], own: &Locality) -> usize {
        let is_own = |instance: &Self| instance.row().extension.locality.as_ref().is_some_and(|at| at.is_in(own));
        let weight = |instance: &Self| u64::from(instance.weight());
        let zones =
            instances.iter().map(|instance| (!is_own(instance)).then(|| instance.row().extension.locality.clone()));
        let zones = zones.collect::<BTreeSet<_>>().len() as u64;
        let near: u64 = instances.iter().filter(|instance| is_own(instance)).map(weight).sum();
        let all: u64 = instances.iter().map(weight).sum();
        if near * zones * (100 + OVERLOAD_PERCENT) < all * 100 {
            return 0;
        }

        instances.sort_by_key(|instance| !is_own(instance));
        instances.partition_point(is_own)
    }
}

/// The sort key for the distance from the folded node name `from`. Instances on that node come first, since its
/// estimated distance to itself counts its height twice and may exceed that to another node.
fn distance(store: &Store, from: &str, instance: &Service) -> (bool, Duration) {
    (folded(&instance.node) != from, coordinates::round_trip(store, from, &instance.node))
}

impl Ranked for Instance {
    fn row(&self) -> &Service {
        &self.service
    }

    fn weight(&self) -> u16 {
        Self::weight(self)
    }
}
