//! The proxy on loopback, between raw or hyper clients and scripted instances.

mod endings;
mod faults;
mod names;

use super::*;
use crate::balancer::{Address, Instance};
use crate::discovery::Listing;
use crate::options::UpstreamOptions;
use crate::settings::UpstreamSpec;
use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
const GET: &str = "GET / HTTP/1.1\r\nhost: h\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 0\r\n\r\n";

fn loopback() -> (TcpListener, SocketAddr) {
    let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// A bound port that refuses connections.
fn refusing() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

fn instance<F: Future<Output = ()> + Send + 'static>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> SocketAddr {
    let (listener, address) = loopback();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(serve(stream));
        }
    });
    address
}

/// An instance that gives these responses on each connection, and closes it after reading the next request.
fn scripted(responses: &'static [&'static str]) -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let address = instance(move |mut stream| {
        let seen = Arc::clone(&seen);
        async move {
            for response in responses.iter().map(Some).chain([None]) {
                let request = read_until(&mut stream, "\r\n\r\n").await;
                seen.lock().unwrap().extend((!request.is_empty()).then_some(request));
                let Some(response) = response else { return };
                let _ = stream.write_all(response.as_bytes()).await;
                if response.contains("truncated") {
                    return;
                }
            }
        }
    });
    (address, requests)
}

/// The first instance is alone in the proxy's zone, and so is tried first.
fn upstream(protocol: Protocol, listen: SocketAddr, instances: &[SocketAddr]) -> Arc<Upstream> {
    upstream_with(UpstreamOptions::default(), protocol, listen, instances)
}

fn upstream_with(
    options: UpstreamOptions,
    protocol: Protocol,
    listen: SocketAddr,
    instances: &[SocketAddr],
) -> Arc<Upstream> {
    let spec = UpstreamSpec::new("api".to_owned(), listen, protocol);
    let upstream = Arc::new(Upstream::new(spec, options, Arc::default()));
    let instances = instances.iter().enumerate().map(|(position, address)| Instance {
        address: Address { host: address.ip().to_string(), port: address.port() },
        weight: 1,
        zone: position.to_string(),
        slow_start: None,
    });
    upstream.update(Listing { index: 1, instances: instances.collect(), ..Listing::default() });
    upstream.set_zone("0");
    upstream
}

fn proxy(protocol: Protocol, instances: &[SocketAddr]) -> (SocketAddr, Arc<Upstream>) {
    let (listener, listen) = loopback();
    let upstream = upstream(protocol, listen, instances);
    // No connection may stay with hyper; the tests of the whole binary cover those that do.
    tokio::spawn(serve_upstream(
        Arc::new(listener),
        Arc::new(DirectRouter(vec![Arc::clone(&upstream)])),
        &Arc::default(),
        0,
    ));
    (listen, upstream)
}

async fn connect(protocol: Protocol, instances: &[SocketAddr]) -> TcpStream {
    TcpStream::connect(proxy(protocol, instances).0).await.unwrap()
}

/// Also returns at the end of the stream.
async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        let Ok(byte) = tokio::time::timeout(Duration::from_secs(30), stream.read_u8()).await.unwrap() else { break };
        text.push(byte);
    }
    String::from_utf8(text).unwrap()
}

/// Sends bytes, and reads a response with a `Content-Length`.
async fn exchange(stream: &mut TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let head = read_until(stream, "\r\n\r\n").await;
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).expect(&head);
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    head + std::str::from_utf8(&body).unwrap()
}

async fn echo(mut stream: TcpStream) {
    let (mut reader, mut writer) = stream.split();
    tokio::io::copy(&mut reader, &mut writer).await.unwrap();
}

/// Sends more than all buffers hold, half-closes, and expects it back.
async fn assert_echoes(stream: TcpStream) {
    let sent: Vec<u8> = (0..16_u32 << 20).map(|position| (position % 251) as u8).collect();
    let (mut reader, mut writer) = stream.into_split();
    let mut received = Vec::new();
    let send = async {
        writer.write_all(&sent).await?;
        writer.shutdown().await
    };
    tokio::try_join!(send, reader.read_to_end(&mut received)).unwrap();
    assert!(sent == received);
}

#[tokio::test]
async fn tcp_skips_a_dead_instance_and_relays_both_directions() {
    let (_socket, dead) = refusing();
    assert_echoes(connect(Protocol::Tcp, &[dead, instance(echo)]).await).await;
    assert_eq!(read_until(&mut connect(Protocol::Tcp, &[dead]).await, "x").await, "");
}

#[tokio::test]
async fn without_an_instance_the_response_is_503_with_the_reason() {
    let (address, upstream) = proxy(Protocol::Http, &[]);
    let mut client = TcpStream::connect(address).await.unwrap();
    assert!(exchange(&mut client, GET).await.ends_with("no healthy instance: none is registered\n"));
    upstream.update(Listing { index: 2, excluded: [("critical", 2)].into(), ..Listing::default() });
    let response = exchange(&mut client, POST).await;
    assert!(response.starts_with("HTTP/1.1 503") && response.ends_with("\"api\": no healthy instance: 2 critical\n"));
}

#[tokio::test]
async fn only_an_idempotent_request_is_repeated_once_it_was_sent() {
    const UNAVAILABLE: &str = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n";
    const TRUNCATED: &str = "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\ntruncated";
    for (script, status) in [(&[][..], "502"), (&[UNAVAILABLE], "503"), (&[TRUNCATED], "502")] {
        let (bad, _) = scripted(script);
        let (good, requests) = scripted(&[OK]);
        let response = exchange(&mut connect(Protocol::Http, &[bad, good]).await, POST).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        assert!(requests.lock().unwrap().is_empty());
        assert_eq!(exchange(&mut connect(Protocol::Http, &[bad, good]).await, GET).await, OK);
    }
    let (_socket, dead) = refusing();
    let (good, _) = scripted(&[OK]);
    assert_eq!(exchange(&mut connect(Protocol::Http, &[dead, good]).await, POST).await, OK);
}

#[tokio::test]
async fn a_503_of_the_last_instance_is_repeated_at_the_failover_target_if_it_can_be() {
    const UNAVAILABLE: &str = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n";
    for (request, status, repeats) in [(GET, "200", 1), (POST, "503", 0)] {
        let (local, _) = scripted(&[UNAVAILABLE]);
        let (remote, requests) = scripted(&[OK]);
        let (listener, listen) = loopback();
        let targets = [local, remote].map(|instance| upstream(Protocol::Http, listen, &[instance]));
        tokio::spawn(serve_upstream(Arc::new(listener), Arc::new(DirectRouter(targets.into())), &Arc::default(), 0));
        let response = exchange(&mut TcpStream::connect(listen).await.unwrap(), request).await;
        assert_eq!((&response[9..12], requests.lock().unwrap().len()), (status, repeats), "{request}");
    }
}

#[tokio::test]
async fn the_only_instance_is_tried_again_after_it_closed_an_idle_connection() {
    let mut client = connect(Protocol::Http, &[scripted(&[OK]).0]).await;
    for _ in 0..10 {
        assert_eq!(exchange(&mut client, GET).await, OK);
    }
}

#[tokio::test]
async fn pipelined_and_split_requests_share_one_connection_to_the_instance() {
    let (address, requests) = scripted(&[OK; 40]);
    let (proxy, upstream) = proxy(Protocol::Http, &[address]);
    let mut client = TcpStream::connect(proxy).await.unwrap();
    let (start, end) = GET.split_at(9);
    assert_eq!(exchange(&mut client, &(GET.repeat(39) + start)).await, OK);
    for _ in 0..38 {
        assert_eq!(exchange(&mut client, "").await, OK);
    }
    assert_eq!(exchange(&mut client, end).await, OK);
    assert_eq!(*requests.lock().unwrap(), [GET; 40]);
    assert_eq!(upstream.report().counters.active, 0);
}

#[tokio::test]
async fn headers_of_one_connection_are_not_forwarded() {
    let (address, requests) =
        scripted(&["HTTP/1.0 200 OK\r\nconnection: close, x-a\r\nx-a: 1\r\ncontent-length: 2\r\n\r\nok"]);
    let mut client = connect(Protocol::Http, &[address]).await;
    let request = "GET / HTTP/1.1\r\nhost: h\r\nconnection: X-B, upgrade\r\nupgrade: h2c\r\nx-b: 1\r\nx-c: 2\r\n\r\n";
    assert_eq!(exchange(&mut client, request).await, OK);
    assert!(exchange(&mut client, "GET / HTTP/1.0\r\n\r\n").await.starts_with("HTTP/1.0 200"));
    assert_eq!(read_until(&mut client, "x").await, "", "HTTP/1.0 closes");
    let expected = ["GET / HTTP/1.1\r\nhost: h\r\nx-c: 2\r\n\r\n", "GET / HTTP/1.1\r\nhost: api\r\n\r\n"];
    assert_eq!(*requests.lock().unwrap(), expected);
}

#[tokio::test]
async fn bodies_are_streamed_in_both_directions() {
    let address = instance(async |mut stream| {
        read_until(&mut stream, "\r\n\r\n").await;
        stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").await.unwrap();
        echo(stream).await;
    });
    let mut client = connect(Protocol::Http, &[address]).await;
    client.write_all(b"POST / HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\n\r\n").await.unwrap();
    for chunk in ["3\r\none\r\n", "3\r\ntwo\r\n", "0\r\n\r\n"] {
        client.write_all(chunk.as_bytes()).await.unwrap();
        assert!(read_until(&mut client, chunk).await.ends_with(chunk));
    }
}

#[tokio::test]
async fn a_large_response_reaches_a_slow_reader_whole() {
    const LENGTH: usize = 8 << 20;
    let address = instance(async |mut stream| {
        while !read_until(&mut stream, "\r\n\r\n").await.is_empty() {
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {LENGTH}\r\n\r\n{}", "x".repeat(LENGTH));
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut client = socket.connect(proxy(Protocol::Http, &[address]).0).await.unwrap();
    for _ in 0..2 {
        assert!(exchange(&mut client, GET).await.ends_with(&"x".repeat(LENGTH)));
    }
}

#[tokio::test]
async fn a_websocket_becomes_a_tunnel() {
    let address = instance(async |mut stream| {
        let request = read_until(&mut stream, "\r\n\r\n").await;
        assert!(request.contains("upgrade: websocket\r\n") && request.contains("connection: upgrade\r\n"));
        let response = "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\r\nhello";
        stream.write_all(response.as_bytes()).await.unwrap();
        echo(stream).await;
    });
    let mut client = connect(Protocol::Http, &[address]).await;
    let request = "GET / HTTP/1.1\r\nhost: h\r\nconnection: keep-alive, Upgrade\r\nupgrade: websocket\r\n\r\n";
    client.write_all(request.as_bytes()).await.unwrap();
    let response = read_until(&mut client, "hello").await;
    assert!(response.starts_with("HTTP/1.1 101") && response.contains("upgrade: websocket\r\n"), "{response}");
    assert_echoes(client).await;
}

type Http2Client = hyper::client::conn::http2::SendRequest<Full<Bytes>>;

async fn http2_client(instances: &[SocketAddr]) -> Http2Client {
    let stream = TokioIo::new(connect(Protocol::Http, instances).await);
    let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn grpc_request(message: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let request = Request::post("http://api/Echo").header("content-type", "application/grpc").header("te", "trailers");
    request.body(Full::new(message.into())).unwrap()
}

async fn grpc_call(instances: &[SocketAddr]) -> Response<Incoming> {
    http2_client(instances).await.send_request(grpc_request("ping")).await.unwrap()
}

/// Begins each response, and neither reads a request nor ends a response.
fn holding_instance(streams_max: u32) -> SocketAddr {
    instance(move |stream| async move {
        let handshake = h2::server::Builder::new().max_concurrent_streams(streams_max).handshake::<_, Bytes>(stream);
        let mut connection = handshake.await.unwrap();
        let mut streams = Vec::new();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            streams.push((request, respond.send_response(Response::new(()), false)));
        }
    })
}

#[tokio::test]
async fn open_and_unread_streams_do_not_hold_up_others() {
    let address = holding_instance(7);
    let mut client = http2_client(&[address]).await;
    let mut responses = Vec::new();
    for size in [1; 250].into_iter().chain([1 << 20; 8]) {
        let response = client.send_request(grpc_request(vec![0; size]));
        responses.push(tokio::time::timeout(Duration::from_secs(30), response).await.unwrap().unwrap());
    }
    assert!(responses.iter().all(|response| !response.headers().contains_key("grpc-status")));
}

#[tokio::test]
async fn a_reset_before_the_response_keeps_its_reason() {
    for reason in [h2::Reason::REFUSED_STREAM, h2::Reason::CANCEL, h2::Reason::ENHANCE_YOUR_CALM] {
        let address = instance(move |stream| reset_streams(stream, reason));
        let error = http2_client(&[address]).await.send_request(grpc_request("ping")).await.unwrap_err();
        let cause = std::error::Error::source(&error).unwrap().downcast_ref::<h2::Error>().unwrap();
        assert_eq!(cause.reason(), Some(reason));
    }
}

async fn reset_streams(stream: TcpStream, reason: h2::Reason) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    while let Some(Ok((_, mut respond))) = connection.accept().await {
        respond.send_reset(reason);
    }
}

#[tokio::test]
async fn grpc_keeps_its_trailers_and_gets_errors_as_a_status() {
    let address = instance(async |stream| {
        let service = service_fn(async |request: Request<Incoming>| {
            assert_eq!(request.headers()["te"], "trailers");
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
            Ok::<_, Infallible>(Response::new(request.into_body().with_trailers(async { Some(Ok(trailers)) })))
        });
        let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let _ = builder.serve_connection(TokioIo::new(stream), service).await;
    });
    let (_socket, dead) = refusing();
    let body = grpc_call(&[dead, address]).await.collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(body.to_bytes(), "ping");

    let response = grpc_call(&[]).await;
    assert_eq!(response.headers()["grpc-status"], "14");
    assert!(response.headers()["grpc-message"].to_str().unwrap().ends_with("none is registered"));
}

#[tokio::test]
async fn an_empty_line_after_a_request_does_not_hide_the_next_one() {
    let (address, requests) = scripted(&[OK, OK]);
    let mut client = connect(Protocol::Http, &[address]).await;
    assert!(exchange(&mut client, &format!("{POST}\r\n")).await.ends_with("ok"));
    assert!(exchange(&mut client, "GET /<a> HTTP/1.1\r\nhost: h\r\n\r\n").await.ends_with("ok"));
    assert!(requests.lock().unwrap()[1].starts_with("GET /%3Ca%3E "));
}
