//! The failures that a proxy has seen, their causes and their end, as `traffic`, `troubles` and `doctor` show them.

use super::{CLIENT, Mesh, echo_server, echoed, header, http_server};
use crate::sidecar::Sidecar;
use crate::sidecar::traffic::at;
use crate::support::cluster::until;
use lictor_api::http::traffic::{NOT_HTTP, PROGRAM_UNREACHABLE};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::net::TcpStream;

const REDIS_PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
const POSTGRES_START: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";
const TLS_START: &[u8] = b"\x16\x03\x01\x02\0\x01";

impl Mesh {
    async fn read(&self, path: &str) -> Value {
        let (_, body) = self.secure.send_request(&self.a, &self.secure.root, "GET", path, Value::Null).await;
        serde_json::from_str(&body).unwrap_or_default()
    }

    /// Repeats `call` until the row of traffic from `web` to the service is as expected, and returns that.
    async fn row(&self, service: &str, call: impl AsyncFn(), is_expected: impl Fn(&Value) -> bool) -> Value {
        let path = format!("/v1/health/traffic?from=web&service={service}");
        let probe = async || {
            call().await;
            Some(self.read(&path).await["Rows"][0].clone()).filter(|row| !row.is_null() && is_expected(row))
        };
        // The end of failures can take three reports to show.
        let row = lictor_harness::cluster::poll(&path, Duration::from_millis(100), Duration::from_secs(90), probe);
        row.await.unwrap()
    }

    async fn trouble(&self, condition: &str, call: impl AsyncFn()) -> Value {
        until(condition, async || {
            call().await;
            let troubles = self.read("/v1/health/troubles").await;
            troubles.as_array()?.iter().find(|trouble| trouble["Condition"] == condition).cloned()
        })
        .await
    }

    async fn allow_web(&self, service: &str) {
        self.intentions(service, json!([{"Name": "web", "Action": "allow"}])).await;
    }

    async fn send(&self, port: u16, bytes: &[u8]) {
        echoed(self.upstream(port), bytes).await;
    }
}

fn fails_with(cause: &str) -> impl Fn(&Value) -> bool {
    move |row| row["Failing"] == true && row["LastFailure"] == cause
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_taken_for_http_is_diagnosed_until_its_calls_succeed() {
    let mesh = Mesh::new(1).await;
    mesh.protocol("db", "http").await;
    mesh.allow_web("db").await;
    let _db = mesh.sidecar(&mesh.b, "db", 22, &format!("-port={}", echo_server().await)).await;
    let web = mesh.sidecar(&mesh.a, "web", CLIENT, "-port=1 -upstream=db:9001").await;

    let ping = async || mesh.send(9001, REDIS_PING).await;
    let row = mesh.row("db", ping, fails_with(NOT_HTTP)).await;
    assert!(row["Rates"]["OK"] == 0.0 && row["LastFailureAgeMs"].is_u64() && row["Plain"] == false, "{row}");
    let (code, out, _) = mesh.command("doctor -from=web db");
    assert!(code == 2 && out.contains("Wrong protocol") && out.contains("service-defaults"), "{out}");
    assert!(out.contains(NOT_HTTP) && out.contains(" s ago") && !out.contains("fails for its callers"), "{out}");
    assert_eq!(web.stderr().matches(NOT_HTTP).count(), 1, "{}", web.stderr());

    mesh.protocol("db", "tcp").await;
    let row = mesh.row("db", ping, |row| row["Failing"] == false).await;
    assert_eq!(row["LastFailure"], NOT_HTTP, "the failures are still in the window");
    let (code, out, _) = mesh.command("doctor -from=web db");
    assert!(code == 0 && out.contains(NOT_HTTP), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_sidecar_counts_other_protocols_but_no_probe_and_no_malformed_request() {
    let mesh = Mesh::new(1).await;
    let port = http_server(String::new()).await;
    for name in ["api", "db"] {
        let service = json!({"Name": name, "Address": "127.0.0.1", "Port": port});
        mesh.secure.put(&mesh.b, &mesh.token(name).await, "/v1/agent/service/register", service).await;
    }
    let flags = format!(
        "{} -token={} -name=web -port=1 -check=none -upstream-bind={} -http-upstream=api:9000 -http-upstream=db:9001",
        at(&mesh.a),
        mesh.token("web").await,
        mesh.ip(CLIENT)
    );
    let _web = Sidecar::start(&mesh.secure.cluster, &flags, &[]);
    until("the sidecar's ports", async || TcpStream::connect(mesh.upstream(9001)).await.ok()).await;

    let others = [REDIS_PING, POSTGRES_START, TLS_START, b"PING\r\n", b"\x01"];
    for bytes in others {
        mesh.send(9001, bytes).await;
    }
    for bytes in [&b""[..], b"\r\n", b"GET /", b"GET / HTTP/1.1\r\nno colon\r\n\r\n"] {
        mesh.send(9000, bytes).await;
    }
    mesh.responds(9000, "/", 200).await;

    let api = mesh.row("api", async || {}, |row| row["Rates"]["OK"] != 0.0).await;
    assert!(api["LastFailure"] != NOT_HTTP && api["Plain"] == true, "{api}");
    mesh.row("db", async || {}, fails_with(NOT_HTTP)).await;
    let (_, table, _) = mesh.command("traffic -from=web");
    assert!(table.contains("api (plain)"), "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_its_proxy_cannot_reach_is_named_at_the_caller_for_each_protocol() {
    let mesh = Mesh::new(1).await;
    mesh.protocol("api", "http").await;
    mesh.allow_web("api").await;
    mesh.allow_web("db").await;
    let _api = mesh.sidecar(&mesh.b, "api", 21, "-port=1").await;
    let _db = mesh.sidecar(&mesh.b, "db", 22, "-port=1").await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-port=1 -upstream=api:9000 -upstream=db:9001").await;
    assert_eq!(header(&mesh.responds(9000, "/", 503).await, "x-lictor-program-unreachable"), "");

    let call = async || {
        mesh.responds(9000, "/", 503).await;
        mesh.send(9001, b"ping").await;
    };
    for service in ["api", "db"] {
        mesh.row(service, call, |row| row["Sidecars"] == 1 && fails_with(PROGRAM_UNREACHABLE)(row)).await;
        let (code, out, _) = mesh.command(&format!("doctor -from=web {service}"));
        assert!(code == 2 && out.contains(PROGRAM_UNREACHABLE) && out.contains("Start the program"), "{out}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_expects_http_reports_a_caller_that_relays_another_protocol() {
    let mesh = Mesh::new(1).await;
    mesh.allow_web("db").await;
    let proxy = json!({"Config": {"protocol": "http"}});
    let token = mesh.register(&mesh.b, "db", 22, echo_server().await, proxy).await;
    let db = mesh.proxy(&mesh.b, &token, "-sidecar-for=db");
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-port=1 -upstream=db:9001").await;

    mesh.row("db", async || mesh.send(9001, POSTGRES_START).await, fails_with(NOT_HTTP)).await;
    db.logs(NOT_HTTP).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_intention_is_named_although_most_calls_of_the_minute_have_succeeded() {
    let mesh = Mesh::new(1).await;
    mesh.allow_web("db").await;
    let _db = mesh.sidecar(&mesh.b, "db", 22, &format!("-port={}", echo_server().await)).await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-port=1 -upstream=db:9001").await;
    for _ in 0..200 {
        mesh.connects(9001, true).await;
    }

    mesh.intentions("db", json!([{"Name": "other", "Action": "allow"}])).await;
    for _ in 0..10 {
        mesh.connects(9001, false).await;
    }
    let trouble = mesh.trouble("calls-undelivered", async || {}).await;
    assert!(trouble["Output"].as_str().unwrap().ends_with("denied by an intention"), "{trouble}");
    let (code, out, _) = mesh.command("doctor -format=pretty db");
    assert!(code == 2 && out.contains("from web to db: denied by an intention"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_is_blamed_only_by_a_comparison_with_others() {
    let mesh = Mesh::new(1).await;
    let token = mesh.token("api").await;
    for (agent, port) in [(&mesh.b, 1), (&mesh.b, 2), (&mesh.a, 3)] {
        let service = json!({"Name": "api", "ID": format!("api-{port}"), "Address": mesh.ip(21), "Port": port});
        mesh.secure.put(agent, &token, "/v1/agent/service/register", service).await;
    }

    let reporter = mesh.token("web").await;
    for (others, reason, takes_it_out) in [
        (&[][..], "no other instance of the same subset or tag", false),
        (&[(2, 2)], "no other instances at which 95 %", false),
        (&[(3, 0)], "only at instances on their own nodes", false),
        (&[(2, 0)], "has no lictor-reporters", true),
    ] {
        let results = |&(port, failures): &(u16, u8)| json!({"Address": mesh.ip(21), "Port": port, "Successes": 10 - failures, "Failures": failures});
        let instances: Value = [(1, 10)].iter().chain(others).map(results).collect();
        let report = async || {
            let body = json!({"Service": "api", "Instances": instances});
            mesh.secure.send_request(&mesh.a, &reporter, "PUT", "/v1/health/reports", body).await;
        };
        let trouble = until(reason, async || {
            let trouble = mesh.trouble("caller-reports", report).await;
            trouble["Output"].as_str()?.contains(reason).then_some(trouble)
        });
        let trouble = trouble.await;
        assert_eq!(trouble["Remedy"].as_str().unwrap().contains("lictor maint"), takes_it_out, "{trouble}");
    }
}
