//! The properties of a route, which control how its requests are forwarded, cached, prioritized and audited.

/// A property that a route declares in its row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// The method is not GET, but changes nothing: the body is only input.
    OnlyReads,
    /// The request is a heartbeat, a renewal or a test, which the audit log of changes leaves out.
    Routine,
    /// A write may be applied twice, so it is sent again if its response is lost.
    Repeatable,
    /// The ID in the path may be unprintable: a body can register any ID, so its removal must accept any too.
    AnyId,
    /// An overloaded server serves the request first, as for the routes that operators need to end an overload.
    Urgent,
    /// The request is a periodic report. It has the lowest priority, and is neither retried under overload nor audited.
    Report,
    /// The request creates a session, so it waits until the node's sessions from before a reboot have ended.
    CreatesSession,
    /// The route lists the cluster's problems. The called agent adds its own, and responds even without a server.
    Troubles,
    /// An agent with `disable_gossip` refuses the request.
    NeedsGossip,
    /// The response to a denied read has no `X-Consul-Index`, as in Consul.
    NoIndex,
    /// `discovery_max_stale` applies to a read, and the addresses of another datacenter are translated.
    Discovery,
    /// A read may fail over, and so return rows of another datacenter than the requested one.
    Failover,
    /// The route looks up one service, so a blocking query shows that its client depends on that service.
    Dependency,
    /// As [`Self::Dependency`], but the route looks up the service's proxies.
    MeshDependency,
    /// A write may change DNS answers, which the agent that forwarded it must show at once.
    ChangesDns,
    /// A server without a leader serves `?cached` from its own state.
    ServerCache,
    /// A client agent caches the response for `?cached` and `?stale`.
    ClientCache,
    /// A client agent caches the response only for `?cached`: proxies use `?stale`, and must notice an outage.
    MeshCache,
    /// The route does not support blocking queries, so a cached response is not refreshed in the background.
    NoRefresh,
    /// Every datacenter gives the same response, apart from its order.
    SameEverywhere,
    /// The called agent serves the request itself, unless `?dc` names another datacenter.
    FollowsDc,
    /// An instance's own token may read its health while no server is reachable, as a sidecar does before it withdraws.
    InstanceHealth,
    /// A federated server also accepts the request from other agents, and not only from its own HTTP clients.
    FromWan,
    /// The body of a write may name its datacenter.
    DcInBody,
    /// The request ignores `?dc`, as some of Consul's writes do.
    IgnoresDc,
    /// The request goes to the primary datacenter. For tokens, the command decides instead.
    AtPrimary,
    /// The request goes to the primary datacenter, unless this one has an `oidc` auth method for it.
    SignIn,
    /// The request exchanges a credential for a token, so the audit log takes any failure for a denial.
    Login,
    /// During a live migration from Consul, reads and writes go to Consul.
    InConsul,
    /// During a live migration, a write goes to Consul, and its result is copied to lictor.
    CopiedWrite,
    /// During a live migration, a consistent read takes its rows from Consul.
    CopiedRead,
    /// During a live migration, a consistent read goes to the cluster that has the node in the path.
    OneNode,
    /// During a live migration, a consistent read merges the rows of both clusters' nodes.
    ManyNodes,
    /// At a shared port (see `shared.rs`), the route acts on the shared node's services and checks, not the agent's.
    Registration,
    /// The route concerns one specific agent, so a shared port, whose clients may reach any server, refuses it.
    OneAgent,
    /// The route is internal: a shared port rewrites requests for a [`Self::Registration`] route to it.
    SharedPort,
}
