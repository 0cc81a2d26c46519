//! What is wrong, one entry for each cause: a full disk that touches four services is one thing, not four.

use super::dependencies::{Asker, askers};
use super::may_read;
use super::standing::{self, since_ms};
use crate::acl::Authorizer;
use crate::model::{
    Check, EventKind, Index, Node, NodeName, SERF_HEALTH, ServerState, Service, ServiceName, Status, folded,
};
use crate::store::Store;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A cause, and what suffers from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// Where it is.
    pub cause: Cause,
    /// How bad it is.
    pub status: Status,
    /// Since when, in ms since 1970; `None`: that is not known.
    pub since_ms: Option<u64>,
    /// The services that suffer from what is wrong with a node.
    pub touches: BTreeSet<ServiceName>,
    /// What asks for the service that is in trouble.
    pub asked_by: BTreeSet<Asker>,
}

/// Where a trouble comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A check of a node; all else there hangs on it if it is [`SERF_HEALTH`].
    Node(Arc<Check>),
    /// Checks of one name in one service.
    Service {
        /// The worst of them.
        check: Arc<Check>,
        /// The instances that fail it.
        failing: Vec<(Arc<Node>, Arc<Service>)>,
        /// How many instances the service has.
        of: usize,
    },
    /// A server that does not keep up with its leader.
    Server(NodeName, ServerState),
}

impl Cause {
    fn name(&self) -> &str {
        match self {
            Self::Node(check) => &check.node,
            Self::Service { check, .. } => &check.service_name,
            Self::Server(node, _) => node,
        }
    }
}

/// All that is wrong, the worst first, then the newest.
pub(super) fn all(store: &Store, may: &dyn Authorizer) -> (Index, Vec<Trouble>) {
    let index = standing::index(store).max(store.dependencies.index).max(store.journal.index_of(EventKind::Server));
    // What is in maintenance was taken out of service on purpose.
    let fails = |check: &Check| check.status != Status::Passing && !check.id.is_maintenance();
    let failing: Vec<_> = store.checks.iter().filter(|check| fails(check) && may_read(may, check)).collect();
    let lost: BTreeSet<Arc<str>> =
        failing.iter().filter(|check| is_gossips(check)).map(|check| check.node.folded()).collect();
    let mut troubles = Vec::new();
    let mut of_services: BTreeMap<(Arc<str>, &str), Vec<&Arc<Check>>> = BTreeMap::new();
    for check in failing {
        // What a lost node said last is no news of its own.
        if !is_gossips(check) && lost.contains(&*folded(&check.node)) {
            continue;
        }
        if check.service_id.is_empty() {
            troubles.push(of_node(store, check, may));
        } else {
            of_services.entry((check.service_name.folded(), &check.name)).or_default().push(check);
        }
    }
    if !of_services.is_empty() {
        let askers = askers(store, may);
        troubles.extend(of_services.iter().filter_map(|((service, _), checks)| {
            let asked_by = askers.get(service).cloned().unwrap_or_default();
            Some(Trouble { asked_by, ..of_service(store, service, checks, may)? })
        }));
    }
    troubles.extend(of_servers(store, &lost, may));
    troubles.sort_by(|a, b| {
        let rank = |trouble: &Trouble| (Reverse(trouble.status), Reverse(trouble.since_ms));
        rank(a).cmp(&rank(b)).then_with(|| a.cause.name().cmp(b.cause.name()))
    });
    (index, troubles)
}

fn is_gossips(check: &Check) -> bool {
    *folded(&check.id) == *folded(SERF_HEALTH)
}

fn of_node(store: &Store, check: &Arc<Check>, may: &dyn Authorizer) -> Trouble {
    let services = store.services_of(&check.node).filter(|service| may.service_read(&service.name));
    Trouble {
        cause: Cause::Node(Arc::clone(check)),
        status: check.status,
        since_ms: since_ms(store, check),
        touches: services.map(|service| service.name.clone()).filter(|name| **name != *"consul").collect(),
        asked_by: BTreeSet::new(),
    }
}

fn of_service(store: &Store, name: &str, checks: &[&Arc<Check>], may: &dyn Authorizer) -> Option<Trouble> {
    let worst = checks.iter().max_by_key(|check| (check.status, Reverse(since_ms(store, check))))?;
    let instance = |check: &&Arc<Check>| {
        let service = store.service(&check.node, &check.service_id)?;
        Some((Arc::clone(store.node(&check.node)?), Arc::clone(service)))
    };
    let mut failing: Vec<_> = checks.iter().filter_map(instance).collect();
    // One instance may have several checks of one name.
    let mut seen = BTreeSet::new();
    failing.retain(|(node, service)| seen.insert((node.name.folded(), service.id.folded())));
    let of = store.services.of_name(name).filter(|service| may.node_read(&service.node)).count();
    Some(Trouble {
        cause: Cause::Service { check: Arc::clone(worst), failing, of },
        status: worst.status,
        since_ms: since_ms(store, worst),
        touches: BTreeSet::new(),
        asked_by: BTreeSet::new(),
    })
}

/// The servers that are not well, unless their nodes are lost, which says it already.
fn of_servers(store: &Store, lost: &BTreeSet<Arc<str>>, may: &dyn Authorizer) -> Vec<Trouble> {
    let servers = store.services.of_name("consul").filter(|server| may.node_read(&server.node));
    let here = servers.filter(|server| !lost.contains(&*folded(&server.node)));
    let trouble = |server: &Arc<Service>| {
        let (state, since_ms) = store.server_state(&server.node).filter(|(state, _)| !state.is_well())?;
        Some(Trouble {
            cause: Cause::Server(server.node.clone(), state),
            status: if state == ServerState::Silent { Status::Critical } else { Status::Warning },
            since_ms: Some(since_ms),
            touches: BTreeSet::new(),
            asked_by: BTreeSet::new(),
        })
    };
    here.filter_map(trouble).collect()
}
