use super::{Tally, Worker};
use lictor_api::acl::Permissions;
use lictor_api::rpc::monitor::{Report, Response};
use lictor_base::time::Instant;
use lictor_catalog::health::{Contact, HealthCommand};
use lictor_catalog::model::CheckDefinition;
use lictor_catalog::{Check, Command, Entry, Index, Node, Register, Service, Status, Store};
use lictor_config::MonitorConfig;
use lictor_local::checks::Outcome;
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Default)]
struct Cluster {
    store: Store,
    tally: Tally,
    workers: [Worker; 6],
    now: Instant,
}

impl Cluster {
    fn new(targets: usize) -> Self {
        let mut cluster = Self { now: Instant::BOOT, ..Self::default() };
        for name in 0..targets {
            let [interval, deregister_after] = [1, 200].map(Duration::from_secs);
            let definition = Some(Box::new(CheckDefinition {
                tcp: "db:1".into(),
                interval,
                deregister_after,
                ..CheckDefinition::default()
            }));
            cluster.apply(Command::Register(Box::new(Register {
                node: Node {
                    name: name.to_string().into(),
                    meta: [("external-node".into(), "true".into())].into(),
                    ..Node::default()
                },
                service: Some(Service { name: "db".into(), ..Service::default() }),
                checks: vec![Check {
                    id: "up".into(),
                    service_id: "db".into(),
                    status: Status::Warning,
                    definition,
                    ..Check::default()
                }],
                skip_node_update: false,
            })));
        }
        cluster
    }

    fn apply(&mut self, command: Command) {
        self.store.apply(Index(self.store.index().0 + 1), &Entry { time_ms: 0, id: 0, command });
    }

    /// Each monitor finds the targets `p`assing or `c`ritical, `t`imes out, `r`efuses them, is `d`enied, or is silent. Two share a zone.
    fn run(&mut self, seconds: u32, monitors: &str) -> Option<Status> {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            for (at, kind) in monitors.char_indices().filter(|(_, kind)| *kind != '-') {
                let worker = &mut self.workers[at];
                for start in worker.checks.start_due(self.now, 0) {
                    let outcome = match kind {
                        'p' => Outcome::Connected,
                        'r' => Outcome::Forbidden("outside".into()),
                        't' => Outcome::Failure { cause: "timed out".into(), contact: Contact::Silent },
                        _ => Outcome::Failed(format!("failed at {at}")),
                    };
                    worker.finish(start.run, outcome, self.now);
                }
                let report = Report { zone: (at / 2).to_string(), ..worker.report(self.now) };
                let permissions = if kind == 'd' { Permissions::nothing() } else { Permissions::default() };
                let report = Report::decode(&report.encode()).unwrap();
                let response = self.tally.receive(&format!("m{at}").into(), false, &permissions, report, self.now);
                match Response::decode(&response.encode()).unwrap() {
                    Response::Accepted(response) => worker.accept(response, &MonitorConfig::default(), self.now),
                    _ => worker.resend(),
                }
            }
            self.tally.retain_monitors(|_| true, self.now);
            self.tally.update_targets(&self.store, self.now);
            let verdicts = self.tally.decide(&self.store, self.now);
            if !verdicts.is_empty() {
                self.apply(Command::Health(HealthCommand::Verdicts(verdicts)));
            }
        }
        self.store.check("0", "up").map(|check| check.status)
    }
}

#[test]
fn most_of_those_that_may_vote_decide_or_there_is_a_trouble() {
    for (monitors, status, trouble) in [
        ("ppc", Status::Passing, ""),
        ("cpc", Status::Critical, ""),
        ("rrrrrp", Status::Passing, ""),
        ("rrt", Status::Critical, ""),
        ("ddp", Status::Passing, ""),
        ("pc", Status::Warning, "monitor-votes"),
        ("rrc", Status::Warning, "monitor-votes"),
        ("d", Status::Warning, "monitor-votes"),
        ("rrrr", Status::Warning, "monitor-refused"),
    ] {
        let mut cluster = Cluster::new(1);
        assert_eq!(cluster.run(60, monitors), Some(status), "{monitors}");
        assert_eq!(cluster.tally.conditions(cluster.now).into_iter().map(|one| one.name).collect::<String>(), trouble);
        assert!(cluster.store.index() <= Index(2), "{monitors}");
    }
}

#[test]
fn targets_are_spread_and_have_a_monitor_in_each_zone() {
    let mut cluster = Cluster::new(200);
    cluster.run(10, "pppppp");
    for poll in cluster.tally.list(|_| true, cluster.now) {
        assert_eq!((poll.votes.len(), poll.votes.iter().map(|vote| &vote.zone).collect::<BTreeSet<_>>().len()), (3, 3));
    }
    assert!(cluster.tally.vote_counts(cluster.now).values().all(|count| (70..130).contains(count)));
}

#[test]
fn the_last_monitor_waits_before_it_decides_also_after_an_election() {
    let mut cluster = Cluster::new(1);
    cluster.run(10, "cpp");
    assert_eq!(cluster.run(25, "c--"), Some(Status::Passing));
    cluster.tally.set_epoch(2);
    assert_eq!(cluster.run(25, "c--"), Some(Status::Passing));
    assert_eq!(cluster.run(10, "c--"), Some(Status::Critical));
}

#[test]
fn elections_do_not_postpone_a_deregistration_and_a_silence_causes_none() {
    for (monitors, end) in [("ccc", None), ("---", Some(Status::Critical))] {
        let mut cluster = Cluster::new(1);
        for epoch in 0..4 {
            cluster.tally.set_epoch(epoch);
            assert_eq!(cluster.run(45, "ccc"), Some(Status::Critical));
        }
        assert_eq!(cluster.run(40, monitors), end);
    }
}

#[test]
fn a_poll_is_reviewed_only_after_a_vote_or_when_one_expires() {
    let mut cluster = Cluster::new(50);
    cluster.run(40, "ppp");
    let later = |seconds| cluster.now + Duration::from_secs(seconds);
    assert_eq!((cluster.tally.due_count(later(2)), cluster.tally.due_count(later(20))), (0, 50));
}
