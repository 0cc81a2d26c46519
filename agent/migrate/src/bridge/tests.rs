use super::diff::register;
use super::plan::{Action, Cluster, ClusterState, Member, Planner};
use lictor_base::time::Instant;
use lictor_catalog::bridge::MIRROR;
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Check, Command, Deregister, Entry, Index, Node, Service, Status};
use std::time::Duration;

#[derive(Default)]
struct Fleet {
    consul: ClusterState,
    lictor: ClusterState,
    planner: Planner,
    now: Instant,
    is_confirmed: bool,
    session_ends: usize,
    problems: Vec<String>,
}

impl ClusterState {
    fn apply(&mut self, command: Command) {
        self.store.apply(Index(self.store.index().0 + 1), &Entry { time_ms: 0, id: 0, command });
    }

    fn join(&mut self, name: &str, status: Status, output: &str) {
        self.members.insert(name.into(), Member { name: name.to_owned(), is_alive: true, is_server: false });
        let node = Node { name: name.into(), address: "10.0.0.1".to_owned(), ..Node::default() };
        let serf = Check { id: SERF_HEALTH.into(), status: Status::Passing, ..Check::default() };
        let own =
            Check { id: "own".into(), service_id: "web".into(), status, output: output.to_owned(), ..Check::default() };
        self.apply(register(&node, Some(Service { name: "web".into(), ..Service::default() }), vec![serf, own]));
        self.apply(Command::Deregister(Deregister::Check(name.into(), MIRROR.into())));
    }

    fn leave(&mut self, name: &str) {
        self.members.get_mut(name).unwrap().is_alive = false;
        self.apply(Command::Deregister(Deregister::Node(name.into())));
    }

    fn status(&self, check: &str) -> Option<Status> {
        self.store.check("a", check).map(|check| check.status)
    }
}

impl Fleet {
    /// Returns the number of writes.
    fn run(&mut self, seconds: u32) -> usize {
        let mut count = 0;
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            let plan = self.planner.plan(&self.consul, &self.lictor, self.now, self.is_confirmed);
            self.problems = plan.problems;
            for (cluster, name, action) in plan.actions {
                let side = if cluster == Cluster::Consul { &mut self.consul } else { &mut self.lictor };
                assert!(!side.has_live_member(&name), "{action:?} in the owner");
                self.session_ends += usize::from(matches!(action, Action::EndSessions(_)));
                let Action::Write(writes) = action else {
                    side.members.remove(&name);
                    continue;
                };
                for write in writes {
                    side.apply(write);
                    count += 1;
                    let has_checks = [MIRROR, "own"].iter().all(|id| side.store.check(&name, id).is_some());
                    assert!(has_checks || side.store.service(&name, "web").is_none());
                }
            }
        }
        count
    }
}

#[test]
fn a_mirror_follows_its_node_to_the_other_side_and_only_changes_are_written() {
    let mut fleet = Fleet::default();
    fleet.consul.join("a", Status::Passing, "");
    assert_eq!(fleet.run(5), 2);
    fleet.consul.join("a", Status::Passing, "another output");
    assert_eq!(fleet.run(5), 0);
    fleet.consul.join("a", Status::Critical, "");
    assert_eq!((fleet.run(5), fleet.lictor.status("own")), (1, Some(Status::Critical)));
    fleet.lictor.join("a", Status::Passing, "");
    assert!(fleet.run(70) == 0 && fleet.problems[0].contains("alive on both sides"));
    fleet.consul.leave("a");
    assert_eq!((fleet.run(5), fleet.consul.status(SERF_HEALTH), fleet.consul.members.len()), (2, None, 0));
    fleet.lictor.leave("a");
    for (seconds, expected) in [(29, Some(Status::Passing)), (5, Some(Status::Critical)), (600, None)] {
        fleet.run(seconds);
        assert_eq!((fleet.consul.status(MIRROR), fleet.session_ends), (expected, 1));
    }
}

#[test]
fn the_loss_of_most_nodes_waits_for_a_confirmation_and_an_unreadable_one_stays() {
    let mut fleet = Fleet::default();
    let names = ["a", "b", "c", "d", "e", "f"];
    names.iter().for_each(|name| fleet.consul.join(name, Status::Passing, ""));
    fleet.run(1);
    names.iter().for_each(|name| fleet.consul.leave(name));
    fleet.consul.unreadable.insert("a".into(), String::new());
    assert!(fleet.run(700) == 0 && fleet.problems[0].contains("bridge confirm"));
    fleet.is_confirmed = true;
    assert_eq!((fleet.run(1), fleet.lictor.status(MIRROR)), (5, Some(Status::Passing)));
}
