//! The routes of prepared queries.

use super::entries::{catalog_write, get};
use super::responses::{INVALID_REQUEST, NOT_FOUND};
use crate::call::Method;
use crate::http::audit::Target;
use crate::http::openapi::{json, list, one, param};
use crate::http::prepared;
use crate::http::properties::Property::{
    ChangesDns, ClientCache, CopiedRead, CopiedWrite, Failover, NoRefresh, ServerCache,
};
use crate::http::route::Permission::Filtered;
use crate::http::route::ServedBy::Catalog;
use crate::http::route::{Body, Route};
use crate::http::wire::{WireExecuted, WireExplained, WireId, WireQuery, WithQueryMeta};
use lictor_bodies::query::QueryDefinition;

const PREPARED_QUERY: Target = Target::named("prepared-query");

pub(super) const ROUTES: &[Route] = &[
    catalog_write(Method::Post, "/v1/query", Filtered, Body::Json, prepared::create)
        .says("Creates a prepared query", &[param::DATACENTER], one::<WireId>())
        .audits_write(PREPARED_QUERY)
        .reads(json::<QueryDefinition>())
        .or(&[INVALID_REQUEST])
        .with(&[ChangesDns, CopiedWrite]),
    get("/v1/query", Filtered, Catalog, prepared::list)
        .says("All prepared queries", &[param::READ], list::<WireQuery<'_>>())
        .with(&[CopiedRead, ServerCache]),
    get("/v1/query/{query}", Filtered, Catalog, prepared::get)
        .says("A prepared query, in a list", &[param::READ], list::<WireQuery<'_>>())
        .or(&[NOT_FOUND])
        .with(&[Failover, ServerCache, CopiedRead]),
    catalog_write(Method::Put, "/v1/query/{query}", Filtered, Body::Json, prepared::update)
        .says("Replaces a prepared query", &[param::DATACENTER], &[])
        .audits_write(PREPARED_QUERY)
        .reads(json::<QueryDefinition>())
        .or(&[INVALID_REQUEST])
        .with(&[ChangesDns, CopiedWrite]),
    catalog_write(Method::Delete, "/v1/query/{query}", Filtered, Body::None, prepared::delete)
        .says("Deletes a prepared query", &[param::DATACENTER], &[])
        .audits_deletion(PREPARED_QUERY)
        .or(&[INVALID_REQUEST])
        .with(&[ChangesDns, CopiedWrite]),
    get("/v1/query/{id}/execute", Filtered, Catalog, prepared::execute)
        .says(
            "Executes a prepared query, given by its id or name",
            &[param::CONSISTENCY, param::NEAR, param::EXECUTE],
            one::<WithQueryMeta<WireExecuted<'_>>>(),
        )
        .or(&[NOT_FOUND, INVALID_REQUEST])
        .with(&[Failover, ServerCache, ClientCache, NoRefresh]),
    get("/v1/query/{id}/explain", Filtered, Catalog, prepared::explain)
        .says(
            "The query that this id or name would execute, with its template filled in",
            &[param::CONSISTENCY],
            one::<WithQueryMeta<WireExplained<'_>>>(),
        )
        .or(&[NOT_FOUND, INVALID_REQUEST])
        .with(&[Failover, ServerCache]),
];
