//! Begins and ends a drain of the node, or of a service.

use crate::call::{Call, Plan, Reply};
use crate::http::{Context, options, require_name};
use lictor_base::time::{NOTATION, parse_duration};
use lictor_catalog::model::{Secret, ServiceId};
use lictor_local::{Change, Drain};
use std::time::Duration;

const DEFAULT_REASON: &str = "Drained, but no reason was provided.";

pub(in crate::http) fn node(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    begin(context, call, ServiceId::default())
}

pub(in crate::http) fn service(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    begin(context, call, service_id(id)?)
}

pub(in crate::http) fn undo_node(_: &Context<'_>, _: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::local(Change::EndDrain(ServiceId::default())))
}

pub(in crate::http) fn undo_service(_: &Context<'_>, _: &Call, id: &str) -> Result<Plan, Reply> {
    Ok(Plan::local(Change::EndDrain(service_id(id)?)))
}

/// Parses the service id in the path. An empty id is refused, since it would drain the whole node.
fn service_id(id: &str) -> Result<ServiceId, Reply> {
    require_name(id, "Missing service ID").map(ServiceId::from)
}

fn begin(context: &Context<'_>, call: &Call, service_id: ServiceId) -> Result<Plan, Reply> {
    options::own_node(context, call)?;
    let duration = duration(call)?;
    let min_available = min_available(call)?;
    let reason = call.params.get("reason").filter(|reason| !reason.is_empty()).unwrap_or(DEFAULT_REASON).to_owned();
    let token = Secret::from(call.secret().to_owned());
    Ok(Plan::local(Change::Drain(Drain { service_id, reason, duration, min_available, token })))
}

fn duration(call: &Call) -> Result<Option<Duration>, Reply> {
    let Some(text) = call.params.get("for") else { return Ok(None) };
    match parse_duration(text) {
        Ok(duration) if !duration.is_zero() => Ok(Some(duration)),
        _ => Err(Reply::text(400, format!("Invalid duration {text:?}: it must be above 0; {NOTATION}"))),
    }
}

/// Parses `?min-available`. An empty value is refused, since it may come from a script's unset variable.
fn min_available(call: &Call) -> Result<u64, Reply> {
    let Some(text) = call.params.get("min-available") else { return Ok(0) };
    let invalid =
        || Reply::text(400, format!("Invalid value for min-available: {text:?}; write a number of instances"));
    options::go_u64(text).ok_or_else(invalid)
}
