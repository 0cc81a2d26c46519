//! The server port: accepts connections, greets, and passes requests to the agent.

mod batch;
mod enrolment;
mod slots;
mod subscription;

use self::enrolment::{enrolment_response, refresh, settings};
use self::slots::{Slot, Slots, has_closed};
use crate::body::channel::ChannelBody;
use crate::body::slices::SlicedBody;
use crate::body::{BodyError, FrameReader, frame, whole};
use crate::driver::dispatch::Dispatcher;
use crate::handle::mailbox::Lane;
use crate::limits::pacing::{self, PacedBody, Pacer};
use crate::net::idle::unless_silent;
use crate::net::listener::{self, Listeners};
use crate::os::single_task::repoll;
use crate::os::socket::{duplicate, keep_alive};
use crate::os::throttle::throttled;
use crate::os::{clock, task};
use crate::rpc::backup::DENIED;
use crate::telemetry::meter::Metric;
use crate::tls::Tls;
use crate::tls::session::Session;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::TryFutureExt as _;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::Either;
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::call::{Call, Params};
use lictor_api::rpc::request::Request as _;
use lictor_api::rpc::restore::{RestoreRequest, SaveBeforeRestoreRequest};
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::wan::Greeting;
use lictor_api::rpc::{
    self, BackupRequest, ENVELOPE_MAX, LEADER, LINEAGE, MACHINE, Malformed, Message, RETRY_AFTER, SHARED_BODY_MAX,
    Saved, Signature, credentials,
};
use lictor_catalog::store::{Damaged, Restore};
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_consensus::{EngineId, Envelope};
use lictor_core::event::Event;
use lictor_core::unserved::Unserved;
use lictor_dispatch::admission;
use lictor_dispatch::admission::state::Class;
use lictor_dispatch::host::Host as _;
use lictor_dispatch::port::enrol;
use lictor_dispatch::port::restore_plan::RestoreBase;
use lictor_dispatch::port::{self, Endpoint, MESSAGE_MAX, Peer, PeerConnection, PortError, Unary};
use lictor_gossip::Lineage;
use serde::de::DeserializeOwned;
use socket2::{SockRef, Socket};
use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// Maximum number of concurrent calls on one connection. HTTP/2 itself refuses further ones, which then surely had no
/// effect.
const STREAMS_MAX: u32 = 16_384;
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The HTTP/2 ping interval for client agents. It is long, since they are many and TCP [`keep_alive`] covers them.
const CLIENT_KEEP_ALIVE: Duration = Duration::from_secs(75);
/// Maximum time until a connection has passed the greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
const RESERVE_GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// For this long after the start, handshakes wait for the CA roots of client agents to be replayed from the log. It is
/// short, since the caller may be a server that is not known yet, and from which those roots must come.
const ROOTS_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of concurrent requests of a caller without a certificate, who can only enrol.
const UNVERIFIED_STREAMS_MAX: u32 = 2;
/// Maximum size of a request for a certificate or settings, in bytes. JWTs can have many claims.
const ENROLMENT_MAX: usize = 32 << 10;
/// Maximum size of the large requests that all client agents have in progress, in bytes.
const BYTES_MAX: usize = 96 << 20;
/// Maximum time until the body of a request is complete.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a connection whose credential can be revoked is checked against the catalog.
const REVOCATION_INTERVAL: Duration = Duration::from_secs(2);
/// How long before its certificate expires a connection stops taking requests, so that open ones can finish.
const DRAIN: Duration = Duration::from_secs(60);

/// What the requests of one connection share.
pub(super) struct Connection {
    dispatcher: Arc<Dispatcher>,
    caller: PeerConnection,
    session: Session,
    /// What is left of [`BYTES_MAX`].
    bytes: Arc<Semaphore>,
    /// Limits the calls in batches, which the limit of HTTP/2 streams does not cover.
    pub(super) batched: Arc<Semaphore>,
    /// A clone of the socket, to set its options if the greeting shows that the caller is of another datacenter.
    socket: ArcSwapOption<Socket>,
    pacer: Pacer,
    slot: Slot,
    /// Whether the connection carries a client agent's subscription, or may do so later.
    is_shared: AtomicBool,
    /// Has a receiver for each restore that the connection carries.
    restores: watch::Sender<()>,
}

/// Serves the port until the task is dropped, or the agent is about to stop.
pub(crate) async fn serve(listener: Listeners, dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    let roots_deadline = clock::now() + ROOTS_TIMEOUT;
    let mut slots = Slots::default();
    let bytes = Arc::new(Semaphore::new(BYTES_MAX));
    let mut stopping = dispatcher.handle.stopping.subscribe();
    // Count a failed accept as a refused connection: without a free file descriptor, no agent can connect.
    let accept = || listener.accept().inspect_err(|_| admission::note_refused_connection(&*dispatcher));

    loop {
        let (stream, from) = tokio::select! {
            accepted = listener::next(accept) => accepted,
            _ = stopping.changed() => return,
        };
        let Some(slot) = slots.acquire(&stream, from.ip(), &dispatcher.handle) else {
            admission::note_refused_connection(&*dispatcher);
            slots::refuse(stream);
            continue;
        };

        let stopping = stopping.clone();
        dispatcher.handle.meter.count(Metric::RpcAccept, 1);
        let dispatcher = Arc::clone(&dispatcher);
        let tls = Arc::clone(&tls);
        let bytes = Arc::clone(&bytes);
        task::spawn(async move {
            if needs_roots(&slot, &dispatcher) {
                let _ = timeout(clock::time_until(roots_deadline), tls.wait_for_roots()).await;
            }
            if slot.is_from_server || admit_handshake(&stream, from.ip(), &dispatcher).await {
                connection(stream, slot, dispatcher, &tls, bytes, stopping).await;
            } else {
                slots::refuse(stream);
            }
        });
    }
}

/// Whether the caller may have a certificate of the cluster's own CA.
fn needs_roots(slot: &Slot, dispatcher: &Dispatcher) -> bool {
    dispatcher.handle.facts.config.certifies_agents() && !slot.is_from_server
}

/// Waits until admission control allows a client agent's handshake. Returns false if the agent closes first, or after
/// `GREETING_TIMEOUT`. In a large cluster, agents wait longer than the queue's timeout, so this retries.
async fn admit_handshake(stream: &TcpStream, from: IpAddr, dispatcher: &Dispatcher) -> bool {
    let deadline = clock::now() + GREETING_TIMEOUT;
    loop {
        let is_admitted = admission::handshake(dispatcher, from).await.is_ok();
        if has_closed(stream) || clock::now() > deadline {
            return false;
        }
        if is_admitted {
            return true;
        }
        sleep(admission::REFUSAL_DELAY).await;
    }
}

async fn connection(
    stream: TcpStream,
    slot: Slot,
    dispatcher: Arc<Dispatcher>,
    tls: &Tls,
    bytes: Arc<Semaphore>,
    mut stopping: watch::Receiver<()>,
) {
    let _ = stream.set_nodelay(true);
    let socket = ArcSwapOption::<Socket>::from_pointee(duplicate(SockRef::from(&stream)).ok());

    // A connection that sends no greeting must not occupy a slot reserved for servers for long.
    let greeting_timeout = if slot.is_reserved { RESERVE_GREETING_TIMEOUT } else { GREETING_TIMEOUT };
    let awaits_roots = needs_roots(&slot, &dispatcher) && !(dispatcher.handle.view.load().caught_up && tls.has_roots());
    let Some((stream, session)) = tls.admit(stream, greeting_timeout, awaits_roots).await else { return };

    let caller = PeerConnection::new(session.peer(), session.security());
    let streams_max = if caller.peer == Peer::Unverified { UNVERIFIED_STREAMS_MAX } else { STREAMS_MAX };
    let is_client = matches!(caller.peer, Peer::Agent(_) | Peer::Client);
    if is_client && let Some(socket) = socket.load().as_ref() {
        // Detect abandoned connections early: if the agent's RST is lost, its old writes could still arrive here.
        let _ = keep_alive(socket, KEEP_ALIVE, Duration::from_secs(2), 5);
    }

    let batched = Arc::new(Semaphore::new(STREAMS_MAX as usize));
    let pacer = Pacer::default();
    let is_shared = AtomicBool::new(false);
    let restores = watch::Sender::new(());
    let connection =
        Arc::new(Connection { dispatcher, caller, session, bytes, batched, socket, pacer, slot, is_shared, restores });
    let Connection { caller, session, .. } = &*connection;

    let service = service_fn({
        let connection = Arc::clone(&connection);
        move |request: Request<Incoming>| {
            let connection = Arc::clone(&connection);
            // Box the future, since hyper and tokio would each copy it several times.
            Box::pin(async move {
                let mut response = route(request, &connection).await.unwrap_or_else(|reason| refusal(&reason));
                if let Some(delay) = connection.retry_after() {
                    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(delay.as_millis() as u64));
                }
                Ok::<_, Infallible>(response)
            })
        }
    });

    let mut serving = pin!(
        hyper::server::conn::http2::Builder::new(task::Executor)
            .timer(TokioTimer::new())
            .keep_alive_interval(if is_client { CLIENT_KEEP_ALIVE } else { KEEP_ALIVE })
            .keep_alive_timeout(KEEP_ALIVE)
            .max_concurrent_streams(streams_max)
            // HTTP/2 treats many cancelled calls as an attack. Here the callers are agents, whose clients may all go
            // away at once; connections without a valid greeting are closed soon.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            .max_local_error_reset_streams(None)
            .serve_connection(TokioIo::new(stream), service)
    );

    let drained = pin!(async {
        let open_for = session.remaining().checked_sub(DRAIN).unwrap_or(DRAIN);
        tokio::select! {
            _ = repoll(serving.as_mut()) => return,
            _ = timeout(open_for, stopping.changed()) => {}
        }
        // GOAWAY tells the caller which requests were not read, so that it can send those elsewhere.
        serving.as_mut().graceful_shutdown();
        let _ = serving.await;
    });

    tokio::select! {
        () = unless_silent(drained, || caller.hello().is_some() || caller.remote().is_some(), greeting_timeout) => {}
        () = connection.distrusted(tls) => {}
    }
}

impl Connection {
    /// The retry-after for this caller. Servers get only this server's own, or they would echo each other's.
    fn retry_after(&self) -> Option<Duration> {
        let state = &self.dispatcher.state;
        let is_server = self.caller.hello().is_none_or(|hello| hello.cluster.is_some());
        if is_server { state.admission().retry_after(clock::now()) } else { state.retry_after(clock::now()) }
    }

    /// Completes when the connection must end, because its caller is no longer trusted.
    async fn distrusted(&self, tls: &Tls) {
        tokio::select! {
            () = self.session.ended(tls) => {}
            () = self.revoked() => {}
        }
        // A restore may revoke its own caller's credential, so wait until that caller has the response.
        if !self.restores.is_closed() {
            self.restores.closed().await;
            sleep(REVOCATION_INTERVAL).await;
        }
    }

    /// Completes when the caller's certificate is revoked, or it lacks a credential that is required now.
    async fn revoked(&self) {
        while self.caller.is_revocable(&*self.dispatcher) {
            sleep(clock::now().until_tick(REVOCATION_INTERVAL)).await;
            if self.caller.check_again(&*self.dispatcher).is_err() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads a body, which counts towards [`BYTES_MAX`] while the permit lives. `None`: the limit is reached.
    async fn read(&self, body: Incoming, max: usize) -> Result<Option<(Bytes, SemaphorePermit<'_>)>, BodyError> {
        let declared = body.size_hint().upper().and_then(|length| usize::try_from(length).ok());
        let length = declared.unwrap_or(max).min(max);
        // Count only client agents: servers forward counted bodies, and unverified callers must not use up the limit.
        let is_counted = length > MESSAGE_MAX && matches!(self.caller.peer, Peer::Agent(_) | Peer::Client);
        let permits = if is_counted { u32::try_from(length).unwrap_or(u32::MAX) } else { 0 };
        let Ok(permit) = self.bytes.try_acquire_many(permits) else { return Ok(None) };
        let _in_flight = self.dispatcher.handle.in_flight.subscribe();
        let bytes = timeout(BODY_TIMEOUT, whole(body, length)).await.or(Err(BodyError::Broken))??;
        Ok(Some((bytes, permit)))
    }

    async fn message<T: DeserializeOwned>(&self, body: Incoming, max: usize) -> Result<T, PortError> {
        let (body, _permit) = self.read(body, max).await?.ok_or(Unserved::Busy)?;
        Ok(rpc::decode_request(&body)?)
    }

    /// Serves a single request. `None` if the response is too large for a shared connection, so that the agent must
    /// repeat the request on another.
    async fn unary(&self, request: Unary, body: Incoming) -> Result<Option<Message>, PortError> {
        let Some((body, _permit)) = self.read(body, request.body_max()).await? else {
            admission::refuse_upload(&*self.dispatcher, self.caller.name()).await;
            return Ok(Some(request.busy()?.into()));
        };
        let may_move = request.may_move(&body);
        let response = self.serve(request, body).await?;
        let is_large = response.0.iter().map(Bytes::len).sum::<usize>() > SHARED_BODY_MAX;
        Ok(if is_large && may_move && self.is_shared.load(Ordering::Relaxed) { None } else { Some(response) })
    }

    pub(super) async fn serve(&self, request: Unary, body: Bytes) -> Result<Message, PortError> {
        // Do not count these requests: they only test that the server responds, and would dominate the metric.
        if !matches!(request, Unary::Registration | Unary::Status | Unary::Echo) {
            self.dispatcher.handle.meter.count(Metric::RpcRequest, 1);
        }
        port::serve(&*self.dispatcher, &self.caller, request, body).await
    }

    /// A response that names this server's leader.
    fn with_leader(&self, body: Either<SlicedBody, ChannelBody>) -> PortResponse {
        let mut response = Response::new(Either::Left(body));
        let leader = self.dispatcher.handle.view.load().leader.as_ref().map(|leader| leader.rpc.to_string());
        if let Some(leader) = leader.and_then(|leader| leader.try_into().ok()) {
            response.headers_mut().insert(LEADER, leader);
        }
        response
    }
}

type PortResponse = Response<Either<Either<SlicedBody, ChannelBody>, PacedBody>>;

fn streamed(body: ChannelBody) -> PortResponse {
    Response::new(Either::Left(Either::Right(body)))
}

fn reply(status: StatusCode, body: impl Into<Bytes>) -> PortResponse {
    let mut response = Response::new(Either::Left(Either::Left(SlicedBody::from(body.into()))));
    *response.status_mut() = status;
    response
}

async fn route(request: Request<Incoming>, connection: &Arc<Connection>) -> Result<PortResponse, PortError> {
    let Connection { dispatcher, caller, .. } = &**connection;
    if let Some(header) = request.headers().get(credentials::HEADER)
        && let Some(challenge) = caller.authenticate(&**dispatcher, header.as_bytes())
    {
        return Ok(reply(StatusCode::UNAUTHORIZED, rpc::encode(&challenge)));
    }

    let endpoint = port::admit(&**dispatcher, caller, request.uri().path())?;
    let machine = request.headers().get(MACHINE).and_then(|id| Uuid::try_parse_ascii(id.as_bytes()).ok());
    let machine = machine.filter(|id| !id.is_nil());
    if let Some(lineage) = request.headers().get(LINEAGE).and_then(|text| Lineage::parse(text.to_str().ok()?)) {
        caller.set_lineage(lineage);
    }
    // An agent of 0.4.0 does not send the header.
    if request.headers().contains_key(rpc::SHARED) || matches!(endpoint, Endpoint::Subscribe) {
        connection.is_shared.store(true, Ordering::Relaxed);
    }
    let body = request.into_body();
    Ok(match endpoint {
        Endpoint::Certificate => {
            let request = connection.message(body, ENROLMENT_MAX).await?;
            let issuer = enrol::issuer(&**dispatcher, &request);
            // Report a deleted token before other refusals, since only that error makes an agent enrol again.
            if issuer.is_ok() {
                caller.check_enrolment(&**dispatcher, &request)?;
            }
            enrolment_response(issuer.and_then(|issuer| enrol::certificate(&**dispatcher, &request, issuer)))
        }
        Endpoint::Settings => {
            let request = connection.message(body, ENROLMENT_MAX).await?;
            Box::pin(settings(request, machine.ok_or(Malformed)?, dispatcher)).await
        }
        Endpoint::Refresh => Box::pin(refresh(connection.message(body, MESSAGE_MAX).await?, connection)).await,
        Endpoint::Hello => {
            connection.socket.store(None);
            let hello = connection.message(body, MESSAGE_MAX).await?;
            let admitted = connection.slot.admit(&caller.peer, &hello, &dispatcher.handle);
            admitted.inspect_err(|_busy| admission::note_refused_connection(&**dispatcher))?;
            let greeted = caller.greet(&dispatcher.client.hello(), hello);
            greeted.inspect_err(|refusal| throttled!(warn, "refused an RPC connection: {refusal}"))?;
            reply(StatusCode::OK, port::paths())
        }
        Endpoint::RemoteHello if connection.slot.is_reserved => return Err(Unserved::Busy.into()),
        Endpoint::RemoteHello => {
            if let Some(socket) = connection.socket.swap(None) {
                pacing::limit_unsent(&socket);
            }
            let greeting: Greeting = connection.message(body, MESSAGE_MAX).await?;
            let is_server = connection.session.is_server_of(&greeting.from.datacenter);
            let greeted = caller.greet_remote(&dispatcher.handle.facts.config.datacenter, greeting, is_server);
            greeted.inspect_err(|refusal| throttled!(warn, "refused another datacenter: {refusal}"))?;
            reply(StatusCode::OK, port::paths())
        }
        Endpoint::RelaySave => {
            let (request, token, datacenter): (BackupRequest, String, String) =
                connection.message(body, MESSAGE_MAX).await?;
            match Box::pin(dispatcher.save_remote(&datacenter, request.consistency, &token)).await {
                Ok((saved, archive)) => backup_response(saved, archive),
                Err(failure) => refuse_backup(failure.body, failure.status == 403),
            }
        }
        Endpoint::Unary(request) => match connection.unary(request, body).await? {
            Some(Message(parts)) if request == Unary::Remote => {
                Response::new(Either::Right(connection.pacer.pace(parts)))
            }
            Some(Message(parts)) => connection.with_leader(Either::Left(SlicedBody(parts))),
            None => reply(StatusCode::PAYLOAD_TOO_LARGE, Bytes::new()),
        },
        Endpoint::Calls => connection.with_leader(batch::serve(body, connection).await?),
        Endpoint::Subscribe => {
            let admitted = admission::start(&**dispatcher, Class::Subscription, caller.name()).await;
            admitted.inspect_err(|_busy| caller.cancel_subscription())?;
            let connection = Arc::clone(connection);
            let heartbeat = move |view: &_| connection.caller.heartbeat(&*connection.dispatcher, view);
            streamed(subscription::serve(body, heartbeat, dispatcher).await?)
        }
        Endpoint::Save => save(body, connection).await?,
        Endpoint::SaveBeforeRestore => {
            let SaveBeforeRestoreRequest(token) = connection.message(body, MESSAGE_MAX).await?;
            match Box::pin(dispatcher.save_before_restore(token.reveal())).await {
                Ok(file) => reply(StatusCode::OK, SaveBeforeRestoreRequest::encode_response(&file)),
                Err(RpcError::Unserved(reason)) => return Err(reason.into()),
                Err(refusal) => reply(StatusCode::FORBIDDEN, refusal.to_string()),
            }
        }
        Endpoint::Restore => Box::pin(restore(body, connection)).await?,
        Endpoint::Letters => envelopes(body, dispatcher, caller).await?,
        Endpoint::State => state(body, dispatcher, caller).await?,
        Endpoint::Bootstrap => bootstrap(body, connection).await?,
        Endpoint::Replica => {
            let report = connection.message(body, MESSAGE_MAX).await?;
            let _ = dispatcher.handle.mailbox.push(Lane::Consensus, Event::Report(report));
            reply(StatusCode::OK, Bytes::new())
        }
    })
}

impl From<BodyError> for PortError {
    fn from(_: BodyError) -> Self {
        Malformed.into()
    }
}

fn refusal(reason: &PortError) -> PortResponse {
    let status = match reason {
        PortError::Path(_) => StatusCode::NOT_FOUND,
        PortError::Malformed(_) => StatusCode::BAD_REQUEST,
        PortError::Unserved(_) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    reply(status, reason.to_string())
}

fn refuse_backup(reason: Bytes, is_denied: bool) -> PortResponse {
    let mut response = reply(StatusCode::FORBIDDEN, reason);
    response.headers_mut().insert(DENIED, HeaderValue::from_static(if is_denied { "true" } else { "false" }));
    response
}

fn backup_head(head: Result<Saved, Unserved>) -> Bytes {
    frame(&rpc::encode(&head))
}

fn backup_response(saved: Saved, archive: ChannelBody) -> PortResponse {
    streamed(archive.after(backup_head(Ok(saved))))
}

async fn save(body: Incoming, connection: &Connection) -> Result<PortResponse, PortError> {
    let (request, token): (_, String) = connection.message(body, MESSAGE_MAX).await?;
    Ok(match connection.dispatcher.save_forwarded(request, &token).await {
        Ok(Ok((saved, archive))) => backup_response(saved, archive),
        Ok(Err(denial)) => refuse_backup(denial.into(), true),
        Err(reason) => reply(StatusCode::OK, backup_head(Err(reason))),
    })
}

async fn restore(body: Incoming, connection: &Connection) -> Result<PortResponse, PortError> {
    let mut frames = FrameReader::new(body, MESSAGE_MAX);
    let head = timeout(BODY_TIMEOUT, frames.next()).await.or(Err(Malformed))??.ok_or(Malformed)?;
    let request: RestoreRequest = rpc::decode_request(&head)?;
    let dispatcher = &connection.dispatcher;
    let call = Call {
        token: request.token.reveal().to_owned(),
        agent: connection.caller.hello().map(|hello| hello.name.as_str().into()),
        ..Call::new(lictor_api::call::Method::Put, "/v1/snapshot", Params::default())
    };
    let line = if request.options.is_dry_run { None } else { dispatcher.begin_audit_line(&call) };

    // Authorize first: only then may the caller upload an archive into memory, and keep its connection open.
    let result = async {
        RestoreBase::read(&**dispatcher, request.token.reveal()).await?;
        let _restore = connection.restores.subscribe();
        dispatcher.restore_here(ChannelBody::relayed(frames), request).await
    };
    let mut response = result.await.unwrap_or_else(|refusal| refusal);
    if let Some(line) = line {
        line.finish(Some(&mut response));
    }
    Ok(reply(StatusCode::OK, rpc::encode(&response)))
}

/// Reads the first frame, and returns the sender's engine ID. The stream is refused if it is for another engine: the
/// sender then means the server that had this address before.
async fn sender(frames: &mut FrameReader<Incoming>, dispatcher: &Dispatcher) -> Result<EngineId, BodyError> {
    let first = frames.next().await?.ok_or(BodyError::Broken)?;
    let signature: Signature = rpc::decode(&first).or(Err(BodyError::Broken))?;
    if Some(signature.to) == dispatcher.client.engine() { Ok(signature.from) } else { Err(BodyError::Broken) }
}

async fn envelopes(
    body: Incoming,
    dispatcher: &Dispatcher,
    caller: &PeerConnection,
) -> Result<PortResponse, BodyError> {
    let mut frames = FrameReader::new(body, ENVELOPE_MAX);
    let from = sender(&mut frames, dispatcher).await?;
    // A sender without a cluster has nothing to send. Once it joins one, it greets again.
    let cluster = Some(caller.hello().and_then(|hello| hello.cluster).ok_or(BodyError::Broken)?);
    while let Some(bytes) = frames.next().await? {
        let envelope = decode_envelope(&bytes)?;
        // A full lane drops the message: Raft repeats what matters.
        let _ =
            dispatcher.handle.mailbox.push(Lane::Consensus, Event::Envelope { from, cluster, envelope, state: None });
    }
    Ok(reply(StatusCode::OK, Bytes::new()))
}

async fn state(body: Incoming, dispatcher: &Dispatcher, caller: &PeerConnection) -> Result<PortResponse, BodyError> {
    let mut frames = FrameReader::new(body, ENVELOPE_MAX);
    let from = sender(&mut frames, dispatcher).await?;
    // A sender without a cluster has no snapshot to send.
    let cluster = Some(caller.hello().and_then(|hello| hello.cluster).ok_or(BodyError::Broken)?);
    let encoded = frames.next().await?.ok_or(BodyError::Broken)?;
    let envelope = decode_envelope(&encoded)?;

    let mut restore = Restore::new();
    while let Some(chunk) = frames.rest().await? {
        restore.feed(&chunk).map_err(damaged_state)?;
    }
    let store = restore.finish().map_err(damaged_state)?;

    let event = Event::Envelope { from, cluster, envelope, state: Some(Box::new(store)) };
    match dispatcher.handle.mailbox.push(Lane::Consensus, event) {
        Ok(()) => Ok(reply(StatusCode::OK, Bytes::new())),
        Err(_) => Ok(reply(StatusCode::TOO_MANY_REQUESTS, Unserved::Busy.to_string())),
    }
}

/// Decodes a consensus message. A failure is logged here, since the sender learns only that its stream has broken.
fn decode_envelope(bytes: &[u8]) -> Result<Envelope, BodyError> {
    Envelope::decode(bytes).map_err(|error| {
        throttled!(warn, "a peer's message is refused: {error}");
        BodyError::Broken
    })
}

fn damaged_state(damaged: Damaged) -> BodyError {
    throttled!(warn, "a state sent by a peer is damaged: {damaged}");
    BodyError::Broken
}

async fn bootstrap(body: Incoming, connection: &Connection) -> Result<PortResponse, PortError> {
    let (body, _permit) = connection.read(body, 1 << 20).await?.ok_or(Unserved::Busy)?;
    let message = BootstrapMessage::decode(&body).ok_or(Malformed)?;
    let _ = connection.dispatcher.handle.mailbox.push(Lane::Consensus, Event::Bootstrap { message });
    Ok(reply(StatusCode::OK, Bytes::new()))
}
