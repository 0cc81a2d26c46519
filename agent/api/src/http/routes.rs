//! The table of all routes, with one submodule for each subject. Dispatch, the responses 404, 405 and OPTIONS,
//! `/v1/openapi.json` and the permission that a request needs are all derived from it.

mod acl;
mod agent;
mod catalog;
mod entries;
mod events;
mod find;
mod health;
mod kv;
mod mesh;
mod operator;
mod query;
mod responses;
mod ui;
mod upgrade;

pub use find::{Found, body, find, plan};

use super::openapi::{document, one};
use super::route::{Permission, Route, ServedBy};
use serde_json::Value;
use std::collections::BTreeMap;

/// All endpoints. Methods of one pattern are next to each other, in the order in which `Allow` lists them.
pub static ROUTES: &[Route] = &concat::<{ total_len(GROUPS) }>(GROUPS);

const GROUPS: &[&[Route]] = &[
    &[OPENAPI],
    health::ROUTES,
    kv::KEYS,
    kv::SESSIONS,
    query::ROUTES,
    kv::TRANSACTIONS,
    catalog::READS,
    mesh::CONFIG,
    catalog::WRITES,
    mesh::CA,
    ui::ROUTES,
    catalog::COORDINATES,
    events::ROUTES,
    operator::CLUSTER,
    upgrade::ROUTES,
    operator::RECOVERY,
    agent::NODE,
    agent::SERVICES,
    acl::BOOTSTRAP,
    operator::REPLICATION,
    operator::BRIDGE,
    acl::ROUTES,
];

const OPENAPI: Route = entries::get("/v1/openapi.json", Permission::Open, ServedBy::Agent, document::serve).says(
    "This document",
    &[],
    one::<BTreeMap<String, Value>>(),
);

const fn total_len(groups: &[&[Route]]) -> usize {
    match groups {
        [] => 0,
        [first, rest @ ..] => first.len() + total_len(rest),
    }
}

/// `<[_]>::concat` at compile time, where there are no iterators.
const fn concat<const N: usize>(mut groups: &[&[Route]]) -> [Route; N] {
    let mut routes = [OPENAPI; N];
    let mut unfilled = routes.as_mut_slice();
    while let [group, rest @ ..] = groups {
        let (target, remainder) = unfilled.split_at_mut(group.len());
        target.copy_from_slice(group);
        unfilled = remainder;
        groups = rest;
    }
    routes
}
