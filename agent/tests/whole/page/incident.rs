//! An incident with long names: which services are down, and their shared failure on one screen.

use super::browser::Browser;
use super::{Site, browser, fit_on_screen, headline, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use serde_json::json;

const OUTPUT: &str = "HTTP 503: the certificate of the card processor has expired";
const BALANCER: &str = "internal-k8s-production-payments-3f2a1b9c7d-1234567890.eu-central-1.elb.amazonaws.com";

fn node(number: u8) -> String {
    format!("ip-10-42-128-{number}.eu-central-1.compute.internal")
}

/// Registers an instance as Nomad does. The first is behind a load balancer, and the second is a canary.
async fn register(site: &Site<'_>, service: &str, number: u8, status: &str) {
    let id = format!("_nomad-task-{number:08x}-af8c-3e74-6fa1-26a8ade25655-group-{service}-{service}-http");
    let rule = format!("traefik.http.routers.{service}.rule=Host(`{service}.example.com`)");
    let mut tags = vec!["traefik.enable=true", &rule, "traefik.http.routers.shop.tls=true", "production", "http"];
    tags.extend((number == 1).then_some("canary"));
    let address = if number == 0 { BALANCER } else { "" };
    let meta = json!({"version": "2.14.1"});
    let instance = json!({"ID": id, "Service": service, "Address": address, "Port": 28572, "Tags": tags, "Meta": meta});
    let check = json!({"CheckID": service, "Name": "ready", "ServiceID": id, "Status": status, "Output": OUTPUT});
    let body = json!({"Node": node(number), "Address": "10.42.128.100", "Service": instance, "Check": check});
    site.put("catalog/register", body).await;
}

fn health_column(browser: &mut Browser, healths: &str) {
    browser.until(&format!(
        "[...document.querySelectorAll('td .health')].map(cell => cell.innerText).join() === '{healths}'"
    ));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn services_that_are_down_stand_out() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    for number in 0..10 {
        register(&site, "payments", number, "critical").await;
        register(&site, "api", number, if number == 9 { "critical" } else { "passing" }).await;
    }
    // This machine takes one service down, and only touches another.
    register(&site, "api", 10, "passing").await;
    register(&site, "ledger", 10, "passing").await;
    let check = json!({"CheckID": "agent", "Name": "Serf Health Status", "Status": "critical"});
    site.put("catalog/register", json!({"Node": node(10), "Address": "10.42.128.100", "Check": check})).await;

    the_overview_says_what_is_down(&site, &mut browser);
    the_list_tells_down_from_degraded(&site, &mut browser);
    ten_failing_instances_fit_on_a_screen(&site, &mut browser);

    // A check that passes again says nothing about the instance's other checks.
    for status in ["critical", "passing"] {
        let id = "_nomad-task-00000002-af8c-3e74-6fa1-26a8ade25655-group-payments-payments-http";
        let check = json!({"CheckID": "beat", "Name": "Heartbeat", "ServiceID": id, "Status": status});
        site.put("catalog/register", json!({"Node": node(2), "Address": "10.42.128.100", "Check": check})).await;
    }
    browser.shows("payments (00000002) on ip-10-42-128-2: check “Heartbeat” is passing");
    headline(&mut browser, "payments down");
    assert_eq!(browser.messages, [""; 0], "the console is silent");
}

fn the_overview_says_what_is_down(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "");
    headline(browser, "ledger and payments are down");
    browser.shows("affects ledger (down), api");
    let cards = "[...document.querySelectorAll('.trouble')]";
    let icons = browser.value(&format!("{cards}.map(card => card.firstChild.ariaLabel)"));
    assert_eq!(icons, json!(["critical", "critical", "critical", "degraded"]));
    assert_eq!(browser.value(&format!("{cards}.slice(0, 2).every(card => card.querySelector('.top .down'))")), true);
    inspect(browser, "incident-overview", "node · Agent failed");

    browser.set_viewport((390, 800), false);
    browser.until("document.querySelector('.troubles').offsetTop < document.querySelector('.fleet').offsetTop");
}

fn the_list_tells_down_from_degraded(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "services");
    rows_begin_with(browser, &["ledger", "payments", "api", "consul"]);
    health_column(browser, "down,down,degraded,healthy");
    inspect(browser, "incident-services", "9 of 11 passing");
    browser.shows("canary");
    for (state, healths) in
        [("down", "down,down"), ("degraded", "degraded"), ("critical", "down,down,degraded"), ("passing", "healthy")]
    {
        site.open(browser, &format!("services?state={state}"));
        health_column(browser, healths);
    }
    browser.press("/");
    browser.write("api");
    browser.until("document.querySelector('#find li .health').innerText === 'degraded'");
}

fn ten_failing_instances_fit_on_a_screen(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "services/payments");
    browser.shows("fails on 10 of 10 instances");
    inspect(browser, "incident-service", "2.14.1");
    fit_on_screen(browser, "tbody tr", 10);
    assert_eq!(browser.value("document.querySelector('.troubles .output').innerText"), OUTPUT);
    let table = browser.value("document.querySelector('table').innerText").to_string();
    assert!(table.contains("canary") && !table.contains("HTTP 503") && !table.contains("traefik"), "{table}");
    assert_eq!(browser.value("[...document.querySelectorAll('tbody tr')].every(row => row.offsetHeight < 40)"), true);
}
