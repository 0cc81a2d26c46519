//! The catalog sync against a stand-in for the API server, and what the chart needs. `.ci/kubernetes` uses a real one.

use crate::cluster::{Agent, Cluster, LICTOR, lictor, until, write};
use crate::dig;
use crate::production::Secure;
use crate::stand_in::StandIn;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use tokio::process::{Child, Command};

const RULES: &str = r#"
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
        let config = agent.dir.with_file_name(name);
        let log = agent.dir.with_file_name(format!("{name}.log"));
        // With the empty fields of a template.
        let kubeconfig = json!({"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}, {"context": {}}],
                                "users": [{"name": "c", "user": {"tokenFile": "", "client-certificate-data": "", "client-key-data": ""}}],
                                "clusters": [{"name": "c", "cluster": {"server": api.url, "insecure-skip-tls-verify": null}}]});
        write(&config, &format!("{kubeconfig}\n---\n"));
        let mut command = Command::new(LICTOR);
        let file = File::create(&log).unwrap();
        command.args(["sync", "kubernetes", "-token", token, "-http-addr", &agent.url(""), "-kubeconfig"]).arg(config);
        Self { child: command.stdout(file.try_clone().unwrap()).stderr(file).kill_on_drop(true).spawn().unwrap(), log }
    }

    async fn logs(&self, text: &str) {
        until(text, async || fs::read_to_string(&self.log).unwrap().contains(text).then_some(())).await;
    }
}

fn slice(service: &str, port: u16) -> Value {
    let labels = json!({"kubernetes.io/service-name": service});
    json!({"metadata": {"namespace": "shop", "name": service, "resourceVersion": "2", "labels": labels},
           "addressType": "IPv4", "ports": [{"port": port}], "endpoints": [{"addresses": ["10.0.0.1"], "zone": "a"}]})
}

/// Lists one object on each page, with `web` at this port. Every watch of slices gets `event`.
fn serve(api: &StandIn, cluster: &str, port: u16, event: Option<Value>) {
    let service = |(namespace, name)| json!({"metadata": {"namespace": namespace, "name": name, "uid": cluster}, "spec": {"ports": [{"port": 80}]}});
    let services = [("default", "kubernetes"), ("shop", "db"), ("shop", "web")].map(service).to_vec();
    let slices = vec![slice("db", 1), slice("web", port)];
    api.serve(move |request| {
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
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_is_ready_once_it_has_caught_up_and_stays_so_without_a_quorum() {
    let mut secure = Secure::new(3).await;
    let mut client = secure.client(4, "client").await;
    let status = async |cluster: &Cluster, agent: &Agent| Some(cluster.get(agent, "/v1/agent/ready").await.ok()?.0);
    for agent in secure.servers.iter().chain([&client]) {
        until("readiness", async || status(&secure.cluster, agent).await.filter(|status| *status == 200)).await;
    }
    secure.servers[1..].iter_mut().for_each(Agent::kill);
    let leader = async || secure.cluster.json(&secure.servers[0], "/v1/status/leader").await;
    until("no leader", async || (leader().await == "").then_some(())).await;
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
    assert!(run(&["renew"]).1.contains("kubectl apply"));
    assert_ne!(first["key.pem"], secret()["key.pem"]);
    assert_eq!(first["client.json"], secret()["client.json"]);
    let certificate = lictor_pki::certificates(secret()["certificate.pem"].as_str().unwrap().as_bytes()).remove(0);
    assert!(String::from_utf8_lossy(&certificate).contains("lictor.example"));
    assert_eq!(read("secret.json").matches("PRIVATE KEY").count(), 2, "only the servers' key");
    assert!(run(&["add-server", "-server=10.0.0.1"]).2.contains("server.replicas"));
}
