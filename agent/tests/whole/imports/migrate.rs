//! Moving from Consul: its snapshots, its data directories, and the commands that check the move.

use crate::support::cluster::{Agent, Cluster, lictor, until, write};
use crate::support::production::Secure;
use serde_json::{Value, json};
use std::fs;

/// Saved by Consul 1.22 with invented content. Its tokens and keys protect nothing.
const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/whole/imports/fixtures/consul-1.22.snap");
/// Its management token, and one that has the identity of the service `shop`.
const OLD_ROOT: &str = "4e69127d-379b-e948-d9fe-741e466019c2";
const OLD_SHOP: &str = "35187d15-8c04-34cc-81a4-2e9066232359";
const TRUST_DOMAIN: &str = "a60e33e7-f953-ac53-5448-e64c5b239958.consul";

async fn read(secure: &Secure, agent: &Agent, token: &str, path: &str) -> Value {
    until(path, async || {
        let response = secure.cluster.http.get(agent.url(path)).header("x-consul-token", token).send().await.ok()?;
        response.error_for_status().ok()?.json().await.ok()
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_production_cluster_takes_a_snapshot_of_consul() {
    let mut secure = Secure::new(3).await;
    let before = secure.client(4, "before").await;
    let (code, out, err) =
        lictor(Some(&before), &["snapshot", "restore", &format!("-token={}", secure.root), SNAPSHOT]);
    assert!(code == 0 && !out.contains("config entries"), "{out}{err}");

    // An agent gets a certificate of the imported root, and so does a service with its old token.
    secure.healthy().await;
    let client = secure.client(5, "after").await;
    let leaf = read(&secure, &client, OLD_SHOP, "/v1/agent/connect/ca/leaf/shop").await;
    assert!(leaf["ServiceURI"].as_str().unwrap().contains(TRUST_DOMAIN), "{leaf}");
    let identity = format!("{}{}", leaf["CertPEM"].as_str().unwrap(), leaf["PrivateKeyPEM"].as_str().unwrap());
    let (status, response) = secure.post_to_server_port(Some(identity.as_bytes()), "/hello", Vec::new()).await;
    assert_eq!(status, 403, "a service is no agent: {response}");

    secure.servers.iter_mut().for_each(Agent::kill);
    secure.servers.iter_mut().for_each(Agent::start);
    secure.healthy().await;
    let counter = read(&secure, &client, OLD_ROOT, "/v1/kv/counter").await;
    assert_eq!(counter[0]["ModifyIndex"], 48_000_026);
    let swapped = secure.send_request(&client, OLD_ROOT, "PUT", "/v1/kv/counter?cas=48000026", json!(1)).await;
    assert_eq!((swapped.0, swapped.1.trim()), (200, "true"));
    assert_eq!(secure.send_request(&client, OLD_SHOP, "GET", "/v1/kv/shop/name", Value::Null).await.0, 403);
    assert_eq!(secure.send_request(&client, "", "PUT", "/v1/acl/bootstrap", Value::Null).await.0, 403);
    let servers = read(&secure, &client, OLD_ROOT, "/v1/catalog/service/consul").await;
    assert!(!servers.to_string().contains("old-server"), "{servers}");
}

/// The files that Consul leaves in the data directory of a server.
fn consul_directory(dir: &std::path::Path) {
    let check = |id: &str, service: &str, definition: Value| {
        json!({"Check": {"CheckID": id, "Name": id, "ServiceID": service, "Status": "passing", "Notes": "n"},
            "ChkType": definition, "Source": "local"})
    };
    let hour = 3_600_000_000_000_u64;
    let expires = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3000;
    let sidecar = json!({"ID": "db-sidecar-proxy", "Service": "db-sidecar-proxy", "Kind": "connect-proxy", "Port": 1,
                         "Proxy": {"DestinationServiceName": "db", "DestinationServiceID": "db"}});
    let files = [
        ("services/1", json!({"Service": {"ID": "web-1", "Service": "web", "Port": 80, "Tags": null}})),
        ("services/2", json!({"Service": {"ID": "db", "Service": "db"}})),
        ("services/6", json!({"Service": sidecar, "LocallyRegisteredAsSidecar": true})),
        ("services/3.tmp", json!({"Service": {"ID": "unfinished", "Service": "unfinished"}})),
        ("services/configs/4", json!({})),
        ("checks/1", check("reported", "web-1", json!({"TTL": hour}))),
        ("checks/2", check("silent", "web-1", json!({"TTL": hour, "Status": "passing"}))),
        ("checks/3", check("script", "web-1", json!({"ScriptArgs": ["true"], "Interval": hour}))),
        ("checks/4", check("orphan", "gone", json!({"TTL": hour}))),
        ("checks/5", check("_service_maintenance:db", "db", Value::Null)),
        ("checks/state/1", json!({"CheckID": "reported", "Status": "warning", "Output": "so so", "Expires": expires})),
        ("raft/raft.db", json!("its log")),
    ];
    for (name, content) in files {
        fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        write(&dir.join(name), &content.to_string());
    }
    write(&dir.join("services/5"), r#"{"Token": "swordfish" broken"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_of_consul_is_taken_over_once() {
    let cluster = Cluster::new();
    consul_directory(&cluster.dir.join("moved"));
    let mut agent = cluster.agent(1, "moved", &["-server", "-bootstrap", "-enable-local-script-checks"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let names = |rows: &Value| rows.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&cluster.json(&agent, "/v1/agent/services").await), ["db", "db-sidecar-proxy", "web-1"]);
    let checks = cluster.json(&agent, "/v1/agent/checks").await;
    let expected =
        ["_service_maintenance:db", "reported", "service:db-sidecar-proxy:1", "service:db-sidecar-proxy:2", "silent"];
    assert_eq!(names(&checks), expected, "a stored script is not local");
    let statuses = ["reported", "silent"].map(|id| checks[id]["Status"].clone());
    assert_eq!((statuses, &checks["reported"]["Output"]), (["warning".into(), "critical".into()], &json!("so so")));
    let log = agent.log();
    assert!(log.contains("starts WITHOUT Consul's data") && log.contains("services/5 is not taken over"), "{log}");
    assert!(!log.contains("swordfish"), "{log}");

    for service in ["db", "web-1"] {
        assert_eq!(cluster.put(&agent, &format!("/v1/agent/service/deregister/{service}"), "").await.unwrap().0, 200);
    }
    agent.kill();
    agent.start();
    cluster.leader(std::slice::from_ref(&agent)).await;
    assert_eq!(cluster.json(&agent, "/v1/agent/services").await, json!({}));
    assert!(agent.dir.join("services/1").exists(), "the way back is open");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_is_checked_before_and_verified_afterwards() {
    let cluster = Cluster::new();
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{OLD_ROOT}" }} }}"#
    );
    let [old, new] = [(1, "old"), (2, "new")].map(|(host, name)| cluster.agent(host, name, &["-dev", &acl]));
    let from = format!("-from={}:8500", old.ip);
    let root = format!("-token={OLD_ROOT}");
    let restore = async |agent| {
        until("a restore", async || {
            (lictor(Some(agent), &["snapshot", "restore", &root, SNAPSHOT]).0 == 0).then_some(())
        })
        .await;
    };
    restore(&old).await;

    let config = cluster.dir.join("consul.hcl");
    write(&config, "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nretry_join_wan = [\"192.0.2.1\"]");
    let (code, out, err) = lictor(None, &["migrate", "check", &from, &root, config.to_str().unwrap()]);
    assert!(code == 2 && out.contains("\n  keys (272)\n") && out.contains("retry_join_wan"), "{out}{err}");
    let (code, out, _) = lictor(None, &["migrate", "check", &from, &format!("-token={OLD_SHOP}")]);
    assert!(code == 1 && out.contains("needs a management token"), "{out}");

    let verify = |token: &str| lictor(Some(&new), &["migrate", "verify", &from, token]);
    restore(&new).await;
    // A restore removes a server's own rows for a moment.
    for agent in [&old, &new] {
        let servers = format!("/v1/catalog/service/consul?token={OLD_ROOT}");
        until("the server's rows", async || cluster.json(agent, &servers).await.get(0).map(drop)).await;
    }
    until("equal clusters", async || (verify(&root).0 == 0).then_some(())).await;
    let put = async |agent, path: &str, body: Value| {
        let response = cluster.put(agent, &format!("/v1/{path}?token={OLD_ROOT}"), body.to_string()).await.unwrap();
        assert_eq!(response.0, 200, "{response:?}");
    };
    let node = json!({"Node": "moved", "Address": "10.0.0.1", "Checks": [{"Name": "serfHealth"}, {"Name": "disk"}]});
    let saved = cluster.dir.join("saved.snap").display().to_string();
    put(&old, "catalog/register", node.clone()).await;
    put(&new, "catalog/register", node).await;
    assert_eq!(lictor(Some(&old), &["snapshot", "save", &root, &saved]).0, 0);
    put(&old, "catalog/deregister", json!({"Node": "moved"})).await;
    let (code, out, _) = verify(&root);
    assert!(code == 1 && out.contains("\"moved\" is not in Consul"), "{out}");
    let verify_saved = || lictor(Some(&new), &["migrate", "verify", &from, &root, "-snapshot", &saved]);
    assert_eq!(verify_saved().0, 0);
    put(&new, "catalog/deregister", json!({"Node": "moved", "CheckID": "disk"})).await;
    let sources = json!([{"Name": "a", "Action": "deny"}]);
    put(&old, "config", json!({"Kind": "service-intentions", "Name": "b", "Sources": sources})).await;
    let (code, out, _) = verify_saved();
    assert!(code == 2 && ["moved/disk", "service-intentions/b", "a/b"].iter().all(|row| out.contains(row)), "{out}");

    assert_eq!(lictor(Some(&new), &["kv", "put", &root, "counter", "swordfish"]).0, 0);
    assert_eq!(lictor(Some(&new), &["acl", "role", "delete", &root, "-name=operators", "-in-use"]).0, 0);
    let (code, out, _) = verify(&root);
    assert!(code == 2 && out.contains("keys: \"counter\" differs in Value\n") && out.contains("\nroles: "), "{out}");
    let (code, _, err) = lictor(Some(&old), &["migrate", "verify", &from, &root]);
    assert!(code == 1 && err.starts_with("Both addresses lead to one cluster"), "{err}");
    let (code, _, err) = verify(&format!("-token={OLD_SHOP}"));
    assert!(code == 1 && err.contains("Error reading the keys of Consul"), "a narrow token verifies nothing: {err}");
}

#[test]
fn the_check_passes_files_that_flags_complete() {
    let cluster = Cluster::new();
    let config = cluster.dir.join("consul.hcl");
    write(&config, "bind_addr = \"127.0.0.1\"\nbootstrap_expect = 3");
    let check = |setting| lictor(None, &["migrate", "check", setting, config.to_str().unwrap()]);
    let (code, out, err) = check("-hcl=server=true");
    assert!(code != 1 && !out.contains("data_dir"), "{out}{err}");
    assert_eq!(check("-hcl=server=false").0, 1);
}
