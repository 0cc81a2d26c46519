//! The window of real upstreams, read as the leader reads it.

use super::*;
use crate::balancer::{Address, Fault, Outcome};
use crate::discovery::Listing;
use crate::options::UpstreamOptions;
use crate::proxy::names::Name;
use crate::settings::{Protocol, UpstreamSpec};
use crate::upstream::Upstream;
use lictor_api::call::{Call, Method, Params};
use lictor_api::http::traffic::{self, TrafficReport};
use lictor_base::time::Instant;
use std::sync::Arc;

fn upstream(service: &str, name: Option<Name>) -> Arc<Upstream> {
    let spec = UpstreamSpec::new(service.to_owned(), ([127, 0, 0, 1], 1).into(), Protocol::Http);
    Arc::new(Upstream::new(spec, UpstreamOptions::default(), Default::default()).with_name(name))
}

fn add_instance(upstream: &Upstream) {
    upstream.update(Listing::only(Address { host: "h".to_owned(), port: 80 }));
}

fn fail(upstream: &Upstream) {
    upstream.count_call(|calls| {
        calls.count_request();
        calls.count_undelivered(Failure::NoInstance);
    });
}

fn report_at(window: &mut Window, second: u32, upstreams: &[Arc<Upstream>], refusals: Refusals) -> TrafficReport {
    let mut period = Period::new(refusals);
    upstreams.iter().for_each(|upstream| period.collect(upstream));
    window.push(period, Instant(0) + Duration::from_secs(second.into()));
    let body = window.report("web", "web-1", false, INTERVAL).to_string().into();
    traffic::parse(&Call { body, ..Call::new(Method::Put, traffic::PATH, Params::default()) }).unwrap()
}

#[test]
fn a_failure_stays_for_a_minute_and_later_calls_show_the_recovery() {
    let mut window = Window::new(Instant(0));
    let upstreams = [upstream("api", None)];
    fail(&upstreams[0]);
    let mut seen = Vec::new();
    for second in (10..=80).step_by(10) {
        let report = report_at(&mut window, second, &upstreams, Refusals::default());
        let rows = report.targets.iter().map(|row| (row.calls, row.undelivered, row.recovered));
        seen.push((report.window_ms / 1000, Vec::from_iter(rows)));
        if second == 10 {
            assert_eq!(report.targets[0].last_failure, "no healthy instance");
            upstreams[0].count_call(Calls::count_request);
        }
    }

    assert_eq!(seen[..2], [(10, vec![(1, 1, false)]), (20, vec![(2, 1, true)])]);
    assert_eq!(seen[5..], [(60, vec![(2, 1, true)]), (60, vec![(1, 0, true)]), (60, vec![])]);
    assert!(window.is_empty());
}

#[test]
fn the_last_release_gets_only_the_fields_that_it_knows() {
    let api = upstream("api", None);
    fail(&api);
    let mut refusals = Refusals::default();
    refusals.count("web", Refusal::DeniedConnection, false);
    refusals.count("web", Refusal::Program, false);
    let mut window = Window::new(Instant(0));
    let report = report_at(&mut window, 10, &[api], refusals);
    assert_eq!(report.failed_connections[0].failure, traffic::PROGRAM_UNREACHABLE);

    let mut body = window.report("web", "web-1", true, INTERVAL);
    window::remove_new_fields(&mut body);
    let sizes = [&body, &body["Targets"][0], &body["Denials"][0]].map(|object| object.as_object().unwrap().len());
    assert_eq!(sizes, [8, 13, 4]);
}

#[test]
fn an_abandoned_request_is_undelivered_and_a_failed_attempt_is_no_call() {
    let api = upstream("api", None);
    add_instance(&api);
    api.pick().unwrap().report(|_| Outcome::Failure(Fault::Connect));
    drop(api.pick().unwrap());

    let report = report_at(&mut Window::new(Instant(0)), 10, &[api], Refusals::default());
    let row = &report.targets[0];
    assert_eq!((row.calls, row.undelivered), (1, 1));
    assert_eq!(
        [&row.last_failure, &row.failed_at, &row.instances[0].address],
        ["the caller gave up waiting", "h:80", "h:80"]
    );
}

#[test]
fn requested_names_share_a_row_until_they_have_had_an_instance() {
    let upstreams = ["secret1", "secret2", "api"].map(|name| upstream(name, Some(Name::of_upstream(name))));
    add_instance(&upstreams[2]);
    upstreams[2].update(Listing::default());
    upstreams.iter().for_each(|upstream| fail(upstream));

    let report = report_at(&mut Window::new(Instant(0)), 10, &upstreams, Refusals::default());
    assert_eq!(Vec::from_iter(report.targets.iter().map(|row| (&*row.service, row.calls))), [("", 2), ("api", 1)]);
}

#[test]
fn a_large_report_keeps_its_failing_rows_within_the_leaders_limits() {
    let upstreams = Vec::from_iter((0..300).map(|number| upstream(&format!("s{number}"), None)));
    upstreams.iter().for_each(|upstream| upstream.count_call(Calls::count_request));
    fail(&upstreams[299]);
    let mut refusals = Refusals::default();
    (0..80).for_each(|number| refusals.count(&format!("c{number}"), Refusal::DeniedRequest, false));

    let report = report_at(&mut Window::new(Instant(0)), 10, &upstreams, refusals);
    assert_eq!((report.targets.len(), report.denials.len(), report.truncated), (200, 50, true));
    assert_eq!(report.targets[0].service, "s299");
}
