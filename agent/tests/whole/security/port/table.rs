//! Every path of the server port, with every kind of caller.

use super::client::{Port, certificate_of, contains, forwarded, hello, submission};
use super::{SECRET, cluster, registration};
use crate::support::cluster::LICTOR;
use crate::support::production::Secure;
use bytes::Bytes;
use lictor_api::call::Consistency;
use lictor_api::call::{Reply, RestoreOptions};
use lictor_api::rpc::credentials::KeysRequest;
use lictor_api::rpc::refresh::RefreshRequest;
use lictor_api::rpc::restore::RestoreRequest;
use lictor_api::rpc::wan;
use lictor_api::rpc::{
    BackupRequest, CertificateRequest, Forwarded, Hello, RowsRequest, SettingsRequest, Submitted, TokenResolution,
    WatchedView, decode, encode,
};
use lictor_catalog::{Authorizer as _, Index, Outcome, Scope};
use lictor_runtime::body::frame;
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;
use uuid::Uuid;

/// Each request is about another machine's node or service. `-`: 403. `o`: a response without data or effect. `Y`: served.
///
/// The callers: no certificate; a service's; an agent's; that with a narrow token; an operator's client certificate; a
/// server's; and, to show that the request is valid, an agent's with the management token.
const TABLE: [(&str, &str); 40] = [
    ("/hello", "--YYYYY"),
    ("/call", "--ooooY"),
    ("/calls", "--ooooY"),
    ("/submit/2", "--ooooY"),
    ("/identify/2", "--ooooY"),
    ("/part/3", "--ooooY"),
    ("/part/current", "--ooooY"),
    ("/view/2", "--ooooY"),
    ("/subscribe/5", "--ooooY"),
    // It is about the node in the greeting, which the certificate or the node's id must confirm.
    ("/registration", "--YYooY"),
    ("/status", "--YYooY"),
    ("/echo", "--YYYYY"),
    ("/servers", "--YYYYY"),
    // No caller is a live member, and no service has a minimum.
    ("/monitor/2", "--ooooo"),
    ("/protected", "--ooooo"),
    ("/save/2", "------Y"),
    ("/save/before-restore", "------Y"),
    ("/restore/target", "------Y"),
    ("/restore", "------Y"),
    ("/letters", "-----Y-"),
    ("/state", "-----Y-"),
    ("/bootstrap", "-----Y-"),
    ("/replica", "-----Y-"),
    ("/monitor/relayed", "-----Y-"),
    ("/contacts", "-----Y-"),
    ("/suspects", "-----Y-"),
    ("/promptness", "-----Y-"),
    ("/admission", "-----Y-"),
    // These need a server's certificate and an operator's token.
    ("/audit", "-------"),
    ("/notify/test", "-------"),
    // No caller has a gossip key.
    ("/keys", "-------"),
    ("/certificate", "------Y"),
    ("/settings", "-------"),
    ("/refresh", "-----Y-"),
    ("/relay/part/2", "--ooooY"),
    // There is no other datacenter.
    ("/relay/save", "-------"),
    // None of these callers is a server of another datacenter.
    ("/wan/hello", "-------"),
    ("/wan", "-------"),
    ("/wan/2", "-------"),
    ("/wan/save", "-------"),
];

fn request(path: &str, token: &str) -> Bytes {
    let scope = Scope::Node("db1".to_owned());
    let node = "db1".into();
    let datacenter = "dc1".to_owned();
    let watch = WatchedView { scope: scope.clone(), known: None };
    let save = BackupRequest { consistency: Consistency::Default, hops: 1, budget_ms: 20_000 };
    let stream = |first: Bytes| [frame(&encode(&token)), frame(&first)].concat().into();
    let token = token.to_owned();
    match path {
        "/hello" => hello("web1", Uuid::nil()),
        "/call" => forwarded(&token, "GET", "/v1/catalog/node/db1", ""),
        "/calls" => frame(&request("/call", &token)),
        "/submit/2" => encode(&(submission(registration("web1", SECRET)), token)),
        "/identify/2" | "/save/before-restore" | "/restore/target" | "/notify/test" => encode(&token),
        "/audit" => encode(&(token, lictor_api::http::audit::Search::default())),
        "/restore" => frame(&encode(&RestoreRequest { token: token.into(), options: RestoreOptions::default() })),
        "/part/3" | "/part/current" => encode(&RowsRequest { scope, known: None, token, current: false }),
        "/view/2" => encode(&(1_u64, scope, token, Duration::ZERO)),
        "/subscribe/5" => stream(encode(&(0_u8, 1_u64, watch, Index(0)))),
        "/save/2" | "/wan/save" => encode(&(save, token)),
        "/relay/save" => encode(&(save, token, "dc2")),
        "/relay/part/2" => {
            encode(&(datacenter, wan::PartRequest { scope, token: token.to_owned().into(), max_age: Duration::MAX }))
        }
        "/wan/hello" => {
            let from = Hello { datacenter: "dc2".to_owned(), ..decode(&hello("db1", Uuid::nil())).unwrap() };
            encode(&wan::Greeting { from, to: datacenter })
        }
        "/wan" | "/wan/2" => {
            let Forwarded { call, budget_ms, .. } = decode(&request("/call", &token)).unwrap();
            encode(&wan::Request::Call { call: Box::new(call), budget_ms, shared: false })
        }
        "/certificate" => {
            let key = lictor_api::ca::authority::generate().unwrap().public;
            encode(&CertificateRequest { datacenter, node, key, names: Vec::new(), addresses: Vec::new(), token })
        }
        "/keys" => encode(&KeysRequest { id: Uuid::nil(), fingerprints: Vec::new() }),
        "/monitor/2" => encode(&(token, [0_u8; 6])),
        "/settings" => encode(&SettingsRequest { datacenter, node, token, passed: false }),
        "/refresh" if token.is_empty() => encode(&RefreshRequest::Server { cluster: None }),
        "/refresh" => encode(&RefreshRequest::Agent { token: token.into() }),
        _ => Bytes::new(),
    }
}

async fn response(port: &Port, path: &str, token: &str) -> (u16, Bytes) {
    if path != "/subscribe/5" {
        return port.post(path, request(path, token)).await;
    }
    let mut stream = port.stream(path, request(path, token)).await;
    let mut update = Bytes::new();
    while stream.status() == 200 && !contains(&update, "db1") {
        update = stream.chunk().await.unwrap().unwrap();
    }
    (stream.status().as_u16(), update)
}

async fn verdict(port: &Port, path: &str, token: &str) -> char {
    let (status, body) = response(port, path, token).await;
    let served = match (status, path) {
        (403, _) => return '-',
        (200, "/restore") if decode::<Reply>(&body).unwrap().status == 403 => return '-',
        // The empty archive has reached its decoder.
        (200, "/restore") => contains(&body, "nothing was changed"),
        // The empty message has reached its decoder.
        (
            400,
            "/letters" | "/state" | "/bootstrap" | "/replica" | "/contacts" | "/suspects" | "/monitor/relayed"
            | "/admission",
        ) => true,
        (200, "/hello" | "/wan/hello" | "/save/2" | "/wan/save" | "/certificate" | "/settings") => true,
        (200, "/submit/2") => decode(&body) == Ok(Submitted::Applied(Outcome::Done)),
        (200, "/identify/2") => {
            decode::<(TokenResolution, Duration)>(&body).unwrap().0.unwrap().rights.service_read(SECRET)
        }
        // The message ends with the node's optional index.
        (200, "/registration") => body.last() != Some(&0),
        (200, "/echo" | "/servers" | "/promptness" | "/refresh" | "/save/before-restore" | "/restore/target") => true,
        (200, "/status") => decode::<lictor_api::rpc::status::ServerStatus>(&body).unwrap().conditions.is_some(),
        (200, _) => contains(&body, SECRET),
        _ => panic!("{path}: {status} {body:?}"),
    };
    if served { 'Y' } else { 'o' }
}

async fn service_certificate(secure: &Secure) -> Vec<u8> {
    let leaf: Value =
        serde_json::from_str(&secure.admin_request("GET", "/v1/agent/connect/ca/leaf/web", Value::Null).await).unwrap();
    ["CertPEM", "PrivateKeyPEM"].map(|field| leaf[field].as_str().unwrap()).concat().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_path_serves_only_what_its_caller_may_have() {
    let (secure, client) = cluster(3).await;
    let narrow = secure.token("web", r#"service "web" { policy = "write" } node_prefix "" { policy = "read" }"#).await;
    let agent = certificate_of(&client);
    let service = service_certificate(&secure).await;
    let shared = secure.certificate("-client");
    let server = secure.certificate("-server");
    let callers: [(Option<&[u8]>, &str, &str); 7] = [
        (None, "db1", ""),
        (Some(&service), "db1", ""),
        (Some(&agent), "web1", ""),
        (Some(&agent), "web1", &narrow),
        (Some(&shared), "db1", ""),
        (Some(&server), "db1", ""),
        (Some(&agent), "web1", &secure.root),
    ];

    let (_, paths) = response(&Port::open(&secure, Some(&agent), "web1").await, "/hello", "").await;
    let paths: BTreeSet<_> = std::str::from_utf8(&paths).unwrap().lines().collect();
    assert_eq!(paths, TABLE.iter().map(|(path, _)| *path).collect(), "each path needs a row");

    // What only earlier releases send gets an error that names the remedy.
    let (status, reason) = Port::open(&secure, Some(&agent), "web1").await.post("/submit", Bytes::new()).await;
    assert!(status == 404 && contains(&reason, "upgrade the older"), "{status} {reason:?}");

    // The leader, and the followers that forward to it.
    for server in &secure.servers {
        for (path, expected) in TABLE {
            let mut row = String::new();
            for (certificate, name, token) in callers {
                let port = Port::open_at(&secure, server, certificate, hello(name, Uuid::nil())).await;
                row.push(verdict(&port, path, token).await);
            }
            assert_eq!(row, expected, "{path} at {}", server.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_of_another_datacenter_needs_a_token_and_never_reaches_consensus() {
    let (secure, _client) = cluster(1).await;
    let operator = secure.folder.join("operator");
    let create = ["tls", "cert", "create", "-server", "-dc=dc2"];
    assert!(Command::new(LICTOR).args(create).current_dir(&operator).output().unwrap().status.success());
    let read = |end| std::fs::read(operator.join(format!("dc2-server-consul-0{end}.pem"))).unwrap();
    // It also claims to be a member of this datacenter.
    let port = Port::open(&secure, Some(&[read(""), read("-key")].concat()), "db1").await;

    let mut anonymous = String::new();
    for path in ["/wan", "/wan/hello", "/wan", "/wan/save", "/letters", "/state", "/bootstrap", "/replica"] {
        anonymous.push(verdict(&port, path, "").await);
    }
    assert_eq!(anonymous, "-Yo-----");
    for path in ["/wan", "/wan/2", "/wan/save"] {
        assert_eq!(verdict(&port, path, &secure.root).await, 'Y', "{path}");
    }

    let reader = secure.token("reader", r#"acl = "read" operator = "write" mesh = "write""#).await;
    for (token, is_allowed) in [("", false), (&*reader, false), (&*secure.root, true)] {
        let key = lictor_api::ca::authority::generate().unwrap().public;
        let token = lictor_catalog::model::Secret::from(token.to_owned());
        let requests =
            [wan::Request::Shared { known: None, token: token.clone() }, wan::Request::Intermediate { key, token }];
        for request in requests {
            let response = port.post("/wan", encode(&request)).await.1;
            let is_denied = matches!(decode(&response), Ok(Err::<(), _>(wan::WanError::Denied(_))));
            assert_eq!((response[0] == 0, is_denied), (is_allowed, !is_allowed), "{request:?}");
        }
    }
}
