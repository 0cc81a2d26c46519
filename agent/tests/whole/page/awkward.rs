//! Every view against one fixture of awkward data, and what must be found in it.

use super::browser::Browser;
use super::{DESKTOP_SIZE, MANAGEMENT, OVERLAPS, Site, browser, inspect, rows_begin_with};
use crate::support::cluster::{Cluster, lictor};
use serde_json::{Value, json};

const TABLET_SIZES: [(u32, u32); 2] = [(840, 1100), (1024, 768)];
const NODE: &str = "a-node-with-a-name-that-goes-on-and-on-without-a-domain-to-omit-0123456789";
const SHORT_LINES: &str = "db: UP\ncache: UP\nqueue: DOWN\nmail: UP\ndisk: UP\nthe sixth line";
const SHARED_IDS: [&str; 2] = ["orders-10-8-0-5-8080", "orders-10-8-0-6-8080"];

/// One word that is wider than any screen.
fn long(start: &str) -> String {
    format!("{start}-{}", "0123456789".repeat(11))
}

async fn register(site: &Site<'_>, service: Value, status: &str, output: &str) {
    let id = service["ID"].as_str().unwrap();
    // As under Nomad, the ID of the check does not name its instance.
    let check_id = String::from_iter(id.chars().rev());
    let check = json!({"CheckID": check_id, "Name": "ready", "ServiceID": id, "Status": status, "Output": output});
    site.put("catalog/register", json!({"Node": NODE, "Address": "10.0.0.1", "Service": service, "Check": check}))
        .await;
}

async fn register_services(site: &Site<'_>) {
    for number in 0..10 {
        let name = format!("api-{number}");
        register(site, json!({"ID": name, "Service": name}), "critical", SHORT_LINES).await;
    }
    register(site, json!({"ID": "api", "Service": "api"}), "passing", "").await;
    register(site, json!({"ID": "pay-1", "Service": "pay", "Tags": ["v1"]}), "passing", "").await;
    register(site, json!({"ID": "pay-2", "Service": "pay", "Tags": ["v10"]}), "critical", "refused").await;

    let service = json!({
        "ID": long("50%/a?b#c"), "Service": long("service"), "Address": "2001:db8:1234:5678:9abc:def0:1234:5678",
        "Port": 65535, "Tags": [long("tag"), "<i>x</i>"], "Meta": {"version": long("v"), long("key"): long("value")},
    });
    register(site, service, "warning", &format!("{}\n", long("output")).repeat(30)).await;
}

async fn register_at_shared_port(site: &Site<'_>) {
    let put = async |path: String, body: Value| {
        let request = site.cluster.http.put(format!("http://{}:8510/v1/agent/service/{path}", site.servers[0].ip));
        let response = request.header("x-consul-token", MANAGEMENT).body(body.to_string()).send().await.unwrap();
        assert_eq!(response.status(), 200, "{:?}", response.text().await);
    };
    for (id, address) in SHARED_IDS.iter().zip(["10.8.0.5", "10.8.0.6"]) {
        put("register".to_owned(), json!({"Name": "orders", "ID": id, "Address": address, "Port": 8080})).await;
    }
    for (id, enable) in [(SHARED_IDS[0], true), (SHARED_IDS[1], true), (SHARED_IDS[1], false)] {
        put(format!("maintenance/{id}?enable={enable}&reason=debugging"), Value::Null).await;
    }
}

/// Returns the IDs of a policy and a token.
async fn store_objects(site: &Site<'_>) -> [String; 2] {
    let session = site.put("session/create", json!({"Name": long("session")})).await;
    let path = format!("kv/{}/{}?acquire={}", long("folder"), long("key"), session["ID"].as_str().unwrap());
    site.put(&path, json!(long("value").repeat(40))).await;

    let keys = json!({"Local": {"JWKS": "e30="}});
    site.put("config", json!({"Kind": "jwt-provider", "Name": "login", "JSONWebKeySet": keys})).await;
    site.put("config", json!({"Kind": "service-defaults", "Name": "pay", "Protocol": "http"})).await;
    let sources = json!([{"Name": long("source"), "Action": "allow", "Description": long("description")}]);
    let jwt = json!({"Providers": [{"Name": "login"}]});
    site.put("config", json!({"Kind": "service-intentions", "Name": "pay", "Sources": sources, "JWT": jwt})).await;

    let rules = format!("key \"{}\" {{ policy = \"read\" }}", long("key"));
    let policy = site.put("acl/policy", json!({"Name": long("policy"), "Description": "a\nb", "Rules": rules})).await;
    let grants = json!([{"ID": policy["ID"]}]);
    site.put("acl/role", json!({"Name": long("role"), "Policies": grants})).await;
    let token = site.put("acl/token", json!({"Description": long("token"), "Policies": grants})).await;
    [&policy["ID"], &token["AccessorID"]].map(|id| id.as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn every_view_holds_awkward_data() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls_and(&cluster, 1, &["-hcl=ports { shared_http = 8510 }"]).await;
    register_services(&site).await;
    register_at_shared_port(&site).await;
    let [policy, token] = store_objects(&site).await;
    site.sign_in(&mut browser, MANAGEMENT);

    let service = format!("services/{}", long("service"));
    let shared = format!("services/orders/instances/lictor-shared/{}", SHARED_IDS[0]);
    for (name, path, text) in [
        ("overview", "", "Remedy: Repair what the check reports"),
        ("services", "services", "api-9"),
        ("service", "services/api-0", "the sixth line"),
        ("long-service", &service, "1 warning"),
        ("instance", &format!("{service}/instances/{NODE}/{}", long("50%25%2Fa%3Fb%23c")), "Deregistration"),
        ("shared-service", "services/orders", SHARED_IDS[1]),
        ("shared-instance", &shared, "lictor maint -disable -service=orders-10-8-0-5-8080 -http-addr="),
        ("nodes", "nodes", "shared port"),
        ("node", &format!("nodes/{NODE}"), "pay-2"),
        ("shared-node", "nodes/lictor-shared", "instances registered at the shared port"),
        ("keys", &format!("keys/{}/", long("folder")), "Delete all"),
        ("key", &format!("keys/{}/{}", long("folder"), long("key")), "Locked by the session session-"),
        ("sessions", "sessions", "End session"),
        ("intentions", "intentions", "deny (it requires a JWT"),
        ("intention", &format!("intentions/edit?source={}&destination=pay", long("source")), "this intention denies"),
        ("changes", "changes?kind=nonsense&since=24h", "pay (pay-2) on"),
        ("cluster", "cluster", "servers are healthy"),
        ("tokens", "access/tokens", "policy-0123"),
        ("policies", "access/policies", "policy-0123"),
        ("roles", "access/roles", "role-0123"),
        ("invitations", "access/invitations", "No invitations"),
        ("token", &format!("access/token/{token}"), "Show secret"),
        ("token-editor", &format!("access/token/{token}?edit"), "Add role"),
        ("policy", &format!("access/policy/{policy}"), "1 token"),
        ("policy-editor", &format!("access/policy/{policy}?edit"), "Rules (HCL or JSON)"),
        ("bad-escape", "services/50%", "Page not found"),
        ("bad-key", "keys/%ff", "Page not found"),
    ] {
        site.open(&mut browser, path);
        inspect(&mut browser, &format!("awkward-{name}"), text);
        assert_eq!(browser.value("main.innerText.includes('shared.invalid')"), false, "{name}");
        let cut_ids = "[...document.querySelectorAll('.id .copy')].some(id => id.scrollWidth > id.clientWidth + 2)";
        assert_eq!(browser.value(cut_ids), false, "{name}");

        for size in TABLET_SIZES {
            browser.set_viewport(size, false);
            let fits = "document.documentElement.scrollWidth <= innerWidth && document.querySelector('header').offsetHeight < 56";
            assert_eq!((browser.value(fits), browser.value(OVERLAPS)), (json!(true), json!([])), "{name}, {size:?}");
        }
        browser.set_viewport(DESKTOP_SIZE, false);
    }

    search_finds_the_exact_name_first(&site, &mut browser);
    changes_explain_themselves(&site, &mut browser);
    an_overlap_is_detected(&site, &mut browser);
    browser.messages.retain(|message| !message.contains("/v1/kv/consul-snapshot/lock"));
    assert_eq!(browser.messages, [""; 0], "the console is silent");
}

fn search_finds_the_exact_name_first(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "services");
    browser.fill("#q", "api ");
    rows_begin_with(browser, &["api", "api-0"]);

    site.open(browser, "services/pay");
    browser.shows("2 instances");
    browser.press("/");
    browser.write("api");
    browser.until("document.querySelector('#find li').innerText.startsWith('api\\nhealthy')");
    inspect(browser, "awkward-find", "api-0");
    browser.press("Escape");

    let ids = "[...document.querySelectorAll('td.id')].map(cell => cell.innerText).join()";
    browser.value("document.querySelector('[href$=\"tag=v1\"]').click()");
    browser.until(&format!("{ids} === 'pay-1'"));
    browser.click("Tag v1");
    browser.fill("#q", "v1");
    browser.until(&format!("{ids} === 'pay-1,pay-2'"));
}

fn changes_explain_themselves(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "changes?kind=check&since=24h");
    browser.shows(&format!("pay (pay-2) on {NODE}: check “ready” is critical: refused"));
    for event in ["entered", "left"] {
        browser.shows(&format!("orders ({}) on lictor-shared {event} maintenance: debugging", SHARED_IDS[1]));
    }
    browser.until(r"/^\d+:\d\d:\d\d/m.test(document.querySelector('.changes').innerText)");

    let (code, listed, _) = lictor(Some(&site.servers[0]), &["changes", "-token", MANAGEMENT]);
    let has_row = |words: &[&str]| listed.lines().any(|row| words.iter().all(|word| row.contains(word)));
    assert!(code == 0 && has_row(&["pay (pay-2)", "critical", "refused"]), "{listed}");
    assert!(has_row(&[SHARED_IDS[1], "out of maintenance", "debugging"]), "{listed}");
}

fn an_overlap_is_detected(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, &format!("services/{}", long("service")));
    browser.shows("output-0123");
    browser.value("document.styleSheets[0].insertRule('.output { overflow: visible !important }')");
    assert!(browser.value(OVERLAPS).to_string().contains("covers <input"));
}
