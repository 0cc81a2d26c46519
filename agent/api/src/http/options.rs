//! The parameters that many endpoints share: consistency, blocking, format, datacenter, and the filters of lists.

use super::properties::Property;
use super::staleness::AgeLimits;
use super::wire::buckets;
use super::{Context, pretty};
use crate::acl::Permissions;
use crate::call::filter::Filter;
use crate::call::filter::shape::Fields;
use crate::call::{Blocking, Call, Consistency, Encoding, Form, Plan, Read, Reply, Subject};
use lictor_base::boolean::parse_bool;
use lictor_base::time::parse_duration;
use lictor_catalog::{Index, MeshQuery, Query, query};
use lictor_config::facts::Facts;
use std::sync::Arc;
use std::time::Duration;

/// The plan for a read of the catalog, with the call's consistency, blocking and format.
pub(crate) fn read(context: &Context<'_>, call: &Call, query: Query) -> Result<Plan, Reply> {
    read_as(context, call, query, Encoding::default())
}

/// As [`read`], for lists whose rows have these fields. They can be filtered, and sorted by distance.
pub(crate) fn read_list(context: &Context<'_>, call: &Call, query: Query, fields: Fields) -> Result<Plan, Reply> {
    let filter = filter(call, fields)?.map(Arc::new);
    // There are no peer clusters, so none has exported anything.
    let form = match (unless_in(call, "peer"), call.params.get(buckets::PARAMETER)) {
        (Form::Plain, Some(tags)) => Form::Buckets(tags.to_owned()),
        (form, _) => form,
    };
    read_as(context, call, query, Encoding { form, filter, near: near(context, call), ..Encoding::default() })
}

pub const MERGE_CENTRAL_CONFIG: &str = "merge-central-config";

/// The query with central defaults merged into its proxies, if the client asks for that.
pub(super) fn merged(call: &Call, query: Query) -> Query {
    if call.params.has(MERGE_CENTRAL_CONFIG) { Query::Mesh(MeshQuery::Merged(Box::new(query))) } else { query }
}

/// An empty list if this parameter has a value, as there are no rows for any value.
pub(crate) fn unless_in(call: &Call, param: &str) -> Form {
    if matches!(call.params.get(param), None | Some("")) { Form::Plain } else { Form::Absent }
}

/// As [`read`], for endpoints with an encoding of their own.
pub(crate) fn read_as(context: &Context<'_>, call: &Call, query: Query, encoding: Encoding) -> Result<Plan, Reply> {
    let blocking = blocking(context.facts, call)?;
    Ok(Plan::Read(Read { blocking, ..at_once(context, call, query, encoding)? }))
}

/// As [`read`], for endpoints that never block. Their answers are not compressed here, as
/// [`answer::read_reply`](super::answer::read_reply) adds to them later.
pub(crate) fn read_now(context: &Context<'_>, call: &Call, query: Query) -> Result<Plan, Reply> {
    let read = at_once(context, call, query, Encoding::default())?;
    Ok(Plan::Read(Read { encoding: Encoding { gzip: false, ..read.encoding }, ..read }))
}

fn at_once(context: &Context<'_>, call: &Call, query: Query, encoding: Encoding) -> Result<Read, Reply> {
    here(context, call)?;
    let encoding = Encoding { pretty: pretty(context.facts, call), gzip: call.gzip, ..encoding };
    let (subject, consistency) = (Subject::Catalog(query), consistency(context, call)?);
    Ok(Read { subject, encoding, consistency, blocking: None, may: Permissions::default() })
}

/// Refuses a call that names another datacenter. One for a known datacenter is forwarded before it reaches a handler.
pub(crate) fn here(context: &Context<'_>, call: &Call) -> Result<(), Reply> {
    own_datacenter(context, datacenter(call))
}

/// Refuses a request whose `?node=` names another agent, as happens behind a load balancer.
pub(crate) fn own_node(context: &Context<'_>, call: &Call) -> Result<(), Reply> {
    match call.params.get("node") {
        Some(node) if !node.eq_ignore_ascii_case(&context.facts.config.node_name) => {
            Err(Reply::text(400, format!("This request is for the agent of node {node:?}, but reached another agent")))
        }
        _ => Ok(()),
    }
}

/// As [`here`], for a body that may also name a datacenter, which then takes precedence.
pub(crate) fn here_by(context: &Context<'_>, call: &Call, named: &str) -> Result<(), Reply> {
    own_datacenter(context, if named.is_empty() { datacenter(call) } else { named })
}

/// The datacenter in the query string; `datacenter` takes precedence over `dc`, as in Consul.
fn datacenter(call: &Call) -> &str {
    let named = ["datacenter", "dc"].into_iter().filter_map(|name| call.params.get(name));
    named.into_iter().find(|name| !name.is_empty()).unwrap_or_default()
}

/// The datacenter in the query string, if that is not the agent's own.
pub fn remote_datacenter<'a>(facts: &Facts, call: &'a Call) -> Option<&'a str> {
    Some(datacenter(call)).filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case(&facts.config.datacenter))
}

pub fn without_datacenter(call: &Call) -> Call {
    Call { params: call.params.without("dc").without("datacenter"), ..call.clone() }
}

/// Refuses any other datacenter than the agent's own; an empty name means that one.
pub(crate) fn own_datacenter(context: &Context<'_>, name: &str) -> Result<(), Reply> {
    if name.is_empty() || name.eq_ignore_ascii_case(&context.facts.config.datacenter) {
        Ok(())
    } else {
        Err(Reply::text(500, "No path to datacenter"))
    }
}

pub(crate) fn consistency(context: &Context<'_>, call: &Call) -> Result<Consistency, Reply> {
    let limits = AgeLimits::of(call)?;
    let age = || context.view.age(context.now);
    let is_stale = match limits.is_stale {
        // If this view is older than allowed, go to the leader at once instead of answering from it first.
        true => limits.max_stale.is_none_or(|max| age() <= max),
        // A server's own state is its cache. An agent that has forwarded the request tries other servers first.
        false => {
            limits.is_cached
                && call.agent.is_none()
                && context.view.leader.is_none()
                && context.view.caught_up
                && age() < limits.in_outage()
                && context.properties.contains(&Property::ServerCache)
        }
    };
    Ok(match is_stale {
        true => Consistency::Stale,
        false if call.params.has("consistent") => Consistency::Consistent,
        false => Consistency::Default,
    })
}

/// `?index=` and `?wait=`, both validated even if only one is given. An index of 0 does not block.
pub fn blocking(facts: &Facts, call: &Call) -> Result<Option<Blocking>, Reply> {
    let wait = wait(facts, call)?;
    let min_index = match call.params.get("index").filter(|text| !text.is_empty()) {
        None => 0,
        Some(text) => go_u64(text).ok_or_else(|| Reply::text(400, "Invalid index"))?,
    };
    Ok((min_index > 0).then_some(Blocking { min_index: Index(min_index), wait }))
}

/// `?wait=`, or the default time to wait.
pub(crate) fn wait(facts: &Facts, call: &Call) -> Result<Duration, Reply> {
    let text = call.params.get("wait").filter(|text| !text.is_empty());
    let wait = text.map(parse_duration).transpose().map_err(|_bad| Reply::text(400, "Invalid wait time"))?;
    Ok(wait
        .filter(|wait| !wait.is_zero())
        .unwrap_or(facts.config.http_config.default_query_time)
        .min(facts.config.http_config.max_query_time))
}

/// `?near=`: the node with that name; `_agent` is the agent that the client called, `_ip` the node at the client's
/// address.
fn near(context: &Context<'_>, call: &Call) -> Option<String> {
    match call.params.get("near")? {
        "" => None,
        "_agent" => Some(context.called_node(call).to_string()),
        "_ip" => query::node_at(&context.view.store, client_address(call)?).map(|node| node.name.to_string()),
        name => Some(name.to_owned()),
    }
}

/// The address by which results are sorted: the first of `X-Forwarded-For`, or that of the connection. A client can
/// claim any address, so it must never decide access.
pub(super) fn client_address(call: &Call) -> Option<std::net::IpAddr> {
    let forwarded = call
        .params
        .get(crate::call::Params::FORWARDED_FOR)
        .and_then(|list| list.split(',').next()?.trim().parse().ok());
    forwarded.or(call.source)
}

/// `?filter=`, compiled for rows with these fields.
pub(crate) fn filter(call: &Call, fields: Fields) -> Result<Option<Filter>, Reply> {
    let source = call.params.get("filter").filter(|source| !source.is_empty());
    let compiled = source.map(|source| Filter::cached(source, fields)).transpose();
    compiled.map_err(|bad| Reply::text(400, bad.to_string()))
}

/// `?node-meta=key:value`, any number of times.
#[must_use]
pub(crate) fn node_meta(call: &Call) -> Vec<(String, String)> {
    call.params
        .all("node-meta")
        .map(|pair| pair.split_once(':').unwrap_or((pair, "")))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// `?tag=`, any number of times.
#[must_use]
pub(crate) fn tags(call: &Call) -> Vec<String> {
    call.params.all("tag").map(str::to_owned).collect()
}

/// A parameter that is true if present without a value, and otherwise has its value.
pub(crate) fn switch(call: &Call, name: &str) -> Result<bool, Reply> {
    match call.params.get(name) {
        None => Ok(false),
        Some("") => Ok(true),
        Some(text) => parse_bool(text).ok_or_else(|| Reply::text(400, format!("Invalid value for ?{name}"))),
    }
}

/// `?enable=`, which is required.
pub(crate) fn enable(call: &Call) -> Result<bool, Reply> {
    let text = call.params.get("enable").ok_or_else(|| Reply::text(400, "Missing value for enable"))?;
    parse_bool(text).ok_or_else(|| Reply::text(400, format!("Invalid value for enable: {text:?}")))
}

/// Digits only: Rust's parser also takes a leading `+`, Go's does not.
pub(super) fn go_u64(text: &str) -> Option<u64> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}
