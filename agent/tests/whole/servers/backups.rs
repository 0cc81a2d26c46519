//! Scheduled backups on a production cluster, and the backup of a lone survivor.

use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, until, write};
use crate::support::production::Secure;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// As in the manual.
pub const RULES: &str = r#"
    acl = "write"
    key "consul-snapshot/lock" { policy = "write" }
    session_prefix "" { policy = "write" }
    service "consul-snapshot" { policy = "write" }"#;

/// A running `snapshot agent`; killed when dropped.
struct Saver {
    child: Child,
    dir: PathBuf,
}

impl Saver {
    fn start(agent: &Agent, token: &str, interval: &str) -> Self {
        let dir = agent.dir.with_file_name(format!("{}-backups", agent.name));
        let config = json!({"snapshot_agent": {
            "http_addr": format!("{}:8500", agent.ip),
            "token": token,
            "snapshot": {"interval": interval, "retain": 2},
            "backup_destinations": {"local_storage": [{"path": dir}]},
        }});
        let file = dir.with_extension("json");
        let log = File::create(dir.with_extension("log")).unwrap();
        write(&file, &config.to_string());
        let mut command = Command::new(LICTOR);
        command.args(["snapshot", "agent", "-log-json", "-stale", "-config-file"]).arg(file);
        Self { child: command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap(), dir }
    }

    fn pid(&self) -> i32 {
        self.child.id().try_into().unwrap()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.with_extension("log")).unwrap()
    }

    async fn logs(&self, text: &str) {
        until(text, async || self.log().contains(text).then_some(())).await;
    }

    async fn stop(&mut self) {
        kill(Pid::from_raw(self.pid()), Signal::SIGTERM).unwrap();
        assert!(until("its end", async || self.child.try_wait().unwrap()).await.success(), "{}", self.log());
    }
}

impl Drop for Saver {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The snapshots in a directory, oldest first.
pub fn snapshots(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|end| end == "snap")).collect();
    paths.sort();
    paths
}

/// Waits for two more snapshots, since the first may have been under way already.
async fn saves_go_on(savers: &[&Saver]) {
    let newest = || savers.iter().filter_map(|saver| Some(snapshots(&saver.dir).pop()?.file_name()?.to_owned())).max();
    for _ in 0..2 {
        let before = newest();
        until("another snapshot", async || (newest() > before).then_some(())).await;
    }
}

/// The outputs of the savers' troubles, once they satisfy a condition.
async fn troubles(secure: &Secure, agent: &Agent, what: &str, holds: impl Fn(&str) -> bool) -> String {
    until(what, async || {
        let (_, listed) = secure.send_request(agent, &secure.root, "GET", "/v1/health/troubles", Value::Null).await;
        let listed: Vec<Value> = serde_json::from_str(&listed).ok()?;
        let ours = listed.iter().filter(|trouble| trouble["Service"] == "consul-snapshot");
        Some(ours.map(|trouble| trouble["Output"].to_string()).collect::<String>()).filter(|outputs| holds(outputs))
    })
    .await
}

async fn index(secure: &Secure, path: &str) -> String {
    let request = secure.cluster.http.get(secure.servers[0].url(path)).header("x-consul-token", &secure.root);
    request.send().await.unwrap().headers()["x-consul-index"].to_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_take_over_and_a_restart_keep_the_schedule() {
    let secure = Secure::new(3).await;
    let a = secure.client(4, "a").await;
    let b = secure.client(5, "b").await;
    let token = secure.token("backup", RULES).await;
    let mut first = Saver::start(&a, &token, "1h");
    first.logs("saved snapshot").await;
    let mut second = Saver::start(&b, &token, "1h");
    second.logs("waiting for the lock").await;
    let saved = snapshots(&first.dir);
    assert_eq!(fs::metadata(&saved[0]).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(lictor(None, &["snapshot", "inspect", saved[0].to_str().unwrap()]).0, 0);

    // Heartbeats and renewals of sessions write nothing.
    let checks = "/v1/health/checks/consul-snapshot";
    let lock = "/v1/kv/consul-snapshot/lock";
    until("the checks of both savers", async || {
        let listed = secure.admin_request("GET", checks, Value::Null).await;
        ["on schedule", "heartbeat of"].iter().all(|output| listed.matches(output).count() == 2).then_some(())
    })
    .await;
    let before = (index(&secure, checks).await, index(&secure, lock).await);
    let waited = index(&secure, &format!("{checks}?index={}&wait=11s", before.0)).await;
    assert_eq!((waited, index(&secure, lock).await), before);
    troubles(&secure, &a, "no trouble", str::is_empty).await;

    first.stop().await;
    let sessions = secure.admin_request("GET", "/v1/session/list", Value::Null).await;
    assert_eq!(sessions.matches("lictor snapshot agent").count(), 1, "{sessions}");
    second.logs("acquired the lock").await;
    troubles(&secure, &a, "the stopped saver", |outputs| outputs.contains("was stopped; start it again")).await;
    let (code, listed, _) = lictor(Some(&a), &["troubles", "-token", &secure.root]);
    assert!(code == 2 && listed.contains("lictor services deregister -id=consul-snapshot-"), "{listed}");
    assert!(first.log().lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{}", first.log());

    let first = Saver::start(&a, &token, "1h");
    troubles(&secure, &a, "the restarted saver", str::is_empty).await;
    second.stop().await;
    first.logs("acquired the lock").await;
    troubles(&secure, &a, "the stopped saver", |outputs| outputs.contains("b-backups was stopped")).await;
    assert_eq!((snapshots(&first.dir), snapshots(&second.dir)), (saved, Vec::new()), "none was due");
}

/// Two savers on two client agents. The first has the lock, and saves every second.
struct Pair {
    first: Saver,
    second: Saver,
    a: Agent,
    b: Agent,
    token: String,
    secure: Secure,
}

impl Pair {
    async fn new() -> Self {
        let secure = Secure::new(3).await;
        let a = secure.client(4, "a").await;
        let b = secure.client(5, "b").await;
        let token = secure.token("backup", RULES).await;
        let first = Saver::start(&a, &token, "1s");
        saves_go_on(&[&first]).await;
        let second = Saver::start(&b, &token, "1s");
        saves_go_on(&[&first]).await;
        until("retention", async || (snapshots(&first.dir).len() == 2).then_some(())).await;
        assert_eq!(snapshots(&second.dir).len(), 0);
        Self { first, second, a, b, token, secure }
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_saver_with_a_full_disk_is_a_trouble_and_its_last_backup_restores() {
    let Pair { first, second, a, token, secure, .. } = &Pair::new().await;
    // A limit on the size of files stands in for a full disk.
    let limit = |bytes| rlimit::prlimit(first.pid(), rlimit::Resource::FSIZE, Some((bytes, rlimit::INFINITY)), None);
    limit(1).unwrap();
    troubles(secure, a, "the full disk", |outputs| outputs.contains("cannot save backups")).await;
    let kept = snapshots(&first.dir);
    saves_go_on(&[second]).await;
    troubles(secure, a, "the directory", |outputs| outputs.contains("cannot write to")).await;
    assert_eq!((snapshots(&first.dir), kept.len()), (kept.clone(), 2));
    limit(rlimit::INFINITY).unwrap();
    troubles(secure, a, "no trouble", str::is_empty).await;

    // The snapshot has the lock under a session that has ended since.
    let (code, _, error) = lictor(Some(a), &["snapshot", "restore", "-token", token, kept[1].to_str().unwrap()]);
    assert_eq!(code, 0, "{error}");
    saves_go_on(&[first, second]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_go_on_after_the_loss_of_the_leader_and_of_a_saver_which_is_a_trouble() {
    let mut pair = Pair::new().await;
    let leader = pair.secure.cluster.leader(&pair.secure.servers).await;
    pair.secure.servers[leader].kill();
    saves_go_on(&[&pair.first, &pair.second]).await;

    pair.first.child.kill().unwrap();
    pair.b.kill();
    pair.b.start();
    saves_go_on(&[&pair.second]).await;
    troubles(&pair.secure, &pair.a, "the killed saver", |outputs| {
        outputs.contains("TTL expired") && outputs.contains("a-backups")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interval_of_zero_saves_once_and_a_missing_rule_is_named() {
    let secure = Secure::new(1).await;
    let server = &secure.servers[0];
    let dir = secure.cluster.dir.join("once");
    let once = |token: &str| {
        let path = dir.to_str().unwrap();
        lictor(Some(server), &["snapshot", "agent", "-interval=0", "-retain=1", "-local-path", path, "-token", token])
    };
    let token = secure.token("once", r#"acl = "write""#).await;
    assert_eq!((once(&token).0, once(&token).0), (0, 0));
    let saved = snapshots(&dir);
    assert_eq!(saved.len(), 1);

    let narrow = secure.service_token("consul-snapshot").await;
    let (code, _, error) = once(&narrow);
    assert!(code == 1 && error.contains(r#"add this rule to the token: acl = "write""#), "{error}");
    assert_eq!((snapshots(&dir), fs::read_dir(&dir).unwrap().count()), (saved, 1));
    let _saver = Saver::start(server, &narrow, "1h");
    troubles(&secure, server, "the missing rule", |outputs| outputs.contains("add this rule to the token: session"))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_survivor_saves_what_it_has() {
    let mut secure = Secure::new(3).await;
    let narrow = secure.service_token("web").await;
    // The last write may be missing: its commit is not synced.
    for key in ["kept/1", "last/1", "last/2"] {
        secure.admin_request("PUT", &format!("/v1/kv/{key}"), json!(1)).await;
        until("the key on the survivor", async || {
            let path = format!("/v1/kv/{key}?stale");
            (secure.send_request(&secure.servers[0], &secure.root, "GET", &path, Value::Null).await.0 == 200)
                .then_some(())
        })
        .await;
    }
    secure.servers.iter_mut().for_each(Agent::kill);
    secure.servers[0].start();
    let survivor = &secure.servers[0];
    secure.cluster.up(survivor).await;

    let file = secure.cluster.dir.join("survivor.snap");
    let path = file.to_str().unwrap();
    assert_eq!(lictor(Some(survivor), &["snapshot", "save", "-stale", "-token", &narrow, path]).0, 1);
    let (code, _, error) = lictor(Some(survivor), &["snapshot", "save", "-stale", "-token", &secure.root, path]);
    assert!(code == 0 && error.contains("may lack the latest writes"), "{error}");
    let (_, listed, _) = lictor(None, &["snapshot", "inspect", "-kvdetails", path]);
    assert!(listed.contains(" kept/1 "), "{listed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_never_had_a_cluster_saves_nothing() {
    let cluster = Cluster::new();
    let server = cluster.server(1);
    let file = cluster.dir.join("empty.snap");
    cluster.up(&server).await;
    let (code, _, error) = lictor(Some(&server), &["snapshot", "save", "-stale", file.to_str().unwrap()]);
    assert!(code == 1 && error.contains("has not caught up") && !file.exists(), "{error}");
}
