//! Ordinary input in the forms that Consul accepts.

use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, raw, until, write};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::process::Command;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixDatagram, UnixListener};

async fn dev(cluster: &Cluster, args: &[&str]) -> Agent {
    let agent = cluster.agent(1, "dev", &[&["-dev"], args].concat());
    cluster.leader(std::slice::from_ref(&agent)).await;
    agent
}

async fn passes(cluster: &Cluster, agent: &Agent, field: &str, target: String) {
    let definition = json!({"Name": target, field: target, "Interval": "1s"});
    assert_eq!(cluster.put(agent, "/v1/agent/check/register", definition.to_string()).await.unwrap().0, 200);
    let passing =
        async || (cluster.json(agent, "/v1/agent/checks").await[&target]["Status"] == "passing").then_some(());
    until(&target, passing).await;
}

fn headers(count: usize) -> String {
    (0..count).map(|number| format!("x-{number}: a\r\n")).collect()
}

#[tokio::test]
async fn checks_take_an_address_without_a_host_a_unix_socket_and_many_headers() {
    let cluster = Cluster::new();
    let agent = dev(&cluster, &[]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(stream).lines();
            while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
            let response = format!("HTTP/1.1 200 OK\r\n{}content-length: 0\r\n\r\n", headers(500));
            let _ = lines.get_mut().write_all(response.as_bytes()).await;
        }
    });
    passes(&cluster, &agent, "TCP", format!(":{port}")).await;
    passes(&cluster, &agent, "HTTP", format!("http://:{port}/")).await;
    passes(&cluster, &agent, "HTTP", format!("http://user:secret@:{port}/")).await;
    let path = cluster.dir.join("service.sock");
    let _socket = UnixListener::bind(&path).unwrap();
    passes(&cluster, &agent, "TCP", format!("unix://{}", path.display())).await;
}

#[tokio::test]
async fn many_headers_are_accepted_and_too_many_connections_are_told() {
    let cluster = Cluster::new();
    let agent = dev(&cluster, &["-hcl=limits { http_max_conns_per_client = 8 }"]).await;
    let request = format!("GET /v1/status/leader HTTP/1.1\r\nhost: a\r\n{}\r\n", headers(500));
    assert_eq!(raw(agent.ip, 8500, request.as_bytes()).await, "HTTP/1.1 200 OK");
    let mut held = Vec::new();
    until("a refusal", async || {
        held.push(TcpStream::connect((agent.ip, 8500)).await.unwrap());
        raw(agent.ip, 8500, request.as_bytes()).await.contains("429").then_some(())
    })
    .await;
}

#[tokio::test]
async fn base64_may_have_line_breaks() {
    let cluster = Cluster::new();
    let key = || lictor(None, &["keygen"]).1;
    let agent = dev(&cluster, &[&format!("-encrypt={}", key())]).await;
    let (code, _, error) = lictor(Some(&agent), &["keyring", &format!("-install={}", key())]);
    assert_eq!(code, 0, "{error}");
    let set = json!([{"KV": {"Verb": "set", "Key": "a", "Value": "YW\r\nJj\n"}}]);
    assert_eq!(cluster.put(&agent, "/v1/txn", set.to_string()).await.unwrap().0, 200);
    assert_eq!(cluster.get(&agent, "/v1/kv/a?raw").await.unwrap().1, "abc");
}

#[tokio::test]
async fn watches_run_whatever_the_listeners_demand() {
    let cluster = Cluster::new();
    for args in [&["ca", "create"][..], &["cert", "create", "-server"]] {
        assert!(
            Command::new(LICTOR).arg("tls").args(args).current_dir(&cluster.dir).output().unwrap().status.success()
        );
    }
    let file = |name: &str| cluster.dir.join(name);
    let https = json!({
        "ca_file": file("consul-agent-ca.pem"), "verify_incoming": true,
        "cert_file": file("dc1-server-consul-0.pem"), "key_file": file("dc1-server-consul-0-key.pem"),
    });
    let listeners = [
        json!({"ports": {"http": -1, "https": 8501}, "tls": {"https": https}}),
        json!({"addresses": {"http": format!("unix://{}", file("http.sock").display())}}),
        json!({"ports": {"http": -1}}),
    ];
    for (host, mut config) in (1..).zip(listeners) {
        let seen = file(&format!("seen{host}"));
        let path = file(&format!("{host}.hcl"));
        config["watches"] = json!([{"type": "nodes", "args": ["tee", seen]}]);
        write(&path, &config.to_string());
        let _agent = cluster.agent(host, &format!("n{host}"), &["-dev", &format!("-config-file={}", path.display())]);
        until("the watch's output", async || {
            let nodes: Value = serde_json::from_slice(&std::fs::read(&seen).ok()?).ok()?;
            (nodes[0]["Node"] == format!("n{host}")).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn harmless_signals_do_not_end_an_agent_during_or_after_its_start() {
    use Signal::{SIGALRM, SIGHUP, SIGIO, SIGPIPE, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ};
    let signals = [SIGHUP, SIGUSR1, SIGUSR2, SIGPIPE, SIGALRM, SIGVTALRM, SIGPROF, SIGIO, SIGXCPU, SIGXFSZ];
    let cluster = Cluster::new();
    // The agent's start waits until its configuration is written into this pipe.
    let path = cluster.dir.join("pipe.hcl");
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let agent = cluster.agent(1, "dev", &["-dev", &format!("-config-file={}", path.display())]);
    let pipe = until("a reader", async || tokio::net::unix::pipe::OpenOptions::new().open_sender(&path).ok()).await;
    for signal in signals {
        agent.signal(signal);
    }
    std::fs::remove_file(&path).unwrap();
    write(&path, "");
    drop(pipe);
    cluster.up(&agent).await;
    for signal in signals {
        agent.signal(signal);
    }
    until("a reload", async || agent.log().contains("configuration reloaded").then_some(())).await;
    cluster.up(&agent).await;
}

#[tokio::test]
async fn metrics_reach_a_unix_socket() {
    let cluster = Cluster::new();
    let path = cluster.dir.join("statsd.sock");
    let socket = UnixDatagram::bind(&path).unwrap();
    let _agent =
        dev(&cluster, &[&format!("-hcl=telemetry {{ dogstatsd_addr = \"unix://{}\" }}", path.display())]).await;
    let mut packet = [0; 2048];
    until("metrics", async || socket.recv(&mut packet).await.ok()).await;
    assert!(packet.starts_with(b"consul."));
}

#[tokio::test]
async fn the_forwarded_address_decides_which_instance_is_near() {
    let cluster = Cluster::new();
    let agent = dev(&cluster, &[]).await;
    for number in 1..=2 {
        let node = format!("m{number}");
        let address = format!("10.0.0.{number}");
        let registration = json!({"Node": node, "Address": address, "Service": {"Service": "db"}});
        let position = json!({"Vec": [number, 0, 0, 0, 0, 0, 0, 0], "Error": 0.1, "Adjustment": 0, "Height": 0.001});
        cluster.put(&agent, "/v1/catalog/register", registration.to_string()).await.unwrap();
        cluster
            .put(&agent, "/v1/coordinate/update", json!({"Node": node, "Coord": position}).to_string())
            .await
            .unwrap();
    }
    until("the nearer instance first", async || {
        let request = cluster.http.get(agent.url("/v1/catalog/service/db?near=_ip"));
        let response = request.header("x-forwarded-for", "10.0.0.2, 10.0.0.1").send().await.ok()?;
        (response.json::<Value>().await.ok()?[0]["Node"] == "m2").then_some(())
    })
    .await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn readiness_is_sent_to_an_abstract_socket() {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net;
    let cluster = Cluster::new();
    let ip = cluster.ip(1);
    let name = cluster.dir.display();
    let socket = net::UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(name.to_string()).unwrap()).unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut agent = tokio::process::Command::new(LICTOR);
    agent
        .args(["agent", "-dev", &format!("-bind={ip}"), &format!("-client={ip}")])
        .env("NOTIFY_SOCKET", format!("@{name}"));
    let _agent = agent.stdout(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let mut message = [0; 64];
    until("a notification", async || socket.recv(&mut message).ok()).await;
    assert!(message.starts_with(b"READY=1\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_header_of_a_proxy_is_no_parameter() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "dev1", &["-dev"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let client = reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).build().unwrap();
    let get = async |path| client.get(agent.url(path)).header("x-forwarded-for", "10.1.2.3").send().await.unwrap();
    assert_eq!(get("/v1/watch?kv=a").await.status(), 200);
    assert_eq!(get("/v1//kv/a?stale").await.headers()["location"], "/v1/kv/a?stale=");
}
