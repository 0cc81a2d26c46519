//! How the request path treats a route.

/// A property that a route declares in its row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// The method is not GET, but changes nothing: the body is only input.
    OnlyReads,
    /// A heartbeat, a renewal or a test. The audit log of changes leaves it out, as it does a [`Self::Report`].
    Routine,
    /// A write may be applied twice, so it is sent again if its response is lost.
    Repeatable,
    /// The ID in the path may be unprintable: a body can register any ID, so its removal must accept any too.
    AnyId,
    /// An overloaded server serves it first. Operators need their routes to end an overload.
    Urgent,
    /// A newer report follows, so an overloaded server serves it last, and no server holds it.
    Report,
    /// A request waits until the sessions from before a reboot have ended. A shared port may use the shared node.
    CreatesSession,
    /// The called agent adds the troubles that only it knows, and responds also without a server.
    Troubles,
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
    /// As [`Self::Dependency`], for the look-up of a service's proxies.
    MeshDependency,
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
    /// Only a shared port makes such requests, from those for a [`Self::Registration`].
    SharedPort,
}
