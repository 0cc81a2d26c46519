//! A service has one verdict, whether or not it has proxies.

use crate::support::cluster::{Agent, lictor, until};
use crate::support::production::Secure;
use serde_json::{Value, json};

/// The first has no proxies.
const SERVICES: [&str; 2] = ["plain", "meshed"];

struct Shop {
    secure: Secure,
    /// Each has the instance `NAME-NUMBER` of both services.
    hosts: [Agent; 2],
}

impl Shop {
    async fn new() -> Self {
        let secure = Secure::new(1).await;
        let hosts = [secure.client(4, "host0").await, secure.client(5, "host1").await];
        let check = |id: String, name: &str| json!({"CheckID": id, "Name": name, "TTL": "1h", "Status": "passing"});
        for name in SERVICES {
            let token = secure
                .token(&format!("{name}-and-proxies"), &format!(r#"service_prefix "{name}" {{ policy = "write" }}"#))
                .await;
            for (number, host) in hosts.iter().enumerate() {
                let id = format!("{name}-{number}");
                let alias = json!({"Name": format!("Aliasing {id}"), "AliasService": id});
                let proxy =
                    json!({"SidecarService": {"Checks": [alias, check(format!("proxy-{number}"), "listening")]}});
                let connect = (name == "meshed").then_some(proxy);
                let body = json!({"Name": name, "ID": id, "Check": check(id.clone(), "ready"), "Connect": connect});
                secure.put(host, &token, "/v1/agent/service/register", body).await;
            }
        }
        Self { secure, hosts }
    }

    /// `action` is a path below `/v1/agent/`, in which `ID` stands for the instance of each service.
    async fn apply(&self, host: usize, action: &str) {
        let mut paths =
            SERVICES.map(|name| format!("/v1/agent/{action}").replace("ID", &format!("{name}-{host}"))).to_vec();
        paths.dedup();
        for path in paths {
            self.secure.put(&self.hosts[host], &self.secure.root, &path, Value::Null).await;
        }
    }

    fn command(&self, line: &str) -> (i32, String) {
        let token = format!("-token={}", self.secure.root);
        let mut words = Vec::from_iter(line.split(' '));
        words.insert(1, &token);
        let (code, out, _) = tokio::task::block_in_place(|| lictor(Some(&self.hosts[0]), &words));
        (code, out)
    }

    /// The troubles of each service. Panics if one is filed under a proxy.
    async fn troubles(&self) -> [Vec<String>; 2] {
        let body = self.secure.admin_request("GET", "/v1/health/troubles", Value::Null).await;
        let troubles: Vec<Value> = serde_json::from_str(&body).unwrap();
        for trouble in &troubles {
            assert!(!format!("{} {}", trouble["Service"], trouble["Touches"]).contains("proxy"), "{trouble}");
        }
        let line = |trouble: &Value| {
            let [status, check, health] = ["Status", "Check", "Health"].map(|field| trouble[field].as_str().unwrap());
            format!(
                "{status} {check}, {} of {}, {health}",
                trouble["Instances"].as_array().unwrap().len(),
                trouble["Of"]
            )
        };
        SERVICES.map(|name| {
            let mut lines = Vec::from_iter(troubles.iter().filter(|trouble| trouble["Service"] == name).map(line));
            lines.sort();
            lines
        })
    }

    /// Waits until the services have these troubles, and the proxies this many critical alias checks.
    async fn expect(&self, troubles: [&[&str]; 2], aliases: usize) {
        until(&format!("{troubles:?}"), async || {
            let critical = self.secure.admin_request("GET", "/v1/health/state/critical", Value::Null).await;
            (critical.matches("Aliasing").count() == aliases && self.troubles().await == troubles).then_some(())
        })
        .await;
    }

    /// As [`Self::expect`], and the other interfaces agree about both services.
    async fn expect_same(&self, troubles: &[&str], aliases: usize) {
        self.expect([troubles; 2], aliases).await;

        let health = troubles.first().map_or("healthy", |trouble| trouble.rsplit(' ').next().unwrap());
        let (_, table) = self.command("health");
        let rows = Vec::from_iter(table.lines().filter(|row| SERVICES.iter().any(|name| row.starts_with(name))));
        assert!(rows.len() == 3 && rows.iter().all(|row| row.ends_with(health)), "{table}");

        let metrics = self.secure.admin_request("GET", "/v1/agent/metrics", Value::Null).await;
        let metrics: Value = serde_json::from_str(&metrics).unwrap();
        let gauges = metrics["Gauges"].as_array().unwrap().iter();
        let series = Vec::from_iter(gauges.filter(|gauge| gauge["Name"].to_string().ends_with("lictor.trouble\"")));
        let [plain, meshed] =
            SERVICES.map(|name| series.iter().filter(|gauge| gauge["Labels"].to_string().contains(name)).count());
        assert!(
            plain == meshed && (plain > 0) == troubles.iter().any(|line| line.starts_with("critical")),
            "{series:?}"
        );

        let [plain, meshed] = SERVICES.map(|name| self.findings(name));
        assert_eq!(plain, meshed);
    }

    fn findings(&self, service: &str) -> Vec<String> {
        let report: Value = serde_json::from_str(&self.command(&format!("doctor -format=json {service}")).1).unwrap();
        let findings = report["Findings"].as_array().unwrap().iter();
        // No proxy runs.
        let findings = findings.filter(|finding| finding["Name"] != "port-closed");
        findings.map(|finding| format!("{} {}", finding["Status"], finding["Name"]).replace('"', "")).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_failures_have_the_same_verdicts_with_and_without_proxies() {
    let mut shop = Shop::new().await;
    until("all instances", async || (shop.command("health -passing").1.matches("  2  ").count() == 3).then_some(()))
        .await;
    shop.expect_same(&[], 0).await;

    shop.apply(0, "service/maintenance/ID?enable=true").await;
    shop.expect_same(&[], 1).await;
    shop.apply(1, "maintenance?enable=true").await;
    shop.expect_same(&["critical Maintenance, 2 of 2, maintenance"], 2).await;
    shop.apply(0, "service/maintenance/ID?enable=false").await;
    shop.apply(1, "maintenance?enable=false").await;

    shop.apply(0, "check/warn/ID").await;
    shop.expect_same(&["warning ready, 1 of 2, degraded"], 0).await;
    shop.apply(0, "check/fail/ID").await;
    shop.expect_same(&["critical ready, 1 of 2, degraded"], 1).await;
    shop.apply(1, "check/fail/ID").await;
    shop.expect_same(&["critical ready, 2 of 2, down"], 2).await;

    shop.apply(1, "check/pass/ID").await;
    for name in SERVICES {
        let entry = json!({"Kind": "service-defaults", "Name": name, "Meta": {"lictor-min-available": "2"}});
        shop.secure.admin_request("PUT", "/v1/config", entry).await;
    }
    shop.expect_same(&["critical Below its minimum, 1 of 2, degraded", "critical ready, 1 of 2, degraded"], 1).await;
    for name in SERVICES {
        shop.secure.admin_request("DELETE", &format!("/v1/config/service-defaults/{name}"), Value::Null).await;
    }

    shop.hosts[1].kill();
    shop.expect_same(&["critical Service down, 2 of 2, down", "critical ready, 1 of 2, down"], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failure_of_a_proxy_is_that_of_its_service() {
    let shop = Shop::new().await;
    shop.apply(0, "check/fail/proxy-0?note=refused").await;
    shop.expect([&[], &["critical listening, 1 of 2, degraded"]], 0).await;
    assert_eq!(shop.findings("meshed"), ["warning proxies-failing"]);
    let (code, out) = shop.command("health meshed");
    assert!(code == 2 && out.contains("critical  meshed-0") && out.contains("passing   meshed-1"), "{out}");

    shop.apply(1, "check/fail/proxy-1?note=refused").await;
    shop.expect([&[], &["critical listening, 2 of 2, down"]], 0).await;
    assert_eq!(shop.findings("meshed"), ["critical proxies-failing"]);
    let (code, out) = shop.command("health meshed");
    assert!(
        code == 2 && out.contains("meshed is down.") && out.ends_with("host1: listening (proxy): refused\n"),
        "{out}"
    );
    // On a busy machine, the server reports for a while that it lacks CPU time.
    until("no other trouble", async || {
        let (code, out) = shop.command("doctor meshed");
        (code == 2 && out.contains("refused") && !out.contains("Other parts")).then_some(())
    })
    .await;

    // The verdict needs no permission for the proxies, but their output does.
    let rules = r#"service "meshed" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let narrow = shop.secure.token("narrow", rules).await;
    let (_, body) = shop.secure.send_request(&shop.hosts[0], &narrow, "GET", "/v1/health/troubles", Value::Null).await;
    assert!(body.contains(r#""Health":"down""#) && !body.contains("refused"), "{body}");

    // One instance fails by its own check, and the other by that of its proxy.
    shop.apply(0, "check/pass/proxy-0").await;
    shop.expect([&[], &["critical listening, 1 of 2, degraded"]], 0).await;
    assert_ne!(shop.command("drain -service=meshed-0 -min-available=1").0, 0);
    shop.apply(0, "check/fail/meshed-0").await;
    let causes =
        ["critical Service down, 2 of 2, down", "critical listening, 1 of 2, down", "critical ready, 1 of 2, down"];
    shop.expect([&[], &causes], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_first_the_service_that_the_failing_one_calls() {
    let shop = Shop::new().await;
    let rules = r#"service "plain" { policy = "write" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let token = shop.secure.token("caller", rules).await;
    // As a sidecar's registration does, this makes the agent resolve the token.
    shop.secure.put(&shop.hosts[0], &token, "/v1/agent/check/pass/plain-0", Value::Null).await;
    let path = "/v1/health/connect/meshed?caller=plain";
    until("a look-up that finds the proxies", async || {
        let (_, body) = shop.secure.send_request(&shop.hosts[0], &token, "GET", path, Value::Null).await;
        body.contains("All checks passing").then_some(())
    })
    .await;
    shop.apply(0, "check/fail/ID").await;
    shop.apply(1, "check/fail/ID").await;

    let expected = ["critical callee-failing", "critical checks-failing"];
    until("the called service", async || (shop.findings("plain") == expected).then_some(())).await;
    shop.expect([&["critical ready, 2 of 2, down"]; 2], 2).await;
    assert!(shop.command("doctor plain").1.starts_with("critical: meshed, which plain calls, is down\n"));
    assert_eq!(shop.findings("meshed"), ["critical checks-failing"]);
}
