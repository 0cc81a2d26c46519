//! Minimums, monitors and callers in a production cluster, across elections, restarts and partitions. `.ci/seeds` runs 300
//! seeds.

mod callers;
mod fleet;
mod traffic;

use crate::net::Endpoint;
use crate::production::Token;
use crate::scenarios::network::each_seed;
use crate::{MS, SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_catalog::{Status, Store, query};
use lictor_config::MonitorConfig;
use lictor_consensus::Algorithm;
use serde_json::{Value, json};
use std::ops::Range;

const CLIENTS: Range<usize> = 3..9;
const EXTERNAL: &str = "10.8.0.1:5432";

fn address(node: usize) -> String {
    format!("10.9.0.{node}:80")
}

/// The minimum of `web` is 50 %.
fn with_minimum(algorithm: Algorithm, seed: u64, is_probed: bool) -> World {
    let mut world = World::production(Setup::new(algorithm, seed, 3, CLIENTS.len()));
    world.run(10 * SECOND);
    let meta = json!({"lictor-min-available": "50%", "lictor-probe": is_probed.to_string()});
    world.manage(
        Method::Put,
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": "web", "Meta": meta}).to_string(),
    );
    world
}

/// Each client agent has an instance of `web`.
fn cluster(algorithm: Algorithm, seed: u64, is_probed: bool) -> World {
    let mut world = with_minimum(algorithm, seed, is_probed);
    for node in CLIENTS {
        world.serve_web(node, Endpoint::Open);
        let check = json!({"HTTP": format!("http://{}", address(node)), "Interval": "1s", "Timeout": "1s", "DeregisterCriticalServiceAfter": "1m"});
        let body = json!({"Name": "web", "Address": format!("10.9.0.{node}"), "Port": 80, "Check": check}).to_string();
        assert_eq!(
            world.answer(node, Method::Put, "/v1/agent/service/register", &body, 10 * SECOND).unwrap().status,
            200
        );
    }
    assert!(world.run_until(30 * SECOND, |world| world.offered().len() == CLIENTS.len()));
    world.run(SECOND);
    world
}

impl World {
    fn serve_web(&mut self, node: usize, endpoint: Endpoint) {
        self.net.endpoints.insert(format!("http://{}", address(node)), endpoint);
    }

    fn newest_store(&self) -> &Store {
        (0..3).filter_map(|server| Some(&self.process(server)?.view.store)).max_by_key(|store| store.index()).unwrap()
    }

    fn offered(&self) -> Vec<String> {
        let usable = query::instances(self.newest_store(), "web")
            .filter(|instance| instance.status() == Status::Passing || instance.is_retained());
        usable.map(|instance| format!("{}:80", instance.service.address)).collect()
    }

    /// Makes a running agent a monitor that reaches these addresses.
    fn monitor(&self, node: usize, reaches: impl Fn(&str) -> bool) {
        let Some(process) = self.process(node) else { return };
        process
            .host
            .state
            .monitoring()
            .configure(MonitorConfig::new(&["10.0.0.0/8"], Token::of_service("web").secret().into()));
        let endpoint =
            |address: String| (address.clone(), if reaches(&address) { Endpoint::Open } else { Endpoint::Hangs });
        lock(&process.host.network_view).endpoints =
            CLIENTS.map(address).chain([EXTERNAL.into()]).map(endpoint).collect();
    }

    fn disturb_servers(&mut self, rng: &mut Rng) {
        self.net.heal();
        let Some(leader) = self.leader().filter(|_| (0..3).all(|server| self.process(server).is_some())) else {
            return;
        };
        match rng.below(4) {
            0 => {
                self.crash(leader, true);
                self.start_later(leader, 4 * SECOND);
            }
            1 => self.net.partition(&[&[leader], &Vec::from_iter((0..CLIENTS.end).filter(|node| *node != leader))]),
            2 => self.pause(leader, 3 * SECOND),
            _ => {}
        }
    }

    /// Only coordinates may be written, which no verdict touches.
    fn assert_steady(&mut self) {
        let mut last = self.newest_store().clone();
        let has_written = self.run_until(40 * SECOND, |world| {
            let store = world.newest_store();
            let is_new = |index| index > last.index();
            let places = store.nodes().filter(|node| store.coordinate(&node.name) != last.coordinate(&node.name));
            let has_written = is_new(store.index()) && store.index().0 - last.index().0 > places.count() as u64;
            if is_new(store.index()) {
                last = store.clone();
            }
            has_written
        });
        assert!(!has_written, "entry {} was written", last.index());
    }
}

#[test]
fn answers_keep_the_minimum_and_nothing_is_deregistered() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, false);
        let mut rng = Rng::new(seed);
        CLIENTS.for_each(|node| assert_eq!(world.resolve(node, "web").0, Some(6)));
        // Four fail all along, and the others flap.
        CLIENTS.for_each(|node| world.serve_web(node, Endpoint::Status(503)));
        for _ in 0..10 {
            world.disturb_servers(&mut rng);
            let client = CLIENTS.start + rng.below(6) as usize;
            match rng.below(4) {
                0 => world.net.partition(&[&[0, 1, 2, 3], &[4, 5, 6, 7, 8]]),
                1 => {
                    world.crash(client, false);
                    world.start(client);
                }
                _ => {}
            }
            for _ in 0..6 {
                let states =
                    [Endpoint::Open, Endpoint::Status(429), Endpoint::Status(500), Endpoint::Hangs, Endpoint::Refuses];
                world.serve_web(3 + rng.below(2) as usize, states[rng.below(5) as usize]);
                assert!(!world.run_until(2 * SECOND, |world| world.offered().len() < 3));
                assert!(world.resolve(client, "web").0.is_none_or(|count| count >= 3));
            }
            let reply = world.read(client, Token::Management, "/v1/health/service/web?passing&stale", "");
            assert!(reply.status != 200 || serde_json::from_slice::<Vec<Value>>(&reply.body).unwrap().len() >= 3);
        }
        world.net.heal();
        CLIENTS.for_each(|node| world.serve_web(node, Endpoint::Open));
        assert!(world.run_until(120 * SECOND, |world| world.offered().len() == 6));
        world.serve_web(8, Endpoint::Refuses);
        assert!(world.run_until(180 * SECOND, |world| query::instances(world.newest_store(), "web").count() == 5));
    });
}

#[test]
fn one_isolated_monitor_changes_nothing_and_a_majority_does() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, true);
        let mut rng = Rng::new(seed);
        let check = json!({"Name": "up", "ServiceID": "web", "Status": "passing", "Definition": {"TCP": EXTERNAL, "Interval": "2s"}});
        let node = json!({"Node": "ext", "Address": "10.8.0.1", "NodeMeta": {"external-node": "true"}, "Service": {"Service": "web"}, "Check": check});
        world.manage(Method::Put, "/v1/catalog/register", &node.to_string());
        let monitors = [rng.below(3) as usize, 3, 4];
        let isolated = monitors[rng.below(3) as usize];
        let set = |world: &World, lost: &[&str]| {
            monitors.map(|node| world.monitor(node, |to| node != isolated && !lost.contains(&to)))
        };
        for round in 0..40 {
            set(&world, &[]);
            assert!(!world.run_until(1500 * MS, |world| world.offered().len() < 7), "{:?}", world.offered());
            if round % 8 == 4 {
                world.disturb_servers(&mut rng);
            }
        }
        world.net.heal();
        world.run(40 * SECOND);
        set(&world, &[EXTERNAL, &address(8)]);
        assert!(world.run_until(30 * SECOND, |world| world.offered().len() == 5));
        // When monitors reach no instance, all count as reachable.
        for node in monitors {
            world.monitor(node, |to| to == EXTERNAL);
        }
        assert!(!world.run_until(15 * SECOND, |world| world.offered().len() < 5));
        assert_eq!(world.offered().len(), 7);
        for node in monitors {
            world.monitor(node, |to| to != address(8));
        }
        world.run(60 * SECOND);
        world.assert_steady();
        assert_eq!(world.offered().len(), 6);
        // Without monitors, no verdict on an address lasts.
        for node in monitors {
            world.process(node).unwrap().host.state.monitoring().configure(MonitorConfig::default());
        }
        assert!(world.run_until(90 * SECOND, |world| world.offered().len() == 7));
    });
}

#[test]
fn vanished_machines_are_retained_only_without_monitors_and_for_ten_minutes() {
    for (monitors, seconds) in [(0..3, 30), (0..0, 630)] {
        let mut world = cluster(Algorithm::Raft, 1, false);
        monitors.clone().for_each(|node| world.monitor(node, |to| to == address(3)));
        (4..9).for_each(|node| world.crash(node, true));
        world.run((seconds - 30) * SECOND);
        assert!(world.offered().len() >= 3);
        assert!(world.run_until(30 * SECOND, |world| world.offered() == [address(3)]), "{monitors:?}");
    }
}

#[test]
fn monitors_leave_an_instance_alone_while_it_has_a_mysql_check() {
    let mut world = cluster(Algorithm::Raft, 1, true);
    (3..6).for_each(|node| world.monitor(node, |to| to != address(8)));
    let has_verdict = |world: &World| world.newest_store().check(&world.nodes[8].name, "_reachable:web").is_some();
    assert!(world.run_until(30 * SECOND, has_verdict));

    let url = "mysql://10.9.0.8:80";
    lock(&world.process(8).unwrap().host.network_view).endpoints.insert(url.to_owned(), Endpoint::Open);
    let check = json!({"Name": "login", "ServiceID": "web", "TCP": url, "Interval": "1s"}).to_string();
    world.answer(8, Method::Put, "/v1/agent/check/register", &check, 10 * SECOND).unwrap();
    assert!(world.run_until(5 * SECOND, |world| !has_verdict(world)));
    world.run(60 * SECOND);
    world.assert_steady();

    world.answer(8, Method::Put, "/v1/agent/check/deregister/login", "", 10 * SECOND).unwrap();
    assert!(world.run_until(30 * SECOND, has_verdict));
}

#[test]
fn a_monitor_without_gossip_votes_through_a_follower() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, true);
        let monitor = CLIENTS.start;
        let follower = (world.leader().unwrap() + 1) % 3;
        world.crash(monitor, false);
        world.nodes[monitor].gossips = false;
        world.nodes[monitor].retry_join = Some(vec![world.nodes[follower].rpc_address().to_string()]);
        world.start(monitor);
        world.monitor(monitor, |_| true);
        world.run(30 * SECOND);
        assert_eq!(world.offered().len(), CLIENTS.len());
        let lost = address(monitor + 1);
        world.monitor(monitor, |target| target != lost);
        assert!(world.run_until(60 * SECOND, |world| !world.offered().contains(&lost)));
    });
}

#[test]
fn a_minimum_applies_to_instances_whose_token_is_deleted() {
    each_seed(1, |algorithm, seed| {
        let mut world = with_minimum(algorithm, seed, false);
        for node in CLIENTS {
            let check = json!({"HTTP": format!("http://{}", address(node)), "Interval": "1s"});
            let body = json!({"Name": "web", "Address": format!("10.9.0.{node}"), "Port": 80, "Check": check});
            world.put_as("web", node, "/v1/agent/service/register", &body.to_string());
        }
        world.run(10 * SECOND);
        world.delete_token(Token::of_service("web"));
        for (endpoint, offered) in
            [(Endpoint::Open, 6), (Endpoint::Status(503), 3), (Endpoint::Refuses, 0), (Endpoint::Open, 6)]
        {
            CLIENTS.for_each(|node| world.serve_web(node, endpoint));
            world.run(15 * SECOND);
            assert_eq!(world.resolve(CLIENTS.start, "web").0, Some(offered), "{endpoint:?}");
        }
    });
}
