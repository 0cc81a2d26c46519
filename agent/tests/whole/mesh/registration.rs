//! The mesh without traffic, in a production cluster: sidecar registrations, central defaults, DNS, and a restore.

use crate::support::cluster::{Agent, Cluster, lictor, until};
use crate::support::dig;
use crate::support::production::Secure;
use hickory_proto::rr::RecordType;
use serde_json::{Value, json};

async fn read(secure: &Secure, agent: &Agent, token: &str, path: &str) -> Option<Value> {
    let (status, body) = secure.send_request(agent, token, "GET", path, Value::Null).await;
    (status == 200).then(|| serde_json::from_str(&body).unwrap())
}

async fn identity(secure: &Secure, service: &str) -> String {
    let token =
        secure.admin_request("PUT", "/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": service}]})).await;
    serde_json::from_str::<Value>(&token).unwrap()["SecretID"].as_str().unwrap().to_owned()
}

/// A service whose sidecar passes its checks without a proxy.
fn with_sidecar(name: &str, token: &str) -> Value {
    let sidecar = json!({"check": {"ttl": "1h", "status": "passing"}});
    json!({"name": name, "port": 80, "token": token, "connect": {"sidecar_service": sidecar}})
}

async fn proxy_ports(secure: &Secure, agent: &Agent, service: &str, expected: &[u64]) {
    until(&format!("{expected:?} as the proxies of {service}"), async || {
        let found = read(secure, agent, &secure.root, &format!("/v1/health/connect/{service}?passing")).await?;
        let ports: Vec<_> = found.as_array()?.iter().filter_map(|row| row["Service"]["Port"].as_u64()).collect();
        (ports == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_keeps_its_port_follows_the_defaults_and_goes_with_its_service() {
    let mut secure = Secure::new(1).await;
    let mut agent = secure.client(4, "app").await;
    let register = "/v1/agent/service/register";
    let narrow = secure.service_token("web").await;
    let (status, denial) = secure.send_request(&agent, &narrow, "PUT", register, with_sidecar("web", "")).await;
    assert!(status == 403 && denial.contains("web-sidecar-proxy"), "{denial}");
    assert_eq!(read(&secure, &agent, &secure.root, "/v1/agent/services").await.unwrap(), json!({}));

    let web = identity(&secure, "web").await;
    let db = identity(&secure, "db").await;
    secure.put(&agent, &web, register, with_sidecar("web", "")).await;
    secure.configure(&agent, "db.json", json!({"service": with_sidecar("db", &db)})).await;
    proxy_ports(&secure, &agent, "db", &[21001]).await;

    // Files are applied before stored registrations, and must not take their ports.
    agent.kill();
    agent.start();
    secure.cluster.up(&agent).await;
    for (service, port) in [("web", 21000), ("db", 21001)] {
        let path = format!("/v1/agent/service/{service}-sidecar-proxy");
        assert_eq!(until("the sidecar", async || read(&secure, &agent, &secure.root, &path).await).await["Port"], port);
    }

    let path = "/v1/agent/service/web-sidecar-proxy";
    let hash = read(&secure, &agent, &web, path).await.unwrap()["ContentHash"].as_str().unwrap().to_owned();
    let blocking = format!("{path}?hash={hash}&wait=20s");
    let defaults = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "grpc"});
    let (changed, ()) =
        tokio::join!(read(&secure, &agent, &web, &blocking), secure.put(&agent, &web, "/v1/config", defaults));
    assert_eq!(changed.unwrap()["Proxy"]["Config"]["protocol"], "grpc");

    let names = async || {
        let (_, proxies) = dig::resolve(agent.ip, "db.connect.consul", RecordType::A).await?;
        let (_, address) = dig::resolve(agent.ip, "db.virtual.consul", RecordType::A).await?;
        (proxies.len() == 1 && address.concat().contains("240.0.0.2")).then_some(())
    };
    until("the names of db", names).await;
    secure.put(&agent, &web, "/v1/agent/service/deregister/web", Value::Null).await;
    proxy_ports(&secure, &agent, "web", &[]).await;
    secure.servers[0].kill();
    until("the names of db without a server", names).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_restore_brings_back_entries_and_both_roots() {
    let mut secure = Secure::new(1).await;
    let before = secure.client(4, "before").await;
    let deny = |name: &str| json!({"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "web", "Action": "deny"}]});
    for number in 0..200 {
        secure.put(&before, &secure.root, "/v1/config", deny(&format!("service-{number}"))).await;
    }
    let rotate = async |secure: &Secure, bits: u32| {
        let settings = json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": bits}});
        secure.admin_request("PUT", "/v1/connect/ca/configuration", settings).await;
    };
    rotate(&secure, 384).await;
    let state = async |secure: &Secure, agent: &Agent| {
        let intentions = read(secure, agent, &secure.root, "/v1/connect/intentions").await?;
        Some((intentions, read(secure, agent, "", "/v1/connect/ca/roots").await?))
    };
    let saved = state(&secure, &before).await.unwrap();
    assert_eq!((saved.0.as_array().unwrap().len(), saved.1["Roots"].as_array().unwrap().len()), (200, 2));

    let file = secure.cluster.dir.join("backup").display().to_string();
    let token = format!("-token={}", secure.root);
    assert_eq!(lictor(Some(&before), &["snapshot", "save", &token, &file]).0, 0);
    secure.admin_request("DELETE", "/v1/config/service-intentions/service-7", Value::Null).await;
    rotate(&secure, 521).await;
    assert_eq!(lictor(Some(&before), &["snapshot", "restore", "-whole", &token, &file]).0, 0);

    secure.servers[0].kill();
    secure.servers[0].start();
    let after = secure.client(6, "after").await;
    for agent in [&before, &after] {
        assert_eq!(until("the restored state", async || state(&secure, agent).await).await, saved);
    }
    let leaf = read(&secure, &after, &secure.root, "/v1/agent/connect/ca/leaf/web").await.unwrap();
    assert_eq!(leaf["CertPEM"].as_str().unwrap().matches("BEGIN").count(), 2, "with the cross-signed root");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_learns_the_family_of_its_node_without_central_defaults() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "app", &["-dev", "-advertise=::1", "-hcl=enable_central_service_config = false"]);
    cluster.up(&agent).await;
    let register = cluster.http.put(agent.url("/v1/agent/service/register"));
    assert_eq!(register.body(with_sidecar("web", "").to_string()).send().await.unwrap().status(), 200);
    let response = cluster.http.get(agent.url("/v1/agent/service/web-sidecar-proxy")).send().await.unwrap();
    assert_eq!(response.headers()["x-lictor-node-family"], "ipv6");
}
