//! Two production datacenters, as `lictor secure add-datacenter` makes them.

use crate::apply::Directory;
use crate::provisioning::secure_ops::{refuse, succeed};
use crate::security::port::client::certificate_of;
use crate::support::cluster::{Agent, lictor, until};
use crate::support::dig;
use crate::support::production::Secure;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use std::fs;

const NEW_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
/// So that a lost datacenter is soon joined again.
const RETRY: &str = "-hcl=retry_interval_wan = \"1s\"";

fn server_flag(secure: &Secure, host: u8) -> String {
    format!("-server={}", secure.cluster.ip(host))
}

fn settings(secure: &Secure, dir: &str) -> Value {
    serde_json::from_slice(&fs::read(secure.folder.join(dir).join("agent.json")).unwrap()).unwrap()
}

/// Starts the server of dc2 with this number, on host 10 + `number`.
async fn secondary_server(secure: &Secure, number: u8, flags: &[&str]) -> Agent {
    let name = format!("dc2-server{number}");
    let server = secure.agent(10 + number, &name, &secure.folder.join(&name), &[&[RETRY], flags].concat());
    secure.cluster.up(&server).await;
    server
}

/// Waits until the management token reads this text.
async fn shows(secure: &Secure, agent: &Agent, path: &str, text: &str) {
    secure.cluster.up(agent).await;
    until(&format!("{text} in {path} at {}", agent.name), async || {
        let (status, body) = secure.send_request(agent, &secure.root, "GET", path, Value::Null).await;
        (status == 200 && body.contains(text)).then_some(())
    })
    .await;
}

async fn secondary_client(secure: &Secure, host: u8, name: &str) -> Agent {
    let invitation = succeed(&secure.folder, &["join-token", "-datacenter=dc2", &format!("-node={name}")]);
    let dir = secure.config_dir(name);
    succeed(&dir, &invitation.split_whitespace().skip(2).collect::<Vec<_>>());
    let agent = secure.agent(host, name, &dir, &[]);
    secure.joined(&agent).await;
    agent
}

async fn resolves(agent: &Agent, name: &str, to: &Agent) {
    until(&format!("{name} at {}", agent.name), async || {
        dig::resolve(agent.ip, name, RecordType::A).await.filter(|(_, answers)| *answers == [to.ip.to_string()])
    })
    .await;
}

/// Waits until `doctor` has a finding of this name, and returns its cause.
async fn diagnosed(agent: &Agent, token: &str, name: &str) -> String {
    until(&format!("{name} at {}", agent.name), async || {
        // Each attempt starts a process, which would keep a core busy without a pause.
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        let (_, report, _) = lictor(Some(agent), &["doctor", "-format=json", &format!("-token={token}")]);
        let report: Value = serde_json::from_str(&report).unwrap();
        let finding = report["Findings"].as_array()?.iter().find(|finding| finding["Name"] == name)?;
        Some(finding["Cause"].as_str()?.to_owned())
    })
    .await
}

#[tokio::test]
async fn a_secondary_serves_the_primary_and_restarts_without_it() {
    let mut secure = Secure::new(1).await;
    // The folder keeps the first key.
    for method in ["POST", "PUT"] {
        secure.admin_request(method, "/v1/operator/keyring", json!({"Key": NEW_KEY})).await;
    }
    secure
        .admin_request("DELETE", "/v1/operator/keyring", json!({"Key": settings(&secure, "server1")["encrypt"]}))
        .await;
    succeed(&secure.folder, &["add-datacenter", "-datacenter=dc2", &server_flag(&secure, 11)]);
    let mut server = secondary_server(&secure, 1, &[]).await;
    shows(&secure, &server, "/v1/operator/replication", r#""Running":true"#).await;

    let near = secure.client(4, "app1").await;
    let far = secondary_client(&secure, 14, "web1").await;
    let web = secure.service_token("web").await;
    // An agent of the secondary is none of the primary, although that has the root of its chain.
    let leaf = secure.send_request(&server, &secure.root, "GET", "/v1/agent/connect/ca/leaf/web", Value::Null).await.1;
    let chain = serde_json::from_str::<Value>(&leaf).unwrap()["CertPEM"].as_str().unwrap().to_owned();
    let intermediate = chain.split_inclusive("-----END CERTIFICATE-----\n").nth(1).unwrap();
    let agent = secure.tls(Some(&[certificate_of(&far), intermediate.into()].concat()));
    let agent = agent.http2_prior_knowledge().build().unwrap();
    let connects = async |to: &Agent| agent.post(format!("https://{}:8300/hello", to.ip)).send().await.is_ok();
    assert!(connects(&server).await && !connects(&secure.servers[0]).await);
    shows(&secure, &server, "/v1/acl/tokens", r#""Name":"web""#).await;
    secure.put(&far, &web, "/v1/agent/service/register", json!({"Name": "web", "Port": 80})).await;
    resolves(&near, "web.service.dc2.consul", &far).await;
    let local = json!({"Local": true, "ServiceIdentities": [{"ServiceName": "web"}]});
    let local: Value = serde_json::from_str(&secure.admin_request("PUT", "/v1/acl/token", local).await).unwrap();
    for (token, code) in [(secure.root.as_str(), 0), (local["SecretID"].as_str().unwrap(), 3)] {
        assert_eq!(lictor(Some(&near), &["health", "-datacenter=dc2", "-token", token, "web"]).0, code);
    }
    // A machine's own token looks up services there, and nothing else.
    let invitation = succeed(&secure.folder, &["join-token", "-node=app2", "-service=app"]);
    let dir = secure.config_dir("app2");
    succeed(&dir, &invitation.lines().next().unwrap().split_whitespace().skip(2).collect::<Vec<_>>());
    let invited = secure.agent(5, "app2", &dir, &[]);
    secure.joined(&invited).await;
    let given: Value = serde_json::from_slice(&fs::read(invited.dir.join("auto-config.json")).unwrap()).unwrap();
    let token = given["acl"]["tokens"]["config_file_service_registration"].as_str().unwrap();
    for (path, is_shown) in [("health/service/web", true), ("catalog/service/web", true), ("catalog/nodes", false)] {
        let (_, body) = secure.send_request(&invited, token, "GET", &format!("/v1/{path}?dc=dc2"), Value::Null).await;
        assert_eq!(body.contains("web1"), is_shown, "{path}: {body}");
    }
    // The agents keep their copies of the DNS token when the original changes.
    let dns = settings(&secure, "server1")["acl"]["tokens"]["dns"].as_str().unwrap().to_owned();
    let (_, original) = secure.send_request(&secure.servers[0], &dns, "GET", "/v1/acl/token/self", Value::Null).await;
    let mut original: Value = serde_json::from_str(&original).unwrap();
    original["ServiceIdentities"] = json!([{"ServiceName": "other"}]);
    secure.admin_request("PUT", &format!("/v1/acl/token/{}", original["AccessorID"].as_str().unwrap()), original).await;
    resolves(&near, "web1.node.dc2.consul", &far).await;
    for agent in [&server, &far] {
        resolves(agent, "app1.node.dc1.consul", &near).await;
    }
    let query = json!({"Name": "web", "Service": {"Service": "web", "Failover": {"Datacenters": ["dc2"]}}});
    secure.admin_request("POST", "/v1/query", query).await;
    resolves(&near, "web.query.consul", &far).await;
    let root = format!("-token={}", secure.root);
    until("no problem", async || (lictor(Some(&far), &["doctor", &root]).0 == 0).then_some(())).await;

    secure.servers[0].kill();
    server.kill();
    server.start();
    shows(&secure, &far, "/v1/catalog/nodes?consistent", "web1").await;
    secure.put(&far, &web, "/v1/agent/service/register", json!({"Name": "web", "Port": 81})).await;
    until("the new port", async || dig::ports(server.ip, "web").await.filter(|ports| *ports == [81])).await;
    diagnosed(&far, &secure.root, "replication-stalled").await;

    secure.servers[0].start();
    shows(&secure, &near, "/v1/catalog/service/web?dc=dc2", r#""ServicePort":81"#).await;
    server.kill();
    assert!(diagnosed(&near, &secure.root, "datacenter-lost").await.contains("dc2"));
    resolves(&near, "web.query.consul", &far).await;
    let (code, _) = dig::resolve(secure.servers[0].ip, "web.query.consul", RecordType::A).await.unwrap();
    assert_eq!(code, ResponseCode::ServFail);
    for command in [&["keyring", "-list"][..], &["operator", "usage", "instances", "-all-datacenters"]] {
        let (code, out, warning) = lictor(Some(&near), &[command, &[&root]].concat());
        assert!(code == 0 && out.contains("dc1") && warning.contains("left out: dc2"), "{out}{warning}");
    }
}

#[tokio::test]
async fn a_secondary_is_maintained_from_the_folder() {
    let secure = Secure::new(1).await;
    let folder = &secure.folder;
    succeed(folder, &["add-datacenter", "-datacenter=dc2", &server_flag(&secure, 11)]);
    succeed(folder, &["add-server", "-datacenter=dc2", &server_flag(&secure, 12)]);
    let renewed = succeed(folder, &["renew"]);
    assert!(renewed.contains("/server1") && renewed.contains("/dc2-server2"), "{renewed}");
    assert!(!succeed(folder, &["renew", "-datacenter=dc2"]).contains("/server1"));
    let servers = [secondary_server(&secure, 1, &[]).await, secondary_server(&secure, 2, &[]).await];
    // A server registers its own metadata with the agent token.
    shows(&secure, &secure.servers[0], "/v1/catalog/node/dc2-server2?dc=dc2", "lan_ipv4").await;
    shows(&secure, &servers[1], "/v1/status/peers", &servers[1].ip.to_string()).await;

    // As in a copy from before the secondary.
    let [listed, hidden] = ["dc2-cluster.json", "hidden"].map(|name| folder.join("operator").join(name));
    fs::rename(&listed, &hidden).unwrap();
    refuse(folder, &["renew", "-new-ca"], "it lacks the datacenter dc2");
    fs::rename(&hidden, &listed).unwrap();

    // An invitation for the primary does not also admit a machine here.
    let dir = secure.invited("web2");
    let mut config: Value = serde_json::from_slice(&fs::read(dir.join("agent.json")).unwrap()).unwrap();
    config["datacenter"] = json!("dc2");
    config["auto_config"]["server_addresses"] = json!([servers[0].ip]);
    fs::write(dir.join("agent.json"), config.to_string()).unwrap();
    let outsider = secure.agent(15, "web2", &dir, &[]);
    until("its refusal", async || outsider.log().contains("audience").then_some(())).await;

    let _web = secondary_client(&secure, 14, "web1").await;
    let primary = format!("-http-addr={}:8500", secure.servers[0].ip);
    refuse(folder, &["revoke", "web1"], "no node, member or token");
    refuse(folder, &["revoke", "-datacenter=dc2", &primary, "web1"], "not in dc2");
    assert_eq!(succeed(folder, &["revoke", "-datacenter=dc2", "web1"]).matches("Deleted token").count(), 2);
}

#[tokio::test]
async fn a_failed_or_repeated_attempt_changes_nothing() {
    let mut secure = Secure::new(1).await;
    let folder = &secure.folder.clone();
    let server = server_flag(&secure, 11);
    let add = ["add-datacenter", "-datacenter=DC2", &server, "-wan-address=127.0.0.9"];
    let files = || [folder.clone(), folder.join("operator")].map(|dir| fs::read_dir(dir).unwrap().count());
    let before = files();
    refuse(folder, &["add-datacenter", "-datacenter=dc1", &server], "is the primary");
    refuse(folder, &["add-datacenter", "-datacenter=../dc2", &server], "can only contain");
    refuse(folder, &[&add[..], &["-server=127.0.0.8"]].concat(), "once for each -server");
    refuse(folder, &["join-token", "-datacenter=dc2", "-node=web1"], "has no datacenter dc2");
    refuse(folder, &[&add[..], &["-token=anonymous"]].concat(), "No file was written");
    secure.servers[0].kill();
    refuse(folder, &add, "No file was written");
    assert_eq!(files(), before);

    secure.servers[0].start();
    secure.healthy().await;
    succeed(folder, &add);
    let outsider = crate::support::stand_in::StandIn::start(secure.cluster.ip(99), None).await;
    let mut invite = tokio::process::Command::new(crate::support::cluster::LICTOR);
    invite.args(["secure", "join-token", "-node=web1", "-folder"]).arg(folder).env("CONSUL_HTTP_ADDR", &outsider.url);
    assert!(invite.output().await.unwrap().status.success());
    assert!(outsider.requests().is_empty(), "the folder's token goes only to its servers");
    let first = settings(&secure, "dc2-server1");
    assert_eq!(first["advertise_addr_wan"], "127.0.0.9");
    assert!(!first.to_string().contains(&secure.root), "the management token stays in the primary");
    assert!(succeed(folder, &add).contains("nothing was changed"));
    refuse(folder, &["add-datacenter", "-datacenter=dc2", "-server=127.0.0.8"], "add-server -datacenter=dc2");
    // As after an interruption.
    fs::remove_file(folder.join("operator/dc2-cluster.json")).unwrap();
    succeed(folder, &add);
    assert_eq!(settings(&secure, "dc2-server1"), first);
    assert_eq!(secure.admin_request("GET", "/v1/acl/tokens", Value::Null).await.matches("Replication to").count(), 1);
}

#[tokio::test]
async fn doctor_explains_a_secondary_that_has_never_reached_its_primary() {
    let mut secure = Secure::new(1).await;
    succeed(&secure.folder, &["add-datacenter", "-datacenter=dc2", &server_flag(&secure, 11)]);
    secure.servers[0].kill();
    let server = secondary_server(&secure, 1, &[]).await;
    assert!(diagnosed(&server, &secure.root, "replication-stalled").await.contains("retry_join_wan"));
    let config = format!("-config-dir={}", secure.folder.join("dc2-server1").display());
    let (code, report, _) = lictor(Some(&server), &["doctor", &config]);
    assert!(code == 2 && report.contains("No other datacenter"), "{report}");
}

#[tokio::test]
async fn the_folder_repairs_a_replication_token_and_follows_a_promotion() {
    let mut secure = Secure::new(1).await;
    let add = |secure: &Secure, name, host| {
        succeed(&secure.folder, &["add-datacenter", "-datacenter", name, &server_flag(secure, host)])
    };
    add(&secure, "dc2", 11);
    let mut server = secondary_server(&secure, 1, &[]).await;
    shows(&secure, &server, "/v1/operator/replication", r#""Running":true"#).await;
    let secret = settings(&secure, "dc2-server1")["acl"]["tokens"]["replication"].as_str().unwrap().to_owned();
    let token = secure.send_request(&secure.servers[0], &secret, "GET", "/v1/acl/token/self", Value::Null).await.1;
    let token: Value = serde_json::from_str(&token).unwrap();
    for (kind, id) in [("policy", &token["Policies"][0]["ID"]), ("token", &token["AccessorID"])] {
        secure.admin_request("DELETE", &format!("/v1/acl/{kind}/{}", id.as_str().unwrap()), Value::Null).await;
        shows(&secure, &secure.servers[0], "/v1/operator/replication", "refuses acl.tokens.replication").await;
        assert!(add(&secure, "dc2", 11).contains("valid again"), "{kind}");
        shows(&secure, &secure.servers[0], "/v1/operator/replication", r#""Problem":"""#).await;
    }

    secure.servers[0].kill();
    server.kill();
    let server = secondary_server(&secure, 1, &[r#"-hcl=primary_datacenter = "dc2""#]).await;
    shows(&secure, &server, "/v1/catalog/nodes", "dc2-server1").await;
    assert_eq!(
        secure.send_request(&server, &secure.root, "DELETE", "/v1/operator/replication", Value::Null).await.0,
        200
    );
    shows(&secure, &server, "/v1/operator/replication", r#""Enabled":false"#).await;
    add(&secure, "dc3", 21);
    assert_eq!(settings(&secure, "dc3-server1")["primary_datacenter"], "dc2");
}

#[tokio::test]
async fn a_service_is_configured_from_a_secondary() {
    let secure = Secure::new(1).await;
    succeed(&secure.folder, &["add-datacenter", "-datacenter=dc2", &server_flag(&secure, 11)]);
    let server = secondary_server(&secure, 1, &[]).await;
    shows(&secure, &server, "/v1/acl/replication", r#""Running":true"#).await;
    for minimum in ["20%", "30%"] {
        let words =
            ["services", "configure", "-datacenter=dc2", "-token", &secure.root, "-min-available", minimum, "db"];
        assert_eq!(lictor(Some(&server), &words).2, "");
        shows(&secure, &server, "/v1/config/service-defaults/db", minimum).await;
    }
}

#[tokio::test]
async fn apply_through_a_secondary_writes_entries_in_the_primary_and_keys_here() {
    let secure = Secure::new(1).await;
    succeed(&secure.folder, &["add-datacenter", "-datacenter=dc2", &server_flag(&secure, 11)]);
    let server = secondary_server(&secure, 1, &[]).await;
    shows(&secure, &server, "/v1/operator/replication", r#""Running":true"#).await;
    let client = secondary_client(&secure, 14, "ci").await;

    let shop = Directory::example(&secure.cluster, "shop");
    let access = Directory::example(&secure.cluster, "access");
    shop.run(&client, &secure.root, "apply", 0);
    access.run(&client, &secure.root, "apply", 0);
    shop.remove("api/canary.hcl");
    assert!(shop.run(&client, &secure.root, "apply -prune", 0).contains("- service-splitter/shop-api"));
    shop.run(&client, &secure.root, "apply -prune -dry-run", 0);
    let plan = shop.run(&client, &secure.root, "apply -dry-run -datacenter=dc1", 2);
    assert!(plan.contains("+ key shop/config/pool") && plan.contains("4 changes, 3 unchanged"), "{plan}");

    // Only the secondary knows this token.
    shows(&secure, &server, "/v1/acl/roles", "shop-deployer").await;
    secure
        .put(&client, &secure.root, "/v1/acl/token", json!({"Local": true, "Roles": [{"Name": "shop-deployer"}]}))
        .await;
    access.write("deployer.hcl", r#"{"Kind": "scope", "Owns": ["acl-*/shop-*"]}"#);
    assert!(access.run(&secure.servers[0], &secure.root, "apply -prune", 1).contains(" in dc2 uses it"));
}
