//! `/v1/event/...`: fires user events, and lists or waits for those that this agent has received.

use super::{Context, options, require_name};
use crate::acl::Permissions;
use crate::call::{AgentAction, Call, Consistency, Encoding, Plan, Read, Reply, Subject};
use lictor_gossip::EventRequest;

/// Fires a user event whose payload is the raw request body.
pub(crate) fn fire(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let name = require_name(name, "Missing name")?;
    options::here(context, call)?;
    let filter = |name| call.params.get(name).unwrap_or_default().to_owned();
    let announcement = EventRequest {
        name,
        payload: call.body.to_vec(),
        node_filter: filter("node"),
        service_filter: filter("service"),
        tag_filter: filter("tag"),
    };
    Ok(Plan::Act(AgentAction::Fire(Box::new(announcement))))
}

/// The latest events, all or those with a name, oldest first. The index is derived from the id of the last one and does
/// not rise: a blocking read is answered as soon as it differs.
pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let name = call.params.get("name").unwrap_or_default().to_owned();
    let blocking = options::blocking(context.facts, call)?;
    let encoding = Encoding { pretty: super::pretty(context.facts, call), ..Encoding::default() };
    let subject = Subject::Events { name };
    let consistency = Consistency::Stale;
    Ok(Plan::Read(Read { subject, encoding, consistency, blocking, may: Permissions::default() }))
}
