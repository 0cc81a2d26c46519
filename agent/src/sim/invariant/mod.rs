//! The invariants of every storm, one file each. The tests and `examples/simulate.rs` check the same ones.

mod acknowledged;
mod catalog;
mod cluster;
mod completeness;
mod critical;
mod election;
mod endings;
mod failover;
mod holders;
mod indexes;
mod linearizable;
mod locks;
mod matching;
mod membership;
mod once;
mod progress;
mod stale;
mod state_machine;
mod waiters;

use super::storm::Storm;

/// A property that must hold.
#[derive(Clone, Copy)]
pub struct Invariant {
    pub name: &'static str,
    /// Describes the violation, if there is one.
    pub check: fn(&Storm) -> Result<(), String>,
}

/// All invariants: first those of safety, then the state that the calm must reach.
pub static INVARIANTS: &[Invariant] = &[
    Invariant { name: "cluster", check: cluster::check },
    Invariant { name: "election", check: election::check },
    Invariant { name: "matching", check: matching::check },
    Invariant { name: "completeness", check: completeness::check },
    Invariant { name: "state_machine", check: state_machine::check },
    Invariant { name: "acknowledged", check: acknowledged::check },
    Invariant { name: "once", check: once::check },
    Invariant { name: "linearizable", check: linearizable::check },
    Invariant { name: "stale", check: stale::check },
    Invariant { name: "locks", check: locks::check },
    Invariant { name: "holders", check: holders::check },
    Invariant { name: "indexes", check: indexes::check },
    Invariant { name: "endings", check: endings::check },
    Invariant { name: "progress", check: progress::check },
    Invariant { name: "failover", check: failover::check },
    Invariant { name: "waiters", check: waiters::check },
    Invariant { name: "membership", check: membership::check },
    Invariant { name: "catalog", check: catalog::check },
    Invariant { name: "critical", check: critical::check },
];

/// Every violated invariant with its description.
#[must_use]
pub fn broken(storm: &Storm) -> Vec<(&'static str, String)> {
    INVARIANTS.iter().filter_map(|invariant| Some((invariant.name, (invariant.check)(storm).err()?))).collect()
}

/// Whether the state that the calm must reach is reached.
#[must_use]
pub(super) fn settled(storm: &Storm) -> bool {
    membership::check(storm).is_ok() && catalog::check(storm).is_ok() && state_machine::ends_equal(storm).is_ok()
}
