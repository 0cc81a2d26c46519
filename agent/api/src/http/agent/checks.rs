//! The checks of this agent, and reports of TTL checks.

use crate::call::filter::shape;
use crate::call::{AgentAction, Call, Plan, Reply};
use crate::http::handler::checked_json;
use crate::http::wire::{self, WireCheck};
use crate::http::{Context, decode_error, expansion, id_limit, options, parse_body};
use lictor_bodies::check::{CheckDefinition, CheckUpdate};
use lictor_catalog::acl::RecordingAuthorizer;
use lictor_catalog::{Authorizer as _, Check, Query, Status};
use lictor_local::Change;
use lictor_local::checks::CheckSpec;
use std::collections::BTreeMap;

/// All checks, by id.
pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let filter = options::filter(call, shape::CHECK)?;
    let seen = RecordingAuthorizer::new(&context.speaker.may);
    let is_seen = |check: &Check| match check.service_id.is_empty() {
        true => seen.node_read(&context.local.node.name),
        false => seen.service_read(&check.service_name),
    };
    let checks = context.local.checks.iter().filter(|(_, check)| is_seen(check));
    let shown: BTreeMap<&str, _> = checks
        .map(|(id, check)| (id.as_str(), WireCheck::from(&**check)))
        .filter(|(_, check)| filter.as_ref().is_none_or(|filter| filter.keeps(check)))
        .collect();
    Ok(Plan::Answer(context.filtered(wire::reply(context, call, &shown), &seen)))
}

pub(crate) fn register(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let body = checked_json::<CheckDefinition>(call).map_err(decode_error)?;
    let spec = CheckSpec::parse(&body).map_err(|bad| Reply::text(400, bad.to_string()))?;
    id_limit::check(&spec.id, &spec.name, &spec.service_id)?;
    if let Some(service) = context.local.services.get(&*spec.service_id) {
        expansion::tags(context, service, 1)?;
    }
    // Its token is that of the request, whatever the body says.
    Ok(Plan::local(Change::RegisterCheck(CheckSpec { token: call.secret().to_owned(), ..spec })))
}

pub(crate) fn deregister(_: &Context<'_>, _: &Call, id: &str) -> Result<Plan, Reply> {
    Ok(Plan::local(Change::DeregisterCheck(id.into())))
}

pub(crate) fn endpoint(_: &Context<'_>, _: &Call, id: &str) -> Result<Plan, Reply> {
    Ok(Plan::Act(AgentAction::ShowCheckEndpoint(id.into())))
}

/// Runs a check now.
pub(crate) fn run(_: &Context<'_>, _: &Call, id: &str) -> Result<Plan, Reply> {
    Ok(Plan::Act(AgentAction::RunCheck(id.into())))
}

/// The last changes of a check's status.
pub(crate) fn history(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    let node = call.params.get("node").filter(|node| !node.is_empty()).unwrap_or(context.called_node(call));
    options::read(context, call, Query::History { node: node.to_owned(), check: id.to_owned() })
}

pub(crate) fn pass(_: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    Ok(noted(call, id, Status::Passing))
}

pub(crate) fn warn(_: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    Ok(noted(call, id, Status::Warning))
}

pub(crate) fn fail(_: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    Ok(noted(call, id, Status::Critical))
}

/// A report with the status in the path; `?note=` becomes the output.
fn noted(call: &Call, id: &str, status: Status) -> Plan {
    let output = call.params.get("note").unwrap_or_default().to_owned();
    Plan::local(Change::UpdateCheck { id: id.into(), status, output })
}

/// A report with the status in the body.
pub(crate) fn update(_: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    let CheckUpdate { status: word, output } = parse_body(call)?;
    let status = Status::parse(&word).ok_or_else(|| Reply::text(400, format!("Invalid check status: '{word}'")))?;
    Ok(Plan::local(Change::UpdateCheck { id: id.into(), status, output }))
}
