//! `/v1/internal/ui/...`: the data of Consul's web page, for the page and for tools that read the same endpoints.

use super::{Context, options, require_name};
use crate::call::filter::shape::{self, Fields};
use crate::call::{Call, Consistency, Encoding, Form, Plan, Read, Reply};
use lictor_catalog::query::SummaryQuery;
use lictor_catalog::{MeshQuery, Query};
use std::sync::Arc;

/// All nodes, each with its services and checks.
pub(crate) fn nodes(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    read_all_nodes(context, call, Form::Plain, Some(shape::NODE_DUMP))
}

/// One node with its services and checks.
pub(crate) fn node(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let name = require_name(name, "Missing node name")?;
    read(context, call, Query::Dump { node: Some(name) }, Encoding::default())
}

/// A summary of the instances of each service.
pub(crate) fn services(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let filter = options::filter(call, shape::HEALTH)?.map(Arc::new);
    summary(context, call, None, Encoding { form: Form::Services, filter, ..Encoding::default() })
}

/// The number of nodes, instances and checks in each state.
pub(crate) fn overview(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    read_all_nodes(context, call, Form::Overview, None)
}

/// The upstreams and downstreams of a service.
pub(crate) fn topology(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let service = require_name(name, "Missing service name")?;
    let kind = call.params.get("kind").ok_or_else(|| Reply::text(400, "Missing service kind"))?;
    let gateway = match kind {
        "" => false,
        "ingress-gateway" | "api-gateway" => true,
        other => return Err(Reply::text(400, format!("Unsupported service kind {other:?}"))),
    };
    let form = Form::Topology { service: service.clone(), gateway };
    summary(context, call, Some(service), Encoding { form, ..Encoding::default() })
}

/// A summary of each service behind a gateway.
pub(crate) fn of_gateway(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let gateway = require_name(name, "Missing gateway name")?;
    summary(context, call, Some(gateway), Encoding { form: Form::Services, ..Encoding::default() })
}

/// The intentions about the services behind a gateway.
pub(super) fn gateway_intentions(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let query = MeshQuery::GatewayIntentions(require_name(name, "Missing gateway name")?);
    read(context, call, Query::Mesh(query), Encoding::default())
}

/// The public addresses of a service, from the config entries that the token may read. An addition to Consul's API.
pub(super) fn publications(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    let form = Form::Publications(require_name(name, "Missing service name")?);
    read(context, call, Query::Mesh(MeshQuery::Entries(None)), Encoding { form, ..Encoding::default() })
}

/// The locks on the keys with a prefix, without their values. An addition to Consul's API.
pub(super) fn locks(context: &Context<'_>, call: &Call, prefix: &str) -> Result<Plan, Reply> {
    let encoding = Encoding { form: Form::Sequencer, ..Encoding::default() };
    read(context, call, Query::KvList { prefix: prefix.to_owned() }, encoding)
}

/// Lists the services that are exported to peers: always none, since lictor has no cluster peering.
pub(crate) fn exported(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    read_all_nodes(context, call, Form::Absent, None)
}

/// Serves Consul's proxy to a metrics server, which cannot be enabled in lictor.
pub(crate) fn metrics_proxy(_: &Context<'_>, _: &Call, _: &str) -> Result<Plan, Reply> {
    Err(Reply::text(404, "Metrics proxy is not enabled"))
}

fn summary(context: &Context<'_>, call: &Call, subject: Option<String>, encoding: Encoding) -> Result<Plan, Reply> {
    // This is only the ACL default; `dispatch` overrides it with `default_intention_policy`.
    let allows_by_default = context.facts.config.acl.allows_by_default();
    read(context, call, Query::Mesh(MeshQuery::Summary(SummaryQuery { subject, allows_by_default })), encoding)
}

fn read_all_nodes(context: &Context<'_>, call: &Call, form: Form, fields: Option<Fields>) -> Result<Plan, Reply> {
    let filter = fields.map(|fields| options::filter(call, fields)).transpose()?.flatten().map(Arc::new);
    read(context, call, Query::Dump { node: None }, Encoding { form, filter, ..Encoding::default() })
}

/// Plans a read that becomes a stale read while there is no leader, so that the web page works during an outage.
fn read(context: &Context<'_>, call: &Call, query: Query, encoding: Encoding) -> Result<Plan, Reply> {
    let plan = options::read_as(context, call, query, encoding)?;
    Ok(match plan {
        Plan::Read(read) if context.view.leader.is_none() => {
            Plan::Read(Read { consistency: Consistency::Stale, ..read })
        }
        plan => plan,
    })
}
