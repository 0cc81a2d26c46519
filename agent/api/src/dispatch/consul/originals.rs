//! Replaces the copies in a response by Consul's rows, whose indexes are the ones for check-and-set.
//!
//! The response keeps this cluster's index, so a blocking query waits here and needs no connection to Consul.

use super::forward;
use super::home::{Rows, own_nodes};
use crate::call::{Call, Reply};
use crate::dispatch::execute;
use crate::forward::RequestContext;
use crate::host::{Attempt, Host};
use crate::http::{self, wire};
use lictor_catalog::model::folded;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn read<H: Host>(host: &H, request: &RequestContext<'_>, rows: Rows) -> Attempt<Reply> {
    let mut call = Call { gzip: false, ..request.call.clone() };
    let attempt = execute(host, host.view(), &RequestContext { call: &call, ..request.clone() }).await;
    let copy = match attempt {
        Attempt::Done(reply) if matches!(reply.status, 200 | 404) => reply,
        other => return other,
    };
    call.params = call.params.without("index").without("wait").without("near");
    let original = match forward(host, &RequestContext { call: &call, ..request.clone() }, false).await {
        Some(Attempt::Done(reply)) if matches!(reply.status, 200 | 404) => reply,
        Some(failure) if rows != Rows::IfAvailable => return failure,
        _ => return Attempt::Done(copy),
    };
    if rows != Rows::OfOtherNodes {
        let reply = match copy.index() {
            Some(index) => original.without(&["x-consul-index"]).with("x-consul-index", index.to_string()),
            None => original,
        };
        return Attempt::Done(reply);
    }
    let Ok((copies, originals)) =
        serde_json::from_slice(&copy.body).and_then(|copies| Ok((copies, serde_json::from_slice(&original.body)?)))
    else {
        return Attempt::Done(Reply::text(500, super::NOT_UNDERSTOOD));
    };
    let rows = merge(copies, originals, &own_nodes(host));
    Attempt::Done(copy.body(wire::shown(&rows, http::pretty(host.facts(), &call))))
}

/// The rows of each node from its home. The nodes keep their local order, which `?near` decides.
fn merge(local: Vec<Value>, consul: Vec<Value>, own: &BTreeSet<String>) -> Vec<Value> {
    let node = |row: &Value| {
        folded(row["Node"].get("Node").unwrap_or_else(|| &row["Node"]).as_str().unwrap_or_default()).to_string()
    };
    let positions: BTreeMap<_, _> =
        local.iter().enumerate().rev().map(|(position, row)| (node(row), position)).collect();
    let mut rows = Vec::from_iter(local.into_iter().filter(|row| own.contains(&node(row))));
    rows.extend(consul.into_iter().filter(|row| !own.contains(&node(row))));
    rows.sort_by_cached_key(|row| positions.get(&node(row)).copied().unwrap_or(usize::MAX));
    rows
}
