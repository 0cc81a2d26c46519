//! Proxies that flags or registrations describe, and intentions from what was observed.

use super::{CLIENT, Mesh, echo_server, http_server};
use crate::sidecar::states;
use crate::support::cluster::until;
use nix::sys::signal::Signal::SIGTERM;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flags_describe_a_proxy_and_mistakes_end_it() {
    let mesh = Mesh::new(1).await;
    mesh.intentions("db", json!([{"Name": "web", "Action": "allow"}])).await;
    let rules = r#"service "db" { policy = "write" } service "db-proxy" { policy = "write" }"#;
    let db_token = mesh.secure.token("db", rules).await;
    let web_token = mesh.token("web").await;
    let flags = format!("-service=db -listen={}:8443 -service-addr=127.0.0.1:{}", mesh.ip(21), echo_server().await);
    let mut db = mesh.proxy(&mesh.b, &db_token, &format!("{flags} -register"));
    let _web = mesh.proxy(&mesh.a, &web_token, &format!("-service=web -upstream=db:{}", mesh.upstream(9000)));
    mesh.connects(9000, true).await;

    for (token, flags, expected) in [
        (&web_token, flags.as_str(), "the certificate of \"db\" cannot be read"),
        (&db_token, &flags, "the public listener cannot listen on"),
        (&db_token, "-sidecar-for=db", "No sidecar proxy registered for db"),
    ] {
        let mut proxy = mesh.proxy(&mesh.b, token, flags);
        assert_eq!(proxy.exit_code().await, 1);
        assert!(proxy.stderr().contains(expected), "{}", proxy.stderr());
    }

    db.signal(SIGTERM);
    assert_eq!(db.exit_code().await, 0);
    let registered = async || states(&mesh.secure.cluster, &mesh.a, &mesh.secure.root, "db-proxy").await;
    until("the deregistration", async || registered().await.is_empty().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_follows_the_changes_of_its_registration() {
    let mesh = Mesh::new(1).await;
    mesh.intentions("db", json!([{"Name": "web", "Action": "allow"}])).await;
    let _db = mesh.sidecar(&mesh.b, "db", 21, &format!("-port={} -connect-port=8443", echo_server().await)).await;
    let port = http_server("up".to_owned()).await;
    let upstream =
        |port| json!([{"DestinationName": "db", "LocalBindAddress": mesh.ip(CLIENT), "LocalBindPort": port}]);
    let expose = json!({"Paths": [{"Path": "/health", "ListenerPort": 9100, "LocalPathPort": port}]});
    let token =
        mesh.register(&mesh.a, "web", CLIENT, port, json!({"Upstreams": upstream(9000), "Expose": expose})).await;
    let web = mesh.proxy(&mesh.a, &token, "-proxy-id=web-sidecar-proxy");
    mesh.connects(9000, true).await;
    mesh.responds(9100, "/health?full", 200).await.bytes().await.unwrap();
    mesh.responds(9100, "/health/", 404).await.bytes().await.unwrap();

    let taken = std::net::TcpListener::bind(mesh.upstream(9001)).unwrap();
    mesh.register(&mesh.a, "web", CLIENT, port, json!({"Upstreams": upstream(9001)})).await;
    web.logs("the upstream \"db\" cannot listen on").await;
    drop(taken);
    mesh.connects(9001, true).await;
    mesh.connects(9000, false).await;
    // Also on a connection from before.
    assert!(!mesh.get(9100, "/health").send().await.is_ok_and(|response| response.status() == 200));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exposed_check_passes_once_the_proxy_runs() {
    let mesh = Mesh::new(1).await;
    let port = http_server("up".to_owned()).await;
    let token = mesh.register(&mesh.a, "web", CLIENT, port, json!({"Expose": {"Checks": true}})).await;
    let url = format!("http://127.0.0.1:{port}/alive");
    let check = json!({"Name": "alive", "ServiceID": "web", "HTTP": url, "Interval": "200ms", "Status": "passing"});
    mesh.secure.put(&mesh.a, &token, "/v1/agent/check/register", check).await;
    let check_is = async |status: &str| {
        let (_, checks) = mesh.secure.send_request(&mesh.a, &token, "GET", "/v1/agent/checks", Value::Null).await;
        Some(serde_json::from_str::<Value>(&checks).unwrap()["alive"].take()).filter(|one| one["Status"] == status)
    };
    until("a failure without the proxy", async || check_is("critical").await).await;
    let _web = mesh.proxy(&mesh.a, &token, "-proxy-id=web-sidecar-proxy");
    assert_eq!(until("a success", async || check_is("passing").await).await["ExposedPort"], 21500);
    mesh.responds(21500, "/", 404).await.bytes().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suggested_intentions_can_be_written_and_keep_a_denial() {
    let mesh = Mesh::new(1).await;
    let proxy = json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": 9000}]});
    mesh.register(&mesh.b, "db", 21, 80, json!({})).await;
    for (service, host) in [("web", 22), ("batch", 23)] {
        mesh.register(&mesh.a, service, host, 80, proxy.clone()).await;
    }
    assert_eq!(mesh.command("intention create -deny batch db").0, 0);
    let (printed, notes) = until("a suggestion", async || {
        let (_, printed, notes) = mesh.command("intention suggest");
        (printed.contains("web") && notes.contains("batch")).then_some((printed, notes))
    })
    .await;
    assert_eq!(serde_json::from_str::<Value>(&printed).unwrap()["Name"], "db");
    assert!(notes.contains("\"batch\" uses \"db\", which an intention denies"), "{notes}");

    let (_, path, _) = mesh.command(&format!("intention suggest -dir={}", mesh.secure.cluster.dir.display()));
    assert_eq!(
        mesh.command(&format!("config write {}", path.trim())).1,
        "Config entry written: service-intentions/db\n"
    );
    assert_eq!(mesh.command("intention match db").1, "batch => db (deny)\nweb => db (allow)\n");
    assert_eq!(mesh.command("intention suggest").1, "");
}
