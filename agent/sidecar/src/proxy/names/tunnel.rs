//! CONNECT. gRPC and Node send plain HTTP through tunnels, so the requests in a tunnel to a service are balanced one by one.

use super::target::{self, Target};
use super::{NameRouter, gateway};
use crate::balancer::Address;
use crate::proxy::body::Body;
use crate::proxy::connection::{self, Socket};
use crate::proxy::connections::{Owner, Undelivered};
use crate::proxy::forward::error_response;
use crate::proxy::router::{Destination, Plan, Rejection, Routing};
use crate::proxy::stream::Stream;
use crate::proxy::{headers, tcp};
use crate::settings::Protocol;
use crate::upstream::Lease;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use http::{HeaderValue, Request, Response, StatusCode, Version, header, request};
use hyper::client::conn::http1;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use lictor_runtime::net::request_first::RequestFirst;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

/// A client that is silent for this long waits for the server to speak first.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Why there is no tunnel.
struct Refusal {
    rejection: Rejection,
    /// The next hop's `Proxy-Authenticate`. Some clients send their credentials only after it.
    challenges: Vec<HeaderValue>,
}

impl From<Rejection> for Refusal {
    fn from(rejection: Rejection) -> Self {
        Self { rejection, challenges: Vec::new() }
    }
}

/// Boxed, since a tunnel serves requests in turn.
pub(in crate::proxy) fn respond<'a>(
    router: &'a NameRouter,
    head: &'a mut request::Parts,
    owner: &'a Owner,
) -> BoxFuture<'a, Response<Body>> {
    let response = open(router, head, owner).map(|opened| {
        let Err(Refusal { rejection, challenges }) = opened else { return Response::default() };
        let mut response = error_response(rejection, false);
        response.headers_mut().extend(challenges.into_iter().map(|challenge| (header::PROXY_AUTHENTICATE, challenge)));
        // What the client has sent for the tunnel must not be read as a request.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        response
    });
    response.boxed()
}

async fn open(router: &NameRouter, head: &mut request::Parts, owner: &Owner) -> Result<(), Refusal> {
    let is_supported = head.version != Version::HTTP_2 && router.tunnel.is_none();
    let Some(upgrade) = head.extensions.remove::<OnUpgrade>().filter(|_| is_supported) else {
        return Err(Rejection::new(StatusCode::NOT_IMPLEMENTED, "CONNECT needs an HTTP/1 connection of its own").into());
    };
    // hyper would discard the tunnel's first bytes as that body.
    if head.headers.contains_key(header::TRANSFER_ENCODING)
        || head.headers.get(header::CONTENT_LENGTH).is_some_and(|length| length != "0")
    {
        return Err(Rejection::new(StatusCode::BAD_REQUEST, "CONNECT must have no body").into());
    }
    gateway::count_hop(&mut head.headers)?;
    let target = router.names.parser.parse(head)?;
    let destination = router.resolve(&target, head).await?;
    let preferred = destination.upstreams().first();
    preferred.inspect(|upstream| upstream.count(|counters| counters.connections += 1));
    if destination.has_instances() && preferred.is_some_and(|upstream| !upstream.options.is_passthrough) {
        let inner = router.for_tunnel(target);
        owner.spawn(|owner| serve(upgrade, inner, destination, owner));
        return Ok(());
    }
    // Here the response can report a failure to connect.
    let (mut instance, lease) = connect(&*destination).await?;
    let mut early = Bytes::new();
    if destination.is_proxy() {
        headers::prepare_request(head, &head.uri.to_string());
        destination.route(head)?;
        early = request_tunnel(&mut instance, &lease.endpoint.address, head).await?;
    }
    owner.spawn(|owner| async move {
        if let Some(Socket { mut stream, unread, .. }) = Socket::upgraded(upgrade, &owner).await
            && stream.write_all(&early).await.is_ok()
        {
            tcp::transfer(stream, unread, (instance, lease), &owner).await;
        }
    });
    Ok(())
}

/// Passes a CONNECT on to the next hop. Returns the bytes of the tunnel that have arrived with its response.
async fn request_tunnel(stream: &mut Stream, hop: &Address, head: &request::Parts) -> Result<Bytes, Refusal> {
    let failed = |error: hyper::Error| {
        let reason = format!("CONNECT failed at the inherited proxy {hop}: {error}");
        Refusal::from(Rejection::new(StatusCode::BAD_GATEWAY, reason))
    };
    let handshake = http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(RequestFirst::new(stream)));
    let (mut sender, connection) = handshake.await.map_err(failed)?;
    let response = async {
        let request = Request::from_parts(head.clone(), Body::default());
        let response = sender.send_request(request).await.map_err(failed)?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let reason =
            format!("the inherited proxy {hop} responded {status}; check its rules, and the credentials in its URL");
        let challenges = response.headers().get_all(header::PROXY_AUTHENTICATE).iter().cloned().collect();
        Err(Refusal { rejection: Rejection::new(status, reason), challenges })
    };
    let ((), parts) = tokio::try_join!(response, async { connection.without_shutdown().await.map_err(failed) })?;
    Ok(parts.read_buf)
}

impl NameRouter {
    fn for_tunnel(&self, target: Target) -> Arc<Self> {
        Arc::new(Self { names: Arc::clone(&self.names), listen: self.listen, tunnel: Some(target) })
    }
}

async fn connect(destination: &dyn Destination) -> Result<(Stream, Lease), Rejection> {
    let Plan { upstream, fallbacks, .. } = destination.route_connection()?;
    Box::pin(tcp::connect(upstream, fallbacks)).await
}

async fn serve(upgrade: OnUpgrade, router: Arc<NameRouter>, destination: Arc<dyn Destination>, owner: Owner) {
    // The client may write, close and exit before an instance is chosen.
    let undelivered = Undelivered::new(&owner, true);
    let Some(mut client) = Socket::upgraded(upgrade, &owner).await else { return };
    if destination.is_http() || timeout(DETECTION_TIMEOUT, detect(&mut client)).await == Ok(Protocol::Http) {
        drop((undelivered, destination));
        let buffers = Arc::clone(&router.names.buffers);
        connection::serve_socket(client, Routing::ByName(router), buffers, owner).await;
    } else if let Ok(instance) = connect(&*destination).await {
        drop((undelivered, destination));
        tcp::transfer(client.stream, client.unread, instance, &owner).await;
    }
}

async fn detect(client: &mut Socket) -> Protocol {
    loop {
        if let Some(protocol) = target::protocol(&client.unread) {
            return protocol;
        }
        if !client.receive().await {
            return Protocol::Tcp;
        }
    }
}
