//! Replaces the copies in a response by Consul's rows, whose indexes are the ones for check-and-set.
//!
//! The response keeps this cluster's index, so a blocking query waits here and needs no connection to Consul.

use super::forward;
use super::owner::{Rows, own_nodes};
use crate::dispatch::execute;
use crate::forward::{RequestContext, Wait};
use crate::host::{Attempt, Host};
use lictor_api::call::{Call, Reply};
use lictor_api::http::{self, wire};
use lictor_base::time::format_duration;
use lictor_catalog::model::folded;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum wait of a blocking query. The local copy may skip a brief state, whose readers would then not be woken.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(super) async fn read<H: Host>(host: &H, request: &RequestContext<'_>, rows: Rows) -> Attempt<Reply> {
    let mut call = Call { gzip: false, ..request.call.clone() };
    if Wait::of(host, request).is_some_and(|wait| wait.until.since(request.begun) > WAIT_MAX) {
        call.params = call.params.without("wait");
        call.params.push("wait", format_duration(WAIT_MAX));
    }

    let attempt = execute(host, host.view(), &RequestContext { call: &call, ..request.clone() }).await;
    let copy = match attempt {
        Attempt::Done(reply) if matches!(reply.status, 200 | 404) => reply,
        other => return other,
    };

    call.params = call.params.without("index").without("wait").without("near");
    let original = match forward(host, &RequestContext { call: &call, ..request.clone() }, false).await {
        Some(Attempt::Done(reply)) if matches!(reply.status, 200 | 404) => reply,
        Some(Attempt::Done(reply)) if is_unsupported(&reply) => return Attempt::Done(copy),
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

/// Whether this release of Consul lacks a route or a kind of entry that has worked here.
fn is_unsupported(reply: &Reply) -> bool {
    reply.status == 400 || String::from_utf8_lossy(&reply.body).contains("invalid config entry kind")
}

/// Takes the rows of `own` nodes from `local`, and the others from `consul`. The local order, set by `?near`, stays.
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
