//! A restore into the same cluster, and the rules that keep one cluster one.

use crate::provisioning::secure_ops::succeed;
use crate::provisioning::upkeep::manage;
use crate::support::cluster::{Agent, Cluster, lictor, until, write};
use crate::support::production::Secure;
use serde_json::{Value, json};
use std::{fs, slice};

async fn get(secure: &Secure, path: &str) -> String {
    secure.admin_request("GET", path, Value::Null).await
}

/// Creates a session that holds the lock `leader`.
async fn lock(secure: &Secure) -> String {
    let session = secure.admin_request("PUT", "/v1/session/create", json!({"LockDelay": "1ms"})).await;
    let id = serde_json::from_str::<Value>(&session).unwrap()["ID"].as_str().unwrap().to_owned();
    let acquire = async || secure.admin_request("PUT", &format!("/v1/kv/leader?acquire={id}"), json!(id)).await;
    until("the lock", async || (acquire().await.trim() == "true").then_some(())).await;
    id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_brings_back_data_and_nothing_else() {
    let secure = Secure::new(3).await;
    let client = secure.client(4, "web1").await;
    let mut gone = secure.client(5, "gone").await;
    let revoked = secure.service_token("db").await;
    let external = json!({"Node": "managed", "Address": "10.0.0.1", "Service": {"Service": "postgres"}});
    secure.admin_request("PUT", "/v1/catalog/register", external).await;
    manage(&secure, &["intention", "create", "-deny", "web", "db"]);
    manage(&secure, &["kv", "put", "precious", "1"]);
    let former_holder = lock(&secure).await;
    let backup = secure.cluster.dir.join("backup.snap").display().to_string();
    manage(&secure, &["snapshot", "save", &backup]);

    let own = secure.send_request(&client, &revoked, "GET", "/v1/acl/token/self", Value::Null).await.1;
    let accessor = serde_json::from_str::<Value>(&own).unwrap()["AccessorID"].as_str().unwrap().to_owned();
    secure.admin_request("DELETE", &format!("/v1/acl/token/{accessor}"), Value::Null).await;
    let newer = secure.service_token("web").await;
    gone.stop().await;
    until("the node's removal", async || (!get(&secure, "/v1/catalog/nodes").await.contains("gone")).then_some(()))
        .await;
    secure.admin_request("PUT", "/v1/catalog/deregister", json!({"Node": "managed"})).await;
    manage(&secure, &["intention", "delete", "web", "db"]);
    manage(&secure, &["kv", "delete", "precious"]);
    secure.admin_request("PUT", &format!("/v1/session/destroy/{former_holder}"), Value::Null).await;
    let holder = lock(&secure).await;

    for is_whole in [false, true] {
        let whole = format!("-whole={is_whole}");
        let (code, _, report) =
            lictor(Some(&client), &["snapshot", "restore", &whole, "-token", &secure.root, &backup]);
        assert_eq!(code, 0, "{report}");
        assert_eq!(report.contains("were kept as they are"), !is_whole, "{report}");
        assert_eq!(report.contains("snapshot restore -whole lictor-"), is_whole, "{report}");

        assert_eq!(manage(&secure, &["kv", "get", "precious"]), "1\n");
        assert!(get(&secure, "/v1/catalog/service/postgres").await.contains("managed"));
        assert!(get(&secure, "/v1/connect/intentions").await.contains("deny"));
        let tokens = get(&secure, "/v1/acl/tokens").await;
        assert_eq!([tokens.contains(&revoked), tokens.contains(&newer)], [is_whole, !is_whole]);
        let key = get(&secure, "/v1/kv/leader").await;
        assert!(key.contains(if is_whole { &former_holder } else { &holder }), "{key}");
        assert!(is_whole || !get(&secure, "/v1/catalog/nodes").await.contains("gone"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_installed_server_forms_one_cluster() {
    let mut secure = Secure::new(1).await;
    secure.servers[0].kill();
    let data_dir = secure.servers[0].dir.clone();
    let source = secure.folder.join("server1");
    let mut config: Value = serde_json::from_slice(&fs::read(source.join("agent.json")).unwrap()).unwrap();
    config["data_dir"] = json!(data_dir);
    write(&source.join("agent.json"), &config.to_string());

    let installed = secure.cluster.dir.join("installed");
    for _ in 0..2 {
        fs::remove_dir_all(&data_dir).unwrap();
        succeed(&installed, &["install", "-replace", source.to_str().unwrap()]);
        secure.servers[0] = secure.agent(1, "server1", &installed, &[]);
        secure.healthy().await;

        let server = &mut secure.servers[0];
        server.kill();
        fs::remove_dir_all(&data_dir).unwrap();
        server.start();
        until("the refusal", async || server.log().contains("`lictor secure install -replace`").then_some(())).await;
        server.kill();
        assert!(!data_dir.join("may-bootstrap").exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_agents_with_one_data_directory_are_reported() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "server1", &["-server", "-bootstrap"]);
    cluster.leader(slice::from_ref(&server)).await;
    let start = |host, name, node| -> Agent {
        let join = format!("-retry-join={}", server.ip);
        let identity = [node, "-node-id=6d7f0c11-3c3c-4c3c-8c3c-3c3c3c3c3c3c"];
        cluster.agent(host, name, &[&[&join, "-hcl=disable_gossip = true"], &identity[..]].concat())
    };
    let sees = async |path, text| cluster.get(&server, path).await.ok()?.1.contains(text).then_some(());

    let _original = start(2, "original", "-node=clone");
    until("the node", async || sees("/v1/catalog/nodes", "clone").await).await;
    let _copy = start(3, "copy", "-node=clone");
    let _renamed = start(4, "renamed", "-node=other");
    for text in ["duplicate-agent", "other has the node ID of clone"] {
        until(text, async || sees("/v1/health/troubles", text).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_names_the_refusal_of_its_certificate() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "web1").await;
    let backup = secure.cluster.dir.join("backup.snap").display().to_string();
    manage(&secure, &["snapshot", "save", &backup]);
    manage(&secure, &["snapshot", "restore", "-without-credentials", &backup]);

    let names_it = |line: &str| line.contains("server-refused") && line.contains("certificate");
    until("the condition", async || client.log().lines().any(names_it).then_some(())).await;
}
