//! Protocols, certificates, and what a visitor can reach.

use super::{HTTP, HTTPS, SHOP, Site, TCP, echo, echoes, exchange, plain_url, secure_url, websocket};
use crate::support::cluster::{is_in_namespaces, until, write};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

fn json_of(text: &str) -> Value {
    serde_json::from_str(text.rsplit("\r\n\r\n").next().unwrap()).unwrap_or_else(|_| panic!("{text}"))
}

async fn an_idle_connection_ends_with_an_alert(site: &Site) {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(site.ca.der().clone()).unwrap();
    let builder = rustls::ClientConfig::builder_with_provider(lictor_pki::provider().into());
    let config = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config.with_no_client_auth()));
    let socket = TcpStream::connect((site.agent.ip, HTTPS)).await.unwrap();
    let mut stream = connector.connect(SHOP.try_into().unwrap(), socket).await.unwrap();

    stream.write_all(format!("HEAD / HTTP/1.1\r\nhost: {SHOP}\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(stream.read_u8().await.unwrap());
    }
    stream.shutdown().await.unwrap();
    assert_eq!(stream.read_to_end(&mut response).await.unwrap(), 0, "rustls fails at an end without `close_notify`");
}

#[tokio::test(flavor = "multi_thread")]
async fn visitors_reach_published_services_in_every_protocol() {
    let site = Site::new().await;
    let ip = site.agent.ip;
    let _instances = (site.instance("web", "web1").await, site.instance("api", "api1").await);
    site.write(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "grpc"})).await;
    let rules = json!([
        {"Services": [{"Name": "web"}]},
        {"Matches": [{"Path": {"Match": "prefix", "Value": "/api/"}}], "Services": [{"Name": "api"}],
         "Filters": {"URLRewrite": {"Path": "/"}}, "ResponseFilters": {"Headers": [{"Set": {"X-Api": "100%"}}]}},
    ]);
    site.route("", SHOP, rules).await;
    site.publish("https", "api.example", "api").await;
    site.write(
        json!({"Kind": "tcp-route", "Name": "web", "Parents": [{"Name": "edge"}], "Services": [{"Name": "web"}]}),
    )
    .await;
    let gateway = site.run("-access-log").await;
    an_idle_connection_ends_with_an_alert(&site).await;

    for builder in [site.visitor(), site.visitor().http1_only()] {
        let client = builder.build().unwrap();
        let mut request = client.post(secure_url("/a/./b?c=%2F")).body(vec![0; 3 << 20]);
        for name in ["x-forwarded-for", "X_Forwarded_Proto", "x-forwarded-prefix", "forwarded", "x-real-ip", "proxy"] {
            request = request.header(name, "forged");
        }
        let text = request.send().await.unwrap().text().await.unwrap();
        let seen = json_of(&text);
        assert!(!text.contains("forged"), "{text}");
        assert_eq!([&seen["id"], &seen["target"], &seen["version"]], ["web1", "/a/b?c=%2F", "HTTP/1.1"]);
        assert_eq!(seen["size"], 3 << 20);
        let host = format!("{SHOP}:{HTTPS}");
        let expected = [
            ("host", &*host),
            ("x-forwarded-host", &host),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-for", "127.0.0.1"),
        ];
        expected.iter().for_each(|(name, value)| assert_eq!(seen["headers"][name], *value, "{name}"));

        let response = client.get(secure_url("/api/users")).send().await.unwrap();
        assert_eq!(response.headers()["x-api"], "100%");
        let seen = json_of(&response.text().await.unwrap());
        assert_eq!([&seen["target"], &seen["version"]], [&format!("http://{host}/users"), "HTTP/2.0"]);
    }

    let grpc = site.visitor().http2_prior_knowledge().build().unwrap();
    let call = async |url: String| {
        grpc.post(url).header("content-type", "application/grpc").body("call").send().await.unwrap()
    };
    let body = http::Response::from(call(plain_url("/api/grpc")).await).into_body().collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(call(format!("http://{ip}:{HTTP}/grpc")).await.headers()["grpc-status"], "12");

    assert!(echoes(&mut websocket(ip).await).await);
    assert_eq!(json_of(&exchange(ip, TCP, "GET /raw HTTP/1.0\r\n\r\n").await)["headers"], json!({}));
    let redirect = exchange(ip, HTTP, "GET /a?b HTTP/1.0\r\nHost: API.example.:8080\r\n\r\n").await;
    assert!(
        redirect.contains(" 308 ") && redirect.contains(&format!("https://api.example:{HTTPS}/a?b\r\n")),
        "{redirect}"
    );

    gateway.logs("visitor=127.0.0.1").await;
    until("the gateway's calls", async || {
        let traffic = site.secure.admin_request("GET", "/v1/health/traffic", Value::Null).await;
        (traffic.contains("\"edge\"") && traffic.contains("\"api\"")).then_some(())
    })
    .await;
    let registered = site.secure.admin_request("GET", "/v1/health/service/edge?passing", Value::Null).await;
    let service = &json_of(&registered)[0]["Service"];
    assert_eq!([&service["Kind"], &service["Port"]], [&json!("api-gateway"), &json!(HTTPS)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_visitor_reaches_only_what_a_route_names() {
    let site = Site::new().await;
    let ip = site.agent.ip;
    let _web = site.instance("web", "web1").await;
    let rule = |prefix: &str, service: &str, filters: Value| json!({"Matches": [{"Path": {"Match": "prefix", "Value": prefix}}], "Services": [{"Name": service}], "Filters": filters});
    let mut rules = vec![
        rule("/api/", "web", json!({})),
        rule("/api/admin", "web", json!({"JWT": {"Providers": [{"Name": "staff"}]}})),
        rule("/static", "web", json!({"URLRewrite": {"Path": "/public/"}})),
    ];
    for (name, port) in [("agent", 8500), ("itself", HTTP), ("metrics", super::METRICS), ("dead", 9)] {
        site.secure
            .put(&site.agent, &site.secure.root, "/v1/agent/service/register", json!({"Name": name, "Port": port}))
            .await;
        rules.push(rule(&format!("/{name}"), name, json!({"URLRewrite": {"Path": "/v1/status/leader"}})));
    }
    site.route("http", SHOP, rules.into()).await;
    let gateway = site.run("").await;

    let request = |line: &str, rest: &str| format!("{line} HTTP/1.1\r\nConnection: close\r\n{rest}\r\n");
    let host = "Host: shop.example\r\n";
    for (request, status) in [
        (request("GET /api/x", host), 200),
        (request("GET http://shop.example/api/x", host), 200),
        (request("GET /api/x", "Host: shop.example\r\nConnection: upgrade\r\nUpgrade: h2\r\n"), 200),
        (request("GET /admin", host), 404),
        (request("GET /api/../admin", host), 404),
        (request("GET /api/%2e%2e/admin", host), 404),
        (request("GET /api\\..\\admin", host), 404),
        (request("GET /api/%61dmin", host), 403),
        (request("GET /api/..%2Fadmin", host), 400),
        (request("GET /api/..;/admin", host), 400),
        (request("GET /api//admin", host), 400),
        (request("GET /static../secret", host), 400),
        (request("GET /api/%00", host), 400),
        (request(&format!("GET /api/{}", "%20".repeat(1000)), host), 414),
        (request("GET /api/x", "Host: web.service.consul\r\n"), 404),
        (request("GET /api/x", "Host: a@shop.example\r\n"), 400),
        (request("GET /api/x", "Host: shop.example\r\nHost: other\r\n"), 400),
        (request("GET /api/x", ""), 400),
        (request("GET http://other/api/x", host), 400),
        (request("OPTIONS *", host), 400),
        (request("CONNECT shop.example:80", host), 405),
        (request("POST /api/x", "Host: shop.example\r\nContent-Length: 1\r\nContent-Length: 2\r\n"), 400),
        (request("POST /api/x", "Host: shop.example\r\nTransfer-Encoding: gzip, chunked\r\n"), 400),
        (request("POST /api/x", "Host: shop.example\r\nTransfer-Encoding: chunked\r\n\r\nzz"), 400),
        (request("GET /api/x", &format!("{host}Cookie: {}\r\n", "x".repeat(200_000))), 431),
        (request("GET /agent", host), 503),
        (request("GET /itself", host), 503),
        (request("GET /metrics", host), 503),
        (request("GET /dead", host), 503),
    ] {
        let response = exchange(ip, HTTP, &request).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{:.200}: {response}", request);
        assert!(status == 200 || !(response.contains("127.") || response.contains("lictor")), "{response}");
    }
    gateway.logs("it is the API of the gateway's agent").await;
    assert_eq!(site.trouble("JWT is not supported").await, "warning");

    // A request with two lengths ends its connection, so that what follows it is no second request.
    let smuggled = format!("0\r\n\r\nGET /api/second HTTP/1.1\r\n{host}\r\n");
    let lengths = format!("Content-Length: {}\r\nTransfer-Encoding: chunked", smuggled.len());
    let response = exchange(ip, HTTP, format!("POST /api/x HTTP/1.1\r\n{host}{lengths}\r\n\r\n{smuggled}")).await;
    assert!(!response.contains("second") && json_of(&response)["headers"]["content-length"].is_null(), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn a_loopback_address_is_dialled_only_if_the_own_agent_lists_it() {
    if !is_in_namespaces(&["--net"], "ip link set lo up && ip address add 192.0.2.1/32 dev lo") {
        return;
    }
    let site = Site::with_agent(&["-bind=192.0.2.1"]).await;
    let local = echo::Server::start(Ipv4Addr::LOCALHOST, "private").await;
    let service = |key: &str, name| json!({key: name, "Address": "127.0.0.1", "Port": local.port});
    let foreign = json!({"Node": "other", "Address": "127.0.0.1", "Service": service("Service", "web")});
    site.secure.admin_request("PUT", "/v1/catalog/register", foreign).await;
    site.secure.put(&site.agent, &site.secure.root, "/v1/agent/service/register", service("Name", "db")).await;
    site.publish("http", SHOP, "web").await;
    site.publish("http", "api.example", "db").await;
    let gateway = site.run("").await;

    site.gets(&format!("http://api.example:{HTTP}/"), 200).await;
    site.gets(&plain_url("/"), 503).await;
    gateway.logs("does not list this loopback").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_balancer_in_front_names_the_visitor() {
    let site = Site::new().await;
    let ip = site.agent.ip;
    let _web = site.instance("web", "web1").await;
    site.publish("http", SHOP, "web").await;
    let _gateway = site.run("-proxy-protocol -trusted-proxy=127.0.0.1 -trusted-proxy=192.0.2.0/24").await;

    let request =
        format!("GET / HTTP/1.0\r\nHost: {SHOP}\r\nX-Forwarded-For: 203.0.113.9\r\nX-Forwarded-Proto: https\r\n\r\n");
    let version_2 = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c"[..], &[192, 0, 2, 7, 192, 0, 2, 1, 0, 1, 0, 80]].concat();
    for (header, addresses, scheme) in [
        (&b"PROXY TCP6 2001:db8::1 2001:db8::2 1 80\r\n"[..], "2001:db8::1", "http"),
        (&version_2, "203.0.113.9, 192.0.2.7", "https"),
        (b"PROXY UNKNOWN\r\n", "203.0.113.9, 127.0.0.1", "https"),
    ] {
        let seen = json_of(&exchange(ip, HTTP, [header, request.as_bytes()].concat()).await);
        assert_eq!([&seen["headers"]["x-forwarded-for"], &seen["headers"]["x-forwarded-proto"]], [addresses, scheme]);
    }
    assert_eq!(exchange(ip, HTTP, &request).await, "");

    let stranger = site.visitor().local_address(std::net::IpAddr::from(ip)).build().unwrap();
    let response = stranger.get(plain_url("/")).header("x-forwarded-for", "forged").send().await.unwrap();
    assert_eq!(json_of(&response.text().await.unwrap())["headers"]["x-forwarded-for"], ip.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_follow_their_files_and_entries() {
    let site = Site::new().await;
    let _web = site.instance("web", "web1").await;
    site.publish("https", SHOP, "web").await;
    site.publish("https", "a.shop.example", "web").await;
    let gateway = site.run("").await;
    let served = async |url: &str| {
        let response = site.visitor().build().unwrap().get(url).send().await.ok()?;
        Some(super::pem("CERTIFICATE", response.extensions().get::<reqwest::tls::TlsInfo>()?.peer_certificate()?))
    };
    let first = served(&secure_url("/")).await.unwrap();

    let [chain, key] = site.issue(SHOP);
    write(&site.secure.cluster.dir.join("chain.pem"), &chain);
    assert_eq!(site.trouble("is served in its previous version").await, "warning");
    assert_eq!(served(&secure_url("/")).await, Some(first));
    write(&site.secure.cluster.dir.join("key.pem"), &key);
    until("the new certificate", async || served(&secure_url("/")).await.filter(|now| *now == chain)).await;

    let [wildcard, wildcard_key] = site.issue("*.shop.example");
    site.declare(json!([{"Kind": "file-system-certificate", "Name": "shop"}, {"Name": "all"}])).await;
    site.trouble("which does not exist").await;
    site.write(
        json!({"Kind": "inline-certificate", "Name": "all", "Certificate": wildcard, "PrivateKey": wildcard_key}),
    )
    .await;
    until("the wildcard", async || {
        served(&format!("https://a.shop.example:{HTTPS}/")).await.filter(|now| *now == wildcard)
    })
    .await;
    assert_eq!(served(&secure_url("/")).await, Some(chain));

    let mut expired = rcgen::CertificateParams::new([SHOP.to_owned()]).unwrap();
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    site.write_files(&site.sign(&expired));
    assert_eq!(site.trouble("has expired").await, "critical");

    site.declare(json!([{"Name": "absent"}])).await;
    gateway.logs("\"absent\", which does not exist").await;
    let response = exchange(site.agent.ip, HTTPS, format!("GET / HTTP/1.0\r\nHost: {SHOP}\r\n\r\n")).await;
    assert!(!response.contains("HTTP/"), "{response}");
    assert!(!gateway.stderr().contains(wildcard_key.lines().nth(1).unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_cannot_serve_says_why() {
    let mut site = Site::new().await;
    let taken = std::net::TcpListener::bind((site.agent.ip, TCP)).unwrap();
    let gateway = site.run("").await;
    assert_eq!(site.trouble(&format!(":{TCP}")).await, "critical");
    drop(taken);
    gateway.logs(&format!("listens at {}:{TCP}", site.agent.ip)).await;
    drop(gateway);

    site.token = site.secure.service_token("edge").await;
    let mut refused = site.spawn("");
    assert_eq!(refused.exit_code().await, 1);
    assert!(refused.stderr().contains("mesh:read"), "{}", refused.stderr());
}
