//! Writes to keys, and ending the sessions that lock them.

use super::browser::Browser;
use super::{MANAGEMENT, READ_ONLY, Site, browser, disabled, inspect};
use crate::support::cluster::Cluster;
use serde_json::{Value, json};

/// The flags of a lock, which no number of JavaScript holds.
const FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn keys_and_sessions_are_written_only_with_permission() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    site.put(&format!("kv/config/web/workers?flags={FLAGS}"), json!("8")).await;
    for name in ["backup", "nightly", "report"] {
        let session = site.put("session/create", json!({"Name": name})).await;
        site.put(&format!("kv/locks/{name}?acquire={}", session["ID"].as_str().unwrap()), json!("held")).await;
    }

    site.sign_in(&mut browser, READ_ONLY);
    for (path, labels, reason) in [
        ("keys/config/web/workers", &["Edit", "Delete"][..], "lacks key:write on “config/web/workers”"),
        ("keys/config/", &["Delete all"], "lacks key:write on “config/”"),
        ("keys?new=config/a", &["Save"], "lacks key:write on “config/a”"),
        ("keys/locks/backup", &["End session"], "lacks session:write on “atlas”"),
        ("nodes/atlas", &["End session"], "lacks session:write on “atlas”"),
        ("sessions", &["End session"], "lacks session:write on “atlas”"),
    ] {
        site.open(&mut browser, path);
        disabled(&mut browser, labels, reason);
    }
    inspect(&mut browser, "sessions", "nightly");

    site.sign_in(&mut browser, MANAGEMENT);
    a_key_is_edited(&site, &mut browser).await;
    drafts_survive_navigation(&mut browser);
    a_key_is_created_and_deleted(&site, &mut browser).await;
    a_folder_is_deleted_and_restored(&site, &mut browser).await;
    sessions_are_ended(&site, &mut browser).await;
    // The browser itself reports the read of a key that does not exist.
    browser.messages.retain(|message| !(message.contains("status of 404") && message.contains("/v1/kv/")));
    assert_eq!(browser.messages, [""; 0], "no request was refused");
}

/// With a diff, an undo, and care for concurrent writes.
async fn a_key_is_edited(site: &Site<'_>, browser: &mut Browser) {
    let stored = async || site.get("kv/config/web/workers?raw").await;
    site.open(browser, "keys/config/web/workers");
    browser.click("Edit");
    browser.until("document.activeElement.id === 'draft'");
    browser.write("0");
    browser.shows("+ 80");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!(stored().await, 80);
    browser.until("document.querySelector('.value').innerText === '80'");
    browser.click("Undo");
    browser.shows("Undone.");
    assert_eq!(stored().await, 8);

    browser.until("document.querySelector('.value').innerText === '8' && !edit.disabled");
    browser.press("e");
    browser.until("document.activeElement.id === 'draft'");
    browser.write("1");
    site.put(&format!("kv/config/web/workers?flags={FLAGS}"), json!("16")).await;
    inspect(browser, "key-conflict", "Another client has changed this key");
    browser.shows("+ 16");
    browser.press("Ctrl Enter");
    assert_eq!(stored().await, 16, "nothing is overwritten silently");
    browser.click("Keep my edit");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!(stored().await, 81);
}

fn drafts_survive_navigation(browser: &mut Browser) {
    const ASKS_BEFORE_UNLOAD: &str = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))";
    browser.click("Edit");
    browser.fill("#draft", "32");
    browser.click("New key");
    browser.fill("[aria-label=Key]", "config/port");
    browser.fill("#draft", "443");
    inspect(browser, "drafts", "Not saved yet:\nconfig/web/workers");
    for (key, text) in [("config/web/workers", "32"), ("config/port", "443")] {
        assert_eq!(browser.value(ASKS_BEFORE_UNLOAD), true);
        browser.click(key);
        browser.until(&format!("draft.value === '{text}'"));
        browser.confirm("Cancel", "Yes, discard my edit");
    }
    assert_eq!(browser.value(ASKS_BEFORE_UNLOAD), false);
}

async fn a_key_is_created_and_deleted(site: &Site<'_>, browser: &mut Browser) {
    browser.click("New key");
    browser.fill("[aria-label=Key]", "/flags/checkout");
    browser.fill("#draft", "on");
    inspect(browser, "new-key", "+ on");
    browser.click("Save");
    browser.until("document.querySelector('.value').innerText === 'on'");
    assert_eq!(site.get("kv/flags/checkout?raw").await, "on");
    browser.confirm("Delete", "Yes, delete it");
    browser.shows("1 of 1 key deleted");
    assert_eq!(site.get("kv/flags/checkout").await, Value::Null);
}

async fn a_folder_is_deleted_and_restored(site: &Site<'_>, browser: &mut Browser) {
    // In base64 this is too large for a transaction.
    let large = json!("line\n".repeat(90_000));
    site.put("kv/config/web/large", large.clone()).await;
    site.open(browser, "keys/config/web/");
    browser.confirm("Delete all", "Yes, delete 2 keys");
    browser.shows("2 of 2 keys deleted");
    assert_eq!(site.get("kv/?keys").await, json!(["locks/backup", "locks/nightly", "locks/report"]));
    browser.press("u");
    browser.shows("2 of 2 keys restored");
    assert_eq!(site.get("kv/config/web/workers").await[0]["Flags"], FLAGS);
    assert!(site.get("kv/config/web/large?raw").await == large);
}

/// From the key that one locks, from the list, and from its node.
async fn sessions_are_ended(site: &Site<'_>, browser: &mut Browser) {
    for (name, path) in [("backup", "keys/locks/backup"), ("report", "sessions?q=report"), ("nightly", "nodes/atlas")] {
        let holder = async || site.get(&format!("kv/locks/{name}")).await[0]["Session"].clone();
        site.open(browser, path);
        browser.click("End session");
        inspect(browser, &format!("end-session-{name}"), &format!("releases 1 lock: locks/{name}."));
        assert!(holder().await.is_string(), "the first click only asks");
        site.open(browser, path);
        browser.confirm("End session", "Yes, release its locks");
        browser.shows("Session ended.");
        assert_eq!(holder().await, Value::Null, "{name}");
    }
}
