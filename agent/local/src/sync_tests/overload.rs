//! Servers that serve changes of health, and refuse or delay reads.

use super::{Bench, SECOND, web};
use crate::{Change, SyncEffect, SyncError, SyncOptions};
use lictor_catalog::Status;
use serde_json::json;
use std::time::Duration;

const CHECK: &str = "service:web:1";

fn synced(members: usize) -> Bench {
    let mut bench = Bench::new(SyncOptions::default());
    bench.sync.set_members(members);
    bench.register(&web());
    bench.leader();
    bench.report(CHECK, Status::Passing, "");
    bench
}

fn status(bench: &Bench) -> Status {
    bench.store.check("n1", CHECK).unwrap().status
}

/// The catalog applies the push of this change, and the response is lost.
fn lose_response(bench: &mut Bench, change: impl FnOnce(&mut Bench)) {
    change(bench);
    let Some(SyncEffect::Push { ticket, command, .. }) = bench.out.pop() else { panic!("a push") };
    bench.write(command);
    let lost = Err(SyncError::Failed("no response".into()));
    bench.sync.pushed(bench.now, ticket, lost, &mut bench.local, &mut bench.rng, &mut bench.out);
}

#[test]
fn changes_do_not_wait_for_the_read_of_a_full_sync() {
    let mut bench = synced(10_000);
    bench.now = bench.sync.deadline().unwrap();
    bench.sync.timer(bench.now, &mut bench.local, &mut bench.rng, &mut bench.out);
    assert!(matches!(bench.out.pop(), Some(SyncEffect::Fetch { .. })));
    bench.report(CHECK, Status::Critical, "");
    assert_eq!(status(&bench), Status::Critical);

    bench.overloaded = true;
    bench.fetches = 0;
    bench.after(600 * SECOND);
    assert!((2..30).contains(&bench.fetches), "{} fetches", bench.fetches);
    bench.down = true;
    bench.report(CHECK, Status::Passing, "");
    bench.down = false;
    bench.after(SECOND);
    assert_eq!(status(&bench), Status::Passing);
}

#[test]
fn a_change_whose_result_is_unknown_is_undone_without_a_read() {
    let mut bench = synced(1);
    bench.overloaded = true;
    lose_response(&mut bench, |bench| {
        bench.change(Change::UpdateCheck { id: CHECK.into(), status: Status::Critical, output: String::new() });
    });
    bench.report(CHECK, Status::Passing, "");
    assert_eq!(status(&bench), Status::Passing);

    lose_response(&mut bench, |bench| bench.register(&json!({"Name": "db"})));
    bench.change(Change::DeregisterService("db".into()));
    bench.answer();
    lose_response(&mut bench, |bench| bench.change(Change::DeregisterService("web".into())));
    bench.register(&web());
    bench.answer();
    assert_eq!(bench.of_catalog().0, ["web"]);
    bench.pushed();
    bench.after(10 * SECOND);
    assert_eq!(bench.pushed(), 0);
}

#[test]
fn failed_pushes_are_repeated_one_at_a_time() {
    let mut bench = synced(1);
    bench.overloaded = true;
    bench.down = true;
    for number in 0..50 {
        bench.register(&json!({"Name": format!("s{number}")}));
    }
    bench.answer();
    bench.pushed();
    bench.after(30 * SECOND);
    assert!(bench.pushes < 60, "{} pushes", bench.pushes);
    bench.down = false;
    bench.after(SECOND);
    assert_eq!(bench.of_catalog().0.len(), 51);
}

#[test]
fn a_large_fleet_spreads_its_syncs_when_a_server_appears() {
    let mut bench = synced(10_000);
    let delays = Vec::from_iter((0..20).map(|_| {
        bench.sync.server_appeared(bench.now, &mut bench.rng);
        let delay = bench.sync.deadline().unwrap().since(bench.now);
        bench.after(delay);
        delay
    }));
    assert!((15 * SECOND..27 * SECOND).contains(&delays.into_iter().max().unwrap_or(Duration::ZERO)));
}
