//! Typed text outlasts navigation, conflicts and a new sign-in.

use super::browser::Browser;
use super::{MANAGEMENT, Site, browser, field_has, inspect, submit_token};
use crate::support::cluster::Cluster;
use serde_json::json;

const RULES: &str = "key \"secret-name\" {\n  policy = \"read\"\n}";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn drafts_outlast_navigation_and_their_token() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    let token = site.put("acl/token", json!({"Policies": [{"Name": "global-management"}]})).await;
    site.sign_in(&mut browser, token["SecretID"].as_str().unwrap());
    type_in_three_editors(&mut browser);

    browser.click("Nodes");
    inspect(&mut browser, "unsaved", "intention web → db");
    browser.value("history.back()");
    field_has(&mut browser, "[name=Rules]", RULES);

    let path = format!("acl/token/{}", token["AccessorID"].as_str().unwrap());
    assert_eq!(site.send(reqwest::Method::DELETE, &path, String::new()).await.0, 200);
    inspect(&mut browser, "ended-while-typing", "This token is no longer valid");
    field_has(&mut browser, "[name=Rules]", RULES);
    browser.click("app/colour");
    field_has(&mut browser, "#draft", "secret-value");
    browser.click("intention web → db");
    field_has(&mut browser, "[name=source]", "web");

    submit_token(&mut browser, MANAGEMENT);
    assert_eq!(browser.value("JSON.stringify([localStorage, sessionStorage]).includes('secret-')"), false);
    browser.click("Save");
    browser.shows("Intention saved.");
    for (draft, message) in [("app/colour", "Saved."), ("policy reader", "Policy saved.")] {
        browser.click(draft);
        browser.click("Save");
        browser.shows(message);
    }
    assert_eq!(site.get("kv/app/colour?raw").await, "secret-value");
    assert_eq!(site.get("acl/policy/name/reader").await["Rules"], RULES);

    a_conflict_keeps_both_edits(&site, &mut browser).await;
    signing_out_ends_the_drafts(&mut browser);
}

fn type_in_three_editors(browser: &mut Browser) {
    for link in ["Keys", "New key"] {
        browser.click(link);
    }
    browser.fill("[name=key]", "app/colour");
    browser.fill("#draft", "secret-value");

    for link in ["Services", "Intentions", "New intention"] {
        browser.click(link);
    }
    browser.fill("[name=source]", "web");
    browser.fill("[name=destination]", "db");

    for link in ["Access", "Policies", "New policy"] {
        browser.click(link);
    }
    browser.fill("[name=Name]", "reader");
    browser.fill("[name=Rules]", RULES);
}

async fn a_conflict_keeps_both_edits(site: &Site<'_>, browser: &mut Browser) {
    browser.click("Edit");
    browser.fill("[name=Description]", "Mine");
    let mut policy = site.get("acl/policy/name/reader").await;
    policy["Rules"] = json!("operator = \"read\"\r\n");
    site.put(&format!("acl/policy/{}", policy["ID"].as_str().unwrap()), policy.clone()).await;

    browser.click("Save");
    inspect(browser, "policy-conflict", "+ operator = \"read\"");
    browser.click("Keep my edit");
    field_has(browser, "[name=Rules]", "operator = \"read\"\n");
    browser.click("Save");
    browser.until("!document.querySelector('form.editor')");
    let stored = site.get("acl/policy/name/reader").await;
    assert_eq!((&stored["Description"], &stored["Rules"]), (&json!("Mine"), &policy["Rules"]));

    // A line that another client has removed does not return with an edit beside it.
    browser.click("Edit");
    browser.fill("[name=Rules]", "operator = \"read\"\nmesh = \"read\"\n");
    policy["Rules"] = json!("");
    policy["Description"] = json!("Mine");
    site.put(&format!("acl/policy/{}", policy["ID"].as_str().unwrap()), policy).await;
    browser.click("Save");
    browser.click("Keep my edit");
    field_has(browser, "[name=Rules]", "mesh = \"read\"\n");
    browser.click("Save");
    browser.until("!document.querySelector('form.editor')");
}

fn signing_out_ends_the_drafts(browser: &mut Browser) {
    browser.click("Edit");
    browser.fill("[name=Description]", "Unsaved");
    browser.click("Access");
    browser.shows("Not saved yet");

    browser.value("window.confirm = () => true; 0");
    browser.click("Sign out");
    browser.shows("This tab has no token");
    assert_eq!(browser.value("main.innerText.includes('Not saved yet')"), false);
}
