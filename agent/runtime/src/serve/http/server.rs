//! The only file that turns hyper's requests into [`Call`]s and [`Reply`]s into hyper's responses, over TCP and unix
//! sockets, for HTTP/1.1 and HTTP/2. It does not interpret calls.

use super::authorized::AuthorizedBody;
use super::half_close::{HalfClose, Progress};
use super::lenient::LenientUrls;
use super::metrics::MetricsStream;
use super::{page, refusal, watch};
use crate::body::slices::SlicedBody;
use crate::body::{BodyError, whole};
use crate::driver::dispatch::Dispatcher;
use crate::limits::HEADERS_MAX;
use crate::limits::connections::{ConnectionLimiter, ConnectionPermit, LimitError, Port};
use crate::limits::quota::Permit;
use crate::net::idle::unless_silent;
use crate::net::linger::{self, DISCARD_MAX, DISCARD_TIME};
use crate::net::listener;
use crate::os::single_task::repoll;
use crate::os::task;
use crate::os::unix_socket::UnixListener;
use crate::tls::{Stream, Tls, begins_tls};
use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Either};
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use lictor_api::call::{Call, Method, Params, Reply, Source};
use lictor_api::http::audit::LOGGED;
use lictor_api::http::route::Body;
use lictor_api::http::{answer, routes, wire};
use lictor_base::origin::{self, Origins};
use lictor_config::facts::Facts;
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::{TcpListener, TcpStream};

/// Maximum time until the head of a client's next request is complete. It applies to idle connections too, and is
/// longer than clients keep those open (Go: 90 s): if the server closed first, it might close while a request arrives.
const HEAD_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time until a body is complete.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a request's head in bytes.
const HEAD_MAX: usize = 64 << 10;
/// Maximum number of concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 1024;

/// The response to a request without TLS where there must be TLS; clients match this text.
const PLAIN_REFUSED: &str = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 48\r\n\r\n\
                             Client sent an HTTP request to an HTTPS server.\n";

/// Serves a TCP port until the task is dropped; over HTTPS if there is `tls`.
pub(crate) async fn serve_tcp(
    listener: TcpListener,
    dispatcher: Arc<Dispatcher>,
    connections: Arc<ConnectionLimiter>,
    tls: Option<Arc<Tls>>,
) {
    serve_port(Port::Ordinary, listener, dispatcher, connections, tls).await;
}

/// As [`serve_tcp`], for either kind of port.
pub(crate) async fn serve_port(
    port: Port,
    listener: TcpListener,
    dispatcher: Arc<Dispatcher>,
    connections: Arc<ConnectionLimiter>,
    tls: Option<Arc<Tls>>,
) {
    loop {
        let (stream, peer) = listener::next_client(|| listener.accept()).await;
        let Some(permit) = connections.acquire(port, peer.ip()) else {
            refusal::report(&dispatcher, peer.ip(), LimitError::Connections);
            refusal::close(stream, tls.clone());
            continue;
        };
        let _ = stream.set_nodelay(true);
        let dispatcher = Arc::clone(&dispatcher);
        let tls = tls.clone();
        task::spawn(async move {
            match tls {
                None => serve_connection(stream, Transport::Tcp(permit), dispatcher).await,
                // On the heap, so that connections without TLS do not reserve memory for it.
                Some(tls) => Box::pin(serve_https(stream, &tls, permit, dispatcher)).await,
            }
        });
    }
}

/// Serves a connection over HTTPS, and refuses plain HTTP.
async fn serve_https(mut stream: TcpStream, tls: &Tls, permit: ConnectionPermit, dispatcher: Arc<Dispatcher>) {
    let limit = dispatcher.handle.facts.config.limits.https_handshake;
    match tokio::time::timeout(limit, begins_tls(&stream)).await {
        Ok(Some(true)) => {}
        Ok(Some(false)) => {
            let _ = stream.write_all(PLAIN_REFUSED.as_bytes()).await;
            return linger::close(stream).await;
        }
        Ok(None) | Err(_) => return,
    }
    if let Some((stream, session)) = tls.accept_session(stream, limit).await {
        tokio::select! {
            () = serve_connection(Box::new(stream) as Box<dyn Stream>, Transport::Tls(permit), dispatcher) => {}
            () = session.ended(tls) => {}
        }
    }
}

/// Serves a unix socket until the task is dropped.
pub(crate) async fn serve_unix(listener: UnixListener, dispatcher: Arc<Dispatcher>) {
    loop {
        let (stream, _) = listener::next_client(|| listener.accept()).await;
        task::spawn(serve_connection(Box::new(stream) as Box<dyn Stream>, Transport::Local, Arc::clone(&dispatcher)));
    }
}

/// Serves a connection from the agent's own process.
pub(super) async fn serve_local(stream: DuplexStream, dispatcher: Arc<Dispatcher>) {
    serve_connection(Box::new(stream) as Box<dyn Stream>, Transport::Local, dispatcher).await;
}

/// How connections are served. Shared by all, since thousands may be open.
type ConnectionBuilder = auto::Builder<task::Executor>;

/// Each HTTP version has its own builder, since hyper detects HTTP/2 only if the preface arrives in one piece.
static HTTP2_ONLY: LazyLock<ConnectionBuilder> = LazyLock::new(|| new_builder().http2_only());
static HTTP1_ONLY: LazyLock<ConnectionBuilder> = LazyLock::new(|| new_builder().http1_only());

fn new_builder() -> ConnectionBuilder {
    let mut builder = auto::Builder::new(task::Executor);
    // hyper's `pipeline_flush` stays off: it delays a response while unread bytes follow, and so loses every refusal of
    // a request that is broken in its middle.
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_MAX)
        .max_headers(HEADERS_MAX)
        .writev(false)
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(64 << 10)
        .max_concurrent_streams(STREAMS_MAX)
        // A client may cancel all its requests while the agent is paused.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize);
    builder
}

async fn serve_connection<S>(stream: S, transport: Transport, dispatcher: Arc<Dispatcher>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let progress = Arc::new(Progress::default());
    let mut stream = LenientUrls::new(HalfClose::new(stream, Arc::clone(&progress)));
    // The start of the HTTP/2 preface (RFC 9113 §3.4).
    let Ok(Ok(is_http2)) = tokio::time::timeout(HEAD_TIMEOUT, stream.starts_with(b"PRI ")).await else { return };
    let builder = if is_http2 { &HTTP2_ONLY } else { &HTTP1_ONLY };

    let connection =
        Arc::new(Connection { dispatcher, transport, has_request: false.into(), should_close: false.into(), progress });

    let service = service_fn(|request: Request<Incoming>| {
        connection.has_request.store(true, Ordering::Relaxed);
        let connection = Arc::clone(&connection);
        // hyper omits the body by itself only in HTTP/1.
        let omits_body = request.method() == hyper::Method::HEAD && request.version() == hyper::Version::HTTP_2;
        async move {
            let response = serve_request(request, &connection).await;
            connection.progress.finish();
            Ok::<_, Infallible>(
                response.map(|body| if omits_body { Either::Left(SlicedBody::default()) } else { body }),
            )
        }
    });
    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let serving = pin!(poll_fn(|context| {
        if connection.should_close.load(Ordering::Relaxed) {
            serving.as_mut().graceful_shutdown();
        }
        serving.as_mut().poll(context)
    }));
    unless_silent(pin!(repoll(serving)), || connection.has_request.load(Ordering::Relaxed), HEAD_TIMEOUT).await;
}

enum Transport {
    /// A unix socket, or the agent's own process.
    Local,
    Tcp(ConnectionPermit),
    Tls(ConnectionPermit),
}

impl Transport {
    const fn permit(&self) -> Option<&ConnectionPermit> {
        match self {
            Self::Local => None,
            Self::Tcp(permit) | Self::Tls(permit) => Some(permit),
        }
    }
}

/// What the requests of one connection share.
struct Connection {
    dispatcher: Arc<Dispatcher>,
    transport: Transport,
    has_request: AtomicBool,
    /// Requests a graceful shutdown of the connection, since HTTP/2 has no `Connection: close`.
    should_close: AtomicBool,
    progress: Arc<Progress>,
}

type StreamedBody = UnsyncBoxBody<Bytes, std::io::Error>;
type HttpResponse = Response<Either<SlicedBody, StreamedBody>>;

async fn serve_request(request: Request<Incoming>, connection: &Connection) -> HttpResponse {
    let dispatcher = &connection.dispatcher;
    let source = connection.transport.permit().map(ConnectionPermit::address);
    let facts = &dispatcher.handle.facts;
    let (head, body) = request.into_parts();
    let refuse = |reply| {
        let method = Method::parse(head.method.as_str());
        let path = head.uri.path();
        respond(dispatcher.refuse(method, path, source, reply), false)
    };

    if let Some(permit) = connection.transport.permit()
        && let Err(error) = permit.admit(is_watch(&head)).await
    {
        refusal::report(dispatcher, permit.address(), error);
        discard(body).await;
        return closing(refuse(Reply::text(429, refusal::text(error))));
    }
    if let Some(refused) = refuse_cross_site(&head, connection) {
        return refuse(refused);
    }

    if facts.config.ui.enabled && !head.uri.path().starts_with("/v1/") {
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let method = Method::parse(head.method.as_str());
        let if_none_match = header(header::IF_NONE_MATCH);
        let attributes = page::about(&facts.config);
        let page_reply = Box::pin(page::answer(&facts.config.ui, &attributes, method, head.uri.path(), if_none_match));
        if let Some(reply) = page_reply.await {
            return respond(answer::finish(reply, facts), wants_gzip(header(header::ACCEPT_ENCODING)));
        }
    }
    if !facts.config.ui.enabled && matches!(head.uri.path(), "/ui" | "/ui/") && origin::is_browser(&head.headers) {
        let text = "The web UI is disabled. Set ui_config.enabled = true, and restart the agent.\n";
        return refuse(Reply::text(404, text));
    }

    let Some(mut call) = call(&head, source) else { return refuse(answer::bad_query()) };
    let gzip = call.gzip;
    let (_permit, streamed) = match receive_body(&mut call, body, dispatcher).await {
        Ok(received) => received,
        // Close the connection, since the rest of the body is unread.
        Err(refused) => return closing(refuse(refused)),
    };
    // Tell `HalfClose` whether this is a blocking query, for which an EOF means that the client has gone.
    if head.version < http::Version::HTTP_2 {
        connection.progress.begin(may_wait(&head));
    }

    let mut audit = dispatcher.begin_audit(&call).await;
    let execution = pin!(execute(call, streamed, connection));
    let (mut reply, stream) = match &mut audit {
        Some(record) => {
            record.unless_closing(execution).await.unwrap_or_else(|reply| (answer::finish(reply, facts), None))
        }
        None => execution.await,
    };
    if let Some(line) = audit {
        line.finish(&reply).await;
    }
    if head.method != http::Method::GET {
        reply = reply.without(&[LOGGED]);
    }

    // A load balancer can send the next request to another server only if it comes on a new connection.
    if reply.status >= 500 && dispatcher.is_behind_others() {
        connection.should_close.store(true, Ordering::Relaxed);
        return closing(respond(reply, gzip));
    }
    match stream {
        // No compression: it would hold lines back until more of them follow.
        Some(body) => respond(reply, false).map(|_empty| Either::Right(body)),
        None => respond(reply, gzip),
    }
}

/// Returns the reply, and its body if that is streamed.
async fn execute(call: Call, streamed: Option<Incoming>, connection: &Connection) -> (Reply, Option<StreamedBody>) {
    let dispatcher = &connection.dispatcher;
    let mut reply = match connection.transport.permit().map(ConnectionPermit::port) {
        Some(Port::Shared) => dispatcher.serve_shared(call).await,
        Some(Port::Ordinary) | None => dispatcher.serve(call).await,
    };

    let Some(source) = reply.stream.take() else { return (reply, None) };
    match open_stream(source, streamed, &mut reply, dispatcher).await {
        Ok(body) => (reply, Some(body)),
        Err(complete) => (answer::finish(complete, &dispatcher.handle.facts), None),
    }
}

/// Tells the client not to send its next request on this connection.
fn closing(mut response: HttpResponse) -> HttpResponse {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Whether a request is a blocking query, or the first of a series: scrapers send `wait` before they have an index.
fn is_watch(head: &Parts) -> bool {
    head.method == http::Method::GET && may_wait(head)
}

fn may_wait(head: &Parts) -> bool {
    let mut names =
        head.uri.query().into_iter().flat_map(|query| query.split('&')).filter_map(|pair| pair.split_once('='));
    names.any(|(name, _)| matches!(name, "index" | "wait" | "hash"))
}

/// Reads the body into the call, or returns it if its route streams it. The permit covers the request's memory.
async fn receive_body(
    call: &mut Call,
    body: Incoming,
    dispatcher: &Dispatcher,
) -> Result<(Permit, Option<Incoming>), Reply> {
    let kind = routes::body(call.method, &call.path);
    let facts = &dispatcher.handle.facts;
    if kind == Body::Streamed {
        return Ok((None, Some(body)));
    }

    let declared = body.size_hint().upper().and_then(|length| usize::try_from(length).ok());
    let permit = match dispatcher.reserve(call, declared.unwrap_or(usize::MAX).min(kind.max(facts))).await {
        Ok(permit) => permit,
        Err(exhausted) => {
            discard(body).await;
            return Err(exhausted.into());
        }
    };

    if !body.is_end_stream() {
        call.body = read_body(body, kind, facts).await?;
    }
    Ok((permit, None))
}

/// Opens the streamed body of a source. `Err` is a complete reply to send instead, not always a failure. Large futures
/// are boxed: otherwise each of thousands of waiting connections would reserve memory for them.
async fn open_stream(
    source: Source,
    streamed: Option<Incoming>,
    reply: &mut Reply,
    dispatcher: &Arc<Dispatcher>,
) -> Result<StreamedBody, Reply> {
    let permits = dispatcher.quota.stream(&source)?;
    // The body owns this closure, and so holds the permits until the stream ends.
    let hold_permits = move |never: Infallible| {
        let _held = &permits;
        match never {}
    };

    match source {
        Source::Log { level, json, call } => {
            let lines = dispatcher.monitor.listen(level, json);
            lines
                .map(|lines| {
                    AuthorizedBody::new(lines, Arc::clone(dispatcher), call).map_err(hold_permits).boxed_unsync()
                })
                .map_err(|error| Reply::text(429, error.to_string()))
        }
        Source::Figures(call) => {
            let metrics = MetricsStream::follow(Arc::clone(&dispatcher.handle));
            Ok(AuthorizedBody::new(metrics, Arc::clone(dispatcher), call).map_err(hold_permits).boxed_unsync())
        }
        Source::Watch(subscription) => {
            let events = watch::open(dispatcher, *subscription);
            events
                .map(|events| events.map_err(hold_permits).boxed_unsync())
                .map_err(|error| Reply::text(429, error.to_string()))
        }
        Source::Backup(consistency, token) => {
            let (saved, archive) = Box::pin(dispatcher.save(consistency, token.reveal())).await?;
            set_backup_headers(reply, saved);
            Ok(archive.boxed_unsync())
        }
        Source::RemoteBackup(datacenter, consistency, token) => {
            let token = dispatcher.speakers.secret_for(token.reveal());
            let (saved, archive) = Box::pin(dispatcher.save_remote(&datacenter, consistency, &token)).await?;
            set_backup_headers(reply, saved);
            Ok(archive.boxed_unsync())
        }
        Source::Restore(token, options) => Err(match streamed {
            Some(body) => Box::pin(dispatcher.restore(body, token.reveal(), *options)).await,
            None => Reply::text(400, "the archive to restore is missing"),
        }),
    }
}

fn set_backup_headers(reply: &mut Reply, saved: lictor_api::rpc::Saved) {
    let empty = std::mem::replace(reply, Reply::empty(200));
    *reply = answer::read_headers(empty, saved.index, saved.known_leader, saved.last_contact_ms);
}

/// The body, or the reply to one that is too long, broken or late.
async fn read_body(body: Incoming, kind: Body, facts: &Facts) -> Result<Bytes, Reply> {
    let size_max = kind.max(facts);
    // A body that is announced as too long is refused before it arrives.
    let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if declared > size_max {
        discard(body).await;
        return Err(answer::too_large(declared, kind, facts));
    }
    match tokio::time::timeout(BODY_TIMEOUT, whole(body, size_max)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(BodyError::TooLong)) => Err(answer::too_large(size_max + 1, kind, facts)),
        Ok(Err(BodyError::Broken)) => Err(Reply::text(400, "the request's body is broken")),
        Err(_late) => Err(Reply::text(408, "the request's body did not come in time")),
    }
}

/// Reads on for a moment after a refusal: most clients read the response only after they have sent everything, and would
/// otherwise see a broken connection.
async fn discard(mut body: Incoming) {
    let drain = async {
        let mut left = DISCARD_MAX;
        while let Some(Ok(frame)) = body.frame().await {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
            if left == 0 {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(DISCARD_TIME, drain).await;
}

/// Whether `Accept-Encoding` names gzip without forbidding it (RFC 9110 §12.5.3).
fn wants_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let is_forbidden = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
        name.trim() == "gzip" && !is_forbidden
    })
}

/// Refuses a request that a page of another site makes through a browser.
fn refuse_cross_site(head: &Parts, Connection { dispatcher, transport, .. }: &Connection) -> Option<Reply> {
    let is_encrypted = matches!(transport, Transport::Tls(_));
    let verifies_host = dispatcher.handle.facts.config.http_config.verify_browser_host.unwrap_or(!is_encrypted)
        && origin::is_browser(&head.headers);
    if !verifies_host && !head.headers.contains_key(header::ORIGIN) {
        return None;
    }

    let text = |name| head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes())).unwrap_or_default();
    let origin = text(header::ORIGIN);
    let host = head.uri.authority().map_or_else(|| text(header::HOST), |authority| authority.as_str().into());
    let origins = &dispatcher.handle.facts.config.http_config.origins;
    let writes = !matches!(Method::parse(head.method.as_str()), Method::Get | Method::Head | Method::Options);
    let refusal = |origins: &Origins| {
        if writes && let Some(reason) = origins.refuse(&origin, &host) {
            return Some(reason);
        }
        if verifies_host { origins.refuse_host(&origin, &host) } else { None }
    };

    let mut reason = refusal(origins)?;
    let name = origin::host_name(&host);
    if dispatcher.client.tls.has_https_name(name) {
        reason = refusal(&Origins { hosts: vec![name.to_owned()], ..origins.clone() })?;
    }
    Some(Reply::text(403, reason))
}

/// Converts a request's head to a [`Call`] without a body. `None` if the query string cannot be parsed.
pub fn call(head: &Parts, source: Option<IpAddr>) -> Option<Call> {
    let text =
        |name: HeaderName| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();

    let mut token = text(HeaderName::from_static("x-consul-token"));
    if token.is_empty() {
        let authorization = text(header::AUTHORIZATION);
        if let Some((scheme, rest)) = authorization.split_once(' ')
            && scheme.eq_ignore_ascii_case("bearer")
        {
            rest.split_whitespace().next().unwrap_or_default().clone_into(&mut token);
        }
    }

    let mut params = match head.uri.query() {
        Some(query) => Params::parse_strict(query)?,
        None => Params::default(),
    };
    for name in Params::HEADERS {
        let value = text(HeaderName::from_static(name));
        if !value.is_empty() {
            params.push(name, value);
        }
    }

    Some(Call {
        method: Method::parse(head.method.as_str()),
        path: head.uri.path().to_owned(),
        params,
        token,
        accept: text(header::ACCEPT),
        cache_control: text(header::CACHE_CONTROL),
        gzip: wants_gzip(&text(header::ACCEPT_ENCODING)),
        body: Bytes::new(),
        source,
        agent: None,
    })
}

fn respond(reply: Reply, gzip: bool) -> HttpResponse {
    let Reply { status, headers, body, stream: _ } = reply;
    let mut response = Response::new(Either::Left(SlicedBody::default()));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);

    response.headers_mut().reserve(headers.len() + 2);
    let is_plain =
        |text: &str| !text.is_empty() && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    for (name, value) in headers {
        let name = match name {
            // `from_static` saves a copy, but panics on other characters.
            std::borrow::Cow::Borrowed(name) if is_plain(name) => Ok(HeaderName::from_static(name)),
            std::borrow::Cow::Borrowed(name) => HeaderName::from_bytes(name.as_bytes()),
            std::borrow::Cow::Owned(name) => HeaderName::try_from(name),
        };
        // A value that HTTP cannot carry is left out.
        let value = match value {
            std::borrow::Cow::Borrowed(value) if is_plain(value) => Ok(HeaderValue::from_static(value)),
            std::borrow::Cow::Borrowed(value) => HeaderValue::from_bytes(value.as_bytes()),
            std::borrow::Cow::Owned(value) => HeaderValue::try_from(value.into_bytes()),
        };
        if let (Ok(name), Ok(value)) = (name, value) {
            response.headers_mut().append(name, value);
        }
    }

    let body = if gzip && !body.is_empty() && !response.headers().contains_key(header::CONTENT_ENCODING) {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        wire::gzip(&body)
    } else {
        body
    };
    *response.body_mut() = Either::Left(body.into());
    response
}
