//! `-http-proxy`, with a stand-in for the agent.

mod gateways;
mod logins;
mod next_hop;
mod transparency;

use super::*;
use crate::options::Timer;
use crate::proxy::names::{Name, Port};
use futures_util::future::join_all;
use lictor_client::{Agent, ClientError, Response};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::rc::Rc;

/// It has the service `api`, hides `secret`, and never responds for `slow`.
#[derive(Default)]
struct Catalog {
    instances: RefCell<Vec<SocketAddr>>,
    /// The services of the queries that did not block.
    lookups: RefCell<Vec<String>>,
    /// Each blocked query holds a reference.
    watches: Rc<()>,
}

impl Agent for Catalog {
    async fn send(&self, request: lictor_client::Request) -> Result<Response, ClientError> {
        let name = request.path.rsplit('/').next().unwrap();
        if name == "slow" || request.query.iter().any(|(key, _)| *key == "index") {
            let _watch = Rc::clone(&self.watches);
            return std::future::pending().await;
        }
        let entry = |address: &SocketAddr| {
            let service = json!({"Address": "", "Port": address.port(), "Weights": {"Passing": 1, "Warning": 1}});
            json!({"Node": {"Address": address.ip()}, "Service": service, "Checks": []})
        };
        let body: Value = match name {
            "leader" => json!("10.0.0.1:8300"),
            "authorize" => json!([{"Allow": !String::from_utf8_lossy(&request.body).contains("secret")}]),
            _ => {
                self.lookups.borrow_mut().push(name.to_owned());
                self.instances.borrow().iter().filter(|_| name == "api").map(entry).collect()
            }
        };
        Ok(Response::new(200, HeaderMap::new(), body.to_string()))
    }

    fn now(&self) -> lictor_base::time::Instant {
        Default::default()
    }

    async fn sleep(&self, _: Duration) {}
}

struct Fixture {
    proxy: Proxy,
    catalog: Catalog,
    /// On loopback.
    private: SocketAddr,
    /// A listener that takes itself for one on another address.
    public: SocketAddr,
}

async fn run(instances: &[SocketAddr], settings: Settings, test: impl AsyncFnOnce(&Fixture)) {
    run_behind("", instances, settings, test).await;
}

/// With this `NAME=VALUE` in the sidecar's environment.
async fn run_behind(variable: &str, instances: &[SocketAddr], settings: Settings, test: impl AsyncFnOnce(&Fixture)) {
    let settings = Settings { threads: 2.try_into().ok(), http_proxy: "127.0.0.1:0".parse().ok(), ..settings };
    let read = |name: &str| variable.strip_prefix(&format!("{name}=")).map(str::to_owned);
    let mut proxy = Proxy::bind(&settings, &read).unwrap();
    let (listener, public) = loopback();
    proxy.name_listeners.push((Arc::new(listener), ([0; 4], public.port()).into()));
    proxy.start();
    let names = proxy.registry.names.clone().unwrap();
    let catalog = Catalog { instances: instances.to_vec().into(), ..Catalog::default() };
    let fixture = Fixture { private: names.listen, public, proxy, catalog };
    tokio::select! {
        () = crate::lookup::maintain(&fixture.catalog, &settings, &fixture.proxy, &names) => unreachable!(),
        () = test(&fixture) => {}
    }
}

/// Responds with its address and the request's header; for `/slow`, only after 200 ms.
fn mirror() -> SocketAddr {
    instance(async |mut stream| {
        loop {
            let head = read_until(&mut stream, "\r\n\r\n").await;
            if head.contains("/slow") {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            let body = format!("<{}> {head}", stream.local_addr().unwrap());
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            if head.is_empty() || stream.write_all(response.as_bytes()).await.is_err() {
                return;
            }
        }
    })
}

/// Sends `METHOD TARGET` on a new connection, and expects a status and a part of the response.
async fn expect(proxy: SocketAddr, line: &str, status: u16, text: &str) {
    let response = exchange(&mut TcpStream::connect(proxy).await.unwrap(), &format!("{line} HTTP/1.1\r\n\r\n")).await;
    assert!(response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text), "{line}: {response}");
}

/// `early` is sent without waiting for the response.
async fn tunnel(proxy: SocketAddr, target: &str, early: &str) -> TcpStream {
    let mut stream = TcpStream::connect(proxy).await.unwrap();
    stream.write_all(format!("CONNECT {target} HTTP/1.0\r\n\r\n{early}").as_bytes()).await.unwrap();
    assert_eq!(read_until(&mut stream, "\r\n\r\n").await, "HTTP/1.0 200 OK\r\n\r\n");
    stream
}

#[tokio::test]
async fn one_connection_reaches_services_and_other_hosts_and_only_the_hop_is_added() {
    let [api, other] = [mirror(), mirror()];
    run(&[api], Settings::default(), async |fixture| {
        let mut client = TcpStream::connect(fixture.private).await.unwrap();
        for (url, host, expected) in [
            ("http://api.service.consul", "virtual", api),
            (&format!("http://{other}"), "api.service.consul", other),
            ("", "api.service.consul", api),
        ] {
            let headers = "proxy-authorization: x\r\nproxy-connection: keep-alive";
            let response =
                exchange(&mut client, &format!("GET {url}/a?b HTTP/1.1\r\nhost: {host}\r\n{headers}\r\n\r\n")).await;
            let seen = format!("<{expected}> get /a?b http/1.1\r\nhost: {host}\r\nlictor-hops: 1\r\n\r\n");
            assert!(response.to_lowercase().ends_with(&seen), "{response}");
        }
        assert!(exchange(&mut client, &format!("GET / HTTP/1.1\r\nhost: {other}\r\n\r\n")).await.contains(" 421 "));
    })
    .await;
}

#[tokio::test]
async fn only_loopback_leads_outside_the_catalog_and_never_to_itself() {
    let [first, second, other] = [mirror(), mirror(), mirror()];
    run(&[first, second], Settings::default(), async |&Fixture { private, public, .. }| {
        for target in [other.to_string(), format!("api.service.consul:{}", other.port())] {
            expect(private, &format!("GET http://{target}/"), 200, &format!("<{other}>")).await;
            assert!(exchange(&mut tunnel(private, &target, "").await, GET).await.contains(&format!("<{other}>")));
            expect(public, &format!("GET http://{target}/"), 403, "on loopback").await;
            expect(public, &format!("CONNECT {target}"), 403, "connection: close").await;
        }
        for registered in [first, second] {
            expect(
                public,
                &format!("GET http://api.service.consul:{}/", registered.port()),
                200,
                &format!("<{registered}>"),
            )
            .await;
        }
        for host in ["127.0.0.1", "localhost", "0.0.0.0"] {
            expect(private, &format!("GET http://{host}:{}/", private.port()), 503, "own address").await;
            expect(private, &format!("CONNECT {host}:{}", private.port()), 503, "own address").await;
        }
        // The requests in a tunnel stay with its service.
        let mut inner = tunnel(public, "api.service.consul:80", "").await;
        let response = exchange(&mut inner, &format!("GET http://{other}/ HTTP/1.1\r\n\r\n")).await;
        assert!(response.contains("200 OK") && !response.contains(&format!("<{other}>")), "{response}");
        assert!(exchange(&mut inner, &format!("CONNECT {other} HTTP/1.1\r\n\r\n")).await.contains(" 501 "));
    })
    .await;
}

#[tokio::test]
async fn an_instance_at_either_listener_gets_no_traffic() {
    run(&[], Settings::default(), async |&Fixture { private, public, ref catalog, .. }| {
        catalog.instances.replace(vec![private, public]);
        for listener in [private, public] {
            for line in ["CONNECT api.service.consul:80", "GET http://api.service.consul/"] {
                expect(listener, line, 503, "2 at the upstream's own address").await;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn timeouts_apply_only_at_a_registered_port() {
    let silent = instance(async |_stream| std::future::pending().await);
    let other = mirror();
    let mut settings = Settings::default();
    settings.timers.set(Timer::Response, "10ms", None).unwrap();
    settings.timers.set(Timer::Idle, "20ms", None).unwrap();
    run(&[silent], settings, async |fixture| {
        for (port, status) in [(80, 504), (silent.port(), 504), (other.port(), 200)] {
            expect(fixture.private, &format!("GET http://api.service.consul:{port}/slow"), status, "").await;
        }
        expect(fixture.private, &format!("GET http://{other}/slow"), 200, "").await;
    })
    .await;
}

#[tokio::test]
async fn each_request_in_a_tunnel_can_go_to_another_instance() {
    // Whichever instance gets the first request fails the next.
    let instances = [(); 2].map(|()| scripted(&[OK, "HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n"]));
    run(&instances.each_ref().map(|(address, _)| *address), Settings::default(), async |fixture| {
        let mut client = tunnel(fixture.private, "api.service.consul:443", GET).await;
        assert_eq!(exchange(&mut client, "").await, OK);
        for _ in 0..100 {
            exchange(&mut client, GET).await;
        }
    })
    .await;
    assert!(instances.iter().all(|(_, requests)| !requests.lock().unwrap().is_empty()));
}

#[tokio::test]
async fn other_protocols_pass_unchanged_whoever_speaks_first() {
    let greeter = instance(async |mut stream| {
        stream.write_all(b"hello\n").await.unwrap();
        echo(stream).await;
    });
    run(&[greeter], Settings::default(), async |fixture| {
        for early in ["", "\x16\x03\x01", "GET key\r\n"] {
            let mut client = tunnel(fixture.private, "api.service.consul:443", early).await;
            assert_eq!(read_until(&mut client, "\n").await, "hello\n");
            client.write_all(GET.as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            assert_eq!(read_until(&mut client, "never").await, format!("{early}{GET}"));
        }
    })
    .await;
}

#[tokio::test]
async fn a_failure_names_its_cause_and_a_pending_name_delays_no_other() {
    let (_socket, closed) = refusing();
    run(&[], Settings::default(), async |fixture| {
        let mut pending = TcpStream::connect(fixture.private).await.unwrap();
        pending.write_all(b"GET http://slow.service.consul/ HTTP/1.1\r\n\r\n").await.unwrap();
        for (target, status, text) in [
            ("api.service.consul:80", 503, "none is registered"),
            ("secret.service.consul:80", 403, r#"service "secret" { policy = "read" }"#),
            (&closed.to_string(), 503, "cannot connect"),
        ] {
            expect(fixture.private, &format!("GET http://{target}/"), status, text).await;
            expect(fixture.private, &format!("CONNECT {target}"), status, text).await;
        }
        assert!(pending.try_read(&mut [0]).is_err());

        let stream = TokioIo::new(TcpStream::connect(fixture.private).await.unwrap());
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        let response = sender
            .send_request(Request::head("http://api.service.consul/").body(String::new()).unwrap())
            .await
            .unwrap();
        assert_eq!(response.status(), 503);
        assert_eq!(response.collect().await.unwrap().to_bytes(), "");
    })
    .await;
}

#[tokio::test]
async fn a_refusal_reaches_a_client_that_asked_for_an_upgrade_and_still_sends() {
    let post =
        "POST http://api.service.consul/ HTTP/1.1\r\nconnection: upgrade\r\nupgrade: h2c\r\ncontent-length: 8000000";
    run(&[], Settings::default(), async |fixture| {
        for head in [post, "CONNECT api.service.consul:80 HTTP/1.1"] {
            let request = format!("{head}\r\n\r\n{}", "a".repeat(8_000_000));
            let response = exchange(&mut TcpStream::connect(fixture.private).await.unwrap(), &request).await;
            assert!(response.contains("none is registered"), "{response}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_name_has_one_lookup_and_outlasts_any_number_of_unknown_ones() {
    run(&[mirror()], Settings::default(), async |Fixture { proxy, catalog, private, .. }| {
        join_all((0..100).map(|_| expect(*private, "GET http://api.service.consul/", 200, ""))).await;
        assert_eq!(*catalog.lookups.borrow(), ["api"]);
        assert_eq!(Rc::strong_count(&catalog.watches) - 1, 1);

        let names = proxy.registry.names.as_ref().unwrap();
        let unknown = Vec::from_iter((0..1000).map(|number| format!("unknown{number}")));
        // The timeout of a lookup includes its wait for the others.
        for batch in unknown.chunks(100) {
            assert!(!join_all(batch.iter().map(|name| proxy.registry.has_instance(name))).await.contains(&true));
        }
        assert_eq!(proxy.registry.upstreams().len(), 1 + 96);
        names.sweep(clock::now() + Duration::from_secs(60));
        assert_eq!(proxy.registry.upstreams().len(), 1);
        let cancelled = async {
            while Rc::strong_count(&catalog.watches) - 1 > 1 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), cancelled).await.unwrap();
        expect(*private, "GET http://api.service.consul/", 200, "").await;
        assert_eq!(catalog.lookups.borrow().len(), 1001);

        for port in 1..=300 {
            let name = Name { port: Some(Port::Any(port)), ..Name::of_upstream("api") };
            assert!(names.table.resolve(&name).await.is_ok());
        }
        let upstreams = proxy.registry.upstreams();
        assert_eq!(upstreams.len(), 256);
        assert!(upstreams.iter().any(|upstream| upstream.alias().is_none()), "ports are evicted first");
    })
    .await;
}

#[tokio::test]
async fn a_name_whose_instances_have_no_port_does_not_expire() {
    run(&["127.0.0.1:0".parse().unwrap()], Settings::default(), async |Fixture { proxy, catalog, .. }| {
        assert!(proxy.registry.has_instance("api").await);
        catalog.instances.take();
        proxy.registry.names.as_ref().unwrap().sweep(clock::now() + Duration::from_secs(60));
        assert!(proxy.registry.has_instance("api").await);
    })
    .await;
}
