//! Files as people save them, and their mistakes.

use super::{Directory, ROOT, agent_with_acls, assert_has, defaults, keys};
use crate::support::cluster::{Cluster, lictor};
use lictor_harness::checkout;
use serde_json::json;
use std::fs;
use std::os::unix::fs::symlink;

#[tokio::test]
async fn editors_and_file_names_do_not_change_the_plan() {
    let cluster = Cluster::new();
    let agent = agent_with_acls(&cluster).await;

    let plain = Directory::new(&cluster, "plain");
    let saved = Directory::new(&cluster, "saved");
    let paths =
        checkout::files("examples/apply/").into_iter().filter(|path| path.ends_with("hcl") && !path.contains("scope"));
    for (number, path) in paths.enumerate() {
        let text = fs::read_to_string(checkout::root().join(path)).unwrap();
        plain.write(&format!("{number}.hcl"), &text);
        saved.write(&format!("{}.HCL", 99 - number), format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n")));
    }
    plain.write("config/a.json", "no document");
    saved.write("config/a.json", "no document");
    saved.write(".git/config.json", "no document");
    saved.write("config/.a.json.swp", "no value");
    saved.write("README.md", "no document");
    symlink("someone@host", saved.0.join(".#1.hcl")).unwrap();

    assert_eq!(saved.run(&agent, ROOT, "apply -dry-run", 2), plain.run(&agent, ROOT, "apply -dry-run", 2));
    saved.run(&agent, ROOT, "apply", 0);
    let index =
        async || cluster.json(&agent, &format!("/v1/operator/usage?token={ROOT}")).await["Index"].as_u64().unwrap();
    let before = index().await;
    assert_has(&plain.run(&agent, ROOT, "apply -prune", 0), &["0 changes, 11 unchanged"]);
    assert_eq!(index().await, before);
}

#[test]
fn each_mistake_is_named_with_its_file_before_a_connection_is_made() {
    let cluster = Cluster::new();
    let node = |services| json!({"Kind": "external-node", "Name": "n", "Address": "192.0.2.1", "Services": services});
    let in_directory = |name: &str| json!({"Kind": "keys", "Prefix": "b/", "Directory": name});
    let cases = [
        (defaults("Web", "tcp"), "service-defaults/web is also declared in"),
        (keys("a/b/", ["c"], "1"), "overlap"),
        (keys("b", ["c"], "1"), "must end in /"),
        (json!({"Kind": "keys", "Prefix": "b/"}), "needs Values"),
        (json!({"Kind": "keys", "Prefix": "b/", "Valeus": {}}), "did you mean \"Values\""),
        (json!({"Kind": "keys", "Prefix": "b/", "Values": {"v": 1.10}}), "write it in quotes"),
        (json!({"Kind": "keys", "Prefix": "b/", "Base64": {"v": "hunter2!"}}), "no base64"),
        (json!({"Kind": "keys", "Prefix": "b/", "Values": {"v": ""}, "Base64": {"v": ""}}), "key b/v is also declared"),
        (in_directory("misspelt"), "misspelt"),
        (in_directory("empty"), "has no files"),
        (in_directory("links"), "symbolic link"),
        (in_directory("../outside"), "outside the paths"),
        (in_directory(".git"), "is hidden"),
        (in_directory("."), "directory of their own"),
        (json!({"Kind": "acl-polcy", "Name": "a"}), "did you mean \"acl-policy\""),
        (json!({"Kind": "acl-policy", "Name": "a", "Rulez": ""}), "unknown field \"Rulez\""),
        (json!({"Kind": "acl-policy", "Name": "a", "Rules": "kye \"a\" { policy = \"read\" }"}), "kye"),
        (json!({"Kind": "acl-role", "Name": "a", "Policies": [{"ID": "1"}]}), "the Name of each"),
        (json!({"Kind": "prepared-query", "Name": "a", "Token": "hunter2", "Service": {"Service": "a"}}), "Token"),
        (json!({"Kind": "service-splitter", "Name": "a", "Splits": [{"Weight": 1}]}), "must be 100"),
        (node(json!([{"name": "a", "prot": 1}])), "did you mean"),
        (node(json!([{"name": "a"}, {"name": "A"}])), "declared twice"),
        (node(json!([{"name": "a", "check": {"args": ["true"]}}])), "args is not supported"),
        (node(json!([{"name": "a", "check": {"ttl": "2s"}}])), "no monitor would run the check \"service:a\""),
        (node(json!([{"name": "a", "check": {"tcp": "a:1"}}])), "Interval must be > 0"),
        (defaults("a\nb", "tcp"), "line break"),
        (json!({"Kind": "prepared-query", "Service": {"Service": "a"}}), "needs a Name"),
        (json!({"Kind": "acl-policy", "Name": "a", "RulesFile": "../outside/token"}), "outside the paths"),
        (json!({"Kind": "acl-policy", "Name": "a", "RulesFile": "absent.hcl"}), "absent.hcl"),
        (json!({"Kind": "acl-policy", "Name": "a", "RulesFile": "."}), "no regular file"),
        (json!({"key_prefix": {"a": {"policy": "read"}}}), "RulesFile = \"wrong.json\""),
        (json!([{"key": "a", "flags": 0, "value": ""}]), "kv export"),
        (json!({"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "Mesh"}), "Kubernetes resource"),
        (json!({"data_dir": "/var/lib/consul"}), "configuration of an agent"),
        (keys("b/", 0..100_001, ""), "apply their directories separately"),
        (json!({"name": "a package"}), "no Kind"),
    ];

    let directory = Directory::new(&cluster, "files");
    directory.put("defaults", &defaults("web", "http"));
    directory.put("keys", &keys("a/", ["b"], "1"));
    directory.write("../outside/token", "hunter2");
    directory.write(".git/config", "hunter2");
    directory.write("empty/.keep", "");
    directory.write("links/.keep", "");
    symlink("../keys.json", directory.0.join("links/key")).unwrap();
    for (document, error) in cases {
        directory.put("wrong", &document);
        assert_refused(directory.path(), &["wrong.json: ", error]);
    }

    directory.write("wrong.json", "Kind = \"keys\"\nValues { password = hunter2 }");
    assert_refused(directory.path(), &["wrong.json: At 2:21", "in quotes"]);
    directory.write("wrong.json", "Kind = \"keys\"\nValues {\n a = \"${\"\n b = \"}\"\n}");
    assert_refused(directory.path(), &["wrong.json: At 3:6", "does not end on its line"]);
    fs::File::create(directory.0.join("wrong.json")).unwrap().set_len(1 << 40).unwrap();
    assert_refused(directory.path(), &["wrong.json: ", "more than 32 MiB"]);
    directory.put("wrong", &json!({"Kind": "scope", "Owns": ["service-*/shop-*"]}));
    assert_refused(directory.path(), &["defaults.json: service-defaults/web is outside the scope"]);
    assert_refused(&format!("{}/keys.json", directory.path()), &["takes only directories"]);
    assert_refused(&format!("{}/empty", directory.path()), &["no document besides a scope"]);
    symlink("..", directory.0.join("links/loop")).unwrap();
    assert_refused(directory.path(), &["links/loop", "loop of links"]);
}

#[track_caller]
fn assert_refused(path: &str, parts: &[&str]) {
    let (code, stdout, stderr) = lictor(None, &["apply", &format!("-http-addr=unix://{path}/none"), "-prune", path]);
    assert!(code == 1 && stdout.is_empty() && !stderr.contains("hunter2"), "{stdout}{stderr}");
    assert_has(&stderr, parts);
}
