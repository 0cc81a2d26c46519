//! The server port of a production cluster.

pub mod client;
mod table;

use crate::support::cluster::{Agent, until};
use crate::support::production::Secure;
use client::{Port, certificate_of, contains, hello};
use lictor_api::ca::agents::{self, CertificateOptions, PemPair};
use lictor_api::http::route::ServedBy;
use lictor_api::http::routes::ROUTES;
use lictor_api::rpc::{RowsRequest, encode};
use lictor_catalog::{
    Check, Command, Deregister, Node, Outcome, Refusal, Register, Scope, Service, Txn, TxnLook, TxnOp,
};
use lictor_runtime::body::frame;
use serde_json::{Value, json};
use uuid::Uuid;

/// The service on the node `db1`.
const SECRET: &str = "payroll";
const DB1: Uuid = Uuid::from_u128(0xdb1);

/// A cluster with the node `db1`, and the client agent `web1`.
async fn cluster(servers: u8) -> (Secure, Agent) {
    let secure = Secure::new(servers).await;
    let node = json!({"ID": DB1, "Node": "db1", "Address": "127.0.0.99", "Service": {"Service": SECRET}});
    secure.admin_request("PUT", "/v1/catalog/register", node).await;
    let client = secure.client(9, "web1").await;
    (secure, client)
}

fn on_node(node: &str) -> Register {
    Register { node: Node { name: node.into(), ..Node::default() }, skip_node_update: true, ..Register::default() }
}

pub fn registration(node: &str, service: &str) -> Command {
    let service = Service { name: service.into(), ..Service::default() };
    Command::Register(Box::new(Register { service: Some(service), ..on_node(node) }))
}

fn denial(outcome: Outcome) -> String {
    let Outcome::Refused(Refusal::Denied { why, .. }) = outcome else { panic!("not denied: {outcome:?}") };
    why
}

async fn shows(port: &Port, scope: Scope, token: &str, word: &str) -> bool {
    let request = RowsRequest { scope, known: None, token: token.to_owned(), current: false };
    let (status, rows) = port.post("/part/3", encode(&request)).await;
    assert_eq!(status, 200);
    contains(&rows, word)
}

/// Waits until the server ends a stream.
pub async fn closed(mut stream: reqwest::Response) {
    assert_eq!(stream.status(), 200);
    loop {
        match stream.chunk().await {
            Ok(Some(_)) => {}
            Err(error) if error.is_timeout() => panic!("the stream is still open"),
            Ok(None) | Err(_) => return,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_port_accepts_only_what_agents_send() {
    let (secure, client) = cluster(1).await;
    let port = Port::open(&secure, Some(&certificate_of(&client)), "web1").await;
    let root = &secure.root;
    let keys = Command::Txn(Txn { fence: None, ops: vec![TxnOp::Look(TxnLook::Tree(String::new()))] });
    for (command, reason) in [
        (keys, "agents do not submit this command"),
        (Command::Deregister(Deregister::Node("web1".into())), "agents do not submit this command"),
        (Command::Deregister(Deregister::Service("db1".into(), SECRET.into())), "valid only for node"),
        (registration("db1", "web"), "valid only for node"),
        (registration("web1", ""), "Must provide service name"),
        (registration("web1", &"x".repeat(1 << 20)), "too large"),
    ] {
        let why = denial(port.submit(root, command).await);
        assert!(why.contains(reason), "{why}");
    }

    // Without an id, this check would replace the node's own.
    let service = Some(Service { name: "web".into(), ..Service::default() });
    let checks = vec![Check { name: "serfHealth".to_owned(), service_id: "web".into(), ..Check::default() }];
    until("serfHealth", async || shows(&port, Scope::Node("web1".to_owned()), "", "serfHealth").await.then_some(()))
        .await;
    let command = Command::Register(Box::new(Register { service, checks, ..on_node("web1") }));
    assert!(denial(port.submit(&secure.service_token("web").await, command).await).contains("node:write"));

    for route in ROUTES.iter().filter(|route| route.served_by == ServedBy::Agent) {
        let path = route.pattern.template().replace(['{', '}'], "");
        let (status, text) = port.call(root, route.method.as_str(), &path, &Value::Null).await;
        assert!(status == 403 && text.contains("its own HTTP ports"), "{path}: {status} {text}");
    }
    assert_eq!(port.call("", "POST", "/v1/acl/login", &json!("x".repeat(3 << 20))).await.0, 413);
    // The client agent may have a higher limit than the server.
    let large = json!(vec![json!({"KV": {"Verb": "set", "Key": "a", "Value": "AAAA".repeat(100_000)}}); 3]);
    assert_eq!(port.call("", "PUT", "/v1/txn", &large).await.0, 413);
    assert_eq!(port.call(root, "PUT", "/v1/txn", &large).await.0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_read_by_its_own_certificate_or_by_a_token() {
    let (secure, client) = cluster(1).await;
    assert_eq!(Port::open(&secure, Some(&certificate_of(&client)), "db1").await.hello, 403);

    let token = secure.token("db1", r#"node "db1" { policy = "write" }"#).await;
    let port =
        Port::open_at(&secure, &secure.servers[0], Some(&secure.certificate("-client")), hello("db1", DB1)).await;
    let db1 = || Scope::Node("db1".to_owned());
    assert!(!shows(&port, db1(), "", SECRET).await, "the node's id is no credential");
    assert!(shows(&port, db1(), &token, SECRET).await);

    let query = json!({"Name": "public", "Token": secure.root, "Service": {"Service": SECRET, "Tags": ["public"]}});
    secure.admin_request("POST", "/v1/query", query).await;
    assert!(!shows(&port, Scope::Prepared("public".to_owned()), "", "db1").await, "the query leaves this instance out");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_ends_with_its_certificate() {
    let secure = Secure::new(1).await;
    let read = |name: &str| std::fs::read_to_string(secure.folder.join("operator").join(name)).unwrap();
    let ca = PemPair { certificate: read("consul-agent-ca.pem"), key: read("consul-agent-ca-key.pem") };
    let new = CertificateOptions {
        names: vec!["client.dc1.consul".to_owned()],
        addresses: Vec::new(),
        days: 1,
        for_agents: true,
    };
    let almost_a_day_ago = lictor_runtime::os::clock::unix_ms() / 1000 - 24 * 3600 + 8;
    let PemPair { certificate, key } = agents::certify(&new, &ca, almost_a_day_ago).unwrap();
    let port = Port::open(&secure, Some((certificate + &key).as_bytes()), "web1").await;
    closed(port.stream("/subscribe/5", frame(&encode(&""))).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_without_a_token_add_nothing_to_the_log_and_learn_nothing_from_errors() {
    let (secure, client) = cluster(1).await;
    let anonymous =
        async |method: &str, path: &str, body: Value| secure.send_request(&client, "", method, path, body).await;
    let index = async || {
        let raft = secure.admin_request("GET", "/v1/operator/raft/configuration", Value::Null).await;
        serde_json::from_str::<Value>(&raft).unwrap()["Index"].as_u64().unwrap()
    };
    let query = json!({"Session": DB1, "Service": {"Service": "web"}});
    for (method, path, body, status) in [
        ("PUT", format!("/v1/session/destroy/{DB1}"), Value::Null, 200),
        ("PUT", format!("/v1/session/renew/{DB1}"), Value::Null, 404),
        ("POST", "/v1/query".to_owned(), query.clone(), 500),
        ("PUT", format!("/v1/query/{DB1}"), query, 500),
        ("DELETE", format!("/v1/query/{DB1}"), Value::Null, 500),
        ("PUT", "/v1/acl/bootstrap".to_owned(), Value::Null, 403),
        ("PUT", "/v1/catalog/register".to_owned(), json!({"Node": "db1", "SkipNodeUpdate": true}), 403),
    ] {
        let before = index().await;
        for _ in 0..30 {
            assert_eq!(anonymous(method, &path, body.clone()).await.0, status, "{method} {path}");
        }
        // The agents write a few entries of their own.
        assert!(index().await - before < 30, "{method} {path}");
    }

    secure.admin_request("PUT", &format!("/v1/kv/{SECRET}"), json!(1)).await;
    let probes = async |name: &str| {
        let check = json!({"Node": "db1", "SkipNodeUpdate": true, "Check": {"Name": "c", "ServiceID": name}});
        let mut responses = vec![anonymous("PUT", "/v1/catalog/register", check).await];
        for verb in ["get", "check-index", "check-session", "check-not-exists", "cas"] {
            let txn = json!([{"KV": {"Verb": verb, "Key": name}}, {"KV": {"Verb": "nonsense", "Key": "a"}}]);
            responses.push(anonymous("PUT", "/v1/txn", txn).await);
        }
        format!("{responses:?}").replace(name, "NAME")
    };
    assert_eq!(probes(SECRET).await, probes("absent").await);
}
