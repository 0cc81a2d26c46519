//! Checks that opt into the reuse of connections.

use super::*;
use crate::tls::Stream;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

fn probe(url: &str, connection: &str, skip_verify: bool) -> Probe {
    let mut probe = http(url.to_owned());
    let Probe::Http { headers, tls, .. } = &mut probe else { panic!("no HTTP probe") };
    headers.insert("Connection".to_owned(), vec![connection.to_owned()]);
    tls.skip_verify = skip_verify;
    probe
}

async fn body(prober: &Prober, probe: Probe) -> Option<String> {
    match run_with(prober, probe).await {
        Outcome::Answered { code: 200, body, .. } => Some(body.text()),
        _ => None,
    }
}

/// Responds with the number of the connection. With a protocol, it uses TLS.
async fn count_connections(listener: TcpListener, protocol: Option<&str>) {
    let acceptor = protocol.map(self_signed);
    for number in 1..100 {
        let mut stream: Box<dyn Stream> = Box::new(listener.accept().await.unwrap().0);
        if let Some(acceptor) = &acceptor {
            let Ok(secured) = acceptor.accept(stream).await else { continue };
            stream = Box::new(secured);
        }
        let service = service_fn(move |_| async move { io::Result::Ok(hyper::Response::new(number.to_string())) });
        if protocol == Some("h2") {
            tokio::spawn(http2::Builder::new(task::Executor).serve_connection(TokioIo::new(stream), service));
        } else {
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }
}

async fn respond(stream: &mut TcpStream, response: &str) {
    assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
    stream.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn only_checks_that_opt_in_share_a_connection_until_it_expires() {
    for (scheme, protocol) in [("http", None), ("https", Some("http/1.1")), ("https", Some("h2"))] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let prober = Prober::new(None, None);
        let url = format!("{scheme}://{address}/");
        tokio::spawn(count_connections(listener, protocol));
        let steps = [("close", "1"), ("keep-alive", "2"), ("Keep-Alive", "2"), ("close", "3"), ("keep-alive", "2")];
        for (header, number) in steps {
            assert_eq!(body(&prober, probe(&url, header, true)).await.unwrap(), number, "{protocol:?}");
        }
        prober.0.connections.expire(clock::now() + pool::LIFETIME);
        assert_eq!(body(&prober, probe(&url, "keep-alive", true)).await.unwrap(), "4");
        let mut post = probe(&url, "keep-alive", true);
        if let Probe::Http { method, follow_redirects, .. } = &mut post {
            *method = "POST".to_owned();
            *follow_redirects = false;
        }
        assert_eq!(body(&prober, post).await.unwrap(), "5");
        let verifying = probe(&format!("https://{address}/"), "keep-alive", false);
        assert_eq!(body(&prober, verifying).await, None, "an unverified connection is not borrowed");
        let nothing = Arc::new(MonitorConfig::new(&[], String::new().into()));
        assert!(matches!(prober.monitor(probe(&url, "keep-alive", true), nothing).await, Outcome::Forbidden(_)));
    }
}

#[tokio::test]
async fn a_closed_connection_fails_no_check_but_a_stopped_service_does() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let prober = Prober::new(None, None);
    let server = tokio::spawn(async move {
        // It closes while idle, or just as the next request arrives.
        for last in [None, Some(""), Some("HTTP/1.1 408 Request Timeout\r\n\r\n"), None] {
            let (mut stream, _) = listener.accept().await.unwrap();
            respond(&mut stream, OK).await;
            if let Some(response) = last {
                respond(&mut stream, response).await;
            }
        }
    });
    for _ in 0..4 {
        assert_eq!(body(&prober, probe(&url, "keep-alive", false)).await.unwrap(), "ok");
    }
    server.await.unwrap();
    let outcome = run_with(&prober, probe(&url, "keep-alive", false)).await;
    assert!(matches!(&outcome, Outcome::Failed(text) if text.ends_with("connection refused")), "{outcome:?}");
}

#[tokio::test]
async fn several_dead_connections_cause_one_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut check = probe(&format!("http://{}/", listener.local_addr().unwrap()), "keep-alive", false);
    tokio::spawn(async move {
        let mut dead = [listener.accept().await.unwrap().0, listener.accept().await.unwrap().0];
        for stream in &mut dead {
            respond(stream, OK).await;
        }
        count_connections(listener, None).await;
    });
    let prober = Prober::new(None, None);
    let patient = check.clone();
    tokio::join!(body(&prober, patient.clone()), body(&prober, patient.clone()));
    if let Probe::Http { timeout, .. } = &mut check {
        *timeout = Duration::from_millis(100);
    }
    assert_eq!(body(&prober, check).await, None);
    assert_eq!(body(&prober, patient).await.unwrap(), "1");
}
