//! The invariants of every simulation run, one file each. The tests and the program `simulate` check the same ones.
//!
//! Each file has a function `check`, which reads what a `Simulation` has recorded and describes a violation. A check
//! never injects a fault or advances the simulation. `INVARIANTS` lists the checks, and `violated_invariants` runs
//! them. A run that has restored a backup skips those that a return to an earlier state would violate.
//!
//! - Consensus: `cluster`, `election`, `matching`, `completeness`, `state_machine`, `acknowledged` and `once`.
//! - Reads and locks: `linearizable`, `stale`, `indexes`, `waiters`, `watchers`, `locks`, `holders` and `reboots`.
//! - Discovery: `checks`, `answers`, `targets`, `deploys`, `registered`, `withdrawn`, `heartbeats` and `honesty`.
//! - Tokens and background tasks: `revoked`, `background` and `notifications`.
//! - Restores: `restored_credentials`, `restored_locks` and `restored_writes`, all in `restores`.
//! - Failures and recovery: `endings`, `progress`, `failover`, `membership`, `catalog` and `critical`.

mod acknowledged;
mod answers;
mod background;
mod catalog;
mod checks;
mod cluster;
mod completeness;
mod critical;
mod deploys;
mod election;
mod endings;
mod failover;
mod heartbeats;
mod holders;
pub(super) mod honesty;
mod indexes;
mod linearizable;
mod locks;
mod matching;
mod membership;
mod notifications;
mod once;
mod progress;
mod reboots;
mod registered;
mod restores;
mod revoked;
mod stale;
mod state_machine;
mod targets;
mod waiters;
mod watchers;
mod withdrawn;

use super::simulation::Simulation;

/// A property that must hold.
#[derive(Clone, Copy)]
pub struct Invariant {
    pub name: &'static str,
    /// Describes the violation, if there is one.
    pub check: fn(&Simulation) -> Result<(), String>,
}

/// All invariants: first those of safety, then those of convergence after the faults end.
pub static INVARIANTS: &[Invariant] = &[
    Invariant { name: "cluster", check: cluster::check },
    Invariant { name: "election", check: election::check },
    Invariant { name: "matching", check: matching::check },
    Invariant { name: "completeness", check: completeness::check },
    Invariant { name: "state_machine", check: state_machine::check },
    Invariant { name: "acknowledged", check: acknowledged::check },
    Invariant { name: "once", check: once::check },
    Invariant { name: "linearizable", check: |sim| unless_restored(sim, linearizable::check) },
    Invariant { name: "stale", check: |sim| unless_restored(sim, stale::check) },
    Invariant { name: "locks", check: |sim| unless_restored(sim, locks::check) },
    Invariant { name: "holders", check: |sim| unless_fully_restored(sim, holders::check) },
    Invariant { name: "indexes", check: indexes::check },
    Invariant { name: "checks", check: checks::check },
    Invariant { name: "answers", check: answers::check },
    Invariant { name: "targets", check: targets::check },
    Invariant { name: "revoked", check: revoked::check },
    Invariant { name: "restored_credentials", check: restores::check_credentials },
    Invariant { name: "restored_locks", check: restores::check_locks },
    Invariant { name: "restored_writes", check: restores::check_writes },
    Invariant { name: "deploys", check: deploys::check },
    Invariant { name: "registered", check: registered::check },
    Invariant { name: "withdrawn", check: withdrawn::check },
    Invariant { name: "heartbeats", check: heartbeats::check },
    Invariant { name: "background", check: background::check },
    Invariant { name: "endings", check: endings::check },
    Invariant { name: "progress", check: progress::check },
    Invariant { name: "failover", check: |sim| unless_restored(sim, failover::check) },
    Invariant { name: "waiters", check: |sim| unless_restored(sim, waiters::check) },
    Invariant { name: "watchers", check: watchers::check },
    Invariant { name: "reboots", check: |sim| unless_restored(sim, reboots::check) },
    Invariant { name: "membership", check: membership::check },
    Invariant { name: "catalog", check: catalog::check },
    Invariant { name: "critical", check: critical::check },
    Invariant { name: "honesty", check: honesty::check },
    Invariant { name: "notifications", check: notifications::check },
];

/// Runs `check` unless the run has restored a backup in full, which rewinds sessions on purpose.
fn unless_fully_restored(sim: &Simulation, check: fn(&Simulation) -> Result<(), String>) -> Result<(), String> {
    if sim.world.discovery.restores_only_data { check(sim) } else { unless_restored(sim, check) }
}

/// Runs `check` unless the run has restored a backup, which rewinds keys on purpose.
fn unless_restored(sim: &Simulation, check: fn(&Simulation) -> Result<(), String>) -> Result<(), String> {
    if sim.world.discovery.has_restored() { Ok(()) } else { check(sim) }
}

/// Every violated invariant with its description.
pub fn violated_invariants(sim: &Simulation) -> Vec<(&'static str, String)> {
    INVARIANTS.iter().filter_map(|invariant| Some((invariant.name, (invariant.check)(sim).err()?))).collect()
}

/// Whether the cluster has converged, and all pending operations have been answered in time.
pub(super) fn has_recovered(sim: &Simulation) -> bool {
    let has_responded = progress::check(sim).is_ok() && unless_restored(sim, waiters::check).is_ok();
    has_converged(sim) && has_responded
}

/// Whether the cluster has converged after the faults.
pub(super) fn has_converged(sim: &Simulation) -> bool {
    let has_agreed = membership::check(sim).is_ok() && catalog::check(sim).is_ok();
    has_agreed && state_machine::ends_equal(sim).is_ok() && background::check(sim).is_ok()
}
