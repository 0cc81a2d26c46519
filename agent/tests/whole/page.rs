//! The web page in a browser: what its readers come for, on a real cluster, and what they see when that is in trouble.

use crate::browser::Browser;
use crate::cluster::{Agent, Cluster, until};
use nix::sys::signal::Signal;
use serde_json::json;
use std::path::{Path, PathBuf};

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

/// A shop in which one certificate has expired, and three servers.
async fn shop(cluster: &Cluster) -> Vec<Agent> {
    let join: Vec<String> = (1..=3).map(|host| format!("-retry-join={}", cluster.ip(host))).collect();
    let flags: Vec<&str> =
        ["-server", "-bootstrap-expect=3", "-ui"].into_iter().chain(join.iter().map(String::as_str)).collect();
    let names = ["atlas", "boreas", "castor"];
    let servers: Vec<Agent> = (1..=3).map(|host| cluster.agent(host, names[usize::from(host) - 1], &flags)).collect();
    cluster.leader(&servers).await;
    until("the journal to begin", async || {
        let changes = cluster.json(&servers[0], "/v1/changes?kind=server").await;
        (changes[0]["To"] == "leads").then_some(())
    })
    .await;
    for node in ["shop-1", "shop-2", "shop-3"] {
        register(cluster, &servers[0], ("payments", node), ("passing", "")).await;
        register(cluster, &servers[0], ("web", node), ("passing", "")).await;
    }
    for node in ["shop-1", "shop-2"] {
        register(cluster, &servers[0], ("payments", node), ("critical", "HTTP 503: certificate has expired")).await;
    }
    for (key, value) in [("config/web/workers", "8"), ("config/web/<img src=x>", "<i>text</i>")] {
        let path = format!("/v1/kv/{}", key.replace('<', "%3C").replace('>', "%3E").replace(' ', "%20"));
        assert_eq!(cluster.put(&servers[0], &path, value).await.unwrap().0, 200);
    }
    servers
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_find_what_they_came_for() {
    let cluster = Cluster::new();
    let Some(mut browser) = Browser::start(&cluster.dir.join("browser")) else {
        eprintln!("not tried: there is no Chromium on PATH");
        return;
    };
    let mut servers = shop(&cluster).await;
    let (asked, leader) = (servers[0].url("/ui/"), cluster.leader(&servers).await);
    browser.look((1280, 900), false);

    // What is broken, why, since when, and what has changed: at first sight.
    browser.open(&asked);
    for text in [
        "1 thing is wrong",
        "payments",
        "2 of 3 instances",
        "certificate has expired",
        "10.20.1.49:8110",
        "for ",
        "on shop-2 fails",
    ] {
        browser.shows(text);
    }
    browser.shows(&format!("{} leads", servers[leader].name));
    assert_eq!((browser.clicks, browser.value("document.title").as_str().unwrap()), (0, "(1) now – lictor"));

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
    browser.until("document.querySelector('#find li').innerText.startsWith('web on shop-3')");
    browser.press("Escape");
    assert_eq!(browser.clicks, 0);

    a_key_is_changed(&cluster, &servers[0], &mut browser).await;

    // What others wrote stays text, wherever it stands.
    browser.open(&servers[0].url("/ui/services"));
    browser.shows("<b>bold</b>");
    assert_eq!(browser.value("document.querySelectorAll('main img, main i:not([class]), td b').length"), 0);
    every_view_is_pictured(&servers[0], &mut browser);
    assert_eq!(browser.messages, [""; 0], "the console is silent");

    // A server that is frozen is named in every view.
    browser.look((1280, 900), false);
    browser.open(&asked);
    let frozen = (1..3).find(|at| *at != leader).unwrap();
    servers[frozen].signal(Signal::SIGSTOP);
    browser.shows(&format!("{} is silent", servers[frozen].name));
    // Without a majority there is no leader, and the page says since when.
    let other = (1..3).find(|at| *at != frozen).unwrap();
    servers[other].kill();
    browser.shows("No server leads since ");
    browser.shows("payments");
    browser.picture(&pictures().join("no-leader.png"));
    browser.open(&servers[0].url("/ui/cluster"));
    browser.shows("more must come back before writes go on");
    servers[frozen].signal(Signal::SIGCONT);
    browser.shows("leads");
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
    browser.click("Undo");
    browser.shows("As it was.");
    assert_eq!(stored().await, "8");

    browser.press("e");
    browser.until("document.activeElement.id === 'draft'");
    browser.write("1");
    assert_eq!(cluster.put(server, "/v1/kv/config/web/workers", "16").await.unwrap().0, 200);
    browser.press("Ctrl Enter");
    browser.shows("Something else has just written 16");
    assert_eq!(stored().await, "16", "nothing is overwritten in silence");
    browser.click("Go on with mine");
    browser.click("Save");
    browser.shows("Saved.");
    assert_eq!(stored().await, "81");
}

fn every_view_is_pictured(server: &Agent, browser: &mut Browser) {
    let views = [
        ("now", ""),
        ("services", "services"),
        ("service", "services/payments"),
        ("nodes", "nodes"),
        ("node", "nodes/atlas"),
        ("keys", "keys/config/web/workers"),
        ("changes", "changes"),
        ("cluster", "cluster"),
    ];
    for (look, size, dark) in [("light", (1280, 900), false), ("dark", (1280, 900), true), ("phone", (390, 844), true)]
    {
        browser.look(size, dark);
        for (name, path) in views {
            browser.open(&server.url(&format!("/ui/{path}")));
            browser.until("document.querySelector('h1') && !document.querySelector('.bone')");
            assert_eq!(
                browser.value(&format!("document.documentElement.scrollWidth > {}", size.0)),
                false,
                "{name} on a {look}"
            );
            assert_eq!(browser.value("document.querySelectorAll('h1').length"), 1, "{name}");
            browser.picture(&pictures().join(format!("{name}-{look}.png")));
        }
    }
}
