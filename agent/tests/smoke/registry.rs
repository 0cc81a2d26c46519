//! What a client agent of a production cluster accepts as registrations, and the names that they get.

use crate::support::cluster::{Agent, until};
use crate::support::dig;
use crate::support::endpoint::Endpoint;
use crate::support::production::Secure;
use serde_json::{Value, json};

const REGISTER: &str = "/v1/agent/service/register";

async fn wait_for_ports(agent: &Agent, name: &str, expected: &[u16]) {
    let what = format!("{name} has the ports {expected:?}");
    until(&what, async || {
        let mut ports = dig::ports(agent.ip, name).await?;
        ports.sort_unstable();
        (ports == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_switches_the_default_port_of_srv_names_off() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app").await;
    let token = secure.service_token("web").await;
    for instance in [
        json!({"Name": "web", "ID": "plain", "Port": 1}),
        json!({"Name": "web", "ID": "tagged", "Port": 2, "Tags": ["HTTP"]}),
        json!({"Name": "web", "ID": "named", "Ports": [{"Name": "tls", "Port": 3, "Default": true}, {"Name": "http", "Port": 4}]}),
    ] {
        secure.put(&client, &token, REGISTER, instance).await;
    }
    wait_for_ports(&client, "_sip._udp.web", &[1, 2, 3]).await;
    wait_for_ports(&client, "_http._tcp.web", &[2, 4]).await;
    secure.configure(&client, "dns.json", json!({"dns_config": {"srv_default_port": false}})).await;
    wait_for_ports(&client, "_sip._udp.web", &[]).await;
    wait_for_ports(&client, "_web._tcp.web", &[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_cannot_work_is_accepted_and_says_why() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app").await;
    let token = secure.service_token("db").await;
    let mistakes = [
        (json!({"tcp": "mysql://app:swordfish@127.0.0.1/shop"}), "must not have a password"),
        (json!({"tcp": "mysql://127.0.0.1/shop?password=swordfish"}), "only the parameter role"),
        (json!({"tcp": "mysql://127.0.0.1", "tcp_use_tls": true}), "does not apply"),
        (json!({"tcp": "mariadb://127.0.0.1", "expect": "a"}), "without a protocol"),
        (json!({"tcp": "amqp://app:swordfish@127.0.0.1"}), "must be host:port"),
        (json!({"tcp": ":1", "expect": format!("[{}]", "a".repeat(70_000))}), "longer than"),
    ];
    for (mut check, reason) in mistakes {
        check["interval"] = "1s".into();
        let service = |id| json!({"name": "db", "id": id, "token": token, "check": check});
        secure.configure(&client, "db.json", json!({"service": service("file")})).await;
        secure.put(&client, &token, REGISTER, service("http")).await;
        let checks = until(reason, async || {
            let (_, checks) = secure.send_request(&client, &token, "GET", "/v1/agent/checks", Value::Null).await;
            (checks.matches(reason).count() == 2).then_some(checks)
        })
        .await;
        assert!(!checks.contains("swordfish") && !checks.contains("passing"), "{checks}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_of_earlier_releases_are_accepted_within_a_team() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app").await;
    let db = secure.service_token("db").await;
    let web = secure.service_token("web").await;
    let node = json!({"Node": "ext", "Address": "10.0.0.1", "Service": {"Service": "db", "ID": "db-1"}});
    secure.admin_request("PUT", "/v1/catalog/register", node).await;
    let external = |id: &str, definition: Value| {
        let check = json!({"CheckID": id, "ServiceID": "db-1", "Definition": definition});
        json!({"Node": "ext", "SkipNodeUpdate": true, "Check": check})
    };
    let local = |id: &str| json!({"Name": "db", "ID": "db-1", "Check": {"CheckID": id, "TTL": "1h"}});
    let defaults =
        json!({"Kind": "service-defaults", "Name": "db", "Meta": {"lictor-owner": "a", "lictor-reporters": "*"}});
    for (token, path, body, expected) in [
        (&db, "/v1/config", defaults, 200),
        (&db, "/v1/catalog/register", external("a", json!({"TCP": "tcp://10.0.0.1:1"})), 200),
        (&db, "/v1/catalog/register", external("_service_maintenance:db", Value::Null), 200),
        (&db, "/v1/catalog/register", external("_Service_maintenance:web", Value::Null), 403),
        (&db, "/v1/catalog/register", external("_node_maintenance", Value::Null), 403),
        (&db, REGISTER, local("_service_maintenance:db"), 200),
        (&db, REGISTER, local("_Service_maintenance:web"), 403),
        (&db, REGISTER, local("_node_maintenance"), 403),
        (&web, REGISTER, json!({"Name": "web", "ID": "db"}), 200),
        (&web, "/v1/agent/service/maintenance/db?enable=false", Value::Null, 403),
        (&db, REGISTER, local("_service_maintenance:db"), 403),
        (&secure.root, "/v1/agent/service/maintenance/db?enable=true", Value::Null, 200),
        (&web, "/v1/agent/service/maintenance/db?enable=false", Value::Null, 200),
        (&web, REGISTER, json!({"Name": "web", "ID": "line\n"}), 200),
        (&web, "/v1/agent/service/deregister/line%0A", Value::Null, 200),
    ] {
        let (status, text) = secure.send_request(&client, token, "PUT", path, body.clone()).await;
        assert_eq!(status, expected, "{path} {body}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_whose_token_is_deleted_leaves_dns_and_returns() {
    let secure = Secure::new(1).await;
    let server = &secure.servers[0];
    let client = secure.client(4, "app").await;
    let token =
        secure.admin_request("PUT", "/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "web"}]})).await;
    let token: Value = serde_json::from_str(&token).unwrap();
    let endpoint = Endpoint::start(client.ip).await;
    let check = json!({"HTTP": format!("http://{}", endpoint.address), "Interval": "1s"});
    secure
        .put(&client, token["SecretID"].as_str().unwrap(), REGISTER, json!({"Name": "web", "Port": 1, "Check": check}))
        .await;
    wait_for_ports(server, "web", &[1]).await;

    secure
        .admin_request("DELETE", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), Value::Null)
        .await;
    for (status, ports) in [(503, &[][..]), (200, &[1])] {
        endpoint.answers(status);
        wait_for_ports(server, "web", ports).await;
        wait_for_ports(&client, "web", ports).await;
    }
    until("the trouble", async || {
        secure
            .admin_request("GET", "/v1/health/troubles", Value::Null)
            .await
            .contains("registration-refused")
            .then_some(())
    })
    .await;

    // Only an agent's sync may do this with the permission for its node.
    let node_token = secure.token("node", r#"node "app" { policy = "write" }"#).await;
    let check = json!({"CheckID": "_service_maintenance:web", "Name": "Service Maintenance Mode", "Type": "maintenance", "ServiceID": "web"});
    let body = json!({"Node": "app", "SkipNodeUpdate": true, "Check": check});
    assert_eq!(secure.send_request(&client, &node_token, "PUT", "/v1/catalog/register", body).await.0, 403);
}
