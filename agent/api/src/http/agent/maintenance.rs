//! Begins and ends maintenance of the node, or of a service.

use crate::call::{Call, Plan, Reply};
use crate::http::{Context, options};
use lictor_local::Change;

/// The reason if maintenance is to be enabled; an empty one means the default text.
fn reason(context: &Context<'_>, call: &Call) -> Result<Option<String>, Reply> {
    options::own_node(context, call)?;
    let reason = call.params.get("reason").unwrap_or_default();
    Ok(options::enable(call)?.then(|| reason.to_owned()))
}

pub(crate) fn node(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::local(Change::NodeMaintenance(reason(context, call)?)))
}

pub(crate) fn service(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    if id.is_empty() {
        return Err(Reply::text(400, "Missing service ID"));
    }
    Ok(Plan::local(Change::ServiceMaintenance(id.into(), reason(context, call)?)))
}
