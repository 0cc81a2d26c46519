//! Clients that watch the passing instances of `web` at every agent, as load balancers do.

use super::client::call;
use super::host::SimHost;
use super::production::Token;
use super::world::{SECOND, World};
use lictor_api::call::{Call, Method, Source};
use lictor_api::http::watch::feed::Feed;
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::sync::lock;
use lictor_catalog::{Status, Store, query};
use lictor_dispatch::dispatch::serve;
use lictor_dispatch::host::{Clock as _, Machine as _};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a watcher may lack a change, once changes and faults have stopped.
const DELAY_MAX: u64 = 5 * SECOND;
const TARGETS: [&str; 4] = [
    "/v1/health/service/web?passing",
    "/v1/health/service/web?passing&stale",
    "/v1/health/service/web?passing&cached",
    "/v1/watch?service=web&passing&stale",
];

/// A set of instances, each as `node/id`.
type Instances = BTreeSet<String>;

#[derive(Default)]
pub(super) struct Watchers {
    /// The instances that each watcher has last received, by node, process generation (`life`) and request target.
    results: BTreeMap<(usize, u64, &'static str), Arc<Mutex<Instances>>>,
    expected: Instances,
    /// When `expected` last changed.
    changed: u64,
    pub(super) violation: Option<String>,
}

impl Watchers {
    /// Updates the expected instances from the newest catalog.
    pub(super) fn published(&mut self, now: u64, store: &Store) {
        let passing = query::instances(store, "web").filter(|instance| instance.status() == Status::Passing);
        let expected = passing.map(|instance| format!("{}/{}", instance.node.name, instance.service.id)).collect();
        if self.expected != expected {
            self.expected = expected;
            self.changed = now;
        }
    }
}

impl World {
    /// Starts the watchers of a process, and checks them. `faultless`: since when it has had no fault.
    pub(super) fn observe_watchers(&mut self, node: usize, faultless: Option<u64>) {
        for target in TARGETS {
            let watchers = &mut self.discovery.watchers;
            let key = (node, self.nodes[node].life, target);
            let Some(result) = watchers.results.get(&key) else {
                let result = Arc::clone(watchers.results.entry(key).or_default());
                self.spawn_own(node, async move |host| watch(&host, target, &result).await);
                continue;
            };
            let now = self.now;
            let result = lock(result);
            let expected = &watchers.expected;
            if faultless.is_some_and(|since| since.max(watchers.changed) + DELAY_MAX < now) && *result != *expected {
                let violation = || format!("at {now}, {target} at node {node} has {result:?}, not {expected:?}");
                watchers.violation.get_or_insert_with(violation);
            }
        }
    }
}

async fn watch(host: &SimHost, target: &str, result: &Mutex<Instances>) {
    let mut read = Call { token: Token::of_service("web").secret(), ..call(Method::Get, target, "") };
    let mut cursor = Cursor::new(Backoff::new(Duration::from_millis(200), Duration::from_secs(1)));
    let mut feed = None;
    loop {
        host.pause(cursor.delay(), host.leadership()).await;
        let mut request = read.clone();
        if let Some(index) = cursor.index() {
            request.params.push("index", index.to_string());
        }
        let (reply, _) = serve(host, &request).await;
        if let Some(Source::Watch(subscription)) = reply.stream {
            read = subscription.watches[0].read.clone();
            feed = Some(Feed::new(1, *subscription));
        } else if reply.status == 200 {
            cursor.advance(reply.index());
            match &mut feed {
                Some(feed) => apply(&feed.answered(0, &reply).expect("rows of health"), &mut lock(result)),
                None => *lock(result) = instances(&serde_json::from_slice(&reply.body).expect("JSON")),
            }
        } else {
            cursor.fail(&mut host.rng());
        }
    }
}

fn instances(rows: &Value) -> Instances {
    let key = |row: &Value| Some(format!("{}/{}", row["Node"]["Node"].as_str()?, row["Service"]["ID"].as_str()?));
    rows.as_array().into_iter().flatten().filter_map(key).collect()
}

/// Applies the events of a stream.
fn apply(events: &str, result: &mut Instances) {
    for data in events.lines().filter_map(|line| line.strip_prefix("data: ")) {
        let data: Value = serde_json::from_str(data).expect("JSON");
        match data["Key"].as_str() {
            None => *result = instances(&data["Rows"]),
            Some(key) if data["Row"].is_null() => {
                result.remove(key);
            }
            Some(key) => {
                result.insert(key.to_owned());
            }
        }
    }
}
