//! For random changes, each state between two writes of a plan is one that callers may see.

use super::failures::{apply_through_relay, read_message};
use super::property::{pick, some};
use super::{Directory, assert_has, dev_agent};
use crate::support::cluster::{Agent, Cluster, seed};
use lictor_base::rng::Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpStream};

const ROUNDS: usize = 60;
const SERVICES: [&str; 2] = ["db", "cache"];
const CALLERS: [&str; 3] = ["a", "b", "other"];

/// It blocks, so that the relay can call it.
fn request(ip: Ipv4Addr, method: &str, path: &str, body: &str) -> Value {
    let mut stream = TcpStream::connect((ip, 8500)).unwrap();
    write!(stream, "{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    serde_json::from_str(read_message(&mut stream).unwrap().split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn directory(cluster: &Cluster, round: usize, documents: &[Value]) -> Directory {
    let directory = Directory::new(cluster, &format!("round{round}"));
    directory.put("scope", &json!({"Kind": "scope", "Owns": ["external-node/*", "service-intentions/*"]}));
    directory.put("keys", &json!({"Kind": "keys", "Prefix": "none/", "Values": {}}));
    documents.iter().enumerate().for_each(|(number, document)| directory.put(&number.to_string(), document));
    directory
}

/// Applies the directory, and returns its exit code, its output, and what `observe` sees before each write and at the end.
fn observe_steps<T: Send>(agent: &Agent, directory: &Directory, observe: fn(Ipv4Addr) -> T) -> (i32, String, Vec<T>) {
    let ip = agent.ip;
    let mut states = Vec::new();
    let (code, output) = apply_through_relay(agent, directory, |_request| {
        states.push(observe(ip));
        false
    });
    states.push(observe(ip));
    (code, output, states)
}

/// Programs at a few addresses, under random names of nodes, instances and checks.
fn nodes(rng: &mut Rng) -> Vec<Value> {
    let names = pick(rng, &[["n1", "n2", "n3"], ["n1", "n2", "n0"], ["n1", "n4", "n3"]]);
    let addresses = pick(rng, &[[10, 20, 30], [10, 20, 30], [20, 10, 30], [11, 20, 1]]);
    let node = |(number, name): (usize, &str)| {
        let node_address = format!("192.0.2.{}", addresses[number]);
        let ids = some(rng, &["db-1", "db-2", "cache-1"]);
        let mut check_ids = ["up", "tcp", "port"];
        rng.shuffle(&mut check_ids);
        let services = Vec::from_iter(ids.into_iter().zip(check_ids).map(|(id, check_id)| {
            let service = id.split('-').next().unwrap();
            let address = pick(rng, &["", "192.0.2.1", "192.0.2.2", "192.0.2.3"]);
            let host = if address.is_empty() { &node_address } else { address };
            let port = if service == "db" { 5432 } else { 6379 };
            let check_id = pick(rng, &["", check_id]);
            let mut checks = [
                json!({"id": check_id, "tcp": format!("{host}:{port}"), "interval": pick(rng, &["5s", "10s"])}),
                json!({"http": format!("http://{host}:{port}/"), "interval": "5s"}),
            ];
            rng.shuffle(&mut checks);
            json!({"id": id, "name": service, "address": address, "port": port, "checks": checks})
        }));
        json!({"Kind": "external-node", "Name": name, "Address": node_address, "Services": services})
    };
    names.into_iter().enumerate().map(node).collect()
}

/// A service, the address and port of an instance, and whether it passes.
type Instances = BTreeSet<(&'static str, String, bool)>;

/// Panics if a check has the result of another target.
fn instances(ip: Ipv4Addr) -> Instances {
    let mut instances = Instances::new();
    for service in SERVICES {
        for row in request(ip, "GET", &format!("/v1/health/service/{service}"), "").as_array().unwrap() {
            let checks = row["Checks"].as_array().unwrap();
            for check in checks.iter().filter(|check| check["Output"] != "") {
                assert_eq!(check["Output"], target(check), "{row}");
            }
            let own = row["Service"]["Address"].as_str().filter(|address| !address.is_empty());
            let address =
                format!("{}:{}", own.or_else(|| row["Node"]["Address"].as_str()).unwrap(), row["Service"]["Port"]);
            instances.insert((service, address, checks.iter().all(|check| check["Status"] == "passing")));
        }
    }
    instances
}

fn target(check: &Value) -> &str {
    check["Definition"].get("TCP").unwrap_or_else(|| &check["Definition"]["HTTP"]).as_str().unwrap()
}

/// Writes a result for each check, as monitors would. All checks of one host have the same.
fn monitor(ip: Ipv4Addr, rng: &mut Rng) {
    let mut hosts = BTreeMap::new();
    let checks = request(ip, "GET", "/v1/health/state/any?filter=ServiceID!=%22%22", "");
    for mut check in checks.as_array().unwrap().clone() {
        let target = target(&check).to_owned();
        let host = target.trim_start_matches("http://").trim_end_matches('/').to_owned();
        check["Status"] = (*hosts.entry(host).or_insert_with(|| pick(rng, &["passing", "critical"]))).into();
        check["Output"] = target.into();
        let body = json!({"Node": check["Node"], "SkipNodeUpdate": true, "Check": check});
        assert_eq!(request(ip, "PUT", "/v1/catalog/register", &body.to_string()), true);
    }
}

#[tokio::test]
async fn a_result_follows_its_target_and_no_step_empties_a_service_that_keeps_a_healthy_one() {
    let seed = seed(1);
    println!("LICTOR_SEED={seed}");
    let mut rng = Rng::new(seed);
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;

    let mut kept = 0;
    for round in 0..ROUNDS {
        let (code, plan, states) = observe_steps(&agent, &directory(&cluster, round, &nodes(&mut rng)), instances);
        assert_eq!(code, 0, "{plan}");
        let [before, after] = [&states[0], &states[states.len() - 1]];
        for instance @ (service, address, passes) in states.iter().flatten() {
            assert!(!passes || before.contains(instance), "{service} passes at {address} unchecked:\n{plan}");
        }

        for (service, address, _) in before.iter().filter(|(.., passes)| *passes) {
            assert!(!after.contains(&(service, address.clone(), false)), "{address} has lost its result:\n{plan}");
            if after.contains(&(service, address.clone(), true)) {
                kept += 1;
                let is_served = |state: &Instances| state.iter().any(|(name, _, passes)| name == service && *passes);
                assert!(states.iter().all(is_served), "{service} was empty: {states:?}\n{plan}");
            }
        }
        monitor(agent.ip, &mut rng);
    }
    assert!(kept > ROUNDS / 4, "{kept}");
}

fn intentions(rng: &mut Rng) -> Vec<Value> {
    let entries = ["db", "cache", "*"].map(|name| {
        let sources = some(rng, &["a", "b", "*"]);
        let sources = sources.iter().map(|source| json!({"Name": source, "Action": pick(rng, &["allow", "deny"])}));
        json!({"Kind": "service-intentions", "Name": name, "Sources": Vec::from_iter(sources)})
    });
    entries.into_iter().filter(|entry| entry["Sources"] != json!([])).collect()
}

fn denied(ip: Ipv4Addr) -> BTreeSet<(&'static str, &'static str)> {
    let pairs = CALLERS.into_iter().flat_map(|caller| SERVICES.map(|service| (caller, service)));
    let is_denied = |(caller, service): &(&str, &str)| {
        let uri = format!("spiffe://11111111-2222-3333-4444-555555555555.consul/ns/default/dc/dc1/svc/{caller}");
        let body = json!({"Target": service, "ClientCertURI": uri}).to_string();
        !request(ip, "POST", "/v1/agent/connect/authorize", &body)["Authorized"].as_bool().unwrap()
    };
    pairs.filter(is_denied).collect()
}

#[tokio::test]
async fn a_caller_that_is_denied_before_and_after_is_denied_throughout() {
    let seed = seed(1);
    println!("LICTOR_SEED={seed}");
    let mut rng = Rng::new(seed);
    for policy in ["allow", "deny"] {
        let cluster = Cluster::new();
        let agent = dev_agent(&cluster, &[&format!("-hcl=default_intention_policy = {policy:?}")]).await;
        for round in 0..ROUNDS {
            let (code, plan, states) =
                observe_steps(&agent, &directory(&cluster, round, &intentions(&mut rng)), denied);
            assert!(code == 0 || (states.len() == 1 && plan.contains("Apply in two steps")), "{plan}");
            let always = &states[0] & &states[states.len() - 1];
            assert!(states.iter().all(|state| always.is_subset(state)), "{states:?}\n{plan}");
        }
    }
}

#[tokio::test]
async fn denials_that_change_places_need_two_steps() {
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let apply = |round, of_db: &[&str], of_all: &str| {
        let entry = |name, callers: &[&str]| {
            let sources = Vec::from_iter(callers.iter().map(|caller| json!({"Name": caller, "Action": "deny"})));
            json!({"Kind": "service-intentions", "Name": name, "Sources": sources})
        };
        observe_steps(&agent, &directory(&cluster, round, &[entry("db", of_db), entry("*", &[of_all])]), denied)
    };

    assert_eq!(apply(0, &["a"], "b").0, 0);
    let (code, error, states) = apply(1, &["b"], "a");
    assert_eq!((code, states.len()), (1, 1));
    assert_has(&error, &["Nothing was written", "Apply in two steps"]);
    assert_eq!([apply(2, &["a", "b"], "b").0, apply(3, &["b"], "a").0], [0, 0]);
}
