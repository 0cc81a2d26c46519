//! Serves one HTTP connection of a client.
//!
//! hyper keeps at least 16 KiB of buffers for an HTTP/1 connection. So that thousands of idle connections cost little,
//! only a limited number of busy ones stays with hyper. Any other socket is taken back after each response, and handed
//! over again when the next request arrives.

use super::batch::BatchedSocket;
use super::body::{Body, BodyError, NextFrame};
use super::connections::{Owner, SETTLE_TIME, Undelivered};
use super::errors::StreamReset;
use super::forward::forward;
use super::headers::escape_target;
use super::names::protocol;
use super::router::{Router, Routing};
use super::stream::Stream;
use super::trailers::Trailers;
use super::visitors::frames::FrameCounter;
use super::visitors::{self, StreamExecutor, Visitor, Wait};
use super::{CLIENT_STREAMS_MAX, CONNECTION_WINDOW, HEADER_BYTES_MAX, STREAM_WINDOW};
use crate::settings::Protocol;
use bytes::{Buf as _, Bytes};
use futures_util::future::{BoxFuture, Either, FutureExt as _};
use http::{Request, Response, StatusCode};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use lictor_base::sync::lock;
use lictor_runtime::limits::HEADERS_MAX;
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::sync::Semaphore;

/// How the preface of HTTP/2 begins. No HTTP/1 request has this method.
const HTTP2_START: &[u8] = b"PRI ";
const CANCELLED_MAX: usize = 10_000;
/// How long the rest of a refused upload is read, since a close would reset the connection before the response is read.
const LINGER_TIME: Duration = Duration::from_secs(5);
/// The delay before a request whose client has gone is cancelled. In HTTP/2, cancelling discards unread data.
const CANCEL_DELAY: Duration = Duration::from_secs(1);
/// How long a connection keeps its permit for hyper's buffers, so that one which has become idle leaves it to a busy one.
const PERMIT_TIME: Duration = Duration::from_secs(1);
const READ_SIZE: usize = 8 << 10;
/// The memory of hyper's buffers and tables for one connection, in bytes.
const HTTP1_COST: usize = 16 << 10;
const HTTP2_COST: usize = 48 << 10;

/// Serves a client's HTTP connection. `buffers` has a permit for each idle connection that may keep hyper's buffers.
pub(crate) fn serve(
    stream: Stream,
    router: Arc<dyn Router>,
    buffers: Arc<Semaphore>,
    owner: Owner,
) -> impl Future<Output = ()> {
    let client = Socket::new(stream, Bytes::new(), &owner);
    let routing = Routing::Fixed(Arc::clone(&router));
    serve_socket(client, routing, buffers, owner, move || router.record_not_http())
}

/// Serves HTTP on a socket. Calls `on_not_http` if the client sends another protocol, but not if it sends nothing.
pub(super) async fn serve_socket(
    mut client: Socket,
    routing: Routing,
    buffers: Arc<Semaphore>,
    owner: Owner,
    on_not_http: impl FnOnce(),
) {
    client.address = client.stream.socket().peer_addr().ok().map(|address| address.ip());
    while client.unread.len() < HTTP2_START.len() {
        if !client.receive().await {
            if is_other_protocol(&client.unread) {
                on_not_http();
            }
            return;
        }
    }
    // Both are boxed, so that an idle connection does not keep their memory.
    if client.unread.starts_with(HTTP2_START) || (owner.visitor().is_some() && client.stream.has_negotiated_http2()) {
        return Box::pin(serve_http2(client, routing, &owner)).await;
    }

    // Report another protocol only if hyper finds no request either: it accepts more, such as a lower-case method.
    let doubtful = is_other_protocol(&client.unread).then(|| Arc::clone(&client.activity));
    while let Some(idle) = Box::pin(serve_http1(client, &routing, &buffers, &owner)).await {
        client = idle;
        if !client.unread.is_empty() {
            continue;
        }
        let closing = std::future::poll_fn(|_| if owner.is_closing() { Poll::Ready(false) } else { Poll::Pending });
        let has_request = tokio::select! {
            biased;
            has_request = client.receive() => has_request,
            has_request = closing => has_request,
        };
        if !has_request {
            // As hyper does: TLS needs its alert, and a plain close could reset the end of the last response.
            let _ = Box::pin(tokio::time::timeout(LINGER_TIME, client.shutdown())).await;
            return;
        }
    }
    if doubtful.is_some_and(|activity| !activity.has_had_request.load(Relaxed)) {
        on_not_http();
    }
}

/// Whether a client's first bytes are not HTTP. Empty lines may precede a request (RFC 9112, section 2.2).
fn is_other_protocol(start: &[u8]) -> bool {
    protocol(start.trim_ascii_start()) == Some(Protocol::Tcp)
}

async fn serve_http2(mut client: Socket, routing: Routing, owner: &Owner) {
    let address = client.address;
    let service = service_fn(|request: Request<Incoming>| {
        let is_head = request.method() == http::Method::HEAD;
        let routing = routing.clone();
        let owner = owner.clone();
        async move {
            let (response, _) = forward(&routing, request, address, &owner).await;
            match response.extensions().get() {
                Some(StreamReset(reason)) => Err(h2::Error::from(*reason)),
                // Drop the body for HEAD: in HTTP/2, hyper would send the text of the proxy's own errors.
                None if is_head && response.body().is_complete() => Ok(response.map(|_| Body::default())),
                None => Ok(response),
            }
        }
    });

    let mut builder = http2::Builder::new(StreamExecutor(owner.visitor().cloned()));
    builder.max_concurrent_streams(CLIENT_STREAMS_MAX).max_header_list_size(HEADER_BYTES_MAX).auto_date_header(false);
    builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    let _buffers = owner.hold(HTTP2_COST, Wait::Nothing);
    if let Some(visitor) = owner.visitor() {
        visitor.begin_http2();
        client.frames = Some(Box::new((FrameCounter::new(), Arc::clone(visitor))));
        // A browser cancels all its requests when it leaves a page.
        builder
            .max_concurrent_streams(visitors::STREAMS_MAX)
            .max_pending_accept_reset_streams(visitors::STREAMS_MAX as usize);
    } else {
        // A fan-out cancels many calls at once, which h2 would take for an attack.
        builder.max_pending_accept_reset_streams(CANCELLED_MAX).max_local_error_reset_streams(None);
    }

    let client = Mutex::new(client);
    let socket = BatchedSocket(&client);
    let mut connection = builder.serve_connection(TokioIo::new(socket), service);
    let mut is_closing = false;
    let served = std::future::poll_fn(|context| {
        if owner.is_closing() && !std::mem::replace(&mut is_closing, true) {
            Pin::new(&mut connection).graceful_shutdown();
        }
        // An error concerns only this client.
        let has_ended = Pin::new(&mut connection).poll(context).is_ready();
        let has_failed = matches!(socket.poll_send(context), Poll::Ready(Err(_)));
        if has_ended || has_failed { Poll::Ready(()) } else { Poll::Pending }
    });
    served.await;
    drop(connection);

    // Keep reading: the client acknowledges the last responses, and a closed socket would reply with a reset.
    if is_closing {
        let mut client = client.into_inner().unwrap_or_else(PoisonError::into_inner);
        client.discard_input().await;
    }
}

/// Serves HTTP/1 requests. Returns the socket once it is idle and has no permit from `buffers`, or `None` if the
/// connection has ended or become a tunnel.
async fn serve_http1(mut client: Socket, routing: &Routing, buffers: &Semaphore, owner: &Owner) -> Option<Socket> {
    let activity = Arc::clone(&client.activity);
    // Many connections have only one request.
    let permit = if activity.has_had_request.load(Relaxed) { buffers.try_acquire().ok() } else { None };
    let mut expiry = pin!(tokio::time::sleep(PERMIT_TIME));
    let mut may_stay = |context: &mut Context<'_>| {
        permit.is_some() && !owner.is_closing() && expiry.as_mut().poll(context).is_pending()
    };
    let address = client.address;
    if let Some(escaped) = escape_target(&client.unread) {
        client.unread = escaped.into();
    }
    activity.is_reusable.store(false, Relaxed);

    let abandoned = Mutex::new(None);
    let upgrade = Mutex::new(None);
    let service = service_fn(|request: Request<Incoming>| {
        if let Some(requested) = request.extensions().get::<OnUpgrade>() {
            *lock(&upgrade) = Some(requested.clone());
        }
        let is_safe = request.method().is_safe() || request.method() == http::Method::CONNECT;
        let response = respond(routing, request, address, PendingResponse::new(&activity), owner);
        if is_safe {
            Either::Left(response)
        } else {
            Either::Right(DetachableRequest { response: Some(Box::pin(response)), abandoned: &abandoned })
        }
    });

    let mut builder = http1::Builder::new();
    builder.auto_date_header(false).max_headers(HEADERS_MAX);
    let buffers = owner.hold(HTTP1_COST, Wait::Nothing);
    if buffers.is_some() {
        builder.max_buf_size(HEADER_BYTES_MAX as usize);
    }
    let mut connection = builder.serve_connection(TokioIo::new(client), service).with_upgrades();
    let end = std::future::poll_fn(|context| match Pin::new(&mut connection).poll(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending if activity.is_idle() && !may_stay(context) => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    });
    let end = end.await;

    let Some((io, read_buf)) = connection.into_parts().map(|parts| (parts.io, parts.read_buf)) else {
        // hyper ends a connection by handing it to the last request for an upgrade, even if that was declined.
        let declined = lock(&upgrade).take()?;
        if activity.is_tunnel.load(Relaxed) {
            return None;
        }
        let mut client = Socket::upgraded(declined, owner).await?;
        if client.shutdown().await.is_ok() && !activity.is_reusable.load(Relaxed) {
            client.discard_input().await;
        }
        return None;
    };

    let mut client = io.into_inner();
    if let Some(result) = end {
        if result.is_ok() && !activity.is_reusable.load(Relaxed) {
            client.discard_input().await;
        }
        drop(client);
        let response = lock(&abandoned).take()?;
        Box::pin(complete(response, owner)).await;
        return None;
    }

    // hyper may have read the beginning of the next request, or the empty lines that some clients send after a body.
    client.unread = [read_buf, std::mem::take(&mut client.unread)].concat().into();
    client.unread.advance(client.unread.iter().take_while(|byte| b"\r\n".contains(byte)).count());
    Some(client)
}

/// Sends a request whose client has gone, and then cancels it.
async fn complete(response: BoxFuture<'_, Http1Response>, owner: &Owner) {
    let sent = async {
        owner.delivered().await;
        let _undelivered = Undelivered::new(owner, true);
        tokio::time::sleep(CANCEL_DELAY).await;
    };
    tokio::select! {
        biased;
        _ = response => {}
        () = sent => {}
    }
    // The connection to the instance ends in its own task, and an exit before that would reset it.
    let _undelivered = Undelivered::new(owner, true);
    tokio::time::sleep(SETTLE_TIME).await;
}

type Http1Response = Result<Response<ResponseBody>, Infallible>;

fn respond(
    routing: &Routing,
    request: Request<Incoming>,
    address: Option<IpAddr>,
    pending: PendingResponse,
    owner: &Owner,
) -> impl Future<Output = Http1Response> {
    let is_connect = request.method() == http::Method::CONNECT;
    let is_http_10 = request.version() == http::Version::HTTP_10;
    forward(routing, request, address, owner).map(move |(mut response, was_received)| {
        let is_switch = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        pending.0.is_tunnel.store(is_switch || (is_connect && response.status().is_success()), Relaxed);
        pending.0.is_reusable.store(was_received && !is_switch, Relaxed);
        pending.0.needs_shutdown.store(is_switch || (is_http_10 && !response.body().is_complete()), Relaxed);
        if !is_switch && owner.visitor().is_some_and(|visitor| visitor.is_draining()) {
            response.headers_mut().insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
        }
        let is_chunked = !is_http_10 && response.headers().contains_key(http::header::TRANSFER_ENCODING);
        Ok(response.map(|body| ResponseBody { body, is_chunked, pending }))
    })
}

/// The response future of an unsafe request, such as POST. If the client closes early and hyper drops the future, it
/// moves to `abandoned`, so that the request still reaches its instance, as over a direct connection.
struct DetachableRequest<'a, 'r> {
    response: Option<BoxFuture<'r, Http1Response>>,
    abandoned: &'a Mutex<Option<BoxFuture<'r, Http1Response>>>,
}

impl Future for DetachableRequest<'_, '_> {
    type Output = Http1Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Http1Response> {
        let Some(response) = &mut self.response else { return Poll::Pending };
        let response = ready!(response.poll_unpin(context));
        self.response = None;
        Poll::Ready(response)
    }
}

impl Drop for DetachableRequest<'_, '_> {
    fn drop(&mut self) {
        if self.response.is_some() {
            *lock(self.abandoned) = self.response.take();
        }
    }
}

/// What hyper is doing with a connection. Only the connection's task changes it.
#[derive(Default)]
struct Activity {
    /// Requests whose response hyper has not encoded completely.
    pending: AtomicUsize,
    has_had_request: AtomicBool,
    /// Whether the last request was read completely, so that further bytes begin the next one.
    is_reusable: AtomicBool,
    /// Whether hyper has output that the socket has not accepted.
    is_blocked: AtomicBool,
    /// Whether the response is delimited by the end of the connection.
    needs_shutdown: AtomicBool,
    /// Whether the connection becomes a tunnel, which another task takes over.
    is_tunnel: AtomicBool,
    trailers: Mutex<Trailers>,
}

impl Activity {
    fn is_idle(&self) -> bool {
        self.pending.load(Relaxed) == 0 && self.is_reusable.load(Relaxed) && !self.is_blocked.load(Relaxed)
    }
}

struct PendingResponse(Arc<Activity>);

impl PendingResponse {
    fn new(activity: &Arc<Activity>) -> Self {
        activity.pending.fetch_add(1, Relaxed);
        activity.has_had_request.store(true, Relaxed);
        Self(Arc::clone(activity))
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        self.0.pending.fetch_sub(1, Relaxed);
    }
}

/// A response body that keeps its request pending until hyper has encoded its end and drops it.
struct ResponseBody {
    body: Body,
    is_chunked: bool,
    pending: PendingResponse,
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if self.is_chunked
            && let Some(fields) = frame.iter().flatten().find_map(Frame::trailers_ref)
        {
            *lock(&self.pending.0.trailers) = Trailers::new(fields);
            return Poll::Ready(None);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The socket, preceded by the bytes that were read from it already.
pub(super) struct Socket {
    address: Option<IpAddr>,
    pub(super) stream: Stream,
    pub(super) unread: Bytes,
    activity: Arc<Activity>,
    undelivered: Undelivered,
    /// Set for a visitor that speaks HTTP/2.
    frames: Option<Box<(FrameCounter, Arc<Visitor>)>>,
}

impl Socket {
    pub(super) fn new(stream: Stream, unread: Bytes, owner: &Owner) -> Self {
        Self {
            address: None,
            stream,
            unread,
            activity: Arc::default(),
            undelivered: Undelivered::new(owner, false),
            frames: None,
        }
    }

    /// Takes a connection back from hyper after a request for an upgrade or a tunnel.
    pub(super) async fn upgraded(upgrade: OnUpgrade, owner: &Owner) -> Option<Self> {
        let parts = upgrade.await.ok()?.downcast::<TokioIo<Self>>().ok()?;
        let Self { stream, unread, .. } = parts.io.into_inner();
        Some(Self::new(stream, [parts.read_buf, unread].concat().into(), owner))
    }

    fn set_blocked(&mut self, is_blocked: bool) {
        self.activity.is_blocked.store(is_blocked, Relaxed);
        self.undelivered.set(is_blocked);
    }

    async fn discard_input(&mut self) {
        let _ = tokio::time::timeout(LINGER_TIME, tokio::io::copy(self, &mut tokio::io::sink())).await;
    }

    /// Waits for more bytes without holding a buffer. Returns false if the connection has ended.
    pub(super) async fn receive(&mut self) -> bool {
        std::future::poll_fn(|context| {
            let mut storage = [MaybeUninit::uninit(); READ_SIZE];
            let mut chunk = ReadBuf::uninit(&mut storage);
            let result = ready!(Pin::new(&mut self.stream).poll_read(context, &mut chunk));
            self.unread = [&self.unread, chunk.filled()].concat().into();
            Poll::Ready(result.is_ok() && !chunk.filled().is_empty())
        })
        .await
    }

    fn poll_input(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
            // Only on an idle connection do these bytes begin a request line.
            if !self.activity.is_idle() {
                return Poll::Ready(Ok(()));
            }
            let Some(escaped) = escape_target(&buffer.filled()[before..]) else {
                return Poll::Ready(Ok(()));
            };
            buffer.set_filled(before);
            self.unread = escaped.into();
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..count]);
        self.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.poll_input(context, buffer))?;
        if let Some((counter, visitor)) = self.frames.as_deref_mut() {
            visitor.note_frames(&counter.count(&buffer.filled()[before..]));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.activity.needs_shutdown.load(Relaxed) {
            self.stream.set_reset_on_close(true);
        }
        let Self { stream, activity, .. } = &mut *self;
        let result = lock(&activity.trailers).poll_write(Pin::new(stream), context, slices);
        self.set_blocked(result.is_pending());
        result
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(context);
        self.set_blocked(result.is_pending());
        result
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_shutdown(context);
        self.set_blocked(result.is_pending());
        result
    }
}
