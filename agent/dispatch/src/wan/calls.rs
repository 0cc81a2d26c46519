//! Which datacenter a request is for, and forwarding it there.

use super::{discovery_token, federated, is_secondary, outgoing_token, send};
use crate::forward::{RequestContext, Wait, budget_ms, forward_to_any, refusal};
use crate::host::{Attempt, Host, Operation, await_store};
use crate::servers;
use lictor_api::call::{Call, Method, Params, Reply};
use lictor_api::http::properties::Property;
use lictor_api::http::route::{Route, ServedBy};
use lictor_api::http::wan::{MISSING, primary};
use lictor_api::http::{options, outcome};
use lictor_api::rpc::wan::{Request, SHARED_INDEX, WanError};
use lictor_api::rpc::{self, Answered};
use lictor_catalog::model::AuthMethod;
use lictor_catalog::{AclCommand, Command, Index, Store};
use lictor_core::server::tags::ServerTags;
use lictor_core::wan::is_federated;
use std::net::SocketAddr;
use std::time::Duration;

/// A query parameter that is added to a request for each datacenter that it leaves, with that datacenter's name.
pub(crate) const ORIGIN: &str = "x-lictor-origin";
/// Maximum number of hops between datacenters: to a named datacenter, and from there to its primary.
const CROSSINGS_MAX: usize = 2;
/// How long the response to a write at the primary waits for its copy here, so that the client reads its own write.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a request goes that this agent does not handle itself.
pub(crate) enum Destination {
    Datacenter(String),
    Primary,
    /// A server of this datacenter that knows the others.
    Server,
}

/// The request with the changes that federation needs; `None` if it needs none.
pub(crate) fn rewritten<H: Host>(host: &H, route: &Route, call: &Call) -> Option<Box<Call>> {
    let federation = host.state().federation();
    let named = options::remote_datacenter(host.facts(), call)?;
    if route.has(Property::IgnoresDc) && federation.knows(named) {
        return Some(Box::new(options::without_datacenter(call)));
    }
    // Addresses in the response will be translated, so it must not be compressed.
    (call.gzip && federation.translates()).then(|| Box::new(Call { gzip: false, ..call.clone() }))
}

/// Where to forward a request. `None` means here, also for an unknown datacenter, which the handler refuses.
pub(crate) fn destination<H: Host>(host: &H, request: &RequestContext<'_>) -> Option<Destination> {
    let route = request.route;
    let config = &host.facts().config;
    let named = options::remote_datacenter(host.facts(), request.call);
    if !config.server {
        let is_event = named.is_some() && route.has(Property::FollowsDc);
        return (is_event && !federated_servers(host).is_empty()).then_some(Destination::Server);
    }
    let remote = federated(host).and_then(|federation| {
        let crosses = route.served_by == ServedBy::Catalog || route.has(Property::FollowsDc);
        let is_named_in_body = !route.only_reads() && route.has(Property::DcInBody);
        let in_body = if is_named_in_body { request.call.body_field("Datacenter") } else { None };
        let name = in_body.or_else(|| named.map(str::to_owned))?;
        (crosses && !route.has(Property::SameEverywhere) && federation.knows(&name))
            .then_some(Destination::Datacenter(name))
    });
    let is_shared = route.has(Property::AtPrimary) || (route.has(Property::SignIn) && !has_own_sign_in(host, request));
    let to_primary = is_shared && named.is_none() && is_secondary(host, &host.view().store);
    remote.or_else(|| to_primary.then_some(Destination::Primary))
}

/// Whether this datacenter has the auth method that a request names, or else any of the type `oidc`.
fn has_own_sign_in<H: Host>(host: &H, request: &RequestContext<'_>) -> bool {
    let named = request.call.body_field("AuthMethod");
    let view = host.view();
    match named {
        Some(name) => view.store.acl().method(&name).is_some(),
        None => view.store.acl().methods().any(|method| method.kind == AuthMethod::OIDC),
    }
}

/// Whether this server takes a request that an agent otherwise serves only for its own clients.
pub(crate) fn accepts_forwarded<H: Host>(host: &H, route: &Route) -> bool {
    federated(host).is_some() && route.has(Property::FromWan)
}

/// This datacenter's servers that know another one, in random order.
pub fn federated_servers<H: Host>(host: &H) -> Vec<SocketAddr> {
    let local = host.local();
    let federated: Vec<_> =
        local.members.iter().filter(|member| is_federated(member)).filter_map(ServerTags::of).collect();
    // Without gossip, an address may lead to any server.
    let may_lead_to = |address, server: &ServerTags| server.rpc == address || !host.facts().config.gossips;
    let mut addresses = servers::addresses(host);
    addresses.retain(|address| federated.iter().any(|server| may_lead_to(*address, server)));
    addresses
}

/// The servers for a client agent's request that names another datacenter, if any know one.
pub(crate) fn prefer_federated<H: Host>(host: &H, call: &Call) -> Option<Vec<SocketAddr>> {
    options::remote_datacenter(host.facts(), call)?;
    Some(federated_servers(host)).filter(|servers| !servers.is_empty())
}

pub(crate) async fn forward<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    destination: Destination,
) -> Attempt<Reply> {
    match destination {
        Destination::Server => forward_to_any(host, request, &federated_servers(host)).await,
        Destination::Datacenter(name) => Attempt::Done(send_call(host, request, &name, false).await),
        Destination::Primary => Attempt::Done(to_primary(host, request).await),
    }
}

/// The response to a request whose command only the primary may execute; `None` if it is executed here.
pub(crate) async fn write_at_primary<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    command: &Command,
) -> Option<Reply> {
    let is_shared = |store| command.is_shared(store) && is_secondary(host, store);
    if !is_shared(&host.view().store) {
        return None;
    }
    Some(match command {
        // Consul's message. The bootstrap token is created in the primary.
        Command::Acl(AclCommand::Bootstrap { .. }) => Reply::text(500, "ACL support disabled"),
        Command::Acl(AclCommand::Create(row)) if row.token().is_some_and(|token| !token.method.is_empty()) => {
            let remedy = "log in at the primary, or set the auth method's TokenLocality to local";
            Reply::text(500, format!("a secondary datacenter creates no global tokens: {remedy}"))
        }
        _ => Box::pin(to_primary(host, request)).await,
    })
}

async fn to_primary<H: Host>(host: &H, request: &RequestContext<'_>) -> Reply {
    let primary = primary(&host.facts().config, &host.view().store).to_owned();
    let mut reply = send_call(host, request, &primary, !request.route.only_reads()).await;
    let written = reply.header(SHARED_INDEX).and_then(|index| index.parse().ok()).map(Index);
    reply.headers.retain(|(name, _)| name != SHARED_INDEX);
    let copied = |store: &Store| Some(store.replication()?.version?.index);
    await_store(host, COPY_TIMEOUT, |store| copied(store) >= written).await;
    reply
}

/// Reads a path of another datacenter, without a token.
pub(crate) async fn get<H: Host>(host: &H, datacenter: &str, path: &str, timeout: Duration) -> Result<Reply, WanError> {
    let deadline = host.now() + timeout;
    let message = || {
        let call = Box::new(Call::new(Method::Get, path, Params::default()));
        (Request::Call { call, budget_ms: budget_ms(host, deadline), shared: false }, deadline.since(host.now()))
    };
    let response = send(host, datacenter, Operation::Read, message).await?;
    match rpc::decode_answered(&response).map_err(|error| WanError::Failed(error.to_string()))? {
        Answered::Reply(reply) => Ok(reply),
        Answered::Unserved(reason) => Err(reason.into()),
    }
}

/// Forwards an HTTP request to another datacenter. With `shared`, the response names the replicated index of the write.
async fn send_call<H: Host>(host: &H, request: &RequestContext<'_>, datacenter: &str, shared: bool) -> Reply {
    let facts = host.facts();
    if request.call.params.all(ORIGIN).count() >= CROSSINGS_MAX {
        let remedy = "set the same primary_datacenter in all datacenters";
        return Reply::text(500, format!("the request was forwarded through too many datacenters: {remedy}"));
    }

    let mut call = options::without_datacenter(request.call);
    call.params = call.params.without("token");
    call.params.push(ORIGIN, facts.config.datacenter.as_str());
    let is_lookup = request.route.has(Property::Dependency);
    call.token = if is_lookup { discovery_token(host, &request.secret) } else { outgoing_token(host, &request.secret) };
    call.agent.get_or_insert_with(|| facts.node_name.clone());

    let message = || {
        let mut call = Box::new(call.clone());
        if let Some(wait) = Wait::of(host, request) {
            wait.shorten(&mut call, host.now());
        }
        let budget_ms = budget_ms(host, request.remote_deadline(host));
        (Request::Call { call, budget_ms, shared }, Duration::from_millis(budget_ms))
    };

    let response = send(host, datacenter, request.operation(), message).await;
    let lost = |_malformed| WanError::Lost(datacenter.to_owned());
    match response.and_then(|bytes| rpc::decode_answered(&bytes).map_err(lost)) {
        Ok(Answered::Reply(reply)) => outcome::with_header(reply),
        Ok(Answered::Unserved(reason)) => refusal(host, reason),
        Err(error @ WanError::Unreachable { .. }) => {
            Reply::text(500, error.to_string()).with(MISSING, datacenter.to_owned())
        }
        Err(error @ WanError::Lost(_)) => outcome::unknown(error),
        Err(error) => Reply::text(500, error.to_string()),
    }
}
