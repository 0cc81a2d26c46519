//! The routes of the catalog and of network coordinates.

use super::entries::{catalog_write, get};
use super::responses::{INVALID_REQUEST, NOT_FOUND, TRUE};
use crate::call::Method;
use crate::http::audit::Target;
use crate::http::openapi::mesh::Document;
use crate::http::openapi::{json, list, one, param, words};
use crate::http::properties::Property::{
    AnyId, ChangesDns, ClientCache, DcInBody, Dependency, Discovery, IgnoresDc, ManyNodes, NoRefresh, OneNode, Routine,
    SameEverywhere, ServerCache, Urgent,
};
use crate::http::route::Permission::{Filtered, Open, Read};
use crate::http::route::ServedBy::Catalog;
use crate::http::route::{Body, Route};
use crate::http::wire::{CatalogService, NodeList, NodeMap, WireNode, WirePlace};
use crate::http::{catalog, coordinate, mesh};
use lictor_bodies::catalog::{CoordinateUpdate, Deregistration, Registration};
use lictor_catalog::acl::Resource;
use std::collections::BTreeMap;

pub(super) const READS: &[Route] = &[
    get("/v1/catalog/datacenters", Open, Catalog, catalog::datacenters)
        .says("The datacenters that are known", &[], list::<String>())
        .with(&[Discovery, ServerCache, ClientCache, NoRefresh, SameEverywhere]),
    get("/v1/catalog/nodes", Filtered, Catalog, catalog::nodes)
        .says("All nodes", &[param::READ, param::FILTER, param::NEAR, param::META], list::<WireNode<'_>>())
        .with(&[Discovery, ServerCache, ManyNodes]),
    get("/v1/catalog/node/{node}", Filtered, Catalog, catalog::node)
        .says(
            "A node and its services by id; `null` when there is none",
            &[param::READ, param::FILTER],
            one::<Option<NodeMap<'_>>>(),
        )
        .with(&[Discovery, ServerCache, OneNode]),
    get("/v1/catalog/node-services/{node}", Filtered, Catalog, catalog::node_services)
        .says("A node and its services in a list", &[param::READ, param::FILTER], one::<NodeList<'_>>())
        .with(&[Discovery, ServerCache, OneNode]),
    get("/v1/catalog/services", Filtered, Catalog, catalog::services)
        .says(
            "The names of all services, with all tags of their instances",
            &[param::READ, param::FILTER, param::META],
            one::<BTreeMap<String, Vec<String>>>(),
        )
        .with(&[Discovery, ServerCache, ClientCache]),
    get("/v1/catalog/service/{service}", Filtered, Catalog, catalog::service)
        .says(
            "The instances of a service, each with its node",
            &[param::READ, param::FILTER, param::NEAR, param::META, param::TAG],
            list::<CatalogService<'_>>(),
        )
        .with(&[Discovery, Dependency, ServerCache, ClientCache, ManyNodes]),
    get("/v1/catalog/connect/{service}", Filtered, Catalog, catalog::native)
        .says(
            "The proxies, native instances and terminating gateways of a service, each with its node",
            &[param::READ, param::FILTER, param::NEAR, param::META, param::TAG],
            list::<CatalogService<'_>>(),
        )
        .with(&[Discovery, ServerCache, ClientCache, ManyNodes]),
    get("/v1/catalog/instances/{id}", Filtered, Catalog, catalog::instances)
        .says(
            "The instances with this ID, each with its node; an addition to Consul's API",
            &[param::READ],
            list::<CatalogService<'_>>(),
        )
        .with(&[AnyId, Discovery, ServerCache]),
    get("/v1/catalog/gateway-services/{service}", Read(Resource::Service), Catalog, mesh::of_gateway)
        .says("The services behind a gateway", &[param::READ], list::<Document>())
        .with(&[Discovery, ServerCache]),
];

pub(super) const WRITES: &[Route] = &[
    catalog_write(Method::Put, "/v1/catalog/register", Filtered, Body::Json, catalog::register)
        .says("Registers a node, a service on it and checks", &[param::DATACENTER], TRUE)
        .audits_write(Target::Registration)
        .reads(json::<Registration>())
        .or(&[INVALID_REQUEST])
        .with(&[Urgent, ChangesDns, DcInBody, IgnoresDc]),
    catalog_write(Method::Put, "/v1/catalog/deregister", Filtered, Body::Json, catalog::deregister)
        .says("Removes a service, a check or a whole node from the catalog", &[param::DATACENTER], TRUE)
        .audits_deletion(Target::Deregistration)
        .reads(json::<Deregistration>())
        .or(&[INVALID_REQUEST])
        .with(&[Urgent, ChangesDns, DcInBody, IgnoresDc]),
    catalog_write(Method::Delete, "/v1/catalog/instances/{id}", Filtered, Body::None, catalog::remove_instance)
        .says(
            "Deregisters an instance from the catalog and from its agent; an addition to Consul's API",
            &[param::DATACENTER, param::INSTANCE_NODE],
            TRUE,
        )
        .audits_deletion(Target::named("service"))
        .or(&[
            NOT_FOUND,
            words(409, "The instance would be registered again, for example from a file; the body says why."),
            words(504, "Its agent has not responded."),
        ])
        .with(&[AnyId, ChangesDns]),
];

pub(super) const COORDINATES: &[Route] = &[
    get("/v1/coordinate/datacenters", Open, Catalog, coordinate::datacenters)
        .says("The coordinates of the servers", &[], list::<coordinate::Datacenter<'_>>())
        .with(&[SameEverywhere]),
    get("/v1/coordinate/nodes", Filtered, Catalog, coordinate::nodes).says(
        "The coordinates of all nodes",
        &[param::READ, param::SEGMENT],
        list::<WirePlace<'_>>(),
    ),
    get("/v1/coordinate/node/{node}", Filtered, Catalog, coordinate::node)
        .says("The coordinate of a node", &[param::READ, param::SEGMENT], list::<WirePlace<'_>>())
        .or(&[NOT_FOUND]),
    catalog_write(Method::Put, "/v1/coordinate/update", Filtered, Body::Json, coordinate::update)
        .says("Sets the coordinate of a node", &[param::DATACENTER], &[])
        .reads(json::<CoordinateUpdate>())
        .or(&[INVALID_REQUEST])
        .with(&[DcInBody, Routine]),
];
