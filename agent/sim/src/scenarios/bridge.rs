//! A move over the bridge. A second simulated cluster stands in for Consul, behind a link that delays and loses requests.

use crate::{MS, OpKind, SECOND, Setup, World};
use futures_util::future::{BoxFuture, poll_fn};
use lictor_api::call::Method::{self, Delete, Get, Put};
use lictor_api::call::{Call, Reply};
use lictor_api::http::bridge::Connection;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_catalog::Store;
use lictor_consensus::Algorithm;
use lictor_dispatch::bridge::state::{SendError, Transport};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

const CLIENTS: [usize; 2] = [3, 4];
const BRIDGE: &str = "/v1/operator/bridge";
/// All of them lead to the leader of that cluster.
const ADDRESSES: [&str; 2] = ["http://first", "http://second"];

/// The connections that each of them allows.
const LIMIT: usize = 100;

type Slot = Arc<Mutex<(Option<Reply>, Option<Waker>)>>;

thread_local! {
    static SENT: RefCell<Vec<(String, Call, Slot)>> = RefCell::default();
}

#[derive(Debug)]
pub(crate) struct Link;

impl Transport for Link {
    fn send<'a>(
        &'a self,
        _: &'a Connection,
        address: &'a str,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Reply, SendError>> {
        let slot = Slot::default();
        SENT.with_borrow_mut(|sent| sent.push((address.to_owned(), call.clone(), Arc::clone(&slot))));
        Box::pin(poll_fn(move |context| {
            let mut slot = lock(&slot);
            slot.1 = Some(context.waker().clone());
            slot.0.take().map_or(Poll::Pending, |reply| Poll::Ready(Ok(reply)))
        }))
    }

    fn compute(&self, work: &mut dyn FnMut()) {
        work();
    }
}

struct Move {
    consul: World,
    lictor: World,
    rng: Rng,
    delayed: Vec<(u64, String, Call, Slot)>,
    served: Vec<(usize, String, Slot)>,
    /// The addresses whose requests and responses are lost.
    silent: &'static [&'static str],
    /// A former agent that only the second server still lists.
    unpruned: Option<String>,
    /// The most requests that one address has had in progress, abandoned ones included.
    peak: usize,
    is_writing: bool,
    /// Each creates a key unless it exists: whether at Consul, the key, and the operation, which is also its value.
    writes: Vec<(bool, String, usize)>,
}

fn store(world: &World) -> Store {
    let stores = (0..3).filter_map(|server| world.process(server)).map(|process| &process.view.store);
    stores.max_by_key(|store| store.index()).unwrap().clone()
}

impl Move {
    fn step(&mut self) {
        let now = self.lictor.now;
        for (address, call, slot) in SENT.take().into_iter().filter(|(address, ..)| !self.silent.contains(&&**address))
        {
            // Some writes arrive after the snapshot.
            let is_late = call.path.starts_with("/v1/kv/k") && self.rng.below(3) == 0;
            self.delayed.push((now + self.rng.below(if is_late { 5 * SECOND } else { 10 * MS }), address, call, slot));
        }
        let mut replies = Vec::new();
        for (_, address, call, slot) in self.delayed.extract_if(.., |(due, ..)| *due <= now) {
            let leader = self.consul.leader().unwrap();
            let differs = address == ADDRESSES[1] && self.unpruned.is_some();
            match call.path.as_str() {
                "/v1/agent/members" if differs => {
                    replies.push((Reply::json(json!([{"Name": self.unpruned, "Status": 3}]).to_string()), slot));
                }
                path if differs && path.strip_prefix("/v1/agent/force-leave/") == self.unpruned.as_deref() => {
                    self.unpruned = None;
                    replies.push((Reply::empty(200), slot));
                }
                "/v1/snapshot" => {
                    let mut archive = Vec::new();
                    lictor_core::archive::write(
                        &self.consul.process(leader).unwrap().view,
                        Default::default(),
                        &mut archive,
                    )
                    .unwrap();
                    replies.push((Reply::json(archive), slot));
                }
                // Both worlds have the same addresses.
                "/v1/status/leader" => replies.push((Reply::json("\"consul\""), slot)),
                "/v1/agent/self" => {
                    let agent = json!({
                        "Config": {"Server": true, "Datacenter": "dc1"},
                        "DebugConfig": {"HTTPMaxConnsPerClient": LIMIT},
                    });
                    replies.push((Reply::json(agent.to_string()), slot));
                }
                _ => self.served.push((self.consul.operate(leader, OpKind::Other, call), address, slot)),
            }
        }
        for address in ADDRESSES {
            self.peak = self.peak.max(self.served.iter().filter(|(_, other, _)| other == address).count());
        }
        self.consul.run(10 * MS);
        let reply = |operation: usize| self.consul.history[operation].reply.clone();
        let done = self.served.extract_if(.., |(operation, ..)| reply(*operation).is_some());
        let done = done.filter(|(_, address, _)| !self.silent.contains(&&**address));
        replies.extend(done.map(|(operation, _, slot)| (reply(operation).unwrap(), slot)));
        for (reply, slot) in replies {
            let mut slot = lock(&slot);
            slot.0 = Some(reply);
            if let Some(waker) = slot.1.take() {
                waker.wake();
            }
        }
        (0..3).for_each(|server| self.lictor.poll_woken(server));
        self.lictor.run(10 * MS);
        if self.is_writing && self.rng.below(10) == 0 {
            let node = self.rng.below(5) as usize;
            let key = format!("k{}", self.writes.len() / 2);
            let at_consul = CLIENTS.contains(&node) && self.consul.process(node).is_some();
            let world = if at_consul { &mut self.consul } else { &mut self.lictor };
            let value = world.history.len().to_string();
            self.writes.push((at_consul, key.clone(), world.call(node, Put, &format!("/v1/kv/{key}?cas=0"), &value)));
        }
    }

    #[track_caller]
    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.lictor.now + 120 * SECOND;
        while !holds(self) {
            assert!(self.lictor.now < end, "{what}: {:?}", self.request(3, Get, BRIDGE, &Value::Null).body);
            self.step();
        }
    }

    fn run(&mut self, span: u64) {
        (0..span / (10 * MS)).for_each(|_| self.step());
    }

    fn request(&mut self, node: usize, method: Method, target: &str, body: &Value) -> Reply {
        let operation = self.lictor.call(node, method, target, &body.to_string());
        self.until("a response", |this| this.lictor.history[operation].ended.is_some());
        self.lictor.history[operation].reply.clone().unwrap_or(Reply::empty(0))
    }

    #[track_caller]
    fn expect(&mut self, node: usize, method: Method, target: &str, body: &Value) -> Value {
        let reply = self.request(node, method, target, body);
        assert_eq!(reply.status, 200, "{target}: {reply:?}");
        serde_json::from_slice(&reply.body).unwrap_or_default()
    }

    /// Creates the keys, and starts a blocking query for each name.
    fn watch(&mut self, keys: &[String]) -> Vec<usize> {
        let mut indexes = BTreeMap::new();
        self.set(keys, 1);
        for row in self.expect(0, Get, "/v1/kv/w?recurse", &Value::Null).as_array().unwrap() {
            indexes.insert(row["Key"].as_str().unwrap().to_owned(), row["ModifyIndex"].clone());
        }
        let watch = |(position, key): (usize, &String)| {
            self.lictor.call(position % 3, Get, &format!("/v1/kv/{key}?raw&index={}", indexes[key]), "")
        };
        keys.iter().enumerate().map(watch).collect()
    }

    fn set(&mut self, keys: &[String], value: u8) {
        for key in BTreeSet::from_iter(keys) {
            self.consul.call(0, Put, &format!("/v1/kv/{key}"), &value.to_string());
        }
        self.run(SECOND);
    }

    fn statuses(&self, operations: &[usize]) -> BTreeSet<Option<u16>> {
        operations
            .iter()
            .map(|operation| self.lictor.history[*operation].reply.as_ref().map(|reply| reply.status))
            .collect()
    }

    fn fault(&mut self) {
        let leader = self.lictor.leader().unwrap_or(0);
        match self.rng.below(5) {
            0 => self.lictor.crash(leader, true),
            1 => self.lictor.net.partition(&[&[leader], &Vec::from_iter((0..5).filter(|node| *node != leader))]),
            2 => self.silent = &ADDRESSES,
            3 => self.silent = &ADDRESSES[..1],
            _ => {}
        }
        self.run(4 * SECOND);
        self.silent = &[];
        self.lictor.net.heal();
        if self.lictor.process(leader).is_none() {
            self.lictor.start(leader);
        }
    }

    fn await_mirror(&mut self, client: usize, in_consul: bool) {
        self.until("a mirror", |this| {
            let store = store(if in_consul { &this.consul } else { &this.lictor });
            let name = &this.lictor.nodes[client].name;
            store.node(name).is_some_and(|node| node.is_mirror()) && store.service(name, "web").is_some()
        });
    }

    fn move_client(&mut self, client: usize, to_lictor: bool) {
        let (from, to) =
            if to_lictor { (&mut self.consul, &mut self.lictor) } else { (&mut self.lictor, &mut self.consul) };
        from.crash(client, false);
        to.nodes[client].records = from.nodes[client].records.clone();
        to.start(client);
        self.fault();
        self.await_mirror(client, to_lictor);
    }

    fn start(seed: u64) -> Self {
        SENT.take();
        let setup = Setup::new([Algorithm::Raft, Algorithm::Paxos][seed as usize % 2], seed, 3, 2);
        let mut consul = World::started(setup.clone());
        let mut lictor = World::new(setup);
        (0..3).for_each(|server| lictor.start(server));
        CLIENTS
            .iter()
            .for_each(|client| _ = consul.call(*client, Put, "/v1/agent/service/register", r#"{"Name": "web"}"#));
        for world in [&mut consul, &mut lictor] {
            world.run(15 * SECOND);
        }
        assert!(lictor.restore_backup(0, store(&consul).without_staging()));
        let (delayed, served, writes) = Default::default();
        let mut this = Self {
            consul,
            lictor,
            rng: Rng::new(seed),
            delayed,
            served,
            writes,
            silent: &[],
            unpruned: None,
            peak: 0,
            is_writing: false,
        };
        let response = this.request(0, Put, BRIDGE, &json!({"Addresses": ADDRESSES}));
        assert_eq!(response.status, 200, "{response:?}");
        Self { is_writing: true, ..this }
    }
}

#[test]
fn a_server_that_has_missed_a_prune_gets_another() {
    let mut all = Move::start(0);
    all.move_client(3, true);
    all.unpruned = Some(all.lictor.nodes[3].name.clone());
    all.until("the prune", |all| all.unpruned.is_none());
}

#[test]
fn watchers_and_renewals_leave_a_frozen_server() {
    let mut all = Move::start(0);
    all.run(3 * SECOND);
    let session = all.request(0, Put, "/v1/session/create", &json!({"TTL": "10s"}));
    let session: Value = serde_json::from_slice(&session.body).unwrap();
    all.request(0, Put, "/v1/kv/watched", &json!(1));
    let index = all.request(0, Get, "/v1/kv/watched", &Value::Null).index().unwrap();
    let watchers =
        [0, 1, 2].map(|server| all.lictor.call(server, Get, &format!("/v1/kv/watched?raw&index={index}"), ""));
    all.run(SECOND);
    all.silent = &ADDRESSES[..1];
    all.consul.call(0, Put, "/v1/kv/watched", "2");
    let renewal = all.lictor.call(1, Put, &format!("/v1/session/renew/{}", session["ID"].as_str().unwrap()), "");
    all.run(4 * SECOND);
    let reply = |operation: usize| all.lictor.history[operation].reply.clone().unwrap();
    assert_eq!(watchers.map(|watcher| reply(watcher).body), ["2"; 3]);
    assert_eq!(reply(renewal).status, 200);
}

#[test]
fn equal_watchers_share_a_connection_and_others_stay_within_the_limit() {
    let mut all = Move { is_writing: false, ..Move::start(0) };
    all.run(3 * SECOND);
    let session = all.expect(0, Put, "/v1/session/create", &json!({"TTL": "60s"}));
    let idle = all.peak;
    let equal = vec!["w".to_owned(); 300];
    let distinct = Vec::from_iter((0..300).map(|number| format!("w{number}")));
    for (keys, peak_max) in [(equal, idle + 3), (distinct, LIMIT)] {
        let watchers = all.watch(&keys);
        all.run(5 * SECOND);
        all.expect(1, Put, &format!("/v1/session/renew/{}", session["ID"].as_str().unwrap()), &Value::Null);
        assert_eq!(all.statuses(&watchers), [None].into());
        let notices = all.expect(0, Get, BRIDGE, &Value::Null)["Notices"].to_string();
        assert_eq!(notices.contains("(0 now)") || notices == "[]", peak_max < LIMIT, "{notices}");
        all.set(&keys, 2);
        all.run(3 * SECOND);
        assert!(watchers.iter().all(|watcher| all.lictor.history[*watcher].reply.as_ref().unwrap().body == "2"));
        assert!(all.peak <= peak_max, "{} connections", all.peak);
    }
}

#[test]
fn waiting_and_new_requests_fail_while_no_server_responds() {
    let mut all = Move::start(0);
    all.run(3 * SECOND);
    let watchers = all.watch(&Vec::from_iter((0..120).map(|number| format!("w{}", number % 100))));
    all.run(2 * SECOND);
    all.silent = &ADDRESSES;
    all.run(7 * SECOND);
    assert_eq!(all.statuses(&watchers), [Some(500)].into());
    let requests = [Get, Put].map(|method| all.lictor.call(1, method, "/v1/kv/w0", ""));
    all.run(100 * MS);
    assert_eq!(all.statuses(&requests), [Some(500)].into());
    all.silent = &[];
    all.run(3 * SECOND);
    all.expect(1, Get, "/v1/kv/w0", &Value::Null);
}

#[test]
fn check_and_set_works_on_the_rows_of_either_cluster() {
    let mut all = Move::start(0);
    all.move_client(3, true);
    let own = all.lictor.nodes[3].name.clone();
    for node in ["external", &own] {
        let check = json!({"Node": node, "CheckID": "port", "Name": "port", "Status": "warning"});
        let registration = json!({"Node": node, "Address": "192.0.2.1", "SkipNodeUpdate": true, "Check": check});
        all.expect(3, Put, "/v1/catalog/register", &registration);
        for target in [format!("/v1/health/node/{node}?consistent"), "/v1/health/state/any?consistent".to_owned()] {
            let rows = all.expect(3, Get, &target, &Value::Null);
            let is_check = |row: &&Value| row["Node"] == node && row["CheckID"] == "port";
            let [row] = Vec::from_iter(rows.as_array().unwrap().iter().filter(is_check))[..] else { panic!("{rows}") };
            let mut check = check.clone();
            check["ModifyIndex"] = row["ModifyIndex"].clone();
            check["Output"] = target.into();
            let update = json!([{"Check": {"Verb": "cas", "Check": check}}]);
            assert_eq!([(); 2].map(|()| all.request(3, Put, "/v1/txn", &update).status), [200, 409], "{node}");
        }
    }
    let divided = json!([{"KV": {"Verb": "set", "Key": "a"}}, {"Node": {"Verb": "delete", "Node": {"Node": own}}}]);
    assert_eq!(all.request(3, Put, "/v1/txn", &divided).status, 400);

    let entry = |protocol| json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol});
    all.expect(3, Put, "/v1/config", &entry("http"));
    let index = all.expect(3, Get, "/v1/config/service-defaults/web", &Value::Null)["ModifyIndex"].clone();
    let results =
        ["grpc", "tcp"].map(|protocol| all.expect(3, Put, &format!("/v1/config?cas={index}"), &entry(protocol)));
    assert_eq!(results, [true, false]);
    all.silent = &ADDRESSES;
    assert_eq!(all.expect(3, Get, "/v1/config/service-defaults/web", &Value::Null)["Protocol"], "grpc");
    assert_eq!(all.request(3, Get, "/v1/health/node/external?consistent", &Value::Null).status, 500);
    all.expect(3, Get, &format!("/v1/health/node/{own}?consistent"), &Value::Null);
}

#[test]
fn deletions_in_consul_are_reported_after_the_finish() {
    let mut all = Move { is_writing: false, ..Move::start(0) };
    CLIENTS.into_iter().for_each(|client| all.move_client(client, true));
    for node in ["one", "two"] {
        let registration = json!({"Node": node, "Address": "192.0.2.1", "Service": {"Service": "db"}});
        all.expect(3, Put, "/v1/catalog/register", &registration);
    }
    all.expect(3, Put, "/v1/config", &json!({"Kind": "service-defaults", "Name": "web"}));
    let query = all.expect(3, Method::Post, "/v1/query", &json!({"Name": "db", "Service": {"Service": "db"}}));
    all.expect(3, Put, &format!("{BRIDGE}/finish"), &Value::Null);
    all.until("the finish", |all| !store(&all.lictor).defers_to_consul());
    all.expect(3, Put, "/v1/catalog/register", &json!({"Node": "three", "Address": "192.0.2.3"}));
    let problems = |all: &mut Move| {
        all.run(10 * SECOND);
        all.expect(3, Get, BRIDGE, &Value::Null)["Problems"].to_string()
    };
    assert_eq!(problems(&mut all), "[]");
    all.consul.call(0, Put, "/v1/catalog/deregister", r#"{"Node": "one"}"#);
    all.consul.call(0, Put, "/v1/catalog/deregister", r#"{"Node": "two", "ServiceID": "db"}"#);
    all.consul.call(0, Delete, "/v1/config/service-defaults/web", "");
    all.consul.call(0, Delete, &format!("/v1/query/{}", query["ID"].as_str().unwrap()), "");
    let problems = problems(&mut all);
    assert!(
        problems.contains(": prepared queries, config entries or intentions, the catalog (one, two)"),
        "{problems}"
    );
}

#[test]
fn a_move_under_faults_loses_no_write_and_no_lock() {
    for seed in 0..std::env::var("LICTOR_SEEDS").map_or(4, |count| count.parse().unwrap()) {
        println!("seed {seed}");
        let mut all = Move::start(seed);
        let finish = |all: &mut Move| all.request(3, Put, &format!("{BRIDGE}/finish"), &Value::Null);
        for client in CLIENTS {
            all.await_mirror(client, false);
        }
        [(4, true), (3, true), (4, false)]
            .into_iter()
            .for_each(|(client, to_lictor)| all.move_client(client, to_lictor));
        finish(&mut all);
        all.run(15 * SECOND);
        assert!(store(&all.lictor).defers_to_consul(), "an agent is alive in Consul");
        let session: Value =
            serde_json::from_slice(&all.request(3, Put, "/v1/session/create", &json!({})).body).unwrap();
        let session = session["ID"].as_str().unwrap();
        assert_eq!(all.request(3, Put, &format!("/v1/kv/lock?acquire={session}"), &Value::Null).body, "true");
        all.move_client(4, true);
        for _ in 0..10 {
            if store(&all.lictor).defers_to_consul() {
                finish(&mut all);
                let span = all.rng.below(2 * SECOND);
                all.run(span);
                all.fault();
                all.run(15 * SECOND);
            }
        }
        all.is_writing = false;
        all.run(15 * SECOND);

        let store = store(&all.lictor);
        let mut winners = BTreeMap::new();
        assert!(!store.defers_to_consul(), "{:?}", all.request(3, Get, BRIDGE, &Value::Null));
        assert_eq!(store.key("lock").unwrap().entry().session, session.parse().ok());
        for (at_consul, key, operation) in &all.writes {
            let reply = &if *at_consul { &all.consul } else { &all.lictor }.history[*operation].reply;
            if reply.as_ref().is_some_and(|reply| reply.body == "true") {
                assert_eq!(winners.insert(key, operation), None, "{key} was created twice");
                assert_eq!(
                    store.key(key).map(|row| row.entry().value),
                    Some(operation.to_string().as_bytes()),
                    "{key}"
                );
            }
        }
        assert!(winners.len() > all.writes.len() / 4);
    }
}
