//! For random directories and clusters, pruning converges, an export has no drift, and nothing else changes.

use super::{Directory, ROOT, agent_with_acls};
use crate::support::cluster::{Cluster, lictor, seed};
use lictor_base::rng::Rng;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

const ROUNDS: usize = 12;

pub(super) fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize].clone()
}

pub(super) fn some<T: Clone>(rng: &mut Rng, choices: &[T]) -> Vec<T> {
    let mut chosen = choices.to_vec();
    rng.shuffle(&mut chosen);
    chosen.truncate(rng.below(choices.len() as u64 + 1) as usize);
    chosen
}

/// Documents that fit together, with names that begin with `team`.
fn documents(rng: &mut Rng, team: &str) -> Vec<Value> {
    let names = ["a", "b", "c"].map(|name| format!("{team}-{name}"));
    let mut documents = Vec::new();
    let policies = some(rng, &names);
    for name in &policies {
        let rules = format!("key \"{}\" {{\n  policy = \"read\"\n}}\n", rng.below(2));
        documents.push(
            json!({"Kind": "acl-policy", "Name": name, "Rules": rules, "Datacenters": some(rng, &["dc1", "dc2"])}),
        );
    }
    for name in some(rng, &names) {
        let links = Vec::from_iter(some(rng, &policies).iter().map(|name| json!({"Name": name})));
        let templates = [
            json!({"TemplateName": "builtin/dns"}),
            json!({"TemplateName": "builtin/node", "TemplateVariables": {"Name": "n"}}),
        ];
        let identities =
            some(rng, &[json!({"ServiceName": "x"}), json!({"service_name": "y", "datacenters": ["dc1"]})]);
        documents.push(json!({
            "Kind": "acl-role", "Name": name, "Policies": links, "ServiceIdentities": identities,
            "TemplatedPolicies": some(rng, &templates),
        }));
    }

    for name in some(rng, &names) {
        let service =
            json!({"Service": "x", "Tags": some(rng, &["t", ""]), "ServiceMeta": {"k": pick(rng, &["", "v"])}});
        documents.push(json!({"Kind": "prepared-query", "Name": name, "Service": service, "DNS": {"TTL": pick(rng, &["", "60s"])}}));
    }
    for name in some(rng, &names) {
        documents.push(node(rng, &name));
    }
    for name in some(rng, &names) {
        documents.extend(entries(rng, &name));
    }

    let names = some(rng, &["", "a", "a/", "a/b", "..", "b//c", "é \"%\n"]);
    let values = Map::from_iter(
        names.into_iter().map(|name| (name.to_owned(), pick(rng, &["", "MQ==", "/wA=", "DQo="]).into())),
    );
    documents.push(json!({"Kind": "keys", "Prefix": format!("{team}/"), "Base64": values}));
    documents
}

fn node(rng: &mut Rng, name: &str) -> Value {
    let checks = [
        json!({"tcp": "192.0.2.1:1", "interval": 90, "notes": "n"}),
        json!({"http": "https://192.0.2.1/", "interval": "1m", "tls_skip_verify": true, "expect": "ok"}),
        json!({"h2ping": "192.0.2.1:2", "h2ping_use_tls": false, "interval": "500ms"}),
    ];
    let service = |id: &str| {
        let weights = pick(rng, &[json!(null), json!({"passing": 3, "warning": 0})]);
        json!({
            "id": id, "name": pick(rng, &["db", "cache"]), "port": rng.below(2), "tags": some(rng, &["t", "u"]),
            "weights": weights, "checks": some(rng, &checks), "meta": {"k": pick(rng, &["", "v"])},
        })
    };
    let services = ["one", "Two"].map(service);
    json!({
        "Kind": "external-node", "Name": name, "Address": pick(rng, &["192.0.2.1", "db.example.com"]),
        "Meta": {"rack": pick(rng, &["", "1"])}, "Services": some(rng, &services),
        "Checks": some(rng, &[json!({"name": "disk"}), json!({"id": "ssh", "name": "SSH", "tcp": "192.0.2.1:22", "interval": "5s"})]),
    })
}

fn entries(rng: &mut Rng, name: &str) -> Vec<Value> {
    let sources = ["x", "y", "*"].map(|source| json!({"Name": source, "Action": pick(rng, &["allow", "deny"])}));
    let sources = [some(rng, &sources), vec![json!({"Name": "z", "Action": "allow"})]].concat();
    let mut entries = some(rng, &[json!({"Kind": "service-intentions", "Name": name, "Sources": sources})]);
    let meta = pick(rng, &[json!({}), json!({"lictor-min-available": "1"})]);
    let protocol = pick(rng, &["tcp", "http"]);
    entries.push(json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol, "Meta": meta, "MaxRequestHeadersKB": 96}));

    if protocol == "http" {
        let subset = pick(rng, &["v2", "v3"]);
        let subsets = json!({"v0": {}, "v1": {}, subset: {}});
        entries.push(json!({"Kind": "service-resolver", "Name": name, "Subsets": subsets, "ConnectTimeout": "90s"}));
        let splits = json!([{"Weight": 66.67, "ServiceSubset": "v0"}, {"Weight": 33.33, "ServiceSubset": "v1"}]);
        let routes = json!([{"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"ServiceSubset": "v0"}}]);
        entries.extend(some(rng, &[json!({"Kind": "service-router", "Name": name, "Routes": routes})]));
        entries.extend(some(rng, &[json!({"Kind": "service-splitter", "Name": name, "Splits": splits})]));
    }
    entries
}

/// The files below a directory, by their relative paths.
fn contents(root: &Path) -> BTreeMap<String, String> {
    let files = ignore::WalkBuilder::new(root)
        .standard_filters(false)
        .build()
        .map(Result::unwrap)
        .filter(|entry| entry.path().is_file());
    let read =
        |path: &Path| (path.strip_prefix(root).unwrap().display().to_string(), fs::read_to_string(path).unwrap());
    files.map(|entry| read(entry.path())).collect()
}

#[tokio::test]
async fn pruning_converges_and_changes_nothing_outside_its_scope() {
    let seed = seed(1);
    println!("LICTOR_SEED={seed}");
    let mut rng = Rng::new(seed);
    let cluster = Cluster::new();
    let agent = agent_with_acls(&cluster).await;

    for round in 0..ROUNDS {
        // The other team's names begin almost like ours.
        let [other, ours] = ["shops", "shop"].map(|team| {
            let directory = Directory::new(&cluster, &format!("{team}{round}"));
            for document in documents(&mut rng, team) {
                directory.put(&rng.number().to_string(), &document);
            }
            directory.put("scope", &json!({"Kind": "scope", "Owns": [format!("*/{team}-*")]}));
            directory
        });
        let export = |name: &str, flags: &str| {
            let directory = Directory::new(&cluster, &format!("{name}{round}"));
            let output = directory.run(&agent, ROOT, &format!("export {flags}"), 0);
            assert!(!output.contains("Warning"), "{output}");
            directory
        };
        let outside = |name| {
            let mut files = contents(&export(name, "-keys=shops/").0);
            files.retain(|path, _| !path.contains("/shop-"));
            (files, lictor(Some(&agent), &["kv", "get", "-token", ROOT, "shop"]))
        };

        other.run(&agent, ROOT, "apply -prune", 0);
        let before = outside("before");
        ours.run(&agent, ROOT, "apply -prune", 0);
        ours.run(&agent, ROOT, "apply -prune -dry-run", 0);
        other.run(&agent, ROOT, "apply -prune -dry-run", 0);
        assert_eq!(outside("after"), before);
        export("all", "-owns=*/* -keys=/").run(&agent, ROOT, "apply -prune -dry-run", 0);
    }
}
