//! The routes below `/v1/internal/ui`.

use super::entries::get;
use super::responses::{EMPTY_LIST, NOT_FOUND};
use crate::http::openapi::mesh::Document;
use crate::http::openapi::{list, one, param};
use crate::http::route::Permission::{Filtered, Read};
use crate::http::route::Route;
use crate::http::route::ServedBy::{Agent, Catalog};
use crate::http::ui;
use crate::http::wire::{Listed, Overview, ServicePublications, Topology, WireNodeDump, WireSequencer};
use lictor_catalog::acl::Resource;

pub(super) const ROUTES: &[Route] =
    &[
        get("/v1/internal/ui/nodes", Filtered, Catalog, ui::nodes).says(
            "All nodes, each with its services and checks",
            &[param::READ, param::FILTER],
            list::<WireNodeDump<'_>>(),
        ),
        get("/v1/internal/ui/node/{node}", Filtered, Catalog, ui::node)
            .says("A node with its services and checks", &[param::READ], one::<WireNodeDump<'_>>())
            .or(&[NOT_FOUND]),
        get("/v1/internal/ui/services", Filtered, Catalog, ui::services).says(
            "A summary of the instances of each service",
            &[param::READ, param::FILTER],
            list::<Listed<'_>>(),
        ),
        get("/v1/internal/ui/catalog-overview", Read(Resource::Operator), Catalog, ui::overview).says(
            "The number of nodes, instances and checks in each state",
            &[param::READ],
            one::<Overview<'_>>(),
        ),
        get("/v1/internal/ui/service-topology/{service}", Read(Resource::Service), Catalog, ui::topology).says(
            "The upstreams and downstreams of a service",
            &[param::READ, param::KIND],
            one::<Topology<'_>>(),
        ),
        get("/v1/internal/ui/gateway-services-nodes/{service}", Read(Resource::Service), Catalog, ui::of_gateway).says(
            "The services behind a gateway, with their health",
            &[param::READ],
            list::<Listed<'_>>(),
        ),
        get("/v1/internal/ui/gateway-intentions/{service}", Read(Resource::Service), Catalog, ui::gateway_intentions)
            .says("The intentions about the services behind a gateway", &[param::READ], list::<Document>()),
        get("/v1/internal/ui/publications/{service}", Filtered, Catalog, ui::publications).says(
            "The addresses at which API gateways publish a service, and all those of a gateway with this name",
            &[param::READ],
            one::<ServicePublications>(),
        ),
        get("/v1/internal/ui/locks/{key}", Filtered, Catalog, ui::locks).says(
            "The locks that are held on the keys with this prefix; an addition to Consul's API",
            &[param::READ],
            list::<WireSequencer<'_>>(),
        ),
        get("/v1/internal/ui/exported-services", Filtered, Catalog, ui::exported).says(
            "The services exported to other clusters; always empty",
            &[param::READ],
            EMPTY_LIST,
        ),
        get("/v1/internal/ui/metrics-proxy/{name}", Filtered, Agent, ui::metrics_proxy)
            .says("A proxy to a metrics server; none can be configured", &[], &[])
            .or(&[NOT_FOUND]),
    ];
