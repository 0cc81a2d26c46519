//! Browsing keys by folder: what that transfers, and what a token for one prefix can do.

use super::{MANAGEMENT, Site, browser, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use serde_json::{Value, json};

/// The uncompressed size of all completed responses of the API.
const API_BYTES: &str = "performance.getEntriesByType('resource').filter(entry => entry.name.includes('/v1/'))
    .reduce((sum, entry) => sum + entry.decodedBodySize, 0)";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_folder_is_opened_without_loading_other_keys() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    // Their names alone take ten times the limit.
    let others = (0..5000).map(|number| format!("vault/{number:0100}/value"));
    let keys = others.chain((0..20).map(|number| format!("shop/key-{number}")));
    let operations: Vec<Value> = keys.map(|key| json!({"KV": {"Verb": "set", "Key": key, "Value": ""}})).collect();
    for batch in operations.chunks(64) {
        site.put("txn", json!(batch)).await;
    }
    site.sign_in(&mut browser, MANAGEMENT);
    site.open(&mut browser, "keys");
    rows_begin_with(&mut browser, &["shop/", "vault/"]);
    browser.click("shop/");
    inspect(&mut browser, "folder", "key-19");
    let bytes = browser.value(API_BYTES).as_u64().unwrap();
    assert!(bytes < 50_000, "{bytes} bytes");

    site.open(&mut browser, "keys?q=key-19");
    rows_begin_with(&mut browser, &["shop/key-19"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_team_works_in_the_only_folder_that_it_may_list() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls_and(&cluster, 1, &["-hcl=acl { enable_key_list_policy = true }"]).await;
    site.put("acl/policy", json!({"Name": "shop", "Rules": r#"key_prefix "shop/" { policy = "write" }"#})).await;
    let token = site.put("acl/token", json!({"Policies": [{"Name": "shop"}]})).await;
    site.put("kv/shop/colour", json!("red")).await;
    site.sign_in(&mut browser, token["SecretID"].as_str().unwrap());
    site.open(&mut browser, "keys");
    inspect(&mut browser, "refused-folder", "lacks permission 'key:list'");
    browser.fill("#path", "shop/");
    browser.click("Open");
    browser.click("colour");
    browser.click("Edit");
    browser.fill("#draft", "blue");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!(site.get("kv/shop/colour?raw").await, "blue");
}
