//! The runbooks with an operator's mistakes: repeated and interrupted commands, and old or moved copies of `secure`.

use crate::provisioning::secure_ops::{refuse, succeed};
use crate::provisioning::upkeep::{manage, renew};
use crate::support::cluster::{Cluster, lictor, until, write};
use crate::support::production::Secure;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn copy(folder: &Path, name: &str) -> PathBuf {
    let target = folder.with_file_name(name);
    assert!(Command::new("cp").arg("-a").args([folder, &target]).status().unwrap().success());
    target
}

fn is_equal(a: &Path, b: &Path) -> bool {
    Command::new("diff").arg("-r").args([a, b]).output().unwrap().status.success()
}

fn config(folder: &Path, number: usize) -> Value {
    serde_json::from_slice(&fs::read(folder.join(format!("server{number}/agent.json"))).unwrap()).unwrap()
}

#[test]
fn the_servers_files_follow_their_list() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("secure");
    let [first, second, third, fourth] = [1, 2, 3, 4].map(|host| cluster.ip(host).to_string());
    succeed(&folder, &["init", "-server", &first, "-installed=/etc/lictor.d"]);
    let mut edited = config(&folder, 1);
    edited["retry_join"] = json!(["provider=aws"]);
    write(&folder.join("server1/agent.json"), &edited.to_string());
    let report = succeed(&folder, &["add-server", "-server", &second]);
    assert!(report.contains("could not be read") && report.contains("install -replace"), "{report}");

    // As after an interruption before the last file.
    succeed(&folder, &["add-server", "-server", &third]);
    fs::remove_file(folder.join("server3/agent.json")).unwrap();
    assert!(succeed(&folder, &["add-server", "-server", &third]).contains("server3 to"));
    let complete = copy(&folder, "complete");
    succeed(&folder, &["add-server", "-server", &third]);
    assert!(is_equal(&folder, &complete));

    succeed(&folder, &["add-server", "-server", &fourth]);
    let expected = [1, 2, 3, 4].map(|number| config(&folder, number)["bootstrap_expect"].clone());
    assert_eq!(json!(expected), json!([3, 3, 3, null]));
    succeed(&folder, &["remove-server", "-server", &second]);
    let settings =
        |number| ["bootstrap", "bootstrap_expect", "retry_join"].map(|key| config(&folder, number)[key].clone());
    assert_eq!(json!(settings(1)), json!([null, 3, [third, fourth, "provider=aws"]]));
    assert_eq!(json!(settings(4)), json!([null, 3, [first, third, "provider=aws"]]));
}

#[tokio::test]
async fn servers_that_are_added_before_the_first_start_form_the_cluster() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("secure");
    for (command, host) in [("init", 1), ("add-server", 2), ("add-server", 3)] {
        succeed(&folder, &[command, "-server", &cluster.ip(host).to_string()]);
    }
    let token = fs::read_to_string(folder.join("operator/management-token")).unwrap();
    let servers = [1, 2, 3].map(|host| {
        assert_eq!(config(&folder, host.into())["acl"]["tokens"]["initial_management"], token.trim());
        let name = format!("server{host}");
        cluster.agent(host, &name, &[&format!("-config-dir={}", folder.join(&name).display())])
    });
    let put = || lictor(Some(&servers[2]), &["kv", "put", "-token", token.trim(), "a", "1"]);
    until("a write", async || (put().0 == 0).then_some(())).await;
}

#[test]
fn the_variables_follow_a_moved_folder() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("secure");
    succeed(&folder, &["init", "-server", &cluster.ip(1).to_string()]);
    let token = fs::read_to_string(folder.join("operator/management-token")).unwrap();
    let earlier = copy(&folder, "earlier");
    let lines = "export CONSUL_CACERT=/old/operator/consul-agent-ca.pem\n\
                 export CONSUL_HTTP_TOKEN=\"$(cat /old/operator/management-token)\"\n";
    write(&earlier.join("operator/env"), lines);
    succeed(&earlier, &["renew"]);
    let check = |shell: &str, dir: &Path, name: &str| {
        let script = format!(
            r#"set -eu; CONSUL_HTTP_TOKEN_FILE=login; . "{name}/operator/env"; cd /
            echo "$CONSUL_CACERT ${{CONSUL_HTTP_TOKEN_FILE-$CONSUL_HTTP_TOKEN}}""#
        );
        let output = Command::new(shell).args(["-c", &script]).current_dir(dir).output().unwrap();
        let ca = dir.join(name).join("operator/consul-agent-ca.pem");
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("{} {token}", ca.display()), "{shell}");
    };
    copy(&folder, "it's a copy");
    check("bash", &cluster.dir, "it's a copy");
    let elsewhere = cluster.dir.join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    fs::rename(&earlier, elsewhere.join("secure")).unwrap();
    check("sh", &elsewhere, "secure");

    // Whichever shell `sh` is, it never takes the files of another folder.
    fs::rename(&folder, elsewhere.join("other")).unwrap();
    let script = r#". other/operator/env; echo "$CONSUL_CACERT""#;
    let output = Command::new("sh").args(["-c", script]).current_dir(&elsewhere).output().unwrap();
    assert!(!output.status.success() || String::from_utf8(output.stdout).unwrap().contains("/other/operator/"));
}

#[tokio::test]
async fn an_outdated_copy_is_refused_and_unchanged() {
    let mut secure = Secure::new(1).await;
    let before = copy(&secure.folder, "before");
    let unchanged = copy(&secure.folder, "unchanged");
    renew(&secure, "-new-ca").await;
    let between = copy(&secure.folder, "between");
    assert!(succeed(&between, &["renew"]).contains("-drop-old-ca -folder="));
    renew(&secure, "-drop-old-ca").await;
    let second = format!("-server={}", secure.cluster.ip(2));
    for command in [&["renew"][..], &["renew", "-new-ca"], &["add-server", &second]] {
        refuse(&before, command, "has a certificate of a CA that it lacks");
        refuse(&between, command, "it still trusts an old CA");
    }
    assert!(is_equal(&before, &unchanged));
    let installed = copy(&secure.folder.join("server1"), "installed");
    for outdated in [&before, &between] {
        let source = outdated.join("server1").display().to_string();
        refuse(&installed, &["install", "-certificates", &source], "a CA that this server has dropped");
    }

    let smaller = copy(&secure.folder, "smaller");
    assert!(!succeed(&secure.folder, &["add-server", &second]).contains("could not be read"));
    secure.servers.push(secure.agent(2, "server2", &secure.folder.join("server2"), &[]));
    secure.healthy().await;
    refuse(&smaller, &["renew"], "it lacks these voters: server2");
    succeed(&smaller, &["renew", "-force"]);
    succeed(&smaller, &["add-server", &second]);
    succeed(&smaller, &["renew"]);
}

#[tokio::test]
async fn a_server_that_missed_the_new_ca_says_so_and_is_renewed() {
    let mut secure = Secure::new(3).await;
    let missed = copy(&secure.folder.join("server3"), "missed");
    let mut settings = config(&secure.folder, 3);
    for (key, file) in [("ca_file", "authority.pem"), ("cert_file", "certificate.pem"), ("key_file", "key.pem")] {
        settings["tls"]["defaults"][key] = json!(missed.join(file));
    }
    write(&secure.folder.join("server3/agent.json"), &settings.to_string());
    secure.servers[2].kill();
    for flag in ["-new-ca", "-drop-old-ca"] {
        assert_eq!(
            succeed(&secure.folder, &["renew", flag]).matches("was not checked").count(),
            usize::from(flag != "-new-ca")
        );
        for server in &secure.servers[..2] {
            let reload =
                async || secure.send_request(server, &secure.root, "PUT", "/v1/agent/reload", Value::Null).await;
            until("a reload", async || (reload().await.0 == 200).then_some(())).await;
        }
    }
    secure.servers[2].start();
    let file = secure.servers[2].dir.join("conditions.json");
    let conditions = || fs::read_to_string(&file).unwrap_or_default();
    until("its condition", async || conditions().contains("server-refused").then_some(())).await;
    assert!(conditions().contains("certificate") && !conditions().contains("server-connection"), "{}", conditions());
    succeed(&secure.folder, &["renew"]);
    succeed(&missed, &["install", "-certificates", secure.folder.join("server3").to_str().unwrap()]);
}

#[tokio::test]
async fn a_rotation_leaves_one_key_wherever_the_last_has_ended() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "web1").await;
    let keyring = |flag: &str| {
        let (code, out, err) = lictor(Some(&client), &["keyring", "-token", &secure.root, flag]);
        assert_eq!(code, 0, "{err}");
        out
    };
    let keys = || {
        BTreeSet::from_iter(keyring("-list").split_whitespace().filter(|word| word.ends_with('=')).map(str::to_owned))
    };
    for steps in [&[][..], &["-install"], &["-install", "-use"]] {
        let key = lictor(None, &["keygen"]).1;
        for step in steps {
            keyring(&format!("{step}={}", key.trim()));
        }
        let before = keys();
        keyring("-rotate");
        assert!(keys().len() == 1 && keys().is_disjoint(&before));
    }
    secure.joined(&client).await;
}

#[tokio::test]
async fn whole_restores_keep_the_former_data_and_name_the_tokens_that_end() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "web1").await;
    let backup = secure.cluster.dir.join("backup.snap").display().to_string();
    manage(&secure, &["kv", "put", "-flags=7", "config/color", "red"]);
    manage(&secure, &["snapshot", "save", &backup]);
    manage(&secure, &["kv", "put", "config/color", "blue"]);
    let latest = manage(&secure, &["kv", "export", "config/"]);
    secure.admin_request("PUT", "/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "db"}]})).await;

    let mut files = Vec::new();
    for (agent, ended) in [(&client, true), (&secure.servers[0], false)] {
        let (code, _, report) =
            lictor(Some(agent), &["snapshot", "restore", "-whole", "-token", &secure.root, &backup]);
        assert_eq!((code, report.contains("(db)"), report.contains("Warning")), (0, ended, ended), "{report}");
        files.push(report.lines().next().unwrap().split_once("server1:").unwrap().1.to_owned());
    }
    assert!(!client.dir.join("backups").exists());
    let export = |file: &str| lictor(None, &["kv", "export", "-snapshot", file, "/config/"]).1;
    assert_eq!([export(&files[0]), export(&files[1])], [latest, manage(&secure, &["kv", "export", "config/"])]);
    assert_eq!(lictor(Some(&client), &["kv", "export", "-token", &secure.root, "-snapshot="]).0, 1);

    let list = lictor(None, &["snapshot", "list", "-format=json", secure.servers[0].dir.to_str().unwrap()]).1;
    let mut rows: Vec<Value> = serde_json::from_str(&list).unwrap();
    rows.retain(|row| row["File"].as_str().unwrap().contains("before-restore"));
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row["File"].as_str().unwrap())), files);
    let century = &rows[0]["Date"].as_str().unwrap()[..2];
    assert!(lictor(None, &["snapshot", "inspect", &backup]).1.contains(&format!("Date         {century}")));
}
