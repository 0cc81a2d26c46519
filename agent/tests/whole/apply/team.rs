//! The example directory in a production cluster, with a team's token, through a client agent.

use super::{Directory, ROOT, agent_with_acls, assert_has, digest, keys};
use crate::support::cluster::{Agent, Cluster, lictor};
use crate::support::dig;
use crate::support::production::Secure;
use lictor_catalog::model::SEMAPHORE_FLAGS;
use serde_json::{Value, json};

struct Team {
    secure: Secure,
    agent: Agent,
    shop: Directory,
    writer: String,
    reader: String,
}

impl Team {
    async fn new() -> Self {
        let secure = Secure::new(1).await;
        let agent = secure.client(4, "ci").await;
        let access = Directory::example(&secure.cluster, "access");
        assert_has(&access.run(&agent, &secure.root, "apply", 0), &["+ acl-role/shop-deployer", "Applied 3 changes."]);
        assert_has(&access.run(&agent, &secure.root, "apply", 0), &["0 changes, 3 unchanged."]);

        let token = async |grants| {
            let token: Value =
                serde_json::from_str(&secure.admin_request("PUT", "/v1/acl/token", grants).await).unwrap();
            token["SecretID"].as_str().unwrap().to_owned()
        };
        let writer = token(json!({"Roles": [{"Name": "shop-deployer"}]})).await;
        let reader = token(json!({"Policies": [{"Name": "shop-preview"}]})).await;
        Self { shop: Directory::example(&secure.cluster, "shop"), secure, agent, writer, reader }
    }

    #[track_caller]
    fn apply(&self, flags: &str, code: i32) -> String {
        self.shop.run(&self.agent, &self.writer, &format!("apply {flags}"), code)
    }

    #[track_caller]
    fn preview(&self, flags: &str, code: i32) -> String {
        self.shop.run(&self.agent, &self.reader, &format!("apply -dry-run {flags}"), code)
    }

    /// Runs a command as the operator.
    #[track_caller]
    fn by_hand(&self, command: &str, arguments: &str) -> String {
        let line = format!("{command} -token={} {arguments}", self.secure.root);
        let (code, stdout, stderr) = lictor(Some(&self.agent), &Vec::from_iter(line.split_whitespace()));
        assert_eq!(code, 0, "{command}: {stderr}");
        stdout
    }

    async fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.secure.admin_request("GET", path, Value::Null).await).unwrap()
    }

    async fn put(&self, path: &str, body: Value) -> String {
        self.secure.admin_request("PUT", path, body).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reviewed_plan_is_applied_once_and_only_pruning_removes_what_was_added_by_hand() {
    let team = Team::new().await;
    let plan = team.preview("-prune", 2);
    assert_has(&plan, &["+ key shop/config/pool", "1 byte", "8 changes", "applying this needs another token"]);
    assert!(!plan.contains("reviews") && team.preview("-values", 2).contains("reviews"), "{plan}");
    assert_has(&team.shop.run(&team.agent, "", "apply -dry-run", 1), &["Nothing was written", "policy = "]);
    assert_has(&team.apply(&format!("-prune -expect={}", digest(&plan)), 0), &["Applied 8 changes."]);
    assert_eq!(team.preview("-prune", 0).lines().count(), 1, "no warning");

    team.shop.replace("api/canary.hcl", "90", "50");
    team.shop.replace("api/canary.hcl", "10", "50");
    let plan = team.preview("", 2);
    assert_has(&plan, &["~ service-splitter/shop-api", "Splits[1].Weight: 10 -> 50"]);
    team.by_hand("kv put", "-flags=7 shop/config/pool 9");
    assert_has(&team.apply(&format!("-expect={}", digest(&plan)), 1), &["Nothing was written"]);
    assert_eq!(team.get("/v1/config/service-splitter/shop-api").await["Splits"][1]["Weight"], 10);
    team.apply("", 0);
    assert_eq!(team.get("/v1/kv/shop/config/pool").await[0]["Flags"], 7);

    team.by_hand("intention create", "intruder shop-old");
    team.by_hand("intention create", "pay-web pay-api");
    let session: Value = serde_json::from_str(&team.put("/v1/session/create", json!({})).await).unwrap();
    team.put(&format!("/v1/kv/shop/config/pg/leader?acquire={}", session["ID"].as_str().unwrap()), json!(1)).await;
    team.put("/v1/kv/shop/config/pg/members/a", json!(1)).await;
    team.put(&format!("/v1/kv/shop/config/slots/.lock?flags={SEMAPHORE_FLAGS}"), json!(1)).await;
    team.put("/v1/kv/shop/config/stray", json!(1)).await;
    assert_has(&team.apply("", 0), &["? service-intentions/shop-old", "? key shop/config/stray", "0 changes"]);
    assert_has(&team.preview("-prune", 2), &["- service-intentions/shop-old", "2 changes"]);

    team.apply("-prune", 0);
    assert_eq!(team.by_hand("config list", "-kind=service-intentions"), "pay-api\nshop-api\n");
    let kept =
        ["features.json", "pg/leader", "pg/members/a", "pool", "slots/.lock"].map(|key| format!("shop/config/{key}"));
    assert_eq!(team.get("/v1/kv/shop/?keys").await, json!(kept));

    team.shop.write("config/pg/leader", "2");
    assert_has(&team.apply("", 1), &["keys.hcl", "a session has locked it"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_forbidden_key_writes_nothing_and_a_hidden_object_is_not_taken_for_an_absent_one() {
    let team = Team::new().await;
    let rules = r#"key_prefix "a/" { policy = "write" } key "a/7" { policy = "read" } key "a/x" { policy = "deny" }"#;
    let token = team.secure.token("a", rules).await;
    let directory = Directory::new(&team.secure.cluster, "a");
    directory.put("keys", &keys("a/", 0..50, "v"));
    assert_has(&directory.run(&team.agent, &token, "apply", 1), &[r#"key "a/7" { policy = "write" }"#]);
    assert_eq!(team.by_hand("kv get", "-keys a/"), "");

    team.put("/v1/kv/a/x", json!(1)).await;
    directory.put("keys", &keys("a/", ["x"], "1"));
    assert_has(&directory.run(&team.agent, &token, "apply -dry-run", 1), &[r#"key "a/x""#]);
    assert_has(&directory.run(&team.agent, &team.reader, "apply -dry-run", 1), &[r#"key_prefix "a/""#]);
    directory.put("keys", &keys("a/", ["y"], "1"));
    assert_has(&directory.run(&team.agent, &token, "apply -prune", 0), &["pruning may be incomplete"]);
    assert_has(
        &Directory::new(&team.secure.cluster, "out").run(&team.agent, &token, "export -keys=a/", 1),
        &["may not read"],
    );

    // Deleting the node would delete a service that the token cannot see.
    let narrow = r#"node_prefix "shop-" { policy = "write" } key_prefix "a/y" { policy = "read" }"#;
    let narrow = team.secure.token("narrow", narrow).await;
    let meta = json!({"external-node": "true"});
    let node = json!({"Node": "shop-x", "Address": "192.0.2.1", "NodeMeta": meta, "Service": {"Service": "pay"}});
    team.put("/v1/catalog/register", node).await;
    directory.put("scope", &json!({"Kind": "scope", "Owns": ["*/shop-*"]}));
    assert_has(
        &directory.run(&team.agent, &narrow, "apply -prune", 0),
        &["0 changes", "may not read: external-node/shop-x"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_external_service_stays_in_dns_while_it_changes_and_its_secrets_stay_out_of_the_plan() {
    let team = Team::new().await;
    team.shop.replace("database.hcl", "tcp      = \"", "http = \"http://u:first@");
    team.shop.replace("database.hcl", "interval", "status = \"passing\" interval");
    team.apply("", 0);
    team.shop.replace("database.hcl", "status = \"passing\" ", "");
    team.shop.replace("database.hcl", "[\"primary\"]", "[\"primary\", \"v17\"]");
    team.shop.replace(
        "database.hcl",
        "http = \"http://u:first@",
        "header { Key = [\"hunter2\"] }\nhttp = \"http://u:hunter2@",
    );

    let plan = team.preview("", 2);
    let applied = team.apply(&format!("-values -format=json -expect={}", digest(&plan)), 0);
    assert!(!(plan + &applied).contains("hunter2") && applied.contains("\"Status\": \"done\""), "{applied}");
    assert_eq!(dig::ports(team.secure.servers[0].ip, "v17.shop-db").await, Some(vec![5432]));
    assert_eq!(team.get("/v1/health/checks/shop-db").await[0]["Definition"]["Header"]["Key"][0], "hunter2");

    team.shop.replace("database.hcl", "hunter2", "hunter3");
    let plan = team.preview("", 0);
    assert_has(&plan, &["are not compared"]);
    assert_has(&team.apply(&format!("-expect={}", digest(&plan)), 0), &["a secret changes", "Applied 1 change."]);

    team.shop.replace("database.hcl", "shop-db1", "ci");
    team.shop.remove("scope.hcl");
    assert_has(&team.shop.run(&team.agent, &team.secure.root, "apply", 1), &["database.hcl", "belongs to an agent"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_no_drift_and_pruning_spares_what_it_omits() {
    let team = Team::new().await;
    let root = &team.secure.root;
    team.apply("", 0);
    team.by_hand("intention create", "-meta=owner=shop a *");
    team.by_hand("services configure", "-min-available=1 shop-api");
    for key in ["t/a", "t/a/", "t/a/b", "t/"] {
        team.put(&format!("/v1/kv/{key}"), json!("text")).await;
    }
    team.by_hand("kv put", "-base64 t/binary /wAB");
    team.secure
        .admin_request("POST", "/v1/query", json!({"Name": "private", "Token": root, "Service": {"Service": "a"}}))
        .await;

    let export = Directory::new(&team.secure.cluster, "export");
    assert_has(&export.run(&team.agent, "", "export", 1), &["give a token"]);
    assert_has(&export.run(&team.agent, root, "export -owns=*/* -keys=t -keys=shop/", 0), &["prepared-query/private"]);
    assert_has(&export.run(&team.agent, root, "export", 1), &["name a new directory"]);
    assert_has(&export.run(&team.agent, root, "apply -dry-run -prune", 0), &["0 changes"]);

    export.remove("acl-role/shop-deployer.json");
    assert_has(
        &export.run(&team.agent, root, "apply -prune", 1),
        &["acl-role/shop-deployer cannot be deleted", "the token"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_owns_neither_hidden_objects_nor_the_keys_beside_a_lock() {
    let team = Team::new().await;
    let root = &team.secure.root;
    for name in ["shop-open", "shop-other", "shop-secret"] {
        team.put("/v1/config", json!({"Kind": "service-defaults", "Name": name})).await;
    }
    let rules = r#"service_prefix "" { policy = "read" } service "shop-secret" { policy = "deny" }"#;
    let token = team.secure.token("narrow", rules).await;
    let export = Directory::new(&team.secure.cluster, "narrow");
    assert_has(&export.run(&team.agent, &token, "export -owns=service-defaults/shop-*", 0), &["only the exported"]);
    assert_has(&export.run(&team.agent, root, "apply -dry-run -prune", 0), &["0 changes"]);
    export.remove("service-defaults/shop-open.json");
    assert_has(&export.run(&team.agent, root, "apply -dry-run -prune", 2), &["shop-open"]);

    let session = team.secure.admin_request("PUT", "/v1/session/create", json!({})).await;
    let session: Value = serde_json::from_str(&session).unwrap();
    team.put(&format!("/v1/kv/job/.lock?acquire={}", session["ID"].as_str().unwrap()), json!("")).await;
    Directory::new(&team.secure.cluster, "alone").run(&team.agent, root, "export -keys=job/", 0);
    team.put("/v1/kv/job/config/pool", json!(8)).await;
    let beside = Directory::new(&team.secure.cluster, "beside");
    assert_has(&beside.run(&team.agent, root, "export -keys=job/", 1), &["job/config/pool", "holds a lock"]);
}

#[tokio::test]
async fn a_readers_preview_does_not_report_a_hidden_key_as_drift() {
    let cluster = Cluster::new();
    let agent = agent_with_acls(&cluster).await;
    let directory = Directory::new(&cluster, "gateway");
    let certificate = json!({
        "Kind": "inline-certificate", "Name": "public", "Certificate": "-----BEGIN CERTIFICATE-----",
        "PrivateKey": "-----BEGIN PRIVATE KEY-----",
    });
    directory.put("certificate", &certificate);
    directory.put("reader", &json!({"Kind": "acl-policy", "Name": "reader", "Rules": r#"mesh = "read" acl = "read""#}));
    directory.run(&agent, ROOT, "apply", 0);

    let reader = "7e8f0c11-3c3c-4c3c-8c3c-3c3c3c3c3c3c";
    let create = ["acl", "token", "create", "-token", ROOT, "-policy-name=reader", "-secret", reader];
    assert_eq!(lictor(Some(&agent), &create).0, 0);
    assert_has(&directory.run(&agent, reader, "apply -dry-run", 0), &["its private key is not compared"]);

    directory.replace("certificate.json", "CERTIFICATE-----", "CERTIFICATE-----renewed");
    directory.run(&agent, reader, "apply -dry-run", 2);
}
