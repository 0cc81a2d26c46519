//! No instance of the shared node (for applications without an agent) expires within its TTL of a heartbeat that was
//! acknowledged, under any fault. Without a fault, the catalog soon serves exactly the applications that run. An
//! expired instance does not outlast the registration of a successor at its address.

use crate::applications::{Applications, TTL, in_catalog};
use crate::discovery::Difference;
use crate::{MS, SECOND, Simulation};
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_catalog::{Status, Store};

/// The earliest expiry after a heartbeat, in ns. It is below the TTL, since a server's clock may run a little fast.
const TTL_MIN: u64 = TTL - TTL / 20;
/// How long a status may stay wrong without a fault, in ns. A delayed request may renew a dead application's TTL.
const DIFFERENCE_MAX: u64 = TTL + 8 * SECOND;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let discovery = &sim.world.discovery;
    let Some(applications) = &discovery.applications else { return Ok(()) };
    for ((_, before), (published, after)) in discovery.states.values().zip(discovery.states.values().skip(1)) {
        check_successors(applications, before, after)?;
        let was_passing =
            |id: &str| in_catalog(before).any(|(old, status)| *old.id == *id && status == Status::Passing);
        let expired =
            in_catalog(after).filter(|(instance, status)| *status == Status::Critical && was_passing(&instance.id));
        for (instance, _) in expired.filter(|_| before.last_restore() == after.last_restore()) {
            let own = applications.heartbeats.iter().filter(|heartbeat| *heartbeat.id == *instance.id);
            let last =
                own.filter(|heartbeat| heartbeat.acknowledged < *published).map(|heartbeat| heartbeat.begun).max();
            if let Some(last) = last.filter(|last| *published < last + TTL_MIN) {
                let [published, last] = [*published, last].map(|time| time / MS);
                return Err(format!("{} has expired at {published} ms, after a heartbeat at {last} ms", instance.id));
            }
        }
    }
    let Difference { service, since, duration, .. } = &discovery.misjudged.longest;
    if *duration > DIFFERENCE_MAX {
        let [since, duration] = [since, duration].map(|time| time / MS);
        return Err(format!("without a fault, {service} had the wrong status for {duration} ms from {since} ms on"));
    }
    Ok(())
}

fn check_successors(applications: &Applications, before: &Store, after: &Store) -> Result<(), String> {
    // A restore can bring back an instance from before its first heartbeat.
    if after.last_restore().is_some() {
        return Ok(());
    }

    let has_passed = |id: &str| applications.heartbeats.iter().any(|heartbeat| heartbeat.id == id);
    for (new, _) in in_catalog(after).filter(|(new, _)| before.service(SHARED_NODE, &new.id).is_none()) {
        let mut expired =
            in_catalog(before).filter(|(old, status)| old.port == new.port && *status == Status::Critical);
        if let Some((old, _)) =
            expired.find(|(old, _)| has_passed(&old.id) && after.service(SHARED_NODE, &old.id).is_some())
        {
            return Err(format!("{} has outlasted its successor {}", old.id, new.id));
        }
    }
    Ok(())
}
