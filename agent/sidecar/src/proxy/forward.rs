//! Sends one HTTP request to an instance, and to others if that fails.

use super::body::Body;
use super::endpoint::{ConnectError, Sender};
use super::relay::relay;
use super::router::{Handling, Plan, Rejection, Router};
use super::{headers, text};
use crate::balancer::Address;
use crate::failover::Fallbacks;
use crate::upstream::{ATTEMPTS_MAX, Delivery, Lease, NoInstance, Upstream};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use lictor_base::time::{Instant, format_duration};
use lictor_runtime::os::clock;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum number of times that one request is sent.
const SENDS_MAX: usize = 3;
static PLAIN: Handling = Handling::DEFAULT;
const GRPC_PERMISSION_DENIED: &str = "7";
const GRPC_INTERNAL: &str = "13";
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
    #[error("{address} did not respond within {}={}", .limit.setting(), format_duration(.limit.length))]
    Timeout { address: Address, limit: TimeLimit },
    #[error("the request's body is incomplete: {0}")]
    RequestBody(hyper::Error),
    #[error("CONNECT is not supported; use -upstream for TCP")]
    Tunnel,
}

impl Failure {
    fn rejection(&self, upstream: &Upstream) -> Rejection {
        let status = match self {
            Self::NoInstance(_) | Self::Connect(_) | Self::Refused(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Broken { .. } => StatusCode::BAD_GATEWAY,
            Self::Timeout { .. } => StatusCode::GATEWAY_TIMEOUT,
            Self::RequestBody(_) => StatusCode::BAD_REQUEST,
            Self::Tunnel => StatusCode::NOT_IMPLEMENTED,
        };
        Rejection::new(status, format!("upstream {:?}: {self}", upstream.spec.to_string()))
    }
}

/// hyper's own texts are general, such as "connection error".
fn innermost(error: &hyper::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

/// Marks a response that is to be replaced by REFUSED_STREAM, so that the client knows that it may repeat its request.
#[derive(Clone, Copy)]
pub(super) struct RefusedStream;

/// How long a response's header may take.
#[derive(Clone, Copy, Debug)]
struct TimeLimit {
    /// Zero for no limit.
    length: Duration,
    /// A route's limit covers all attempts, from this time. The upstream's applies to each.
    since: Option<Instant>,
}

impl TimeLimit {
    const fn setting(self) -> &'static str {
        if self.since.is_some() { "RequestTimeout" } else { "-response-timeout" }
    }

    /// Resolves when the time is up. An upload or a stream may take any time, so only a route's limit applies to it, and
    /// only from its end.
    fn expiry(self, body: &mut Body) -> impl Future<Output = ()> + use<> {
        let is_limited = !self.length.is_zero() && (body.is_complete() || self.since.is_some());
        let upload = (is_limited && !body.is_complete()).then(|| {
            let (guard, upload) = oneshot::channel::<()>();
            body.hold(guard);
            upload
        });
        let spent = self.since.map_or(Duration::ZERO, |since| clock::now().since(since));
        async move {
            if !is_limited {
                return std::future::pending().await;
            }
            if let Some(upload) = upload {
                let _ = upload.await;
            }
            tokio::time::sleep(self.length.saturating_sub(spent)).await;
        }
    }
}

/// The result of sending a request to one instance.
struct Attempt {
    result: Result<Response<Body>, Failure>,
    /// The request, if it has not left the proxy.
    unsent: Option<Request<Body>>,
    /// The connection had served other requests. The instance may have closed it for being idle.
    reused: bool,
}

/// Also returns whether the request was received completely before it was forwarded.
pub(super) async fn forward(router: &dyn Router, request: Request<Incoming>) -> (Response<Body>, bool) {
    let (mut head, body) = request.into_parts();
    let content_type = head.headers.get(header::CONTENT_TYPE).filter(|_| head.version == Version::HTTP_2);
    let is_grpc = content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    let upgrade = headers::prepare_request(&mut head, router.service());
    let Plan { mut upstream, mut fallbacks, handling } = match router.route(&mut head) {
        Ok(plan) => plan,
        Err(rejection) => return (error_response(rejection, is_grpc), body.is_end_stream()),
    };
    let (upstream, handling) = (&mut upstream, handling.as_deref().unwrap_or(&PLAIN));
    if let Some(version) = handling.version {
        headers::convert_request(&mut head, version, router.service());
    }
    let body = match handling.retries {
        Some(_) => Box::pin(Body::receive_eagerly(body)).await,
        None => Body::receive(body).await,
    };
    let is_complete = body.as_ref().is_ok_and(Body::is_complete);
    let result = match body {
        _ if head.method == Method::CONNECT => Err(Failure::Tunnel),
        Ok(body) => balance(upstream, &mut fallbacks, handling, Request::from_parts(head, body), upgrade).await,
        Err(error) => Err(Failure::RequestBody(error)),
    };
    let is_unserved = match &result {
        Ok(response) => matches!(response.status().as_u16(), 502..=504),
        Err(failure) => matches!(failure, Failure::Broken { .. } | Failure::Timeout { .. }),
    };
    if is_unserved && !fallbacks.is_empty() {
        upstream.count_unserved();
    }
    let mut response = result.unwrap_or_else(|failure| {
        upstream.failed(&failure);
        let mut response = error_response(failure.rejection(upstream), is_grpc);
        if matches!(failure, Failure::Refused(_)) {
            response.extensions_mut().insert(RefusedStream);
        }
        response
    });
    handling.response_headers.iter().for_each(|changes| changes.apply(response.headers_mut()));
    upstream.count(|counters| counters.record_response(response.status()));
    (response, is_complete)
}

/// Leaves in `upstream` the target that was tried last.
async fn balance(
    upstream: &mut Arc<Upstream>,
    fallbacks: &mut Fallbacks,
    handling: &Handling,
    mut request: Request<Body>,
    mut upgrade: Option<OnUpgrade>,
) -> Result<Response<Body>, Failure> {
    let mut lease = upstream.pick()?;
    let (mut tried, mut attempts, mut sends) = (Vec::new(), 0, 0);
    let limit = match handling.timeout {
        Some(length) => TimeLimit { length, since: Some(clock::now()) },
        None => TimeLimit { length: upstream.response_timeout, since: None },
    };
    let retries = handling.retries.as_ref();
    let sends_max = retries.map_or(SENDS_MAX, |retries| retries.count.saturating_add(1));
    loop {
        let is_repeatable = retries.is_some() || request.method().is_idempotent();
        let (id, copy) = (lease.id, is_repeatable.then(|| copy_of(&request)).flatten());
        let Attempt { result, unsent, reused } = attempt(lease, request, &mut upgrade, limit).await;
        let is_transient = match (&result, retries) {
            (Ok(response), Some(retries)) => retries.covers(response.status(), response.headers()),
            (Ok(response), None) => matches!(response.status().as_u16(), 502..=504),
            (Err(Failure::Broken { .. }), _) => retries.is_none_or(|retries| retries.on_reset),
            (Err(failure), _) => matches!(failure, Failure::Refused(_)),
        };
        let delivery = if unsent.is_some() { Delivery::NotSent } else { Delivery::Sent };
        sends += usize::from(delivery == Delivery::Sent);
        request = match (unsent, copy) {
            (Some(request), _) => request,
            (None, Some(copy)) if is_transient && sends < sends_max => copy,
            _ => return result,
        };
        attempts += 1;
        // The end of an old connection does not mean that its instance is gone. It is avoided if it may be dying, unless
        // there is no other.
        let may_reconnect =
            reused && result.is_err() && (delivery == Delivery::NotSent || upstream.size() <= tried.len() + 1);
        if !may_reconnect {
            tried.push(id);
        }
        let is_exhausted = tried.len() >= upstream.size();
        // A route's retries also apply where there is no other instance.
        if retries.is_some() && delivery == Delivery::Sent && is_exhausted {
            tried.clear();
        }
        let next = (attempts < ATTEMPTS_MAX).then(|| upstream.retry(&tried, delivery)).flatten().or_else(|| {
            (tried, attempts) = (Vec::new(), 0);
            match result {
                Err(Failure::Connect(_)) => fallbacks.abandon(upstream),
                _ if is_exhausted => fallbacks.advance(upstream),
                _ => None,
            }
        });
        let Some(next) = next else { return result };
        lease = next;
    }
}

/// `None` if the body is streamed.
fn copy_of(request: &Request<Body>) -> Option<Request<Body>> {
    let mut copy = Request::new(request.body().try_clone()?);
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}

async fn attempt(
    mut lease: Lease,
    mut request: Request<Body>,
    upgrade: &mut Option<OnUpgrade>,
    limit: TimeLimit,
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
    let expiry = limit.expiry(request.body_mut());
    let sent = tokio::select! {
        biased;
        result = sender.send(request) => Some(result),
        () = expiry => None,
    };
    let (error, unsent) = match sent {
        Some(Ok(response)) => {
            let exchange = Exchange { lease, sender: Some(sender) };
            return Attempt { result: exchange.finish(response, upgrade).await, unsent: None, reused };
        }
        Some(Err(mut error)) => {
            let unsent = error.take_message();
            (error.into_error(), unsent)
        }
        None => {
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

fn error_response(rejection: Rejection, is_grpc: bool) -> Response<Body> {
    let Rejection { status, reason, location } = rejection;
    let message = format!("lictor sidecar: {reason}");
    if is_grpc {
        let code = match status {
            StatusCode::FORBIDDEN => GRPC_PERMISSION_DENIED,
            _ if status.is_server_error() => GRPC_UNAVAILABLE,
            _ => GRPC_INTERNAL,
        };
        // gRPC clients show only these headers. The status has to be 200, and the body empty.
        let mut response = text(StatusCode::OK, "application/grpc", String::new());
        let message = HeaderValue::try_from(utf8_percent_encode(&message, GRPC_ESCAPED).to_string());
        response.headers_mut().insert("grpc-status", HeaderValue::from_static(code));
        response.headers_mut().extend(message.map(|message| (http::HeaderName::from_static("grpc-message"), message)));
        return response;
    }
    let mut response = text(status, "text/plain; charset=utf-8", message + "\n");
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    response
}
