//! Sends one HTTP request to an instance, and to others if that fails.

use super::body::Body;
use super::endpoint::{ConnectError, Sender};
use super::relay::relay;
use super::{headers, text};
use crate::balancer::Address;
use crate::upstream::{ATTEMPTS_MAX, Delivery, Lease, NoInstance, Upstream};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use lictor_base::time::format_duration;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of times that one request is sent.
const SENDS_MAX: usize = 3;
const GRPC_UNAVAILABLE: &str = "14";
const GRPC_ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    NoInstance(#[from] NoInstance),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("the request to {address} failed: {}", innermost(.source))]
    Broken { address: Address, source: hyper::Error },
    #[error("{0} has refused the request without processing it")]
    Refused(Address),
    #[error("{address} did not respond within -response-timeout={}", format_duration(*.limit))]
    Timeout { address: Address, limit: Duration },
    #[error("the request's body is incomplete: {0}")]
    RequestBody(hyper::Error),
    #[error("CONNECT is not supported; use -upstream for TCP")]
    Tunnel,
}

/// hyper's own texts are general, such as "connection error".
fn innermost(error: &hyper::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

/// Marks a response that is to be replaced by REFUSED_STREAM, so that the client knows that it may repeat its request.
#[derive(Clone, Copy)]
pub(super) struct RefusedStream;

/// The result of sending a request to one instance.
struct Attempt {
    result: Result<Response<Body>, Failure>,
    /// The request, if it has not left the proxy.
    unsent: Option<Request<Body>>,
    /// The connection had served other requests. The instance may have closed it for being idle.
    reused: bool,
}

/// Also returns whether the request was received completely before it was forwarded.
pub(super) async fn forward(upstream: &Arc<Upstream>, request: Request<Incoming>) -> (Response<Body>, bool) {
    let (mut head, body) = request.into_parts();
    let content_type = head.headers.get(header::CONTENT_TYPE).filter(|_| head.version == Version::HTTP_2);
    let is_grpc = content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    let upgrade = headers::prepare_request(&mut head, &upstream.spec.service);
    let body = Body::receive(body).await;
    let is_complete = body.as_ref().is_ok_and(Body::is_complete);
    let result = match body {
        _ if head.method == Method::CONNECT => Err(Failure::Tunnel),
        Ok(body) => balance(upstream, Request::from_parts(head, body), upgrade).await,
        Err(error) => Err(Failure::RequestBody(error)),
    };
    let response = result.unwrap_or_else(|failure| {
        upstream.failed(&failure);
        let mut response = error_response(upstream, &failure, is_grpc);
        if matches!(failure, Failure::Refused(_)) {
            response.extensions_mut().insert(RefusedStream);
        }
        response
    });
    upstream.count(|counters| counters.record_response(response.status()));
    (response, is_complete)
}

async fn balance(
    upstream: &Arc<Upstream>,
    mut request: Request<Body>,
    mut upgrade: Option<OnUpgrade>,
) -> Result<Response<Body>, Failure> {
    let mut lease = upstream.pick()?;
    let (mut tried, mut attempts, mut sends) = (Vec::new(), 0, 0);
    loop {
        let (id, copy) = (lease.id, repeatable_copy(&request));
        let Attempt { result, unsent, reused } = attempt(lease, request, &mut upgrade, upstream.response_timeout).await;
        let is_transient = match &result {
            Ok(response) => matches!(response.status().as_u16(), 502..=504),
            Err(failure) => matches!(failure, Failure::Broken { .. } | Failure::Refused(_)),
        };
        let delivery = if unsent.is_some() { Delivery::NotSent } else { Delivery::Sent };
        sends += usize::from(delivery == Delivery::Sent);
        request = match (unsent, copy) {
            (Some(request), _) => request,
            (None, Some(copy)) if is_transient && sends < SENDS_MAX => copy,
            _ => return result,
        };
        attempts += 1;
        if attempts == ATTEMPTS_MAX {
            return result;
        }
        // The end of an old connection does not mean that its instance is gone. It is avoided if it may be dying, unless
        // there is no other.
        let may_reconnect =
            reused && result.is_err() && (delivery == Delivery::NotSent || upstream.size() <= tried.len() + 1);
        if !may_reconnect {
            tried.push(id);
        }
        let Some(next) = upstream.retry(&tried, delivery) else { return result };
        lease = next;
    }
}

/// A copy of a request that may be sent twice.
fn repeatable_copy(request: &Request<Body>) -> Option<Request<Body>> {
    let mut copy = Request::new(request.body().try_clone().filter(|_| request.method().is_idempotent())?);
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}

async fn attempt(
    mut lease: Lease,
    request: Request<Body>,
    upgrade: &mut Option<OnUpgrade>,
    limit: Duration,
) -> Attempt {
    let idle = lease.endpoint.reuse(request.version());
    let reused = idle.is_some();
    let mut sender = match idle {
        Some(sender) => sender,
        // Boxed, since most requests reuse a connection.
        None => match Box::pin(lease.endpoint.open(request.version())).await {
            Ok(sender) => sender,
            Err(error) => {
                lease.failed();
                return Attempt { result: Err(error.into()), unsent: Some(request), reused };
            }
        },
    };
    // An upload or a stream may take any time before its response begins.
    let limit = if request.body().is_complete() && !limit.is_zero() { limit } else { Duration::MAX };
    let (error, unsent) = match tokio::time::timeout(limit, sender.send(request)).await {
        Ok(Ok(response)) => {
            let exchange = Exchange { lease, sender: Some(sender) };
            return Attempt { result: exchange.finish(response, upgrade).await, unsent: None, reused };
        }
        Ok(Err(mut error)) => {
            let unsent = error.take_message();
            (error.into_error(), unsent)
        }
        Err(_elapsed) => {
            lease.failed();
            let failure = Failure::Timeout { address: lease.endpoint.address.clone(), limit };
            return Attempt { result: Err(failure), unsent: None, reused };
        }
    };
    let (address, is_refused) = (lease.endpoint.address.clone(), is_refusal(&error));
    // Neither a client's broken upload nor the orderly end of a connection is the instance's fault.
    if error.is_user() || (reused && (is_refused || unsent.is_some())) {
        lease.discard();
    } else {
        lease.failed();
    }
    let failure = if is_refused { Failure::Refused(address) } else { Failure::Broken { address, source: error } };
    Attempt { result: Err(failure), unsent, reused }
}

/// Whether an HTTP/2 server has declared that it has not processed the request (RFC 9113, section 8.7).
fn is_refusal(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.is_some_and(|cause| match cause.reason() {
        Some(h2::Reason::NO_ERROR) => cause.is_go_away() && cause.is_remote(),
        Some(h2::Reason::REFUSED_STREAM) => cause.is_reset() && cause.is_remote(),
        _ => false,
    })
}

/// A request whose response has begun. Dropping it returns the connection to the pool.
struct Exchange {
    lease: Lease,
    sender: Option<Sender>,
}

impl Exchange {
    async fn finish(
        mut self,
        response: Response<Incoming>,
        upgrade: &mut Option<OnUpgrade>,
    ) -> Result<Response<Body>, Failure> {
        let (mut head, body) = response.into_parts();
        let mut body = Body::receive(body).await.map_err(|source| {
            self.lease.failed();
            Failure::Broken { address: self.lease.endpoint.address.clone(), source }
        })?;
        let is_unavailable = head.headers.get("grpc-status").is_some_and(|status| status == GRPC_UNAVAILABLE);
        if is_unavailable || (head.status.is_server_error() && head.status != StatusCode::NOT_IMPLEMENTED) {
            self.lease.failed();
        } else {
            self.lease.succeeded();
        }
        headers::prepare_response(&mut head);
        match head.extensions.remove::<OnUpgrade>().and_then(|instance| Some((upgrade.take()?, instance))) {
            Some((client, instance)) => drop(tokio::spawn(self.tunnel(client, instance))),
            None => body.hold(self),
        }
        Ok(Response::from_parts(head, body))
    }

    async fn tunnel(self, client: OnUpgrade, instance: OnUpgrade) {
        if let Ok((client, instance)) = tokio::try_join!(client, instance) {
            relay(TokioIo::new(client), TokioIo::new(instance)).await;
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take() {
            self.lease.endpoint.recycle(sender);
        }
    }
}

fn error_response(upstream: &Upstream, failure: &Failure, is_grpc: bool) -> Response<Body> {
    let message = format!("lictor sidecar: upstream {:?}: {failure}", upstream.spec.to_string());
    if is_grpc {
        // gRPC clients show only these headers. The status has to be 200, and the body empty.
        let mut response = text(StatusCode::OK, "application/grpc", String::new());
        let message = HeaderValue::try_from(utf8_percent_encode(&message, GRPC_ESCAPED).to_string());
        response.headers_mut().insert("grpc-status", HeaderValue::from_static(GRPC_UNAVAILABLE));
        response.headers_mut().extend(message.map(|message| (http::HeaderName::from_static("grpc-message"), message)));
        return response;
    }
    let status = match failure {
        Failure::NoInstance(_) | Failure::Connect(_) | Failure::Refused(_) => StatusCode::SERVICE_UNAVAILABLE,
        Failure::Broken { .. } => StatusCode::BAD_GATEWAY,
        Failure::Timeout { .. } => StatusCode::GATEWAY_TIMEOUT,
        Failure::RequestBody(_) => StatusCode::BAD_REQUEST,
        Failure::Tunnel => StatusCode::NOT_IMPLEMENTED,
    };
    text(status, "text/plain; charset=utf-8", message + "\n")
}
