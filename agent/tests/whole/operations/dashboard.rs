//! The metrics that the dashboard and the alerts in `dist/monitoring` rely on.

use crate::support::cluster::{Agent, Cluster, send_request, until, write};
use crate::support::production::Secure;
use lictor_api::ca::agents::{self, CaOptions};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

/// The names of metrics in a text.
fn named(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("consul_")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboard_and_alerts_show_metrics_that_there_are() {
    let telemetry = r#"-hcl=telemetry { prometheus_retention_time = "1m" disable_hostname = true }"#;
    let cluster = Cluster::new();
    // A CA with two days left, since some metrics exist only during a condition.
    let created = lictor_runtime::os::clock::unix_ms() / 1000 - 98 * 24 * 3600;
    let ca = cluster.dir.join("ca.pem");
    write(&ca, &agents::generate_ca(&CaOptions { days: 100, ..CaOptions::default() }, created).unwrap().certificate);
    let agent = cluster.agent(
        1,
        "s1",
        &["-server", "-bootstrap-expect=1", telemetry, &format!("-hcl=ca_file = {}", json!(ca))],
    );
    cluster.leader(std::slice::from_ref(&agent)).await;
    // Some are those of a leader, which has to settle first.
    let report = json!({"Service": "web", "WindowMs": 1000, "Targets": [{"Service": "api", "Calls": 1}]});
    let shown = until("the leader's metrics", async || {
        send_request(&cluster, &agent, "", "PUT", "/v1/health/traffic", &report).await;
        let (_, shown) = cluster.get(&agent, "/v1/agent/metrics?format=prometheus").await.ok()?;
        ["consul_autopilot_failure_tolerance", "certificate-expiring", "consul_lictor_tls_expiring 1", "traffic_rate"]
            .iter()
            .all(|text| shown.contains(text))
            .then_some(shown)
    })
    .await;
    let shown = named(&shown);
    for file in ["grafana.json", "alerts.yml"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dist/monitoring").join(file);
        let text = std::fs::read_to_string(&path).unwrap();
        let used = named(&text);
        assert!(used.len() > 5, "{file}");
        assert_eq!(used.difference(&shown).collect::<Vec<_>>(), Vec::<&&str>::new(), "{file}");
    }
}

/// The gauges of an agent, each as `name{labels} value`, without the prefix, the host name and the datacenter.
async fn gauges(secure: &Secure, agent: &Agent, token: &str) -> Vec<String> {
    let (_, metrics) = secure.send_request(agent, token, "GET", "/v1/agent/metrics", Value::Null).await;
    let metrics: Value = serde_json::from_str(&metrics).unwrap_or_default();
    let line = |gauge: &Value| {
        let name = gauge["Name"].as_str()?;
        let name = &name[name.find(".lictor.").or_else(|| name.find(".raft."))? + 1..];
        let labels = ["cause", "kind", "status", "service_name", "node_name"]
            .into_iter()
            .filter_map(|label| gauge["Labels"][label].as_str());
        Some(format!("{name}{{{}}} {}", Vec::from_iter(labels).join(","), gauge["Value"].as_f64()?))
    };
    metrics["Gauges"].as_array().into_iter().flatten().filter_map(line).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_counts_troubles_checks_and_members_for_a_token_that_reads_only_agents() {
    let secure = Secure::new(3).await;
    let token = secure.token("metrics", r#"agent_prefix "" { policy = "read" }"#).await;
    let mut client = secure.client(4, "client").await;
    let leader = &secure.servers[secure.cluster.leader(&secure.servers).await];
    let shows = async |lines: &[&str]| {
        until(&format!("{lines:?}"), async || {
            let shown = gauges(&secure, leader, &token).await;
            lines.iter().all(|line| shown.iter().any(|one| one == line)).then_some(())
        })
        .await;
    };
    shows(&["lictor.members{alive} 4", "lictor.health.checks{passing} 4", "lictor.services.unavailable{} 0"]).await;

    for (name, status) in [("web", "passing"), ("db", "critical"), ("cache", "warning"), ("old", "passing")] {
        let service = json!({"Name": name, "Check": {"TTL": "1h", "Status": status}});
        secure.put(&client, &secure.root, "/v1/agent/service/register", service).await;
    }
    secure.put(&client, &secure.root, "/v1/agent/service/maintenance/old?enable=true", Value::Null).await;
    shows(&[
        "lictor.health.checks{passing} 6",
        "lictor.health.checks{warning} 1",
        "lictor.health.checks{critical} 1",
        "lictor.health.checks{maintenance} 1",
        "lictor.troubles{service,warning} 1",
        "lictor.troubles{node,critical} 0",
        "lictor.services.unavailable{} 1",
    ])
    .await;

    client.kill();
    shows(&["lictor.members{failed} 1", "lictor.troubles{node,critical} 1", "lictor.services.unavailable{} 3"]).await;
    shows(&["lictor.trouble{unavailable,service} 3", "lictor.trouble{failed,node} 1"]).await;
    let rules =
        r#"agent_prefix "" { policy = "read" } service "db" { policy = "read" } node "client" { policy = "read" }"#;
    let shown = gauges(&secure, leader, &secure.token("names", rules).await).await;
    let named = Vec::from_iter(shown.iter().filter(|line| line.contains("{unavailable") || line.contains("{failed,")));
    let expected = ["unavailable,service,db} 1", "unavailable,service} 2", "failed,node,client} 1", "failed,node} 0"];
    assert!(named.len() == 4 && expected.iter().all(|end| named.iter().any(|line| line.ends_with(end))), "{named:?}");

    let follower = secure.servers.iter().find(|server| server.ip != leader.ip).unwrap();
    let shown = gauges(&secure, follower, &token).await;
    assert!(shown.iter().any(|line| line.starts_with("raft.last_index") && !line.ends_with(" 0")), "{shown:?}");
    assert!(!shown.iter().any(|line| line.starts_with("lictor.trouble")), "{shown:?}");
}
