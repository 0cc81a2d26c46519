mod contact;
mod keep_alive;
mod mysql;
mod proxies;

use super::*;
use lictor_local::checks::{CapturedOutput, TlsOptions};
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;

const LIMIT: Duration = Duration::from_secs(20);

/// Runs a probe to its end, which must come in bounded time.
async fn run(probe: Probe) -> Outcome {
    run_with(&Prober::new(None, None), probe).await
}

async fn run_with(prober: &Prober, probe: Probe) -> Outcome {
    let (done, outcome) = oneshot::channel();
    prober.start(Run(1), probe, move |_, outcome| done.send(outcome.with_contact(None)).expect("awaited just below"));
    timeout(LIMIT * 2, outcome).await.expect("every probe ends").expect("every probe has an outcome")
}

fn http(url: String) -> Probe {
    Probe::Http {
        url,
        method: "GET".into(),
        headers: BTreeMap::new(),
        body: String::new(),
        tls: TlsOptions::default(),
        follow_redirects: true,
        timeout: LIMIT,
        output_max: 8,
        expect: None,
    }
}

fn sh(text: &str, limit: Duration) -> Probe {
    Probe::Script { args: vec!["/bin/sh".into(), "-c".into(), text.into()], timeout: limit, output_max: 4096 }
}

/// Answers each connection with the next of `answers`. Returns the server's address and the requests it received.
async fn server(answers: Vec<String>) -> (SocketAddr, tokio::task::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut asked = Vec::new();
        for answer in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.windows(4).any(|end| end == b"\r\n\r\n") {
                let mut part = [0; 1024];
                let size = stream.read(&mut part).await.unwrap();
                assert!(size > 0, "a whole request");
                request.extend_from_slice(&part[..size]);
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            asked.push(String::from_utf8_lossy(&request).to_lowercase());
        }
        asked
    });
    (address, task)
}

fn with_rustls() {
    lictor_pki::install_provider();
}

#[tokio::test]
async fn http_sends_consuls_headers_and_keeps_the_end_of_the_body() {
    with_rustls();
    let answer = "HTTP/1.1 418 Short And Stout\r\ncontent-length: 12\r\n\r\nhello, world".to_owned();
    let (address, task) = server(vec![answer]).await;
    let outcome = run(http(format!("http://{address}/health"))).await;
    let body = CapturedOutput { tail: b"o, world".to_vec(), total: 12 };
    assert_eq!(outcome, Outcome::Answered { code: 418, reason: "Short And Stout".into(), body });
    let asked = task.await.unwrap().remove(0);
    for line in [
        "get /health http/1.1\r\n",
        "user-agent: consul health check\r\n",
        "accept: text/plain, text/*, */*\r\n",
        "connection: close\r\n",
    ] {
        assert!(asked.contains(line), "{line:?} in {asked}");
    }
}

#[tokio::test]
async fn http_sends_a_header_that_is_not_ascii() {
    with_rustls();
    let (address, task) = server(vec!["HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n".to_owned()]).await;
    let mut probe = http(format!("http://{address}/"));
    if let Probe::Http { headers, .. } = &mut probe {
        headers.insert("Site".into(), vec!["Zürich".into()]);
    }
    assert!(matches!(run(probe).await, Outcome::Answered { code: 200, .. }));
    assert!(task.await.unwrap()[0].contains("site: zürich\r\n"));
}

#[tokio::test]
async fn http_follows_redirects_unless_told_otherwise() {
    with_rustls();
    let hop = || "HTTP/1.1 302 Found\r\nlocation: /next\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_owned();
    let end = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_owned();
    let (address, task) = server(vec![hop(), end]).await;
    let outcome = run(http(format!("http://{address}/"))).await;
    assert!(matches!(outcome, Outcome::Answered { code: 200, .. }), "{outcome:?}");
    let asked = task.await.unwrap();
    assert!(asked[0].starts_with("get / ") && asked[1].starts_with("get /next "), "{asked:?}");
    let (address, _task) = server(vec![hop()]).await;
    let Probe::Http { url, method, headers, body, tls, timeout, output_max, .. } = http(format!("http://{address}/"))
    else {
        unreachable!("built just above")
    };
    let probe =
        Probe::Http { url, method, headers, body, tls, follow_redirects: false, timeout, output_max, expect: None };
    let outcome = run(probe).await;
    assert!(matches!(outcome, Outcome::Answered { code: 302, .. }), "{outcome:?}");
}

#[tokio::test]
async fn only_307_and_308_keep_the_method() {
    with_rustls();
    let redirect = |status| format!("HTTP/1.1 {status} Moved\r\nlocation: /next\r\nconnection: close\r\n\r\n");
    let end = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_owned();
    let (address, task) = server(vec![redirect(307), redirect(308), redirect(302), end]).await;
    let mut probe = http(format!("http://user:pw@{address}/"));
    if let Probe::Http { method, headers, .. } = &mut probe {
        *method = "POST".to_owned();
        headers.insert("Content-Type".into(), vec!["text/plain".into()]);
    }
    assert!(matches!(run(probe).await, Outcome::Answered { code: 200, .. }));
    let requests = task.await.unwrap();
    let methods: Vec<_> = requests.iter().map(|request| request.split(' ').next().unwrap()).collect();
    assert_eq!(methods, ["post", "post", "post", "get"]);
    assert!(requests[2].contains("content-type") && !requests[3].contains("content-type"), "{requests:?}");
    assert!(requests.iter().all(|request| request.contains("authorization: basic")), "{requests:?}");
}

#[tokio::test]
async fn a_redirect_may_have_credentials_and_any_utf_8() {
    with_rustls();
    let end = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_owned();
    let (target, task) = server(vec![end]).await;
    let redirect = format!("HTTP/1.1 302 Found\r\nlocation: http://u:pw@{target}/état\r\nconnection: close\r\n\r\n");
    let (address, _first) = server(vec![redirect]).await;
    assert!(matches!(run(http(format!("http://other:secret@{address}/"))).await, Outcome::Answered { code: 200, .. }));
    let request = task.await.unwrap().remove(0);
    assert!(request.starts_with("get /%c3%a9tat ") && request.contains("authorization: basic dtpwdw=="), "{request}");
}

#[tokio::test]
async fn an_empty_location_is_not_followed() {
    with_rustls();
    let (address, _task) =
        server(vec!["HTTP/1.1 302 Found\r\nlocation: \r\nconnection: close\r\n\r\n".to_owned()]).await;
    let outcome = run(http(format!("http://{address}/"))).await;
    assert!(matches!(outcome, Outcome::Answered { code: 302, .. }), "{outcome:?}");
}

#[tokio::test]
async fn a_loop_of_redirects_fails() {
    with_rustls();
    let redirect = "HTTP/1.1 302 Found\r\nlocation: /\r\nconnection: close\r\n\r\n".to_owned();
    let (address, task) = server(vec![redirect; 11]).await;
    let outcome = run(http(format!("http://{address}/"))).await;
    assert_eq!(outcome, Outcome::Failed(format!("Get \"http://{address}/\": too many redirects")));
    assert_eq!(task.await.unwrap().len(), 11);
}

#[tokio::test]
async fn credentials_reach_their_host_and_no_other() {
    with_rustls();
    let end = || "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_owned();
    for (user, credentials) in [("u:pw", "dTpwdw=="), (":pw", "OnB3"), ("u", "dTo=")] {
        let (address, task) = server(vec![end()]).await;
        run(http(format!("http://{user}@{address}/"))).await;
        let asked = task.await.unwrap().remove(0);
        assert!(asked.contains(&format!("authorization: basic {credentials}").to_ascii_lowercase()), "{user}: {asked}");
    }
    let (elsewhere, task) = server(vec![end()]).await;
    let hop =
        format!("HTTP/1.1 302 Found\r\nlocation: http://localhost:{}/\r\nconnection: close\r\n\r\n", elsewhere.port());
    let (address, first) = server(vec![hop]).await;
    let mut probe = http(format!("http://{address}/"));
    if let Probe::Http { headers, .. } = &mut probe {
        headers.insert("Authorization".into(), vec!["Bearer secret".into()]);
    }
    assert!(matches!(run(probe).await, Outcome::Answered { code: 200, .. }));
    assert!(first.await.unwrap().remove(0).contains("bearer secret"));
    let asked = task.await.unwrap().remove(0);
    assert!(!asked.contains("secret"), "{asked}");
}

#[tokio::test]
async fn unreachable_targets_fail_with_the_cause() {
    with_rustls();
    let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    for (probe, start) in [
        (http(format!("http://{free}/")), format!("Get \"http://{free}/\": dial tcp {free}: connect: ")),
        (
            Probe::Tcp { address: free.to_string(), tls: None, timeout: LIMIT, expect: None, login: None },
            format!("dial tcp {free}: connect: "),
        ),
        (Probe::Udp { address: free.to_string(), timeout: LIMIT }, "read udp 127.0.0.1:".to_owned()),
    ] {
        let Outcome::Failed(text) = run(probe).await else { panic!("nothing listens there") };
        assert!(text.starts_with(&start) && text.ends_with(": connection refused"), "{text}");
    }
    let Outcome::Failed(text) = run(http("no url".into())).await else { panic!("no url") };
    assert!(text.starts_with("Get \"no url\": "), "{text}");
}

#[tokio::test]
async fn a_server_that_never_answers_is_given_up() {
    with_rustls();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    assert_eq!(
        run(Probe::Tcp { address: address.to_string(), tls: None, timeout: LIMIT, expect: None, login: None }).await,
        Outcome::Connected
    );
    let Probe::Http { url, method, headers, body, tls, follow_redirects, output_max, .. } =
        http(format!("http://{address}/"))
    else {
        unreachable!("built just above")
    };
    let timeout = Duration::from_millis(200);
    let probe = Probe::Http { url, method, headers, body, tls, follow_redirects, timeout, output_max, expect: None };
    assert_eq!(run(probe).await, Outcome::Failed(format!("Get \"http://{address}/\": timed out after 200ms")));
    let quiet = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = quiet.local_addr().unwrap().to_string();
    assert_eq!(run(Probe::Udp { address, timeout }).await, Outcome::Connected);
}

#[tokio::test]
async fn scripts_bring_their_code_and_their_output_in_order() {
    let captured = |text: &str| CapturedOutput { tail: text.as_bytes().to_vec(), total: text.len() as u64 };
    let outcome = run(sh("echo out; echo err >&2; echo out; exit 3", LIMIT)).await;
    assert_eq!(outcome, Outcome::Exited { code: Some(3), output: captured("out\nerr\nout\n") });
    let outcome = run(sh("kill -9 $$", LIMIT)).await;
    assert_eq!(outcome, Outcome::Exited { code: None, output: captured("") });
    let Outcome::Exited { output, .. } =
        run(sh("i=0; while [ $i -lt 3000 ]; do echo line $i; i=$((i+1)); done", LIMIT)).await
    else {
        panic!("it ends")
    };
    assert!(output.tail.len() == 4096 && output.total > 20_000 && output.text().ends_with("line 2999\n"));
    let Outcome::Failed(text) = run(Probe::Script { args: vec!["/none".into()], timeout: LIMIT, output_max: 1 }).await
    else {
        panic!("there is no such program")
    };
    assert_eq!(text, "fork/exec /none: no such file or directory");
}

/// Whether a process still runs: one that only waits to be reaped does not count.
fn lives(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_script_that_hangs_ends_with_all_that_it_started() {
    let hangs = "for i in 1 2 3; do sleep 600 & echo $!; done; wait";
    let Outcome::TimedOut { output } = run(sh(hangs, Duration::from_secs(3))).await else { panic!("it hangs") };
    assert_eq!(output.text().lines().count(), 3);
    for pid in output.text().lines() {
        // A killed process is gone only after the kernel has scheduled it once more.
        let gone = async {
            while lives(pid) {
                tokio::task::yield_now().await;
            }
        };
        assert!(timeout(LIMIT, gone).await.is_ok(), "{pid} still runs");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_script_that_ends_may_leave_a_program_running() {
    // The first keeps the output open, the second does not.
    for start in ["sleep 600 & echo $!", "sleep 600 > /dev/null 2>&1 & echo $!"] {
        let outcome = run(sh(start, LIMIT)).await;
        let Outcome::Exited { code: Some(0), output } = outcome else { panic!("{outcome:?}") };
        let text = output.text();
        let pid = text.trim();
        let left = nix::unistd::Pid::from_raw(pid.parse().expect("its id"));
        // A killed process stays until the kernel has scheduled it once more. The signal's result shows whether it
        // still ran.
        let signalled = nix::sys::signal::kill(left, nix::sys::signal::Signal::SIGKILL);
        assert!(signalled.is_ok(), "{start}: {pid} was gone");
    }
}

#[tokio::test]
async fn http_is_judged_by_its_status_while_the_body_goes_on() {
    with_rustls();
    // The response announces more bytes than it has, and the connection stays open.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let read = stream.read(&mut [0; 1024]).await.unwrap();
        assert!(read > 0, "a request");
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok").await.unwrap();
        std::future::pending::<Outcome>().await
    };
    let Probe::Http { url, method, headers, body, tls, follow_redirects, output_max, .. } =
        http(format!("http://{address}/"))
    else {
        unreachable!("built just above")
    };
    let timeout = Duration::from_millis(500);
    let probe = Probe::Http { url, method, headers, body, tls, follow_redirects, timeout, output_max, expect: None };
    let outcome = tokio::select! {
        outcome = run(probe) => outcome,
        outcome = server => outcome,
    };
    let body = CapturedOutput { tail: b"ok".to_vec(), total: 2 };
    assert_eq!(outcome, Outcome::Answered { code: 200, reason: "OK".into(), body });
}

#[tokio::test]
async fn what_the_agent_lacks_is_no_fault_of_the_target() {
    let lacks = io::Error::from(nix::errno::Errno::EMFILE);
    let Outcome::Lacking(text) = failed("dial tcp a:1", ": connect", &lacks) else { panic!("the agent's own lack") };
    assert!(text.starts_with("dial tcp a:1: the agent lacks open files"), "{text}");
    let refused = io::Error::from(nix::errno::Errno::ECONNREFUSED);
    assert!(matches!(failed("", "", &refused), Outcome::Failure { contact: Contact::Closed, .. }));
}

#[tokio::test]
async fn a_run_can_be_called_off() {
    let prober = Prober::new(None, None);
    let (done, outcome) = oneshot::channel();
    prober.start(Run(7), sh("exec sleep 600", LIMIT * 10), move |run, outcome| {
        done.send((run, outcome)).expect("awaited just below");
    });
    prober.stop(Run(7));
    prober.stop(Run(7));
    let ended = timeout(LIMIT, outcome).await.expect("soon").expect("an outcome");
    assert_eq!(ended, (Run(7), Outcome::Stopped));
}

/// A server of gRPC's health service that has the service "up" and the service "down".
async fn health_server<S: AsyncRead + AsyncWrite + Unpin>(stream: S) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    while let Some(Ok((mut request, mut respond))) = connection.accept().await {
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        let asked = request.body_mut().data().await.expect("a message").expect("a whole one");
        let state = match &asked[5..] {
            b"\x0a\x02up" => Some(1),
            b"\x0a\x04down" => Some(2),
            _ => None,
        };
        let reply = ::http::Response::builder().header("content-type", "application/grpc");
        match state {
            Some(state) => {
                let mut body = respond.send_response(reply.body(()).unwrap(), false).unwrap();
                body.send_data(vec![0, 0, 0, 0, 2, 8, state].into(), false).unwrap();
                let status = ::http::HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
                body.send_trailers(status).unwrap();
            }
            None => {
                let reply = reply.header("grpc-status", "5").header("grpc-message", "unknown service");
                drop(respond.send_response(reply.body(()).unwrap(), true).unwrap());
            }
        }
    }
}

fn self_signed(protocol: &str) -> tokio_rustls::TlsAcceptor {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let provider = Arc::new(lictor_pki::peer_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let mut config = config.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key).unwrap();
    config.alpn_protocols = vec![protocol.into()];
    Arc::new(config).into()
}

#[tokio::test]
async fn https_resumes_sessions_without_changing_any_outcome() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let acceptor = self_signed("http/1.1");
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let prober = Prober::new(None, None);
    let serve = async || {
        let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.ok()?;
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        stream.get_ref().1.handshake_kind()
    };
    let passes = async |skip_verify| {
        let mut probe = http(url.clone());
        let Probe::Http { tls, .. } = &mut probe else { panic!("no HTTP probe") };
        tls.skip_verify = skip_verify;
        matches!(run_with(&prober, probe).await, Outcome::Answered { code: 200, .. })
    };
    use rustls::HandshakeKind::{Full, Resumed};
    for kind in [Full, Resumed, Resumed, Resumed] {
        assert_eq!(tokio::join!(passes(true), serve()), (true, Some(kind)));
    }
    assert_eq!(tokio::join!(passes(false), serve()), (false, None), "an unverified session is not borrowed");
    let abort_once = timeout(LIMIT, async {
        drop(listener.accept().await);
        serve().await
    });
    assert_eq!(tokio::join!(passes(true), abort_once), (true, Ok(Some(Full))));
}

#[tokio::test]
async fn grpc_and_http2_are_asked_with_and_without_tls() {
    let acceptor = self_signed("h2");
    for secure in [false, true] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let acceptor = acceptor.clone();
        let server = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if !secure {
                    health_server(stream).await;
                } else if let Ok(stream) = acceptor.accept(stream).await {
                    health_server(stream).await;
                }
            }
        });
        let trusting = TlsOptions { skip_verify: true, ..TlsOptions::default() };
        let grpc = |service: &str, tls: Option<TlsOptions>| {
            run(Probe::Grpc { address: address.clone(), service: service.to_owned(), tls, timeout: LIMIT })
        };
        let tls = secure.then_some(trusting);
        assert_eq!(grpc("up", tls.clone()).await, Outcome::Connected);
        let down = "gRPC application didn't report service healthy: NOT_SERVING";
        assert_eq!(grpc("down", tls.clone()).await, Outcome::Failed(down.to_owned()));
        let unknown = "rpc error: code = NotFound desc = unknown service";
        assert_eq!(grpc("other", tls.clone()).await, Outcome::Failed(unknown.to_owned()));
        let ping = |tls| run(Probe::H2ping { address: address.clone(), tls, timeout: LIMIT });
        assert_eq!(ping(tls.clone()).await, Outcome::Connected);
        let dial = |tls| run(Probe::Tcp { address: address.clone(), tls, timeout: LIMIT, expect: None, login: None });
        assert_eq!(dial(tls).await, Outcome::Connected);
        if secure {
            let Outcome::Failed(why) = ping(Some(TlsOptions::default())).await else { panic!("an unknown authority") };
            assert!(why.starts_with(&format!("Failed to dial to {address}: dial tcp {address}: ")), "{why}");
        }
        server.abort();
    }
}

#[tokio::test]
async fn a_pong_that_arrives_with_goaway_counts() {
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    const PING: &[u8] = &[0, 0, 8, 6, 0, 0, 0, 0, 0];
    const PONG: &[u8] = &[0, 0, 8, 6, 1, 0, 0, 0, 0];
    const GOAWAY: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut received = Vec::new();
        while !received.ends_with(PING) {
            received.push(stream.read_u8().await.unwrap());
        }
        let payload = stream.read_u64().await.unwrap().to_be_bytes();
        stream.write_all(&[SETTINGS, PONG, &payload, GOAWAY].concat()).await.unwrap();
        stream.shutdown().await.unwrap();
        stream
    };
    let (outcome, _stream) = tokio::join!(run(Probe::H2ping { address, tls: None, timeout: LIMIT }), server);
    assert_eq!(outcome, Outcome::Connected);
}

#[tokio::test]
async fn a_grpc_response_that_arrives_with_goaway_counts() {
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    const EMPTY_REQUEST: &[u8] = &[0, 0, 5, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0];
    const GOAWAY: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
    const STATUS_200: &[u8] = &[0, 0, 1, 1, 4, 0, 0, 0, 1, 0x88];
    const SERVING: &[u8] = &[0, 0, 7, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 2, 8, 1];
    const TRAILERS: &[u8] = b"\0\0\x0f\x01\x05\0\0\0\x01\0\x0bgrpc-status\x010";
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!(":{}", listener.local_addr().unwrap().port());
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut received = Vec::new();
        while !received.ends_with(EMPTY_REQUEST) {
            received.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(&[SETTINGS, GOAWAY, STATUS_200, SERVING, TRAILERS].concat()).await.unwrap();
        stream
    };
    let probe = Probe::Grpc { address, service: String::new(), tls: None, timeout: LIMIT };
    let (outcome, _stream) = tokio::join!(run(probe), server);
    assert_eq!(outcome, Outcome::Connected);
}

#[tokio::test]
async fn what_speaks_no_http2_fails() {
    let (address, _server) = server(vec!["HTTP/1.1 400 Bad Request\r\n\r\n".to_owned(); 2]).await;
    let address = address.to_string();
    let ping = run(Probe::H2ping { address: address.clone(), tls: None, timeout: LIMIT }).await;
    assert!(matches!(&ping, Outcome::Failed(why) if why.starts_with("HTTP2 ping failed: ")), "{ping:?}");
    let grpc = run(Probe::Grpc { address, service: String::new(), tls: None, timeout: LIMIT }).await;
    assert!(matches!(&grpc, Outcome::Failed(why) if why.starts_with("gRPC check: ")), "{grpc:?}");
}

#[tokio::test]
async fn a_monitor_connects_only_to_what_it_allows_also_by_name_and_redirect() {
    let outside = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = outside.local_addr().unwrap().port();
    let redirect = |to: &str| format!("HTTP/1.1 302 Found\r\nlocation: {to}\r\ncontent-length: 0\r\n\r\n");
    let (inside, requests) = server(vec![redirect("/next"), redirect(&format!("http://127.0.0.1:{port}/"))]).await;
    let config = Arc::new(MonitorConfig::new(&["0.0.0.0/0", &inside.to_string()], String::new().into()));
    let tcp = |address| Probe::Tcp { address, tls: None, timeout: LIMIT, expect: None, login: None };
    for probe in [
        http(format!("http://a:b@{inside}/")),
        http(format!("http://localhost:{port}/")),
        tcp(format!("0.0.0.0:{port}")),
        tcp(format!("redis://127.0.0.1:{port}")),
        tcp("unix:///nonexistent".to_owned()),
        Probe::H2ping { address: format!(":{port}"), tls: None, timeout: LIMIT },
        Probe::Ping { host: "127.0.0.2".to_owned(), timeout: LIMIT },
        sh("true", LIMIT),
    ] {
        let outcome = Prober::new(None, None).monitor(probe.clone(), Arc::clone(&config)).await;
        assert!(matches!(outcome, Outcome::Forbidden(_)), "{probe:?}: {outcome:?}");
    }
    assert!(requests.await.unwrap()[1].contains("authorization: basic ytpi"));
    outside.set_nonblocking(true).unwrap();
    assert!(outside.accept().is_err());
}

#[tokio::test]
async fn expect_sees_more_than_the_output_keeps() {
    for (pattern, passes) in [("^hello", true), ("bye", false)] {
        let (address, _task) =
            server(vec!["HTTP/1.1 200 OK\r\ncontent-length: 12\r\n\r\nhello, world".to_owned()]).await;
        let outcome = run(http(format!("http://{address}")).expecting(pattern)).await;
        assert_eq!(matches!(outcome, Outcome::Answered { .. }), passes, "{outcome:?}");
    }
}

#[tokio::test]
async fn http_passes_what_gos_client_passes() {
    for header in ["Policy: a;\n  b", "Name : a", "A Name: a"] {
        let (address, task) = server(vec![format!("HTTP/1.1 200 OK\r\n{header}\r\ncontent-length: 0\r\n\r\n")]).await;
        let mut probe = http(format!("http://{address}"));
        let Probe::Http { method, .. } = &mut probe else { panic!("no HTTP probe") };
        *method = "POST".to_owned();
        let outcome = run(probe).await;
        assert!(matches!(outcome, Outcome::Answered { code: 200, .. }), "{header}: {outcome:?}");
        assert!(task.await.unwrap()[0].contains("content-length: 0\r\n"));
    }
}

#[tokio::test]
async fn an_expensive_match_ends_with_its_timeout_and_delays_no_cheap_one() {
    let turns = Turns::default();
    let matcher = |text| turns.matcher(Pattern::new(text).unwrap(), "web".into());
    let deadline = clock::now() + Duration::from_millis(1);
    let expensive = matcher("a{200}x").matches(vec![b'a'; 64 << 10], deadline).await;
    assert!(matches!(expensive, Err(Outcome::Lacking(_))), "{expensive:?}");
    assert_eq!(matcher("ok").matches(b"ok".to_vec(), clock::now() + LIMIT).await, Ok(true));
}

#[tokio::test]
async fn redis_gets_its_password_and_no_output_does() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://:sword@{}", listener.local_addr().unwrap());
    let spec = serde_json::json!({"Name": "a", "TCP": url, "Interval": "1s"});
    let probe = lictor_local::checks::CheckSpec::parse(&spec).unwrap().probe(0).unwrap();
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"-WRONGPASS sword\r\n").await.unwrap();
        let mut request = String::new();
        stream.read_to_string(&mut request).await.unwrap();
        request
    };
    let (outcome, request) = tokio::join!(run(probe), serve);
    assert!(request.ends_with("AUTH\r\n$5\r\nsword\r\n"), "{request}");
    assert!(matches!(&outcome, Outcome::Failed(text) if text.contains("WRONGPASS") && !text.contains("sword")));
}
