//! Troubles, the journal and the topology of services, as the clients of any agent see them.

use crate::cluster::{Agent, Cluster, lictor, until};
use crate::dig;
use hickory_proto::rr::RecordType;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::time::Duration;

async fn register(cluster: &Cluster, agent: &Agent, name: &str, status: &str) {
    let check = json!({"TTL": "1h", "Status": status, "Name": "ready"});
    let body = json!({"Name": name, "Port": 80, "Check": check}).to_string();
    assert_eq!(cluster.put(agent, "/v1/agent/service/register", body).await.unwrap().0, 200);
}

/// The names in a field of each row.
fn names(rows: &Value, field: &str) -> Vec<String> {
    rows.as_array().unwrap().iter().map(|row| row[field].as_str().unwrap_or_default().to_owned()).collect()
}

/// The number of leaders in the journal.
async fn leaders(cluster: &Cluster, agent: &Agent) -> usize {
    names(&cluster.json(agent, "/v1/changes?kind=server").await, "To").iter().filter(|to| *to == "leads").count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_server_and_a_failing_check_are_told_by_every_agent_also_without_a_leader() {
    let cluster = Cluster::new();
    let mut servers = cluster.three().await;
    let client = cluster.client(4);
    cluster.up(&client).await;
    register(&cluster, &client, "web", "passing").await;
    // An agent that sees no server yet answers at once, and would tell the catalog only the last status.
    until("the passing check, and the journal", async || {
        let checks = cluster.json(&servers[0], "/v1/health/checks/web").await;
        (checks[0]["Status"] == "passing" && leaders(&cluster, &servers[0]).await > 0).then_some(())
    })
    .await;
    assert_eq!(cluster.put(&client, "/v1/agent/check/fail/service:web?note=out+of+paper", "").await.unwrap().0, 200);
    let wrong = until("the failing check", async || {
        let troubles = cluster.json(&client, "/v1/health/troubles").await;
        (troubles[0]["Service"] == "web").then_some(troubles)
    })
    .await;
    let expected = json!({"Node": "client4", "ID": "web", "Address": cluster.ip(4).to_string(), "Port": 80});
    assert_eq!((&wrong[0]["Output"], &wrong[0]["Instances"]), (&json!("out of paper"), &json!([expected])));
    assert_eq!((&wrong[0]["Of"], wrong.as_array().unwrap().len()), (&json!(1), 1));
    let (code, out, _) = lictor(Some(&client), &["troubles"]);
    assert!(code == 2 && out.contains("out of paper"), "{out}");
    let (code, out, _) = lictor(Some(&client), &["changes", "-kind=check", "-about=web"]);
    assert!(code == 0 && out.contains("web on client4: ready") && out.contains("critical"), "{out}");

    let leader = cluster.leader(&servers).await;
    let frozen = (leader + 1) % 3;
    let queried = (leader + 2) % 3;
    servers[frozen].signal(Signal::SIGSTOP);
    let name = servers[frozen].name.clone();
    for agent in [&client, &servers[queried]] {
        until("the frozen server", async || {
            let troubles = cluster.json(agent, "/v1/health/troubles?stale").await;
            names(&troubles, "Node").contains(&name).then_some(())
        })
        .await;
    }
    let state = cluster.json(&servers[queried], "/v1/status/servers").await;
    let of = |name: &str| state["Servers"].as_array().unwrap().iter().find(|server| server["Node"] == name).cloned();
    assert_eq!((&state["Leader"], &state["FailureTolerance"]), (&json!(servers[leader].name), &json!(0)));
    assert_eq!(of(&name).unwrap()["State"], "silent");

    // Two of three are gone: what is left says so at once, and since when.
    servers[leader].kill();
    let state = until("a server that misses its leader", async || {
        let state = cluster.json(&servers[queried], "/v1/status/servers").await;
        (state["Leader"] == "" && state["Missing"] == 1).then_some(state)
    })
    .await;
    assert!(!state["LeaderlessSince"].as_str().unwrap().is_empty(), "{state}");
    let asking = cluster.json(&servers[queried], "/v1/operator/autopilot/state?stale");
    let autopilot = tokio::time::timeout(Duration::from_secs(5), asking).await.expect("it waits for no leader");
    assert_eq!((&autopilot["Healthy"], autopilot["Servers"].as_object().unwrap().len()), (&json!(false), 3));
    let troubles = cluster.json(&servers[queried], "/v1/health/troubles?stale").await;
    assert!(names(&troubles, "Service").contains(&"web".to_owned()), "{troubles}");
    servers[frozen].signal(Signal::SIGCONT);
    servers[leader].start();

    // All of it outlives the leader, and is reported by the next one.
    until("everything to be well again but the check", async || {
        let troubles = cluster.json(&client, "/v1/health/troubles").await;
        (names(&troubles, "Service") == ["web"]).then_some(())
    })
    .await;
    let changes = cluster.json(&client, "/v1/changes?kind=check&about=web").await;
    assert_eq!((&changes[0]["From"], &changes[0]["To"]), (&json!("passing"), &json!("critical")));
    until("the next leader", async || (leaders(&cluster, &client).await >= 2).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_for_whom_is_learnt_from_questions_and_watches() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "server1", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&server)).await;
    let join = format!("-retry-join={}", cluster.ip(1));
    let shop = cluster.agent(2, "shop2", &[&join]);
    let closed = cluster.agent(3, "closed3", &[&join, "-hcl", "ui_config { dependencies = false }"]);
    for agent in [&shop, &closed] {
        cluster.up(agent).await;
    }
    register(&cluster, &server, "db", "passing").await;
    register(&cluster, &server, "cache", "passing").await;
    register(&cluster, &shop, "web", "passing").await;
    register(&cluster, &closed, "secret", "passing").await;
    for agent in [&shop, &closed] {
        let found = dig::resolve(agent.ip, "db.service.consul", RecordType::A).await.unwrap();
        assert_eq!(found.1, [cluster.ip(1).to_string()]);
        let watched = cluster.get(agent, "/v1/health/service/cache?index=1").await.unwrap();
        assert_eq!(watched.0, 200);
        let seen = cluster.get(agent, "/v1/health/service/consul").await.unwrap();
        assert_eq!(seen.0, 200);
    }
    let around =
        async |name: &str| cluster.json(&server, &format!("/v1/internal/ui/service-topology/{name}?kind=")).await;
    until("what web asks for", async || {
        let upstreams = names(&around("web").await["Upstreams"], "Name");
        (upstreams == ["cache", "db"]).then_some(())
    })
    .await;
    assert_eq!(names(&around("db").await["Downstreams"], "Name"), ["web"], "the other agent does not learn");
    assert_eq!(names(&around("consul").await["Downstreams"], "Name"), [""; 0], "looking once makes no dependency");
}
