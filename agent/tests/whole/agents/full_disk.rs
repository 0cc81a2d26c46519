//! A client agent of a production cluster starts on a full disk, and catches up once there is room.

use crate::support::cluster::{Agent, is_in_namespaces, until, write};
use crate::support::dig;
use crate::support::production::Secure;
use lictor_harness::disk::SmallDisk;
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;

const DISK_BYTES: u64 = 8 << 20;

async fn get(secure: &Secure, agent: &Agent, path: &str) -> String {
    secure.send_request(agent, &secure.root, "GET", path, Value::Null).await.1
}

async fn reports_full(secure: &Secure, agent: &Agent, expected: bool) {
    let reports = async || get(secure, agent, "/v1/health/troubles").await.contains("disk-full");
    until(&format!("disk-full to be {expected}"), async || (reports().await == expected).then_some(())).await;
}

async fn resolves(agent: &Agent, service: &str, ports: &[u16]) {
    until(&format!("{service} at {ports:?}"), async || (dig::ports(agent.ip, service).await? == ports).then_some(()))
        .await;
}

async fn restarts_and_recovers(ballast_bytes: u64) {
    const REGISTER: &str = "/v1/agent/service/register";
    if !is_in_namespaces(&["--mount"], "true") {
        return;
    }
    let secure = Secure::new(1).await;
    let Secure { cluster, root, .. } = &secure;
    let dir = cluster.dir.join("small");
    fs::create_dir(&dir).unwrap();
    let disk = SmallDisk::mount(&dir, DISK_BYTES).unwrap();
    let files = secure.invited("small");
    let config = json!({
        "service": {"name": "filed", "port": 1, "token": root},
        "log_file": dir.join("agent.log"), "pid_file": dir.join("pid"),
        "addresses": {"http": format!("{} unix://{}/http.sock", cluster.ip(9), dir.display())},
    });
    write(&files.join("more.json"), &config.to_string());
    let mut agent = secure.agent(9, "small", &files, &[]);
    secure.joined(&agent).await;
    let target = format!("{}:8080", agent.ip);
    let probed = json!({"Name": "probed", "Port": 2, "Check": {"TCP": target, "Interval": "1s"}});
    let beating = json!({"Name": "beating", "Port": 3, "Check": {"TTL": "1h", "Status": "passing"}});
    for service in [&probed, &beating] {
        secure.put(&agent, root, REGISTER, service.clone()).await;
    }
    for (service, port) in [("removed", 4), ("drained", 5)] {
        secure.put(&agent, root, REGISTER, json!({"Name": service, "Port": port})).await;
    }

    for is_killed in [true, false] {
        disk.fill_with(ballast_bytes).unwrap();
        if is_killed {
            agent.kill()
        } else {
            agent.stop().await
        }
        disk.fill_with(ballast_bytes).unwrap();
        agent.start();
        cluster.up(&agent).await;
        reports_full(&secure, &agent, true).await;
        let listener = TcpListener::bind(&target).unwrap();
        for (service, port) in [("filed", 1), ("probed", 2), ("beating", 3)] {
            resolves(&agent, service, &[port]).await;
            resolves(&secure.servers[0], service, &[port]).await;
        }
        drop(listener);
        resolves(&agent, "probed", &[]).await;
        for service in [&probed, &beating] {
            secure.put(&agent, root, REGISTER, service.clone()).await;
        }
    }
    // Without inodes, the existing database still grows.
    if ballast_bytes > 0 {
        let large = json!({"Name": "unwritten", "Check": {"TTL": "1h", "Notes": "n".repeat(400_000)}});
        let (status, text) = secure.send_request(&agent, root, "PUT", REGISTER, large).await;
        assert!(status == 500 && text.contains("No space left"), "{status} {text}");
    }
    secure.put(&agent, root, "/v1/agent/check/warn/service:beating?note=meanwhile", Value::Null).await;
    for (path, service, port) in [("service/deregister", "removed", 4), ("drain/service", "drained", 5)] {
        resolves(&secure.servers[0], service, &[port]).await;
        secure.put(&agent, root, &format!("/v1/agent/{path}/{service}"), Value::Null).await;
        resolves(&secure.servers[0], service, &[]).await;
    }

    let read = |name| fs::read(dir.join(name)).unwrap_or_default();
    let outdated = ["starts", "auto-encrypt.pem", "pid"].map(|name| (name, read(name)));
    disk.make_room().unwrap();
    for (name, old) in outdated {
        until(name, async || (read(name) != old).then_some(())).await;
    }
    reports_full(&secure, &agent, false).await;
    agent.kill();
    agent.start();
    cluster.up(&agent).await;
    resolves(&agent, "filed", &[1]).await;
    let checks = get(&secure, &agent, "/v1/agent/checks").await;
    assert!(checks.contains("meanwhile") && !checks.contains("unwritten"), "{checks}");
    assert!(checks.contains("_service_maintenance:drained"), "{checks}");
    assert!(!get(&secure, &agent, "/v1/agent/services").await.contains("removed"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn a_client_agent_starts_without_free_blocks() {
    restarts_and_recovers(DISK_BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn a_client_agent_starts_without_free_inodes() {
    restarts_and_recovers(0).await;
}
