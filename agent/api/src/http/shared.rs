//! The agent's service and check routes at a shared port: a server port for applications without a local agent.
//!
//! Their instances belong to one catalog node, the shared node. A request goes to the leader below `/v1/shared/`, where
//! the agent's usual handler runs on that node's rows. A change that the handler plans becomes a Raft command.

use super::properties::Property;
use super::route::Route;
use super::{Context, acl, answer, wire};
use crate::call::{AgentAction, Call, Plan, Read, Reply, Subject, WriteAnswer};
use lictor_catalog::Session;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::health::ReservedId;
use lictor_catalog::model::{SERF_HEALTH, ServiceKind, ServiceName, folded};
use lictor_catalog::shared_node::{InstanceChange, SHARED_NODE, SharedNodeCommand};
use lictor_catalog::{Check, Command, Index, Node, Service, Status, Store};
use lictor_config::MonitorConfig;
use lictor_core::view::LocalView;
use lictor_local::checks::monitored::{self, Unsupported};
use lictor_local::checks::{CheckSpec, head};
use lictor_local::{Change, Refused, maintenance_check};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

const AGENT: &str = "/v1/agent/";
const READS: &str = "/v1/shared/read/";
const WRITES: &str = "/v1/shared/write/";
/// The parameter that tells the leader that a request has arrived at a shared port.
pub const AT_SHARED_PORT: &str = "x-lictor-shared-port";
const HISTORY: &str = "/v1/agent/check/history/{check}";

/// Why a shared port refuses a request that an agent's ordinary port might accept.
#[derive(Debug, thiserror::Error)]
enum SharedPortError {
    #[error(
        "The shared port stands for no single agent or node, so it does not serve this request: use the ordinary port of \
         an agent, or the maintenance of an instance"
    )]
    OneAgent,
    #[error("An instance at the shared port needs its Address, since the server's would be wrong")]
    NoAddress,
    #[error("A check at the shared port needs a ServiceID, since all instances share one node")]
    NoInstance,
    #[error("The shared port takes no proxies or gateways: register them at a local agent")]
    Mesh,
    #[error("Invalid check {0:?}: at the shared port, {1}; use one of those kinds or a TTL, or a local agent")]
    Kind(String, Unsupported),
    #[error("Invalid check {0:?}: its ID is reserved for maintenance or for agents; choose another")]
    SpecialId(String),
    #[error("Invalid check: {0}")]
    ReservedId(#[from] ReservedId),
    #[error("Invalid check {0:?}: it needs a host and a port within the servers' monitor.allow")]
    NoEndpoint(String),
    #[error("Invalid check {0:?}: the servers may not connect to {1}; add it to their monitor.allow, or use a TTL")]
    NotAllowed(String, String),
    #[error("Invalid check {0:?}: the servers run it, so {1} would be their own machine; name the instance's address")]
    Loopback(String, String),
}

impl From<SharedPortError> for Reply {
    fn from(error: SharedPortError) -> Self {
        Self::text(400, error.to_string())
    }
}

/// Rewrites a request that has arrived at a shared port; `None` if it needs no change.
///
/// # Errors
/// The final response, if the request is refused or ignored.
pub fn rewrite(route: &Route, call: &Call) -> Result<Option<Call>, Reply> {
    if route.has(Property::OneAgent) {
        return Err(SharedPortError::OneAgent.into());
    }
    // Failure reports are dropped: behind a load balancer, one caller would count as several reporting nodes.
    if route.pattern.template() == super::reports::PATH && !route.only_reads() {
        return Err(Reply::empty(200));
    }

    if route.pattern.template() == HISTORY && !call.params.has("node") {
        return Ok(Some(with_param(call, "node", SHARED_NODE)));
    }
    if route.has(Property::CreatesSession) || route.has(Property::Report) {
        return Ok(Some(with_param(call, AT_SHARED_PORT, "")));
    }
    if !route.has(Property::Registration) {
        return Ok(None);
    }

    let path = call.path.replacen(AGENT, if route.only_reads() { READS } else { WRITES }, 1);
    // These parameters are removed: an agent's route ignores them, but they would affect forwarding to the leader.
    let params =
        ["dc", "index", "stale", "cached"].into_iter().fold(call.params.clone(), |all, name| all.without(name));
    Ok(Some(Call { path, params, ..call.clone() }))
}

fn with_param(call: &Call, name: &str, value: &str) -> Call {
    let mut call = call.clone();
    call.params.push(name, value);
    call
}

/// Moves a new session to the shared node if it names a check of that node, and drops its `serfHealth` check.
pub(super) fn place_session(store: &Store, call: &Call, given_node: &str, session: &mut Session) {
    // `given_node` need not be empty: some clients send the server's name, which they read from `agent/self`.
    let is_shared = |id: &str| store.check(SHARED_NODE, id).is_some() && store.check(given_node, id).is_none();
    if call.params.has(AT_SHARED_PORT) && session.checks().any(|id| is_shared(id)) {
        session.node = SHARED_NODE.into();
        session.node_checks.retain(|id| !id.eq_ignore_ascii_case(SERF_HEALTH));
        session.service_checks.retain(|check| !check.id.eq_ignore_ascii_case(SERF_HEALTH));
    }
}

/// The request of the client, if `call` is a write that [`rewrite`] has changed.
pub fn original_write(call: &Call) -> Option<Call> {
    call.path.starts_with(WRITES).then(|| original(call))
}

/// Restores the `/v1/agent/` path of a request that [`rewrite`] has changed.
pub(super) fn original(call: &Call) -> Call {
    let rest = call.path.strip_prefix(READS).or_else(|| call.path.strip_prefix(WRITES));
    Call { path: format!("{AGENT}{}", rest.unwrap_or_default()), ..call.clone() }
}

/// Runs the handler of an agent's route for the shared node.
pub(super) fn plan(context: &Context<'_>, call: &Call, route: &Route, rest: &str) -> Result<Plan, Reply> {
    let store = &context.view.store;
    if !route.has(Property::Registration) {
        return Err(answer::not_found(&call.path));
    }
    let permitted = route.permission.permit(&context.speaker.may, SHARED_NODE, rest);
    permitted.map_err(|right| acl::denied(context.speaker, &right, route.permission))?;
    let local = local_view(store, route, rest);
    match (route.handler)(&Context { local: &local, ..*context }, call, rest)? {
        Plan::Act(AgentAction::Local(change)) => write(context, *change),
        Plan::Read(read) => Ok(Plan::Answer(show(context, &local, &read))),
        Plan::Answer(reply) => Ok(Plan::Answer(reply)),
        _ => Err(SharedPortError::Mesh.into()),
    }
}

/// Builds an agent's `LocalView` of the shared node, with only the rows that the request reads.
fn local_view(store: &Store, route: &Route, rest: &str) -> LocalView {
    let name = folded(rest);
    let instances: Vec<&Arc<Service>> = match route.pattern.id() {
        _ if !route.only_reads() => Vec::new(),
        None => store.services_of(SHARED_NODE).collect(),
        Some("service") => store.shared_instances(&name).collect(),
        Some(_) => store.service(SHARED_NODE, rest).into_iter().collect(),
    };
    let checks = instances.iter().flat_map(|instance| store.shared_checks(&instance.id));
    LocalView {
        checks: Arc::new(checks.map(|check| (check.id.clone(), Arc::clone(check))).collect()),
        services: Arc::new(instances.iter().map(|&instance| (instance.id.clone(), Arc::clone(instance))).collect()),
        node: Arc::new(Node::shared()),
        ..LocalView::default()
    }
}

/// The response to the read of one instance.
fn show(context: &Context<'_>, local: &LocalView, read: &Read) -> Reply {
    let Subject::Service { id } = &read.subject else { return Reply::empty(404) };
    let found = local.services.get(id.as_str()).map(|instance| (&**instance, wire::content_hash(instance)));
    let encoded = wire::own_service(id, found, &read.encoding, &context.facts.config.datacenter);
    let hash = Index(found.map_or(0, |(_, hash)| hash));
    answer::read_reply(read, hash, &encoded, answer::Freshness::default(), false)
}

fn write(context: &Context<'_>, change: Change) -> Result<Plan, Reply> {
    let Some((service, change)) = instance_change(context, change)? else { return Ok(Plan::Answer(Reply::empty(200))) };
    Ok(Plan::Write(Command::SharedNode(SharedNodeCommand::Change(service, change)), WriteAnswer::Empty))
}

/// Converts an agent's change into one of the shared node, with the authorized service's name; `None` for a no-op.
fn instance_change(context: &Context<'_>, change: Change) -> Result<Option<(ServiceName, InstanceChange)>, Reply> {
    let store = &context.view.store;
    let service_of = |id: &str, unknown: fn(String) -> Refused| {
        writable_service(context, &store.service(SHARED_NODE, id).ok_or_else(|| refuse(unknown(id.to_owned())))?.name)
    };
    let find_check =
        |id: &str| store.check(SHARED_NODE, id).ok_or_else(|| refuse(Refused::UnknownCheck(id.to_owned())));

    Ok(Some(match change {
        Change::RegisterService { spec, replace_checks: replacement } => {
            let service = writable_service(context, &spec.service.name)?;
            validate_instance(&spec.service)?;
            let checks = spec.checks.into_iter().map(check_row).collect::<Result<_, _>>()?;
            (service, InstanceChange::Define { instance: Box::new(spec.service), checks, replacement })
        }
        Change::DeregisterService(id) => (service_of(&id, Refused::UnknownService)?, InstanceChange::Deregister(id)),
        Change::RegisterCheck(spec) if spec.service_id.is_empty() => return Err(SharedPortError::NoInstance.into()),
        Change::RegisterCheck(spec) => {
            let service = service_of(&spec.service_id, Refused::NoSuchServiceForCheck)?;
            (service, InstanceChange::RegisterCheck(Box::new(check_row(spec)?)))
        }
        Change::DeregisterCheck(id) => {
            (writable_service(context, &find_check(&id)?.service_name)?, InstanceChange::DeregisterCheck(id))
        }
        Change::UpdateCheck { id, status, output } => {
            let check = find_check(&id)?;
            let service = writable_service(context, &check.service_name)?;
            check.ttl().ok_or_else(|| refuse(Refused::NotTtl(id.to_string())))?;
            (service, InstanceChange::Heartbeat(id, status, stored_output(context, &output)))
        }
        Change::ServiceMaintenance(id, reason) => {
            let service = service_of(&id, Refused::UnknownService)?;
            let check = maintenance_check(&id, reason.as_deref().unwrap_or_default());
            match (reason, store.check(SHARED_NODE, &check.id)) {
                (Some(_), None) => (service, InstanceChange::RegisterCheck(Box::new(check))),
                (None, Some(_)) => (service, InstanceChange::DeregisterCheck(check.id)),
                (Some(_), Some(_)) | (None, None) => return Ok(None),
            }
        }
        _ => return Err(SharedPortError::OneAgent.into()),
    }))
}

fn writable_service(context: &Context<'_>, name: &ServiceName) -> Result<ServiceName, Reply> {
    context.require(Access::Write, Resource::Service, name)?;
    Ok(name.clone())
}

fn refuse(refused: Refused) -> Reply {
    answer::local_reply(Err(refused))
}

fn stored_output(context: &Context<'_>, output: &str) -> String {
    let config = &context.facts.config.check_config;
    if config.discard_check_output { String::new() } else { head(output, config.check_output_max_size) }
}

fn validate_instance(instance: &Service) -> Result<(), SharedPortError> {
    if instance.kind != ServiceKind::Typical {
        return Err(SharedPortError::Mesh);
    }
    if instance.address.is_empty() { Err(SharedPortError::NoAddress) } else { Ok(()) }
}

fn check_row(spec: CheckSpec) -> Result<Check, SharedPortError> {
    spec.id.ensure_unreserved(&spec.service_id)?;
    if spec.id.eq_ignore_ascii_case(SERF_HEALTH)
        || spec.id.is_maintenance()
        || spec.id.foreign_maintenance(&spec.service_id).is_some()
    {
        return Err(SharedPortError::SpecialId(spec.id.to_string()));
    }
    let definition = monitored::definition(&spec).map_err(|cause| SharedPortError::Kind(spec.id.to_string(), cause))?;
    Ok(Check {
        node: SHARED_NODE.into(),
        id: spec.id.clone(),
        name: spec.name.clone(),
        status: spec.status.unwrap_or(Status::Critical),
        notes: spec.notes.clone(),
        service_id: spec.service_id.clone(),
        kind: spec.kind.word().to_owned(),
        interval: spec.interval,
        timeout: spec.timeout,
        definition: Some(Box::new(definition)),
        ..Check::default()
    })
}

/// Refuses a change with a check whose target is outside this server's `monitor.allow`, so that the client learns it at
/// once. Host names are not resolved here: their addresses are verified when the check runs.
///
/// # Errors
/// A 400 response that names the check.
pub fn verify_endpoints(change: &InstanceChange, monitor: &MonitorConfig) -> Result<(), Reply> {
    for check in change.checks().iter().filter(|check| check.ttl().is_none()) {
        let Some(definition) = &check.definition else { continue };
        let (host, port) =
            monitored::endpoint(definition).ok_or_else(|| SharedPortError::NoEndpoint(check.id.to_string()))?;
        let loopback = host.eq_ignore_ascii_case("localhost").then_some(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let address = host.trim_matches(['[', ']']).parse().ok().or(loopback);
        if !address.map_or_else(|| monitor.is_enabled(), |address| monitor.allows(address, Some(port))) {
            let is_loopback = address.is_some_and(|address| address.is_loopback());
            let error = if is_loopback { SharedPortError::Loopback } else { SharedPortError::NotAllowed };
            return Err(error(check.id.to_string(), format!("{host}:{port}")).into());
        }
    }
    Ok(())
}
