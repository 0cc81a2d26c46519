//! The choice of the engine: where it shows, which servers are refused, and how a cluster moves to the other one.

use crate::support::cluster::{Agent, Cluster, lictor, until};

fn with(consensus: &str) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.consensus = Some(consensus.to_owned());
    cluster
}

/// Waits until `lictor info` names this engine.
async fn runs(server: &Agent, consensus: &str) {
    let line = format!("consensus = {consensus}");
    until(&line, async || lictor(Some(server), &["info"]).1.contains(&line).then_some(())).await;
}

async fn logs(agent: &Agent, words: &str) {
    until(words, async || agent.log().contains(words).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_configured_otherwise_is_refused_with_both_names() {
    for (ours, theirs) in [("paxos", "raft"), ("raft", "paxos")] {
        let mut cluster = with(ours);
        let mut servers = cluster.three().await;
        // Once a write is answered, the leader has the id of its cluster on the disk.
        let leader = cluster.leader(&servers).await;
        assert_eq!(cluster.put(&servers[leader], "/v1/kv/key", "1").await.unwrap().0, 200);
        let both = format!("consensus = {theirs:?}, but its cluster runs {ours:?}");
        cluster.consensus = Some(theirs.to_owned());
        let outsider = cluster.server(4);
        logs(&outsider, &both).await;
        logs(&servers[leader], &both).await;
        let configuration = cluster.json(&servers[leader], "/v1/operator/raft/configuration").await;
        assert_eq!(configuration["Servers"].as_array().unwrap().len(), 3);

        servers[leader].kill();
        let mut changed = cluster.server(leader as u8 + 1);
        assert!(!changed.ended().await.success());
        assert!(changed.log().lines().rev().take(3).any(|line| line.contains(&both)), "{}", changed.log());
        servers[leader].start();
        runs(&servers[leader], ours).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_stays_with_raft_and_says_so() {
    let cluster = with("paxos");
    let join = format!("-retry-join={}", cluster.ip(2));
    for agent in &[
        cluster.agent(1, "dev", &["-dev"]),
        cluster.agent(2, "first", &["-server", "-bootstrap-expect=1"]),
        cluster.agent(3, "later", &["-server", &join]),
    ] {
        runs(agent, "raft").await;
        logs(agent, "this cluster runs Raft although").await;
        assert_eq!(cluster.put(agent, "/v1/kv/key", "1").await.unwrap().0, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_moves_to_paxos_and_back_by_snapshots() {
    let mut cluster = with("raft");
    let mut servers = cluster.three().await;
    let client = cluster.client(4);
    cluster.up(&client).await;
    assert_eq!(cluster.put(&client, "/v1/agent/service/register", r#"{"Name":"web"}"#).await.unwrap().0, 200);
    let backup = cluster.dir.join("move.snap").display().to_string();
    let snapshot = |server: &Agent, verb| {
        let (code, _, problem) = lictor(Some(server), &["snapshot", verb, &backup]);
        assert_eq!(code, 0, "{verb}: {problem}");
    };
    for next in ["paxos", "raft"] {
        let path = format!("/v1/kv/before-{next}");
        until("a write", async || cluster.put(&client, &path, "kept").await.ok().filter(|answer| answer.0 == 200))
            .await;
        let before = cluster.json(&client, "/v1/kv/?recurse").await;
        snapshot(&client, "save");
        for server in &mut servers {
            server.kill();
            std::fs::remove_dir_all(server.dir.join("raft")).unwrap();
        }
        cluster.consensus = Some(next.to_owned());
        servers = cluster.three().await;
        runs(&servers[0], next).await;
        snapshot(&servers[0], "restore");
        assert_eq!(cluster.json(&servers[1], "/v1/kv/?recurse").await, before);
        // The client agent is neither restarted nor configured anew.
        until("the service", async || {
            cluster.get(&client, "/v1/catalog/services").await.ok().filter(|found| found.1.contains("web"))
        })
        .await;
    }
}
