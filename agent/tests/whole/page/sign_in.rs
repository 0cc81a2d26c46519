//! What a tab sees without a token, with a narrow one and with a wrong one, and how it gets another.

use super::{MANAGEMENT, Site, browser, field_has, inspect, submit_token};
use crate::support::cluster::{Cluster, lictor, write};
use crate::support::provider::{CLIENT_ID, CLIENT_SECRET, Provider};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_tab_sees_what_its_token_may() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    let rules = "service \"web\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }";
    site.put("acl/policy", json!({"Name": "web-reader", "Rules": rules})).await;
    let narrow = site.put("acl/token", json!({"Policies": [{"Name": "web-reader"}]})).await;

    site.open(&mut browser, "");
    inspect(&mut browser, "first-visit", "Sign in");
    assert_eq!(browser.value("/incomplete|0 services|ACLs/.test(document.body.innerText)"), false);
    submit_token(&mut browser, MANAGEMENT);
    inspect(&mut browser, "new-agent", "No services are registered");
    for name in ["web", "payments"] {
        site.register(name, "shop-1", "passing", "").await;
    }
    site.put("kv/a", json!("1")).await;
    inspect(&mut browser, "all-well", "All is well");
    let stored =
        browser.value("JSON.stringify([localStorage, document.cookie, performance.getEntries(), main.innerText])");
    assert!(!stored.to_string().contains(MANAGEMENT), "{stored}");

    browser.click_into_new_tab("payments");
    browser.shows("payments.service.consul");

    // A link that is opened without a token asks for one, and then shows its target.
    browser.click("Access");
    browser.click("Sign out");
    browser.shows("This tab has no token");
    inspect(&mut browser, "access-without-token", "Listing tokens needs a token with acl:read");
    site.open(&mut browser, "keys");
    browser.shows("No keys are visible to this token");
    browser.shows("Without a token, ACLs may hide services, nodes, and keys");
    site.open(&mut browser, "services/payments");
    inspect(&mut browser, "hidden-service", "Service payments is not visible");
    submit_token(&mut browser, MANAGEMENT);
    browser.shows("payments.service.consul");

    site.sign_in(&mut browser, narrow["SecretID"].as_str().unwrap());
    browser.click("Overview");
    browser.shows("1 service,");
    browser.shows("Status is incomplete");
    inspect(&mut browser, "narrow-token", "ACLs hide some services.");
    assert_eq!(browser.value("main.innerText.includes('payments')"), false);
    assert_eq!(browser.messages, [""; 0], "the console is silent");

    // The browser itself reports refusals.
    site.sign_in(&mut browser, "unknown");
    browser.shows("The token of this tab is not valid");
    browser.click("Overview");
    inspect(&mut browser, "wrong-token", "This token is not valid");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_token_that_ends_leads_to_the_form_and_a_visitor_sees_what_is_public() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    site.register("web", "shop-1", "passing", "").await;
    let policies = json!({"Policies": [{"Name": "builtin/global-read-only"}]});
    let token = site.put("acl/token", policies).await;
    site.sign_in(&mut browser, token["SecretID"].as_str().unwrap());
    browser.click("Overview");
    browser.shows("All is well");

    let path = format!("acl/token/{}", token["AccessorID"].as_str().unwrap());
    assert_eq!(site.send(reqwest::Method::DELETE, &path, String::new()).await.0, 200);
    inspect(&mut browser, "ended-token", "It has expired, was deleted");
    assert_eq!(browser.value("/403|ACL not found|Leader/.test(document.body.innerText)"), false);

    let rules = "service \"web\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }";
    site.put("acl/policy", json!({"Name": "public", "Rules": rules})).await;
    site.put("acl/token/00000000-0000-0000-0000-000000000002", json!({"Policies": [{"Name": "public"}]})).await;
    browser.click("Sign out");
    browser.shows("This tab has no token");
    browser.click("Overview");
    browser.shows("1 service,");
    browser.click("Enter a token");
    submit_token(&mut browser, MANAGEMENT);
    browser.shows("All is well");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_refusal_for_another_reason_is_not_blamed_on_the_token() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let blocked = r#"-hcl=http_config { block_endpoints = ["/v1/internal/acl/authorize", "/v1/acl/roles"] }"#;
    let site = Site::with_acls_and(&cluster, 1, &[blocked]).await;
    site.put("kv/a", json!("1")).await;
    site.sign_in(&mut browser, MANAGEMENT);
    site.open(&mut browser, "access/roles");
    browser.shows("The agent refused to list the roles");
    site.open(&mut browser, "keys/a");
    inspect(&mut browser, "refusal", "The agent refused a request: Endpoint is blocked");
    browser.confirm("Delete", "Yes, delete it");
    browser.shows("1 of 1 key deleted");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_person_signs_in_and_keeps_a_draft_through_the_end_of_a_token() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    let provider = Provider::start(cluster.ip(20)).await;
    let secret = cluster.dir.join("secret");
    write(&secret, CLIENT_SECRET);
    let acl = |line: String| {
        let (code, _, err) =
            lictor(Some(&site.servers[0]), &Vec::from_iter(format!("acl {line} -token={MANAGEMENT}").split(' ')));
        assert_eq!(code, 0, "{err}");
    };
    let client =
        format!("-issuer={} -client-id={CLIENT_ID} -client-secret-file={}", provider.server.url, secret.display());
    acl(format!("sso -name=company {client} -admins=platform -url={}", site.servers[0].url("")));

    provider.set_person("<b>ops", "sales");
    site.open(&mut browser, "");
    browser.click("Sign in with company");
    inspect(&mut browser, "not-admitted", "no binding rule admits this person");
    provider.set_person("<b>ops", "platform");
    browser.click("Sign in with company");
    browser.until("who.innerText === '<b>ops@example.com'");
    browser.click("Access");
    inspect(&mut browser, "signed-in", "You are signed in as <b>ops@example.com");

    for link in ["Policies", "New policy"] {
        browser.click(link);
    }
    browser.fill("[name=Name]", "draft");
    acl("token delete -holder=<b>ops@example.com".to_owned());
    browser.shows("This token is no longer valid");
    browser.click("Sign in with company");
    browser.until("!main.innerText.includes('no longer valid')");
    field_has(&mut browser, "[name=Name]", "draft");
    browser.click("Save");
    browser.until("!document.querySelector('form.editor')");
    assert_eq!(site.get("acl/policy/name/draft").await["Name"], "draft");

    browser.click("Access");
    browser.shows("You are signed in");
    browser.click("Sign out");
    browser.shows("This tab has no token");
    assert_eq!(site.get("acl/tokens?authmethod=company").await, json!([]));
}
