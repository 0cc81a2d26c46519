//! The health of instances: each with its status, the time of its last change, and the check that determines it.

use super::scan::Scan;
use super::{Instance, Wanted, health};
use crate::acl::Authorizer;
use crate::model::{Check, Index, Service, Status, Transition, folded};
use crate::store::Store;
use std::cmp::Reverse;
use std::sync::Arc;

/// An instance with its status, and the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The instance.
    pub instance: Instance,
    /// The check that determines its status: maintenance, or else of the worst checks the one that failed first; if all
    /// pass, the one that recovered last.
    pub check: Option<Arc<Check>>,
    /// The last changes of that check's status, the oldest first.
    pub history: Vec<Transition>,
}

impl Standing {
    /// When the instance got its current status, in ms since 1970; `None` if unknown.
    pub fn since_ms(&self) -> Option<u64> {
        self.history.last().map(|last| last.unix_ms)
    }
}

/// The health of instances, sorted by service, node and ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standings {
    /// The instances.
    pub rows: Vec<Standing>,
    /// Whether this is an incremental result, in which a missing service is unchanged rather than gone.
    pub partial: bool,
}

/// The last change of any node, instance or check.
pub(super) fn index(store: &Store) -> Index {
    store
        .nodes
        .index
        .max(store.services.index)
        .max(store.checks.index)
        .max(store.services.extinct)
        .max(store.retention.index)
}

/// The health of all instances. With `after`, only the services that have changed since that index are returned, unless
/// an incremental result cannot express the changes.
pub(super) fn all<'a>(
    store: &'a Store,
    only_passing: bool,
    after: Option<Index>,
    scan: Scan<'a>,
    permissions: &dyn Authorizer,
) -> (Index, Standings) {
    let wanted = Wanted { native: false, tags: &[], meta: &[], scan };
    let of = |rows: &mut dyn Iterator<Item = &'a Arc<Service>>| {
        let instances =
            wanted.select(store, rows, permissions).map(|(node, service)| health::instance(store, node, service));
        let wanted = instances.filter(|instance| !only_passing || instance.counts_as_passing());
        Vec::from_iter(wanted.map(|instance| standing(store, instance)))
    };

    let names = store.services.names();
    let changed = |after: Index| {
        let mut rows = Vec::new();
        for (name, _) in names.iter().filter(|(_, row)| row.index > after) {
            let before = rows.len();
            rows.extend(of(&mut store.services.of_name(name)));
            // An incremental result cannot express that a service has no matching instance left.
            if rows.len() == before
                && store.services.of_name(name).any(|service| permissions.service_read(&service.name))
            {
                return None;
            }
        }
        Some(Standings { rows, partial: true })
    };

    // A removed service or a change of permissions leaves no index on a service, and so needs a full result.
    let after = after.filter(|after| *after >= store.services.extinct.max(store.acl().index()));
    let standings = after
        .and_then(changed)
        .unwrap_or_else(|| Standings { rows: of(&mut scan.instances_by_name(store)), partial: false });
    (index(store), standings)
}

fn standing(store: &Store, instance: Instance) -> Standing {
    let status = instance.status();
    let history = |check: &Check| store.history.of(&folded(&check.node), &folded(&check.id));
    let since = |check: &Check| history(check).last().map_or(0, |last| last.unix_ms);
    let deciding = instance.checks.iter().filter(|check| check.status == status);
    let check = match status {
        Status::Passing => deciding.max_by_key(|check| since(check)),
        _ => deciding.max_by_key(|check| (check.is_planned_maintenance(), Reverse(since(check)))),
    };
    let check = check.cloned();

    let mut history = check.as_deref().map(|check| history(check).to_vec()).unwrap_or_default();
    // A node check may be older than the instance, so cut its history off at the instance's registration.
    if let Some(check) = check.as_deref().filter(|check| check.service_id.is_empty()) {
        let created = instance.service.create_index;
        if let Some(created_ms) = store.journal.service_time_ms(created) {
            let earlier = history.partition_point(|change| change.unix_ms < created_ms);
            history.drain(..earlier.saturating_sub(1));
            history.iter_mut().for_each(|change| change.unix_ms = change.unix_ms.max(created_ms));
        } else if check.modify_index < created {
            history.clear();
        }
    }
    Standing { instance, check, history }
}

/// When a check got its current status, in ms since 1970; `None` if unknown.
pub(super) fn since_ms(store: &Store, check: &Check) -> Option<u64> {
    store.status_since_ms(&check.node, &check.id)
}
