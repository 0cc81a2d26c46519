//! Why calls fail, as `traffic`, `troubles` and `doctor` show it.

use super::{CLIENT, Mesh, echo_server, echoed};
use crate::support::cluster::{lictor, until};
use serde_json::{Value, json};

const TRAFFIC: &str = "/v1/health/traffic";

impl Mesh {
    /// Sends a few calls, and returns the outputs of the warnings about undelivered ones.
    async fn call_and_read_warnings(&self) -> Option<Vec<String>> {
        for _ in 0..4 {
            self.get(9000, "/reset/s3cret?key=s3cret").send().await.ok()?;
            echoed(self.upstream(9001), b"ping").await;
        }
        let (_, troubles) =
            self.secure.send_request(&self.a, &self.secure.root, "GET", "/v1/health/troubles", Value::Null).await;
        let troubles: Vec<Value> = serde_json::from_str(&troubles).ok()?;
        let warnings = troubles.iter().filter(|trouble| trouble["Condition"] == "calls-undelivered");
        Some(warnings.map(|trouble| trouble["Output"].as_str().unwrap().to_owned()).collect())
    }

    async fn warnings(&self, count: usize) -> Vec<String> {
        let listed = async || self.call_and_read_warnings().await.filter(|warnings| warnings.len() == count);
        until(&format!("{count} warnings"), listed).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_to_an_empty_subset_is_named_to_those_who_may_read_it_also_after_an_election() {
    let mut mesh = Mesh::new(3).await;
    mesh.protocol("api", "http").await;
    mesh.intentions("api", json!([{"Name": "web", "Action": "allow"}])).await;
    let subsets = json!({"v1": {"Filter": "Service.Meta.version == 1"}, "v2": {"Filter": "Service.Meta.version == 2"}});
    mesh.write(json!({"Kind": "service-resolver", "Name": "api", "Subsets": subsets})).await;
    let splits = json!([{"Weight": 75, "ServiceSubset": "v1"}, {"Weight": 25, "ServiceSubset": "v2"}]);
    mesh.write(json!({"Kind": "service-splitter", "Name": "api", "Splits": splits})).await;
    let _api = mesh.instance("api", 21, "-meta=version=1").await;
    let web = mesh.sidecar(&mesh.a, "web", CLIENT, "-port=1 -http-upstream=api:9000").await;
    mesh.reaches(9000, "/", 21).await;

    assert_eq!(mesh.warnings(1).await, ["100 % of the calls from web to v2.api are undelivered: no healthy instance"]);
    let (code, out, _) = mesh.command("doctor -from=web api");
    assert_eq!(code, 2, "{out}");
    for text in
        ["v2.api gets 25 %", "`Service.Meta.version == 2`", "intention web => api allows", "no healthy instance"]
    {
        assert!(out.contains(text), "{text} is not in {out}");
    }

    let team = mesh.secure.service_token("api").await;
    let send = async |method, body| mesh.secure.send_request(&mesh.b, &team, method, TRAFFIC, body).await;
    assert_eq!(send("PUT", json!({"Service": "web", "WindowMs": 1000})).await.0, 403);
    assert_eq!(send("PUT", json!({"Service": "api", "WindowMs": 0})).await.0, 400);
    let (_, hidden) = send("GET", Value::Null).await;
    assert!(!hidden.contains("web") && hidden.contains("this token may not read"), "{hidden}");

    // The response must not reveal whether a guessed pair exists.
    for guess in ["from=web&service=api", "from=unknown&service=api"] {
        let (_, response) =
            mesh.secure.send_request(&mesh.b, &team, "GET", &format!("{TRAFFIC}?{guess}"), Value::Null).await;
        assert!(response.contains("this token may not read"), "{response}");
    }

    let leader = mesh.secure.cluster.leader(&mesh.secure.servers).await;
    mesh.secure.servers[leader].kill();
    let table = until("a complete list from the new leader", async || {
        mesh.call_and_read_warnings().await;
        let (code, out, _) = mesh.command("traffic -from=web api");
        (code == 0).then_some(out)
    })
    .await;
    let rows = Vec::from_iter(table.lines().skip(1).take(2).map(|row| row.split_whitespace().nth(1).unwrap()));
    assert_eq!(rows, ["v2.api", "v1.api"], "{table}");
    assert!(table.contains(&mesh.ip(21).to_string()) && !table.contains("s3cret"), "{table}");
    assert!(!web.stderr().contains("report"), "{}", web.stderr());
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_calls_raise_a_warning_unless_an_intention_names_their_caller() {
    let mesh = Mesh::new(1).await;
    mesh.protocol("api", "http").await;
    let _api = mesh.instance("api", 21, "").await;
    let _db = mesh.sidecar(&mesh.b, "db", 22, &format!("-port={}", echo_server().await)).await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-port=1 -http-upstream=api:9000 -upstream=db:9001").await;
    mesh.responds(9000, "/", 403).await;

    for (warning, service) in mesh.warnings(2).await.iter().zip(["api", "db"]) {
        assert!(
            warning.ends_with(&format!("from web to {service} are undelivered: denied by an intention")),
            "{warning}"
        );
        let (code, out, _) = mesh.command(&format!("doctor -from=web {service}"));
        assert!(code == 2 && out.contains("no intention matches, and the default is to deny"), "{out}");
    }

    for service in ["api", "db"] {
        mesh.intentions(service, json!([{"Name": "web", "Action": "deny"}])).await;
    }
    mesh.warnings(0).await;
    let (_, table, _) = mesh.command("traffic -from=web db");
    assert!(table.contains("db (TCP)") && table.contains("denied by an intention"), "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_a_dead_program_behind_its_proxy_and_no_denial_of_a_caller_outside_the_mesh() {
    let mesh = Mesh::new(1).await;
    mesh.protocol("api", "http").await;
    mesh.intentions("api", json!([{"Name": "web", "Action": "allow"}])).await;
    let _api = mesh.sidecar(&mesh.b, "api", 21, "-port=1").await;
    let _web = mesh.sidecar(&mesh.a, "web", CLIENT, "-port=1 -http-upstream=api:9000").await;
    mesh.secure.put(&mesh.a, &mesh.secure.root, "/v1/agent/service/register", json!({"Name": "plain"})).await;

    let doctor = |agent, caller| lictor(Some(agent), &["doctor", "-token", &mesh.secure.root, "-from", caller, "api"]);
    let (code, out, _) = doctor(&mesh.b, "plain");
    assert!(code == 2 && out.contains("forwards to 127.0.0.1:1, which refuses"), "{out}");
    assert!(out.contains("plain has no proxy") && !out.contains("critical"), "{out}");

    let (code, out, _) = until("the reported calls", async || {
        mesh.call_and_read_warnings().await;
        Some(doctor(&mesh.a, "web")).filter(|(_, out, _)| out.contains("Calls of the last minute"))
    })
    .await;
    // The sidecar also reports the failing instance. If that report has arrived first, it explains the calls.
    let names_instance = out.contains("warning: An instance of api fails for its callers");
    let names_calls =
        out.contains("warning: Program unreachable") && out.contains("100 % of the calls from web to api");
    assert!(code == 2 && names_instance != names_calls && out.contains("proxy cannot reach its program"), "{out}");
}
