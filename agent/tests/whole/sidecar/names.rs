//! `-http-proxy` in a production cluster, through a client agent. `.ci/by-name/run` has further clients.

use super::Sidecar;
use super::traffic::{Load, RULES, at, web_becomes};
use crate::support::cluster::{Agent, LICTOR, require, until, write};
use crate::support::production::Secure;
use nix::sys::signal::Signal::SIGTERM;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Prints the bodies that it gets, until there were two different ones: by absolute targets, and then in one tunnel.
const PYTHON_CLIENT: &str = "
import http.client, os, urllib.request
tunnel = http.client.HTTPConnection(os.environ['http_proxy'].removeprefix('http://'))
tunnel.set_tunnel('web.service.consul')
def in_tunnel():
    tunnel.request('GET', '/')
    tunnel.auto_open = False
    return tunnel.getresponse()
for get in lambda: urllib.request.urlopen('http://web.service.consul/'), in_tunnel:
    seen = set()
    while len(seen) < 2:
        seen.add(get().read().decode())
    print(*sorted(seen))
";

pub(super) fn client(proxy: Ipv4Addr) -> reqwest::Client {
    let proxy = reqwest::Proxy::http(format!("http://{proxy}:4140")).unwrap();
    reqwest::Client::builder().proxy(proxy).timeout(Duration::from_secs(30)).build().unwrap()
}

/// Waits for a response with this status and text.
pub(super) async fn responds(client: &reqwest::Client, target: &str, status: u16, text: &str) {
    until(&format!("{status} with {text:?} for {target}"), async || {
        let response = client.get(format!("http://{target}")).send().await.ok()?;
        (response.status() == status && response.text().await.ok()?.contains(text)).then_some(())
    })
    .await;
}

/// Python's `http.server` on a random port. It responds with its address, and has the tag `tHOST`.
fn web(secure: &Secure, agent: &Agent, token: &str, host: u8) -> Sidecar {
    let ip = secure.cluster.ip(host).to_string();
    let port = TcpListener::bind((&*ip, 0)).unwrap().local_addr().unwrap().port();
    std::fs::create_dir(secure.cluster.dir.join(&ip)).unwrap();
    write(&secure.cluster.dir.join(&ip).join("index.html"), &ip);
    let flags = format!("{} -token={token} -name=web -address={ip} -port={port} -tag=t{host} -drain=2s", at(agent));
    // With its default backlog of 5, a burst would lose connections.
    let server = "import runpy, socketserver; socketserver.TCPServer.request_queue_size = 512; runpy.run_module('http.server', run_name='__main__')";
    Sidecar::start(&secure.cluster, &flags, &["python3", "-c", server, "-b", &ip, "-d", &ip, &port.to_string()])
}

/// The output of a program that gets no setting but those of its sidecar.
async fn output(secure: &Secure, flags: &str, program: &[&str]) -> String {
    let mut command = Command::new(LICTOR);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command.args(["sidecar", "-http-proxy=0"]).args(flags.split(' ')).arg("--").args(program);
    let mut sidecar = Sidecar::spawn(&secure.cluster, command);
    assert_eq!(sidecar.exit_code().await, 0, "{}", sidecar.stderr());
    sidecar.stdout()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs curl and Python: install them, and pass --ignored"]
async fn curl_and_python_call_a_service_by_name_and_a_deploy_fails_no_request() {
    require("curl");
    require("python3");
    let secure = Secure::new(1).await;
    let agent = secure.client(11, "a").await;
    let writer = secure.service_token("web").await;
    let reader = secure.token("reader", &format!(r#"{RULES} service "consul" {{ policy = "read" }}"#)).await;
    let flags = format!("{} -token={reader}", at(&agent));
    let mut old = Vec::from([21, 22].map(|host| web(&secure, &agent, &writer, host)));
    let [server, proxy, first, second] = [1, 20, 21, 22].map(|host| secure.cluster.ip(host));

    let waiting = format!("{flags} -wait-for=t21.web -wait-for=t22.web -wait-for=web");
    let urls = [
        "t21.web.service.consul",
        "T22.WEB.service.consul.",
        "consul.service.dc1.consul:8500/v1/status/leader",
        &format!("{}:8500/v1/status/leader", agent.ip),
    ];
    for curl in [["curl", "-fsS"], ["curl", "-fsSp"]] {
        let printed = output(&secure, &waiting, &[&curl[..], &urls].concat()).await;
        assert_eq!(printed.replace('\n', ""), format!(r#"{first}{second}"{server}:8300""{server}:8300""#));
    }
    let curl = ["curl", "-fsS", "t21.web.service.corp"];
    assert_eq!(output(&secure, &format!("{waiting} -domain=corp."), &curl).await, first.to_string());
    assert_eq!(
        output(&secure, &waiting, &["python3", "-c", PYTHON_CLIENT]).await,
        format!("{first} {second}\n").repeat(2)
    );

    old.push(web(&secure, &agent, &writer, 23));
    let _proxy = Sidecar::start(&secure.cluster, &format!("{flags} -http-proxy={proxy}:4140"), &[]);
    responds(&client(proxy), "web.service.consul", 200, "").await;
    let load = Load::start(client(proxy), "http://web.service.consul/".to_owned());
    let mut new = Vec::new();
    for (mut old, host) in old.into_iter().zip(24..) {
        new.push(web(&secure, &agent, &writer, host));
        web_becomes(&secure, &["passing"; 4]).await;
        old.signal(SIGTERM);
        old.exit_code().await;
    }
    load.reaches(&secure, &[24, 25, 26]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_says_why_a_name_fails_and_a_used_name_survives_outages() {
    let mut secure = Secure::new(1).await;
    let [agent_ip, proxy] = [11, 20].map(|host| secure.cluster.ip(host));
    let token = secure.cluster.dir.join("token");
    write(&token, &secure.token("narrow", r#"service "web" { policy = "read" }"#).await);
    let flags = format!("-http-addr={agent_ip}:8500 -token-file=token -http-proxy={proxy}:4140 -metrics={proxy}:9100");
    let _proxy = Sidecar::start(&secure.cluster, &flags, &[]);
    let client = &client(proxy);
    let web = "web.service.consul/metrics";
    responds(client, web, 503, "cannot be looked up").await;

    let mut agent = secure.client(11, "a").await;
    responds(client, web, 503, "none is registered").await;
    responds(client, "db.service.consul", 403, r#"service "db" { policy = "read" }"#).await;
    responds(client, "web.service.dc9.consul", 503, "No path to datacenter").await;
    // The sidecar's own metrics serve as the instance.
    let service = json!({"Name": "web", "Address": proxy, "Port": 9100, "Check": {"TTL": "1h"}});
    secure.put(&agent, &secure.root, "/v1/agent/service/register", service).await;
    responds(client, web, 403, r#"node_prefix "" { policy = "read" }"#).await;
    write(&token, &secure.token("reader", RULES).await);
    responds(client, web, 503, "1 critical").await;
    secure.put(&agent, &secure.root, "/v1/agent/check/pass/service:web", json!({})).await;
    responds(client, web, 200, r#"discovery_up{upstream="web",port="4140"} 1"#).await;

    secure.servers[0].kill();
    responds(client, web, 200, r#"discovery_up{upstream="web",port="4140"} 0"#).await;
    agent.kill();
    responds(client, "new.service.consul", 503, "cannot be looked up").await;
    assert_eq!(client.get(format!("http://{web}")).send().await.unwrap().status(), 200);
}

/// For requests that must keep the case of their host.
async fn raw_get(proxy: Ipv4Addr, host: &str, headers: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect((proxy, 4140)).await.unwrap();
    stream.write_all(format!("GET http://{host}/metrics HTTP/1.0\r\n{headers}\r\n").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_leads_only_to_its_own_instances_and_403_means_the_token() {
    let secure = Secure::new(1).await;
    let agent = secure.client(11, "a").await;
    let [proxy, elsewhere] = [20, 21].map(|host| secure.cluster.ip(host));
    let rules = r#"service "Shop" { policy = "read" } node_prefix "" { policy = "read" }"#;
    secure.admin_request("PUT", "/v1/acl/policy", json!({"Name": "shop", "Rules": rules})).await;
    let token = secure.admin_request("PUT", "/v1/acl/token", json!({"Policies": [{"Name": "shop"}]})).await;
    let token: Value = serde_json::from_str(&token).unwrap();
    let [secret, accessor] = ["SecretID", "AccessorID"].map(|field| token[field].as_str().unwrap());
    let flags = format!("{} -token={secret} -http-proxy={proxy}:4140 -metrics={proxy}:9100", at(&agent));
    let _proxy = Sidecar::start(&secure.cluster, &flags, &[]);
    let client = &client(proxy);
    responds(client, "db.service.consul", 403, "").await;
    assert!(raw_get(proxy, "Shop.service.consul", "").await.contains("none is registered"));

    // The sidecar's own metrics serve as the instance.
    let register = async |service| secure.put(&agent, &secure.root, "/v1/agent/service/register", service).await;
    let ports = |port| json!([{"Name": "main", "Port": 9000, "Default": true}, {"Name": "admin", "Port": port}]);
    register(json!({"Name": "Shop", "ID": "a", "Address": proxy, "Ports": ports(9100)})).await;
    responds(client, "shop.service.admin.port.consul/metrics", 200, "discovery_up").await;
    responds(client, "shop.service.none.port.consul", 503, "1 at another port").await;
    responds(client, "v2.shop.service.consul", 503, "none is registered").await;
    // The denial of this spelling, from before the registration, is cached for a moment.
    responds(client, "shop.service.consul:9100/metrics", 200, "discovery_up").await;
    assert!(raw_get(proxy, "shop.service.consul:9100", "Forwarded: for=a\r\n").await.contains("discovery_up"));

    register(json!({"Name": "Shop", "ID": "a", "Address": proxy, "Port": 9001})).await;
    for (field, value) in [("Ports", ports(9100)), ("Port", json!(9100))] {
        register(json!({"Name": "Shop", "ID": "b", "Address": elsewhere, field: value, "Check": {"TTL": "1h"}})).await;
        responds(client, "shop.service.consul:9100/metrics", 503, "1 at another port, 1 critical").await;
    }

    secure.admin_request("DELETE", &format!("/v1/acl/token/{accessor}"), Value::Null).await;
    register(json!({"Name": "Shop", "ID": "a", "Address": proxy, "Port": 9002})).await;
    responds(client, "shop.service.consul", 403, "ACL not found").await;
}
