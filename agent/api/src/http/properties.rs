//! How the request path treats each route. A route without a row here does not compile.

use Property::*;

/// A property of all methods of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// No method changes anything: a body is only input.
    OnlyReads,
    /// A write may be applied twice, so it is sent again if its response is lost.
    Repeatable,
    /// The ID in the path may be unprintable: a body can register any ID, so its removal must accept any too.
    AnyId,
    /// An overloaded server serves it first. Operators need their routes to end an overload.
    Urgent,
    /// An agent with `disable_gossip` refuses it.
    NeedsGossip,
    /// The refusal of a read has no index, as in Consul.
    NoIndex,
    /// `discovery_max_stale` applies to a read, and the addresses of another datacenter are translated.
    Discovery,
    /// A read may return rows of another datacenter than it names.
    Failover,
    /// The route looks up one service, so a blocking query shows that its client depends on that service.
    Dependency,
    /// A write may change DNS answers, which the agent that forwarded it must show at once.
    ChangesDns,
    /// A server without a leader serves `?cached` from its own state.
    ServerCache,
    /// A client agent caches the response for `?cached` and `?stale`.
    ClientCache,
    /// A client agent caches it only for `?cached`: proxies read it with `?stale`, and must learn of an outage.
    MeshCache,
    /// No blocking query can keep the cached response current.
    NoRefresh,
    /// Every datacenter gives the same response, apart from its order.
    SameEverywhere,
    /// An agent serves it itself, unless `?dc` names another datacenter.
    FollowsDc,
    /// The token of the instance may read it without a server. A sidecar does so before it takes its instance out.
    InstanceHealth,
    /// A federated server serves it for other agents too.
    FromWan,
    /// The body of a write may name its datacenter.
    DcInBody,
    /// A write ignores `?dc`, as in Consul.
    IgnoresDc,
    /// A write goes to the primary datacenter. For tokens, the command decides instead.
    AtPrimary,
    /// While the bridge runs, reads and writes go to Consul.
    InConsul,
    /// While the bridge runs, a write goes to Consul, and its result is copied here.
    CopiedWrite,
    /// While the bridge runs, a consistent read takes its rows from Consul.
    CopiedRead,
    /// While the bridge runs, a consistent read goes to the cluster that has the node.
    OneNode,
    /// While the bridge runs, a consistent read merges the rows of both clusters' nodes.
    ManyNodes,
    /// At a shared port, it is about the services and checks of the shared node, instead of the agent's.
    Registration,
    /// A shared port refuses it, since its client does not choose the agent.
    OneAgent,
    /// Only a shared port makes such requests, from those for a [`Registration`].
    SharedPort,
}

pub(super) const TABLE: &[(&str, &[Property])] = &[
    ("/v1/acl/auth-method", &[InConsul]),
    ("/v1/acl/auth-method/{name}", &[InConsul]),
    ("/v1/acl/auth-methods", &[InConsul]),
    ("/v1/acl/binding-rule", &[InConsul]),
    ("/v1/acl/binding-rule/{id}", &[InConsul]),
    ("/v1/acl/binding-rules", &[InConsul]),
    ("/v1/acl/bootstrap", &[CopiedWrite]),
    ("/v1/acl/invitation", &[]),
    ("/v1/acl/invitation/{id}", &[]),
    ("/v1/acl/invitations", &[]),
    ("/v1/acl/login", &[CopiedWrite]),
    ("/v1/acl/logout", &[CopiedWrite]),
    ("/v1/acl/machines", &[]),
    ("/v1/acl/policies", &[CopiedRead]),
    ("/v1/acl/policy", &[AtPrimary, CopiedWrite]),
    ("/v1/acl/policy/name/{name}", &[CopiedRead]),
    ("/v1/acl/policy/{id}", &[AtPrimary, CopiedWrite, CopiedRead]),
    ("/v1/acl/replication", &[]),
    ("/v1/acl/role", &[AtPrimary, CopiedWrite]),
    ("/v1/acl/role/name/{name}", &[CopiedRead]),
    ("/v1/acl/role/{id}", &[AtPrimary, CopiedWrite, CopiedRead]),
    ("/v1/acl/roles", &[CopiedRead]),
    ("/v1/acl/templated-policies", &[]),
    ("/v1/acl/templated-policy/name/{name}", &[]),
    ("/v1/acl/templated-policy/preview/{name}", &[CopiedWrite]),
    ("/v1/acl/token", &[CopiedWrite]),
    ("/v1/acl/token/self", &[CopiedRead]),
    ("/v1/acl/token/{id}", &[CopiedWrite, CopiedRead]),
    ("/v1/acl/token/{id}/clone", &[CopiedWrite]),
    ("/v1/acl/tokens", &[CopiedRead]),
    ("/v1/acl/why", &[]),
    ("/v1/agent/check/deregister/{check}", &[AnyId, Registration]),
    ("/v1/agent/check/endpoint/{check}", &[OneAgent]),
    ("/v1/agent/check/fail/{check}", &[Registration]),
    ("/v1/agent/check/history/{check}", &[]),
    ("/v1/agent/check/pass/{check}", &[Registration]),
    ("/v1/agent/check/register", &[Registration]),
    ("/v1/agent/check/run/{check}", &[OneAgent]),
    ("/v1/agent/check/update/{check}", &[Registration]),
    ("/v1/agent/check/warn/{check}", &[Registration]),
    ("/v1/agent/checks", &[Registration]),
    ("/v1/agent/connect/authorize", &[]),
    ("/v1/agent/connect/ca/leaf/{service}", &[]),
    ("/v1/agent/connect/ca/roots", &[]),
    ("/v1/agent/drain/node", &[OneAgent]),
    ("/v1/agent/drain/service/{id}", &[OneAgent]),
    ("/v1/agent/force-leave/{node}", &[NeedsGossip, OneAgent]),
    ("/v1/agent/health/service/id/{id}", &[InstanceHealth, Registration]),
    ("/v1/agent/health/service/name/{service}", &[Registration]),
    ("/v1/agent/host", &[]),
    ("/v1/agent/join/{address}", &[NeedsGossip, OneAgent]),
    ("/v1/agent/leave", &[OneAgent]),
    ("/v1/agent/maintenance", &[OneAgent]),
    ("/v1/agent/members", &[]),
    ("/v1/agent/metrics", &[]),
    ("/v1/agent/metrics/stream", &[]),
    ("/v1/agent/monitor", &[]),
    ("/v1/agent/ready", &[]),
    ("/v1/agent/reload", &[OneAgent]),
    ("/v1/agent/self", &[]),
    ("/v1/agent/service/deregister/{id}", &[AnyId, Registration]),
    ("/v1/agent/service/maintenance/{id}", &[Registration]),
    ("/v1/agent/service/register", &[Registration]),
    ("/v1/agent/service/{id}", &[Registration]),
    ("/v1/agent/services", &[Registration]),
    ("/v1/agent/token/{name}", &[OneAgent]),
    ("/v1/agent/version", &[]),
    ("/v1/catalog/connect/{service}", &[Discovery, ServerCache, ClientCache, ManyNodes]),
    ("/v1/catalog/datacenters", &[Discovery, ServerCache, ClientCache, NoRefresh, SameEverywhere]),
    ("/v1/catalog/deregister", &[Urgent, ChangesDns, DcInBody, IgnoresDc]),
    ("/v1/catalog/gateway-services/{service}", &[Discovery, ServerCache]),
    ("/v1/catalog/instances/{id}", &[AnyId, Discovery, ChangesDns, ServerCache]),
    ("/v1/catalog/node-services/{node}", &[Discovery, ServerCache, OneNode]),
    ("/v1/catalog/node/{node}", &[Discovery, ServerCache, OneNode]),
    ("/v1/catalog/nodes", &[Discovery, ServerCache, ManyNodes]),
    ("/v1/catalog/register", &[Urgent, ChangesDns, DcInBody, IgnoresDc]),
    ("/v1/catalog/service/{service}", &[Discovery, Dependency, ServerCache, ClientCache, ManyNodes]),
    ("/v1/catalog/services", &[Discovery, ServerCache, ClientCache]),
    ("/v1/changes", &[]),
    ("/v1/config", &[IgnoresDc, AtPrimary, CopiedWrite]),
    ("/v1/config/{entry}", &[IgnoresDc, AtPrimary, CopiedWrite, CopiedRead]),
    ("/v1/connect/ca/configuration", &[NoIndex, ServerCache, AtPrimary]),
    ("/v1/connect/ca/roots", &[NoIndex, ServerCache, MeshCache]),
    ("/v1/connect/intentions", &[ServerCache, IgnoresDc, AtPrimary, CopiedWrite, CopiedRead]),
    ("/v1/connect/intentions/check", &[NoIndex, ServerCache, CopiedRead]),
    ("/v1/connect/intentions/exact", &[ServerCache, IgnoresDc, AtPrimary, CopiedWrite, CopiedRead]),
    ("/v1/connect/intentions/match", &[ServerCache, MeshCache, CopiedRead]),
    ("/v1/connect/intentions/{intention}", &[ServerCache, IgnoresDc, AtPrimary, CopiedWrite, CopiedRead]),
    ("/v1/coordinate/datacenters", &[SameEverywhere]),
    ("/v1/coordinate/node/{node}", &[]),
    ("/v1/coordinate/nodes", &[]),
    ("/v1/coordinate/update", &[DcInBody]),
    ("/v1/discovery-chain/{service}", &[OnlyReads, ServerCache, MeshCache]),
    ("/v1/event/fire/{name}", &[NeedsGossip, FollowsDc, FromWan]),
    ("/v1/event/list", &[NeedsGossip]),
    ("/v1/health/checks/{service}", &[Discovery, ServerCache, ManyNodes]),
    ("/v1/health/connect/{service}", &[NoIndex, Discovery, ServerCache, ClientCache, ManyNodes]),
    ("/v1/health/ingress/{service}", &[NoIndex, Discovery, ServerCache, ClientCache]),
    ("/v1/health/node/{node}", &[Discovery, ServerCache, OneNode]),
    ("/v1/health/reports", &[Urgent, Discovery, ServerCache]),
    ("/v1/health/service/{service}", &[NoIndex, Discovery, Dependency, ServerCache, ClientCache, ManyNodes]),
    ("/v1/health/services", &[Discovery, ServerCache]),
    ("/v1/health/state/{state}", &[Discovery, ServerCache, ManyNodes]),
    ("/v1/health/troubles", &[Urgent, Discovery, ServerCache]),
    ("/v1/health/votes", &[Discovery, ServerCache]),
    ("/v1/internal/acl/authorize", &[]),
    ("/v1/internal/central-defaults/{service}", &[]),
    ("/v1/internal/connect/sign", &[]),
    ("/v1/internal/implicit-upstreams/{service}", &[]),
    ("/v1/internal/ui/catalog-overview", &[]),
    ("/v1/internal/ui/exported-services", &[]),
    ("/v1/internal/ui/gateway-intentions/{service}", &[]),
    ("/v1/internal/ui/gateway-services-nodes/{service}", &[]),
    ("/v1/internal/ui/metrics-proxy/{name}", &[]),
    ("/v1/internal/ui/node/{node}", &[]),
    ("/v1/internal/ui/nodes", &[]),
    ("/v1/internal/ui/service-topology/{service}", &[]),
    ("/v1/internal/ui/services", &[]),
    ("/v1/kv/{key}", &[NoIndex, InConsul]),
    ("/v1/lock/sequencer/{key}", &[NoIndex, InConsul]),
    ("/v1/openapi.json", &[]),
    ("/v1/operator/autopilot/configuration", &[Urgent, NoIndex]),
    ("/v1/operator/autopilot/health", &[Urgent, NoIndex]),
    ("/v1/operator/autopilot/state", &[Urgent, NoIndex]),
    ("/v1/operator/bridge", &[Urgent]),
    ("/v1/operator/bridge/confirm", &[Urgent]),
    ("/v1/operator/bridge/finish", &[Urgent]),
    ("/v1/operator/keyring", &[Urgent, NeedsGossip, FromWan]),
    ("/v1/operator/raft/configuration", &[Urgent, NoIndex]),
    ("/v1/operator/raft/peer", &[Urgent]),
    ("/v1/operator/raft/recover", &[Urgent, NoIndex]),
    ("/v1/operator/raft/transfer-leader", &[Urgent]),
    ("/v1/operator/replication", &[Urgent]),
    ("/v1/operator/upgrade", &[Urgent]),
    ("/v1/operator/upgrade/finish", &[Urgent]),
    ("/v1/operator/upgrade/hold", &[Urgent]),
    ("/v1/operator/usage", &[Urgent]),
    ("/v1/peerings", &[NoIndex]),
    ("/v1/query", &[ChangesDns, CopiedWrite, CopiedRead]),
    ("/v1/query/{id}/execute", &[Failover, ServerCache, ClientCache, NoRefresh]),
    ("/v1/query/{id}/explain", &[Failover, ServerCache]),
    ("/v1/query/{query}", &[Failover, ChangesDns, ServerCache, CopiedWrite, CopiedRead]),
    ("/v1/session/create", &[Urgent, InConsul]),
    ("/v1/session/destroy/{session}", &[Urgent, InConsul]),
    ("/v1/session/info/{session}", &[InConsul]),
    ("/v1/session/list", &[InConsul]),
    ("/v1/session/node/{node}", &[InConsul]),
    ("/v1/session/renew/{session}", &[Repeatable, Urgent, InConsul]),
    ("/v1/shared/read/{path}", &[NoIndex, SharedPort]),
    ("/v1/shared/write/{path}", &[Repeatable, AnyId, Urgent, SharedPort]),
    ("/v1/snapshot", &[]),
    ("/v1/status/leader", &[]),
    ("/v1/status/peers", &[]),
    ("/v1/status/servers", &[]),
    ("/v1/txn", &[ChangesDns]),
    ("/v1/watch", &[]),
];

/// The row for the template of a path.
pub(super) const fn of(template: &str) -> Option<&'static [Property]> {
    let mut rows = TABLE;
    while let [(path, properties), rest @ ..] = rows {
        // `==` is not available in constants.
        if path.eq_ignore_ascii_case(template) {
            return Some(properties);
        }
        rows = rest;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::routes::{ROUTES, SHARED_ROUTES};
    use std::collections::BTreeSet;

    #[test]
    fn the_table_has_each_path_once_and_in_order() {
        let paths = BTreeSet::from_iter(ROUTES.iter().chain(SHARED_ROUTES).map(|route| route.pattern.template()));
        assert_eq!(Vec::from_iter(TABLE.iter().map(|(path, _)| *path)), Vec::from_iter(paths));
    }
}
