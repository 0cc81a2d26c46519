//! TLS between agents and for clients, as an operator sets it up.

use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, until, write};
use crate::support::dig;
use hickory_proto::rr::RecordType;
use std::path::Path;
use std::process::Command;

/// Runs `lictor tls` in a folder.
fn run_tls_command(folder: &Path, args: &[&str]) {
    std::fs::create_dir_all(folder).expect("the test's directory is writable");
    let output = Command::new(LICTOR).arg("tls").args(args).current_dir(folder).output().expect("the binary runs");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Creates a CA, and certificates for servers and for client agents.
pub(super) fn create_certificates(folder: &Path) {
    run_tls_command(folder, &["ca", "create"]);
    run_tls_command(folder, &["cert", "create", "-server"]);
    run_tls_command(folder, &["cert", "create", "-client"]);
}

/// The settings of an agent of this kind, and further ones.
pub(super) fn settings(folder: &Path, kind: &str, more: &str) -> String {
    let file = |name: String| folder.join(name).display().to_string();
    format!(
        "tls {{ defaults {{ ca_file = {:?} cert_file = {:?} key_file = {:?} {more} }} }}",
        file("consul-agent-ca.pem".to_owned()),
        file(format!("dc1-{kind}-consul-0.pem")),
        file(format!("dc1-{kind}-consul-0-key.pem")),
    )
}

fn reload(agent: &Agent) {
    let (code, _, message) = lictor(Some(agent), &["reload"]);
    assert_eq!(code, 0, "{}: {message}", agent.name);
}

#[tokio::test]
async fn a_cluster_is_moved_to_tls_while_it_works() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("certificates");
    create_certificates(&folder);
    let config = |name: &str| cluster.dir.join(format!("{name}.hcl"));
    let start = |host: u8, kind: &str, args: &[&str]| {
        let name = format!("{kind}{host}");
        write(&config(&name), "");
        let joins = (1..=3).map(|server| format!("-retry-join={}", cluster.ip(server)));
        let all: Vec<String> = joins.chain([format!("-config-file={}", config(&name).display())]).collect();
        cluster.agent(host, &name, &[&all.iter().map(String::as_str).collect::<Vec<_>>()[..], args].concat())
    };
    let server = |host| start(host, "server", &["-server", "-bootstrap-expect=3"]);
    let mut agents = vec![server(1), server(2), server(3)];
    cluster.leader(&agents).await;
    agents.push(start(4, "client", &[]));
    let named = "verify_outgoing = true verify_server_hostname = true";
    for (step, more) in ["", named, &format!("{named} verify_incoming = true")].into_iter().enumerate() {
        for agent in &agents {
            let kind = agent.name.trim_end_matches(|c: char| c.is_ascii_digit());
            write(&config(&agent.name), &settings(&folder, kind, more));
            reload(agent);
        }
        // Connections that are open go on, so that only a restart shows what new ones do.
        for place in [3, step] {
            agents[place].kill();
            agents[place].start();
            cluster.up(&agents[place]).await;
        }
        if step == 0 {
            let root = std::fs::read(folder.join("consul-agent-ca.pem")).expect("made above");
            let servers = async |agent: &Agent| dig::tls(agent.ip, &root, "consul.service.consul", RecordType::A).await;
            assert_eq!(servers(&agents[1]).await.expect("DNS over TLS").answers.len(), 3);
            assert!(dig::tcp(agents[1].ip, "consul.service.consul", RecordType::A).await.is_some(), "and without");
        }
        for agent in &agents {
            let path = format!("/v1/kv/{step}/{}", agent.name);
            until("a write", async || cluster.put(agent, &path, "1").await.ok().filter(|(status, _)| *status == 200))
                .await;
        }
    }
    let outsider = cluster.client(5);
    let message = until("what a stranger hears", async || {
        let (status, message) = cluster.get(&outsider, "/v1/kv/0/client4").await.ok()?;
        (status == 500 && message.contains("certificate")).then_some(message)
    })
    .await;
    assert!(message.contains("set cert_file, key_file and verify_outgoing in tls.internal_rpc"), "{message}");
}

#[tokio::test]
async fn certificates_come_from_the_servers_and_a_service_is_no_agent() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("certificates");
    create_certificates(&folder);
    let config = cluster.dir.join("server.hcl");
    let verified = "verify_incoming = true verify_outgoing = true verify_server_hostname = true";
    write(&config, &(settings(&folder, "server", verified) + " auto_encrypt { allow_tls = true }"));
    let file = format!("-config-file={}", config.display());
    let server = cluster.agent(1, "server1", &["-server", "-bootstrap-expect=1", &file]);
    cluster.leader(std::slice::from_ref(&server)).await;
    let join = format!("-retry-join={}", cluster.ip(1));
    let ca = folder.join("consul-agent-ca.pem");
    let trusting = format!("-hcl=tls {{ defaults {{ ca_file = {ca:?} {} }} }}", "verify_outgoing = true");
    let enrolled = cluster.agent(2, "enrolled", &[&join, &trusting, "-hcl=auto_encrypt { tls = true }"]);
    until("a write", async || cluster.put(&enrolled, "/v1/kv/a", "1").await.ok().filter(|(status, _)| *status == 200))
        .await;

    // The same CA signs for services, and their certificates are given to anyone who may register one.
    let leaf = cluster.json(&server, "/v1/agent/connect/ca/leaf/web").await;
    let certificate = folder.join("web.pem");
    let key = folder.join("web-key.pem");
    write(&certificate, leaf["CertPEM"].as_str().expect("a certificate"));
    write(&key, leaf["PrivateKeyPEM"].as_str().expect("a key"));
    let own = format!("-hcl=tls {{ defaults {{ cert_file = {certificate:?} key_file = {key:?} }} }}");
    let service = cluster.agent(3, "service", &[&join, &trusting, &own]);
    until("a refusal", async || {
        let (status, message) = cluster.get(&service, "/v1/kv/a").await.ok()?;
        (status == 500 && message.contains("agents that have a certificate")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn what_is_wrong_with_a_certificate_is_said_and_the_last_good_one_stays() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("certificates");
    create_certificates(&folder);
    let config = cluster.dir.join("dev.hcl");
    write(&config, &settings(&folder, "server", ""));
    let file = format!("-config-file={}", config.display());
    let agent = cluster.agent(1, "dev1", &["-dev", "-https-port=8501", &file]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let trusted = std::fs::read(folder.join("consul-agent-ca.pem")).expect("an authority");
    let trusted = reqwest::Certificate::from_pem(&trusted).expect("a certificate");
    let https = reqwest::Client::builder().no_proxy().tls_certs_only([trusted]);
    let https = https.resolve("server.dc1.consul", (agent.ip, 8501).into()).build().expect("a client");
    let serves = async || {
        let response = https.get("https://server.dc1.consul:8501/v1/status/leader").send().await;
        assert_eq!(response.expect("TLS as before").status(), 200);
    };
    serves().await;

    let own = folder.join("dc1-server-consul-0.pem");
    let good = std::fs::read(&own).expect("a certificate");
    let other = std::fs::read(folder.join("dc1-client-consul-0.pem")).expect("a certificate");
    let cases: [(&[u8], &str); 4] = [
        (b"rubbish", "holds no certificate in PEM form"),
        (&good[..good.len() / 2], "holds no certificate in PEM form"),
        (&other, "the key is not that of the certificate"),
        (b"", "holds no certificate in PEM form"),
    ];
    for (content, expected) in cases {
        std::fs::write(&own, content).expect("writable");
        let (code, _, message) = lictor(Some(&agent), &["reload"]);
        assert!(
            code == 1 && message.contains("dc1-server-consul-0.pem") && message.contains(expected),
            "{code} {message}"
        );
        serves().await;
    }
    std::fs::remove_file(&own).expect("it is there");
    let (code, _, message) = lictor(Some(&agent), &["reload"]);
    assert!(code == 1 && message.contains("no such file"), "{code} {message}");
    std::fs::write(&own, good).expect("writable");
    reload(&agent);
    serves().await;
}

#[tokio::test]
async fn keys_of_gossip_change_and_no_event_is_lost() {
    const OLD: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    const NEW: &str = "gMmNPv8qYvUHYRZ1eVn1Qz0+lZ+XyjVRnIQ9lY5xn7s=";
    let cluster = Cluster::new();
    let key = format!("-encrypt={OLD}");
    let join = format!("-retry-join={}", cluster.ip(1));
    let first = cluster.agent(1, "server1", &["-server", "-bootstrap-expect=1", &key]);
    cluster.leader(std::slice::from_ref(&first)).await;
    let others = [2, 3].map(|host| cluster.agent(host, &format!("client{host}"), &[&join, &key]));
    let mut agents: Vec<Agent> = std::iter::once(first).chain(others).collect();
    let members = async |agent: &Agent| {
        let members = cluster.json(agent, "/v1/agent/members").await;
        members.as_array().expect("a list").iter().filter(|member| member["Status"] == 1).count()
    };
    until("three members", async || (members(&agents[0]).await == 3).then_some(())).await;
    let keyring = |agent: &Agent, args: &[&str]| lictor(Some(agent), &[&["keyring"], args].concat());
    let fire_event = async |agents: &[Agent], name: &str| {
        let (status, message) = cluster.put(&agents[1], &format!("/v1/event/fire/{name}"), "").await.expect("fired");
        assert_eq!(status, 200, "{message}");
        for agent in agents {
            until("the event", async || {
                let heard = cluster.get(agent, &format!("/v1/event/list?name={name}")).await.ok()?.1;
                heard.contains(name).then_some(())
            })
            .await;
        }
    };
    for (name, args) in [
        ("installed", [format!("-install={NEW}")]),
        ("used", [format!("-use={NEW}")]),
        ("removed", [format!("-remove={OLD}")]),
    ] {
        // Any agent passes it on to all.
        let (code, _, error) = keyring(&agents[2], &[&args[0]]);
        assert_eq!(code, 0, "{name}: {error}");
        fire_event(&agents, name).await;
    }
    let (_, listed, _) = keyring(&agents[1], &["-list"]);
    assert!(listed.contains(&format!("{NEW} [3/3]")) && !listed.contains(OLD), "{listed}");

    // The new key outlives the process, although the old one stands in the configuration.
    agents[1].kill();
    until("a failed member", async || (members(&agents[0]).await == 2).then_some(())).await;
    assert_eq!(keyring(&agents[0], &[&format!("-install={OLD}")]).0, 0);
    agents[1].start();
    until("three members", async || (members(&agents[0]).await == 3).then_some(())).await;
    // It was away when that key came, so no member changes to it.
    let (code, _, error) = keyring(&agents[0], &[&format!("-use={OLD}")]);
    assert!(code == 1 && error.contains("client2: Requested key is not in the keyring"), "{error}");
    let (_, listed, _) = keyring(&agents[0], &["-list-primary"]);
    assert!(listed.contains(&format!("{NEW} [3/3]")), "{listed}");
}

#[tokio::test]
async fn a_server_that_dies_during_the_handshake_is_unreachable_and_not_misconfigured() {
    let cluster = Cluster::new();
    run_tls_command(&cluster.dir, &["ca", "create"]);
    let mut config = lictor_config::TlsConfig { verify_outgoing: true, ..Default::default() };
    config.rpc.ca_file = Some(cluster.dir.join("consul-agent-ca.pem"));
    let tls = lictor_runtime::tls::Tls::new(&config).unwrap();
    for dies in [false, true] {
        let listener = tokio::net::TcpListener::bind((cluster.ip(1), 0)).await.unwrap();
        let connect = tls.connect_from(None, listener.local_addr().unwrap(), false);
        let close = async move {
            let _connection = listener.accept().await.unwrap();
            // Also ends copies of the socket in processes that other tests are starting.
            dies.then(|| socket2::SockRef::from(&listener).shutdown(std::net::Shutdown::Both));
            listener
        };
        let (result, _listener) = tokio::join!(connect, close);
        assert_eq!(matches!(result.err().unwrap(), lictor_runtime::tls::ConnectError::Unreachable(_)), dies);
    }
}

/// Two programs of lictor would agree on a wrong order of bytes.
#[tokio::test]
#[ignore = "needs Go: install it, and pass --ignored"]
async fn the_hybrid_key_exchange_agrees_with_that_of_go_as_client_and_server() {
    let cluster = Cluster::new();
    let [source, program, pem] = ["relay.go", "relay", "own.pem"].map(|name| cluster.dir.join(name));
    write(&source, include_str!("hybrid_relay.go"));
    assert!(Command::new("go").args(["build", "-o"]).args([&program, &source]).status().expect("Go runs").success());

    let ip = cluster.ip(1);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new([ip.to_string()]).unwrap().self_signed(&key).unwrap();
    let block =
        |label, der| format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", data_encoding::BASE64.encode(der));
    write(&pem, &(block("CERTIFICATE", certificate.der()) + &block("PRIVATE KEY", key.serialized_der())));
    let settings =
        format!("-hcl=ports {{ https = 8501 }} tls {{ https {{ cert_file = {pem:?} key_file = {pem:?} }} }}");
    let agent = cluster.agent(1, "dev", &["-dev", &settings]);
    cluster.up(&agent).await;

    let mut relay = tokio::process::Command::new(program);
    let _relay = relay.args([format!("{ip}:9501"), format!("{ip}:8501")]).arg(&pem).kill_on_drop(true).spawn().unwrap();
    until("the relay", async || tokio::net::TcpStream::connect((ip, 9501)).await.ok()).await;
    let flags = [format!("-http-addr=https://{ip}:9501"), format!("-ca-file={}", pem.display())];
    let (code, _, error) = lictor(None, &["members", &flags[0], &flags[1]]);
    assert_eq!(code, 0, "{error}");
}
