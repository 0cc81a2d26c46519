//! Changes, restarts and outages fail no request.

use super::{HTTP, HTTPS, SHOP, Site, echoes, plain_url, secure_url, websocket};
use crate::sidecar::Sidecar;
use crate::support::cluster::{LICTOR, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinSet;

/// Starts the gateway as systemd does, with the socket of its TLS listener.
fn activate(site: &Site, socket: &TcpListener) -> Sidecar {
    let mut command = Command::new("sh");
    command.args(["-c", r#"LISTEN_PID=$$ LISTEN_FDS=1 exec "$@" 3<&0 </dev/null"#, "sh", LICTOR]);
    command.args(site.arguments("-drain=10s"));
    Sidecar::spawn_with(&site.secure.cluster, command, OwnedFd::from(socket.try_clone().unwrap()).into())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_a_deploy_and_a_restart_fail_no_request() {
    let site = Site::new().await;
    let old = site.instance("web", "web1").await;
    site.publish("", SHOP, "web").await;
    let socket = TcpListener::bind((site.agent.ip, HTTPS)).unwrap();
    let mut gateway = activate(&site, &socket);
    site.gets(&plain_url("/"), 200).await;
    let mut tunnel = websocket(site.agent.ip).await;

    let is_over = Arc::new(AtomicBool::new(false));
    let mut load = JoinSet::new();
    for builder in [site.visitor(), site.visitor().http1_only(), site.visitor().http1_only().pool_max_idle_per_host(0)]
    {
        let client = builder.build().unwrap();
        let is_over = Arc::clone(&is_over);
        load.spawn(async move {
            let mut count = 0;
            while !is_over.load(Ordering::Relaxed) {
                let response = client.post(secure_url("/")).body("order").send().await.unwrap();
                assert_eq!(response.status(), 200);
                response.bytes().await.unwrap();
                count += 1;
                // The pause limits the rate, so that the changes get CPU time.
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            }
            count
        });
    }

    let _other = site.instance("shop", "shop1").await;
    for round in 0..50 {
        let services = [json!([{"Name": "web"}, {"Name": "shop", "Weight": round}]), json!([{"Name": "web"}])];
        site.route("", SHOP, json!([{"Services": services[round % 2]}])).await;
        site.publish("https", "api.example", &format!("other{round}")).await;
    }
    site.write_files(&site.issue(SHOP));

    let _new = site.instance("web", "web2").await;
    site.secure.put(&site.agent, &site.secure.root, "/v1/agent/service/deregister/web1", Value::Null).await;
    until("the end of the old instance's traffic", async || {
        let page = site.page("/metrics").await?;
        let has_new = site.gets(&plain_url("/"), 200).await.contains("web2");
        (has_new && page.contains("instances{upstream=\"web\",port=\"0\"} 1")).then_some(())
    })
    .await;
    assert!(echoes(&mut tunnel).await);

    gateway.signal(Signal::SIGTERM);
    until("a failing probe", async || site.page("/ready").await.filter(|text| text.contains("draining"))).await;
    assert_eq!(gateway.exit_code().await, 0, "{}", gateway.stderr());
    assert!(!echoes(&mut tunnel).await);
    assert_eq!(site.secure.admin_request("GET", "/v1/catalog/service/edge", Value::Null).await, "[]");
    drop(old);
    let _successor = activate(&site, &socket);
    site.gets(&plain_url("/"), 200).await;

    is_over.store(true, Ordering::Relaxed);
    assert!(load.join_all().await.iter().all(|count| *count > 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_that_gets_tls_serves_no_more_plain_text() {
    let site = Site::new().await;
    let _web = site.instance("web", "web1").await;
    site.publish("", SHOP, "web").await;
    let _gateway = site.run("").await;
    let client = site.visitor().build().unwrap();
    client.get(plain_url("/")).send().await.unwrap().error_for_status().unwrap().bytes().await.unwrap();

    let tls = json!({"Certificates": [{"Kind": "file-system-certificate", "Name": "shop"}]});
    let listeners = json!([{"Name": "http", "Port": HTTP, "Protocol": "http", "TLS": tls}]);
    site.write(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners})).await;
    site.gets(&format!("https://{SHOP}:{HTTP}/"), 200).await;
    assert_eq!(client.get(plain_url("/")).send().await.unwrap().status(), 421);
    until("a closed port", async || tokio::net::TcpStream::connect((site.agent.ip, HTTPS)).await.err()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_serves_and_restarts_without_the_servers() {
    let mut site = Site::new().await;
    let _web = site.instance("web", "web1").await;
    let [chain, key] = site.issue(SHOP);
    site.write(json!({"Kind": "inline-certificate", "Name": "inline", "Certificate": chain, "PrivateKey": key})).await;
    site.declare(json!([{"Name": "inline"}])).await;
    site.publish("https", SHOP, "web").await;
    let gateway = site.run("-state-dir=state").await;
    let file = site.secure.cluster.dir.join("state/edge.state");
    until("the saved state", async || std::fs::read_to_string(&file).ok().filter(|text| text.contains("\"Port\"")))
        .await;
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    site.secure.servers[0].kill();
    site.gets(&secure_url("/"), 200).await;
    drop(gateway);
    let gateway = site.run("-state-dir=state").await;
    site.gets(&secure_url("/"), 200).await;

    site.agent.kill();
    drop(gateway);
    let gateway = site.run("-state-dir=state").await;
    site.gets(&secure_url("/"), 200).await;

    site.secure.servers[0].start();
    site.agent.start();
    site.secure.healthy().await;
    site.secure.admin_request("DELETE", &format!("/v1/config/http-route/{SHOP}"), Value::Null).await;
    site.gets(&secure_url("/"), 404).await;

    drop(gateway);
    std::fs::write(&file, "damaged").unwrap();
    site.run("-state-dir=state").await.logs("is ignored: it is damaged").await;
}
