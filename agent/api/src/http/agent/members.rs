//! Members of the gossip pool: list, join, leave, and force-leave.

use crate::call::filter::shape;
use crate::call::{AgentAction, Call, Plan, Reply, WanTopic};
use crate::http::wan::{self, WanStatus};
use crate::http::wire::{self, WireMember};
use crate::http::{Context, options};
use lictor_catalog::Authorizer as _;
use lictor_catalog::acl::RecordingAuthorizer;
use lictor_gossip::Member;

/// The parameter `wan` of `agent/members` and `agent/join`, which counts only if it has a value.
fn wan(call: &Call) -> bool {
    call.params.get("wan").is_some_and(|value| !value.is_empty())
}

/// The members of the LAN, or of the WAN pool, which only servers have.
pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let shown = shown(context, call, if wan(call) { &[] } else { &context.local.members })?;
    Ok(match wan(call) {
        false => Plan::Answer(shown),
        true if wan::has_pool(context) => wan::topic(WanTopic::Members),
        true => Plan::Answer(wire::reply(context, call, &())),
    })
}

pub fn in_wan(context: &Context<'_>, call: &Call, status: &WanStatus) -> Reply {
    shown(context, call, &status.view.members).unwrap_or_else(|refusal| refusal)
}

fn shown(context: &Context<'_>, call: &Call, members: &[Member]) -> Result<Reply, Reply> {
    let filter = options::filter(call, shape::MEMBER)?;
    if !matches!(call.params.get("segment"), None | Some("" | "_all")) {
        return Err(Reply::text(500, "Network segments are not supported in this version of Consul"));
    }
    let seen = RecordingAuthorizer::new(&context.speaker.may);
    let is_seen = |member: &&Member| match member.name.rsplit_once('.').filter(|_| wan(call)) {
        Some((node, _datacenter)) => seen.node_read(node),
        None => seen.node_read(&member.name),
    };
    let shown: Vec<_> = members
        .iter()
        .filter(is_seen)
        .map(WireMember::from)
        .filter(|member| filter.as_ref().is_none_or(|filter| filter.keeps(member)))
        .collect();
    Ok(context.filtered(wire::reply(context, call, &shown), &seen))
}

pub(crate) fn join(context: &Context<'_>, call: &Call, address: &str) -> Result<Plan, Reply> {
    let names = vec![address.to_owned()];
    match wan(call) {
        true if !context.facts.config.server => Err(Reply::text(500, "Must be a server to join WAN cluster")),
        true if !wan::has_pool(context) => Err(Reply::text(500, "WAN Federation is disabled")),
        _ if address.is_empty() => Err(Reply::text(400, "Missing address")),
        true => Ok(Plan::Act(AgentAction::JoinWan { names, configured: false })),
        false => Ok(Plan::Act(AgentAction::Join(names))),
    }
}

pub(crate) fn leave(_: &Context<'_>, _: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::Act(AgentAction::Leave))
}

/// Reads the configuration again; with `?report` it says what that has changed.
pub(crate) fn reload(_: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::Act(AgentAction::Reload { report: call.params.has("report") }))
}

/// Forces a failed member to leave, given by its name, or with `?wan` by `name.datacenter`.
pub(crate) fn force_leave(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let suffix = format!(".{}", context.facts.config.datacenter);
    let node = if call.params.has("wan") { name.strip_suffix(&suffix).unwrap_or(name) } else { name };
    if !context.local.members.iter().any(|member| member.name.eq_ignore_ascii_case(node)) {
        if wan::has_pool(context) {
            return Ok(Plan::Act(AgentAction::ForceLeaveWan {
                node: name.to_owned(),
                prune: options::switch(call, "prune")?,
            }));
        }
        let hint =
            if call.params.has("wan") && wan::is_federated(context) { "; only servers know the WAN" } else { "" };
        return Err(Reply::text(500, format!("agent: No node found with name '{name}'{hint}")));
    }
    Ok(Plan::Act(AgentAction::ForceLeave { node: node.to_owned(), prune: options::switch(call, "prune")? }))
}
