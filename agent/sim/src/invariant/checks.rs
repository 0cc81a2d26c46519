//! In every state of the catalog, a service has all the checks that it was registered with. Without them it would be
//! served as healthy.

use crate::Simulation;
use crate::discovery::SERVICES;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    for (index, (_, store)) in &sim.world.discovery.states {
        for service in store.services() {
            let Some((_, expected)) = SERVICES.iter().find(|(name, _)| **name == *service.name) else { continue };
            let defined = store.checks_of(&service.node).filter(|check| !check.id.is_maintenance());
            let found = defined.filter(|check| check.service_id == service.id).count();
            if found != *expected {
                return Err(format!(
                    "at index {index}, {} on {} has {found} of its {expected} checks",
                    service.id, service.node
                ));
            }
        }
    }
    Ok(())
}
