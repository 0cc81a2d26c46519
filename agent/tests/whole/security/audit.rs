//! The audit log.

use crate::support::cluster::{Agent, Cluster, send_request, until, write};
use crate::support::production::Secure;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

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
        (status == 200).then(|| serde_json::from_str::<Value>(&body).expect("JSON"))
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
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    for (_, _, path, _, status, allowed) in cases {
        let line = lines.iter().find(|line| line["path"] == path).expect("a line");
        assert!(line["status"] == status && line["allowed"] == allowed, "{line}");
    }
    let of = |path: &str, allowed: bool| {
        let fits = |line: &&Value| line["path"] == path && line["allowed"] == allowed;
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
        serde_json::from_str::<Value>(&body).ok()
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

/// The lines of one series of the log in a data directory.
fn series(agent: &Agent, name: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(agent.dir.join(format!("audit/{name}.json"))).unwrap_or_default();
    text.split_inclusive('\n')
        .filter(|line| line.ends_with('\n'))
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invited_agent_logs_who_has_changed_what_and_nothing_routine() {
    let secure = Secure::new(1).await;
    let mut client = secure.client(4, "app").await;
    let send = async |method: &str, path: &str, body: Value| {
        let (status, response) = secure.send_request(&client, &secure.root, method, path, body).await;
        assert_eq!(status, 200, "{path}: {response}");
        serde_json::from_str::<Value>(&response).unwrap_or_default()
    };

    let policy = send("PUT", "/v1/acl/policy", json!({"name": "billing"})).await;
    send("DELETE", &format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap()), Value::Null).await;
    let token = send("PUT", "/v1/acl/token", json!({"SecretID": SECRET})).await;
    send("PUT", "/v1/connect/intentions/exact?source=web&destination=pay", json!({"Action": "allow"})).await;
    let operations = [("get-or-empty", "read"), ("set", "a\nb"), ("delete-tree", "old/")];
    let operations = operations.map(|(verb, key)| json!({"KV": {"Verb": verb, "Key": key, "Value": "aHVudGVyMg=="}}));
    send("PUT", "/v1/txn", json!(operations)).await;
    send("DELETE", "/v1/kv/tmp/?recurse", Value::Null).await;
    send("PUT", "/v1/agent/service/register", json!({"Name": "web", "Check": {"TTL": "1m"}})).await;

    send("PUT", "/v1/agent/check/pass/service:web", Value::Null).await;
    send("PUT", "/v1/txn", json!(operations[..1])).await;
    send("PUT", "/v1/kv/unchanged?cas=1", json!(1)).await;
    send("POST", "/v1/internal/acl/authorize", json!([])).await;
    for (token, path) in
        [(SECRET, "/v1/kv/denied"), ("unknown", "/v1/nothing"), ("", "/v1/agent/check/pass/service:web")]
    {
        assert_ne!(secure.send_request(&client, token, "PUT", path, json!(1)).await.0, 200);
    }
    // Any token can cause a 500, so that must not displace changes.
    assert_eq!(secure.send_request(&client, SECRET, "PUT", "/v1/catalog/register", json!({})).await.0, 500);
    until("the failure", async || (series(&client, "other").len() == 1).then_some(())).await;
    let accessor = send("GET", "/v1/acl/token/self", Value::Null).await["AccessorID"].take();

    let denials =
        until("the denial", async || Some(series(&client, "denials")).filter(|lines| !lines.is_empty())).await;
    assert_eq!(
        (denials.len(), &denials[0]["client"], &denials[0]["allowed"]),
        (1, &token["AccessorID"], &json!(false))
    );
    until("all changes", async || (series(&client, "changes").len() >= 7).then_some(())).await;
    client.stop().await;
    client.start();
    secure.cluster.up(&client).await;

    let changes = series(&client, "changes");
    assert!(changes.iter().all(|line| line["client"] == accessor), "{changes:?}");
    let subjects = changes.iter().flat_map(|line| line["subjects"].as_array().unwrap());
    let shown =
        |subject: &Value| ["action", "kind", "name"].map(|field| subject[field].as_str().unwrap_or("-")).join(" ");
    let mut subjects = Vec::from_iter(subjects.map(shown));
    subjects.sort();
    let expected = [
        "delete acl-policy billing",
        "delete key-prefix old/",
        "delete key-prefix tmp/",
        "write acl-policy billing",
        "write acl-token -",
        "write intention web => pay",
        "write key a\nb",
        "write service web",
    ];
    assert_eq!(subjects, expected);
    let text = json!(changes).to_string();
    assert!(
        text.contains(token["AccessorID"].as_str().unwrap()) && !text.contains(SECRET) && !text.contains("aHVudGVyMg")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_logs_the_writes_that_are_under_way() {
    let cluster = Cluster::new();
    let server = cluster.agent(1, "s1", &["-server", "-bootstrap"]);
    let join = format!("-retry-join={}", server.ip);
    let mut client = cluster.agent(2, "c1", &[&join, "-hcl=audit { enabled = true } leave_on_terminate = false"]);
    until("a write", async || (cluster.put(&client, "/v1/kv/first", "").await.ok()?.0 == 200).then_some(())).await;

    // A registration takes effect at once, and its response then waits for the server.
    server.signal(Signal::SIGSTOP);
    let path = "/v1/agent/service/register";
    tokio::spawn(cluster.http.put(client.url(path)).body(r#"{"Name": "late"}"#).send());
    until("the service", async || (cluster.get(&client, "/v1/agent/service/late").await.ok()?.0 == 200).then_some(()))
        .await;
    client.stop().await;

    assert!(series(&client, "changes").iter().any(|line| line["path"] == path), "{}", client.log());
}

#[tokio::test]
async fn lost_lines_raise_a_condition() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "s1", &["-server", "-bootstrap", "-hcl=audit { enabled = true }"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    std::fs::remove_dir_all(agent.dir.join("audit")).unwrap();
    write(&agent.dir.join("audit"), "no directory");
    until("the condition", async || {
        cluster.put(&agent, "/v1/kv/key", "").await.ok()?;
        cluster.get(&agent, "/v1/health/troubles").await.ok()?.1.contains("audit-lost").then_some(())
    })
    .await;
}
