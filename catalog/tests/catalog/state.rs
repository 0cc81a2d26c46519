//! What is wrong, why, since when, and what has changed: one scene at a time.

use lictor_catalog::acl::{Access, RecordingAuthorizer, Resource};
use lictor_catalog::command::{Command, Deregister, Entry, KvCommand, Register};
use lictor_catalog::health::PRIMARY_SUFFIX;
use lictor_catalog::model::{Condition, ConditionKind, Dependency, Event, EventKind, Node, ServerState};
use lictor_catalog::query::{Cause, JournalQuery, Rows, ServiceConsumer, Standing, Standings, Trouble};
use lictor_catalog::{
    AllowAll, Authorizer, Check, Index, Outcome, Query, Restore, RestoreCommand, Service, Status, Store,
};

/// Unix time in ms at log time 0.
const ZERO: u64 = 1_700_000_000_000;

struct Scene {
    store: Store,
    time_ms: u64,
}

impl Scene {
    fn new(level: u32) -> Self {
        let mut scene = Self { store: Store::default(), time_ms: 0 };
        scene.apply(Command::FeatureLevel(level));
        scene.apply(Command::Clock(ZERO));
        scene
    }

    /// One second after the last command.
    fn apply(&mut self, command: Command) -> Outcome {
        self.time_ms += 1000;
        let entry = Entry { time_ms: self.time_ms, id: 0, command };
        self.store.apply(Index(self.store.index().0 + 1), &entry).outcome
    }

    /// `web on n1: ready fails`, or without a service `n1: disk warns`.
    fn checked(&mut self, text: &str) {
        let (subject, said) = text.split_once(": ").expect("a subject");
        let (name, status) = said.split_once(' ').expect("a status");
        let (service, node) = subject.split_once(" on ").unwrap_or(("", subject));
        let status = match status {
            "fails" => Status::Critical,
            "warns" => Status::Warning,
            _ => Status::Passing,
        };
        let service =
            (!service.is_empty()).then(|| Service { id: service.into(), name: service.into(), ..Service::default() });
        let check = Check {
            id: format!("{}{name}", service.as_ref().map_or("", |service| &service.name)).into(),
            name: name.to_owned(),
            status,
            output: text.to_owned(),
            service_id: service.as_ref().map(|service| service.id.clone()).unwrap_or_default(),
            ..Check::default()
        };
        let node = Node { name: node.into(), ..Node::default() };
        let register = Register { node, skip_node_update: false, service, checks: vec![check] };
        assert_eq!(self.apply(Command::Register(Box::new(register))), Outcome::Done, "{text}");
    }

    /// An empty `service`: the whole node.
    fn maintain(&mut self, node: &str, service: &str, reason: &str) {
        let drain =
            Command::Drain { node: node.into(), service_id: service.into(), reason: reason.into(), min_available: 0 };
        assert_eq!(self.apply(drain), Outcome::Done);
    }

    fn report(&mut self, node: &str, conditions: &[(ConditionKind, &str)]) -> Outcome {
        let conditions = conditions.iter().map(|(kind, detail)| Condition::new(*kind, *detail)).collect();
        self.apply(Command::Conditions { node: node.into(), conditions })
    }

    fn restore(&mut self, saved: &Store) {
        let rows = saved.tables().map(Into::into).collect();
        for step in [
            RestoreCommand::Begin { id: 1 },
            RestoreCommand::Stage { id: 1, number: 0, rows },
            RestoreCommand::Commit { id: 1, count: 1 },
        ] {
            assert_eq!(self.apply(Command::Restore(step)), Outcome::Done);
        }
    }

    fn troubles(&self) -> Vec<Trouble> {
        match Query::Troubles.run(&self.store, &AllowAll).1 {
            Rows::Troubles(troubles) => troubles,
            other => panic!("{other:?}"),
        }
    }

    /// Each as a line: what is wrong, how bad it is, and since how many seconds.
    fn wrong(&self) -> Vec<String> {
        let line = |trouble: Trouble| {
            let since = trouble.since_ms.map_or(0, |since| (ZERO + self.time_ms - since) / 1000);
            let what = match trouble.cause {
                Cause::BelowMinimum { .. } => unreachable!("no minimum is set"),
                Cause::NoInstances { service, .. } => format!("{service} is gone"),
                Cause::Gateway { .. } => unreachable!("no gateway is declared"),
                Cause::Down { is_explained: true, .. } => return None,
                Cause::Down { service, checks, .. } => {
                    format!("{service} is down by {:?}", Vec::from_iter(checks.iter().map(|check| &check.name)))
                }
                Cause::SeveralPrimaries { service, instances, of } => {
                    format!("{service} has {} primaries of {of}", instances.len())
                }
                Cause::Node(check) => format!("{} of {}", check.name, check.node),
                Cause::Service { service, check, failing, of } => {
                    format!("{} of {service}, {} of {of}", check.name, failing.len())
                }
                Cause::Server(name, state) => format!("server {name} {state:?}"),
                Cause::Agent(node, condition) => format!("{} of {node} ({})", condition.name, condition.detail),
                Cause::Maintenance { service, reasons, instances, of } => {
                    format!("{service} {reasons:?}, {} of {of}", instances.len())
                }
            };
            let touches: Vec<&str> = trouble.touches.iter().map(|name| name.as_str()).collect();
            Some(format!("{what}: {} for {since} s {}", trouble.status, touches.join(" ")).trim_end().to_owned())
        };
        self.troubles().into_iter().filter_map(line).collect()
    }

    fn journal(&self, kind: Option<EventKind>, about: Option<&str>, since_ms: u64) -> Vec<String> {
        let about = about.map(str::to_owned);
        let query = Query::Journal(JournalQuery { since_ms, kind, about, limit: usize::MAX });
        match query.run(&self.store, &AllowAll).1 {
            Rows::Journal(entries) => entries.iter().map(|entry| format!("{:?}", entry.event)).collect(),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn one_cause_is_one_trouble() {
    let mut scene = Scene::new(4);
    for node in ["n1", "n2", "n3"] {
        scene.checked(&format!("pay on {node}: ready passes"));
    }
    scene.checked("cache on n3: ready passes");
    assert_eq!(scene.wrong(), [""; 0]);
    scene.checked("n3: disk warns");
    scene.checked("pay on n1: ready fails");
    scene.checked("pay on n2: ready fails");
    scene.checked("pay on n2: slow warns");
    assert_eq!(
        scene.wrong(),
        [
            "ready of pay, 2 of 3: critical for 2 s",
            "slow of pay, 1 of 3: warning for 0 s",
            "disk of n3: warning for 3 s cache pay"
        ]
    );
    // What a lost node said last is no news of its own.
    scene.checked("n2: serfHealth fails");
    assert_eq!(
        scene.wrong(),
        [
            "serfHealth of n2: critical for 0 s pay",
            "ready of pay, 1 of 3: critical for 3 s",
            "disk of n3: warning for 4 s cache pay"
        ]
    );
}

#[test]
fn a_server_that_does_not_keep_up_is_told_by_all() {
    let mut scene = Scene::new(4);
    scene.checked("consul on atlas: alive passes");
    scene.checked("consul on boreas: alive passes");
    let mut report = |state| scene.apply(Command::Server { node: "boreas".into(), state });
    report(ServerState::Trails { entries: 412 });
    report(ServerState::Trails { entries: 500 });
    assert_eq!(scene.wrong(), ["server boreas Trails { entries: 500 }: warning for 0 s"]);
    scene.checked("boreas: serfHealth fails");
    assert_eq!(scene.wrong(), ["serfHealth of boreas: critical for 0 s"], "a lost node says it already");
    scene.checked("boreas: serfHealth passes");
    scene.apply(Command::Server { node: "boreas".into(), state: ServerState::Follows });
    scene.apply(Command::Server { node: "boreas".into(), state: ServerState::Follows });
    assert_eq!(scene.wrong(), [""; 0]);
    assert_eq!(scene.journal(Some(EventKind::Server), None, 0).len(), 3, "the same is told once");
}

#[test]
fn an_instance_shows_the_check_that_decides_and_since_when() {
    let mut scene = Scene::new(4);
    scene.checked("web on n1: fast passes");
    scene.checked("web on n1: ready passes");
    let standing = |scene: &Scene| -> (Status, String, u64) {
        let Rows::Standings(mut all) = Query::Standings { passing: false, after: None }.run(&scene.store, &AllowAll).1
        else {
            panic!("no standings")
        };
        let Standing { instance, check, history } = all.rows.remove(0);
        let since = history.last().map_or(0, |last| (ZERO + scene.time_ms - last.unix_ms) / 1000);
        (instance.status(), check.map(|check| check.name.clone()).unwrap_or_default(), since)
    };
    assert_eq!(standing(&scene), (Status::Passing, "ready".to_owned(), 0), "well since the last one passes");
    scene.checked("web on n1: ready fails");
    scene.checked("web on n1: fast warns");
    scene.checked("n1: disk fails");
    assert_eq!(standing(&scene), (Status::Critical, "ready".to_owned(), 2), "the first of the worst");
    scene.checked("web on n1: ready passes");
    assert_eq!(standing(&scene), (Status::Critical, "disk".to_owned(), 1));
    let passing = Query::Standings { passing: true, after: None }.run(&scene.store, &AllowAll).1;
    assert_eq!(passing, Rows::Standings(Standings::default()));
}

#[test]
fn only_services_that_have_changed_are_told_again_unless_one_may_be_gone() {
    let mut scene = Scene::new(4);
    for on in ["web on n1", "web on n2", "db on n3", "mail on n4"] {
        scene.checked(&format!("{on}: ready passes"));
    }
    let saved = scene.store.without_staging();
    let mut after = None;
    let mut told = |scene: &Scene| {
        let (index, rows) = Query::Standings { passing: false, after }.run(&scene.store, &AllowAll);
        let Rows::Standings(Standings { rows, partial }) = rows else { panic!("no standings") };
        assert!(after.replace(index) < Some(index), "the index rises");
        (rows.len(), partial)
    };
    assert_eq!(told(&scene), (4, false));
    scene.checked("n1: disk fails");
    assert_eq!(told(&scene), (2, true));
    scene.apply(Command::Deregister(Deregister::Node("n3".into())));
    assert_eq!(told(&scene), (3, false));
    scene.restore(&saved);
    assert_eq!(told(&scene), (4, false));
}

#[test]
fn the_journal_tells_what_changed_and_nothing_else() {
    let mut scene = Scene::new(4);
    let set = |key: &str, value: &str| KvCommand::Set { key: key.to_owned(), value: value.to_owned().into(), flags: 0 };
    scene.checked("web on n1: ready passes");
    scene.checked("web on n1: ready passes");
    scene.checked("web on n1: ready fails");
    let before = ZERO + scene.time_ms;
    for (key, value) in [("app/secret", "hunter2"), ("app/secret", "hunter2"), ("other", "1")] {
        scene.apply(Command::Kv(set(key, value)));
    }
    scene.apply(Command::Kv(KvCommand::DeleteTree { prefix: "app/".to_owned() }));
    scene.apply(Command::Deregister(Deregister::Node("n1".into())));
    let all = scene.journal(None, None, 0);
    let kinds: Vec<&str> = all.iter().map(|event| event.split(' ').next().expect("a word")).collect();
    assert_eq!(kinds, ["Node", "Key", "Key", "Check", "Node", "Service"], "{all:#?}");
    assert!(!all.concat().contains("hunter2"), "values are not told");
    assert_eq!(scene.journal(None, Some("WEB"), 0).len(), 2);
    assert_eq!(scene.journal(None, Some("app/"), 0).len(), 2);
    assert_eq!(scene.journal(Some(EventKind::Check), None, 0).len(), 1);
    assert_eq!(scene.journal(None, None, before + 1).len(), 3);
    for number in 0..3000 {
        scene.apply(Command::Kv(set("busy", &number.to_string())));
    }
    assert_eq!(scene.journal(Some(EventKind::Key), None, 0).len(), 2000);
    assert_eq!(scene.journal(Some(EventKind::Check), None, 0).len(), 1, "busy keys do not drive it out");
    assert_eq!(scene.journal(None, None, 0).len(), 5, "and are told once among all else");
    let mut early = Scene::new(3);
    early.checked("web on n1: ready fails");
    assert_eq!(early.journal(None, None, 0), [""; 0], "earlier levels have none");
}

#[test]
fn a_restore_undoes_rows_and_not_what_has_happened() {
    let mut scene = Scene::new(4);
    scene.checked("web on n1: ready passes");
    let saved = scene.store.without_staging();
    scene.checked("web on n1: ready fails");
    scene.restore(&saved);
    assert_eq!((scene.wrong().len(), scene.journal(Some(EventKind::Check), None, 0).len()), (0, 1));
    let mut restore = Restore::new();
    scene.store.chunks().for_each(|chunk| restore.feed(&chunk).expect("sound"));
    assert!(restore.finish().expect("whole") == scene.store);
}

#[test]
fn who_asks_for_a_service_in_trouble_is_named() {
    let mut scene = Scene::new(4);
    let ask = |scene: &mut Scene, node: &str, by: &str, service: &str| {
        let on = vec![Dependency { by: by.into(), service: service.into() }];
        scene.apply(Command::Depend { node: node.into(), on })
    };
    assert!(matches!(ask(&mut scene, "n1", "", "db"), Outcome::Refused(_)), "the node is not there yet");
    for on in ["web on n1", "db on n2", "mail on n3", "jobs on n3", "shop on n4", "db on n4"] {
        scene.checked(&format!("{on}: ready passes"));
    }
    scene.checked("db on n2: ready fails");
    let askers = |scene: &Scene| -> Vec<ServiceConsumer> { scene.troubles()[0].asked_by.iter().cloned().collect() };
    for (node, by) in [
        ("n1", "\0?web"),
        ("n2", ""),
        ("n3", "\0?gone"),
        ("n3", "\0=web"),
        ("n4", "shop"),
        ("n4", "\0?shop"),
        ("n4", "gone"),
    ] {
        assert_eq!(ask(&mut scene, node, by, "DB"), Outcome::Done);
    }
    let all = [
        ServiceConsumer::Service("shop".into()),
        ServiceConsumer::Node("n2".into()),
        ServiceConsumer::Node("n3".into()),
        ServiceConsumer::ProbableService("web".into()),
    ];
    assert_eq!(askers(&scene), all, "a node can name only its own services");

    /// May see no node of this name.
    struct Without(&'static str);
    impl Authorizer for Without {
        fn allows(&self, _: Access, _: Resource, name: &str) -> bool {
            name != self.0
        }
    }
    let Rows::Troubles(seen) = Query::Troubles.run(&scene.store, &Without("web")).1 else { panic!("no troubles") };
    assert_eq!(seen[0].asked_by.len(), 3);
    let Rows::Troubles(seen) = Query::Troubles.run(&scene.store, &Without("db")).1 else { panic!("no troubles") };
    assert_eq!(seen, []);

    scene.apply(Command::Deregister(Deregister::Node("n3".into())));
    assert_eq!(askers(&scene).len(), 3);
    scene.time_ms += 24 * 3600 * 1000;
    ask(&mut scene, "n1", "\0=web", "db");
    assert_eq!(askers(&scene), [ServiceConsumer::Service("web".into())], "the others have not asked for a day");
}

#[test]
fn maintenance_is_a_trouble_once_no_instance_is_left() {
    let mut scene = Scene::new(8);
    for text in
        ["cart on n1: ready passes", "cart on n2: ready passes", "pay on n1: ready passes", "pay on n3: ready passes"]
    {
        scene.checked(text);
    }
    scene.checked("pay on n4: ready passes");
    scene.maintain("n2", "cart", "deploy");
    assert_eq!(scene.wrong(), [""; 0]);
    scene.maintain("n1", "", "kernel");
    scene.checked("pay on n1: ready fails");
    assert_eq!(scene.wrong().len(), 1, "the check of an instance in maintenance is no trouble");
    scene.maintain("n1", "cart", "deploy");
    scene.checked("pay on n3: ready fails");
    let outage = r#"cart {"deploy", "kernel"}, 2 of 2: critical for 1 s"#;
    assert_eq!(scene.wrong(), [outage, "ready of pay, 1 of 3: critical for 0 s"], "an outage comes first");
    scene.apply(Command::Deregister(Deregister::Check("n2".into(), "_service_maintenance:cart".into())));
    assert_eq!(scene.wrong().len(), 1);
    let journal = scene.journal(Some(EventKind::Check), Some("n2"), 0);
    assert!(journal.len() == 2 && journal[0].contains("to: Passing") && journal[1].contains("deploy"), "{journal:?}");

    let mut earlier = Scene::new(7);
    earlier.checked("cart on n1: ready passes");
    earlier.maintain("n1", "cart", "deploy");
    assert_eq!(earlier.journal(Some(EventKind::Check), None, 0), [""; 0], "earlier levels do not change");
}

#[test]
fn conditions_last_until_their_agent_withdraws_them_or_is_gone() {
    use ConditionKind::{DiskLow, Unreachable};
    let mut scene = Scene::new(8);
    assert!(matches!(scene.report("n1", &[(DiskLow, "a")]), Outcome::Refused(_)), "no such node");
    scene.checked("n1: serfHealth passes");
    scene.report("n1", &[(DiskLow, "a")]);
    let index = |scene: &Scene| Query::Troubles.run(&scene.store, &AllowAll).0;
    let before = index(&scene);
    scene.report("N1", &[(DiskLow, "a")]);
    assert_eq!(index(&scene), before);
    scene.report("n1", &[(DiskLow, "b"), (Unreachable, "c")]);
    assert_eq!(scene.wrong(), ["unreachable of n1 (c): critical for 0 s", "disk-low of n1 (b): warning for 2 s"]);
    scene.checked("n1: serfHealth fails");
    assert_eq!(scene.wrong(), ["serfHealth of n1: critical for 0 s", "unreachable of n1 (c): critical for 1 s"]);

    let saved = scene.store.clone();
    scene.apply(Command::Deregister(Deregister::Node("n1".into())));
    assert_eq!(scene.store.conditions_of("n1").count(), 0);
    scene.restore(&saved);
    assert_eq!(scene.wrong().len(), 1, "those of a backup are outdated");
}

#[test]
fn a_list_counts_as_filtered_only_if_a_trouble_is_hidden() {
    struct Only(&'static [Resource]);
    impl Authorizer for Only {
        fn allows(&self, _: Access, resource: Resource, _: &str) -> bool {
            self.0.contains(&resource)
        }
    }
    let seen = |scene: &Scene, resources| {
        let may = Only(resources);
        let recorder = RecordingAuthorizer::new(&may);
        let Rows::Troubles(troubles) = Query::Troubles.run(&scene.store, &recorder).1 else { panic!("no troubles") };
        (troubles, recorder.left_out())
    };
    let mut scene = Scene::new(8);
    scene.checked("consul on n1: alive passes");
    scene.checked("web on n1: ready passes");
    assert_eq!(seen(&scene, &[]), (Vec::new(), false));
    scene.report("n1", &[(ConditionKind::DiskLow, "/secret")]);
    assert_eq!(seen(&scene, &[]), (Vec::new(), true));
    for (resources, detail) in [(&[Resource::Node][..], ""), (&[Resource::Node, Resource::Agent], "/secret")] {
        let (troubles, is_filtered) = seen(&scene, resources);
        assert!(!is_filtered && matches!(&troubles[0].cause, Cause::Agent(_, shown) if shown.detail == detail));
    }
}

#[test]
fn dead_dependencies_make_room_from_level_12_on_and_a_lack_of_room_is_a_trouble() {
    for level in [11, 12] {
        let mut scene = Scene::new(level);
        let ask = |scene: &mut Scene, rows: Vec<(String, String)>| {
            let on =
                rows.into_iter().map(|(by, service)| Dependency { by: by.into(), service: service.into() }).collect();
            assert_eq!(scene.apply(Command::Depend { node: "n1".into(), on }), Outcome::Done);
        };
        let is_full = |scene: &Scene| scene.wrong().iter().any(|line| line.contains("dependency-limit of n1"));
        for on in ["old on n1: up passes", "new on n1: up passes", "db on n2: up fails"] {
            scene.checked(on);
        }
        ask(&mut scene, vec![("old".into(), "db".into())]);
        ask(&mut scene, (0..400).map(|n| (format!("gone-{n}"), "db".into())).collect());
        ask(&mut scene, (0..512).map(|n| ("old".into(), format!("gone-{n}"))).collect());
        ask(&mut scene, vec![("new".into(), "db".into())]);
        assert_eq!(
            (scene.troubles()[0].asked_by.len(), is_full(&scene)),
            if level == 12 { (2, false) } else { (1, true) }
        );
        (0..512).for_each(|n| scene.checked(&format!("live-{n} on n2: up passes")));
        ask(&mut scene, (0..512).map(|n| ("new".into(), format!("live-{n}"))).collect());
        assert!(is_full(&scene));
    }
}

#[test]
fn primaries_are_a_trouble_while_discovery_offers_several() {
    fn register(scene: &mut Scene, node: &str, address: &str, suffix: &str) {
        let output = format!("TCP connect redis://localhost?role=primary: Success{suffix}");
        let check =
            Check { id: "role".into(), service_id: "db".into(), status: Status::Passing, output, ..Check::default() };
        let service = Some(Service { id: "db".into(), name: "db".into(), ..Service::default() });
        let node = Node { name: node.into(), address: address.into(), ..Node::default() };
        scene.apply(Command::Register(Box::new(Register {
            node,
            skip_node_update: false,
            service,
            checks: vec![check],
        })));
    }
    let mut scene = Scene::new(4);
    register(&mut scene, "n1", "a", PRIMARY_SUFFIX);
    register(&mut scene, "alias", "a", PRIMARY_SUFFIX);
    register(&mut scene, "shard", "b", "");
    assert_eq!(scene.troubles(), []);
    register(&mut scene, "n2", "c", PRIMARY_SUFFIX);
    assert_eq!(scene.wrong(), ["db has 2 primaries of 4: critical for 0 s"]);
    assert_eq!(
        Query::Troubles.run(&scene.store, &lictor_catalog::acl::Rights::new(false, &[])).1,
        Rows::Troubles(Vec::new())
    );
    let saved = scene.store.clone();
    scene.checked("n2: serfHealth fails");
    assert!(!scene.wrong().concat().contains("primaries"));
    scene.restore(&saved);
    assert!(scene.wrong().concat().contains("primaries"));
    register(&mut scene, "n2", "c", "");
    assert_eq!(scene.troubles(), []);
}

/// Registers the instance `pay-2` with a check whose ID does not name it.
fn deploy(scene: &mut Scene, status: Status, output: &str) {
    let service = Service { id: "pay-2".into(), name: "pay".into(), ..Service::default() };
    let check = Check {
        id: "c2".into(),
        name: "ready".to_owned(),
        status,
        output: output.to_owned(),
        service_id: service.id.clone(),
        ..Check::default()
    };
    let node = Node { name: "n1".into(), ..Node::default() };
    let register = Register { node, skip_node_update: false, service: Some(service), checks: vec![check] };
    assert_eq!(scene.apply(Command::Register(Box::new(register))), Outcome::Done);
}

/// The results of the checks of `pay-2`, the newest first.
fn results(scene: &Scene) -> Vec<String> {
    let about = Some("pay-2".to_owned());
    let query = Query::Journal(JournalQuery { since_ms: 0, kind: Some(EventKind::Check), about, limit: usize::MAX });
    let Rows::Journal(entries) = query.run(&scene.store, &AllowAll).1 else { panic!("other rows") };
    let line = |event: &Event| match event {
        Event::CheckResult { from, to, output, .. } => {
            format!("{} to {to}: {output}", from.map_or("new", Status::as_str))
        }
        other => panic!("{other:?}"),
    };
    entries.iter().map(|entry| line(&entry.event)).collect()
}

#[test]
fn an_instance_that_never_passes_is_in_the_journal_from_level_17_on() {
    let mut scene = Scene::new(17);
    deploy(&mut scene, Status::Critical, "");
    assert_eq!(results(&scene), ["new to critical: "]);

    for output in ["refused", "refused again"] {
        deploy(&mut scene, Status::Critical, output);
        assert_eq!(results(&scene), ["new to critical: refused"]);
    }

    scene.maintain("n1", "pay-2", "deploy");
    assert_eq!(results(&scene), ["passing to critical: deploy", "new to critical: refused"]);

    let mut earlier = Scene::new(16);
    deploy(&mut earlier, Status::Critical, "");
    deploy(&mut earlier, Status::Critical, "refused");
    assert_eq!(earlier.journal(Some(EventKind::Check), None, 0), [""; 0]);
}

#[test]
fn an_instance_that_starts_and_passes_has_no_failure_in_the_journal() {
    let mut scene = Scene::new(17);
    deploy(&mut scene, Status::Critical, "");
    deploy(&mut scene, Status::Passing, "ok");
    assert_eq!(results(&scene), ["critical to passing: ok"]);
}

#[test]
fn the_results_of_checks_have_a_pinned_format_and_stay_out_of_backups() {
    let snapshot = |store: &Store| Vec::from_iter(store.chunks().flatten());
    let mut scene = Scene::new(16);
    deploy(&mut scene, Status::Passing, "ok");
    deploy(&mut scene, Status::Critical, "broken");
    scene.apply(Command::FeatureLevel(17));
    assert_eq!(snapshot(&scene.store)[8], 4, "the level alone needs no new format");

    deploy(&mut scene, Status::Passing, "ok");
    let bytes = snapshot(&scene.store);
    let hex = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    assert_eq!(hex, include_str!("../stored/snapshot.16.hex").trim());
    assert!(bytes[8] == 16 && Restore::whole(&bytes).expect("sound") == scene.store);

    let backup = scene.store.to_backup();
    assert_eq!(snapshot(&backup)[8], 4);
    Scene::new(16).restore(&backup);
    scene.restore(&backup);
    assert_eq!(scene.journal(Some(EventKind::Check), None, 0).len(), 2);
}
