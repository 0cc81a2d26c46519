//! The credentials of the server port and of new servers, in clusters that `secure init` has not made.

use super::port::client::hello;
use super::tls::{create_certificates, settings};
use crate::support::cluster::{Agent, Cluster, lictor, send_request, until};
use lictor_api::rpc::credentials::{self, Credentials};
use lictor_api::rpc::decode;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::slice;
use uuid::Uuid;

const KEY: &str = "-encrypt=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
const NO_GOSSIP: &str = "-hcl=disable_gossip = true";
const ROOT: &str = "6d7f0c11-3c3c-4c3c-8c3c-3c3c3c3c3c3c";
const TOKEN: &str = "11111111-3c3c-4c3c-8c3c-3c3c3c3c3c3c";

fn acl(policy: &str, setting: &str, secret: &str) -> String {
    format!(r#"-hcl=acl {{ enabled = true default_policy = "{policy}" tokens {{ {setting} = "{secret}" }} }}"#)
}

async fn leader(cluster: &Cluster, args: &[&str]) -> Agent {
    let server = cluster.agent(1, "server1", &[&["-server", "-bootstrap"], args].concat());
    cluster.leader(slice::from_ref(&server)).await;
    server
}

fn joiner(cluster: &Cluster, host: u8, name: &str, args: &[&str]) -> Agent {
    let join = format!("-retry-join={}", cluster.ip(1));
    cluster.agent(host, name, &[&[join.as_str(), r#"-hcl=performance { rpc_hold_timeout = "1s" }"#], args].concat())
}

/// Waits until a request of the operator gets a response with this text.
async fn sees(cluster: &Cluster, agent: &Agent, path: &str, text: &str) -> String {
    cluster.up(agent).await;
    until(&format!("{text} in {path} of {}", agent.name), async || {
        Some(send_request(cluster, agent, ROOT, "GET", path, &Value::Null).await.1).filter(|body| body.contains(text))
    })
    .await
}

/// Creates [`TOKEN`] for a node, and returns its accessor.
async fn create_token(cluster: &Cluster, server: &Agent, node: &str) -> String {
    sees(cluster, server, "/v1/acl/token/self", "AccessorID").await;
    let token = json!({"SecretID": TOKEN, "NodeIdentities": [{"NodeName": node, "Datacenter": "dc1"}]});
    let (_, created) = send_request(cluster, server, ROOT, "PUT", "/v1/acl/token", &token).await;
    serde_json::from_str::<Value>(&created).unwrap()["AccessorID"].as_str().unwrap().to_owned()
}

async fn logs(agent: &Agent, text: &str) {
    until(&format!("{text} in the log of {}", agent.name), async || agent.log().contains(text).then_some(())).await;
}

#[tokio::test]
async fn an_agent_without_gossip_follows_rotations_or_is_named() {
    let cluster = Cluster::new();
    let mut server = leader(&cluster, &[KEY]).await;
    let mut follower = joiner(&cluster, 2, "follower", &[KEY, NO_GOSSIP]);
    let absent = joiner(&cluster, 3, "absent", &[KEY, NO_GOSSIP]);
    for name in ["follower", "absent"] {
        sees(&cluster, &server, &format!("/v1/catalog/node/{name}"), "lictor-gossip-keys").await;
    }
    let (code, report, error) = lictor(Some(&server), &["keyring", "-rotate"]);
    assert!(code == 0 && !report.contains("absent"), "{report}{error}");

    absent.signal(Signal::SIGSTOP);
    let (_, report, error) = lictor(Some(&server), &["keyring", "-rotate"]);
    let output = report + &error;
    assert!(output.contains("absent") && !output.contains("follower"), "{output}");

    // Their configurations still have the first key.
    for agent in [&mut server, &mut follower] {
        agent.kill();
        agent.start();
    }
    cluster.write(&follower, "after", "rotations").await.unwrap();
}

#[tokio::test]
async fn a_token_opens_the_port_to_a_client_until_it_is_deleted() {
    let cluster = Cluster::new();
    let server = leader(&cluster, &[KEY, &acl("allow", "initial_management", ROOT)]).await;
    let accessor = create_token(&cluster, &server, "client").await;
    let client = joiner(&cluster, 2, "client", &[NO_GOSSIP, &acl("allow", "agent", TOKEN)]);
    cluster.write(&client, "key", "value").await.unwrap();

    for (token, expected) in [(TOKEN, [200, 403]), ("anonymous", [403, 403]), ("", [403, 403])] {
        let connection = reqwest::Client::builder().http2_prior_knowledge().no_proxy().build().unwrap();
        let post =
            |path: &str| connection.post(format!("http://{}:8300{path}", server.ip)).body(hello("a", Uuid::nil()));
        let challenge = post("/hello").header(credentials::HEADER, "").send().await.unwrap().bytes().await.unwrap();
        let header = Credentials::new(decode(&challenge).unwrap(), &[], token.to_owned().into()).to_header();
        let greeting = post("/hello").header(credentials::HEADER, header).send().await.unwrap().status();
        assert_eq!([greeting, post("/letters").send().await.unwrap().status()], expected, "{token}");
    }

    send_request(&cluster, &server, ROOT, "DELETE", &format!("/v1/acl/token/{accessor}"), &Value::Null).await;
    sees(&cluster, &client, "/v1/kv/key", "requires a credential").await;
}

#[tokio::test]
async fn nothing_is_required_while_encryption_is_being_turned_on() {
    let cluster = Cluster::new();
    let _server = leader(&cluster, &[KEY, "-hcl=encrypt_verify_incoming = false"]).await;
    cluster.write(&joiner(&cluster, 2, "client", &[NO_GOSSIP]), "key", "value").await.unwrap();
}

#[tokio::test]
async fn a_certificate_is_issued_only_for_the_gossip_key() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("certificates");
    create_certificates(&folder);
    let tls = format!("-hcl={}", settings(&folder, "server", "verify_incoming = true"));
    let _server = leader(&cluster, &[KEY, &tls, "-hcl=auto_encrypt { allow_tls = true }"]).await;

    let ca = folder.join("consul-agent-ca.pem");
    let requesting = format!("-hcl=auto_encrypt {{ tls = true }} tls {{ defaults {{ ca_file = {ca:?} }} }}");
    let outsider = joiner(&cluster, 2, "outsider", &[NO_GOSSIP, &requesting]);
    let insider = joiner(&cluster, 3, "insider", &[NO_GOSSIP, &requesting, KEY]);
    logs(&outsider, "requires a credential").await;
    cluster.write(&insider, "key", "value").await.unwrap();
}

#[tokio::test]
async fn a_new_server_needs_a_token_for_its_own_name() {
    let cluster = Cluster::new();
    let server = leader(&cluster, &[&acl("deny", "initial_management", ROOT)]).await;
    create_token(&cluster, &server, "named").await;
    let with_token = acl("deny", "agent", TOKEN);
    let other = joiner(&cluster, 2, "other", &["-server", &with_token]);
    let _named = joiner(&cluster, 3, "named", &["-server", &with_token]);

    logs(&other, "needs a token with 'node:write' on \"other\"").await;
    sees(&cluster, &server, "/v1/health/troubles", "server-unauthorized").await;
    assert!(!sees(&cluster, &server, "/v1/operator/raft/configuration", "named").await.contains("other"));
}

#[tokio::test]
async fn a_new_server_needs_the_servers_name_if_the_leader_has_it() {
    for (leaders, is_added) in [("server", false), ("client", true)] {
        let cluster = Cluster::new();
        let folder = cluster.dir.join("certificates");
        create_certificates(&folder);
        let tls = |kind| format!("-hcl={}", settings(&folder, kind, "verify_incoming = true verify_outgoing = true"));
        let server = leader(&cluster, &[&tls(leaders)]).await;
        let _machine = joiner(&cluster, 2, "machine", &["-server", &tls("client")]);
        let _named = joiner(&cluster, 3, "named", &["-server", &tls(leaders)]);

        if is_added {
            sees(&cluster, &server, "/v1/operator/raft/configuration", "machine").await;
        } else {
            logs(&server, "member \"machine\" claims to be a server").await;
        }
        let servers = sees(&cluster, &server, "/v1/operator/raft/configuration", "named").await;
        assert_eq!(servers.contains("machine"), is_added, "{servers}");
    }
}

#[tokio::test]
async fn a_deleted_token_of_the_configuration_returns_only_with_a_whole_restore() {
    let cluster = Cluster::new();
    let mut server = leader(&cluster, &[&acl("deny", "initial_management", TOKEN)]).await;
    let own =
        async |server: &Agent| send_request(&cluster, server, TOKEN, "GET", "/v1/acl/token/self", &Value::Null).await;
    let (_, first) = until("the token", async || Some(own(&server).await).filter(|(status, _)| *status == 200)).await;
    let successor = json!({"SecretID": ROOT, "Policies": [{"Name": "global-management"}]});
    send_request(&cluster, &server, TOKEN, "PUT", "/v1/acl/token", &successor).await;
    let path =
        format!("/v1/acl/token/{}", serde_json::from_str::<Value>(&first).unwrap()["AccessorID"].as_str().unwrap());
    assert_eq!(send_request(&cluster, &server, ROOT, "DELETE", &path, &Value::Null).await.0, 200);

    server.stop().await;
    server.start();
    logs(&server, "is not created again").await;
    assert_eq!(own(&server).await.0, 403);

    let backup = cluster.dir.join("backup.snap");
    for command in [&["save"][..], &["restore"], &["restore", "-whole"]] {
        assert_eq!(own(&server).await.0, 403);
        let (code, _, error) =
            lictor(Some(&server), &[&["snapshot"], command, &["-token", ROOT, backup.to_str().unwrap()]].concat());
        assert_eq!(code, 0, "{error}");
    }
    until("the token", async || (own(&server).await.0 == 200).then_some(())).await;
}
