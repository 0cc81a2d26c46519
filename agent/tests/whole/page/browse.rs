//! Finding causes and addresses, and what the UI shows when the cluster itself fails.

use super::browser::Browser;
use super::{Site, browser, disabled, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use lictor_harness::checkout;
use nix::sys::signal::Signal;
use serde_json::json;
use std::collections::BTreeSet;

/// A shop in which one certificate has expired and one disk is nearly full, and three servers.
async fn shop(cluster: &Cluster) -> Site<'_> {
    let site = Site::new(cluster, 3, &[]).await;
    for node in ["shop-1", "shop-2", "shop-3"] {
        site.register("payments", node, "passing", "").await;
        site.register("web", node, "passing", "").await;
    }
    let output = format!("HTTP 503: certificate has expired\n{}the last line", "db: UP\n".repeat(50));
    for node in ["shop-1", "shop-2"] {
        site.register("payments", node, "critical", &output).await;
    }
    let disk = json!({"Name": "disk", "Status": "warning", "Output": "/var is 93 % full"});
    site.put("catalog/register", json!({"Node": "shop-3", "Address": "10.20.1.51", "Check": disk})).await;
    site.put("kv/config/web/workers", json!("8")).await;
    site.put("kv/config/web/%3Cimg%20src=x%3E", json!("<i>text</i>")).await;
    site
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn readers_find_what_they_came_for() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let mut site = shop(&cluster).await;

    // What is failing, why, since when, which server leads, and what has changed: without a click.
    site.open(&mut browser, "");
    for text in [
        "2 troubles",
        "3 services, 9 instances, 6 nodes",
        "affects payments, web",
        "2 of 3 instances",
        "certificate has expired",
        "10.20.1.49:8110",
        "for ",
        "payments on shop-2: check “ready” is critical",
    ] {
        browser.shows(text);
    }
    browser
        .until("/Leader: (atlas|boreas|castor)/.test(vital.innerText) && document.title === '(2) overview – lictor'");
    find_by_keyboard(&mut browser);

    // Without ACLs, a write needs no token.
    browser.click("Keys");
    browser.click("config/");
    browser.click("web/");
    browser.click("workers");
    browser.click("Edit");
    browser.fill("#draft", "80");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!((browser.clicks, site.get("kv/config/web/workers?raw").await), (6, json!(80)));

    an_instance_shows_everything(&site, &mut browser);
    rows_stay_under_the_focus(&site, &mut browser).await;
    for (name, path, text) in [
        ("overview", "", "Nodes by"),
        ("services", "services", "<b>bold</b>"),
        ("service", "dc1/services/payments/instances", "the last line"),
        ("nodes", "nodes", env!("CARGO_PKG_VERSION")),
        ("node", "nodes/shop-3", "without an agent"),
        ("keys", "dc1/kv/config/web/workers/edit", "Changed"),
        ("changes", "changes?since=24h", "<img src=x>"),
        ("cluster", "cluster", "servers are healthy"),
        ("not-found", "services/nope", "Service nope not found"),
        ("no-matches", "services?q=nope", "No services match the filter"),
    ] {
        site.open(&mut browser, path);
        inspect(&mut browser, name, text);
    }
    browser.shows("1–6 views");
    servers_fail(&mut site, &mut browser).await;
}

/// From a name to an address, and from an address to its service.
fn find_by_keyboard(browser: &mut Browser) {
    let find = |browser: &mut Browser, text: &str| {
        browser.press("/");
        browser.until("document.getElementById('find').open");
        browser.write(text);
    };
    find(browser, "payme");
    browser.until("document.querySelector('#find li').innerText.startsWith('payments')");
    browser.press("Enter");
    browser.shows("3 instances: 2 critical, 1 warning");
    find(browser, "10.20.1.51:81");
    browser.until("document.querySelector('#find').innerText.includes('web on shop-3')");
    browser.press("Escape");
    find(browser, "config/web/<im");
    inspect(browser, "find", "config/web/<img src=x>");
    browser.press("Escape");
    assert_eq!(browser.clicks, 0);
}

fn an_instance_shows_everything(site: &Site<'_>, browser: &mut Browser) {
    // The list marks the output that it shortens, and links to all of it.
    site.open(browser, "services");
    browser.until("document.querySelector('td.why').innerText.endsWith('…')");
    browser.click("HTTP 503");
    browser.shows("the last line");

    site.open(browser, "dc1/services/payments/instances/shop-1/payments/health-checks");
    for text in
        ["payments on shop-1", "payments:ready", "http", "See the <i>runbook</i>", "2.4.2", "PathPrefix(`/api/v2`)"]
    {
        browser.shows(text);
    }
    inspect(browser, "instance", "the last line");
    site.open(browser, "services/payments/instances/shop-3/payments");
    browser.shows("/var is 93 % full");
}

async fn rows_stay_under_the_focus(site: &Site<'_>, browser: &mut Browser) {
    browser.press("2");
    browser.shows("certificate has expired");
    browser.press("j");
    site.register("queue", "shop-1", "critical", "the queue is stuck").await;
    browser.until("document.querySelector('table').dataset.news === 'queue (down)'");
    site.register("web", "shop-1", "critical", "out of workers").await;
    browser.shows("out of workers");
    assert_eq!(browser.value("document.activeElement.innerText"), "payments");
    browser.value("document.activeElement.blur()");
    // One service is down, and the others are degraded.
    rows_begin_with(browser, &["queue", "payments", "web", "consul"]);
}

async fn servers_fail(site: &mut Site<'_>, browser: &mut Browser) {
    // The earlier writes may have left the period that the view of changes shows.
    site.put("kv/config/web/workers", json!("81")).await;
    let frozen = if site.cluster.leader(&site.servers).await == 1 { 2 } else { 1 };
    browser.press("6");
    site.servers[frozen].signal(Signal::SIGSTOP);
    browser.until(&format!("vital.innerText.includes('{} is unreachable')", site.servers[frozen].name));
    inspect(browser, "frozen", "2 of 3");

    // Without a majority, also a new tab shows what is known, and that nothing can be written.
    site.servers[3 - frozen].kill();
    inspect(browser, "no-leader-cluster", "1\nmore needed for a quorum");
    site.open(browser, "keys/config/web/workers");
    disabled(browser, &["Edit", "Delete"], "The cluster has no leader.");
    for (key, text) in [("2", "payments"), ("3", "shop-1"), ("5", "was written"), ("1", "certificate has expired")] {
        browser.press(key);
        browser.shows(text);
    }
    inspect(browser, "no-leader", "No leader since ");
    site.servers[frozen].signal(Signal::SIGCONT);
    browser.until("!banner.innerText");

    site.servers[0].signal(Signal::SIGSTOP);
    browser.until("banner.innerText && document.body.className === 'old'");
    inspect(browser, "stale", "Statuses are unknown");
    // The browser itself reports that the key of the snapshot agent does not exist.
    browser.messages.retain(|message| !message.contains("/v1/kv/consul-snapshot/lock"));
    assert_eq!(browser.messages, [""; 0], "the console is silent");
    // The browser itself reports connections that fail.
    site.servers[0].kill();
    inspect(browser, "no-response", "The agent is not responding");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_reads_fields_that_the_api_has_and_no_other_page_writes() {
    let cluster = Cluster::new();
    let site = Site::new(&cluster, 1, &[]).await;
    let agent = &site.servers[0];
    for (origin, status) in [(agent.url(""), 200), ("http://other.example".to_owned(), 403)] {
        let reply = cluster.http.put(agent.url("/v1/kv/a")).header("origin", origin).send().await.unwrap();
        assert_eq!(reply.status(), status);
    }
    let document = cluster.get(agent, "/v1/openapi.json").await.unwrap().1;
    // A property access, or a property of a JSDoc type.
    let field = regex_lite::Regex::new(r"(?:[\w)\]?]\.|@property \{.*\} \[?)([A-Z]\w+)").unwrap();
    let ui = contents("ui/");
    let mut fields: BTreeSet<&str> = field.captures_iter(&ui).map(|found| found.get(1).unwrap().as_str()).collect();
    // The document has no schema for the events of a stream or for a chain's envelope, and the others are JavaScript's own.
    let exempt = ["Watch", "Row", "Rows", "Chain", "Collator", "ListFormat", "MAX_SAFE_INTEGER", "MAX_VALUE"];
    // Nor has it one for the documents of the mesh, whose keys the catalog declares.
    let mesh = contents("catalog/src/mesh/");
    let is_known = |name: &str| document.contains(&format!("\"{name}\":")) || mesh.contains(&format!(" = \"{name}\""));
    fields.retain(|name| !exempt.contains(name) && !is_known(name));
    assert!(fields.is_empty(), "the API lacks the fields {fields:?}");
}

/// The text of all files below a directory, by its path from the top.
fn contents(directory: &str) -> String {
    let files = checkout::files(directory);
    assert!(!files.is_empty(), "{directory} has no files");
    files.into_iter().map(checkout::read).collect()
}
