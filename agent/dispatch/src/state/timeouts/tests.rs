use super::*;
use lictor_catalog::model::CheckDefinition;
use lictor_catalog::shared_node::{CheckReplacement, InstanceChange, SharedNodeCommand};
use lictor_catalog::{Command, Entry};

const TTL: u64 = 10;

fn definition_of(instance: Box<Service>, check: Check) -> InstanceChange {
    InstanceChange::Define { instance, checks: vec![check], replacement: CheckReplacement::None }
}

/// A leader with the instances `a` and `b`, which pass, and are removed after a minute of failure.
struct Leader {
    view: View,
    timeouts: Timeouts,
    now: Instant,
    writes: usize,
}

impl Leader {
    fn new() -> Self {
        let view = View { leading: true, caught_up: true, lease_until: Some(Instant(u64::MAX)), ..View::default() };
        let mut leader = Self { view, timeouts: Timeouts::default(), now: Instant::BOOT, writes: 0 };
        leader.apply(Command::FeatureLevel(lictor_catalog::command::FEATURE_LEVEL));
        for id in ["a", "b"] {
            let mut definition = CheckDefinition { deregister_after: Duration::from_secs(60), ..Default::default() };
            definition.set_extra([("TTL".to_owned(), (TTL * 1_000_000_000).into())].into_iter().collect());
            let definition = Some(Box::new(definition));
            let check =
                Check { id: id.into(), service_id: id.into(), status: Status::Passing, definition, ..Check::default() };
            let instance = Box::new(Service { id: id.into(), ..Service::default() });
            leader.change(definition_of(instance, check));
        }
        Self { writes: 0, ..leader }
    }

    fn apply(&mut self, command: Command) {
        self.writes += 1;
        self.view.store.apply(Index(self.view.store.index().0 + 1), &Entry { time_ms: 0, id: 0, command });
        self.timeouts.observe(&self.view, self.now);
    }

    fn change(&mut self, change: InstanceChange) {
        self.apply(Command::SharedNode(SharedNodeCommand::Change("web".into(), change)));
    }

    fn heartbeat(&mut self, id: &str, output: &str) {
        if self.timeouts.heartbeat(&id.into(), Status::Passing, output, self.now) {
            self.change(InstanceChange::Heartbeat(id.into(), Status::Passing, output.to_owned()));
        }
    }

    fn pause(&mut self, length: Duration) {
        self.now = self.now + length;
        self.timeouts.observe(&self.view, self.now);
    }

    /// Lets time pass, with heartbeats of these instances. Returns the statuses.
    fn run(&mut self, seconds: u64, alive: &[&str]) -> Vec<Status> {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            self.timeouts.observe(&self.view, self.now);
            alive.iter().for_each(|id| self.heartbeat(id, ""));
            let mut decisions = self.timeouts.due_expiries(self.now);
            decisions.extend(self.timeouts.due_removals(&self.view.store, None, self.now));
            if !decisions.is_empty() {
                self.apply(Command::SharedNode(SharedNodeCommand::Timeouts(decisions)));
                self.timeouts.finish_proposal();
            }
        }
        self.view.store.checks_of(SHARED_NODE).map(|check| check.status).collect()
    }
}

#[test]
fn only_changes_are_written() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(TTL - 1, &["a"]), [Status::Passing; 2]);
    assert_eq!(leader.run(1, &["a"]), [Status::Passing, Status::Critical]);
    leader.view.epoch += 1;
    leader.run(3 * TTL, &["a"]);
    assert_eq!(leader.writes, 1);

    (0..20).for_each(|count| leader.heartbeat("a", &count.to_string()));
    assert_eq!(leader.writes, 2, "the first output");
    leader.run(OUTPUT_INTERVAL.as_secs(), &["a"]);
    assert_eq!(leader.view.store.check(SHARED_NODE, "a").unwrap().output, "");
}

#[test]
fn a_new_term_restarts_the_timers() {
    let mut leader = Leader::new();
    leader.run(TTL - 1, &[]);
    leader.view.epoch += 1;
    assert_eq!(leader.run(TTL - 1, &[]), [Status::Passing; 2]);
    assert_eq!(leader.run(2, &[]), [Status::Critical; 2]);
}

#[test]
fn a_pause_delays_the_timers_by_its_length() {
    let pauses: [fn(&mut Leader); 3] = [
        |leader| leader.pause(Duration::from_millis(1500)),
        |leader| leader.pause(Duration::from_secs(100)),
        |leader| {
            let lease = leader.view.lease_until.take();
            leader.view.heard = leader.now;
            leader.run(100, &[]);
            leader.view.lease_until = lease;
        },
    ];
    for pause in pauses {
        let mut leader = Leader::new();
        leader.run(2, &[]);
        pause(&mut leader);
        assert_eq!(leader.run(TTL - 3, &["a"]), [Status::Passing; 2]);
        assert_eq!(leader.run(1, &["a"]), [Status::Passing, Status::Critical]);
    }
}

#[test]
fn repeated_pauses_cancel_neither_an_expiry_nor_a_removal() {
    let mut leader = Leader::new();
    let mut run = |rounds| {
        for _ in 0..rounds {
            leader.run(5, &["a"]);
            leader.pause(Duration::from_secs(20));
        }
        leader.run(0, &[])
    };
    assert_eq!(run(2), [Status::Passing, Status::Critical]);
    assert_eq!(run(14), [Status::Passing]);
}

#[test]
fn a_heartbeat_waits_for_a_proposed_expiry() {
    let mut leader = Leader::new();
    leader.run(TTL - 1, &["b"]);
    leader.now = leader.now + Duration::from_secs(1);
    assert_eq!(leader.timeouts.due_expiries(leader.now).len(), 1);
    assert_eq!(["a", "b"].map(|id| leader.timeouts.is_proposed(&id.into())), [true, false]);
    leader.timeouts.finish_proposal();
    assert!(!leader.timeouts.is_proposed(&"a".into()));
}

#[test]
fn a_critical_instance_is_removed_only_after_another_has_been_well_or_after_a_day() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(3600, &[]), [Status::Critical; 2], "the load balancer has failed");
    assert_eq!(leader.run(RECOVERY.as_secs(), &["a"]), [Status::Passing, Status::Critical]);
    assert_eq!(leader.run(2, &["a"]), [Status::Passing]);

    assert_eq!(leader.run(UNCONFIRMED_FAILURE_MAX.as_secs(), &[]), [Status::Critical]);
    assert_eq!(leader.run(TTL + 2, &[]), []);
}

#[test]
fn an_instance_without_heartbeats_is_no_evidence_that_they_arrive() {
    let mut leader = Leader::new();
    let definition = Some(Box::new(CheckDefinition { tcp: "10.0.0.1:80".to_owned(), ..Default::default() }));
    let check =
        Check { id: "c".into(), service_id: "c".into(), status: Status::Passing, definition, ..Check::default() };
    let instance = Box::new(Service { id: "c".into(), ..Service::default() });
    leader.change(definition_of(instance, check));
    assert_eq!(leader.run(600, &[]), [Status::Critical, Status::Critical, Status::Passing]);
    assert_eq!(leader.run(120, &["a"]), [Status::Passing; 2]);
}

#[test]
fn another_service_is_a_witness_only_for_one_that_may_be_empty() {
    for (meta, remaining) in [(serde_json::json!({}), 2), (serde_json::json!({"lictor-min-available": "0"}), 1)] {
        let mut leader = Leader::new();
        let entry = serde_json::json!({"Kind": "service-defaults", "Name": "job", "Meta": meta});
        let entry = Arc::new(lictor_catalog::mesh::ConfigEntry::decode(&entry).unwrap());
        leader.apply(Command::Mesh(lictor_catalog::MeshCommand::Put { entry, cas: None }));
        let check = Check::clone(leader.view.store.check(SHARED_NODE, "b").unwrap());
        leader.change(InstanceChange::Deregister("b".into()));
        let instance = Box::new(Service { id: "b".into(), ..Service::default() });
        let change = definition_of(instance, check);
        leader.apply(Command::SharedNode(SharedNodeCommand::Change("job".into(), change)));

        assert_eq!(leader.run(300, &[]).len(), 2, "an outage removes nothing");
        assert_eq!(leader.run(100, &["a"]).len(), remaining);
    }
}
