//! Requests while certificates change and agents fail.

use super::{CLIENT, Mesh, echo_server};
use crate::sidecar::Sidecar;
use crate::sidecar::traffic::Load;
use crate::support::cluster::{Agent, until, write};
use nix::sys::signal::Signal::SIGTERM;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Waits until the proxy of a service presents the leaf that its agent has after a rotation.
async fn is_rotated(mesh: &Mesh, agent: &Agent, service: &str, proxy: SocketAddr) {
    let path = format!("/v1/agent/connect/ca/leaf/{service}");
    until("a leaf of the new root", async || {
        let (_, leaf) = mesh.secure.send_request(agent, &mesh.secure.root, "GET", &path, Value::Null).await;
        let leaf: Value = serde_json::from_str(&leaf).ok()?;
        let chain = lictor_pki::certificates(leaf["CertPEM"].as_str()?.as_bytes());
        let pem = [leaf["CertPEM"].as_str()?, leaf["PrivateKeyPEM"].as_str()?].join("\n");
        let client = reqwest::Client::builder().no_proxy().tls_danger_accept_invalid_certs(true).tls_info(true);
        let client = client.identity(reqwest::Identity::from_pem(pem.as_bytes()).ok()?).build().ok()?;
        let response = client.get(format!("https://{proxy}/")).send().await.ok()?;
        let presented = response.extensions().get::<reqwest::tls::TlsInfo>()?.peer_certificate()?;
        (chain.len() == 2 && *presented == *chain[0]).then_some(())
    })
    .await;
}

async fn notices(proxy: &Sidecar, text: &str, change: impl FnOnce()) {
    let before = proxy.stderr().matches(text).count();
    change();
    until(text, async || (proxy.stderr().matches(text).count() > before).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_during_a_rotation_restarts_of_agents_and_the_loss_of_all_servers() {
    let mut mesh = Mesh::new(3).await;
    mesh.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})).await;
    mesh.protocol("db", "tcp").await;
    mesh.intentions("*", json!([{"Name": "web", "Action": "allow"}])).await;
    let instances = [mesh.instance("api", 21, "").await, mesh.instance("api", 22, "").await];
    let _db = mesh.sidecar(&mesh.b, "db", 23, &format!("-port={}", echo_server().await)).await;
    let web = mesh.sidecar(&mesh.a, "web", CLIENT, "-upstream=api:9000 -upstream=db:9001").await;
    mesh.reaches(9000, "/", 21).await;
    mesh.connects(9001, true).await;
    let load = Load::start(mesh.secure.cluster.http.clone(), format!("http://{}/", mesh.upstream(9000)));
    // HTTP keeps its connections, so these make the handshakes.
    let db = mesh.upstream(9001);
    let handshakes = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(100));
        while super::echoed(db, b"ping").await.is_some_and(|echo| echo == b"ping") {
            ticks.tick().await;
        }
    });
    let check = async |mesh: &Mesh, step: &str| {
        load.reaches(&mesh.secure, &[21, 22]).await;
        assert!(!handshakes.is_finished(), "a connection failed during {step}: {}", web.stderr());
    };
    check(&mesh, "the start").await;

    let path = mesh.secure.cluster.dir.join("ca.json");
    write(&path, r#"{"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}"#);
    let (code, _, error) = mesh.command(&format!("connect ca set-config -config-file={}", path.display()));
    assert_eq!(code, 0, "{error}");
    is_rotated(&mesh, &mesh.b, "api", (mesh.ip(21), 21000).into()).await;
    is_rotated(&mesh, &mesh.a, "web", (mesh.ip(CLIENT), 21000).into()).await;
    check(&mesh, "the rotation").await;

    let fails = "fails and is retried";
    let recovers = "works again";
    notices(&web, fails, || mesh.a.kill()).await;
    notices(&web, recovers, || mesh.a.start()).await;
    check(&mesh, "a restart of the client's agent").await;
    notices(&instances[0], fails, || mesh.b.signal(SIGTERM)).await;
    mesh.b.ended().await;
    notices(&instances[0], recovers, || mesh.b.start()).await;
    check(&mesh, "a restart of the instances' agent").await;

    notices(&web, fails, || mesh.secure.servers.iter_mut().for_each(Agent::kill)).await;
    check(&mesh, "the loss of the servers").await;
    mesh.secure.servers.iter_mut().for_each(Agent::start);
    mesh.secure.healthy().await;
    check(&mesh, "the return of the servers").await;

    handshakes.abort();
    mesh.intentions("db", json!([{"Name": "web", "Action": "deny"}])).await;
    mesh.connects(9001, false).await;
}
