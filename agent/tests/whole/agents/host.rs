//! An agent and its machine: the state after a restart, and the limits that started programs inherit.

use crate::support::cluster::{Agent, Cluster, LICTOR, until, write};
use crate::support::dig;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use std::process::Stdio;
use tokio::net::UnixDatagram;
use tokio::task::{JoinSet, LocalSet};

const SERVED_AT_STARTUP: [&str; 8] = [
    "/v1/agent/services",
    "/v1/agent/checks",
    "/v1/agent/service/web-1",
    "/v1/agent/health/service/name/web",
    "/v1/agent/members",
    "/v1/catalog/services",
    "/v1/catalog/service/web?stale",
    "/v1/health/service/web",
];

/// Sends all requests at once, and repeats each until it is answered.
async fn first_answers(cluster: &Cluster, agent: &Agent) {
    let mut requests = JoinSet::new();
    for path in SERVED_AT_STARTUP {
        let http = cluster.http.clone();
        let url = agent.url(path);
        requests.spawn_local(async move {
            let response = until(path, async || http.get(&url).send().await.ok()).await;
            (path, response.status(), response.text().await.unwrap())
        });
    }
    let name = async || dig::resolve(agent.ip, "web.service.consul", RecordType::SRV).await;
    let (code, found) = until("an answer by DNS", name).await;
    assert_eq!((code, found.len()), (ResponseCode::NoError, 1));
    while let Some(answer) = requests.join_next().await {
        let (path, status, body) = answer.unwrap();
        assert!(status == 200 && body.contains("web"), "the first answer of {path}: {status} {body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_answers_after_a_restart_are_whole() {
    let cluster = Cluster::new();
    let mut agent = cluster.agent(1, "web-host", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let body = json!({"Name": "web", "ID": "web-1", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}});
    assert_eq!(cluster.put(&agent, "/v1/agent/service/register", body.to_string()).await.unwrap().0, 200);
    for _ in 0..3 {
        agent.kill();
        agent.start();
        LocalSet::new().run_until(first_answers(&cluster, &agent)).await;
    }
    let read = async |query: &str| {
        let response = cluster.http.get(agent.url(&format!("/v1/agent/service/web-1{query}"))).send().await.unwrap();
        response.error_for_status().unwrap().headers()["x-consul-contenthash"].to_str().unwrap().to_owned()
    };
    let hash = read("").await;
    assert_eq!(read(&format!("?hash={hash}&wait=50ms")).await, hash, "also that of a blocking query");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_standalone_checks_show_a_zero_timeout_before_and_after_a_restart() {
    let cluster = Cluster::new();
    let mut agent = cluster.agent(1, "host", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    for (kind, body) in [
        ("service", json!({"Name": "web", "Check": {"CheckID": "a", "Name": "a", "TTL": "1h"}})),
        ("check", json!({"Name": "b", "ServiceID": "web", "TTL": "1h"})),
    ] {
        assert_eq!(cluster.put(&agent, &format!("/v1/agent/{kind}/register"), body.to_string()).await.unwrap().0, 200);
    }
    let catalog = until("both checks", async || {
        Some(cluster.json(&agent, "/v1/health/checks/web").await).filter(|checks| checks[1].is_object())
    })
    .await;
    assert_eq!([&catalog[0]["Timeout"], &catalog[1]["Timeout"]], ["", "0s"]);
    assert_eq!(catalog[1]["Definition"], json!({}));
    agent.kill();
    agent.start();
    cluster.up(&agent).await;
    let local = cluster.json(&agent, "/v1/agent/checks").await;
    assert_eq!([&local["a"]["Timeout"], &local["b"]["Timeout"]], ["", "0s"]);
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_agent_may_open_more_files_than_the_programs_that_it_starts() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "host", &["-server", "-bootstrap-expect=1", "-enable-script-checks"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let script = "ulimit -Sn; grep 'open files' /proc/$PPID/limits";
    let body = json!({"Name": "limits", "Args": ["/bin/sh", "-c", script], "Interval": "1s"});
    assert_eq!(cluster.put(&agent, "/v1/agent/check/register", body.to_string()).await.unwrap().0, 200);
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    until("both limits", async || {
        let checks = cluster.json(&agent, "/v1/agent/checks").await;
        let output = checks["limits"]["Output"].as_str()?.to_owned();
        let words: Vec<u64> = output.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        (words == [soft, hard, hard]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_service_manager_is_told_that_an_agent_is_ready_and_lives_although_it_reaches_no_member() {
    let cluster = Cluster::new();
    let path = cluster.dir.join("manager");
    let manager = UnixDatagram::bind(&path).unwrap();
    let ip = cluster.ip(1);
    let mut agent = tokio::process::Command::new(LICTOR)
        .args(["agent", &format!("-bind={ip}"), &format!("-client={ip}"), &format!("-retry-join={}", cluster.ip(2))])
        .arg(format!("-data-dir={}", cluster.dir.join("data").display()))
        .env("NOTIFY_SOCKET", &path)
        .env("WATCHDOG_USEC", "300000")
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let heard = async |word: &str| loop {
        let mut message = [0; 64];
        let size = manager.recv(&mut message).await.unwrap();
        if message[..size].starts_with(word.as_bytes()) {
            return;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), heard("READY=1")).await.unwrap();
    heard("WATCHDOG=1").await;
    heard("WATCHDOG=1").await;
    kill(Pid::from_raw(agent.id().unwrap().cast_signed()), Signal::SIGTERM).unwrap();
    heard("STOPPING=1").await;
    agent.wait().await.unwrap();
}

#[tokio::test]
async fn only_a_start_that_lacks_an_address_is_reported_to_the_service_manager_as_such() {
    let cluster = Cluster::new();
    let path = cluster.dir.join("manager");
    let manager = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    manager.set_nonblocking(true).unwrap();
    let start = async |flag: &str| {
        let mut agent = tokio::process::Command::new(LICTOR);
        agent.args(["agent", "-dev", &format!("-client={}", cluster.ip(1)), flag]).env("NOTIFY_SOCKET", &path);
        assert_eq!(agent.output().await.unwrap().status.code(), Some(1), "{flag}");
    };
    let messages = || std::iter::from_fn(|| manager.recv(&mut [0; 256]).ok()).count();
    start("-hcl=misspelt = true").await;
    assert_eq!(messages(), 0);
    // 198.51.100.0/24 is reserved for documentation.
    tokio::join!(start("-bind=198.51.100.1"), start(r#"-bind={{ GetInterfaceIP "absent0" }}"#));
    assert_eq!(messages(), 2);
}

#[tokio::test]
async fn child_processes_do_not_inherit_the_variables_of_the_service_manager() {
    let cluster = Cluster::new();
    let ip = cluster.ip(1);
    write(&cluster.dir.join("dump"), "env > $1.tmp && mv $1.tmp $1");
    let config = json!({
        "enable_local_script_checks": true,
        "check": {"name": "env", "args": ["/bin/sh", "dump", "check"], "interval": "1h"},
        "watches": [{"type": "nodes", "args": ["/bin/sh", "dump", "watch"]}],
        "retry_join": ["exec=/bin/sh dump join"],
    });
    write(&cluster.dir.join("agent.json"), &config.to_string());
    let _agent = tokio::process::Command::new(LICTOR)
        .args(["agent", "-dev", "-config-file=agent.json", &format!("-bind={ip}"), &format!("-client={ip}")])
        .current_dir(&cluster.dir)
        .env("NOTIFY_SOCKET", cluster.dir.join("manager"))
        .envs([("WATCHDOG_USEC", "30000000"), ("WATCHDOG_PID", "1"), ("INHERITED", "yes")])
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    for child in ["check", "watch", "join"] {
        let variables = until(child, async || std::fs::read_to_string(cluster.dir.join(child)).ok()).await;
        let present = ["INHERITED", "NOTIFY_SOCKET", "WATCHDOG_"].map(|name| variables.contains(name));
        assert_eq!(present, [true, false, false], "{child}");
    }
}

#[tokio::test]
async fn a_leave_forgets_the_members_only_without_rejoin_after_leave() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "server", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&server)).await;
    for (host, rejoins) in [(2, false), (3, true)] {
        let mut client = cluster.agent(host, &format!("client{host}"), &[&format!("-rejoin={rejoins}")]);
        let join = format!("/v1/agent/join/{}", server.ip);
        until("the join", async || (cluster.put(&client, &join, "").await.ok()?.0 == 200).then_some(())).await;
        let peers = client.dir.join("peers");
        let is_remembered = || std::fs::read_to_string(&peers).is_ok_and(|text| text.contains(&server.ip.to_string()));
        until("the server in the file", async || is_remembered().then_some(())).await;
        client.stop().await;
        assert_eq!(is_remembered(), rejoins);
    }
}
