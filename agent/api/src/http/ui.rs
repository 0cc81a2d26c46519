//! `/v1/internal/ui/...`: the data of Consul's web page, for the page and for tools that read the same endpoints.
//!
//! There are no config entries, intentions or other clusters here: lists that depend on them are empty.

use super::{Context, named, options};
use crate::call::filter::shape::{self, Fields};
use crate::call::{Call, Consistency, Encoding, Form, Plan, Read, Reply};
use lictor_catalog::Query;
use std::sync::Arc;

/// All nodes, each with its services and checks.
pub fn nodes(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    everything(context, call, Form::Plain, Some(shape::NODE_DUMP))
}

/// One node with its services and checks.
pub fn node(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let name = named(name, "Missing node name")?;
    read(context, call, Query::Dump { node: Some(name) }, Encoding::default())
}

/// A summary of the instances of each service.
pub fn services(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    everything(context, call, Form::Services, Some(shape::HEALTH))
}

/// The number of nodes, instances and checks in each state.
pub fn overview(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    everything(context, call, Form::Overview, None)
}

/// The services that a service is a client of, and its own clients.
pub fn topology(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let service = named(name, "Missing service name")?;
    let kind = call.params.get("kind").ok_or_else(|| Reply::text(400, "Missing service kind"))?;
    let gateway = match kind {
        "" => false,
        "ingress-gateway" | "api-gateway" => true,
        other => return Err(Reply::text(400, format!("Unsupported service kind {other:?}"))),
    };
    everything(context, call, Form::Topology { service, gateway }, None)
}

/// The services behind a gateway, or the intentions about them: always none, as there are no config entries.
pub fn of_gateway(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    named(name, "Missing gateway name")?;
    everything(context, call, Form::Absent, None)
}

/// The services that another cluster may see: there is no other cluster.
pub fn exported(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    everything(context, call, Form::Absent, None)
}

/// The proxy to a metrics server: none can be configured.
pub fn metrics_proxy(_: &Context<'_>, _: &Call, _: &str) -> Result<Plan, Reply> {
    Err(Reply::text(404, "Metrics proxy is not enabled"))
}

fn everything(context: &Context<'_>, call: &Call, form: Form, fields: Option<Fields>) -> Result<Plan, Reply> {
    let filter = fields.map(|fields| options::filter(call, fields)).transpose()?.flatten().map(Arc::new);
    read(context, call, Query::Dump { node: None }, Encoding { form, filter, ..Encoding::default() })
}

/// Without a leader, the page shows what this server knows.
fn read(context: &Context<'_>, call: &Call, query: Query, encoding: Encoding) -> Result<Plan, Reply> {
    let plan = options::read_as(context, call, query, encoding)?;
    Ok(match plan {
        Plan::Read(read) if context.view.leader.is_none() => {
            Plan::Read(Read { consistency: Consistency::Stale, ..read })
        }
        plan => plan,
    })
}
