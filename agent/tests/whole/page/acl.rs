//! Creating, editing, searching and deleting tokens, policies and roles.

use super::browser::Browser;
use super::{MANAGEMENT, READ_ONLY, Site, browser, disabled, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use serde_json::{Value, json};

const RULES: &str = "service \"web\" {\n  policy = \"read\"\n}";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn acl_objects_are_written_only_with_permission() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    site.sign_in(&mut browser, MANAGEMENT);

    let policy = create_policy(&site, &mut browser).await;
    let role = create_role(&site, &mut browser).await;
    let token = create_token(&site, &mut browser).await;
    let paths = [token, role, policy];
    for path in &paths {
        an_edit_changes_nothing_else(&site, &mut browser, path).await;
    }
    a_concurrent_edit_is_reported(&site, &mut browser, &paths[0]).await;
    search(&site, &mut browser, &paths[2]);

    site.sign_in(&mut browser, READ_ONLY);
    let reason = "This token lacks acl:write.";
    for list in ["tokens", "policies", "roles"] {
        site.open(&mut browser, &format!("dc1/acls/{list}"));
        disabled(&mut browser, &["New "], reason);
        inspect(&mut browser, list, "This tab uses the token Auditor");
    }
    for path in paths.iter().rev() {
        site.open(&mut browser, &format!("access/{path}?edit"));
        disabled(&mut browser, &["Save"], reason);
        browser.click("Cancel");
        disabled(&mut browser, &["Edit", "Delete"], reason);
    }
    browser.shows("Hidden: reading it needs acl:write.");

    site.sign_in(&mut browser, MANAGEMENT);
    browser.click("Initial Management Token");
    disabled(&mut browser, &["Delete"], "A token cannot delete itself.");
    browser.click("policy global-management");
    disabled(&mut browser, &["Delete"], "A built-in policy cannot be deleted.");
    for path in &paths {
        site.open(&mut browser, &format!("access/{path}"));
        browser.confirm("Delete", "Yes, delete this");
        browser.shows(" deleted.");
        assert_eq!(site.get(&format!("acl/{path}")).await, Value::Null, "{path}");
    }
    assert_eq!(browser.messages, [""; 0], "no request was refused");
}

/// Saves the form. Returns the path of the object below `/v1/acl/`, which is also that of its view below `access/`.
fn save(browser: &mut Browser) -> String {
    browser.click("Save");
    browser.until("!document.querySelector('form.editor') && document.querySelector('.panel')");
    browser.value("location.pathname.replace('/ui/access/', '')").as_str().unwrap().to_owned()
}

/// Adds a line to the form's permissions, and fills its first fields.
fn grant(browser: &mut Browser, kind: &str, values: &[&str]) {
    browser.click(&format!("Add {kind}"));
    for (number, value) in (1..).zip(values) {
        browser.fill(&format!(".grant:last-child input:nth-of-type({number})"), value);
    }
}

async fn create_policy(site: &Site<'_>, browser: &mut Browser) -> String {
    browser.click("Policies");
    browser.click("New policy");
    browser.fill("[name=Name]", "web-reader");
    browser.fill("[name=Datacenters]", "dc1, dc2");
    browser.fill("[name=Rules]", "service \"web\" { policy = \"maybe\" }");
    browser.click("Save");
    browser.until("document.querySelector('[role=alert]').innerText.includes('maybe')");
    inspect(browser, "new-policy", "New policy");
    // The browser itself has reported that refusal.
    browser.messages.clear();
    browser.fill("[name=Rules]", RULES);
    let path = save(browser);
    let policy = site.get(&format!("acl/{path}")).await;
    assert_eq!((&policy["Rules"], &policy["Datacenters"]), (&json!(RULES), &json!(["dc1", "dc2"])));
    inspect(browser, "policy", RULES);
    path
}

async fn create_role(site: &Site<'_>, browser: &mut Browser) -> String {
    site.open(browser, "access/roles");
    browser.click("New role");
    browser.fill("[name=Name]", "on-call");
    grant(browser, "policy", &["web-reader"]);
    grant(browser, "service identity", &["mail"]);
    grant(browser, "node identity", &["shop-1"]);
    grant(browser, "templated policy", &["builtin/dns"]);
    let path = save(browser);
    let role = site.get(&format!("acl/{path}")).await;
    assert_eq!(role["Policies"][0]["Name"], "web-reader");
    assert_eq!(role["ServiceIdentities"], json!([{"ServiceName": "mail"}]));
    assert_eq!(role["NodeIdentities"], json!([{"NodeName": "shop-1", "Datacenter": "dc1"}]));
    assert_eq!(role["TemplatedPolicies"][0]["TemplateName"], "builtin/dns");
    inspect(browser, "role", "node identity shop-1 (dc1)");
    path
}

async fn create_token(site: &Site<'_>, browser: &mut Browser) -> String {
    site.open(browser, "access");
    browser.click("New token");
    browser.fill("[name=Description]", "<i>Deploy</i>");
    browser.fill("[name=ExpirationTTL]", "24h");
    grant(browser, "policy", &["global-management"]);
    grant(browser, "policy", &["web-reader"]);
    grant(browser, "role", &["on-call"]);
    grant(browser, "service identity", &["web", "dc1, dc2"]);
    grant(browser, "node identity", &["shop-2", "dc2"]);
    grant(browser, "templated policy", &["builtin/service", "api", "dc1"]);
    browser.click("Remove");
    inspect(browser, "new-token", "New token");
    let path = save(browser);
    let token = site.get(&format!("acl/{path}")).await;
    assert!(token["ExpirationTime"].is_string() && token["Policies"][1].is_null(), "{token}");
    for text in ["policy web-reader", "role on-call", "web (dc1, dc2)", "shop-2 (dc2)", "builtin/service (api; dc1)"] {
        browser.shows(text);
    }

    let secret = token["SecretID"].as_str().unwrap();
    let is_in_page = format!("document.documentElement.outerHTML.includes('{secret}')");
    assert_eq!(browser.value(&is_in_page), false);
    browser.click("Show secret");
    inspect(browser, "token", secret);
    browser.click("Tokens");
    browser.shows("Auditor");
    assert_eq!(browser.value(&is_in_page), false);
    browser.click("<i>Deploy</i>");
    browser.shows("Show secret");
    assert_eq!(browser.value(&is_in_page), false);
    path
}

async fn an_edit_changes_nothing_else(site: &Site<'_>, browser: &mut Browser, path: &str) {
    let mut expected = site.get(&format!("acl/{path}")).await;
    site.open(browser, &format!("access/{path}"));
    browser.click("Edit");
    browser.fill("[name=Description]", "Edited");
    save(browser);
    browser.shows("Edited");
    let stored = site.get(&format!("acl/{path}")).await;
    expected["Description"] = json!("Edited");
    for field in ["Hash", "ModifyIndex"] {
        expected[field] = stored[field].clone();
    }
    assert_eq!(stored, expected);
}

async fn a_concurrent_edit_is_reported(site: &Site<'_>, browser: &mut Browser, token: &str) {
    let path = format!("acl/{token}");
    site.open(browser, &format!("access/{token}?edit"));
    browser.fill("[name=Description]", "Mine");
    let mut theirs = site.get(&path).await;
    theirs["Description"] = json!("Theirs");
    site.put(&path, theirs).await;
    browser.click("Save");
    browser.shows("Another client has changed this token");
    browser.confirm("Cancel", "Yes, discard my edit");
    browser.shows("Theirs");
    assert_eq!(site.get(&path).await["Description"], "Theirs");
    site.open(browser, &format!("access/{token}?edit"));
    browser.fill("[name=Description]", "Mine");
    save(browser);
    assert_eq!(site.get(&path).await["Description"], "Mine");
}

fn search(site: &Site<'_>, browser: &mut Browser, policy: &str) {
    let only = |browser: &mut Browser, name: &str| {
        rows_begin_with(browser, &[name]);
        assert_eq!(browser.value("document.querySelectorAll('[data-row]').length"), 1);
    };
    for (list, text, name) in
        [("tokens", "on-call", "Mine"), ("policies", "edited", "web-reader"), ("roles", "mail", "on-call")]
    {
        site.open(browser, &format!("access/{list}"));
        browser.fill("#q", text);
        only(browser, name);
    }
    site.open(browser, &format!("access/{policy}"));
    browser.click("1 token");
    only(browser, "Mine");
}
