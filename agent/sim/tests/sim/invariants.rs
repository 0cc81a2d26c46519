//! Checks every invariant (`agent/sim/src/invariant/`) in every simulation run of the fixed set. Each is executed once
//! for all of them.

use crate::replay::{self, always};
use lictor_sim::{INVARIANTS, Plan};

/// The held faults despite which DNS may be right, so that `honesty` has no disagreement to judge.
const HARMLESS_FAULTS: [&str; 6] =
    ["without-leader", "dead", "full-disk", "service-token", "agent-token", "address-lost"];

macro_rules! hold {
    ($($invariant:ident)*) => {
        $(#[test]
        fn $invariant() {
            always(stringify!($invariant));
        })*

        #[test]
        fn none_is_left_out() {
            let names: Vec<&str> = INVARIANTS.iter().map(|invariant| invariant.name).collect();
            assert_eq!(names, [$(stringify!($invariant)),*]);
        }
    };
}

hold! {
    cluster
    election
    matching
    completeness
    state_machine
    acknowledged
    once
    linearizable
    stale
    locks
    holders
    indexes
    checks
    answers
    targets
    revoked
    restored_credentials
    restored_locks
    restored_writes
    deploys
    registered
    withdrawn
    heartbeats
    background
    endings
    progress
    failover
    waiters
    watchers
    reboots
    membership
    catalog
    critical
    honesty
    notifications
}

/// Two runs of one seed are identical: every tenth seed is run twice.
#[test]
fn equal_seeds_have_equal_traces() {
    for seed in replay::twice() {
        let first = replay::trace(seed);
        let world = Plan::of(replay::algorithm(), seed).run().world;
        assert_eq!(first, (world.trace.hash(), world.trace.events), "{}", replay::command(seed, "equal_seeds"));
        assert!(first.1 > 10_000, "only {} events in the simulation run", first.1);
    }
}

/// The fixed set covers simulation runs of the required size and every kind of fault.
#[test]
fn the_fixed_set_holds_large_storms_and_every_fault() {
    if std::env::var("LICTOR_SEED").is_ok() || std::env::var("LICTOR_SEEDS").is_ok() {
        return;
    }
    let large = replay::run_seeds()
        .into_iter()
        .map(|seed| Plan::of(replay::algorithm(), seed))
        .any(|plan| plan.servers >= 5 && plan.clients >= 20);
    assert!(large, "no simulation run has 5 servers and 20 client agents");
    let struck = replay::faults();
    let missing: Vec<&str> = lictor_sim::fault_names().filter(|name| !struck.contains(*name)).collect();
    assert!(missing.is_empty(), "no simulation run of the fixed set has any of {missing:?}");
    let judged = replay::disagreements();
    let missing: Vec<&str> = lictor_sim::held_fault_names().filter(|name| !judged.contains_key(name)).collect();
    assert!(missing.is_empty(), "no simulation run of the fixed set holds any of {missing:?} under a stable leader");
    let harmless: Vec<&str> = judged.iter().filter(|(_, count)| **count == 0).map(|(name, _)| *name).collect();
    assert!(harmless.iter().all(|name| HARMLESS_FAULTS.contains(name)), "DNS is right despite {harmless:?}");
}
