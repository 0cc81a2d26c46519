//! Drains, maintenance, deregistration and the transfer of leadership.

use super::browser::Browser;
use super::{MANAGEMENT, READ_ONLY, Site, browser, disabled, inspect, rows_begin_with};
use crate::support::cluster::{Cluster, until};
use serde_json::json;

const LOCAL: &str = "services/web/instances/atlas/web%201";
const REMOTE: &str = "services/web/instances/boreas/web%202";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn operations_are_offered_only_with_permission() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let mut site = Site::with_acls(&cluster, 3).await;
    for (server, id) in site.servers.iter().zip(["web 1", "web 2"]) {
        let path = format!("/v1/agent/service/register?token={MANAGEMENT}");
        let body = json!({"Name": "web", "ID": id, "Port": 80}).to_string();
        until("a registration", async || {
            cluster.put(server, &path, body.clone()).await.ok().filter(|reply| reply.0 == 200)
        })
        .await;
    }

    site.sign_in(&mut browser, MANAGEMENT);
    an_instance_is_drained(&site, &mut browser).await;
    another_agent_gets_a_command(&site, &mut browser).await;

    site.sign_in(&mut browser, READ_ONLY);
    for (path, label, reason) in [
        (LOCAL, "End maintenance", "lacks service:write on “web”"),
        (REMOTE, "Deregister", "lacks service:write on “web”"),
        ("nodes/atlas", "Drain", "lacks node:write on “atlas”"),
        ("cluster", "Transfer leadership", "lacks operator:write"),
    ] {
        site.open(&mut browser, path);
        disabled(&mut browser, &[label], reason);
    }

    site.sign_in(&mut browser, MANAGEMENT);
    site.open(&mut browser, LOCAL);
    end_maintenance(&site, &mut browser).await;
    site.open(&mut browser, "nodes/atlas");
    browser.fill("[name=reason]", "kernel update");
    drain(&mut browser);
    browser.shows("In maintenance: kernel update");
    assert_eq!(site.get("agent/checks").await["_node_maintenance"]["Notes"], "kernel update");
    browser.click("Nodes");
    browser.click("Maintenance 1");
    rows_begin_with(&mut browser, &["atlas"]);
    site.open(&mut browser, LOCAL);
    browser.shows("The node atlas is in maintenance: kernel update");
    site.open(&mut browser, "nodes/atlas");
    end_maintenance(&site, &mut browser).await;

    site.open(&mut browser, REMOTE);
    browser.confirm("Deregister", "Yes, deregister it");
    browser.shows("Instance deregistered.");
    assert_eq!(site.get("catalog/service/web").await.as_array().map(Vec::len), Some(1));

    let leader = cluster.leader(&site.servers).await;
    browser.click("Cluster");
    browser.confirm("Transfer leadership", "Yes, pause writes");
    until("another leader", async || (cluster.leader(&site.servers).await != leader).then_some(())).await;

    // A member that has left is not counted as missing.
    browser.shows("3 of 3\nmembers alive");
    assert_eq!(cluster.put(&site.servers[2], &format!("/v1/agent/leave?token={MANAGEMENT}"), "").await.unwrap().0, 200);
    site.servers[2].ended().await;
    browser.shows("2 of 2\nmembers alive");
}

fn drain(browser: &mut Browser) {
    browser.confirm("Drain", "Yes, drain it");
}

async fn end_maintenance(site: &Site<'_>, browser: &mut Browser) {
    browser.confirm("End maintenance", "Yes, return to service");
    browser.shows("Maintenance ended.");
    assert_eq!(site.get("agent/checks").await, json!({}));
}

async fn an_instance_is_drained(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "services/web");
    browser.shows("2 instances: 2 passing");
    browser.click("atlas");
    browser.fill("[name=reason]", "deploy <i>2.5</i>");
    browser.fill("[name=for]", "soon");
    drain(browser);
    browser.shows("“soon” is no duration");
    browser.fill("[name=for]", "1d");
    browser.fill("[name=min-available]", "2");
    drain(browser);
    inspect(browser, "drain-refused", "too few healthy instances");
    assert_eq!(site.get("agent/checks").await, json!({}));

    browser.click("Close");
    browser.fill("[name=min-available]", "1");
    drain(browser);
    inspect(browser, "drained", "In maintenance: deploy <i>2.5</i>");
    assert_eq!(site.get("agent/checks").await["_service_maintenance:web 1"]["Notes"], "deploy <i>2.5</i>");
    for path in ["services?state=maintenance", "services/web", ""] {
        site.open(browser, path);
        browser.shows("deploy <i>2.5</i>");
    }
    inspect(browser, "overview-maintenance", "web 1 on atlas");
}

async fn another_agent_gets_a_command(site: &Site<'_>, browser: &mut Browser) {
    let put = async |path: &str| {
        let path = format!("/v1/agent/{path}&token={MANAGEMENT}");
        site.cluster.put(&site.servers[1], &path, "").await.unwrap().0
    };
    site.open(browser, REMOTE);
    browser.shows("lictor drain -service='web 2' -token-file=/dev/stdin");
    // Behind a load balancer, what the UI sends for one agent may reach another.
    for path in ["drain/node?node=atlas", "maintenance?enable=false&node=atlas"] {
        assert_eq!(put(path).await, 400, "{path}");
    }
    assert_eq!(put("service/maintenance/web%202?enable=true&reason=repair").await, 200);
    browser.shows("lictor maint -disable -service='web 2' -token-file=/dev/stdin");
    let controls =
        "[...document.querySelectorAll('main form, main button:not(.copy)')].map((control) => control.innerText)";
    assert_eq!(browser.value(controls), json!(["Deregister"]));
}
