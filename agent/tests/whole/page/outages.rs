//! What is no longer known is drawn as unknown, and what has changed is shown.

use super::browser::Browser;
use super::{Site, browser, headline, inspect, rows_begin_with, submit_token};
use crate::support::cluster::{Cluster, until};
use crate::support::production::Secure;
use serde_json::json;

/// The status of a node in the list of nodes.
fn status_of(node: &str) -> String {
    format!("document.querySelector('tr:has([href$=\"/{node}\"]) .icon .mark').ariaLabel")
}

fn nothing_passes(browser: &mut Browser, name: &str) {
    for (key, view) in [("1", "overview"), ("2", "services"), ("6", "cluster"), ("3", "nodes")] {
        browser.press(key);
        inspect(browser, &format!("{name}-{view}"), "Statuses are unknown");
        let passing = "document.querySelector('.mark.passing:not(.changes *), .healthy, [data-look=passing], \
            circle.passing, .lane.passing, #vital .passing')?.outerHTML ?? main.innerText.match(/. of . (passing|servers are healthy)/)";
        assert_eq!(browser.value(passing), json!(null), "{name}, {view}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn no_dead_server_passes() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let mut site = Site::new(&cluster, 3, &[]).await;
    let client = cluster.agent(4, "delta", &["-ui", &format!("-retry-join={}", cluster.ip(1))]);
    until("the registration of an instance", async || {
        let body = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}).to_string();
        cluster.put(&site.servers[0], "/v1/agent/service/register", body).await.ok().filter(|reply| reply.0 == 200)
    })
    .await;
    cluster.up(&client).await;
    browser.open(&client.url("/ui/nodes"));
    for node in ["atlas", "boreas", "castor", "delta"] {
        browser.until(&format!("{} === 'passing'", status_of(node)));
    }

    site.servers[0].kill();
    browser.until(&format!("{} === 'critical' && {} === 'passing'", status_of("atlas"), status_of("boreas")));
    browser.open(&client.url("/ui/nodes/atlas"));
    inspect(&mut browser, "dead-node", "Start the node's agent");
    browser.open(&client.url("/ui/services/web/instances/atlas/web"));
    inspect(&mut browser, "dead-instance", "the instance returns if the agent does");
    assert_eq!(browser.value("document.querySelector('.check .passing')"), json!(null));

    site.servers[1].kill();
    browser.shows("No leader since");
    nothing_passes(&mut browser, "second-dead");

    site.servers[2].kill();
    browser.shows("No server responds");
    nothing_passes(&mut browser, "third-dead");
    browser.until(&format!("{} === 'unknown'", status_of("castor")));
    browser.press("6");
    headline(&mut browser, "No server responds");

    site.servers.iter_mut().for_each(|server| server.start());
    browser.press("3");
    browser.until(&format!("{} === 'passing'", status_of("castor")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_list_that_is_held_still_shows_every_change() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    site.register("cart", "shop-1", "critical", "stuck").await;
    for (name, path) in [("held-overview", ""), ("held-services", "services?state=down")] {
        site.register("api", "shop-1", "critical", "stuck").await;
        site.register("web", "shop-1", "passing", "").await;
        site.open(&mut browser, path);
        browser.until("document.querySelectorAll('[data-row]').length === 2");
        browser.press("j");

        site.register("api", "shop-1", "passing", "").await;
        site.register("web", "shop-1", "critical", "out of workers").await;
        browser.until("document.querySelector('[data-news=\"web (down)\"]').innerText.includes('out of workers')");
        let gone = "document.querySelector('.gone:has([href$=api])')";
        browser.until(&format!("!{gone}.innerText.includes('down')"));
        let decoration = format!("getComputedStyle({gone}.querySelector('a')).textDecorationLine");
        assert_eq!(browser.value(&decoration), "line-through");
        inspect(&mut browser, name, "out of workers");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_narrow_token_over_https_sees_a_key_once_it_may() {
    let secure = Secure::new(1).await;
    let token = secure.token("team", r#"key_prefix "team/" { policy = "write" }"#).await;
    secure.admin_request("PUT", "/v1/kv/other", json!(42)).await;
    let server = secure.servers[0].ip;
    let mut browser = browser(&secure.cluster);
    browser.accept_any_certificate();

    browser.open(&format!("https://{server}:8501/ui/"));
    submit_token(&mut browser, &token);
    browser.click("Keys");
    browser.click("New key");
    browser.fill("[name=key]", "team/colour");
    browser.fill("#draft", "red");
    browser.click("Save");
    rows_begin_with(&mut browser, &["colour"]);

    browser.open(&format!("https://{server}:8501/ui/keys/other"));
    inspect(&mut browser, "denied-key", "This key cannot be read");
    let policy = secure.admin_request("GET", "/v1/acl/policy/name/team", json!(null)).await;
    let mut policy: serde_json::Value = serde_json::from_str(&policy).unwrap();
    policy["Rules"] = json!(r#"key_prefix "" { policy = "read" }"#);
    secure.admin_request("PUT", &format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap()), policy.clone()).await;
    browser.until("document.querySelector('.value').innerText === '42'");
}
