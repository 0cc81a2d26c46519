//! The store against a naive model of it, under random logs.

mod incremental;
mod naive;
mod strategy;

use bytes::Bytes;
use lictor_catalog::command::{Command, Entry, KvCommand, RestoreCommand, SessionCommand};
use lictor_catalog::model::folded;
use lictor_catalog::query::{AclQuery, JournalQuery, Rows, execute};
use lictor_catalog::{AllowAll, Execution, Index, Outcome, Query, Restore, Scope, Store, Touched, Watch};
use naive::Naive;
use proptest::prelude::*;
use std::collections::BTreeSet;
use strategy::{PREPARED, full_log, log, queries, short_log};
use uuid::Uuid;

fn cases(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

fn answers(store: &Store, queries: &[Query]) -> Vec<(Index, Rows)> {
    queries.iter().map(|query| query.run(store, &AllowAll)).collect()
}

/// What the hub does: exact watches by equality, prefixes by the touched keys, all nodes by any.
fn woken(query: &Query, touched: &Touched) -> bool {
    query.watches().iter().any(|watch| match watch {
        Watch::Prefix(prefix) => {
            touched.watches.iter().any(|touched| matches!(touched, Watch::Key(key) if key.starts_with(&**prefix)))
        }
        Watch::AnyNode => touched.watches.iter().any(|touched| matches!(touched, Watch::Node(_))),
        watch => touched.watches.contains(watch),
    })
}

fn restored(store: &Store) -> Store {
    let mut restore = Restore::new();
    for chunk in store.chunks() {
        restore.feed(&chunk).expect("fresh chunks are sound");
    }
    restore.finish().expect("a whole snapshot restores")
}

/// The part of the catalog that answers a query.
fn scope_of(query: &Query) -> Option<Scope> {
    match query {
        Query::Node { name }
        | Query::HealthNode { name }
        | Query::Dump { node: Some(name) }
        | Query::Coordinate { node: name } => Some(Scope::Node(name.clone())),
        Query::ServiceNodes { name, .. } | Query::HealthService { name, .. } => Some(Scope::Service(name.clone())),
        Query::HealthChecks { service, .. } => Some(Scope::Service(service.clone())),
        Query::Explain { name } => Some(Scope::Prepared(name.clone())),
        _ => None,
    }
}

/// What there is in a part: its nodes, services and checks.
fn rows(part: &Store) -> BTreeSet<String> {
    let services = part.services().map(|one| format!("{} {}", one.node.folded(), one.id.folded()));
    let checks = part.nodes().flat_map(|node| part.checks_of(&node.name));
    let checks = checks.map(|check| format!("{} check {}", check.node.folded(), check.id.folded()));
    part.nodes().map(|node| node.name.folded().to_string()).chain(services).chain(checks).collect()
}

proptest! {
    #![proptest_config(cases(256))]

    /// Every answer is the naive one; no wake-up is lost; indexes rise with every change, never fall, and are never 0; a
    /// command that changes nothing touches nothing and moves no index.
    #[test]
    fn agrees_with_the_naive_model(log in short_log(40)) {
        let queries = queries();
        let (mut store, mut naive) = (Store::default(), Naive::default());
        let mut before = answers(&store, &queries);
        for (at, entry) in log.iter().enumerate() {
            let world = naive.clone();
            let index = Index(at as u64 + 10);
            let applied = store.apply(index, entry);
            let outcome = naive.apply(index, store.time_ms(), &entry.command);
            prop_assert_eq!(&applied.outcome, &outcome, "{:?}", entry);
            let sorted = applied.touched.watches.is_sorted_by(|a, b| a < b);
            prop_assert!(sorted, "touched is sorted and has no duplicates: {:?}", applied.touched);
            let after = answers(&store, &queries);
            for (query, (old, new)) in queries.iter().zip(before.iter().zip(&after)) {
                prop_assert_eq!(&new.1, &naive.run(query), "{:?} after {:?}", query, entry);
                prop_assert!(new.0 >= old.0, "{:?}: index fell from {} to {}", query, old.0, new.0);
                prop_assert!(new.0 > Index(0), "{:?}: index 0", query);
                prop_assert!(new.0 <= index.max(Index(1)), "{:?}: index beyond the log", query);
                if new.1 != old.1 {
                    prop_assert!(new.0 > old.0, "{:?}: rows changed under index {}, {:?}", query, old.0, entry);
                    prop_assert!(woken(query, &applied.touched), "{:?}: not woken by {:?}", query, entry);
                }
                if world == naive {
                    prop_assert_eq!(new.0, old.0, "{:?}: moved by nothing, {:?}", query, entry);
                }
            }
            if world == naive {
                prop_assert!(applied.touched.watches.is_empty(), "{:?} touched {:?}", entry, applied.touched);
            }
            before = after;
        }
    }

    /// Equal logs make equal stores, whatever was snapshot, cloned or restored on the way.
    #[test]
    fn is_deterministic(log in full_log(60), at in 0usize..60) {
        let run = |mut store: Store, log: &[Entry], from: usize| {
            for (at, entry) in log.iter().enumerate() {
                store.apply(Index((from + at) as u64 + 1), entry);
            }
            store
        };
        let whole = run(Store::default(), &log, 0);
        let (head, tail) = log.split_at(at.min(log.len()));
        let half = run(Store::default(), head, 0);
        let twin = restored(&half);
        prop_assert!(twin == half);
        prop_assert_eq!(twin.hash(), half.hash());
        let snapshot = (half.clone(), half.hash());
        let (twin, half) = (run(twin, tail, head.len()), run(half, tail, head.len()));
        prop_assert!(whole == half && whole == twin);
        prop_assert_eq!(whole.hash(), twin.hash());
        prop_assert_eq!(snapshot.0.hash(), snapshot.1, "a snapshot does not move with its store");
    }

    /// Whatever happened since it was saved, and whatever time it is: a restored store answers everything as the saved one
    /// did, its sessions have their whole time to live before them, and what is written from then on has higher indexes.
    #[test]
    fn a_restore_gives_everything_back(log in short_log(60), since in log(40)) {
        let mut store = Store::default();
        for (at, entry) in log.iter().enumerate() {
            store.apply(Index(at as u64 + 1), entry);
        }
        let saved = store.clone();
        let queries = queries();
        let was = answers(&saved, &queries);
        let mut apply = |command: Command, time_ms| {
            let index = Index(store.index().0 + 1);
            store.apply(index, &Entry { time_ms, id: 0, command })
        };
        for entry in &since {
            apply(entry.command.clone(), entry.time_ms);
        }
        let rows: Vec<Bytes> = saved.tables().map(Bytes::from).collect();
        let restore = [
            RestoreCommand::Begin { id: 1 },
            RestoreCommand::Stage { id: 1, number: 0, rows },
            RestoreCommand::Commit { id: 1, count: 1 },
        ];
        for (step, command) in restore.into_iter().enumerate() {
            let applied = apply(Command::Restore(command), 0);
            prop_assert_eq!(applied.outcome, Outcome::Done);
            prop_assert_eq!(applied.touched.all, step == 2, "every waiting read wakes");
        }
        let now = store.time_ms();
        prop_assert_eq!(answers(&store, &queries), was);
        let sessions = (1..4).filter_map(|id| saved.session(Uuid::from_u128(id)));
        for session in sessions.filter(|session| !session.ttl.span.is_zero()) {
            let ttl = session.ttl.span.as_millis() as u64;
            let ends = |at: u64| store.expiries(at).any(|end| {
                matches!(end, SessionCommand::Expire { id, .. } if id == session.id)
            });
            prop_assert!(!ends(now + ttl - 1) && ends(now + ttl), "{:?}", session);
        }
        let twin = restored(&store);
        prop_assert!(twin == store);
        let highest = answers(&store, &queries).iter().map(|answer| answer.0).max();
        let key = KvCommand::Set { key: "a".to_owned(), value: Bytes::from_static(b"after"), flags: 9 };
        let index = Index(store.index().0 + 1);
        store.apply(index, &Entry { time_ms: 0, id: 0, command: Command::Kv(key) });
        let written = store.key("a").map(|row| row.entry().modify_index);
        prop_assert!(written > highest, "{:?} is not above {:?}", written, highest);
    }

    /// A part answers what it covers as the whole does, and survives encoding.
    #[test]
    fn parts_answer_as_the_whole(log in short_log(40)) {
        let mut store = Store::default();
        for (at, entry) in log.iter().enumerate() {
            store.apply(Index(at as u64 + 1), entry);
        }
        for query in queries() {
            let Some(scope) = scope_of(&query) else { continue };
            let part = restored(&store.part(&scope));
            prop_assert!(part.covers(&scope) && store.covers(&scope));
            prop_assert!(!part.covers(&Scope::Servers));
            prop_assert_eq!(query.run(&part, &AllowAll), query.run(&store, &AllowAll), "{:?}", query);
        }
    }

    /// A part that takes what has changed since is the newer part, unless a row is gone, which its fingerprint shows.
    #[test]
    fn changes_make_an_old_part_a_new_one(log in short_log(60), middle in 0usize..60) {
        let (mut store, mut old) = (Store::default(), Store::default());
        for (at, entry) in log.iter().enumerate() {
            store.apply(Index(at as u64 + 1), entry);
            if at == middle.min(log.len() / 2) {
                old = store.clone();
            }
        }
        for query in queries().into_iter().filter(|query| !matches!(query, Query::Coordinate { .. })) {
            let Some(scope) = scope_of(&query) else { continue };
            let (mut part, new) = (old.part(&scope), store.part(&scope));
            let gone = !rows(&part).is_subset(&rows(&new));
            part.take_changes(&restored(&new.changes(part.last_change())));
            if part.fingerprint() == new.fingerprint() {
                prop_assert!(!gone, "{:?}", scope);
                prop_assert_eq!(query.run(&part, &AllowAll), query.run(&new, &AllowAll), "{:?}", query);
            } else {
                prop_assert!(gone || matches!(scope, Scope::Prepared(_)), "{:?}", scope);
            }
        }
    }

    /// Those who wait for what is wrong or has changed hear of it.
    #[test]
    fn no_news_is_slept_through(log in full_log(60)) {
        let journal = JournalQuery { since_ms: 0, kind: None, about: None, limit: usize::MAX };
        let standings = [false, true].map(|passing| Query::Standings { passing, after: None });
        let acl = [AclQuery::Policies, AclQuery::Roles { policy: None }, AclQuery::Bindings { method: None }];
        let others = [Query::Troubles, Query::Journal(journal), Query::Dump { node: None }];
        let queries: Vec<Query> = standings.into_iter().chain(acl.map(Query::Acl)).chain(others).collect();
        let mut store = Store::default();
        store.apply(Index(1), &Entry { time_ms: 0, id: 0, command: Command::FeatureLevel(4) });
        let mut before = answers(&store, &queries);
        for (at, entry) in log.iter().enumerate() {
            let applied = store.apply(Index(at as u64 + 2), entry);
            let after = answers(&store, &queries);
            for (query, (old, new)) in queries.iter().zip(before.iter().zip(&after)) {
                prop_assert!(new.0 >= old.0, "{:?}: index fell from {} to {}", query, old.0, new.0);
                if new.1 != old.1 {
                    prop_assert!(new.0 > old.0, "{:?}: rows changed under index {}, {:?}", query, old.0, entry);
                    prop_assert!(woken(query, &applied.touched), "{:?}: not woken by {:?}", query, entry);
                }
            }
            before = after;
        }
        prop_assert!(restored(&store) == store);
    }

    /// A reader that is told only of the services that have changed knows what the whole answer says.
    #[test]
    fn differences_add_up_to_all_instances(log in short_log(60), passing in any::<bool>(), step in 1usize..4) {
        let ask = |store: &Store, after| match (Query::Standings { passing, after }).run(store, &AllowAll) {
            (index, Rows::Standings(found)) => (Some(index), found),
            other => panic!("{other:?}"),
        };
        let mut store = Store::default();
        store.apply(Index(1), &Entry { time_ms: 0, id: 0, command: Command::FeatureLevel(4) });
        let (mut after, mut known) = ask(&store, None);
        for entries in log.chunks(step) {
            for entry in entries {
                store.apply(Index(store.index().0 + 1), entry);
            }
            let (index, told) = ask(&store, after);
            let names: Vec<_> = told.rows.iter().map(|row| row.instance.service.name.folded()).collect();
            known.rows.retain(|row| told.partial && !names.contains(&row.instance.service.name.folded()));
            known.rows.extend(told.rows);
            known.rows.sort_by_key(|row| row.instance.service.name.folded());
            prop_assert_eq!(&known, &ask(&store, None).1);
            after = index;
        }
    }

    /// What a prepared query finds is what the naive model finds, in whatever order; a part knows as much as the whole, and
    /// equal executions have equal answers.
    #[test]
    fn prepared_queries_find_what_the_model_finds(log in short_log(60), seed in any::<u64>(), limit in 0usize..3) {
        let (mut store, mut naive) = (Store::default(), Naive::default());
        for (at, entry) in log.iter().enumerate() {
            store.apply(Index(at as u64 + 1), entry);
            naive.apply(Index(at as u64 + 1), store.time_ms(), &entry.command);
        }
        for name in PREPARED {
            let execution = Execution { name: (*name).to_owned(), seed, ..Execution::default() };
            let found = execute(&store, &execution, &AllowAll);
            let part = restored(&store.part(&Scope::Prepared(execution.name.clone())));
            prop_assert_eq!(&execute(&part, &execution, &AllowAll), &found, "{}", name);
            let limited = execute(&store, &Execution { limit, ..execution }, &AllowAll);
            let (Some(mut found), Some(limited)) = (found, limited) else {
                prop_assert_eq!(naive.execute(name), None, "{}", name);
                continue;
            };
            let first = if limit == 0 { found.instances.len() } else { found.instances.len().min(limit) };
            prop_assert_eq!(&limited.instances, &found.instances[..first]);
            found.instances.sort_by_key(|i| (folded(&i.node.name).into_owned(), folded(&i.service.id).into_owned()));
            prop_assert_eq!(Some(found), naive.execute(name), "{}", name);
        }
    }
}
