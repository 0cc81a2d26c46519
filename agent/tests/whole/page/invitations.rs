//! Stored invitations, and the host names of a group's machines.

use super::{Site, browser, inspect, rows_begin_with};
use crate::support::production::Secure;
use serde_json::json;

const NODE: &str = "web-k3vq7tzm2xw5hd4a";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn invitations_are_listed_and_machines_are_found_by_host_name() {
    let mut secure = Secure::new(1).await;
    secure.admin_request("PUT", "/v1/acl/invitation", json!({"Group": "web", "Services": ["shop"]})).await;
    secure.admin_request("PUT", "/v1/acl/invitation", json!({"Node": "db1", "ExpirationTTL": "1h"})).await;
    let node = json!({"Node": NODE, "Address": "10.20.1.7", "NodeMeta": {"lictor-hostname": "rack7"}});
    secure.admin_request("PUT", "/v1/catalog/register", node).await;
    let reader = secure.token("reader", r#"node_prefix "" { policy = "read" }"#).await;
    let site = Site { servers: std::mem::take(&mut secure.servers), cluster: &secure.cluster };
    let mut browser = browser(site.cluster);

    site.sign_in(&mut browser, &secure.root);
    browser.click("Invitations");
    rows_begin_with(&mut browser, &["group web", "node db1"]);
    inspect(&mut browser, "invitations", "0 machines");
    browser.click("group web");
    rows_begin_with(&mut browser, &[NODE]);
    browser.shows("rack7");

    browser.press("/");
    browser.until("document.getElementById('find').open");
    browser.write("rack7");
    browser.until("document.querySelector('#find li').innerText.includes('(rack7)')");
    browser.press("Enter");
    inspect(&mut browser, "group-machine", "host name");

    site.sign_in(&mut browser, &reader);
    browser.click("Invitations");
    browser.shows("Listing invitations needs a token with acl:read.");
}
