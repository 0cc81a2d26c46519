//! The table and its sums, with the time passed in.

use super::*;
use lictor_api::http::traffic::{DeniedCalls, FailedConnections, InstanceAverages, TargetCalls};

const SECOND: Duration = Duration::from_secs(1);

fn at(seconds: u32) -> Instant {
    Instant(0) + SECOND * seconds
}

fn leading(epoch: u64) -> View {
    View { leading: true, epoch, ..View::default() }
}

fn table() -> TrafficTable {
    let mut table = TrafficTable::default();
    table.advance(&leading(1), at(0));
    table
}

fn calls(subset: &str, calls: u32) -> TargetCalls {
    TargetCalls { service: "api".to_owned(), subset: subset.to_owned(), calls, ..TargetCalls::default() }
}

fn report(service: &str, id: usize, targets: Vec<TargetCalls>) -> TrafficReport {
    let service = service.to_owned();
    TrafficReport { service, id: id.to_string(), mesh: true, window_ms: 10_000, targets, ..TrafficReport::default() }
}

fn denials(tcp: bool, calls: u32, intended: u32) -> TrafficReport {
    let denials = vec![DeniedCalls { source: "web".to_owned(), tcp, calls, intended, failure_age_ms: None }];
    TrafficReport { denials, ..report("api", 0, Vec::new()) }
}

fn send(table: &mut TrafficTable, token: u128, report: TrafficReport, now: Instant) -> Option<Duration> {
    table.receive(Some(Uuid::from_u128(token)), "node".into(), report, now).ok()
}

/// Each flow as its target, its rates, and `!` if it raises the warning.
#[track_caller]
fn check<const N: usize>(reports: [TrafficReport; N], expected: &[&str]) {
    let mut table = table();
    for report in reports {
        send(&mut table, 1, report, at(0)).unwrap();
    }
    let line = |flow: &Flow| {
        let rates = flow.rates;
        let mark = if flow.is_mostly_undelivered() { " !" } else { "" };
        let rates = [rates.ok, rates.client_errors, rates.server_errors, rates.undelivered, rates.denied];
        format!("{} {rates:?}{mark}", flow.target())
    };
    assert_eq!(Vec::from_iter(add_up(&table.begin_summary(at(0)).1).iter().map(line)), expected);
}

#[test]
fn rates_add_up_over_windows_and_a_report_replaces_its_predecessor() {
    let longer = TrafficReport { window_ms: 60_000, ..report("web", 2, vec![calls("", 120)]) };
    let reports = [report("web", 1, vec![calls("", 999)]), report("web", 1, vec![calls("", 10)]), longer];
    check(reports, &["api [3.0, 0.0, 0.0, 0.0, 0.0]"]);
    check([report("web", 1, vec![calls("", 10)]), report("web", 1, Vec::new())], &[]);
}

#[test]
fn half_of_ten_undelivered_calls_warn_until_they_recover() {
    let targets = vec![
        TargetCalls { undelivered: 5, ..calls("half", 10) },
        TargetCalls { undelivered: 9, ..calls("few", 9) },
        TargetCalls { server_errors: 80, ..calls("errors", 100) },
        TargetCalls { undelivered: 70, recovered: true, ..calls("repaired", 100) },
    ];
    let expected = [
        "few.api [0.0, 0.0, 0.0, 0.9, 0.0]",
        "errors.api [2.0, 0.0, 8.0, 0.0, 0.0]",
        "repaired.api [3.0, 0.0, 0.0, 7.0, 0.0]",
        "half.api [0.5, 0.0, 0.0, 0.5, 0.0] !",
    ];
    check([report("web", 1, targets)], &expected);
}

#[test]
fn denials_replace_what_the_caller_has_taken_them_for() {
    let forbidden = |subset, count| TargetCalls { client_errors: count, ..calls(subset, count) };
    let split = report("web", 1, vec![forbidden("v1", 90), forbidden("v2", 10)]);
    let expected = ["v1.api [0.0, 0.0, 0.0, 0.0, 9.0] !", "v2.api [0.0, 0.0, 0.0, 0.0, 1.0] !"];
    check([split, denials(false, 120, 0)], &expected);
    check([report("web", 1, vec![forbidden("", 40)]), denials(false, 10, 0)], &["api [0.0, 3.0, 0.0, 0.0, 1.0]"]);

    let connections = report("web", 1, vec![TargetCalls { tcp: true, ..calls("", 20) }]);
    check([connections, denials(true, 20, 0)], &["api [0.0, 0.0, 0.0, 0.0, 2.0] !"]);
    let broken = report("web", 1, vec![TargetCalls { undelivered: 20, ..calls("", 20) }]);
    check([broken, denials(true, 30, 30)], &["api [0.0, 0.0, 0.0, 0.0, 2.0]"]);
    check([denials(false, 20, 0)], &["api [0.0, 0.0, 0.0, 0.0, 2.0] !"]);
}

#[test]
fn connections_that_fail_at_the_target_are_undelivered() {
    let failed = || {
        let failure = "unreachable".to_owned();
        let row = FailedConnections { source: "web".to_owned(), failure, calls: 15, failure_age_ms: 0 };
        TrafficReport { failed_connections: vec![row], ..report("api", 0, Vec::new()) }
    };
    let connections = report("web", 1, vec![TargetCalls { tcp: true, ..calls("", 20) }]);
    check([connections, failed()], &["api [0.5, 0.0, 0.0, 1.5, 0.0] !"]);
    check([failed()], &["api [0.0, 0.0, 0.0, 1.5, 0.0] !"]);
}

#[test]
fn failures_have_stopped_once_calls_have_succeeded_for_two_reports() {
    let have_stopped = |server_errors, failure_age: Option<u32>, success_age: Option<u32>| {
        let [failure_age_ms, success_age_ms] = [failure_age, success_age].map(|age| age.map(|age| age * 1000));
        let target = TargetCalls { server_errors, failure_age_ms, success_age_ms, ..calls("", 600) };
        let mut table = table();
        send(&mut table, 1, TrafficReport { window_ms: 60_000, ..report("web", 1, vec![target]) }, at(100));
        add_up(&table.begin_summary(at(100)).1)[0].have_failures_stopped()
    };

    assert!(have_stopped(300, Some(22), Some(0)));
    assert!(!have_stopped(300, Some(20), Some(0)), "the second report is not due");
    assert!(have_stopped(1, Some(50), Some(0)), "the verdict stays while the failures leave the window");
    assert!(!have_stopped(300, Some(40), Some(35)), "the calls have stopped too");
    assert!(!have_stopped(300, None, Some(0)), "the age is unknown");

    let canary = TargetCalls { server_errors: 300, failure_age_ms: Some(25_000), ..calls("v2", 300) };
    let stable = TargetCalls { success_age_ms: Some(0), ..calls("v1", 300) };
    let mut table = table();
    send(&mut table, 1, TrafficReport { window_ms: 60_000, ..report("web", 1, vec![canary, stable]) }, at(100));
    assert!(add_up(&table.begin_summary(at(100)).1)[0].have_failures_stopped(), "the canary was rolled back");
}

#[test]
fn a_percentile_is_the_bound_of_its_bucket() {
    let mut table = table();
    let mut latency = vec![0; 15];
    latency[3] = 60;
    latency[11] = 38;
    latency[14] = 2;
    send(&mut table, 1, report("web", 1, vec![TargetCalls { latency, ..calls("", 100) }, calls("silent", 1)]), at(0));
    let flows = add_up(&table.begin_summary(at(0)).1);
    assert_eq!([0.5, 0.9, 0.99].map(|quantile| flows[0].percentile(quantile)), ["2.5 ms", "1 s", "> 10 s"]);
    assert_eq!(flows[1].percentile(0.5), "");
}

#[test]
fn a_new_leader_waits_for_two_of_the_longest_intervals_and_reports_expire() {
    let mut table = table();
    assert_eq!([19, 20].map(|second| table.is_early(at(second))), [true, false]);

    table.advance(&leading(2), at(100));
    let slow = TrafficReport { interval_ms: 50_000, ..report("web", 1, vec![calls("", 1)]) };
    assert_eq!(send(&mut table, 1, slow, at(105)), Some(50 * SECOND));
    assert_eq!([199, 200].map(|second| table.is_early(at(second))), [true, false]);

    for (second, rows) in [(254, 2), (255, 0)] {
        table.advance(&leading(2), at(second));
        assert_eq!(table.rows, rows);
    }
}

#[test]
fn the_intervals_of_the_largest_tokens_grow_first() {
    let mut table = table();
    let sizes = [(1, 9000), (2, 900), (3, 100)];
    let mut intervals = BTreeMap::new();
    for second in [30, 31] {
        table.advance(&leading(1), at(second));
        for (token, id) in sizes.into_iter().flat_map(|(token, size)| (0..size).map(move |id| (token, id))) {
            intervals.insert(token, send(&mut table, token, report("web", id, vec![calls("", 1)]), at(second)));
        }
    }
    assert_eq!(Vec::from_iter(intervals.into_values().flatten()), [90 * SECOND, INTERVAL, INTERVAL]);
}

#[test]
fn a_flood_displaces_no_rows_of_other_tokens() {
    let mut table = table();
    let large = |id| report("web", id, (0..199).map(|_| calls("", 1)).collect());
    send(&mut table, 1, large(0), at(30)).unwrap();
    assert_eq!((0..600).filter_map(|id| send(&mut table, 2, large(id), at(30))).count(), 499);
    send(&mut table, 3, large(0), at(30)).unwrap();

    assert_eq!(Vec::from_iter(table.accounts.values().map(|account| account.reports.len())), [1, 498, 1]);
    assert_eq!([59, 60].map(|second| table.begin_summary(at(second)).0.has_overflowed), [true, false]);
}

#[test]
fn adding_up_takes_about_as_much_memory_as_the_reports() {
    let mut table = table();
    let target = |number: usize| TargetCalls {
        service: format!("app-{number}"),
        latency: vec![0, 1],
        instances: vec![InstanceAverages { address: "192.0.2.1:80".to_owned(), ..InstanceAverages::default() }],
        ..calls("", 1)
    };
    let stored = allocation_counter::measure(|| {
        for caller in 0..50 {
            send(&mut table, 1, report(&format!("web-{caller}"), 0, (0..40).map(target).collect()), at(0)).unwrap();
        }
    });
    let added = allocation_counter::measure(|| assert_eq!(add_up(&table.begin_summary(at(0)).1).len(), 2000));
    assert!(added.bytes_max < 2 * stored.bytes_max, "{} bytes, for {}", added.bytes_max, stored.bytes_max);
}
