//! `sync docker` against a stand-in for the engine, in a production cluster. `.ci/docker/run` uses Docker and Podman.

use crate::support::cluster::{Agent, LICTOR, until, write};
use crate::support::dig;
use crate::support::production::Secure;
use crate::support::stand_in::StandIn;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};

pub const RULES: &str = r#"service_prefix "web" { policy = "write" }"#;

/// An inspection. `name` is also the ID of the container and of its instance.
pub fn container(name: &str, service: &str, port: u16) -> Value {
    let labels = json!({"SERVICE_NAME": service, "SERVICE_ID": name});
    json!({"Id": name, "Name": format!("/{name}"), "State": {"Status": "running"},
           "Config": {"Labels": labels, "Env": ["SERVICE_PASSWORD=hunter2"], "StopTimeout": 3600},
           "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": port.to_string()}]}}})
}

/// Every subscription gets `event`, and then ends.
pub fn serve(engine: &StandIn, containers: Vec<Value>, event: Option<Value>) {
    engine.serve(move |request| match request.path.split('/').collect::<Vec<_>>()[1..] {
        ["events"] => (200, event.iter().map(|event| format!("{event}\n")).collect()),
        ["containers", "json"] => {
            (200, Value::from_iter(containers.iter().map(|container| json!({"Id": container["Id"]}))).to_string())
        }
        ["containers", id, "json"] => match containers.iter().find(|container| container["Id"] == id) {
            Some(container) => (200, container.to_string()),
            None => (404, json!({"message": format!("No such container: {id}")}).to_string()),
        },
        _ => (200, String::new()),
    });
}

struct Host {
    agent: Agent,
    secure: Secure,
    engine: StandIn,
    /// The published port of all containers. It is open only at the node's address.
    port: u16,
}

impl Host {
    async fn new() -> Self {
        let secure = Secure::new(1).await;
        let agent = secure.client(2, "client").await;
        let engine = StandIn::start(agent.ip, None).await;
        let listener = TcpListener::bind((agent.ip, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let host = Self { agent, secure, engine, port };
        write(&host.file("token"), &host.secure.token("sync", RULES).await);
        host
    }

    fn file(&self, name: &str) -> PathBuf {
        self.agent.dir.with_file_name(name)
    }

    fn container(&self, name: &str, service: &str) -> Value {
        container(name, service, self.port)
    }

    fn serve(&self, containers: Vec<Value>, event: Option<Value>) {
        serve(&self.engine, containers, event);
    }

    fn command(&self) -> Command {
        let mut command = Command::new(LICTOR);
        command.args(["sync", "docker", "-http-addr", &self.agent.url(""), "-token-file"]).arg(self.file("token"));
        command.env("DOCKER_HOST", &self.engine.url).kill_on_drop(true);
        command
    }

    fn start_sync(&self) -> Child {
        let log = File::create(self.file("sync.log")).unwrap();
        self.command().stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.file("sync.log")).unwrap()
    }

    async fn logs(&self, text: &str) {
        until(text, async || self.log().contains(text).then_some(())).await;
    }

    async fn register(&self, service: Value) {
        self.secure.put(&self.agent, &self.secure.root, "/v1/agent/service/register", service).await;
    }

    /// Waits until the catalog has exactly these instances of `web`, and returns them.
    async fn has_instances(&self, ids: &[&str]) -> Vec<Value> {
        until(&format!("the instances {ids:?}"), async || {
            let rows = self.secure.admin_request("GET", "/v1/catalog/service/web", Value::Null).await;
            let rows: Vec<Value> = serde_json::from_str(&rows).unwrap();
            rows.iter().map(|row| &row["ServiceID"]).eq(ids).then_some(rows)
        })
        .await
    }

    async fn resolves(&self, ports: &[u16]) {
        until("DNS", async || (dig::ports(self.agent.ip, "web").await? == ports).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dns_follows_a_container_and_its_neighbours_are_reported_once() {
    let host = Host::new().await;
    let mut web = host.container("web1", "web");
    let mut wrong = host.container("wrong", "web");
    wrong["Config"]["Labels"]["SERVICE_CHECK_HTTP"] = json!("health");
    let serve =
        |web: &Value, event| host.serve(vec![host.container("denied", "db"), wrong.clone(), web.clone()], event);
    serve(&web, None);
    let _sync = host.start_sync();
    host.resolves(&[host.port]).await;
    let problems = [
        r#"container denied: cannot register "denied""#,
        r#"service "db" {"#,
        "container wrong: not registered: SERVICE_CHECK_HTTP must be a path",
    ];
    for problem in problems {
        host.logs(problem).await;
    }
    for (health, ports) in [("unhealthy", &[][..]), ("healthy", &[host.port])] {
        web["State"]["Health"] = json!({"Status": health});
        serve(&web, None);
        host.resolves(ports).await;
    }
    for problem in problems {
        assert_eq!(host.log().matches(problem).count(), 1, "{}", host.log());
    }

    // The agent can write the next change only if the sync has given it the new token.
    let former = fs::read_to_string(host.file("token")).unwrap();
    let (_, former) = host.secure.send_request(&host.agent, &former, "GET", "/v1/acl/token/self", Value::Null).await;
    let former: Value = serde_json::from_str(&former).unwrap();
    write(&host.file("token"), &host.secure.token("next", RULES).await);
    let path = format!("/v1/acl/token/{}", former["AccessorID"].as_str().unwrap());
    host.secure.admin_request("DELETE", &path, Value::Null).await;
    serve(&web, Some(json!({"Action": "kill", "Actor": {"ID": "web1", "Attributes": {"signal": "15"}}})));
    until("a critical check in the catalog", async || {
        let checks = host.secure.admin_request("GET", "/v1/health/state/critical", Value::Null).await;
        checks.contains("container:web1").then_some(())
    })
    .await;
    host.resolves(&[]).await;
    assert!(!format!("{:?}{}", host.has_instances(&["web1"]).await, host.log()).contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_sync_removes_only_its_own_instances_and_only_on_evidence() {
    let host = Host::new().await;
    host.register(json!({"ID": "adopted", "Name": "web", "Port": host.port, "Address": "127.0.1.1"})).await;
    host.register(json!({"ID": "foreign", "Name": "web", "Port": 1})).await;
    host.serve(["adopted", "foreign", "stays"].map(|name| host.container(name, "web")).into(), None);
    let mut sync = host.start_sync();
    host.logs(r#"container foreign: cannot register "foreign": the agent has another service"#).await;
    host.logs(r#"registered "adopted""#).await;
    let before = host.has_instances(&["adopted", "foreign", "stays"]).await;
    sync.kill().await.unwrap();

    host.engine.serve(
        |request| if request.path == "/containers/json" { (200, "[]".into()) } else { (404, "no route".into()) },
    );
    let _sync = host.start_sync();
    host.logs("container stays: cannot inspect it").await;
    host.engine.serve(|request| (if request.path == "/events" { 200 } else { 500 }, String::new()));
    host.logs("cannot list containers").await;
    host.serve(["new", "stays"].map(|name| host.container(name, "web")).into(), None);
    host.logs(r#"registered "stays""#).await;
    let after = host.has_instances(&["foreign", "new", "stays"]).await;
    assert_eq!(after[0], before[1]);
    assert_eq!(after[2], before[2], "even its indexes are the same");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_explains_each_container_and_writes_nothing() {
    let host = Host::new().await;
    let mut web = host.container("web1", "web");
    web["Config"]["Labels"]["SERVICE_\u{1b}[2J"] = json!("a");
    host.serve(vec![web, host.container("plain", ""), host.container("denied", "db")], None);
    let output = host.command().args(["-dry-run", "-tags=a,b"]).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<_> = text.lines().collect();
    let row = lines[1].split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(row, format!("web1 running web web1 (node):{} tcp a,b", host.port));
    assert_eq!(lines[3], r#"container denied: not registered: the token needs service:write for "db""#);
    assert_eq!(lines[4], "container plain: skipped: it has no SERVICE_NAME");
    assert!(lines[5].starts_with("container web1: SERVICE_ [2J is ignored"), "{text}");
    assert_eq!(lines[6], "container web1: ignored variables: SERVICE_PASSWORD; for metadata, use labels");

    let redirector = StandIn::start(host.agent.ip, None).await;
    redirector.serve(|_| (302, String::new()));
    let at_port = |name, port: &str| {
        let mut container = host.container(name, "web");
        container["Config"]["Labels"]["SERVICE_CHECK_HTTP"] = json!("/");
        container["NetworkSettings"]["Ports"]["80/tcp"][0]["HostPort"] = json!(port);
        container
    };
    host.serve(
        vec![
            host.container("open", "web"),
            at_port("closed", "1"),
            at_port("moved", redirector.url.rsplit(':').next().unwrap()),
        ],
        None,
    );
    let output = host.command().args(["-dry-run", &format!("-ip={}", host.agent.ip)]).output().await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let warnings = Vec::from_iter(text.lines().filter(|line| line.contains("its check")));
    assert!(
        matches!(warnings[..], [closed, moved] if closed.contains("closed: its check cannot reach") && moved.contains("redirects (302")),
        "{text}"
    );
    host.has_instances(&[]).await;

    host.engine.serve(|_| (500, String::new()));
    for (flag, message) in [("-all", "check DOCKER_HOST"), ("-ip=0.0.0.0", "-ip: "), ("-tags={{.ID}}", "templates")] {
        let output = host.command().args(["-dry-run", flag]).output().await.unwrap();
        assert_eq!(output.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
    }
}
