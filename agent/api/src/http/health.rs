//! `/v1/health/...`: checks, and instances with their checks.

use super::{Context, options, require_name};
use crate::call::filter::shape;
use crate::call::{Call, Encoding, Form, Plan, Reply};
use lictor_catalog::acl::Resource;
use lictor_catalog::query::Origin;
use lictor_catalog::{Query, Status};
use std::sync::Arc;

/// The checks of a node.
pub(crate) fn node(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    let name = require_name(rest, "Missing node name")?;
    options::read_list(context, call, Query::HealthNode { name }, shape::CHECK)
}

/// The checks of a service.
pub(crate) fn checks(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    let service = require_name(rest, "Missing service name")?;
    let query = Query::HealthChecks { service, meta: options::node_meta(call) };
    options::read_list(context, call, query, shape::CHECK)
}

/// The instances of a service with their checks.
pub(crate) fn service(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    let name = require_name(rest, "Missing service name")?;
    if call.params.get("sg").is_some_and(|group| !group.is_empty()) {
        return Err(Reply::text(500, "sameness groups are not supported in consul CE"));
    }
    let tags = options::tags(call);
    let meta = options::node_meta(call);
    let passing = options::switch(call, "passing")?;
    let query = Query::HealthService { name, native: false, tags, meta, passing };
    options::read_list(context, call, options::merged(call, query), shape::HEALTH)
}

/// The proxies, native instances and terminating gateways of a service, with their checks.
pub(crate) fn native(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    let caller = context.speaker;
    if call.params.has("lictor-marked") && !caller.hears_of_filters() && !caller.may.reads_all(Resource::Service) {
        return Err(Reply::text(403, "Permission denied: without a token, some proxies may be hidden unnoticed"));
    }
    super::mesh::endpoints(context, call, rest, Origin::Mesh, true)
}

/// Every instance of every service, with the reason for its status. An addition to Consul's API.
pub(crate) fn services(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let filter = options::filter(call, shape::HEALTH)?.map(Arc::new);
    let form = if call.params.has("history") { Form::History } else { Form::Plain };
    // A filter may drop the last row of a service, which only a whole answer shows.
    let seen = options::blocking(context.facts, call)?.filter(|_| call.params.has("partial") && filter.is_none());
    let query = Query::Standings { passing: options::switch(call, "passing")?, after: seen.map(|seen| seen.min_index) };
    options::read_as(context, call, query, Encoding { form, filter, ..Encoding::default() })
}

/// What is wrong, one entry for each cause. An addition to Consul's API.
pub(crate) fn troubles(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::read(context, call, Query::Troubles)
}

/// The votes of monitors, which only the leader has. An addition to Consul's API.
pub(super) fn votes(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    Ok(if context.view.leading { Plan::Composite(Box::new(crate::call::Composite::Votes)) } else { Plan::Leader })
}

/// All checks in a state.
pub(crate) fn state(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    let word = require_name(rest, "Missing check state")?;
    let state = match word.to_lowercase().as_str() {
        "any" => None,
        other => Some(Status::parse(other).ok_or_else(|| {
            Reply::text(400, format!("Invalid check state {other:?}: use any, passing, warning or critical"))
        })?),
    };
    options::read_list(context, call, Query::HealthState { state, meta: options::node_meta(call) }, shape::CHECK)
}
