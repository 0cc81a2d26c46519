//! Service discovery in a production cluster.

use crate::support::cluster::{Agent, lictor, until};
use crate::support::dig;
use crate::support::production::Secure;
use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use std::net::TcpListener;

const SHOP_PORT: u16 = 7000;
const WEB_PORTS: [u16; 8] = [7001, 7002, 7003, 7004, 7005, 7006, 7007, 7008];

/// Waits until SRV queries at each agent return exactly these ports.
async fn expect_ports(agents: &[Agent], service: &str, ports: &[u16]) {
    for agent in agents {
        let what = format!("{service} on {ports:?} at {}", agent.name);
        until(&what, async || dig::ports(agent.ip, service).await.filter(|found| found == ports)).await;
    }
}

/// Two client agents: the first has `web`, registered over HTTP, and the second `shop`, defined in a file.
struct Workload {
    clients: [Agent; 2],
    web_token: String,
    shop: Option<TcpListener>,
}

impl Workload {
    async fn start(secure: &Secure) -> Self {
        let clients = [secure.client(4, "app1").await, secure.client(5, "app2").await];
        let web_token = secure.service_token("web").await;
        for port in WEB_PORTS {
            let check = json!({"TTL": "1h"});
            let web = json!({"Name": "web", "ID": format!("web{port}"), "Port": port, "Check": check});
            secure.put(&clients[0], &web_token, "/v1/agent/service/register", web).await;
            secure.put(&clients[0], &web_token, &format!("/v1/agent/check/pass/service:web{port}"), Value::Null).await;
        }
        let listener = TcpListener::bind((clients[1].ip, SHOP_PORT)).unwrap();
        let check = json!({"tcp": listener.local_addr().unwrap(), "interval": "1s"});
        let shop =
            json!({"name": "shop", "port": SHOP_PORT, "token": secure.service_token("shop").await, "check": check});
        secure.configure(&clients[1], "shop.json", json!({"service": shop})).await;
        Self { clients, web_token, shop: Some(listener) }
    }

    /// Starts or stops one instance of each service, and waits until DNS shows that.
    async fn set_health(&mut self, secure: &Secure, healthy: bool) {
        self.shop = healthy.then(|| TcpListener::bind((self.clients[1].ip, SHOP_PORT)).unwrap());
        let path = format!("/v1/agent/check/{}/service:web{}", if healthy { "pass" } else { "fail" }, WEB_PORTS[0]);
        secure.put(&self.clients[0], &self.web_token, &path, Value::Null).await;
        self.expect_health(healthy).await;
    }

    async fn expect_health(&self, healthy: bool) {
        let failed = usize::from(!healthy);
        expect_ports(&self.clients, "web", &WEB_PORTS[failed..]).await;
        expect_ports(&self.clients, "shop", &[SHOP_PORT][failed..]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_fail_and_return_through_a_rolling_restart() {
    let mut secure = Secure::new(3).await;
    let mut workload = Workload::start(&secure).await;
    workload.expect_health(true).await;
    for server in 0..secure.servers.len() {
        secure.servers[server].stop().await;
        workload.set_health(&secure, false).await;
        secure.servers[server].start();
        secure.healthy().await;
        workload.set_health(&secure, true).await;
    }
    for (client, service) in ["web", "shop"].into_iter().enumerate() {
        workload.clients[client].stop().await;
        expect_ports(std::slice::from_ref(&workload.clients[1 - client]), service, &[]).await;
        workload.clients[client].start();
        workload.expect_health(true).await;
        workload.set_health(&secure, false).await;
        workload.set_health(&secure, true).await;
    }
    for client in &workload.clients {
        assert!(!client.log().contains("lacks permission"), "{} asks for a wider token", client.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_service_is_logged_and_registered_once_it_has_a_token() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app1").await;
    let check = json!({"ttl": "1h", "status": "passing"});
    secure
        .configure(&client, "shop.json", json!({"service": {"name": "shop", "port": SHOP_PORT, "check": check}}))
        .await;
    let warning = until("a warning", async || {
        client.log().lines().find(|line| line.contains("anti-entropy could not write service")).map(str::to_owned)
    })
    .await;
    assert!(warning.contains("'service:write'") && warning.contains("config_file_service_registration"), "{warning}");
    let tokens = json!({"config_file_service_registration": secure.service_token("shop").await});
    secure.configure(&client, "token.json", json!({"acl": {"tokens": tokens}})).await;
    expect_ports(std::slice::from_ref(&client), "shop", &[SHOP_PORT]).await;
    assert!(!client.log().contains("need a restart"));
}

fn snapshot(secure: &Secure, action: &str, arguments: &[&str]) {
    let token = format!("-token={}", secure.root);
    let (code, _, error) = lictor(Some(&secure.servers[0]), &[&["snapshot", action, &token], arguments].concat());
    assert_eq!(code, 0, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_into_a_new_cluster_keeps_its_configured_tokens_and_drops_the_others() {
    const RULES: &str = r#"key "origin" { policy = "read" }"#;
    let mut old = Secure::new(1).await;
    let restored = old.token("reader", RULES).await;
    old.admin_request("PUT", "/v1/kv/origin", json!(1)).await;
    let external =
        json!({"Node": "external", "Address": old.cluster.ip(9), "Service": {"Service": "shop", "Port": SHOP_PORT}});
    old.admin_request("PUT", "/v1/catalog/register", external).await;
    let backup = old.cluster.dir.join("backup").display().to_string();
    snapshot(&old, "save", &[&backup]);
    old.servers.clear();

    let new = Secure::new(3).await;
    let removed = new.token("reader", RULES).await;
    new.admin_request("PUT", "/v1/kv/origin", json!(2)).await;
    let read = async |server: &Agent, token: &str| {
        new.send_request(server, token, "GET", "/v1/kv/origin?raw&stale", Value::Null).await
    };
    // Each server caches the token.
    for server in &new.servers {
        until("the new key", async || (read(server, &removed).await.1 == "2").then_some(())).await;
    }
    snapshot(&new, "restore", &[&backup]);
    for server in &new.servers {
        until("the restored token", async || (read(server, &restored).await.1 == "1").then_some(())).await;
        assert_eq!(read(server, &removed).await.0, 403);
        until("the management token", async || (read(server, &new.root).await.1 == "1").then_some(())).await;
    }
    // These queries need the configured DNS token, and the removal needs the agent token.
    expect_ports(&new.servers, "shop", &[SHOP_PORT]).await;
    new.admin_request("PUT", "/v1/agent/service/register", json!({"Name": "web", "Port": WEB_PORTS[0]})).await;
    expect_ports(&new.servers, "web", &WEB_PORTS[..1]).await;
    new.admin_request("PUT", "/v1/agent/service/deregister/web", Value::Null).await;
    expect_ports(&new.servers, "web", &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_agent_undoes_what_a_whole_restore_did_to_its_services_and_drops_cached_tokens() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app1").await;
    let token = secure.service_token("web").await;
    let register = "/v1/agent/service/register";
    secure.put(&client, &token, register, json!({"Name": "web", "Port": WEB_PORTS[0]})).await;
    expect_ports(&secure.servers, "web", &WEB_PORTS[..1]).await;
    let backup = secure.cluster.dir.join("backup").display().to_string();
    snapshot(&secure, "save", &[&backup]);
    secure.put(&client, &token, register, json!({"Name": "web", "Port": WEB_PORTS[1]})).await;
    let removed = secure.service_token("shop").await;
    let status = async || secure.send_request(&client, &removed, "GET", "/v1/agent/services", Value::Null).await.0;
    assert_eq!(status().await, 200);

    snapshot(&secure, "restore", &["-whole", &backup]);
    expect_ports(&secure.servers, "web", &WEB_PORTS[1..2]).await;
    until("the removed token to be refused", async || (status().await == 403).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_is_another_service_follows_that_service_on_every_agent() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app1").await;
    let register = async |name: &str, address: &str| {
        let body =
            json!({"Node": name, "Address": secure.cluster.ip(9), "Service": {"Service": name, "Address": address}});
        secure.admin_request("PUT", "/v1/catalog/register", body).await;
    };
    register("db", "postgres.service.consul").await;
    for address in ["192.0.2.1", "192.0.2.2"] {
        register("postgres", address).await;
        for agent in [&client, &secure.servers[0]] {
            until(&format!("{address} at {}", agent.name), async || {
                let response = dig::udp(agent.ip, "db.service.consul", RecordType::A).await?;
                (response.answers.last()?.data.to_string() == address).then_some(())
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocking_query_without_permission_is_refused_through_a_client_agent() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app1").await;
    let token = secure.service_token("web").await;
    assert_eq!(secure.send_request(&client, &token, "GET", "/v1/kv/secret?index=1000000", Value::Null).await.0, 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_down_policy_of_a_client_agent_decides_stale_reads_without_a_leader() {
    let mut secure = Secure::new(3).await;
    let lenient = secure.client(4, "app1").await;
    let mut strict = secure.client(5, "app2").await;
    secure.configure(&strict, "acl.json", json!({"acl": {"down_policy": "deny", "token_ttl": "1s"}})).await;
    strict.stop().await;
    strict.start();
    let token = secure.service_token("web").await;
    let status = async |secure: &Secure, agent: &Agent| {
        let request = secure.cluster.http.get(agent.url("/v1/catalog/nodes?stale")).bearer_auth(&token);
        request.send().await.ok().map(|response| response.status().as_u16())
    };
    until("a read with a leader", async || status(&secure, &strict).await.filter(|code| *code == 200)).await;
    secure.healthy().await;
    secure.servers[1..].iter_mut().for_each(Agent::kill);
    until("a refusal", async || status(&secure, &strict).await.filter(|code| *code == 403)).await;
    assert_eq!(status(&secure, &lenient).await, Some(200));
}
