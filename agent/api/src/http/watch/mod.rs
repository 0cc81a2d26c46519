//! `GET /v1/watch`: one stream for many watches, as server-sent events (WHATWG HTML §9.2). An addition to Consul's API.
//!
//! Parameters name what to watch. Each may be repeated; `WATCHES_MAX` limits their total number.
//!
//! | Parameter | The rows are those of | `Key` of a row |
//! |---|---|---|
//! | `service=NAME` | `health/service/NAME` | node`/`service id |
//! | `kv=PREFIX` | `kv/PREFIX?recurse` | the key |
//! | `key=KEY` | `kv/KEY` | the key |
//! | `checks=STATE` | `health/state/STATE` | node`/`check id |
//! | `nodes` | `catalog/nodes` | node |
//! | `services` | `catalog/services` | service; its row is the list of tags |
//! | `instances` | `health/services?history` | node`/`service id |
//! | `troubles` | `health/troubles` | |
//! | `changes` | the last 100 of `changes` | |
//! | `members` | `agent/members` | name |
//! | `state` | `status/servers` | field; its row is the value |
//!
//! What `instances` and `changes` show may change many times a second: they are sent at most twice a second, large
//! ones less often.
//! `members`, `state` and `troubles` are polled once a second. With `stale`, all of these begin with any server's
//! state, and continue with the leader's while there is one.
//!
//! In the name of a node, `%` and `/` are written `%25` and `%2F` if something follows the name, so that keys are
//! unambiguous. `passing`, `tag`, `node-meta`, `near`, `filter`, `dc`, `datacenter`, `stale`, `consistent`,
//! `max_stale`, `ns`, `partition` and `token` have the same meaning as at those endpoints, for every watch of the
//! stream that supports them.
//!
//! ```text
//! id: 5bd1e995a3c0f217-1
//! event: snapshot
//! data: {"Watch":"service=web","Reason":"start","Rows":[…]}
//!
//! id: 5bd1e995a3c0f217-2
//! event: set
//! data: {"Watch":"service=web","Key":"n1/web-1","Row":{…}}
//!
//! id: 5bd1e995a3c0f217-3
//! event: delete
//! data: {"Watch":"service=web","Key":"n1/web-1"}
//! ```
//!
//! - `snapshot` replaces all rows of its watch by the body of the endpoint; a missing key or prefix has no rows.
//!   `Reason` is `start`; `unknown` if `Last-Event-ID` named a stream that this agent does not know (any more);
//!   `much` if so many rows have changed that sending all of them is shorter; or `order` for `troubles` and `changes`, whose
//!   rows are always sent together, as their order matters.
//! - `set` is a new or changed row, `delete` a removed one. A row is never sent twice with the same content.
//! - A client that reconnects with `Last-Event-ID` and the same watches gets the differences from the state that it
//!   has: no change is lost or repeated, though states in between may be skipped. It must reach the same agent, and
//!   that must still remember the stream: an id names a stream and a position in it. It is not an index of the catalog,
//!   because each query of a stream has its own index, and deletions leave none.
//! - Events are not queued for a client that reads slowly: it gets the newest state once it reads on.
//! - Lines that begin with `:` are comments: one after every 15 s of silence, and one when a watch cannot be read for
//!   now.
//!
//! This module makes the plan; [`feed`] knows what a client has received; `runtime/src/serve/http/watch.rs` reads and writes.

pub mod feed;
#[cfg(test)]
mod tests;

use super::Context;
use crate::call::subscription::{Position, Shape, Subscription, Watch};
use crate::call::{Call, Method, Params, Plan, Reply, Source};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeSet;

/// Maximum number of watches in one stream.
pub(crate) const WATCHES_MAX: usize = 2048;

/// Maximum size in bytes of the options and headers of a stream, counted once for each watch.
const OPTIONS_MAX: usize = 2 << 20;

/// Maximum number of changes that a stream shows at once.
const CHANGES_MAX: usize = 100;

/// The watch parameters that take no value.
const LISTS: &[&str] = &["nodes", "services", "instances", "troubles", "changes", "members", "state"];

/// Parameters that are passed on to the endpoints.
const OPTIONS: &[&str] = &[
    "passing",
    "tag",
    "node-meta",
    "near",
    "filter",
    "dc",
    "datacenter",
    "stale",
    "consistent",
    "max_stale",
    "ns",
    "partition",
    "token",
];

type Planner = fn(&Context<'_>, &Call) -> Plan;

/// Validates every watch by planning the read of its endpoint, and opens the stream.
pub(super) fn stream(context: &Context<'_>, call: &Call, plan: Planner) -> Result<Plan, Reply> {
    let mut options = Params::default();
    let mut requested = Vec::new();
    for (name, value) in call.params.iter() {
        match name {
            "service" | "kv" | "key" | "checks" => requested.push((name, value)),
            name if LISTS.contains(&name) => requested.push((name, value)),
            Params::FORWARDED_FOR => options.push(name, value),
            // A namespace or partition other than the default was already refused.
            header if Params::HEADERS.contains(&header) => {}
            option if OPTIONS.contains(&option) => options.push(option, value),
            "index" | "wait" => {
                let text = "A stream takes no ?index and no ?wait: it begins with what is there and goes on";
                return Err(Reply::text(400, text));
            }
            other => return Err(Reply::text(400, unknown_parameter(other))),
        }
    }

    if requested.is_empty() {
        return Err(Reply::text(400, "Nothing to watch: name something, as in /v1/watch?service=web&kv=app/"));
    }
    if requested.len() > WATCHES_MAX {
        let text = format!("{} watches are too many for one stream: at most {WATCHES_MAX}", requested.len());
        return Err(Reply::text(400, text));
    }

    let common = Call { method: Method::Get, params: options, body: bytes::Bytes::new(), gzip: false, ..call.clone() };
    let max_watches = OPTIONS_MAX / common.head_size().max(1);
    if requested.len() > max_watches {
        let text =
            format!("With options this long a stream takes {max_watches} watches: shorten them, or use more streams");
        return Err(Reply::text(400, text));
    }

    let mut seen = BTreeSet::new();
    let mut watches = Vec::with_capacity(requested.len());
    for (kind, value) in requested {
        if !seen.insert((kind, value)) {
            return Err(Reply::text(400, format!("{kind}={value} is named twice")));
        }
        watches.push(watch(context, &common, kind, value, plan)?);
    }

    // The header comes last. It is newer than the parameter, which a browser repeats in the URL.
    let last = call.params.all("last-event-id").last().filter(|id| !id.is_empty()).map(Position::parse);
    Ok(Plan::Stream(Source::Watch(Box::new(Subscription { watches, last }))))
}

fn unknown_parameter(name: &str) -> String {
    format!(
        "Unknown parameter {name:?}: a stream watches service=NAME, kv=PREFIX, key=KEY, checks=STATE, {}, with the options {}",
        LISTS.join(", "),
        OPTIONS.join(", ")
    )
}

fn watch(context: &Context<'_>, common: &Call, kind: &str, value: &str, plan: Planner) -> Result<Watch, Reply> {
    let (endpoint, shape) = match kind {
        "service" => ("/v1/health/service/", Shape::Health),
        "kv" | "key" => ("/v1/kv/", Shape::Keys),
        "checks" => ("/v1/health/state/", Shape::Checks),
        "nodes" => ("/v1/catalog/nodes", Shape::Nodes),
        "instances" => ("/v1/health/services", Shape::Instances),
        "troubles" => ("/v1/health/troubles", Shape::Troubles),
        "changes" => ("/v1/changes", Shape::Changes),
        "members" => ("/v1/agent/members", Shape::Members),
        "state" => ("/v1/status/servers", Shape::State),
        _ => ("/v1/catalog/services", Shape::Names),
    };

    let is_list = LISTS.contains(&kind);
    if is_list && !value.is_empty() {
        return Err(Reply::text(400, format!("{kind} takes no value; to watch one service, say service={value}")));
    }
    let name = if is_list { kind.to_owned() } else { format!("{kind}={value}") };

    let mut params = common.params.clone();
    match kind {
        "kv" => params.push("recurse", ""),
        "instances" => {
            params.push("history", "");
            params.push("partial", "");
        }
        "changes" => params.push("limit", CHANGES_MAX.to_string()),
        _ => {}
    }
    let path = format!("{endpoint}{}", utf8_percent_encode(value, NON_ALPHANUMERIC));
    let read = Call { path, params, ..common.clone() };

    // Validate a read of another datacenter as a local one, since the handlers there are the same.
    let local = super::wan::is_federated(context).then(|| super::options::without_datacenter(&read));
    match plan(context, local.as_ref().unwrap_or(&read)) {
        Plan::Read(_) => Ok(Watch { name, shape, read }),
        // Endpoints without blocking queries are polled.
        Plan::Answer(Reply { status: 200, .. }) | Plan::Leader if shape.is_polled() => Ok(Watch { name, shape, read }),
        Plan::Answer(Reply { status, body, .. }) => {
            let why =
                if body.is_empty() { "no path can hold that name".into() } else { String::from_utf8_lossy(&body) };
            Err(Reply::text(status, format!("{name}: {why}")))
        }
        _ => Err(Reply::text(400, format!("{name} cannot be watched"))),
    }
}
