//! Minimums of instances, the verdicts of monitors, and session checks.

use super::*;
use lictor_catalog::command::{FEATURE_LEVEL, HEALTH_LEVEL};
use lictor_catalog::health::{Contact, Decision, HealthCommand};
use lictor_catalog::model::CheckDefinition;
use lictor_catalog::store::PartHistory;
use lictor_catalog::{
    Check, Execution, Instance, PreparedCommand, PreparedQuery, RestoreCommand, Session, SessionCommand, Status, query,
};

const REFUSED: &str = "Get \"http://a\": dial tcp a:80: connect: connection refused";
const DEPENDENCY: &str = "HTTP GET http://a: 503 Unavailable Output: dial tcp db:5432: connect: connection refused";

impl Mesh {
    fn with_minimum(minimum: &str, instances: usize) -> Self {
        let mut mesh = Self::new();
        mesh.set("lictor-min-available", minimum).expect("a minimum");
        (0..instances).for_each(|node| mesh.report(node, Status::Passing, ""));
        mesh.apply(Command::FeatureLevel(HEALTH_LEVEL));
        mesh
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        self.put(&json!({"Kind": "service-defaults", "Name": "web", "Meta": {key: value}}))
    }

    fn on_node(&mut self, node: usize, service: Option<Service>, check: Check) {
        let meta = [("external-node".into(), "true".into())].into();
        let node = Node { name: node.to_string().into(), address: "192.0.2.1".into(), meta, ..Node::default() };
        self.apply(Command::Register(Box::new(Register {
            node,
            service,
            checks: vec![check],
            skip_node_update: false,
        })));
    }

    fn report(&mut self, node: usize, status: Status, output: &str) {
        let check = Check {
            id: "up".into(),
            service_id: "web".into(),
            kind: "http".into(),
            status,
            output: output.into(),
            ..Check::default()
        };
        self.on_node(node, Some(Service { name: "web".into(), port: 80, ..Service::default() }), check);
    }

    fn fail(&mut self, node: usize, contact: Contact) {
        let check = Check { id: "up".into(), service_id: "web".into(), kind: "ttl".into(), ..Check::default() };
        let service = Service { name: "web".into(), port: 80, ..Service::default() };
        self.on_node(node, Some(service), check.with_contact(Some(contact)));
    }

    fn remove_instance(&mut self, node: &str) {
        self.apply(Command::Deregister(Deregister::Service(node.into(), "web".into())));
    }

    fn retained(&self) -> String {
        query::instances(&self.0, "web").filter(Instance::is_retained).map(|one| one.node.name.to_string()).collect()
    }

    fn verdict(&self, node: &str, decision: Decision) -> Command {
        Command::Health(HealthCommand::Verdicts(vec![self.0.targets_on(node)[0].verdict(decision)]))
    }

    fn wait(&mut self, seconds: u64) {
        let time_ms = self.0.time_ms() + seconds * 1000;
        self.0.apply(
            Index(self.0.index().0 + 1),
            &Entry { time_ms, id: 0, command: Command::Health(HealthCommand::Expire) },
        );
    }

    fn restore(&mut self, backup: &Store) -> Outcome {
        let id = self.0.index().0;
        let rows = backup.tables().map(Into::into).collect();
        self.apply(Command::Restore(RestoreCommand::Begin { id }));
        self.apply(Command::Restore(RestoreCommand::Stage { id, number: 0, rows }));
        self.apply(Command::Restore(RestoreCommand::Commit { id, count: 1 }))
    }
}

fn passing(store: &Store) -> (Index, Vec<String>) {
    let query = Query::HealthService { name: "web".into(), native: false, tags: vec![], meta: vec![], passing: true };
    let (index, Rows::Instances(rows)) = query.run(store, &AllowAll) else { panic!() };
    (index, rows.iter().map(|row| row.node.name.to_string()).collect())
}

#[test]
fn wrong_settings_are_refused() {
    for value in ["", "half", "-1", "101%", "0.5"] {
        assert!(Mesh::new().set("lictor-min-available", value).unwrap_err().contains("use a count"));
    }
    assert!(Mesh::new().set("lictor-probe", "yes").is_err());
    for key in ["lictor-min-availabel", "lictor_min_available", "Lictor-Probe"] {
        assert!(Mesh::new().set(key, "1").unwrap_err().contains("misspelt"));
    }
}

#[test]
fn an_instance_is_retained_again_if_its_node_returns_soon() {
    let mut mesh = Mesh::with_minimum("2", 2);
    mesh.report(0, Status::Critical, DEPENDENCY);
    for node in ["0", "1"] {
        mesh.apply(Command::Deregister(Deregister::Node(node.into())));
    }
    mesh.wait(500);
    mesh.report(0, Status::Critical, DEPENDENCY);
    let of_node = Check { id: "db".into(), kind: "http".into(), output: REFUSED.into(), ..Check::default() };
    mesh.on_node(0, None, of_node);
    assert_eq!(mesh.retained(), "0");
    mesh.wait(101);
    assert!(!mesh.0.has_minimum_on("1"));
    mesh.report(1, Status::Critical, DEPENDENCY);
    assert_eq!(mesh.retained(), "");
}

#[test]
fn flapping_instances_and_recent_failures_are_preferred_until_they_expire() {
    let mut mesh = Mesh::with_minimum("50%", 6);
    mesh.report(0, Status::Critical, "");
    mesh.report(0, Status::Passing, "");
    (0..6).for_each(|node| mesh.report(node, Status::Critical, DEPENDENCY));
    assert_eq!(mesh.retained(), "045");
    mesh.apply(mesh.verdict("5", Decision::Status(Status::Critical, String::new())));
    mesh.apply(mesh.verdict("1", Decision::Status(Status::Passing, String::new())));
    mesh.apply(Command::Clock(1 << 50));
    mesh.wait(590);
    assert_eq!(mesh.retained(), "034");
    let mut later = Mesh::with_minimum("0", 0);
    later.wait(100_000);
    assert_eq!(later.restore(&mesh.0), Outcome::Done);
    assert_eq!(later.retained(), "034");
    later.wait(10);
    assert_eq!(later.retained(), "1");
    later.apply(later.verdict("1", Decision::Unknown));
    assert_eq!((later.retained().len(), later.0.retention_expiry(u64::MAX)), (0, None));
    assert!(matches!(Mesh::new().restore(&mesh.0), Outcome::Refused(Refusal::Level { .. })));
}

#[test]
fn an_instance_on_a_live_node_is_preferred_from_level_14_on() {
    let mut mesh = Mesh::with_minimum("50%", 2);
    mesh.report(0, Status::Critical, DEPENDENCY);
    mesh.wait(5);
    mesh.on_node(1, None, gossip(Status::Critical));
    assert_eq!(mesh.retained(), "1");
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    assert_eq!(mesh.retained(), "0");
    assert_eq!(mesh.restored(), mesh.0);
    assert_eq!(mesh.restore(&mesh.0.to_backup()), Outcome::Done);
    assert_eq!(mesh.retained(), "0");
    // It may only be cut off from gossip.
    mesh.report(0, Status::Critical, REFUSED);
    assert_eq!(mesh.retained(), "1");
    mesh.apply(Command::Deregister(Deregister::Node("1".into())));
    assert_eq!(mesh.restored(), mesh.0);
}

fn gossip(status: Status) -> Check {
    Check { id: "serfHealth".into(), status, ..Check::default() }
}

/// The index of the troubles, and the numbers of the one for the minimum: passing, minimum and counted instances.
fn below_minimum(mesh: &Mesh) -> (Index, Option<[usize; 3]>) {
    let (index, Rows::Troubles(troubles)) = Query::Troubles.run(&mesh.0, &AllowAll) else { panic!() };
    let numbers = troubles.iter().find_map(|trouble| match trouble.cause {
        query::Cause::BelowMinimum { passing, minimum, of, .. } => Some([passing, minimum, of]),
        _ => None,
    });
    assert_eq!(mesh.restored(), mesh.0);
    (index, numbers)
}

#[test]
fn a_percentage_ignores_the_instances_of_lost_nodes_from_level_16_on() {
    let mut mesh = Mesh::with_minimum("100%", 5);
    mesh.apply(Command::FeatureLevel(15));
    mesh.report(1, Status::Critical, REFUSED);
    mesh.report(2, Status::Critical, DEPENDENCY);
    for node in [3, 4] {
        mesh.on_node(node, None, gossip(Status::Critical));
    }
    mesh.apply(mesh.verdict("4", Decision::Status(Status::Passing, String::new())));
    mesh.wait(600);
    assert_eq!(below_minimum(&mesh).1, Some([1, 5, 5]));
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    assert_eq!((below_minimum(&mesh).1, &*mesh.retained()), (Some([1, 4, 4]), "4"), "monitors reach that one");

    // The time counts from the failure of the node, and not from that of the instance.
    mesh.on_node(1, None, gossip(Status::Critical));
    mesh.wait(599);
    let (index, numbers) = below_minimum(&mesh);
    assert_eq!(numbers, Some([1, 4, 4]));
    assert!(mesh.0.retention_expiry(mesh.0.time_ms() + 1000).is_some());
    mesh.wait(1);
    assert!(matches!(below_minimum(&mesh), (later, Some([1, 3, 3])) if later > index));
    assert_eq!(mesh.restore(&mesh.0.to_backup()), Outcome::Done);
    assert_eq!(below_minimum(&mesh).1, Some([1, 3, 3]));

    mesh.on_node(3, None, gossip(Status::Passing));
    assert_eq!(below_minimum(&mesh).1, Some([2, 4, 4]));
    mesh.set("lictor-min-available", "5").unwrap();
    assert_eq!(below_minimum(&mesh).1, Some([2, 5, 5]), "a count asks for so many, wherever they are");
}

#[test]
fn a_jump_of_the_date_loses_no_node_that_has_just_failed() {
    let mut mesh = Mesh::with_minimum("100%", 2);
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    mesh.apply(Command::Clock(1 << 40));
    mesh.wait(5000);
    mesh.on_node(1, None, gossip(Status::Critical));
    for zero_ms in [1 << 41, 1 << 39, 1 << 40] {
        mesh.apply(Command::Clock(zero_ms));
        assert_eq!(below_minimum(&mesh).1, Some([1, 2, 2]));
    }
    mesh.wait(600);
    assert_eq!(below_minimum(&mesh).1, None);
}

#[test]
fn a_reboot_ends_only_earlier_sessions_that_need_the_agent() {
    let mut mesh = Mesh::with_minimum("0", 2);
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    // A restore of a longer log makes the indexes of rows larger than those of entries.
    let mut backup = mesh.0.clone();
    backup.apply(Index(5000), &Entry { time_ms: 0, id: 0, command: Command::Clock(0) });
    assert_eq!(mesh.restore(&backup), Outcome::Done);
    let open = |mesh: &mut Mesh, id: u128, node: usize, check: &str| {
        mesh.on_node(node, None, gossip(Status::Passing));
        let id = uuid::Uuid::from_u128(id);
        let node = node.to_string().into();
        let session = Session { id, node, node_checks: vec![check.into()], ..Session::default() };
        mesh.apply(Command::Session(SessionCommand::Create(Box::new(session))));
    };
    open(&mut mesh, 1, 0, "up");
    open(&mut mesh, 2, 1, "serfHealth");
    open(&mut mesh, 3, 0, "serfHealth");
    let index = mesh.0.index();
    open(&mut mesh, 4, 0, "serfHealth");
    let health = passing(&mesh.0);
    mesh.apply(Command::Session(SessionCommand::Reboot { node: "0".into(), index }));
    assert_eq!([1, 2, 3, 4].map(|id| mesh.0.session(uuid::Uuid::from_u128(id)).is_some()), [true, true, false, true]);
    assert_eq!(passing(&mesh.0), health);
}

#[test]
fn only_instances_that_may_return_are_protected_from_level_14_on() {
    let mut mesh = Mesh::with_minimum("100%", 3);
    let protected = |mesh: &Mesh| ["0", "1", "2"].map(|node| mesh.0.is_protected(mesh.0.service(node, "web").unwrap()));
    for (node, output) in [DEPENDENCY, REFUSED, DEPENDENCY].into_iter().enumerate() {
        mesh.report(node, Status::Critical, output);
    }
    mesh.apply(mesh.verdict("2", Decision::Status(Status::Critical, String::new())));
    assert_eq!(protected(&mesh), [true; 3]);
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    mesh.wait(23 * 3600);
    assert_eq!(protected(&mesh), [true, false, false]);
    mesh.wait(3600);
    assert_eq!(protected(&mesh), [false; 3]);
}

#[test]
fn the_contact_ranks_instances_from_level_14_on() {
    let mut mesh = Mesh::with_minimum("2", 4);
    for (node, contact) in
        [Contact::Responds, Contact::Unknown, Contact::Silent, Contact::Closed].into_iter().enumerate()
    {
        mesh.wait(1);
        mesh.fail(node, contact);
    }
    assert_eq!(mesh.retained(), "23");
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    assert_eq!(mesh.retained(), "01");
    assert_eq!(mesh.restored(), mesh.0);
    mesh.set("lictor-min-available", "4").unwrap();
    assert_eq!(mesh.retained(), "012");
    assert_eq!(mesh.0.minimums_on("3"), ["web".into()]);
}

#[test]
fn instances_that_are_deployed_during_an_outage_succeed_the_retained_ones() {
    let mut mesh = Mesh::with_minimum("1", 2);
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    mesh.fail(2, Contact::Responds);
    mesh.fail(3, Contact::Silent);
    mesh.fail(0, Contact::Responds);
    mesh.fail(1, Contact::Responds);
    mesh.wait(300);
    mesh.remove_instance("1");
    assert_eq!(mesh.retained(), "0");
    mesh.remove_instance("0");
    assert_eq!(mesh.retained(), "2");
    mesh.fail(4, Contact::Responds);
    assert_eq!(mesh.restored(), mesh.0);
    mesh.fail(2, Contact::Closed);
    assert_eq!(mesh.retained(), "4");
    // Its dependency may hang.
    mesh.remove_instance("4");
    assert_eq!(mesh.retained(), "3");
    mesh.fail(5, Contact::Responds);
    assert_eq!(mesh.retained(), "5");
    mesh.wait(300);
    assert_eq!(mesh.retained(), "");
}

#[test]
fn an_instance_that_is_starting_is_not_retained_without_an_outage() {
    for (passing, expected) in [(0, ""), (2, "0")] {
        let mut mesh = Mesh::with_minimum("100%", passing);
        mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
        mesh.fail(0, Contact::Responds);
        mesh.fail(2, Contact::Responds);
        assert_eq!(mesh.retained(), expected);
    }
}

#[test]
fn the_rank_of_a_proxy_survives_a_snapshot_whatever_its_destination_is() {
    let mut mesh = Mesh::with_minimum("1", 1);
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    let proxy = json!({"DestinationServiceName": "web", "DestinationServiceID": "web"}).to_string();
    let proxy = Service { name: "proxy".into(), kind: ServiceKind::ConnectProxy, proxy, ..Service::default() };
    mesh.on_node(0, Some(proxy), Check { id: "alias".into(), service_id: "proxy".into(), ..Check::default() });
    for (name, contact) in [("web", Contact::Silent), ("other", Contact::Silent), ("other", Contact::Responds)] {
        let check = Check { id: "up".into(), service_id: "web".into(), ..Check::default() }.with_contact(Some(contact));
        mesh.on_node(0, Some(Service { id: "web".into(), name: name.into(), ..Service::default() }), check);
        assert_eq!(mesh.restored(), mesh.0);
    }
}

#[test]
fn a_typed_verdict_keeps_its_target() {
    let mut mesh = Mesh::with_minimum("1", 1);
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    let definition = Some(Box::new(CheckDefinition { tcp: "a:1".into(), ..CheckDefinition::default() }));
    mesh.on_node(0, None, Check { id: "up".into(), service_id: "web".into(), definition, ..Check::default() });
    let passes = mesh.verdict("0", Decision::Status(Status::Passing, String::new()));
    let fails = [(Contact::Closed, ""), (Contact::Silent, "0")].map(|(contact, retained)| {
        (mesh.verdict("0", Decision::Failure(Status::Critical, String::new(), contact)), retained)
    });
    for (verdict, retained) in fails {
        assert_eq!(verdict.level(), 14);
        mesh.apply(verdict);
        assert_eq!(mesh.retained(), retained);
    }
    mesh.apply(passes);
    assert_eq!(
        mesh.0.check("0", "up").map(|check| (check.status, check.typed_contact())),
        Some((Status::Passing, None))
    );
}

#[test]
fn monitors_test_an_instance_at_its_proxy_from_level_14_on() {
    let mut mesh = Mesh::with_minimum("0", 1);
    mesh.apply(Command::FeatureLevel(FEATURE_LEVEL));
    mesh.set("lictor-probe", "true").unwrap();
    let proxy = json!({"DestinationServiceName": "web", "DestinationServiceID": "web"}).to_string();
    let proxy =
        Service { name: "proxy".into(), port: 81, kind: ServiceKind::ConnectProxy, proxy, ..Service::default() };
    mesh.on_node(0, Some(proxy), Check { id: "node".into(), status: Status::Passing, ..Check::default() });
    let targets = mesh.0.targets_on("0");
    assert_eq!(
        Vec::from_iter(targets.iter().map(|target| &*target.check().id)),
        ["_reachable:proxy", "_reachable:web"]
    );
    assert!(targets.iter().all(|target| matches!(target.test(), lictor_catalog::health::Test::Connect(_, 81))));
}

#[test]
fn a_proxy_is_not_retained_while_its_service_is_closed_or_in_maintenance() {
    let mut mesh = Mesh::with_minimum("1", 1);
    let proxy = json!({"DestinationServiceName": "web", "DestinationServiceID": "web"}).to_string();
    let proxy = Service { name: "proxy".into(), kind: ServiceKind::ConnectProxy, proxy, ..Service::default() };
    for status in [Status::Passing, Status::Critical] {
        mesh.on_node(
            0,
            Some(proxy.clone()),
            Check { id: "alias".into(), service_id: "proxy".into(), status, ..Check::default() },
        );
    }
    let is_retained = |mesh: &Mesh| {
        query::endpoints(&mesh.0.part(&Scope::Connect("web".into())), "web", Origin::Mesh)[0].is_retained()
    };
    mesh.report(0, Status::Critical, REFUSED);
    assert!(!is_retained(&mesh));
    mesh.report(0, Status::Critical, DEPENDENCY);
    assert!(is_retained(&mesh));
    mesh.on_node(0, None, Check::maintenance(&"web".into(), ""));
    assert!(!is_retained(&mesh));
}

#[test]
fn a_query_with_only_retained_instances_fails_over() {
    let mut mesh = Mesh::with_minimum("2", 2);
    let mut prepared = PreparedQuery { name: "q".into(), ..PreparedQuery::default() };
    prepared.service.service = "web".into();
    prepared.service.failover.nearest = 1;
    mesh.apply(Command::Prepared(PreparedCommand::Create(Box::new(prepared))));
    let execution = Execution { name: "q".into(), ..Execution::default() };
    for node in 0..2 {
        mesh.report(node, Status::Critical, "");
        assert_eq!(query::execute(&mesh.0, &execution, &AllowAll).unwrap().instances.len(), 2);
        assert_eq!(query::failover(&mesh.0, &execution, &AllowAll).is_some(), node == 1);
    }
}

#[test]
fn a_verdict_applies_only_to_the_check_that_was_run() {
    let mut mesh = Mesh::with_minimum("1", 1);
    let define = |mesh: &mut Mesh, tcp: &str| {
        let definition = Some(Box::new(CheckDefinition { tcp: tcp.into(), ..CheckDefinition::default() }));
        mesh.on_node(0, None, Check { id: "up".into(), service_id: "web".into(), definition, ..Check::default() });
    };
    let status = |mesh: &Mesh| mesh.0.check("0", "up").map(|check| check.status);
    define(&mut mesh, "a:1");
    let late = mesh.verdict("0", Decision::Status(Status::Passing, String::new()));
    define(&mut mesh, "b:1");
    mesh.apply(late.clone());
    assert_eq!(status(&mesh), Some(Status::Critical));
    mesh.apply(Command::Deregister(Deregister::Check("0".into(), "up".into())));
    mesh.apply(late.clone());
    assert_eq!(status(&mesh), None);
    define(&mut mesh, "a:1");
    mesh.apply(late);
    mesh.apply(mesh.verdict("0", Decision::Deregister));
    assert_eq!(status(&mesh), Some(Status::Critical));
    mesh.report(1, Status::Passing, "");
    mesh.apply(mesh.verdict("0", Decision::Deregister));
    assert!(mesh.0.service("0", "web").is_none());
}

#[test]
fn the_check_of_reachability_ends_with_its_setting() {
    let mut mesh = Mesh::with_minimum("0", 1);
    mesh.set("lictor-probe", "true").unwrap();
    mesh.apply(mesh.verdict("0", Decision::Status(Status::Critical, String::new())));
    assert!(passing(&mesh.0).1.is_empty());
    assert_eq!(mesh.0.part(&Scope::Node("0".into())).without_reachability().checks_of("0").count(), 1);
    mesh.delete(Kind::ServiceDefaults, "web").unwrap();
    assert_eq!(passing(&mesh.0).1, ["0"]);
}

#[test]
fn a_session_check_follows_the_sessions_of_its_name_from_level_13_on() {
    let mut mesh = Mesh::new();
    let mut definition = CheckDefinition::default();
    definition.set_extra([("SessionName".to_owned(), json!("esm"))].into_iter().collect());
    mesh.on_node(
        0,
        None,
        Check { id: "alive".into(), kind: "session".into(), definition: Some(definition.into()), ..Check::default() },
    );
    let ids = [1, 2].map(uuid::Uuid::from_u128);
    let create = |id| {
        SessionCommand::Create(Box::new(Session {
            id,
            name: "esm".into(),
            node: "0".into(),
            node_checks: vec!["alive".into()],
            ..Session::default()
        }))
    };
    assert!(matches!(mesh.apply(Command::Session(create(ids[0]))), Outcome::Refused(_)));
    mesh.apply(Command::FeatureLevel(HEALTH_LEVEL));
    for (step, command) in ids.map(create).into_iter().chain(ids.map(SessionCommand::Destroy)).enumerate() {
        mesh.apply(Command::Session(command));
        assert_eq!(mesh.0.check("0", "alive").unwrap().status == Status::Passing, step < 3);
    }
}

#[test]
fn the_formats_of_level_13_stay() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut mesh = Mesh::with_minimum("50%", 1);
    mesh.report(0, Status::Critical, "");
    let command = mesh.verdict("0", Decision::Status(Status::Passing, "ok".into()));
    mesh.apply(command.clone());
    let found =
        [hex(&Entry { time_ms: 1, id: 2, command }.encode()), hex(&mesh.0.chunks().flatten().collect::<Vec<_>>())];
    assert_eq!(
        found,
        [include_str!("../../stored/entries.13.hex").trim(), include_str!("../../stored/snapshot.10.hex").trim()]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_entry_retains_just_enough(steps in prop::collection::vec((0..6_usize, 0..12_u8), 1..60)) {
        let mut mesh = Mesh::with_minimum("50%", 6);
        let mut percent = 50;
        let mut has_passed: BTreeSet<_> = (0..6).map(|node| node.to_string()).collect();
        let mut view = mesh.0.part(&Scope::Service("web".into()));
        let mut history = PartHistory::new(&mesh.0, &view).unwrap();
        let mut version = view.digest();
        for (node, step) in steps {
            let before = passing(&mesh.0);
            let name = node.to_string();
            match step {
                0 | 1 => mesh.report(node, Status::Passing, ""),
                2 => mesh.report(node, Status::Warning, ""),
                3 => mesh.report(node, Status::Critical, REFUSED),
                4 => mesh.on_node(node, None, Check::maintenance(&"".into(), "")),
                5 => drop(mesh.apply(Command::Deregister(Deregister::Check(name.into(), "_node_maintenance".into())))),
                6 if mesh.0.service(&name, "web").is_some() => drop((has_passed.remove(&name), mesh.apply(Command::Deregister(Deregister::Service(name.into(), "web".into()))))),
                8 => drop(mesh.apply(Command::Deregister(Deregister::Node(name.into())))),
                7 => {
                    percent = 16 * (node + 1);
                    mesh.set("lictor-min-available", &format!("{percent}%")).unwrap();
                }
                _ => mesh.report(node, Status::Critical, DEPENDENCY),
            }
            let mut all: Vec<_> = query::instances(&mesh.0, "web").collect();
            all.retain(|one| !one.checks.iter().any(|check| check.id.is_maintenance()));
            let name = |one: &Instance| one.node.name.to_string();
            let healthy: Vec<_> = all.iter().filter(|one| one.status() == Status::Passing).map(name).collect();
            has_passed.extend(healthy.clone());
            let open = all.iter().filter(|one| one.checks.iter().all(|check| check.output != REFUSED));
            let usable: Vec<_> = open.map(name).filter(|name| has_passed.contains(name)).collect();
            let (index, found) = passing(&mesh.0);
            prop_assert_eq!(found.len(), (all.len() * percent).div_ceil(100).clamp(healthy.len(), usable.len()));
            prop_assert!(found.iter().all(|name| usable.contains(name)) && (found == before.1 || index > before.0));
            prop_assert_eq!(&mesh.restored(), &mesh.0);
            history = history.advance(&mesh.0, &AllowAll).unwrap();
            let delta = history.delta(version, &mesh.0, &AllowAll).unwrap();
            view.apply_delta(&delta.nodes, &delta.rows);
            version = delta.version;
            prop_assert_eq!(passing(&view).1, found);
        }
    }
}
