//! A definition means in an external node what it means at an agent.

use super::property::{pick, some};
use super::{Directory, dev_agent};
use crate::support::cluster::{Agent, Cluster, lictor, seed, until};
use lictor_base::rng::Rng;
use serde_json::{Value, json};

const ROUNDS: usize = 60;
/// The beginnings of the agent's warnings.
const WARNINGS: [&str; 5] =
    ["Interval is below", "DeregisterCriticalServiceAfter is below", "it cannot pass", "Service name", "Service tag"];

/// One of the `usual` values, and rarely one that an agent refuses.
fn field(rng: &mut Rng, usual: Value, wrong: Value) -> Value {
    if rng.below(25) == 0 { wrong } else { pick(rng, usual.as_array().unwrap()) }
}

fn check(rng: &mut Rng) -> Value {
    let targets = json!([
        {"http": "http://127.0.0.1:1/", "method": "POST"}, {"tcp": "127.0.0.1:1"}, {"tcp": "no-port"}, {"grpc": "127.0.0.1:1/a"},
        {"h2ping": "127.0.0.1:1"}, {"h2ping": "127.0.0.1:1", "h2ping_use_tls": false},
    ]);
    let mut check = field(rng, targets, json!({"grpc": "127.0.0.1:1", "expect": "a"}));
    check["interval"] = field(rng, json!(["1h", 90, "200ms"]), Value::Null);
    check["name"] = pick(rng, &[Value::Null, json!("ready")]);
    check["notes"] = pick(rng, &[Value::Null, json!("a note")]);
    check["status"] = field(rng, json!([null, "critical"]), json!("fine"));
    check["deregister_critical_service_after"] = pick(rng, &[Value::Null, json!("5s"), json!("1h")]);
    check
}

fn service(rng: &mut Rng, round: usize) -> Value {
    json!({
        "name": format!("{}{round}", pick(rng, &["web", "we_b"])),
        "id": pick(rng, &[Value::Null, json!(format!("instance{round}"))]),
        "address": field(rng, json!(["", "192.0.2.1", "2001:db8::1", "db.example.com"]), json!("[::]")),
        "port": field(rng, json!([0, 80]), json!(70_000)),
        "socket_path": field(rng, json!([""]), json!("/run/web.sock")),
        "tags": some(rng, &["a", "b.c"]),
        "meta": field(rng, json!([{}, {"k": "v"}]), json!({"a b": "c"})),
        "weights": field(rng, json!([null, {"passing": 3}, {"warning": 0}]), json!({"passing": 0})),
        "enable_tag_override": rng.below(2) == 0,
        "checks": Vec::from_iter((0..rng.below(4)).map(|_| check(rng))),
    })
}

/// The instance and its checks on this node, without what belongs to the node or depends on time.
async fn stored(cluster: &Cluster, agent: &Agent, node: &str, name: &str) -> Option<Value> {
    let rows = cluster.json(agent, &format!("/v1/health/service/{name}?filter=Node.Node=={node}")).await;
    let mut service = rows.get(0)?["Service"].clone();
    service.as_object_mut()?.retain(|field, _| !field.ends_with("Index"));

    let checks = rows[0]["Checks"].as_array()?.iter().filter(|check| check["ServiceID"] != "");
    let checks = checks.map(|check| {
        let interval = check["Definition"].get("Interval").unwrap_or_else(|| &check["Interval"]);
        json!([check["CheckID"], check["Name"], check["Notes"], check["Type"], interval])
    });
    Some(json!([service, Value::from_iter(checks)]))
}

#[tokio::test]
async fn apply_and_an_agent_accept_warn_of_and_store_the_same() {
    let seed = seed(1);
    println!("LICTOR_SEED={seed}");
    let mut rng = Rng::new(seed);
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let [files, config] = ["files", "config"].map(|name| Directory::new(&cluster, name));
    config.put("agent", &json!({"data_dir": "/", "bind_addr": "127.0.0.1"}));

    let mut accepted = 0;
    for round in 0..ROUNDS {
        let service = service(&mut rng, round);
        config.put("service", &json!({"service": service}));
        files.put(
            "node",
            &json!({"Kind": "external-node", "Name": "outside", "Address": "192.0.2.9", "Services": [service]}),
        );
        let [by_agent, by_apply] = [&["validate", config.path()], &["apply", files.path()]].map(|arguments| {
            let (code, stdout, stderr) = lictor(Some(&agent), arguments);
            let output = stdout + &stderr;
            (code == 0, WARNINGS.map(|warning| code == 0 && output.contains(warning)), output)
        });
        assert_eq!((by_agent.0, by_agent.1), (by_apply.0, by_apply.1), "{service}\n{}\n{}", by_agent.2, by_apply.2);
        if !by_agent.0 {
            continue;
        }

        accepted += 1;
        assert_eq!(lictor(Some(&agent), &["services", "register", &format!("{}/service.json", config.path())]).0, 0);
        let name = service["name"].as_str().unwrap();
        let at_agent = until("the agent's instance", async || stored(&cluster, &agent, "dev1", name).await).await;
        assert_eq!(stored(&cluster, &agent, "outside", name).await, Some(at_agent), "{service}");
        files.run(&agent, "", "apply -dry-run", 0);
    }
    assert!((ROUNDS / 3..ROUNDS).contains(&accepted), "{accepted}");
}
