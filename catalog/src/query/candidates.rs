//! The instances of a service with just their health, for answers that use a few of many.

use super::health::checks_of;
use super::order::Ranked;
use super::{Instance, Origin, may_read_instance, shows_all_instances};
use crate::acl::Authorizer;
use crate::model::{Check, Service, Status, folded};
use crate::store::Store;
use std::sync::Arc;

/// An instance and its health, borrowed from the store. It is cheaper than an [`Instance`]: it allocates nothing, and
/// needs no look-up while all checks on its node pass.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    service: &'a Arc<Service>,
    /// The checks of the instance's node, and those of the instance. Passing checks may be missing.
    checks: [&'a [Arc<Check>]; 2],
    is_retained: bool,
}

impl<'a> From<&'a Instance> for Candidate<'a> {
    fn from(instance: &'a Instance) -> Self {
        Self { service: &instance.service, checks: [&instance.checks, &[]], is_retained: instance.is_retained() }
    }
}

impl<'a> Candidate<'a> {
    pub const fn service(&self) -> &'a Arc<Service> {
        self.service
    }

    pub fn failing_checks(&self) -> impl Iterator<Item = &'a Arc<Check>> + use<'a> {
        self.checks[0].iter().chain(self.checks[1]).filter(|check| check.status != Status::Passing)
    }

    /// The worst status among the checks of the instance and its node.
    pub fn status(&self) -> Status {
        self.failing_checks().map(|check| check.status).max().unwrap_or(Status::Passing)
    }

    /// Whether the instance fails, but stays in discovery because too few of its service's instances pass.
    pub const fn is_retained(&self) -> bool {
        self.is_retained
    }
}

impl Ranked for Candidate<'_> {
    fn row(&self) -> &Service {
        self.service
    }

    fn weight(&self) -> u16 {
        let weights = self.service.weights;
        if self.is_retained || self.status() == Status::Passing { weights.passing } else { weights.warning }
    }
}

/// The readable instances of a service, or with an `origin` those through which it is reached. By node and ID.
/// Only those that `is_selected` accepts have their checks looked up.
pub fn candidates<'a, F: Fn(&Service) -> bool>(
    store: &'a Store,
    name: &str,
    origin: Option<Origin>,
    permissions: &'a dyn Authorizer,
    is_selected: F,
) -> impl Iterator<Item = Candidate<'a>> + use<'a, F> {
    let endpoints = origin.map(|origin| store.endpoints(name, origin));
    let own = origin.is_none().then(|| store.services.of_name(&folded(name)));
    let rows = own.into_iter().flatten().chain(endpoints.into_iter().flatten()).filter(move |row| is_selected(row));
    let shows_all = shows_all_instances(permissions);

    // Instances and failing checks are both sorted by node, so only the next node with a failing check is tracked.
    let mut next_failing = store.checks.next_failing_node("");
    rows.filter(move |service| shows_all || may_read_instance(permissions, service)).map(move |service| {
        let passing = Candidate { service, checks: [&[]; 2], is_retained: false };
        let Some(failing) = next_failing else { return passing };
        let node = folded(&service.node);
        if failing < &*node {
            next_failing = store.checks.next_failing_node(&node);
        }
        if next_failing != Some(&node) {
            return passing;
        }

        let candidate = Candidate { checks: checks_of(store, service), ..passing };
        // A partial store has no retention table: it stores the marker of a retained instance as a check.
        let has_marker =
            || store.marker(service).is_some() || candidate.checks[1].iter().any(|check| check.is_marker());
        Candidate { is_retained: candidate.status() != Status::Passing && has_marker(), ..candidate }
    })
}
