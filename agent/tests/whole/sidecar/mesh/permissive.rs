//! Services with `MutualTLSMode = "permissive"`.

use super::{CLIENT, Mesh, Sidecar, at, echo_server, header, http_server, http_server_at};
use crate::sidecar::names::{client, responds};
use crate::support::cluster::until;
use nix::sys::signal::Signal::SIGTERM;
use serde_json::{Value, json};
use std::time::Duration;

/// Longer than a caller takes to confirm that an instance has no proxy.
const CONFIRMATION_TIME: Duration = Duration::from_millis(1500);

impl Mesh {
    async fn allow_permissive(&self, is_allowed: bool) {
        self.write(json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": is_allowed})).await;
    }

    async fn mode(&self, service: &str, protocol: &str, mode: &str) {
        let entry = json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol, "MutualTLSMode": mode});
        self.write(entry).await;
    }

    /// A mesh in which `api` is permissive, and `web` may call it.
    async fn permissive() -> Self {
        let mesh = Self::new(1).await;
        mesh.allow_permissive(true).await;
        mesh.mode("api", "http", "permissive").await;
        mesh.intentions("api", json!([{"Name": "web", "Action": "allow"}])).await;
        mesh
    }

    /// Registers a program on loopback, with these further fields.
    async fn register_program(&self, service: &str, port: u16, mut fields: Value) {
        fields["Name"] = service.into();
        fields["Address"] = "127.0.0.1".into();
        fields["Port"] = port.into();
        self.secure.put(&self.b, &self.secure.root, "/v1/agent/service/register", fields).await;
    }

    /// An HTTP server without a proxy. Its responses are the address of `host`.
    async fn plain_instance(&self, service: &str, host: u8, mut fields: Value) {
        fields["ID"] = format!("{service}{host}").into();
        self.register_program(service, http_server(self.ip(host).to_string()).await, fields).await;
    }

    /// Calls the upstream at port 9000 for this long. No call may arrive without a certificate.
    async fn assert_no_direct_call(&self, span: Duration) {
        // The caller must have had time to confirm a candidate.
        let mut end = std::pin::pin!(tokio::time::sleep(span));
        while futures_util::FutureExt::now_or_never(&mut end).is_none() {
            let response = self.get(9000, "/").send().await.unwrap();
            assert!(response.status() != 200 || is_proxied(&response), "{response:?}");
            // The calls must leave the agents time to run.
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// The fields that give an instance a proxy which never runs.
fn with_failing_proxy() -> Value {
    json!({"Connect": {"SidecarService": {"Check": {"TTL": "1h"}}}})
}

fn is_proxied(response: &reqwest::Response) -> bool {
    header(response, "seen-x-forwarded-client-cert").ends_with("/svc/web")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_without_a_proxy_are_called_directly_only_while_both_entries_say_so() {
    let mesh = Mesh::new(1).await;
    mesh.plain_instance("api", 21, json!({})).await;
    mesh.register_program("db", echo_server().await, json!({})).await;
    let flags = format!("-http-upstream=api:9000 -upstream=db:9001 -http-proxy={}", mesh.upstream(4140));
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, &flags).await;
    let by_name = &client(mesh.ip(CLIENT));
    let expect = async |is_direct: bool| {
        let status = if is_direct { 200 } else { 503 };
        mesh.responds(9000, "/", status).await;
        responds(by_name, "api.service.consul", status, "").await;
    };

    mesh.allow_permissive(true).await;
    mesh.assert_no_direct_call(CONFIRMATION_TIME).await;
    expect(false).await;

    mesh.mode("api", "http", "permissive").await;
    expect(true).await;
    mesh.connects(9001, false).await;

    mesh.write(json!({"Kind": "proxy-defaults", "Name": "global", "MutualTLSMode": "permissive"})).await;
    mesh.connects(9001, true).await;
    mesh.mode("api", "http", "strict").await;
    expect(false).await;
    mesh.mode("api", "http", "").await;
    expect(true).await;

    mesh.allow_permissive(false).await;
    expect(false).await;
    mesh.connects(9001, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn direct_calls_follow_subsets_tags_and_failover_beside_calls_through_proxies() {
    let mesh = Mesh::permissive().await;
    mesh.mode("spare", "http", "permissive").await;
    let subsets = json!({"v1": {"Filter": "v1 in Service.Tags"}, "v2": {"Filter": "v2 in Service.Tags"}});
    let failover = json!({"v2": {"Service": "spare"}});
    mesh.write(json!({"Kind": "service-resolver", "Name": "api", "Subsets": subsets, "Failover": failover})).await;
    let route = |subset: &str| json!({"Match": {"HTTP": {"PathExact": format!("/{subset}")}}, "Destination": {"ServiceSubset": subset}});
    mesh.write(json!({"Kind": "service-router", "Name": "api", "Routes": [route("v1"), route("v2")]})).await;
    let _proxied = mesh.instance("api", 21, "-tag=v1").await;
    mesh.plain_instance("api", 22, json!({"Tags": ["v1"]})).await;
    mesh.plain_instance("api", 23, json!({"Tags": ["v2"]})).await;
    mesh.plain_instance("spare", 24, json!({})).await;
    let flags = format!("-upstream=api:9000 -http-proxy={}", mesh.upstream(4140));
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, &flags).await;

    mesh.reaches(9000, "/v1", 21).await;
    mesh.reaches(9000, "/v1", 22).await;
    let by_name = client(mesh.ip(CLIENT));
    for _ in 0..20 {
        let response = mesh.get(9000, "/v1").send().await.unwrap();
        let host = if is_proxied(&response) { 21 } else { 22 };
        assert_eq!(response.text().await.unwrap(), mesh.ip(host).to_string());
        for request in [mesh.get(9000, "/v2"), by_name.get("http://v2.api.service.consul/")] {
            assert_eq!(request.send().await.unwrap().text().await.unwrap(), mesh.ip(23).to_string());
        }
    }

    let maintenance = "/v1/agent/service/maintenance/api23?enable=true";
    mesh.secure.put(&mesh.b, &mesh.secure.root, maintenance, Value::Null).await;
    mesh.reaches(9000, "/v2", 24).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_is_not_called_directly_while_its_proxy_fails_comes_or_goes() {
    let mesh = Mesh::permissive().await;
    let port = http_server(String::new()).await;
    // The program also listens at the address that its sidecar registers.
    http_server_at((mesh.ip(21), port).into(), String::new()).await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-http-upstream=api:9000").await;
    let put = async |path: &str| mesh.secure.put(&mesh.b, &mesh.secure.root, path, Value::Null).await;
    let token = mesh.token("api").await;
    let flags = format!("{} -token={token} -connect -name=api -address={} -port={port}", at(&mesh.b), mesh.ip(21));

    let changes = async {
        // Without checks, the instance passes before its proxy is registered.
        for _ in 0..10 {
            mesh.register_program("api", port, with_failing_proxy()).await;
            put("/v1/agent/service/deregister/api").await;
        }
        for drain in ["0s", "1s"] {
            let flags = format!("{flags} -check=none -drain={drain}");
            let mut api = Sidecar::start(&mesh.secure.cluster, &flags, &[]);
            mesh.responds(9000, "/", 200).await;
            api.signal(SIGTERM);
            api.exit_code().await;
        }
        mesh.register_program("api", port, with_failing_proxy()).await;
        // A wrong confirmation would come within this time.
        tokio::time::sleep(CONFIRMATION_TIME).await;
    };
    tokio::select! {
        () = changes => {}
        () = mesh.assert_no_direct_call(Duration::from_secs(600)) => unreachable!(),
    }

    put("/v1/agent/service/deregister/api-sidecar-proxy").await;
    assert!(!is_proxied(&mesh.responds(9000, "/", 200).await));

    // A proxy need not name its instance.
    let proxy = json!({"DestinationServiceName": "api", "LocalServicePort": port});
    let check = json!({"TTL": "1h"});
    mesh.register_program("other-proxy", 1, json!({"Kind": "connect-proxy", "Proxy": proxy, "Check": check})).await;
    until("the failing proxy", async || {
        mesh.get(9000, "/").send().await.ok()?.text().await.ok()?.contains("1 critical").then_some(())
    })
    .await;
    mesh.assert_no_direct_call(CONFIRMATION_TIME).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_the_token_may_not_read_is_not_taken_for_none() {
    let mesh = Mesh::permissive().await;
    mesh.plain_instance("api", 21, with_failing_proxy()).await;
    let rules =
        r#"service "web" { policy = "write" } service "api" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let token = mesh.secure.token("narrow", rules).await;
    let web = mesh.proxy(&mesh.a, &token, &format!("-service=web -upstream=api:{}", mesh.upstream(9000)));

    web.logs("the token may not read all proxies of the service").await;
    mesh.responds(9000, "/", 503).await;
    mesh.assert_no_direct_call(CONFIRMATION_TIME).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_anonymous_reader_can_ask_whether_its_list_of_proxies_may_be_incomplete() {
    let mesh = Mesh::permissive().await;
    let status = async |query| {
        mesh.secure.send_request(&mesh.a, "", "GET", &format!("/v1/health/connect/api{query}"), Value::Null).await.0
    };
    let rules = r#"service "api" { policy = "read" }"#;
    mesh.secure.admin_request("PUT", "/v1/acl/policy", json!({"Name": "public", "Rules": rules})).await;
    let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
    mesh.secure.admin_request("PUT", anonymous, json!({"Policies": [{"Name": "public"}]})).await;

    until("the policy", async || (status("").await == 200).then_some(())).await;
    assert_eq!(status("?lictor-marked").await, 403);
}
