use super::*;
use crate::checks::{CapturedOutput, CheckSpec, Outcome, Run};
use lictor_base::time::Instant;
use lictor_catalog::model::{CheckId, Secret, ServiceId};
use lictor_catalog::shared_node::CheckReplacement;
use lictor_catalog::{Node, Status};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

mod contact;
mod mesh;
mod restart;

const SECOND: Duration = Duration::from_secs(1);

/// A local state with a disk that writes at once.
struct Bench {
    local: Local,
    disk: BTreeMap<String, Vec<u8>>,
    effects: Vec<Effect>,
    warnings: Vec<String>,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        let mut bench = Self::with(LocalOptions { persist: true, boot: "b1".into(), ..LocalOptions::default() });
        bench.local.restore(bench.now, Vec::new(), &mut bench.effects);
        bench
    }

    fn with(options: LocalOptions) -> Self {
        let node = Arc::new(Node { name: "n1".into(), ..Node::default() });
        let local = Local::new(node, options);
        Self { local, disk: BTreeMap::new(), effects: Vec::new(), warnings: Vec::new(), now: Instant(1_000_000_000) }
    }

    /// The next process on the same disk, started `away` later.
    fn restart(&self, away: Duration, options: LocalOptions, services: Vec<ServiceSpec>) -> Self {
        let mut next = Self::with(options);
        next.disk = self.disk.clone();
        next.now = self.now + away;
        next.local.set_ports(self.local.ports.ranges.clone(), &Vec::from_iter(next.disk.clone()));
        assert_eq!(next.local.define(next.now, services, Vec::new(), &mut next.effects), []);
        next.local.restore(next.now, next.disk.clone().into_iter().collect(), &mut next.effects);
        next.obey();
        next
    }

    fn options(&self) -> LocalOptions {
        self.local.options.clone()
    }

    fn apply(&mut self, change: Change) -> Result<(), Refused> {
        self.local.apply(self.now, change, &mut self.effects)?;
        self.obey();
        Ok(())
    }

    /// Carries out the effects; returns the runs that began.
    fn obey(&mut self) -> Vec<Run> {
        let mut begun = Vec::new();
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    Effect::Persist { ticket, writes } => {
                        self.write(writes);
                        if let Some(ticket) = ticket {
                            self.local.persisted(self.now, ticket, Ok(()), &mut self.effects).unwrap();
                        }
                    }
                    Effect::Start { run, .. } => begun.push(run),
                    Effect::Warn(text) => self.warnings.push(text),
                    Effect::Stop(_) | Effect::Changed => {}
                }
            }
        }
        begun
    }

    fn write(&mut self, writes: Vec<Write>) {
        for write in writes {
            match write {
                Write::Put { key, content } => self.disk.insert(key.name(), content),
                Write::Remove(key) => self.disk.remove(&key.name()),
            };
        }
    }

    fn after(&mut self, span: Duration) -> Vec<Run> {
        let end = self.now + span;
        let mut begun = Vec::new();
        while let Some(at) = self.local.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.local.timer(self.now, &mut self.effects);
            begun.extend(self.obey());
        }
        self.now = end;
        begun
    }

    fn check(&mut self, id: &str) -> (Status, String) {
        let row = &self.local.view().1[&CheckId::from(id)];
        (row.status, row.output.clone())
    }

    fn report(&mut self, id: &str, status: Status, output: &str) {
        self.apply(Change::UpdateCheck { id: id.into(), status, output: output.to_owned() }).unwrap();
    }

    fn ids(&mut self) -> (Vec<String>, Vec<String>) {
        let (services, checks) = self.local.view();
        (services.keys().map(ToString::to_string).collect(), checks.keys().map(ToString::to_string).collect())
    }
}

fn service(body: &Value) -> Change {
    Change::RegisterService { spec: ServiceSpec::parse(body).unwrap(), replace_checks: CheckReplacement::None }
}

fn web() -> Value {
    json!({"Name": "web", "Tags": ["a"], "Check": {"TTL": "10s"}})
}

fn lone_check(body: &Value) -> Change {
    Change::RegisterCheck(CheckSpec::parse(body).unwrap())
}

#[test]
fn a_registration_takes_effect_when_it_is_on_disk() {
    let mut bench = Bench::new();
    let accepted = bench.local.apply(bench.now, service(&web()), &mut bench.effects).unwrap();
    let Acceptance::Waiting(ticket) = accepted else { panic!("must wait for the disk") };
    assert_eq!(bench.ids(), (vec![], vec![]), "not before it is on disk");
    // A change that depends on it is admitted meanwhile.
    let check = lone_check(&json!({"Name": "c", "ServiceID": "web", "TTL": "1s"}));
    let then = bench.local.apply(bench.now, check, &mut bench.effects).unwrap();
    bench.local.persisted(bench.now, ticket, Ok(()), &mut bench.effects).unwrap();
    assert_eq!(bench.ids(), (vec!["web".to_owned()], vec!["service:web".to_owned()]));
    assert!(bench.effects.contains(&Effect::Changed));
    let Acceptance::Waiting(ticket) = then else { panic!("must wait for the disk") };
    let full = Err("local.redb: no space left".to_owned());
    let refused = bench.local.persisted(bench.now, ticket, full, &mut bench.effects).unwrap_err();
    assert!(matches!(refused, Refused::NotPersisted(_)), "{refused}");
    assert_eq!(bench.ids().1, ["service:web"]);
}

#[test]
fn a_check_whose_service_failed_to_register_is_refused_late() {
    let mut bench = Bench::new();
    let first = bench.local.apply(bench.now, service(&web()), &mut bench.effects).unwrap();
    let check = lone_check(&json!({"Name": "c", "ServiceID": "web", "TTL": "1s"}));
    let second = bench.local.apply(bench.now, check, &mut bench.effects).unwrap();
    let (Acceptance::Waiting(first), Acceptance::Waiting(second)) = (first, second) else { panic!("both wait") };
    bench.effects.clear();
    let lost = Err(String::new());
    bench.local.persisted(bench.now, first, lost, &mut bench.effects).unwrap_err();
    let refused = bench.local.persisted(bench.now, second, Ok(()), &mut bench.effects).unwrap_err();
    assert_eq!(refused, Refused::NoSuchServiceForCheck("web".into()));
    assert!(matches!(&bench.effects[..], [Effect::Persist { ticket: None, .. }]), "its record is removed");
}

#[test]
fn a_withdrawal_applies_before_the_disk_and_outlasts_earlier_changes_that_wait_for_it() {
    let maintenance = Change::ServiceMaintenance("web".into(), Some(String::new()));
    for (withdrawal, expected) in [(Change::DeregisterService("web".into()), 0), (maintenance, 1), (drain(None), 1)] {
        let mut bench = serving();
        for change in [service(&json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}})), withdrawal] {
            bench.local.apply(bench.now, change, &mut bench.effects).unwrap();
        }
        let state = |bench: &mut Bench| (bench.ids().0.len(), usize::from(reason(bench).is_some()));
        assert_eq!(state(&mut bench), (expected, expected));
        bench.obey();
        assert_eq!(state(&mut bench), (expected, expected));
        assert_eq!(bench.disk.is_empty(), expected == 0, "{:?}", bench.disk.keys());
        assert_eq!(state(&mut bench.restart(SECOND, bench.options(), Vec::new())), (expected, expected));
    }
}

#[test]
fn without_a_disk_changes_take_effect_at_once() {
    let mut bench = Bench::with(LocalOptions::default());
    let accepted = bench.local.apply(bench.now, service(&web()), &mut bench.effects);
    assert_eq!(accepted, Ok(Acceptance::Done));
    assert_eq!(bench.effects, [Effect::Changed]);
    let row = Arc::clone(&bench.local.view().1["service:web"]);
    assert_eq!((&*row.node, &*row.service_name, &row.service_tags[..]), ("n1", "web", &["a".to_owned()][..]));
    assert_eq!((row.status, row.kind.as_str()), (Status::Critical, "ttl"));
}

#[test]
fn refusals_name_what_is_missing() {
    let mut bench = Bench::new();
    for (change, text) in [
        (
            Change::DeregisterService("x".into()),
            "Unknown service ID \"x\". Ensure that the service ID is passed, not the service name.",
        ),
        (
            Change::DeregisterCheck("x".into()),
            "Unknown check ID \"x\". Ensure that the check ID is passed, not the check name.",
        ),
        (
            Change::ServiceMaintenance("x".into(), None),
            "Unknown service ID \"x\". Ensure that the service ID is passed, not the service name.",
        ),
        (lone_check(&json!({"Name": "c", "ServiceID": "x", "TTL": "1s"})), "ServiceID \"x\" does not exist"),
        (
            Change::UpdateCheck { id: "x".into(), status: Status::Passing, output: String::new() },
            "Unknown check ID \"x\". Ensure that the check ID is passed, not the check name.",
        ),
    ] {
        assert_eq!(bench.apply(change).unwrap_err().to_string(), text);
    }
    let script = lone_check(&json!({"Name": "c", "Args": ["a"], "Interval": "1s"}));
    assert_eq!(bench.apply(script), Err(Refused::RemoteScriptsDisabled));
    bench.apply(lone_check(&json!({"Name": "t", "TCP": "a:1", "Interval": "1s"}))).unwrap();
    let update = Change::UpdateCheck { id: "t".into(), status: Status::Passing, output: String::new() };
    assert_eq!(bench.apply(update), Err(Refused::NotTtl("t".into())));
}

#[test]
fn silence_makes_a_ttl_check_critical() {
    let mut bench = Bench::new();
    bench.apply(service(&web())).unwrap();
    bench.report("SERVICE:web", Status::Passing, "fine");
    bench.after(SECOND * 9);
    bench.report("service:web", Status::Warning, &"x".repeat(5_000));
    let (status, output) = bench.check("service:web");
    assert_eq!(status, Status::Warning);
    assert!(output.ends_with("x ... (captured 4096 of 5000 bytes)"));
    bench.report("service:web", Status::Passing, "ok");
    bench.after(SECOND * 10);
    assert_eq!(
        bench.check("service:web"),
        (Status::Critical, "TTL expired (last output before timeout follows): ok".to_owned())
    );
}

#[test]
fn registering_again_keeps_the_status_and_does_not_run_early() {
    let mut bench = Bench::new();
    let body = json!({"Name": "web", "Checks": [{"TCP": "a:1", "Interval": "10s"}, {"CheckID": "x", "TTL": "1m"}]});
    bench.local.apply(bench.now, service(&body), &mut bench.effects).unwrap();
    let begun = bench.obey();
    assert_eq!(begun.len(), 1, "the first run begins at once");
    bench.local.outcome(bench.now, begun[0], &Outcome::Connected, &mut bench.effects);
    bench.obey();
    bench.report("x", Status::Passing, "well");
    for _ in 0..5 {
        bench.now = bench.now + SECOND * 6 / 10;
        let disk = bench.disk.clone();
        let accepted = bench.local.apply(bench.now, service(&body), &mut bench.effects);
        assert_eq!((accepted, bench.disk == disk), (Ok(Acceptance::Done), true), "nothing new to write");
        let [Effect::Persist { ticket: None, writes }] = &bench.effects[..] else { panic!("{:?}", bench.effects) };
        assert_eq!(writes[0].key().name(), "state/x", "only the deadline has changed, and nothing runs");
        bench.obey();
    }
    let mut other = body.clone();
    other["Tags"] = json!(["new"]);
    other["Checks"][0]["Interval"] = json!("20s");
    bench.local.apply(bench.now, service(&other), &mut bench.effects).unwrap();
    assert_eq!(bench.obey().len(), 1, "a changed check runs at once");
    assert_eq!(bench.check("service:web:1"), (Status::Passing, "TCP connect a:1: Success".to_owned()));
    assert_eq!(bench.local.view().1["x"].service_tags, ["new"], "checks repeat their service's tags");
    let spec = ServiceSpec::parse(&json!({"Name": "web", "Check": {"CheckID": "x", "TTL": "1m"}})).unwrap();
    bench.apply(Change::ServiceMaintenance("web".into(), Some(String::new()))).unwrap();
    bench.apply(Change::RegisterService { spec, replace_checks: CheckReplacement::All }).unwrap();
    assert_eq!(bench.ids().1, ["_service_maintenance:web", "x"]);
}

#[test]
fn a_definition_replaces_its_own_checks() {
    let define = |ids: &[&str]| {
        let checks = Value::from_iter(ids.iter().map(|id| json!({"CheckID": id, "TTL": "1m"})));
        let spec = ServiceSpec::parse(&json!({"Name": "web", "Checks": checks})).unwrap();
        Change::RegisterService { spec, replace_checks: CheckReplacement::Embedded }
    };
    let mut bench = Bench::new();
    bench.apply(define(&["a", "b"])).unwrap();
    let separate = json!({"ID": "separate", "Name": "separate", "ServiceID": "web", "TTL": "1m"});
    bench.apply(Change::RegisterCheck(CheckSpec::parse(&separate).unwrap())).unwrap();

    bench.apply(define(&[])).unwrap();
    assert_eq!(bench.ids().1, ["a", "b", "separate"]);
    bench.apply(define(&["b", "c"])).unwrap();
    assert_eq!(bench.ids().1, ["b", "c", "separate"]);
    assert_eq!(bench.restart(SECOND, bench.options(), Vec::new()).ids().1, ["b", "c", "separate"]);
}

#[test]
fn maintenance_is_a_critical_check_that_survives() {
    let mut bench = Bench::new();
    bench.apply(service(&web())).unwrap();
    bench.apply(Change::NodeMaintenance(Some(String::new()))).unwrap();
    bench.apply(Change::ServiceMaintenance("web".into(), Some("why".into()))).unwrap();
    bench.apply(Change::ServiceMaintenance("web".into(), Some("later".into()))).unwrap();
    let mut next = bench.restart(SECOND, bench.options(), Vec::new());
    let checks = next.local.view().1;
    let node = &checks["_node_maintenance"];
    let service = &checks["_service_maintenance:web"];
    assert_eq!(
        (node.name.as_str(), node.status, node.kind.as_str()),
        ("Node Maintenance Mode", Status::Critical, "maintenance")
    );
    assert!(node.notes.ends_with("This is a default message."));
    assert_eq!(
        (service.name.as_str(), service.notes.as_str(), &*service.service_name),
        ("Service Maintenance Mode", "why", "web")
    );
    next.apply(Change::NodeMaintenance(None)).unwrap();
    next.apply(Change::NodeMaintenance(None)).unwrap();
    next.apply(Change::DeregisterService("web".into())).unwrap();
    assert_eq!(next.ids(), (vec![], vec![]));
    assert_eq!(next.disk, BTreeMap::new(), "nothing is left on disk");
}

#[test]
fn a_restart_is_not_a_flap() {
    let mut bench = Bench::new();
    bench.apply(service(&web())).unwrap();
    bench
        .local
        .apply(bench.now, lone_check(&json!({"Name": "t", "TCP": "a:1", "Interval": "10s"})), &mut bench.effects)
        .unwrap();
    let run = bench.obey()[0];
    bench.local.outcome(bench.now, run, &Outcome::Connected, &mut bench.effects);
    bench.report("service:web", Status::Passing, "fine");
    let mut next = bench.restart(SECOND * 6, bench.options(), Vec::new());
    assert_eq!(next.check("service:web"), (Status::Passing, "fine".to_owned()));
    assert_eq!(next.check("t").0, Status::Passing);
    next.after(SECOND * 4);
    assert_eq!(next.check("service:web").0, Status::Critical, "the deadline is the old one");
    let mut late = bench.restart(SECOND * 11, bench.options(), Vec::new());
    assert_eq!(late.check("service:web").0, Status::Critical, "the last report has expired");
    let rebooted = LocalOptions { boot: "b2".into(), ..bench.options() };
    let mut rebooted = bench.restart(SECOND, rebooted, Vec::new());
    assert_eq!(rebooted.check("t").0, Status::Critical, "a probe of another boot proves nothing");
}

#[test]
fn files_win_and_damage_is_named_and_left_in_place() {
    let mut bench = Bench::new();
    bench.apply(service(&json!({"Name": "web", "Port": 1}))).unwrap();
    bench.apply(service(&json!({"Name": "db", "Check": {"TTL": "1m"}}))).unwrap();
    bench.disk.get_mut("service/db").unwrap()[40] ^= 1;
    let file = ServiceSpec::parse(&json!({"Name": "web", "Port": 2})).unwrap();
    let mut next = bench.restart(SECOND, bench.options(), vec![file]);
    assert_eq!(next.local.view().0["web"].port, 2);
    assert_eq!(next.ids(), (vec!["web".to_owned()], vec![]));
    assert!(
        next.warnings[0].starts_with("the record service/db is skipped and left in place: "),
        "{:?}",
        next.warnings
    );
    // Records that depend on a damaged one are left in place too.
    assert_eq!(next.disk.keys().collect::<Vec<_>>(), ["check/service:db", "service/db"]);
    // A reload without the definition removes it.
    assert_eq!(next.local.define(next.now, Vec::new(), Vec::new(), &mut next.effects), []);
    assert_eq!(next.ids().0, Vec::<String>::new());
}

#[test]
fn a_service_that_stays_critical_is_deregistered() {
    let mut bench = Bench::new();
    let check = json!({"TTL": "10s", "DeregisterCriticalServiceAfter": "1m"});
    bench.apply(service(&json!({"Name": "web", "Check": check}))).unwrap();
    bench.report("service:web", Status::Passing, "");
    bench.after(SECOND * 69);
    assert_eq!(bench.ids().0, ["web"], "critical for 59 s");
    bench.after(SECOND * 32);
    assert_eq!((bench.ids().0, bench.disk.len()), (vec![], 0));
    assert!(bench.warnings.iter().any(|text| text.contains("deregistering")), "{:?}", bench.warnings);
    bench.after(SECOND * 60);
    assert_eq!(bench.local.deadline(), None, "an agent without checks has no timers");
}

#[test]
fn the_default_limit_applies_only_to_registrations_without_one() {
    let spec = |name: &str, checks: Value| ServiceSpec::parse(&json!({"Name": name, "Checks": checks})).unwrap();
    let from_file = vec![spec("file", json!([{"TTL": "10s"}]))];
    let mut bench = Bench::new().restart(SECOND, Bench::new().options(), from_file);
    bench.local.set_default_deregister_after(bench.now, Some(SECOND));
    for spec in [
        spec("plain", json!([{"TTL": "10s"}])),
        spec("proxy", json!([{"AliasService": "own"}])),
        spec("own", json!([{"TTL": "10s"}, {"TTL": "10s", "DeregisterCriticalServiceAfter": "1h"}])),
    ] {
        bench.apply(Change::RegisterService { spec, replace_checks: CheckReplacement::None }).unwrap();
    }
    bench.after(SECOND * 59);
    assert_eq!(bench.ids().0, ["file", "own", "plain", "proxy"], "the limit is at least a minute");
    bench.after(SECOND * 60);
    assert_eq!(bench.ids().0, ["file", "own", "proxy"]);
}

#[test]
fn a_removal_request_applies_only_to_its_service_and_only_for_a_minute() {
    let mut bench = Bench::new();
    bench.apply(service(&web())).unwrap();
    bench.now = bench.now + SECOND * 100;
    for (name, age, expected) in [("other", 0, "another service"), ("web", 61, "a minute old"), ("web", 59, "")] {
        let instance = lictor_catalog::Service { name: name.into(), ..(*bench.local.view().0["web"]).clone() };
        let sent = bench.local.unix_ms(bench.now - SECOND * age);
        let request = lictor_catalog::Check::removal_request(&instance, sent, Default::default());
        let refusal = bench.local.remove_on_request(bench.now, &request, &instance, &mut bench.effects);
        bench.obey();
        assert!(format!("{refusal:?}").contains(expected), "{refusal:?}");
        assert_eq!((refusal.is_none(), bench.ids().0.is_empty()), (expected.is_empty(), expected.is_empty()));
    }
}

#[test]
fn the_default_limit_waits_for_the_end_of_maintenance() {
    for (begin, end) in [
        (drain(None), Change::EndDrain("web".into())),
        (Change::NodeMaintenance(Some(String::new())), Change::NodeMaintenance(None)),
    ] {
        let mut bench = Bench::new();
        bench.local.set_default_deregister_after(bench.now, Some(SECOND));
        bench.apply(service(&web())).unwrap();
        bench.apply(begin).unwrap();
        bench.after(SECOND * 600);
        bench.apply(end).unwrap();
        bench.after(SECOND * 59);
        assert_eq!(bench.ids().0, ["web"]);
        bench.after(SECOND * 120);
        assert_eq!(bench.ids().0, [""; 0]);
    }
}

#[test]
fn views_are_shared_until_something_changes() {
    let mut bench = Bench::new();
    bench.apply(service(&web())).unwrap();
    let (services, checks) = bench.local.view();
    assert!(Arc::ptr_eq(&services, &bench.local.view().0) && Arc::ptr_eq(&checks, &bench.local.view().1));
    bench.report("service:web", Status::Passing, "");
    assert!(Arc::ptr_eq(&services, &bench.local.view().0) && !Arc::ptr_eq(&checks, &bench.local.view().1));
    assert_eq!(services[&ServiceId::from("web")].node.as_str(), "n1");
}

#[test]
fn thresholds_hold_back_a_script() {
    let options = LocalOptions { scripts: true, ..LocalOptions::default() };
    let mut bench = Bench::with(options);
    let body = json!({"Name": "s", "Args": ["x"], "Interval": "1s", "FailuresBeforeCritical": 2});
    bench.local.apply(bench.now, lone_check(&body), &mut bench.effects).unwrap();
    let mut run = bench.obey()[0];
    let mut seen = Vec::new();
    for code in [0, 2, 2] {
        let outcome = Outcome::Exited { code: Some(code), output: CapturedOutput::default() };
        bench.local.outcome(bench.now, run, &outcome, &mut bench.effects);
        run = bench.obey().pop().or_else(|| bench.after(SECOND).pop()).unwrap();
        seen.push(bench.check("s").0);
    }
    assert_eq!(seen, [Status::Passing, Status::Passing, Status::Critical]);
}

#[test]
fn an_alias_has_the_status_of_what_it_follows() {
    let mut bench = Bench::new();
    let alias = |name: &str, of: &str| service(&json!({"Name": name, "Check": {"CheckID": name, "AliasService": of}}));
    bench.apply(alias("front", "web")).unwrap();
    assert_eq!(bench.check("front"), (Status::Critical, "Service web could not be found on node ".to_owned()));
    bench.apply(service(&json!({"Name": "web"}))).unwrap();
    assert_eq!(bench.check("front"), (Status::Passing, "No checks found.".to_owned()));
    bench.apply(service(&json!({"Name": "web", "Check": {"CheckID": "w", "Name": "w", "TTL": "1h"}}))).unwrap();
    bench.apply(alias("edge", "FRONT")).unwrap();
    for (status, why, expected) in [
        (Status::Passing, "", "All checks passing."),
        (Status::Warning, "slow", "Aliased check \"w\" failing: slow"),
        (Status::Critical, "gone", "Aliased check \"w\" failing: gone"),
    ] {
        bench.report("w", status, why);
        assert_eq!(bench.check("front"), (status, expected.to_owned()));
        assert_eq!(bench.check("edge").0, status, "through another alias");
    }
    // Two that follow each other stay as they are, and settle.
    bench.apply(alias("web", "edge")).unwrap();
    assert_eq!(bench.check("web").0, Status::Critical);
    let before = bench.check("edge");
    bench.report("w", Status::Critical, "still");
    assert_eq!(bench.check("edge"), before);
    bench.apply(Change::DeregisterService("web".into())).unwrap();
    assert_eq!(bench.check("edge").0, Status::Critical);
    bench.apply(Change::NodeMaintenance(None)).unwrap();
    assert!(bench.warnings.is_empty(), "{:?}", bench.warnings);
}

#[test]
fn a_check_that_flaps_counts_as_critical_if_that_is_wanted() {
    let half_life = Duration::from_secs(60);
    for (flap_half_life, changes) in [(Duration::ZERO, 60), (half_life, 3)] {
        let mut bench = Bench::with(LocalOptions { flap_half_life, ..LocalOptions::default() });
        bench.apply(lone_check(&json!({"Name": "a", "TTL": "1h", "Status": "passing"}))).unwrap();
        let mut last = Status::Passing;
        let mut changed = 0;
        for turn in 0..=60 {
            bench.report("a", if turn % 2 == 0 { Status::Passing } else { Status::Critical }, "x");
            let (status, _) = bench.check("a");
            changed += usize::from(std::mem::replace(&mut last, status) != status);
            bench.now = bench.now + Duration::from_secs(10);
        }
        assert_eq!((changed, bench.local.flapping()), (changes, 1), "{flap_half_life:?}");
        assert_eq!(bench.local.flapping_condition(bench.now).unwrap().detail, r#"check "a""#);
        bench.now = bench.now + half_life * 5;
        assert_eq!(bench.local.flapping_condition(bench.now), None, "even without another result");
        bench.report("a", Status::Passing, "fine");
        assert_eq!((bench.check("a"), bench.local.flapping()), ((Status::Passing, "fine".to_owned()), 0));
    }
}

fn drain(seconds: Option<u32>) -> Change {
    let duration = seconds.map(|seconds| SECOND * seconds);
    let token = Secret::default();
    Change::Drain(Drain { service_id: "web".into(), reason: "deploy".to_owned(), duration, min_available: 0, token })
}

/// A state with a service that has no check.
fn serving() -> Bench {
    let mut bench = Bench::new();
    bench.apply(service(&json!({"Name": "web"}))).unwrap();
    bench
}

fn reason(bench: &mut Bench) -> Option<String> {
    bench.local.view().1.get("_service_maintenance:web").map(|check| check.notes.clone())
}

#[test]
fn a_drain_ends_at_its_last_deadline_also_after_a_restart() {
    let mut bench = serving();
    bench.apply(drain(Some(5))).unwrap();
    bench.apply(drain(Some(10))).unwrap();
    let (mut early, mut late) = [9, 10].map(|away| bench.restart(SECOND * away, bench.options(), Vec::new())).into();
    assert_eq!((reason(&mut late), late.disk.len()), (None, 1));
    bench.after(SECOND * 9);
    for bench in [&mut bench, &mut early] {
        assert_eq!(reason(bench).as_deref(), Some("deploy"));
        bench.after(SECOND);
        assert_eq!((reason(bench), bench.disk.len(), bench.local.deadline()), (None, 1, None));
    }
    bench.apply(drain(Some(5))).unwrap();
    bench.apply(drain(None)).unwrap();
    let mut next = bench.restart(SECOND * 60, bench.options(), Vec::new());
    assert_eq!((reason(&mut next).as_deref(), next.local.deadline()), (Some("deploy"), None));
    next.apply(Change::EndDrain("web".into())).unwrap();
    assert_eq!((reason(&mut next), next.disk.len()), (None, 1));
}

#[test]
fn a_drain_never_ends_other_maintenance() {
    let mut bench = serving();
    bench.apply(drain(Some(5))).unwrap();
    // The drain's time ends while the record that replaces it waits for the disk.
    let maintenance = Change::ServiceMaintenance("web".into(), Some("disk swap".into()));
    bench.local.apply(bench.now, maintenance, &mut bench.effects).unwrap();
    bench.after(SECOND * 5);
    bench.obey();
    let mut bench = bench.restart(SECOND, bench.options(), Vec::new());
    let refused = Err(Refused::InMaintenance("_service_maintenance:web".to_owned()));
    assert_eq!(bench.apply(drain(Some(5))), refused);
    assert_eq!(bench.apply(Change::EndDrain("web".into())), refused);
    assert_eq!(bench.apply(drain(None)), Ok(()));
    assert_eq!((reason(&mut bench).as_deref(), bench.local.deadline()), (Some("disk swap"), None));
}
