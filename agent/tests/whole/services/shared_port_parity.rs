//! The same random requests go to an agent and to a shared port, which must then give the same answers.

use crate::support::cluster::{Agent, Cluster, seed, until};
use crate::support::dig;
use lictor_base::rng::Rng;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../../../docs/reference/shared-port.md");
const NAMES: [&str; 2] = ["web", "db"];

const NO_ADDRESS: &str = "an instance without `Address`";
const OTHER_KIND: &str = "a proxy, or a check of another kind or of the node";
const OTHER_SERVICE: &str = "the ID of another service's instance";
const OTHER_ADDRESS: &str = "an ID at another address";
const FOREIGN_CHECK: &str = "the check ID of another instance";
const TAKEN_PORT: &str = "a new ID at an address and port in use";

struct Side {
    agent: Agent,
    port: u16,
    node: &'static str,
}

struct Pair {
    cluster: Cluster,
    sides: [Side; 2],
}

impl Pair {
    async fn new() -> Self {
        let cluster = Cluster::new();
        let sides = [(1, 8500, "dev"), (2, 8510, "lictor-shared")].map(|(host, port, node)| {
            let agent = cluster.agent(host, "dev", &["-dev", "-hcl=ports { shared_http = 8510 }"]);
            Side { agent, port, node }
        });
        for side in &sides {
            cluster.leader(std::slice::from_ref(&side.agent)).await;
        }
        Self { cluster, sides }
    }

    async fn put(&self, side: &Side, path: &str, body: &Value) -> u16 {
        let request = self.cluster.http.put(format!("http://{}:{}/v1/{path}", side.agent.ip, side.port));
        request.body(body.to_string()).send().await.unwrap().status().as_u16()
    }

    /// The instances without what names their node, and the ports in DNS.
    async fn answers(&self, side: &Side) -> Value {
        let mut answers = Vec::new();
        for name in NAMES {
            let entries = self.cluster.json(&side.agent, &format!("/v1/health/service/{name}")).await;
            for entry in entries.as_array().unwrap() {
                let service = ["ID", "Service", "Address", "Port", "Tags", "Weights"].map(|key| &entry["Service"][key]);
                let checks = entry["Checks"].as_array().unwrap().iter().filter(|check| check["ServiceID"] != "");
                let checks =
                    checks.map(|check| json!([check["CheckID"], check["Name"], check["Status"], check["Notes"]]));
                answers.push(json!([service, BTreeSet::from_iter(checks.map(|check| check.to_string()))]));
            }
            answers.push(json!(dig::ports(side.agent.ip, name).await));
        }
        answers.into()
    }

    /// The row of the page's table that covers this registration, if there is one.
    async fn difference(&self, body: &Value) -> Option<&'static str> {
        let agent = &self.sides[0].agent;
        let instances = self.cluster.json(agent, "/v1/agent/services").await;
        let checks = self.cluster.json(agent, "/v1/agent/checks").await;
        let old = instances.get(body["ID"].as_str()?);
        let is_at_port = |other: &Value| {
            other["ID"] != body["ID"] && (&other["Address"], &other["Port"]) == (&body["Address"], &body["Port"])
        };
        let is_foreign = |check: &Value| {
            checks.get(check["CheckID"].as_str().unwrap()).is_some_and(|old| old["ServiceID"] != body["ID"])
        };

        let cases = [
            (NO_ADDRESS, body["Address"] == ""),
            (OTHER_KIND, body["Kind"] != ""),
            (OTHER_SERVICE, old.is_some_and(|old| old["Service"] != body["Name"])),
            (OTHER_ADDRESS, old.is_some_and(|old| old["Address"] != body["Address"])),
            (FOREIGN_CHECK, body["Checks"].as_array()?.iter().any(is_foreign)),
            (TAKEN_PORT, instances.as_object()?.values().any(is_at_port)),
        ];
        cases.into_iter().find(|(_, applies)| *applies).map(|(difference, _)| difference)
    }

    /// Changes an instance's tags in both catalogs, as a failover manager does.
    async fn retag(&self, id: &str, tag: &str) {
        let agent = &self.sides[0].agent;
        let mut instance = self.cluster.json(agent, "/v1/agent/services").await[id].take();
        if instance["EnableTagOverride"] != true {
            return;
        }
        instance["Tags"] = json!([tag]);
        // A failover manager rarely repeats all fields.
        instance["TaggedAddresses"].take();
        for side in &self.sides {
            let body = json!({"Node": side.node, "SkipNodeUpdate": true, "Service": instance});
            let url = format!("http://{}:8500/v1/catalog/register", side.agent.ip);
            self.cluster.http.put(url).body(body.to_string()).send().await.unwrap().error_for_status().unwrap();
        }
        let tags = async || self.cluster.json(agent, "/v1/agent/services").await[id]["Tags"].take();
        until("the adopted tag", async || (tags().await == json!([tag])).then_some(())).await;
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[usize::try_from(rng.below(choices.len() as u64)).unwrap()]
}

/// Mostly the first value, so that many registrations repeat the last one.
fn mostly<T: Copy>(rng: &mut Rng, usual: T, other: T) -> T {
    if rng.below(6) == 0 { other } else { usual }
}

fn check(rng: &mut Rng, id: &str) -> Value {
    let status = mostly(rng, "passing", "critical");
    json!({"CheckID": id, "Name": id, "TTL": mostly(rng, "1h", "2h"), "Status": status, "Notes": mostly(rng, "", "new")})
}

fn registration(rng: &mut Rng, id: &str, number: u16) -> Value {
    let is_odd = rng.below(4) == 0;
    let mut rarely = |usual: Value, other: Value| if is_odd && rng.below(4) == 0 { other } else { usual };
    let mut body = json!({
        "ID": id,
        "Name": rarely(NAMES[usize::from(number % 2)].into(), NAMES[usize::from(1 - number % 2)].into()),
        "Kind": rarely("".into(), "mesh-gateway".into()),
        "Address": rarely("10.0.0.1".into(), json!(["", "10.0.0.2"])[usize::from(number % 2)].clone()),
        "Port": rarely((80 + number).into(), (81 + number).into()),
    });
    let second = rarely(format!("{id}-2").into(), "a-1".into());
    let checks = [check(rng, &format!("{id}-1")), check(rng, second.as_str().unwrap())];
    let count = pick(rng, &[0, 1, 1, 1, 2]).min(if checks[0]["CheckID"] == checks[1]["CheckID"] { 1 } else { 2 });
    body["Checks"] = checks[..count].into();
    body["Tags"] = json!([mostly(rng, "replica", "primary")]);
    body["EnableTagOverride"] = mostly(rng, true, false).into();
    body
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_means_the_same_at_both_ports() {
    let pair = Pair::new().await;
    let seed = seed(1);
    let rng = &mut Rng::new(seed);
    let mut history = Vec::new();
    for _ in 0..300 {
        let (id, number) = pick(rng, &[("a", 0), ("b", 1), ("c", 2)]);
        let check_id = format!("{id}-{}", 1 + rng.below(3));
        let (path, body) = match rng.below(40) {
            0..20 => {
                let query = pick(rng, &["", "", "?replace-existing-checks=true", "?replace-existing-checks=false"]);
                (format!("agent/service/register{query}"), registration(rng, id, number))
            }
            20..27 => (format!("agent/check/{}/{check_id}", pick(rng, &["pass", "warn", "fail"])), Value::Null),
            27..31 => {
                let mut body = check(rng, &check_id);
                body["ServiceID"] = id.into();
                ("agent/check/register".to_owned(), body)
            }
            31..33 => (format!("agent/check/deregister/{check_id}"), Value::Null),
            33..37 => (format!("agent/service/maintenance/{id}?enable={}", rng.below(3) == 0), Value::Null),
            37..39 => (format!("agent/service/deregister/{id}"), Value::Null),
            _ => {
                history.push(format!("retag {id}"));
                pair.retag(id, "promoted").await;
                continue;
            }
        };
        if path.starts_with("agent/service/register") && pair.difference(&body).await.is_some() {
            continue;
        }

        history.push(format!("{path} {body}"));
        let [agent, shared] = &pair.sides;
        let context = || format!("seed {seed}, after\n{}", history[history.len().saturating_sub(12)..].join("\n"));
        assert_eq!(pair.put(agent, &path, &body).await, pair.put(shared, &path, &body).await, "{}", context());
        // An agent may respond to a heartbeat before its catalog has the status.
        let expected = pair.answers(shared).await;
        let _ = tokio::time::timeout(std::time::Duration::from_secs(20), async {
            while pair.answers(agent).await != expected {
                tokio::task::yield_now().await;
            }
        })
        .await;
        assert_eq!(pair.answers(agent).await, expected, "{}", context());
    }
}

#[test]
fn the_allowed_differences_are_those_of_the_manual() {
    let (_, section) = PAGE.split_once("## Differences from an agent").unwrap();
    let table = section.lines().skip_while(|line| !line.starts_with("|--")).skip(1);
    let subjects = table.map_while(|line| Some(line.split('|').nth(1)?.trim()));
    assert_eq!(
        Vec::from_iter(subjects),
        [NO_ADDRESS, OTHER_KIND, OTHER_SERVICE, OTHER_ADDRESS, FOREIGN_CHECK, TAKEN_PORT]
    );
}
