//! A view names the true cause, and a search finds whatever lictor prints.

use super::browser::Browser;
use super::{Site, browser, headline, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn causes_are_named_and_names_are_found() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    maintenance_is_no_cause(&site, &mut browser).await;
    a_service_has_one_card_and_one_row(&site, &mut browser).await;
    dots_and_locks_are_shown(&site, &mut browser).await;

    for number in 0..120 {
        site.register(&format!("svc-{number}"), &format!("node-{number}"), "passing", "").await;
    }
    every_printed_name_is_found(&site, &mut browser);
    a_service_from_a_later_page_is_named(&site, &mut browser).await;
    a_condition_of_the_cluster_blames_no_node(&site, &mut browser).await;
}

async fn maintenance_is_no_cause(site: &Site<'_>, browser: &mut Browser) {
    let report = async |id: &str, status: &str| {
        let update = json!({"Status": status, "Output": format!("output of {id}")});
        site.put(&format!("agent/check/update/service:{id}"), update).await;
    };
    for id in ["api-1", "api-2"] {
        site.put("agent/service/register", json!({"Name": "api", "ID": id, "Check": {"TTL": "1h"}})).await;
        report(id, "passing").await;
    }
    site.open(browser, "services/api/instances/atlas/api-1");
    browser.fill("[name=for]", "10m");
    browser.until("!document.querySelector('form button').disabled");
    browser.value("(now => { Date.now = () => now; })(Date.now())");
    browser.press("Enter");
    browser.shows("Yes, drain it\nCancel");
    browser.press("Enter");
    browser.shows("no reason was provided. · The drain ends at ");

    report("api-1", "critical").await;
    site.open(browser, "");
    browser.shows("The drain ends at ");
    headline(browser, "All is well");
    report("api-2", "critical").await;
    headline(browser, "api is down");
    browser.shows("-node=atlas -id=api-2");
    assert_eq!(browser.value("main.querySelector('.troubles').innerText.includes('output of api-1')"), false);
    report("api-2", "passing").await;
}

async fn a_service_has_one_card_and_one_row(site: &Site<'_>, browser: &mut Browser) {
    for (node, service, check) in [("n1", "web", "ready"), ("n2", "Web", "alive")] {
        let check = json!({"Name": check, "ServiceID": service, "Status": "critical", "Output": "refused"});
        site.put(
            "catalog/register",
            json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": service}, "Check": check}),
        )
        .await;
    }
    browser.shows("1 of 2 instances · alive");
    assert_eq!(
        browser.value("[...main.querySelectorAll('.trouble')].map(card => card.querySelectorAll('.part').length)"),
        json!([2])
    );
    inspect(browser, "two-checks", "1 of 2 instances · ready");
    browser.click("Services");
    rows_begin_with(browser, &["web", "api", "consul"]);
    for node in ["n1", "n2"] {
        site.put("catalog/deregister", json!({"Node": node})).await;
    }
}

async fn dots_and_locks_are_shown(site: &Site<'_>, browser: &mut Browser) {
    let session = site.put("session/create", json!({"Name": "nightly"})).await;
    site.put("txn", json!([{"KV": {"Verb": "lock", "Key": "..", "Value": "aGVsZA==", "Session": session["ID"]}}]))
        .await;
    site.open(browser, "keys");
    browser.click(".. locked by nightly on atlas");
    browser.shows("held");
    browser.click("Sessions");
    browser.until("document.querySelector('td a[href$=\"/keys/..;\"]')");
    browser.click("End session");
    browser.shows("these locks cannot be taken for 15 s.");
    browser.click("Cancel");

    let service = json!({"ID": "..", "Service": "dots"});
    site.put("catalog/register", json!({"Node": "n3", "Address": "10.0.0.3", "Service": service})).await;
    site.open(browser, "services/dots");
    browser.click("n3");
    headline(browser, ".. on n3 passing");
}

fn every_printed_name_is_found(site: &Site<'_>, browser: &mut Browser) {
    let url = site.servers[0].url("/v1/health/service/svc-77?passing");
    for (view, expected) in [("services", "svc-77"), ("nodes", "node-77")] {
        site.open(browser, view);
        for name in [
            "node-77.node.consul",
            "svc-77.service.consul.",
            "v9.SVC-77.service.dc1.consul",
            "_svc-77._tcp.service.consul",
            "http://svc-77.service.consul:8110/orders?id=1",
            "svc-77:ready",
            "svc-77 on node-77",
            &url,
        ] {
            browser.fill("#q", name);
            browser.until(&format!(
                "q.value === {} && [...main.querySelectorAll('[data-row]')].map(link => link.textContent).join() === '{expected}'",
                Value::from(name)
            ));
        }
    }

    browser.value("document.activeElement.blur()");
    browser.press("/");
    for (typed, shown) in [
        ("node-77.node.consul", "node-77\nnode"),
        ("svc-77.service.dc2.consul", "search in dc2"),
        ("svc-7", "All results: 11 services, 11 instances"),
    ] {
        browser.fill("#find input", typed);
        browser.until(&format!("document.querySelector('#find ul').innerText.includes({})", Value::from(shown)));
    }
    browser.press("Escape");
}

async fn a_service_from_a_later_page_is_named(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "services");
    browser.shows("1–100 of");
    browser.press("j");
    site.register("svc-119", "node-119", "critical", "refused").await;
    rows_begin_with(browser, &["svc-119"]);
    assert_eq!(browser.value("main.querySelectorAll('.gone').length"), 0);

    // On the same page, it keeps its place.
    site.register("svc-50", "node-50", "critical", "refused").await;
    browser.until("document.querySelector('table').dataset.news?.includes('svc-50 (down)')");
}

async fn a_condition_of_the_cluster_blames_no_node(site: &Site<'_>, browser: &mut Browser) {
    let mut autopilot = site.get("operator/autopilot/configuration").await;
    autopilot["MinQuorum"] = json!(3);
    site.put("operator/autopilot/configuration", autopilot).await;
    site.open(browser, "");
    browser.click("Too few servers");
    browser.shows("1 of 3 servers vote");
    site.open(browser, "nodes/atlas");
    headline(browser, "atlas passing");
}
