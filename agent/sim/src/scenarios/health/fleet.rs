//! Dead machines, killed instances, a failing dependency, deploys and lost monitors, in any order.

use super::*;
use std::collections::BTreeMap;

const DEPENDENCY: &str = "10.8.0.2:5432";

struct Fleet {
    world: World,
    /// The ID of the running instance on each machine, and the kind of its check.
    instances: BTreeMap<usize, (String, u64)>,
    /// The machine of every instance so far, by the instance's ID.
    machines: BTreeMap<String, usize>,
    is_in_outage: bool,
    has_monitors: bool,
}

impl Fleet {
    /// An agent that has just started cannot resolve tokens yet.
    fn try_put(&mut self, node: usize, path: &str, body: &str) -> bool {
        self.world.answer(node, Method::Put, path, body, 20 * SECOND).is_some_and(|reply| reply.status == 200)
    }

    fn put(&mut self, node: usize, path: &str, body: &str) {
        for _ in 0..30 {
            if self.try_put(node, path, body) {
                return;
            }
            self.world.run(SECOND);
        }
        panic!("{path} is refused");
    }

    fn is_live(&self, node: usize) -> bool {
        self.instances.contains_key(&node) && self.world.process(node).is_some()
    }

    fn deploy(&mut self, node: usize, kind: u64) {
        if let Some((id, _)) = self.instances.remove(&node) {
            self.put(node, &format!("/v1/agent/service/deregister/{id}"), "");
        }
        let id = format!("web{}", self.machines.len());
        self.machines.insert(id.clone(), node);
        let mut check = match kind {
            0 => json!({"HTTP": format!("http://{}", address(node)), "Interval": "2s"}),
            1 => json!({"TCP": DEPENDENCY, "Interval": "2s"}),
            _ => json!({"TTL": "10s"}),
        };
        check["DeregisterCriticalServiceAfter"] = json!("1m");
        let body = json!({"Name": "web", "ID": id, "Address": format!("10.9.0.{node}"), "Port": 80, "Check": check});
        self.instances.insert(node, (id, kind));
        self.set_endpoints();
        self.put(node, "/v1/agent/service/register", &body.to_string());
    }

    fn set_endpoints(&mut self) {
        let dependency = if self.is_in_outage { Endpoint::Refuses } else { Endpoint::Open };
        self.world.net.endpoints.insert(DEPENDENCY.to_owned(), dependency);
        for node in CLIENTS {
            let running = Endpoint::Status(if self.is_in_outage { 503 } else { 200 });
            let endpoint = if self.instances.contains_key(&node) { running } else { Endpoint::Refuses };
            self.world.serve_web(node, endpoint);
            self.world.net.endpoints.insert(address(node), endpoint);
        }
        for server in 0..3 {
            if self.has_monitors {
                self.world
                    .monitor(server, |to| CLIENTS.into_iter().any(|node| self.is_live(node) && address(node) == to));
            } else if let Some(process) = self.world.process(server) {
                process.host.state.monitoring().configure(MonitorConfig::default());
            }
        }
    }

    /// Runs for at least `seconds`, and until the catalog satisfies `is_settled`.
    fn settle(&mut self, seconds: u32, is_settled: impl Fn(&Self) -> bool) {
        for elapsed in (0..240).step_by(2) {
            if elapsed >= seconds && is_settled(self) {
                return;
            }
            self.set_endpoints();
            for (node, (id, kind)) in self.instances.clone() {
                if kind == 2 && self.is_live(node) {
                    let status = if self.is_in_outage { "fail" } else { "pass" };
                    self.try_put(node, &format!("/v1/agent/check/{status}/service:{id}"), "");
                }
            }
            self.world.run(2 * SECOND);
        }
        panic!(
            "{:?} are offered, {:?} of {:?} are live, outage: {}",
            self.offered(),
            self.live(),
            self.instances,
            self.is_in_outage
        );
    }

    fn offered(&self) -> Vec<(String, bool)> {
        let all = query::instances(self.world.newest_store(), "web");
        let usable = all.filter(|instance| instance.status() == Status::Passing || instance.is_retained());
        usable.map(|instance| (instance.service.id.to_string(), instance.is_retained())).collect()
    }

    fn live(&self) -> Vec<&str> {
        self.instances.iter().filter(|(node, _)| self.is_live(**node)).map(|(_, (id, _))| &**id).collect()
    }

    /// Whether live instances fill the minimum, and beyond them only those on dead machines are retained.
    fn offers_the_best(&self) -> bool {
        let live = self.live();
        let (good, bad): (Vec<_>, Vec<_>) = self.offered().into_iter().partition(|(id, _)| live.contains(&&**id));
        let minimum = query::instances(self.world.newest_store(), "web").count().div_ceil(2);
        let is_unseen = |id: &String| self.world.process(self.machines[id]).is_none();
        good.len() == if self.is_in_outage { minimum.min(live.len()) } else { live.len() }
            && good.iter().all(|(_, is_retained)| *is_retained == self.is_in_outage)
            && bad.iter().all(|(id, is_retained)| *is_retained && is_unseen(id) && good.len() == live.len())
    }
}

#[test]
fn live_instances_are_retained_first_and_the_tables_return_to_the_fleet() {
    each_seed(2, |algorithm, seed| {
        let mut rng = Rng::new(seed);
        let world = with_minimum(algorithm, seed, false);
        let mut fleet = Fleet {
            world,
            instances: BTreeMap::new(),
            machines: BTreeMap::new(),
            is_in_outage: false,
            has_monitors: false,
        };
        let kinds = [0, 1, 2, 0, 2, rng.below(3)];
        CLIENTS.zip(kinds).for_each(|(node, kind)| fleet.deploy(node, kind));
        fleet.settle(4, Fleet::offers_the_best);
        for _ in 0..5 {
            fleet.is_in_outage = rng.below(4) > 0;
            fleet.has_monitors = rng.below(2) > 0;
            fleet.settle(0, Fleet::offers_the_best);
            fleet.world.disturb_servers(&mut rng);
            for _ in 0..3 {
                let node = CLIENTS.start + rng.below(6) as usize;
                // Nothing would notice the end of a program whose only check is of its dependency.
                let is_watched = fleet.instances.get(&node).is_some_and(|(_, kind)| *kind != 1);
                match rng.below(3) {
                    _ if fleet.world.process(node).is_none() => fleet.world.start(node),
                    0 if fleet.live().len() > 2 => fleet.world.crash(node, true),
                    1 if fleet.live().len() > 2 && is_watched => drop(fleet.instances.remove(&node)),
                    _ if fleet.instances.contains_key(&node) && fleet.offers_the_best() => {
                        fleet.deploy(node, rng.below(3))
                    }
                    _ => {}
                }
            }
            fleet.settle(6, |_| true);
            fleet.world.net.heal();
            fleet.settle(10, Fleet::offers_the_best);
        }
        fleet.is_in_outage = false;
        for node in CLIENTS {
            if fleet.world.process(node).is_none() {
                fleet.world.start(node);
            }
        }
        fleet.settle(0, |fleet| {
            let store = fleet.world.newest_store();
            let count = fleet.live().len();
            let with_rows = store.nodes().filter(|node| store.has_minimum_on(&node.name)).count();
            fleet.offers_the_best() && [query::instances(store, "web").count(), with_rows] == [count; 2]
        });
    });
}
