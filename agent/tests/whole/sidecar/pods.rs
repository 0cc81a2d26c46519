//! What an orchestrator relies on: the readiness probe, and the move to an agent's successor.

use super::traffic::{at, web_becomes};
use super::{Sidecar, states};
use crate::provisioning::invitations::Operator;
use crate::support::cluster::until;
use crate::support::production::Secure;
use nix::sys::signal::Signal::SIGTERM;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, TcpListener};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// A sidecar whose probe is at port 9102 of this host.
fn pod(secure: &Secure, host: u8, flags: &str) -> Sidecar {
    let ip = secure.cluster.ip(host);
    let flags = flags.replace("IP", &ip.to_string());
    Sidecar::start(&secure.cluster, &format!("-metrics={ip}:9102 {flags}"), &[])
}

/// Waits until the body of the probe has this text, and returns its status.
async fn probe(secure: &Secure, host: u8, text: &str) -> u16 {
    let url = format!("http://{}:9102/ready", secure.cluster.ip(host));
    until(text, async || {
        let response = secure.cluster.http.get(&url).send().await.ok()?;
        let status = response.status().as_u16();
        response.text().await.ok()?.starts_with(text).then_some(status)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_is_ready_once_callers_find_it_and_stays_so_without_servers() {
    let mut operator = Operator::new(1).await;
    let (invitation, id) = operator.invite("-group=web -service=web -no-gossip");
    let member = format!("{invitation} -bind=IP -client=IP");
    let web = format!("{member} -name=web -id=web -address=IP -port=8080 -check-interval=1s -drain=1m");
    let secure = &operator.secure;
    let listen = |secure: &Secure, host| TcpListener::bind((secure.cluster.ip(host), 8080)).unwrap();

    let _port = listen(secure, 21);
    let first = pod(secure, 21, &web);
    assert_eq!(probe(secure, 21, "ready").await, 200);
    assert_eq!(states(&secure.cluster, &secure.servers[0], &secure.root, "web").await, ["passing"]);
    // The first one has the same ID, on another node.
    let _second = pod(secure, 22, &web);
    web_becomes(secure, &["critical", "passing"]).await;
    assert_eq!(probe(secure, 22, "not ready").await, 503);
    let port = listen(secure, 22);
    probe(secure, 22, "ready").await;
    let caller = format!("{member} -http-proxy=0");
    let _caller = pod(secure, 23, &caller);
    probe(secure, 23, "ready").await;

    operator.manage(&format!("secure revoke -invitation={id}"));
    let _refused_port = listen(secure, 24);
    let refused = [pod(secure, 24, &web), pod(secure, 25, &caller)];
    for (sidecar, host) in refused.iter().zip([24, 25]) {
        sidecar.logs("starting without it").await;
        assert_eq!(probe(secure, host, "").await, 503);
    }

    operator.secure.servers[0].kill();
    let secure = &operator.secure;
    drop(port);
    probe(secure, 22, "not ready").await;
    let _port = listen(secure, 22);
    probe(secure, 22, "ready").await;
    assert_eq!([probe(secure, 21, "").await, probe(secure, 23, "").await], [200, 200]);
    first.signal(SIGTERM);
    probe(secure, 21, "not ready").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_probe_names_the_rule_that_its_token_lacks() {
    let secure = Secure::new(1).await;
    let agent = secure.client(11, "a").await;
    let sidecar = pod(&secure, 21, &format!("{} -name=web -token={}", at(&agent), secure.service_token("web").await));
    assert_eq!(probe(&secure, 21, "not ready: the token may not read").await, 503);
    sidecar.logs(r#"node_prefix "" { policy = "read" }"#).await;
}

/// As a Service of Kubernetes: only new connections follow `target`. Without one, they hang.
async fn service(ip: Ipv4Addr, target: watch::Receiver<Option<Ipv4Addr>>) {
    let listener = tokio::net::TcpListener::bind((ip, 8500)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let target = *target.borrow();
            tokio::spawn(async move {
                let Some(target) = target else { return std::future::pending().await };
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect((target, 8500)).await?).await
            });
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_moves_to_the_successor_of_its_agent_before_that_leaves() {
    let secure = Secure::new(1).await;
    let mut old = secure.client(11, "old").await;
    let new = secure.client(12, "new").await;
    let (target, targets) = watch::channel(Some(old.ip));
    let ip = secure.cluster.ip(20);
    service(ip, targets).await;
    let identity = json!({"ServiceIdentities": [{"ServiceName": "web"}]});
    let token: Value = serde_json::from_str(&secure.admin_request("PUT", "/v1/acl/token", identity).await).unwrap();
    // It takes the first port for a proxy, which the new agent has free.
    let neighbour = json!({"Name": "db", "Port": 1, "Connect": {"SidecarService": {}}});
    secure.put(&old, &secure.root, "/v1/agent/service/register", neighbour).await;
    let _program = TcpListener::bind((secure.cluster.ip(21), 8080)).unwrap();
    let flags = "-connect -name=web -id=web -address=IP -port=8080 -check=tcp://IP:8080 -drain=0s -grace=1s";
    let token = token["SecretID"].as_str().unwrap();
    let mut sidecar = pod(&secure, 21, &format!("-http-addr={ip}:8500 {flags} -token={token}"));
    probe(&secure, 21, "ready").await;

    target.send_replace(Some(new.ip));
    web_becomes(&secure, &["passing", "passing"]).await;
    let proxies = secure.admin_request("GET", "/v1/catalog/service/web-sidecar-proxy", Value::Null).await;
    let proxies: Vec<Value> = serde_json::from_str(&proxies).unwrap();
    assert!(proxies.iter().all(|proxy| proxy["ServicePort"] == 21001), "{proxies:?}");
    old.stop().await;
    web_becomes(&secure, &["passing"]).await;

    // While no new connection works, the heartbeats take an open one, also after the blocking queries have returned.
    target.send_replace(None);
    let check = async |method, path: &str| {
        secure.send_request(&new, &secure.root, method, &format!("/v1/agent/{path}"), Value::Null).await.0
    };
    for protocol in ["http", "tcp"] {
        let defaults = json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol});
        secure.admin_request("PUT", "/v1/config", defaults).await;
        assert_eq!(check("PUT", "check/fail/sidecar:web").await, 200);
        until("a heartbeat", async || (check("GET", "health/service/id/web").await == 200).then_some(())).await;
    }
    target.send_replace(Some(new.ip));
    sidecar.signal(SIGTERM);
    assert_eq!(sidecar.exit_code().await, 0);
    web_becomes(&secure, &[]).await;
}
