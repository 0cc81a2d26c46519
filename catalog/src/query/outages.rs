//! The current problems (troubles) of whole services: those that are down, and those without instances.

use super::dependencies::attribute;
use super::standing::since_ms;
use super::troubles::{Cause, Trouble, Uncounted};
use super::{may_read, may_read_instance};
use crate::acl::Authorizer;
use crate::model::{Check, ServiceName, Status, folded};
use crate::store::{Misses, Outage, ProxiedInstance, Store};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// One trouble for each service whose instances are all critical. `listed` holds the service troubles found so far.
pub(super) fn of_critical_services(store: &Store, listed: &[Trouble], permissions: &dyn Authorizer) -> Vec<Trouble> {
    let explained: HashSet<_> = listed
        .iter()
        .filter(|trouble| lists_all_instances(trouble))
        .map(|trouble| folded(trouble.cause.name()))
        .collect();
    let trouble = |(name, outage): (Arc<str>, Outage)| {
        let service = store.proxied_instances(&name).next()?.instance.owner();
        if !permissions.service_read(&service) {
            return None;
        }
        let is_maintenance = outage == Outage::Maintenance;
        let is_explained = is_maintenance || explained.contains(&*name);
        let mut instances = Vec::new();
        let mut checks = Vec::new();
        if !is_explained {
            for proxied in store.proxied_instances(&name).filter(|row| may_read_instance(permissions, row.instance)) {
                instances.push((Arc::clone(store.node(&proxied.instance.node)?), Arc::clone(proxied.instance)));
                checks.extend(deciding_check(store, &proxied).filter(|check| may_read(permissions, check)).cloned());
            }
        }
        let since_ms = checks.iter().filter_map(|check| since_ms(store, check)).max();
        let cause = Cause::Down { service, is_maintenance, is_explained, instances, checks };
        Some(Trouble::new(cause, Status::Critical, since_ms))
    };
    store.services_with_outage().into_iter().filter_map(trouble).collect()
}

fn lists_all_instances(trouble: &Trouble) -> bool {
    trouble.status == Status::Critical
        && matches!(&trouble.cause, Cause::Service { failing, of, .. } if failing.len() == *of)
}

/// The check that best explains why an instance is critical. The other checks of a failed agent are out of date.
fn deciding_check<'a>(store: &'a Store, proxied: &ProxiedInstance<'a>) -> Option<&'a Arc<Check>> {
    let checks = proxied.rows().flat_map(|row| store.checks_affecting(row));
    let critical = checks.filter(|check| check.status == Status::Critical);
    critical.min_by_key(|check| (!check.is_serf_health(), !check.is_planned_maintenance()))
}

/// One trouble for each service that has lost all instances but has a minimum or is still looked up. It is critical if
/// the service has a minimum or was already down for its callers; look-ups alone give a warning.
pub(super) fn of_empty_services(
    store: &Store,
    misses: &BTreeMap<Arc<str>, Misses>,
    permissions: &dyn Authorizer,
) -> Vec<Trouble> {
    let removal_times = LazyCell::new(|| store.removal_times());
    let with_minimum = store.lost_with_minimum();
    let missed = misses
        .iter()
        .filter(|(name, misses)| !misses.lookups.is_empty() && store.lacks_instances(name) && !store.is_optional(name));
    let names: BTreeSet<_> = with_minimum.iter().chain(missed.map(|(name, _)| name)).collect();
    let trouble = |name: &Arc<str>| {
        let has_minimum = with_minimum.contains(name);
        let lookups = misses.get(name).map_or(&[][..], |misses| &misses.lookups);
        let was_down = misses.get(name).and_then(Misses::down_since_ms).is_some();
        let status = if has_minimum || was_down { Status::Critical } else { Status::Warning };
        let cause =
            Cause::NoInstances { service: ServiceName::from(&**name), has_minimum, has_callers: !lookups.is_empty() };
        Trouble {
            asked_by: attribute(store, lookups.iter(), &Uncounted(permissions)).remove(name).unwrap_or_default().into(),
            ..Trouble::new(cause, status, removal_times.get(name).copied())
        }
    };
    names.into_iter().filter(|name| permissions.service_read(name)).map(trouble).collect()
}
