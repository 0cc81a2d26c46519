//! Two datacenters: `dc1`, the primary, on hosts 1 to 9, and `dc2` on hosts 11 to 19.

use crate::support::cluster::{Agent, Cluster, lictor, send_request, until};
use crate::support::dig;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::TcpListener;

const ROOT: &str = "aaaaaaaa-0000-4000-8000-000000000001";

fn server(cluster: &Cluster, host: u8, config: &str) -> Agent {
    let datacenter = format!("-datacenter=dc{}", 1 + host / 10);
    let args = ["-server", "-bootstrap-expect=1", &datacenter, &format!("-hcl={config}")];
    cluster.agent(host, &format!("server{host}"), &args)
}

fn joins(cluster: &Cluster) -> String {
    format!(r#"retry_join_wan = ["{}"] retry_interval_wan = "200ms""#, cluster.ip(1))
}

fn acl(tokens: &str) -> String {
    let acl = format!(r#"acl {{ enabled = true default_policy = "deny" tokens {{ agent = "{ROOT}" {tokens} }} }}"#);
    format!(r#"primary_datacenter = "dc1" connect {{ enabled = true }} {acl}"#)
}

/// The body of the first response with this status that contains the text.
async fn await_response(cluster: &Cluster, agent: &Agent, token: &str, path: &str, status: u16, text: &str) -> String {
    cluster.up(agent).await;
    until(&format!("{status} {text} at {path}"), async || {
        let response = send_request(cluster, agent, token, "GET", path, &Value::Null).await;
        (response.0 == status && response.1.contains(text)).then_some(response.1)
    })
    .await
}

async fn put(cluster: &Cluster, agent: &Agent, path: &str, body: Value) -> Value {
    let (status, response) = send_request(cluster, agent, ROOT, "PUT", path, &body).await;
    assert_eq!(status, 200, "{path}: {response}");
    serde_json::from_str(&response).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_datacenter_is_refused_and_a_client_agent_keeps_its_names() {
    let cluster = Cluster::new();
    let home = server(&cluster, 1, "");
    let away = server(&cluster, 11, &joins(&cluster));
    let client = cluster.agent(4, "client", &[&format!("-retry-join={}", home.ip)]);
    await_response(&cluster, &client, "", "/v1/catalog/nodes?dc=dc2", 200, "server11").await;
    let web = json!({"Datacenter": "dc2", "Node": "far", "Address": "192.0.2.7", "Service": {"Service": "web"}});
    put(&cluster, &client, "/v1/catalog/register", web).await;
    let look_up = async |name| dig::resolve(client.ip, name, RecordType::A).await;
    let found = Some((ResponseCode::NoError, vec!["192.0.2.7".to_owned()]));
    // The client agent learns by gossip that its server knows other datacenters.
    until("the name", async || (look_up("web.service.dc2.consul").await == found).then_some(())).await;
    assert_eq!(look_up("web.service.consul").await.unwrap().0, ResponseCode::NXDomain);

    until("no trouble", async || (lictor(Some(&client), &["troubles", "-datacenter=dc2"]).0 == 0).then_some(())).await;
    assert!(lictor(Some(&client), &["doctor", "web.service.dc2.consul"]).1.contains("The service in dc2"));
    assert!(lictor(Some(&client), &["force-leave", "-wan", "server11.dc2"]).2.contains("only servers"));
    let (_, advice, _) = lictor(None, &["migrate", "check", &format!("-from={}:8500", home.ip)]);
    assert!(advice.contains("Keep the servers of Consul's primary running"), "{advice}");

    away.signal(Signal::SIGSTOP);
    let (read, write) = tokio::join!(
        cluster.get(&client, "/v1/kv/a?dc=dc2&index=99999&wait=10m"),
        cluster.put(&client, "/v1/kv/a?dc=dc2", "1")
    );
    let read = read.unwrap();
    let write = write.unwrap();
    assert!(
        read.0 == 500 && read.1.starts_with("datacenter dc2 is unreachable: the last contact was at 2"),
        "{read:?}"
    );
    assert!(write.0 == 500 && write.1.starts_with("outcome unknown: datacenter dc2"), "{write:?}");
    let refused = cluster.put(&client, "/v1/kv/b?dc=dc2", "1").await.unwrap();
    assert_eq!(refused, read, "a later write is not sent");

    until("a stale answer", async || {
        let answer = dig::edns(client.ip, "web.service.dc2.consul", RecordType::A).await?;
        assert_eq!(answer.answers.len(), 1);
        answer.edns?.option(15.into()).map(drop)
    })
    .await;
    assert_eq!(look_up("other.service.dc2.consul").await.unwrap().0, ResponseCode::ServFail);
    let usage = cluster.http.get(client.url("/v1/operator/usage?global")).send().await.unwrap();
    assert_eq!(
        (usage.status().as_u16(), &usage.headers()["x-lictor-missing-datacenters"]),
        (200, &"dc2".parse().unwrap())
    );
    await_response(&cluster, &client, "", "/v1/catalog/datacenters", 200, r#"["dc1","dc2"]"#).await;
    until("the trouble", async || lictor(Some(&client), &["troubles"]).1.contains("dc2").then_some(())).await;

    away.signal(Signal::SIGCONT);
    await_response(&cluster, &client, "", "/v1/kv/b?dc=dc2", 404, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn datacenters_that_were_joined_by_hand_find_each_other_after_a_restart() {
    let cluster = Cluster::new();
    let mut servers = [1, 11].map(|host| server(&cluster, host, r#"encrypt = "AAECAwQFBgcICQoLDA0ODw==""#));
    for server in &servers {
        await_response(&cluster, server, "", "/v1/catalog/nodes", 200, "server").await;
    }
    assert_eq!(lictor(Some(&servers[0]), &["join", "-wan", &servers[1].ip.to_string()]).0, 0);
    put(&cluster, &servers[0], "/v1/kv/far?dc=dc2", json!(1)).await;
    until("the file", async || servers.iter().all(|server| server.dir.join("wan-peers").exists()).then_some(())).await;
    servers.iter_mut().for_each(Agent::kill);
    servers[0].start();
    await_response(&cluster, &servers[0], "", "/v1/kv/far?dc=dc2", 500, "datacenter dc2 is unreachable").await;
    let key = "-install=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
    assert!(lictor(Some(&servers[0]), &["keyring", key]).2.contains("dc2"));
    servers[1].start();
    await_response(&cluster, &servers[0], "", "/v1/kv/far?dc=dc2", 200, "far").await;

    let file = cluster.dir.join("dc2.snap").display().to_string();
    let (code, _, error) = lictor(Some(&servers[0]), &["snapshot", "save", "-datacenter=dc2", &file]);
    assert_eq!(code, 0, "{error}");
    let content = lictor(None, &["snapshot", "inspect", "-kvdetails", &file]).1;
    assert!(content.contains("far") && content.contains("Datacenter   dc2"), "{content}");
    let (code, _, error) = lictor(Some(&servers[0]), &["snapshot", "restore", "-datacenter=dc2", &file]);
    assert_eq!(code, 1, "{error}");
    await_response(&cluster, &servers[0], "", "/v1/kv/far", 404, "").await;
    cluster.put(&servers[0], "/v1/kv/near", "1").await.unwrap();
    let (code, _, error) = lictor(Some(&servers[0]), &["snapshot", "restore", &file]);
    assert!(code == 1 && error.contains("is of datacenter dc2") && error.contains("-other-datacenter"), "{error}");
    await_response(&cluster, &servers[0], "", "/v1/kv/near", 200, "near").await;
    for (server, warning) in
        servers.iter().zip(["Warning: the snapshot is of datacenter dc2, and has replaced the data of dc1\n", ""])
    {
        let (code, out, err) = lictor(Some(server), &["snapshot", "restore", "-other-datacenter", &file]);
        let (former, warnings) = err.split_once(".snap\n").unwrap();
        let (undo, rest) = warnings.split_once('\n').unwrap();
        let warnings = rest.find("Warning").map_or("", |start| &rest[start..]);
        assert_eq!(undo.contains("-whole"), !warning.is_empty(), "{undo}");
        assert_eq!((code, out.as_str(), warnings), (0, "Restored snapshot\n", warning));
        assert!(former.contains("before-restore"), "{former}");
    }

    servers.iter_mut().for_each(Agent::kill);
    servers[0].start();
    await_response(&cluster, &servers[0], "", "/v1/catalog/datacenters", 200, "dc2").await;
    assert_eq!(lictor(Some(&servers[0]), &["force-leave", "-wan", "server11.dc2"]).0, 0);
    await_response(&cluster, &servers[0], "", "/v1/kv/far?dc=dc2", 500, "No path to datacenter").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_starts_although_the_wan_port_is_taken() {
    let cluster = Cluster::new();
    let _taken = TcpListener::bind((cluster.ip(1), 8302)).unwrap();
    let server = server(&cluster, 1, "");
    await_response(&cluster, &server, "", "/v1/catalog/nodes", 200, "server1").await;
    assert!(server.log().contains("this server reaches no other datacenter"), "{}", server.log());
    assert_eq!(lictor(Some(&server), &["join", "-wan", &cluster.ip(11).to_string()]).0, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_follows_a_restore_of_its_primary_and_signs_with_an_intermediate() {
    let cluster = Cluster::new();
    let mut primary = server(&cluster, 1, &acl(&format!(r#"initial_management = "{ROOT}""#)));
    let mut secondary = server(&cluster, 11, &(acl(&format!(r#"replication = "{ROOT}""#)) + &joins(&cluster)));
    await_response(&cluster, &secondary, ROOT, "/v1/acl/token/self", 200, ROOT).await;
    let file = cluster.dir.join("dc1.snap").display().to_string();
    let snapshot = |agent: &Agent, verb| lictor(Some(agent), &["snapshot", verb, &format!("-token={ROOT}"), &file]).0;
    assert_eq!(snapshot(&primary, "save"), 0);

    // The secondary has a write as soon as it is acknowledged.
    let token =
        put(&cluster, &secondary, "/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "web"}]})).await;
    let web = token["SecretID"].as_str().unwrap();
    let local = put(&cluster, &secondary, "/v1/acl/token", json!({"Local": true})).await;
    await_response(&cluster, &primary, web, "/v1/acl/token/self", 200, web).await;
    await_response(&cluster, &primary, local["SecretID"].as_str().unwrap(), "/v1/acl/token/self", 403, "").await;

    // Without the primary, also after a restart.
    let roots = "/v1/agent/connect/ca/roots";
    let expected: Value =
        serde_json::from_str(&await_response(&cluster, &primary, web, roots, 200, "BEGIN").await).unwrap();
    await_response(&cluster, &secondary, web, roots, 200, expected["ActiveRootID"].as_str().unwrap()).await;
    primary.kill();
    secondary.kill();
    secondary.start();
    let leaf = await_response(&cluster, &secondary, web, "/v1/agent/connect/ca/leaf/web", 200, "BEGIN").await;
    let leaf: Value = serde_json::from_str(&leaf).unwrap();
    let domain = expected["TrustDomain"].as_str().unwrap();
    assert_eq!(leaf["ServiceURI"], format!("spiffe://{domain}/ns/default/dc/dc2/svc/web"));
    assert_eq!(leaf["CertPEM"].as_str().unwrap().matches("BEGIN").count(), 2, "the leaf and the intermediate");
    await_response(&cluster, &secondary, "", "/v1/acl/replication", 200, "LagSeconds").await;

    primary.start();
    await_response(&cluster, &primary, ROOT, "/v1/acl/token/self", 200, ROOT).await;
    assert_eq!(snapshot(&primary, "restore"), 0);
    let later = put(&cluster, &primary, "/v1/acl/token", json!({})).await;
    await_response(&cluster, &secondary, later["SecretID"].as_str().unwrap(), "/v1/acl/token/self", 200, "").await;
    await_response(&cluster, &secondary, web, "/v1/acl/token/self", 200, web).await;
    assert_eq!(lictor(Some(&primary), &["snapshot", "restore", "-whole", "-token", ROOT, &file]).0, 0);
    await_response(&cluster, &secondary, web, "/v1/acl/token/self", 403, "").await;
    await_response(&cluster, &secondary, local["SecretID"].as_str().unwrap(), "/v1/acl/token/self", 200, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_datacenter_with_its_own_entries_keeps_them_until_an_operator_starts_replication() {
    let cluster = Cluster::new();
    let config = r#"primary_datacenter = "dc1" connect { enabled = true }"#;
    let primary = server(&cluster, 1, config);
    let joining = server(&cluster, 11, config);
    for (server, name) in [(&primary, "shared"), (&joining, "own")] {
        await_response(&cluster, server, "", "/v1/agent/connect/ca/roots", 200, "BEGIN").await;
        put(&cluster, server, "/v1/config", json!({"Kind": "service-defaults", "Name": name})).await;
    }
    put(&cluster, &joining, &format!("/v1/agent/join/{}?wan=1", primary.ip), Value::Null).await;
    let status = || lictor(Some(&joining), &["operator", "replication", "status"]).1;
    until("the conflict", async || status().contains(r#"service-defaults "own""#).then_some(())).await;
    until("the trouble", async || lictor(Some(&joining), &["troubles"]).1.contains("replication").then_some(())).await;
    await_response(&cluster, &joining, "", "/v1/config/service-defaults/own", 200, "own").await;

    let (code, _, error) = lictor(Some(&joining), &["operator", "replication", "start"]);
    assert_eq!(code, 0, "{error}");
    let entries = await_response(&cluster, &joining, "", "/v1/config/service-defaults", 200, "shared").await;
    assert!(!entries.contains("own"), "{entries}");
    // Certificates from its own root stay valid.
    until("both roots", async || {
        let roots = cluster.json(&joining, "/v1/agent/connect/ca/roots").await;
        (roots["Roots"].as_array()?.len() == 2).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_keeps_its_copy_from_an_empty_primary_and_becomes_independent_only_on_request() {
    let cluster = Cluster::new();
    let config = r#"primary_datacenter = "dc1" "#;
    let mut primary = server(&cluster, 1, config);
    let mut secondary = server(&cluster, 11, &(joins(&cluster) + config));
    let entry = |name: &str| json!({"Kind": "service-defaults", "Name": name});
    let replication = |agent: &Agent, verb| lictor(Some(agent), &["operator", "replication", verb]);
    await_response(&cluster, &secondary, "", "/v1/operator/replication", 200, r#""Running":true"#).await;
    put(&cluster, &primary, "/v1/config", entry("saved")).await;
    let file = cluster.dir.join("dc1.snap").display().to_string();
    assert_eq!(lictor(Some(&primary), &["snapshot", "save", &file]).0, 0);
    await_response(&cluster, &secondary, "", "/v1/config/service-defaults", 200, "saved").await;

    primary.kill();
    std::fs::remove_dir_all(&primary.dir).unwrap();
    primary.start();
    cluster.up(&primary).await;
    let join = ["join", "-wan", &secondary.ip.to_string()];
    until("the join", async || (lictor(Some(&primary), &join).0 == 0).then_some(())).await;
    await_response(&cluster, &secondary, "", "/v1/operator/replication", 200, r#"service-defaults \"saved\""#).await;
    await_response(&cluster, &secondary, "", "/v1/config/service-defaults", 200, "saved").await;
    assert_eq!(lictor(Some(&primary), &["snapshot", "restore", &file]).0, 0);
    put(&cluster, &primary, "/v1/config", entry("restored")).await;
    await_response(&cluster, &secondary, "", "/v1/config/service-defaults", 200, "restored").await;

    // The secondary's own backup makes the primary no secondary of itself.
    assert_eq!(lictor(Some(&secondary), &["snapshot", "save", &file]).0, 0);
    assert_eq!(lictor(Some(&primary), &["snapshot", "restore", "-other-datacenter", &file]).0, 0);
    let write = async || cluster.put(&primary, "/v1/config", entry("again").to_string()).await.ok();
    until("a write in the primary", async || write().await.filter(|(status, _)| *status == 200)).await;
    await_response(&cluster, &secondary, "", "/v1/config/service-defaults", 200, "again").await;

    assert!(replication(&secondary, "stop").2.contains("would start again"));
    secondary.kill();
    let secondary = server(&cluster, 11, "");
    put(&cluster, &primary, "/v1/config", entry("later")).await;
    await_response(&cluster, &secondary, "", "/v1/config/service-defaults", 200, "later").await;
    assert_eq!(replication(&secondary, "stop").0, 0);
    put(&cluster, &secondary, "/v1/config", entry("own")).await;
    await_response(&cluster, &primary, "", "/v1/config/service-defaults/own", 404, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_without_acls_stores_no_token() {
    let cluster = Cluster::new();
    let _primary = server(&cluster, 1, &acl(&format!(r#"initial_management = "{ROOT}""#)));
    let config = format!(r#"primary_datacenter = "dc1" acl {{ tokens {{ replication = "{ROOT}" }} }} "#);
    let secondary = server(&cluster, 11, &(config + &joins(&cluster)));
    let status = await_response(&cluster, &secondary, "", "/v1/operator/replication", 200, "but not here").await;
    assert!(status.contains(r#""Running":false"#), "{status}");
}

async fn trouble(cluster: &Cluster, agent: &Agent, text: &str) {
    await_response(cluster, agent, ROOT, "/v1/health/troubles", 200, text).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_is_rebuilt_from_an_old_backup_is_copied_and_returned_tokens_are_reported() {
    let cluster = Cluster::new();
    let mut primary = server(&cluster, 1, &acl(&format!(r#"initial_management = "{ROOT}""#)));
    let secondary = server(&cluster, 11, &(acl(&format!(r#"replication = "{ROOT}""#)) + &joins(&cluster)));
    await_response(&cluster, &secondary, ROOT, "/v1/acl/token/self", 200, ROOT).await;
    let file = cluster.dir.join("dc1.snap").display().to_string();
    let snapshot = |agent: &Agent, verb| lictor(Some(agent), &["snapshot", verb, &format!("-token={ROOT}"), &file]);
    let revoked = put(&cluster, &secondary, "/v1/acl/token", json!({})).await;
    let accessor = revoked["AccessorID"].as_str().unwrap();
    let revoke = async || {
        send_request(&cluster, &secondary, ROOT, "DELETE", &format!("/v1/acl/token/{accessor}"), &Value::Null).await.0
    };
    assert_eq!((snapshot(&primary, "save").0, revoke().await), (0, 200));
    let later = put(&cluster, &secondary, "/v1/acl/token", json!({})).await;
    let later = later["SecretID"].as_str().unwrap();
    await_response(&cluster, &secondary, later, "/v1/acl/token/self", 200, "").await;

    primary.kill();
    std::fs::remove_dir_all(&primary.dir).unwrap();
    primary.start();
    await_response(&cluster, &primary, ROOT, "/v1/acl/token/self", 200, ROOT).await;
    assert_eq!(snapshot(&primary, "restore").0, 0);
    await_response(&cluster, &secondary, later, "/v1/acl/token/self", 403, "").await;
    trouble(&cluster, &secondary, accessor).await;

    assert_eq!(revoke().await, 200);
    let (_, _, warning) = snapshot(&primary, "restore");
    assert!(warning.contains("are kept as they are") && warning.ends_with("tokens\n"), "{warning}");
    let (_, _, warning) = lictor(Some(&primary), &["snapshot", "restore", "-whole", "-token", ROOT, &file]);
    assert!(warning.ends_with(&format!("have returned: {accessor}\n")), "{warning}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuilt_secondary_reports_only_the_tokens_that_it_has_deleted() {
    let cluster = Cluster::new();
    let _primary = server(&cluster, 1, &acl(&format!(r#"initial_management = "{ROOT}""#)));
    let mut secondary = server(&cluster, 11, &(acl(&format!(r#"replication = "{ROOT}""#)) + &joins(&cluster)));
    await_response(&cluster, &secondary, ROOT, "/v1/acl/token/self", 200, ROOT).await;
    let file = cluster.dir.join("dc2.snap").display().to_string();
    let snapshot = |agent: &Agent, verb| lictor(Some(agent), &["snapshot", verb, &format!("-token={ROOT}"), &file]);
    let local = put(&cluster, &secondary, "/v1/acl/token", json!({"Local": true})).await;
    let accessor = local["AccessorID"].as_str().unwrap();
    assert_eq!(snapshot(&secondary, "save").0, 0);

    secondary.kill();
    std::fs::remove_dir_all(&secondary.dir).unwrap();
    secondary.start();
    await_response(&cluster, &secondary, ROOT, "/v1/acl/token/self", 200, ROOT).await;
    let (code, _, warning) = snapshot(&secondary, "restore");
    assert!(code == 0 && !warning.contains(accessor), "{warning}");

    let path = format!("/v1/acl/token/{accessor}");
    assert_eq!(send_request(&cluster, &secondary, ROOT, "DELETE", &path, &Value::Null).await.0, 200);
    await_response(&cluster, &secondary, ROOT, "/v1/agent/members", 200, "predecessors").await;
    let (_, _, warning) = snapshot(&secondary, "restore");
    assert!(warning.contains("are kept as they are") && warning.ends_with("tokens\n"), "{warning}");
    let (_, _, warning) = lictor(Some(&secondary), &["snapshot", "restore", "-whole", "-token", ROOT, &file]);
    assert!(warning.ends_with(&format!("have returned: {accessor}\n")), "{warning}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clusters_of_one_name_report_each_other() {
    let cluster = Cluster::new();
    let servers = [server(&cluster, 1, ""), server(&cluster, 2, &joins(&cluster))];
    trouble(&cluster, &servers[0], "is also named dc1: server2.dc1").await;
    trouble(&cluster, &servers[1], "is also named dc1: server1.dc1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_datacenter_is_known_after_gossip_has_forgotten_it() {
    let cluster = Cluster::new();
    let timing = r#"reconnect_timeout_wan = "1s" gossip_wan { probe_interval = "200ms" probe_timeout = "100ms" }"#;
    let mut home = server(&cluster, 1, timing);
    let mut away = server(&cluster, 11, &joins(&cluster));
    await_response(&cluster, &home, "", "/v1/catalog/nodes?dc=dc2", 200, "server11").await;
    away.kill();
    until("the expiry", async || home.log().contains("has failed for longer than reconnect_timeout_wan").then_some(()))
        .await;
    trouble(&cluster, &home, "dc2 is unreachable").await;
    let ip = home.ip;
    let code = async || dig::resolve(ip, "consul.service.dc2.consul", RecordType::A).await.unwrap().0;
    assert_eq!(code().await, ResponseCode::ServFail);
    assert_eq!(lictor(Some(&home), &["force-leave", "-wan", "server11.dc2"]).0, 0);
    assert_eq!(code().await, ResponseCode::NXDomain);

    home.kill();
    crate::support::cluster::write(&home.dir.join("wan-peers"), "{");
    home.start();
    trouble(&cluster, &home, "wan-peers is damaged").await;
    assert_eq!(code().await, ResponseCode::ServFail);
}
