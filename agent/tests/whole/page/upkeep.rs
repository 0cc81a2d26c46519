//! What is due: certificates, backups and upgrades.

use super::{MANAGEMENT, Site, browser, inspect};
use crate::support::cluster::Cluster;
use serde_json::json;

/// An agent in an old cluster, in the middle of an upgrade.
const MOCK: &str = "
    const realFetch = fetch;
    const bodies = {
        '/v1/agent/metrics': { Gauges: [
            { Name: 'consul.host.agent.tls.cert.expiry', Value: 0 },
            { Name: 'consul.host.lictor.tls.ca.expiry', Value: 30 * 86400 },
            { Name: 'consul.host.lictor.backup.age', Value: 600 },
        ] },
        '/v1/agent/members': ['0.2.0', '0.3.0', '0.3.0'].map((lictor, n) => ({ Name: `n${n}`, Status: 1, Tags: { role: 'node', lictor } })),
        '/v1/operator/upgrade': { FeatureLevel: 14, SupportedLevel: 15, Held: true, RisesInSeconds: null },
    };
    window.fetch = async (url, options) => {
        const path = url.split('?')[0];
        if (path === '/v1/connect/ca/roots') return new Response('no <i>server</i>', { status: 500 });
        return bodies[path] ? Response.json(bodies[path]) : realFetch(url, options);
    };";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core: install Chromium, run .ci/lint/run, and pass --ignored"]
async fn what_is_due_is_shown_or_said_to_be_unknown() {
    let cluster = Cluster::new();
    let mut browser = browser(&cluster);
    let site = Site::with_acls(&cluster, 1).await;
    site.open(&mut browser, "cluster");
    for text in ["lacks agent:read", "lacks key:read", "lacks operator:read", "Unknown: no members are visible"] {
        browser.shows(text);
    }

    site.sign_in(&mut browser, MANAGEMENT);
    site.open(&mut browser, "cluster");
    for text in ["Certificate of atlas\nNot reported", "Root of the mesh\nExpires in", "No record in consul-snapshot"] {
        browser.shows(text);
    }

    let saved = browser.value("Date.now() - 3 * 86400e3");
    site.put("kv/consul-snapshot/lock", json!({"LastSnapshotUnixMs": saved})).await;
    browser.inject(MOCK);
    site.open(&mut browser, "cluster");
    for text in [
        "Certificate of atlas\nHas expired",
        "Trusted CA of atlas\nExpires in 30 d",
        "Unknown: no <i>server</i>",
        "Has all changes until 10 min ago",
        "Saved 3 d ago",
        "No snapshot agent holds the lock",
        "Mixed: 2 on 0.3.0, 1 on 0.2.0",
    ] {
        browser.shows(text);
    }
    inspect(&mut browser, "upkeep", "Held at 14");

    let node = json!({"Node": "far", "Address": "127.0.0.1", "NodeMeta": {"lictor-gossip": "off"}});
    site.put("catalog/register", node).await;
    browser.shows("1 on an unknown version");
    browser.shows("4 of 4\nmembers alive");
    let earlier_leader = MOCK.replace("SupportedLevel: 15", "SupportedLevel: 14, Servers: [{ Level: 15 }]");
    browser.inject(&format!("{{ {earlier_leader} }}"));
    site.open(&mut browser, "nodes");
    browser.shows("no gossip");
    site.open(&mut browser, "cluster");
    browser.shows("once the leader is upgraded");
}
