//! The API behaves as documented: requests generated from the agent's own OpenAPI document are served, and invalid ones
//! are refused without an effect. The tests know the endpoints only from `/v1/openapi.json`.

mod document;
mod guarded;
mod http;
mod schema;

use crate::support::cluster::{Agent, Cluster, seed, until};
use document::{Body, Document, Operation, Param};
use http::{Answer, Request};
use lictor_base::rng::Rng;
use schema::{Generator, fits, fits_text, invalid_values, smallest_value, text_of};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The default seed. `LICTOR_SEED` sets another one, which generates other requests.
const SEED: u64 = 5;
/// Minimum number of valid requests for each operation.
const ROUNDS: usize = 60;
/// Maximum number of rounds until every operation was served. Some need what others with their tag have created.
const MOST_ROUNDS: usize = 2000;
/// Sizes in bytes of a value that exceeds the limit of a request's head, and of one that is accepted.
const LONG: [usize; 2] = [64 << 10, 8 << 10];

/// Operations that would stop the agent, break up its cluster, replace what other operations have created, or query
/// external name servers. They get only invalid requests.
const DISRUPTIVE: &[&str] = &[
    "putAgentLeave",
    "deleteOperatorRaftPeer",
    "putOperatorRaftRecover",
    "putSnapshot",
    "putSnapshotRestore",
    "putAgentForceLeaveByNode",
    "putAgentJoinByAddress",
];

/// Operations that cannot succeed on the single agent of a test: there is no other server to lead, nothing to recover,
/// no lock that is held, no metrics server, no gateway, no key to sign, no key of gossip, no primary datacenter, and no Consul.
const NEVER_SUCCEED: &[&str] = &[
    "postOperatorRaftTransferLeader",
    "putOperatorRaftTransferLeader",
    "getOperatorRaftRecover",
    "putOperatorReplication",
    "putOperatorBridge",
    "deleteOperatorBridge",
    "putOperatorBridgeConfirm",
    "putOperatorBridgeFinish",
    "getLockSequencerByKey",
    "getCoordinateNodeByNode",
    "putInternalAcmeByGateway",
    "putInternalConnectSign",
    "getInternalUiMetricsProxyByName",
    "getOperatorKeyring",
    "postOperatorKeyring",
    "putOperatorKeyring",
    "deleteOperatorKeyring",
];

/// Collects all complaints, and reports them together.
#[derive(Default)]
struct Failures(Vec<String>);

impl Failures {
    fn add(&mut self, wrong: bool, message: impl FnOnce() -> String) {
        if wrong {
            self.0.push(message());
        }
    }
}

impl Drop for Failures {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            assert!(self.0.is_empty(), "{} are wrong:\n{}", self.0.len(), self.0.join("\n"));
        }
    }
}

struct World {
    cluster: Cluster,
    agent: Agent,
    document: Document,
    seed: u64,
    /// Of all requests but those that say otherwise.
    token: &'static str,
}

impl World {
    async fn new() -> Self {
        Self::with(&[], "").await
    }

    async fn with(args: &[&str], token: &'static str) -> Self {
        let cluster = Cluster::new();
        let agent = cluster.agent(1, "dev1", &[&["-dev"], args].concat());
        cluster.leader(std::slice::from_ref(&agent)).await;
        let document = Document(cluster.json(&agent, "/v1/openapi.json").await);
        let seed = seed(SEED);
        let world = Self { cluster, agent, document, seed, token };
        let mut last = BTreeMap::new();
        until("a catalog that stays unchanged", async || {
            let now = world.state().await;
            let settled = now == last && now.values().any(|(_, body)| body.contains("serfHealth"));
            last = now;
            settled.then_some(())
        })
        .await;
        world
    }

    async fn send(&self, what: &str, request: &Request) -> Answer {
        let answer = request.send(self.agent.ip, self.token).await;
        answer.unwrap_or_else(|why| panic!("{}: {what}: {why}", self.describe(request)))
    }

    fn describe(&self, request: &Request) -> String {
        format!("LICTOR_SEED={}: {}", self.seed, request.shown())
    }

    /// The answers of all operations that return lists, with their indexes.
    async fn state(&self) -> BTreeMap<String, (Option<String>, String)> {
        let mut state = BTreeMap::new();
        for operation in self.document.operations() {
            let lists = operation.params().any(|param| matches!(param.name, "index" | "filter"));
            if operation.method != "get" || !operation.answers_json() || !lists {
                continue;
            }
            let mut request = self.plain(operation);
            if let Some(id) = operation.params().find(|param| param.in_path) {
                match id.schema["enum"].as_array() {
                    Some(words) => request.id = words[0].as_str().unwrap().into(),
                    None if operation.params().any(|param| param.name == "recurse") => {
                        request.id.clear();
                        request.query.push(("recurse".to_owned(), Vec::new()));
                    }
                    None => continue,
                }
            }
            let answer = self.send("a list", &request).await;
            state.insert(operation.id().to_owned(), (answer.index.clone(), answer.text()));
        }
        state
    }

    /// The smallest valid request of the operation.
    fn plain(&self, operation: Operation<'_>) -> Request {
        let text = |param: Param<'_>| match param.example {
            Some(example) => example.into(),
            None => text_of(smallest_value(&self.document, param.schema)),
        };
        let params: Vec<_> = operation.params().filter(|param| param.required || param.example.is_some()).collect();
        let id = params.iter().find(|param| param.in_path).map(|param| text(*param)).unwrap_or_default();
        let query = params.iter().filter(|param| !param.in_path).map(|param| (param.name.to_owned(), text(*param)));
        let body = operation.body().filter(|body| body.media == "application/json");
        let body = body.map(|body| smallest_value(&self.document, body.schema).to_string().into_bytes());
        let method = operation.method.to_owned();
        let path = operation.path.to_owned();
        Request { method, path, id, query: query.collect(), body, length: None }
    }

    /// Whether this status may answer an invalid request.
    fn is_refusal(operation: Operation<'_>, status: u16) -> bool {
        (400..500).contains(&status) || (status >= 500 && operation.declares(status))
    }
}

/// Whether an answer complains about the form of a body or a parameter, and not about its meaning.
fn is_about_shape(answer: &Answer) -> bool {
    let text = answer.text();
    answer.status == 400 && ["decode failed", "Failed to parse body", "expected"].iter().any(|word| text.contains(word))
}

/// The JSON of an answer, after checking that it matches the documented schema; `null` if it has none.
fn shown(document: &Document, operation: Operation<'_>, answer: &Answer) -> Result<Value, String> {
    let Some(contents) = operation.answers(answer.status).filter(|_| !answer.media.is_empty()) else {
        return Ok(Value::Null);
    };
    let content = contents.get(&answer.media).ok_or_else(|| format!("the media type {}", answer.media))?;
    if answer.media != "application/json" {
        return Ok(Value::Null);
    }
    let value = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
    fits(document, &content["schema"], &value).map(|()| value)
}

/// Names in an answer that later requests can use: the id of a created object, or the keys of a map.
fn names(document: &Document, operation: Operation<'_>, value: &Value) -> Vec<String> {
    let made = value["ID"].as_str().map(str::to_owned);
    let schema = operation.answers(200).and_then(|contents| contents.get("application/json"));
    let schema = schema.map(|content| document.resolve(&content["schema"]));
    let map = schema.is_some_and(|schema| schema["additionalProperties"].is_object());
    let keys = value.as_object().filter(|_| map).into_iter().flat_map(|fields| fields.keys().cloned());
    made.into_iter().chain(keys).collect()
}

/// A valid request for an operation.
fn valid_request(generator: &mut Generator<'_>, operation: Operation<'_>) -> Request {
    let mut id = Vec::new();
    let mut query = Vec::new();
    for param in operation.params() {
        if param.in_path {
            id = generator.id(param.schema);
        } else if param.name == "wait" {
            // No long waits in a test.
            query.push((param.name.to_owned(), text_of(generator.value(param.schema))));
        } else if param.required || param.example.is_some() || generator.one_in(6) {
            for _ in 0..if param.many { 2 } else { 1 } {
                query.push((param.name.to_owned(), text_of(generator.value(param.schema))));
            }
        }
    }
    let body = operation.body().filter(|body| body.required || !generator.one_in(4)).map(|body| match body.media {
        "application/json" => generator.value(body.schema).to_string().into_bytes(),
        _ => b"\0any bytes\xff".to_vec(),
    });
    Request { method: operation.method.to_owned(), path: operation.path.to_owned(), id, query, body, length: None }
}

/// Reads where a check connects, and returns that operation's ID. Random requests seldom register such a check.
async fn serve_check_endpoint(world: &World) -> &'static str {
    const ID: &str = "getAgentCheckEndpointByCheck";
    let check = format!(r#"{{"Name": "port", "TCP": "{}:8500", "Interval": "1h"}}"#, world.agent.ip);
    assert_eq!(world.cluster.put(&world.agent, "/v1/agent/check/register", check).await.unwrap().0, 200);

    let operation = world.document.operations().find(|operation| operation.id() == ID).unwrap();
    let answer = world.send(ID, &Request { id: b"port".to_vec(), ..world.plain(operation) }).await;
    assert_eq!((answer.status, shown(&world.document, operation, &answer).err()), (200, None));
    ID
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_document_offers_is_served_as_it_says() {
    let world = World::new().await;
    // In the order in which they appeared: ids are random, so sorting them would make runs differ.
    let mut ids: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut operations: Vec<_> =
        world.document.operations().filter(|operation| !DISRUPTIVE.contains(&operation.id())).collect();
    // Operations that always refuse are documented with 401.
    let served_by_all = operations.iter().filter(|operation| !operation.declares(401)).map(Operation::id);
    let mut missing: BTreeSet<_> = served_by_all.filter(|id| !NEVER_SUCCEED.contains(id)).collect();
    assert!(missing.len() > 60, "{missing:?}");
    missing.remove(serve_check_endpoint(&world).await);
    let mut rng = Rng::new(world.seed);
    let mut failures = Failures::default();
    for round in 0..MOST_ROUNDS {
        if round >= ROUNDS {
            let unserved = operations.iter().filter(|operation| missing.contains(operation.id()));
            let tags: BTreeSet<_> = unserved.map(Operation::tag).collect();
            operations.retain(|operation| tags.contains(operation.tag()));
        }
        for &operation in &operations {
            let known = ids.entry(operation.tag()).or_default();
            let mut generator = Generator { document: &world.document, rng: rng.split(), ids: known };
            let request = valid_request(&mut generator, operation);
            let answer = world.send(operation.id(), &request).await;
            let message = || format!("{}: {} {}", world.describe(&request), answer.status, answer.text());
            failures.add(answer.status >= 500 && !operation.declares(answer.status), message);
            failures.add(is_about_shape(&answer), message);
            match shown(&world.document, operation, &answer) {
                Ok(value) => {
                    for name in names(&world.document, operation, &value) {
                        if !known.contains(&name) {
                            known.push(name);
                        }
                    }
                }
                Err(why) => failures.add(true, || format!("{why}: {}", message())),
            }
            // The health of an unhealthy service is served with another status.
            if answer.status == 200 || (answer.media == "application/json" && answer.status != 404) {
                missing.remove(operation.id());
            }
        }
    }
    failures.add(!missing.is_empty(), || format!("LICTOR_SEED={}: never served: {missing:?}", world.seed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_against_the_document_is_refused_and_nothing_is_done() {
    let world = World::new().await;
    let mut requests = 0;
    let mut writes = 0;
    let mut failures = Failures::default();
    for operation in world.document.operations() {
        let before = if operation.method == "get" { None } else { Some(world.state().await) };
        for (what, request, status) in invalid_requests(&world, operation) {
            let answer = world.send(&what, &request).await;
            let message = || format!("{}: {what}: {} {}", world.describe(&request), answer.status, answer.text());
            let refused =
                status.map_or_else(|| World::is_refusal(operation, answer.status), |status| answer.status == status);
            failures.add(!refused, || format!("{} instead of {status:?}", message()));
            failures.add(answer.body.is_empty(), || format!("without a word: {}", message()));
            requests += 1;
        }
        if let Some(before) = before {
            let after = world.state().await;
            let changed: Vec<_> = after.iter().filter(|(list, rows)| before.get(*list) != Some(*rows)).collect();
            failures.add(!changed.is_empty(), || format!("{} was half done: {changed:?}", operation.id()));
            writes += 1;
        }
    }
    assert!(requests > 800 && writes > 30, "{requests} requests, {writes} operations that write");
}

/// Requests that must be refused according to the document, with the expected status if it is documented.
fn invalid_requests(world: &World, operation: Operation<'_>) -> Vec<(String, Request, Option<u16>)> {
    let document = &world.document;
    let plain = world.plain(operation);
    let mut all = Vec::new();
    let unknown = operation.declares(401);
    if let Some(body) = operation.body().filter(|body| body.media == "application/json" && !unknown) {
        all.extend(
            bodies(document, &body).into_iter().map(|(what, bytes)| {
                (format!("the body: {what}"), Request { body: Some(bytes), ..plain.clone() }, None)
            }),
        );
        let length = Some(1 << 30);
        all.push(("a body that is too large".to_owned(), Request { length, ..plain.clone() }, Some(413)));
    }
    for param in operation.params().filter(|_| !unknown) {
        let values = ["?!", "(", "-1", "1.5", "99999999999999999999999"].into_iter();
        let unfit: Vec<_> = values.filter(|value| !fits_text(document, param.schema, value)).collect();
        // If the schema accepts any text, a name that does not exist must be refused.
        let unfit = if unfit.is_empty() && param.refused.is_some() { vec!["nowhere at all"] } else { unfit };
        for value in unfit.into_iter().filter(|_| param.refused.is_some()) {
            let mut request = plain.clone();
            if param.in_path {
                request.id = value.into();
            } else {
                request.query.retain(|(name, _)| name != param.name);
                request.query.push((param.name.to_owned(), value.into()));
            }
            all.push((format!("{}={value}", param.name), request, param.refused));
        }
        if param.required && !param.in_path {
            let mut request = plain.clone();
            request.query.retain(|(name, _)| name != param.name);
            all.push((format!("without {}", param.name), request, None));
        }
        if param.in_path {
            let request = Request { id: b"a\xff\xfe".to_vec(), ..plain.clone() };
            all.push(("an id that is no UTF-8".to_owned(), request, Some(400)));
        }
    }
    for method in ["patch", "head", "brew"] {
        // The answer to HEAD has no body.
        if method != "head" {
            let request = Request { method: method.to_owned(), ..plain.clone() };
            all.push((format!("method {method}"), request, Some(405)));
        }
    }
    all
}

fn bodies(document: &Document, body: &Body<'_>) -> Vec<(String, Vec<u8>)> {
    let valid_body = smallest_value(document, body.schema).to_string();
    let mut all: Vec<(String, Vec<u8>)> = invalid_values(document, body.schema)
        .into_iter()
        .map(|(what, value)| (what, value.to_string().into_bytes()))
        .collect();
    let deep = 100_000;
    for (what, bytes) in [
        ("not JSON", b"{\"".to_vec()),
        ("not UTF-8", b"{\"Name\":\"\xff\xfe\"}".to_vec()),
        ("too deep", [vec![b'['; deep], vec![b']'; deep]].concat()),
        ("too deep within", [b"{\"x\":".repeat(deep), b"1".to_vec(), vec![b'}'; deep]].concat()),
        ("cut off", valid_body.as_bytes()[..valid_body.len() - 1].to_vec()),
    ] {
        all.push((what.to_owned(), bytes));
    }
    if body.required {
        all.push(("nothing".to_owned(), Vec::new()));
        all.push(("blanks".to_owned(), b" \n".to_vec()));
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_odd_never_is_the_agents_fault() {
    let world = World::new().await;
    let mut requests = 0;
    let mut failures = Failures::default();
    for operation in world.document.operations().filter(|operation| operation.id() != "putAgentLeave") {
        let spared = DISRUPTIVE.contains(&operation.id());
        for (what, request, param) in unusual_requests(&world, operation) {
            // An operation that must not be carried out is sent only with values that are certainly refused.
            if spared && param.is_none_or(|param| param.refused.is_none()) {
                continue;
            }
            let answer = world.send(&what, &request).await;
            let declared =
                operation.declares(answer.status) || param.and_then(|param| param.refused) == Some(answer.status);
            let message = || format!("{}: {what}: {} {}", world.describe(&request), answer.status, answer.text());
            failures.add(answer.status >= 500 && !declared, message);
            requests += 1;
        }
    }
    assert!(requests > 1000, "{requests} requests");
    // A query string that cannot be parsed is answered as Consul does, whatever the path.
    for query in ["a=%", "a=%zz", "a=1;b=2"] {
        assert_eq!(
            world.cluster.get(&world.agent, &format!("/v1/agent/self?{query}")).await.unwrap(),
            (500, String::new())
        );
    }
    assert_eq!(world.cluster.get(&world.agent, "/v1/status/leader").await.unwrap().0, 200);
}

/// Requests that may be served or refused: with long, repeated, unknown or non-UTF-8 values.
fn unusual_requests<'w>(world: &'w World, operation: Operation<'w>) -> Vec<(String, Request, Option<Param<'w>>)> {
    let mut plain = world.plain(operation);
    let waits = operation.params().any(|param| param.name == "wait");
    if waits {
        plain.query.push(("wait".to_owned(), b"10ms".to_vec()));
    }
    let with = |name: &str, values: &[&[u8]]| {
        let mut request = plain.clone();
        request.query.retain(|(known, _)| known != name);
        request.query.extend(values.iter().map(|value| (name.to_owned(), value.to_vec())));
        request
    };
    let mut all = Vec::new();
    for param in operation.params() {
        let valid = text_of(smallest_value(&world.document, param.schema));
        for length in LONG {
            let long = vec![b'7'; length];
            let request =
                if param.in_path { Request { id: long, ..plain.clone() } } else { with(param.name, &[&long]) };
            all.push((format!("{} of {length} bytes", param.name), request, Some(param)));
        }
        if param.in_path {
            for id in [&b""[..], b".", b"..", b"../../etc/passwd", b"a//b", b"\0", b"\xe2\x80\xa8"] {
                all.push((format!("{} is odd", param.name), Request { id: id.to_vec(), ..plain.clone() }, Some(param)));
            }
            continue;
        }
        all.push((format!("{} twice", param.name), with(param.name, &[&valid, &valid]), Some(param)));
        all.push((format!("{} twice, then odd", param.name), with(param.name, &[&valid, b"?!"]), Some(param)));
        all.push((format!("{} is odd first", param.name), with(param.name, &[b"?!", &valid]), Some(param)));
        all.push((format!("{} is no UTF-8", param.name), with(param.name, &[b"\xff\xfe"]), Some(param)));
        all.push((format!("{} is empty", param.name), with(param.name, &[b""]), Some(param)));
        all.push((format!("without {}", param.name), with(param.name, &[]), Some(param)));
    }
    all.push(("an unknown parameter".to_owned(), with("nobody-knows", &[b"1"]), None));
    if operation.body().is_none() {
        all.push((
            "a body that is not read".to_owned(),
            Request { body: Some(json!({}).to_string().into()), ..plain.clone() },
            None,
        ));
    }
    all
}
