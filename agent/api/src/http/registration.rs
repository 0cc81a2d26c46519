//! The bodies of `catalog/register` and `catalog/deregister`: parsed leniently, completed with defaults, and validated
//! with Consul's error texts. A body that does not decode is answered with 400, one that is invalid with 500.

use super::{Context, decode_error, id_limit, options};
use crate::call::{Call, Reply};
use lictor_base::json::{BadField, Object};
use lictor_catalog::model::{
    Check, CheckDefinition, CheckId, Connect, Node, NodeName, Service, ServiceId, ServiceKind, ServiceName, Status,
    Weights, folded,
};
use lictor_catalog::{Command, Deregister, Register, Store};
use lictor_local::extension::{self, InvalidPorts};
use lictor_local::tagged_addresses;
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
pub(super) fn register(context: &Context<'_>, call: &Call, body: &Value) -> Result<Register, Reply> {
    let object = Object::of(body).map_err(decode_error)?;
    options::here_by(context, call, &object)?;
    let mut register = validate(&object)?;

    let store = &context.view.store;
    for (check, given) in register.checks.iter_mut().zip(checks_in(&object).map_err(decode_error)?) {
        keep_verdict(store, &given, check);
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

/// Decodes a registration, and checks all that does not depend on the catalog.
pub fn validate(body: &Object<'_>) -> Result<Register, Reply> {
    let register = read_register(body)?;
    id_limit::node(&register.node)?;
    register.service.iter().try_for_each(id_limit::service)?;
    register.checks.iter().try_for_each(|check| id_limit::check(&check.id, &check.name, &check.service_id))?;
    Ok(register)
}

/// Gives a check without a `Status` the one that monitors have found for the same definition.
pub(super) fn keep_verdict(store: &Store, given: &Object<'_>, check: &mut Check) {
    let is_unchanged =
        |stored: &Check| stored.plain_definition() == check.plain_definition() && stored.service_id == check.service_id;
    if given.string("Status").is_ok_and(|status| status.is_empty())
        && let Some(stored) = store.check(&check.node, &check.id).filter(|stored| is_unchanged(stored))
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
pub(super) fn deregister(context: &Context<'_>, call: &Call, body: &Value) -> Result<Deregister, Reply> {
    let object = Object::of(body).map_err(decode_error)?;
    object.unread(&["Token", "PeerName", "Address"]).map_err(decode_error)?;
    options::here_by(context, call, &object)?;
    Ok(read_deregister(&object)?)
}

fn read_deregister(object: &Object<'_>) -> Result<Deregister, Bad> {
    let (node, service, check) = (object.string("Node")?, object.string("ServiceID")?, object.string("CheckID")?);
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

fn checks_in<'a>(object: &Object<'a>) -> Result<Vec<Object<'a>>, BadField> {
    Ok(object.object("Check")?.into_iter().chain(object.objects("Checks")?).collect())
}

fn read_register(object: &Object<'_>) -> Result<Register, Bad> {
    let skip_node_update = object.boolean("SkipNodeUpdate")?;
    let service = object.object("Service")?;
    let checks = checks_in(object)?;
    // Decode everything before validating anything, so that a body of the wrong shape is always answered with 400.
    let node = read_node(object, "NodeMeta")?;
    let service = service.map(|service| read_service(&service)).transpose()?;
    let checks = checks.iter().map(read_check).collect::<Result<Vec<_>, _>>()?;
    // A missing name is reported before a bad id, as in Consul.
    let id = if node.name.is_empty() { None } else { node_id(object)? };
    complete(Register { node: Node { id, ..node }, skip_node_update, service, checks })
}

/// A node inside a transaction, where its fields have other names.
pub(super) fn node(object: &Object<'_>) -> Result<Node, Bad> {
    Ok(Node { id: node_id(object)?, ..read_node(object, "Meta")? })
}

/// The id of a node, if it has one.
pub fn node_id(object: &Object<'_>) -> Result<Option<Uuid>, Bad> {
    let id = object.string("ID")?;
    if id.is_empty() {
        return Ok(None);
    }
    let whole = id.len() == uuid::fmt::Hyphenated::LENGTH;
    let cause = if whole { "uuid is improperly formatted" } else { "uuid string is wrong length" };
    Uuid::try_parse(&id).ok().map(Some).ok_or(Bad::NodeId(cause))
}

/// A node without its id, which is validated later.
pub fn read_node(object: &Object<'_>, meta: &str) -> Result<Node, Bad> {
    Ok(Node {
        name: object.string("Node")?.into(),
        address: object.string("Address")?,
        tagged_addresses: object.string_map("TaggedAddresses")?,
        meta: object.string_map(meta)?,
        ..Node::default()
    })
}

/// Decodes a service, without validating it.
pub fn read_service(object: &Object<'_>) -> Result<Service, Bad> {
    // Only transactions use it, but it must be a number everywhere.
    object.number("ModifyIndex", u64::MAX)?;
    let word = object.string("Kind")?;
    let kind = ServiceKind::parse(&word).ok_or(Bad::Kind(word))?;
    // Go's client always sends weights, which are zero if not set. As in Consul, a weight that would give an instance
    // no load is ignored.
    let weights = object.object("Weights")?.map(|weights| read_weights(&weights)).transpose()?;
    let weights = weights.filter(|weights| weights.passing > 0).unwrap_or_default();
    // A typical service has no proxy: clients send back the empty object that answers show.
    let proxy = match object.object("Proxy")?.and_then(|_| object.get("Proxy")) {
        Some(proxy) if kind != ServiceKind::Typical => proxy.to_string(),
        _ => String::new(),
    };
    let native = object.object("Connect")?.map(|connect| connect.boolean("Native")).transpose()?.unwrap_or_default();
    Ok(Service {
        id: object.string("ID")?.into(),
        name: object.string("Service")?.into(),
        kind,
        tags: object.strings("Tags")?,
        address: object.string("Address")?,
        port: object.port("Port")?,
        socket_path: object.string("SocketPath")?,
        tagged_addresses: tagged_addresses(object)?,
        meta: object.string_map("Meta")?,
        weights,
        enable_tag_override: object.boolean("EnableTagOverride")?,
        proxy,
        connect: Connect { native },
        extension: extension::read(object)?,
        ..Service::default()
    })
}

fn read_weights(object: &Object<'_>) -> Result<Weights, BadField> {
    Ok(Weights { passing: object.port("Passing")?, warning: object.port("Warning")? })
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

/// Decodes a check, without validating it.
pub fn read_check(object: &Object<'_>) -> Result<Check, Bad> {
    // Only transactions use it, but it must be a number everywhere.
    object.number("ModifyIndex", u64::MAX)?;
    let status = match object.string("Status")?.as_str() {
        "" => Status::Critical,
        word => Status::parse(word).ok_or(Bad::Status)?,
    };
    let definition = object.object("Definition")?.map(|definition| super::definition::read(&definition)).transpose()?;
    let derived = definition.as_ref().map_or("", super::definition::kind_of);
    Ok(Check {
        node: object.string("Node")?.into(),
        id: object.string("CheckID")?.into(),
        name: object.string("Name")?,
        status,
        notes: object.string("Notes")?,
        output: object.string("Output")?,
        service_id: object.string("ServiceID")?.into(),
        service_name: ServiceName::from(object.string("ServiceName")?),
        service_tags: object.strings("ServiceTags")?,
        kind: if derived.is_empty() { object.string("Type")? } else { derived.to_owned() },
        interval: object.duration("Interval")?.unwrap_or_default(),
        timeout: object.duration("Timeout")?.unwrap_or_default(),
        exposed_port: object.port("ExposedPort")?,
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
