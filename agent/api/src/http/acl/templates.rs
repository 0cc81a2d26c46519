//! `/v1/acl/templated-policies` and those below it: built-in templates from which policies are generated.

use super::grants::ALLOWED_CHARACTERS;
use super::{body_error, require_enabled, require_present};
use crate::call::{Call, Plan, Reply};
use crate::http::Context;
use crate::http::handler::decode_body;
use crate::http::wire::{self, WirePolicy, WireTemplate};
use lictor_bodies::acl::Variables;
use lictor_catalog::acl::PolicyTemplate;
use lictor_catalog::model::{AclPolicy, Grants, TemplatedPolicy};
use std::collections::BTreeMap;

/// The template with this name.
pub fn named(name: &str) -> Option<PolicyTemplate> {
    PolicyTemplate::ALL.into_iter().find(|template| template.name() == name)
}

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let all: BTreeMap<&str, WireTemplate> =
        PolicyTemplate::ALL.into_iter().map(|template| (template.name(), template.into())).collect();
    Ok(Plan::Answer(wire::reply(context, call, &all)))
}

pub(crate) fn get(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let unknown = || Reply::text(400, format!("Invalid templated policy Name: {name}"));
    let template = named(require_present(name, "templated policy Name")?).ok_or_else(unknown)?;
    Ok(Plan::Answer(wire::reply(context, call, &WireTemplate::from(template))))
}

/// The policy that a template generates.
pub(crate) fn preview(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let unknown = || Reply::text(400, format!("templated policy {name:?} does not exist"));
    let template = named(require_present(name, "templated policy Name")?).ok_or_else(unknown)?;

    let Variables { name: given } = decode_body(call).map_err(body_error)?;
    check(template, &given).map_err(|why| {
        Reply::text(400, format!("validation error for templated policy: {:?}: {why}", template.name()))
    })?;

    let of = TemplatedPolicy { template, name: given, datacenters: Vec::new() };
    let grants = Grants { templates: vec![of], ..Grants::default() };
    let policies = context.view.store.acl().expanded(&grants, &context.facts.config.datacenter);
    let policy = policies.first().ok_or_else(unknown)?;
    // Clients of Consul recognize a preview by this prefix.
    let policy = AclPolicy { name: format!("synthetic-policy-{}", policy.name), ..(**policy).clone() };
    Ok(Plan::Answer(wire::reply(context, call, &WirePolicy::from(&policy))))
}

/// A name with which a template cannot be filled in.
#[derive(Debug, thiserror::Error)]
#[error("{kind} identity {name:?} has an invalid name. {ALLOWED_CHARACTERS}")]
pub(super) struct NameError {
    kind: &'static str,
    name: String,
}

/// Whether a template can be filled in with this name.
pub(super) fn check(template: PolicyTemplate, name: &str) -> Result<(), NameError> {
    if !template.takes_name() || lictor_catalog::acl::is_identity_name(name) {
        return Ok(());
    }
    let kind = if template == PolicyTemplate::Node { "node" } else { "service" };
    Err(NameError { kind, name: name.to_owned() })
}
