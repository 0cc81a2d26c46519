//! `lictor doctor` and `lictor troubles` name everyday mistakes on a production cluster, and nothing on a healthy one.

use crate::support::cluster::{Agent, Cluster, is_in_namespaces, lictor, until, write};
use crate::support::production::Secure;
use crate::support::relay::relay;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_harness::disk::small_disk_wrapper;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

const OTHER_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// The exit code and the report.
fn doctor(agent: Option<&Agent>, args: &[&str]) -> (i32, Value) {
    let (code, out, error) =
        tokio::task::block_in_place(|| lictor(agent, &[&["doctor", "-format=json"], args].concat()));
    (code, serde_json::from_str(&out).unwrap_or_else(|_| panic!("{code}: {out} {error}")))
}

fn finding<'a>(report: &'a Value, name: &str) -> Option<&'a Value> {
    report["Findings"].as_array().unwrap().iter().find(|finding| finding["Name"] == name)
}

async fn pause() {
    // Each attempt starts a process, which would keep a core busy without a pause.
    tokio::time::sleep(Duration::from_millis(500)).await;
}

/// Waits until `doctor` names this cause, and returns its text.
async fn named(agent: &Agent, args: &[&str], name: &str) -> String {
    until(&format!("{name} at {}", agent.name), async || {
        pause().await;
        let (code, report) = doctor(Some(agent), args);
        let mut findings = report["Findings"].as_array().unwrap().iter();
        let is_here = |finding: &Value| finding["Node"] == "" || finding["Node"] == agent.name.as_str();
        let found = findings.find(|finding| finding["Name"] == name && is_here(finding))?;
        assert!(code == 2 && !found["Remedy"].as_str().unwrap().contains("anonymous"), "{report}");
        Some(found["Cause"].as_str().unwrap().to_owned())
    })
    .await
}

async fn healthy(agent: &Agent, args: &[&str]) {
    until(&format!("no problem at {}", agent.name), async || {
        pause().await;
        let (code, report) = doctor(Some(agent), args);
        eprintln!("{report}");
        (code == 0).then_some(())
    })
    .await;
}

/// Waits until `troubles` has nothing to report. On a busy machine, a server reports for a while that it lacks CPU time.
async fn all_is_well(agent: &Agent, token: &str) {
    until(&format!("no trouble at {}", agent.name), async || {
        pause().await;
        (lictor(Some(agent), &["troubles", token]) == (0, "All is well\n".to_owned(), String::new())).then_some(())
    })
    .await;
}

/// A production cluster, and the correct configuration of a client agent that is set up by hand.
struct Site {
    secure: Secure,
    client: Value,
    token: String,
}

impl Site {
    async fn new(servers: u8) -> Self {
        let secure = Secure::new(servers).await;
        let server: Value =
            serde_json::from_slice(&std::fs::read(secure.folder.join("server1/agent.json")).unwrap()).unwrap();
        let pem = secure.cluster.dir.join("client.pem");
        std::fs::write(&pem, secure.certificate("-client")).unwrap();
        let agent = secure.token("agents", r#"node_prefix "" { policy = "write" }"#).await;
        let client = json!({
            "encrypt": server["encrypt"],
            "retry_join": [secure.servers[0].ip.to_string()],
            "tls": {"defaults": {
                "ca_file": server["tls"]["defaults"]["ca_file"], "cert_file": pem, "key_file": pem, "verify_outgoing": true,
            }},
            "acl": {
                "enabled": true, "default_policy": "deny",
                "tokens": {"agent": agent, "dns": server["acl"]["tokens"]["dns"]},
            },
        });
        let token = format!("-token={}", secure.root);
        Self { secure, client, token }
    }

    /// The flag that names a configuration with one mistake.
    fn config(&self, host: u8, mistake: impl FnOnce(&mut Value)) -> String {
        let mut config = self.client.clone();
        mistake(&mut config);
        let file = self.secure.cluster.dir.join(format!("host{host}.json"));
        write(&file, &config.to_string());
        format!("-config-file={}", file.display())
    }

    async fn agent(&self, host: u8, name: &str, mistake: impl FnOnce(&mut Value)) -> Agent {
        let data = format!("-data-dir={}", self.secure.cluster.dir.join(format!("data{host}")).display());
        let agent = self.secure.cluster.agent(host, name, &[&self.config(host, mistake), &data]);
        listens(&agent).await;
        agent
    }

    /// Whether the third server lists this condition among the troubles.
    async fn lists(&self, node: &str, condition: &str) -> bool {
        let secure = &self.secure;
        let (_, body) =
            secure.send_request(&secure.servers[2], &secure.root, "GET", "/v1/health/troubles", Value::Null).await;
        let troubles: Vec<Value> = serde_json::from_str(&body).unwrap();
        troubles.iter().any(|trouble| trouble["Node"] == node && trouble["Condition"] == condition)
    }

    fn expired_certificate(&self) -> PathBuf {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        let pem =
            |label, der: &[u8]| format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der));
        let certificate = params.self_signed(&key).unwrap();
        let file = self.secure.cluster.dir.join("expired.pem");
        write(&file, &(pem("CERTIFICATE", certificate.der()) + &pem("PRIVATE KEY", key.serialized_der())));
        file
    }
}

async fn listens(agent: &Agent) {
    until("the HTTP port", async || TcpStream::connect((agent.ip, 8500)).await.ok()).await;
}

/// An agent whose data directory is a small file system of its own, and the path of a file on that.
fn on_small_disk(site: &Site, host: u8) -> (Agent, PathBuf) {
    let dir = site.secure.cluster.dir.join("small");
    let wrapper = small_disk_wrapper(&dir).unwrap();
    let wrapper: Vec<&str> = wrapper.iter().map(String::as_str).collect();
    let agent = site.secure.cluster.agent_within(&wrapper, host, "small", &[&site.config(host, |_| {})]);
    let ballast = format!("/proc/{}/root{}/ballast", agent.pid(), dir.display());
    (agent, ballast.into())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn a_full_disk_is_named() {
    let site = Site::new(3).await;
    let (agent, ballast) = on_small_disk(&site, 20);
    site.secure.joined(&agent).await;
    assert!(std::fs::write(ballast, vec![1; 17 << 20]).is_err());
    assert!(named(&agent, &[&site.token], "disk-full").await.contains("has no space left"));
    until("the condition at another agent", async || site.lists("small", "disk-full").await.then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn everyday_mistakes_are_named() {
    let site = Site::new(3).await;
    let cluster = &site.secure.cluster;
    let token = &[site.token.as_str()];
    let server = &site.secure.servers[0];
    let expired = site.expired_certificate();
    // Like a firewall that drops UDP.
    relay(cluster.ip(111), cluster.ip(11), 8301, None).await;
    let key = site.agent(10, "key", |config| config["encrypt"] = json!(OTHER_KEY)).await;
    let udp = site.agent(11, "udp", |config| config["advertise_addr"] = json!(cluster.ip(111))).await;
    let address = site.agent(12, "address", |config| config["advertise_addr"] = json!(cluster.ip(112))).await;
    let name = site.agent(13, "server2", |_| {}).await;
    let no_agent = site.agent(14, "no-agent", |config| config["acl"]["tokens"]["agent"] = json!("")).await;
    let no_dns = site.agent(15, "no-dns", |config| config["acl"]["tokens"]["dns"] = json!("")).await;
    let set_expired = |config: &mut Value| {
        config["tls"]["defaults"]["cert_file"] = json!(expired);
        config["tls"]["defaults"]["key_file"] = json!(expired);
    };
    let certificate = site.agent(16, "certificate", set_expired).await;
    let datacenter = site.agent(17, "datacenter", |config| config["datacenter"] = json!("dc2")).await;
    let join = format!("-retry-join={}", cluster.ip(18));
    let _two = cluster.agent(18, "two", &["-server", "-bootstrap-expect=2"]);
    let three = cluster.agent(19, "three", &["-server", "-bootstrap-expect=3", &join]);

    // An agent without servers cannot verify a token, so it names the kind alone. With the files, doctor finds the cause.
    assert!(!named(&key, token, "gossip-key").await.contains(&server.ip.to_string()));
    let files = site.config(10, |config| config["encrypt"] = json!(OTHER_KEY));
    let data = format!("-data-dir={}", cluster.dir.join("data10").display());
    until("the cause in the data directory", async || {
        named(&key, &[&files, &data, "-bind=127.0.0.1"], "gossip-key").await.contains("another key").then_some(())
    })
    .await;
    named(&datacenter, token, "datacenter").await;
    named(&name, token, "name-conflict").await;
    named(&certificate, token, "certificate-invalid").await;
    assert!(named(&no_agent, token, "agent-token").await.contains("acl.tokens.agent"));
    assert!(named(&no_dns, token, "dns-token").await.contains("acl.tokens.dns is not set"));
    assert!(named(&three, &[], "no-cluster").await.contains("server two has bootstrap_expect 2, this one 3"));
    assert!(named(&udp, token, "udp-blocked").await.contains("not over UDP"));
    assert!(named(&address, token, "unreachable").await.contains(&cluster.ip(112).to_string()));
    until("the warning in the log", async || udp.log().contains("UDP blocked: ").then_some(())).await;

    // Any other agent lists those of agents that reach the cluster.
    let reported = [
        ("udp", "udp-blocked"),
        ("address", "unreachable"),
        ("no-dns", "dns-token"),
        ("no-agent", "agent-token"),
        ("server1", "joiner-refused"),
        ("certificate", "certificate-invalid"),
    ];
    for (node, condition) in reported {
        until(&format!("{condition} of {node}"), async || site.lists(node, condition).await.then_some(())).await;
    }
    // Not a server, which reports a trouble of its own on a busy machine.
    site.secure.admin_request("PUT", "/v1/catalog/register", json!({"Node": "other", "Address": "10.0.0.1"})).await;
    let narrow = format!("-token={}", site.secure.token("one", r#"node "other" { policy = "read" }"#).await);
    assert_eq!(doctor(Some(&no_agent), &[&narrow]).0, 3, "its own condition is hidden");
    let metrics = site.secure.send_request(&no_dns, &site.secure.root, "GET", "/v1/agent/metrics", Value::Null).await.1;
    assert!(metrics.contains("\"dns-token\""), "{metrics}");

    let dns = site.client["acl"]["tokens"]["dns"].clone();
    site.secure.put(&no_dns, &site.secure.root, "/v1/agent/token/dns", json!({"Token": dns})).await;
    until("the end of the condition", async || (!site.lists("no-dns", "dns-token").await).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_cluster_reports_and_writes_nothing() {
    let site = Site::new(3).await;
    let client = site.secure.client(4, "client4").await;
    let token = site.token.clone();
    let files = format!("-config-dir={}", site.secure.config_dir("client4").display());
    let data = format!("-data-dir={}", client.dir.display());
    let bind = format!("-bind={}", client.ip);
    // No event marks the absence of a problem, so time must pass: a finding is reported only once it has lasted for
    // its delay. This covers the delays of up to 10 s, which include all for connections, leaders and tokens.
    tokio::time::sleep(Duration::from_secs(12)).await;
    healthy(&client, &[&token, &files, &data, &bind]).await;
    for agent in site.secure.servers.iter().chain([&client]) {
        healthy(agent, &[&token]).await;
        all_is_well(agent, &token).await;
    }
    let backup = site.secure.cluster.dir.join("backup").display().to_string();
    assert_eq!(lictor(Some(&client), &["snapshot", "save", &token, &backup]).0, 0);
    let saved = lictor(None, &["snapshot", "inspect", &backup]).1;
    assert!(saved.contains("Node") && !saved.contains("AgentCondition"), "{saved}");
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_troubles_a_refused_file_and_a_lost_majority_are_named() {
    let mut site = Site::new(3).await;
    let client = site.secure.client(4, "client4").await;
    let token = site.token.clone();
    for agent in site.secure.servers.iter().chain([&client]) {
        healthy(agent, &[&token]).await;
    }

    // Neither command claims to know what it may not see.
    assert_eq!((doctor(Some(&client), &[]).0, lictor(Some(&client), &["troubles"]).0), (3, 2));
    let narrow = format!("-token={}", site.secure.service_token("web").await);
    all_is_well(&client, &narrow).await;
    let failing = json!({"Name": "db", "Check": {"TTL": "1h"}});
    site.secure.put(&client, &site.secure.root, "/v1/agent/service/register", failing).await;
    let (code, out, _) = lictor(Some(&client), &["troubles", &narrow]);
    assert!(code == 2 && out.contains("may not read") && !out.contains("db"), "{out}");

    write(&site.secure.config_dir("client4").join("typo.hcl"), "log_levle = \"info\"");
    assert_ne!(lictor(Some(&client), &["reload", &token]).0, 0);
    assert!(named(&client, &[&token], "config-refused").await.contains("log_levle"));

    site.secure.servers[1].kill();
    site.secure.servers[2].kill();
    for agent in [&site.secure.servers[0], &client] {
        until("the lost servers", async || {
            let (code, out, _) = tokio::task::block_in_place(|| lictor(Some(agent), &["troubles", &token]));
            (code == 2 && out.contains("failed servers: server2, server3") && out.contains("db")).then_some(())
        })
        .await;
    }
    let out = lictor(Some(&client), &["troubles"]).1;
    assert!(out.contains("failed servers: (hidden), (hidden)"), "{out}");
    site.secure.servers[0].kill();
    named(&client, &[&token], "no-servers").await;
    assert!(doctor(Some(&client), &[&token]).1["Unexamined"][0].as_str().unwrap().contains("No server has responded"));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_ports_and_members_are_examined_without_an_agent() {
    let site = Site::new(1).await;
    let cluster = &site.secure.cluster;
    let expired = site.expired_certificate();
    let data = cluster.dir.join("unused");
    let own = [
        format!("-bind={}", cluster.ip(9)),
        format!("-client={}", cluster.ip(9)),
        format!("-data-dir={}", data.display()),
    ];
    let names = |mistake: &dyn Fn(&mut Value)| {
        let (code, report) = doctor(
            None,
            &[&site.config(9, mistake), &own[0], &own[1], &own[2], &format!("-http-addr={}:8500", cluster.ip(9))],
        );
        assert!(code == 2 && finding(&report, "no-agent").is_some(), "{report}");
        let names = report["Findings"].as_array().unwrap().iter().map(|finding| finding["Name"].as_str().unwrap());
        names.filter(|name| *name != "no-agent").collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(&|_| {}), "");
    assert_eq!(names(&|config| config["encrypt"] = json!(OTHER_KEY)), "gossip-key");
    assert_eq!(names(&|config| config["datacenter"] = json!("dc2")), "datacenter");
    assert_eq!(names(&|config| config["retry_join"] = json!([cluster.ip(99)])), "no-servers");
    assert_eq!(names(&|config| config["encript"] = json!("")), "config-refused");
    assert_eq!(names(&|config| config["acl"]["tokens"] = json!({})), "agent-token dns-token");
    assert_eq!(names(&|config| config["advertise_addr"] = json!(cluster.ip(98))), "unreachable");
    assert_eq!(names(&|config| config["tls"]["defaults"]["key_file"] = json!(expired)), "tls-files");
    assert!(names(&|config| config["tls"]["defaults"]["ca_file"] = json!(expired)).contains("server-refused"));
    let _taken = std::net::UdpSocket::bind((cluster.ip(9), 8301)).unwrap();
    assert_eq!(names(&|_| {}), "port");
    assert!(!data.exists(), "nothing is created");
    let members = site.secure.admin_request("GET", "/v1/agent/members", Value::Null).await;
    assert_eq!(serde_json::from_str::<Vec<Value>>(&members).unwrap().len(), 1, "nothing has joined");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_does_not_resolve_is_explained() {
    let site = Site::new(1).await;
    let secure = &site.secure;
    let root = site.secure.root.as_str();
    let client = secure.client(4, "client4").await;
    let web = secure.service_token("web").await;
    let args = |service| [site.token.as_str(), service];
    let program = TcpListener::bind((client.ip, 0)).await.unwrap();
    let port = program.local_addr().unwrap().port();
    let register = json!({"Name": "web", "Port": port, "Tags": ["v1"], "Check": {"TTL": "1h", "Name": "ready"}});
    secure.put(&client, &web, "/v1/agent/service/register", register).await;
    secure.put(&client, &web, "/v1/agent/check/fail/service:web?note=out+of+paper", Value::Null).await;
    until("the output", async || {
        named(&client, &args("web"), "checks-failing").await.contains("out of paper").then_some(())
    })
    .await;
    assert!(
        finding(&doctor(Some(&client), &args("wep")).1, "not-registered").unwrap()["Remedy"]
            .to_string()
            .contains("web")
    );
    named(&client, &[&site.token], "service-down").await;
    named(&client, &["web"], "not-resolving").await;
    secure.put(&client, &web, "/v1/agent/check/pass/service:web", Value::Null).await;
    healthy(&client, &args("web.service.consul")).await;
    let (code, report) = doctor(Some(&client), &["web"]);
    assert!(code == 3 && report["Notes"][0].as_str().unwrap().contains("resolves"), "{report}");
    healthy(&client, &args("v1.web.service.dc1.consul")).await;
    assert!(named(&client, &args("v2.web.service.consul"), "no-match").await.ends_with("have the tags v1"));
    drop(program);
    assert!(named(&client, &args("web"), "port-closed").await.contains(&port.to_string()));
    let datagrams = std::net::UdpSocket::bind((client.ip, port));
    healthy(&client, &args("web")).await;
    drop(datagrams);

    let destination = json!({"DestinationServiceName": "web"});
    let proxy =
        json!({"Name": "proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": destination, "Check": {"TTL": "1h"}});
    secure.put(&client, root, "/v1/agent/service/register", proxy).await;
    assert!(named(&client, &args("web"), "proxies-failing").await.starts_with("the proxy of web on client4"));
    secure.put(&client, root, "/v1/agent/service/deregister/proxy", Value::Null).await;

    secure.put(&client, &web, "/v1/agent/service/maintenance/web?enable=true&reason=deploy+7", Value::Null).await;
    assert_eq!(named(&client, &args("web"), "maintenance").await, "web on client4: deploy 7");
    assert!(lictor(Some(&client), &["troubles", &site.token]).1.contains("deploy 7"));
    secure.put(&client, &web, "/v1/agent/service/maintenance/web?enable=false", Value::Null).await;
    assert_eq!(lictor(Some(&client), &["changes", &site.token, "-about=web"]).1.matches("deploy 7").count(), 2);

    secure.configure(&client, "db.json", json!({"service": {"name": "db", "token": web}})).await;
    named(&client, &args("db"), "not-synced").await;
    // The refused write or the examination of tokens after the reload reports it first, each in its own words.
    let cause = named(&client, &args("db"), "registration-refused").await;
    assert!(cause.contains("service:write") || cause.contains(r#"service "db" { policy = "write" }"#), "{cause}");

    let other =
        secure.token("other", r#"service "other" { policy = "read" } node_prefix "" { policy = "read" }"#).await;
    secure.put(&client, root, "/v1/agent/token/dns", json!({"Token": other})).await;
    assert!(named(&client, &args("web"), "dns-differs").await.contains("although the catalog has 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_server_is_leaderless_since_its_start() {
    let started_ms = lictor_runtime::os::clock::unix_ms();
    let cluster = Cluster::new();
    let server = cluster.agent(1, "first", &["-server", "-bootstrap-expect=3"]);
    listens(&server).await;
    let state = cluster.json(&server, "/v1/status/servers").await;
    let since_ms = lictor_api::http::wire::read_rfc3339(state["LeaderlessSince"].as_str().unwrap()).unwrap();
    assert!(since_ms + 2000 >= started_ms, "{state}");
    let options =
        cluster.http.request(reqwest::Method::OPTIONS, server.url("/v1/health/troubles")).send().await.unwrap();
    assert_eq!((options.status().as_u16(), options.headers()["allow"].to_str().unwrap()), (200, "OPTIONS,GET"));
    let troubles = cluster.json(&server, "/v1/health/troubles").await;
    assert_eq!((&troubles[0]["Status"], &troubles[1]["Condition"]), (&json!("critical"), &json!("no-catalog")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_is_down_by_the_check_of_its_node_is_a_problem() {
    let cluster = Cluster::new();
    let server = [cluster.agent(1, "first", &["-server", "-bootstrap-expect=1"])];
    cluster.leader(&server).await;
    let register = async |node: &str, status: &str| {
        let check = json!({"Name": "disk", "Status": status, "Output": "full"});
        let body = json!({"Node": node, "Address": "127.0.0.9", "Service": {"Service": "db"}, "Check": check});
        assert_eq!(cluster.put(&server[0], "/v1/catalog/register", body.to_string()).await.unwrap().0, 200);
    };
    register("db1", "critical").await;
    assert_eq!(named(&server[0], &[], "service-down").await, "disk on db1: full");
    register("db2", "warning").await;
    assert_eq!(finding(&doctor(Some(&server[0]), &[]).1, "service-down"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_dns_cannot_serve_is_named_and_no_token_is_blamed() {
    let cluster = Cluster::new();
    let server = [cluster.agent(1, "first", &["-server", "-bootstrap-expect=1"])];
    cluster.leader(&server).await;
    let examine = async |id: &str, address: &str| {
        let service = json!({"ID": id, "Service": "web", "Address": address, "Port": 80});
        let body = json!({"Node": "other", "Address": "127.0.0.9", "Service": service});
        assert_eq!(cluster.put(&server[0], "/v1/catalog/register", body.to_string()).await.unwrap().0, 200);
        let report = doctor(Some(&server[0]), &["web"]).1;
        assert!(!report.to_string().contains("token"), "{report}");
        finding(&report, "invalid-address").cloned().unwrap_or_default()
    };
    for address in ["web.example.", "::1", ""] {
        assert_eq!(examine("a", address).await, Value::Null);
    }
    for address in ["10.0.0.5:8080", "web.example:80", "[::1]:80", "http://web", "10.0.0.5/24", "10.0.0.256"] {
        let found = examine("a", address).await;
        assert!(found["Status"] == "critical" && found["Cause"].as_str().unwrap().contains(address), "{found}");
    }
    assert_eq!(examine("b", "10.0.0.6").await["Status"], "warning");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_token_or_a_missing_ca_hides_is_not_judged() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client4").await;
    let register = "/v1/agent/service/register";
    secure.put(&secure.servers[0], &secure.root, register, json!({"Name": "web"})).await;
    secure.put(&client, &secure.root, register, json!({"Name": "web", "Check": {"TTL": "1h"}})).await;
    let rules = r#"service "web" { policy = "read" } node "client4" { policy = "read" }"#;
    let token = format!("-token={}", secure.token("one-node", rules).await);
    named(&client, &[&token, "web"], "checks-failing").await;
    assert_eq!(finding(&doctor(Some(&client), &[&token, "web"]).1, "checks-failing").unwrap()["Status"], "warning");
    let (code, report) = doctor(Some(&client), &[&token]);
    assert_eq!((code, &report["Findings"]), (0, &json!([])), "the servers know that a hidden instance passes");
    let (code, report) = doctor(None, &[&format!("-http-addr=https://{}:8501", secure.servers[0].ip), "web"]);
    assert!(code == 3 && report["Unexamined"].to_string().contains("-ca-file"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn the_loopback_port_of_a_remote_agent_is_not_queried() {
    if !is_in_namespaces(&["--net"], "ip link set lo up") {
        return;
    }
    let cluster = Cluster::new();
    let server = cluster.agent(1, "far", &["-server", "-bootstrap-expect=1", "-advertise=192.0.2.1"]);
    cluster.up(&server).await;
    let tunnel = TcpListener::bind("127.0.0.1:18500").await.unwrap();
    let ip = server.ip;
    tokio::spawn(async move {
        while let Ok((mut near, _)) = tunnel.accept().await {
            let mut far = TcpStream::connect((ip, 8500)).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    // Behind NAT, the agent is still examined.
    healthy(&server, &["consul"]).await;
    let (code, report) = doctor(None, &["-http-addr=localhost:18500", "consul"]);
    assert!(code == 3 && report["Unexamined"][0].as_str().unwrap().starts_with("DNS: "), "{report}");
    assert_eq!(doctor(None, &["-http-addr=localhost:18500", &format!("-dns-addr={ip}:8600"), "consul"]).0, 0);
}
