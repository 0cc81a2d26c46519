//! The web page in a browser: what its readers come for, on a real cluster, and what they see when that is in trouble.

use crate::browser::Browser;
use crate::cluster::{Agent, Cluster, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const DESK: (u32, u32) = (1280, 900);
/// The flags of a lock, which no number of JavaScript holds.
const FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

fn browser(cluster: &Cluster) -> Option<Browser> {
    let Some(mut browser) = Browser::start(&cluster.dir.join("browser")) else {
        crate::cluster::skipped("there is no Chromium on PATH");
        return None;
    };
    browser.look(DESK, false);
    Some(browser)
}

/// Where pictures of the views go, for people to look at.
fn pictures() -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("page");
    std::fs::create_dir_all(&dir).unwrap();
    dir
}

async fn register(cluster: &Cluster, agent: &Agent, (service, node): (&str, &str), (status, output): (&str, &str)) {
    let check = json!({"CheckID": format!("{service}:ready"), "Name": "ready", "ServiceID": service, "Status": status, "Output": output});
    let tags = ["<b>bold</b>", "v9"];
    let service = json!({"ID": service, "Service": service, "Port": 8110, "Tags": tags});
    let address = format!("10.20.1.{}", node.bytes().last().unwrap());
    let body = json!({"Node": node, "Address": address, "Service": service, "Checks": [check]}).to_string();
    assert_eq!(cluster.put(agent, "/v1/catalog/register", body).await.unwrap().0, 200);
}

/// A shop in which one certificate has expired and one disk is nearly full, and three servers.
async fn shop(cluster: &Cluster) -> Vec<Agent> {
    let join: Vec<String> = (1..=3).map(|host| format!("-retry-join={}", cluster.ip(host))).collect();
    let flags: Vec<&str> =
        ["-server", "-bootstrap-expect=3", "-ui"].into_iter().chain(join.iter().map(String::as_str)).collect();
    let names = ["atlas", "boreas", "castor"];
    let servers: Vec<Agent> = (1..=3).map(|host| cluster.agent(host, names[usize::from(host) - 1], &flags)).collect();
    cluster.leader(&servers).await;
    until("the journal to begin", async || {
        let changes = cluster.json(&servers[0], "/v1/changes?kind=server").await;
        changes.as_array()?.iter().any(|change| change["To"] == "leads").then_some(())
    })
    .await;
    for node in ["shop-1", "shop-2", "shop-3"] {
        register(cluster, &servers[0], ("payments", node), ("passing", "")).await;
        register(cluster, &servers[0], ("web", node), ("passing", "")).await;
    }
    for node in ["shop-1", "shop-2"] {
        register(cluster, &servers[0], ("payments", node), ("critical", "HTTP 503: certificate has expired")).await;
    }
    let disk = json!({"Name": "disk", "Status": "warning", "Output": "/var is 93 % full"});
    let body = json!({"Node": "shop-3", "Address": "10.20.1.51", "Check": disk}).to_string();
    assert_eq!(cluster.put(&servers[0], "/v1/catalog/register", body).await.unwrap().0, 200);
    for (key, value) in
        [("flags/checkout", "on"), ("config/web/workers", "8"), ("config/web/<img src=x>", "<i>text</i>")]
    {
        let path = format!("/v1/kv/{}?flags={FLAGS}", key.replace('<', "%3C").replace('>', "%3E").replace(' ', "%20"));
        assert_eq!(cluster.put(&servers[0], &path, value).await.unwrap().0, 200);
    }
    servers
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_find_what_they_came_for() {
    let cluster = Cluster::new();
    let Some(mut browser) = browser(&cluster) else { return };
    let mut servers = shop(&cluster).await;

    // What is broken, why, since when, who leads, and what has changed: at first sight.
    browser.open(&servers[0].url("/ui/"));
    for text in [
        "2 things are wrong",
        "touches payments, web",
        "payments",
        "2 of 3 instances",
        "certificate has expired",
        "10.20.1.49:8110",
        "for ",
        "on shop-2 fails",
    ] {
        browser.shows(text);
    }
    browser.until("/(atlas|boreas|castor) leads/.test(vital.innerText) && document.title === '(2) now – lictor'");
    assert_eq!(browser.clicks, 0);

    // From a name to an address, and from an address to its service, by keyboard.
    browser.press("/");
    browser.until("document.getElementById('find').open");
    browser.write("payme");
    browser.until("document.querySelector('#find li').innerText.startsWith('payments')");
    browser.press("Enter");
    browser.shows("payments.service.consul");
    browser.press("/");
    browser.until("document.getElementById('find').open");
    browser.write("10.20.1.51:81");
    browser.until("document.querySelector('#find').innerText.includes('web on shop-3')");
    browser.press("Escape");
    browser.press("/");
    browser.until("document.getElementById('find').open");
    browser.write("<i>te");
    browser.shows("config/web/<img src=x>");
    browser.press("Escape");
    assert_eq!(browser.clicks, 0);

    a_key_is_changed(&cluster, &servers[0], &mut browser).await;

    a_folder_is_deleted_and_comes_back(&cluster, &servers[0], &mut browser).await;
    rows_stay_under_the_focus(&cluster, &servers[0], &mut browser).await;
    for (name, path, text) in [
        ("now", "", "Where"),
        ("services", "services", "<b>bold</b>"),
        ("service", "dc1/services/payments/instances", "payments.service.consul"),
        ("nodes", "nodes", "shop-1"),
        ("node", "nodes/shop-3", "no agent runs there"),
        ("keys", "dc1/kv/config/web/workers/edit", "Changed"),
        ("changes", "changes", "<img src=x>"),
        ("cluster", "cluster", "servers are well"),
        ("nothing-found", "services?q=nope", "No services fit “nope”"),
    ] {
        browser.open(&servers[0].url(&format!("/ui/{path}")));
        pictured(&mut browser, name, text);
    }
    servers_fail(&cluster, &mut servers, &mut browser).await;
}

async fn servers_fail(cluster: &Cluster, servers: &mut [Agent], browser: &mut Browser) {
    let frozen = if cluster.leader(servers).await == 1 { 2 } else { 1 };
    browser.press("6");
    servers[frozen].signal(Signal::SIGSTOP);
    browser.until(&format!("vital.innerText.includes('{} is silent')", servers[frozen].name));
    pictured(browser, "frozen", "2 of 3");

    // Without a majority, also a new tab shows what is known, and that nothing can be written.
    servers[3 - frozen].kill();
    pictured(browser, "no-leader-cluster", "1\nmore must come back before writes go on");
    browser.open(&servers[0].url("/ui/keys/config/web/workers"));
    browser.until("edit.disabled");
    for (key, text) in [("2", "payments"), ("3", "shop-1"), ("5", "was written"), ("1", "certificate has expired")] {
        browser.press(key);
        browser.shows(text);
    }
    pictured(browser, "no-leader", "No server leads since ");
    servers[frozen].signal(Signal::SIGCONT);
    browser.until("!banner.innerText");

    servers[0].signal(Signal::SIGSTOP);
    browser.until("banner.innerText && document.body.className === 'old'");
    pictured(browser, "stale", " since ");
    assert_eq!(browser.messages, [""; 0], "the console is silent");
    // The browser itself reports connections that fail.
    servers[0].kill();
    pictured(browser, "no-answer", "The agent does not answer");
}

async fn rows_stay_under_the_focus(cluster: &Cluster, server: &Agent, browser: &mut Browser) {
    browser.press("2");
    browser.shows("certificate has expired");
    browser.press("j");
    register(cluster, server, ("mail", "shop-1"), ("critical", "the queue is stuck")).await;
    browser.until("document.querySelector('table').dataset.news === '1 new'");
    register(cluster, server, ("web", "shop-1"), ("critical", "out of workers")).await;
    browser.shows("out of workers");
    assert_eq!(browser.value("document.activeElement.innerText"), "payments");
    browser.value("document.activeElement.blur()");
    browser.shows("the queue is stuck");
}

async fn a_folder_is_deleted_and_comes_back(cluster: &Cluster, server: &Agent, browser: &mut Browser) {
    // In base64 this is too large for a transaction.
    let (large, value) = ("/v1/kv/config/web/large", "line\n".repeat(90_000));
    assert_eq!(cluster.put(server, large, value.clone()).await.unwrap().0, 200);
    browser.click("config/web/");
    browser.shows("3 keys");
    browser.click("Delete all");
    browser.click("Yes, delete 3 keys");
    browser.shows("3 of 3 keys deleted");
    assert_eq!(cluster.json(server, "/v1/kv/?keys").await, json!(["flags/checkout"]));
    browser.press("u");
    browser.shows("3 of 3 keys written back");
    assert_eq!(cluster.json(server, "/v1/kv/config/web/workers").await[0]["Flags"], FLAGS);
    assert!(cluster.get(server, &format!("{large}?raw")).await.unwrap().1 == value);
}

/// Four clicks, or none: with a comparison, an undo, and care for what others write meanwhile.
async fn a_key_is_changed(cluster: &Cluster, server: &Agent, browser: &mut Browser) {
    let stored = async || cluster.get(server, "/v1/kv/config/web/workers?raw").await.unwrap().1;
    browser.open(&server.url("/ui/"));
    browser.click("Keys");
    browser.click("workers");
    browser.click("Edit");
    browser.until("document.activeElement.id === 'draft'");
    browser.write("0");
    browser.shows("+ 80");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!((browser.clicks, stored().await.as_str()), (4, "80"));
    browser.until("document.querySelector('.value').innerText === '80'");
    browser.click("Undo");
    browser.shows("As it was.");
    assert_eq!(stored().await, "8");

    browser.until("document.querySelector('.value').innerText === '8' && !edit.disabled");
    browser.press("e");
    browser.until("document.activeElement.id === 'draft'");
    browser.write("1");
    assert_eq!(cluster.put(server, &format!("/v1/kv/config/web/workers?flags={FLAGS}"), "16").await.unwrap().0, 200);
    pictured(browser, "clash", "Something else has written 16");
    browser.press("Ctrl Enter");
    assert_eq!(stored().await, "16", "nothing is overwritten in silence");
    browser.click("Go on with mine");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!(stored().await, "81");
}

/// Waits for a text, holds the view to the rules of all views, and keeps its pictures.
fn pictured(browser: &mut Browser, name: &str, text: &str) {
    browser.shows(text);
    browser.until("document.querySelectorAll('h1').length === 1 && !document.querySelector('.bone')");
    assert_eq!(browser.value("document.querySelectorAll('img, i, td b').length"), 0, "{name}: text stays text");
    for (look, size, dark) in [("phone", (320, 720), true), ("dark", DESK, true), ("light", DESK, false)] {
        browser.look(size, dark);
        browser.picture(&pictures().join(format!("{name}-{look}.png")));
        browser.until(&format!("document.documentElement.scrollWidth <= {}", size.0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tab_sees_what_its_token_may() {
    const ROOT: &str = "5f0c1a52-0000-4000-8000-000000000001";
    let cluster = Cluster::new();
    let Some(mut browser) = browser(&cluster) else { return };
    let acl =
        format!("-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" }} }}");
    let agent = cluster.agent(1, "atlas", &["-server", "-bootstrap-expect=1", "-ui", &acl]);
    let put = async |path: &str, body: Value| -> Value {
        let path = format!("/v1/{path}?token={ROOT}");
        let taken = async || cluster.put(&agent, &path, body.to_string()).await.ok().filter(|reply| reply.0 == 200);
        serde_json::from_str(&until("a write", taken).await.1).unwrap()
    };
    let rules = "service \"web\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }";
    put("acl/policy", json!({"Name": "web-reader", "Rules": rules})).await;
    let few = put("acl/token", json!({"Description": "On call", "Policies": [{"Name": "web-reader"}]})).await;
    put("session/create", json!({"Name": "nightly"})).await;
    let enter = |browser: &mut Browser, secret: &str| {
        browser.open(&agent.url("/ui/access"));
        browser.until("(token.focus(), document.activeElement === token)");
        browser.write(secret);
        browser.press("Enter");
    };

    browser.open(&agent.url("/ui/"));
    pictured(&mut browser, "no-token", "A tab without a token may not see all services, nodes, keys");
    enter(&mut browser, ROOT);
    pictured(&mut browser, "new-agent", "Nothing is registered yet");
    for name in ["web", "payments"] {
        put("catalog/register", json!({"Node": "shop-1", "Address": "10.20.1.49", "Service": {"Service": name}})).await;
    }
    pictured(&mut browser, "all-well", "2 services");
    browser.click("Access");
    browser.shows("nightly");
    pictured(&mut browser, "access", "On call");
    browser.click("web-reader");
    pictured(&mut browser, "policy", "node_prefix");
    let kept =
        browser.value("JSON.stringify([localStorage, document.cookie, performance.getEntries(), main.innerText])");
    assert!(!kept.to_string().contains(ROOT), "{kept}");

    enter(&mut browser, few["SecretID"].as_str().unwrap());
    browser.shows("1 service,");
    pictured(&mut browser, "few-rights", "This token may not see all services.");
    assert_eq!(browser.value("main.innerText.includes('payments')"), false);
    assert_eq!(browser.messages, [""; 0], "the console is silent");
    // The browser itself reports refusals.
    enter(&mut browser, "unknown");
    browser.shows("This token is refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_reads_fields_that_the_api_has_and_no_other_page_writes() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "atlas", &["-server", "-bootstrap-expect=1", "-ui"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let document = cluster.get(&agent, "/v1/openapi.json").await.unwrap().1;
    // A property access, or a property of a JSDoc type.
    let field = regex_lite::Regex::new(r"(?:[\w)\]?]\.|@property \{.*\} \[?)([A-Z]\w+)").unwrap();
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../ui")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        for found in field.captures_iter(&std::fs::read_to_string(path).unwrap()) {
            let name = &found[1];
            // The document has no schema for the events of a stream.
            let is_event_field = matches!(name, "Watch" | "Row" | "Rows");
            assert!(is_event_field || document.contains(&format!("\"{name}\":")), "no response has the field {name}");
        }
    }
    for (origin, status) in [(agent.url(""), 200), ("http://other.example".to_owned(), 403)] {
        let reply = cluster.http.put(agent.url("/v1/kv/a")).header("origin", origin).send().await.unwrap();
        assert_eq!(reply.status(), status);
    }
}
