//! Who may connect, and what is denied because it cannot be enforced.

use super::{CLIENT, Mesh, echo_server, echoed, header, large_payload};
use crate::support::cluster::{raw, until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_need_an_intention_and_both_identities() {
    let mesh = Mesh::new(1).await;
    let token = mesh.register(&mesh.b, "db", 21, echo_server().await, json!({})).await;
    let db = mesh.proxy(&mesh.b, &token, &format!("-sidecar-for=db -metrics={}:9100", mesh.ip(21)));
    // The catalog claims that the proxy of `db` is that of `vault`.
    let service =
        json!({"Kind": "connect-proxy", "Service": "p", "Port": 21000, "Proxy": {"DestinationServiceName": "vault"}});
    mesh.secure
        .admin_request("PUT", "/v1/catalog/register", json!({"Node": "x", "Address": mesh.ip(21), "Service": service}))
        .await;
    let web = mesh.sidecar(&mesh.a, "web", CLIENT, "-upstream=db:9000 -upstream=vault:9001").await;
    until("a denial", async || {
        assert_eq!(echoed(mesh.upstream(9000), b"ping").await.unwrap_or_default(), b"");
        db.stderr().contains("from \"web\" to \"db\": no intention allows it").then_some(())
    })
    .await;
    let metrics = mesh.secure.cluster.http.get(format!("http://{}:9100/metrics", mesh.ip(21))).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    let denied =
        metrics.lines().find_map(|line| line.split_once("denied_total{upstream=\"local_app\",port=\"21000\"} "));
    assert_ne!(denied.unwrap().1, "0");

    assert_eq!(mesh.command("intention create web db").0, 0);
    mesh.connects(9000, true).await;
    let payload = large_payload();
    assert!(echoed(mesh.upstream(9000), &payload).await == Some(payload));

    until("a refused identity", async || {
        assert_eq!(echoed(mesh.upstream(9001), b"ping").await.unwrap_or_default(), b"");
        web.stderr().contains("its certificate is that of \"db\" in dc1, not of \"vault\"").then_some(())
    })
    .await;

    let mut open = TcpStream::connect(mesh.upstream(9000)).await.unwrap();
    open.write_u8(7).await.unwrap();
    assert_eq!(open.read_u8().await.unwrap(), 7);
    assert_eq!(mesh.command("intention create -replace -deny web db").0, 0);
    mesh.connects(9000, false).await;
    until("the end of an open connection", async || open.read_u8().await.err()).await;
    mesh.intentions("db", json!([{"Name": "*", "Action": "allow"}])).await;
    mesh.connects(9000, true).await;

    let extension = json!({"Name": "builtin/ext-authz", "Required": true});
    mesh.write(json!({"Kind": "service-defaults", "Name": "db", "EnvoyExtensions": [extension]})).await;
    db.logs("\"builtin/ext-authz\", so all traffic is denied").await;
    mesh.connects(9000, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_need_a_permission_and_a_certificate_of_the_mesh() {
    let mesh = Mesh::new(1).await;
    mesh.protocol("api", "http").await;
    let permissions = |permissions: Value| mesh.intentions("api", json!([{"Name": "web", "Permissions": permissions}]));
    permissions(json!([
        {"Action": "deny", "HTTP": {"PathPrefix": "/admin/"}},
        {"Action": "allow", "HTTP": {"Methods": ["GET"]}},
        {"Action": "allow", "HTTP": {"Header": [{"Name": "x-role", "Exact": "writer"}]}},
    ]))
    .await;
    let api = mesh.instance("api", 21, "").await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-upstream=api:9000").await;
    mesh.responds(9000, "/", 200).await;
    let response = mesh.get(9000, "/").header("x-forwarded-client-cert", "URI=forged").send().await.unwrap();
    let client = header(&response, "seen-x-forwarded-client-cert");
    assert!(client.starts_with("URI=spiffe://") && client.ends_with("/dc/dc1/svc/web"), "{client}");

    for (request, headers, status) in [
        ("GET /admin/", "", 403),
        ("GET /a/../admin/", "", 403),
        ("GET //admin/", "", 403),
        ("GET /%61dmin%2Fx", "", 403),
        ("GET /a/..;/admin/", "", 403),
        ("GET http://api/admin/", "", 403),
        ("GET /admin/../a//b%2Fc", "", 200),
        ("POST /", "", 403),
        ("POST /", "x-role: writer\r\n", 200),
        ("POST /", "x-role: writer\r\nconnection: x-role\r\n", 403),
    ] {
        let text = format!("{request} HTTP/1.1\r\nhost: api\r\n{headers}\r\n");
        let line = raw(mesh.ip(CLIENT), 9000, text.as_bytes()).await;
        assert!(line.starts_with(&format!("HTTP/1.1 {status}")), "{text}: {line}");
    }

    // The public listener refuses plain text, no certificate, and one of another CA.
    let url = format!("https://{}:21000/", mesh.ip(21));
    assert!(!raw(mesh.ip(21), 21000, b"GET / HTTP/1.1\r\nhost: api\r\n\r\n").await.starts_with("HTTP"));
    let client = || reqwest::Client::builder().no_proxy().tls_danger_accept_invalid_certs(true);
    let with = |pem: &[u8]| client().identity(reqwest::Identity::from_pem(pem).unwrap()).build().unwrap();
    assert!(client().build().unwrap().get(&url).send().await.is_err());
    assert!(with(&mesh.secure.certificate("-client")).get(&url).send().await.is_err());
    // A program with a certificate of its own needs no proxy.
    let leaf = mesh.secure.admin_request("GET", "/v1/agent/connect/ca/leaf/web", Value::Null).await;
    let leaf: Value = serde_json::from_str(&leaf).unwrap();
    let pem = ["CertPEM", "PrivateKeyPEM"].map(|key| leaf[key].as_str().unwrap()).join("\n");
    let response = with(pem.as_bytes()).get(&url).send().await.unwrap();
    assert_eq!((response.version(), header(&response, "seen-version")), (http::Version::HTTP_2, "HTTP/1.1"));

    // The connections between the proxies stay open, and each request gets the current decision.
    permissions(json!([{"Action": "allow", "HTTP": {"PathRegex": "/\\p{Greek}*"}}])).await;
    api.logs("all requests from \"web\" are denied: the regular expression").await;
    assert_eq!(mesh.get(9000, "/").send().await.unwrap().status(), 403);
}
