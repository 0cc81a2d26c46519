//! The server port: accepts connections, greets, and passes requests to the agent.

use super::{BadBody, Frames, follow, frame, subscription, whole};
use crate::consensus::bootstrap::Message as BootstrapMessage;
use crate::consensus::{EngineId, Envelope};
use crate::event::Event;
use crate::forward::views::{self, RequestError};
use crate::forward::{self, Host as _, NotEnrolled, PartError};
use crate::rpc::views::{IDENTIFY, REGISTRATION, SUBSCRIBE, VIEW};
use crate::rpc::{
    self, AskedPart, AskedSettings, AskedToSave, CALL_MAX, ENVELOPE_MAX, Failed, Forwarded, Hello, Paths, Saved,
    Signature, Submission, Told,
};
use crate::runtime::dispatch::Dispatcher;
use crate::runtime::limits;
use crate::runtime::mailbox::Lane;
use crate::runtime::meter::Event as Figure;
use crate::runtime::pieces::Pieces;
use crate::runtime::silence::unless_silent;
use crate::runtime::tls::{Tls, Trusted};
use crate::unserved::Unserved;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use lictor_catalog::store::Restore;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

/// Maximum number of connections; further ones wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 16_384;
/// Maximum number of concurrent calls on one connection. HTTP/2 itself refuses further ones, which then surely had no
/// effect.
const STREAMS_MAX: u32 = 16_384;
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Maximum time until a connection has passed the greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a message that holds neither a call nor a command, in bytes.
const MESSAGE_MAX: usize = 4096;

/// Serves the port until the task is dropped.
pub async fn serve(listener: TcpListener, dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            // Out of file descriptors: wait until some connections have ended.
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        if limits::is_reserved(&stream) {
            continue;
        }
        dispatcher.handle.meter.count(Figure::RpcAccept, 1);
        let (dispatcher, tls) = (Arc::clone(&dispatcher), Arc::clone(&tls));
        tokio::spawn(async move {
            connection(stream, dispatcher, &tls).await;
            drop(place);
        });
    }
}

async fn connection(stream: TcpStream, dispatcher: Arc<Dispatcher>, tls: &Tls) {
    let _ = stream.set_nodelay(true);
    let Some((stream, trusted)) = tls.admit(stream, GREETING_TIMEOUT).await else { return };
    let greeted = Arc::new(OnceLock::<Hello>::new());
    let service = service_fn({
        let greeted = Arc::clone(&greeted);
        move |request: Request<Incoming>| {
            let (dispatcher, greeted) = (Arc::clone(&dispatcher), Arc::clone(&greeted));
            async move {
                Ok::<_, Infallible>(match distrusted(request.uri().path(), trusted) {
                    Some(why) => reply(StatusCode::FORBIDDEN, why),
                    None => answer(request, &dispatcher, &greeted).await,
                })
            }
        }
    });
    let serving = pin!(
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .max_concurrent_streams(STREAMS_MAX)
            // HTTP/2 treats many cancelled calls as an attack. Here the callers are agents, whose clients may all go
            // away at once; connections without a valid greeting are closed soon.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            .max_local_error_reset_streams(None)
            .serve_connection(TokioIo::new(stream), service)
    );
    unless_silent(serving, || greeted.get().is_some(), GREETING_TIMEOUT).await;
}

/// Why a caller may not use a path.
fn distrusted(path: &str, trusted: Trusted) -> Option<&'static str> {
    match path {
        "/certificate" => None,
        "/settings" if !trusted.is_secret => Some("settings hold secrets, and are given over TLS only"),
        "/settings" => None,
        _ if !trusted.as_agent => Some(
            "this server speaks only with agents that have a certificate of its authority: set cert_file, key_file and \
             verify_outgoing in tls.internal_rpc, or auto_encrypt.tls",
        ),
        "/letters" | "/state" | "/bootstrap" if !trusted.as_server => {
            Some("only servers take part in consensus, and the certificate of this agent does not name one")
        }
        _ => None,
    }
}

type Answer = Response<Either<Full<Bytes>, Pieces>>;

fn reply(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    let mut response = Response::new(Either::Left(Full::new(body.into())));
    *response.status_mut() = status;
    response
}

async fn answer(request: Request<Incoming>, dispatcher: &Arc<Dispatcher>, greeted: &OnceLock<Hello>) -> Answer {
    let path = request.uri().path().to_owned();
    let body = request.into_body();
    // What an agent may ask for before it is one.
    match path.as_str() {
        "/certificate" => {
            let asked = message(body, MESSAGE_MAX).await;
            return asked.map_or_else(|_| malformed(), |asked| given(forward::certificate(&**dispatcher, &asked)));
        }
        "/settings" => {
            return match message(body, MESSAGE_MAX).await {
                Ok(asked) => settings(asked, dispatcher).await,
                Err(_) => malformed(),
            };
        }
        _ => {}
    }
    if path != "/hello" && greeted.get().is_none() {
        return reply(StatusCode::FORBIDDEN, "say hello first: this is lictor's internal RPC port");
    }
    let answered = match path.as_str() {
        "/hello" => hello(body, dispatcher, greeted).await,
        "/call" => call(body, dispatcher).await,
        // Agents of earlier releases know no tokens.
        "/submit" => submit(message(body, CALL_MAX).await.map(|told| (told, String::new())), dispatcher).await,
        "/submit/2" => submit(message(body, CALL_MAX).await, dispatcher).await,
        "/identify" => message(body, MESSAGE_MAX).await.map(|secret: String| identify(&secret, dispatcher)),
        "/part" | "/part/2" | "/part/changed" | "/part/3" | "/part/current" => {
            part(&path, body, dispatcher, greeted).await
        }
        "/follow" => follow::feed(body, dispatcher).await.map(|news| Response::new(Either::Right(news))),
        SUBSCRIBE => subscription::serve(body, dispatcher).await.map(|updates| Response::new(Either::Right(updates))),
        VIEW | IDENTIFY | REGISTRATION => versioned(&path, body, dispatcher, greeted).await,
        "/save" => save(message(body, MESSAGE_MAX).await.map(|asked| (asked, String::new())), dispatcher).await,
        "/save/2" => save(message(body, MESSAGE_MAX).await, dispatcher).await,
        "/letters" => envelopes(body, dispatcher, greeted).await,
        "/state" => state(body, dispatcher, greeted).await,
        "/bootstrap" => bootstrap(body, dispatcher).await,
        _ => return reply(StatusCode::NOT_FOUND, format!("this release's RPC has no {path}")),
    };
    answered.unwrap_or_else(|_: BadBody| malformed())
}

fn malformed() -> Answer {
    reply(StatusCode::BAD_REQUEST, rpc::Malformed.to_string())
}

/// What an agent gets that is new, or why not.
fn given<T: Into<Bytes>>(given: Result<T, NotEnrolled>) -> Answer {
    match given {
        Ok(given) => reply(StatusCode::OK, given),
        Err(NotEnrolled::Unserved(why)) => reply(StatusCode::SERVICE_UNAVAILABLE, why.to_string()),
        Err(why) => reply(StatusCode::FORBIDDEN, why.to_string()),
    }
}

/// Settings come from the leader, which may be another server.
async fn settings(asked: AskedSettings, dispatcher: &Dispatcher) -> Answer {
    let key = dispatcher.handle.gossip_key.load_full();
    let settings = forward::settings(dispatcher, &asked, key.as_deref()).await;
    let leader = dispatcher.handle.view.load().leader.as_ref().map(|leader| leader.rpc);
    match (settings, leader) {
        (Err(NotEnrolled::Unserved(Unserved::NoLeader)), Some(leader)) if !asked.passed => {
            match dispatcher.client.settings(leader, &AskedSettings { passed: true, ..asked }).await {
                Ok(settings) => reply(StatusCode::OK, settings),
                Err(Failed::Refused(why)) => reply(StatusCode::FORBIDDEN, why),
                Err(Failed::NotSent | Failed::Lost) => given::<Bytes>(Err(Unserved::NoLeader.into())),
            }
        }
        (settings, _) => given(settings),
    }
}

async fn message<T: serde::de::DeserializeOwned>(body: Incoming, max: usize) -> Result<T, BadBody> {
    rpc::decode(&whole(body, max).await?).or(Err(BadBody::Broken))
}

async fn hello(body: Incoming, dispatcher: &Dispatcher, greeted: &OnceLock<Hello>) -> Result<Answer, BadBody> {
    let theirs: Hello = message(body, MESSAGE_MAX).await?;
    if let Err(refusal) = dispatcher.client.hello().admit(&theirs) {
        tracing::warn!("refused an RPC connection: {refusal}");
        return Ok(reply(StatusCode::FORBIDDEN, refusal.to_string()));
    }
    let _ = greeted.set(theirs);
    Ok(reply(StatusCode::OK, Paths::of_this_release()))
}

async fn call(body: Incoming, dispatcher: &Dispatcher) -> Result<Answer, BadBody> {
    let forwarded: Forwarded = message(body, CALL_MAX).await?;
    dispatcher.handle.meter.count(Figure::RpcRequest, 1);
    let answered = forward::serve_forwarded(dispatcher, forwarded).await;
    Ok(reply(StatusCode::OK, rpc::encode(&answered)))
}

async fn submit(told: Result<(Submission, String), BadBody>, dispatcher: &Dispatcher) -> Result<Answer, BadBody> {
    let (submission, token) = told?;
    dispatcher.handle.meter.count(Figure::RpcRequest, 1);
    let submitted = forward::submit_forwarded(dispatcher, Submission { token, ..submission }).await;
    Ok(reply(StatusCode::OK, rpc::encode(&submitted)))
}

/// Serves the requests whose responses carry the age of this server's state.
async fn versioned(
    path: &str,
    body: Incoming,
    dispatcher: &Dispatcher,
    greeted: &OnceLock<Hello>,
) -> Result<Answer, BadBody> {
    // Idle agents poll their registration, which would drown the metric.
    if path != REGISTRATION {
        dispatcher.handle.meter.count(Figure::RpcRequest, 1);
    }
    let caller = greeted.get().map_or("", |hello| &hello.name);
    match views::serve(dispatcher, caller, path, &whole(body, MESSAGE_MAX).await?).await {
        Ok(response) => Ok(reply(StatusCode::OK, response)),
        Err(RequestError::Unserved(why)) => Ok(reply(StatusCode::SERVICE_UNAVAILABLE, why.to_string())),
        Err(RequestError::Malformed(_)) => Err(BadBody::Broken),
    }
}

/// Who speaks with this secret.
fn identify(secret: &str, dispatcher: &Dispatcher) -> Answer {
    dispatcher.handle.meter.count(Figure::RpcRequest, 1);
    let view = dispatcher.handle.view.load_full();
    if !view.caught_up {
        return reply(StatusCode::SERVICE_UNAVAILABLE, Unserved::NotCaughtUp.to_string());
    }
    let told: Told = dispatcher.speakers().look_up(view.store.acl(), secret, dispatcher.unix_ms());
    reply(StatusCode::OK, rpc::encode(&told))
}

async fn save(told: Result<(AskedToSave, String), BadBody>, dispatcher: &Dispatcher) -> Result<Answer, BadBody> {
    let (asked, token) = told?;
    let head = |head: &Result<Saved, Unserved>| frame(&rpc::encode(head));
    Ok(match dispatcher.save_forwarded(asked, &token).await {
        Ok(Ok((saved, archive))) => Response::new(Either::Right(archive.after(head(&Ok(saved))))),
        Ok(Err(refused)) => reply(StatusCode::FORBIDDEN, refused),
        Err(why) => reply(StatusCode::OK, head(&Err(why))),
    })
}

/// The rows of a part that the caller may see, or nothing if it knows them by their fingerprint.
async fn part(
    path: &str,
    body: Incoming,
    dispatcher: &Dispatcher,
    greeted: &OnceLock<Hello>,
) -> Result<Answer, BadBody> {
    let asked = match path {
        "/part" | "/part/2" => AskedPart::without_token(message(body, MESSAGE_MAX).await?, None),
        "/part/changed" => {
            let (scope, known) = message(body, MESSAGE_MAX).await?;
            AskedPart::without_token(scope, Some(known))
        }
        _ => AskedPart { current: path == "/part/current", ..message(body, MESSAGE_MAX).await? },
    };
    dispatcher.handle.meter.count(Figure::RpcRequest, 1);
    let caller = greeted.get().map_or("", |hello| &hello.name);
    Ok(match forward::serve_part(dispatcher, caller, &asked).await {
        Ok(part) if path == "/part" => reply(StatusCode::OK, rpc::write_part(&part.in_first_layout(), None)),
        Ok(part) => reply(StatusCode::OK, rpc::write_part(&part, asked.known)),
        Err(PartError::Unserved(why)) => reply(StatusCode::SERVICE_UNAVAILABLE, why.to_string()),
        Err(PartError::Token(why)) => reply(StatusCode::FORBIDDEN, why.to_string()),
    })
}

/// The first frame names the sending and the receiving engine. Messages for another engine are refused: the sender
/// knows this address, but means the server that had it before.
async fn sender(frames: &mut Frames<Incoming>, dispatcher: &Dispatcher) -> Result<EngineId, BadBody> {
    let signature: Signature = rpc::decode(&frames.next().await?.ok_or(BadBody::Broken)?).or(Err(BadBody::Broken))?;
    if Some(signature.to) == dispatcher.client.engine() { Ok(signature.from) } else { Err(BadBody::Broken) }
}

async fn envelopes(body: Incoming, dispatcher: &Dispatcher, greeted: &OnceLock<Hello>) -> Result<Answer, BadBody> {
    let mut frames = Frames::new(body, ENVELOPE_MAX);
    let from = sender(&mut frames, dispatcher).await?;
    // A sender without a cluster has nothing to send. Once it joins one, it greets again.
    let cluster = Some(greeted.get().and_then(|hello| hello.cluster).ok_or(BadBody::Broken)?);
    while let Some(bytes) = frames.next().await? {
        let envelope = Envelope::decode(&bytes).or(Err(BadBody::Broken))?;
        // A full lane drops the message: Raft repeats what matters.
        let _ =
            dispatcher.handle.mailbox.push(Lane::Consensus, Event::Envelope { from, cluster, envelope, state: None });
    }
    Ok(reply(StatusCode::OK, Bytes::new()))
}

async fn state(body: Incoming, dispatcher: &Dispatcher, greeted: &OnceLock<Hello>) -> Result<Answer, BadBody> {
    let mut frames = Frames::new(body, ENVELOPE_MAX);
    let from = sender(&mut frames, dispatcher).await?;
    // As above: a sender without a cluster has nothing to send.
    let cluster = Some(greeted.get().and_then(|hello| hello.cluster).ok_or(BadBody::Broken)?);
    let envelope = Envelope::decode(&frames.next().await?.ok_or(BadBody::Broken)?).or(Err(BadBody::Broken))?;
    let mut restore = Restore::new();
    while let Some(chunk) = frames.rest().await? {
        if let Err(damaged) = restore.feed(&chunk) {
            tracing::warn!("a state sent by a peer is damaged: {damaged}");
            return Err(BadBody::Broken);
        }
    }
    let store = restore.finish().or(Err(BadBody::Broken))?;
    match dispatcher
        .handle
        .mailbox
        .push(Lane::Consensus, Event::Envelope { from, cluster, envelope, state: Some(Box::new(store)) })
    {
        Ok(()) => Ok(reply(StatusCode::OK, Bytes::new())),
        Err(_) => Ok(reply(StatusCode::TOO_MANY_REQUESTS, Unserved::Busy.to_string())),
    }
}

async fn bootstrap(body: Incoming, dispatcher: &Dispatcher) -> Result<Answer, BadBody> {
    let message = BootstrapMessage::decode(&whole(body, 1 << 20).await?).ok_or(BadBody::Broken)?;
    let _ = dispatcher.handle.mailbox.push(Lane::Consensus, Event::Bootstrap { message });
    Ok(reply(StatusCode::OK, Bytes::new()))
}
