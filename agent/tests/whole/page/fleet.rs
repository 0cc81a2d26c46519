//! A fleet with the host names of EC2 and the IDs of Nomad: short names, dense tables and the map.

use super::{Site, browser, fit_on_screen, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use serde_json::{Value, json};

/// A node with an instance of `web`, which fails in the last of four zones. The first node has failed itself.
fn machine(number: usize) -> [Value; 4] {
    let name = format!("ip-10-42-0-{number}.eu-central-1.compute.internal");
    let id = format!("_nomad-task-{number:08x}-af8c-3e74-6fa1-26a8ade25655-group-web-web-http");
    let meta = json!({"zone": format!("zone-{}", number % 4), "rack": format!("r{}", number % 20), "serial": name});
    let tags = ["production", "traefik.enable=true", "traefik.http.routers.web.rule=Host(`web.example.com`)"];
    let service = json!({"ID": id, "Service": "web", "Port": 28572, "Tags": tags});
    let check = |title: &str, service_id: &str, fails: bool| {
        let status = if fails { "critical" } else { "passing" };
        let check = json!({"Node": name, "CheckID": title, "Name": title, "ServiceID": service_id, "Status": status});
        json!({"Check": {"Verb": "set", "Check": check}})
    };
    [
        json!({"Node": {"Verb": "set", "Node": {"Node": name, "Address": "10.42.128.100", "Meta": meta}}}),
        json!({"Service": {"Verb": "set", "Node": name, "Service": service}}),
        check("power", "", number == 0),
        check("ready", &id, number % 4 == 3),
    ]
}

async fn register_fleet(site: &Site<'_>, size: usize) {
    let operations: Vec<Value> = (0..size).flat_map(machine).collect();
    for batch in operations.chunks(64) {
        site.put("txn", json!(batch)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_fleet_with_long_names_fits_on_a_screen() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    register_fleet(&site, 40).await;

    site.open(&mut browser, "services/web?state=passing");
    inspect(&mut browser, "fleet-service", "ip-10-42-0-1");
    fit_on_screen(&mut browser, "tbody tr", 11);
    browser.click("00000001");
    browser.shows("Copied _nomad-task-00000001-af8c-3e74-6fa1-26a8ade25655-group-web-web-http");

    site.open(&mut browser, "");
    browser.shows("10 of 40 instances");
    inspect(&mut browser, "fleet", "and 7 more");
    browser.click("and 7 more");
    browser.until("main.querySelectorAll('.trouble:last-child .example').length === 10");
    // Only the command of a remedy needs a node's whole name.
    let text = "main.innerText.replace(/-node=\\S+/g, '')";
    assert_eq!(browser.value(&format!("/compute.internal|serial/.test({text})")), false);
    browser.click("rack");
    browser.click("r1");
    rows_begin_with(&mut browser, &["ip-10-42-0-1", "ip-10-42-0-21"]);
    browser.click("ip-10-42-0-21");
    browser.shows("ip-10-42-0-21.eu-central-1.compute.internal");

    register_fleet(&site, 1000).await;
    site.open(&mut browser, "");
    fit_on_screen(&mut browser, ".cells a", 1001);
    fit_on_screen(&mut browser, ".groups > :nth-child(1) a[data-look=critical]", 1);
    fit_on_screen(&mut browser, ".groups > :nth-child(4) a[data-look=partial]", 250);
    inspect(&mut browser, "large-fleet", "no zone");
    assert_eq!(browser.messages, [""; 0], "the console is silent");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn short_names_stay_distinct() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    site.open(&mut browser, "");
    let cases = json!([
        ["db.example.com", "db.example.com"],
        ["ip-10-42-0-17.ec2.internal", "ip-10-42-0-17"],
        ["gke-production-default-pool-3f2a1b9c-x7k2", "gke…x7k2"],
        ["gke-production-default-pool-3f2a1b9c-m4q9", "gke…m4q9"],
        ["worker-17-general-purpose-arm64", "worker-17…"],
        ["worker-18-general-purpose-arm64", "worker-18…"],
        ["cache.frankfurt.example.com", "cache.frankfurt.example.com"],
        ["cache.stockholm.example.com", "cache.stockholm.example.com"],
        ["the-only-name-that-begins-like-this", "the-only-name-that-begins-like-this"],
    ]);
    browser.value(&format!("window.names = {cases}.map(([name]) => name)"));
    let shorten = "import('/ui/names.js').then(({ shortener }) => names.map(name => [name, shortener(names)(name)]))";
    assert_eq!(browser.value(shorten), cases);
}
