//! Access control on live agents: rules against a reference implementation, and secrets that must not leak.

use crate::security::port::client::{Port, certificate_of};
use crate::support::cluster::{Agent, Cluster, lictor, seed, send_request, until};
use crate::support::production::Secure;
use lictor_base::rng::Rng;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

const ROOT: &str = "0b5bdc8e-7a1e-4f3c-9b0e-5e8a1f7c2d31";
/// The default seed. `LICTOR_SEED` sets another one.
const SEED: u64 = 11;
/// Number of tokens, each with rules of its own, and of requests with each of them.
const TOKENS: usize = 40;
const REQUESTS: usize = 60;
/// Names of which some begin with others.
const NAMES: [&str; 7] = ["a", "a/", "a/b", "ab", "b", "b/a", "c"];

fn pick(rng: &mut Rng, words: &[&'static str]) -> &'static str {
    words[usize::try_from(rng.below(words.len() as u64)).unwrap()]
}

fn acl(more: &str) -> String {
    format!(
        "-hcl=acl {{ enabled = true default_policy = \"deny\" {more} tokens {{ initial_management = \"{ROOT}\" agent = \
         \"{ROOT}\" }} }}"
    )
}

/// An agent that lets the root token in.
async fn agent(cluster: &Cluster, args: &[&str]) -> Agent {
    let agent = cluster.agent(1, "dev1", &[&["-dev"], args].concat());
    until("the root token", async || {
        let answer = cluster.http.get(agent.url("/v1/acl/tokens")).header("x-consul-token", ROOT).send().await;
        answer.ok().filter(|answer| answer.status() == 200)
    })
    .await;
    agent
}

/// A rule as the test reads it.
struct Rule {
    resource: &'static str,
    prefix: bool,
    name: &'static str,
    level: &'static str,
}

impl Rule {
    fn random(rng: &mut Rng) -> Self {
        let mut pick = |words: &[&'static str]| pick(rng, words);
        let resource = pick(&["key", "key", "service", "node", "session", "event"]);
        let prefix = pick(&["_prefix", ""]) == "_prefix";
        let level = pick(&["read", "write", "write", "deny"]);
        // Everything begins with the empty name.
        let name = pick(&["", "", "a", "a", "a/", "a/b", "ab", "b", "b/a"]);
        Self { resource, prefix, name, level }
    }

    fn written(&self) -> String {
        let suffix = if self.prefix { "_prefix" } else { "" };
        format!("{}{suffix} \"{}\" {{ policy = \"{}\" }}\n", self.resource, self.name, self.level)
    }
}

/// What the rules say, read one after the other: the most exact name decides, and a `deny` wins among equals.
fn allowed(rules: &[Rule], resource: &str, name: &str, write: bool) -> bool {
    let about = |rule: &&Rule| {
        rule.resource == resource && if rule.prefix { name.starts_with(rule.name) } else { name == rule.name }
    };
    let exactness = |rule: &&Rule| (!rule.prefix, rule.name.len());
    let Some(best) = rules.iter().filter(about).max_by_key(exactness) else { return false };
    let mut levels =
        rules.iter().filter(about).filter(|rule| exactness(rule) == exactness(&best)).map(|rule| rule.level);
    let levels: Vec<&str> = levels.by_ref().collect();
    !levels.contains(&"deny") && (!write || levels.contains(&"write"))
}

/// A random request, and whether the rules allow it.
fn request(rng: &mut Rng, rules: &[Rule]) -> (&'static str, String, Value, bool) {
    let one = pick(rng, &NAMES);
    match rng.below(6) {
        0 => ("GET", format!("/v1/kv/{one}?raw"), Value::Null, allowed(rules, "key", one, false)),
        1 => ("PUT", format!("/v1/kv/{one}"), json!("v"), allowed(rules, "key", one, true)),
        2 => {
            let body = json!({"Name": one});
            ("PUT", "/v1/agent/service/register".to_owned(), body, allowed(rules, "service", one, true))
        }
        3 => {
            let path = format!("/v1/event/fire/{}", one.replace('/', "%2F"));
            ("PUT", path, Value::Null, allowed(rules, "event", one, true))
        }
        4 => ("PUT", "/v1/session/create".to_owned(), json!({}), allowed(rules, "session", "dev1", true)),
        _ => {
            let count = 1 + rng.below(4);
            let (ops, allowed): (Vec<Value>, Vec<bool>) = (0..count).map(|_| operation(rng, rules)).unzip();
            ("PUT", "/v1/txn".to_owned(), Value::Array(ops), !allowed.contains(&false))
        }
    }
}

/// A random operation of a transaction, and whether the rules allow it.
fn operation(rng: &mut Rng, rules: &[Rule]) -> (Value, bool) {
    // Nodes are named as hosts are.
    let one = pick(rng, &NAMES);
    let node = pick(rng, &["a", "ab", "b", "c"]);
    match pick(rng, &["key", "key", "service", "node", "check"]) {
        "key" => (json!({"KV": {"Verb": "set", "Key": one, "Value": "dg=="}}), allowed(rules, "key", one, true)),
        "service" => {
            let service = json!({"ID": one, "Service": one, "Port": 1});
            let op = json!({"Service": {"Verb": "set", "Node": "dev1", "Service": service}});
            (op, allowed(rules, "service", one, true))
        }
        "node" => {
            let op = json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "127.0.0.1"}}});
            (op, allowed(rules, "node", node, true))
        }
        _ => {
            let check = json!({"Node": node, "CheckID": "c", "Name": "c", "Status": "passing"});
            (json!({"Check": {"Verb": "set", "Check": check}}), allowed(rules, "node", node, true))
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_agent_allows_what_the_rules_say() {
    let cluster = Cluster::new();
    let agent = agent(&cluster, &[&acl("")]).await;
    follows_the_rules(ROOT, async |token, method, path, body| {
        send_request(&cluster, &agent, token, method, path, body).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_agent_allows_what_the_rules_say() {
    let secure = Secure::new(1).await;
    let client = secure.client(2, "dev1").await;
    follows_the_rules(&secure.root, async |token, method, path, body| {
        send_request(&secure.cluster, &client, token, method, path, body).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_port_allows_what_the_rules_say() {
    let secure = Secure::new(1).await;
    let client = secure.client(2, "dev1").await;
    let port = Port::open(&secure, Some(&certificate_of(&client)), "dev1").await;
    follows_the_rules(&secure.root, async |token, method, path, body| match path {
        "/v1/agent/service/register" => {
            let command = crate::security::port::registration("dev1", body["Name"].as_str().unwrap());
            (200, format!("{:?}", port.submit(token, command).await))
        }
        // Events travel by gossip.
        _ if path.starts_with("/v1/event/") => send_request(&secure.cluster, &client, token, method, path, body).await,
        _ => port.call(token, method, path, body).await,
    })
    .await;
}

/// Compares the responses to random requests with a plain reading of random rules.
async fn follows_the_rules(root: &str, send: impl AsyncFn(&str, &str, &str, &Value) -> (u16, String)) {
    let seed = seed(SEED);
    for key in NAMES {
        assert_eq!(send(root, "PUT", &format!("/v1/kv/{key}"), &json!("v")).await.0, 200);
    }
    let mut rng = Rng::new(seed);
    let mut yes = 0;
    let mut no = 0;
    for number in 0..TOKENS {
        let count = 1 + rng.below(9);
        let rules: Vec<Rule> = (0..count).map(|_| Rule::random(&mut rng)).collect();
        // In two policies, which count together.
        let (one, two) = rules.split_at(rules.len() / 2);
        let mut policies = Vec::new();
        for (half, rules) in [one, two].into_iter().enumerate() {
            // Two blocks of one name are two rules, which one policy may have, too.
            let text: String = rules.iter().map(Rule::written).collect();
            let body = json!({"Name": format!("p{number}-{half}"), "Rules": text});
            let (status, answer) = send(root, "PUT", "/v1/acl/policy", &body).await;
            assert_eq!(status, 200, "{answer}: {text}");
            policies.push(json!({"Name": format!("p{number}-{half}")}));
        }
        let (_, token) = send(root, "PUT", "/v1/acl/token", &json!({"Policies": policies})).await;
        let token: Value = serde_json::from_str(&token).unwrap();
        let secret = token["SecretID"].as_str().unwrap();
        for _ in 0..REQUESTS {
            let (method, path, body, expected) = request(&mut rng, &rules);
            let (status, answer) = send(secret, method, &path, &body).await;
            let denied = answer.contains("Permission denied");
            let written: String = rules.iter().map(Rule::written).collect();
            assert_eq!(!denied, expected, "LICTOR_SEED={seed}: {method} {path} {body}: {status} {answer}\n{written}");
            if expected { yes += 1 } else { no += 1 }
        }
        let (_, keys) = send(secret, "GET", "/v1/kv/?keys", &Value::Null).await;
        let keys: Vec<String> = serde_json::from_str(&keys).unwrap_or_default();
        let seen: Vec<&str> = NAMES.into_iter().filter(|key| allowed(&rules, "key", key, false)).collect();
        assert_eq!(keys, seen, "LICTOR_SEED={seed}: what a token sees of the keys");
    }
    assert!(yes > 200 && no > 200, "{yes} allowed, {no} denied");
}

/// Reads of all kinds of rows: of those that begin with `a`, which the token of the test may see, and of others.
const READS: [&str; 23] = [
    "/v1/agent/members",
    "/v1/agent/services",
    "/v1/catalog/node-services/a-node",
    "/v1/catalog/node/a-node",
    "/v1/catalog/node/b-node",
    "/v1/catalog/nodes",
    "/v1/catalog/service/a-web",
    "/v1/catalog/service/b-web",
    "/v1/catalog/services",
    "/v1/event/list",
    "/v1/health/checks/a-web",
    "/v1/health/checks/b-web",
    "/v1/health/node/a-node",
    "/v1/health/node/b-node",
    "/v1/health/service/a-web",
    "/v1/health/service/b-web",
    "/v1/health/state/any",
    "/v1/kv/?keys",
    "/v1/kv/?recurse",
    "/v1/kv/b/x",
    "/v1/query",
    "/v1/session/list",
    "/v1/session/node/b-node",
];

/// Rows about a node and its service, of which one may be hidden.
fn registration(node: &str, service: &str) -> Value {
    json!({
        "Node": node,
        "Address": "127.0.0.1",
        "Service": {"Service": service, "Port": 1},
        "Check": {"CheckID": service, "Name": service, "ServiceID": service, "Status": "passing"},
    })
}

/// A random change of rows that the token of the test may not see.
fn hidden_change(rng: &mut Rng) -> (&'static str, String, Value) {
    let name = pick(rng, &["b", "ba", "c"]);
    let node = format!("{name}-node");
    let service = format!("{name}-web");
    match rng.below(9) {
        0 => ("PUT", format!("/v1/kv/{name}/x"), json!(rng.below(9))),
        1 => ("DELETE", format!("/v1/kv/{name}?recurse"), Value::Null),
        2 => ("PUT", "/v1/catalog/register".to_owned(), registration("a-node", &service)),
        3 => ("PUT", "/v1/catalog/register".to_owned(), registration(&node, "a-web")),
        4 => ("PUT", "/v1/catalog/register".to_owned(), registration(&node, &service)),
        5 => ("PUT", "/v1/catalog/deregister".to_owned(), json!({"Node": node})),
        6 => ("PUT", "/v1/session/create".to_owned(), json!({"Node": node, "NodeChecks": []})),
        7 => ("POST", "/v1/query".to_owned(), json!({"Name": name, "Service": {"Service": "a-web"}})),
        _ => ("PUT", format!("/v1/event/fire/{name}"), Value::Null),
    }
}

/// An answer without its indexes, which count changes of hidden rows, too.
fn without_indexes(value: Value) -> Value {
    match value {
        Value::Array(all) => all.into_iter().map(without_indexes).collect(),
        Value::Object(map) => {
            let fields = map.into_iter().filter(|(key, _)| !key.ends_with("Index"));
            fields.map(|(key, value)| (key, without_indexes(value))).collect()
        }
        other => other,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_token_may_not_see_changes_no_answer() {
    let seed = seed(SEED);
    let cluster = Cluster::new();
    let agent = agent(&cluster, &[&acl("")]).await;
    let kinds = ["event", "key", "node", "query", "service", "session"];
    let rules: String = kinds.iter().map(|kind| format!("{kind}_prefix \"a\" {{ policy = \"read\" }}\n")).collect();
    let seen = [
        ("PUT", "/v1/acl/policy", json!({"Name": "a", "Rules": rules})),
        ("PUT", "/v1/catalog/register", registration("a-node", "a-web")),
        ("PUT", "/v1/kv/a/x", json!("v")),
        ("PUT", "/v1/session/create", json!({"Node": "a-node", "NodeChecks": []})),
        ("POST", "/v1/query", json!({"Name": "a", "Service": {"Service": "a-web"}})),
        ("PUT", "/v1/event/fire/a", Value::Null),
    ];
    for (method, path, body) in seen {
        let (status, answer) = send_request(&cluster, &agent, ROOT, method, path, &body).await;
        assert_eq!(status, 200, "{path}: {answer}");
    }
    let (_, token) =
        send_request(&cluster, &agent, ROOT, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "a"}]})).await;
    let token: Value = serde_json::from_str(&token).unwrap();
    let secret = token["SecretID"].as_str().unwrap();
    let answers = async || {
        let mut all = Vec::new();
        for path in READS {
            let (status, text) = send_request(&cluster, &agent, secret, "GET", path, &Value::Null).await;
            all.push((path, status, serde_json::from_str(&text).map_or(Value::String(text), without_indexes)));
        }
        all
    };
    let before = answers().await;
    let full = before.iter().filter(|(_, _, body)| body.to_string().contains("\"a")).count();
    assert!(full >= 12, "{full} answers tell of what the token may see: {before:?}");
    let mut rng = Rng::new(seed);
    let mut done = 0;
    for _ in 0..60 {
        let (method, path, body) = hidden_change(&mut rng);
        done += usize::from(send_request(&cluster, &agent, ROOT, method, &path, &body).await.0 == 200);
        for (before, now) in before.iter().zip(answers().await) {
            assert_eq!(*before, now, "LICTOR_SEED={seed}: after {method} {path} {body}");
        }
    }
    assert!(done > 30, "{done} changes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_told_to_none() {
    let cluster = Cluster::new();
    let agent = agent(&cluster, &["-log-level=trace", &acl("enable_token_persistence = true")]).await;
    let unknown = "7d1b6f52-0c0e-4b53-8f0a-3a2f5f1f9e77";
    let (_, token) = send_request(
        &cluster,
        &agent,
        ROOT,
        "PUT",
        "/v1/acl/token",
        &json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
    )
    .await;
    let token: Value = serde_json::from_str(&token).unwrap();
    let web = token["SecretID"].as_str().unwrap();
    let secrets = [ROOT, unknown, web];
    for secret in secrets {
        for path in ["/v1/kv/a", "/v1/agent/self", "/v1/agent/metrics", "/v1/nowhere", "/v1/acl/token/self?a=%zz"] {
            send_request(&cluster, &agent, secret, "GET", path, &Value::Null).await;
            let separator = if path.contains('?') { '&' } else { '?' };
            send_request(&cluster, &agent, "", "GET", &format!("{path}{separator}token={secret}"), &Value::Null).await;
        }
        let body = json!({"Name": "web", "Token": secret, "Check": {"TTL": "1h"}});
        send_request(&cluster, &agent, secret, "PUT", "/v1/agent/service/register", &body).await;
        let path = "/v1/agent/token/default";
        send_request(&cluster, &agent, ROOT, "PUT", path, &json!({"Token": secret})).await;
    }
    send_request(&cluster, &agent, ROOT, "PUT", "/v1/agent/token/default", &json!({"Token": ""})).await;
    let archive = cluster.dir.join("debug");
    let output = format!("-output={}", archive.display());
    let token = format!("-token={ROOT}");
    let (code, out, err) =
        lictor(Some(&agent), &["debug", "-duration=10s", "-interval=5s", "-archive=false", &token, &output]);
    assert_eq!(code, 0, "{out}{err}");
    let mut outputs = vec![("the log".to_owned(), agent.log()), ("the output".to_owned(), out + &err)];
    let mut folders = vec![archive];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                outputs.push((
                    path.display().to_string(),
                    String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned(),
                ));
            }
        }
    }
    for path in ["/v1/agent/self", "/v1/agent/metrics", "/v1/agent/services", "/v1/agent/checks", "/v1/agent/host"] {
        outputs.push((path.to_owned(), send_request(&cluster, &agent, ROOT, "GET", path, &Value::Null).await.1));
    }
    assert!(outputs.len() > 7, "{}", outputs.len());
    for (place, text) in &outputs {
        for secret in secrets {
            assert!(!text.contains(secret), "{place} has {secret}");
        }
    }
}

/// The files of agents that keep secrets are for their owner alone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_that_were_set_outlive_a_restart_in_a_private_file() {
    let cluster = Cluster::new();
    let args = ["-server", "-bootstrap-expect=1", &acl("enable_token_persistence = true")];
    let mut agent = cluster.agent(1, "s1", &args);
    let works = async |agent: &Agent| {
        until("a read without a token", async || {
            let answer = cluster.get(agent, "/v1/agent/self").await.ok()?;
            (answer.0 == 200).then_some(())
        })
        .await;
    };
    until("the root token", async || {
        let request = cluster.http.put(agent.url("/v1/agent/token/default")).header("x-consul-token", ROOT);
        let answer = request.body(json!({"Token": ROOT}).to_string()).send().await.ok()?;
        (answer.status() == 200).then_some(())
    })
    .await;
    works(&agent).await;
    agent.kill();
    let mut private = 0;
    for entry in fs::read_dir(&agent.dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() && fs::read(&path).unwrap().windows(ROOT.len()).any(|part| part == ROOT.as_bytes()) {
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
            private += 1;
        }
    }
    assert!(private > 0, "the token is kept");
    agent.start();
    works(&agent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_reads_back_as_it_was_written() {
    let mut secure = Secure::new(1).await;
    let client = secure.client(2, "client").await;
    let accessor = "ABCDEF01-2345-4678-9abc-DEF012345678";
    let secret = "FEDCBA01-2345-4678-9ABC-DEF012345678";
    let written =
        json!({"AccessorID": accessor, "SecretID": secret, "ExpirationTime": "2099-01-02T03:04:05.000006-02:30"});
    secure.put(&client, &secure.root, "/v1/acl/token", written.clone()).await;
    let path = format!("/v1/acl/token/{}", accessor.to_lowercase());
    secure.put(&client, &secure.root, &path, json!({"AccessorID": accessor, "Description": "changed"})).await;
    secure.servers[0].kill();
    secure.servers[0].start();
    secure.healthy().await;
    for (token, path) in [(secret, "/v1/acl/token/self"), (&secure.root, &path)] {
        let (_, token) = secure.send_request(&client, token, "GET", path, Value::Null).await;
        let token: Value = serde_json::from_str(&token).unwrap();
        for (field, text) in written.as_object().unwrap() {
            assert_eq!(&token[field], text, "{path}");
        }
    }
    secure.admin_request("DELETE", &path, Value::Null).await;
    let again = secure.admin_request("PUT", "/v1/acl/token", json!({"AccessorID": accessor.to_lowercase()})).await;
    assert!(again.contains(&accessor.to_lowercase()), "the spelling went with its token: {again}");
}
