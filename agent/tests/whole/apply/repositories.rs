//! Directories as public repositories have them.

use super::{Directory, ROOT, agent_with_acls, assert_has, defaults, dev_agent};
use crate::support::cluster::{Cluster, lictor};
use serde_json::{Value, json};

#[tokio::test]
async fn other_files_are_named_until_they_are_ignored_or_wrapped() {
    let cluster = Cluster::new();
    let agent = agent_with_acls(&cluster).await;
    let directory = Directory::new(&cluster, "repository");
    directory.put("mesh/web", &defaults("web", "http"));
    directory.write("mesh/ledger.yaml", "apiVersion: consul.hashicorp.com/v1alpha1\nkind: ServiceIntentions");
    directory.write("jobs/web.nomad.hcl", "job \"web\" { datacenters = var.datacenters }");
    directory.write("agent.hcl", "service { name = \"web\" }");
    directory.write("acl/reader.hcl", "key_prefix \"\" { policy = \"read\" }\nnamespace \"a\" { acl = \"read\" }");
    directory.write("keys.hcl", "Kind = \"keys\"\nPrefix = \"app/\"\nDirectory = \"values\"");
    directory.write("values/a.yaml", "apiVersion: consul.hashicorp.com/v1alpha1");

    let errors = directory.run(&agent, ROOT, "apply", 1);
    assert_has(
        &errors,
        &["ledger.yaml: it is a Kubernetes resource in YAML", "job of Nomad", "of an agent", ".lictorignore"],
    );
    assert!(!errors.contains("a.yaml"), "{errors}");

    let wrapper = Vec::from_iter(errors.lines().filter(|line| line.starts_with("  ")));
    directory.write("acl/reader-policy.hcl", wrapper.join("\n"));
    directory.write(".lictorignore", "# Not for apply\r\njobs/\r\n/agent.hcl\r\n*.yaml\r\nmesh/*.json\r\n");
    directory.write("mesh/.lictorignore", "!web.json\n");
    let plan = directory.run(&agent, ROOT, "apply", 0);
    assert_has(&plan, &["+ acl-policy/reader", "+ key app/a.yaml", "+ service-defaults/web", "Applied 3", "namespace"]);
    assert_has(&lictor(Some(&agent), &["acl", "policy", "read", "-token", ROOT, "-name=reader"]).1, &["key_prefix"]);
    directory.run(&agent, ROOT, "apply -dry-run", 0);
}

#[tokio::test]
async fn the_template_without_a_name_is_written_but_never_pruned() {
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let directory = Directory::new(&cluster, "queries");
    directory.put("scope", &json!({"Kind": "scope", "Owns": ["*/*"]}));
    directory.put("web", &defaults("web", "http"));
    for nearest in [2, 3] {
        let service = json!({"Service": "${name.full}", "Failover": {"NearestN": nearest}});
        directory.put(
            "all",
            &json!({"Kind": "prepared-query", "Template": {"Type": "name_prefix_match"}, "Service": service}),
        );
        assert_has(&directory.run(&agent, "", "apply -prune", 0), &["prepared-query/"]);
        directory.run(&agent, "", "apply -prune -dry-run", 0);
    }

    directory.remove("all.json");
    assert_has(&directory.run(&agent, "", "apply -prune", 0), &["0 changes", "because it has no name"]);
    assert_eq!(cluster.json(&agent, "/v1/query/any/explain").await["Query"]["Service"]["Failover"]["NearestN"], 3);
}

#[tokio::test]
async fn a_node_of_terraform_is_pruned_only_after_a_file_has_adopted_it() {
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let register = async |body: Value| {
        assert_eq!(cluster.put(&agent, "/v1/catalog/register", body.to_string()).await.unwrap().0, 200);
    };
    let service = json!({"Service": "db", "Port": 5432, "Address": "192.0.2.1", "Tags": ["replica"]});
    let definition = json!({"TCP": "192.0.2.1:5432", "Method": "GET"});
    let check = json!({"CheckID": "tcp", "ServiceID": "db", "Status": "passing", "Definition": definition});
    register(json!({"Node": "rds", "Address": "192.0.2.1", "Service": service, "Check": check})).await;

    let directory = Directory::new(&cluster, "nodes");
    directory.put("scope", &json!({"Kind": "scope", "Owns": ["external-node/*", "service-*/*"]}));
    directory.put("web", &defaults("web", "http"));
    assert_has(
        &directory.run(&agent, "", "apply -prune", 0),
        &["1 change", "no file has adopted it", "external-node/rds"],
    );

    let check = json!({"tcp": "192.0.2.1:5432", "interval": "10s"});
    let service = json!({"name": "db", "port": 5432, "tags": ["primary"], "enable_tag_override": true, "check": check});
    for (name, change) in [("rds", "is adopted"), ("renamed", "- external-node/rds")] {
        directory
            .put("db", &json!({"Kind": "external-node", "Name": name, "Address": "192.0.2.1", "Services": [service]}));
        assert_has(&directory.run(&agent, "", "apply -prune", 0), &[change, "keeps the tags [\"replica\"]"]);
        let passing = cluster.json(&agent, "/v1/health/service/db?passing&tag=replica").await;
        assert_eq!((&passing[0]["Node"]["Node"], passing.get(1)), (&json!(name), None));
    }

    // Another program updates these checks. The node can still be exported and pruned.
    let checks = json!([{"Name": "job", "Definition": {"TTL": "1m"}}, {"CheckID": "ssh", "Definition": {"TCP": "192.0.2.1:22"}}]);
    register(json!({"Node": "renamed", "SkipNodeUpdate": true, "Checks": checks})).await;
    let export = Directory::new(&cluster, "export");
    assert!(!export.run(&agent, "", "export", 0).contains("Warning"));
    export.run(&agent, "", "apply -dry-run", 0);
    directory.remove("db.json");
    assert_has(&directory.run(&agent, "", "apply -prune", 0), &["- external-node/renamed"]);
}

#[tokio::test]
async fn a_result_passes_to_no_other_host_or_service_and_a_ping_follows_its_address() {
    let cluster = Cluster::new();
    let agent = dev_agent(&cluster, &[]).await;
    let directory = Directory::new(&cluster, "nodes");
    directory.put("scope", &json!({"Kind": "scope", "Owns": ["external-node/*"]}));
    let apply = async |name: &str, address: &str, status: &str, services: &[&str]| {
        let url = format!("http://{address}/?probe=ops@example.com");
        let http = json!({"name": "page", "service_id": "web", "http": url, "header": {"Accept": "a"}, "interval": "1h", "status": status});
        let services = Vec::from_iter(
            services.iter().map(|name| json!({"name": name, "check": {"name": "job", "status": status}})),
        );
        let meta = json!({"external-probe": "true"});
        let node = json!({"Kind": "external-node", "Name": name, "Address": address, "Meta": meta, "Services": services, "Checks": [http]});
        directory.put("node", &node);
        directory.run(&agent, "", "apply -prune", 0);

        let checks = cluster.json(&agent, &format!("/v1/health/node/{name}")).await;
        let passing = checks.as_array().unwrap().iter().filter(|check| check["Status"] == "passing");
        Vec::from_iter(passing.map(|check| check["CheckID"].as_str().unwrap().to_owned())).join(" ")
    };

    apply("a", "192.0.2.1", "passing", &["web"]).await;
    let ping =
        json!({"Node": "a", "SkipNodeUpdate": true, "Check": {"CheckID": "externalNodeHealth", "Status": "passing"}});
    assert_eq!(cluster.put(&agent, "/v1/catalog/register", ping.to_string()).await.unwrap().0, 200);
    assert_eq!(apply("b", "192.0.2.1", "", &["web", "db"]).await, "externalNodeHealth page service:web");
    assert_eq!(apply("b", "192.0.2.2", "", &["web", "db"]).await, "");
}
