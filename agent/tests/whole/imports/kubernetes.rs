//! The catalog sync against a stand-in for the API server, and what the chart needs. `.ci/kubernetes/run` uses a real one.

use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, until, write};
use crate::support::dig;
use crate::support::production::Secure;
use crate::support::stand_in::StandIn;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

pub const RULES: &str = r#"
    node "k8s-sync" { policy = "write" }
    session "k8s-sync" { policy = "write" }
    key "lictor-sync/k8s-sync" { policy = "write" }
    service_prefix "web" { policy = "write" }"#;

struct Syncer {
    child: Child,
    log: PathBuf,
}

impl Syncer {
    fn start(name: &str, agent: &Agent, token: &str, api: &StandIn) -> Self {
        Self::with(name, agent, token, api, &[])
    }

    fn with(name: &str, agent: &Agent, token: &str, api: &StandIn, flags: &[&str]) -> Self {
        let config = agent.dir.with_file_name(name);
        let log = agent.dir.with_file_name(format!("{name}.log"));
        let script =
            r#"echo >>"$0.runs"; echo '{"status": {"token": "t", "expirationTimestamp": "2100-01-01T00:00:00Z"}}'"#;
        let exec = json!({"command": "/bin/sh", "args": ["-c", script, config]});
        // With the empty fields of a template.
        let kubeconfig = json!({"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}, {"context": {}}],
                                "users": [{"name": "c", "user": {"exec": exec, "as": "", "tokenFile": "", "client-certificate-data": "", "client-key-data": ""}}],
                                "clusters": [{"name": "c", "cluster": {"server": api.url, "insecure-skip-tls-verify": null}}]});
        write(&config, &format!("{kubeconfig}\n---\n"));
        let mut command = Command::new(LICTOR);
        let file = File::create(&log).unwrap();
        command
            .args(["sync", "kubernetes", "-token", token, "-http-addr", &agent.url(""), "-kubeconfig"])
            .arg(config)
            .args(flags);
        Self { child: command.stdout(file.try_clone().unwrap()).stderr(file).kill_on_drop(true).spawn().unwrap(), log }
    }

    async fn logs(&self, text: &str) {
        until(text, async || fs::read_to_string(&self.log).unwrap().contains(text).then_some(())).await;
    }
}

pub fn slice(service: &str, port: u16) -> Value {
    let labels = json!({"kubernetes.io/service-name": service});
    json!({"metadata": {"namespace": "shop", "name": service, "resourceVersion": "2", "labels": labels},
           "addressType": "IPv4", "ports": [{"name": "http", "port": port}], "endpoints": [{"addresses": ["10.0.0.1"], "zone": "a"}]})
}

/// Lists one object on each page, with `web` at this port. Every watch of slices gets `event`.
/// The API server's own Service is recreated with each port.
pub fn serve(api: &StandIn, cluster: &'static str, port: u16, event: Option<Value>) {
    let service = |(namespace, name)| json!({"metadata": {"namespace": namespace, "name": name, "uid": port.to_string()}, "spec": {"ports": [{"name": "http", "port": 80}]}});
    let services = [("default", "kubernetes"), ("shop", "db"), ("shop", "web")].map(service).to_vec();
    let slices = vec![slice("db", 1), slice("web", port)];
    api.serve(move |request| {
        if request.path.ends_with("/kube-system") {
            return (200, json!({"metadata": {"uid": cluster}}).to_string());
        }
        let is_slices = request.path.ends_with("/endpointslices");
        if request.parameter("watch") == "true" {
            return (200, event.iter().filter(|_| is_slices).map(|event| event.to_string() + "\n").collect());
        }
        let page: usize = request.parameter("continue").parse().unwrap_or(0);
        let item = if is_slices { &slices } else { &services }.get(page);
        let metadata = json!({"resourceVersion": "1", "continue": item.map(|_| (page + 1).to_string())});
        (200, json!({"metadata": metadata, "items": item.map(|item| [item])}).to_string())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_follows_its_cluster_and_deletes_nothing_that_it_cannot_read() {
    let secure = Secure::new(1).await;
    let agent = secure.client(2, "client").await;
    let token = secure.token("sync", RULES).await;
    let resolves =
        async |port| until("DNS", async || (dig::ports(agent.ip, "web-shop").await? == [port]).then_some(())).await;
    let get = async |path| secure.admin_request("GET", path, Value::Null).await;
    let api = StandIn::start(agent.ip, None).await;
    serve(&api, "one", 1, None);
    let first = Syncer::start("first", &agent, &token, &api);
    resolves(1).await;
    serve(&api, "one", 1, Some(json!({"type": "MODIFIED", "object": slice("web", 2)})));
    resolves(2).await;
    serve(&api, "one", 3, Some(json!({"type": "ERROR", "object": {"code": 410}})));
    resolves(3).await;
    until("a trouble", async || get("/v1/health/troubles").await.contains("shop/db: Permission denied").then_some(()))
        .await;

    let before = get("/v1/health/service/web-shop").await;
    api.serve(|_| (200, r#"{"metadata": {}}"#.to_owned()));
    first.logs("cannot be decoded").await;
    serve(&api, "one", 3, None);
    let second = Syncer::start("second", &agent, &token, &api);
    second.logs("waiting for the lock").await;
    let pid = nix::unistd::Pid::from_raw(first.child.id().unwrap().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::SIGTERM).unwrap();
    second.logs("up to date").await;
    let other = StandIn::start(agent.ip, None).await;
    serve(&other, "two", 4, None);
    Syncer::start("other", &agent, &token, &other).logs("belongs to another Kubernetes cluster").await;
    assert_eq!(get("/v1/health/service/web-shop").await, before);
    assert!(before.contains(r#""Name":"http""#), "{before}");
    assert_eq!(fs::read_to_string(first.log.with_extension("runs")).unwrap(), "\n", "the plugin has run once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_works_with_a_role_in_one_namespace() {
    let secure = Secure::new(1).await;
    let agent = secure.client(2, "client").await;
    let token = secure.token("sync", RULES).await;
    let api = StandIn::start(agent.ip, None).await;
    let address = format!("{}:9102", agent.ip);
    let get = async |path| {
        let response = secure.cluster.http.get(format!("http://{address}{path}")).send().await.ok()?;
        Some((response.status().as_u16(), response.text().await.ok()?))
    };
    api.serve(|_| (403, String::new()));
    let flags = ["-allow-namespace=shop", "-allow-namespace=other", "-metrics", &address];
    let sync = Syncer::with("sync", &agent, &token, &api, &flags);
    sync.logs("403 Forbidden").await;
    assert_eq!(get("/ready").await.unwrap().0, 503);
    api.serve(|request| {
        let item = match request.path.split_once("/namespaces/shop/") {
            None => return (403, String::new()),
            _ if request.parameter("watch") == "true" => return (200, String::new()),
            Some((_, "services")) => {
                json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"ports": [{"name": "http"}]}})
            }
            Some(_) => slice("web", 1),
        };
        (200, json!({"metadata": {}, "items": [item]}).to_string())
    });
    sync.logs("up to date").await;
    sync.logs("namespace other: cannot watch").await;
    assert_eq!(get("/ready").await.unwrap().0, 200);
    assert!(get("/metrics").await.unwrap().1.contains("\nlictor_sync_instances 1\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_is_ready_once_it_has_caught_up_and_stays_so_without_a_quorum() {
    let mut secure = Secure::new(3).await;
    let mut client = secure.client(4, "client").await;
    let status = async |cluster: &Cluster, agent: &Agent| Some(cluster.get(agent, "/v1/agent/ready").await.ok()?.0);
    for agent in secure.servers.iter().chain([&client]) {
        until("readiness", async || status(&secure.cluster, agent).await.filter(|status| *status == 200)).await;
    }
    let in_quorum =
        async |cluster: &Cluster, agent: &Agent| cluster.get(agent, "/v1/agent/ready?quorum").await.unwrap().0 == 200;
    until("a quorum", async || in_quorum(&secure.cluster, &secure.servers[0]).await.then_some(())).await;
    secure.servers[1..].iter_mut().for_each(Agent::kill);
    let leader = async || secure.cluster.json(&secure.servers[0], "/v1/status/leader").await;
    until("no leader", async || (leader().await == "").then_some(())).await;
    until("no quorum", async || (!in_quorum(&secure.cluster, &secure.servers[0]).await).then_some(())).await;
    assert!(in_quorum(&secure.cluster, &client).await);
    // A DNS connection is answered, and then closed.
    let mut connection = tokio::net::TcpStream::connect((secure.servers[0].ip, 8600)).await.unwrap();
    let mut answers = 0;
    until("the end of the connection", async || {
        let query = b"\0\x18\0\x01\0\0\0\x01\0\0\0\0\0\0\x06consul\0\0\x06\0\x01";
        let is_open =
            connection.write_all(query).await.is_ok() && connection.read(&mut [0; 512]).await.unwrap_or(0) > 0;
        answers += u32::from(is_open);
        (!is_open).then_some(())
    })
    .await;
    assert!(answers > 0);
    for agent in [&mut client, &mut secure.servers[0]] {
        assert_eq!(status(&secure.cluster, agent).await, Some(200));
        agent.kill();
        agent.start();
        assert_eq!(until("a response", async || status(&secure.cluster, agent).await).await, 503);
    }
}

#[test]
fn the_secret_follows_a_renewal_and_lacks_the_operators_keys() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("secure");
    let run =
        |arguments: &[&str]| lictor(None, &[&["secure"], arguments, &["-folder", folder.to_str().unwrap()]].concat());
    let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
    let secret = || serde_json::from_str::<Value>(&read("secret.json")).unwrap()["stringData"].clone();
    for invalid in ["-server=10.0.0.300", "-server=a:8300", "-server=a,b"] {
        assert!(run(&["init", invalid]).2.contains("an IP address or a DNS name"), "{invalid}");
    }
    assert_eq!(run(&["init", "-secret=lictor", "-server=lictor.lictor.svc", "-server=lictor.example"]).0, 0);
    let first = secret();
    assert!(run(&["renew", "-shared-name=a", "-shared-network=10.0.0.0/8"]).2.contains("sharedPort.networks"));
    assert!(run(&["renew", "-shared-name=lictor-shared.lictor.svc"]).1.contains("kubectl apply"));
    assert_ne!(first["key.pem"], secret()["key.pem"]);
    assert_eq!(first["client.json"], secret()["client.json"]);
    let certificate = lictor_pki::certificates(secret()["certificate.pem"].as_str().unwrap().as_bytes()).remove(0);
    for name in ["lictor.example", "lictor-shared.lictor.svc"] {
        assert!(String::from_utf8_lossy(&certificate).contains(name));
    }
    assert_eq!(read("secret.json").matches("PRIVATE KEY").count(), 2, "only the servers' key");
    assert!(run(&["add-server", "-server=10.0.0.1"]).2.contains("server.replicas"));

    let invitation = run(&["join-token", "-node=app1"]).1;
    let joined = cluster.dir.join("joined");
    crate::provisioning::secure_ops::succeed(&joined, &["join", invitation.split_whitespace().last().unwrap()]);
    let files: String =
        fs::read_dir(joined).unwrap().map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    assert!(files.contains("lictor-server.lictor.svc") && files.contains("lictor.example"), "{files}");
}
