//! The routes for operators: snapshots, status, consensus, gossip keys, replication and the bridge.

use super::entries::{agent_put, catalog_write, get, keyring_write};
use super::responses::{ACL_DISABLED, INVALID_REQUEST, KEYRING_FAILED, RESTORE_FAILURES, TRUE};
use crate::call::Method;
use crate::http::answer::Success;
use crate::http::openapi::{ARCHIVE, json, list, one, param, shape, words};
use crate::http::properties::Property::{FromWan, NeedsGossip, NoIndex, Urgent};
use crate::http::route::Permission::{Filtered, Open, Read, Write};
use crate::http::route::ServedBy::{Agent, Catalog};
use crate::http::route::{Body, Route};
use crate::http::wire::WithQueryMeta;
use crate::http::wire::restore::RestoreSummary;
use crate::http::{acl, audit, autopilot, bridge, keyring, operator, servers, snapshot, status, usage, wan};
use lictor_bodies::operator::{AutopilotSettings, GossipKey};
use lictor_catalog::acl::Resource;
use lictor_core::order::RecoveryPlan;

pub(super) const CLUSTER: &[Route] = &[
    get("/v1/snapshot", Write(Resource::Acl), Agent, snapshot::save).says(
        "The whole catalog as an archive",
        &[param::BACKUP],
        &[ARCHIVE],
    ),
    agent_put("/v1/snapshot", Write(Resource::Acl), Body::Streamed, snapshot::restore)
        .says(
            "Restores a snapshot; for a Consul snapshot, the response lists what was skipped",
            &[param::BACKUP, param::RESTORE, param::SUMMARY],
            &[],
        )
        .reads(ARCHIVE)
        .or(RESTORE_FAILURES),
    agent_put("/v1/snapshot/restore", Write(Resource::Acl), Body::Streamed, snapshot::restore_with_summary)
        .says(
            "Previews or restores a snapshot, or one folder of it, and counts the changes; an addition to Consul's API",
            &[param::BACKUP, param::RESTORE],
            one::<RestoreSummary>(),
        )
        .reads(ARCHIVE)
        .or(RESTORE_FAILURES),
    get("/v1/status/leader", Open, Catalog, status::leader).says(
        "The address of the leader; empty when there is none",
        &[param::DATACENTER],
        one::<String>(),
    ),
    get("/v1/status/servers", Filtered, Catalog, servers::list).says(
        "The leader and the state of each server, also without a leader; an addition to Consul's API",
        &[param::ALLOW_STALE],
        one::<servers::Servers<'_>>(),
    ),
    get("/v1/status/peers", Open, Catalog, status::peers).says(
        "The addresses of all servers",
        &[param::DATACENTER],
        list::<String>(),
    ),
    get("/v1/operator/raft/configuration", Read(Resource::Operator), Catalog, operator::raft_configuration)
        .says(
            "The servers of the cluster, as in the Raft configuration",
            &[param::ALLOW_STALE],
            one::<operator::Configuration<'_>>(),
        )
        .with(&[Urgent, NoIndex]),
    catalog_write(
        Method::Delete,
        "/v1/operator/raft/peer",
        Write(Resource::Operator),
        Body::None,
        operator::remove_peer,
    )
    .says("Removes a server from the cluster", &[param::PEER], &[])
    .or(&[words(500, "There is no such server, or it cannot be removed.")])
    .with(&[Urgent]),
    catalog_write(
        Method::Post,
        "/v1/operator/raft/transfer-leader",
        Write(Resource::Operator),
        Body::None,
        operator::transfer_leader,
    )
    .says("Transfers leadership to another server", &[param::TRANSFER_LEADER], one::<Success>())
    .or(&[words(500, "No other server can become the leader.")])
    .with(&[Urgent]),
    catalog_write(
        Method::Put,
        "/v1/operator/raft/transfer-leader",
        Write(Resource::Operator),
        Body::None,
        operator::transfer_leader,
    )
    .says("Transfers leadership to another server", &[param::TRANSFER_LEADER], one::<Success>())
    .or(&[words(500, "No other server can become the leader.")])
    .with(&[Urgent]),
    get("/v1/operator/keyring", Read(Resource::Keyring), Agent, keyring::list)
        .says(
            "The gossip keys, and how many members have them",
            &[param::KEYRING, param::LOCAL_ONLY],
            list::<keyring::Keyring>(),
        )
        .or(&[KEYRING_FAILED])
        .with(&[Urgent, NeedsGossip, FromWan]),
    keyring_write(Method::Post)
        .says("Installs a gossip key on all members", &[param::KEYRING], &[])
        .reads(json::<GossipKey>())
        .or(&[KEYRING_FAILED])
        .with(&[Urgent, NeedsGossip, FromWan]),
    keyring_write(Method::Put)
        .says("Encrypts gossip with an installed key from now on", &[param::KEYRING], &[])
        .reads(json::<GossipKey>())
        .or(&[KEYRING_FAILED])
        .with(&[Urgent, NeedsGossip, FromWan]),
    keyring_write(Method::Delete)
        .says("Removes a gossip key from all members", &[param::KEYRING], &[])
        .reads(json::<GossipKey>())
        .or(&[KEYRING_FAILED])
        .with(&[Urgent, NeedsGossip, FromWan]),
    get("/v1/operator/autopilot/configuration", Read(Resource::Operator), Catalog, autopilot::configuration)
        .says("The settings of autopilot", &[param::ALLOW_STALE], one::<autopilot::Configuration<'_>>())
        .with(&[Urgent, NoIndex]),
    catalog_write(
        Method::Put,
        "/v1/operator/autopilot/configuration",
        Write(Resource::Operator),
        Body::Json,
        autopilot::set_configuration,
    )
    .says("Changes the settings of autopilot", &[param::SETTINGS], TRUE)
    .reads(json::<Option<AutopilotSettings>>())
    .with(&[Urgent]),
    get("/v1/operator/autopilot/health", Read(Resource::Operator), Catalog, autopilot::health)
        .says("The health of each server", &[param::ALLOW_STALE], one::<autopilot::HealthReport<'_>>())
        .or(&[shape::<autopilot::HealthReport<'_>>(429, "Some servers are not healthy.")])
        .with(&[Urgent, NoIndex]),
    get("/v1/operator/autopilot/state", Read(Resource::Operator), Catalog, autopilot::state)
        .says(
            "The state of each server, as the leader knows it",
            &[param::ALLOW_STALE],
            one::<autopilot::StateReport<'_>>(),
        )
        .with(&[Urgent, NoIndex]),
    get("/v1/operator/usage", Read(Resource::Operator), Catalog, usage::usage)
        .says(
            "The number of nodes, services and instances in the catalog",
            &[param::ALLOW_STALE, param::GLOBAL],
            one::<WithQueryMeta<usage::Report<'_>>>(),
        )
        .with(&[Urgent]),
    get("/v1/operator/audit", Write(Resource::Acl), Catalog, operator::audit)
        .says(
            "Searches the audit logs of all servers; an addition to Consul's API",
            &[param::DATACENTER, param::AUDIT],
            one::<audit::Report>(),
        )
        .with(&[NoIndex]),
    catalog_write(
        Method::Post,
        "/v1/operator/notify/test",
        Write(Resource::Operator),
        Body::None,
        operator::test_notifications,
    )
    .says(
        "Sends a test message from every server for each notify block; an addition to Consul's API",
        &[param::DATACENTER],
        list::<operator::NotificationTest>(),
    ),
];

pub(super) const RECOVERY: &[Route] = &[
    get("/v1/operator/raft/recover", Read(Resource::Operator), Agent, operator::recover)
        .says(
            "Previews a recovery from the loss of most servers; an addition to Consul's API",
            &[],
            one::<RecoveryPlan>(),
        )
        .or(&[words(409, "Recovery is not needed, or not possible on this agent.")])
        .with(&[Urgent, NoIndex]),
    agent_put("/v1/operator/raft/recover", Write(Resource::Operator), Body::None, operator::recover)
        .says("Recovers from the loss of most servers", &[param::CONFIRM], one::<RecoveryPlan>())
        .or(&[words(409, "Recovery is not needed or not possible on this agent, or the code does not match.")])
        .with(&[Urgent]),
];

pub(super) const REPLICATION: &[Route] = &[
    get("/v1/acl/replication", Open, Catalog, acl::replication)
        .says("The progress of replication from the primary", &[param::DATACENTER], one::<wan::Replication<'_>>())
        .or(&[ACL_DISABLED]),
    get("/v1/operator/replication", Read(Resource::Operator), Catalog, wan::replication)
        .says(
            "The status of replication, even if ACLs are disabled; an addition to Consul's API",
            &[param::DATACENTER],
            one::<wan::Replication<'_>>(),
        )
        .or(&[INVALID_REQUEST])
        .with(&[Urgent]),
    catalog_write(Method::Put, "/v1/operator/replication", Write(Resource::Acl), Body::None, wan::start_replication)
        .says(
            "Starts replication, which deletes the `Conflicts`; an addition to Consul's API",
            &[param::DATACENTER],
            &[],
        )
        .or(&[INVALID_REQUEST])
        .with(&[Urgent]),
    catalog_write(Method::Delete, "/v1/operator/replication", Write(Resource::Acl), Body::None, wan::stop_replication)
        .says(
            "Stops replication, and keeps the replicated data; an addition to Consul's API",
            &[param::DATACENTER],
            &[],
        )
        .or(&[INVALID_REQUEST])
        .with(&[Urgent]),
];

pub(super) const BRIDGE: &[Route] = &[
    get("/v1/operator/bridge", Read(Resource::Operator), Catalog, bridge::at_leader)
        .says(
            "The state of a move from Consul; an addition to Consul's API",
            &[param::DATACENTER],
            one::<bridge::Status>(),
        )
        .with(&[Urgent]),
    catalog_write(Method::Put, "/v1/operator/bridge", Write(Resource::Acl), Body::Json, bridge::at_leader)
        .says("Starts the bridge to Consul, or replaces its connection", &[param::DATACENTER], &[])
        .reads(json::<bridge::Connection>())
        .or(&[INVALID_REQUEST])
        .with(&[Urgent]),
    catalog_write(Method::Delete, "/v1/operator/bridge", Write(Resource::Acl), Body::None, bridge::at_leader)
        .says("Stops the bridge, which then removes its mirrors", &[param::DATACENTER], &[])
        .or(&[INVALID_REQUEST])
        .with(&[Urgent]),
    catalog_write(Method::Put, "/v1/operator/bridge/confirm", Write(Resource::Acl), Body::None, bridge::at_leader)
        .says("Confirms that mirrors may be removed after most instances have disappeared", &[param::DATACENTER], &[])
        .or(&[INVALID_REQUEST])
        .with(&[Urgent]),
    catalog_write(Method::Put, "/v1/operator/bridge/finish", Write(Resource::Acl), Body::None, bridge::at_leader)
        .says("Starts the final import of keys, sessions, ACLs and other data from Consul", &[param::DATACENTER], &[])
        .or(&[INVALID_REQUEST])
        .with(&[Urgent]),
];
