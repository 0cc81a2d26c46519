//! A merge keeps the changes of other clients, and a save brings back no more and no less than it shows.

use super::browser::Browser;
use super::{MANAGEMENT, Site, browser, choose, edit_key, field_has, inspect, save};
use crate::support::cluster::Cluster;
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_merge_undoes_no_change_of_another_client() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    site.sign_in(&mut browser, MANAGEMENT);
    assert_eq!(browser.value(include_str!("merge.js")), json!([]));

    revoked_policies_stay_revoked(&site, &mut browser).await;
    denials_stay(&site, &mut browser).await;
    values_are_merged_by_line_and_by_field(&site, &mut browser).await;
    deleted_objects_return_whole(&site, &mut browser).await;
    a_lost_response_makes_no_second_token(&site, &mut browser).await;
}

/// Saves into a conflict, keeps the edit, and saves once the preview has this text.
fn keep_edit(browser: &mut Browser, preview: &str) {
    // The permission to save arrives after the form.
    browser.until("document.querySelector('form.editor [type=submit]:enabled, form.editor [role=alert]')");
    browser.value("document.querySelector('form.editor').requestSubmit()");
    browser.click("Keep my edit");
    browser.until(&format!("document.querySelector('.preview').innerText.includes({})", Value::from(preview)));
    browser.click("Save");
    browser.until("!document.querySelector('form.editor')");
}

async fn revoked_policies_stay_revoked(site: &Site<'_>, browser: &mut Browser) {
    for name in ["lim", "team-shop"] {
        site.put("acl/policy", json!({"Name": name})).await;
    }
    let token = site.put("acl/token", json!({"Policies": [{"Name": "global-management"}, {"Name": "lim"}]})).await;
    let path = format!("token/{}", token["AccessorID"].as_str().unwrap());
    site.open(browser, &format!("access/{path}?edit"));
    browser.fill("input[value=lim]", "team-shop");
    site.put(&format!("acl/{path}"), json!({})).await;
    keep_edit(browser, "+ policy team-shop");
    let policies = site.get(&format!("acl/{path}")).await["Policies"].take();
    assert_eq!(Vec::from_iter(policies.as_array().unwrap().iter().map(|link| &link["Name"])), ["team-shop"]);
}

async fn denials_stay(site: &Site<'_>, browser: &mut Browser) {
    let rules =
        |prod, dev| format!("key_prefix \"prod/\" {{ policy = {prod:?} }}\nkey \"{dev}\" {{ policy = \"read\" }}\n");
    let policy = |rules, datacenters| json!({"Name": "keys", "Rules": rules, "Datacenters": datacenters});
    let stored = site.put("acl/policy", policy(rules("write", "a"), json!(["dc1", "dc2"]))).await;
    let path = format!("policy/{}", stored["ID"].as_str().unwrap());
    site.open(browser, &format!("access/{path}?edit"));
    browser.fill("[name=Rules]", &rules("write", "mine"));
    browser.fill("[name=Datacenters]", "dc1, dc2, dc3");
    site.put(&format!("acl/{path}"), policy(rules("deny", "theirs"), json!(["dc1"]))).await;
    keep_edit(browser, "+ key \"mine\"");
    let stored = site.get(&format!("acl/{path}")).await;
    assert_eq!((&stored["Rules"], &stored["Datacenters"]), (&json!(rules("deny", "mine")), &json!(["dc1", "dc3"])));

    let exact = "connect/intentions/exact?source=web&destination=api";
    let permissions = |admin, other| json!([{"Action": admin, "HTTP": {"PathPrefix": "/admin"}}, {"Action": "allow", "HTTP": {"PathPrefix": other}}]);
    site.put("config", json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"})).await;
    site.put(exact, json!({"Permissions": permissions("allow", "/a")})).await;
    site.open(browser, "intentions/edit?source=web&destination=api");
    browser.fill("[name=path]", "/mine");
    site.put(exact, json!({"Permissions": permissions("deny", "/theirs")})).await;
    keep_edit(browser, "+ allow path begins with /mine");
    assert_eq!(site.get(exact).await["Permissions"], permissions("deny", "/mine"));
}

async fn values_are_merged_by_line_and_by_field(site: &Site<'_>, browser: &mut Browser) {
    let settings =
        |[host, port, pool, timeout]: [&str; 4]| format!("host={host}\nport={port}\npool={pool}\ntimeout={timeout}");
    site.put("kv/db", json!(settings(["db1", "5432", "10", "5"]))).await;
    edit_key(site, browser, "db");
    browser.fill("#draft", &settings(["db1", "5432", "50", "5"]));
    site.put("kv/db", json!(settings(["db2", "6432", "20", "9"]))).await;
    inspect(browser, "choice", "You both have changed this: value, line 3");
    browser.click("Both");
    browser.click("Keep my edit");
    field_has(browser, "#draft", &settings(["db2", "6432", "20\npool=50", "9"]));
    site.put("kv/db", json!(settings(["db3", "6432", "20", "9"]))).await;
    keep_edit(browser, "+ pool=50");
    assert_eq!(site.get("kv/db?raw").await, settings(["db3", "6432", "20\npool=50", "9"]));

    let document = |fields: &str| format!("{{\n  \"id\": 9007199254740993{fields}\n}}\n");
    site.put("kv/json", json!(document(""))).await;
    edit_key(site, browser, "json");
    browser.fill("#draft", &document(",\n  \"mine\": 1.0"));
    site.put("kv/json", json!(document(",\n  \"theirs\": true"))).await;
    browser.click("Keep my edit");
    field_has(browser, "#draft", &document(",\n  \"theirs\": true,\n  \"mine\": 1.0"));
    save(browser, "Saved.");
}

async fn deleted_objects_return_whole(site: &Site<'_>, browser: &mut Browser) {
    let delete = async |path: &str| assert_eq!(site.send(Method::DELETE, path, String::new()).await.0, 200);
    site.put("kv/flagged?flags=7", json!("a")).await;
    edit_key(site, browser, "flagged");
    browser.write("b");
    delete("kv/flagged").await;
    keep_edit(browser, "+ ab");
    assert_eq!(site.get("kv/flagged").await[0]["Flags"], 7);

    let exact = "connect/intentions/exact?source=web&destination=db";
    let intention = json!({"SourceName": "web", "DestinationName": "db", "Action": "allow", "Meta": {"owner": "a"}});
    assert_eq!(site.send(Method::POST, "connect/intentions", intention.to_string()).await.0, 200);
    site.open(browser, "intentions/edit?source=web&destination=db");
    choose(browser, "[name=action]", "deny");
    delete(exact).await;
    keep_edit(browser, "+ deny");
    assert_eq!(site.get(exact).await["Meta"], intention["Meta"]);

    let token = site.put("acl/token", json!({"ExpirationTTL": "1h", "Local": true})).await;
    let path = format!("token/{}", token["AccessorID"].as_str().unwrap());
    site.open(browser, &format!("access/{path}?edit"));
    browser.fill("[name=Description]", "short-lived");
    delete(&format!("acl/{path}")).await;
    keep_edit(browser, "+ short-lived");
    let [returned] = &tokens(site, "short-lived").await[..] else { panic!("one token") };
    assert_eq!((&returned["ExpirationTime"], &returned["Local"]), (&token["ExpirationTime"], &json!(true)));
    assert_ne!(returned["SecretID"], token["SecretID"]);
}

async fn tokens(site: &Site<'_>, description: &str) -> Vec<Value> {
    let mut tokens: Vec<Value> = serde_json::from_value(site.get("acl/tokens").await).unwrap();
    tokens.retain(|token| token["Description"] == description);
    tokens
}

async fn a_lost_response_makes_no_second_token(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "access/token/create");
    browser.fill("[name=Description]", "once");
    browser.fill("[name=ExpirationTTL]", "2h");
    browser.value(
        "window.realFetch = fetch;
        window.fetch = (url, options) => realFetch(url, options).then(response => url.startsWith('/v1/acl/token') ? Promise.reject() : response); 0",
    );
    save(browser, "the outcome is unknown");
    browser.value("window.fetch = realFetch; 0");
    save(browser, "Show secret");
    assert_eq!(tokens(site, "once").await.len(), 1);
}
