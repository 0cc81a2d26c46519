//! Client agents without gossip in a production cluster. The simulator covers their failure detection, which takes 30 s.

use crate::provisioning::invitations::Operator;
use crate::provisioning::secure_ops::{refuse, succeed};
use crate::provisioning::upkeep::agent_token;
use crate::support::cluster::{Agent, lictor, until, write};
use crate::support::dig;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hickory_proto::rr::RecordType;
use lictor_api::rpc;
use lictor_api::rpc::refresh::{REFRESH, RefreshRequest, RefreshResponse};
use serde_json::{Value, json};
use std::fs;
use std::net::{TcpListener, UdpSocket};

/// Runs a command at this agent with the management token, and returns its output.
#[track_caller]
fn run_at(operator: &Operator, agent: &Agent, command: &str, args: &[&str], expected_code: i32) -> String {
    let words = command.split(' ').chain(["-token", &operator.secure.root]).chain(args.iter().copied());
    let (code, out, err) = lictor(Some(agent), &words.collect::<Vec<_>>());
    assert_eq!(code, expected_code, "{command}: {out}{err}");
    out + &err
}

async fn has_node(operator: &Operator, name: &str) -> bool {
    operator.get("/v1/catalog/nodes").await.iter().any(|node| node["Node"] == name)
}

fn binds_gossip_port(agent: &Agent) -> bool {
    TcpListener::bind((agent.ip, 8301)).is_err() || UdpSocket::bind((agent.ip, 8301)).is_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invited_node_serves_refuses_what_needs_gossip_and_leaves() {
    let operator = Operator::new(3).await;
    let secure = &operator.secure;
    let flags = format!("-node=web1 -no-gossip -service=web -service=db -server={}:8300", secure.servers[1].ip);
    let mut agent = operator.machine(8, &operator.invite(&flags).0);
    operator.serving(&agent).await;
    let web = json!({"service": {"id": "more", "name": "web", "port": 80}, "disable_gossip": false});
    secure.configure(&agent, "more.json", web).await;
    let records = async || dig::resolve(agent.ip, "web.service.consul", RecordType::SRV).await;
    until("both instances", async || (records().await?.1.len() == 2).then_some(())).await;
    assert_eq!(operator.serving(&agent).await["Meta"]["lictor-gossip"], "off", "a reload changes nothing");
    assert!(!binds_gossip_port(&agent));
    assert_eq!(operator.get("/v1/agent/members").await.len(), 3);

    run_at(&operator, &agent, "lock", &["job", "true"], 0);
    for command in ["doctor", "troubles", "info", "members", "operator upgrade status"] {
        run_at(&operator, &agent, command, &[], 0);
    }
    let server = secure.servers[0].ip.to_string();
    for (command, argument) in [
        ("event", "-name=deploy"),
        ("watch", "-type=event"),
        ("keyring", "-list"),
        ("join", &server),
        ("force-leave", "server1"),
        ("rtt", "web1"),
        ("secure revoke", "-gone"),
    ] {
        let output = run_at(&operator, &agent, command, &[argument], 1);
        assert!(output.contains("disable_gossip"), "{command}: {output}");
    }
    assert!(run_at(&operator, &secure.servers[0], "force-leave", &["web1"], 1).contains("has not failed"));

    run_at(&operator, &agent, "leave", &[], 0);
    agent.ended().await;
    assert!(!has_node(&operator, "web1").await);
    assert!(operator.manage("secure revoke -gone").contains("of 0 machine"));
    fs::remove_file(secure.config_dir(&agent.name).join("more.json")).unwrap();
    agent.start();
    operator.serving(&agent).await;
    let report = operator.manage("secure revoke web1");
    assert!(!report.contains("still knows the gossip key") && !has_node(&operator, "web1").await, "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_its_configuration_nor_its_meta_gets_a_machine_the_key() {
    let operator = Operator::new(1).await;
    let secure = &operator.secure;
    let [_, key] = secure.rotate_gossip_key();
    for (host, invitee) in [(8, "-node=web1"), (9, "-group=web")] {
        let (invitation, _) = operator.invite(&format!("{invitee} -no-gossip -service=web"));
        let decoded = URL_SAFE_NO_PAD.decode(invitation.trim_start_matches("-invitation=")).unwrap();
        assert!(!String::from_utf8(decoded).unwrap().contains(&key));
        let mut agent = operator.machine(host, &invitation);
        let node = operator.serving(&agent).await;
        agent.kill();
        let settings = agent.dir.join("auto-config.json");
        assert!(!fs::read_to_string(&settings).unwrap().contains(&key));

        let node = json!({"ID": node["ID"], "Node": node["Node"], "Address": node["Address"]});
        secure.admin_request("PUT", "/v1/catalog/deregister", json!({"Node": node["Node"]})).await;
        secure.admin_request("PUT", "/v1/catalog/register", node).await;
        assert!(operator.get("/v1/catalog/nodes?node-meta=lictor-gossip:off").await.is_empty());
        write(&secure.config_dir(&agent.name).join("more.hcl"), "disable_gossip = false");
        fs::remove_file(&settings).unwrap();
        agent.start();
        let received = until("its new settings", async || fs::read_to_string(&settings).ok()).await;
        assert!(!received.contains(&key));

        let request = rpc::encode(&RefreshRequest::Agent { token: agent_token(&agent).into() });
        let client = secure.tls(None).http2_prior_knowledge().build().unwrap();
        let response = client.post(format!("https://{}:8300{REFRESH}", secure.servers[0].ip)).body(request).send();
        let response: RefreshResponse = rpc::decode(&response.await.unwrap().bytes().await.unwrap()).unwrap();
        assert!(response.keys.is_empty() && !response.authorities.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_node_is_reported_and_removed_although_a_former_member_has_its_name() {
    let operator = Operator::new(1).await;
    let secure = &operator.secure;
    let server = &secure.servers[0];
    let mut former = secure.client(8, "web1").await;
    run_at(&operator, &former, "leave", &[], 0);
    former.ended().await;
    until("its removal", async || (!has_node(&operator, "web1").await).then_some(())).await;
    let failed = json!({
        "ID": uuid::Uuid::max(), "Node": "web1", "Address": former.ip, "NodeMeta": {"lictor-gossip": "off"},
        "Check": {"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "critical"},
    });
    let other = operator.machine(9, &operator.invite("-group=web -no-gossip -service=web -service=db").0);
    operator.serving(&other).await;
    for agent in [server, &other] {
        secure.admin_request("PUT", "/v1/catalog/register", failed.clone()).await;
        until("the failed agent in the metrics", async || {
            let metrics: Value =
                serde_json::from_str(&secure.admin_request("GET", "/v1/agent/metrics", Value::Null).await).ok()?;
            let gauge = metrics["Gauges"].as_array()?.iter().find(|gauge| gauge["Labels"]["status"] == "failed")?;
            (gauge["Value"] == 1.0).then_some(())
        })
        .await;
        assert!(run_at(&operator, agent, "doctor", &[], 2).contains("disable_gossip"));
        run_at(&operator, agent, "force-leave", &["web1"], 0);
        assert!(!has_node(&operator, "web1").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_invitation_converts_an_agent_in_both_directions() {
    let operator = Operator::new(1).await;
    let secure = &operator.secure;
    let mut agent = secure.client(8, "web1").await;
    let dir = secure.config_dir("web1");
    let mut config: Value = serde_json::from_slice(&fs::read(dir.join("agent.json")).unwrap()).unwrap();
    config["data_dir"] = json!(agent.dir);
    write(&dir.join("agent.json"), &config.to_string());
    write(&dir.join("web.hcl"), r#"service { name = "web" }"#);
    for no_gossip in [true, false] {
        agent.stop().await;
        assert_eq!(operator.manage("secure revoke web1").contains("still knows the gossip key"), no_gossip);
        let (invitation, _) = operator.invite(&format!("-node=web1 -service=web -no-gossip={no_gossip}"));
        refuse(&dir, &["join", &invitation], "gossip setting");
        if !no_gossip {
            refuse(&dir, &["join", &invitation, "-replace"], "-with-gossip");
        }
        succeed(&dir, &["join", &invitation, "-replace", &format!("-with-gossip={}", !no_gossip)]);
        agent.start();
        operator.serving(&agent).await;
        assert_eq!(binds_gossip_port(&agent), !no_gossip);
        assert!(!operator.manage("keyring -rotate").contains("web1"));
    }
}
