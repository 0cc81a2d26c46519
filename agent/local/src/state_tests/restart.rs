//! A restart or a reload changes nothing by itself.

use super::*;

const CHECK: &str = "service:web";

fn initially_passing() -> Value {
    json!({"Name": "web", "Check": {"TTL": "10s", "Status": "passing"}})
}

fn files(definition: &Value) -> Vec<ServiceSpec> {
    vec![ServiceSpec::parse(definition).unwrap()]
}

/// An agent that got the service over HTTP, one that started with it in a file, and one that loaded that file later;
/// each with its files.
fn from_each_source(definition: &Value) -> [(Bench, Vec<ServiceSpec>); 3] {
    let mut registered = Bench::new();
    let started = registered.restart(Duration::ZERO, registered.options(), files(definition));
    registered.apply(service(definition)).unwrap();
    let mut reloaded = Bench::new();
    reloaded.reload(files(definition));
    [(registered, Vec::new()), (started, files(definition)), (reloaded, files(definition))]
}

impl Bench {
    fn reload(&mut self, files: Vec<ServiceSpec>) {
        assert_eq!(self.local.define(self.now, files, Vec::new(), &mut self.effects), []);
        self.obey();
    }

    fn restart_after(&self, seconds: u32, files: &[ServiceSpec]) -> Self {
        self.restart(SECOND * seconds, self.options(), files.to_vec())
    }

    fn next_boot(&self) -> LocalOptions {
        LocalOptions { boot: "b2".into(), ..self.options() }
    }
}

#[test]
fn an_initial_status_lasts_for_one_ttl() {
    let expired = (Status::Critical, "TTL expired".to_owned());
    for (bench, files) in from_each_source(&initially_passing()) {
        assert_eq!(bench.restart_after(10, &files).check(CHECK), expired);
        let mut bench = bench.restart_after(4, &files).restart_after(5, &files);
        bench.reload(files.clone());
        assert_eq!(bench.check(CHECK).0, Status::Passing);
        bench.after(SECOND);
        assert_eq!(bench.check(CHECK), expired);
        bench.reload(files.clone());
        assert_eq!(bench.restart_after(1, &files).restart_after(1, &files).check(CHECK), expired);
        assert_eq!(bench.restart(SECOND, bench.next_boot(), files).check(CHECK), expired);
    }
}

#[test]
fn a_reported_failure_outlasts_its_ttl() {
    for (mut bench, files) in from_each_source(&initially_passing()) {
        bench.report(CHECK, Status::Critical, "broken");
        assert_eq!(bench.restart_after(60, &files).check(CHECK).0, Status::Critical);
    }
}

#[test]
fn a_check_that_was_stored_without_a_status_gets_the_initial_one_once() {
    for (mut bench, files) in from_each_source(&initially_passing()) {
        bench.disk.remove("state/service:web").unwrap();
        let mut upgraded = bench.restart_after(60, &files);
        assert_eq!(upgraded.check(CHECK).0, Status::Passing);
        assert_eq!(upgraded.restart_after(10, &files).check(CHECK).0, Status::Critical);
    }
}

#[test]
fn a_repeated_registration_moves_the_stored_deadline() {
    let mut bench = Bench::new();
    for _ in 0..2 {
        bench.apply(service(&initially_passing())).unwrap();
        bench.after(SECOND * 8);
    }
    assert_eq!(bench.restart_after(1, &[]).check(CHECK).0, Status::Passing);
}

#[test]
fn frequent_registrations_are_stored_a_hundred_times_in_a_ttl() {
    let mut bench = Bench::new();
    let mut records = Vec::new();
    for _ in 0..1000 {
        bench.apply(service(&initially_passing())).unwrap();
        records.push(bench.disk["state/service:web"].clone());
        bench.after(SECOND / 100);
    }
    records.dedup();
    assert!((100..=101).contains(&records.len()), "{}", records.len());
    assert_eq!(bench.restart_after(9, &[]).check(CHECK).0, Status::Passing);
}

#[test]
fn an_earlier_date_does_not_extend_a_ttl() {
    let mut bench = Bench::new();
    bench.local.set_wall_clock(3_600_000);
    bench.apply(service(&initially_passing())).unwrap();
    bench.local.set_wall_clock(0);
    let mut next = bench.restart_after(1, &[]);
    assert_eq!(next.check(CHECK).0, Status::Passing);
    assert_eq!(next.restart_after(10, &[]).check(CHECK).0, Status::Critical);
    assert_eq!(bench.restart(SECOND, bench.next_boot(), Vec::new()).check(CHECK).0, Status::Critical);
}

#[test]
fn a_reboot_does_not_give_a_failed_probe_its_initial_status() {
    let mut bench = Bench::new();
    let check = lone_check(&json!({"Name": "t", "TCP": "a:1", "Interval": "10s", "Status": "passing"}));
    bench.local.apply(bench.now, check, &mut bench.effects).unwrap();
    let run = bench.obey()[0];
    assert_eq!(bench.restart(SECOND, bench.next_boot(), Vec::new()).check("t").0, Status::Passing);
    bench.local.outcome(bench.now, run, &Outcome::Failed("refused".to_owned()), &mut bench.effects);
    bench.obey();
    assert_eq!(bench.restart(SECOND, bench.next_boot(), Vec::new()).check("t").0, Status::Critical);
}

fn with_role(tag: &str) -> Value {
    json!({"Name": "web", "Tags": [tag], "EnableTagOverride": true})
}

impl Bench {
    /// The catalog acknowledges the service.
    fn confirm(&mut self) {
        let row = Arc::clone(&self.local.view().0["web"]);
        self.local.confirm_tags(&row);
    }

    fn demote(&mut self) {
        self.local.adopt_tags(&"web".into(), &["replica".to_owned()]);
        self.local.settle(self.now, &mut self.effects);
        self.obey();
    }

    fn tags(&mut self) -> String {
        self.local.view().0["web"].tags.join(",")
    }
}

#[test]
fn adopted_tags_stay_until_a_registration_sets_others() {
    for (mut bench, files) in from_each_source(&with_role("primary")) {
        bench.confirm();
        bench.demote();
        bench.reload(files.clone());
        let mut bench = bench.restart_after(1, &files).restart_after(1, &files);
        assert_eq!(bench.tags(), "replica");
        bench.apply(service(&with_role("primary"))).unwrap();
        assert_eq!(bench.restart_after(1, &files).tags(), "replica");
        for role in ["replica", "primary"] {
            bench.apply(service(&with_role(role))).unwrap();
            assert_eq!(bench.restart_after(1, &[]).tags(), role);
        }
    }
}

#[test]
fn a_repetition_is_recognized_after_a_restart_although_the_agent_has_corrected_it() {
    for check in [
        json!({"TTL": "1h", "DeregisterCriticalServiceAfter": "30s"}),
        json!({"TCP": "db:1", "Interval": "100ms"}),
        json!({"TCP": "amqp://db", "Interval": "1s"}),
        json!({"TCP": "redis://:secret@db?role=primary", "Interval": "1s"}),
        json!({"HTTP": "http://db", "Interval": "1s", "Timeout": "1h", "Expect": "^ok", "Header": {"a": ["b"]}}),
    ] {
        let mut definition = with_role("primary");
        definition["Check"] = check;
        let mut bench = Bench::new();
        bench.apply(service(&definition)).unwrap();
        bench.confirm();
        bench.demote();
        let mut bench = bench.restart_after(1, &[]);
        bench.apply(service(&definition)).unwrap();
        assert_eq!(bench.tags(), "replica", "{definition}");
    }
}

#[test]
fn a_file_replaces_adopted_tags_only_by_changing_its_own() {
    for (field, value, expected) in [
        ("Port", json!(81), "replica"),
        ("Tags", json!(["new"]), "new"),
        ("EnableTagOverride", json!(false), "primary"),
    ] {
        let mut definition = with_role("primary");
        let mut bench = Bench::new();
        bench.reload(files(&definition));
        bench.demote();
        definition[field] = value;
        let mut restarted = bench.restart_after(1, &files(&definition));
        bench.reload(files(&definition));
        for bench in [&mut restarted, &mut bench.restart_after(1, &files(&definition)), &mut bench] {
            assert_eq!(bench.tags(), expected, "{field}");
            bench.demote();
            assert_eq!(bench.tags(), expected, "{field}, after a read that precedes the write");
        }
        assert_eq!(bench.restart_after(1, &[]).disk, BTreeMap::new());
        bench.reload(Vec::new());
        assert_eq!(bench.disk, BTreeMap::new());
    }
}

#[test]
fn a_stored_service_state_still_reads() {
    let body = r#"{"ServiceState":{"key":"web","tags":["replica"],"defined":{"tags":["primary"],"is_pending":false},"is_denied":true,"boot":"b1"}}"#;
    let record = format!("lictor-record 1 {:08x}\n{body}\n", crc32c::crc32c(body.as_bytes()));
    let mut bench = Bench::new();
    bench.disk.insert("service-state/web".to_owned(), record.into_bytes());
    let mut next = bench.restart_after(1, &files(&with_role("primary")));
    assert_eq!(next.tags(), "replica");
    assert!(next.local.denied().contains("web"));
    assert_eq!(next.disk, bench.disk);
}

#[test]
fn an_instance_that_the_catalog_lacks_gets_neither_a_removed_tag_nor_an_added_one() {
    let definition = json!({"Name": "web", "Tags": ["v1", "primary"], "EnableTagOverride": true});
    for (mut bench, files) in from_each_source(&definition) {
        bench.confirm();
        bench.local.adopt_tags(&"web".into(), &["v1".to_owned(), "leader".to_owned()]);
        bench.reload(files.clone());
        for options in [bench.options(), bench.next_boot()] {
            let mut next = bench.restart(SECOND, options, files.clone());
            assert_eq!(next.tags(), "v1,leader");
            next.local.drop_added_tags(&"web".into());
            assert_eq!(next.tags(), "v1");
        }
    }
}

#[test]
fn only_a_request_restores_the_tags_of_an_instance_that_the_catalog_has_lost() {
    for (mut bench, files) in from_each_source(&with_role("primary")) {
        bench.confirm();
        bench.demote();
        bench.local.drop_added_tags(&"web".into());
        bench.reload(files.clone());
        for (has_new_role, expected) in [(false, "primary"), (true, "replica")] {
            let mut next = bench.restart_after(1, &files);
            next.local.adopt_tags(&"web".into(), &[]);
            assert_eq!(next.tags(), "");
            if has_new_role {
                next.demote();
            }
            next.apply(service(&with_role("primary"))).unwrap();
            assert_eq!(next.tags(), expected);
        }
    }
}

#[test]
fn the_tags_of_a_request_are_stored_with_its_definition() {
    let mut definition = with_role("primary");
    let mut bench = Bench::new();
    bench.apply(service(&definition)).unwrap();
    bench.confirm();
    bench.demote();
    definition["Port"] = json!(81);
    bench.local.apply(bench.now, service(&definition), &mut bench.effects).unwrap();
    let Some(Effect::Persist { writes, .. }) = bench.effects.pop() else { panic!("a write") };
    bench.write(writes);
    assert_eq!(bench.restart_after(1, &[]).tags(), "primary");
}

#[test]
fn a_start_writes_only_what_differs_in_one_batch() {
    let mut bench = Bench::new();
    for (name, ttl) in [("a", "10s"), ("b", "10s"), ("c", "1h")] {
        let definition = json!({"Name": name, "EnableTagOverride": true, "Check": {"TTL": ttl, "Status": "passing"}});
        bench.apply(service(&definition)).unwrap();
    }
    let batches_after = |seconds: u32| {
        let mut next = Bench::with(bench.options());
        next.local.restore(bench.now + SECOND * seconds, Vec::from_iter(bench.disk.clone()), &mut next.effects);
        Vec::from_iter(next.effects.iter().filter_map(|effect| match effect {
            Effect::Persist { writes, .. } => Some(Vec::from_iter(writes.iter().map(|write| write.key().name()))),
            _ => None,
        }))
    };
    assert!(batches_after(1).is_empty());
    assert_eq!(batches_after(60), [["state/service:a", "state/service:b"]]);
}
