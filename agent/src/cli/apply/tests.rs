use super::cluster::{Cluster, Stored, stored_keys};
use super::document::{self, Document};
use super::export::file_path;
use super::files::{Declaration, Declared};
use super::object::{Kind, Object};
use super::plan::Plan;
use super::report::Report;
use super::scope::Scope;
use super::users::User;
use super::{difference, order};
use crate::cli::format::Format;
use serde_json::{Value, json};
use std::path::Path;

fn object(document: &Value) -> Object {
    match document::parse(document.to_string().as_bytes()) {
        Ok(Document::Object(object)) => object,
        other => panic!("{document}: {:?}", other.err()),
    }
}

fn cluster(documents: &[Value]) -> Cluster {
    let objects = documents.iter().map(object).map(|object| (object.id(), Stored::new(object, &Value::Null, None)));
    Cluster { objects: objects.collect(), ..Cluster::default() }
}

/// The plan as it is shown, without its last line and its alignment, or its error. The files own everything.
fn plan(documents: &[Value], cluster: &Cluster, prunes: bool) -> String {
    let mut declaration = Declaration::default();
    declaration.scope.add_pattern("*/*").unwrap();
    declaration.scope.add_prefix("/").unwrap();
    let objects = documents.iter().map(object);
    declaration.objects.extend(objects.map(|object| (object.id(), Declared { object, file: Path::new("f").into() })));

    let mut plan = match Plan::new(&declaration, cluster, prunes) {
        Ok(plan) => plan,
        Err(error) => return error.to_string(),
    };
    if let Err(error) = order::sort(&mut plan, &declaration, cluster, Some(false)) {
        return error.to_string();
    }
    let output = Report::new(&plan, cluster, &declaration.scope, false).output(Format::Pretty, 0);
    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().filter(|line| !line.contains("Digest: "));
    Vec::from_iter(lines.map(|line| Vec::from_iter(line.split_whitespace()).join(" "))).join("\n")
}

fn defaults(name: &str, protocol: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})
}

fn intentions(name: &str, sources: &[&str]) -> Value {
    let sources = Vec::from_iter(sources.iter().map(|source| json!({"Name": source, "Action": "allow"})));
    json!({"Kind": "service-intentions", "Name": name, "Sources": sources})
}

#[test]
fn a_canary_is_added_and_reverted_in_an_order_that_the_servers_accept() {
    let resolver = |subsets: Value| json!({"Kind": "service-resolver", "Name": "api", "Subsets": subsets});
    let splits = json!([{"Weight": 90, "ServiceSubset": "v1"}, {"Weight": 10, "ServiceSubset": "v2"}]);
    let splitter = json!({"Kind": "service-splitter", "Name": "api", "Splits": splits});
    let plain = [defaults("api", "tcp"), resolver(json!({"v1": {}}))];
    let canary = [splitter, resolver(json!({"v1": {}, "v2": {}})), defaults("api", "http")];

    let added = "~ service-defaults/api Protocol: \"tcp\" -> \"http\"\n\
                 ~ service-resolver/api Subsets.v2: none -> {}\n\
                 + service-splitter/api";
    assert_eq!(plan(&canary, &cluster(&plain), true), added);
    let reverted = "- service-splitter/api\n\
                    ~ service-defaults/api Protocol: \"http\" -> \"tcp\"\n\
                    ~ service-resolver/api Subsets.v2: {} -> none";
    assert_eq!(plan(&plain, &cluster(&canary), true), reverted);
    assert!(plan(&plain, &cluster(&canary), false).contains("in no order"));
}

#[test]
fn the_intentions_of_a_service_are_written_before_the_wildcard_and_deleted_after_it() {
    let both = [intentions("*", &["web"]), intentions("api", &["web"])];
    assert_eq!(plan(&both, &Cluster::default(), true), "+ service-intentions/api\n+ service-intentions/*");
    assert_eq!(plan(&[], &cluster(&both), true), "- service-intentions/*\n- service-intentions/api");
    assert_eq!(plan(&[intentions("api", &["a", "b"])], &cluster(&[intentions("api", &["b", "a"])]), true), "");
}

#[test]
fn only_pruning_removes_a_setting_or_a_service_that_the_files_omit() {
    let node =
        |services: Value| json!({"Kind": "external-node", "Name": "n", "Address": "192.0.2.1", "Services": services});
    let synced = json!({"name": "pod", "meta": {"external-source": "kubernetes"}});
    let stored = cluster(&[
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp", "Meta": {"lictor-min-available": "2"}}),
        node(json!([{"name": "db"}, {"name": "old"}, synced])),
    ]);
    let declared = [defaults("db", "tcp"), node(json!([{"name": "db"}]))];

    let remarks = "? external-node/n its service \"old\" is not in the files; -prune deletes it\n\
                   ? external-node/n its service \"pod\" is not in the files; it has an external-source, so it stays\n\
                   ? service-defaults/db its setting lictor-min-available = \"2\" is not in the files; -prune removes it";
    assert_eq!(plan(&declared, &stored, false), remarks);
    let removals = "~ external-node/n Services[old]: {\"ID\":\"old\",\"Name\":\"old\"} -> none\n\
                    ~ service-defaults/db Meta: {\"lictor-min-available\":\"2\"} -> none\n\
                    ? external-node/n its service \"pod\" is not in the files; it has an external-source, so it stays";
    assert_eq!(plan(&declared, &stored, true), removals);
}

#[test]
fn a_policy_or_a_role_in_use_is_not_deleted() {
    let policy = json!({"Kind": "acl-policy", "Name": "Jobs"});
    let role = json!({"Kind": "acl-role", "Name": "nomad-shop-jobs", "Policies": {"Name": "Jobs"}});
    let with_user = |name: &str| Cluster {
        users: vec![User { label: "a rule".to_owned(), kind: Kind::Role, name: name.to_owned() }],
        ..cluster(&[policy.clone(), role.clone()])
    };

    for other in ["nomad-shop", "nomad-${a}-${b}-jobs", "x${a}", "${a}x"] {
        assert_eq!(plan(&[], &with_user(other), true), "- acl-role/nomad-shop-jobs\n- acl-policy/Jobs", "{other}");
    }
    for pattern in ["${a}", "Nomad-${a}-${b}", "${a}-jobs"] {
        assert_eq!(plan(&[], &with_user(pattern), true).matches("it stays: a rule may use it").count(), 2, "{pattern}");
    }
    assert!(plan(&[], &with_user("nomad-shop-jobs"), true).contains("because a rule uses it"));

    let respelled = [json!({"Kind": "acl-role", "Name": "nomad-shop-jobs", "policies": [{"name": "jobs"}]})];
    assert!(plan(&respelled, &with_user(""), true).contains("because acl-role/nomad-shop-jobs uses it"));
    assert_eq!(plan(&respelled, &with_user(""), false), "? acl-policy/Jobs not in the files; -prune deletes it");
    assert!(plan(&respelled, &Cluster::default(), false).contains("\"jobs\" is neither declared nor stored"));
}

#[test]
fn pruning_spares_the_folder_of_a_lock_except_the_root() {
    let pair = |key: &str| {
        let session = key.ends_with("leader").then_some("s");
        json!({"Key": key, "Session": session, "CreateIndex": 1, "ModifyIndex": 1, "LockIndex": 0})
    };
    let pairs = Value::from_iter(["leader", "other", "pg/leader", "pg/members/a", "pgx/a"].map(pair));
    let objects = stored_keys(serde_json::from_value(pairs).unwrap()).map(|stored| (stored.object.id(), stored));
    let stored = Cluster { objects: objects.collect(), ..Cluster::default() };
    assert_eq!(plan(&[], &stored, true), "- key other\n- key pgx/a");
}

#[test]
fn patterns_and_prefixes_are_checked() {
    let mut scope = Scope::default();
    for pattern in ["", "*", "service-*", "service-*/", "*/a*b", "keys/shop/*", "servce-*/a"] {
        assert!(scope.add_pattern(pattern).is_err(), "{pattern}");
    }
    scope.add_pattern("acl-*/team/*").unwrap();
    assert!(
        scope.owns(Kind::Policy, "team/a") && !scope.owns(Kind::Policy, "Team/a") && !scope.owns(Kind::Node, "team/a")
    );

    for (prefix, is_valid) in
        [("a/b/", true), ("a/b-/", true), ("a/", false), ("/a/b/c/", false), ("/", false), ("c", false)]
    {
        assert_eq!(scope.add_prefix(prefix).is_ok(), is_valid, "{prefix}");
    }
    assert_eq!(
        ["a/b/c", "a/b-/", "a/b", "a/c"].map(|key| scope.prefix_of(key)),
        [Some("a/b/"), Some("a/b-/"), None, None]
    );
}

#[test]
fn a_changed_text_shows_all_lines_between_its_first_and_its_last_change() {
    let lines = difference::lines(&json!({"Rules": "a\nread\nb\nwrite\nc"}), &json!({"Rules": "a\nwrite\nb\nread\nc"}));
    assert_eq!(lines.join(",").replace("Rules: ", ""), "- read,- b,- write,+ write,+ b,+ read");
}

#[test]
fn any_name_becomes_a_visible_file_in_its_directory() {
    let names = [("web", "web"), ("*", "%2A"), ("..", "%2E."), ("../a b", "%2E.%2Fa%20b"), ("COM1.x", "%43OM1.x")];
    for (name, file) in names {
        assert_eq!(file_path("kind", name), Path::new("kind").join(format!("{file}.json")));
    }
    let [first, second] = ["a", "b"].map(|end| file_path("kind", &("é".repeat(1000) + end)));
    assert!(first != second && first.as_os_str().len() < 200);
}
