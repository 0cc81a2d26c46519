//! The routes below `/v1/agent`.

use super::entries::{agent_delete, agent_put, get};
use super::responses::{
    DRAIN_CONFLICT, DRAIN_FAILED, INSTANCES_UNHEALTHY, NOT_A_DRAIN, NOT_FOUND, REGISTRATION_FAILED, SERVICE_UNHEALTHY,
    TTL_ERRORS,
};
use crate::call::{Method, Plan};
use crate::http::agent::health::Fare;
use crate::http::agent::identity::{Identity, Version};
use crate::http::audit::Target;
use crate::http::openapi::{PEM, TEXT, json, list, one, param, words};
use crate::http::properties::Property::{AnyId, InstanceHealth, NeedsGossip, OneAgent, Registration, Routine};
use crate::http::route::Permission::{Filtered, Open, Read, Write};
use crate::http::route::ServedBy::{Agent, Catalog};
use crate::http::route::{Body, Route};
use crate::http::wire::{AgentService, Leaf, Metrics, WireCheck, WireMember, WireRoots, WireTransition};
use crate::http::{agent, connect};
use lictor_bodies::check::{CheckDefinition, CheckUpdate};
use lictor_bodies::connect::Connection;
use lictor_bodies::service::ServiceDefinition;
use lictor_catalog::acl::Resource;
use lictor_core::order::Reloaded;
use serde_json::Value;
use std::collections::BTreeMap;

const DRAIN: Target = Target::Object { kind: "drain", name_field: "", id_field: "" };

pub(super) const NODE: &[Route] = &[
    get("/v1/agent/self", Read(Resource::Agent), Agent, agent::identity::show).says(
        "The identity and the configuration of this agent",
        &[],
        one::<Identity<'_>>(),
    ),
    get("/v1/agent/ready", Open, Agent, |_, _, _| Ok(Plan::Readiness))
        .says(
            "Whether this agent has caught up since its start and, if it is a server, votes",
            &[param::READY],
            &[TEXT],
        )
        .or(&[words(503, "It is not ready; the text says why.")]),
    get("/v1/agent/version", Open, Agent, agent::identity::version).says(
        "The release of this agent",
        &[],
        one::<Version>(),
    ),
    get("/v1/agent/metrics", Read(Resource::Agent), Agent, agent::insight::metrics)
        .says("The metrics of the last ten seconds", &[param::METRICS], &[json::<Metrics<'_>>(), TEXT])
        .or(&[words(415, "The Prometheus format is disabled.")]),
    get("/v1/agent/metrics/stream", Read(Resource::Agent), Agent, agent::insight::metrics_stream).says(
        "Streams the metrics as one JSON object every ten seconds",
        &[],
        &[TEXT],
    ),
    get("/v1/agent/monitor", Read(Resource::Agent), Agent, agent::insight::monitor).says(
        "This agent's log from now on, as a stream of lines",
        &[param::LOG],
        &[TEXT],
    ),
    get("/v1/agent/host", Read(Resource::Operator), Agent, agent::insight::host).says(
        "The machine that this agent runs on",
        &[],
        one::<BTreeMap<String, Value>>(),
    ),
    get("/v1/agent/members", Filtered, Agent, agent::members::list).says(
        "The members that this agent knows",
        &[param::WAN, param::MEMBERS, param::FILTER],
        list::<WireMember<'_>>(),
    ),
    agent_put("/v1/agent/join/{address}", Write(Resource::Agent), Body::None, agent::members::join)
        .says("Joins a member", &[param::WAN], &[])
        .or(&[words(500, "The member does not respond, or refuses the join.")])
        .with(&[NeedsGossip, OneAgent]),
    agent_put("/v1/agent/leave", Write(Resource::Agent), Body::None, agent::members::leave)
        .says("Leaves the cluster and stops the agent", &[], &[])
        .with(&[OneAgent]),
    agent_put("/v1/agent/reload", Write(Resource::Agent), Body::None, agent::members::reload)
        .says("Reloads the configuration", &[param::REPORT], one::<Reloaded>())
        .or(&[words(500, "The body lists the errors. An invalid file's previous contents stay in effect.")])
        .with(&[OneAgent]),
    agent_put("/v1/agent/force-leave/{node}", Write(Resource::Operator), Body::None, agent::members::force_leave)
        .says("Forces a failed member into the left state", &[param::FORCE_LEAVE], &[])
        .or(&[words(500, "No member has this name.")])
        .with(&[NeedsGossip, OneAgent]),
    agent_put("/v1/agent/maintenance", Write(Resource::Node), Body::None, agent::maintenance::node)
        .says("Begins or ends maintenance of this node", &[param::MAINTENANCE], &[])
        .audits_write(Target::Maintenance)
        .with(&[OneAgent]),
    agent_put("/v1/agent/drain/node", Write(Resource::Node), Body::None, agent::drain::node)
        .says("Drains this node", &[param::DRAIN], &[])
        .or(&[DRAIN_CONFLICT, DRAIN_FAILED])
        .with(&[OneAgent]),
    agent_delete("/v1/agent/drain/node", Write(Resource::Node), agent::drain::undo_node)
        .says("Ends the drain of this node", &[], &[])
        .or(&[NOT_A_DRAIN])
        .with(&[OneAgent]),
    agent_put("/v1/agent/drain/service/{id}", Filtered, Body::None, agent::drain::service)
        .says("Drains a service of this agent", &[param::DRAIN], &[])
        .audits_write(DRAIN)
        .or(&[NOT_FOUND, DRAIN_CONFLICT, DRAIN_FAILED])
        .with(&[OneAgent]),
    agent_delete("/v1/agent/drain/service/{id}", Filtered, agent::drain::undo_service)
        .says("Ends the drain of a service of this agent", &[], &[])
        .audits_deletion(DRAIN)
        .or(&[NOT_FOUND, NOT_A_DRAIN])
        .with(&[OneAgent]),
];

pub(super) const SERVICES: &[Route] = &[
    get("/v1/agent/services", Filtered, Agent, agent::services::list)
        .says("This agent's services by id", &[param::FILTER], one::<BTreeMap<String, AgentService<'_>>>())
        .with(&[Registration]),
    get("/v1/agent/service/{id}", Filtered, Agent, agent::services::show)
        .says("A service of this agent", &[param::HASH], one::<AgentService<'_>>())
        .or(&[NOT_FOUND])
        .with(&[Registration]),
    agent_put("/v1/agent/service/register", Filtered, Body::Json, agent::services::register)
        .says("Registers a service of this agent, with its checks", &[param::REGISTER], &[])
        .audits_write(Target::named("service"))
        .reads(json::<ServiceDefinition>())
        .or(&[REGISTRATION_FAILED])
        .with(&[Registration]),
    agent_put("/v1/agent/service/deregister/{id}", Filtered, Body::None, agent::services::deregister)
        .says("Removes a service of this agent", &[], &[])
        .audits_deletion(Target::named("service"))
        .or(&[NOT_FOUND])
        .with(&[AnyId, Registration]),
    agent_put("/v1/agent/service/maintenance/{id}", Filtered, Body::None, agent::maintenance::service)
        .says("Begins or ends maintenance of a service of this agent", &[param::MAINTENANCE], &[])
        .audits_write(Target::Maintenance)
        .or(&[NOT_FOUND])
        .with(&[Registration]),
    get("/v1/agent/checks", Filtered, Agent, agent::checks::list)
        .says("This agent's checks by id", &[param::FILTER], one::<BTreeMap<String, WireCheck<'_>>>())
        .with(&[Registration]),
    agent_put("/v1/agent/check/register", Filtered, Body::Json, agent::checks::register)
        .says("Registers a check of this agent", &[], &[])
        .audits_write(Target::named("check"))
        .reads(json::<CheckDefinition>())
        .or(&[words(404, "There is no such service."), REGISTRATION_FAILED])
        .with(&[Registration]),
    agent_put("/v1/agent/check/deregister/{check}", Filtered, Body::None, agent::checks::deregister)
        .says("Removes a check of this agent", &[], &[])
        .audits_deletion(Target::named("check"))
        .or(&[NOT_FOUND])
        .with(&[AnyId, Registration]),
    agent_put("/v1/agent/check/run/{check}", Filtered, Body::None, agent::checks::run)
        .says("Runs a check of this agent now, and responds when that is done; an addition to Consul's API", &[], &[])
        .audits_write(Target::named("check"))
        .or(&[NOT_FOUND, words(500, "The check is of a type that cannot be run, such as TTL or alias.")])
        .with(&[OneAgent]),
    get("/v1/agent/check/endpoint/{check}", Filtered, Agent, agent::checks::endpoint)
        .says(
            "Where a check connects, for a token that may write it; an addition to Consul's API",
            &[],
            one::<crate::http::wire::CheckEndpoint>(),
        )
        .or(&[NOT_FOUND])
        .with(&[OneAgent]),
    get("/v1/agent/check/history/{check}", Filtered, Catalog, agent::checks::history)
        .says(
            "The last changes of a check's status, the oldest first; an addition to Consul's API",
            &[param::READ, param::CHECK_NODE],
            list::<WireTransition<'_>>(),
        )
        .or(&[NOT_FOUND]),
    agent_put("/v1/agent/check/pass/{check}", Filtered, Body::None, agent::checks::pass)
        .says("Reports that a TTL check passes", &[param::NOTE], &[])
        .or(TTL_ERRORS)
        .with(&[Registration, Routine]),
    agent_put("/v1/agent/check/warn/{check}", Filtered, Body::None, agent::checks::warn)
        .says("Reports that a TTL check warns", &[param::NOTE], &[])
        .or(TTL_ERRORS)
        .with(&[Registration, Routine]),
    agent_put("/v1/agent/check/fail/{check}", Filtered, Body::None, agent::checks::fail)
        .says("Reports that a TTL check is critical", &[param::NOTE], &[])
        .or(TTL_ERRORS)
        .with(&[Registration, Routine]),
    agent_put("/v1/agent/check/update/{check}", Filtered, Body::Json, agent::checks::update)
        .says("Reports the status of a TTL check", &[], &[])
        .reads(json::<CheckUpdate>())
        .or(TTL_ERRORS)
        .with(&[Registration, Routine]),
    get("/v1/agent/connect/ca/roots", Open, Catalog, connect::cached_roots).says(
        "The roots that sign, or have signed, certificates of services",
        &[param::READ, param::PEM],
        &[json::<WireRoots>(), PEM],
    ),
    get("/v1/agent/connect/ca/leaf/{service}", Write(Resource::Service), Agent, connect::leaf).says(
        "A certificate of a service, with its private key",
        &[param::DATACENTER, param::BLOCKING],
        one::<Leaf>(),
    ),
    Route {
        method: Method::Post,
        ..agent_put("/v1/agent/connect/authorize", Filtered, Body::Json, connect::authorize)
            .says("Whether a client may connect to a service", &[], one::<connect::Verdict>())
            .reads(json::<Connection>())
            .with(&[Routine])
    },
    get("/v1/agent/health/service/id/{id}", Filtered, Agent, agent::health::by_id)
        .says("The health of a service of this agent", &[param::FORMAT], &[json::<Fare<'_>>(), TEXT])
        .or(SERVICE_UNHEALTHY)
        .with(&[InstanceHealth, Registration]),
    get("/v1/agent/health/service/name/{service}", Read(Resource::Service), Agent, agent::health::by_name)
        .says(
            "The health of the instances of a service on this agent; the worst decides the status",
            &[param::FORMAT],
            &[json::<Vec<Fare<'_>>>(), TEXT],
        )
        .or(INSTANCES_UNHEALTHY)
        .with(&[Registration]),
];
