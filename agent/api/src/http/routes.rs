//! The table of all routes. Dispatch, 404, 405, OPTIONS, `/v1/openapi.json` and what a client must be allowed come from it.

mod entries;
mod find;
mod responses;
mod upgrade;

pub use find::{Found, body, find, plan};

use super::agent::health::Fare;
use super::agent::identity::{Identity, Version};
use super::mesh::intentions;
use super::openapi::acl as a;
use super::openapi::body as b;
use super::openapi::document;
use super::openapi::mesh::{self as m, Document};
use super::openapi::param as p;
use super::openapi::{ARCHIVE, BYTES, EVENTS, PEM, TEXT, json, list, one, shape, words};
use super::route::{Body, Permission, Route, ServedBy};
use super::wire::{
    AgentService, Allowed, CatalogService, HealthEntry, Leaf, Listed, Metrics, NodeList, NodeMap, Overview, Told,
    Topology, WireBinding, WireChange, WireCheck, WireConfiguration, WireDump, WireEvent, WireExecuted, WireExpanded,
    WireExplained, WireId, WireMember, WireMethod, WireNode, WirePlace, WirePolicy, WirePolicyListed, WireQuery,
    WireRole, WireRoots, WireSequencer, WireSession, WireStanding, WireTemplate, WireToken, WireTransition,
    WireTrouble, WireTxn,
};
use super::{
    acl, agent, autopilot, bridge, catalog, changes, connect, coordinate, event, health, keyring, kv, lock, mesh,
    operator, prepared, servers, session, snapshot, status, txn, ui, usage, wan, watch,
};
use crate::call::{Method, Plan};
use entries::{change, change_key, delete, get, put};
use lictor_catalog::acl::Resource;
use lictor_core::order::{Prospect, Reloaded};
use responses::{
    ABSENT, DRAIN_CONFLICT, DRAIN_FAILED, NONE, NOT_A_DRAIN, NOT_REKEYED, OFF, SENSELESS, STALE_SEQUENCER, TRUE, TTL,
    UNDONE, UNRUNNABLE, UNSET, UNWELL, UNWELL_SEVERAL,
};
use serde_json::Value;
use std::collections::BTreeMap;

use Permission::{Filtered, Open, Own, Read, ReadTersely, Write};
use Resource as R;
use ServedBy::{Agent, Catalog};

/// All endpoints. Methods of one pattern are next to each other, in the order in which `Allow` lists them.
pub static ROUTES: &[Route] = &[
    get("/v1/openapi.json", Open, Agent, document::serve).says("This document", &[], one::<BTreeMap<String, Value>>()),
    get("/v1/health/service/{service}", Filtered, Catalog, health::service).says(
        "The instances of a service, each with its node and its checks",
        &[p::READ, p::FILTER, p::NEAR, p::META, p::TAG, p::PASSING],
        list::<HealthEntry<'_>>(),
    ),
    get("/v1/health/connect/{service}", ReadTersely(R::Service), Catalog, health::native).says(
        "The proxies, native instances and terminating gateways of a service, each with its node and its checks",
        &[p::READ, p::FILTER, p::NEAR, p::META, p::TAG, p::PASSING],
        list::<HealthEntry<'_>>(),
    ),
    get("/v1/health/ingress/{service}", ReadTersely(R::Service), Catalog, mesh::ingress).says(
        "The ingress gateways of a service, each with its node and its checks",
        &[p::READ, p::FILTER, p::NEAR, p::META, p::TAG, p::PASSING],
        list::<HealthEntry<'_>>(),
    ),
    get("/v1/health/node/{node}", Filtered, Catalog, health::node).says(
        "The checks of a node and of all that is on it",
        &[p::READ, p::FILTER, p::NEAR],
        list::<WireCheck<'_>>(),
    ),
    get("/v1/health/checks/{service}", Filtered, Catalog, health::checks).says(
        "The checks of a service",
        &[p::READ, p::FILTER, p::NEAR, p::META],
        list::<WireCheck<'_>>(),
    ),
    get("/v1/health/state/{state}", Filtered, Catalog, health::state).says(
        "The checks in a state",
        &[p::READ, p::FILTER, p::NEAR, p::META],
        list::<WireCheck<'_>>(),
    ),
    get("/v1/health/services", Filtered, Catalog, health::services).says(
        "All instances of all services, each with the reason for its status; an addition to Consul's API",
        &[p::READ, p::FILTER, p::PASSING, p::PAST, p::PARTIAL],
        list::<WireStanding<'_>>(),
    ),
    get("/v1/health/troubles", Filtered, Catalog, health::troubles).says(
        "What is wrong, one entry for each cause, the worst first; an addition to Consul's API",
        &[p::READ],
        list::<WireTrouble>(),
    ),
    get("/v1/health/votes", Filtered, Catalog, health::votes).says(
        "The checks that monitors run, with their votes; an addition to Consul's API",
        &[p::HERE, p::TARGETS],
        list::<super::wire::votes::WirePoll>(),
    ),
    get("/v1/changes", Filtered, Catalog, changes::list).says(
        "Recent changes, the newest first; an addition to Consul's API",
        &[p::READ, p::CHANGES],
        list::<WireChange<'_>>(),
    ),
    get("/v1/kv/{key}", Filtered, Catalog, kv::get)
        .says("A key, or all keys with this prefix", &[p::READ, p::KEYS], &[json::<b::Keys<'_>>(), TEXT])
        .or(&[ABSENT]),
    change(Method::Put, "/v1/kv/{key}", Filtered, Body::KvValue, kv::put)
        .says(
            "Writes a key, and acquires or releases its lock; `false` if a condition is not met",
            &[p::KEY_PUT],
            one::<b::Written>(),
        )
        .may_read(BYTES)
        .or(&[STALE_SEQUENCER, SENSELESS]),
    change(Method::Delete, "/v1/kv/{key}", Filtered, Body::None, kv::delete)
        .says("Deletes a key, or all keys with this prefix", &[p::KEY_DELETE], TRUE)
        .or(&[STALE_SEQUENCER]),
    get("/v1/lock/sequencer/{key}", Filtered, Catalog, lock::sequencer)
        .says(
            "The sequencer of the lock on a key, which proves that the lock is held; an addition to Consul's API",
            &[p::READ],
            one::<WireSequencer<'_>>(),
        )
        .or(&[ABSENT]),
    change(Method::Put, "/v1/session/create", Filtered, Body::Json, session::create)
        .says("Creates a session, which can hold locks", &[p::HERE], one::<WireId>())
        .may_read(json::<Option<b::SessionRequest>>())
        .or(&[SENSELESS]),
    change(Method::Put, "/v1/session/destroy/{session}", Filtered, Body::None, session::destroy).says(
        "Ends a session; also succeeds for an unknown one",
        &[p::HERE],
        TRUE,
    ),
    change(Method::Put, "/v1/session/renew/{session}", Filtered, Body::None, session::renew)
        .says("Renews a session for its TTL", &[p::HERE], list::<WireSession<'_>>())
        .or(&[ABSENT]),
    get("/v1/session/info/{session}", Filtered, Catalog, session::info).says(
        "A session, in a list that is empty when there is none",
        &[p::READ],
        list::<WireSession<'_>>(),
    ),
    get("/v1/session/node/{node}", Filtered, Catalog, session::of_node).says(
        "The sessions of a node",
        &[p::READ],
        list::<WireSession<'_>>(),
    ),
    get("/v1/session/list", Filtered, Catalog, session::list).says(
        "All sessions",
        &[p::READ],
        list::<WireSession<'_>>(),
    ),
    change(Method::Post, "/v1/query", Filtered, Body::Json, prepared::create)
        .says("Creates a prepared query", &[p::HERE], one::<WireId>())
        .reads(json::<b::QueryDefinition>())
        .or(&[SENSELESS]),
    get("/v1/query", Filtered, Catalog, prepared::list).says(
        "All prepared queries",
        &[p::READ],
        list::<WireQuery<'_>>(),
    ),
    get("/v1/query/{query}", Filtered, Catalog, prepared::get)
        .says("A prepared query, in a list", &[p::READ], list::<WireQuery<'_>>())
        .or(&[ABSENT]),
    change(Method::Put, "/v1/query/{query}", Filtered, Body::Json, prepared::update)
        .says("Replaces a prepared query", &[p::HERE], &[])
        .reads(json::<b::QueryDefinition>())
        .or(&[SENSELESS]),
    change(Method::Delete, "/v1/query/{query}", Filtered, Body::None, prepared::delete)
        .says("Deletes a prepared query", &[p::HERE], &[])
        .or(&[SENSELESS]),
    get("/v1/query/{id}/execute", Filtered, Catalog, prepared::execute)
        .says(
            "Executes a prepared query, given by its id or name",
            &[p::FRESH, p::NEAR, p::EXECUTE],
            one::<Told<WireExecuted<'_>>>(),
        )
        .or(&[ABSENT, SENSELESS]),
    get("/v1/query/{id}/explain", Filtered, Catalog, prepared::explain)
        .says(
            "The query that this id or name would execute, with its template filled in",
            &[p::FRESH],
            one::<Told<WireExplained<'_>>>(),
        )
        .or(&[ABSENT, SENSELESS]),
    change(Method::Put, "/v1/txn", Filtered, Body::Transaction, txn::put)
        .says("Applies several operations, all or none", &[p::FRESH, p::FENCE], one::<WireTxn<'_>>())
        .reads(json::<Vec<b::Operation>>())
        .or(&[UNDONE]),
    get("/v1/catalog/datacenters", Open, Catalog, catalog::datacenters).says(
        "The datacenters that are known",
        &[],
        list::<String>(),
    ),
    get("/v1/catalog/nodes", Filtered, Catalog, catalog::nodes).says(
        "All nodes",
        &[p::READ, p::FILTER, p::NEAR, p::META],
        list::<WireNode<'_>>(),
    ),
    get("/v1/catalog/node/{node}", Filtered, Catalog, catalog::node).says(
        "A node and its services by id; `null` when there is none",
        &[p::READ, p::FILTER],
        one::<Option<NodeMap<'_>>>(),
    ),
    get("/v1/catalog/node-services/{node}", Filtered, Catalog, catalog::node_services).says(
        "A node and its services in a list",
        &[p::READ, p::FILTER],
        one::<NodeList<'_>>(),
    ),
    get("/v1/catalog/services", Filtered, Catalog, catalog::services).says(
        "The names of all services, with all tags of their instances",
        &[p::READ, p::FILTER, p::META],
        one::<BTreeMap<String, Vec<String>>>(),
    ),
    get("/v1/catalog/service/{service}", Filtered, Catalog, catalog::service).says(
        "The instances of a service, each with its node",
        &[p::READ, p::FILTER, p::NEAR, p::META, p::TAG],
        list::<CatalogService<'_>>(),
    ),
    get("/v1/catalog/connect/{service}", Filtered, Catalog, catalog::native).says(
        "The proxies, native instances and terminating gateways of a service, each with its node",
        &[p::READ, p::FILTER, p::NEAR, p::META, p::TAG],
        list::<CatalogService<'_>>(),
    ),
    get("/v1/catalog/gateway-services/{service}", Read(R::Service), Catalog, mesh::of_gateway).says(
        "The services behind a gateway",
        &[p::READ],
        list::<Document>(),
    ),
    get("/v1/discovery-chain/{service}", Read(R::Service), Catalog, mesh::chain).says(
        "The routers, splitters and resolvers through which a service is reached",
        &[p::READ, p::CHAIN],
        one::<m::DiscoveryChain>(),
    ),
    change(Method::Post, "/v1/discovery-chain/{service}", Read(R::Service), Body::Json, mesh::chain)
        .says("The same, with the settings of one upstream", &[p::READ, p::CHAIN], one::<m::DiscoveryChain>())
        .reads(json::<m::ChainOverrides>()),
    change(Method::Put, "/v1/config", Filtered, Body::Json, mesh::entries::write)
        .says("Creates or replaces a config entry", &[p::HERE, p::ENTRY_CAS], TRUE)
        .reads(json::<m::ConfigEntry>())
        .or(&[SENSELESS]),
    get("/v1/config/{entry}", Filtered, Catalog, mesh::entries::read)
        .says("One config entry, those of a kind, or all", &[p::READ, p::FILTER], one::<m::ConfigEntries>())
        .or(&[ABSENT, SENSELESS]),
    change(Method::Delete, "/v1/config/{entry}", Filtered, Body::None, mesh::entries::delete)
        .says("Deletes a config entry", &[p::HERE, p::ENTRY_CAS], one::<m::EntryDeletion>())
        .or(&[ABSENT, SENSELESS]),
    get("/v1/connect/intentions", Filtered, Catalog, intentions::list).says(
        "All intentions, the highest precedence first",
        &[p::READ, p::FILTER],
        list::<Document>(),
    ),
    change(Method::Post, "/v1/connect/intentions", Filtered, Body::Json, intentions::create)
        .says("Creates an intention with an ID", &[p::HERE], one::<WireId>())
        .reads(json::<m::Intention>())
        .or(&[SENSELESS]),
    get("/v1/connect/intentions/exact", Filtered, Catalog, intentions::get)
        .says("The intention with exactly these names", &[p::READ, p::MAY_CONNECT], one::<Document>())
        .or(&[ABSENT, UNSET]),
    change(Method::Put, "/v1/connect/intentions/exact", Filtered, Body::Json, intentions::put)
        .says("Creates or replaces an intention", &[p::HERE, p::MAY_CONNECT], TRUE)
        .reads(json::<m::Intention>())
        .or(&[SENSELESS]),
    change(Method::Delete, "/v1/connect/intentions/exact", Filtered, Body::None, intentions::delete)
        .says("Deletes an intention", &[p::HERE, p::MAY_CONNECT], TRUE)
        .or(&[UNSET]),
    get("/v1/connect/intentions/match", Filtered, Catalog, intentions::matched)
        .says("The intentions that apply to services", &[p::READ, p::MATCH], one::<BTreeMap<String, Vec<Document>>>())
        .or(&[UNSET]),
    get("/v1/connect/intentions/check", Filtered, Catalog, intentions::check)
        .says("Whether a service may connect to another", &[p::READ, p::MAY_CONNECT], one::<Allowed>())
        .or(&[UNSET]),
    get("/v1/connect/intentions/{intention}", Filtered, Catalog, intentions::get_by_id)
        .says("The intention with this ID", &[p::READ], one::<Document>())
        .or(&[ABSENT]),
    change(Method::Put, "/v1/connect/intentions/{intention}", Filtered, Body::Json, intentions::update)
        .says("Replaces the intention with this ID", &[p::HERE], one::<WireId>())
        .reads(json::<m::Intention>())
        .or(&[SENSELESS]),
    change(Method::Delete, "/v1/connect/intentions/{intention}", Filtered, Body::None, intentions::delete_by_id)
        .says("Deletes the intention with this ID", &[p::HERE], TRUE)
        .or(&[SENSELESS]),
    get("/v1/internal/central-defaults/{service}", Read(R::Service), Catalog, mesh::defaults).says(
        "What an agent merges into the proxies of a service",
        &[p::READ, p::UPSTREAMS],
        one::<Document>(),
    ),
    get("/v1/peerings", Read(R::Peering), Catalog, mesh::none).says(
        "The clusters that are peers: none",
        &[p::READ],
        NONE,
    ),
    change(Method::Put, "/v1/catalog/register", Filtered, Body::Json, catalog::register)
        .says("Registers a node, a service on it and checks", &[p::HERE], TRUE)
        .reads(json::<b::Registration>())
        .or(&[SENSELESS]),
    change(Method::Put, "/v1/catalog/deregister", Filtered, Body::Json, catalog::deregister)
        .says("Removes a service, a check or a whole node from the catalog", &[p::HERE], TRUE)
        .reads(json::<b::Deregistration>())
        .or(&[SENSELESS]),
    get("/v1/connect/ca/roots", Open, Catalog, connect::roots).says(
        "The roots that sign, or have signed, certificates of services",
        &[p::READ, p::PEM],
        &[json::<WireRoots>(), PEM],
    ),
    get("/v1/connect/ca/configuration", Write(R::Operator), Catalog, connect::configuration).says(
        "The settings of the CA, without a private key",
        &[p::READ],
        one::<WireConfiguration>(),
    ),
    change(Method::Put, "/v1/connect/ca/configuration", Write(R::Operator), Body::Json, connect::set_configuration)
        .says("Replaces the settings of the CA, and its root if they name another one", &[p::HERE], &[])
        .reads(json::<b::CertificateSettings>())
        .or(&[SENSELESS]),
    change(Method::Put, "/v1/internal/connect/sign", Filtered, Body::Json, connect::sign)
        .says("Signs a certificate of a service, on behalf of an agent", &[], one::<Leaf>())
        .reads(json::<b::SigningRequest>()),
    get("/v1/internal/ui/nodes", Filtered, Catalog, ui::nodes).says(
        "All nodes, each with its services and checks",
        &[p::READ, p::FILTER],
        list::<WireDump<'_>>(),
    ),
    get("/v1/internal/ui/node/{node}", Filtered, Catalog, ui::node)
        .says("A node with its services and checks", &[p::READ], one::<WireDump<'_>>())
        .or(&[ABSENT]),
    get("/v1/internal/ui/services", Filtered, Catalog, ui::services).says(
        "A summary of the instances of each service",
        &[p::READ, p::FILTER],
        list::<Listed<'_>>(),
    ),
    get("/v1/internal/ui/catalog-overview", Read(R::Operator), Catalog, ui::overview).says(
        "The number of nodes, instances and checks in each state",
        &[p::READ],
        one::<Overview<'_>>(),
    ),
    get("/v1/internal/ui/service-topology/{service}", Read(R::Service), Catalog, ui::topology).says(
        "The services that a service is a client of, and its own clients",
        &[p::READ, p::KIND],
        one::<Topology<'_>>(),
    ),
    get("/v1/internal/ui/gateway-services-nodes/{service}", Read(R::Service), Catalog, ui::of_gateway).says(
        "The services behind a gateway, with their health",
        &[p::READ],
        list::<Listed<'_>>(),
    ),
    get("/v1/internal/ui/gateway-intentions/{service}", Read(R::Service), Catalog, ui::gateway_intentions).says(
        "The intentions about the services behind a gateway",
        &[p::READ],
        list::<Document>(),
    ),
    get("/v1/internal/ui/exported-services", Filtered, Catalog, ui::exported).says(
        "The services that other clusters may see: none",
        &[p::READ],
        NONE,
    ),
    get("/v1/internal/ui/metrics-proxy/{name}", Filtered, Agent, ui::metrics_proxy)
        .says("A proxy to a metrics server; none can be configured", &[], &[])
        .or(&[ABSENT]),
    get("/v1/coordinate/datacenters", Open, Catalog, coordinate::datacenters).says(
        "The coordinates of the servers",
        &[],
        list::<coordinate::Datacenter<'_>>(),
    ),
    get("/v1/coordinate/nodes", Filtered, Catalog, coordinate::nodes).says(
        "The coordinates of all nodes",
        &[p::READ, p::SEGMENT],
        list::<WirePlace<'_>>(),
    ),
    get("/v1/coordinate/node/{node}", Filtered, Catalog, coordinate::node)
        .says("The coordinate of a node", &[p::READ, p::SEGMENT], list::<WirePlace<'_>>())
        .or(&[ABSENT]),
    change(Method::Put, "/v1/coordinate/update", Filtered, Body::Json, coordinate::update)
        .says("Sets the coordinate of a node", &[p::HERE], &[])
        .reads(json::<b::CoordinateUpdate>())
        .or(&[SENSELESS]),
    put("/v1/event/fire/{name}", Write(R::Event), Body::Payload, event::fire)
        .says("Fires a user event; the body is its payload", &[p::EVENT], one::<WireEvent<'_>>())
        .may_read(BYTES)
        .or(&[words(500, "It is too large for gossip, or the agent is leaving.")]),
    get("/v1/event/list", Filtered, Agent, event::list).says(
        "The events that this agent has received, the oldest first",
        &[p::EVENTS, p::BLOCK],
        list::<WireEvent<'_>>(),
    ),
    get("/v1/watch", Filtered, Agent, watch::stream).says(
        "One stream for many watches, which refuses parameters that it does not know; an addition to Consul's API",
        &[p::WATCH, p::FILTER, p::NEAR, p::META, p::TAG, p::PASSING],
        &[EVENTS],
    ),
    get("/v1/snapshot", Write(R::Acl), Agent, snapshot::save).says(
        "The whole catalog as an archive",
        &[p::BACKUP],
        &[ARCHIVE],
    ),
    put("/v1/snapshot", Write(R::Acl), Body::Streamed, snapshot::restore)
        .says(
            "Replaces the catalog by an archive; for one of Consul, responds with what was skipped",
            &[p::BACKUP],
            &[],
        )
        .reads(ARCHIVE)
        .or(&[words(500, "The archive is damaged, or no archive; nothing was changed.")]),
    get("/v1/status/leader", Open, Catalog, status::leader).says(
        "The address of the leader; empty when there is none",
        &[p::HERE],
        one::<String>(),
    ),
    get("/v1/status/servers", Filtered, Catalog, servers::list).says(
        "The leader and the state of each server, also without a leader; an addition to Consul's API",
        &[p::ANYONE],
        one::<servers::Servers<'_>>(),
    ),
    get("/v1/status/peers", Open, Catalog, status::peers).says(
        "The addresses of all servers",
        &[p::HERE],
        list::<String>(),
    ),
    get("/v1/operator/raft/configuration", Read(R::Operator), Catalog, operator::raft_configuration).says(
        "The servers of the cluster, as in the Raft configuration",
        &[p::ANYONE],
        one::<operator::Configuration<'_>>(),
    ),
    change(Method::Delete, "/v1/operator/raft/peer", Write(R::Operator), Body::None, operator::remove_peer)
        .says("Removes a server from the cluster", &[p::PEER], &[])
        .or(&[words(500, "There is no such server, or it cannot be removed.")]),
    change(
        Method::Post,
        "/v1/operator/raft/transfer-leader",
        Write(R::Operator),
        Body::None,
        operator::transfer_leader,
    )
    .says("Transfers leadership to another server", &[p::SUCCESSOR], one::<b::Success>())
    .or(&[words(500, "No other server can take it.")]),
    change(Method::Put, "/v1/operator/raft/transfer-leader", Write(R::Operator), Body::None, operator::transfer_leader)
        .says("Transfers leadership to another server", &[p::SUCCESSOR], one::<b::Success>())
        .or(&[words(500, "No other server can take it.")]),
    get("/v1/operator/keyring", Read(R::Keyring), Agent, keyring::list)
        .says("The gossip keys, and how many members have them", &[p::KEYRING, p::POOLS], list::<keyring::Ring>())
        .or(&[NOT_REKEYED]),
    change_key(Method::Post)
        .says("Installs a gossip key on all members", &[p::KEYRING], &[])
        .reads(json::<b::GossipKey>())
        .or(&[NOT_REKEYED]),
    change_key(Method::Put)
        .says("Encrypts gossip with an installed key from now on", &[p::KEYRING], &[])
        .reads(json::<b::GossipKey>())
        .or(&[NOT_REKEYED]),
    change_key(Method::Delete)
        .says("Removes a gossip key from all members", &[p::KEYRING], &[])
        .reads(json::<b::GossipKey>())
        .or(&[NOT_REKEYED]),
    get("/v1/operator/autopilot/configuration", Read(R::Operator), Catalog, autopilot::configuration).says(
        "The settings of autopilot",
        &[p::ANYONE],
        one::<autopilot::Configuration<'_>>(),
    ),
    change(
        Method::Put,
        "/v1/operator/autopilot/configuration",
        Write(R::Operator),
        Body::Json,
        autopilot::set_configuration,
    )
    .says("Changes the settings of autopilot", &[p::SETTINGS], TRUE)
    .reads(json::<Option<b::AutopilotSettings>>()),
    get("/v1/operator/autopilot/health", Read(R::Operator), Catalog, autopilot::health)
        .says("The health of each server", &[p::ANYONE], one::<autopilot::HealthReport<'_>>())
        .or(&[shape::<autopilot::HealthReport<'_>>(429, "Some servers are not healthy.")]),
    get("/v1/operator/autopilot/state", Read(R::Operator), Catalog, autopilot::state).says(
        "The state of each server, as the leader knows it",
        &[p::ANYONE],
        one::<autopilot::StateReport<'_>>(),
    ),
    get("/v1/operator/usage", Read(R::Operator), Catalog, usage::usage).says(
        "The number of nodes, services and instances in the catalog",
        &[p::ANYONE, p::GLOBAL],
        one::<Told<usage::Report<'_>>>(),
    ),
    upgrade::STATUS,
    upgrade::HOLD,
    upgrade::FINISH,
    get("/v1/operator/raft/recover", Read(R::Operator), Agent, operator::recover)
        .says(
            "What recovering from the loss of most servers would do here; an addition to Consul's API",
            &[],
            one::<Prospect>(),
        )
        .or(&[words(409, "There is nothing to recover, or not here.")]),
    put("/v1/operator/raft/recover", Write(R::Operator), Body::None, operator::recover)
        .says("Recovers from the loss of most servers", &[p::CONFIRM], one::<Prospect>())
        .or(&[words(409, "There is nothing to recover, or not here, or the confirmation does not match.")]),
    get("/v1/agent/self", Read(R::Agent), Agent, agent::identity::show).says(
        "The identity and the configuration of this agent",
        &[],
        one::<Identity<'_>>(),
    ),
    get("/v1/agent/ready", Open, Agent, |_, _, _| Ok(Plan::Readiness))
        .says("Whether this agent has caught up since its start and, if it is a server, votes", &[], &[TEXT])
        .or(&[words(503, "It is not ready; the text says why.")]),
    get("/v1/agent/version", Open, Agent, agent::identity::version).says(
        "The release of this agent",
        &[],
        one::<Version>(),
    ),
    get("/v1/agent/metrics", Read(R::Agent), Agent, agent::insight::metrics)
        .says("The metrics of the last ten seconds", &[p::METRICS], &[json::<Metrics<'_>>(), TEXT])
        .or(&[words(415, "The Prometheus format is disabled.")]),
    get("/v1/agent/metrics/stream", Read(R::Agent), Agent, agent::insight::figures).says(
        "The metrics of every ten seconds, as a stream of JSON objects",
        &[],
        &[TEXT],
    ),
    get("/v1/agent/monitor", Read(R::Agent), Agent, agent::insight::monitor).says(
        "This agent's log from now on, as a stream of lines",
        &[p::LOG],
        &[TEXT],
    ),
    get("/v1/agent/host", Read(R::Operator), Agent, agent::insight::host).says(
        "The machine that this agent runs on",
        &[],
        one::<BTreeMap<String, Value>>(),
    ),
    get("/v1/agent/members", Filtered, Agent, agent::members::list).says(
        "The members that this agent knows",
        &[p::WAN, p::MEMBERS, p::FILTER],
        list::<WireMember<'_>>(),
    ),
    put("/v1/agent/join/{address}", Write(R::Agent), Body::None, agent::members::join)
        .says("Joins a member", &[p::WAN], &[])
        .or(&[words(500, "It does not respond, or refuses.")]),
    put("/v1/agent/leave", Write(R::Agent), Body::None, agent::members::leave).says(
        "Leaves, and ends the agent",
        &[],
        &[],
    ),
    put("/v1/agent/reload", Write(R::Agent), Body::None, agent::members::reload)
        .says("Reloads the configuration", &[p::REPORT], one::<Reloaded>())
        .or(&[words(500, "The text names each mistake. What such a file held before stays in effect.")]),
    put("/v1/agent/force-leave/{node}", Write(R::Operator), Body::None, agent::members::force_leave)
        .says("Forces a failed member into the left state", &[p::SEND_AWAY], &[])
        .or(&[words(500, "No member has this name.")]),
    put("/v1/agent/maintenance", Write(R::Node), Body::None, agent::maintenance::node).says(
        "Begins or ends maintenance of this node",
        &[p::MAINTENANCE],
        &[],
    ),
    put("/v1/agent/drain/node", Write(R::Node), Body::None, agent::drain::node)
        .says("Drains this node", &[p::DRAIN], &[])
        .or(&[DRAIN_CONFLICT, DRAIN_FAILED]),
    delete("/v1/agent/drain/node", Write(R::Node), agent::drain::undo_node)
        .says("Ends the drain of this node", &[], &[])
        .or(&[NOT_A_DRAIN]),
    put("/v1/agent/drain/service/{id}", Filtered, Body::None, agent::drain::service)
        .says("Drains a service of this agent", &[p::DRAIN], &[])
        .or(&[ABSENT, DRAIN_CONFLICT, DRAIN_FAILED]),
    delete("/v1/agent/drain/service/{id}", Filtered, agent::drain::undo_service)
        .says("Ends the drain of a service of this agent", &[], &[])
        .or(&[ABSENT, NOT_A_DRAIN]),
    get("/v1/agent/services", Filtered, Agent, agent::services::list).says(
        "This agent's services by id",
        &[p::FILTER],
        one::<BTreeMap<String, AgentService<'_>>>(),
    ),
    get("/v1/agent/service/{id}", Filtered, Agent, agent::services::show)
        .says("A service of this agent", &[p::HASH], one::<AgentService<'_>>())
        .or(&[ABSENT]),
    put("/v1/agent/service/register", Filtered, Body::Json, agent::services::register)
        .says("Registers a service of this agent, with its checks", &[p::REGISTER], &[])
        .reads(json::<b::ServiceDefinition>())
        .or(&[UNRUNNABLE]),
    put("/v1/agent/service/deregister/{id}", Filtered, Body::None, agent::services::deregister)
        .says("Removes a service of this agent", &[], &[])
        .or(&[ABSENT]),
    put("/v1/agent/service/maintenance/{id}", Filtered, Body::None, agent::maintenance::service)
        .says("Begins or ends maintenance of a service of this agent", &[p::MAINTENANCE], &[])
        .or(&[ABSENT]),
    get("/v1/agent/checks", Filtered, Agent, agent::checks::list).says(
        "This agent's checks by id",
        &[p::FILTER],
        one::<BTreeMap<String, WireCheck<'_>>>(),
    ),
    put("/v1/agent/check/register", Filtered, Body::Json, agent::checks::register)
        .says("Registers a check of this agent", &[], &[])
        .reads(json::<b::CheckDefinition>())
        .or(&[words(404, "There is no such service."), UNRUNNABLE]),
    put("/v1/agent/check/deregister/{check}", Filtered, Body::None, agent::checks::deregister)
        .says("Removes a check of this agent", &[], &[])
        .or(&[ABSENT]),
    put("/v1/agent/check/run/{check}", Filtered, Body::None, agent::checks::run)
        .says("Runs a check of this agent now, and responds when that is done; an addition to Consul's API", &[], &[])
        .or(&[ABSENT, words(500, "It is never run.")]),
    get("/v1/agent/check/history/{check}", Filtered, Catalog, agent::checks::history)
        .says(
            "The last changes of a check's status, the oldest first; an addition to Consul's API",
            &[p::READ, p::ON],
            list::<WireTransition<'_>>(),
        )
        .or(&[ABSENT]),
    put("/v1/agent/check/pass/{check}", Filtered, Body::None, agent::checks::pass)
        .says("Reports that a TTL check passes", &[p::NOTE], &[])
        .or(TTL),
    put("/v1/agent/check/warn/{check}", Filtered, Body::None, agent::checks::warn)
        .says("Reports that a TTL check warns", &[p::NOTE], &[])
        .or(TTL),
    put("/v1/agent/check/fail/{check}", Filtered, Body::None, agent::checks::fail)
        .says("Reports that a TTL check is critical", &[p::NOTE], &[])
        .or(TTL),
    put("/v1/agent/check/update/{check}", Filtered, Body::Json, agent::checks::update)
        .says("Reports the status of a TTL check", &[], &[])
        .reads(json::<b::CheckUpdate>())
        .or(TTL),
    get("/v1/agent/connect/ca/roots", Open, Catalog, connect::kept_roots).says(
        "The roots that sign, or have signed, certificates of services",
        &[p::READ, p::PEM],
        &[json::<WireRoots>(), PEM],
    ),
    get("/v1/agent/connect/ca/leaf/{service}", Write(R::Service), Agent, connect::leaf).says(
        "A certificate of a service, with its private key",
        &[p::HERE, p::BLOCK],
        one::<Leaf>(),
    ),
    Route {
        method: Method::Post,
        ..put("/v1/agent/connect/authorize", Filtered, Body::Json, connect::authorize)
            .says("Whether a client may connect to a service", &[], one::<connect::Verdict>())
            .reads(json::<b::Connection>())
    },
    get("/v1/agent/health/service/id/{id}", Filtered, Agent, agent::health::by_id)
        .says("The health of a service of this agent", &[p::FORMAT], &[json::<Fare<'_>>(), TEXT])
        .or(UNWELL),
    get("/v1/agent/health/service/name/{service}", Read(R::Service), Agent, agent::health::by_name)
        .says(
            "The health of the instances of a service on this agent; the worst decides the status",
            &[p::FORMAT],
            &[json::<Vec<Fare<'_>>>(), TEXT],
        )
        .or(UNWELL_SEVERAL),
    change(Method::Put, "/v1/acl/bootstrap", Open, Body::Json, acl::tokens::bootstrap)
        .says("Creates the bootstrap token, which has all permissions", &[], one::<WireToken<'_>>())
        .may_read(json::<Option<a::BootstrapRequest>>())
        .or(&[OFF, words(403, "ACLs are already bootstrapped."), SENSELESS]),
    get("/v1/acl/replication", Open, Catalog, acl::replication)
        .says("The progress of replication from the primary", &[p::HERE], one::<wan::Replication<'_>>())
        .or(&[OFF]),
    get("/v1/operator/replication", Read(R::Operator), Catalog, wan::replication)
        .says("The same with or without ACLs; an addition to Consul's API", &[p::HERE], one::<wan::Replication<'_>>())
        .or(&[SENSELESS]),
    change(Method::Put, "/v1/operator/replication", Write(R::Acl), Body::None, wan::start_replication)
        .says("Starts replication, which deletes the `Conflicts`; an addition to Consul's API", &[p::HERE], &[])
        .or(&[SENSELESS]),
    change(Method::Delete, "/v1/operator/replication", Write(R::Acl), Body::None, wan::stop_replication)
        .says("Stops replication, and keeps the copied rows; an addition to Consul's API", &[p::HERE], &[])
        .or(&[SENSELESS]),
    get("/v1/operator/bridge", Read(R::Operator), Catalog, bridge::at_leader).says(
        "The state of a move from Consul; an addition to Consul's API",
        &[p::HERE],
        one::<bridge::Status>(),
    ),
    change(Method::Put, "/v1/operator/bridge", Write(R::Acl), Body::Json, bridge::at_leader)
        .says("Starts the bridge to Consul, or replaces its connection", &[p::HERE], &[])
        .reads(json::<bridge::Connection>())
        .or(&[SENSELESS]),
    change(Method::Delete, "/v1/operator/bridge", Write(R::Acl), Body::None, bridge::at_leader)
        .says("Stops the bridge, which then removes its mirrors", &[p::HERE], &[])
        .or(&[SENSELESS]),
    change(Method::Put, "/v1/operator/bridge/confirm", Write(R::Acl), Body::None, bridge::at_leader)
        .says("Lets the bridge remove most mirrors once", &[p::HERE], &[])
        .or(&[SENSELESS]),
    change(Method::Put, "/v1/operator/bridge/finish", Write(R::Acl), Body::None, bridge::at_leader)
        .says("Begins to import the data that has its home in Consul", &[p::HERE], &[])
        .or(&[SENSELESS]),
    change(Method::Post, "/v1/acl/login", Open, Body::Json, acl::login::login)
        .says("Creates a token for a client that an auth method knows", &[], one::<WireToken<'_>>())
        .reads(json::<a::LoginRequest>())
        .or(&[OFF, words(403, "There is no such auth method, or its rules grant nothing."), SENSELESS]),
    change(Method::Post, "/v1/acl/logout", Filtered, Body::None, acl::login::logout)
        .says("Deletes the client's token, which a login has made", &[], TRUE)
        .or(&[OFF]),
    get("/v1/acl/tokens", Read(R::Acl), Catalog, acl::tokens::list)
        .says("All tokens", &[p::READ, p::TOKENS], list::<WireToken<'_>>())
        .or(&[OFF, SENSELESS]),
    get("/v1/acl/token/self", Own, Catalog, acl::tokens::own)
        .says("The caller's token", &[], one::<WireToken<'_>>())
        .or(&[OFF]),
    change(Method::Put, "/v1/acl/token", Write(R::Acl), Body::Json, acl::tokens::put)
        .says("Creates a token", &[], one::<WireToken<'_>>())
        .reads(json::<a::TokenDefinition>())
        .or(&[OFF, SENSELESS]),
    get("/v1/acl/token/{id}", Read(R::Acl), Catalog, acl::tokens::get)
        .says("A token", &[p::READ, p::EXPANDED], &[json::<WireToken<'_>>(), json::<WireExpanded<'_>>()])
        .or(&[OFF, SENSELESS]),
    change(Method::Put, "/v1/acl/token/{id}", Write(R::Acl), Body::Json, acl::tokens::put)
        .says("Updates a token", &[], one::<WireToken<'_>>())
        .reads(json::<a::TokenDefinition>())
        .or(&[OFF, SENSELESS]),
    change(Method::Delete, "/v1/acl/token/{id}", Write(R::Acl), Body::None, acl::tokens::delete)
        .says("Deletes a token", &[], TRUE)
        .or(&[OFF, ABSENT, SENSELESS]),
    change(Method::Put, "/v1/acl/token/{id}/clone", Write(R::Acl), Body::Json, acl::tokens::clone)
        .says("Creates a token with the permissions of another", &[], one::<WireToken<'_>>())
        .reads(json::<a::TokenDefinition>())
        .or(&[OFF, SENSELESS]),
    get("/v1/acl/policies", Read(R::Acl), Catalog, acl::policies::list)
        .says("All policies, without their rules", &[p::READ], list::<WirePolicyListed<'_>>())
        .or(&[OFF]),
    change(Method::Put, "/v1/acl/policy", Write(R::Acl), Body::Json, acl::policies::put)
        .says("Creates a policy", &[], one::<WirePolicy<'_>>())
        .reads(json::<a::PolicyDefinition>())
        .or(&[OFF, SENSELESS]),
    get("/v1/acl/policy/name/{name}", Read(R::Acl), Catalog, acl::policies::get_named)
        .says("A policy, by its name", &[p::READ], one::<WirePolicy<'_>>())
        .or(&[OFF, ABSENT]),
    get("/v1/acl/policy/{id}", Read(R::Acl), Catalog, acl::policies::get)
        .says("A policy", &[p::READ], one::<WirePolicy<'_>>())
        .or(&[OFF, ABSENT]),
    change(Method::Put, "/v1/acl/policy/{id}", Write(R::Acl), Body::Json, acl::policies::put)
        .says("Replaces a policy", &[], one::<WirePolicy<'_>>())
        .reads(json::<a::PolicyDefinition>())
        .or(&[OFF, SENSELESS]),
    change(Method::Delete, "/v1/acl/policy/{id}", Write(R::Acl), Body::None, acl::policies::delete)
        .says("Deletes a policy", &[], TRUE)
        .or(&[OFF, ABSENT, SENSELESS]),
    get("/v1/acl/roles", Read(R::Acl), Catalog, acl::roles::list)
        .says("All roles", &[p::READ, p::ROLES], list::<WireRole<'_>>())
        .or(&[OFF, SENSELESS]),
    change(Method::Put, "/v1/acl/role", Write(R::Acl), Body::Json, acl::roles::put)
        .says("Creates a role", &[], one::<WireRole<'_>>())
        .reads(json::<a::RoleDefinition>())
        .or(&[OFF, SENSELESS]),
    get("/v1/acl/role/name/{name}", Read(R::Acl), Catalog, acl::roles::get_named)
        .says("A role, by its name", &[p::READ], one::<WireRole<'_>>())
        .or(&[OFF, ABSENT]),
    get("/v1/acl/role/{id}", Read(R::Acl), Catalog, acl::roles::get)
        .says("A role", &[p::READ], one::<WireRole<'_>>())
        .or(&[OFF, ABSENT]),
    change(Method::Put, "/v1/acl/role/{id}", Write(R::Acl), Body::Json, acl::roles::put)
        .says("Replaces a role", &[], one::<WireRole<'_>>())
        .reads(json::<a::RoleDefinition>())
        .or(&[OFF, SENSELESS]),
    change(Method::Delete, "/v1/acl/role/{id}", Write(R::Acl), Body::None, acl::roles::delete)
        .says("Deletes a role", &[], TRUE)
        .or(&[OFF, ABSENT]),
    get("/v1/acl/auth-methods", Read(R::Acl), Catalog, acl::methods::list)
        .says("All auth methods, without their configuration", &[p::READ], list::<WireMethod<'_>>())
        .or(&[OFF]),
    change(Method::Put, "/v1/acl/auth-method", Write(R::Acl), Body::Json, acl::methods::put)
        .says("Sets an auth method", &[], one::<WireMethod<'_>>())
        .reads(json::<a::AuthMethodDefinition>())
        .or(&[OFF, SENSELESS]),
    get("/v1/acl/auth-method/{name}", Read(R::Acl), Catalog, acl::methods::get)
        .says("An auth method", &[p::READ], one::<WireMethod<'_>>())
        .or(&[OFF, ABSENT]),
    change(Method::Put, "/v1/acl/auth-method/{name}", Write(R::Acl), Body::Json, acl::methods::put)
        .says("Sets the auth method of this name", &[], one::<WireMethod<'_>>())
        .reads(json::<a::AuthMethodDefinition>())
        .or(&[OFF, SENSELESS]),
    change(Method::Delete, "/v1/acl/auth-method/{name}", Write(R::Acl), Body::None, acl::methods::delete)
        .says("Deletes an auth method, with its binding rules and the tokens of its logins", &[], TRUE)
        .or(&[OFF, ABSENT]),
    get("/v1/acl/binding-rules", Read(R::Acl), Catalog, acl::methods::list_rules)
        .says("All binding rules", &[p::READ, p::RULES], list::<WireBinding<'_>>())
        .or(&[OFF]),
    change(Method::Put, "/v1/acl/binding-rule", Write(R::Acl), Body::Json, acl::methods::put_rule)
        .says("Creates a binding rule", &[], one::<WireBinding<'_>>())
        .reads(json::<a::BindingRuleDefinition>())
        .or(&[OFF, SENSELESS]),
    get("/v1/acl/binding-rule/{id}", Read(R::Acl), Catalog, acl::methods::get_rule)
        .says("A binding rule", &[p::READ], one::<WireBinding<'_>>())
        .or(&[OFF, ABSENT]),
    change(Method::Put, "/v1/acl/binding-rule/{id}", Write(R::Acl), Body::Json, acl::methods::put_rule)
        .says("Replaces a binding rule", &[], one::<WireBinding<'_>>())
        .reads(json::<a::BindingRuleDefinition>())
        .or(&[OFF, SENSELESS]),
    change(Method::Delete, "/v1/acl/binding-rule/{id}", Write(R::Acl), Body::None, acl::methods::delete_rule)
        .says("Deletes a binding rule", &[], TRUE)
        .or(&[OFF, ABSENT]),
    get("/v1/acl/templated-policies", Read(R::Acl), Catalog, acl::templates::list)
        .says("The templates for policies, by name", &[], one::<BTreeMap<String, WireTemplate>>())
        .or(&[OFF]),
    get("/v1/acl/templated-policy/name/{name}", Read(R::Acl), Catalog, acl::templates::get)
        .says("A template for policies", &[], one::<WireTemplate>())
        .or(&[OFF]),
    change(Method::Post, "/v1/acl/templated-policy/preview/{name}", Read(R::Acl), Body::Json, acl::templates::preview)
        .says("The policy that a template generates", &[], one::<WirePolicy<'_>>())
        .reads(json::<a::Variables>())
        .or(&[OFF]),
    Route {
        method: Method::Post,
        ..put("/v1/internal/acl/authorize", Filtered, Body::Json, acl::rights::authorize)
            .says("Whether the client's token allows each of these", &[], list::<acl::rights::Decision>())
            .reads(json::<Vec<a::Wish>>())
            .or(&[OFF])
    },
    get("/v1/acl/why", Filtered, Catalog, acl::rights::why)
        .says(
            "The rule by which a token allows something or does not; an addition to Consul's API",
            &[p::WHY],
            one::<acl::rights::Reason>(),
        )
        .or(&[OFF]),
    put("/v1/agent/token/{name}", Write(R::Agent), Body::Json, acl::agent::set)
        .says("Sets one of the agent's tokens", &[], &[])
        .reads(json::<a::AgentTokenGiven>())
        .or(&[OFF, ABSENT]),
];
