//! A monitor and a minimum in a production cluster. `.ci/health/run` tests them with faults and real databases.

use crate::support::cluster::{lictor, until};
use crate::support::dig;
use crate::support::endpoint::Endpoint;
use crate::support::production::Secure;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_external_instance_is_checked_retained_and_explained() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app").await;
    let token = secure.service_token("db").await;
    let ip = secure.cluster.ip(9);
    let endpoint = Endpoint::start(ip).await;
    let config = json!({"monitor": {"allow": [ip]}, "acl": {"tokens": {"monitor": token}}, "dns_config": {"unhealthy": {"db": "all"}}});
    secure.configure(&client, "monitor.json", config).await;
    secure
        .put(
            &client,
            &token,
            "/v1/config",
            json!({"Kind": "service-defaults", "Name": "db", "Meta": {"lictor-min-available": "1"}}),
        )
        .await;
    let definition = json!({"HTTP": format!("http://{}", endpoint.address), "Interval": "1s", "DisableRedirects": true, "Expect": "^", "ScriptArgs": ["false"]});
    let register = async |check: Value| {
        let node = json!({"Node": "ext", "Address": ip, "NodeMeta": {"external-node": "true"}, "Service": {"Service": "db", "Port": 1}, "Check": check});
        secure.send_request(&client, &secure.root, "PUT", "/v1/catalog/register", node).await.0
    };
    assert_eq!(register(json!({"Name": "up", "Definition": {"HTTP": "http://a", "Expect": "("}})).await, 400);
    assert_eq!(register(json!({"Name": "up", "ServiceID": "db", "Definition": definition})).await, 200);
    let get = async |path| {
        serde_json::from_str::<Value>(&secure.send_request(&client, &secure.root, "GET", path, Value::Null).await.1)
            .unwrap()
    };
    let passing = async || get("/v1/health/service/db?passing").await.get(0).cloned();
    assert_eq!(until("it passes", &passing).await["Checks"][0]["Definition"], definition);

    endpoint.answers(500);
    let entry =
        until("it is retained", async || Some(passing().await.unwrap()).filter(|entry| entry["Checks"] == json!([])))
            .await;
    assert_eq!(get("/v1/health/service/db").await[0]["Checks"], entry["Retained"]);
    for (command, expected) in [
        ("health TOKEN db", "critical, retained"),
        ("health TOKEN db", "ext/up: app critical"),
        ("check votes TOKEN", "500"),
        ("troubles TOKEN", "Below its minimum"),
        ("doctor TOKEN db", "1 of 1 instances retained"),
    ] {
        let (_, out, error) = lictor(
            Some(&client),
            &command.replace("TOKEN", &format!("-token={}", secure.root)).split(' ').collect::<Vec<_>>(),
        );
        assert!(out.contains(expected), "{command}: {out}{error}");
    }
    assert_eq!(secure.send_request(&client, "", "GET", "/v1/health/votes", Value::Null).await.1, "[]");

    let ports = async || dig::ports(secure.cluster.ip(4), "db").await;
    assert_eq!(ports().await, Some(vec![1]));
    register(json!({"CheckID": "_node_maintenance"})).await;
    until("maintenance removes it", async || ports().await.filter(Vec::is_empty)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_registers_a_monitored_service_and_may_be_repeated() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app").await;
    let ip = secure.cluster.ip(9);
    let endpoint = Endpoint::start(ip).await;
    let run = |command: &str| {
        let command = command.replace("TOKEN", &format!("-token={}", secure.root));
        let (_, output, error) = lictor(Some(&client), &command.split(' ').collect::<Vec<_>>());
        output + &error
    };
    let register = |node: &str| {
        let flags = format!("-node={node} -address={ip} -name=db -port=1 -check=http://{}", endpoint.address);
        run(&format!("services register TOKEN {flags}"))
    };
    assert_eq!(register("db1"), "Registered service: db\n");
    until("the agent's node", async || run("catalog nodes TOKEN").contains("app").then_some(())).await;
    assert!(register("app").contains("is not external"));
    until("the finding", async || run("doctor TOKEN db").contains("has never run").then_some(())).await;

    let token = secure.service_token("db").await;
    let config = json!({"monitor": {"allow": [ip]}, "acl": {"tokens": {"monitor": token}}});
    secure.configure(&client, "monitor.json", config).await;
    until("it passes", async || dig::ports(client.ip, "db").await.filter(|ports| *ports == [1])).await;
    let checks = async || secure.admin_request("GET", "/v1/health/checks/db", Value::Null).await;
    let before = checks().await;
    assert_eq!(register("db1"), "Registered service: db\n");
    assert_eq!(checks().await, before);

    let external = |check: Value| json!({"Node": "db1", "SkipNodeUpdate": true, "Check": check});
    let local = |id: &str, tcp: &str| json!({"ID": id, "Name": "a", "TCP": tcp, "Interval": "1s"});
    for (path, body, reason) in [
        ("catalog/register", external(json!({"CheckID": "_Reachable:web", "ServiceID": "db"})), "reserved"),
        ("catalog/register", external(json!({"Name": "a", "Definition": {"TCP": "redis://:a@b"}})), "monitor.logins"),
        ("agent/check/register", local("_retained:web", ":1"), "reserved"),
        ("agent/check/register", local("a", "postgres://a:b@c"), "password"),
    ] {
        let (status, text) = secure.send_request(&client, &secure.root, "PUT", &format!("/v1/{path}"), body).await;
        assert!(status >= 400 && text.contains(reason), "{path}: {status} {text}");
    }
}
