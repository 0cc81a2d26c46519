//! Real requests through the mesh: what the UI permits, and what it shows when they fail.

use super::{Site, browser, choose, headline, inspect, save};
use crate::sidecar::Sidecar;
use crate::sidecar::mesh::http_server;
use crate::support::cluster::{Cluster, lictor, until};
use nix::sys::signal::Signal;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn edited_permissions_decide_and_failing_calls_lead_to_their_service() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &["-hcl=default_intention_policy = \"deny\""]).await;
    site.put("config", json!({"Kind": "service-defaults", "Name": "orders", "Protocol": "http"})).await;
    let sidecar = |name: &str, host, flags: &str| {
        let agent = site.servers[0].ip;
        let ip = cluster.ip(host);
        let own = format!("-http-addr={agent}:8500 -connect -name={name} -address={ip} -upstream-bind={ip}");
        Sidecar::start(&cluster, &format!("{own} -check=none -drain=0s {flags}"), &[])
    };
    let mut orders = sidecar("orders", 21, &format!("-port={}", http_server(String::new()).await));
    let _shop = sidecar("shop", 20, "-port=1 -http-upstream=orders:9000");
    let status = async |path: &str| {
        let response = cluster.http.get(format!("http://{}:9000{path}", cluster.ip(20))).send().await;
        response.map_or(0, |response| response.status().as_u16())
    };

    site.open(&mut browser, "services/orders");
    browser.shows("By default, the mesh denies what no intention matches.");
    browser.click("New intention");
    browser.fill("[name=source]", "shop");
    choose(&mut browser, "[name=action]", "permissions");
    browser.click("Add permission");
    browser.click("Add permission");
    choose(&mut browser, "[name=action]", "deny");
    browser.fill("[name=path]", "/admin");
    browser.click("Move up");
    browser.shows("+ deny path begins with /admin\n+ allow all requests");
    save(&mut browser, "Intention saved.");
    until("the permissions", async || (status("/").await == 200 && status("/admin/users").await == 403).then_some(()))
        .await;

    // Every fourth call gets 500.
    let calls_show = async |browser: &mut super::Browser, text: &str| {
        until(text, async || {
            for path in ["/flaky", "/"].repeat(4) {
                status(path).await;
            }
            (browser.value(&format!("main.innerText.includes({})", json!(text))) == true).then_some(())
        })
        .await;
    };
    site.open(&mut browser, "");
    calls_show(&mut browser, "% of the calls from shop to orders fail: status 500").await;
    let (code, listed, _) = lictor(Some(&site.servers[0]), &["troubles"]);
    assert!(code == 2 && listed.contains("Calls fail") && listed.contains("service degraded"), "{listed}");
    browser.click("orders");
    headline(&mut browser, "orders degraded");
    assert_eq!(site.get("health/service/orders?passing").await.as_array().unwrap().len(), 1, "it only warns");

    browser.value(
        "new MutationObserver(() => { window.wasLost ||= main.innerText.includes('not found') })
            .observe(main, { subtree: true, childList: true, characterData: true })",
    );
    orders.signal(Signal::SIGTERM);
    orders.exit_code().await;
    calls_show(&mut browser, "No instances").await;
    calls_show(&mut browser, "no healthy instance").await;
    for text in ["Calls in the last minute", "Dependencies", "shop → orders"] {
        browser.shows(text);
    }
    assert_ne!(browser.value("window.wasLost"), true);
    inspect(&mut browser, "without-instances", "No instances");
}
