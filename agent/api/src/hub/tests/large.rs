//! Results that are evaluated away from the hub.

use super::super::*;
use crate::call::filter::{Filter, shape};
use flate2::read::GzDecoder;
use lictor_catalog::acl::{Level, Resource, Rights, Rule};
use lictor_catalog::command::KvCommand;
use lictor_catalog::{
    Check, Command, Deregister, Entry, Node, Query, Register, Restore, Scope, Service, Status, Store,
};
use proptest::prelude::*;
use std::io::Read as _;

/// A hub for which two instances are many, and its evaluations in progress.
struct Bench {
    hub: Hub,
    view: Arc<View>,
    running: Vec<Evaluation>,
    answers: Vec<(WaitId, Found)>,
}

impl Bench {
    fn new(nodes: usize) -> Self {
        let hub = Hub::offloading("dc1".to_owned(), Arc::default(), Thresholds { large: 2000, block_rows: 2 });
        let mut bench = Self { hub, view: Arc::default(), running: Vec::new(), answers: Vec::new() };
        (0..nodes).for_each(|node| bench.apply(register(node, "web", Status::Passing)));
        bench
    }

    fn apply(&mut self, command: Command) {
        let mut store = self.view.store.clone();
        let applied = Index(self.view.applied.0 + 1);
        let touched = store.apply(applied, &Entry { time_ms: 0, id: 0, command }).touched;
        self.view = Arc::new(View { store, applied, ..View::default() });
        self.hub.published(Arc::clone(&self.view), &touched, &mut self.answers);
        self.start();
    }

    fn wait(&mut self, id: WaitId, (subject, encoding, permissions): Key, min_index: Index) {
        let waiter = Waiter { id, subject, encoding, may: permissions, min_index, deadline: Instant(1000) };
        self.hub.wait(waiter, &mut self.answers).unwrap();
        self.start();
    }

    fn start(&mut self) {
        self.running.extend(std::iter::from_fn(|| self.hub.next_evaluation()));
    }

    /// Finishes the oldest evaluation.
    fn step(&mut self) {
        if !self.running.is_empty() {
            self.hub.evaluated(self.running.remove(0).run(), &mut self.answers);
            self.start();
        }
    }

    fn finish(&mut self) {
        while !self.running.is_empty() {
            self.step();
        }
    }

    fn answered(&mut self) -> Vec<(WaitId, u64)> {
        self.answers.drain(..).map(|(id, found)| (id, found.index.0)).collect()
    }

    fn is_empty(&self) -> bool {
        self.hub.groups.is_empty() && self.hub.by_watch.is_empty() && self.hub.deadlines.is_empty()
    }
}

fn register(node: usize, service: &str, status: Status) -> Command {
    Command::Register(Box::new(Register {
        node: Node { name: format!("n{node}").as_str().into(), ..Node::default() },
        service: Some(Service { name: service.into(), ..Service::default() }),
        checks: vec![Check { name: service.into(), service_id: service.into(), status, ..Check::default() }],
        skip_node_update: false,
    }))
}

fn deregister(node: usize) -> Command {
    Command::Deregister(Deregister::Node(format!("n{node}").as_str().into()))
}

fn plain(subject: Subject) -> Key {
    (subject, Encoding::default(), Permissions::default())
}

fn health(passing: bool) -> Query {
    Query::HealthService { name: "web".to_owned(), native: false, tags: Vec::new(), meta: Vec::new(), passing }
}

fn web() -> Key {
    plain(Subject::Catalog(health(false)))
}

/// Waits for a change of `part`, which has this version.
fn subscribe(bench: &mut Bench, id: WaitId, part: &Store, version: u64) {
    let subject = Subject::View { scope: Scope::Service("web".to_owned()), known: Some((version, part.last_change())) };
    bench.wait(id, plain(subject), Index(version));
}

fn text(encoded: &Encoded) -> String {
    let mut text = String::new();
    match encoded.gzip {
        true => GzDecoder::new(&encoded.body[..]).read_to_string(&mut text),
        false => (&encoded.body[..]).read_to_string(&mut text),
    }
    .unwrap();
    text
}

#[test]
fn a_small_result_does_not_wait_for_a_large_one() {
    let mut bench = Bench::new(10);
    bench.wait(1, web(), Index(0));
    bench.wait(2, plain(Subject::Catalog(Query::KvGet { key: "lock".to_owned() })), Index(10));
    bench.apply(Command::Kv(KvCommand::Set { key: "lock".into(), value: "x".into(), flags: 0 }));
    assert_eq!(bench.answered(), [(2, 11)]);
    bench.finish();
    assert_eq!(bench.answered(), [(1, 10)]);
    assert!(bench.is_empty());
}

#[test]
fn changes_during_an_evaluation_lead_to_one_more_for_those_who_came_later() {
    let mut bench = Bench::new(10);
    bench.wait(1, web(), Index(9));
    bench.wait(2, web(), Index(0));
    (0..5).for_each(|node| bench.apply(register(node, "web", Status::Critical)));
    bench.wait(3, web(), Index(0));
    bench.wait(4, web(), Index(10));
    assert_eq!(bench.running.len(), 1);
    bench.step();
    assert_eq!(bench.answered(), [(2, 10), (1, 10)]);
    bench.finish();
    assert_eq!(bench.answered(), [(3, 15), (4, 15)]);
    assert_eq!(bench.hub.counters.evaluations, 2);
}

#[test]
fn a_watch_that_follows_a_plain_read_sleeps_through_a_change_that_it_does_not_show() {
    let mut bench = Bench::new(10);
    bench.apply(register(0, "web", Status::Critical));
    for (id, index) in [(1, 0), (2, 11)] {
        bench.wait(id, plain(Subject::Catalog(health(true))), Index(index));
        bench.finish();
    }
    bench.apply(register(0, "web", Status::Warning));
    bench.finish();
    assert_eq!(bench.answered(), [(1, 11)]);
}

#[test]
fn each_version_of_a_very_large_list_reserves_memory_but_waits_for_no_full_read() {
    let mut bench = Bench::new(BULK / 500);
    let index = bench.view.applied;
    bench.wait(1, web(), index);
    bench.finish();
    for id in 2..6 {
        let encoding = Encoding { near: Some(id.to_string()), ..Encoding::default() };
        bench.wait(id, (web().0, encoding, Permissions::default()), Index(0));
    }
    bench.apply(register(0, "web", Status::Critical));
    let update = bench.running.pop().unwrap();
    assert!(update.key == web() && update.reservation() >= BULK);
}

#[test]
fn a_watched_list_keeps_its_buffer_once_the_response_is_sent() {
    let mut bench = Bench::new(10);
    let buffers = [Status::Critical, Status::Passing, Status::Critical].map(|status| {
        bench.wait(1, web(), bench.view.applied);
        bench.finish();
        bench.apply(register(0, "web", status));
        bench.finish();
        bench.answers.pop().unwrap().1.encoded.body.as_ptr()
    });
    assert_eq!(buffers, [buffers[0]; 3]);
}

#[test]
fn a_failed_evaluation_answers_its_members_and_frees_its_lane() {
    let mut bench = Bench::new(10);
    for id in 0..3 {
        bench.wait(id, web(), Index(10));
        let evaluation = bench.running.pop().unwrap();
        bench.hub.evaluated(Evaluated { evaluation, outcome: None, wrapped_body: None }, &mut bench.answers);
        assert_eq!(bench.answers.pop().unwrap().1.encoded.status, 500);
    }
    assert!(bench.is_empty());
}

#[test]
fn a_cached_result_holds_no_reservation() {
    let mut bench = Bench::new(10);
    let reserved: Arc<[u8]> = Arc::from(*b"reserved");
    bench.wait(1, web(), Index(0));
    let mut evaluated = bench.running.pop().unwrap().run();
    evaluated.wrap_body(|_| bytes::Bytes::from_owner(Arc::clone(&reserved)));
    bench.hub.evaluated(evaluated, &mut bench.answers);
    assert_eq!(bench.answers.pop().unwrap().1.encoded.body, "reserved");
    assert_eq!(Arc::strong_count(&reserved), 1);

    bench.wait(2, web(), Index(0));
    assert!(bench.running.is_empty() && bench.answers.pop().unwrap().1.encoded.body.starts_with(b"["));
}

#[test]
fn a_deadline_is_answered_by_an_evaluation() {
    let mut bench = Bench::new(10);
    bench.wait(1, web(), Index(10));
    bench.finish();
    bench.hub.timer(Instant(1000), &mut bench.answers);
    assert_eq!((bench.answered(), bench.hub.deadline()), (vec![], None));
    bench.start();
    bench.finish();
    assert_eq!(bench.answered(), [(1, 10)]);
}

#[test]
fn reads_that_are_cancelled_in_the_queue_are_never_evaluated() {
    let mut bench = Bench::new(10);
    for id in 0..100 {
        let encoding = Encoding { near: Some(id.to_string()), ..Encoding::default() };
        bench.wait(id, (web().0, encoding, Permissions::default()), Index(0));
        bench.hub.cancel(id);
    }
    bench.finish();
    assert_eq!((bench.answered(), bench.hub.counters.evaluations), (vec![], 2));
    assert!(bench.is_empty());
}

#[test]
fn a_subscriber_gets_only_the_node_that_changed_or_went() {
    let mut bench = Bench::new(10);
    let scope = Scope::Service("web".to_owned());
    let mut part = bench.view.store.part(&scope);
    let mut version = part.digest();
    for (command, node, instances) in [(register(3, "web", Status::Critical), "n3", 1), (deregister(4), "n4", 0)] {
        subscribe(&mut bench, 1, &part, version);
        bench.finish();
        bench.apply(register(5, "db", Status::Critical));
        bench.apply(command);
        bench.finish();
        let (_, found) = bench.answers.pop().unwrap();
        let (nodes, rows): (Option<Vec<Arc<str>>>, _) = postcard::take_from_bytes(&found.encoded.body).unwrap();
        let nodes = nodes.unwrap();
        let rows = Restore::whole(rows).unwrap();
        assert_eq!((&nodes[..], rows.sizes().instances), (&[node.into()][..], instances));
        part.apply_delta(&nodes, &rows);
        version = found.index.0;
        assert_eq!(part.fingerprint(), bench.view.store.part(&scope).fingerprint());
    }
}

#[test]
fn a_barrier_follows_the_deltas_of_earlier_changes_but_waits_for_no_list() {
    let mut bench = Bench::new(10);
    let part = bench.view.store.part(&Scope::Service("web".to_owned()));
    subscribe(&mut bench, 1, &part, part.digest());
    // The evaluation that has started does not see this.
    bench.apply(deregister(0));
    bench.wait(2, plain(Subject::Barrier), Index(0));
    bench.step();
    assert_eq!(bench.answered(), []);
    bench.wait(3, web(), Index(0));
    bench.step();
    assert_eq!(bench.answers.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [1, 2]);
}

#[derive(Clone, Debug)]
enum Step {
    Apply(Command),
    Evaluate,
}

fn step() -> impl Strategy<Value = Step> {
    let status = prop::sample::select(vec![Status::Passing, Status::Warning, Status::Critical]);
    let service = prop::sample::select(vec!["web", "web", "db"]);
    prop_oneof![
        6 => (0..30usize, service, status).prop_map(|(node, name, status)| Step::Apply(register(node, name, status))),
        1 => (0..30usize).prop_map(|node| Step::Apply(deregister(node))),
        5 => Just(Step::Evaluate),
    ]
}

fn key() -> impl Strategy<Value = Key> {
    let queries = vec![
        health(false),
        health(true),
        Query::ServiceNodes { name: "web".to_owned(), native: false, tags: Vec::new(), meta: Vec::new() },
        Query::HealthChecks { service: "web".to_owned(), meta: Vec::new() },
        Query::HealthState { state: None, meta: Vec::new() },
        Query::HealthState { state: Some(Status::Warning), meta: Vec::new() },
        Query::Nodes { meta: Vec::new() },
        Query::Dump { node: None },
    ];
    (prop::sample::select(queries), any::<[bool; 4]>()).prop_map(|(query, [pretty, gzip, filtered, restricted])| {
        let filtered = filtered && matches!(query, Query::HealthState { .. });
        let filter = filtered.then(|| Arc::new(Filter::compile("ServiceName == db", shape::CHECK).unwrap()));
        let hidden = Rule { resource: Resource::Node, name: "n2".to_owned(), prefix: true, level: Level::Deny };
        let permissions = if restricted { Rights::new(true, &[hidden]).into() } else { Permissions::default() };
        (Subject::Catalog(query), Encoding { pretty, gzip, filter, ..Encoding::default() }, permissions)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    /// Each response is that of a plain evaluation, in a state no older than the request, and the last is the present one.
    #[test]
    fn a_watcher_gets_what_a_plain_read_would(key in key(), steps in prop::collection::vec(step(), 1..80)) {
        let mut bench = Bench::new(6);
        let read = |view: &Arc<View>| {
            let found = find(view, &LocalView::default(), &key.0, &key.1, &key.2, "dc1");
            (found.index, text(&found.encoded), found.filtered)
        };
        let mut states = vec![read(&bench.view)];
        let mut seen = String::new();
        bench.wait(1, key.clone(), Index(0));
        for step in steps.into_iter().chain(vec![Step::Evaluate; 4]) {
            match step {
                Step::Apply(command) => {
                    bench.apply(command);
                    states.push(read(&bench.view));
                }
                Step::Evaluate => bench.step(),
            }
            while let Some((_, found)) = bench.answers.pop() {
                seen = text(&found.encoded);
                prop_assert!(states.contains(&(found.index, seen.clone(), found.filtered)), "{}", seen);
                states.drain(..states.len() - 1);
                bench.wait(1, key.clone(), found.index);
            }
        }
        prop_assert_eq!(seen, read(&bench.view).1);
        bench.hub.cancel(1);
        prop_assert!(bench.running.is_empty() && bench.is_empty());
    }
}
