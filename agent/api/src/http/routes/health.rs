//! The routes of health and of recent changes.

use super::entries::{catalog_write, get};
use super::responses::INVALID_REQUEST;
use crate::call::Method;
use crate::http::openapi::{json, list, one, param};
use crate::http::properties::Property::{
    ClientCache, Dependency, Discovery, ManyNodes, MeshDependency, NoIndex, OneNode, Report, ServerCache, Troubles,
    Urgent,
};
use crate::http::route::Permission::{Filtered, ReadTersely};
use crate::http::route::ServedBy::Catalog;
use crate::http::route::{Body, Route};
use crate::http::wire::traffic::{WireInterval, WireTraffic};
use crate::http::wire::{HealthEntry, WireChange, WireCheck, WireInstanceHealth, WireTrouble};
use crate::http::{changes, health, mesh, reports, traffic};
use lictor_catalog::acl::Resource;

pub(super) const ROUTES: &[Route] = &[
    get("/v1/health/service/{service}", Filtered, Catalog, health::service)
        .says(
            "The instances of a service, each with its node and its checks",
            &[param::READ, param::FILTER, param::NEAR, param::META, param::TAG, param::PASSING, param::CALLER],
            list::<HealthEntry<'_>>(),
        )
        .with(&[NoIndex, Discovery, Dependency, ServerCache, ClientCache, ManyNodes]),
    get("/v1/health/connect/{service}", ReadTersely(Resource::Service), Catalog, health::native)
        .says(
            "The proxies, native instances and terminating gateways of a service, each with its node and its checks",
            &[
                param::READ,
                param::FILTER,
                param::NEAR,
                param::META,
                param::TAG,
                param::PASSING,
                param::CALLER,
                param::MARKED,
            ],
            list::<HealthEntry<'_>>(),
        )
        .with(&[NoIndex, Discovery, MeshDependency, ServerCache, ClientCache, ManyNodes]),
    get("/v1/health/ingress/{service}", ReadTersely(Resource::Service), Catalog, mesh::ingress)
        .says(
            "The ingress gateways of a service, each with its node and its checks",
            &[param::READ, param::FILTER, param::NEAR, param::META, param::TAG, param::PASSING],
            list::<HealthEntry<'_>>(),
        )
        .with(&[NoIndex, Discovery, ServerCache, ClientCache]),
    get("/v1/health/node/{node}", Filtered, Catalog, health::node)
        .says(
            "The checks of a node and its services",
            &[param::READ, param::FILTER, param::NEAR],
            list::<WireCheck<'_>>(),
        )
        .with(&[Discovery, ServerCache, OneNode]),
    get("/v1/health/checks/{service}", Filtered, Catalog, health::checks)
        .says(
            "The checks of a service",
            &[param::READ, param::FILTER, param::NEAR, param::META],
            list::<WireCheck<'_>>(),
        )
        .with(&[Discovery, ServerCache, ManyNodes]),
    get("/v1/health/state/{state}", Filtered, Catalog, health::state)
        .says("The checks in a state", &[param::READ, param::FILTER, param::NEAR, param::META], list::<WireCheck<'_>>())
        .with(&[Discovery, ServerCache, ManyNodes]),
    get("/v1/health/services", Filtered, Catalog, health::services)
        .says(
            "All instances of all services, each with the reason for its status; an addition to Consul's API",
            &[param::READ, param::FILTER, param::PASSING, param::HISTORY, param::PARTIAL],
            list::<WireInstanceHealth<'_>>(),
        )
        .with(&[Discovery, ServerCache]),
    get("/v1/health/troubles", Filtered, Catalog, health::troubles)
        .says(
            "What is wrong, one entry for each cause, the worst first; an addition to Consul's API",
            &[param::READ],
            list::<WireTrouble>(),
        )
        .with(&[Urgent, Discovery, ServerCache, Troubles]),
    get("/v1/health/votes", Filtered, Catalog, health::votes)
        .says(
            "The votes of monitors and callers; an addition to Consul's API",
            &[param::DATACENTER, param::TARGETS],
            list::<crate::http::wire::votes::WireMonitoredCheck>(),
        )
        .with(&[Discovery, ServerCache]),
    get(reports::PATH, Filtered, Catalog, reports::at_leader)
        .says(
            "The instances that fail for callers and are not removed; an addition to Consul's API",
            &[param::DATACENTER, param::REPORTED],
            list::<WireTrouble>(),
        )
        .with(&[Urgent, Discovery, ServerCache]),
    catalog_write(Method::Put, reports::PATH, Filtered, Body::Json, reports::at_leader)
        .says(
            "Reports a caller's results with the instances of a service; an addition to Consul's API",
            &[param::DATACENTER],
            &[],
        )
        .reads(json::<reports::CallerReport>())
        .or(&[INVALID_REQUEST])
        .with(&[Report]),
    get("/v1/health/traffic", Filtered, Catalog, traffic::at_leader)
        .says(
            "The calls between services that sidecars have reported, the worst first; an addition to Consul's API",
            &[param::DATACENTER, param::TRAFFIC],
            one::<WireTraffic>(),
        )
        .with(&[NoIndex]),
    catalog_write(Method::Put, "/v1/health/traffic", Filtered, Body::Json, traffic::at_leader)
        .says(
            "Reports the calls that a sidecar has counted; an addition to Consul's API",
            &[param::DATACENTER],
            one::<WireInterval>(),
        )
        .reads(json::<traffic::TrafficReport>())
        .or(&[INVALID_REQUEST])
        .with(&[Report]),
    get("/v1/changes", Filtered, Catalog, changes::list).says(
        "Recent changes, the newest first; an addition to Consul's API",
        &[param::READ, param::CHANGES],
        list::<WireChange<'_>>(),
    ),
];
