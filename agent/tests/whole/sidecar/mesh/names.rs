//! `-http-proxy` with `-connect`.

use super::{CLIENT, Mesh, echo_server, echoed, header, http_server};
use crate::sidecar::Sidecar;
use crate::sidecar::names::{client, responds};
use crate::sidecar::traffic::at;
use crate::support::cluster::{LICTOR, until};
use serde_json::json;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_post_over_tcp_avoids_a_connection_that_the_service_may_be_closing() {
    let mesh = Mesh::new(1).await;
    mesh.intentions("api", json!([{"Name": "web", "Action": "allow"}])).await;
    let _api = mesh.instance("api", 21, "").await;
    let flags = format!("-http-proxy={} -http-upstream=api:9000", mesh.upstream(4140));
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, &flags).await;
    let declared = mesh.upstream(9000).to_string();
    for (client, host) in [(&client(mesh.ip(CLIENT)), "api.service.consul"), (&mesh.secure.cluster.http, &declared)] {
        responds(client, host, 200, "").await;
        let post = async || client.post(format!("http://{host}/")).send().await.unwrap().error_for_status().unwrap();
        let first = post().await;
        // The connection must be idle for too long to be reused for a POST.
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert_ne!(header(&post().await, "seen-peer"), header(&first, "seen-peer"), "{host}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_inherits_a_proxy_stays_in_the_mesh_or_does_not_start() {
    let mesh = Mesh::new(1).await;
    mesh.protocol("api", "http").await;
    let _api = mesh.instance("api", 21, "").await;
    let hop = http_server("the next hop".to_owned()).await;
    let token = mesh.token("job").await;
    let flags = format!("{} -token={token} -connect -name=job -address={} -http-proxy=0", at(&mesh.a), mesh.ip(CLIENT));
    let start = |scheme: &str| {
        let mut command = Command::new(LICTOR);
        command.env_clear().env("HTTP_PROXY", format!("{scheme}://user:secret@127.0.0.1:{hop}"));
        command.arg("sidecar").args(flags.split(' ')).args(["--", "/bin/sh", "-c", "echo $HTTP_PROXY; read line"]);
        Sidecar::spawn(&mesh.secure.cluster, command)
    };
    let mut refused = start("socks5");
    assert_eq!(refused.exit_code().await, 1);
    assert!(refused.stderr().contains("HTTP_PROXY") && refused.stdout().is_empty(), "{}", refused.stderr());

    let job = start("http");
    job.prints("\n").await;
    let client = reqwest::Client::builder().proxy(reqwest::Proxy::http(job.stdout().trim()).unwrap()).build().unwrap();
    responds(&client, "api.service.consul", 403, "").await;
    responds(&client, "outside.invalid", 200, "the next hop").await;
    assert!(!refused.stderr().contains("secret") && !job.stderr().contains("secret"));
}
