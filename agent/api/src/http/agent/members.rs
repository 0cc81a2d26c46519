//! Members of the gossip pool: list, join, leave, and force-leave.

use crate::call::filter::shape;
use crate::call::{Act, Call, Plan, Reply};
use crate::http::wire::{self, WireMember};
use crate::http::{Context, options};
use lictor_catalog::Authorizer as _;
use lictor_catalog::acl::Noting;
use lictor_gossip::Member;
use std::borrow::Cow;

/// The parameter `wan` of `agent/members` and `agent/join`, which counts only if it has a value.
fn wan(call: &Call) -> bool {
    call.params.get("wan").is_some_and(|value| !value.is_empty())
}

/// All members. The pool across datacenters contains only servers, and so far only those of this datacenter.
pub fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let filter = options::filter(call, shape::MEMBER)?;
    if !matches!(call.params.get("segment"), None | Some("" | "_all")) {
        return Err(Reply::text(500, "Network segments are not supported in this version of Consul"));
    }
    let members: Cow<'_, [Member]> =
        if wan(call) { servers(context).collect() } else { Cow::Borrowed(&context.local.members) };
    let seen = Noting::new(&context.speaker.may);
    let own = |name: &str| name.strip_suffix(&format!(".{}", context.facts.config.datacenter)).map(str::to_owned);
    let is_seen = |member: &&Member| match own(&member.name).filter(|_| wan(call)) {
        Some(name) => seen.node_read(&name),
        None => seen.node_read(&member.name),
    };
    let shown: Vec<_> = members
        .iter()
        .filter(is_seen)
        .map(WireMember::from)
        .filter(|member| filter.as_ref().is_none_or(|filter| filter.keeps(member)))
        .collect();
    Ok(Plan::Answer(context.filtered(wire::reply(context, call, &shown), &seen)))
}

/// The servers, with the names that they have in other datacenters.
fn servers<'a>(context: &Context<'a>) -> impl Iterator<Item = Member> + use<'a> {
    let datacenter = &context.facts.config.datacenter;
    let servers = context.local.members.iter().filter(|member| member.is_server());
    servers.map(move |member| Member { name: format!("{}.{datacenter}", &*member.name).into(), ..member.clone() })
}

pub fn join(_: &Context<'_>, call: &Call, address: &str) -> Result<Plan, Reply> {
    if wan(call) {
        return Err(Reply::text(500, "joining across datacenters is not supported by this release of lictor yet"));
    }
    if address.is_empty() {
        return Err(Reply::text(400, "Missing address"));
    }
    Ok(Plan::Act(Act::Join(vec![address.to_owned()])))
}

pub fn leave(_: &Context<'_>, _: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::Act(Act::Leave))
}

/// Reads the configuration again; with `?report` it says what that has changed.
pub fn reload(_: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::Act(Act::Reload { report: call.params.has("report") }))
}

/// Forces a failed member to leave, given by its name, or with `?wan` by `name.datacenter`.
pub fn force_leave(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let suffix = format!(".{}", context.facts.config.datacenter);
    let node = if call.params.has("wan") { name.strip_suffix(&suffix).unwrap_or(name) } else { name };
    if !context.local.members.iter().any(|member| member.name.eq_ignore_ascii_case(node)) {
        return Err(Reply::text(500, format!("agent: No node found with name '{name}'")));
    }
    Ok(Plan::Act(Act::ForceLeave { node: node.to_owned(), prune: call.params.has("prune") }))
}
