//! A machine that restarts under another name with its old data directory, like a container with a volume.

use crate::support::cluster::{Agent, Cluster, until};

/// The nodes on which a service is healthy.
async fn nodes(cluster: &Cluster, agent: &Agent, service: &str) -> Vec<String> {
    let rows = cluster.json(agent, &format!("/v1/health/service/{service}?passing")).await;
    let rows = rows.as_array().cloned().unwrap_or_default();
    rows.iter().filter_map(|row| row["Node"]["Node"].as_str().map(str::to_owned)).collect()
}

#[tokio::test]
async fn a_renamed_machine_is_served_at_once_and_leaves_nothing_behind() {
    let cluster = Cluster::new();
    let mut server = cluster.agent(1, "host-one", &["-server", "-bootstrap-expect=1"]);
    let mut client = cluster.agent(4, "client-one", &[&format!("-retry-join={}", cluster.ip(1))]);
    for (agent, service) in [(&server, "api"), (&client, "web")] {
        cluster.up(agent).await;
        let registered = || cluster.put(agent, "/v1/agent/service/register", format!("{{\"Name\": \"{service}\"}}"));
        until("a registration", async || registered().await.ok().filter(|(status, _)| *status == 200)).await;
        until("its service", async || (!nodes(&cluster, agent, service).await.is_empty()).then_some(())).await;
    }
    let session = cluster.put(&server, "/v1/session/create", "").await.expect("an answer");
    assert_eq!(session.0, 200, "{session:?}");

    server.kill();
    server.rename("host-two");
    server.start();
    until("the server's new name", async || {
        cluster.get(&server, "/v1/status/leader").await.ok()?;
        (nodes(&cluster, &server, "api").await == ["host-two"]).then_some(())
    })
    .await;
    let session = cluster.put(&server, "/v1/session/create", "").await.expect("an answer");
    assert_eq!(session.0, 200, "{session:?}");

    client.kill();
    client.rename("client-two");
    client.start();
    until("the client's new name", async || (nodes(&cluster, &server, "web").await == ["client-two"]).then_some(()))
        .await;
    let listed = cluster.json(&server, "/v1/catalog/nodes").await;
    let mut names: Vec<&str> =
        listed.as_array().expect("a list").iter().filter_map(|node| node["Node"].as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["client-two", "host-two"], "the former names are gone");

    // The id belongs to the node: the API refuses to register it for another one.
    let id = listed.as_array().expect("a list").iter().find(|node| node["Node"] == "client-two").expect("listed");
    let claim = serde_json::json!({"Node": "other", "Address": "10.0.0.1", "ID": id["ID"]}).to_string();
    let claimed = cluster.put(&server, "/v1/catalog/register", claim).await.expect("an answer");
    assert_ne!(claimed.0, 200, "{claimed:?}");
    client.kill();
    until("its death", async || nodes(&cluster, &server, "web").await.is_empty().then_some(())).await;
}
