//! Damaged data directories. Each remedy that the program prints is followed, and must end with all data.

use crate::support::cluster::{Agent, Cluster, lictor, until};
use crate::support::production::Secure;
use serde_json::{Value, json};
use std::cell::Cell;
use std::fs;
use std::path::Path;

const SEGMENT: &str = "raft/0000000001.segment";
const DATABASE: &str = "raft/log.redb";
const KEY: &str = "/v1/kv/acknowledged";

/// Flips one bit wherever the text occurs.
fn flip(file: &Path, text: &str) {
    let mut bytes = fs::read(file).unwrap();
    while let Some(at) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) {
        bytes[at] ^= 1;
    }
    fs::write(file, bytes).unwrap();
}

async fn refuses(agent: &mut Agent, remedy: &str) {
    let before = agent.log().len();
    agent.start();
    assert_eq!(agent.ended().await.code(), Some(1));
    assert!(agent.log()[before..].contains(remedy), "{}", &agent.log()[before..]);
}

async fn logs(agent: &Agent, text: &str) {
    until(text, async || agent.log().contains(text).then_some(())).await;
}

async fn serves_key(cluster: &Cluster, agent: &Agent) {
    let answer = async || cluster.get(agent, KEY).await.ok().filter(|(status, _)| *status != 500);
    assert_eq!(until("the key", answer).await.0, 200);
}

/// A server whose key is in a segment.
async fn first_server(cluster: &Cluster, args: &[&str]) -> Agent {
    let agent = cluster.agent(1, "server1", &[&["-server", "-bootstrap-expect=1"], args].concat());
    until("a segment", async || {
        cluster.put(&agent, "/v1/kv/early", "").await.ok().filter(|_| agent.dir.join(SEGMENT).exists())
    })
    .await;
    assert_eq!(cluster.put(&agent, KEY, "value").await.unwrap().0, 200);
    agent
}

#[tokio::test]
async fn a_lone_server_refuses_missing_data_until_a_copy_or_a_snapshot_is_restored() {
    let cluster = Cluster::new();
    let mut agent = first_server(&cluster, &[]).await;
    let snapshot = cluster.dir.join("backup.snap").display().to_string();
    assert_eq!(lictor(Some(&agent), &["snapshot", "save", &snapshot]).0, 0);
    for (name, content) in
        [(SEGMENT, Some("")), (SEGMENT, None), (DATABASE, Some("")), (DATABASE, Some("text")), (DATABASE, None)]
    {
        agent.kill();
        let file = agent.dir.join(name);
        let copy = fs::read(&file).unwrap();
        content.map_or_else(|| fs::remove_file(&file), |content| fs::write(&file, content)).unwrap();
        for _ in 0..2 {
            refuses(&mut agent, "put back a copy of raft, or move raft and the file peers away and restore a snapshot")
                .await;
        }
        fs::write(&file, copy).unwrap();
        agent.start();
        serves_key(&cluster, &agent).await;
    }
    agent.kill();
    fs::rename(agent.dir.join("raft"), cluster.dir.join("damaged")).unwrap();
    agent.start();
    until("a restore", async || (lictor(Some(&agent), &["snapshot", "restore", &snapshot]).0 == 0).then_some(())).await;
    serves_key(&cluster, &agent).await;
}

#[tokio::test]
async fn a_server_takes_a_lost_node_id_from_its_log() {
    let cluster = Cluster::new();
    let mut agent = first_server(&cluster, &[]).await;
    let file = agent.dir.join("node-id");
    let id = fs::read_to_string(&file).unwrap();
    for (content, remedy) in [("", ""), ("text", "remove the file"), (&uuid::Uuid::max().to_string(), "write that id")]
    {
        agent.kill();
        fs::write(&file, content).unwrap();
        if !remedy.is_empty() {
            refuses(&mut agent, remedy).await;
            if content == "text" { fs::remove_file(&file) } else { fs::write(&file, &id) }.unwrap();
        }
        agent.start();
        serves_key(&cluster, &agent).await;
        assert_eq!(fs::read_to_string(&file).unwrap(), id);
    }
}

#[tokio::test]
async fn lost_registrations_are_reported() {
    let cluster = Cluster::new();
    let mut agent = first_server(&cluster, &[]).await;
    let file = agent.dir.join("local.redb");
    for name in ["earlier", "the-last-one"] {
        cluster.put(&agent, "/v1/agent/service/register", json!({"Name": name}).to_string()).await.unwrap();
    }
    agent.kill();
    flip(&file, "the-last-one");
    agent.start();
    logs(&agent, "the last changes are lost").await;
    agent.kill();
    fs::write(&file, "").unwrap();
    refuses(&mut agent, "move the file away").await;
    fs::remove_file(&file).unwrap();
    agent.start();
    serves_key(&cluster, &agent).await;
}

#[tokio::test]
async fn the_first_server_of_a_cluster_rejoins_it_without_its_log() {
    let cluster = Cluster::new();
    let quick = r#"-hcl=autopilot { server_stabilization_time = "100ms" }"#;
    let mut first = first_server(&cluster, &[quick, &format!("-retry-join={}", cluster.ip(2))]).await;
    let join = format!("-retry-join={}", first.ip);
    let _others = [2, 3].map(|host| cluster.agent(host, &format!("server{host}"), &["-server", &join]));
    for lost in ["raft", DATABASE, ""] {
        until("three voters, with the present log", async || {
            let health = cluster.get(&first, "/v1/operator/autopilot/health").await.ok()?.1;
            let health: Value = serde_json::from_str(&health).ok()?;
            (health["Healthy"] == true && health["FailureTolerance"] == 1).then_some(())
        })
        .await;
        first.stop().await;
        if lost == "raft" {
            flip(&first.dir.join(SEGMENT), "acknowledged");
            refuses(&mut first, "move the directory raft out of the data directory").await;
        }
        fs::rename(first.dir.join(lost), cluster.dir.join(format!("lost-{}", lost.len()))).unwrap();
        first.start();
        serves_key(&cluster, &first).await;
    }
}

#[tokio::test]
async fn a_flipped_bit_makes_the_election_wait_for_the_server_with_the_write() {
    let mut secure = Secure::new(3).await;
    until("segments", async || {
        secure.admin_request("PUT", "/v1/kv/early", Value::Null).await;
        secure.servers.iter().all(|server| server.dir.join(SEGMENT).exists()).then_some(())
    })
    .await;
    let leader = secure.cluster.leader(&secure.servers).await;
    secure.servers.rotate_left(leader);
    secure.servers[2].stop().await;
    secure.admin_request("PUT", KEY, json!("value")).await;
    secure.servers.iter_mut().for_each(Agent::kill);
    let file = secure.servers[1].dir.join(SEGMENT);
    let mut bytes = fs::read(&file).unwrap();
    *bytes.iter_mut().rfind(|byte| **byte != 0).unwrap() ^= 1;
    fs::write(file, bytes).unwrap();

    secure.servers[1..].iter_mut().for_each(Agent::start);
    let [leader, victim, behind] = &mut secure.servers[..] else { unreachable!() };
    logs(
        behind,
        &format!("the log of {} may have lost its end, so the election waits for {}", victim.name, leader.name),
    )
    .await;
    leader.start();
    secure.healthy().await;
    secure.admin_request("GET", KEY, Value::Null).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_fails_while_leaders_are_stopped() {
    let mut secure = Secure::new(3).await;
    let client = secure.client(4, "client").await;
    let token = secure.token("writer", r#"key_prefix "" { policy = "write" }"#).await;
    let http = secure.cluster.http.clone();
    let is_done = Cell::new(false);
    let write = async || {
        while !is_done.get() {
            let response = http.put(client.url(KEY)).header("x-consul-token", &token).send().await.unwrap();
            assert_eq!(response.text().await.unwrap().trim(), "true");
        }
    };
    let restart = async {
        for _ in 0..2 {
            let leader = secure.cluster.leader(&secure.servers).await;
            secure.servers[leader].stop().await;
            secure.servers[leader].start();
            secure.healthy().await;
        }
        is_done.set(true);
    };
    tokio::join!(restart, write(), write(), write());
    assert!(secure.servers.iter().any(|server| server.log().contains("handed leadership over")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_agent_does_not_start_without_its_security_settings() {
    let secure = Secure::new(1).await;
    let mut client = secure.client(8, "web1").await;
    client.kill();
    for name in ["auto-config.json", "serf/local.keyring", "serf/configured.keyring"] {
        let file = client.dir.join(name);
        let backup = client.dir.join("backup");
        let existed = fs::rename(&file, &backup).is_ok();
        for content in ["", "{}", "\0\0\0\0"] {
            fs::write(&file, content).unwrap();
            refuses(&mut client, name).await;
        }
        if existed { fs::rename(&backup, &file) } else { fs::remove_file(&file) }.unwrap();
    }
    fs::remove_file(client.dir.join("auto-config.json")).unwrap();
    client.start();
    secure.joined(&client).await;
}
