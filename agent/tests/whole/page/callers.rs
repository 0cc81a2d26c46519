//! The callers of a service: the failures that they report, and those that are only inferred.

use super::{Browser, Site, browser, inspect};
use crate::support::cluster::{Cluster, until};
use crate::support::dig;
use serde_json::{Value, json};

/// Repeats a report until the page shows `text`. Reports expire after 15 or 30 s, and a busy machine may need that long.
async fn report_until(site: &Site<'_>, path: &str, report: &Value, browser: &mut Browser, text: &str) {
    until(text, async || {
        site.put(path, report.clone()).await;
        (browser.value(&format!("main.innerText.includes({})", json!(text))) == true).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn an_instance_that_fails_its_callers_is_marked_in_every_view() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    for node in ["shop-1", "shop-2"] {
        site.register("web", node, "passing", "").await;
    }
    let report = json!({"Service": "web", "Instances": [
        {"Address": "10.20.1.49", "Port": 8110, "Successes": 0, "Failures": 10, "Reason": "status 500"},
        {"Address": "10.20.1.50", "Port": 8110, "Successes": 250, "Failures": 0},
    ]});
    for (name, path, text) in [
        ("overview", "", "the service does not let callers remove instances"),
        ("services", "services?state=warning", "1 fails for callers"),
        ("service", "services/web", "From atlas: status 500"),
        ("instance", "services/web/instances/shop-1/web", "It stays in discovery"),
        ("node", "nodes/shop-1", "From atlas: status 500"),
    ] {
        site.open(&mut browser, path);
        browser.shows("Leader: atlas");
        for text in ["web on shop-1 fails for 1 of 1 reporting nodes", text] {
            report_until(&site, "health/reports", &report, &mut browser, text).await;
        }
        assert_eq!(browser.value("/_callers|unlisted|lictor-reporters/.test(main.innerText)"), false, "{name}");
        assert!(name != "overview" || browser.value("/for \\d+ s/.test(main.innerText)") == true, "since when");
        inspect(&mut browser, &format!("callers-{name}"), text);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_failing_call_appears_and_disappears() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    for service in ["api", "web"] {
        site.register(service, "shop-1", "passing", "").await;
    }
    site.open(&mut browser, "services/api");
    browser.shows("No sidecar has reported calls");

    let report = async |undelivered: u32, browser: &mut Browser, text: &str| {
        let calls = json!({
            "Service": "api", "Subset": "<b>v2</b>", "Calls": 120, "Undelivered": undelivered,
            "LastFailure": "no healthy instance",
        });
        let report = json!({"Service": "web", "WindowMs": 60_000, "Targets": [calls]});
        report_until(&site, "health/traffic", &report, browser, text).await;
    };
    report(90, &mut browser, "75 % of calls fail").await;
    report(90, &mut browser, "Calls undelivered").await;
    inspect(&mut browser, "traffic", "<b>v2</b>.api");

    report(0, &mut browser, "0 %\t0 %\t0 %").await;
    browser.until("!/calls fail|no healthy instance|Calls undelivered/.test(main.innerText)");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn an_inferred_dependency_is_marked() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    for service in ["api", "blog", "web"] {
        site.register(service, "shop-1", "passing", "").await;
    }
    browser.inject(
        "const realFetch = fetch;
        window.fetch = async (url, options) => url.includes('/service-topology/')
            ? Response.json({ Downstreams: [{ Name: 'api' }, { Name: 'blog', Probable: true }] })
            : realFetch(url, options);",
    );
    site.open(&mut browser, "services/web");
    inspect(&mut browser, "dependencies", "blog healthy (probable)");
    assert_eq!(browser.value("document.querySelectorAll('.probable').length"), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn the_page_of_a_service_says_that_it_is_no_caller() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    site.register("web", "shop-1", "critical", "").await;
    site.open(&mut browser, "services/web");

    let reads = "performance.getEntriesByType('resource').filter(read => read.name.includes('/v1/health/service/web'))";
    browser.until(&format!("{reads}.length"));
    assert_eq!(
        browser.value(&format!("{reads}.every(read => new URL(read.name).searchParams.get('caller') === '')")),
        true
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn a_healthy_service_shows_a_caller_that_is_known_only_by_its_node() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::new(&cluster, 1, &[]).await;
    site.register("web", "shop-1", "passing", "").await;
    for name in ["api", "blog"] {
        site.put("agent/service/register", json!({"Name": name})).await;
    }
    until("the dependency", async || {
        dig::ports(site.servers[0].ip, "web").await?;
        site.get("internal/ui/service-topology/web?kind=").await.get("UnidentifiedNodes").cloned()
    })
    .await;

    site.open(&mut browser, "services/web");
    inspect(&mut browser, "calling-node", "used from atlas");
}
