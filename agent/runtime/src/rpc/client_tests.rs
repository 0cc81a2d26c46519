//! Connections to servers, over loopback.

use super::*;
use crate::body::{FrameReader, frame};
use crate::os::task;
use futures_util::FutureExt as _;
use hyper::service::service_fn;
use lictor_api::call::{Call, Method, Params, Reply};
use lictor_api::hub::BULK;
use lictor_api::rpc::transport::RpcRequest;
use lictor_api::rpc::{Answered, CALL_MAX, Forwarded};
use lictor_config::TlsConfig;
use lictor_core::unserved::Unserved;
use std::task::Poll;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

const CALLERS: usize = 200;

/// A server that accepts every connection, and reports each of them.
async fn server() -> (SocketAddr, mpsc::UnboundedReceiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    let (accepted, seen) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if accepted.send(()).is_err() {
                return;
            }
            let greet =
                service_fn(async |_: Request<Incoming>| Ok::<_, Infallible>(Response::new(full("/call".into()))));
            let serving = hyper::server::conn::http2::Builder::new(task::Executor);
            tokio::spawn(serving.serve_connection(TokioIo::new(stream), greet));
        }
    });
    (address, seen)
}

fn client() -> Client {
    let name = "caller".to_owned();
    Client::new(
        Hello { version: rpc::VERSION, datacenter: "dc1".to_owned(), cluster: None, node: Uuid::nil(), name },
        Arc::new(Tls::new(&TlsConfig::default()).expect("no files")),
    )
}

fn seen(connections: &mut mpsc::UnboundedReceiver<()>) -> usize {
    std::iter::from_fn(|| connections.try_recv().ok()).count()
}

async fn connection(client: &Client, to: SocketAddr, kind: ConnectionKind) -> Result<ServerConnection, Failed> {
    client.pool.get(ConnectionKey { server: to, kind }).get_or_init(|| client.connect(to)).await.clone()
}

/// Requests a connection this many times at once, before the first attempt can finish.
async fn at_once(client: &Client, to: SocketAddr, kind: ConnectionKind) -> Vec<Result<ServerConnection, Failed>> {
    let mut callers: Vec<_> = (0..CALLERS).map(|_| Box::pin(connection(client, to, kind))).collect();
    std::future::poll_fn(|context| {
        for caller in &mut callers {
            assert!(caller.as_mut().poll(context).is_pending(), "no connection is open yet");
        }
        Poll::Ready(())
    })
    .await;
    let mut got = Vec::new();
    for caller in callers {
        got.push(caller.await);
    }
    got
}

#[tokio::test]
async fn many_callers_at_once_make_one_connection_of_each_class() {
    let (address, mut connections) = server().await;
    let client = client();
    for kind in [ConnectionKind::Blocking, ConnectionKind::Bulk] {
        assert!(at_once(&client, address, kind).await.iter().all(Result::is_ok));
        assert_eq!(seen(&mut connections), 1, "{kind:?}");
        assert!(connection(&client, address, kind).await.is_ok());
        assert_eq!(seen(&mut connections), 0, "{kind:?}, later");
    }
}

#[tokio::test]
async fn a_failed_attempt_is_told_to_all_who_waited_and_repeated_for_those_who_come_later() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    let (accepted, mut connections) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        // Closes every connection at once.
        while listener.accept().await.is_ok() && accepted.send(()).is_ok() {}
    });
    let client = client();
    for _ in 0..2 {
        let got = at_once(&client, address, ConnectionKind::Blocking).await;
        assert!(got.iter().all(|got| matches!(got, Err(Failed::NotSent))));
        assert_eq!(seen(&mut connections), 1);
    }
}

#[tokio::test]
async fn whoever_gives_up_connecting_leaves_it_to_the_next_and_nothing_behind() {
    let (address, mut connections) = server().await;
    let (elsewhere, _) = server().await;
    let client = client();
    let mut first = Box::pin(connection(&client, elsewhere, ConnectionKind::Bulk));
    let begun = std::future::poll_fn(|context| Poll::Ready(first.as_mut().poll(context).is_pending())).await;
    assert!(begun);
    drop(first);
    assert!(at_once(&client, address, ConnectionKind::Bulk).await.iter().all(Result::is_ok));
    assert_eq!(seen(&mut connections), 1);
    assert_eq!(client.pool.count(), 1);
}

#[tokio::test]
async fn more_calls_than_one_connection_takes_get_another_which_closes_after_them() {
    let (address, mut connections) = server().await;
    let client = client();
    let crowd: Vec<_> = (0..2 * CALLS_MAX)
        .map(|_| client.pool.get(ConnectionKey { server: address, kind: ConnectionKind::Blocking }))
        .collect();
    for pooled in [&crowd[0], &crowd[CALLS_MAX]] {
        assert!(pooled.get_or_init(|| client.connect(address)).await.is_ok());
    }
    assert!(crowd.iter().all(|pooled| pooled.get().is_some()), "two connections for all");
    assert_eq!((seen(&mut connections), client.pool.count()), (2, 2));
    drop(crowd);
    assert!(connection(&client, address, ConnectionKind::Blocking).await.is_ok());
    assert_eq!((seen(&mut connections), client.pool.count()), (0, 1));
}

#[tokio::test]
async fn what_an_older_server_does_not_serve_is_not_sent() {
    let (address, _connections) = server().await;
    let client = client();
    let send = async |path| client.request(address, &EncodedRequest(path, Bytes::new()), CONNECT_TIMEOUT).await;
    assert_eq!(send("/call").await, Ok("/call".into()));
    assert!(matches!(send("/of-a-later-release").await, Err(Failed::Refused(reason)) if reason.contains("upgrade it")));
}

async fn exchange(client: &Arc<Client>, to: ConnectionKey, path: &'static str, body: Bytes) -> Result<Bytes, RpcError> {
    client.exchange(RpcRequest { to, path, body, timeout: Duration::from_secs(60) }).await?.body
}

/// A server that answers a batch in reverse order, each call as its path says. It reports calls that come alone.
async fn batch_server() -> (SocketAddr, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    let (alone, seen) = mpsc::unbounded_channel();
    let serve = service_fn(move |request: Request<Incoming>| {
        let alone = alone.clone();
        async move {
            let body = match request.uri().path() {
                "/hello" => lictor_dispatch::port::paths().into(),
                rpc::CALLS => answer_batch(request.into_body()).await,
                _ => {
                    let call = whole(request.into_body(), CALL_MAX).await.unwrap();
                    alone.send(rpc::decode::<Forwarded>(&call).unwrap().call.path).unwrap();
                    rpc::encode(&Answered::Reply(Reply::json("alone")))
                }
            };
            Ok::<_, Infallible>(Response::new(full(body)))
        }
    });
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let serving = hyper::server::conn::http2::Builder::new(task::Executor);
        serving.serve_connection(TokioIo::new(stream), serve).await
    });
    (address, seen)
}

async fn answer_batch(body: Incoming) -> Bytes {
    let mut requests = FrameReader::new(body, CALL_MAX);
    let mut responses = Vec::new();
    for position in 0..=u8::MAX {
        let Some(request) = requests.next().await.unwrap() else { break };
        let answered = match rpc::decode::<Forwarded>(&request).unwrap().call.path.as_str() {
            "lost" => continue,
            "busy" => Answered::Unserved(Unserved::Busy),
            "leaderless" => Answered::Unserved(Unserved::NoLeader),
            path => Answered::Reply(Reply::json(path.to_owned())),
        };
        responses.insert(0, frame(&[&[position][..], &rpc::encode(&answered)].concat()));
    }
    responses.concat().into()
}

fn write(path: &str) -> Forwarded {
    let call = Call {
        method: Method::Put,
        path: path.to_owned(),
        params: Params::parse(""),
        token: String::new(),
        accept: String::new(),
        cache_control: String::new(),
        gzip: false,
        body: Bytes::new(),
        source: None,
        agent: None,
    };
    Forwarded { call, hops: 1, budget_ms: 60_000 }
}

#[tokio::test]
async fn a_call_in_a_batch_is_sent_again_only_if_the_batch_had_no_room_for_it() {
    let (address, mut alone) = batch_server().await;
    let client = Arc::new(client());
    connection(&client, address, ConnectionKind::Bulk).await.unwrap();
    let _call_in_progress = client.pool.get(ConnectionKey { server: address, kind: ConnectionKind::Bulk });
    let writes = ["a", "lost", "busy", "leaderless", "b"].map(write);
    let to = ConnectionKey { server: address, kind: ConnectionKind::Bulk };
    let call = async |write| {
        exchange(&client, to, "/call", rpc::encode(write)).await.map(|body| rpc::decode_answered(&body).unwrap())
    };
    let results = futures_util::future::join_all(writes.iter().map(call)).await;
    let reply = |body| Ok(Answered::Reply(Reply::json(body)));
    let leaderless = Ok(Answered::Unserved(Unserved::NoLeader));
    assert_eq!(results, [reply("a"), Err(RpcError::Lost), reply("alone"), leaderless, reply("b")]);
    assert_eq!(std::iter::from_fn(|| alone.try_recv().ok()).collect::<Vec<_>>(), ["busy"]);
}

#[tokio::test]
async fn a_large_response_of_another_datacenter_waits_for_memory_and_a_small_one_does_not() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    let serve = service_fn(async |request: Request<Incoming>| {
        let is_greeting = request.uri().path() == "/hello";
        let body = match &whole(request.into_body(), CALL_MAX).await.unwrap()[..] {
            _ if is_greeting => lictor_dispatch::port::paths().into(),
            b"large" => vec![0; BULK].into(),
            _ => Bytes::from("small"),
        };
        Ok::<_, Infallible>(Response::new(full(body)))
    });
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let serving = hyper::server::conn::http2::Builder::new(task::Executor);
        serving.serve_connection(TokioIo::new(stream), serve).await
    });
    let client = Arc::new(client());
    connection(&client, address, ConnectionKind::Remote).await.unwrap();
    let fetch = async |body: &'static str| {
        exchange(&client, ConnectionKey { server: address, kind: ConnectionKind::Remote }, wan::REQUEST, body.into())
            .await
            .unwrap()
    };
    let all_memory = client.responses.reserve(usize::MAX).await;
    let mut large = std::pin::pin!(fetch("large"));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut large).await.is_err());
    assert_eq!(fetch("small").await, "small");
    drop(all_memory);
    let body = large.await;
    assert_eq!(body.len(), BULK);
    assert!(client.responses.reserve(usize::MAX).now_or_never().is_none(), "the body holds its memory");
}
