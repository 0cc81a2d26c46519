//! Long lists: pages, sorting and filters, all in the URL.

use super::browser::Browser;
use super::{Site, browser, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use crate::support::schedule::run_alone;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const NODES: usize = 1000;
const SERVICES: usize = 2000;
const KEYS: usize = 650;

/// Every tenth node has an earlier version, and every hundredth a warning.
fn operations() -> Vec<Value> {
    let nodes = (0..NODES).map(|number| {
        let meta = json!({"consul-version": if number % 10 == 0 { "1.9.0" } else { "1.22.0" }});
        let node = json!({"Node": format!("node-{number}"), "Address": "10.0.0.1", "Meta": meta});
        json!({"Node": {"Verb": "set", "Node": node}})
    });
    let checks = (0..NODES).step_by(100).map(|number| {
        let check = json!({"Node": format!("node-{number}"), "CheckID": "disk", "Name": "disk", "Status": "warning"});
        json!({"Check": {"Verb": "set", "Check": check}})
    });
    let services = (0..SERVICES).map(|number| {
        let service = json!({"ID": format!("service-{number}"), "Service": format!("service-{number}")});
        json!({"Service": {"Verb": "set", "Node": format!("node-{}", number % NODES), "Service": service}})
    });
    let keys = (0..KEYS).map(|number| json!({"KV": {"Verb": "set", "Key": format!("many/{number:03}"), "Value": ""}}));
    nodes.chain(checks).chain(services).chain(keys).collect()
}

/// Follows Next to the last page, and returns the number of different rows on the way.
fn count_rows(browser: &mut Browser, total: usize) -> usize {
    let mut seen = BTreeSet::new();
    for start in (1..=total).step_by(100) {
        if start > 1 {
            browser.click("Next");
        }
        browser.shows(&format!("{start}–{} of {total}", total.min(start + 99)));
        let links = browser.value("[...document.querySelectorAll('[data-row]')].map(link => link.href)");
        seen.extend(links.as_array().unwrap().iter().map(Value::to_string));
    }
    seen.len()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn every_row_of_a_long_list_is_reachable() {
    run_alone();
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    for batch in operations().chunks(64) {
        site.put("txn", json!(batch)).await;
    }
    // The server adds its own node and service.
    for (path, total) in [("keys/many/", KEYS), ("nodes", NODES + 1), ("services", SERVICES + 1)] {
        site.open(&mut browser, path);
        assert_eq!(count_rows(&mut browser, total), total, "{path}");
    }
    inspect(&mut browser, "last-page", "service-1999");

    // Another filter or order starts at the first page.
    browser.click("Degraded 20");
    rows_begin_with(&mut browser, &["service-0", "service-100"]);
    site.open(&mut browser, "nodes?page=3");
    // The agent's own version arrives later, and moves the links.
    browser.shows(concat!(env!("CARGO_PKG_VERSION"), " (1)"));
    browser.click("1.9.0 (100)");
    browser.click("Passing 90");
    browser.click("Status");
    assert_eq!(browser.value("location.search"), "?version=1.9.0&state=passing&sort=-status");
    site.open(&mut browser, "nodes?version=1.9.0&state=passing&sort=-node");
    rows_begin_with(&mut browser, &["node-990", "node-980"]);
    site.open(&mut browser, "nodes?sort=-version&page=nonsense");
    rows_begin_with(&mut browser, &["node-1", "node-2"]);

    // A link to a key shows the page that has it.
    site.open(&mut browser, "keys/many/649");
    browser.shows("601–650 of 650");
    assert_eq!(browser.messages, [""; 0], "the console is silent");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn services_are_filtered_by_kind_and_source() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    for service in [
        json!({"Service": "web", "Meta": {"external-source": "kubernetes"}}),
        json!({"Service": "gateway", "Kind": "mesh-gateway", "Port": 8443}),
    ] {
        site.put("catalog/register", json!({"Node": "shop-1", "Address": "10.0.0.1", "Service": service})).await;
    }
    site.open(&mut browser, "services");
    browser.click("mesh-gateway (1)");
    rows_begin_with(&mut browser, &["gateway"]);
    browser.click("kubernetes (1)");
    inspect(&mut browser, "kind-and-source", "No services match the filter");
    browser.click("Any kind");
    rows_begin_with(&mut browser, &["web"]);
}
