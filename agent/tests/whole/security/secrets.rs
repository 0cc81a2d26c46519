//! Secrets are shown only to those who may write them.

use crate::support::cluster::{Agent, lictor, until};
use crate::support::production::Secure;
use serde_json::{Value, json};

const SECRETS: [&str; 4] = ["swordfish", "marlin", "tuna", "haddock"];

async fn register_external_check(secure: &Secure) {
    let definition = json!({
        "HTTP": "http://probe:swordfish@10.0.0.1/", "Header": {"Authorization": ["Bearer marlin"]}, "Method": "POST",
        "Body": "tuna", "ScriptArgs": ["check", "haddock"], "Interval": "10s",
    });
    let check =
        json!({"CheckID": "up", "Name": "up", "ServiceID": "pay", "Status": "passing", "Definition": definition});
    let registration = json!({"Node": "far", "Address": "10.0.0.1", "Service": {"Service": "pay"}, "Check": check});
    secure.admin_request("PUT", "/v1/catalog/register", registration).await;
    secure.admin_request("POST", "/v1/query", json!({"Name": "pay", "Service": {"Service": "pay"}})).await;
}

async fn read(secure: &Secure, agent: &Agent, token: &str, path: &str) -> String {
    let (status, body) = secure.send_request(agent, token, "GET", path, Value::Null).await;
    assert_eq!(status, 200, "{path}: {body}");
    body
}

#[tokio::test]
async fn a_checks_definition_shows_its_secrets_only_to_its_writers() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client").await;
    register_external_check(&secure).await;
    let rules = |service| {
        let reads = ["node", "service", "query"].map(|kind| format!(r#"{kind}_prefix "" {{ policy = "read" }}"#));
        format!(r#"service "{service}" {{ policy = "write" }} {}"#, reads.join(" "))
    };
    let owner = secure.token("pay", &rules("pay")).await;
    let other = secure.token("blog", &rules("blog")).await;

    let paths = [
        "/v1/health/service/pay",
        "/v1/health/service/pay?cached",
        "/v1/health/checks/pay",
        "/v1/health/node/far",
        "/v1/health/state/any",
        "/v1/query/pay/execute",
    ];
    let get = json!({"Check": {"Verb": "get", "Check": {"Node": "far", "CheckID": "up"}}});
    let write = json!({"Service": {"Verb": "set", "Node": "far", "Service": {"Service": "blog"}}});
    for (token, is_shown) in [(&owner, true), (&other, false)] {
        let mut bodies = Vec::new();
        for path in paths {
            bodies.push(read(&secure, &client, token, path).await);
        }
        bodies.push(secure.send_request(&client, token, "PUT", "/v1/txn", json!([get])).await.1);
        if !is_shown {
            bodies.push(secure.send_request(&client, token, "PUT", "/v1/txn", json!([get, write])).await.1);
        }
        for body in bodies {
            assert!(body.contains("10.0.0.1/") && body.contains("Authorization"), "{body}");
            assert_eq!(SECRETS.map(|secret| body.contains(secret)), [is_shown; 4], "{body}");
        }

        // A filter would otherwise confirm a guess.
        for (path, selector) in [("checks", "Definition.HTTP"), ("service", "Checks.Definition.HTTP")] {
            let path = format!("/v1/health/{path}/pay?filter={selector}+not+contains+sword");
            assert_eq!(read(&secure, &client, token, &path).await == "[]", is_shown, "{path}");
        }
    }
}

#[tokio::test]
async fn envoys_admin_api_is_private_if_it_has_a_token() {
    let secure = Secure::new(1).await;
    let server = &secure.servers[0];
    let token = secure.root.clone();
    let web = json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}});
    secure.put(server, &token, "/v1/agent/service/register", web).await;

    let command = ["connect", "envoy", "-bootstrap", "-sidecar-for=web", "-grpc-addr=127.0.0.1:8502", "-token", &token];
    let admin = |more: &[&str]| {
        let (_, bootstrap, error) = lictor(Some(server), &[&command[..], more].concat());
        serde_json::from_str::<Value>(&bootstrap).expect(&error)["admin"]["address"].take()
    };
    assert_eq!(admin(&[])["pipe"]["mode"], 0o600);
    assert_eq!(admin(&["-admin-bind=127.0.0.1:19001"])["socket_address"]["port_value"], 19001);
}

#[tokio::test]
async fn a_locks_session_does_not_name_its_program() {
    let secure = Secure::new(1).await;
    let server = &secure.servers[0];
    until("the server's node", async || {
        read(&secure, server, &secure.root, "/v1/health/node/server1").await.contains("serfHealth").then_some(())
    })
    .await;

    let url = server.url("/v1/session/list");
    let program = format!("curl -s -H 'X-Consul-Token: {}' {url}", secure.root);
    let (_, sessions, error) = lictor(Some(server), &["lock", "-token", &secure.root, "jobs/nightly", &program]);
    assert!(sessions.contains("jobs/nightly") && !sessions.contains(&secure.root), "{sessions}{error}");
}

#[tokio::test]
async fn an_inline_certificate_shows_its_key_only_to_its_writers() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client").await;
    let entry = json!({
        "Kind": "inline-certificate", "Name": "public", "Certificate": "-----BEGIN CERTIFICATE-----",
        "PrivateKey": "-----BEGIN PRIVATE KEY-----swordfish",
    });
    secure.admin_request("PUT", "/v1/config", entry).await;

    for (name, rules, is_shown) in [
        ("reader", r#"mesh = "read""#, false),
        ("writer", r#"mesh = "write""#, true),
        ("replicator", r#"mesh = "read" acl = "write""#, true),
    ] {
        let token = secure.token(name, rules).await;
        for path in ["/v1/config/inline-certificate", "/v1/config/inline-certificate/public"] {
            let body = read(&secure, &client, &token, path).await;
            assert!(body.contains("BEGIN CERTIFICATE"), "{name}: {body}");
            assert_eq!(body.contains("swordfish"), is_shown, "{name}: {body}");
        }
    }
}
