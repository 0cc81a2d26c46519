//! The node of the instances that were registered at a shared port.

use lictor_catalog::health::TargetGroup;
use lictor_catalog::model::CheckDefinition;
use lictor_catalog::shared_node::{
    CheckReplacement, InstanceChange, SHARED_NODE, SharedNodeCommand, SharedNodeRefusal, Timeout,
};
use lictor_catalog::{
    AllowAll, Check, Command, Deregister, Entry, Index, Node, Outcome, Refusal, Register, Scope, Service, Status,
    Store, Txn, TxnOp,
};

struct Log(Store);

fn check(instance: &str, url: &str) -> Check {
    let definition = Some(Box::new(CheckDefinition { http: url.to_owned(), ..CheckDefinition::default() }));
    Check { id: format!("service:{instance}").into(), service_id: instance.into(), definition, ..Check::default() }
}

fn registration(id: &str, address: &str, checks: Vec<Check>) -> InstanceChange {
    let instance = Box::new(Service { id: id.into(), address: address.to_owned(), port: 80, ..Service::default() });
    InstanceChange::Register { instance, checks, replaces_checks: true }
}

fn heartbeat(instance: &str, status: Status) -> InstanceChange {
    InstanceChange::Heartbeat(format!("service:{instance}").into(), status, String::new())
}

fn command(service: &str, change: InstanceChange) -> Command {
    Command::SharedNode(SharedNodeCommand::Change(service.into(), change))
}

impl Log {
    /// With the instance `a` of `web`, which has had no result yet.
    fn new() -> Self {
        let mut log = Self(Store::default());
        log.apply(Command::FeatureLevel(16));
        log.register("10.0.0.1", "http://a").expect("the ID is free");
        log
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.0.apply(Index(self.0.index().0 + 1), &Entry { time_ms: 0, id: 0, command }).outcome
    }

    fn change(&mut self, service: &str, change: InstanceChange) -> Result<(), SharedNodeRefusal> {
        match self.apply(command(service, change)) {
            Outcome::Done => Ok(()),
            Outcome::Refused(Refusal::SharedNode(refusal)) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn register(&mut self, address: &str, url: &str) -> Result<(), SharedNodeRefusal> {
        self.change("web", registration("a", address, vec![check("a", url)]))
    }

    fn statuses(&self) -> Vec<Status> {
        self.0.shared_checks("a").iter().map(|check| check.status).collect()
    }
}

#[test]
fn a_repeated_registration_keeps_statuses_and_maintenance_and_a_changed_check_begins_anew() {
    let mut log = Log::new();
    log.change("web", heartbeat("a", Status::Passing)).unwrap();
    log.change("web", InstanceChange::RegisterCheck(Box::new(Check::maintenance(&"a".into(), "why")))).unwrap();
    let repeated = log.0.dry_run(command("web", registration("a", "10.0.0.1", vec![check("a", "http://a")])));
    assert_eq!((repeated.outcome, repeated.touched.watches), (Outcome::Done, vec![]));

    log.register("10.0.0.1", "http://b").unwrap();
    assert_eq!(log.statuses(), [Status::Critical; 2]);
    log.change("web", registration("a", "10.0.0.1", vec![])).unwrap();
    assert!(matches!(log.0.shared_checks("a"), [only] if only.id.is_maintenance()));
}

#[test]
fn an_id_passes_to_another_address_only_after_a_failure() {
    let mut log = Log::new();
    let refusal = Err(SharedNodeRefusal::IdAtOtherAddress("a".to_owned(), "10.0.0.1".to_owned()));
    assert_eq!(log.register("10.0.0.2", "http://a"), refusal, "before the first result");
    log.change("web", heartbeat("a", Status::Passing)).unwrap();
    log.change("web", InstanceChange::RegisterCheck(Box::new(Check::maintenance(&"a".into(), "why")))).unwrap();
    assert_eq!(log.register("10.0.0.2", "http://a"), refusal, "in maintenance");

    log.change("web", heartbeat("a", Status::Critical)).unwrap();
    log.register("10.0.0.2", "http://a").unwrap();
    assert_eq!(log.0.service(SHARED_NODE, "a").unwrap().create_index, log.0.index());
    assert_eq!(log.statuses(), [Status::Critical], "the maintenance was that of its predecessor");

    log.change("web", registration("a", "10.0.0.2", vec![])).unwrap();
    assert_eq!(log.register("10.0.0.3", "http://a"), Ok(()), "nothing shows that one without checks is alive");
}

#[test]
fn a_command_affects_only_the_service_for_which_it_was_authorized() {
    let mut log = Log::new();
    let taken = Check { service_id: "b".into(), ..check("a", "http://b") };
    for service in ["shop", "Web"] {
        for change in [
            registration("A", "10.0.0.1", vec![]),
            registration("b", "10.0.0.2", vec![taken.clone()]),
            InstanceChange::RegisterCheck(Box::new(check("a", "http://b"))),
            InstanceChange::Deregister("a".into()),
            InstanceChange::DeregisterCheck("service:a".into()),
            heartbeat("a", Status::Passing),
        ] {
            let applied = log.0.dry_run(command(service, change.clone()));
            assert!(matches!(applied.outcome, Outcome::Refused(_)) && applied.touched.watches.is_empty(), "{change:?}");
        }
    }
    assert!(Command::SharedNode(SharedNodeCommand::Timeouts(vec![])).permit(&log.0, &AllowAll).is_err());
    assert_eq!(log.change("web", InstanceChange::Deregister("a".into())), Ok(()));
}

#[test]
fn the_routes_of_the_catalog_cannot_harm_the_node() {
    let mut log = Log::new();
    let register = |node, checks| Command::Register(Box::new(Register { node, checks, ..Register::default() }));
    let removal = Deregister::Node("Lictor-Shared".into());
    for command in [
        register(Node { address: "10.0.0.9".to_owned(), ..Node::shared() }, vec![]),
        register(Node::shared(), vec![Check { id: "disk".into(), ..Check::default() }]),
        register(Node::shared(), vec![Check { definition: None, ..check("a", "") }]),
        Command::Deregister(removal.clone()),
    ] {
        assert_eq!(log.apply(command), Outcome::Refused(Refusal::SharedNode(SharedNodeRefusal::Reserved)));
    }
    assert_eq!(log.apply(register(Node::shared(), vec![Check::maintenance(&"a".into(), "why")])), Outcome::Done);
    let txn = Txn { fence: None, ops: vec![TxnOp::Remove(removal.clone(), None)] };
    assert!(matches!(log.apply(Command::Txn(txn)), Outcome::Txn(Err(_))));

    log.apply(Command::Deregister(Deregister::Service(SHARED_NODE.into(), "a".into())));
    assert_eq!((log.apply(Command::Deregister(removal)), log.0.sizes().nodes), (Outcome::Done, 0));
}

#[test]
fn a_timeout_applies_only_to_the_check_that_the_leader_has_seen() {
    let mut log = Log::new();
    let time_out =
        |index, timeout| Command::SharedNode(SharedNodeCommand::Timeouts(vec![("service:a".into(), index, timeout)]));
    let first = log.0.index();
    log.change("web", heartbeat("a", Status::Passing)).unwrap();
    let second = log.0.index();
    log.apply(time_out(first, Timeout::Removal));
    log.apply(time_out(first, Timeout::Expiry(String::new())));
    assert_eq!(log.statuses(), [Status::Passing]);
    log.apply(time_out(second, Timeout::Expiry(String::new())));
    assert_eq!(log.statuses(), [Status::Critical]);
    log.apply(time_out(log.0.index(), Timeout::Removal));
    assert_eq!(log.0.sizes().instances, 0);
}

#[test]
fn no_cached_view_has_a_definition() {
    let Log(store) = Log::new();
    for scope in [Scope::Service("web".to_owned()), Scope::Node(SHARED_NODE.to_owned())] {
        assert_eq!(store.part(&scope).check(SHARED_NODE, "service:a").unwrap().definition, None);
    }
}

#[test]
fn a_change_concerns_only_the_targets_of_its_instance() {
    let mut log = Log::new();
    log.change("web", registration("b", "10.0.0.2", vec![check("b", "http://b")])).unwrap();
    let group = TargetGroup::SharedInstance("b".into());
    for (change, targets) in [(heartbeat("b", Status::Passing), 1), (InstanceChange::Deregister("b".into()), 0)] {
        let version = log.0.target_version();
        log.change("web", change).unwrap();
        assert_eq!(log.0.changed_target_groups(&version), Some(vec![group.clone()]));
        assert_eq!(log.0.targets_in(&group).len(), targets);
    }
}

#[test]
fn the_format_of_the_commands_stays() {
    let timeouts =
        [Timeout::Expiry("late".to_owned()), Timeout::Removal].map(|timeout| ("c".into(), Index(7), timeout));
    let changes = [
        registration("a", "10.0.0.1", vec![check("a", "http://a")]),
        InstanceChange::Deregister("a".into()),
        InstanceChange::RegisterCheck(Box::new(check("a", "http://a"))),
        InstanceChange::DeregisterCheck("c".into()),
        heartbeat("a", Status::Warning),
    ];
    let mut text = String::new();
    let leader = Command::SharedNode(SharedNodeCommand::Timeouts(timeouts.into()));
    for command in changes.map(|change| command("web", change)).into_iter().chain([leader]) {
        assert_eq!(command.level(), 16);
        text.extend(Entry { time_ms: 0, id: 0, command }.encode().iter().map(|byte| format!("{byte:02x}")));
        text.push('\n');
    }
    assert_eq!(text, include_str!("../stored/shared_node.16.hex"));
}

/// A log at feature level 17, whose instances listen at one address.
impl Log {
    fn current() -> Self {
        let mut log = Self(Store::default());
        log.apply(Command::FeatureLevel(17));
        log
    }

    fn define(&mut self, service: &str, id: &str, port: u16, check: Check) -> Result<(), SharedNodeRefusal> {
        let instance = Box::new(Service { id: id.into(), address: "10.0.0.1".to_owned(), port, ..Service::default() });
        self.change(
            service,
            InstanceChange::Define { instance, checks: vec![check], replacement: CheckReplacement::Embedded },
        )
    }

    fn start(&mut self, service: &str, id: &str, port: u16, results: &[Status]) {
        self.define(service, id, port, check(id, "http://a")).expect("the ID is free");
        results.iter().for_each(|status| self.change(service, heartbeat(id, *status)).expect("it has the check"));
    }

    fn ids(&self) -> Vec<&str> {
        self.0.services_of(SHARED_NODE).map(|instance| instance.id.as_str()).collect()
    }
}

#[test]
fn a_new_id_removes_the_dead_instances_at_its_address() {
    use Status::{Critical, Passing};
    for (results, port, is_removed) in [
        (&[Passing, Critical][..], 80, true),
        // The successor listens before it registers.
        (&[Passing, Critical, Passing], 80, true),
        (&[Passing], 80, false),
        (&[Critical], 80, false),
        (&[Passing, Critical], 0, false),
    ] {
        let mut log = Log::current();
        log.start("orders", "old", port, results);
        log.start("orders", "other", 81, &[Passing, Critical]);
        log.start("pay", "new", port, &[]);
        assert_eq!((log.ids().contains(&"old"), log.ids().contains(&"other")), (!is_removed, true), "{results:?}");
    }

    let mut log = Log::current();
    log.start("orders", "old", 80, &[Passing, Critical, Passing]);
    log.0.apply(Index(99), &Entry { time_ms: 60_000, id: 0, command: Command::FeatureLevel(17) });
    log.start("pay", "new", 80, &[]);
    assert_eq!(log.ids(), ["new", "old"], "it has recovered long ago");
}

#[test]
fn a_program_with_two_services_keeps_both_through_a_restart() {
    let mut log = Log::current();
    log.start("web", "fixed", 80, &[Status::Passing]);
    log.start("admin", "random-1", 80, &[Status::Passing, Status::Critical]);
    log.change("web", heartbeat("fixed", Status::Critical)).unwrap();

    log.start("web", "fixed", 80, &[]);
    log.start("admin", "random-2", 80, &[]);
    assert_eq!(log.ids(), ["fixed", "random-2"]);
}

#[test]
fn only_a_failed_instance_of_the_same_service_gives_up_its_check_id() {
    let mut log = Log::current();
    log.start("job", "first", 80, &[Status::Passing]);
    let taken = Check { service_id: "second".into(), ..check("first", "http://b") };
    assert!(log.define("job", "second", 81, taken.clone()).is_err());
    log.change("job", heartbeat("first", Status::Critical)).unwrap();
    assert!(log.define("other", "second", 81, taken.clone()).is_err());
    log.define("job", "second", 81, taken).unwrap();
    assert_eq!(log.ids(), ["second"]);
}

#[test]
fn maintenance_moves_with_its_id_and_a_changed_check_keeps_its_status() {
    let mut log = Log::current();
    log.start("web", "a", 80, &[Status::Passing]);
    log.define("web", "a", 80, check("a", "http://changed")).unwrap();
    assert_eq!(log.statuses(), [Status::Passing]);

    log.change("web", heartbeat("a", Status::Critical)).unwrap();
    log.change("web", InstanceChange::RegisterCheck(Box::new(Check::maintenance(&"a".into(), "why")))).unwrap();
    let instance = Box::new(Service { id: "a".into(), address: "10.0.0.2".to_owned(), ..Service::default() });
    log.change("web", InstanceChange::Define { instance, checks: Vec::new(), replacement: CheckReplacement::None })
        .unwrap();
    let checks = Vec::from_iter(log.0.shared_checks("a").iter().map(|check| check.id.as_str()));
    assert_eq!(checks, ["_service_maintenance:a"]);
}

#[test]
fn the_definitions_have_a_pinned_format_and_stay_out_of_backups() {
    let mut log = Log::current();
    log.start("web", "a", 80, &[Status::Passing, Status::Critical]);
    log.start("web", "a", 80, &[]);

    let snapshot = |store: &Store| Vec::from_iter(store.chunks().flatten());
    let bytes = snapshot(&log.0);
    let hex = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    assert_eq!(hex, include_str!("../stored/shared-definitions.16.hex").trim());
    assert!(lictor_catalog::Restore::whole(&bytes).expect("sound") == log.0);
    assert!(snapshot(&log.0.to_backup())[8] < 16);
}
