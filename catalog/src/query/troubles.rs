//! Current problems, one for each cause: a full disk that affects four services is one trouble.

use super::dependencies::{ServiceConsumer, attribute, consumers};
use super::standing::{self, since_ms};
use super::{may_read, may_read_instance};
use crate::acl::{Access, Authorizer, Resource};
use crate::mesh::or;
use crate::model::{
    Check, Condition, ConditionKind, EventKind, Index, Node, NodeName, SERF_HEALTH, ServerState, Service, ServiceName,
    Status, folded,
};
use crate::store::{NodeRange, Store};
use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A cause, and what it affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// Where it is.
    pub cause: Cause,
    /// How bad it is.
    pub status: Status,
    /// Since when, in ms since 1970; `None`: that is not known.
    pub since_ms: Option<u64>,
    /// For a problem of a node, the services on it.
    pub touches: BTreeSet<ServiceName>,
    /// For a problem of a service, its consumers.
    pub asked_by: BTreeSet<ServiceConsumer>,
}

/// Where a trouble comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A check of a node. If it is [`SERF_HEALTH`], the node's other checks are not listed.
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
    /// A problem that an agent has reported. Its detail is empty for a reader without `agent:read`.
    Agent(NodeName, Condition),
    /// Fewer instances of a service pass than its minimum.
    BelowMinimum {
        /// The service.
        service: ServiceName,
        /// Whether the numbers are those of its proxies.
        of_proxies: bool,
        /// The failing instances that discovery includes.
        retained: Vec<(Arc<Node>, Arc<Service>)>,
        /// How many pass.
        passing: usize,
        /// How many should.
        minimum: usize,
        /// How many are not in maintenance.
        of: usize,
    },
    /// A service has no usable instance, and some are in maintenance.
    Maintenance {
        /// The service.
        service: ServiceName,
        /// The reasons that were given.
        reasons: BTreeSet<String>,
        /// The instances in maintenance.
        instances: Vec<(Arc<Node>, Arc<Service>)>,
        /// How many instances the service has.
        of: usize,
    },
    /// Discovery offers several instances of a database that each say that they are its primary.
    SeveralPrimaries {
        /// The service.
        service: ServiceName,
        /// These instances.
        instances: Vec<(Arc<Node>, Arc<Service>)>,
        /// How many instances the service has.
        of: usize,
    },
    /// A service has lost its last instance, although it has a minimum or callers still look it up.
    NoInstances {
        /// The service, in lower case.
        service: ServiceName,
        /// Whether it has a minimum.
        has_minimum: bool,
        /// Whether callers still look it up, even if the reader may see none of them.
        has_callers: bool,
    },
}

impl Cause {
    fn name(&self) -> &str {
        match self {
            Self::Node(check) => &check.node,
            Self::Service { check, .. } => &check.service_name,
            Self::Server(node, _) | Self::Agent(node, _) => node,
            Self::Maintenance { service, .. }
            | Self::BelowMinimum { service, .. }
            | Self::NoInstances { service, .. }
            | Self::SeveralPrimaries { service, .. } => service,
        }
    }

    /// Whether it affects every instance of a service.
    const fn is_outage(&self) -> bool {
        match self {
            Self::Service { failing, of, .. } => failing.len() == *of,
            Self::Maintenance { .. } | Self::NoInstances { .. } => true,
            Self::BelowMinimum { passing, .. } => *passing == 0,
            Self::Node(_) | Self::Server(..) | Self::Agent(..) | Self::SeveralPrimaries { .. } => false,
        }
    }
}

/// Decides as the reader's authorizer does, without counting a row as left out. Only hidden troubles count, so that a
/// response that is not marked as filtered is complete.
struct Uncounted<'a>(&'a dyn Authorizer);

impl Authorizer for Uncounted<'_> {
    fn allows(&self, access: Access, resource: Resource, name: &str) -> bool {
        self.0.allows(access, resource, name)
    }
}

/// All that is wrong, the worst first, then outages, then the newest.
pub(super) fn all(store: &Store, permissions: &dyn Authorizer) -> (Index, Vec<Trouble>) {
    let index = standing::index(store).max(store.dependencies.index).max(store.conditions.index);
    let index = index.max(store.journal.index_of(EventKind::Server));
    let with_status = |status| store.checks.with_status(Some(status), NodeRange::ALL);
    let (maintenance, mut failing): (Vec<_>, Vec<_>) =
        with_status(Status::Critical).chain(with_status(Status::Warning)).partition(|check| check.id.is_maintenance());
    failing.retain(|check| may_read(permissions, check));
    failing.sort_by_cached_key(|check| (check.node.folded(), check.id.folded()));
    let uncounted = &Uncounted(permissions);
    let failed_nodes: BTreeSet<Arc<str>> =
        failing.iter().filter(|check| is_serf_health(check)).map(|check| check.node.folded()).collect();
    let mut troubles = Vec::new();
    let mut of_services: BTreeMap<(Arc<str>, &str), Vec<&Arc<Check>>> = BTreeMap::new();
    for check in failing {
        // The other checks of a failed node are out of date.
        if !is_serf_health(check) && failed_nodes.contains(&*folded(&check.node)) {
            continue;
        }
        if check.service_id.is_empty() {
            troubles.push(of_node(store, check, uncounted));
        } else {
            of_services.entry((check.service_name.folded(), &check.name)).or_default().push(check);
        }
    }
    let mut sizes = BTreeMap::new();
    let failing = of_services.iter().filter_map(|((name, _), checks)| {
        of_service(store, checks, *sizes.entry(name).or_insert_with(|| visible_size(store, name, permissions)))
    });
    let mut of_services: Vec<_> = failing
        .chain(of_maintenance(store, &maintenance, permissions))
        .chain(of_minimums(store, permissions))
        .chain(of_primaries(store, permissions))
        .collect();
    if !of_services.is_empty() {
        let consumers = consumers(store, uncounted);
        for trouble in &mut of_services {
            trouble.asked_by = consumers.get(&*folded(trouble.cause.name())).cloned().unwrap_or_default();
        }
    }
    troubles.append(&mut of_services);
    troubles.extend(of_losses(store, permissions));
    troubles.extend(of_servers(store, &failed_nodes, permissions));
    troubles.extend(of_agents(store, &failed_nodes, permissions));
    troubles.sort_by(|a, b| {
        let rank = |trouble: &Trouble| Reverse((trouble.status, trouble.cause.is_outage(), trouble.since_ms));
        rank(a).cmp(&rank(b)).then_with(|| a.cause.name().cmp(b.cause.name()))
    });
    (index, troubles)
}

/// How many instances of a service are on nodes that the reader may see.
fn visible_size(store: &Store, name: &str, permissions: &dyn Authorizer) -> usize {
    store.services.of_name(name).filter(|instance| Uncounted(permissions).node_read(&instance.node)).count()
}

fn is_serf_health(check: &Check) -> bool {
    *folded(&check.id) == *folded(SERF_HEALTH)
}

fn of_node(store: &Store, check: &Arc<Check>, permissions: &dyn Authorizer) -> Trouble {
    let services = store.services_of(&check.node).filter(|service| permissions.service_read(&service.name));
    Trouble {
        cause: Cause::Node(Arc::clone(check)),
        status: check.status,
        since_ms: since_ms(store, check),
        touches: services.map(|service| service.name.clone()).filter(|name| **name != *"consul").collect(),
        asked_by: BTreeSet::new(),
    }
}

fn of_service(store: &Store, checks: &[&Arc<Check>], of: usize) -> Option<Trouble> {
    let worst = checks.iter().max_by_key(|check| (check.status, Reverse(since_ms(store, check))))?;
    let instance = |check: &&Arc<Check>| {
        let service = store.service(&check.node, &check.service_id)?;
        Some((Arc::clone(store.node(&check.node)?), Arc::clone(service)))
    };
    let mut failing: Vec<_> = checks.iter().filter_map(instance).collect();
    // One instance may have several checks of one name.
    let mut seen = BTreeSet::new();
    failing.retain(|(node, service)| seen.insert((node.name.folded(), service.id.folded())));
    Some(Trouble {
        cause: Cause::Service { check: Arc::clone(worst), failing, of },
        status: worst.status,
        since_ms: since_ms(store, worst),
        touches: BTreeSet::new(),
        asked_by: BTreeSet::new(),
    })
}

/// The unhealthy servers, except those whose node has failed, which is a trouble already.
fn of_servers(store: &Store, failed_nodes: &BTreeSet<Arc<str>>, permissions: &dyn Authorizer) -> Vec<Trouble> {
    let servers = store.services.of_name("consul").filter(|server| !failed_nodes.contains(&*folded(&server.node)));
    let trouble = |server: &Arc<Service>| {
        let (state, since_ms) = store.server_state(&server.node).filter(|(state, _)| !state.is_well())?;
        permissions.node_read(&server.node).then(|| Trouble {
            cause: Cause::Server(server.node.clone(), state),
            status: if state == ServerState::Silent { Status::Critical } else { Status::Warning },
            since_ms: Some(since_ms),
            touches: BTreeSet::new(),
            asked_by: BTreeSet::new(),
        })
    };
    servers.filter_map(trouble).collect()
}

/// Maintenance is intended, so it is a trouble only for a service that has no usable instance left.
fn of_maintenance(store: &Store, checks: &[&Arc<Check>], permissions: &dyn Authorizer) -> Vec<Trouble> {
    let mut services: BTreeMap<Arc<str>, Vec<(&Arc<Service>, &Check)>> = BTreeMap::new();
    for check in checks {
        let whole_node = check.service_id.is_empty().then(|| store.services_of(&check.node));
        for instance in whole_node.into_iter().flatten().chain(store.service(&check.node, &check.service_id)) {
            services.entry(instance.name.folded()).or_default().push((instance, check));
        }
    }
    let trouble = |(name, mut affected): (Arc<str>, Vec<(&Arc<Service>, &Check)>)| {
        if store.services.of_name(&name).any(|instance| store.status_of(instance) != Status::Critical) {
            return None;
        }
        affected.retain(|(instance, _)| may_read_instance(permissions, instance));
        let service = affected.first()?.0.name.clone();
        let reasons = affected.iter().map(|(_, check)| check.notes.clone()).collect();
        let since_ms = affected.iter().filter_map(|(_, check)| since_ms(store, check)).max();
        // An instance and its node may both be in maintenance.
        let mut seen = BTreeSet::new();
        affected.retain(|(instance, _)| seen.insert((instance.node.folded(), instance.id.folded())));
        let with_node = |instance: &Arc<Service>| Some((Arc::clone(store.node(&instance.node)?), Arc::clone(instance)));
        let instances = affected.iter().filter_map(|(instance, _)| with_node(instance)).collect();
        let of = visible_size(store, &name, permissions);
        let cause = Cause::Maintenance { service, reasons, instances, of };
        Some(Trouble { cause, status: Status::Critical, since_ms, touches: BTreeSet::new(), asked_by: BTreeSet::new() })
    };
    services.into_iter().filter_map(trouble).collect()
}

fn of_minimums<'a>(store: &'a Store, permissions: &'a dyn Authorizer) -> impl Iterator<Item = Trouble> {
    let is_proxy = |instance: &&Arc<Service>| instance.kind == crate::model::ServiceKind::ConnectProxy;
    store.retention.pools.iter().filter_map(move |(key, pool)| {
        let shortfall = Some(store.retention.shortfall(key)).filter(|shortfall| *shortfall > 0)?;
        let service = store.config_entries().get(crate::mesh::Kind::ServiceDefaults, &key.service)?.entry.name();
        let instance = |[node, id]: &[Arc<str>; 2]| store.node(node).cloned().zip(store.service(node, id).cloned());
        let members = store.services.of_name(&key.service).chain(store.services.in_mesh(&key.service).filter(is_proxy));
        let (passing, of) =
            store.retention.count(key, members.filter(|one| Uncounted(permissions).node_read(&one.node)));
        let cause = Cause::BelowMinimum {
            service: permissions.service_read(service).then(|| service.into())?,
            of_proxies: key.of_proxies,
            retained: pool
                .retained()
                .filter_map(instance)
                .filter(|(_, one)| may_read_instance(permissions, one))
                .collect(),
            passing,
            minimum: passing + shortfall,
            of,
        };
        Some(Trouble {
            cause,
            status: Status::Critical,
            since_ms: None,
            touches: BTreeSet::new(),
            asked_by: BTreeSet::new(),
        })
    })
}

fn of_losses(store: &Store, permissions: &dyn Authorizer) -> Vec<Trouble> {
    let removal_times = LazyCell::new(|| store.removal_times());
    let readable = store.losses().into_iter().filter(|(name, _)| permissions.service_read(name));
    let troubles = readable.map(|(name, loss)| Trouble {
        cause: Cause::NoInstances {
            service: ServiceName::from(&*name),
            has_minimum: loss.has_minimum,
            has_callers: !loss.lookups.is_empty(),
        },
        status: Status::Critical,
        since_ms: removal_times.get(&name).copied(),
        touches: BTreeSet::new(),
        asked_by: attribute(store, loss.lookups.iter(), &Uncounted(permissions)).remove(&name).unwrap_or_default(),
    });
    troubles.collect()
}

fn of_primaries(store: &Store, permissions: &dyn Authorizer) -> Vec<Trouble> {
    // By address too, since one server may have several checks or registrations.
    let mut services: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for check in store.checks.of_primaries() {
        if let Some((node, instance)) = store.node(&check.node).zip(store.service(&check.node, &check.service_id))
            && store.status_of(instance) != Status::Critical
        {
            let address = (or(&instance.address, &node.address), instance.port);
            services.entry(instance.name.folded()).or_default().insert(address, (node, instance, check));
        }
    }
    let mut troubles = Vec::new();
    for (name, mut primaries) in services.into_iter().filter(|(_, primaries)| primaries.len() > 1) {
        primaries.retain(|_, (_, instance, _)| may_read_instance(permissions, instance));
        let instances =
            Vec::from_iter(primaries.values().map(|(node, instance, _)| (Arc::clone(node), Arc::clone(instance))));
        let [(_, first), _, ..] = &instances[..] else { continue };
        troubles.push(Trouble {
            cause: Cause::SeveralPrimaries {
                service: first.name.clone(),
                instances,
                of: visible_size(store, &name, permissions),
            },
            status: Status::Critical,
            since_ms: primaries.values().filter_map(|(.., check)| since_ms(store, check)).max(),
            touches: BTreeSet::new(),
            asked_by: BTreeSet::new(),
        });
    }
    troubles
}

/// The conditions of agents. Those of a lost node are outdated, unless they explain why it is lost.
fn of_agents(store: &Store, failed_nodes: &BTreeSet<Arc<str>>, permissions: &dyn Authorizer) -> Vec<Trouble> {
    let full = store.nodes_at_dependency_limit().into_iter().filter_map(|node| store.node(node));
    let trouble = |name: &NodeName| {
        let condition = Condition::new(ConditionKind::DependencyLimit, "not all look-ups from this node are recorded");
        Trouble {
            status: condition.status,
            cause: Cause::Agent(name.clone(), condition),
            since_ms: None,
            touches: BTreeSet::new(),
            asked_by: BTreeSet::new(),
        }
    };
    let mut troubles: Vec<_> =
        full.filter(|node| permissions.node_read(&node.name)).map(|node| trouble(&node.name)).collect();
    for (key, reported) in &store.conditions.rows {
        let Some(node) = store.node(key).filter(|node| permissions.node_read(&node.name)) else { continue };
        // Details name files, addresses and services.
        let detailed = permissions.allows(Access::Read, Resource::Agent, &node.name);
        for (condition, since_ms) in reported.iter() {
            if failed_nodes.contains(key) && condition.kind() != Some(ConditionKind::Unreachable) {
                continue;
            }
            let detail = if detailed { condition.detail.clone() } else { String::new() };
            troubles.push(Trouble {
                cause: Cause::Agent(node.name.clone(), Condition { detail, ..condition.clone() }),
                status: condition.status,
                since_ms: Some(*since_ms),
                touches: BTreeSet::new(),
                asked_by: BTreeSet::new(),
            });
        }
    }
    troubles
}
