//! The bodies of `catalog/register` and `catalog/deregister`: parsed leniently, completed with defaults, and validated
//! with Consul's error texts. A body that does not decode is answered with 400, one that is invalid with 500.

use super::{Context, id_limit, options};
use crate::call::{Call, Reply};
use lictor_base::json::{BadField, decode_field};
use lictor_bodies::catalog::{CheckGiven, Deregistration, NodeGiven, Registration, ServiceGiven};
use lictor_bodies::service::WeightsGiven;
use lictor_catalog::model::{
    Check, CheckDefinition, CheckId, Connect, Node, NodeName, Service, ServiceId, ServiceKind, ServiceName, Status,
    Weights, folded,
};
use lictor_catalog::{Command, Deregister, Register, Store};
use lictor_local::extension::{self, InvalidPorts};
use serde_json::Value;
use std::net::IpAddr;
use uuid::Uuid;

/// Why a body was refused.
#[derive(Debug, thiserror::Error)]
pub enum Bad {
    #[error("Request decode failed: {0}")]
    Field(#[from] BadField),
    #[error("Request decode failed: Service.Kind: unknown kind {0:?}")]
    Kind(String),
    #[error("Status for checks must 'passing', 'warning', 'critical'")]
    Status,
    #[error("Must provide node")]
    NoNode,
    #[error("Must provide address if SkipNodeUpdate is not set")]
    NoAddress,
    #[error("Bad node ID: {0}")]
    NodeId(&'static str),
    #[error("Must provide service name (Service.Service) when service ID is provided")]
    NoServiceName,
    #[error("Invalid service address")]
    ServiceAddress,
    #[error("Invalid Ports: {0}")]
    Ports(#[from] InvalidPorts),
    #[error("Node '{of}' for check '{check}' doesn't match register request node '{node}'")]
    CheckNode { check: String, of: String, node: String },
    #[error("Unknown service ID '{service}' for check ID '{check}'")]
    UnknownService { service: String, check: String },
    #[error("Must provide a name or CheckID for each check")]
    NoCheckName,
    #[error("Invalid check: {0}")]
    Protocol(#[from] lictor_local::checks::protocol::InvalidProtocol),
    #[error("Invalid check: the Type {0:?} is reserved")]
    Reserved(String),
    #[error("Invalid check: {0}")]
    ReservedId(#[from] lictor_catalog::health::ReservedId),
}

impl From<Bad> for Reply {
    fn from(bad: Bad) -> Self {
        let status = match &bad {
            Bad::Field(_) | Bad::Kind(_) | Bad::Status | Bad::Protocol(_) | Bad::Reserved(_) | Bad::ReservedId(_) => {
                400
            }
            Bad::NoNode
            | Bad::NoAddress
            | Bad::NodeId(_)
            | Bad::NoServiceName
            | Bad::ServiceAddress
            | Bad::Ports(_)
            | Bad::CheckNode { .. }
            | Bad::UnknownService { .. }
            | Bad::NoCheckName => 500,
        };
        Self::text(status, bad.to_string())
    }
}

/// The command that a registration's body asks for.
pub(super) fn register(context: &Context<'_>, call: &Call, body: Registration) -> Result<Register, Reply> {
    options::here_by(context, call, &body.datacenter)?;
    let given = body.check.iter().map(Some).chain(body.checks.iter().map(Option::as_deref));
    let lacks_status = Vec::from_iter(given.map(|check| check.is_none_or(|check| check.status.is_empty())));
    let mut register = validate(body)?;

    let store = &context.view.store;
    for (check, _) in register.checks.iter_mut().zip(lacks_status).filter(|(_, lacks_status)| *lacks_status) {
        keep_verdict(store, check);
    }
    // The store refuses this too, but without naming the check. Only the leader knows for sure what is registered.
    if context.view.leading
        && let Err(unknown) = known_services(store, &register)
        && Command::Register(Box::new(register.clone())).permit(store, &context.speaker.may).is_ok()
    {
        return Err(unknown.into());
    }
    Ok(register)
}

/// Converts a registration, and checks all that does not depend on the catalog.
pub fn validate(body: Registration) -> Result<Register, Reply> {
    let register = read_register(body)?;
    id_limit::node(&register.node)?;
    register.service.iter().try_for_each(id_limit::service)?;
    register.checks.iter().try_for_each(|check| id_limit::check(&check.id, &check.name, &check.service_id))?;
    Ok(register)
}

/// Gives a check without a `Status` the one that monitors have found for the same definition.
pub(super) fn keep_verdict(store: &Store, check: &mut Check) {
    let is_unchanged =
        |stored: &Check| stored.plain_definition() == check.plain_definition() && stored.service_id == check.service_id;
    if let Some(stored) = store.check(&check.node, &check.id).filter(|stored| is_unchanged(stored))
        && store.is_monitored(stored)
    {
        check.status = stored.status;
        check.output.clone_from(&stored.output);
        check.definition.clone_from(&stored.definition);
    }
}

/// Validates a registration and fills in its defaults, whichever port it came by.
pub fn complete(register: Register) -> Result<Register, Bad> {
    let Register { node, skip_node_update, service, checks } = register;
    if node.name.is_empty() {
        return Err(Bad::NoNode);
    }
    if node.address.is_empty() && !skip_node_update {
        return Err(Bad::NoAddress);
    }
    let service = service.map(|service| complete_service(service, &node.name)).transpose()?;
    let checks = checks.into_iter().map(|check| complete_check(check, &node.name)).collect::<Result<_, _>>()?;
    Ok(Register { node, skip_node_update, service, checks })
}

/// Checks that the service of each check is registered, or part of the registration.
fn known_services(store: &Store, register: &Register) -> Result<(), Bad> {
    for check in register.checks.iter().filter(|check| !check.service_id.is_empty()) {
        let along = register.service.as_ref().is_some_and(|service| folded(&service.id) == folded(&check.service_id));
        if !along && store.service(&register.node.name, &check.service_id).is_none() {
            let (service, check) = (check.service_id.to_string(), check.id.to_string());
            return Err(Bad::UnknownService { service, check });
        }
    }
    Ok(())
}

/// The command that a deregistration's body asks for: the service, else the check, else the node.
pub(super) fn deregister(body: Deregistration) -> Result<Deregister, Bad> {
    let Deregistration { node, service_id: service, check_id: check, .. } = body;
    if node.is_empty() {
        return Err(Bad::NoNode);
    }
    let node = NodeName::from(node);
    Ok(if !service.is_empty() {
        Deregister::Service(node, service.into())
    } else if !check.is_empty() {
        Deregister::Check(node, check.into())
    } else {
        Deregister::Node(node)
    })
}

fn read_register(body: Registration) -> Result<Register, Bad> {
    let Registration { node, address, tagged_addresses, node_meta: meta, skip_node_update, .. } = body;
    let service = body.service.map(read_service).transpose()?;
    let several = body.checks.into_iter().map(|check| *check.unwrap_or_default());
    let checks = body.check.into_iter().chain(several).map(read_check).collect::<Result<_, _>>()?;
    // A missing name is reported before a bad id, as in Consul.
    let id = if node.is_empty() { None } else { node_id(&body.id)? };
    let node = Node { id, name: node.into(), address, tagged_addresses, meta, ..Node::default() };
    complete(Register { node, skip_node_update, service, checks })
}

/// The id of a node, if it has one.
fn node_id(id: &str) -> Result<Option<Uuid>, Bad> {
    if id.is_empty() {
        return Ok(None);
    }
    let whole = id.len() == uuid::fmt::Hyphenated::LENGTH;
    let cause = if whole { "uuid is improperly formatted" } else { "uuid string is wrong length" };
    Uuid::try_parse(id).ok().map(Some).ok_or(Bad::NodeId(cause))
}

/// Converts a node. Only its id is validated.
pub fn read_node(given: NodeGiven) -> Result<Node, Bad> {
    let NodeGiven { id, node, address, tagged_addresses, meta, .. } = given;
    Ok(Node { id: node_id(&id)?, name: node.into(), address, tagged_addresses, meta, ..Node::default() })
}

/// Converts a service, without validating it.
pub fn read_service(given: ServiceGiven) -> Result<Service, Bad> {
    let kind = ServiceKind::parse(&given.kind).ok_or(Bad::Kind(given.kind))?;
    // Go's client always sends weights, which are zero if not set. As in Consul, a weight that would give an instance
    // no load is ignored.
    let weights = given.weights.as_ref().map(read_weights).transpose()?;
    // A typical service has no proxy: clients send back the empty object that answers show.
    let proxy = if kind == ServiceKind::Typical { None } else { given.proxy };
    Ok(Service {
        id: given.id.into(),
        name: given.service.into(),
        kind,
        tags: given.tags,
        address: given.address,
        port: given.port,
        socket_path: given.socket_path,
        tagged_addresses: given.tagged_addresses.into_iter().map(|(tag, tagged)| (tag, tagged.into())).collect(),
        meta: given.meta,
        weights: weights.filter(|weights| weights.passing > 0).unwrap_or_default(),
        enable_tag_override: given.enable_tag_override,
        proxy: proxy.map(|proxy| Value::Object(proxy).to_string()).unwrap_or_default(),
        connect: Connect { native: given.connect.native },
        extension: extension::from_given(given.locality, given.ports),
        ..Service::default()
    })
}

fn read_weights(given: &WeightsGiven) -> Result<Weights, BadField> {
    Ok(Weights { passing: decode_field("Passing", &given.passing)?, warning: decode_field("Warning", &given.warning)? })
}

/// Validates and completes a service on this node.
pub(super) fn complete_service(service: Service, node: &NodeName) -> Result<Service, Bad> {
    if service.name.is_empty() {
        return Err(Bad::NoServiceName);
    }
    if service.address.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return Err(Bad::ServiceAddress);
    }
    let port = extension::port(service.port, &service.extension.ports)?;
    let id = if service.id.is_empty() { ServiceId::from(&*service.name) } else { service.id };
    Ok(Service { id, port, node: node.clone(), ..service })
}

/// Converts a check, without validating it.
pub fn read_check(given: CheckGiven) -> Result<Check, Bad> {
    let status = match given.status.as_str() {
        "" => Status::Critical,
        word => Status::parse(word).ok_or(Bad::Status)?,
    };
    let definition = given.definition.map(super::definition::read).transpose()?;
    let derived = definition.as_ref().map_or("", super::definition::kind_of);
    Ok(Check {
        node: given.node.into(),
        id: given.check_id.into(),
        name: given.name,
        status,
        notes: given.notes,
        output: given.output,
        service_id: given.service_id.into(),
        service_name: ServiceName::from(given.service_name),
        service_tags: given.service_tags,
        kind: if derived.is_empty() { given.r#type } else { derived.to_owned() },
        interval: given.interval.or_zero(),
        timeout: given.timeout.or_zero(),
        exposed_port: given.exposed_port,
        definition: definition.filter(|definition| *definition != CheckDefinition::default()).map(Box::new),
        ..Check::default()
    })
}

/// Validates and completes a check of this node, or of a service on it.
pub(super) fn complete_check(check: Check, node: &NodeName) -> Result<Check, Bad> {
    if check.is_marker() {
        return Err(Bad::Reserved(check.kind));
    }
    check.definition.as_deref().map(lictor_local::checks::monitored::kind).transpose()?;
    if check.node.is_empty() || check.node.eq_ignore_ascii_case(node) {
        let id = if check.id.is_empty() { CheckId::from(check.name.as_str()) } else { check.id };
        if id.is_empty() {
            return Err(Bad::NoCheckName);
        }
        id.ensure_unreserved(&check.service_id)?;
        return Ok(Check { id, node: node.clone(), ..check });
    }
    let named = if check.id.is_empty() { check.name } else { check.id.to_string() };
    Err(Bad::CheckNode { check: named, of: check.node.to_string(), node: node.to_string() })
}
