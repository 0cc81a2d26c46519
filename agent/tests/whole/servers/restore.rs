//! A restore into the same cluster, and the rules that keep one cluster one.

use crate::provisioning::secure_ops::succeed;
use crate::provisioning::upkeep::manage;
use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, until, write};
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
        assert_eq!(report.contains("are kept as they are"), !is_whole, "{report}");
        assert_eq!(report.contains("snapshot restore -whole lictor-"), is_whole, "{report}");

        assert_eq!(manage(&secure, &["kv", "get", "precious"]), "1\n");
        assert!(get(&secure, "/v1/catalog/service/postgres").await.contains("managed"));
        assert!(get(&secure, "/v1/connect/intentions").await.contains("deny"));
        let tokens = get(&secure, "/v1/acl/tokens").await;
        assert_eq!([tokens.contains(&revoked), tokens.contains(&newer)], [is_whole, !is_whole]);
        let key = get(&secure, "/v1/kv/leader").await;
        assert!(key.contains(&holder), "{key}");
        assert!(is_whole || !get(&secure, "/v1/catalog/nodes").await.contains("gone"));
    }
}

/// Runs `snapshot restore` with the management token. Returns its exit code, and all its output.
fn restore(secure: &Secure, agent: &Agent, arguments: &[&str]) -> (i32, String) {
    let (code, out, err) = lictor(Some(agent), &[&["snapshot", "restore", "-token", &secure.root], arguments].concat());
    (code, out + &err)
}

/// The arguments of the undo command in the output of a restore.
fn undo_arguments(output: &str) -> Vec<&str> {
    let file = output.lines().find_map(|line| line.strip_prefix("==> The former data is saved as ")).unwrap();
    let command = output.lines().find_map(|line| line.split_once("lictor snapshot restore ")).unwrap().1;
    command.split(' ').filter(|word| word.starts_with('-')).chain([file.split_once(':').unwrap().1]).collect()
}

fn save(secure: &Secure) -> String {
    let backup = secure.cluster.dir.join("backup.snap").display().to_string();
    manage(secure, &["snapshot", "save", &backup]);
    backup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_during_a_restore_stays_or_is_in_the_former_data() {
    let secure = Secure::new(3).await;
    let client = secure.client(4, "web1").await;
    for number in 0..8 {
        secure.admin_request("PUT", &format!("/v1/kv/ballast/{number}"), json!("x".repeat(400_000))).await;
    }
    let backup = save(&secure);

    for flag in ["-whole=false", "-whole"] {
        let arguments = ["snapshot", "restore", flag, "-token", &secure.root, &backup].map(str::to_owned);
        let mut command = tokio::process::Command::new(LICTOR);
        command.args(arguments).env("CONSUL_HTTP_ADDR", format!("{}:8500", client.ip));
        let mut acknowledged = Vec::new();
        let writer = async {
            for number in 0..u64::MAX {
                let key = format!("orders/{flag}/{number}/");
                let (status, _) =
                    secure.send_request(&client, &secure.root, "PUT", &format!("/v1/kv/{key}"), json!(1)).await;
                acknowledged.extend((status == 200).then_some(key));
            }
        };
        let output = tokio::select! {
            output = command.output() => String::from_utf8(output.unwrap().stderr).unwrap(),
            () = writer => unreachable!(),
        };

        let former = lictor(None, &["kv", "export", "-snapshot", undo_arguments(&output).last().unwrap(), "orders/"]).1;
        let found = former + &manage(&secure, &["kv", "export", "orders/"]);
        assert!(!acknowledged.is_empty());
        acknowledged.retain(|key| !found.contains(key));
        assert_eq!(acknowledged, [""; 0], "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_returns_beside_a_program_with_a_lock() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "web1").await;
    let session = secure.admin_request("PUT", "/v1/session/create", Value::Null).await;
    let session = serde_json::from_str::<Value>(&session).unwrap()["ID"].as_str().unwrap().to_owned();
    let write_all = |value| {
        for key in ["app/color", "apple/kind", "vault/data"] {
            manage(&secure, &["kv", "put", key, value]);
        }
        manage(&secure, &["kv", "put", "-acquire", "-session", &session, "vault/core/lock", value]);
    };
    let values = || manage(&secure, &["kv", "get", "-recurse"]).replace('\n', " ");
    write_all("old");
    let backup = save(&secure);
    write_all("new");
    manage(&secure, &["kv", "delete", "app/color"]);
    let today = values();

    let (code, preview) = restore(&secure, &client, &["-dry-run", &backup]);
    let rows = Vec::from_iter(preview.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
    assert_eq!(rows[1..4], ["keys app/ 1 0 0", "keys apple/ 0 1 0", "keys vault/ 0 1 0"], "{preview}");
    assert!(code == 0 && preview.contains("would be refused"), "{preview}");
    for arguments in [&[][..], &["-whole"], &["-folder=vault"]] {
        let (code, refusal) = restore(&secure, &client, &[arguments, &[&backup]].concat());
        assert!(code == 1 && refusal.contains("vault/core/lock") && refusal.contains("-beside-locks"), "{refusal}");
    }
    assert!(restore(&secure, &client, &["-folder=ap", &backup]).1.contains("has no key"));
    assert_eq!(values(), today);

    for (flag, expected) in [
        ("-folder=app", "app/color:old apple/kind:new vault/core/lock:new vault/data:new "),
        ("-beside-locks", "app/color:old apple/kind:old vault/core/lock:new vault/data:old "),
    ] {
        let (_, output) = restore(&secure, &client, &[flag, &backup]);
        assert_eq!(values(), expected, "{output}");
        assert_eq!(restore(&secure, &secure.servers[0], &undo_arguments(&output)).0, 0, "{output}");
        assert_eq!(values(), today, "{output}");
    }

    let (code, _, refusal) = lictor(None, &["kv", "export", "-snapshot", &backup, "app"]);
    assert!(code == 1 && refusal.contains("apple/kind"), "{refusal}");
    let (_, saved, warning) = lictor(None, &["kv", "export", "-snapshot", &backup, "vault"]);
    assert!(
        saved.contains("vault/data") && !saved.contains("lock") && warning.contains("vault/core/lock"),
        "{warning}"
    );
    let entries = json!([{"key": "vault/core/lock", "value": "b2xk"}, {"key": "vault/data", "value": "b2xk"}]);
    let imported = lictor(Some(&client), &["kv", "import", "-token", &secure.root, &entries.to_string()]);
    assert!(
        imported.0 == 0 && imported.1 == "Imported: vault/data\n" && imported.2.contains("vault/core/lock"),
        "{imported:?}"
    );
    assert!(values().ends_with("vault/core/lock:new vault/data:old "));

    let archive = secure.cluster.http.put(client.url("/v1/snapshot")).body(fs::read(&backup).unwrap());
    let response = archive.header("x-consul-token", &secure.root).send().await.unwrap();
    assert_eq!((response.status().as_u16(), response.text().await.unwrap().as_str()), (200, ""), "Consul's route");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_another_cluster_needs_a_flag_unless_it_is_older_than_this_one() {
    let staging = Secure::new(1).await;
    manage(&staging, &["kv", "put", "app/origin", "staging"]);
    let older = staging.cluster.dir.join("older.snap").display().to_string();
    fs::rename(save(&staging), &older).unwrap();
    let mut production = Secure::new(1).await;
    manage(&production, &["kv", "put", "app/origin", "production"]);
    let holder = lock(&production).await;
    lock(&staging).await;
    let newer = save(&staging);
    production.servers[0].kill();
    production.servers[0].start();
    production.healthy().await;

    let server = &production.servers[0];
    for flag in ["-whole=false", "-other-datacenter", "-without-credentials", "-folder=app"] {
        let (code, refusal) = restore(&production, server, &[flag, &newer]);
        assert!(code == 1 && refusal.contains("another cluster"), "{flag}: {refusal}");
    }
    assert!(!restore(&production, server, &["-dry-run", &older]).1.contains("refused"));
    assert_eq!(manage(&production, &["kv", "get", "app/origin"]), "production\n");

    let (_, output) = restore(&production, server, &["-whole", &newer]);
    let read =
        async || production.send_request(server, &staging.root, "GET", "/v1/kv/app/origin?raw", Value::Null).await.1;
    assert_eq!(read().await, "staging");

    assert_eq!(restore(&staging, server, &undo_arguments(&output)).0, 0, "{output}");
    until("the former lock", async || {
        let (_, key) = production.send_request(server, &production.root, "GET", "/v1/kv/leader", Value::Null).await;
        key.contains(&holder).then_some(())
    })
    .await;
    assert!(restore(&production, server, &[&newer]).1.contains("another cluster"));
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
