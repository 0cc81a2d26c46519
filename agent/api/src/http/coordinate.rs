//! `/v1/coordinate/...`: reads and writes the network coordinates of nodes.

use super::openapi::body::CoordinateUpdate;
use super::wan::{self, WanStatus};
use super::wire::{self, WirePlace};
use super::{Context, decode_error, options, parse_body, require_name};
use crate::call::{Call, Encoding, Plan, Reply, WanTopic, WriteAnswer};
use lictor_base::json::Object;
use lictor_catalog::model::DIMENSIONS;
use lictor_catalog::{Command, Coordinate, NodeCoordinate, Query};
use lictor_gossip::MemberStatus;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// The servers of a datacenter.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "DatacenterPlaces")]
#[serde(rename_all = "PascalCase")]
pub(super) struct Datacenter<'a> {
    datacenter: &'a str,
    #[serde(rename = "AreaID")]
    area_id: &'static str,
    coordinates: Vec<WirePlace<'a>>,
}

fn require_enabled(context: &Context<'_>) -> Result<(), Reply> {
    if context.facts.config.disable_coordinates {
        return Err(Reply::text(401, "Coordinate support disabled"));
    }
    Ok(())
}

/// There are no segments: a named one has no rows.
fn in_segment(call: &Call) -> Encoding {
    Encoding { form: options::unless_in(call, "segment"), ..Encoding::default() }
}

/// The coordinates of the servers. Without other datacenters, their LAN coordinates are used.
pub(crate) fn datacenters(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    if wan::is_federated(context) {
        return Ok(wan::topic(WanTopic::Coordinates));
    }
    if context.facts.config.ports.serf_wan.is_none() {
        return Ok(Plan::Answer(wire::reply(context, call, &[(); 0])));
    }
    let datacenter = context.facts.config.datacenter.as_str();
    let servers = context.view.servers.iter().filter_map(|server| context.view.store.coordinate(&server.name));
    let coordinates = servers.map(|positioned| WirePlace::from(&**positioned)).collect();
    Ok(Plan::Answer(wire::reply(context, call, &[Datacenter { datacenter, area_id: "wan", coordinates }])))
}

pub fn wan_coordinates(context: &Context<'_>, call: &Call, status: &WanStatus) -> Reply {
    let servers = |datacenter: &str| -> Vec<NodeCoordinate> {
        let positioned =
            status.view.members.iter().filter(|member| member.status != MemberStatus::Left).filter_map(|member| {
                let node = member.name.strip_suffix(datacenter)?.strip_suffix('.')?.into();
                Some(NodeCoordinate { node, coordinate: *status.view.coordinates.get(&member.id)? })
            });
        positioned.collect()
    };
    let all: Vec<_> =
        status.names(&context.facts.config.datacenter).into_iter().map(|name| (name, servers(name))).collect();
    let shown = all.iter().map(|(datacenter, servers)| Datacenter {
        datacenter,
        area_id: "wan",
        coordinates: servers.iter().map(WirePlace::from).collect(),
    });
    wire::reply(context, call, &shown.collect::<Vec<_>>())
}

pub(crate) fn nodes(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::read_as(context, call, Query::Coordinates, in_segment(call))
}

pub(crate) fn node(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let node = require_name(name, "Missing node name")?;
    options::read_as(context, call, Query::Coordinate { node }, in_segment(call))
}

/// Writes the coordinate of a node. Consul collects such updates for 5 s; here the log batches them, so they can be
/// read at once.
pub(crate) fn update(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let body = parse_body::<CoordinateUpdate>(call)?;
    let object = Object::of(&body).map_err(decode_error)?;
    options::here_by(context, call, &object)?;
    object.unread(&["Token", "Segment"]).map_err(decode_error)?;
    let node = object.string("Node").map_err(decode_error)?;
    let coordinate = read_coordinate(&object)?;
    if node.is_empty() {
        return Err(Reply::text(400, "Missing node name"));
    }
    Ok(Plan::Write(Command::Coordinate(NodeCoordinate { node: node.into(), coordinate }), WriteAnswer::Empty))
}

fn read_coordinate(object: &Object<'_>) -> Result<Coordinate, Reply> {
    let Some(coordinate) = object.object("Coord").map_err(decode_error)? else {
        return Err(Reply::text(400, "invalid coordinate"));
    };
    let number =
        |value: &Value| value.as_f64().ok_or_else(|| decode_error(format!("Coord: expected a number, got {value}")));
    let field = |name| coordinate.get(name).map_or(Ok(0.0), number);
    let vector: Vec<f64> =
        coordinate.list("Vec").map_err(decode_error)?.iter().map(number).collect::<Result<_, _>>()?;
    let vector: [f64; DIMENSIONS] = vector.try_into().map_err(|vector: Vec<f64>| {
        Reply::text(400, format!("incompatible coordinate: {} dimensions, here there are {DIMENSIONS}", vector.len()))
    })?;
    let numbers = (vector, field("Height")?, field("Error")?, field("Adjustment")?);
    Coordinate::try_from(numbers).map_err(|why| Reply::text(400, format!("invalid coordinate: {why}")))
}
