//! Troubles, the journal and the topology of services, as the clients of any agent see them.

use crate::support::cluster::{Agent, Cluster, lictor, until};
use crate::support::dig;
use crate::support::production::Secure;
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

/// The troubles of services without instances, as this token sees them.
async fn losses(secure: &Secure, agent: &Agent, token: &str) -> Vec<Value> {
    let (_, body) = secure.send_request(agent, token, "GET", "/v1/health/troubles", Value::Null).await;
    let mut troubles: Vec<Value> = serde_json::from_str(&body).unwrap();
    troubles.retain(|trouble| trouble["Condition"] == "no-instances");
    troubles.sort_by_key(|trouble| trouble["Service"].to_string());
    troubles
}

#[tokio::test(flavor = "multi_thread")]
async fn the_needed_services_of_a_machine_that_leaves_are_troubles() {
    let secure = Secure::new(1).await;
    let mut host = secure.client(4, "host").await;
    let caller = secure.client(5, "caller").await;
    let root = format!("-token={}", secure.root);
    let web = secure.service_token("web").await;
    let register = async |agent: &Agent, name: &str| {
        secure.put(agent, &secure.root, "/v1/agent/service/register", json!({"Name": name, "Port": 80})).await;
    };
    secure.put(&caller, &web, "/v1/agent/service/register", json!({"Name": "web"})).await;
    for name in ["cache", "db", "job", "mail", "queue"] {
        register(&host, name).await;
    }
    assert_eq!(lictor(Some(&caller), &["services", "configure", &root, "-min-available=1", "mail"]).0, 0);
    until("the job", async || (dig::ports(caller.ip, "job").await? == [80]).then_some(())).await;
    let buckets = secure.admin_request("GET", "/v1/health/service/queue?lictor-buckets", Value::Null).await;
    let tags = names(&serde_json::from_str(&buckets).unwrap(), "Bucket").concat();
    let as_sidecar = format!("queue?caller=web&lictor-buckets={tags}");
    host.stop().await;

    let watch = async |query: &str, encoding: &str| {
        let mut index = "1".to_owned();
        loop {
            let url = caller.url(&format!("/v1/health/service/{query}&index={index}"));
            let request =
                secure.cluster.http.get(url).header("x-consul-token", &web).header("accept-encoding", encoding);
            let response = request.timeout(Duration::from_secs(600)).send().await.unwrap();
            response.headers()["x-consul-index"].to_str().unwrap().clone_into(&mut index);
        }
    };
    let listed = until("four losses", async || {
        // Repeated, so that the cache of replies answers too.
        for name in ["db.service.consul", "typo.service.consul"].repeat(5) {
            dig::udp(caller.ip, name, RecordType::A).await;
        }
        Some(losses(&secure, &caller, &secure.root).await).filter(|troubles| troubles.len() >= 4)
    });
    let troubles = tokio::select! {
        troubles = listed => Value::from(troubles),
        // As Prometheus watches a finished job.
        () = watch("job?stale", "gzip") => unreachable!("a watch has no end"),
        () = watch("cache?caller=web", "gzip") => unreachable!("a watch has no end"),
        () = watch(&as_sidecar, "identity") => unreachable!("a watch has no end"),
    };
    assert_eq!(names(&troubles, "Service"), ["cache", "db", "mail", "queue"]);
    let reasons = [
        "is still looked up by web",
        "is still looked up by web (probably)",
        "has a minimum",
        "is still looked up by web",
    ];
    assert_eq!(names(&troubles, "Output"), reasons.map(|reason| format!("its last instance is gone, but it {reason}")));
    assert!(names(&troubles, "Since").iter().all(|since| !since.is_empty()), "{troubles}");
    assert_eq!(names(&troubles, "Health"), ["missing", "missing", "down", "missing"]);
    assert_eq!(names(&troubles, "Status"), ["warning", "warning", "critical", "warning"]);
    let listed = lictor(Some(&caller), &["troubles", &root]).1;
    assert!(["=1 db`", "=0 db`", "=0 queue`"].iter().all(|command| listed.contains(command)), "{listed}");
    let (code, out, _) = lictor(Some(&caller), &["health", &root]);
    assert!(code == 2 && out.lines().any(|row| row.starts_with("mail ") && row.ends_with(" down")), "{out}");
    assert!(names(&troubles, "Remedy")[2].ends_with("-min-available=0 mail`."), "{troubles}");
    let narrow = secure.token("narrow", r#"service "db" { policy = "read" }"#).await;
    let visible = Value::from(losses(&secure, &caller, &narrow).await);
    assert_eq!(names(&visible, "Output"), ["its last instance is gone, but it is still looked up"]);
    let (code, out, _) = lictor(Some(&caller), &["doctor", &root, "db"]);
    assert!(code == 2 && out.contains("db has no instance left") && !out.contains("mail has"), "{out}");
    let metrics = secure.admin_request("GET", "/v1/agent/metrics", Value::Null).await;
    let metrics: Value = serde_json::from_str(&metrics).unwrap();
    let is_unavailable = |gauge: &&Value| gauge["Name"].as_str().unwrap().ends_with("services.unavailable");
    assert_eq!(metrics["Gauges"].as_array().unwrap().iter().find(is_unavailable).unwrap()["Value"], 1.0);

    register(&caller, "db").await;
    assert_eq!(lictor(Some(&caller), &["services", "configure", &root, "-min-available=0", "mail"]).0, 0);
    until("the end of two", async || (losses(&secure, &caller, &secure.root).await.len() == 2).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_agree_on_how_each_service_is() {
    let cluster = Cluster::new();
    let server = [cluster.agent(1, "first", &["-server", "-bootstrap-expect=1"])];
    cluster.leader(&server).await;
    let put = async |body: Value| {
        assert_eq!(cluster.put(&server[0], "/v1/catalog/register", body.to_string()).await.unwrap().0, 200);
    };
    let instance = async |node: &str, service: Value, check: &str| {
        let check = json!({"CheckID": check, "Name": "ready", "ServiceID": service["Service"], "Status": "critical"});
        let checks = if check["CheckID"] == "" { json!([]) } else { json!([check]) };
        put(json!({"Node": node, "Address": "127.0.0.9", "Service": service, "Checks": checks})).await;
    };
    for (node, name, check) in [
        ("dead", "ledger", ""),
        ("dead", "cache", ""),
        ("live", "cache", ""),
        ("dead", "mixed", ""),
        ("live", "mixed", "mixed"),
        ("live", "fine", ""),
        ("live", "drained", "_service_maintenance:drained"),
    ] {
        instance(node, json!({"Service": name}), check).await;
    }
    let destination = json!({"DestinationServiceName": "drained", "DestinationServiceID": "drained"});
    instance("live", json!({"Service": "proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": destination}), "alias")
        .await;
    let failed = json!({"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "critical"});
    put(json!({"Node": "dead", "Address": "127.0.0.9", "Check": failed})).await;

    let (code, out, _) = lictor(Some(&server[0]), &["health", "-format=json"]);
    let services = &serde_json::from_str::<Value>(&out).unwrap()["Services"];
    let mut shown = Vec::from_iter(names(services, "Service").into_iter().zip(names(services, "Health")));
    shown.retain(|(name, _)| name != "consul");
    let shown = Vec::from_iter(shown.iter().map(|(name, health)| format!("{name} {health}"))).join(", ");
    let expected = "cache degraded, drained maintenance, fine healthy, ledger down, mixed down, proxy maintenance";
    assert_eq!((code, &*shown), (2, expected));

    let troubles = cluster.json(&server[0], "/v1/health/troubles").await;
    let down = troubles.as_array().unwrap().iter().filter(|trouble| trouble["Condition"] == "service-down");
    let outputs = names(&Value::from_iter(down.cloned()), "Output");
    assert_eq!(outputs, ["the agent on dead has failed", "ready: no output, the agent on dead has failed"]);
    assert_eq!(names(&troubles, "Kind").last().unwrap(), "node", "after the services that are down");
    let out = lictor(Some(&server[0]), &["doctor"]).1;
    assert!(
        out.contains("ledger is down") && out.contains("drained is in maintenance") && !out.contains("cache is"),
        "{out}"
    );
    let metrics = cluster.json(&server[0], "/v1/agent/metrics").await;
    let unavailable = metrics["Gauges"].as_array().unwrap().iter().map(|gauge| &gauge["Labels"]);
    let unavailable = Value::from_iter(unavailable.filter(|labels| labels["cause"] == "unavailable").cloned());
    let mut unavailable = names(&unavailable, "service_name");
    unavailable.sort();
    assert_eq!(unavailable, ["", "ledger", "mixed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_that_finds_only_critical_instances_keeps_their_service_down() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client").await;
    let register = async || {
        let service = json!({"Name": "api", "Port": 80, "Check": {"TTL": "1h"}});
        secure.put(&client, &secure.root, "/v1/agent/service/register", service).await;
    };
    register().await;
    let buckets = secure.admin_request("GET", "/v1/health/service/api?lictor-buckets&caller=", Value::Null).await;
    assert!(buckets.contains("critical"), "{buckets}");
    let read = "/v1/health/service/api?caller=web&lictor-buckets";
    until("the caller, which is known only by its misses", async || {
        secure.send_request(&client, &secure.root, "GET", read, Value::Null).await;
        let troubles = secure.admin_request("GET", "/v1/health/troubles", Value::Null).await;
        troubles.contains(r#""AskedFrom":["client"]"#).then_some(())
    })
    .await;
    until("a critical trouble without an instance", async || {
        register().await;
        secure.send_request(&client, &secure.root, "GET", read, Value::Null).await;
        secure.put(&client, &secure.root, "/v1/agent/service/deregister/api", Value::Null).await;
        losses(&secure, &client, &secure.root).await.into_iter().find(|trouble| trouble["Health"] == "down")
    })
    .await;
}
