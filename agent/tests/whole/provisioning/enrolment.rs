//! How client agents get their settings and certificates, and lose them.

use crate::security::port::client::{Port, certificate_of};
use crate::security::port::closed;
use crate::support::cluster::{Agent, lictor, until, write};
use crate::support::production::Secure;
use lictor_api::ca::agents::{self, CaOptions};
use lictor_api::rpc::{CertificateRequest, encode};
use lictor_runtime::body::frame;
use serde_json::{Value, json};
use std::fs;

async fn logged(agent: &Agent, text: &str) {
    until(text, async || agent.log().contains(text).then_some(())).await;
}

/// As if the response had been lost.
fn enrol_again(agent: &mut Agent) {
    agent.kill();
    fs::remove_file(agent.dir.join("auto-config.json")).unwrap();
    agent.start();
}

async fn tokens_of(secure: &Secure, node: &str) -> Vec<Value> {
    let tokens: Vec<Value> =
        serde_json::from_str(&secure.admin_request("GET", "/v1/acl/tokens", Value::Null).await).unwrap();
    tokens.into_iter().filter(|token| token["Description"].as_str().unwrap().contains(node)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_admits_one_machine_until_its_token_is_deleted() {
    let secure = Secure::new(3).await;
    let mut first = secure.client(8, "web1").await;
    let tokens = tokens_of(&secure, "web1").await;
    let copy = secure.agent(9, "copy", &secure.config_dir("web1"), &["-node=web1"]);
    logged(&copy, "was used already").await;
    logged(&copy, "repeat `lictor secure join-token` with all flags").await;

    enrol_again(&mut first);
    secure.joined(&first).await;
    assert_eq!(tokens_of(&secure, "web1").await, tokens);

    let certificate = certificate_of(&first);
    let stream =
        Port::open(&secure, Some(&certificate), "web1").await.stream("/subscribe/5", frame(&encode(&""))).await;
    let token = tokens.iter().find(|token| token["NodeIdentities"].is_array()).unwrap();
    secure
        .admin_request("DELETE", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), Value::Null)
        .await;
    closed(stream).await;
    assert_eq!(Port::open(&secure, Some(&certificate), "web1").await.hello, 403);
    enrol_again(&mut first);
    logged(&first, "was used already").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_gets_a_dns_token_that_was_created_too_late_to_be_copied() {
    const SECRET: &str = "5d1c1d0e-7a52-4f0b-9c3e-2b8f6a4d1e07";
    let mut secure = Secure::new(1).await;
    until("the configured tokens", async || tokens_of(&secure, "DNS").await.pop()).await;
    reconfigure(&mut secure, &json!({"acl": {"create_tokens": false, "tokens": {"dns": SECRET}}})).await;
    let mut agent = secure.client(8, "web1").await;

    // The retry puts the token's creation between the attempt to copy it and the response.
    secure.admin_request("PUT", "/v1/acl/token", json!({"SecretID": SECRET})).await;
    enrol_again(&mut agent);
    let settings = until("the settings", async || fs::read_to_string(agent.dir.join("auto-config.json")).ok()).await;
    assert!(settings.contains(SECRET));
}

/// Restarts the only server with more settings.
async fn reconfigure(secure: &mut Secure, config: &Value) {
    write(&secure.folder.join("server1/more.json"), &config.to_string());
    secure.servers[0].kill();
    secure.servers[0].start();
    secure.healthy().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_needs_tls_and_a_credential() {
    let mut secure = Secure::new(1).await;
    let request = |token: &str| {
        let key = lictor_api::ca::authority::generate().unwrap().public;
        let datacenter = "dc1".to_owned();
        let node = "web1".into();
        let token = token.to_owned();
        encode(&CertificateRequest { datacenter, node, key, names: Vec::new(), addresses: Vec::new(), token }).to_vec()
    };
    let acl = json!({"default_policy": "allow", "down_policy": "deny", "token_ttl": "7s"});
    reconfigure(&mut secure, &json!({"acl": acl})).await;
    let client = secure.client(2, "web1").await;
    let (_, own) = secure.send_request(&client, &secure.root, "GET", "/v1/agent/self", Value::Null).await;
    assert!(own.contains(r#""ACLDownPolicy":"deny""#) && own.contains(r#""ACLTokenTTL":"7s""#), "{own}");
    let web = secure.service_token("web").await;
    for token in ["", "anonymous", &web] {
        let (status, text) = secure.post_to_server_port(None, "/certificate", request(token)).await;
        assert!(status == 403 && text.contains("needs a token"), "{status} {text}");
    }

    reconfigure(&mut secure, &json!({"acl": acl, "auto_encrypt": {"allow_tls": true}})).await;
    for (token, expected) in [("", 403), (&web, 200)] {
        assert_eq!(secure.post_to_server_port(None, "/certificate", request(token)).await.0, expected);
    }
    let plain = reqwest::Client::builder().no_proxy().http2_prior_knowledge().build().unwrap();
    let plain = plain.post(format!("http://{}:8300/certificate", secure.servers[0].ip)).body(request(""));
    assert_eq!(plain.send().await.unwrap().status(), 403);

    // Another CA is trusted, and `verify_outgoing` is not set.
    let wrong = secure.folder.join("other-ca.pem");
    write(&wrong, &agents::generate_ca(&CaOptions::default(), 0).unwrap().certificate);
    let tls = format!("-hcl=auto_encrypt {{ tls = true }} tls {{ defaults {{ ca_file = \"{}\" }} }}", wrong.display());
    let agent = secure.cluster.agent(3, "web2", &[&tls, &format!("-retry-join={}", secure.servers[0].ip)]);
    logged(&agent, "no TLS with the server").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invited_agent_follows_its_servers_to_new_addresses() {
    let mut secure = Secure::new(1).await;
    let mut client = secure.client(9, "web1").await;
    let [first, second, third] = [1, 2, 3].map(|host| secure.cluster.ip(host));

    // While it is down, the operator corrects `server_addresses`.
    client.kill();
    secure.servers[0].kill();
    secure.servers[0].start_at(second, &[]);
    let config = secure.config_dir("web1").join("agent.json");
    write(&config, &fs::read_to_string(&config).unwrap().replace(&first.to_string(), &second.to_string()));
    fs::remove_file(client.dir.join("auto-encrypt.pem")).unwrap();
    client.start();
    secure.joined(&client).await;

    // While it runs, it learns of the move by gossip.
    secure.servers[0].kill();
    secure.servers[0].start_at(third, &[client.ip]);
    let settings = client.dir.join("auto-config.json");
    until("the saved address", async || {
        fs::read_to_string(&settings).unwrap().contains(&third.to_string()).then_some(())
    })
    .await;
    client.kill();
    fs::remove_file(client.dir.join("auto-encrypt.pem")).unwrap();
    client.start();
    secure.joined(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_outlasts_a_restore_into_a_new_cluster() {
    let old = Secure::new(1).await;
    let new = Secure::new(1).await;
    // The new cluster's log stays shorter than the old one's.
    for number in 0..100 {
        old.admin_request("PUT", "/v1/kv/a", json!(number)).await;
    }
    let kept = certificate_of(&old.client(8, "kept").await);
    let lost = certificate_of(&old.client(9, "lost").await);
    for token in tokens_of(&old, "lost").await {
        old.admin_request("DELETE", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), Value::Null)
            .await;
    }
    let backup = old.cluster.dir.join("backup").display().to_string();
    for (secure, command) in [(&old, "save"), (&new, "restore")] {
        let token = format!("-token={}", secure.root);
        assert_eq!(lictor(Some(&secure.servers[0]), &["snapshot", command, &token, &backup]).0, 0);
    }
    assert_eq!(Port::open(&new, Some(&kept), "kept").await.hello, 200);
    assert_eq!(Port::open(&new, Some(&lost), "lost").await.hello, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarting_server_does_not_blame_its_agents() {
    let mut secure = Secure::new(1).await;
    let client = secure.client(8, "web1").await;
    let http = secure.tls(Some(&certificate_of(&client))).http2_prior_knowledge().build().unwrap();
    let server = &mut secure.servers[0];
    let url = format!("https://{}:8300/hello", server.ip);
    for _ in 0..5 {
        server.kill();
        server.start();
        // Without pauses, so that a connection waits when the port is first served.
        let admitted = async { while http.post(&url).send().await.is_err() {} };
        tokio::time::timeout(std::time::Duration::from_secs(60), admitted).await.unwrap();
    }
    assert!(!server.log().contains("unknown authority"));
}
