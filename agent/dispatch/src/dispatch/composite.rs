//! Responses that an agent makes from its own state and a read of the catalog: a proxy's registration with its central
//! defaults, and the authorization of a connection.

use super::{operator, topics};
use crate::dispatch;
use crate::forward::RequestContext;
use crate::host::{Attempt, Host, sleep, unless, with_timeout};
use futures_util::future::Either;
use lictor_api::acl::Caller;
use lictor_api::call::{AgentAction, Blocking, Call, Composite, Method, Params, Plan, Read, Reply, Subject};
use lictor_api::http::connect::verdict;
use lictor_api::http::meta::{ResponseKind, ResponseMeta};
use lictor_api::http::{self, answer, wire};
use lictor_base::time::{Instant, format_duration};
use lictor_catalog::mesh::{CentralDefaults, Intention, Proxy};
use lictor_catalog::model::ServiceKind;
use lictor_catalog::query::qualified_name;
use lictor_catalog::{Index, MeshQuery, Query, Service};
use lictor_local::Change;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

/// On responses of `connect/intentions/match`: `allow` or `deny`, for connections that no intention matches.
const DEFAULT_POLICY: &str = "x-lictor-default-intention-policy";

const MATCH: &str = "/v1/connect/intentions/match";
const OWN_SERVICE: &str = "/v1/agent/service/{id}";
/// How long a read waits for the leader, and then for any server.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before central defaults are read again after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn respond<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    caller: &Caller,
    composite: Composite,
) -> Attempt<Reply> {
    Attempt::Done(match composite {
        Composite::Wan(topic) => return topics::respond(host, request, caller, topic).await,
        Composite::Ca { settings, forced } => {
            return Box::pin(super::ca::configure(host, request, &settings, forced)).await;
        }
        Composite::Bridge => return Box::pin(crate::bridge::operator::control(host, request)).await,
        Composite::Removal(instance) => {
            return Box::pin(super::removal::remove(host, request, caller, &instance)).await;
        }
        Composite::Reports => return crate::monitors::reports::respond(host, request, caller),
        Composite::Traffic => return crate::monitors::traffic::respond(host, request, caller),
        Composite::Audit => Box::pin(operator::search_all(host, request)).await,
        Composite::NotificationTest => Box::pin(operator::test_all(host, request)).await,
        Composite::Votes => crate::monitors::leader::list(host, request.call, caller),
        Composite::Proxy { read, required } => proxy(host, request, *read, required).await,
        Composite::Authorization { source, destination } => {
            authorization(host, request, &source, &destination).await.unwrap_or_else(|failure| failure)
        }
    })
}

/// Adjusts a plan to this agent's mesh settings, which route handlers do not see.
pub(super) fn with_options<H: Host>(host: &H, mut plan: Plan) -> Plan {
    match &mut plan {
        Plan::Read(Read { subject: Subject::Catalog(Query::Mesh(MeshQuery::Summary(query))), .. }) => {
            query.allows_by_default = host.facts().config.intentions_allow.unwrap_or(query.allows_by_default);
        }
        Plan::Composite(composite) => {
            if let Composite::Proxy { read, .. } = &**composite
                && !host.facts().config.central_defaults
            {
                return Plan::Read(Read::clone(read));
            }
        }
        _ => {}
    }
    plan
}

/// Adds the [`DEFAULT_POLICY`] header to a response of `intentions/match`. The setting of the agent nearest to the
/// client decides; if no agent has one, the server's default ACL policy does.
pub(super) fn with_default_policy<H: Host>(host: &H, request: &RequestContext<'_>, reply: Reply) -> Reply {
    if reply.status != 200 || request.route.pattern.template() != MATCH {
        return reply;
    }
    let by_acl = || reply.header(DEFAULT_POLICY).is_none().then(|| host.resolver().allows_by_default());
    let Some(allows) = host.facts().config.intentions_allow.or_else(by_acl) else { return reply };
    reply.without(&[DEFAULT_POLICY]).with(DEFAULT_POLICY, if allows { "allow" } else { "deny" })
}

/// Adds what a proxy must know about its machine to its registration.
pub(super) fn with_proxy_headers<H: Host>(host: &H, request: &RequestContext<'_>, mut reply: Reply) -> Reply {
    if reply.status != 200 || request.route.pattern.template() != OWN_SERVICE {
        return reply;
    }
    let local = host.local();
    let Some(service) = local.services.get(&*request.rest) else { return reply };
    // The address family is sent as a header, since a proxy's token may lack the permission to read its node.
    if service.kind != ServiceKind::Typical && host.facts().config.addresses.advertise.is_ipv6() {
        reply = reply.with("x-lictor-node-family", "ipv6");
    }
    if Proxy::of(service).is_none_or(|proxy| proxy.exposed_checks.is_none()) {
        return reply;
    }
    // Exposed checks reach a proxy in another network namespace from another address than the advertised one.
    match service.address.trim_matches(['[', ']']).parse().ok().and_then(|address| host.source_address(address)) {
        Some(source) => reply.with("x-lictor-check-source", source.to_string()),
        None => reply,
    }
}

/// Makes an internal request with the client's token. Boxed, because it recurses into `dispatch::serve`.
pub(super) fn get<'a, H: Host>(
    host: &'a H,
    request: &RequestContext<'_>,
    path: &str,
    params: Params,
) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
    let call = Call { token: request.secret.clone(), ..Call::new(Method::Get, path, params) };
    Box::pin(async move { dispatch::serve(host, &call).await.0 })
}

/// Reads from the leader, or else from any server.
async fn read_with_fallback<H: Host>(host: &H, request: &RequestContext<'_>, path: &str, mut params: Params) -> Reply {
    let current = with_timeout(host, READ_TIMEOUT, get(host, request, path, params.clone())).await;
    if let Some(reply) = current.filter(|reply| ResponseMeta::of(reply).kind != ResponseKind::ServerError) {
        return reply;
    }
    params.push("stale", "");
    let stale = with_timeout(host, READ_TIMEOUT, get(host, request, path, params)).await;
    stale.unwrap_or_else(|| Reply::text(500, "no server responds"))
}

fn failure(what: &str, reply: &Reply) -> Reply {
    Reply::text(reply.status, format!("{what}: {}", String::from_utf8_lossy(&reply.body)))
}

async fn authorization<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    source: &str,
    destination: &str,
) -> Result<Reply, Reply> {
    let mut params = Params::default();
    params.push("by", "destination");
    params.push("name", qualified_name(destination));
    let reply = read_with_fallback(host, request, MATCH, params).await;
    let matches: BTreeMap<String, Vec<Intention>> =
        serde_json::from_slice(&reply.body).map_err(|_text| failure("failed getting intention match", &reply))?;
    let deciding = matches.values().flatten().find(|intention| intention.matches_source(source));
    let verdict = verdict(deciding, reply.header(DEFAULT_POLICY) == Some("allow"), &host.facts().config);
    Ok(Reply::json(wire::shown(&verdict, http::pretty(host.facts(), request.call))).with("x-cache", "MISS"))
}

/// The request for the central defaults of a proxy.
fn defaults_request(service: &Service, proxy: &Proxy) -> (String, Params) {
    let mut params = Params::default();
    for name in proxy.upstream_services() {
        params.push("upstream", name);
    }
    let subject = utf8_percent_encode(proxy.subject(&service.name), NON_ALPHANUMERIC);
    (format!("/v1/internal/central-defaults/{subject}"), params)
}

/// Waits until the merged registration differs from the one that the client has. Unless the defaults are `required`,
/// the registration is shown without them while they cannot be read.
async fn proxy<H: Host>(host: &H, request: &RequestContext<'_>, read: Read, required: bool) -> Reply {
    let Subject::Service { id } = &read.subject else { return Reply::empty(404) };
    let until = request.begun + read.blocking.map_or(Duration::ZERO, |blocking| blocking.wait);
    let datacenter = &host.facts().config.datacenter;
    let mut response = None;

    loop {
        let Some(registered) = host.local().services.get(id.as_str()).cloned() else {
            return wire::own_service(id, None, &read.encoding, datacenter).into();
        };

        let mut service = Service::clone(&registered);
        let mut watch = None;
        if let Some(mut proxy) = Proxy::of(&registered) {
            let (path, params) = defaults_request(&registered, &proxy);
            let reply = match response.take() {
                Some(reply) => reply,
                None => read_with_fallback(host, request, &path, params.clone()).await,
            };
            let meta = ResponseMeta::of(&reply);
            match serde_json::from_slice::<CentralDefaults>(&reply.body) {
                Ok(defaults) => {
                    if let Err(invalid) = proxy.try_merge(&defaults) {
                        return Reply::text(500, invalid.to_string());
                    }
                    // Apply `expose.checks` here: only this read, with the proxy's token, shows the agent the defaults.
                    let is_enabled = proxy.expose.checks && registered.kind == ServiceKind::ConnectProxy;
                    if required && is_enabled != proxy.exposed_checks.is_some() {
                        let change = Change::InheritExposedChecks { proxy: registered.id.clone(), is_enabled };
                        host.act(AgentAction::Local(Box::new(change)), host.now() + READ_TIMEOUT).await;
                    }
                }
                Err(_) if required => {
                    return failure("central defaults cannot be read", &reply);
                }
                Err(_) => {}
            }
            service.proxy = proxy.to_json();
            if meta.kind == ResponseKind::Success {
                watch = meta.index.map(|index| (path, params, index));
            }
        }

        let hash = wire::content_hash(&service);
        if read.blocking.is_none_or(|blocking| blocking.min_index.0 != hash) || host.now() >= until {
            let encoded = wire::own_service(id, Some((&service, hash)), &read.encoding, datacenter);
            return answer::read_reply(&read, Index(hash), &encoded, answer::Freshness::default(), false);
        }
        response = next_change(host, request, &read, &registered, watch, until).await;
    }
}

/// Waits until the registration or the central defaults change. Returns the response with the defaults if they did.
async fn next_change<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    read: &Read,
    registered: &Service,
    watch: Option<(String, Params, u64)>,
    until: Instant,
) -> Option<Reply> {
    let wait = until.since(host.now());
    let read =
        Read { blocking: Some(Blocking { min_index: Index(wire::content_hash(registered)), wait }), ..read.clone() };
    let registration = async {
        if host.wait(&read, until).await.is_err() {
            sleep(host, RETRY_INTERVAL).await;
        }
    };
    let defaults = match watch {
        Some((path, mut params, index)) => {
            params.push("index", index.to_string());
            params.push("wait", format_duration(wait + RETRY_INTERVAL));
            Either::Left(
                async move { Some(get(host, request, &path, params).await).filter(|reply| reply.status == 200) },
            )
        }
        None => Either::Right(async {
            sleep(host, RETRY_INTERVAL).await;
            None
        }),
    };
    unless(registration, defaults).await.flatten()
}
