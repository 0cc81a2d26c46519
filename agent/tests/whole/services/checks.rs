//! Checks on demand, their history, and those that follow other nodes.

use crate::support::cluster::{Agent, Cluster, lictor, until, write};
use serde_json::{Value, json};

async fn status(cluster: &Cluster, agent: &Agent, check: &str) -> Value {
    cluster.json(agent, "/v1/agent/checks").await[check]["Status"].clone()
}

async fn becomes(cluster: &Cluster, agent: &Agent, check: &str, wanted: &str) {
    until(&format!("{check} to be {wanted}"), async || (status(cluster, agent, check).await == wanted).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_is_run_on_demand_and_its_changes_are_kept() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "s1", &["-server", "-bootstrap-expect=1", "-enable-script-checks"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let code = cluster.dir.join("code");
    // The history is the catalog's, so each status must arrive there before the next.
    let is_stored = async |status| {
        (cluster.json(&agent, &format!("/v1/health/state/{status}?filter=CheckID==disk")).await != json!([]))
            .then_some(())
    };
    let script = format!("until [ -s {0} ]; do sleep 0.1; done; echo disk; exit $(cat {0})", code.display());
    let check = json!({"ID": "disk", "Name": "disk", "Args": ["sh", "-c", script], "Interval": "1h"});
    cluster.put(&agent, "/v1/agent/check/register", check.to_string()).await.unwrap();
    until("the first status", async || is_stored("critical").await).await;
    write(&code, "0");
    until("the first result", async || is_stored("passing").await).await;

    write(&code, "2");
    assert_eq!(lictor(Some(&agent), &["check", "run", "disk"]), (2, "critical\ndisk\n\n".to_owned(), String::new()));
    write(&code, "1");
    assert_eq!(lictor(Some(&agent), &["check", "run", "disk"]).0, 2);
    let stdout_of = |args: &[&str]| {
        let (ended, out, err) = lictor(Some(&agent), args);
        assert_eq!(ended, 0, "{err}");
        out
    };
    let history: Vec<Value> = serde_json::from_str(&stdout_of(&["check", "history", "-format=json", "disk"])).unwrap();
    let seen: Vec<_> = history.iter().map(|change| (&change["Status"], &change["Output"])).collect();
    let disk = json!("disk\n");
    let none = json!("");
    let passing = json!("passing");
    let warning = json!("warning");
    let critical = json!("critical");
    assert_eq!(seen, [(&critical, &none), (&passing, &disk), (&critical, &disk), (&warning, &disk)]);
    assert!(history.iter().all(|change| change["Time"].as_str().is_some_and(|time| time > "2026")), "{history:?}");
    let table = stdout_of(&["check", "history", "-node=S1", "disk"]);
    assert!(table.starts_with("Time ") && table.lines().count() == 5, "{table}");

    let (ended, _, err) = lictor(Some(&agent), &["check", "run", "disc"]);
    assert!(ended == 1 && err.contains("did you mean \"disk\"?"), "{err}");
    cluster.put(&agent, "/v1/agent/check/register", r#"{"Name": "beat", "TTL": "1h"}"#).await.unwrap();
    let (ended, _, err) = lictor(Some(&agent), &["check", "run", "beat"]);
    assert!(ended == 1 && err.contains("is never run"), "{err}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alias_follows_a_service_of_another_node() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "s1", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&server)).await;
    let client = cluster.client(2);
    cluster.up(&client).await;
    let alias = |node: &str| json!({"Name": "far", "AliasNode": node, "AliasService": "db"}).to_string();
    for (agent, other) in [(&client, &server), (&server, &client)] {
        cluster.put(agent, "/v1/agent/check/register", alias(&other.name)).await.unwrap();
        let db = r#"{"Name": "db", "Check": {"CheckID": "db", "TTL": "1h", "Status": "passing"}}"#;
        cluster.put(other, "/v1/agent/service/register", db).await.unwrap();
        becomes(&cluster, agent, "far", "passing").await;
        cluster.put(other, "/v1/agent/check/fail/db?note=full", "").await.unwrap();
        becomes(&cluster, agent, "far", "critical").await;
        let checks = cluster.json(agent, "/v1/agent/checks").await;
        assert_eq!(checks["far"]["Output"], "Aliased check \"Service 'db' check\" failing: full");
        cluster.put(other, "/v1/agent/service/deregister/db", "").await.unwrap();
        let lost = format!("Service db could not be found on node {}", other.name);
        until("the service to be missed", async || {
            let checks = cluster.json(agent, "/v1/agent/checks").await;
            (checks["far"]["Output"] == lost.as_str()).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_with_several_ports_is_found_at_the_default_one() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "s1", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&server)).await;
    let client = cluster.client(2);
    cluster.up(&client).await;
    let ports =
        json!([{"Name": "metrics", "Port": 9090, "Default": false}, {"Name": "http", "Port": 8080, "Default": true}]);
    let web = json!({"Name": "web", "Ports": ports}).to_string();
    cluster.put(&client, "/v1/agent/service/register", web).await.unwrap();
    let found = until("the service in the catalog", async || {
        let found = cluster.json(&client, "/v1/health/service/web").await;
        found[0].is_object().then_some(found)
    })
    .await;
    assert_eq!((&found[0]["Service"]["Port"], &found[0]["Service"]["Ports"]), (&json!(8080), &ports));
    for agent in [&server, &client] {
        let (_, answers) =
            crate::support::dig::resolve(agent.ip, "web.service.consul", hickory_proto::rr::RecordType::SRV)
                .await
                .unwrap();
        assert!(answers[0].contains(" 8080 "), "{answers:?}");
    }
    let bad = json!({"Name": "bad", "Ports": [{"Name": "http", "Port": 8080}]}).to_string();
    let answer = cluster.put(&client, "/v1/agent/service/register", bad).await.unwrap();
    assert_eq!(answer, (400, "Invalid Ports: one of the Ports must be marked as Default".to_owned()));
}
