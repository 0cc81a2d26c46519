//! Limits on definitions that take far more memory when parsed than as text. They apply before the caller's permissions are known.

use super::{Context, id_limit};
use crate::call::{Call, Reply};
use lictor_base::json::Object;
use lictor_bodies::query::QueryDefinition;
use lictor_catalog::Service;
use serde_json::{Value, json};

/// Maximum bytes that all checks of one registration inherit from their node and service.
const INHERITED_MAX: usize = 4 << 20;
/// Maximum bytes of an instance's tags in all its checks, as at the servers.
const COPIES_MAX: usize = 8 << 20;
const REGEXP_MAX: usize = 4 << 10;
const INTERPOLATIONS_MAX: usize = 256;

#[derive(Debug, thiserror::Error)]
pub(super) enum TooLargeError {
    #[error("the checks repeat more than {INHERITED_MAX} bytes of names, tags and tokens; register fewer checks")]
    Checks,
    #[error(
        "the checks of this instance would repeat more than {COPIES_MAX} bytes of its tags; use fewer checks or tags"
    )]
    Tags,
    #[error("Template.Regexp is longer than {REGEXP_MAX} bytes; shorten it")]
    Regexp,
    #[error("the template has more than {INTERPOLATIONS_MAX} interpolations; use fewer")]
    Interpolations,
}

impl From<TooLargeError> for Reply {
    fn from(error: TooLargeError) -> Self {
        Self::text(400, error.to_string())
    }
}

/// Checks a registration with the agent or the catalog. Wrong types are left to its decoder.
pub(super) fn registration(call: &Call, body: &Value) -> Result<(), TooLargeError> {
    let Ok(object) = Object::of(body) else { return Ok(()) };
    let parents = [Some(object), object.object("Service").ok().flatten()].into_iter().flatten();
    let fields =
        parents.flat_map(|parent| ["ID", "Name", "Node", "Service", "Tags", "Token"].map(|name| parent.get(name)));
    let sizes = fields
        .flatten()
        .filter(|value| !value.is_object())
        .map(|value| sum(value, |text| size_of::<String>() + text.len()));
    let inherited = call.secret().len() + sizes.sum::<usize>();
    let sidecar = object.object("Connect").ok().flatten().and_then(|connect| connect.get("SidecarService"));
    sidecar.map_or(Ok(()), |sidecar| registration(call, sidecar))?;
    let lists = [Some(object), sidecar.and_then(|sidecar| Object::of(sidecar).ok())].into_iter().flatten();
    let checks: usize = lists.map(|object| object.list("Checks").map_or(0, <[Value]>::len)).sum();
    if checks.saturating_mul(inherited) > INHERITED_MAX { Err(TooLargeError::Checks) } else { Ok(()) }
}

/// Checks the copies of an instance's tags, also in the checks that this agent has already. The servers would refuse too
/// many only when it syncs.
pub(super) fn tags(context: &Context<'_>, service: &Service, new_checks: usize) -> Result<(), TooLargeError> {
    let fits = |checks: usize| (checks + new_checks).saturating_mul(id_limit::size_of_tags(service)) <= COPIES_MAX;
    let checks = &context.local.checks;
    // Only large tags are worth a search.
    if fits(checks.len()) || fits(checks.values().filter(|check| check.service_id == service.id).count()) {
        return Ok(());
    }
    Err(TooLargeError::Tags)
}

/// Checks the template of a prepared query.
pub(super) fn template(query: &QueryDefinition) -> Result<(), TooLargeError> {
    let Some(template) = &query.template else { return Ok(()) };
    if template.regexp.len() > REGEXP_MAX {
        return Err(TooLargeError::Regexp);
    }
    let interpolations = sum(&json!(query.service), |text| text.matches("${").count());
    if interpolations > INTERPOLATIONS_MAX { Err(TooLargeError::Interpolations) } else { Ok(()) }
}

/// Adds up a measure of all strings in a value. `null` is read as an empty string.
fn sum(value: &Value, measure: fn(&str) -> usize) -> usize {
    match value {
        Value::Array(list) => list.iter().map(|value| sum(value, measure)).sum(),
        Value::Object(map) => map.values().map(|value| sum(value, measure)).sum(),
        other => measure(other.as_str().unwrap_or_default()),
    }
}
