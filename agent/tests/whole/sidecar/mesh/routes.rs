//! Routers, splitters and resolvers.

use super::{CLIENT, Mesh, header, http2_client};
use crate::support::cluster::until;
use nix::sys::signal::Signal::SIGTERM;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_follow_the_discovery_chain() {
    let mesh = Mesh::new(1).await;
    mesh.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})).await;
    mesh.intentions("*", json!([{"Name": "web", "Action": "allow"}])).await;
    let subsets = json!({"v1": {"Filter": "Service.Meta.v == 1"}, "v2": {"Filter": "Service.Meta.v == 2"}});
    let failover = json!({"v2": {"Service": "spare"}});
    mesh.write(json!({"Kind": "service-resolver", "Name": "api", "Subsets": subsets, "Failover": failover})).await;
    let splits = json!([{"Weight": 90, "ServiceSubset": "v1"}, {"Weight": 10, "ServiceSubset": "v2"}]);
    mesh.write(json!({"Kind": "service-splitter", "Name": "api", "Splits": splits})).await;
    let route =
        |prefix: &str, destination| json!({"Match": {"HTTP": {"PathPrefix": prefix}}, "Destination": destination});
    let changes = json!({"Set": {"x-route": "new"}});
    let routes = [
        route(
            "/new/",
            json!({"ServiceSubset": "v2", "PrefixRewrite": "/", "RequestHeaders": changes, "ResponseHeaders": changes}),
        ),
        route("/old/", json!({"ServiceSubset": "v1"})),
        route("/slow", json!({"ServiceSubset": "v1", "RequestTimeout": "50ms"})),
        route("/flaky", json!({"ServiceSubset": "v1", "RetryOnStatusCodes": [500]})),
    ];
    mesh.write(json!({"Kind": "service-router", "Name": "api", "Routes": routes})).await;
    let _v1 = mesh.instance("api", 21, "-meta=v=1").await;
    let v2 = mesh.instance("api", 22, "-meta=v=2").await;
    let _spare = mesh.instance("spare", 23, "").await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-upstream=api:9000").await;
    mesh.reaches(9000, "/old/", 21).await;
    mesh.reaches(9000, "/new/", 22).await;

    let response = mesh.responds(9000, "/new/a?b", 200).await;
    assert_eq!(["seen-path", "seen-x-route", "x-route"].map(|name| header(&response, name)), ["/a?b", "new", "new"]);
    let response = mesh.responds(9000, "/slow", 504).await;
    assert!(response.text().await.unwrap().contains("did not respond within RequestTimeout=50ms"));
    let url = format!("http://{}/flaky", mesh.upstream(9000));
    assert_eq!(mesh.secure.cluster.http.post(url).body("once").send().await.unwrap().status(), 200);

    let mut canaries = 0;
    for _ in 0..500 {
        let response = mesh.get(9000, "/").send().await.unwrap().error_for_status().unwrap();
        canaries += u32::from(response.text().await.unwrap() == mesh.ip(22).to_string());
    }
    assert!((40..=60).contains(&canaries), "{canaries} of 500");

    v2.signal(SIGTERM);
    mesh.reaches(9000, "/new/", 23).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_service_gets_the_version_of_its_protocol() {
    let mesh = Mesh::new(1).await;
    mesh.intentions("api", json!([{"Name": "web", "Action": "allow"}])).await;
    let _api = mesh.instance("api", 21, "").await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-http-upstream=api:9000").await;
    let url = format!("http://{}/", mesh.upstream(9000));
    for (protocol, expected) in
        [("tcp", ["HTTP/1.1", "HTTP/2.0"]), ("http", ["HTTP/1.1"; 2]), ("grpc", ["HTTP/2.0"; 2])]
    {
        mesh.protocol("api", protocol).await;
        for (client, expected) in [mesh.secure.cluster.http.clone(), http2_client()].iter().zip(expected) {
            until(&format!("{expected} for {protocol}"), async || {
                let response = client.put(&url).body("text").send().await.ok()?;
                (header(&response, "seen-version") == expected && header(&response, "seen-content-length") == "4")
                    .then_some(())
            })
            .await;
        }
    }
    mesh.intentions("api", json!([{"Name": "web", "Action": "deny"}])).await;
    until("PERMISSION_DENIED", async || {
        let response = http2_client().post(&url).header("content-type", "application/grpc").send().await.ok()?;
        (header(&response, "grpc-status") == "7").then_some(())
    })
    .await;
}
