//! A unix socket, definition directories, scripts, and two clusters whose agents meet.

use crate::support::cluster::{Cluster, lictor, until, write};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_unix_socket_serves_as_a_port_does() {
    let cluster = Cluster::new();
    let socket = cluster.dir.join("http.sock");
    let file = cluster.dir.join("socket.json");
    write(&file, &json!({"addresses": {"http": format!("unix://{}", socket.display())}}).to_string());
    let mut agent = cluster.agent(1, "dev1", &["-dev", &format!("-config-file={}", file.display())]);
    let address = format!("-http-addr=unix://{}", socket.display());
    until("an answer through the socket", async || {
        (lictor(None, &["kv", "put", &address, "a", "1"]).0 == 0).then_some(())
    })
    .await;
    assert_eq!(lictor(None, &["kv", "get", &address, "a"]).1, "1\n");
    // A socket file left by a killed agent does not prevent a start.
    agent.kill();
    assert!(socket.exists());
    agent.start();
    until("an answer after the restart", async || {
        (lictor(None, &["kv", "put", &address, "a", "2"]).0 == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_decides_where_scripts_are_allowed() {
    let cluster = Cluster::new();
    let dir = cluster.dir.join("conf");
    std::fs::create_dir_all(&dir).unwrap();
    let flag = cluster.dir.join("flag");
    let script = format!("test -e {}", flag.display());
    let check = json!({"args": ["/bin/sh", "-c", script], "interval": "1s", "timeout": "5s"});
    write(&dir.join("10-web.json"), &json!({"service": {"name": "web", "port": 80, "check": check}}).to_string());
    write(&dir.join("20-empty.hcl"), "");
    write(&dir.join("ignored.txt"), "not a configuration");
    let args = ["-dev", "-enable-local-script-checks", &format!("-config-dir={}", dir.display())];
    let agent = cluster.agent(1, "dev1", &args);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let becomes = async |status: &str| {
        until(status, async || {
            let checks = cluster.json(&agent, "/v1/health/checks/web").await;
            (checks[0]["Status"] == status).then_some(())
        })
        .await;
    };
    // Exit code 1 is a warning.
    becomes("warning").await;
    write(&flag, "");
    becomes("passing").await;
    let remote = json!({"Name": "evil", "Check": {"Args": ["true"], "Interval": "1s"}}).to_string();
    let (status, text) = cluster.put(&agent, "/v1/agent/service/register", remote).await.unwrap();
    assert_eq!(status, 500, "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clusters_that_meet_stay_two() {
    let cluster = Cluster::new();
    let one = cluster.agent(1, "one", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&one)).await;
    cluster.put(&one, "/v1/kv/whose", "one").await.unwrap();
    let two = cluster.agent(2, "two", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&two)).await;
    cluster.put(&two, "/v1/kv/whose", "two").await.unwrap();
    let (code, out, err) = lictor(Some(&two), &["join", &one.ip.to_string()]);
    assert_eq!(code, 0, "{out}{err}");
    until("the other cluster to be named in a log", async || one.log().contains("belongs to cluster").then_some(()))
        .await;
    for (agent, value) in [(&one, "one"), (&two, "two")] {
        assert_eq!(cluster.get(agent, "/v1/kv/whose?raw").await.unwrap(), (200, value.to_owned()));
        let servers = cluster.json(agent, "/v1/operator/raft/configuration").await;
        assert_eq!(servers["Servers"].as_array().unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_agent_that_changes_its_cluster_takes_its_watchers_and_remembers_it() {
    let cluster = Cluster::new();
    let [one, two] =
        [(1, "one"), (2, "two")].map(|(host, name)| cluster.agent(host, name, &["-server", "-bootstrap-expect=1"]));
    let mut client = cluster.agent(3, "client", &[]);
    cluster.up(&client).await;
    for (server, name) in [(&one, "one"), (&two, "two")] {
        cluster.leader(std::slice::from_ref(server)).await;
        cluster.put(server, "/v1/kv/whose", name).await.unwrap();
    }
    let join = async |ip| assert_eq!(cluster.put(&client, &format!("/v1/agent/join/{ip}"), "").await.unwrap().0, 200);
    let cached = async || cluster.json(&client, "/v1/catalog/service/consul?cached").await[0]["Node"].clone();
    join(one.ip).await;
    until("the first cluster", async || (cached().await == "one").then_some(())).await;
    let index = cluster.json(&client, "/v1/kv/whose").await[0]["ModifyIndex"].as_u64().unwrap();
    let watch = format!("/v1/kv/whose?raw&index={index}");
    let (watched, ()) = tokio::join!(cluster.get(&client, &watch), async {
        for _ in 0..=index {
            cluster.put(&two, "/v1/kv/whose", "other").await.unwrap();
            cluster.put(&two, "/v1/kv/whose", "two").await.unwrap();
        }
        join(two.ip).await;
    });
    assert_eq!(watched.unwrap(), (200, "two".to_owned()));
    assert_eq!(cached().await, "two");
    until("the log line", async || client.log().contains("changed from cluster").then_some(())).await;
    client.stop().await;
    client.start();
    cluster.up(&client).await;
    assert_eq!(cluster.get(&client, "/v1/kv/whose?raw").await.unwrap(), (200, "two".to_owned()));
}
