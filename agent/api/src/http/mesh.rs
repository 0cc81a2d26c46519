//! Consul's answers about a service mesh without any rules. Consul's web page and other tools read them for every
//! service, whether there is a mesh or not.

use super::{Context, named, options, wire};
use crate::call::{Call, Encoding, Form, Plan, Reply};
use lictor_catalog::Query;
use lictor_catalog::acl::{Access, Resource};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// How a service is reached: directly by its instances.
pub fn chain(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let service = named(name, "Missing chain name")?;
    let elsewhere = call.params.get("compile-dc").filter(|name| !name.is_empty());
    let datacenter = elsewhere.unwrap_or(&context.facts.config.datacenter).to_owned();
    constant(context, call, Form::Chain { service, datacenter })
}

/// Intentions or peers: always none.
pub fn none(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    constant(context, call, Form::Absent)
}

/// The ingress gateways of a service.
pub fn ingress(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    named(name, "Missing service name")?;
    none(context, call, name)
}

/// The services behind a gateway.
pub fn of_gateway(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    named(name, "Missing gateway name")?;
    none(context, call, name)
}

/// An answer that depends only on the trust domain.
fn constant(context: &Context<'_>, call: &Call, form: Form) -> Result<Plan, Reply> {
    options::read_as(context, call, Query::Authority, Encoding { form, ..Encoding::default() })
}

/// The intentions about each of these services.
pub fn matched(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    if !matches!(required(call, "by")?, "source" | "destination") {
        return Err(Reply::text(500, "'by' parameter must be one of 'source' or 'destination'"));
    }
    required(call, "name")?;
    call.params.all("name").try_for_each(|name| context.require(Access::Read, Resource::Intention, name))?;
    let none: BTreeMap<&str, [(); 0]> = call.params.all("name").map(|name| (name, [])).collect();
    // Proxies need the default, and their tokens may not read the agent's configuration.
    let acl = &context.facts.config.acl;
    let policy = if !acl.enabled || acl.open { "allow" } else { "deny" };
    Ok(Plan::Answer(wire::reply(context, call, &none).with("x-lictor-default-intention-policy", policy)))
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "IntentionCheck")]
#[serde(rename_all = "PascalCase")]
pub(super) struct Allowed {
    allowed: bool,
}

/// Whether one service may connect to another: there are no intentions, so the default policy decides.
pub fn check(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    required(call, "source")?;
    context.require(Access::Read, Resource::Service, required(call, "destination")?)?;
    let acl = &context.facts.config.acl;
    Ok(Plan::Answer(wire::reply(context, call, &Allowed { allowed: !acl.enabled || acl.open })))
}

fn required<'c>(call: &'c Call, name: &str) -> Result<&'c str, Reply> {
    call.params.get(name).ok_or_else(|| Reply::text(500, format!("required query parameter '{name}' not set")))
}
