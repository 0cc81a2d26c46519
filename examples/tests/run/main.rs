//! Runs each sample as a program against real agents, and checks its output.
#![expect(clippy::unwrap_used, reason = "tests")]

mod recipes;

use lictor_harness::cluster::{Agent, Cluster, TIMEOUT, until};
use lictor_harness::example::{check, example, output};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::process::Child;

/// One durable server.
async fn one() -> (Cluster, Agent) {
    let cluster = Cluster::new().unwrap();
    let agent = cluster.servers(1).await.unwrap().remove(0);
    (cluster, agent)
}

/// The passing instances of a service, once there is this number of them. Uses blocking queries.
async fn passing(cluster: &Cluster, agent: &Agent, service: &str, count: usize) -> Vec<Value> {
    let mut index = "0".to_owned();
    until(&format!("{count} instances of {service}"), async || {
        let url = agent.url(&format!("/v1/health/service/{service}?passing&wait=10s&index={index}"));
        let response = cluster.http.get(url).send().await.ok()?;
        index = response.headers()["x-consul-index"].to_str().ok()?.to_owned();
        let found: Vec<Value> = response.json().await.ok()?;
        (found.len() == count).then_some(found)
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn register_is_found_and_says_goodbye() {
    let (cluster, agent) = one().await;
    let text = output(example("register", Some(&agent), &[]), 1).await;
    check(&text, &["registered greeter-", "found \"greeter-", "deregistered greeter-"]);
    assert_eq!(cluster.get(&agent, "/v1/agent/services").await.unwrap(), "{}");
}

#[tokio::test]
async fn report_names_the_instance_that_fails() {
    let (cluster, agent) = one().await;
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    // The agent's own HTTP port is an instance that responds.
    for (id, address, port) in [("gone", gone.ip().to_string(), gone.port()), ("alive", agent.ip.to_string(), 8500)] {
        let service = json!({"ID": id, "Name": "web", "Address": address, "Port": port});
        cluster.put(&agent, "/v1/agent/service/register", service.to_string()).await.unwrap();
    }
    passing(&cluster, &agent, "web", 2).await;
    check(&output(example("report", Some(&agent), &["web"]), 1).await, &["reported 1 of 2 instances"]);
    let troubles = cluster.get(&agent, "/v1/health/troubles").await.unwrap();
    check(&troubles, &["gone on ", "fails for 1 of 1 reporting nodes: no connection (5 of 5 requests failed)"]);
}

#[tokio::test]
async fn srv_lookup_spreads_over_those_that_answer() {
    let (cluster, agent) = one().await;
    let listeners = [TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap()];
    let [heavy, light] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
    // The third instance is registered, but nothing listens there any more.
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    for (address, weight) in [(heavy, 10), (light, 10), (gone, 1)] {
        let service = json!({
            "ID": format!("web-{}", address.port()), "Name": "web", "Address": address.ip(), "Port": address.port(),
            "Weights": {"Passing": weight, "Warning": 1},
        });
        cluster.put(&agent, "/v1/agent/service/register", service.to_string()).await.unwrap();
    }
    passing(&cluster, &agent, "web", 3).await;
    let text = output(example("srv_lookup", Some(&agent), &["web"]), 1).await;
    for (address, weight) in [(heavy, 10), (light, 10), (gone, 1)] {
        check(&text, &[&format!("web.service.consul. is at {address}, priority 1, weight {weight}")]);
    }
    // With equal weights, the probability that all twenty connections go to one instance is one in half a million.
    check(&text, &[&format!("connections went to {heavy}")]);
    check(&text, &[&format!("connections went to {light}")]);
    assert!(!text.contains(&format!("connections went to {gone}")), "{text}");
}

/// Starts a sidecar, and waits until it prints its address.
async fn sidecar(agent: &Agent, args: &[&str]) -> (Child, String) {
    let mut child = example("sidecar", Some(agent), args).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let line = tokio::time::timeout(TIMEOUT, lines.next_line()).await.unwrap().unwrap().unwrap();
    let (_, url) = line.split_once(" serves ").unwrap_or_else(|| panic!("{line:?} says where it serves"));
    child.stdout = Some(lines.into_inner().into_inner());
    (child, url.to_owned())
}

#[tokio::test]
async fn sidecar_finds_its_upstream_and_leaves_on_sigterm() {
    let (cluster, agent) = one().await;
    let (mut api, _) = sidecar(&agent, &["api"]).await;
    let (_web, url) = sidecar(&agent, &["web", "api"]).await;
    passing(&cluster, &agent, "api", 1).await;
    passing(&cluster, &agent, "web", 1).await;
    let answer = cluster.http.get(&url).send().await.unwrap().text().await.unwrap();
    check(&answer, &["web at 127.0.0.1:", ", through api at 127.0.0.1:"]);

    kill(Pid::from_raw(api.id().unwrap().cast_signed()), Signal::SIGTERM).unwrap();
    let status = tokio::time::timeout(TIMEOUT, api.wait()).await.expect("it ends in time").unwrap();
    assert!(status.success(), "{status}");
    let mut text = String::new();
    api.stdout.take().unwrap().read_to_string(&mut text).await.unwrap();
    check(&text, &["deregistered"]);
    passing(&cluster, &agent, "api", 0).await;
    let answer = cluster.http.get(&url).send().await.unwrap();
    assert_eq!(answer.status(), 502);
    check(&answer.text().await.unwrap(), &["api did not answer: "]);
    let nobody = example("srv_lookup", Some(&agent), &["api"]).stderr(Stdio::piped()).output().await.unwrap();
    assert!(!nobody.status.success());
    check(&String::from_utf8(nobody.stderr).unwrap(), &["api.service.consul. has no healthy instance"]);
}

#[tokio::test]
async fn three_servers_shows_a_failover() {
    let text = output(example("three_servers", None, &[]), 2).await;
    check(
        &text,
        &[
            "Three servers, at 127.",
            " leads, ",
            "server1 knows: db is at 127.",
            "server3 knows: db is at 127.",
            "has written color = red",
            "kill -9 server",
            "Writes stood still for ",
            " leads now.",
            "it knows: color = blue",
        ],
    );
}
