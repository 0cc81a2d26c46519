//! Sends one HTTP request to an instance, and to others if that fails.

use super::body::Body;
use super::connections::{Owner, Undelivered};
use super::errors::{ForwardError, error_response, hide_proxy_error, is_refusal, reset_reason};
use super::exchange::{self, Exchange, PROGRAM_UNREACHABLE, Upload, UploadWait};
use super::headers;
use super::idle::IdleTimer;
use super::names::tunnel;
use super::router::{ForwardingPolicy, Plan, Rejection, Router, Routing};
use super::time_limit::TimeLimit;
use super::visitors::{Meter, Wait};
use crate::balancer::{Fault, Outcome};
use crate::failover::Fallbacks;
use crate::upstream::{ATTEMPTS_MAX, Delivery, Lease, Upstream};
use http::{Method, Request, Response, StatusCode, Version, header, request};
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::OnUpgrade;
use lictor_runtime::os::clock;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of times that one request is sent.
const SENDS_MAX: usize = 3;
static DEFAULT_POLICY: ForwardingPolicy = ForwardingPolicy::DEFAULT;

/// Marks a response that began after the end of its request's streamed body.
#[derive(Clone, Copy)]
struct CompleteUpload;

/// The result of sending a request to one instance.
struct Attempt {
    result: Result<Response<Body>, ForwardError>,
    /// The request, if it has not left the proxy.
    unsent: Option<Box<Request<Body>>>,
    /// Whether the connection came from the pool, so that the instance may have closed it for being idle.
    reused: bool,
}

/// Routes and forwards a request. Returns the response, and whether the request had fully arrived before that began.
pub(super) async fn forward(
    routing: &Routing,
    request: Request<Incoming>,
    client: Option<IpAddr>,
    owner: &Owner,
) -> (Response<Body>, bool) {
    let undelivered = Undelivered::new(owner, true);
    let (mut head, body) = request.into_parts();
    let is_grpc = headers::is_grpc(head.version, &head.headers);

    let mut hold = owner.visitor().map(|visitor| visitor.begin_request(&head));
    if let Some(mut turn) = owner.visitor().and_then(|visitor| visitor.queue()) {
        turn.join_next().await;
    }
    let reject = |head: &request::Parts, rejection| {
        if let Some(visitor) = owner.visitor() {
            visitor.note_response();
            visitor.note_rejection(head, &rejection);
        }
        error_response(rejection, is_grpc, owner)
    };

    let destination;
    let router: &dyn Router = match routing {
        Routing::Fixed(router) => &**router,
        Routing::ByName(names) if head.method == Method::CONNECT => {
            return (tunnel::respond(names, &mut head, owner).await, false);
        }
        Routing::ByName(names) => {
            destination = match names.select(&mut head).await {
                Ok(destination) => destination,
                Err(rejection) => return (reject(&head, rejection), body.is_end_stream()),
            };
            &*destination
        }
    };

    if let Some(reason) = headers::ambiguity(&head) {
        return (reject(&head, Rejection::new(StatusCode::BAD_REQUEST, reason)), body.is_end_stream());
    }
    let expectation = head.headers.remove(header::EXPECT);
    let expectation = if head.version == Version::HTTP_11 && !body.is_end_stream() { expectation } else { None };
    let upgrade = headers::prepare_request(&mut head, router.service()).map(|upgrade| (upgrade, owner.clone()));
    let Plan { mut upstream, mut fallbacks, forwarding } = match router.route(&mut head) {
        Ok(plan) => plan,
        Err(rejection) => return (reject(&head, rejection), body.is_end_stream()),
    };

    let upstream = &mut upstream;
    let forwarding = forwarding.as_deref().unwrap_or(&DEFAULT_POLICY);
    if let Some(version) = forwarding.version {
        headers::convert_request(&mut head, version, router.service());
    }
    if let Some(client) = client
        && upstream.options.adds_forwarded_for
    {
        headers::add_forwarded_for(&mut head.headers, client);
    }

    let body = match forwarding.retries {
        // Forward `Expect`, so that the instance and not hyper decides whether the upload begins.
        _ if expectation.is_some() && head.version == Version::HTTP_11 => {
            head.headers.extend(expectation.map(|value| (header::EXPECT, value)));
            Ok(Body::streamed(body))
        }
        Some(_) => Box::pin(Body::receive_eagerly(body)).await,
        None => Body::receive(body).await,
    };
    let is_complete = body.as_ref().is_ok_and(Body::is_complete);

    let mut result = match body {
        _ if head.method == Method::CONNECT => Err(ForwardError::Tunnel),
        Ok(mut body) => {
            body.undelivered = Some(undelivered);
            if let Some(hold) = &mut hold {
                hold.add(body.buffered().len());
                hold.visitor().note_drained();
                // Only a service that speaks HTTP/2 can have gRPC's streams, whatever the visitor claims.
                let may_pause = is_grpc && head.version == Version::HTTP_2;
                body.meter = (!is_complete).then(|| Box::new(Meter::upload(hold.visitor(), may_pause)));
            }
            balance(upstream, &mut fallbacks, forwarding, Box::new(Request::from_parts(head, body)), upgrade, owner)
                .await
        }
        Err(error) => Err(ForwardError::RequestBody(error)),
    };

    let is_unserved = match &result {
        Ok(response) => matches!(response.status().as_u16(), 502..=504),
        Err(failure) => matches!(failure, ForwardError::Broken { .. } | ForwardError::Timeout { .. }),
    };
    if is_unserved && !fallbacks.is_empty() {
        upstream.count_unserved();
    }

    let mut error = result.as_ref().ok().and_then(exchange::response_error);
    if let (Ok(response), Some((_, Fault::Program))) = (&mut result, error) {
        // Remove the marker, or a program that relays this response would seem unreachable itself.
        response.headers_mut().remove(PROGRAM_UNREACHABLE);
    }
    let mut response = result.unwrap_or_else(|failure| {
        // A visitor's own mistake must not use up the one line a minute that the log has for real failures.
        if failure.failure().is_some() || owner.visitor().is_none() {
            upstream.failed(&failure);
        }
        match failure.failure() {
            Some(cause) => upstream.count_call(|calls| calls.count_undelivered(cause)),
            None => error = Some((400, Fault::Status(400))),
        }
        failure.response(router, failure.rejection(upstream, forwarding), is_grpc, owner)
    });

    if owner.visitor().is_some() {
        hide_proxy_error(&mut response, owner);
    }
    for changes in &forwarding.response_headers {
        changes.apply(response.headers_mut());
    }
    upstream.count_response(response.status(), error);
    response.body_mut().undelivered = Some(Undelivered::new(owner, true));
    if let Some(mut hold) = hold {
        // An event stream never ends by itself, so an exit does not wait for it.
        if headers::is_event_stream(response.headers()) {
            hold.set_wait(Wait::Tunnel);
        }
        hold.visitor().note_response();
        let streamed = (!response.body().is_complete()).then(|| response.version());
        response.body_mut().meter = Some(Box::new(Meter::download(hold, response.body().buffered().len(), streamed)));
    }
    let was_received = is_complete || response.extensions().get::<CompleteUpload>().is_some();
    (response, was_received)
}

/// Sends a request, with retries and failover. Leaves in `upstream` the target that was tried last.
async fn balance(
    upstream: &mut Arc<Upstream>,
    fallbacks: &mut Fallbacks,
    forwarding: &ForwardingPolicy,
    mut request: Box<Request<Body>>,
    mut upgrade: Option<(OnUpgrade, Owner)>,
    owner: &Owner,
) -> Result<Response<Body>, ForwardError> {
    let mut lease = upstream.pick_preferring(owner.pool().login(&upstream.connector).as_ref())?;
    let mut tried = Vec::new();
    let mut attempts = 0;
    let mut sends = 0;

    let limit = match forwarding.timeout {
        Some(length) => TimeLimit { length, since: Some(clock::now()) },
        None if !upstream.options.limits_grpc
            && !request.body().is_complete()
            && headers::is_grpc(request.version(), request.headers()) =>
        {
            TimeLimit { length: Duration::ZERO, since: None }
        }
        None => TimeLimit { length: upstream.options.response_timeout, since: None },
    };
    let retries = forwarding.retries.as_ref();
    let sends_max = retries.map_or(SENDS_MAX, |retries| retries.count.saturating_add(1));

    loop {
        let is_repeatable = retries.is_some() || request.method().is_idempotent();
        let id = lease.id;
        // In HTTP/2, an instance may refuse a request without processing it, as when it ends the connection.
        let copy = if is_repeatable || request.version() == Version::HTTP_2 { copy_of(&request) } else { None };
        let Attempt { result, unsent, reused } =
            attempt(lease, request, &mut upgrade, limit, forwarding.idle_timeout, owner).await;

        let is_transient = match (&result, retries) {
            (Err(ForwardError::Refused(_)), _) => true,
            _ if !is_repeatable => false,
            (Ok(response), Some(retries)) => retries.covers(response.status(), response.headers()),
            (Ok(response), None) => matches!(response.status().as_u16(), 502..=504),
            (Err(ForwardError::Broken { .. }), _) => retries.is_none_or(|retries| retries.on_reset),
            (Err(_), _) => false,
        };
        let delivery = if unsent.is_some() { Delivery::NotSent } else { Delivery::Sent };
        sends += usize::from(delivery == Delivery::Sent);
        request = match (unsent, copy) {
            (Some(request), _) => request,
            (None, Some(copy)) if is_transient && sends < sends_max => copy,
            _ => return result,
        };
        attempts += 1;

        // A failure on a reused connection does not prove that the instance is gone. It may be tried again if the
        // request was not sent, or if there is no other instance.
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

        let same_target = if attempts < ATTEMPTS_MAX { upstream.retry(&tried, delivery) } else { None };
        let next = same_target.or_else(|| {
            tried = Vec::new();
            attempts = 0;
            match &result {
                Err(ForwardError::Connect(error)) if error.is_shortage() => None,
                Err(ForwardError::Connect(_)) => fallbacks.abandon(upstream),
                _ if is_exhausted => fallbacks.advance(upstream),
                _ => None,
            }
        });
        let Some(next) = next else { return result };
        lease = next;
    }
}

/// A copy of a request, for a retry. `None` if the body is streamed.
fn copy_of(request: &Request<Body>) -> Option<Box<Request<Body>>> {
    let mut copy = Request::new(request.body().try_clone()?);
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    Some(Box::new(copy))
}

async fn attempt(
    mut lease: Lease,
    mut request: Box<Request<Body>>,
    upgrade: &mut Option<(OnUpgrade, Owner)>,
    limit: TimeLimit,
    idle_timeout: Option<Duration>,
    owner: &Owner,
) -> Attempt {
    // Log only the path, since the query may hold secrets.
    if let Some(access) = &mut lease.access {
        access.request = Some(format!("{} {}", request.method(), request.uri().path()));
        if let Some(visitor) = owner.visitor() {
            access.visitor = Some(visitor.address());
            access.host =
                request.headers().get("x-forwarded-host").and_then(|host| host.to_str().ok()).map(str::to_owned);
        }
    }

    let is_repeatable = request.method().is_idempotent() && request.body().is_complete();
    let has_login = headers::has_login(request.headers());
    let idle = lease.endpoint.reuse(request.version(), is_repeatable, has_login, owner);
    let reused = idle.is_some();
    let mut sender = match idle {
        Some(sender) => sender,
        // Boxed, since most requests reuse a connection.
        None => match Box::pin(lease.endpoint.open(request.version(), lease.connect_timeout())).await {
            Ok(sender) => sender,
            Err(error) => {
                error.report(&mut lease);
                return Attempt { result: Err(error.into()), unsent: Some(request), reused };
            }
        },
    };
    if has_login || lease.options().is_passthrough {
        sender = sender.into_private(owner, has_login);
    }

    let mut timer = IdleTimer::new(idle_timeout.unwrap_or_else(|| lease.options().idle_timeout));
    lease.upload = Upload::begin(&mut request, timer.as_ref());
    let expiry = limit.expiry(lease.upload.clone());
    let sent = tokio::select! {
        biased;
        result = sender.send(*request) => Ok(result),
        () = expiry => Err(ForwardError::Timeout { address: lease.endpoint.address.clone(), limit }),
        () = std::future::poll_fn(|context| IdleTimer::poll_expiry(&mut timer, context)) => Err(ForwardError::Idle(lease.endpoint.address.clone())),
    };

    let (error, unsent) = match sent {
        Ok(Ok(response)) => {
            let (mut head, body) = response.into_parts();
            if lease.awaited() == Some(UploadWait::Response) {
                head.extensions.insert(CompleteUpload);
            }
            let result = match Body::receive(body).await {
                Ok(body) => Ok(Exchange::respond(lease, sender, timer, Response::from_parts(head, body), upgrade)),
                Err(source) => {
                    lease.failed(Fault::Broken);
                    Err(ForwardError::Broken { address: lease.endpoint.address.clone(), source })
                }
            };
            return Attempt { result, unsent: None, reused };
        }
        Ok(Err(mut error)) => {
            let unsent = error.take_message().map(Box::new);
            (error.into_error(), unsent)
        }
        Err(failure) => {
            lease.failed(Fault::Timeout);
            return Attempt { result: Err(failure), unsent: None, reused };
        }
    };

    let address = lease.endpoint.address.clone();
    let is_refused = is_refusal(&error);
    let awaits_client = lease.awaited() == Some(UploadWait::Client);
    let is_broken_upload = error.is_user() && awaits_client;
    // An instance may have its own deadline for a visitor's upload.
    let is_clients_fault = error.is_user() || (awaits_client && owner.visitor().is_some());
    if reused && reset_reason(&error) == Some(h2::Reason::REFUSED_STREAM) {
        lease.report(|_| Outcome::Error);
    } else if is_clients_fault || (reused && (is_refused || unsent.is_some())) {
        // Neither a client's broken upload nor the orderly end of a connection is the instance's fault.
        lease.discard();
    } else {
        lease.failed(Fault::Broken);
    }

    let failure = if is_refused {
        ForwardError::Refused(address)
    } else if is_broken_upload {
        ForwardError::RequestBody(error.into())
    } else {
        ForwardError::Broken { address, source: error.into() }
    };
    Attempt { result: Err(failure), unsent, reused }
}
