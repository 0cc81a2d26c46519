//! `lictor health`, through a client agent of a production cluster.

use crate::support::cluster::{Agent, LICTOR, lictor, until};
use crate::support::production::Secure;
use regex_lite::Regex;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};

const HIDDEN: &str = "ACLs may hide instances: use a token with service:read and node:read for them\n";
const BLUE: &str =
    "Status   ID    Node  Address   Port  Tags  Since\npassing  blue  app   10.0.0.1  80    v1    TIME\n";

/// A cluster in which `web` has the passing instance `blue`.
struct Site {
    client: Agent,
    secure: Secure,
    /// May write `web`, and read the node `app`.
    token: String,
}

impl Site {
    async fn new() -> Self {
        let secure = Secure::new(1).await;
        let client = secure.client(4, "app").await;
        let token = secure.token("web", r#"service "web" { policy = "write" } node "app" { policy = "read" }"#).await;
        let site = Self { client, secure, token };
        let flags =
            format!("-name=web -id=blue -address=10.0.0.1 -port=80 -tag=v1 -check=tcp://{}:8500", site.client.ip);
        assert_eq!(site.run(&site.token, "services register", &flags).1, "Registered service: web\n");
        site.wait_for("web", "passing").await;
        site
    }

    fn run(&self, token: &str, command: &str, arguments: &str) -> (i32, String, String) {
        let line = format!("{command} -token={token} {arguments}");
        let (code, stdout, stderr) = lictor(Some(&self.client), &line.split_whitespace().collect::<Vec<_>>());
        (code, Regex::new(r"\d{4}-\d\d-\d\dT[\d:.]+Z").unwrap().replace_all(&stdout, "TIME").into_owned(), stderr)
    }

    #[track_caller]
    fn check(&self, token: &str, arguments: &str, code: i32, stdout: &str, stderr: &str) {
        assert_eq!(self.run(token, "health", arguments), (code, stdout.to_owned(), stderr.to_owned()));
    }

    async fn wait_for(&self, arguments: &str, text: &str) {
        until(text, async || self.run(&self.token, "health", arguments).1.contains(text).then_some(())).await;
    }

    async fn add_hidden_instance(&self) {
        let instance = json!({"Node": "other", "Address": "10.0.0.9", "Service": {"Service": "web"}});
        self.secure.admin_request("PUT", "/v1/catalog/register", instance).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_are_listed_with_their_failing_checks_as_text() {
    let site = Site::new().await;
    let Site { client, secure, token } = &site;
    let checks = secure.send_request(client, token, "GET", "/v1/health/checks/web", Value::Null).await.1;
    assert_eq!(serde_json::from_str::<Value>(&checks).unwrap()[0]["Type"], "tcp");
    site.check(token, "WEB", 0, BLUE, "");

    let red = json!({"Name": "web", "ID": "red", "Address": "10.0.0.2", "Check": {"Name": "disk", "TTL": "1h"}});
    secure.put(client, token, "/v1/agent/service/register", red).await;
    let update = json!({"Status": "warning", "Output": "nearly\nfull\u{1b}[2J"});
    secure.put(client, token, "/v1/agent/check/update/service:red", update).await;
    site.wait_for("web", "warning").await;
    let red =
        "warning  red   app   10.0.0.2  0     -     TIME\n\nweb is degraded.\nred on app: disk: nearly full [2J\n";
    site.check(token, "web", 2, &format!("{BLUE}{red}"), "");
    site.check(token, "-passing web", 0, BLUE, "");
    site.check(token, "-tag=v1 -datacenter=dc1 web", 0, BLUE, "");
    site.check(token, "-tag=v1 -tag=v2 web", 2, "No instance matches\n", "");
    let counts = "Service  Passing  Warning  Critical  Health\n\
                  consul   1        0        0         healthy\n\
                  web      1        1        0         degraded\n";
    site.check(&secure.root, "", 2, counts, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_hidden_or_unreachable_is_neither_healthy_nor_absent() {
    let mut site = Site::new().await;
    let without_nodes = site.secure.token("only-web", r#"service "web" { policy = "read" }"#).await;
    for token in ["", "anonymous", &without_nodes] {
        site.check(token, "web", 3, "No visible instance matches\n", HIDDEN);
    }
    let counts = "Service  Passing  Warning  Critical  Health\nweb      1        0        0         unknown\n";
    site.check(&site.token, "", 3, counts, HIDDEN);
    site.add_hidden_instance().await;
    site.check(&site.token, "web", 3, BLUE, HIDDEN);
    site.check(&site.token, "-passing web", 0, BLUE, HIDDEN);

    let fails = |site: &Site, arguments| {
        let (code, stdout, stderr) = site.run(&site.token, "health", arguments);
        assert!(code == 1 && stdout.is_empty() && stderr.contains("500"), "{code} {stdout} {stderr}");
    };
    fails(&site, "-datacenter=nowhere web");
    site.secure.servers[0].kill();
    fails(&site, "web");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_prints_changes_of_health_and_of_visibility() {
    let site = Site::new().await;
    let mut command = tokio::process::Command::new(LICTOR);
    command.args([
        "health",
        "-watch",
        "-format=json",
        "-token",
        &site.token,
        "-http-addr",
        &site.client.url(""),
        "web",
    ]);
    let mut watch = command.stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next = async || {
        let line = tokio::time::timeout(Duration::from_secs(60), lines.next_line()).await;
        let report: Value = serde_json::from_str(&line.unwrap().unwrap().unwrap()).unwrap();
        let blue = &report["Instances"][0];
        json!([report["Complete"], blue["Status"], blue["FailingChecks"][0]["Notes"]])
    };
    assert_eq!(next().await, json!([true, "passing", null]));
    site.run(&site.token, "maint", "-enable -service=blue -reason=deploy");
    assert_eq!(next().await, json!([true, "critical", "deploy"]));
    site.add_hidden_instance().await;
    assert_eq!(next().await, json!([false, "critical", "deploy"]));
}
