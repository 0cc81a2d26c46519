//! The built-in proxy with real Envoys, in both directions. `ENVOY` names the program.

use super::{CLIENT, Mesh, echo_server, echoed, header, http_server, http2_client, large_payload};
use crate::mesh::envoy::program;
use crate::sidecar::Sidecar;
use crate::sidecar::traffic::at;
use crate::support::cluster::{Agent, LICTOR};
use serde_json::{Value, json};
use std::process::Command;

/// Each is the name of a service, too. The client's port is 9000 plus its position.
const PROTOCOLS: [&str; 3] = ["tcp", "http", "http2"];

fn envoy(mesh: &Mesh, program: &str, agent: &Agent, token: &str, host: u8, flags: &str) -> Sidecar {
    let mut command = Command::new(LICTOR);
    command.args(["connect", "envoy", &at(agent), "-token", token, "-envoy-binary", program]);
    command.args([format!("-grpc-addr={}:8502", agent.ip), format!("-admin-bind={}:19000", mesh.ip(host))]);
    command.args(flags.split(' ')).args(["--", "--concurrency", "1"]);
    Sidecar::spawn(&mesh.secure.cluster, command)
}

async fn server(protocol: &str) -> u16 {
    if protocol == "tcp" { echo_server().await } else { http_server(protocol.to_owned()).await }
}

async fn configure(mesh: &Mesh) {
    for protocol in PROTOCOLS {
        mesh.protocol(protocol, protocol).await;
    }
    mesh.intentions("*", json!([{"Name": "web", "Action": "allow"}])).await;
}

/// Every protocol carries traffic from `web`, until intentions deny it.
async fn check_traffic(mesh: &Mesh) {
    mesh.connects(9000, true).await;
    let payload = large_payload();
    assert!(echoed(mesh.upstream(9000), &payload).await == Some(payload));
    for (port, version) in [(9001, "HTTP/1.1"), (9002, "HTTP/2.0")] {
        mesh.responds(port, "/", 200).await;
        for client in [mesh.secure.cluster.http.clone(), http2_client()] {
            let response = client.put(format!("http://{}/a?b", mesh.upstream(port))).body("text").send().await.unwrap();
            let seen = ["seen-version", "seen-path", "seen-content-length"].map(|name| header(&response, name));
            assert_eq!(seen, [version, "/a?b", "4"]);
        }
    }
    mesh.intentions("*", json!([{"Name": "web", "Action": "deny"}])).await;
    mesh.connects(9000, false).await;
    for port in [9001, 9002] {
        mesh.responds(port, "/", 403).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn envoy_connects_to_the_built_in_proxy() {
    let program = program();
    let mesh = Mesh::new(1).await;
    let mut proxies = Vec::new();
    configure(&mesh).await;
    for (host, protocol) in (21..).zip(PROTOCOLS) {
        proxies.push(mesh.sidecar(&mesh.b, protocol, host, &format!("-port={}", server(protocol).await)).await);
    }
    let upstream =
        |(port, name)| json!({"DestinationName": name, "LocalBindAddress": mesh.ip(CLIENT), "LocalBindPort": port});
    let upstreams: Value = (9000..).zip(PROTOCOLS).map(upstream).collect();
    let token = mesh.register(&mesh.a, "web", CLIENT, 80, json!({"Upstreams": upstreams})).await;
    let _web = envoy(&mesh, &program, &mesh.a, &token, CLIENT, "-sidecar-for web");
    check_traffic(&mesh).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn the_built_in_proxy_connects_to_envoy_sidecars_and_gateways() {
    let program = program();
    let mesh = Mesh::new(1).await;
    let mut proxies = Vec::new();
    configure(&mesh).await;
    for (host, protocol) in (21..).zip(PROTOCOLS) {
        let token = mesh.register(&mesh.b, protocol, host, server(protocol).await, json!({})).await;
        proxies.push(envoy(&mesh, &program, &mesh.b, &token, host, &format!("-sidecar-for {protocol}")));
    }
    let upstreams = "-upstream=tcp:9000 -upstream=http:9001 -upstream=http2:9002 -upstream=legacy:9003";
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, upstreams).await;

    // A terminating gateway finds the service by the SNI.
    let service = json!({"Service": "legacy", "Port": echo_server().await});
    let external = json!({"Node": "external", "Address": "127.0.0.1", "Service": service});
    mesh.secure.admin_request("PUT", "/v1/catalog/register", external).await;
    mesh.write(json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "legacy"}]})).await;
    let rules = r#"service "out" { policy = "write" } service "legacy" { policy = "write" } node_prefix "" { policy = "read" }"#;
    let token = mesh.secure.token("out", rules).await;
    let gateway = json!({"Kind": "terminating-gateway", "Name": "out", "Address": mesh.ip(24), "Port": 8443});
    mesh.secure.put(&mesh.b, &token, "/v1/agent/service/register", gateway).await;
    let _gateway = envoy(&mesh, &program, &mesh.b, &token, 24, "-proxy-id out");
    mesh.connects(9003, true).await;
    check_traffic(&mesh).await;
}
