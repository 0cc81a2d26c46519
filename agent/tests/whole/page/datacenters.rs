//! Switching between datacenters.

use super::browser::Browser;
use super::{Site, browser, inspect, rows_begin_with};
use crate::support::cluster::{Cluster, until};
use serde_json::{Value, json};

const SELECTOR: &str = "document.querySelector('select[aria-label=Datacenter]')";

fn select(browser: &mut Browser, name: &str) {
    browser.until(&format!("{SELECTOR}?.querySelector('[value={name}]')"));
    browser.value(&format!(
        "window.left = true; {SELECTOR}.value = '{name}'; {SELECTOR}.dispatchEvent(new Event('change'))"
    ));
    browser.until(&format!("!window.left && {SELECTOR}?.value === '{name}'"));
}

fn lacks(browser: &mut Browser, text: &str) {
    assert_eq!(browser.value(&format!("document.body.innerText.includes({})", Value::from(text))), false, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn reads_and_writes_go_to_the_selected_datacenter() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let browser = &mut browser;
    let site = Site::new(&cluster, 1, &[]).await;
    site.register("billing", "shop-1", "passing", "").await;
    site.open(browser, "services");
    rows_begin_with(browser, &["billing"]);
    assert_eq!(browser.value(&format!("!{SELECTOR}")), true, "one datacenter needs no selector");

    let join = format!("-retry-join-wan={}", cluster.ip(1));
    let server = cluster.agent(11, "oslo", &["-server", "-bootstrap-expect=1", "-datacenter=dc2", &join]);
    let mut remote = Site { cluster: &cluster, servers: vec![server] };
    until("dc2", async || site.get("catalog/nodes?dc=dc2").await.get(0).cloned()).await;
    remote.put("kv/color", json!("red")).await;
    select(browser, "dc2");
    rows_begin_with(browser, &["consul"]);
    remote.register("archive", "shop-2", "passing", "").await;
    rows_begin_with(browser, &["archive", "consul"]);
    lacks(browser, "billing");
    browser.click("archive");
    inspect(browser, "datacenter", "archive.service.dc2.consul");
    for (path, text) in [("", "All is well"), ("nodes", "shop-2"), ("cluster", "oslo is the leader"), ("keys", "color")]
    {
        site.open(browser, &format!("{path}?dc=dc2"));
        browser.shows(text);
        let leaving = "[...document.querySelectorAll('a[href]')].map(a => a.getAttribute('href')).filter(to => !to.includes('dc=dc2'))";
        assert_eq!(browser.value(leaving), json!([]), "{path}");
    }

    site.open(browser, "dc2/kv/color/edit");
    browser.click("Edit");
    browser.fill("#draft", "blue");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!(remote.get("kv/color?raw").await, "blue");
    assert_eq!(site.get("kv/color").await, Value::Null);

    site.open(browser, "services?dc=dc2");
    browser.shows("archive");
    remote.servers[0].kill();
    inspect(browser, "datacenter-unreachable", "Datacenter dc2 is unreachable");
    lacks(browser, "archive");
    select(browser, "dc1");
    browser.shows("billing");
    select(browser, "dc2");
    browser.shows("Datacenter dc2 is unreachable");
    lacks(browser, "billing");
    remote.servers[0].start();
    browser.shows("archive");

    site.open(browser, "services?dc=dc9");
    browser.shows("No path to datacenter");
}
