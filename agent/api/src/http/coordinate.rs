//! `/v1/coordinate/...`: reads and writes the network coordinates of nodes.

use super::wan::{self, WanStatus};
use super::wire::{self, WirePlace};
use super::{Context, decode_error, options, parse_body, require_name};
use crate::call::{Call, Encoding, Plan, Reply, WanTopic, WriteAnswer};
use lictor_bodies::catalog::{CoordinateGiven, CoordinateUpdate};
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
    let CoordinateUpdate { datacenter, node, coord, .. } = parse_body(call)?;
    options::here_by(context, call, &datacenter)?;
    let coordinate = read_coordinate(&coord.ok_or_else(|| Reply::text(400, "invalid coordinate"))?)?;
    if node.is_empty() {
        return Err(Reply::text(400, "Missing node name"));
    }
    Ok(Plan::Write(Command::Coordinate(NodeCoordinate { node: node.into(), coordinate }), WriteAnswer::Empty))
}

fn read_coordinate(given: &CoordinateGiven) -> Result<Coordinate, Reply> {
    let number =
        |value: &Value| value.as_f64().ok_or_else(|| decode_error(format!("Coord: expected a number, got {value}")));
    let field = |value: &Value| if value.is_null() { Ok(0.0) } else { number(value) };
    let vector: Vec<f64> = given.vec.iter().map(number).collect::<Result<_, _>>()?;
    let vector: [f64; DIMENSIONS] = vector.try_into().map_err(|vector: Vec<f64>| {
        Reply::text(400, format!("incompatible coordinate: {} dimensions, here there are {DIMENSIONS}", vector.len()))
    })?;
    let numbers = (vector, field(&given.height)?, field(&given.error)?, field(&given.adjustment)?);
    Coordinate::try_from(numbers).map_err(|why| Reply::text(400, format!("invalid coordinate: {why}")))
}
