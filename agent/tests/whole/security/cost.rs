//! What callers without a token can make an agent spend.

use crate::support::cluster::{Agent, Cluster, until};
use crate::support::production::Secure;
use lictor_api::http::route::Body;
use lictor_api::http::routes::ROUTES;
use reqwest::{Client, Method};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const MEMORY: u64 = 256 << 20;

/// Bodies of at most `size` bytes that are expensive to parse, or that grow when they are read.
fn bodies(size: usize) -> Vec<String> {
    let filled = |open: &str, item: &str, close: &str| {
        format!("{open}{}{close}", item.repeat((size - open.len() - close.len()) / item.len()))
    };
    let checks = |check: &str| format!(r#"","Checks":[{}]}}"#, vec![check; size / 200].join(","));
    let query = r#"{"Name":"q","Service":{"Service":"s"},"Template":{"Type":"name_prefix_match","Regexp":""#;
    let template =
        format!(r#"{{"Name":"{}","Template":{{"Type":"name_prefix_match"}},"Service":{{"Service":""#, "q".repeat(250));
    vec![
        filled("[", r#"{"a":0},"#, "0]"),
        filled("[", &format!("{}0{},", r#"{"":"#.repeat(100), "}".repeat(100)), "0]"),
        filled("", "[", ""),
        filled(r#"{"Name":"a","Tags":["#, r#""abcde","#, r#""a"]}"#),
        filled(r#"{"Name":""#, "a", &checks(r#"{"TTL":"1h"}"#)),
        filled(r#"{"Address":"a","Node":""#, "a", &checks(r#"{"Name":"c"}"#)),
        filled(r#"{"Name":"a","Rules":""#, "a b c d e f g h{}", r#""}"#),
        filled(query, r"\\w", r#""}}"#),
        filled(&template, "${name.full}", r#""}}"#),
    ]
}

fn watches(count: usize) -> String {
    (0..count).map(|number| format!("service={number}")).collect::<Vec<_>>().join("&")
}

fn queries() -> Vec<String> {
    let mut queries = vec!["tag&".repeat(15_000), format!("{}&{}", watches(2048), "tag&".repeat(8000)), watches(2048)];
    for selector in ["Node", "Node.Node", "Service", "Name"] {
        let filter = |pattern: &str, count| vec![format!("{selector}+matches+%22{pattern}%22"); count].join("+or+");
        queries.push(format!("filter={}", filter("(a%7B999%7D)%7B30%7D", 400)));
        queries.push(format!("filter={}", filter(&"(a)".repeat(5000), 1)));
        queries.push(format!("{}&filter={}", watches(2048), filter("a%7B999%7D", 8)));
    }
    queries
}

/// Sends each kind of request to each route that is selected.
async fn sweep(cluster: &Cluster, agent: &Agent, selects: fn(&str) -> bool) {
    agent.limit_memory(MEMORY);
    let documents = bodies(2 << 20);
    let transactions = bodies(512 << 10);
    let queries = queries();
    for route in ROUTES.iter().filter(|route| selects(route.pattern.template())) {
        let bodies = match route.body {
            Body::Json => &documents[..],
            Body::Transaction => &transactions[..],
            Body::None => &documents[..1],
            Body::KvValue => &transactions[..1],
            Body::Payload | Body::Streamed => &["x".repeat(512)],
        };
        let path = route.pattern.path("6d7f0c11-3c3c-4c3c-8c3c-3c3c3c3c3c3c");
        let method = Method::from_bytes(route.method.as_str().as_bytes()).unwrap();
        let queries = if method == Method::GET { &queries[..] } else { &queries[..1] };
        let requests = (bodies.iter().map(|body| (path.clone(), body.clone())))
            .chain(queries.iter().map(|query| (format!("{path}?{query}"), String::new())))
            .chain([(route.pattern.path(&"a".repeat(60_000)), String::new())]);
        for (number, (target, body)) in requests.enumerate() {
            let response = cluster.http.request(method.clone(), agent.url(&target)).body(body).send().await;
            assert!(response.is_ok(), "request {number} to {method} {path}: {:?}", agent.log().lines().last());
        }
    }
    assert_eq!(cluster.get(agent, "/v1/status/leader").await.unwrap().0, 200);
}

#[tokio::test]
async fn the_largest_request_to_each_route_leaves_the_agent_serving() {
    let secure = Secure::new(1).await;
    let server = &secure.servers[0];
    let logged = server.log().len();
    sweep(&secure.cluster, server, |_| true).await;
    secure.admin_request("PUT", "/v1/kv/alive", json!(1)).await;
    assert!(server.log().len() - logged < 64 << 10, "the log is flooded");
}

#[tokio::test]
async fn permitted_requests_are_bounded_too() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "dev1", &["-dev"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let routes =
        |path: &str| path.ends_with("/register") || ["/v1/watch", "/v1/catalog/nodes", "/v1/query"].contains(&path);
    sweep(&cluster, &agent, routes).await;
}

#[tokio::test]
async fn callers_without_a_token_leave_room_for_the_others() {
    let secure = Secure::new(1).await;
    let rules = json!({"Name": "public", "Rules": r#"agent_prefix "" { policy = "read" }"#});
    secure.admin_request("PUT", "/v1/acl/policy", rules).await;
    let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
    secure.admin_request("PUT", anonymous, json!({"Policies": [{"Name": "public"}]})).await;
    let agent = secure.client(5, "client").await;
    agent.limit_memory(MEMORY);
    secure.servers[0].limit_memory(MEMORY);
    let http = Client::builder().no_proxy().http2_prior_knowledge().build().unwrap();
    let get = |path: &str, token: &str| http.get(agent.url(path)).header("x-consul-token", token).send();
    for (path, share) in [("/v1/watch?nodes", 128), ("/v1/agent/monitor", 32), ("/v1/agent/metrics/stream", 32)] {
        let mut held = Vec::new();
        for _ in 0..share {
            held.push(until("a stream", async || get(path, "").await.unwrap().error_for_status().ok()).await);
        }
        for (token, status) in [("", 429), ("anonymous", 429), ("invalid", 403), (&secure.root, 200)] {
            assert_eq!(get(path, token).await.unwrap().status(), status, "{path} {token}");
        }
    }
    // The first exhausts the share of the server, the second that of the client agent.
    for query in ["filter=Node+matches+%22(a%7B999%7D)%7B4%7D%22".to_owned(), "a&".repeat(2000)] {
        let current = get("/v1/catalog/nodes", &secure.root).await.unwrap();
        let index = current.headers()["x-consul-index"].to_str().unwrap();
        let path = format!("/v1/catalog/nodes?index={index}&{query}");
        let mut waiting: JoinSet<_> = (0..150).map(|_| get(&path, "")).collect();
        assert_eq!(waiting.join_next().await.unwrap().unwrap().unwrap().status(), 429);
        assert_eq!(get(&format!("{path}&wait=1ms"), &secure.root).await.unwrap().status(), 200);
        assert_eq!(secure.send_request(&agent, "", "GET", "/v1/status/leader", Value::Null).await.0, 200);
    }
    let dense = json!({"Name": "dense", "Rules": "a b c d e f g h{}".repeat(100_000)});
    let (_, refusal) = secure.send_request(&agent, &secure.root, "PUT", "/v1/acl/policy", dense).await;
    assert!(refusal.contains("too many blocks"), "{refusal}");
}
