//! The audit log.

use crate::support::cluster::{Cluster, send_request, until};
use serde_json::json;

const SECRET: &str = "6d7f0c11-3c3c-4c3c-8c3c-3c3c3c3c3c3c";

fn acl() -> String {
    format!("-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{SECRET}\" }} }}")
}

fn audit(cluster: &Cluster) -> String {
    let path = cluster.dir.join("audit.json");
    format!("-hcl=audit {{ enabled = true sink \"all\" {{ type = \"file\" path = {path:?} }} }}")
}

fn log(cluster: &Cluster) -> String {
    let files = std::fs::read_dir(&cluster.dir).expect("the test's folder").flatten().map(|entry| entry.path());
    let file = files.into_iter().find(|path| path.display().to_string().contains("audit-")).expect("an audit log");
    std::fs::read_to_string(file).expect("a text")
}

#[tokio::test]
async fn a_request_that_waited_for_the_leader_has_its_accessor() {
    let cluster = Cluster::new();
    let leader = cluster.agent(1, "s1", &["-server", "-bootstrap", &acl()]);
    let late = cluster.agent(2, "s2", &["-server", &acl(), &audit(&cluster)]);
    cluster.leader(std::slice::from_ref(&leader)).await;
    cluster.up(&late).await;
    let token = until("the token", async || {
        let (status, body) = cluster.get(&leader, &format!("/v1/acl/token/self?token={SECRET}")).await.ok()?;
        (status == 200).then(|| serde_json::from_str::<serde_json::Value>(&body).expect("JSON"))
    })
    .await;
    let join = format!("/v1/agent/join/{}", cluster.ip(2));
    let body = json!(1);
    let policy = "/v1/acl/policy/11111111-3c3c-4c3c-8c3c-3c3c3c3c3c3c";
    let (missing, written, joined) = tokio::join!(
        send_request(&cluster, &late, SECRET, "GET", policy, &body),
        send_request(&cluster, &late, SECRET, "PUT", "/v1/kv/early", &body),
        send_request(&cluster, &leader, SECRET, "PUT", &join, &body)
    );
    assert_eq!((missing.0, written.0, joined.0), (404, 200, 200), "{missing:?} {written:?}");
    let text = log(&cluster);
    for path in ["/v1/kv/early", policy] {
        let line = text.lines().find(|line| line.contains(path)).expect("a line");
        assert!(line.contains(token["AccessorID"].as_str().expect("an accessor")), "{line}");
    }
}

#[tokio::test]
async fn each_request_is_a_line_without_secrets() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "dev1", &["-dev", &acl(), &audit(&cluster)]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let put = async |key: &str, token: &str| {
        let response =
            cluster.http.put(agent.url(&format!("/v1/kv/{key}?token={token}"))).body("a private value").send().await;
        response.expect("answered").status().as_u16()
    };
    until("the token", async || (put("mine", SECRET).await == 200).then_some(())).await;
    assert_eq!((put("theirs", "").await, put("theirs", "unknown").await), (403, 403));
    let key = lictor_api::acl::jwt::Signer::new().unwrap().public_pem();
    let method = json!({"Name": "ci", "Type": "jwt", "Config": {"JWTValidationPubKeys": [key]}});
    let cases = [
        (SECRET, "PUT", "/v1/acl/auth-method", method, 200, true),
        ("", "POST", "/v1/acl/login", json!({"AuthMethod": "ci", "BearerToken": "a.b.c"}), 500, false),
        ("", "PUT", "/v1/txn", json!([{"KV": {"Verb": "delete", "Key": "a"}}]), 409, false),
        ("unknown", "PUT", "/v1/event/fire/a", json!(1), 500, false),
        (SECRET, "PUT", "/v1/snapshot", json!("no archive"), 500, true),
    ];
    send_request(&cluster, &agent, SECRET, "PUT", &format!("/v1/acl/destroy/{SECRET}"), &json!(1)).await;
    for (token, method, path, body, status, _) in &cases {
        assert_eq!(send_request(&cluster, &agent, token, method, path, body).await.0, *status, "{path}");
    }
    let text = log(&cluster);
    let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    for (_, _, path, _, status, allowed) in cases {
        let line = lines.iter().find(|line| line["path"] == path).expect("a line");
        assert!(line["status"] == status && line["allowed"] == allowed, "{line}");
    }
    let of = |path: &str, allowed: bool| {
        let fits = |line: &&serde_json::Value| line["path"] == path && line["allowed"] == allowed;
        lines.iter().filter(fits).map(|line| line["client"].as_str().expect("a client").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(of("/v1/kv/theirs", false), ["anonymous", "unknown token"]);
    assert_eq!(of("/v1/kv/mine", true).last().map(String::len), Some(36), "an accessor: {text}");
    assert!(!text.contains(SECRET) && !text.contains("a private value"), "{text}");
}

#[tokio::test]
async fn a_request_that_waited_for_its_token_at_a_client_agent_has_its_accessor() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "s1", &["-server", "-bootstrap", &acl()]);
    let client = cluster.agent(2, "c1", &[&acl(), &audit(&cluster)]);
    cluster.up(&client).await;
    let token = until("the token", async || {
        let (_, body) = cluster.get(&server, &format!("/v1/acl/token/self?token={SECRET}")).await.ok()?;
        serde_json::from_str::<serde_json::Value>(&body).ok()
    })
    .await;
    let join = format!("/v1/agent/join/{}", client.ip);
    let body = json!({"Name": "web"});
    let (registered, joined) = tokio::join!(
        send_request(&cluster, &client, SECRET, "PUT", "/v1/agent/service/register", &body),
        send_request(&cluster, &server, SECRET, "PUT", &join, &body)
    );
    assert_eq!((registered.0, joined.0), (200, 200), "{registered:?}");
    assert!(log(&cluster).contains(token["AccessorID"].as_str().unwrap()), "{}", log(&cluster));
}
