//! Intentions, and the routes of a service.

use super::browser::Browser;
use super::{MANAGEMENT, READ_ONLY, Site, browser, choose, disabled, inspect, rows_begin_with};
use crate::support::cluster::Cluster;
use serde_json::{Value, json};

const EXACT: &str = "connect/intentions/exact?source=web&destination=api";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn intentions_are_edited_and_routes_are_drawn() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    site.register("api", "n1", "passing", "").await;
    site.put("config", json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})).await;
    site.put("connect/intentions/exact?source=*&destination=*", json!({"Action": "deny"})).await;
    site.sign_in(&mut browser, MANAGEMENT);

    create(&site, &mut browser).await;
    edit(&site, &mut browser).await;
    routes(&site, &mut browser).await;

    site.sign_in(&mut browser, READ_ONLY);
    site.open(&mut browser, "dc1/intentions");
    browser.click("web → api");
    disabled(&mut browser, &["Save", "Delete"], "This token lacks intention:write on “api”.");

    site.sign_in(&mut browser, MANAGEMENT);
    site.open(&mut browser, "services/api");
    browser.click("web → api");
    browser.confirm("Delete", "Yes, delete this intention");
    rows_begin_with(&mut browser, &["all services → all services"]);
    assert_eq!(site.get(EXACT).await, Value::Null);
    assert_eq!(browser.messages, [""; 0], "no request was refused");
}

async fn create(site: &Site<'_>, browser: &mut Browser) {
    site.open(browser, "services");
    browser.click("Intentions");
    browser.click("New intention");
    browser.fill("[name=source]", "*");
    browser.fill("[name=destination]", "*");
    browser.click("Save");
    browser.shows("This intention exists.");
    browser.fill("[name=source]", "web");
    browser.fill("[name=destination]", "api");
    browser.fill("[name=description]", "<i>shop</i>");
    browser.click("Save");
    rows_begin_with(browser, &["web → api", "all services → all services"]);
    assert_eq!(site.get(EXACT).await["Action"], "allow");
}

async fn edit(site: &Site<'_>, browser: &mut Browser) {
    browser.click("web → api");
    browser.shows("Decision");
    let first =
        json!({"Action": "allow", "HTTP": {"PathExact": "/a", "Header": [{"Name": "x-role", "Exact": "writer"}]}});
    site.put(EXACT, json!({"Permissions": [first], "Description": "<i>shop</i>"})).await;
    browser.click("Save");
    browser.shows("Another client has changed this intention");

    site.open(browser, "intentions/edit?source=web&destination=api");
    browser.click("Add permission");
    choose(browser, "[name=action]", "deny");
    browser.fill("[name=path]", "/admin");
    browser.fill("[name=methods]", "put, delete");
    browser.click("Move up");
    inspect(browser, "intention", "and header x-role is writer");
    browser.click("Save");
    inspect(browser, "intentions", "PUT or DELETE, path begins with /admin");
    let added = json!({"Action": "deny", "HTTP": {"PathPrefix": "/admin", "Methods": ["PUT", "DELETE"]}});
    assert_eq!(site.get(EXACT).await["Permissions"], json!([added, first]));
}

async fn routes(site: &Site<'_>, browser: &mut Browser) {
    let subsets = json!({"v1": {"Filter": "Service.Meta.version == 1"}, "v2": {"Filter": "Service.Meta.version == 2"}});
    let failover = json!({"v2": {"Service": "spare"}});
    let splits = json!([{"Weight": 90, "ServiceSubset": "v1"}, {"Weight": 10, "ServiceSubset": "v2"}]);
    let destination = json!({"Service": "admin", "PrefixRewrite": "/", "NumRetries": 2});
    let routes = json!([{"Match": {"HTTP": {"PathPrefix": "/admin/"}}, "Destination": destination}]);
    site.put("config", json!({"Kind": "service-resolver", "Name": "api", "Subsets": subsets, "Failover": failover}))
        .await;
    site.put("config", json!({"Kind": "service-splitter", "Name": "api", "Splits": splits})).await;
    site.put("config", json!({"Kind": "service-router", "Name": "api", "Routes": routes})).await;
    site.open(browser, "services/api");
    inspect(browser, "routes", "fails over to");
    let expected = [
        "path begins with /admin/",
        "admin",
        "all other requests",
        "90 %",
        "api subset v1",
        "10 %",
        "api subset v2",
        "spare",
    ];
    let boxes = browser.value("[...document.querySelectorAll('.routes p')].map(box => box.innerText.split('\\n')[0])");
    assert_eq!(boxes, json!(expected));
    browser.shows("rewritten to /, 2 retries");
}
