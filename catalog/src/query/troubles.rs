//! Current problems, one for each cause: a full disk that affects four services is one trouble. The troubles of
//! a proxy are those of its service.

use super::dependencies::{ServiceConsumer, attribute};
use super::standing::{self, since_ms};
use super::{gateways, may_read, may_read_instance, outages};
use crate::acl::{Access, Authorizer, Resource};
use crate::mesh::or;
use crate::model::{
    Check, Condition, ConditionKind, EventKind, Index, Node, NodeName, ServerState, Service, ServiceName, Status,
    folded,
};
use crate::store::{Misses, PoolKey, Store};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// A current problem in the cluster: its cause, and what it affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The check, server, agent or service that has the problem.
    pub cause: Cause,
    /// The severity: warning or critical.
    pub status: Status,
    /// When the problem began, in ms since 1970; `None` if unknown.
    pub since_ms: Option<u64>,
    /// For a problem of a node, the services on it. The troubles of one node share them.
    pub touches: Arc<BTreeSet<ServiceName>>,
    /// For a problem of a service, its consumers. The troubles of one service share them.
    pub asked_by: Arc<BTreeSet<ServiceConsumer>>,
}

impl Trouble {
    pub(super) fn new(cause: Cause, status: Status, since_ms: Option<u64>) -> Self {
        Self { cause, status, since_ms, touches: Arc::default(), asked_by: Arc::default() }
    }
}

/// Where a trouble comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A check of a node. If it is [`SERF_HEALTH`](crate::model::SERF_HEALTH), the node's other checks are not listed.
    Node(Arc<Check>),
    /// Failing checks that have the same name, among the instances and proxies of one service.
    Service {
        /// The service.
        service: ServiceName,
        /// The failing check with the worst status.
        check: Arc<Check>,
        /// The instances on which a check of this name fails.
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
        /// Whether the counts refer to the service's proxies rather than to its instances.
        of_proxies: bool,
        /// The failing instances that discovery includes.
        retained: Vec<(Arc<Node>, Arc<Service>)>,
        /// The number of passing instances.
        passing: usize,
        /// The number of instances that should pass.
        minimum: usize,
        /// The number of instances to which the minimum applies.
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
        /// The instances that each claim to be the primary.
        instances: Vec<(Arc<Node>, Arc<Service>)>,
        /// How many instances the service has.
        of: usize,
    },
    /// An API gateway does not serve all of its entries, or its instances report problems.
    Gateway {
        /// The gateway.
        service: ServiceName,
        /// The problems, the worst first.
        problems: Vec<String>,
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
    /// Every instance of a service is critical or has only critical proxies, whether or not it is retained.
    Down {
        /// The service.
        service: ServiceName,
        /// Whether all instances are in maintenance.
        is_maintenance: bool,
        /// Whether another trouble names the cause for all instances. The following lists are then empty.
        is_explained: bool,
        /// The instances.
        instances: Vec<(Arc<Node>, Arc<Service>)>,
        /// For each of them, the check that makes it critical.
        checks: Vec<Arc<Check>>,
    },
}

impl Cause {
    /// The service that has the problem; `None` for that of a node, a server or an agent.
    #[must_use]
    pub fn service(&self) -> Option<&str> {
        let is_of_node = matches!(self, Self::Node(_) | Self::Server(..) | Self::Agent(..));
        (!is_of_node).then(|| self.name())
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Node(check) => &check.node,
            Self::Server(node, _) | Self::Agent(node, _) => node,
            Self::Service { service, .. }
            | Self::Maintenance { service, .. }
            | Self::BelowMinimum { service, .. }
            | Self::Gateway { service, .. }
            | Self::NoInstances { service, .. }
            | Self::SeveralPrimaries { service, .. }
            | Self::Down { service, .. } => service,
        }
    }
}

/// Wraps the reader's authorizer, so that a denied row does not mark the response as filtered by ACLs. That mark is
/// reserved for responses that omit a whole trouble.
pub(super) struct Uncounted<'a>(pub(super) &'a dyn Authorizer);

impl Authorizer for Uncounted<'_> {
    fn allows(&self, access: Access, resource: Resource, name: &str) -> bool {
        self.0.allows(access, resource, name)
    }
}

/// All that is wrong: the worst first, then the services that are down, then the newest.
pub(super) fn all(store: &Store, permissions: &dyn Authorizer) -> (Index, Vec<Trouble>) {
    let index = standing::index(store).max(store.dependencies.index).max(store.conditions.index);
    let index = index.max(store.journal.index_of(EventKind::Server)).max(store.config_entries().index);
    let (maintenance, mut failing): (Vec<_>, Vec<_>) =
        store.checks.failing().partition(|check| check.is_planned_maintenance());
    failing.retain(|check| !store.repeats_instance(check) && may_read(permissions, check));
    let failed_nodes: BTreeSet<Arc<str>> =
        failing.iter().filter(|check| check.is_serf_health()).map(|check| check.node.folded()).collect();
    // The other checks of a failed node are out of date.
    failing.retain(|check| check.is_serf_health() || !failed_nodes.contains(&*folded(&check.node)));
    let (of_nodes, of_instances): (Vec<_>, Vec<_>) = failing.into_iter().partition(|check| check.service_id.is_empty());

    let mut of_services = of_checks(store, &of_instances, permissions);
    of_services.extend(of_maintenance(store, &maintenance, permissions));
    of_services.extend(of_minimums(store, permissions));
    of_services.extend(of_primaries(store, permissions));
    of_services.extend(outages::of_critical_services(store, &of_services, permissions));
    let misses = store.misses();
    add_consumers(store, &misses, &mut of_services, permissions);
    of_services.extend(outages::of_empty_services(store, &misses, permissions));
    of_services.extend(gateways::troubles(store, permissions));

    let is_outage = |trouble: &&Trouble| matches!(trouble.cause, Cause::Down { .. } | Cause::NoInstances { .. });
    let down: HashSet<String> =
        of_services.iter().filter(is_outage).map(|trouble| folded(trouble.cause.name()).into_owned()).collect();
    let mut troubles = Vec::with_capacity(of_services.len());
    for mut trouble in of_services {
        let name = folded(trouble.cause.name());
        let is_down = down.contains(&*name);
        // In a crash loop, instances register again, so the outage may be older than their checks.
        let outage_ms = if is_down { misses.get(&*name).and_then(Misses::down_since_ms) } else { None };
        trouble.since_ms =
            trouble.since_ms.into_iter().chain(outage_ms.map(|ms| store.clock().saturating_add(ms))).min();
        troubles.push((is_down, trouble));
    }

    let by_node = of_nodes.chunk_by(|a, b| folded(&a.node) == folded(&b.node));
    let others = by_node.flat_map(|checks| of_node(store, checks, &Uncounted(permissions)));
    let others =
        others.chain(of_servers(store, &failed_nodes, permissions)).chain(of_agents(store, &failed_nodes, permissions));
    troubles.extend(others.map(|trouble| (false, trouble)));

    troubles.sort_by(|a, b| {
        let rank = |(is_down, trouble): &(bool, Trouble)| Reverse((trouble.status, *is_down, trouble.since_ms));
        rank(a).cmp(&rank(b)).then_with(|| a.1.cause.name().cmp(b.1.cause.name()))
    });
    (index, troubles.into_iter().map(|(_, trouble)| trouble).collect())
}

/// Fills in `asked_by`. Failed look-ups count too, since some callers have never found a healthy instance.
fn add_consumers(
    store: &Store,
    misses: &BTreeMap<Arc<str>, Misses>,
    troubles: &mut [Trouble],
    permissions: &dyn Authorizer,
) {
    if troubles.is_empty() {
        return;
    }
    let names: HashSet<_> = troubles.iter().map(|trouble| folded(trouble.cause.name())).collect();
    let lookups = store.dependencies.iter(store.time_ms()).chain(misses.values().flat_map(|misses| &misses.lookups));
    let consumers = attribute(store, lookups.filter(|[.., name]| names.contains(&**name)), &Uncounted(permissions));
    let consumers = BTreeMap::from_iter(consumers.into_iter().map(|(name, consumers)| (name, Arc::new(consumers))));
    for trouble in troubles {
        trouble.asked_by = consumers.get(&*folded(trouble.cause.name())).cloned().unwrap_or_default();
    }
}

/// How many instances of a service are on nodes that the reader may see.
fn visible_size(store: &Store, name: &str, permissions: &dyn Authorizer) -> usize {
    let is_visible = |instance: &&Arc<Service>| Uncounted(permissions).node_read(&instance.node);
    match store.services.name(name) {
        Some(row) if permissions.shows_all(Resource::Node) => row.instances as usize,
        Some(_) => store.services.of_name(name).filter(is_visible).count(),
        None => store.services.in_mesh(name).filter(is_visible).count(),
    }
}

/// Whether an instance or its proxy is in maintenance. It gets no requests, so its failures do not affect its service.
fn is_stopped_on_purpose(store: &Store, row: &Arc<Service>) -> bool {
    [row, store.instance_behind(row)].iter().any(|row| store.is_in_maintenance(&row.node, &row.id))
}

/// One trouble for each of these checks of one node.
fn of_node(store: &Store, checks: &[&Arc<Check>], permissions: &dyn Authorizer) -> Vec<Trouble> {
    let node = &checks[0].node;
    let serving = store.services_of(node).filter(|row| !is_stopped_on_purpose(store, row));
    let names = serving.map(|row| store.instance_behind(row).owner());
    let names = names.filter(|name| **name != *"consul" && permissions.service_read(name));
    let touches = Arc::new(BTreeSet::from_iter(names));
    let is_of_group = store.node(node).is_some_and(|node| node.is_of_group());

    let trouble = |check: &&Arc<Check>| {
        // Machines of a group are expected to fail, so only warn. An affected service gets a trouble of its own.
        let status = if check.is_serf_health() && is_of_group { Status::Warning } else { check.status };
        let cause = Cause::Node(Arc::clone(check));
        Trouble { touches: Arc::clone(&touches), ..Trouble::new(cause, status, since_ms(store, check)) }
    };
    checks.iter().map(trouble).collect()
}

/// A failing check of an instance or of its proxy.
struct Failure<'a> {
    /// The folded name of the instance's service.
    service: Arc<str>,
    check: &'a Arc<Check>,
    instance: &'a Arc<Service>,
    since_ms: Option<u64>,
}

/// One trouble for the checks of each name in each service.
fn of_checks(store: &Store, checks: &[&Arc<Check>], permissions: &dyn Authorizer) -> Vec<Trouble> {
    let mut failures = Vec::with_capacity(checks.len());
    for check in checks {
        let Some(row) = store.service(&check.node, &check.service_id) else { continue };
        let instance = store.instance_behind(row);
        let service = instance.owner();
        if !is_stopped_on_purpose(store, row) && permissions.service_read(&service) {
            let since_ms = since_ms(store, check);
            failures.push(Failure { service: service.folded(), check, instance, since_ms });
        }
    }
    failures.sort_by(|a, b| (&a.service, &a.check.name).cmp(&(&b.service, &b.check.name)));

    let troubles = failures.chunk_by(|a, b| a.service == b.service).flat_map(|failures| {
        let size = visible_size(store, &failures[0].service, permissions);
        failures.chunk_by(|a, b| a.check.name == b.check.name).filter_map(move |group| of_service(store, group, size))
    });
    troubles.collect()
}

fn of_service(store: &Store, failures: &[Failure<'_>], of: usize) -> Option<Trouble> {
    let worst = failures.iter().max_by_key(|failure| (failure.check.status, Reverse(failure.since_ms)))?;
    let failing = with_nodes(store, failures.iter().map(|failure| failure.instance));
    // `of` omits proxies whose instance is gone, but `failing` may include them.
    let of = of.max(failing.len());
    let cause = Cause::Service { service: worst.instance.owner(), check: Arc::clone(worst.check), failing, of };
    Some(Trouble::new(cause, worst.check.status, worst.since_ms))
}

/// Pairs instances with their nodes, without duplicates: several checks of one trouble may affect the same instance.
fn with_nodes<'a>(store: &Store, instances: impl Iterator<Item = &'a Arc<Service>>) -> Vec<(Arc<Node>, Arc<Service>)> {
    let mut distinct = Vec::from_iter(instances);
    distinct.sort_by_cached_key(|row| (folded(&row.node), folded(&row.id)));
    distinct.dedup_by(|a, b| Arc::ptr_eq(a, b));
    distinct.into_iter().filter_map(|row| Some((Arc::clone(store.node(&row.node)?), Arc::clone(row)))).collect()
}

/// The unhealthy servers, except those whose node has failed, which is a trouble already.
fn of_servers(store: &Store, failed_nodes: &BTreeSet<Arc<str>>, permissions: &dyn Authorizer) -> Vec<Trouble> {
    let servers = store.services.of_name("consul").filter(|server| !failed_nodes.contains(&*folded(&server.node)));
    let trouble = |server: &Arc<Service>| {
        let (state, since_ms) = store.server_state(&server.node).filter(|(state, _)| !state.is_well())?;
        let status = if state == ServerState::Silent { Status::Critical } else { Status::Warning };
        let cause = Cause::Server(server.node.clone(), state);
        permissions.node_read(&server.node).then(|| Trouble::new(cause, status, Some(since_ms)))
    };
    servers.filter_map(trouble).collect()
}

/// Maintenance is intended, so it is a trouble only for a service that has no usable instance left.
fn of_maintenance(store: &Store, checks: &[&Arc<Check>], permissions: &dyn Authorizer) -> Vec<Trouble> {
    let mut services: BTreeMap<Arc<str>, Vec<(&Arc<Service>, &Check)>> = BTreeMap::new();
    for check in checks {
        let whole_node = check.service_id.is_empty().then(|| store.services_of(&check.node));
        for row in whole_node.into_iter().flatten().chain(store.service(&check.node, &check.service_id)) {
            let instance = store.instance_behind(row);
            services.entry(instance.owner().folded()).or_default().push((instance, check));
        }
    }

    let trouble = |(name, mut affected): (Arc<str>, Vec<(&Arc<Service>, &Check)>)| {
        store.outage(&name)?;
        affected.retain(|(instance, check)| may_read_instance(permissions, instance) && may_read(permissions, check));
        let service = Some(affected.first()?.0.owner()).filter(|service| permissions.service_read(service))?;
        let reasons = affected.iter().map(|(_, check)| check.notes.clone()).collect();
        let since_ms = affected.iter().filter_map(|(_, check)| since_ms(store, check)).max();

        let instances = with_nodes(store, affected.iter().map(|(instance, _)| *instance));
        let of = visible_size(store, &name, permissions).max(instances.len());
        let cause = Cause::Maintenance { service, reasons, instances, of };
        Some(Trouble::new(cause, Status::Critical, since_ms))
    };
    services.into_iter().filter_map(trouble).collect()
}

fn of_minimums<'a>(store: &'a Store, permissions: &'a dyn Authorizer) -> impl Iterator<Item = Trouble> {
    store.retention.pools.iter().filter_map(move |(key, pool)| {
        let shortfall = Some(shortfall_of(store, key)).filter(|shortfall| *shortfall > 0)?;
        // The proxies fail with their instances. Of the two shortfalls, only the larger is listed.
        let other = PoolKey { service: Arc::clone(&key.service), of_proxies: !key.of_proxies };
        if store.retention.pools.contains_key(&other)
            && (shortfall_of(store, &other), key.of_proxies) > (shortfall, other.of_proxies)
        {
            return None;
        }

        let service = store.config_entries().get(crate::mesh::Kind::ServiceDefaults, &key.service)?.entry.name();
        let instance = |[node, id]: &[Arc<str>; 2]| store.node(node).cloned().zip(store.service(node, id).cloned());
        let members = store.endpoints_of(&key.service);
        let (passing, of) =
            store.retention.count(key, members.filter(|instance| Uncounted(permissions).node_read(&instance.node)));
        let cause = Cause::BelowMinimum {
            service: permissions.service_read(service).then(|| service.into())?,
            of_proxies: key.of_proxies,
            retained: pool
                .retained()
                .filter_map(instance)
                .filter(|(_, instance)| may_read_instance(permissions, instance))
                .collect(),
            passing,
            minimum: passing + shortfall,
            of,
        };
        Some(Trouble::new(cause, Status::Critical, None))
    })
}

/// How many passing instances a pool lacks for its minimum, including instances that are not registered at all.
fn shortfall_of(store: &Store, key: &PoolKey) -> usize {
    // Ignore absent instances in a secondary: its minimum is copied from the primary, which may have more.
    let counts_absent = !key.of_proxies && store.replication().is_none();
    let registered = if counts_absent { store.services.name(&key.service) } else { None };
    let count = store.retention.settings_of(key).minimum_count();
    store.retention.shortfall(key) + registered.map_or(0, |row| count.saturating_sub(row.instances as usize))
}

fn of_primaries(store: &Store, permissions: &dyn Authorizer) -> Vec<Trouble> {
    // Group by service and address, since one database server may have several checks or registrations.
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
        let of = visible_size(store, &name, permissions);
        let cause = Cause::SeveralPrimaries { service: first.name.clone(), instances, of };
        let since_ms = primaries.values().filter_map(|(.., check)| since_ms(store, check)).max();
        troubles.push(Trouble::new(cause, Status::Critical, since_ms));
    }
    troubles
}

/// The problems that agents have reported. Those of a failed node are outdated, unless they explain the failure.
fn of_agents(store: &Store, failed_nodes: &BTreeSet<Arc<str>>, permissions: &dyn Authorizer) -> Vec<Trouble> {
    let full = store.nodes_at_dependency_limit().into_iter().filter_map(|node| store.node(node));
    let trouble = |name: &NodeName| {
        let condition = Condition::new(ConditionKind::DependencyLimit, "not all look-ups from this node are recorded");
        let status = condition.status;
        Trouble::new(Cause::Agent(name.clone(), condition), status, None)
    };
    let mut troubles: Vec<_> =
        full.filter(|node| permissions.node_read(&node.name)).map(|node| trouble(&node.name)).collect();

    for (key, reported) in &store.conditions.rows {
        let Some(node) = store.node(key).filter(|node| permissions.node_read(&node.name)) else { continue };
        // The details need `agent:read`, because they name files, addresses and services.
        let detailed = permissions.allows(Access::Read, Resource::Agent, &node.name);
        for (condition, since_ms) in reported.iter() {
            let is_cause = matches!(condition.kind(), Some(ConditionKind::Unreachable | ConditionKind::AddressLost));
            if failed_nodes.contains(key) && !is_cause {
                continue;
            }
            let detail = if detailed { condition.detail.clone() } else { String::new() };
            let cause = Cause::Agent(node.name.clone(), Condition { detail, ..condition.clone() });
            troubles.push(Trouble::new(cause, condition.status, Some(*since_ms)));
        }
    }
    troubles
}
