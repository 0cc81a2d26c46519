//! What each field of a config entry means for access, by the table in `fields.txt`.

use super::*;
use lictor_harness::checkout;
use regex_lite::Regex;
use std::collections::BTreeSet;

/// Documents in the same files that are no part of an entry.
const OTHER_TYPES: [&str; 4] = ["GatewayService", "Proxy", "ExposedChecks", "Upstream"];

/// The effect, the fields, and an entry.
fn rows() -> impl Iterator<Item = (&'static str, &'static str, Option<Value>)> {
    include_str!("fields.txt").lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (effect, rest) = line.split_once(' ')?;
        let (fields, entry) = rest.split_at(rest.find('{').unwrap_or(rest.len()));
        Some((effect, fields, (!entry.is_empty()).then(|| serde_json::from_str(entry).unwrap())))
    })
}

#[test]
fn every_field_has_a_row() {
    let files = checkout::files("catalog/src/mesh/entry/").into_iter().chain(["catalog/src/mesh/proxy.rs"]);
    let source: String = files.map(checkout::read).collect();
    let mut declared = BTreeSet::new();
    let mut name = "";
    for found in Regex::new(r#"(?m)^ {4}(\w+) \{$|^ {8}\w+: .* = "(\w+)""#).unwrap().captures_iter(&source) {
        name = found.get(1).map_or(name, |name| name.as_str());
        declared.extend(found.get(2).map(|key| (name, key.as_str())).filter(|_| !OTHER_TYPES.contains(&name)));
    }
    let groups =
        rows().flat_map(|(_, fields, _)| fields.split_whitespace()).map(|group| group.split_once('.').unwrap());
    let listed: BTreeSet<_> = groups.flat_map(|(name, keys)| keys.split(',').map(move |key| (name, key))).collect();
    assert_eq!(Vec::from_iter(declared.symmetric_difference(&listed).copied()), []);
}

async fn check_rows(program: String) {
    let (mesh, client) = Mesh::with_client(program, 1).await;
    let api = mesh.service(&client, 20, "api", &[]).await;
    let web = mesh.service(&client, 21, "web", &["api"]).await;
    mesh.intention("web", "*", json!({"Action": "allow"})).await;
    mesh.entry(json!({"Kind": "jwt-provider", "Name": "p", "JSONWebKeySet": {"Local": {"JWKS": "e30="}}})).await;
    let http = &mesh.secure.cluster.http;
    let passes = async || {
        let request = http.get(format!("http://{}:{UPSTREAM}/a%2Fb", web.ip)).header("connection", "close");
        let response = request.header("x-a", "one").header("x-a", "two").header("x_b", "1".repeat(2000)).send().await;
        response.is_ok_and(|response| response.status() == 200)
    };
    for (effect, fields, entry) in rows().filter_map(|(effect, fields, entry)| Some((effect, fields, entry?))) {
        until(&format!("traffic before {fields}"), async || passes().await.then_some(())).await;
        let write = http.put(format!("http://{}:8500/v1/config", client.ip)).bearer_auth(&mesh.secure.root);
        let response = write.body(entry.to_string()).send().await.unwrap();
        let found = (response.status() != 200, response.headers().contains_key("x-lictor-warning"));
        assert_eq!(found, (effect == "refused", effect == "denies"), "{fields}: {:?}", response.text().await);
        until(fields, async || (effect == "refused" || !(passes().await || passes().await)).then_some(())).await;
        match ["Kind", "Name"].map(|key| entry[key].as_str().unwrap()) {
            [kind, name @ "global"] => {
                mesh.entry(json!({"Kind": kind, "Name": name, "Config": {"protocol": "http"}})).await
            }
            [kind, name] => {
                drop(mesh.secure.admin_request("DELETE", &format!("/v1/config/{kind}/{name}"), Value::Null).await)
            }
        }
    }
    until("traffic at the end", async || passes().await.then_some(())).await;
    mesh.secure.admin_request("DELETE", &format!("/v1/acl/token/{}", api.accessor), Value::Null).await;
    // These end the proxy's blocking queries, also that for an entry that did not exist.
    mesh.entry(json!({"Kind": "mesh"})).await;
    mesh.intention("other", "api", json!({"Action": "allow"})).await;
    until("the denial without a token", async || (!passes().await).then_some(())).await;
    assert!(!client.log().contains("Envoy rejected"), "{}", client.log());
}

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn envoy_enforces_or_denies() {
    check_rows(program()).await;
}

#[tokio::test]
async fn the_built_in_proxy_enforces_or_denies() {
    check_rows(String::new()).await;
}
