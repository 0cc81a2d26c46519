//! Applications that register at the shared port of a production cluster, through any server.

use crate::provisioning::secure_ops::succeed;
use crate::support::cluster::{Cluster, lictor, until};
use crate::support::dig;
use crate::support::endpoint::Endpoint;
use crate::support::production::Secure;
use serde_json::{Value, json};
use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};

const BALANCER: &str = "registry.example.com";

/// A cluster whose shared port was opened afterwards, and a load balancer that takes its running servers in turn.
struct Registry {
    secure: Secure,
    /// With the permission for `web`.
    token: String,
    /// Where applications run, and servers may check them.
    host: Ipv4Addr,
    requests: Cell<usize>,
}

impl Registry {
    async fn new(servers: u8) -> Self {
        let mut secure = Secure::new(servers).await;
        let host = secure.cluster.ip(9);
        succeed(&secure.folder, &["renew", &format!("-shared-name={BALANCER}"), &format!("-shared-network={host}")]);
        for server in &mut secure.servers {
            server.kill();
            server.start();
        }
        secure.healthy().await;
        Self { token: secure.service_token("web").await, secure, host, requests: Cell::new(0) }
    }

    async fn send(&self, token: &str, method: &str, path: &str, body: Value) -> (u16, String) {
        let running = Vec::from_iter(self.secure.servers.iter().filter(|server| server.runs()));
        let server = running[self.requests.replace(self.requests.get() + 1) % running.len()];
        let client = self.secure.tls(None).resolve(BALANCER, SocketAddr::from((server.ip, 0))).build().unwrap();
        let request = client.request(method.parse().unwrap(), format!("https://{BALANCER}:8511/v1/{path}"));
        let response = request.header("x-consul-token", token).body(body.to_string()).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }

    async fn put(&self, path: &str, body: Value) {
        assert_eq!(self.send(&self.token, "PUT", path, body).await, (200, String::new()), "{path}");
    }

    async fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.send(&self.secure.root, "GET", path, Value::Null).await.1).unwrap_or_default()
    }

    fn web(&self, port: u16, check: Value) -> Value {
        json!({"Name": "web", "ID": format!("web-{port}"), "Address": self.host, "Port": port, "Check": check})
    }
}

async fn served(dns: Ipv4Addr, ports: &[u16]) {
    until(&format!("{ports:?} in DNS"), async || dig::ports(dns, "web").await.filter(|found| found == ports)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_are_the_same_at_every_server_and_outlive_the_leader() {
    let mut registry = Registry::new(3).await;
    let client = registry.secure.client(4, "caller").await;
    let endpoint = Endpoint::start(registry.host).await;
    let http = json!({"HTTP": format!("http://{}/", endpoint.address), "Interval": "1s"});
    for _ in 0..3 {
        registry.put("agent/service/register", registry.web(1, json!({"TTL": "1h"}))).await;
        registry.put("agent/service/register", registry.web(2, http.clone())).await;
    }
    registry
        .put("agent/service/register", json!({"Name": "web", "ID": "web-3", "Address": "db.example.com", "Port": 3}))
        .await;
    registry
        .put("agent/check/register", json!({"Name": "own", "ServiceID": "web-3", "TTL": "1h", "Status": "passing"}))
        .await;
    registry.put("agent/check/pass/service:web-1", Value::Null).await;
    served(client.ip, &[1, 2, 3]).await;

    let index = async || registry.get("agent/checks").await["service:web-1"]["ModifyIndex"].as_u64().unwrap();
    let before = index().await;
    for _ in 0..6 {
        registry.put("agent/check/pass/service:web-1", Value::Null).await;
        assert_eq!(registry.get("agent/service/web-1").await["Port"], 1);
    }
    assert_eq!(index().await, before);
    // The audit logs have each registration once, whichever server was called, and no heartbeat.
    let logged = registry.get("operator/audit?subject=web-1").await["Entries"].take();
    let paths = Vec::from_iter(logged.as_array().unwrap().iter().map(|entry| &entry["path"]));
    assert_eq!(paths, ["/v1/agent/service/register"; 3]);
    assert_eq!(registry.get("agent/health/service/name/web").await.as_array().unwrap().len(), 3);
    assert_eq!(registry.get("agent/check/history/service:web-1").await[1]["Status"], "passing");
    assert_eq!(registry.secure.admin_request("GET", "/v1/agent/services", Value::Null).await, "{}");

    registry.put("agent/service/maintenance/web-1?enable=true", Value::Null).await;
    served(client.ip, &[2, 3]).await;
    assert_eq!(registry.get("agent/health/service/id/web-1").await["AggregatedStatus"], "maintenance");

    let leader = registry.secure.cluster.leader(&registry.secure.servers).await;
    registry.secure.servers[leader].kill();
    let resume = async || {
        registry.send(&registry.token, "PUT", "agent/service/maintenance/web-1?enable=false", Value::Null).await
    };
    until("a new leader", async || {
        let (status, text) = resume().await;
        assert_ne!(status, 404, "{text}");
        (status == 200).then_some(())
    })
    .await;
    served(client.ip, &[1, 2, 3]).await;

    endpoint.answers(503);
    registry
        .put("agent/check/register", json!({"Name": "own", "ServiceID": "web-3", "TTL": "1s", "Status": "passing"}))
        .await;
    served(client.ip, &[1]).await;
    assert_eq!(registry.get("agent/checks").await["own"]["Output"], "TTL expired");
    registry.put("agent/service/deregister/web-1", Value::Null).await;
    served(client.ip, &[]).await;
    assert_eq!(registry.send(&registry.token, "PUT", "agent/check/pass/service:web-1", Value::Null).await.0, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_cannot_work_are_refused_with_the_remedy() {
    let registry = Registry::new(1).await;
    let root = &registry.secure.root;
    registry.put("agent/service/register", registry.web(1, json!({"TTL": "1h"}))).await;
    let with = |field: &str, value: Value| {
        let mut body = registry.web(1, json!({"TTL": "1h"}));
        body[field] = value;
        body
    };
    let periodic = |kind: &str, target: Value| registry.web(2, json!({kind: target, "Interval": "1s"}));
    for (body, status, reason) in [
        (with("Address", json!("10.0.0.2")), 409, "include-hostname-in-instance-id"),
        (with("Name", json!("shop")), 409, "another service"),
        (registry.web(2, json!({"CheckID": "service:web-1", "TTL": "1h"})), 409, "its own CheckID"),
        (registry.web(2, json!({"CheckID": "_service_maintenance:web-1", "TTL": "1h"})), 400, "reserved"),
        (registry.web(2, json!({"CheckID": "serfhealth", "TTL": "1h"})), 400, "reserved"),
        (with("Address", json!("")), 400, "needs its Address"),
        (with("Kind", json!("mesh-gateway")), 400, "local agent"),
        (with("Connect", json!({"SidecarService": {}})), 400, "local agent"),
        (periodic("Args", json!(["true"])), 400, "only HTTP, TCP"),
        (periodic("HTTP", json!("http://localhost:8500/")), 400, "instance's address"),
        (periodic("TCP", json!("10.0.0.2:80")), 400, "monitor.allow"),
    ] {
        let response = registry.send(root, "PUT", "agent/service/register", body.clone()).await;
        assert!(response.0 == status && response.1.contains(reason), "{body}: {response:?}");
    }
    for path in ["leave", "reload", "token/agent", "join/a", "force-leave/a", "maintenance?enable=true", "drain/node"] {
        assert_eq!(registry.send(root, "PUT", &format!("agent/{path}"), Value::Null).await.0, 400, "{path}");
    }
    assert_eq!(registry.send(root, "PUT", "agent/check/register", json!({"Name": "disk", "TTL": "1m"})).await.0, 400);
    assert_eq!(registry.send(root, "PUT", "catalog/deregister", json!({"Node": "lictor-shared"})).await.0, 409);
    let server = &registry.secure.servers[0];
    assert_eq!(registry.secure.send_request(server, root, "GET", "/v1/shared/read/services", Value::Null).await.0, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_changes_only_its_service_and_reads_no_definition() {
    let registry = Registry::new(1).await;
    let secure = &registry.secure;
    let client = secure.client(4, "caller").await;
    let endpoint = Endpoint::start(registry.host).await;
    let check =
        json!({"HTTP": format!("http://{}/", endpoint.address), "Interval": "1s", "Header": {"Key": ["s3cret"]}});
    registry.put("agent/service/register", registry.web(1, check)).await;
    served(client.ip, &[1]).await;

    let other = secure.service_token("shop").await;
    for path in ["check/fail/service:", "check/deregister/service:", "service/deregister/"] {
        assert_eq!(registry.send(&other, "PUT", &format!("agent/{path}web-1"), Value::Null).await.0, 403, "{path}");
    }
    assert_eq!(registry.send(&other, "GET", "agent/services", Value::Null).await.1, "{}");
    assert_eq!(registry.send(&other, "GET", "agent/health/service/name/web", Value::Null).await.0, 403);

    let lookup = json!([{"Check": {"Verb": "get", "Check": {"Node": "lictor-shared", "CheckID": "service:web-1"}}}]);
    let mut texts = vec![secure.admin_request("PUT", "/v1/txn", lookup).await];
    for path in ["agent/checks", "agent/health/service/id/web-1"] {
        texts.push(registry.get(path).await.to_string());
    }
    for path in [
        "health/service/web?cached",
        "health/state/any",
        "health/services",
        "health/votes",
        "internal/ui/node/lictor-shared",
    ] {
        texts.push(secure.send_request(&client, &secure.root, "GET", &format!("/v1/{path}"), Value::Null).await.1);
    }
    for text in texts {
        assert!(text.contains("web-1") && !text.contains("s3cret"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_finds_an_instance_that_was_registered_at_several_ordinary_ports() {
    let cluster = Cluster::new();
    let servers = cluster.three().await;
    for server in &servers[..2] {
        for (name, address) in [("web", "10.0.0.7"), ("exporter", "")] {
            let body = json!({"Name": name, "Address": address, "Port": 80}).to_string();
            cluster.put(server, "/v1/agent/service/register", body).await.unwrap();
        }
    }
    let report = until("both copies", async || {
        Some(lictor(Some(&servers[2]), &["doctor"]).1)
            .filter(|report| report.contains("web at 10.0.0.7 is on 2 servers"))
    })
    .await;
    assert!(report.contains("ports.shared_http") && !report.contains("exporter"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_development_agent_needs_only_the_port_which_takes_many_connections() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "dev", &["-dev", "-hcl=ports { shared_http = 8510 }"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let mut connections = Vec::new();
    for _ in 0..250 {
        connections.push(tokio::net::TcpStream::connect((agent.ip, 8510)).await.unwrap());
    }
    let endpoint = Endpoint::start(cluster.ip(9)).await;
    let check = json!({"TCP": endpoint.address, "Interval": "1s"});
    let body = json!({"Name": "web", "Address": cluster.ip(9), "Port": 1, "Check": check});
    let request = cluster.http.put(format!("http://{}:8510/v1/agent/service/register", agent.ip));
    assert_eq!(request.body(body.to_string()).send().await.unwrap().status(), 200);
    served(agent.ip, &[1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_follows_its_instances_check_and_outlives_any_server() {
    let mut registry = Registry::new(3).await;
    let locker = registry.secure.token("locks", r#"session "lictor-shared" { policy = "write" }"#).await;
    registry.put("agent/service/register", registry.web(1, json!({"TTL": "1h", "Status": "passing"}))).await;
    for checks in [
        json!({"Checks": ["serfHealth", "service:web-1"]}),
        json!({"Node": "server1", "ServiceChecks": [{"ID": "service:web-1"}]}),
    ] {
        let (status, text) = registry.send(&locker, "PUT", "session/create", checks).await;
        assert_eq!(status, 200, "{text}");
    }
    let count = async |registry: &Registry| Some(registry.get("session/node/lictor-shared").await.as_array()?.len());

    registry.secure.servers[1].kill();
    until("both sessions", async || count(&registry).await.filter(|count| *count == 2)).await;
    registry.put("agent/check/fail/service:web-1", Value::Null).await;
    until("their end", async || count(&registry).await.filter(|count| *count == 0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_no_monitor_may_run_loses_its_initial_status() {
    let registry = Registry::new(1).await;
    let check = json!({"TCP": "localhost.:80", "Interval": "1s", "Status": "passing"});
    registry.put("agent/service/register", registry.web(1, check)).await;
    let check = async || registry.get("health/checks/web").await[0].take();
    until("its failure", async || {
        Some(check().await).filter(|check| check["Status"] == "critical" && check["Output"] != "")
    })
    .await;
}
