//! A save changes only what was edited, and an action does what it says.

use super::browser::Browser;
use super::{MANAGEMENT, Site, browser, choose, edit_key, field_has, inspect, rows_begin_with, save};
use crate::support::cluster::{Cluster, until};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

async fn store(site: &Site<'_>, key: &str, value: &[u8]) {
    site.put("txn", json!([{"KV": {"Verb": "set", "Key": key, "Value": STANDARD.encode(value)}}])).await;
}

async fn stored(site: &Site<'_>, key: &str) -> Vec<u8> {
    STANDARD.decode(site.get(&format!("kv/{key}")).await[0]["Value"].as_str().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_key_keeps_every_byte_that_was_not_edited() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    for value in ["a\r\nb\nc\n", "\x08\r\0\n", "\u{feff}a\rb\r\n\r"] {
        store(&site, "text", value.as_bytes()).await;
        edit_key(&site, &mut browser, "text");
        browser.write("x");
        save(&mut browser, "Saved.");
        assert_eq!(stored(&site, "text").await, format!("{value}x").as_bytes());
    }

    let middle = String::from_iter((1..199).map(|line| format!("line {line}{}", ["\n", "\r\n"][line % 2])));
    store(&site, "text", format!("first\r\n{middle}last").as_bytes()).await;
    edit_key(&site, &mut browser, "text");
    browser.fill("#draft", &format!("FIRST\nadded\n{}LAST", middle.replace('\r', "")));
    browser.until("document.querySelectorAll('del, ins').length === 5 && draft.offsetHeight > 400");
    inspect(&mut browser, "long-key", "+ LAST");
    save(&mut browser, "Saved.");
    assert_eq!(stored(&site, "text").await, format!("FIRST\r\nadded\r\n{middle}LAST").as_bytes());

    a_binary_value_is_downloaded_and_uploaded(&site, &mut browser).await;
    a_save_without_a_response_is_recognised(&site, &mut browser).await;
}

async fn a_binary_value_is_downloaded_and_uploaded(site: &Site<'_>, browser: &mut Browser) {
    let mut bytes = Vec::from_iter(0..=u8::MAX);
    store(site, "files/blob", &bytes).await;
    site.open(browser, "keys/files/blob");
    browser.download_into(&site.cluster.dir);
    browser.click("Download");
    let file = site.cluster.dir.join("blob");
    until("the download", async || (std::fs::read(&file).ok()? == bytes).then_some(())).await;

    bytes.extend(b"\r\n");
    std::fs::write(&file, &bytes).unwrap();
    browser.upload(&file);
    inspect(browser, "upload", "258 bytes");
    save(browser, "Saved.");
    assert_eq!(stored(site, "files/blob").await, bytes);

    // A file replaces typed text only after a question.
    edit_key(site, browser, "text");
    browser.fill("#draft", "typed");
    browser.upload(&file);
    browser.click("Keep editing");
    field_has(browser, "#draft", "typed");
    browser.upload(&file);
    browser.click("Yes, replace my edit");
    save(browser, "Saved. The key text has its new value.");
    assert_eq!(stored(site, "text").await, bytes);
    browser.click("Services");
    assert_eq!(browser.value("said.innerText"), "", "Undo stays with its view");
}

async fn a_save_without_a_response_is_recognised(site: &Site<'_>, browser: &mut Browser) {
    store(site, "lost", b"1").await;
    edit_key(site, browser, "lost");
    browser.value(
        "const realFetch = fetch;
        window.fetch = (url, options) => realFetch(url, options).then(response => url.startsWith('/v1/txn') ? Promise.reject() : response); 0",
    );
    browser.write("2");
    save(browser, "Saved.");
    browser.click("Undo");
    until("the undo", async || (stored(site, "lost").await == b"1").then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_confirmation_names_the_locks_that_it_affects() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    site.register("web", "shop-1", "passing", "").await;
    let session = json!({"Name": "leader", "Node": "shop-1", "NodeChecks": [], "ServiceChecks": [{"ID": "web:ready"}]});
    let session = site.put("session/create", session).await;
    site.put(&format!("kv/app/deep/lock?acquire={}", session["ID"].as_str().unwrap()), json!("held")).await;
    site.put("kv/app/colour", json!("red")).await;

    site.open(&mut browser, "services/web/instances/shop-1/web");
    browser.click("Deregister");
    browser.shows("Ending the session leader releases 1 lock: app/deep/lock.");

    site.open(&mut browser, "keys/app/");
    browser.value("(now => { Date.now = () => now; })(Date.now())");
    browser.click("Delete all");
    inspect(&mut browser, "delete-locks", "Locked: app/deep/lock.");
    site.put("kv/app/later", json!("1")).await;
    browser.click("Yes, delete 2 keys and break 1 lock");
    browser.shows("This deletes app/colour, app/deep/lock, app/later.");
    assert_eq!(site.get("kv/app/?keys").await.as_array().unwrap().len(), 3, "it asks again");
    browser.click("Yes, delete 3 keys and break 1 lock");
    browser.shows("3 of 3 keys deleted");
    browser.click("Undo");
    browser.shows("restored, without the locks on app/deep/lock");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn intentions_keep_their_ids_and_metadata() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    site.put("config", json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"})).await;
    for source in ["api", "web"] {
        let body = json!({"SourceName": source, "DestinationName": "db", "Action": "allow", "Meta": {"owner": source}});
        assert_eq!(site.send(reqwest::Method::POST, "connect/intentions", body.to_string()).await.0, 200);
    }
    let identities = async || {
        let list = site.get("connect/intentions").await;
        Vec::from_iter(list.as_array().unwrap().iter().map(|row| json!([row["SourceName"], row["ID"], row["Meta"]])))
    };
    let before = identities().await;

    site.open(&mut browser, "intentions/edit?source=web&destination=db");
    browser.fill("[name=description]", "for the shop");
    save(&mut browser, "for the shop");
    browser.click("New intention");
    browser.fill("[name=source]", "web, api");
    browser.fill("[name=destination]", "db");
    save(&mut browser, "“web, api” is not one name");
    browser.fill("[name=source]", "web");
    browser.fill("[name=destination]", "DB");
    save(&mut browser, "This intention exists.");
    browser.fill("[name=source]", "worker");
    browser.click("Save");
    browser.click("worker → db");
    browser.fill("[name=description]", "without an ID");
    save(&mut browser, "Intention saved.");
    browser.click("worker → db");
    browser.confirm("Delete", "Yes, delete this intention");
    browser.shows("Intention deleted.");
    assert_eq!(identities().await, before);

    // Permissions cannot be written by ID.
    browser.click("web → db");
    choose(&mut browser, "[name=action]", "permissions");
    browser.click("Add permission");
    browser.fill("[name=path]", "any path");
    browser.fill("[name=methods]", "any method");
    browser.click("Save");
    inspect(&mut browser, "erasure", "This also erases its ID and its metadata");
    assert_eq!(identities().await, before);
    browser.click("Save anyway");
    rows_begin_with(&mut browser, &["api → db", "web → db"]);
    browser.shows("all requests");
    assert_eq!(identities().await, [before[0].clone(), json!(["web", null, null])]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_placeholder_works_when_it_is_typed() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    site.sign_in(&mut browser, &format!("“{MANAGEMENT}”"));
    site.open(&mut browser, "");
    browser.shows("This token is not valid");
    site.sign_in(&mut browser, MANAGEMENT);
    let saved = async |browser: &mut Browser| {
        save(browser, " saved.");
        let path = browser.value("location.pathname.replace('/ui/access', 'acl')");
        site.get(path.as_str().unwrap()).await
    };

    site.open(&mut browser, "access/policy/create");
    browser.fill("[name=Name]", "everywhere");
    browser.fill("[name=Datacenters]", "all, dc2");
    save(&mut browser, "“all” is not the name of one datacenter");
    browser.fill("[name=Datacenters]", "all");
    browser.fill("[name=Rules]", "key \"a\" { policy = \"wrote\" }");
    save(&mut browser, "the rule for \"a\" has the policy \"wrote\"");
    browser.fill("[name=Rules]", "key \"a\" { policy = \"write\" }");
    assert_eq!(saved(&mut browser).await["Datacenters"], Value::Null);

    for (expiry, days) in [("never", Value::Null), ("30d", json!(30))] {
        site.open(&mut browser, "access/token/create");
        browser.fill("[name=ExpirationTTL]", expiry);
        browser.click("Add service identity");
        browser.write("web");
        browser.fill(".grant input", "all");
        let token = saved(&mut browser).await;
        assert_eq!(token["ServiceIdentities"], json!([{"ServiceName": "web"}]));
        let lifetime = format!("(token => Date.parse(token.ExpirationTime) - Date.parse(token.CreateTime))({token})");
        assert_eq!(browser.value(&format!("Math.round({lifetime} / 86400e3) || null")), days);
    }
}
