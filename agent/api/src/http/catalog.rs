//! `/v1/catalog/...`: nodes and services, and their registration by external tools.

use super::handler::checked_json;
use super::{Context, decode_error, options, parse_body, registration, require_name, wan, wire};
use crate::call::filter::shape;
use crate::call::{Call, Composite, Encoding, Form, Plan, Reply, WanTopic, WriteAnswer};
use lictor_base::json::Object;
use lictor_bodies::catalog::{Deregistration, Registration};
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::query::Origin;
use lictor_catalog::{Authorizer as _, Command, Query};
use std::sync::Arc;

pub(crate) fn datacenters(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    if wan::is_federated(context) {
        return Ok(wan::topic(WanTopic::Datacenters));
    }
    Ok(Plan::Answer(wire::reply(context, call, &[context.facts.config.datacenter.as_str()])))
}

pub(crate) fn nodes(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::read_list(context, call, Query::Nodes { meta: options::node_meta(call) }, shape::NODE)
}

pub(crate) fn services(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let meta = options::node_meta(call);
    match options::filter(call, shape::CATALOG_SERVICE)?.map(Arc::new) {
        None => options::read(context, call, Query::Services { meta }),
        // A filter applies to instances, which the query for names does not return.
        filter => {
            let encoding = Encoding { form: Form::Names { meta }, filter, ..Encoding::default() };
            options::read_as(context, call, Query::Dump { node: None }, encoding)
        }
    }
}

/// The instances of a service, without their checks.
pub(crate) fn service(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let name = require_name(name, "Missing service name")?;
    let (tags, meta) = (options::tags(call), options::node_meta(call));
    let query = Query::ServiceNodes { name, native: false, tags, meta };
    options::read_list(context, call, options::merged(call, query), shape::CATALOG_SERVICE)
}

/// The proxies, native instances and terminating gateways of a service, without their checks.
pub(crate) fn native(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    super::mesh::endpoints(context, call, name, Origin::Mesh, false)
}

/// A node with its services as a map.
pub(crate) fn node(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    node_as(context, call, name, Form::Plain)
}

/// A node with its services as a list.
pub(crate) fn node_services(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    node_as(context, call, name, Form::List)
}

fn node_as(context: &Context<'_>, call: &Call, name: &str, form: Form) -> Result<Plan, Reply> {
    let query = options::merged(call, Query::Node { name: require_name(name, "Missing node name")? });
    let filter = options::filter(call, shape::SERVICE)?.map(Arc::new);
    options::read_as(context, call, query, Encoding { form, filter, ..Encoding::default() })
}

pub(crate) fn register(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let body = checked_json::<Registration>(call).map_err(decode_error)?;
    super::expansion::registration(call, &body)?;
    let register = registration::register(context, call, Object::decode(&body).map_err(decode_error)?)?;
    Ok(Plan::Write(Command::Register(Box::new(register)), WriteAnswer::Boolean))
}

pub(crate) fn deregister(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let body: Deregistration = parse_body(call)?;
    options::here_by(context, call, &body.datacenter)?;
    let deregister = registration::deregister(body)?;
    Ok(Plan::Write(Command::Deregister(deregister), WriteAnswer::Boolean))
}

/// The instances with an ID, on all nodes. An addition to Consul's API.
pub(super) fn instances(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    options::read(context, call, Query::InstancesWithId(require_name(id, "Missing service ID")?))
}

/// Deregisters an instance from the catalog and from its agent. An addition to Consul's API.
pub(super) fn remove_instance(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let id = require_name(id, "Missing service ID")?;
    let node = require_name(call.params.get("node").unwrap_or_default(), "Missing node name")?;
    if !context.view.leading {
        return Ok(Plan::Leader);
    }
    let store = &context.view.store;
    let missing =
        || Reply::text(404, format!("Node {node:?} has no instance with the ID {id:?} that the token may read"));
    let instance =
        store.service(&node, &id).filter(|row| context.speaker.may.service_read(&row.name)).ok_or_else(missing)?;
    context.require(Access::Write, Resource::Service, &instance.name)?;
    if instance.id.as_str() == "consul" && store.check(&node, SERF_HEALTH).is_some() {
        return Err(Reply::text(409, "This instance stands for a server: remove that with `lictor force-leave`"));
    }
    if store.defers_to_consul() && store.node(&node).is_some_and(|node| node.is_mirror()) {
        return Err(Reply::text(409, format!("Node {node:?} is mirrored from Consul: deregister the instance there")));
    }
    Ok(Plan::Composite(Box::new(Composite::Removal(Arc::clone(instance)))))
}
