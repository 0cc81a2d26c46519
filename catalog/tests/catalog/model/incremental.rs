//! Deltas, ranges of nodes and indexes give what a computation from all rows gives.

use super::strategy::{ADDRESSES, PREPARED, queries, short_log};
use super::{cases, restored, scope_of};
use lictor_catalog::acl::{Access, RecordingAuthorizer, Resource};
use lictor_catalog::model::is_below;
use lictor_catalog::query::{self, Candidate, Rows};
use lictor_catalog::store::{NodeRange, PartHistory};
use lictor_catalog::{AllowAll, Authorizer, Command, Entry, Index, Node, Query, Register, Scope, Store};
use lictor_catalog::{Deregister, Outcome, Txn, TxnLook, TxnOp, TxnPut};
use proptest::prelude::*;
use std::net::IpAddr;
use uuid::Uuid;

/// Sees everything but the nodes and services with these spellings.
#[derive(Clone, Copy, Debug)]
struct Except(&'static [&'static str]);

impl Authorizer for Except {
    fn allows(&self, _: Access, _: Resource, name: &str) -> bool {
        !self.0.contains(&name)
    }
}

fn authorizer() -> impl Strategy<Value = Except> {
    prop::sample::select(vec![Except(&[]), Except(&["beta"]), Except(&["Web"]), Except(&["alpha", "db"])])
}

fn states(log: &[Entry]) -> Vec<Store> {
    let mut store = Store::default();
    let apply = |(entry, index)| {
        store.apply(Index(index), entry);
        store.clone()
    };
    std::iter::once(Store::default()).chain(log.iter().zip(1..).map(apply)).collect()
}

fn on_node(name: &str) -> Register {
    Register { node: Node { name: name.into(), ..Node::default() }, ..Register::default() }
}

fn lines(rows: Rows) -> Vec<String> {
    match rows {
        Rows::Nodes(rows) => rows.iter().map(|row| format!("{row:?}")).collect(),
        Rows::Instances(rows) => rows.iter().map(|row| format!("{row:?}")).collect(),
        Rows::Checks(rows) => rows.iter().map(|row| format!("{row:?}")).collect(),
        other => panic!("{other:?} is no list"),
    }
}

fn assert_indexes_equal_scans(store: &Store, may: &Except) {
    let parse = |text: &str| text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    for address in ADDRESSES.iter().filter_map(|text| text.parse::<IpAddr>().ok()) {
        let is_at = |text: &str| parse(text) == Some(address.to_canonical());
        let nodes = Vec::from_iter(store.nodes().filter(|node| is_at(&node.address)).cloned());
        let services = Vec::from_iter(store.services().filter(|service| is_at(&service.address)).cloned());
        assert_eq!(query::node_at(store, address), nodes.first());
        assert_eq!(query::at_address(store, address), (nodes, services));
        let first = |part: Store| query::first_at_address(&part.seen_by(may), address, &AllowAll);
        assert_eq!(first(store.part_for(&Scope::Address(address), may)), first(store.part(&Scope::Address(address))));
    }
    for (key, value) in [("zone", "x"), ("zone", "y"), ("rack", "1"), ("rack", "x")] {
        let nodes = store.nodes().filter(|node| node.meta.get(key).is_some_and(|own| own == value));
        let expected = store.covers(&Scope::Servers).then(|| nodes.map(|node| node.name.folded()).collect());
        assert_eq!(query::NodeKey::Meta(key, value).find(store, usize::MAX), expected);
    }
    for name in ["beta", "A.beta", "eta", "a", ""] {
        let has_any = store.nodes().any(|node| is_below(&node.name, name) && may.node_read(&node.name));
        assert_eq!(query::node_below(store, name, may).is_some(), has_any, "{name}");
    }
    let health = |one: Candidate<'_>| (one.service().clone(), one.status());
    let instances = Vec::from_iter(query::instances(&store.seen_by(may), "web"));
    assert!(
        query::candidates(store, "web", None, may, |_| true)
            .map(health)
            .eq(instances.iter().map(Candidate::from).map(health))
    );
}

proptest! {
    #![proptest_config(cases(128))]

    /// Also in a restored store, and in a part that deltas have changed.
    #[test]
    fn indexes_follow_their_rows(log in short_log(40), may in authorizer()) {
        let mut part = Store::default().part(&Scope::Service("web".to_owned()));
        let mut history = PartHistory::new(&Store::default(), &part).expect("a service has deltas");
        let mut version = part.digest();
        for whole in states(&log) {
            assert_indexes_equal_scans(&whole, &may);
            assert_indexes_equal_scans(&restored(&whole), &may);
            let Some(advanced) = history.advance(&whole, &may) else { break };
            history = advanced;
            let delta = history.delta(version, &whole, &may).expect("a known version");
            part.apply_delta(&delta.nodes, &delta.rows);
            version = delta.version;
            assert_indexes_equal_scans(&part, &may);
        }
    }

    /// With enough nodes that the trees split and merge. Another prefix renames a node, or only changes its case.
    #[test]
    fn a_failed_transaction_leaves_the_indexes_unchanged(
        nodes in 0u32..600,
        changes in prop::collection::vec((0u32..700, 1u32..30, prop::option::of(0u32..4)), 1..6),
        prefix in prop::sample::select(&["Node", "NODE", "renamed"]),
    ) {
        let op = |prefix: &str, number: u32, zone: Option<u32>| {
            let name = format!("{prefix}{number:03}").into();
            let id = Some(Uuid::from_u64_pair(1, number.into()));
            let Some(zone) = zone else { return TxnOp::Remove(Deregister::Node(name), None) };
            let meta = [("zone", zone), ("host", number)].map(|(key, value)| (key.to_owned(), value.to_string()));
            TxnOp::Put(TxnPut::Node(Box::new(Node { id, name, meta: meta.into_iter().collect(), ..Node::default() })), None)
        };
        let entry = |ops| Entry { time_ms: 0, id: 0, command: Command::Txn(Txn { fence: None, ops }) };
        let failure = TxnOp::Look(TxnLook::Key("missing".to_owned()));
        let mut store = Store::default();
        store.apply(Index(1), &entry((0..nodes).map(|number| op("Node", number, Some(number % 3))).collect()));
        prop_assert_eq!(store.nodes().count(), nodes as usize);

        let ops = changes.iter().flat_map(|&(first, count, zone)| (first..first + count).map(move |number| op(prefix, number, zone)));
        let applied = store.apply(Index(2), &entry(ops.chain([failure]).collect()));
        prop_assert!(matches!(applied.outcome, Outcome::Txn(Err(failures)) if failures.len() == 1));
        prop_assert_eq!(store.nodes().count(), nodes as usize);
        prop_assert!(store == restored(&store), "a restore builds the indexes anew");
    }

    /// A reader that asks after every `lag` entries has the rows of a new part each time, deletions included.
    #[test]
    fn deltas_keep_a_part_current(log in short_log(60), lag in 1usize..5, may in authorizer()) {
        let services = ["WEB", "db"].map(|name| Scope::Service(name.to_owned()));
        let states = states(&log);
        for scope in services.into_iter().chain(PREPARED.iter().map(|name| Scope::Prepared((*name).to_owned()))) {
            let mut reader: Option<(PartHistory, Store, u64)> = None;
            for (step, whole) in states.iter().enumerate() {
                let expected = whole.part(&scope).seen_by(&may);
                let advanced = reader.and_then(|(history, part, version)| Some((history.advance(whole, &may)?, part, version)));
                let (history, mut part, mut version) = advanced.unwrap_or_else(|| {
                    (PartHistory::new(whole, &expected).unwrap(), expected.clone(), expected.fingerprint().unwrap())
                });
                if step % lag == 0 {
                    let delta = history.delta(version, whole, &may).unwrap();
                    prop_assert_eq!(delta.nodes.is_empty(), delta.version == version);
                    if lag == 1 {
                        prop_assert_eq!(delta.nodes.is_empty(), part.fingerprint() == expected.fingerprint());
                    }
                    part.apply_delta(&delta.nodes, &restored(&delta.rows));
                    version = delta.version;
                    prop_assert_eq!(part.fingerprint(), expected.fingerprint(), "{:?}", scope);
                    for query in queries().iter().filter(|query| scope_of(query).as_ref() == Some(&scope)) {
                        prop_assert_eq!(query.run(&part, &AllowAll).1, query.run(&expected, &AllowAll).1);
                        if may.0.is_empty() && expected.sizes().instances > 0 {
                            prop_assert_eq!(query.run(&part, &AllowAll).0, query.run(whole, &AllowAll).0);
                        }
                    }
                }
                reader = Some((history, part, version));
            }
        }
    }

    /// A list is its ranges put together, and a range stays the same unless one of its nodes has changed.
    #[test]
    fn lists_are_made_of_ranges(log in short_log(40), may in authorizer()) {
        let bounds = [("", Some("beta")), ("beta", Some("c")), ("c", None)];
        let states = states(&log);
        for query in queries().into_iter().filter(Query::lists_by_node) {
            for pair in states.windows(2) {
                let (index, whole) = query.run(&pair[1], &may);
                let changed = pair[1].changed_nodes(&pair[0].node_versions());
                let mut joined = Vec::new();
                for (start, end) in bounds {
                    let [old, new] = [0, 1].map(|at| query.run_within(&pair[at], NodeRange::new(start, end), &may));
                    let inside = |node: &str| node >= start && end.is_none_or(|end| node < end);
                    if changed.as_ref().is_some_and(|changed| !changed.iter().any(|node| inside(node))) {
                        prop_assert_eq!(&old.1, &new.1, "{:?}", query);
                    }
                    prop_assert_eq!(new.0, index);
                    joined.extend(lines(new.1));
                }
                prop_assert_eq!(joined, lines(whole), "{:?}", query);
            }
        }
    }

    /// A hidden node without services makes the list come from the instances instead of the index of tags.
    #[test]
    fn the_index_of_tags_agrees_with_the_instances(log in short_log(40), hidden in prop::sample::select(vec!["Web", "web", "db", ""])) {
        let may = Except(vec![hidden, "hidden"].leak());
        let indexed = states(&log).pop().unwrap();
        let mut scanned = indexed.clone();
        let register = on_node("hidden");
        scanned.apply(Index(1000), &Entry { time_ms: 0, id: 0, command: Command::Register(Box::new(register)) });
        let [indexed, scanned] = [indexed, scanned].map(|store| {
            let recorder = RecordingAuthorizer::new(&may);
            (Query::Services { meta: Vec::new() }.run(&store, &recorder), recorder.left_out())
        });
        prop_assert_eq!(indexed, scanned);
    }
}

#[test]
fn a_history_forgets_old_versions() {
    let scope = Scope::Service("web".to_owned());
    let mut store = Store::default();
    let mut history = PartHistory::new(&store, &store.part(&scope)).unwrap();
    let mut versions = vec![store.part(&scope).fingerprint().unwrap()];
    for index in 1..=300 {
        let service = lictor_catalog::Service { name: "web".into(), port: index, ..Default::default() };
        let register = Register { service: Some(service), ..on_node("n") };
        store.apply(Index(index.into()), &Entry { time_ms: 0, id: 0, command: Command::Register(Box::new(register)) });
        history = history.advance(&store, &AllowAll).unwrap();
        versions.push(history.delta(*versions.last().unwrap(), &store, &AllowAll).unwrap().version);
    }
    assert_eq!(history.delta(versions[0], &store, &AllowAll), None);
    assert_eq!(history.delta(versions[100], &store, &AllowAll).unwrap().nodes, ["n".into()]);
}
