//! A secure cluster without scheduled work: missed keys and CAs, automatic backups, and a restore after a theft.

use crate::provisioning::secure_ops::{refuse, succeed};
use crate::support::cluster::{Agent, is_in_namespaces, lictor, until, write};
use crate::support::production::Secure;
use lictor_api::rpc::refresh::{REFRESH, RefreshRequest};
use lictor_harness::disk::SmallDisk;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

/// The whole output of a command of two words and its arguments, with the management token.
#[track_caller]
pub fn manage(secure: &Secure, words: &[&str]) -> String {
    let (code, out, err) =
        lictor(secure.servers.first(), &[&words[..2], &["-token", &secure.root], &words[2..]].concat());
    assert_eq!(code, 0, "{err}");
    out + &err
}

async fn get(secure: &Secure, path: &str) -> String {
    secure.admin_request("GET", path, Value::Null).await
}

pub async fn renew(secure: &Secure, flag: &str) {
    succeed(&secure.folder, &["renew", flag]);
    secure.admin_request("PUT", "/v1/agent/reload", Value::Null).await;
}

pub fn agent_token(agent: &Agent) -> String {
    let saved: Value = serde_json::from_slice(&fs::read(agent.dir.join("auto-config.json")).unwrap()).unwrap();
    saved["acl"]["tokens"]["agent"].as_str().unwrap().to_owned()
}

async fn refresh(secure: &Secure, certificate: Option<&[u8]>, request: RefreshRequest) -> u16 {
    secure.post_to_server_port(certificate, REFRESH, lictor_api::rpc::encode(&request).to_vec()).await.0
}

#[tokio::test]
async fn an_agent_returns_after_two_keys_and_a_ca() {
    let secure = Secure::new(1).await;
    let mut absent = secure.client(4, "absent").await;
    let earlier_invitation = secure.invited("late");
    let former_server = secure.certificate("-server");
    absent.stop().await;
    secure.rotate_gossip_key();
    secure.rotate_gossip_key();
    succeed(&secure.folder, &["renew", "-new-ca"]);
    refuse(&secure.folder, &["renew", "-drop-old-ca"], "still presents a certificate of the old CA");
    secure.admin_request("PUT", "/v1/agent/reload", Value::Null).await;
    assert!(succeed(&secure.folder, &["renew", "-new-ca"]).contains("no further CA"));
    assert_eq!(refresh(&secure, Some(&former_server), RefreshRequest::Server { cluster: None }).await, 200);
    renew(&secure, "-drop-old-ca").await;
    let client = secure.tls(Some(&former_server)).http2_prior_knowledge().build().unwrap();
    assert!(client.post(format!("https://{}:8300{REFRESH}", secure.servers[0].ip)).send().await.is_err());

    absent.start();
    secure.joined(&absent).await;
    secure.joined(&secure.agent(5, "late", &earlier_invitation, &[])).await;
    let saved: Value = serde_json::from_slice(&fs::read(absent.dir.join("server-cas.json")).unwrap()).unwrap();
    assert_eq!(saved["trusted"], fs::read_to_string(secure.folder.join("operator/consul-agent-ca.pem")).unwrap());

    // Without the cross-signature, only the saved CA verifies the server.
    absent.stop().await;
    fs::remove_file(secure.folder.join("operator/cross-signed.pem")).unwrap();
    renew(&secure, "-days=10").await;
    absent.start();
    secure.joined(&absent).await;
}

#[tokio::test]
async fn a_revoked_agent_that_missed_a_key_returns_with_a_new_invitation() {
    let secure = Secure::new(1).await;
    let mut agent = secure.client(4, "web1").await;
    agent.stop().await;
    succeed(&secure.folder, &["revoke", "web1"]);
    secure.rotate_gossip_key();

    let command = succeed(&secure.folder, &["join-token", "-node=web1"]);
    succeed(&secure.config_dir("web1"), &["join", "-replace", command.split_whitespace().last().unwrap()]);
    agent.start();
    secure.joined(&agent).await;
}

#[tokio::test]
async fn two_servers_with_an_old_key_join_at_once() {
    let mut secure = Secure::new(1).await;
    for host in [2, 3] {
        succeed(&secure.folder, &["add-server", &format!("-server={}", secure.cluster.ip(host))]);
    }
    let [old, _] = secure.rotate_gossip_key();
    for (host, name) in [(2, "server2"), (3, "server3")] {
        secure.servers.push(secure.agent(host, name, &secure.folder.join(name), &[]));
    }
    secure.healthy().await;
    assert!(!get(&secure, "/v1/operator/keyring").await.contains(&old));
}

#[tokio::test]
async fn a_key_that_is_changed_in_the_files_does_not_return() {
    let mut secure = Secure::new(3).await;
    let key = lictor(None, &["keygen"]).1;
    succeed(&secure.folder, &["renew", "-gossip-key", key.trim()]);
    for server in &mut secure.servers[..2] {
        server.kill();
        server.start();
        // Long enough for its first requests for the keys.
        tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    }
    let keyring = secure.servers[2].dir.join("serf/local.keyring");
    let has_new_key = async || fs::read_to_string(&keyring).ok()?.contains(key.trim()).then_some(());
    until("the majority's key at the last server", has_new_key).await;
}

#[tokio::test]
async fn strangers_get_no_keys_even_without_verify_incoming() {
    let secure = Secure::new(1).await;
    let token = agent_token(&secure.client(4, "web1").await);
    let of_token = |token: &str| RefreshRequest::Agent { token: token.to_owned().into() };
    assert_eq!(refresh(&secure, None, of_token(&token)).await, 200);
    let other_cluster = RefreshRequest::Server { cluster: Some(uuid::Uuid::max()) };
    assert_eq!(refresh(&secure, Some(&secure.certificate("-server")), other_cluster).await, 403);

    succeed(&secure.folder, &["revoke", "web1"]);
    write(&secure.folder.join("server1/open.hcl"), "tls { internal_rpc { verify_incoming = false } }");
    secure.admin_request("PUT", "/v1/agent/reload", Value::Null).await;
    let node_token = secure.token("node", r#"node "web1" { policy = "write" }"#).await;
    for request in [of_token(&token), of_token(&node_token), of_token(""), RefreshRequest::Server { cluster: None }] {
        assert_eq!(refresh(&secure, None, request).await, 403);
    }
}

#[tokio::test]
async fn a_rebuild_with_a_new_key_needs_no_edits() {
    let mut secure = Secure::new(1).await;
    let client = secure.client(4, "web1").await;
    let backup = secure.cluster.dir.join("backup.snap").display().to_string();
    manage(&secure, &["snapshot", "save", &backup]);
    let [first, second] = [1, 2].map(|host| format!("-server={}", secure.cluster.ip(host)));
    // The new server has the first one's address, and files from `add-server`.
    for step in [["add-server", &second], ["remove-server", &first], ["add-server", &first], ["remove-server", &second]]
    {
        succeed(&secure.folder, &step);
    }
    let key = lictor(None, &["keygen"]).1;
    succeed(&secure.folder, &["renew", "-bootstrap", "-gossip-key", key.trim()]);
    secure.servers[0].kill();
    secure.servers[0] = secure.agent(1, "server3", &secure.folder.join("server3"), &[]);
    secure.healthy().await;
    let report = manage(&secure, &["snapshot", "restore", &backup]);
    assert!(report.starts_with("Restored snapshot\n") && !report.contains("Warning"), "{report}");
    until("the client agent", async || get(&secure, "/v1/agent/members").await.contains("web1").then_some(())).await;
    secure.joined(&client).await;

    let force_leave = || lictor(secure.servers.first(), &["force-leave", "-token", &secure.root, "lost"]);
    for (status, code) in [("passing", 1), ("critical", 0)] {
        let node = json!({"Node": "lost", "Address": "10.0.0.1", "Check": {"CheckID": "serfHealth", "Name": "a", "Status": status}});
        secure.admin_request("PUT", "/v1/catalog/register", node).await;
        assert_eq!(force_leave().0, code);
        assert_eq!(get(&secure, "/v1/catalog/nodes").await.contains("lost"), code == 1);
    }
}

#[tokio::test]
async fn a_restore_without_credentials_admits_no_thief() {
    let (old, new) = tokio::join!(Secure::new(1), Secure::new(1));
    let machine_token = agent_token(&old.client(4, "web1").await);
    let reader = old.token("reader", r#"key_prefix "" { policy = "read" }"#).await;
    manage(&old, &["kv", "put", "plain", "1"]);
    succeed(&old.folder, &["join-token", "-group=web"]);
    let session: Value =
        serde_json::from_str(&old.admin_request("PUT", "/v1/session/create", json!({})).await).unwrap();
    let public_key = lictor_api::acl::jwt::Signer::new().unwrap().public_pem();
    for (method, path, body) in [
        ("PUT", &*format!("/v1/kv/locked?acquire={}", session["ID"].as_str().unwrap()), json!(1)),
        ("PUT", "/v1/acl/token/00000000-0000-0000-0000-000000000002", json!({"Policies": [{"Name": "reader"}]})),
        (
            "PUT",
            "/v1/acl/auth-method",
            json!({"Name": "ci", "Type": "jwt", "Config": {"JWTValidationPubKeys": [public_key]}}),
        ),
        ("PUT", "/v1/acl/binding-rule", json!({"AuthMethod": "ci", "BindType": "service", "BindName": "web"})),
        ("POST", "/v1/query", json!({"Name": "nearest", "Token": reader, "Service": {"Service": "web"}})),
    ] {
        old.admin_request(method, path, body).await;
    }
    let backup = old.cluster.dir.join("backup.snap").display().to_string();
    manage(&old, &["snapshot", "save", &backup]);

    let report = manage(&new, &["snapshot", "restore", "-without-credentials", &backup]);
    assert!(!report.contains("have ended"), "the configured tokens return: {report}");
    new.healthy().await;
    let server = &new.servers[0];
    for token in [&old.root, &machine_token, &reader, ""] {
        assert_eq!(new.send_request(server, token, "GET", "/v1/kv/plain", Value::Null).await.0, 403);
    }
    assert_eq!(new.send_request(server, "", "PUT", "/v1/acl/bootstrap", Value::Null).await.0, 403);
    for path in ["acl/invitations", "acl/machines", "acl/auth-methods", "acl/binding-rules", "session/list"] {
        assert_eq!(get(&new, &format!("/v1/{path}")).await.trim(), "[]", "{path}");
    }
    for (path, kept, dropped) in
        [("query", "nearest", &*reader), ("kv/?recurse", "locked", "Session"), ("acl/tokens", "DNS", "web1")]
    {
        let rows = get(&new, &format!("/v1/{path}")).await;
        assert!(rows.contains(kept) && !rows.contains(dropped), "{rows}");
    }
    assert!(get(&new, "/v1/acl/policies").await.contains("reader"));
    let _invited = new.client(5, "db1").await;
    let old_roots: Value = serde_json::from_str(&get(&old, "/v1/connect/ca/roots").await).unwrap();
    assert!(!get(&new, "/v1/connect/ca/roots").await.contains(old_roots["ActiveRootID"].as_str().unwrap()));

    let warning = manage(&new, &["snapshot", "restore", "-whole", &backup]);
    assert!(warning.contains("added management tokens") && warning.contains("added valid invitations"), "{warning}");
}

#[tokio::test]
async fn a_replaced_invitation_removes_only_its_own_enrolment() {
    let secure = Secure::new(1).await;
    let mut agent = secure.client(4, "web1").await;
    agent.stop().await;
    let command = succeed(&secure.folder, &["join-token", "-node=web2"]);
    let invitation = command.split_whitespace().last().unwrap();
    let cas = agent.dir.join("server-cas.json");
    write(&cas, "{}");
    for (dir, stays) in [(secure.invited("other"), true), (secure.config_dir("web1"), false)] {
        let mut config: Value = serde_json::from_slice(&fs::read(dir.join("agent.json")).unwrap()).unwrap();
        config["data_dir"] = json!(agent.dir);
        write(&dir.join("agent.json"), &config.to_string());
        succeed(&dir, &["join", "-replace", invitation]);
        assert_eq!([agent.dir.join("auto-config.json").exists(), cas.exists()], [stays; 2]);
    }
    write(&cas, "{}");
    let report = succeed(&secure.config_dir("web1"), &["join", "-replace", invitation]);
    assert!(report.contains("Nothing has changed") && cas.exists(), "{report}");
}

/// The complete backups of all clusters, the oldest first.
fn backups(dir: &Path) -> Vec<PathBuf> {
    let clusters = fs::read_dir(dir).unwrap().flatten().filter_map(|cluster| fs::read_dir(cluster.path()).ok());
    let files = clusters.flatten().flatten().map(|file| file.path());
    let mut files: Vec<_> =
        files.filter(|file| file.extension().is_some_and(|extension| extension == "snap")).collect();
    files.sort_by_key(|file| file.file_name().map(ToOwned::to_owned));
    files
}

/// Writes a key, and waits for a backup that has it.
async fn backup_with(secure: &Secure, dir: &Path, key: &str) {
    manage(secure, &["kv", "put", key, "1"]);
    until("a backup with the key", async || {
        let newest = backups(dir).pop()?.display().to_string();
        lictor(None, &["snapshot", "inspect", "-kvdetails", &newest]).1.contains(key).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn automatic_backups_leave_room_and_survive_a_rebuild() {
    if !is_in_namespaces(&["--mount"], "true") {
        return;
    }
    let mut secure = Secure::new(1).await;
    secure.servers[0].kill();
    let dir = secure.servers[0].dir.join("backups");
    fs::create_dir_all(&dir).unwrap();
    let _disk = SmallDisk::mount(&dir, 1 << 20).unwrap();
    fs::write(dir.join("ballast"), vec![0; 850 << 10]).unwrap();
    write(&secure.folder.join("server1/backups.hcl"), r#"backups { interval = "300ms" retain = 2 }"#);
    secure.servers[0].start();
    secure.healthy().await;
    let is_overdue = async || get(&secure, "/v1/health/troubles").await.contains("backup-overdue");
    until("the trouble", async || is_overdue().await.then_some(())).await;
    assert_eq!(backups(&dir).len(), 0);
    let file = secure.cluster.dir.join("backup.snap").display().to_string();
    manage(&secure, &["snapshot", "save", &file]);
    let report = manage(&secure, &["snapshot", "restore", &file]);
    assert!(report.contains("The former data is saved"), "{report}");
    fs::write(dir.join("more"), vec![0; 140 << 10]).unwrap();
    manage(&secure, &["kv", "put", "unsaved", "1"]);
    let (code, _, refusal) = lictor(secure.servers.first(), &["snapshot", "restore", "-token", &secure.root, &file]);
    assert!(code == 1 && refusal.contains("-without-saving"), "{refusal}");
    manage(&secure, &["kv", "get", "unsaved"]);
    let report = manage(&secure, &["snapshot", "restore", "-without-saving", &file]);
    fs::remove_file(dir.join("more")).unwrap();
    assert!(report.contains("Warning: the former data was not saved: server1 cannot save"), "{report}");

    // The ballast becomes the oldest of two daily backups, whose removal makes room.
    let cluster = fs::read_dir(&dir).unwrap().flatten().find(|entry| entry.path().is_dir()).unwrap().path();
    let [oldest, newer] = [1, 2].map(|id| cluster.join(format!("daily/lictor-{id:019}.snap")));
    fs::create_dir(cluster.join("daily")).unwrap();
    fs::copy(&file, &newer).unwrap();
    fs::rename(dir.join("ballast"), &oldest).unwrap();
    for key in ["first", "second", "third"] {
        backup_with(&secure, &dir, key).await;
    }
    until("two backups", async || (!is_overdue().await && backups(&dir).len() == 2).then_some(())).await;
    assert!(!oldest.exists() && newer.exists());
    until("the metric", async || get(&secure, "/v1/agent/metrics").await.contains("backup.age").then_some(())).await;

    secure.servers[0].kill();
    let good = backups(&dir);
    fs::remove_dir_all(secure.servers[0].dir.join("raft")).unwrap();
    let _may_not_exist = fs::remove_file(secure.servers[0].dir.join("peers"));
    secure.servers[0].start();
    secure.healthy().await;
    for key in ["fourth", "fifth", "sixth"] {
        backup_with(&secure, &dir, key).await;
    }
    assert!(backups(&dir).starts_with(&good));
    manage(&secure, &["snapshot", "restore", good.last().unwrap().to_str().unwrap()]);
    secure.healthy().await;
    assert_eq!(get(&secure, "/v1/kv/?keys").await.trim(), r#"["first","second","third"]"#);
}
