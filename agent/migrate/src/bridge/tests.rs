use super::arrivals::Arrivals;
use super::diff::register;
use super::plan::{Action, Cluster, ClusterState, Member, Planner};
use lictor_api::http::bridge::Machines;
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
    arrivals: Arrivals,
    machines: Machines,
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
            let mut plan = self.planner.plan(&self.consul, &self.lictor, self.now, self.is_confirmed);
            self.arrivals.separate(&mut plan, &self.consul, &self.lictor.store, self.now);
            self.machines = plan.machines;
            self.problems = plan.problems;
            for (cluster, name, action) in plan.actions {
                let side = if cluster == Cluster::Consul { &mut self.consul } else { &mut self.lictor };
                let is_marked = side.store.check(&name, MIRROR).is_some();
                assert!(!side.has_live_member(&name) || is_marked, "{action:?} in the owner");
                let Action::Write(writes) = action else {
                    side.members.remove(&name);
                    continue;
                };
                for write in writes {
                    side.apply(write);
                    count += 1;
                    let has_checks = [MIRROR, "own"].iter().all(|id| side.store.check(&name, id).is_some());
                    assert!(has_checks || side.has_live_member(&name) || side.store.service(&name, "web").is_none());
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
    assert_eq!((fleet.run(1), fleet.consul.store.node("a")), (1, None));
}

#[test]
fn a_machine_has_moved_once_its_mirror_has_settled() {
    let mut fleet = Fleet::default();
    fleet.lictor.join("a", Status::Critical, "");
    fleet.run(2);
    fleet.lictor.join("a", Status::Passing, "");
    fleet.run(2);
    assert_eq!((&fleet.machines.moving[..], fleet.machines.lictor.len()), (&["a".to_owned()][..], 0));
    fleet.run(1);
    assert_eq!((fleet.machines.lictor.len(), fleet.consul.status("own")), (1, Some(Status::Passing)));
    fleet.lictor.join("a", Status::Critical, "");
    assert_eq!((fleet.run(1), fleet.machines.lictor.len()), (1, 1));
}

#[test]
fn a_machine_whose_services_have_not_come_with_it_is_a_problem() {
    let mut fleet = Fleet::default();
    fleet.consul.join("a", Status::Passing, "");
    fleet.run(5);
    fleet.consul.leave("a");
    fleet.run(1);
    fleet.lictor.join("a", Status::Passing, "");
    fleet.lictor.apply(Command::Deregister(Deregister::Service("a".into(), "web".into())));
    for (seconds, problems) in [(20, 0), (20, 1)] {
        fleet.run(seconds);
        assert_eq!((fleet.machines.moving.len(), fleet.problems.len()), (1, problems));
    }
    fleet.lictor.join("a", Status::Passing, "");
    fleet.run(4);
    assert_eq!((fleet.machines.lictor.len(), fleet.problems.len()), (1, 0));
}

#[test]
fn the_bridge_removes_the_marks_that_an_agent_cannot() {
    for to_lictor in [true, false] {
        fn sides(fleet: &mut Fleet, to_lictor: bool) -> (&mut ClusterState, &mut ClusterState) {
            if to_lictor { (&mut fleet.consul, &mut fleet.lictor) } else { (&mut fleet.lictor, &mut fleet.consul) }
        }
        let mut fleet = Fleet::default();
        sides(&mut fleet, to_lictor).0.join("a", Status::Passing, "");
        fleet.run(5);
        let (from, to) = sides(&mut fleet, to_lictor);
        from.leave("a");
        // Only the leader writes: it adds its check, and keeps the node.
        to.members.insert("a".into(), Member { name: "a".to_owned(), is_alive: true, is_server: false });
        let serf = Check { id: SERF_HEALTH.into(), status: Status::Passing, ..Check::default() };
        to.apply(register(to.store.node("a").unwrap(), None, vec![serf]));
        fleet.run(10);
        let (from, to) = sides(&mut fleet, to_lictor);
        assert_eq!((to.store.node("a").unwrap().is_mirror(), to.status(MIRROR)), (false, None));
        assert_eq!([from.status(MIRROR), from.status("own")], [Some(Status::Passing); 2]);
    }
}

#[test]
fn a_mirror_waits_for_a_live_agent_to_register_again() {
    let mut fleet = Fleet::default();
    fleet.lictor.join("a", Status::Passing, "");
    fleet.run(5);
    fleet.lictor.apply(Command::Deregister(Deregister::Node("a".into())));
    assert_eq!([fleet.run(29), fleet.run(5)], [0, 1]);
}

#[test]
fn the_loss_of_most_nodes_waits_for_a_confirmation_unless_they_have_left_gossip() {
    for has_evidence in [true, false] {
        let mut fleet = Fleet::default();
        let names = ["a", "b", "c", "d", "e", "f"];
        names.iter().for_each(|name| fleet.consul.join(name, Status::Passing, ""));
        fleet.run(1);
        names.iter().for_each(|name| fleet.consul.leave(name));
        fleet.consul.unreadable.insert("a".into(), String::new());
        if !has_evidence {
            fleet.consul.members.clear();
            assert!(fleet.run(700) == 0 && fleet.problems[0].contains("bridge confirm"));
            fleet.is_confirmed = true;
        }
        assert_eq!((fleet.run(1), fleet.lictor.status(MIRROR)), (5, Some(Status::Passing)));
    }
}

#[test]
fn services_on_a_server_of_both_clusters_are_a_problem_unless_both_serve_them_alike() {
    let problems = |change: Option<Command>| {
        let mut fleet = Fleet::default();
        for side in [&mut fleet.consul, &mut fleet.lictor] {
            side.join("a", Status::Passing, "");
            side.members.get_mut("a").unwrap().is_server = true;
        }
        if let Some(change) = change {
            fleet.consul.apply(change);
        }
        assert_eq!(fleet.run(5), 0);
        fleet.problems.concat()
    };
    let node = Node { name: "a".into(), address: "10.0.0.1".to_owned(), ..Node::default() };
    let service = Service { name: "vault".into(), ..Service::default() };
    let maintenance = Check { id: "_node_maintenance".into(), status: Status::Critical, ..Check::default() };
    let ttl = Check { id: "ttl".into(), kind: "ttl".to_owned(), status: Status::Passing, ..Check::default() };
    assert_eq!(problems(None), "");
    assert!(problems(Some(register(&node, Some(service), Vec::new()))).contains("(vault)"));
    for check in [maintenance, ttl] {
        assert!(problems(Some(register(&node, None, vec![check]))).contains("(web)"));
    }
}
