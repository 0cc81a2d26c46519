//! `/v1/status/...`: the leader and the servers. Any server answers from its own view; these endpoints do not block.

use super::{Context, options, wire};
use crate::call::{Call, Plan, Reply};

/// `"ip:port"` of the leader's internal RPC; `""` if there is no leader.
pub(crate) fn leader(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let leader = context.view.leader.as_ref().map_or_else(String::new, |leader| leader.rpc.to_string());
    // No final newline unless the client asks for indentation, even under `-dev`: scripts compare the exact text.
    Ok(Plan::Answer(Reply::json(wire::shown(&leader, call.params.has("pretty")))))
}

/// The addresses of all servers in the replicated configuration.
pub(crate) fn peers(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let known = context.view.servers.iter().map(|server| server.address.as_str()).filter(|address| !address.is_empty());
    Ok(Plan::Answer(wire::reply(context, call, &known.collect::<Vec<_>>())))
}
