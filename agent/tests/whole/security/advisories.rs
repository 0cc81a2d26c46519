//! Advisories about similar systems, each with what must hold here and its test. Some have tests elsewhere: bodies without bounds
//! in `bad_input`, leaked secrets and routes without permissions in `access` and `openapi`, input that stops a decoder in
//! `malformed`.

use crate::support::cluster::raw;
use crate::support::production::Secure;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use lictor_api::rpc::{self, SettingsRequest};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, UdpSocket};

macro_rules! advisories {
    ($($advisory:literal $lesson:literal $holds:ident;)*) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn advisories_about_similar_systems_do_not_apply() {
            let secure = Secure::new(1).await;
            $(
                eprintln!("{}: {}", $advisory, $lesson);
                $holds(&secure).await;
            )*
        }
    };
}

advisories! {
    "CVE-2018-19653" "agents that must have certificates are not heard in plain text" plain_text;
    "CVE-2019-9764, CVE-2021-37219" "an agent's certificate opens no way into consensus" agents_certificate;
    "CVE-2022-40716" "an agent that asks for a server's name is no server" name_of_its_choice;
    "CVE-2021-41803" "an agent's name cannot change the condition that it is put into" condition;
    "CVE-2019-8336" "what is shown in place of a secret is no token" hidden_secret;
    "CVE-2020-28053" "who may change the operator's settings sees no private key" private_key;
    "CVE-2019-12291" "a prefix is deleted only if all its keys may be" whole_prefix;
    "CVE-2021-38698" "a transaction may do what the single calls may" transaction;
    "CVE-2020-12797" "a policy counts everywhere as soon as it has changed" changed_policy;
    "CVE-2024-10005, CVE-2024-10006" "rights are those of the key that is read, however its path is written" other_paths;
    "CVE-2025-11392" "a key is never a path of the file system" key_with_dots;
    "CVE-2020-25864, CVE-2024-10086" "a browser does not run what a key holds" raw_value;
    "CVE-2026-2808" "the configuration of an auth method names no file" file_of_a_method;
    "CVE-2018-16886 (etcd)" "a client certificate alone gives no right" certificate_alone;
    "CVE-2026-33413 (etcd)" "a read that waits ends with its token" waiting_read;
    "script checks" "a program cannot be registered over HTTP unless that is allowed" script;
    "CVE-2020-7219" "a connection that never begins TLS is closed" silent_client;
    "RUSTSEC-2023-0041 (trust-dns)" "an answer is not answered" answer_to_an_answer;
}

async fn plain_text(secure: &Secure) {
    let client = reqwest::Client::builder().no_proxy().http2_prior_knowledge().build().unwrap();
    let answer = client.post(format!("http://{}:8300/hello", secure.servers[0].ip)).send().await.unwrap();
    assert_eq!(answer.status(), 403);
    assert!(answer.text().await.unwrap().contains("certificate of its CA"));
}

async fn agents_certificate(secure: &Secure) {
    let (status, response) =
        secure.post_to_server_port(Some(&secure.certificate("-client")), "/letters", Vec::new()).await;
    assert!(status == 403 && response.contains("only servers take part in consensus"), "{status} {response}");
    let (status, response) =
        secure.post_to_server_port(Some(&secure.certificate("-server")), "/letters", Vec::new()).await;
    assert!(status == 403 && response.contains("say hello first"), "a server is heard: {status} {response}");
    let (status, response) = secure.post_to_server_port(None, "/hello", Vec::new()).await;
    assert!(status == 403 && response.contains("certificate of its CA"), "{status} {response}");
}

async fn name_of_its_choice(secure: &Secure) {
    let greedy = "-hcl=auto_config { dns_sans = [\"server.dc1.consul\"] }";
    let agent = secure.agent(2, "greedy", &secure.invited("greedy"), &[greedy]);
    secure.joined(&agent).await;
    let own = std::fs::read(agent.dir.join("auto-encrypt.pem")).unwrap();
    let (status, response) = secure.post_to_server_port(Some(&own), "/letters", Vec::new()).await;
    assert!(status == 403 && response.contains("only servers take part in consensus"), "{status} {response}");
}

async fn condition(secure: &Secure) {
    let own = std::fs::read_to_string(secure.invited("db1").join("agent.json")).unwrap();
    let own: Value = serde_json::from_str(&own).unwrap();
    let token = own["auto_config"]["intro_token"].as_str().unwrap();
    let given = async |node: &str| {
        let request =
            SettingsRequest { datacenter: "dc1".to_owned(), node: node.into(), token: token.to_owned(), passed: false };
        secure.post_to_server_port(None, "/settings", rpc::encode(&request).to_vec()).await
    };
    for other in ["db2", "x\" or value.node_name == \"db1", "db1\" or \"a\" == \"a"] {
        let (status, response) = given(other).await;
        assert!(status == 403 && response.contains("Failed JWT claim assertion"), "{other}: {status} {response}");
    }
    assert_eq!(given("db1").await.0, 200);
}

async fn hidden_secret(secure: &Secure) {
    for shown in ["hidden", "<hidden>", "(hidden)"] {
        let (status, response) =
            secure.send_request(&secure.servers[0], shown, "GET", "/v1/agent/self", Value::Null).await;
        assert!(status == 403 && response.contains("ACL not found"), "{shown}: {status} {response}");
    }
}

async fn private_key(secure: &Secure) {
    let token = secure.token("reader", "operator = \"write\" agent_prefix \"\" { policy = \"read\" }").await;
    for path in
        ["/v1/connect/ca/configuration", "/v1/connect/ca/roots", "/v1/agent/self", "/v1/operator/raft/configuration"]
    {
        let (status, response) = secure.send_request(&secure.servers[0], &token, "GET", path, Value::Null).await;
        assert!(status == 200 && !response.contains("PRIVATE KEY"), "{path}: {status} {response}");
    }
    assert_eq!(secure.send_request(&secure.servers[0], &token, "GET", "/v1/snapshot", Value::Null).await.0, 403);
}

async fn whole_prefix(secure: &Secure) {
    let token = secure
        .token("cleaner", "key_prefix \"old\" { policy = \"write\" } key \"old/kept\" { policy = \"read\" }")
        .await;
    for key in ["old/a", "old/kept"] {
        secure.admin_request("PUT", &format!("/v1/kv/{key}"), json!("v")).await;
    }
    let delete = json!([{"KV": {"Verb": "delete-tree", "Key": "old"}}]);
    for (method, path, body) in [("DELETE", "/v1/kv/old?recurse", Value::Null), ("PUT", "/v1/txn", delete)] {
        let (_, response) = secure.send_request(&secure.servers[0], &token, method, path, body).await;
        assert!(response.contains("Permission denied"), "{path}: {response}");
    }
    assert_eq!(secure.admin_request("GET", "/v1/kv/old?keys", Value::Null).await, "[\"old/a\",\"old/kept\"]");
}

async fn transaction(secure: &Secure) {
    let token = secure.token("web", "service \"web\" { policy = \"write\" } node \"n\" { policy = \"read\" }").await;
    let node = json!({"Node": "n", "Address": "127.0.0.1"});
    let nested = json!([{"Node": {"Verb": "set", "Node": node}}]);
    for (path, body) in [("/v1/catalog/register", node), ("/v1/txn", nested)] {
        let (_, response) = secure.send_request(&secure.servers[0], &token, "PUT", path, body).await;
        assert!(response.contains("Permission denied"), "{path}: {response}");
    }
}

async fn changed_policy(secure: &Secure) {
    secure.admin_request("PUT", "/v1/kv/plan", json!("v")).await;
    let token = secure.token("planner", "key \"plan\" { policy = \"read\" }").await;
    let agent = secure.agent(3, "client", &secure.invited("client"), &[]);
    secure.joined(&agent).await;
    let read = async || secure.send_request(&agent, &token, "GET", "/v1/kv/plan", Value::Null).await.0;
    assert_eq!(read().await, 200);
    let policy: Value =
        serde_json::from_str(&secure.admin_request("GET", "/v1/acl/policy/name/planner", Value::Null).await).unwrap();
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
    secure.admin_request("PUT", &path, json!({"ID": policy["ID"], "Name": "planner", "Rules": ""})).await;
    assert_eq!(read().await, 403);
}

async fn other_paths(secure: &Secure) {
    secure.admin_request("PUT", "/v1/kv/vault", json!("gold-51c2")).await;
    let token = secure.token("visitor", "key_prefix \"a\" { policy = \"read\" }").await;
    for path in [
        "/v1/kv/vault",
        "/v1//kv/vault",
        "/v1/kv//vault",
        "//v1/kv/vault",
        "/v1/kv/a/../vault",
        "/v1/kv/a%2f..%2fvault",
        "/v1/kv/%76ault",
        "/v1/agent/../kv/vault",
        "/v1/kv/vault%00a",
    ] {
        let head =
            format!("GET {path}?raw HTTP/1.1\r\nhost: x\r\nx-consul-token: {token}\r\nconnection: close\r\n\r\n");
        let answer = raw(secure.servers[0].ip, 8500, head.as_bytes()).await;
        assert!(!answer.contains(" 200 ") && !answer.is_empty(), "{path}: {answer}");
    }
}

async fn key_with_dots(secure: &Secure) {
    let path = "/v1/kv/..%2F..%2F..%2Fescaped-51c2";
    secure.admin_request("PUT", path, json!("v")).await;
    assert_eq!(secure.admin_request("GET", &format!("{path}?raw"), Value::Null).await, "\"v\"");
    let mut above = secure.servers[0].dir.as_path();
    while let Some(parent) = above.parent() {
        assert!(!above.join("escaped-51c2").exists(), "{}", above.display());
        above = parent;
    }
}

async fn raw_value(secure: &Secure) {
    secure.admin_request("PUT", "/v1/kv/page", json!("<script>alert(1)</script>")).await;
    let request =
        secure.cluster.http.get(secure.servers[0].url("/v1/kv/page?raw")).header("x-consul-token", &secure.root);
    let answer = request.send().await.unwrap();
    for (name, value) in
        [("content-type", "text/plain"), ("x-content-type-options", "nosniff"), ("content-security-policy", "sandbox")]
    {
        let given = answer.headers().get(name).map(|value| value.to_str().unwrap());
        assert!(given.is_some_and(|given| given.starts_with(value)), "{name}: {given:?}");
    }
}

async fn file_of_a_method(secure: &Secure) {
    for config in [
        json!({"JWTValidationPubKeys": ["/etc/passwd"]}),
        json!({"JWTValidationPubKeys": ["file:///etc/passwd"]}),
        json!({"JWKSURL": "file:///etc/passwd", "JWKSCACert": "/etc/passwd"}),
    ] {
        let body = json!({"Name": "m", "Type": "jwt", "Config": config});
        let (status, response) =
            secure.send_request(&secure.servers[0], &secure.root, "PUT", "/v1/acl/auth-method", body).await;
        assert!(status >= 400 && !response.contains("root:"), "{config}: {status} {response}");
    }
}

async fn certificate_alone(secure: &Secure) {
    secure.admin_request("PUT", "/v1/kv/lone", json!("v")).await;
    let server = std::fs::read(secure.folder.join("server1/certificate.pem")).unwrap();
    let key = std::fs::read(secure.folder.join("server1/key.pem")).unwrap();
    let https = secure.tls(Some(&[server, key].concat())).build().unwrap();
    let url = format!("https://{}:8501/v1/kv/lone", secure.servers[0].ip);
    assert_eq!(https.get(&url).send().await.unwrap().status(), 403);
    assert_eq!(https.get(&url).header("x-consul-token", &secure.root).send().await.unwrap().status(), 200);
}

async fn waiting_read(secure: &Secure) {
    secure.admin_request("PUT", "/v1/kv/news", json!("old")).await;
    let token = secure.token("reporter", "key \"news\" { policy = \"read\" }").await;
    let url = secure.servers[0].url("/v1/kv/news");
    let first = secure.cluster.http.get(&url).header("x-consul-token", &token).send().await.unwrap();
    let index = first.headers()["x-consul-index"].to_str().unwrap().to_owned();
    let waiting = secure.cluster.http.get(format!("{url}?raw&wait=25s&index={index}")).header("x-consul-token", &token);
    let waiting = tokio::spawn(waiting.send());
    let own = secure.send_request(&secure.servers[0], &token, "GET", "/v1/acl/token/self", Value::Null).await.1;
    let own: Value = serde_json::from_str(&own).unwrap();
    secure
        .admin_request("DELETE", &format!("/v1/acl/token/{}", own["AccessorID"].as_str().unwrap()), Value::Null)
        .await;
    secure.admin_request("PUT", "/v1/kv/news", json!("new-51c2")).await;
    let answer = waiting.await.unwrap().unwrap();
    let status = answer.status();
    assert!(status == 403 && !answer.text().await.unwrap().contains("new-51c2"), "{status}");
}

async fn script(secure: &Secure) {
    let check = json!({"Name": "c", "Args": ["true"], "Interval": "10s"});
    let (status, response) =
        secure.send_request(&secure.servers[0], &secure.root, "PUT", "/v1/agent/check/register", check).await;
    assert!(status >= 400 && response.contains("Scripts are disabled"), "{status} {response}");
}

async fn silent_client(secure: &Secure) {
    let mut silent = TcpStream::connect((secure.servers[0].ip, 8501)).await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(30), silent.read(&mut [0])).await;
    assert!(matches!(ended, Ok(Ok(0) | Err(_))), "{ended:?}");
}

async fn answer_to_an_answer(secure: &Secure) {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    // Only the second one is a question.
    for (id, kind) in [(1, MessageType::Response), (2, MessageType::Query)] {
        let mut message = Message::new(id, kind, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii("consul.").unwrap(), RecordType::SOA));
        socket.send_to(&message.to_vec().unwrap(), (secure.servers[0].ip, 8600)).await.unwrap();
    }
    let mut buffer = [0; 512];
    let (length, _) =
        tokio::time::timeout(Duration::from_secs(30), socket.recv_from(&mut buffer)).await.unwrap().unwrap();
    assert_eq!(Message::from_vec(&buffer[..length]).unwrap().metadata.id, 2);
}
