mod filters;
mod large;

use super::*;
use crate::call::Form;
use crate::http::wire;
use lictor_catalog::command::KvCommand;
use lictor_catalog::model::ServiceQuery;
use lictor_catalog::{Command, Entry as LogEntry, Node, PreparedCommand, PreparedQuery, Register, Scope, Store};
use lictor_catalog::{Query, Service};
use lictor_gossip::UserEvent;
use proptest::prelude::*;
use uuid::Uuid;

/// A hub, the store that its views show, and its answers.
struct Bench {
    hub: Hub,
    store: Store,
    index: u64,
    answers: Vec<(WaitId, Found)>,
}

impl Bench {
    fn new() -> Self {
        let hub = Hub::new("dc1".to_owned(), Arc::new(View::default()));
        let mut bench = Self { hub, store: Store::default(), index: 1, answers: Vec::new() };
        bench.put("seed");
        bench
    }

    fn put(&mut self, key: &str) {
        self.index += 1;
        let command = Command::Kv(KvCommand::Set { key: key.into(), value: self.index.to_string().into(), flags: 0 });
        let entry = LogEntry { time_ms: 0, id: self.index, command };
        let applied = self.store.apply(Index(self.index), &entry);
        self.publish(&applied.touched);
    }

    fn publish(&mut self, touched: &Touched) {
        let view = View { store: self.store.clone(), applied: Index(self.index), ..View::default() };
        self.hub.published(Arc::new(view), touched, &mut self.answers);
    }

    fn wait(&mut self, id: WaitId, query: Query, min_index: u64, deadline: u64) {
        self.wait_as(id, query, Encoding::default(), min_index, deadline);
    }

    fn wait_as(&mut self, id: WaitId, query: Query, encoding: Encoding, min_index: u64, deadline: u64) {
        let subject = Subject::Catalog(query);
        let waiter = Waiter {
            id,
            subject,
            encoding,
            may: Permissions::default(),
            min_index: Index(min_index),
            deadline: Instant(deadline),
        };
        self.hub.wait(waiter, &mut self.answers).expect("there is room");
    }

    fn answered(&mut self) -> Vec<WaitId> {
        let mut ids: Vec<WaitId> = self.answers.drain(..).map(|(id, _)| id).collect();
        ids.sort_unstable();
        ids
    }
}

fn get(key: &str) -> Query {
    Query::KvGet { key: key.to_owned() }
}

fn list(prefix: &str) -> Query {
    Query::KvList { prefix: prefix.to_owned() }
}

#[test]
fn equal_reads_are_evaluated_and_encoded_once() {
    let mut bench = Bench::new();
    bench.put("a");
    let index = bench.index;
    for id in 1..=100 {
        bench.wait(id, get("a"), index, 1000);
    }
    assert_eq!(bench.answered(), [0; 0]);
    assert_eq!(bench.hub.counters.evaluations, 1, "joining a group that waits costs nothing");
    bench.put("a");
    assert_eq!(bench.answers.len(), 100);
    assert_eq!(bench.hub.counters, Counters { evaluations: 2, encodes: 1, answers: 100 });
    let first = &bench.answers[0].1.encoded.body;
    assert!(bench.answers.iter().all(|(_, found)| found.encoded.body.as_ptr() == first.as_ptr()), "the same bytes");
    assert_eq!((bench.hub.waiting(), bench.hub.deadline()), (0, None));
    assert!(bench.hub.by_watch.is_empty() && bench.hub.keys.is_empty(), "nothing is left behind");
}

#[test]
fn clients_that_wait_again_cost_nothing() {
    let mut bench = Bench::new();
    for change in 0..10 {
        bench.put("a");
        let seen = bench.index;
        bench.hub.counters = Counters::default();
        // All of them see this change late, and then wait for the next one.
        for id in 0..200 {
            bench.wait(change * 1000 + id, get("a"), if id < 100 { seen - 1 } else { seen }, 1000);
        }
        assert_eq!(bench.answered().len(), 100);
        assert_eq!(bench.hub.counters.evaluations, 1, "one for each change");
        for id in 100..200 {
            bench.hub.cancel(change * 1000 + id);
        }
    }
}

#[test]
fn nobody_is_woken_early_and_nobody_too_late() {
    let mut bench = Bench::new();
    bench.put("a");
    let seen = bench.index;
    bench.put("a");
    // The change came before the registration.
    bench.wait(1, get("a"), seen, 1000);
    assert_eq!(bench.answered(), [1]);
    let seen = bench.index;
    bench.wait(2, get("a"), seen, 1000);
    bench.wait(3, get("a"), seen + 1, 1000);
    bench.put("b");
    assert_eq!(bench.answered(), [0; 0], "another key");
    let evaluations = bench.hub.counters.evaluations;
    bench.put("c");
    assert_eq!(bench.hub.counters.evaluations, evaluations, "a key without waiters costs nothing");
    bench.put("a");
    assert_eq!(bench.answered(), [2, 3]);
    bench.wait(4, get("a"), bench.index + 5, 1000);
    bench.put("a");
    assert_eq!(bench.answered(), [0; 0], "the client's index is higher");
    // The group is not evaluated again for a new member, but this one has missed a change.
    bench.wait(5, get("a"), seen, 1000);
    assert_eq!(bench.answered(), [5]);
}

#[test]
fn two_thousand_watchers_of_one_thing_sleep_through_a_thousand_writes_to_another() {
    let mut bench = Bench::new();
    bench.put("a");
    let index = bench.index;
    for id in 0..2000 {
        bench.wait(id, get("a"), index, 1_000_000);
    }
    let counters = bench.hub.counters;
    for _ in 0..1000 {
        bench.put("b");
    }
    assert_eq!(bench.answered(), [0; 0]);
    assert_eq!(bench.hub.counters, counters, "not even looked at");
    bench.put("a");
    assert_eq!(bench.answered().len(), 2000);
}

#[test]
fn ten_thousand_equal_reads_are_compressed_once() {
    let mut bench = Bench::new();
    let index = bench.index;
    for id in 0..10_000 {
        // Half of them accept gzip: two groups.
        let encoding = Encoding { gzip: id % 2 == 0, ..Encoding::default() };
        bench.wait_as(id, get("a"), encoding, index, 1_000_000);
    }
    let before = bench.hub.counters;
    bench.put("a");
    assert_eq!(bench.hub.counters.encodes - before.encodes, 2);
    assert_eq!(bench.answers.len(), 10_000);
    let body = |gzip: bool| {
        let found = bench.answers.iter().find(|(_, found)| found.encoded.gzip == gzip).map(|(_, found)| found);
        found.expect("an answer").encoded.body.clone()
    };
    let plain = body(false);
    let compressed = body(true);
    for (_, found) in &bench.answers {
        let expected = if found.encoded.gzip { &compressed } else { &plain };
        assert_eq!(found.encoded.body.as_ptr(), expected.as_ptr(), "all get the same bytes");
    }
    let mut decoder = flate2::read::GzDecoder::new(&*compressed);
    let mut decoded = Vec::new();
    std::io::Read::read_to_end(&mut decoder, &mut decoded).expect("gzip");
    assert_eq!(decoded, plain);
}

#[test]
fn a_part_is_told_by_its_changes_and_follows_what_a_prepared_query_looks_up() {
    let mut bench = Bench::new();
    let apply = |bench: &mut Bench, command| {
        bench.index += 1;
        let applied = bench.store.apply(Index(bench.index), &LogEntry { time_ms: 0, id: bench.index, command });
        bench.publish(&applied.touched);
    };
    let register = |node: &str, service: &str| {
        let service = Service { node: node.into(), id: service.into(), name: service.into(), ..Service::default() };
        let node = Node { name: node.into(), address: "10.0.0.1".to_owned(), ..Node::default() };
        Command::Register(Box::new(Register { node, service: Some(service), ..Register::default() }))
    };
    let query = |service: &str| PreparedQuery {
        id: Uuid::from_u128(1),
        name: "q".to_owned(),
        service: ServiceQuery { service: service.to_owned(), ..ServiceQuery::default() },
        ..PreparedQuery::default()
    };
    apply(&mut bench, register("n1", "web"));
    apply(&mut bench, Command::Prepared(PreparedCommand::Create(Box::new(query("web")))));
    let scope = Scope::Prepared("q".to_owned());
    let wait = |bench: &mut Bench, id| {
        let part = bench.store.part(&scope);
        let subject = Subject::View { scope: scope.clone(), known: Some((part.digest(), part.last_change())) };
        let min_index = Index(part.digest());
        let encoding = Encoding::default();
        let permissions = Permissions::default();
        let deadline = Instant(1000);
        bench
            .hub
            .wait(Waiter { id, subject, encoding, may: permissions, min_index, deadline }, &mut bench.answers)
            .expect("room");
    };
    wait(&mut bench, 1);
    wait(&mut bench, 2);
    apply(&mut bench, register("n1", "db"));
    assert_eq!(bench.answered(), [0; 0]);
    apply(&mut bench, register("n2", "web"));
    let body = bench.answers[0].1.encoded.body.clone();
    let (_, changes): (Option<Vec<String>>, _) = postcard::take_from_bytes(&body).expect("a view");
    let mut restore = lictor_catalog::Restore::new();
    restore.feed(changes).expect("chunks of a store");
    assert_eq!(restore.finish().expect("all of it").nodes().count(), 1, "only the new one");
    assert_eq!(bench.answered(), [1, 2]);
    wait(&mut bench, 3);
    apply(&mut bench, Command::Prepared(PreparedCommand::Update(Box::new(query("db")))));
    assert_eq!(bench.answered(), [3]);
    wait(&mut bench, 4);
    apply(&mut bench, register("n3", "web"));
    assert_eq!(bench.answered(), [0; 0], "it looks up another service now");
    apply(&mut bench, register("n3", "db"));
    assert_eq!(bench.answered(), [4]);
    assert!(bench.hub.by_watch.is_empty(), "nothing is left behind");
}

#[test]
fn what_shows_the_same_wakes_nobody() {
    let mut bench = Bench::new();
    bench.put("a/b");
    let index = bench.index;
    let names = Query::KvKeys { prefix: "a/".to_owned(), separator: String::new() };
    bench.wait(1, names.clone(), index, 1000);
    bench.wait(2, list("a/"), index, 1000);
    bench.put("a/b");
    assert_eq!(bench.answered(), [2], "the value has changed, the names have not");
    // An index after the last change of the names means that the client has seen them.
    bench.wait(3, names.clone(), bench.index, 1000);
    bench.wait(4, names.clone(), index, 1000);
    assert_eq!(bench.answered(), [0; 0]);
    // An earlier one means that it has not.
    bench.wait(5, names, index - 1, 1000);
    assert_eq!(bench.answered(), [5]);
    bench.put("a/c");
    assert_eq!(bench.answered(), [1, 3, 4]);
}

#[test]
fn a_key_wakes_its_prefixes() {
    let mut bench = Bench::new();
    let index = bench.index;
    for (id, prefix) in ["", "a/", "a/é", "b/"].into_iter().enumerate() {
        bench.wait(id as WaitId, list(prefix), index, 1000);
    }
    bench.put("a/éx");
    assert_eq!(bench.answered(), [0, 1, 2]);
}

#[test]
fn a_replaced_store_wakes_everybody() {
    let mut bench = Bench::new();
    bench.wait(1, get("a"), 900, 1000);
    bench.wait(2, list("z"), 900, 1000);
    bench.publish(&Touched { all: true, watches: Vec::new() });
    assert_eq!(bench.answered(), [1, 2], "even if the restored store has a lower index");
}

#[test]
fn deadlines_answer_and_cancelled_waits_do_not() {
    let mut bench = Bench::new();
    let index = bench.index;
    for id in 1..=3 {
        bench.wait(id, get("a"), index, 100 * id);
    }
    assert_eq!(bench.hub.deadline(), Some(Instant(100)));
    bench.hub.cancel(2);
    bench.hub.cancel(77);
    bench.hub.timer(Instant(99), &mut bench.answers);
    assert_eq!(bench.answered(), [0; 0]);
    bench.hub.timer(Instant(250), &mut bench.answers);
    assert_eq!(bench.answered(), [1]);
    bench.put("a");
    assert_eq!(bench.answered(), [3]);
}

#[test]
fn one_too_many_is_refused() {
    let mut bench = Bench::new();
    let index = bench.index;
    for id in 0..WAITERS_MAX as WaitId {
        bench.wait(id, get("a"), index, 1000);
    }
    let waiter = Waiter {
        id: 0,
        subject: Subject::Catalog(get("b")),
        encoding: Encoding::default(),
        may: Permissions::default(),
        min_index: Index(1),
        deadline: Instant(9),
    };
    let mut answers = Vec::new();
    assert_eq!(bench.hub.wait(waiter, &mut answers), Err(Full));
    assert!(answers.is_empty());
}

#[test]
fn who_waits_for_events_is_answered_by_any_other_last_one() {
    let event = |number: u128, name: &str| {
        let announcement = lictor_gossip::EventRequest { name: name.to_owned(), ..Default::default() };
        Arc::new(UserEvent { id: Uuid::from_u128(number), time: 1, version: 1, announcement })
    };
    // The index of an event is the XOR of the halves of its id.
    let high = event(9 << 64, "deploy");
    let low = event(3 << 64 | 1, "deploy");
    assert_eq!((high.index(), low.index()), (9, 2));
    let local = |events: &[&Arc<UserEvent>]| {
        let events = events.iter().map(|event| Arc::clone(event)).collect();
        Arc::new(LocalView { events, ..LocalView::default() })
    };
    let mut bench = Bench::new();
    let wait = |bench: &mut Bench, id, name: &str, index| {
        let subject = Subject::Events { name: name.to_owned() };
        let encoding = Encoding::default();
        let min_index = Index(index);
        let deadline = Instant(1000);
        bench
            .hub
            .wait(
                Waiter { id, subject, encoding, may: Permissions::default(), min_index, deadline },
                &mut bench.answers,
            )
            .expect("room");
    };
    wait(&mut bench, 1, "", 1);
    wait(&mut bench, 2, "deploy", 1);
    wait(&mut bench, 3, "other", 1);
    wait(&mut bench, 4, "deploy", 77);
    assert_eq!(bench.answered(), [4], "no event is news to a client that has seen one");
    bench.hub.told(local(&[&high]), &mut bench.answers);
    let indexes: Vec<u64> = bench.answers.iter().map(|(_, found)| found.index.0).collect();
    assert_eq!((bench.answered(), indexes), (vec![1, 2], vec![9, 9]));
    wait(&mut bench, 5, "deploy", 9);
    bench.put("x");
    bench.publish(&Touched { all: true, ..Touched::default() });
    assert_eq!(bench.answered(), [0; 0], "a restored catalog is not an event");
    bench.hub.told(local(&[&high, &low]), &mut bench.answers);
    assert_eq!(bench.answered(), [5], "a lower index is news too");
    bench.hub.timer(Instant(1000), &mut bench.answers);
    assert_eq!(bench.answered(), [3]);
    assert_eq!((bench.hub.waiting(), bench.hub.by_own.len()), (0, 0));
}

#[test]
fn who_watches_all_nodes_is_woken_by_any() {
    let mut bench = Bench::new();
    let register = |bench: &mut Bench, port: u16| {
        bench.index += 1;
        let node = Node { name: "N1".into(), address: "10.0.0.1".to_owned(), ..Node::default() };
        let service = Some(Service { id: "web".into(), name: "web".into(), port, ..Service::default() });
        let register = Register { node, service, ..Register::default() };
        let command = Command::Register(Box::new(register));
        let applied = bench.store.apply(Index(bench.index), &LogEntry { time_ms: 0, id: bench.index, command });
        bench.publish(&applied.touched);
    };
    register(&mut bench, 1);
    let seen = bench.index;
    let overview = Encoding { form: Form::Overview, ..Encoding::default() };
    bench.wait(1, Query::Dump { node: None }, seen, 9);
    bench.wait(2, Query::Dump { node: Some("n1".to_owned()) }, seen, 9);
    bench.wait_as(3, Query::Dump { node: None }, overview, seen, 9);
    bench.put("elsewhere");
    assert!(bench.answered().is_empty());
    register(&mut bench, 2);
    assert_eq!(bench.answered(), [1, 2], "the overview shows no difference");
    bench.hub.timer(Instant(9), &mut bench.answers);
    assert_eq!(bench.answered(), [3]);
    assert_eq!((bench.hub.by_watch.len(), bench.hub.waiting()), (0, 0));
}

#[test]
fn who_waits_for_an_own_service_is_answered_by_any_other_hash() {
    let local = |ports: &[(&str, u16)]| {
        let service = |&(id, port): &(&str, u16)| {
            let service = Service { id: id.into(), name: "web".into(), port, ..Service::default() };
            (service.id.clone(), Arc::new(service))
        };
        Arc::new(LocalView { services: Arc::new(ports.iter().map(service).collect()), ..LocalView::default() })
    };
    let hash_of = |id: &str, port| wire::content_hash(&local(&[(id, port)]).services[id]);
    let hash = |port| hash_of("a", port);
    let mut bench = Bench::new();
    let wait = |bench: &mut Bench, id, service: &str, hash| {
        let subject = Subject::Service { id: service.to_owned() };
        let encoding = Encoding::default();
        let min_index = Index(hash);
        let deadline = Instant(1000);
        bench
            .hub
            .wait(
                Waiter { id, subject, encoding, may: Permissions::default(), min_index, deadline },
                &mut bench.answers,
            )
            .expect("room");
    };
    bench.hub.told(local(&[("a", 1), ("b", 1)]), &mut bench.answers);
    wait(&mut bench, 1, "a", hash(1));
    wait(&mut bench, 2, "a", hash(2));
    wait(&mut bench, 3, "b", hash_of("b", 1));
    assert_eq!(bench.answered(), [2], "the change came before the request");
    bench.put("x");
    bench.publish(&Touched { all: true, ..Touched::default() });
    bench.hub.told(local(&[("a", 1), ("b", 1)]), &mut bench.answers);
    assert_eq!(bench.answered(), [0; 0], "neither the catalog nor an equal registration is a change");
    let evaluations = bench.hub.counters.evaluations;
    bench.hub.told(local(&[("a", 2), ("b", 1)]), &mut bench.answers);
    assert_eq!(bench.hub.counters.evaluations, evaluations + 1, "only the changed service is evaluated");
    assert_eq!(bench.answers[0].1.index, Index(hash(2)));
    assert_eq!(bench.answered(), [1]);
    wait(&mut bench, 4, "a", hash(2));
    bench.hub.told(local(&[("b", 1)]), &mut bench.answers);
    assert_eq!(bench.answers[0].1.encoded.body, "unknown service ID: a");
    assert_eq!((bench.answers[0].1.encoded.status, bench.answered()), (404, vec![4]));
    bench.hub.timer(Instant(1000), &mut bench.answers);
    assert_eq!(bench.answered(), [3]);
    assert_eq!((bench.hub.waiting(), bench.hub.by_own.len()), (0, 0));
}

proptest! {
    /// However changes and requests alternate, a client that always sends the last hash that it got ends up with the
    /// last state, and gets no answer that it has seen already before its wait time is over.
    #[test]
    fn no_change_of_an_own_service_is_slept_through(steps in proptest::collection::vec((any::<bool>(), 0u16..3), 1..40)) {
        let mut bench = Bench::new();
        let mut seen = 1;
        let mut waiting = false;
        let mut id = 0;
        for (asks, port) in steps.into_iter().chain([(true, 0)]) {
            if asks && !waiting {
                id += 1;
                let subject = Subject::Service { id: "web".to_owned() };
                let encoding = Encoding::default();
                let min_index = Index(seen);
                let deadline = Instant(1000);
                bench.hub.wait(Waiter { id, subject, encoding, may: Permissions::default(), min_index, deadline }, &mut bench.answers).expect("room");
                waiting = true;
            } else {
                let service = Service { id: "web".into(), name: "web".into(), port, ..Service::default() };
                let services = Arc::new((port > 0).then(|| (service.id.clone(), Arc::new(service))).into_iter().collect());
                bench.hub.told(Arc::new(LocalView { services, ..LocalView::default() }), &mut bench.answers);
            }
            for (answered, found) in bench.answers.drain(..) {
                prop_assert!(waiting && answered == id && found.index.0 != seen, "{found:?}");
                seen = found.index.0;
                waiting = false;
            }
            let current = bench.hub.local.services.get("web").map_or(0, |service| wire::content_hash(service));
            prop_assert!(!waiting || seen == current, "waiting with {seen:x}, which is {current:x}");
        }
    }
}
