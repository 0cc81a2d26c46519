//! grpcio and a plain Envoy find services by xDS, outside the mesh. `GRPC_PYTHON` names a Python that has grpcio.

use super::{Envoy, Mesh, UPSTREAM, program};
use crate::support::cluster::{Agent, lictor, until, write};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};

const NODES: &str = r#"node_prefix "" { policy = "read" }"#;
const WEB: &str = r#"service "web" { policy = "read" }"#;

fn framed(message: &[u8]) -> Bytes {
    [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()], message].concat().into()
}

/// Responds to every gRPC call with its name.
async fn application(ip: Ipv4Addr, name: &'static str) {
    let listener = TcpListener::bind((ip, 9090)).await.unwrap();
    let respond = move |request: http::Request<Incoming>| async move {
        let _ = request.collect().await;
        let trailers = http::HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
        let body = Full::new(framed(name.as_bytes())).with_trailers(async { Some(Ok(trailers)) });
        http::Response::builder().header("content-type", "application/grpc").body(body)
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
}

/// A grpcio process, and the targets that it calls.
struct Caller {
    child: Child,
    targets: Vec<String>,
}

impl Caller {
    fn new(python: &str, agent: &Agent, flags: &[&str]) -> Self {
        let (code, bootstrap, error) = lictor(Some(agent), &[&["connect", "grpc-bootstrap"], flags].concat());
        assert_eq!(code, 0, "{error}");
        let log = File::options().create(true).append(true).open(agent.dir.with_extension("grpcio.log")).unwrap();
        let mut command = Command::new(python);
        command.args(["-c", include_str!("grpc_client.py")]).env_clear().env("GRPC_XDS_BOOTSTRAP_CONFIG", bootstrap);
        let child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).kill_on_drop(true).spawn().unwrap();
        Self { child, targets: vec!["xds:///web".to_owned()] }
    }

    /// For each target, how often each response or status occurred.
    async fn call(&mut self, count: u32) -> Vec<BTreeMap<String, u32>> {
        let mut results = Vec::new();
        for target in &self.targets {
            self.child.stdin.as_mut().unwrap().write_all(format!("{target} {count}\n").as_bytes()).await.unwrap();
            let line = BufReader::new(self.child.stdout.as_mut().unwrap()).lines().next_line().await.unwrap();
            results.push(serde_json::from_str(&line.expect("the client runs")).unwrap());
        }
        results
    }

    /// Calls until every target gives exactly these results.
    async fn expect(&mut self, expected: &[&str]) {
        until(&format!("{expected:?}"), async || {
            self.call(50).await.iter().all(|one| one.keys().eq(expected)).then_some(())
        })
        .await;
    }

    /// Calls during the event, and until exactly these instances respond. No call may fail.
    async fn without_failure(&mut self, event: impl Future<Output = ()>, expected: &[&str]) {
        let is_over = Cell::new(false);
        let mut call = async |count| {
            let results = self.call(count).await;
            assert!(results.iter().flatten().all(|(name, _)| name.starts_with("web")), "{results:?}");
            results.iter().all(|one| one.keys().eq(expected)).then_some(())
        };
        let traffic = async {
            let mut beat = tokio::time::interval(Duration::from_millis(20));
            while !is_over.get() {
                call(2).await;
                beat.tick().await;
            }
            until(&format!("{expected:?}"), async || call(100).await).await;
        };
        tokio::join!(traffic, async {
            event.await;
            is_over.set(true)
        });
    }
}

impl Mesh {
    /// Runs the configuration of the guide.
    async fn plain_envoy(&self, agent: &Agent, host: u8, token: &str) -> Envoy {
        let guide = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/xds.md")).unwrap();
        let ip = self.secure.cluster.ip(host);
        let config = guide.split("```").find_map(|block| block.strip_prefix("yaml")).unwrap().replace("SECRET", token);
        let config = config.replace("127.0.0.1, port_value: 8502", &format!("{}, port_value: 8502", agent.ip));
        let file = self.secure.cluster.dir.join(format!("envoy-{ip}.yaml"));
        write(&file, &config.replace("127.0.0.1,", &format!("{ip},")));
        let mut command = std::process::Command::new(&self.program);
        command.args(["--concurrency", "1", "--disable-hot-restart", "-c"]).arg(&file);
        let child = command.stderr(File::create(file.with_extension("log")).unwrap()).spawn().unwrap();
        let envoy = Envoy { child, ip, accessor: String::new() };
        self.expect(&envoy, 19000, "/ready", "LIVE").await;
        envoy
    }

    /// Starts an instance of `web`, and registers it with an agent.
    async fn instance(&self, agent: &Agent, host: u8, id: &'static str, weight: u16) {
        let ip = self.secure.cluster.ip(host);
        application(ip, id).await;
        let service = json!({
            "Name": "web", "ID": id, "Tags": [id], "Address": ip, "Port": 9090,
            "Weights": {"Passing": weight, "Warning": 0}, "Locality": {"Region": "r", "Zone": id},
        });
        self.secure.put(agent, &self.secure.root, "/v1/agent/service/register", service).await;
    }

    /// Registers what would make some client reject its endpoints.
    async fn traps(&self) {
        let [first, unused] = [20, 29].map(|host| self.secure.cluster.ip(host));
        let traps = [
            json!({"Address": first, "Port": 9090}),
            json!({"Address": format!("::ffff:{first}"), "Port": 9090}),
            json!({"Address": "localhost", "Port": 9090}),
            json!({"Port": 0}),
            json!({"Port": 9091, "Weights": {"Passing": 1, "Warning": 0}}),
            json!({"Port": 9092}),
            json!({"Port": 9093, "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "other"}}),
        ];
        for (number, mut service) in traps.into_iter().enumerate() {
            service["Service"] = "web".into();
            let check = json!({"Name": "c", "Status": if service["Port"] == 9092 { "critical" } else { "warning" }});
            let row = json!({"Node": format!("trap{number}"), "Address": unused, "Service": service, "Check": check});
            self.secure.admin_request("PUT", "/v1/catalog/register", row).await;
        }
    }
}

fn python() -> String {
    std::env::var("GRPC_PYTHON").expect("GRPC_PYTHON must name a Python with grpcio")
}

#[tokio::test]
#[ignore = "needs Envoy and grpcio: name them in ENVOY and GRPC_PYTHON, and pass --ignored"]
async fn calls_follow_weights_and_drains_and_outlast_outages() {
    let program = program();
    let python = python();
    let (mut mesh, mut client) = Mesh::with_client(program, 3).await;
    let host = mesh.secure.client(11, "host").await;
    mesh.instance(&host, 20, "web1", 9).await;
    let token = mesh.secure.token("caller", &format!("{WEB} {NODES}")).await;
    let envoy = mesh.plain_envoy(&client, 30, &token).await;
    let mut caller = Caller::new(&python, &client, &["-token", &token]);
    caller.targets.push(format!("{}:{UPSTREAM}", envoy.ip));
    caller.expect(&["web1"]).await;

    // After a NACK, the second instance would not arrive.
    caller.without_failure(mesh.traps(), &["web1"]).await;
    caller.without_failure(mesh.instance(&host, 21, "web2", 1), &["web1", "web2"]).await;
    mesh.expect(&envoy, 19000, "/stats?filter=web.update_rejected", "cluster.web.update_rejected: 0").await;
    for shares in caller.call(1000).await {
        assert!(shares.len() == 2 && shares["web1"].abs_diff(900) <= 50, "{shares:?}");
    }

    let mut servers = std::mem::take(&mut mesh.secure.servers);
    let drain = async |flag: &'static str| {
        let mut command = Command::new(crate::support::cluster::LICTOR);
        command.args(["drain", "-service=web2", flag, "-token", &mesh.secure.root, "-http-addr", &host.url("")]);
        assert!(command.output().await.unwrap().status.success());
    };
    caller.without_failure(drain("-reason=test"), &["web1"]).await;

    let restart = async |client: &mut Agent| {
        client.kill();
        mesh.expect_connected(&envoy, 0).await;
        client.start();
        mesh.secure.cluster.up(client).await;
        mesh.expect_connected(&envoy, 1).await;
    };
    caller.without_failure(restart(&mut client), &["web1"]).await;
    caller.without_failure(drain("-undo"), &["web1", "web2"]).await;

    let outage = async {
        servers.iter_mut().for_each(Agent::kill);
        Caller::new(&python, &client, &["-token", &token]).expect(&["web1", "web2"]).await;
        restart(&mut client).await;
        servers.iter_mut().for_each(Agent::start);
        mesh.secure.cluster.leader(&servers).await;
        mesh.instance(&host, 22, "web3", 5).await;
    };
    caller.without_failure(outage, &["web1", "web2", "web3"]).await;
    let log = client.log();
    assert!(log.contains("omits instances") && !log.contains("envoy-rejection") && !log.contains(&token), "{log}");
}

#[tokio::test]
#[ignore = "needs Envoy and grpcio: name them in ENVOY and GRPC_PYTHON, and pass --ignored"]
async fn clients_see_what_their_token_and_the_dns_settings_allow() {
    let program = program();
    let python = python();
    let (mesh, mut client) = Mesh::with_client(program, 1).await;
    let server = &mesh.secure.servers[0];
    mesh.instance(server, 20, "web1", 1).await;
    mesh.instance(server, 21, "web2", 1).await;

    let ca_flag = format!("-grpc-ca-file={}", mesh.secure.folder.join("operator/consul-agent-ca.pem").display());
    let mut over_tls = Caller::new(&python, server, &["-token", &mesh.secure.root, &ca_flag]);
    let ports = json!([{"Name": "http", "Port": 1, "Default": true}, {"Name": "grpc", "Port": 9090}]);
    let synced = json!({"Service": "synced", "Ports": ports, "Meta": {"port-grpc": "90"}});
    let synced = json!({"Node": "sync", "Address": mesh.secure.cluster.ip(20), "Service": synced});
    mesh.secure.admin_request("PUT", "/v1/catalog/register", synced).await;
    for (name, result) in [("synced:90", "web1"), ("web2.web.service.dc1.consul:80", "web2"), ("absent", "UNAVAILABLE")]
    {
        over_tls.targets = vec![format!("xds:///{name}")];
        over_tls.expect(&[result]).await;
    }
    for flags in [&[][..], &["-token=unknown"]] {
        Caller::new(&python, &client, flags).expect(&["UNAVAILABLE"]).await;
    }

    let token = mesh.secure.token("caller", NODES).await;
    let policy = mesh.secure.admin_request("GET", "/v1/acl/policy/name/caller", Value::Null).await;
    let path = format!("/v1/acl/policy/{}", serde_json::from_str::<Value>(&policy).unwrap()["ID"].as_str().unwrap());
    let allow =
        async |rules: &str| mesh.secure.admin_request("PUT", &path, json!({"Name": "caller", "Rules": rules})).await;
    let zone = json!({"locality": {"region": "r", "zone": "web2"}, "dns_config": {"near": "_zone"}, "acl": {"policy_ttl": "1s"}});
    write(&mesh.secure.config_dir("client").join("zone.json"), &zone.to_string());
    client.kill();
    client.start();
    mesh.secure.joined(&client).await;

    let envoy = mesh.plain_envoy(&client, 30, &token).await;
    let mut caller = Caller::new(&python, &client, &["-token", &token]);
    caller.targets.push(format!("{}:{UPSTREAM}", envoy.ip));
    caller.expect(&["UNAVAILABLE"]).await;
    assert!(!mesh.fetch(&envoy, 19000, "/clusters").await.contains(":9090"));
    allow(&format!("{WEB} {NODES}")).await;
    caller.expect(&["web2"]).await;
    let reload = mesh.secure.configure(&client, "zone.json", json!({"locality": zone["locality"], "acl": zone["acl"]}));
    caller.without_failure(reload, &["web1", "web2"]).await;
    allow(WEB).await;
    caller.expect(&["UNAVAILABLE"]).await;
    allow(&format!("{WEB} {NODES}")).await;
    caller.expect(&["web1", "web2"]).await;

    let token = mesh.secure.token("brief", &format!("{WEB} {NODES}")).await;
    let mut caller = Caller::new(&python, server, &["-token", &token, &ca_flag]);
    caller.expect(&["web1", "web2"]).await;
    let tokens: Vec<Value> =
        serde_json::from_str(&mesh.secure.admin_request("GET", "/v1/acl/tokens", Value::Null).await).unwrap();
    let accessor = tokens.iter().find(|one| one["SecretID"] == *token).unwrap()["AccessorID"].as_str().unwrap();
    mesh.secure.admin_request("DELETE", &format!("/v1/acl/token/{accessor}"), Value::Null).await;
    let troubles = async || mesh.secure.admin_request("GET", "/v1/health/troubles", Value::Null).await;
    until("a trouble", async || troubles().await.contains("keeps its last endpoints").then_some(())).await;
}

#[tokio::test]
async fn a_rejection_is_a_trouble_while_its_stream_lasts() {
    let (mesh, client) = Mesh::with_client(String::new(), 1).await;
    let field = |tag: u8, value: &[u8]| [&[(tag << 3) | 2, u8::try_from(value.len()).unwrap()], value].concat();
    let request = [field(3, b"web"), field(4, b"type.googleapis.com/envoy.config.cluster.v3.Cluster")].concat();
    let nack = [request.clone(), field(5, b"1"), field(6, &field(2, b"too old"))].concat();
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    sender.send(framed(&request)).unwrap();
    let body = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok::<_, Infallible>);
    let url = format!(
        "http://{}:8502/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources",
        client.ip
    );
    let call = mesh.secure.tls(None).http2_prior_knowledge().build().unwrap().post(url);
    let call = call.header("x-consul-token", mesh.secure.token("caller", WEB).await);
    let mut response = call.body(reqwest::Body::wrap_stream(body)).send().await.unwrap();
    response.chunk().await.unwrap().unwrap();
    sender.send(framed(&nack)).unwrap();
    mesh.expect_trouble(r#"rejects "web": "too old""#, true).await;
    drop(sender);
    mesh.expect_trouble("too old", false).await;
}
