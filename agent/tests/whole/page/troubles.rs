//! Every kind of trouble, and when the UI may say that all is well. The watch stream is a mock, so that it can carry
//! kinds of a later release.

use super::browser::Browser;
use super::{Site, browser, headline, inspect};
use crate::support::cluster::Cluster;
use serde_json::{Value, json};

/// `send` writes to the stream. While `state` is set, it is sent as the heartbeat.
const MOCK: &str = r"
    const realFetch = fetch;
    const stream = new ReadableStream({ start(controller) {
        window.send = text => controller.enqueue(new TextEncoder().encode(`${text}\n\n`));
    } });
    window.snapshot = (Watch, Rows) => send(`id: 1\nevent: snapshot\ndata: ${JSON.stringify({ Watch, Rows })}`);
    window.fetch = async (url, options) => url.startsWith('/v1/watch') ? new Response(stream) : realFetch(url, options);
    setInterval(() => window.state && snapshot('state', state), 200);";

fn snapshot(browser: &mut Browser, watch: &str, rows: &Value) {
    browser.value(&format!("snapshot('{watch}', {rows})"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn all_is_well_only_without_troubles_and_with_a_current_leader() {
    const LEADERLESS: &str = "window.state = { LeaderlessSince: new Date().toISOString(), Missing: 1, Servers: [] }";
    const LED: &str = "window.state = { Leader: 'atlas', Servers: [] }";
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    site.register("web", "shop-1", "passing", "").await;
    browser.inject(MOCK);
    site.open(&mut browser, "");

    // Before the first election, only the state arrives.
    browser.value(LEADERLESS);
    inspect(&mut browser, "first-election", "The catalog appears when the servers have elected a leader");
    snapshot(&mut browser, "instances", &site.get("health/services").await);
    for watch in ["nodes", "changes", "troubles"] {
        snapshot(&mut browser, watch, &json!([]));
    }
    browser.shows("Changes in the last 10 minutes");
    headline(&mut browser, "The cluster has no leader");
    browser.value(LED);
    headline(&mut browser, "All is well");
    browser.value("send(': troubles: 500 No path to the servers')");
    headline(&mut browser, "Status is unknown");

    let hidden = json!({"Kind": "visibility", "Status": "warning", "Check": "Hidden by ACLs", "Output": "some nodes"});
    snapshot(&mut browser, "troubles", &json!([hidden]));
    headline(&mut browser, "Status is incomplete");
    let cut_off = json!({"Kind": "visibility", "Status": "warning", "Check": "Unavailable", "Condition": "no-catalog"});
    snapshot(&mut browser, "troubles", &json!([cut_off]));
    headline(&mut browser, "No server responds");
    browser.shows("Statuses are unknown");
    let troubles = json!([
        {"Kind": "cluster", "Status": "critical", "Check": "Majority lost", "Output": "1 of 3", "Remedy": "", "Condition": ""},
        {"Kind": "agent", "Status": "critical", "Node": "atlas", "Check": "Disk full", "Output": "no space left",
         "Since": "2020-01-01T00:00:00Z", "Condition": "disk-full", "Remedy": "Free <i>space</i>, then run `lictor doctor`."},
        {"Kind": "service", "Status": "critical", "Service": "web", "Check": "Maintenance", "Output": "deploy", "Of": 1,
         "AskedBy": ["api", "blog"], "ProbablyAskedBy": ["blog"],
         "Instances": [{"Node": "shop-1", "ID": "web", "Address": "10.20.1.49", "Port": 8110}]},
        {"Kind": "novel", "Status": "warning", "Output": "from a later release", "Instances": null},
        hidden,
    ]);
    snapshot(&mut browser, "troubles", &troubles);
    headline(&mut browser, "4 troubles");
    for text in
        ["Majority lost", "agent · Disk full", "disk-full", "1 of 1 instance · Maintenance", "novel", "some nodes"]
    {
        browser.shows(text);
    }
    browser.shows("probably used by blog");
    inspect(&mut browser, "troubles", "Remedy: Free <i>space</i>, then run ");
    browser.click("lictor doctor");
    browser.shows("Copied lictor doctor");
    browser.click("Services");
    a_vanished_service_keeps_its_row_and_page(&mut browser);
    only_a_healthy_server_is_offered_the_leadership(&mut browser);

    snapshot(&mut browser, "troubles", &json!([]));
    headline(&mut browser, "All is well");
    browser.value("window.state = null");
    headline(&mut browser, "Status is unknown");
    browser.shows("2 unknown");
    // The browser itself reports that the key of the snapshot agent does not exist.
    browser.messages.retain(|message| !message.contains("/v1/kv/consul-snapshot/lock"));
    assert_eq!(browser.messages, [""; 0], "the console is silent");
}

fn a_vanished_service_keeps_its_row_and_page(browser: &mut Browser) {
    let trouble = json!({
        "Kind": "service", "Status": "warning", "Health": "missing", "Service": "db",
        "Check": "No instance left", "Condition": "no-instances",
        "Output": "its last instance is gone", "Since": "2020-01-01T00:00:00Z", "Of": 0, "AskedBy": ["web"], "AskedFrom": ["n3"],
    });
    snapshot(browser, "troubles", &json!([trouble]));
    browser.shows("No instance left");
    browser.click("db");
    headline(browser, "db missing");
    browser.shows("used by web");
    inspect(browser, "vanished", "used from n3");
}

fn only_a_healthy_server_is_offered_the_leadership(browser: &mut Browser) {
    let server = |name, state| json!({"ID": name, "Node": name, "State": state, "Voter": true, "Behind": 0});
    let full = |name| json!({"Kind": "agent", "Status": "critical", "Node": name, "Check": "Disk full"});
    let servers = json!([server("atlas", "leads"), server("boreas", "follows"), server("castor", "follows")]);
    browser.value(&format!("state.Servers = {servers}"));
    snapshot(browser, "troubles", &json!([full("boreas")]));
    browser.click("Cluster");
    browser.shows("2 of 3\nservers are healthy");
    inspect(browser, "full-disk", "Transfer leadership to castor");
    snapshot(browser, "troubles", &json!([full("boreas"), full("castor")]));
    browser.shows("no other voter is healthy");
    browser.click("Overview");
}
