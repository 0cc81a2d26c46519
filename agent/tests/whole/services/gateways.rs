//! Gateways, scrapers, resolvers and deregistrations at a client agent of a production cluster.

use crate::support::cluster::{Agent, lictor, until};
use crate::support::dig;
use crate::support::production::Secure;
use crate::support::schedule::run_alone;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

const REGISTER: &str = "/v1/agent/service/register";
const READ_ALL: &str = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;

/// The index of a read. `target` has a query string.
async fn index(secure: &Secure, agent: &Agent, token: &str, target: &str) -> u64 {
    let response = secure.cluster.http.get(agent.url(target)).header("x-consul-token", token).send().await.unwrap();
    response.headers()["x-consul-index"].to_str().unwrap().parse().unwrap()
}

/// APISIX watches the list of services, and reads the instances again when its index rises.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_of_the_list_of_services_hear_that_an_instance_has_moved() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client").await;
    let rules = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let narrow = secure.token("gateway", rules).await;
    let index = async |token: &str, options: &str| {
        index(&secure, &client, token, &format!("/v1/catalog/services?{options}")).await
    };
    let mut port = 8000;
    for token in [&secure.root, &narrow] {
        for options in ["", "stale", "cached", "node-meta=consul-network-segment:", "filter=ServiceName==web"] {
            let mut register = async || {
                port += 1;
                secure
                    .put(&client, &secure.root, "/v1/agent/service/register", json!({"Name": "web", "Port": port}))
                    .await;
                until("the new port", async || {
                    let instances = secure.admin_request("GET", "/v1/catalog/service/web", Value::Null).await;
                    instances.contains(&format!(":{port}")).then_some(())
                })
                .await;
            };
            register().await;
            let current = index(token, if options.starts_with(['s', 'c']) { "" } else { options }).await;
            let waiting = format!("{options}&index={current}&wait=5m");
            let moved = async {
                // So that the query waits before the change.
                index(token, &format!("{options}&index={current}&wait=200ms")).await;
                register().await;
            };
            let (woken, ()) = tokio::join!(index(token, &waiting), moved);
            assert!(woken > current, "{options}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_gateway_and_scraper_is_woken_by_the_changes_that_it_acts_on() {
    // APISIX and Traefik watch both lists, and Fabio the second. Prometheus and vmagent watch the first, and each service.
    const LIST: &str = "/v1/catalog/services?stale";
    const CHECKS: &str = "/v1/health/state/any?consistent";
    const WEB: &str = "/v1/health/service/web?stale";
    const OTHER: &str = "/v1/health/service/other?stale";
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client").await;
    let token = secure.token("gateway", READ_ALL).await;
    let web = |address: &str, port: u16, tag: &str, status: &str| {
        let check = json!({"Name": "alive", "ServiceID": "web", "Status": status});
        json!({"Node": "a", "Address": address, "Service": {"Service": "web", "Port": port, "Tags": [tag]}, "Check": check})
    };
    let other = json!({"Node": "b", "Address": "192.0.2.9", "Service": {"Service": "other"}});
    secure.admin_request("PUT", "/v1/catalog/register", other).await;
    let other_index = index(&secure, &client, &token, OTHER).await;
    for (change, path, body, woken) in [
        ("a registration", "register", web("192.0.2.1", 80, "a", "passing"), &[LIST, CHECKS, WEB][..]),
        ("a port", "register", web("192.0.2.1", 81, "a", "passing"), &[LIST, WEB]),
        ("the node's address", "register", web("192.0.2.2", 81, "a", "passing"), &[LIST, WEB]),
        ("a tag", "register", web("192.0.2.2", 81, "b", "passing"), &[LIST, CHECKS, WEB]),
        ("a failure", "register", web("192.0.2.2", 81, "b", "critical"), &[CHECKS, WEB]),
        ("a deregistration", "deregister", json!({"Node": "a", "ServiceID": "web"}), &[LIST, CHECKS, WEB]),
    ] {
        let mut watchers = Vec::new();
        for target in woken {
            let current = index(&secure, &client, &token, target).await;
            let secure = &secure;
            let client = &client;
            let token = &token;
            watchers.push(async move {
                let next = index(secure, client, token, &format!("{target}&index={current}&wait=5m")).await;
                assert!(next > current, "{change}: {target}");
            });
        }
        let write = async {
            // This also gives the watchers time to wait.
            let unchanged = index(&secure, &client, &token, &format!("{OTHER}&index={other_index}&wait=200ms")).await;
            assert_eq!(unchanged, other_index, "before {change}");
            secure.admin_request("PUT", &format!("/v1/catalog/{path}"), body).await;
        };
        tokio::join!(futures_util::future::join_all(watchers), write);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scraper_leaves_room_for_heartbeats_until_a_limit_is_configured() {
    run_alone();
    lictor_runtime::os::open_files::OpenFiles::raise();
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client").await;
    let reader = secure.token("scraper", READ_ALL).await;
    let writer = secure.service_token("web").await;
    // Until some service has been removed, every registration raises the index of the missing ones.
    secure
        .admin_request("PUT", "/v1/catalog/register", json!({"Node": "a", "Address": "a", "Service": {"Service": "a"}}))
        .await;
    secure.admin_request("PUT", "/v1/catalog/deregister", json!({"Node": "a"})).await;
    let current = index(&secure, &client, &reader, "/v1/health/service/s0?stale").await;
    let mut watchers = Vec::new();
    for service in 0..2000 {
        let mut stream = TcpStream::connect((client.ip, 8500)).await.unwrap();
        let target = format!("/v1/health/service/s{service}?stale&index={current}&wait=5m");
        let request = format!("GET {target} HTTP/1.1\r\nHost: a\r\nX-Consul-Token: {reader}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        watchers.push(stream);
    }
    let register = format!("-token={writer}");
    let register = || lictor(Some(&client), &["services", "register", "-name=web", &register]);
    assert_eq!(register().0, 0);
    assert!(watchers.iter().all(|stream| stream.try_read(&mut [0]).is_err()), "all of them wait");
    assert!(!client.log().contains("http_max_conns_per_client"));

    drop(watchers);
    secure.configure(&client, "limit.json", json!({"limits": {"http_max_conns_per_client": 1}})).await;
    let _watcher = TcpStream::connect((client.ip, 8500)).await.unwrap();
    let (_, _, error) = register();
    assert!(
        error.contains("http_max_conns_per_client") && client.log().contains("http_max_conns_per_client"),
        "{error}"
    );
    until("the condition", async || {
        secure.admin_request("GET", "/v1/health/troubles", Value::Null).await.contains("connection-limit").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invited_agent_answers_from_all_it_knows_after_a_clean_stop() {
    const SECRET: &str = "Bearer hunter2";
    let mut secure = Secure::new(1).await;
    let mut client = secure.client(4, "client").await;
    let check = json!({"Name": "up", "ServiceID": "db", "Status": "passing",
        "Definition": {"HTTP": "http://192.0.2.1/", "Header": {"Authorization": [SECRET]}}});
    let db = json!({"Node": "a", "Address": "192.0.2.1", "Service": {"Service": "db", "Port": 1}, "Check": check});
    secure.admin_request("PUT", "/v1/catalog/register", db).await;
    let own = json!({"Name": "own", "Address": "192.0.2.2", "Check": {"TTL": "1h", "Status": "passing"}});
    secure.put(&client, &secure.service_token("own").await, REGISTER, own).await;
    until("the service", async || dig::ports(client.ip, "db").await.filter(|ports| *ports == [1])).await;
    assert_eq!(dig::resolve(client.ip, "db.node.consul", RecordType::A).await.unwrap().0, ResponseCode::NXDomain);
    // An agent learns what its DNS token permits within a few seconds of its start.
    until("the saved permissions", async || {
        // Each attempt restarts the agent, so it needs time to learn them first.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        client.stop().await;
        let is_saved = client.dir.join("dns-permissions").exists();
        if is_saved {
            secure.servers[0].kill();
        }
        client.start();
        is_saved.then_some(())
    })
    .await;

    let file = std::fs::read(client.dir.join("parts")).unwrap();
    assert!(!String::from_utf8_lossy(&file).contains(SECRET));
    for (name, code, addresses) in [
        ("db.service.consul", ResponseCode::NoError, &["192.0.2.1"][..]),
        ("a.node.dc1.consul", ResponseCode::NoError, &["192.0.2.1"]),
        ("own.service.consul", ResponseCode::NoError, &["192.0.2.2"]),
        ("db.node.consul", ResponseCode::NXDomain, &[]),
        ("other.service.consul", ResponseCode::ServFail, &[]),
    ] {
        let found = until(name, async || dig::resolve(client.ip, name, RecordType::A).await).await;
        assert_eq!(found, (code, Vec::from_iter(addresses.iter().map(ToString::to_string))), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_is_deregistered_through_another_agent() {
    let secure = Secure::new(1).await;
    let owner = secure.client(4, "owner").await;
    let other = secure.client(5, "other").await;
    let token = secure.token("web", &format!(r#"service "web" {{ policy = "write" }} {READ_ALL}"#)).await;
    secure.put(&owner, &token, REGISTER, json!({"Name": "web", "ID": "web/1", "Port": 1})).await;
    let from_file = json!({"service": {"name": "web", "id": "web-2", "port": 2, "token": token}});
    secure.configure(&owner, "web.json", from_file).await;
    let external = json!({"Node": "external", "Address": "192.0.2.1", "Service": {"Service": "web", "Port": 3}});
    secure.admin_request("PUT", "/v1/catalog/register", external).await;
    until("all instances", async || dig::ports(other.ip, "web").await.filter(|ports| *ports == [1, 2, 3])).await;

    let token = format!("-token={token}");
    for (flags, expected) in [
        (&["-id=web/1"][..], "registered on node \"owner\""),
        (&["-id=web/1", "-node=external"], "has no instance with the ID"),
        (&["-id=web-2", "-node=owner"], "defined in a configuration file"),
        (&["-id=web/1", "-node=owner"], "Deregistered service: web/1"),
        (&["-id=web", "-node=external"], "Deregistered service: web"),
    ] {
        let (code, output, error) = lictor(Some(&other), &[&["services", "deregister", &token], flags].concat());
        let text = output + &error;
        assert!(text.contains(expected) && (code == 0) == expected.starts_with("Deregistered"), "{flags:?}: {text}");
    }
    let (_, services) = secure.send_request(&owner, &secure.root, "GET", "/v1/agent/services", Value::Null).await;
    assert!(services.contains("web-2") && !services.contains("web/1"), "{services}");
    assert_eq!(secure.admin_request("GET", "/v1/health/checks/web", Value::Null).await, "[]");
    until("one instance", async || dig::ports(other.ip, "web").await.filter(|ports| *ports == [2])).await;

    let check = json!({"CheckID": "serfHealth", "Status": "critical"});
    let failed = json!({"Node": "failed", "Address": "192.0.2.2", "Service": {"Service": "web"}, "Check": check});
    secure.admin_request("PUT", "/v1/catalog/register", failed).await;
    let (code, _, warning) = lictor(Some(&other), &["services", "deregister", &token, "-id=web", "-node=failed"]);
    assert!(code == 0 && warning.contains("If it returns"), "{warning}");
}
