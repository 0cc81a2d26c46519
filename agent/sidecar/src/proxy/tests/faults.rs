//! Resets, refusals, limits and silence.

use super::*;
use crate::balancer::Outcome;
use crate::proxy::errors::reset_reason;
use lictor_runtime::os::clock;

const SHORT: Duration = Duration::from_millis(100);
const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n9\r\ntruncated\r\n";

/// Through a proxy with two threads.
async fn connect_with(options: UpstreamOptions, protocol: Protocol, instance: SocketAddr) -> TcpStream {
    let (listener, listen) = loopback();
    let direct = Arc::new(DirectRouter(vec![upstream_with(options, protocol, listen, &[instance])]));
    tokio::spawn(serve_upstream(
        Arc::new(listener),
        direct,
        &Connections::new(Workers::start(2.try_into().unwrap()).unwrap(), None),
        1,
    ));
    TcpStream::connect(listen).await.unwrap()
}

async fn is_reset(mut stream: TcpStream) -> bool {
    tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut Vec::new())).await.unwrap().is_err()
}

async fn silent(mut stream: TcpStream) {
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

#[tokio::test]
async fn cut_data_ends_with_a_reset() {
    let resetting = instance(async |mut stream| {
        stream.read_u8().await.unwrap();
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
    });
    let complete = scripted(&["HTTP/1.0 200 OK\r\n\r\nnot truncated"]).0;
    for (protocol, instance, is_cut) in [
        (Protocol::Tcp, resetting, true),
        (Protocol::Http, scripted(&[CHUNKED]).0, true),
        (Protocol::Http, complete, false),
    ] {
        let mut client = connect(protocol, &[instance]).await;
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        assert_eq!(is_reset(client).await, is_cut, "{protocol:?}");
    }
}

#[tokio::test]
async fn a_refusal_of_an_upload_reaches_the_client() {
    const REFUSAL: &str = "HTTP/1.1 413 Payload Too Large\r\ncontent-length: 9\r\n\r\ntruncated";
    let head = "POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 9000000\r\n";
    for rest in ["expect: 100-continue\r\n\r\n".to_owned(), format!("\r\n{}", "x".repeat(9_000_000))] {
        let response =
            exchange(&mut connect(Protocol::Http, &[scripted(&[REFUSAL]).0]).await, &format!("{head}{rest}")).await;
        assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    }
}

#[tokio::test]
async fn unusual_targets_pass_and_ambiguous_requests_do_not() {
    let (address, requests) = scripted(&[OK; 2]);
    let options = UpstreamOptions { adds_forwarded_for: true, ..UpstreamOptions::default() };
    let mut client = connect_with(options, Protocol::Http, address).await;
    for _ in 0..2 {
        assert_eq!(
            exchange(&mut client, "GET /<a>?q=\"b\" HTTP/1.1\r\nhost: h\r\nx-forwarded-for: a\r\n\r\n").await,
            OK
        );
    }
    for request in [
        "GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n",
        "GET http://a/ HTTP/1.1\r\nhost: b\r\n\r\n",
        "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
    ] {
        assert!(exchange(&mut client, request).await.starts_with("HTTP/1.1 400"), "{request}");
    }
    assert_eq!(
        *requests.lock().unwrap(),
        ["GET /%3Ca%3E?q=%22b%22 HTTP/1.1\r\nhost: h\r\nx-forwarded-for: a, 127.0.0.1\r\n\r\n"; 2]
    );
}

#[tokio::test]
async fn silence_ends_at_each_time_limit() {
    let idle = UpstreamOptions { idle_timeout: SHORT, ..UpstreamOptions::default() };
    assert!(is_reset(connect_with(idle, Protocol::Tcp, instance(silent)).await).await);
    let upload = format!("POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 70000\r\n\r\n{}", "x".repeat(70_000));
    for options in [idle, UpstreamOptions { response_timeout: SHORT, ..UpstreamOptions::default() }] {
        let response = exchange(&mut connect_with(options, Protocol::Http, instance(silent)).await, &upload).await;
        assert!(response.starts_with("HTTP/1.1 504"), "{response}");
    }
}

#[tokio::test]
async fn a_stream_to_a_frozen_instance_ends_as_unavailable() {
    let address = instance(async |stream| {
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
        let response = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
        let _stream = respond.send_response(response, false).unwrap();
        let _ = tokio::time::timeout(SHORT, connection.accept()).await;
        std::future::pending().await
    });
    let options = UpstreamOptions { ping_interval: 3 * SHORT, ..UpstreamOptions::default() };
    let stream = TokioIo::new(connect_with(options, Protocol::Http, address).await);
    let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let (head, body) = client.send_request(grpc_request("ping")).await.unwrap().into_parts();
    assert_eq!(body.collect().await.unwrap().trailers().unwrap_or(&head.headers)["grpc-status"], "14");
}

#[tokio::test]
async fn an_upload_that_the_instance_does_not_read_times_out() {
    let frozen = instance(async |_stream| std::future::pending().await);
    let options = UpstreamOptions { response_timeout: SHORT, ..UpstreamOptions::default() };
    let (mut reader, mut writer) = connect_with(options, Protocol::Http, frozen).await.into_split();
    writer.write_all(b"POST / HTTP/1.1\r\nhost: h\r\ncontent-length: 900000000\r\n\r\n").await.unwrap();
    tokio::spawn(async move { tokio::io::copy(&mut tokio::io::repeat(0).take(900_000_000), &mut writer).await });
    let mut start = [0; 12];
    tokio::time::timeout(Duration::from_secs(30), reader.read_exact(&mut start)).await.unwrap().unwrap();
    assert_eq!(&start, b"HTTP/1.1 504");
}

#[tokio::test]
async fn a_reset_without_an_error_does_not_complete_a_body() {
    let address = instance(async |stream| {
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let mut body = connection.accept().await.unwrap().unwrap().1.send_response(Response::new(()), false).unwrap();
        let _ = tokio::time::timeout(SHORT, connection.accept()).await;
        body.send_reset(h2::Reason::NO_ERROR);
        connection.accept().await;
    });
    let response = async { http2_client(&[address]).await.send_request(grpc_request("ping")).await?.collect().await };
    assert_eq!(reset_reason(&response.await.unwrap_err()), Some(h2::Reason::INTERNAL_ERROR));
}

#[tokio::test]
async fn an_unusual_target_passes_after_a_streamed_upload() {
    let address = instance(async |mut stream| {
        for end in ["0\r\n\r\n", "%22 HTTP/1.1\r\nhost: h\r\n\r\n"] {
            read_until(&mut stream, end).await;
            stream.write_all(OK.as_bytes()).await.unwrap();
        }
    });
    let upload = "POST / HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    let buffered = connect_with(UpstreamOptions::default(), Protocol::Http, address).await;
    for mut client in [buffered, connect(Protocol::Http, &[address]).await] {
        assert_eq!(exchange(&mut client, upload).await, OK);
        assert_eq!(exchange(&mut client, "GET /?q=\" HTTP/1.1\r\nhost: h\r\n\r\n").await, OK);
    }
}

async fn raw_http2_client(proxy: SocketAddr) -> h2::client::SendRequest<Bytes> {
    let (client, connection) = h2::client::handshake(TcpStream::connect(proxy).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    client
}

#[tokio::test]
async fn a_response_that_stops_after_its_header_ejects_unless_the_upload_is_open() {
    for ends_upload in [true, false] {
        let (address, upstream) = proxy(Protocol::Http, &[holding_instance(u32::MAX), holding_instance(u32::MAX)]);
        upstream.pick().unwrap().report(Outcome::Success);
        let mut client = raw_http2_client(address).await;
        let mut calls = Vec::new();
        for _ in 0..10 {
            let (response, upload) = client.send_request(grpc_request("").map(drop), ends_upload).unwrap();
            calls.push((response.await.unwrap(), upload));
        }
        tokio::time::sleep(5 * SHORT).await;
        drop(calls);
        let begun = clock::now();
        while upstream.report().counters.active > 0 {
            assert!(clock::now().since(begun) < Duration::from_secs(30), "the calls have not ended");
            tokio::time::sleep(SHORT / 10).await;
        }
        assert_eq!(upstream.report().ejected, usize::from(ends_upload));
    }
}

#[tokio::test]
async fn an_instance_that_refuses_gets_no_more_than_its_share() {
    let refusing = instance(|stream| reset_streams(stream, h2::Reason::REFUSED_STREAM));
    let (address, upstream) = proxy(Protocol::Http, &[holding_instance(u32::MAX), refusing]);
    upstream.set_zone("");
    let mut client = raw_http2_client(address).await;
    let mut calls = Vec::new();
    for _ in 0..200 {
        calls.extend(client.send_request(grpc_request("").map(drop), true).unwrap().0.await);
    }
    assert!(calls.len() > 50, "{} streams", calls.len());

    let full = instance(async |mut stream| drop(stream.write_all(b"too many clients").await));
    let (address, upstream) = proxy(Protocol::Tcp, &[instance(echo), full]);
    upstream.set_zone("");
    let mut connections = Vec::new();
    for _ in 0..200 {
        let mut client = TcpStream::connect(address).await.unwrap();
        let _ = client.write_all(b"!").await;
        connections.extend((read_until(&mut client, "!").await == "!").then_some(client));
    }
    assert!(connections.len() > 50, "{} connections", connections.len());
}

#[tokio::test]
async fn silence_ejects_over_tcp_and_within_a_body_but_not_between_events() {
    const BODY: &str = "HTTP/1.1 200 OK\r\n\r\n!";
    const EVENTS: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n!";
    for (protocol, script, ejected) in
        [(Protocol::Tcp, &[""], 1), (Protocol::Http, &[BODY], 1), (Protocol::Http, &[EVENTS], 0)]
    {
        let idle_timeout = if protocol == Protocol::Tcp { 2 * SHORT } else { Duration::ZERO };
        let options = UpstreamOptions { idle_timeout, ..UpstreamOptions::default() };
        let (listener, listen) = loopback();
        let upstream = upstream_with(options, protocol, listen, &[scripted(script).0, scripted(script).0]);
        tokio::spawn(serve_upstream(
            Arc::new(listener),
            Arc::new(DirectRouter(vec![Arc::clone(&upstream)])),
            &Arc::default(),
            0,
        ));
        upstream.pick().unwrap().report(Outcome::Success);
        for _ in 0..6 {
            let mut client = TcpStream::connect(listen).await.unwrap();
            client.write_all(GET.as_bytes()).await.unwrap();
            read_until(&mut client, "!").await;
            tokio::time::sleep(2 * SHORT).await;
        }
        assert_eq!(upstream.report().ejected, ejected, "{script:?}");
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

// The types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

/// The head of a response with the status 200, and a body.
fn head_frame(stream: u32) -> Vec<u8> {
    frame(HEADERS, 4, stream, b"\x88")
}

/// An instance of HTTP/2 that sends the result of `respond` for each frame, by the frame's type and stream.
fn raw_http2_instance(respond: fn(u8, u32) -> Vec<u8>) -> SocketAddr {
    instance(move |mut stream| async move {
        read_until(&mut stream, "SM\r\n\r\n").await;
        stream.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();
        while let Ok(length_and_kind) = stream.read_u32().await {
            let _flags = stream.read_u8().await.unwrap();
            let id = stream.read_u32().await.unwrap();
            stream.read_exact(&mut vec![0; length_and_kind as usize >> 8]).await.unwrap();
            let _ = stream.write_all(&respond(length_and_kind as u8, id)).await;
        }
    })
}

#[tokio::test]
async fn a_goaway_without_an_error_does_not_complete_a_body() {
    let address = raw_http2_instance(|kind, stream| match kind {
        HEADERS => head_frame(stream),
        DATA => frame(GOAWAY, 0, 0, &[0; 8]),
        _ => Vec::new(),
    });
    let mut client = raw_http2_client(proxy(Protocol::Http, &[address]).0).await;
    let (response, mut upload) = client.send_request(grpc_request("").map(drop), false).unwrap();
    let mut body = response.await.unwrap().into_body();
    upload.send_data("go away".into(), true).unwrap();
    assert_eq!(body.data().await.unwrap().unwrap_err().reason(), Some(h2::Reason::INTERNAL_ERROR));
}

#[tokio::test]
async fn a_post_is_repeated_only_if_its_stream_was_refused() {
    let address = raw_http2_instance(|kind, stream| match (kind, stream) {
        (HEADERS, 3) => frame(RST_STREAM, 0, stream, &u32::from(h2::Reason::REFUSED_STREAM).to_be_bytes()),
        (HEADERS, 7) => frame(RST_STREAM, 0, stream, &u32::from(h2::Reason::CANCEL).to_be_bytes()),
        (HEADERS, _) => frame(HEADERS, 5, stream, b"\x89"),
        _ => Vec::new(),
    });
    let mut client = raw_http2_client(proxy(Protocol::Http, &[address]).0).await;
    let mut results = Vec::new();
    for _ in 0..3 {
        let response = client.send_request(grpc_request("").map(drop), true).unwrap().0.await;
        results.push(response.map(|response| response.status().as_u16()).map_err(|error| error.reason()));
    }
    assert_eq!(results, [Ok(204), Ok(204), Err(Some(h2::Reason::CANCEL))]);
}

#[tokio::test]
async fn unread_small_frames_end_no_other_stream() {
    const LAST_STREAM: u32 = 7;
    let address = raw_http2_instance(|kind, stream| match (kind, stream) {
        (HEADERS, LAST_STREAM) => frame(HEADERS, 5, stream, b"\x89"),
        (HEADERS, _) => [head_frame(stream), frame(DATA, 0, stream, b"x").repeat(200_000)].concat(),
        _ => Vec::new(),
    });
    let options = UpstreamOptions {
        ping_interval: Duration::ZERO,
        response_timeout: Duration::ZERO,
        ..UpstreamOptions::default()
    };
    let stream = connect_with(options, Protocol::Http, address).await;
    let (mut client, connection) =
        h2::client::Builder::new().initial_window_size(1).handshake::<_, Bytes>(stream).await.unwrap();
    tokio::spawn(connection);

    let mut responses = Vec::new();
    for _ in 0..4 {
        responses.push(client.send_request(grpc_request("").map(drop), true).unwrap().0.await.unwrap());
    }
    assert_eq!(Vec::from_iter(responses.iter().map(|response| response.status().as_u16())), [200, 200, 200, 204]);
}

#[tokio::test]
async fn large_heads_and_bodies_pass_beside_many_transfers() {
    let transfers: [backlog::Backlog; 10] = Default::default();
    transfers.iter().for_each(|backlog| backlog.add(1 << 20));
    let address = instance(async |mut stream| {
        let request = read_until(&mut stream, "\r\n\r\n").await;
        stream.write_all(request.replace("POST / HTTP/1.1", "HTTP/1.1 200 OK").as_bytes()).await.unwrap();
        let (mut reader, mut writer) = stream.split();
        let _ = tokio::io::copy(&mut reader, &mut writer).await;
    });
    let body = String::from_iter((b'a'..=b'w').cycle().take(2 << 20).map(char::from));
    let rest = format!("x-large: {}\r\ncontent-length: {}\r\n\r\n{body}", "x".repeat(64 << 10), body.len());
    let request = format!("POST / HTTP/1.1\r\nhost: h\r\n{rest}");
    let expected = format!("HTTP/1.1 200 OK\r\nhost: h\r\n{rest}");

    let (mut reader, mut writer) = connect(Protocol::Http, &[address]).await.into_split();
    let mut response = vec![0; expected.len()];
    tokio::try_join!(writer.write_all(request.as_bytes()), reader.read_exact(&mut response)).unwrap();
    assert!(response == expected.as_bytes());
}
