//! Traffic between two datacenters that deny by default. Every proxy has only its service's identity, and uses a client
//! agent.

use crate::mesh::envoy;
use crate::support::cluster::{Agent, Cluster, LICTOR, send_request, until};
use bytes::Bytes;
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::fs::File;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

const ROOT: &str = "11111111-2222-3333-4444-555555555555";
/// The ports of the first and the second upstream.
const FIRST: u16 = 5000;
const SECOND: u16 = 5001;
/// A host at which nothing listens.
const NOWHERE: u8 = 99;

/// Responds to every request with this text. Aborting it closes its connections too.
async fn application(ip: Ipv4Addr, text: String) -> JoinHandle<()> {
    let listener = TcpListener::bind((ip, 8080)).await.unwrap();
    let text = Bytes::from(text);
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let text = text.clone();
            let respond =
                move |_| std::future::ready(Ok::<_, Infallible>(http::Response::new(Full::new(text.clone()))));
            connections.spawn(
                hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)),
            );
        }
    })
}

/// A proxy or a gateway with its own address; killed when dropped.
struct Proxy {
    child: Child,
    ip: Ipv4Addr,
    application: Option<JoinHandle<()>>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

struct Datacenter {
    name: &'static str,
    server: Agent,
    client: Agent,
}

struct Federation {
    /// The primary.
    dc1: Datacenter,
    dc2: Datacenter,
    cluster: Cluster,
}

impl Federation {
    async fn new() -> Self {
        let cluster = Cluster::new();
        let start = |name: &'static str, host: u8| {
            let common = format!(
                "-hcl=datacenter = {name:?} primary_datacenter = \"dc1\" ports {{ grpc = 8502 }} \
                 acl {{ enabled = true default_policy = \"deny\" enable_token_replication = true token_ttl = \"1s\" \
                 tokens {{ initial_management = {ROOT:?} agent = {ROOT:?} replication = {ROOT:?} }} }}"
            );
            let wan = format!("-hcl=retry_join_wan = [\"{}\"] retry_interval_wan = \"1s\"", cluster.ip(1));
            let server =
                cluster.agent(host, &format!("{name}-server"), &[&common, &wan, "-server", "-bootstrap-expect=1"]);
            let join = format!("-retry-join={}", server.ip);
            let client = cluster.agent(host + 1, &format!("{name}-client"), &[&common, &join, "-retry-interval=1s"]);
            Datacenter { name, server, client }
        };
        let wan = Self { dc1: start("dc1", 1), dc2: start("dc2", 3), cluster };
        for Datacenter { client, .. } in [&wan.dc1, &wan.dc2] {
            wan.cluster.up(client).await;
            wan.read(client, ROOT, "/v1/catalog/nodes", &client.name).await;
            wan.read(client, ROOT, "/v1/connect/ca/roots", "RootCert").await;
        }
        wan.read(&wan.dc1.client, ROOT, "/v1/catalog/nodes?dc=dc2", "dc2-client").await;
        wan.entry(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})).await;
        wan
    }

    /// The first response that contains this text.
    async fn read(&self, agent: &Agent, token: &str, path: &str, text: &str) -> String {
        until(&format!("{text:?} in {path} at {}", agent.name), async || {
            let (status, body) = send_request(&self.cluster, agent, token, "GET", path, &Value::Null).await;
            (status == 200 && body.contains(text)).then_some(body)
        })
        .await
    }

    async fn put(&self, agent: &Agent, path: &str, body: Value) -> String {
        let (status, response) = send_request(&self.cluster, agent, ROOT, "PUT", path, &body).await;
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    async fn entry(&self, entry: Value) {
        self.put(&self.dc1.server, "/v1/config", entry).await;
    }

    async fn allow(&self, source: &str, destination: &str) {
        let sources = json!([{"Name": source, "Action": "allow"}]);
        self.entry(json!({"Kind": "service-intentions", "Name": destination, "Sources": sources})).await;
    }

    /// Runs a command with a new global token that has this service's identity.
    async fn run(&self, at: &Datacenter, host: u8, service: &str, arguments: &str) -> Proxy {
        let identity = json!({"ServiceIdentities": [{"ServiceName": service}]});
        let token: Value = serde_json::from_str(&self.put(&self.dc1.server, "/v1/acl/token", identity).await).unwrap();
        let secret = token["SecretID"].as_str().unwrap();
        self.read(&at.server, secret, "/v1/acl/token/self", secret).await;
        let ip = self.cluster.ip(host);
        let log = File::create(self.cluster.dir.join(format!("{service}-{host}.log"))).unwrap();
        let mut command = Command::new(LICTOR);
        command.args(arguments.split_whitespace()).stdin(Stdio::null());
        command.env("CONSUL_HTTP_ADDR", format!("{}:8500", at.client.ip)).env("CONSUL_HTTP_TOKEN", secret);
        Proxy { child: command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap(), ip, application: None }
    }

    /// The command that runs Envoy if there is a `program`, and else the built-in proxy.
    fn command(&self, program: Option<&str>, host: u8, flags: &str) -> String {
        let Some(program) = program else { return format!("connect proxy {flags}") };
        let admin = self.cluster.ip(host);
        format!("connect envoy -envoy-binary {program} -admin-bind {admin}:19000 {flags} -- --concurrency 1")
    }

    /// An application that responds `<name> in <datacenter>`, with its sidecar. `sidecar` has further fields of that.
    async fn service(&self, at: &Datacenter, host: u8, name: &str, program: Option<&str>, mut sidecar: Value) -> Proxy {
        let ip = self.cluster.ip(host);
        let application = application(ip, format!("{name} in {}", at.name)).await;
        sidecar["Check"] = json!({"TTL": "1h", "Status": "passing"});
        sidecar["Proxy"]["LocalServiceAddress"] = json!(ip);
        for (port, upstream) in (FIRST..).zip(sidecar["Proxy"]["Upstreams"].as_array_mut().into_iter().flatten()) {
            upstream["LocalBindAddress"] = json!(ip);
            upstream["LocalBindPort"] = json!(port);
        }
        let id = format!("{name}{host}");
        let service =
            json!({"ID": id, "Name": name, "Address": ip, "Port": 8080, "Connect": {"SidecarService": sidecar}});
        self.put(&at.client, "/v1/agent/service/register", service).await;
        let mut proxy = self.run(at, host, name, &self.command(program, host, &format!("-sidecar-for {id}"))).await;
        proxy.application = Some(application);
        proxy
    }

    /// Its WAN address is the next host.
    async fn mesh_gateway(&self, at: &Datacenter, host: u8, program: &str) -> Proxy {
        let lan = self.cluster.ip(host);
        let wan = self.cluster.ip(host + 1);
        let name = format!("border-{}", at.name);
        let flags = format!("-gateway=mesh -register -service {name} -address {lan}:8443 -wan-address {wan}:9443");
        self.run(at, host, &name, &self.command(Some(program), host, &flags)).await
    }

    /// The body of the response, or the error, to a request on a new connection.
    async fn fetch(&self, proxy: &Proxy, port: u16, path: &str) -> String {
        let request = self.cluster.http.get(format!("http://{}:{port}{path}", proxy.ip)).header("connection", "close");
        async { request.send().await?.text().await }.await.unwrap_or_else(|error| format!("closed: {error:?}"))
    }

    async fn expect(&self, proxy: &Proxy, port: u16, text: &str) {
        let what = format!("{text:?} at {}:{port}", proxy.ip);
        until(&what, async || self.fetch(proxy, port, "/").await.contains(text).then_some(())).await;
    }

    /// The number of connections that an Envoy has made for clusters whose names start like this.
    async fn connections(&self, envoy: &Proxy, cluster: &str) -> u64 {
        let stats = self.fetch(envoy, 19000, &format!("/stats?filter=^cluster.{cluster}.*upstream_cx_total")).await;
        stats.lines().map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    async fn serials(&self, envoy: &Proxy) -> Vec<Value> {
        let certificates: Value = serde_json::from_str(&self.fetch(envoy, 19000, "/certs").await).unwrap();
        let all = certificates["certificates"].as_array().unwrap().iter();
        all.map(|one| one["cert_chain"][0]["serial_number"].clone()).collect()
    }

    /// Returns once these Envoys have new certificates.
    async fn replace_root(&self, envoys: [&Proxy; 2]) {
        let before = [self.serials(envoys[0]).await, self.serials(envoys[1]).await];
        let settings = json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}});
        self.put(&self.dc1.server, "/v1/connect/ca/configuration", settings).await;
        for (envoy, old) in envoys.into_iter().zip(before) {
            let is_renewed = |new: Vec<Value>| new.iter().any(|serial| !old.contains(serial));
            until("a new certificate", async || is_renewed(self.serials(envoy).await).then_some(())).await;
        }
    }
}

fn upstreams(list: Value) -> Value {
    json!({"Proxy": {"Upstreams": list}})
}

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn mesh_gateways_carry_traffic_in_both_directions_and_through_a_new_root() {
    let program = envoy::program();
    let wan = Federation::new().await;
    let envoy = Some(&*program);
    let Federation { dc1, dc2, cluster } = &wan;
    let near = wan.mesh_gateway(dc1, 10, &program).await;
    let far = wan.mesh_gateway(dc2, 12, &program).await;
    // It has the name of a gateway, but is none.
    let namesake = json!({"ID": "namesake", "Name": "border-dc2", "Address": cluster.ip(NOWHERE), "Port": 9443});
    wan.put(&dc2.client, "/v1/agent/service/register", namesake).await;
    let defaults = json!({"protocol": "http"});
    wan.entry(
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": defaults, "MeshGateway": {"Mode": "local"}}),
    )
    .await;
    // Another datacenter would connect to a sidecar at this address.
    let hidden = |list| {
        let mut sidecar = upstreams(list);
        sidecar["TaggedAddresses"] = json!({"wan": {"Address": cluster.ip(NOWHERE), "Port": 21000}});
        sidecar
    };
    let to_api = |mode| json!({"DestinationName": "api", "Datacenter": "dc2", "MeshGateway": {"Mode": mode}});
    let api =
        wan.service(dc2, 20, "api", envoy, hidden(json!([{"DestinationName": "web", "Datacenter": "dc1"}]))).await;
    let web = wan.service(dc1, 21, "web", envoy, hidden(json!([to_api("remote")]))).await;
    let to_subset = json!({"DestinationName": "alias"});
    let built_in = wan.service(dc1, 22, "web", None, hidden(json!([to_api(""), to_subset]))).await;
    let direct = wan.service(dc1, 23, "web", None, hidden(json!([to_api("none")]))).await;

    wan.expect(&web, FIRST, "RBAC: access denied").await;
    wan.allow("web", "api").await;
    wan.allow("api", "web").await;
    wan.expect(&web, FIRST, "api in dc2").await;
    assert!(wan.connections(&far, "api.default.dc2").await > 0);
    assert_eq!(wan.connections(&near, "dc2.internal").await, 0, "the mode is remote");
    wan.expect(&built_in, FIRST, "api in dc2").await;
    assert!(wan.connections(&near, "dc2.internal").await > 0, "the mode is local");
    let unexpected = format!("{}:9443", cluster.ip(NOWHERE));
    assert!(!wan.fetch(&near, 19000, "/clusters").await.contains(&unexpected), "only gateways are endpoints");
    wan.expect(&api, FIRST, "web in dc1").await;
    wan.expect(&direct, FIRST, &format!("{}:21000", cluster.ip(NOWHERE))).await;

    let subsets = json!({"v1": {"Filter": "Service.Port != 1"}});
    wan.entry(json!({"Kind": "service-resolver", "Name": "api", "Subsets": subsets})).await;
    let redirect = json!({"Service": "api", "ServiceSubset": "v1", "Datacenter": "dc2"});
    wan.entry(json!({"Kind": "service-resolver", "Name": "alias", "Redirect": redirect})).await;
    wan.expect(&built_in, SECOND, "api in dc2").await;
    assert!(wan.connections(&far, "v1.api.default.dc2").await > 0);

    let ingress = json!([{"Port": FIRST, "Protocol": "http", "Services": [{"Name": "alias", "Hosts": [format!("{}:{FIRST}", cluster.ip(24))]}]}]);
    wan.entry(json!({"Kind": "ingress-gateway", "Name": "web", "Listeners": ingress})).await;
    let flags = format!("-gateway=ingress -register -service web -proxy-id edge -address {}:8443", cluster.ip(24));
    let edge = wan.run(dc1, 24, "web", &wan.command(envoy, 24, &flags)).await;
    wan.expect(&edge, FIRST, "api in dc2").await;
    drop(edge);

    let requests = async || {
        assert_eq!(wan.fetch(&web, FIRST, "/").await, "api in dc2");
        assert_eq!(wan.fetch(&built_in, FIRST, "/").await, "api in dc2");
        assert_eq!(wan.fetch(&api, FIRST, "/").await, "web in dc1");
    };
    let traffic = async {
        let mut beat = tokio::time::interval(Duration::from_millis(10));
        loop {
            beat.tick().await;
            requests().await;
        }
    };
    tokio::select! {
        () = wan.replace_root([&web, &api]) => requests().await,
        () = traffic => {}
    }

    dc2.server.signal(Signal::SIGKILL);
    until("the failed read", async || dc1.client.log().contains("in dc2 fails and is retried").then_some(())).await;
    requests().await;
}

/// The checks of the instances keep passing, so only the proxy can notice their death.
async fn fails_over_in_the_mesh(program: Option<&str>) {
    let wan = Federation::new().await;
    let Federation { dc1, dc2, .. } = &wan;
    let failover = json!({"*": {"Datacenters": ["unknown", "dc2"]}});
    wan.entry(json!({"Kind": "service-resolver", "Name": "api", "Failover": failover})).await;
    wan.allow("web", "api").await;
    let query = json!({"Name": "nearest", "Service": {"Service": "db", "Failover": {"Datacenters": ["dc2"]}}});
    assert_eq!(send_request(&wan.cluster, &dc1.server, ROOT, "POST", "/v1/query", &query).await.0, 200);
    let local = wan.service(dc1, 20, "api", None, json!({})).await;
    let _remote = wan.service(dc2, 21, "api", None, json!({})).await;
    let _db = wan.service(dc2, 24, "db", None, json!({})).await;
    wan.allow("web", "db").await;
    let list = json!([
        {"DestinationName": "api"},
        {"DestinationName": "api", "Datacenter": "dc2"},
        {"DestinationName": "nearest", "DestinationType": "prepared_query"},
    ]);
    let web = wan.service(dc1, 22, "web", program, upstreams(list.clone())).await;
    wan.expect(&web, SECOND, "api in dc2").await;
    wan.expect(&web, SECOND + 1, "db in dc2").await;
    wan.expect(&web, FIRST, "api in dc1").await;

    dc2.server.signal(Signal::SIGSTOP);
    let late = wan.service(dc1, 23, "web", program, upstreams(list)).await;
    wan.expect(&late, FIRST, "api in dc1").await;
    drop(local);
    wan.expect(&web, FIRST, "api in dc2").await;
}

#[tokio::test]
async fn a_sidecar_in_the_mesh_fails_over_when_a_service_dies_behind_its_proxy() {
    let wan = Federation::new().await;
    let Federation { dc1, dc2, cluster } = &wan;
    let failover = json!({"*": {"Targets": [{"Datacenter": "dc2"}]}});
    wan.entry(json!({"Kind": "service-resolver", "Name": "api", "Failover": failover})).await;
    wan.allow("web", "api").await;
    let local = wan.service(dc1, 20, "api", None, json!({})).await;
    let _remote = wan.service(dc2, 21, "api", None, json!({})).await;
    let own = format!("-connect -name web -port 8080 -check none -address {0} -upstream-bind {0}", cluster.ip(22));
    let web = wan.run(dc1, 22, "web", &format!("sidecar {own} -upstream api:5000 -upstream api:5001:dc2")).await;
    wan.expect(&web, SECOND, "api in dc2").await;
    wan.expect(&web, FIRST, "api in dc1").await;
    local.application.as_ref().unwrap().abort();
    wan.expect(&web, FIRST, "api in dc2").await;
}

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn envoy_fails_over_to_a_datacenter_whose_servers_are_lost() {
    let program = envoy::program();
    fails_over_in_the_mesh(Some(&program)).await;
}

#[tokio::test]
async fn the_built_in_proxy_fails_over_to_a_datacenter_whose_servers_are_lost() {
    fails_over_in_the_mesh(None).await;
}

#[tokio::test]
async fn a_plain_sidecar_fails_over_without_a_failed_request_and_comes_back() {
    let wan = Federation::new().await;
    let Federation { dc1, dc2, cluster } = &wan;
    let local = application(cluster.ip(20), "api in dc1".to_owned()).await;
    application(cluster.ip(21), "api in dc2".to_owned()).await;
    for (at, host) in [(dc1, 20), (dc2, 21)] {
        let service = json!({"Name": "api", "Address": cluster.ip(host), "Port": 8080});
        wan.put(&at.client, "/v1/agent/service/register", service).await;
    }
    let flags = "-http-upstream api:5000+unknown+dc2 -upstream api:5001+dc2 -upstream api:5002:dc2";
    let ip = cluster.ip(22);
    let web = wan.run(dc1, 22, "web", &format!("sidecar -upstream-bind {ip} -metrics {ip}:9000 {flags}")).await;
    wan.expect(&web, 5002, "api in dc2").await;
    let is_listed = |line: &&str| line.starts_with("lictor_sidecar_upstream_instances") && line.ends_with(" 1");
    let all_listed =
        async || (wan.fetch(&web, 9000, "/metrics").await.lines().filter(is_listed).count() == 5).then_some(());
    until("the instances of both datacenters", all_listed).await;
    for port in [FIRST, SECOND] {
        assert_eq!(wan.fetch(&web, port, "/").await, "api in dc1");
    }
    local.abort();
    local.await.unwrap_err();
    for port in [FIRST, SECOND].repeat(10) {
        assert_eq!(wan.fetch(&web, port, "/").await, "api in dc2");
    }
    application(cluster.ip(20), "api in dc1".to_owned()).await;
    for port in [FIRST, SECOND] {
        wan.expect(&web, port, "api in dc1").await;
    }
}

#[tokio::test]
async fn the_roots_of_a_secondary_include_its_intermediate() {
    let wan = Federation::new().await;
    let get = async |at: &Datacenter, path| wan.read(&at.client, ROOT, path, "CERTIFICATE").await;
    let json = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    assert_eq!(json(get(&wan.dc1, "/v1/connect/ca/roots").await)["Roots"][0]["IntermediateCerts"], Value::Null);
    let roots = json(get(&wan.dc2, "/v1/connect/ca/roots").await);
    let intermediate = roots["Roots"][0]["IntermediateCerts"][0].as_str().unwrap();
    let leaf = json(get(&wan.dc2, "/v1/agent/connect/ca/leaf/web").await);
    assert!(leaf["CertPEM"].as_str().unwrap().ends_with(intermediate));
    let root = get(&wan.dc1, "/v1/connect/ca/roots?pem").await;
    assert_eq!(get(&wan.dc2, "/v1/connect/ca/roots?pem").await, root + intermediate);
}
