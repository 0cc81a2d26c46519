//! The permissions needed to change this agent's services and checks. An unknown service or check needs none, since the
//! request then fails as not found.

use lictor_catalog::acl::{Access, Resource, Right};
use lictor_catalog::mesh::Proxy;
use lictor_catalog::model::{CheckId, ServiceId, folded};
use lictor_catalog::{Authorizer, Service};
use lictor_core::view::LocalView;
use lictor_local::checks::CheckSpec;
use lictor_local::{Change, Drain};
use std::sync::Arc;

type Decision = Result<(), Right>;

struct Needs<'a> {
    local: &'a LocalView,
    permissions: &'a dyn Authorizer,
}

/// Checks that these permissions allow a change.
///
/// # Errors
/// The first permission that is missing.
pub fn permit_change(change: &Change, local: &LocalView, permissions: &dyn Authorizer) -> Decision {
    let needs = Needs { local, permissions };
    match change {
        Change::RegisterService { spec, .. } | Change::RegisterSidecar { spec, .. } => {
            needs.service(&spec.service.name)?;
            needs.of_service(&spec.service.id)?;
            // A proxy acts as the service behind it.
            Proxy::destination_of(&spec.service).map_or(Ok(()), |name| needs.service(&name))?;
            spec.checks.iter().try_for_each(|check| needs.check_id(check))
        }
        Change::DeregisterService(id) | Change::InheritExposedChecks { proxy: id, .. } => needs.of_service(id),
        Change::RegisterCheck(spec) => {
            if spec.service_id.is_empty() {
                needs.node()?;
            }
            needs.of_service(&spec.service_id)?;
            needs.check_id(spec)
        }
        Change::DeregisterCheck(id) | Change::UpdateCheck { id, .. } => needs.of_check(id),
        Change::NodeMaintenance(_) => needs.node(),
        Change::Drain(Drain { service_id: id, .. }) | Change::EndDrain(id) if id.is_empty() => needs.node(),
        Change::ServiceMaintenance(id, _) if id.is_empty() => Ok(()),
        Change::ServiceMaintenance(id, _) | Change::Drain(Drain { service_id: id, .. }) | Change::EndDrain(id) => {
            needs.of_service(id)?;
            // The ID of the maintenance check may already belong to a check of another service.
            needs.of_check(&CheckId::maintenance_of(id))
        }
    }
}

/// Checks that these permissions allow running a check on demand.
///
/// # Errors
/// The permission that is missing.
pub fn permit_run(check: &CheckId, local: &LocalView, permissions: &dyn Authorizer) -> Decision {
    Needs { local, permissions }.of_check(check)
}

impl Needs<'_> {
    fn write(&self, resource: Resource, name: &str) -> Decision {
        self.permissions.ask(Access::Write, resource, name)
    }

    fn node(&self) -> Decision {
        self.write(Resource::Node, &self.local.node.name)
    }

    fn service(&self, name: &str) -> Decision {
        self.write(Resource::Service, name)
    }

    /// Requires write permission on the service that has this id now.
    fn of_service(&self, id: &ServiceId) -> Decision {
        self.instance(id).map_or(Ok(()), |service| self.service(&service.name))
    }

    fn instance(&self, id: &str) -> Option<&Arc<Service>> {
        let services = &self.local.services;
        // Ids are compared regardless of case, but nearly always given as they are.
        services.get(id).or_else(|| services.values().find(|service| folded(&service.id) == folded(id)))
    }

    /// Authorizes the ID of a new check. An ID reserved for maintenance also needs write permission on what it names.
    fn check_id(&self, check: &CheckSpec) -> Decision {
        match check.id.foreign_maintenance(&check.service_id) {
            Some("") => self.node()?,
            Some(name) => self.service(self.instance(name).map_or(name, |instance| &instance.name))?,
            None => {}
        }
        self.of_check(&check.id)
    }

    /// Requires write permission on the service, or else the node, of the check that has this id now.
    fn of_check(&self, id: &CheckId) -> Decision {
        let checks = &self.local.checks;
        match checks.get(id).or_else(|| checks.values().find(|check| folded(&check.id) == folded(id))) {
            Some(check) if check.service_id.is_empty() => self.node(),
            Some(check) => self.service(&check.service_name),
            None => Ok(()),
        }
    }
}
