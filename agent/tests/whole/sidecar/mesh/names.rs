//! `-http-proxy` with `-connect`.

use super::{CLIENT, Mesh, echo_server, echoed, header, http_server};
use crate::cluster::until;
use crate::sidecar::names::{client, responds};
use serde_json::json;
use std::collections::BTreeSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_follow_intentions_and_routes_and_never_use_plain_text() {
    let mesh = Mesh::new(1).await;
    let [own, first, second] = [CLIENT, 21, 22].map(|host| mesh.ip(host).to_string());
    let _v1 = mesh.instance("api", 21, "-tag=V1").await;
    let _canary = mesh.instance("canary", 22, "").await;
    let _echo = mesh.sidecar(&mesh.b, "echo", 23, &format!("-port={}", echo_server().await)).await;
    let port = http_server("plain".to_owned()).await;
    let plain = json!({"Name": "plain", "Address": "127.0.0.1", "Port": port});
    mesh.secure.put(&mesh.b, &mesh.secure.root, "/v1/agent/service/register", plain).await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, &format!("-http-proxy={own}:4140 -metrics={own}:9100")).await;
    let client = &client(mesh.ip(CLIENT));

    responds(client, "api.service.consul", 502, "intentions").await;
    responds(client, &format!("plain.service.consul:{port}"), 503, "none is registered in the mesh").await;
    responds(client, "api.service.dc9.consul", 503, "the lookup fails").await;
    mesh.intentions("*", json!([{"Name": "web", "Action": "allow"}])).await;
    responds(client, &format!("api.service.consul:{port}"), 200, &first).await;
    responds(client, "v1.api.service.consul", 200, &first).await;
    responds(client, "v2.api.service.consul", 503, "none is registered").await;
    until("an echo through a tunnel", async || {
        let echo = echoed(mesh.upstream(4140), b"CONNECT echo.service.consul:1 HTTP/1.1\r\n\r\nping").await?;
        (echo == b"HTTP/1.1 200 OK\r\n\r\nping").then_some(())
    })
    .await;

    // The services' own protocol takes precedence.
    mesh.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "tcp"}})).await;
    mesh.protocol("api", "http").await;
    mesh.protocol("canary", "http").await;
    let splits = json!([{"Weight": 50}, {"Weight": 50, "Service": "canary"}]);
    mesh.write(json!({"Kind": "service-splitter", "Name": "api", "Splits": splits})).await;
    responds(client, "api.service.consul", 200, &second).await;
    responds(client, "api.service.consul", 200, &first).await;
    until("the caller's identity", async || {
        let response = client.get("http://canary.service.consul/").send().await.ok()?;
        header(&response, "seen-x-forwarded-client-cert").ends_with("/svc/web").then_some(())
    })
    .await;
    let metrics = mesh.get(9100, "/metrics").send().await.unwrap().text().await.unwrap();
    let series = BTreeSet::from_iter(metrics.lines().map(|line| line.rsplit_once(' ').unwrap().0));
    assert_eq!(series.len(), metrics.lines().count());
    assert!(series.contains(r#"lictor_sidecar_upstream_instances{upstream="canary",port="4140",name="api"}"#));

    mesh.intentions("canary", json!([{"Name": "web", "Action": "deny"}])).await;
    responds(client, "canary.service.consul", 403, "").await;
    let overrides = json!({"Overrides": [{"Name": "canary", "Limits": {"MaxConcurrentRequests": 0}}]});
    mesh.write(json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": overrides})).await;
    responds(client, "canary.service.consul", 503, "the upstream's limit").await;
}
