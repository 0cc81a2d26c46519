//! The table of all routes, with one submodule for each subject. Dispatch, the responses 404, 405 and OPTIONS,
//! `/v1/openapi.json` and the permission that a request needs are all derived from it.
//!
//! A route names its method, path, permission, kind of body and handler, and whether the agent or the servers serve it.
//! It also carries its properties, and its description for the OpenAPI document. The table never executes a request: a
//! handler returns a `Plan`, which `lictor-dispatch` executes.
//!
//! Each subject's file, such as `kv.rs`, lists its routes with the constructors of `entries.rs` and the shared response
//! descriptions of `responses.rs`. This file joins the lists into `ROUTES` at compile time, and `find.rs` matches a
//! request against them. The handlers that need the table are here, so that no other module of `http` depends on it.

mod acl;
mod agent;
mod catalog;
mod enrolment;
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

pub use find::{Found, body, find, has_property, lookup, plan};

use super::openapi::document::document;
use super::openapi::one;
use super::properties::Property::{AnyId, NoIndex, Repeatable, SharedPort, Urgent};
use super::route::{Body, Permission, Route, ServedBy};
use super::{Context, pretty, shared, watch, wire};
use crate::call::{Call, Method, Plan, Reply};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::LazyLock;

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
    enrolment::ROUTES,
];

const OPENAPI: Route = entries::get("/v1/openapi.json", Permission::Open, ServedBy::Agent, serve_openapi).says(
    "This document",
    &[],
    one::<BTreeMap<String, Value>>(),
);

/// The internal routes to which a shared port rewrites requests for services and checks. [`ROUTES`] omits them.
pub(super) static SHARED_ROUTES: &[Route] = &[
    entries::get("/v1/shared/read/{path}", Permission::Filtered, ServedBy::Catalog, serve_shared)
        .says("", &[], &[])
        .with(&[NoIndex, SharedPort]),
    entries::catalog_write(Method::Put, "/v1/shared/write/{path}", Permission::Filtered, Body::Json, serve_shared)
        .says("", &[], &[])
        .with(&[Repeatable, AnyId, Urgent, SharedPort]),
];

fn serve_shared(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let call = shared::original(call);
    match find(context.facts, &call) {
        Found::Route(route, rest) => shared::plan(context, &call, route, &rest),
        Found::Answer(reply) => Err(reply),
    }
}

fn serve_openapi(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    static COMPACT: LazyLock<Bytes> = LazyLock::new(|| wire::shown(&document(ROUTES), false).into());
    static PRETTY: LazyLock<Bytes> = LazyLock::new(|| wire::shown(&document(ROUTES), true).into());
    let body = if pretty(context.facts, call) { &PRETTY } else { &COMPACT };
    Ok(Plan::Answer(Reply::json(Bytes::clone(body))))
}

/// Validates every watch with the handler of its endpoint, and opens the stream.
pub(crate) fn serve_watch(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    watch::stream(context, call, plan)
}

const fn total_len(groups: &[&[Route]]) -> usize {
    match groups {
        [] => 0,
        [first, rest @ ..] => first.len() + total_len(rest),
    }
}

/// Concatenates the groups into one array of `N` routes. `<[_]>::concat` and iterators are not `const`.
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
