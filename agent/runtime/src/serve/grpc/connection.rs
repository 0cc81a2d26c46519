//! Accepts gRPC connections, and routes their calls.

use super::discovery::DiscoveryStream;
use super::status::{Code, Status};
use super::stream::XdsStream;
use super::watches::Watches;
use crate::driver::dispatch::Dispatcher;
use crate::net::listener;
use crate::os::task;
use crate::os::throttle::throttled;
use crate::os::unix_socket::UnixListener;
use crate::tls::{Stream, Tls};
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use http::{HeaderValue, Request, Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_config::GrpcConfig;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

const ADS: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
const DELTA: &str = "DeltaAggregatedResources";
/// Maximum number of gRPC connections. Each proxy, and each target of a gRPC client, needs one with one stream.
const CONNECTIONS_MAX: usize = 4096;
const STREAMS_MAX: usize = 4096;
const STREAMS_PER_CONNECTION: u32 = 16;
/// Maximum size of a request's headers, and the flow-control window of a stream, in bytes.
const BUFFER_SIZE: u32 = 64 << 10;
/// A connection is checked this often, and closed if it has no stream.
const IDLE_CHECK: Duration = Duration::from_secs(30);
/// How long a refusal waits for the first message of its request.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// An open gRPC connection. Each of its streams holds an `Arc` to it, so the reference count shows if it is idle.
struct Connection {
    _permit: OwnedSemaphorePermit,
    /// Triggers a GOAWAY, so that the client reconnects and a load balancer can choose another server.
    go_away: Notify,
}

enum Protocol {
    Delta(Box<XdsStream>),
    StateOfTheWorld(Box<DiscoveryStream>),
}

impl Protocol {
    async fn response(&mut self) -> Result<Bytes, Status> {
        match self {
            Self::Delta(stream) => stream.response().await,
            Self::StateOfTheWorld(stream) => stream.response().await,
        }
    }
}

/// What all gRPC ports of an agent share.
pub(super) struct Server {
    watches: Arc<Watches>,
    dns: Arc<ArcSwap<lictor_dns::Settings>>,
    http2: http2::Builder<task::Executor>,
    handshake_timeout: Duration,
    connections: Arc<Semaphore>,
    streams: Arc<Semaphore>,
}

impl Server {
    pub(super) fn new(
        dispatcher: Arc<Dispatcher>,
        dns: Arc<ArcSwap<lictor_dns::Settings>>,
        config: &GrpcConfig,
    ) -> Self {
        let (interval, timeout) = config.keepalive();
        let mut http2 = http2::Builder::new(task::Executor);
        http2.timer(TokioTimer::new()).keep_alive_interval(interval).keep_alive_timeout(timeout);
        http2.max_concurrent_streams(STREAMS_PER_CONNECTION).max_header_list_size(BUFFER_SIZE);
        http2.initial_stream_window_size(BUFFER_SIZE);
        Self {
            handshake_timeout: dispatcher.handle.facts.config.limits.https_handshake,
            watches: Arc::new(Watches::new(dispatcher)),
            dns,
            http2,
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }

    pub(super) async fn serve_tcp(self: Arc<Self>, listener: TcpListener, tls: Option<Arc<Tls>>) {
        loop {
            let (stream, _) = listener::next_client(|| listener.accept()).await;
            let Some(permit) = self.connection_permit() else { continue };
            let _ = stream.set_nodelay(true);
            let server = Arc::clone(&self);
            let tls = tls.clone();
            task::spawn(async move {
                let Some(tls) = tls else { return server.serve(Box::new(stream), permit).await };
                if let Some((stream, session)) = tls.accept_grpc(stream, server.handshake_timeout).await {
                    tokio::select! {
                        () = server.serve(Box::new(stream), permit) => {}
                        () = session.ended(&tls) => {}
                    }
                }
            });
        }
    }

    pub(super) async fn serve_unix(self: Arc<Self>, listener: UnixListener) {
        loop {
            let (stream, _) = listener::next_client(|| listener.accept()).await;
            if let Some(permit) = self.connection_permit() {
                task::spawn(Arc::clone(&self).serve(Box::new(stream), permit));
            }
        }
    }

    fn connection_permit(&self) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.connections).try_acquire_owned().ok();
        if permit.is_none() {
            throttled!(
                warn,
                "closed a gRPC connection: {CONNECTIONS_MAX} are open; spread the proxies over more agents"
            );
        }
        permit
    }

    async fn serve(self: Arc<Self>, stream: Box<dyn Stream>, permit: OwnedSemaphorePermit) {
        let connection = Arc::new(Connection { _permit: permit, go_away: Notify::new() });
        let service =
            service_fn(|request| Arc::clone(&self).call(request, Arc::clone(&connection)).map(Ok::<_, Infallible>));
        let mut idle = pin!(async {
            tokio::time::sleep(IDLE_CHECK).await;
            while Arc::strong_count(&connection) > 1 {
                tokio::time::sleep(IDLE_CHECK).await;
            }
        });
        let mut serving = pin!(self.http2.serve_connection(TokioIo::new(stream), service));
        loop {
            tokio::select! {
                _ = &mut serving => return,
                () = &mut idle => return,
                () = connection.go_away.notified() => serving.as_mut().graceful_shutdown(),
            }
        }
    }

    async fn call(self: Arc<Self>, request: Request<Incoming>, connection: Arc<Connection>) -> Response<Body> {
        let mut response = match self.route(request.uri().path()) {
            Ok(permit) => Response::new(self.stream(request, connection, permit)),
            Err(status) => {
                // A response before the request's first message resets the stream, and some clients then drop the status.
                let _ = tokio::time::timeout(REFUSAL_DELAY, request.into_body().frame()).await;
                let mut response = Response::new(Empty::new().boxed_unsync());
                *response.headers_mut() = status.trailers();
                response
            }
        };
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    }

    /// Admits an xDS stream, and refuses every other call.
    fn route(&self, path: &str) -> Result<OwnedSemaphorePermit, Status> {
        let path = path.trim_start_matches('/');
        match path.split_once('/').unwrap_or((path, "")) {
            (ADS, DELTA | "StreamAggregatedResources") => {}
            (ADS, method) => return Err(Status::new(Code::Unimplemented, format!("unknown method {method}"))),
            (service, _) => return Err(Status::new(Code::Unimplemented, format!("unknown service {service}"))),
        }
        Arc::clone(&self.streams).try_acquire_owned().map_err(|_exhausted| {
            let message = format!("this agent serves {STREAMS_MAX} xDS streams already; use another agent");
            Status::new(Code::ResourceExhausted, message)
        })
    }

    fn stream(&self, request: Request<Incoming>, connection: Arc<Connection>, permit: OwnedSemaphorePermit) -> Body {
        let token = request.headers().get("x-consul-token").map_or(&[][..], HeaderValue::as_bytes);
        let token = String::from_utf8_lossy(token).into_owned().into();
        let is_delta = request.uri().path().ends_with(DELTA);
        let body = request.into_body();

        let watches = Arc::clone(&self.watches);
        let stream = if is_delta {
            Protocol::Delta(Box::new(XdsStream::new(watches, token, body)))
        } else {
            Protocol::StateOfTheWorld(Box::new(DiscoveryStream::new(watches, Arc::clone(&self.dns), token, body)))
        };

        // hyper polls the body only while the proxy reads it, and drops it when the proxy is gone.
        let frames = stream::unfold(Some((stream, connection, permit)), async |mut open| {
            let (stream, connection, _permit) = open.as_mut()?;
            match stream.response().await {
                Ok(response) => Some((Ok(Frame::data(response)), open)),
                Err(status) => {
                    if status.code == Code::Unavailable {
                        connection.go_away.notify_one();
                    }
                    Some((Ok(Frame::trailers(status.trailers())), None))
                }
            }
        });
        StreamBody::new(frames).boxed_unsync()
    }
}
