//! The web UI in a browser, on real clusters. This module has what its tests share.

mod acl;
mod awkward;
mod browse;
mod browser;
mod callers;
mod calls;
mod causes;
mod datacenters;
mod drafts;
mod edits;
mod fleet;
mod folders;
mod incident;
mod invitations;
mod keys;
mod lists;
mod merges;
mod mesh;
mod operations;
mod outages;
mod publications;
mod sign_in;
mod troubles;
mod upkeep;

use crate::support::cluster::{Agent, Cluster, until};
use browser::Browser;
use serde_json::{Value, json};
use std::path::Path;

const DESKTOP_SIZE: (u32, u32) = (1280, 900);
const LAPTOP_SIZE: (u32, u32) = (1366, 850);
const MANAGEMENT: &str = "5f0c1a52-0000-4000-8000-000000000001";
const READ_ONLY: &str = "5f0c1a52-0000-4000-8000-000000000002";

/// Lists what axe-core rates serious or critical.
const AUDIT: &str = "axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => violations
    .filter(({ impact }) => impact === 'serious' || impact === 'critical')
    .map(({ id, nodes }) => `${id}: ${nodes[0].html}: ${nodes[0].failureSummary}`))";

const OVERLAPS: &str = include_str!("overlaps.js");

fn axe() -> String {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../ui-tools/node_modules/axe-core/axe.min.js");
    std::fs::read_to_string(path).expect("axe-core must be installed: run .ci/lint/run")
}

fn browser(cluster: &Cluster) -> Browser {
    let mut browser = Browser::start(&cluster.dir.join("browser"));
    browser.set_viewport(DESKTOP_SIZE, false);
    browser
}

/// Waits for a text, checks the rules that hold for all views, and saves screenshots in `LICTOR_SCREENSHOTS`, if set.
fn inspect(browser: &mut Browser, name: &str, text: &str) {
    browser.shows(text);
    browser.until("document.querySelectorAll('h1').length === 1 && !document.querySelector('.bone')");
    assert_eq!(browser.value("document.querySelectorAll('img, i, td b').length"), 0, "{name}: text stays text");
    if browser.value("!window.axe") == true {
        browser.value(&format!("{}\n;0", axe()));
    }
    for (look, size, dark) in
        [("phone", (320, 720), true), ("dark", DESKTOP_SIZE, true), ("light", DESKTOP_SIZE, false)]
    {
        browser.set_viewport(size, dark);
        if let Some(directory) = std::env::var_os("LICTOR_SCREENSHOTS") {
            browser.screenshot(&Path::new(&directory).join(format!("{name}-{look}.png")));
        }
        browser.until(&format!("document.documentElement.scrollWidth <= {}", size.0));
        assert_eq!(browser.value(OVERLAPS), json!([]), "{name}, {look}");
        if size == DESKTOP_SIZE {
            assert_eq!(browser.value(AUDIT), json!([]), "{name}, {look}");
        }
    }
}

/// Waits until each of these buttons is disabled for this reason, and the reason is shown.
fn disabled(browser: &mut Browser, labels: &[&str], reason: &str) {
    for label in labels {
        browser.until(&format!(
            "[...document.querySelectorAll('button:disabled')].some(b => b.textContent.startsWith({}) && b.title.includes({}))",
            Value::from(*label),
            Value::from(reason)
        ));
    }
    browser.shows(reason);
}

/// Waits until the first links of the list's rows are these.
fn rows_begin_with(browser: &mut Browser, names: &[&str]) {
    let shown = format!("[...document.querySelectorAll('[data-row]')].slice(0, {})", names.len());
    browser.until(&format!("{shown}.map(link => link.textContent).join() === {}", Value::from(names.join(","))));
}

fn headline(browser: &mut Browser, text: &str) {
    browser.until(&format!("document.querySelector('h1').innerText === '{text}'"));
}

/// Waits until a laptop shows at least this many of these elements without scrolling.
fn fit_on_screen(browser: &mut Browser, selector: &str, count: usize) {
    browser.set_viewport(LAPTOP_SIZE, false);
    let boxes = format!("[...document.querySelectorAll('{selector}')].map(item => item.getBoundingClientRect())");
    browser.until(&format!("{boxes}.filter(box => box.bottom + scrollY <= innerHeight).length >= {count}"));
}

/// A cluster that serves the UI.
struct Site<'a> {
    cluster: &'a Cluster,
    servers: Vec<Agent>,
}

impl<'a> Site<'a> {
    /// Up to three servers with a leader.
    async fn new(cluster: &'a Cluster, count: u8, extra: &[&str]) -> Self {
        let mut flags = vec!["-server".to_owned(), "-ui".to_owned(), format!("-bootstrap-expect={count}")];
        flags.extend((1..=count).filter(|_| count > 1).map(|host| format!("-retry-join={}", cluster.ip(host))));
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(extra.iter().copied()).collect();
        let names = (1..=count).zip(["atlas", "boreas", "castor"]);
        let servers = names.map(|(host, name)| cluster.agent(host, name, &flags)).collect();
        let site = Self { cluster, servers };
        cluster.leader(&site.servers).await;
        until("the change journal to begin", async || {
            let changes = site.get("changes?kind=server").await;
            changes.as_array()?.iter().any(|change| change["To"] == "leads").then_some(())
        })
        .await;
        site
    }

    /// With ACLs that deny by default, and the tokens [`MANAGEMENT`] and [`READ_ONLY`].
    async fn with_acls(cluster: &'a Cluster, count: u8) -> Self {
        Self::with_acls_and(cluster, count, &[]).await
    }

    async fn with_acls_and(cluster: &'a Cluster, count: u8, extra: &[&str]) -> Self {
        let tokens = ["initial_management", "agent", "dns"].map(|name| format!("{name} = {MANAGEMENT:?}")).join(" ");
        let acl = format!("-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ {tokens} }} }}");
        let mut flags = vec![acl.as_str()];
        flags.extend_from_slice(extra);
        let site = Self::new(cluster, count, &flags).await;
        let policies = json!([{"Name": "builtin/global-read-only"}]);
        site.put("acl/token", json!({"SecretID": READ_ONLY, "Description": "Auditor", "Policies": policies})).await;
        site
    }

    /// Sends a request to the first server with the management token. A body that is not JSON is returned as a string.
    async fn send(&self, method: reqwest::Method, path: &str, body: String) -> (u16, Value) {
        let request = self.cluster.http.request(method, self.servers[0].url(&format!("/v1/{path}")));
        let Ok(response) = request.header("x-consul-token", MANAGEMENT).body(body).send().await else {
            return (0, Value::Null);
        };
        let status = response.status().as_u16();
        let text = response.text().await.unwrap();
        (status, serde_json::from_str(&text).unwrap_or(Value::String(text)))
    }

    /// `null` if the request fails.
    async fn get(&self, path: &str) -> Value {
        let (status, body) = self.send(reqwest::Method::GET, path, String::new()).await;
        if status == 200 { body } else { Value::Null }
    }

    /// A string is sent as it is.
    async fn put(&self, path: &str, body: Value) -> Value {
        let text = body.as_str().map_or_else(|| body.to_string(), str::to_owned);
        let (status, response) = self.send(reqwest::Method::PUT, path, text).await;
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    /// Registers an instance on a node without an agent.
    async fn register(&self, service: &str, node: &str, status: &str, output: &str) {
        let check = json!({
            "CheckID": format!("{service}:ready"), "Name": "ready", "ServiceID": service, "Type": "http",
            "Status": status, "Output": output, "Notes": "See the <i>runbook</i>",
        });
        let tags = ["<b>bold</b>", "v9", "traefik.http.routers.shop.rule=Host(`shop.example`)&&PathPrefix(`/api/v2`)"];
        let service =
            json!({"ID": service, "Service": service, "Port": 8110, "Tags": tags, "Meta": {"version": "2.4.2"}});
        let address = format!("10.20.1.{}", node.bytes().last().unwrap());
        self.put("catalog/register", json!({"Node": node, "Address": address, "Service": service, "Checks": [check]}))
            .await;
    }

    fn open(&self, browser: &mut Browser, path: &str) {
        browser.open(&self.servers[0].url(&format!("/ui/{path}")));
    }

    fn sign_in(&self, browser: &mut Browser, secret: &str) {
        self.open(browser, "access");
        submit_token(browser, secret);
    }
}

fn edit_key(site: &Site<'_>, browser: &mut Browser, key: &str) {
    site.open(browser, &format!("keys/{key}"));
    browser.click("Edit");
    browser.until("document.activeElement.id === 'draft'");
}

fn save(browser: &mut Browser, message: &str) {
    browser.click("Save");
    browser.shows(message);
}

/// Enters a token in the form that is shown.
fn submit_token(browser: &mut Browser, secret: &str) {
    browser.fill("#token", secret);
    browser.press("Enter");
    browser.until(&format!("sessionStorage.lictorToken === '{secret}' && document.querySelector('h1')"));
}

/// Waits until the last field that matches a CSS selector has this text.
fn field_has(browser: &mut Browser, selector: &str, text: &str) {
    let field = format!("[...document.querySelectorAll({})].at(-1)", Value::from(selector));
    browser.until(&format!("{field}.value === {}", Value::from(text)));
}

/// In the last list that matches a CSS selector.
fn choose(browser: &mut Browser, selector: &str, value: &str) {
    let list = format!("[...document.querySelectorAll({})].at(-1)", Value::from(selector));
    browser
        .until(&format!("(list => list && (list.value = '{value}', list.dispatchEvent(new Event('change'))))({list})"));
}
