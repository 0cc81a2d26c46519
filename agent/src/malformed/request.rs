//! Fuzzes requests, as hyper passes them on: see [`crate::malformed`].

use bytes::Bytes;
use lictor_api::acl::ANYONE;
use lictor_api::call::{AgentAction, Call, Params, Plan, Reply};
use lictor_api::http::routes::plan;
use lictor_api::http::{Context, answer, wire};
use lictor_api::hub;
use lictor_api::rpc;
use lictor_base::malformed::{Verdict, assert_round_trip};
use lictor_base::time::Instant;
use lictor_catalog::{Check, Command, Entry, Index, Node, Outcome, Service, Store};
use lictor_config as config;
use lictor_config::facts::Facts;
use lictor_core::view::{Leader, LocalView, View};
use lictor_gossip::{Member, MemberStatus};
use serde::de::IgnoredAny;
use serde_json::Value;
use std::sync::{Arc, LazyLock};
use uuid::Uuid;

const ID: Uuid = Uuid::from_u128(1);

/// Fuzzes the HTTP handlers: parses the bytes as a request, routes it, and executes the plan that its handler returns.
pub(crate) fn call(bytes: &[u8]) -> Verdict {
    let call = read(bytes)?;
    assert_round_trip(&call, rpc::encode, rpc::decode);
    let world = World::new();
    match plan(&world.context(), &call) {
        Plan::Answer(reply) => is_sound(&reply),
        Plan::Read(read) => {
            assert!(
                read.blocking.is_none_or(|blocking| blocking.wait <= world.facts.config.http_config.max_query_time),
                "waits are bounded"
            );
            let found = hub::find(&world.view, &world.local, &read.subject, &read.encoding, &read.may, "dc1");
            is_sound(&answer::read_reply(&read, found.index, &found.encoded, answer::Freshness::default(), false))
        }
        Plan::Write(command, how) => written(&world.view.store, command, how),
        Plan::Act(AgentAction::Local(change)) => lictor_local::malformed::change(*change),
        Plan::Act(AgentAction::Fire(announcement)) => {
            is_sound(&answer::fired(lictor_gossip::malformed::fire(*announcement), false))
        }
        // The other plans only contain text that is no longer than the request.
        _ => Ok(()),
    }
}

/// Fuzzes the body of a transaction. If any operation fails, the store's rows must be unchanged.
pub(crate) fn transaction(bytes: &[u8]) -> Verdict {
    let request = [b"PUT /v1/txn\n\n", bytes].concat();
    let world = World::new();
    if let Plan::Write(command, _) = plan(&world.context(), &read(&request)?) {
        let mut store = world.view.store.clone();
        let applied = store.apply(Index(99), &Entry { time_ms: 1, id: 1, command });
        if let Outcome::Txn(Err(failures)) = &applied.outcome {
            assert!(!failures.is_empty() && applied.touched.watches.is_empty(), "all or nothing");
            let rows = |store: &Store| store.tables().skip(1).collect::<Vec<_>>();
            assert_eq!(rows(&store), rows(&world.view.store), "all or nothing");
        }
    }
    call(&request)
}

/// Fuzzes a sidecar's traffic report. An accepted one must not make the leader underflow a count or divide by zero.
pub(crate) fn traffic(bytes: &[u8]) -> Verdict {
    let call = read(&[b"PUT /v1/health/traffic\n\n", bytes].concat())?;
    let report = match lictor_api::http::traffic::parse(&call) {
        Ok(report) => report,
        Err(refusal) => {
            assert_eq!(refusal.status, 400);
            return Err(String::from_utf8_lossy(&refusal.body).into_owned());
        }
    };

    assert!(report.window_ms > 0);
    for target in &report.targets {
        let failures = [target.client_errors, target.server_errors, target.undelivered];
        assert!(target.calls > 0 && failures.into_iter().try_fold(target.calls, u32::checked_sub).is_some());
    }
    assert!(report.denials.iter().all(|denial| denial.calls > 0 && denial.intended <= denial.calls));
    Ok(())
}

/// Parses a request in this text form: `METHOD target`, headers as `name: value`, an empty line, the body.
fn read(bytes: &[u8]) -> Result<Call, String> {
    let at = bytes.windows(2).position(|pair| pair == b"\n\n").ok_or("no empty line after the head")?;
    let head = &bytes[..at];
    let body = &bytes[at + 2..];
    let head = str::from_utf8(head).map_err(|error| error.to_string())?;
    let mut lines = head.split('\n');
    let (method, target) = lines.next().and_then(|line| line.split_once(' ')).ok_or("no request line")?;
    let mut request = http::Request::builder().method(method).uri(target);
    for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
        request = request.header(name, value);
    }
    let (head, ()) = request.body(()).map_err(|error| error.to_string())?.into_parts();
    let call = lictor_runtime::serve::http::server::call(&head, None).ok_or("the query string does not parse")?;
    assert_eq!(Params::parse_strict(&call.params.encode()).map(|again| again.encode()), Some(call.params.encode()));
    Ok(Call { body: Bytes::copy_from_slice(body), ..call })
}

/// Asserts that the reply is well-formed. Returns `Ok` if its status is 2xx or 3xx.
fn is_sound(reply: &Reply) -> Verdict {
    assert!((200..600).contains(&reply.status), "a status that HTTP has: {}", reply.status);
    let json = reply.headers.iter().any(|(name, value)| name == "content-type" && value == "application/json");
    if json {
        let text = str::from_utf8(&reply.body).expect("JSON is UTF-8");
        serde_json::from_str::<IgnoredAny>(text).expect("JSON that reads");
    }
    match reply.status {
        200..400 => Ok(()),
        status => Err(format!("{status} {}", str::from_utf8(&reply.body).expect("errors are text"))),
    }
}

/// Applies a handler's command to a copy of `store`, and asserts that its reply and later reads are well-formed.
fn written(store: &Store, command: Command, how: lictor_api::call::WriteAnswer) -> Verdict {
    let entry = Entry { time_ms: 1, id: 1, command };
    assert_round_trip(&entry, Entry::encode, Entry::decode);
    let mut store = store.clone();
    let applied = store.apply(Index(99), &entry);

    for query in [
        "/v1/catalog/nodes",
        "/v1/catalog/services",
        "/v1/health/state/any",
        "/v1/kv/?recurse",
        "/v1/session/list",
        "/v1/query",
        "/v1/connect/ca/roots",
        "/v1/query/geo-web/explain",
        "/v1/query/geo-web/execute",
    ] {
        let world = World {
            view: Arc::new(View { store: store.clone(), ..World::new().view.as_ref().clone() }),
            ..World::new()
        };
        let call = read(format!("GET {query}\n\n").as_bytes()).expect("a sound request");
        if let Plan::Read(read) = plan(&world.context(), &call) {
            let found = hub::find(&world.view, &world.local, &read.subject, &read.encoding, &read.may, "dc1");
            let _ =
                is_sound(&answer::read_reply(&read, found.index, &found.encoded, answer::Freshness::default(), false));
        }
    }

    is_sound(&answer::write_reply(&applied.outcome, how, false, ("dc1", Store::default().acl())))
}

/// Fuzzes the JSON encoder that imitates Go's: its output, indented or not, must parse as the original value.
pub(crate) fn json(bytes: &[u8]) -> Verdict {
    let value: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let world = World::new();
    for target in ["/v1/agent/self", "/v1/agent/self?pretty"] {
        let call = read(format!("GET {target}\n\n").as_bytes()).expect("a sound request");
        let written = wire::json(&world.context(), &call, &value);
        let again: Value = serde_json::from_slice(&written).expect("it reads");
        assert_eq!(without_fractions(&again), without_fractions(&value), "written and read again");
    }
    Ok(())
}

/// Replaces each float with `null`, since encoding and parsing a float may change its last digit.
fn without_fractions(value: &Value) -> Value {
    match value {
        Value::Number(number) if number.is_f64() => Value::Null,
        Value::Array(list) => list.iter().map(without_fractions).collect(),
        Value::Object(map) => map.iter().map(|(key, value)| (key.clone(), without_fractions(value))).collect(),
        other => other.clone(),
    }
}

struct World {
    view: Arc<View>,
    local: LocalView,
    facts: &'static Facts,
}

impl World {
    fn new() -> Self {
        let view = View {
            store: crate::malformed::catalog::small(),
            leader: Some(Leader { id: ID, rpc: ([127, 0, 0, 1], 8300).into() }),
            leading: true,
            caught_up: true,
            applied: Index(9),
            ..View::default()
        };
        Self { view: Arc::new(view), local: local(), facts: &FACTS }
    }

    fn context(&self) -> Context<'_> {
        Context {
            view: &self.view,
            local: &self.local,
            facts: self.facts,
            now: Instant(1),
            unix_ms: 0,
            speaker: &ANYONE,
            properties: &[],
        }
    }
}

fn local() -> LocalView {
    let web = Service { node: "n1".into(), id: "web".into(), name: "web".into(), port: 80, ..Service::default() };
    let check = Check { node: "n1".into(), id: "c".into(), service_id: "web".into(), ..Check::default() };
    let member = Member {
        id: ID,
        name: "n1".into(),
        address: ([127, 0, 0, 1], 8301).into(),
        status: MemberStatus::Alive,
        tags: Arc::default(),
    };
    LocalView {
        members: Arc::new([member]),
        services: Arc::new([(web.id.clone(), Arc::new(web))].into()),
        checks: Arc::new([(check.id.clone(), Arc::new(check))].into()),
        config: Arc::default(),
        node: Arc::new(Node { name: "n1".into(), ..Node::default() }),
        events: Arc::from([]),
        coordinate: None,
        health_score: 0,
        version: 1,
    }
}

static FACTS: LazyLock<Facts> = LazyLock::new(|| {
    Facts::new(ID, config::of("node_name = \"n1\" server = true data_dir = \"/\" bind_addr = \"127.0.0.1\""))
});
