//! `translate_wan_addrs`: the agent that the client called shows rows of other datacenters with their WAN addresses.

use crate::host::Host;
use lictor_api::call::{Call, Method, Reply};
use lictor_api::http::properties::Property;
use lictor_api::http::route::Route;
use lictor_api::http::{self, options, wire};
use lictor_catalog::wan_address::{WAN_FAMILIES, wan_port, wan_tag};
use serde_json::{Map, Value};

pub(crate) fn translated<H: Host>(host: &H, route: &Route, call: &Call, reply: Reply) -> Reply {
    if !host.state().federation().translates() {
        return reply;
    }
    let reply = reply.with("x-consul-translate-addresses", "true");
    let is_remote = options::remote_datacenter(host.facts(), call).is_some();
    let has_rows = route.has(Property::Failover) || (is_remote && route.has(Property::Discovery));
    if !has_rows || call.method != Method::Get || reply.status != 200 {
        return reply;
    }
    let Ok(mut body) = serde_json::from_slice(&reply.body) else { return reply };
    if translate(&mut body, &host.facts().config.datacenter) {
        reply.body(wire::shown(&body, http::pretty(host.facts(), call)))
    } else {
        reply
    }
}

/// Replaces the addresses in rows of other datacenters with their WAN addresses. Returns whether there was such a row.
fn translate(value: &mut Value, own: &str) -> bool {
    let is_remote =
        |row: &Map<String, Value>| row.get("Datacenter").and_then(Value::as_str).is_some_and(|name| name != own);
    match value {
        Value::Array(rows) => rows.iter_mut().fold(false, |found, row| translate(row, own) | found),
        Value::Object(row) if row.contains_key("Nodes") => {
            row.get_mut("Nodes").is_some_and(|nodes| translate(nodes, own))
        }
        Value::Object(row) if row.get("Node").and_then(Value::as_object).is_some_and(is_remote) => {
            if let Some(Value::Object(row)) = row.get_mut("Node") {
                translate_node(row);
            }
            let services: Vec<&mut Value> = match row.iter_mut().find(|(key, _)| key.starts_with("Service")) {
                Some((key, single)) if key == "Service" => vec![single],
                Some((_, Value::Array(list))) => list.iter_mut().collect(),
                Some((_, Value::Object(by_id))) => by_id.values_mut().collect(),
                _ => Vec::new(),
            };
            for row in services.into_iter().filter_map(Value::as_object_mut) {
                translate_service(row, "");
            }
            true
        }
        Value::Object(row) if is_remote(row) => {
            translate_node(row);
            translate_service(row, "Service");
            true
        }
        _ => false,
    }
}

fn translate_node(row: &mut Map<String, Value>) {
    let tagged = |tag: &str| row.get("TaggedAddresses")?.get(tag)?.as_str();
    let own = row.get("Address").and_then(Value::as_str).unwrap_or_default();
    let address = wan_tag(own, &WAN_FAMILIES, tagged).and_then(tagged).map(Value::from);
    row.extend(address.map(|address| ("Address".to_owned(), address)));
}

/// Gives a service its WAN address and port. `prefix` is what the names of its fields start with in this row.
fn translate_service(row: &mut Map<String, Value>, prefix: &str) {
    let Some(tagged) = row.get(&format!("{prefix}TaggedAddresses")).cloned() else { return };
    let own = row.get(&format!("{prefix}Address")).and_then(Value::as_str).unwrap_or_default();
    let tag = wan_tag(own, &WAN_FAMILIES, |tag| tagged[tag]["Address"].as_str());

    let address = tag.map(|tag| tagged[tag]["Address"].clone());
    let port = wan_port(tag, own, |tag| {
        Some((tagged[tag]["Address"].as_str()?, u16::try_from(tagged[tag]["Port"].as_u64()?).ok()?))
    });
    row.extend(address.map(|address| (format!("{prefix}Address"), address)));
    row.extend(port.map(|port| (format!("{prefix}Port"), port.into())));
}
