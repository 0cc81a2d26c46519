//! The balancers of two callers, whose reports go to the leader of a simulated cluster.

use super::body;
use crate::balancer::{Address, Balancer, Fault, Instance, MemberId, Outcome};
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_consensus::Algorithm;
use lictor_sim::{SECOND, Setup, World};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const GOOD: Outcome = Outcome::Success(Duration::from_millis(20));
const BAD: Outcome = Outcome::Failure(Fault::Status(500));
const SLOW: Outcome = Outcome::Abandoned(Duration::from_secs(1));

#[derive(Clone, Copy, Debug)]
struct Scenario {
    seed: u64,
    instances: u16,
    /// Of the callers. The instances are spread over three.
    zone: &'static str,
    /// The requests of each caller in a second.
    rate: u64,
}

fn scenarios(rates: &[u64]) -> Vec<Scenario> {
    let seeds = std::env::var("LICTOR_SEEDS").map_or(2, |count| count.parse().unwrap());
    let mut all = Vec::new();
    for seed in 0..seeds {
        for (instances, zone) in [(3, ""), (3, "z0"), (6, ""), (6, "z0")] {
            all.extend(rates.iter().map(|&rate| Scenario { seed, instances, zone, rate }));
        }
    }
    all
}

fn put(world: &mut World, node: usize, path: &str, body: &Value) {
    assert_eq!(world.answer(node, Method::Put, path, &body.to_string(), 10 * SECOND).unwrap().status, 200);
}

impl Scenario {
    fn cluster(self) -> World {
        let mut world = World::started(Setup::new(Algorithm::Raft, self.seed, 1, 2));
        world.run(20 * SECOND);
        let defaults = json!({"Kind": "service-defaults", "Name": "web", "Meta": {"lictor-reporters": "api"}});
        put(&mut world, 0, "/v1/config", &defaults);
        for port in 1..=self.instances {
            let node =
                json!({"Node": format!("web{port}"), "Address": "h", "Service": {"Service": "web", "Port": port}});
            put(&mut world, 0, "/v1/catalog/register", &node);
        }
        world
    }

    fn balancer(self, caller: u64) -> Balancer<u16> {
        let instance = |port| {
            let address = Address { host: "h".to_owned(), port };
            Instance { address, weight: 1, zone: format!("z{}", port % 3), slow_start: None }
        };
        let mut balancer = Balancer::new(Duration::ZERO, Rng::new(self.seed * 2 + caller));
        balancer.set_zone(self.zone);
        balancer.update(Instant::BOOT, (1..=self.instances).map(instance).collect(), |address| address.port);
        balancer
    }

    /// The port of the first instance that is removed. `outcome` gets a request's number and port, so both callers have the
    /// same bursts at the same time.
    fn first_removal(self, seconds: u64, outcome: impl Fn(u64, u16) -> Outcome) -> Option<u16> {
        let mut world = self.cluster();
        let mut callers = [0, 1].map(|caller| (self.balancer(caller), BTreeMap::<_, (MemberId, Outcome)>::new()));
        for number in 0..seconds * self.rate {
            let now = Instant::BOOT + Duration::from_nanos(number * SECOND / self.rate);
            for (balancer, pending) in &mut callers {
                for ((end, _), (id, outcome)) in pending.extract_if(..(now, number), |_, _| true) {
                    balancer.report(end, id, outcome);
                    balancer.release(id);
                }
                let (id, &port) = balancer.pick(now, &[]).unwrap();
                let outcome = outcome(number, port);
                let latency = match outcome {
                    Outcome::Success(latency) | Outcome::Abandoned(latency) => latency,
                    _ => Duration::ZERO,
                };
                pending.insert((now + latency, number), (id, outcome));
            }
            if number % self.rate > 0 {
                continue;
            }
            for (node, (balancer, _)) in (1..).zip(&callers) {
                let results = balancer.results(now);
                if !results.is_empty() {
                    put(&mut world, node, "/v1/health/reports", &body("web", &results));
                }
            }
            world.run(SECOND);
            if let Some(removed) = world.process(0).unwrap().view.store.removed_by_callers().next() {
                return Some(removed.port);
            }
        }
        None
    }
}

#[test]
fn bursts_remove_none_of_instances_that_behave_alike() {
    const SECONDS: u64 = 200;
    for scenario @ Scenario { seed, rate, .. } in scenarios(&[1, 4, 10, 100, 1000]) {
        let mut rng = Rng::new(seed ^ rate);
        let mut requests = Vec::new();
        while (requests.len() as u64) < SECONDS * rate {
            // A burst is hardest to tell from a fault if it begins as an ejection ends.
            let pause = [5 * rate - rng.below(3), 10 * rate, rng.below(30 * rate)][rng.below(3) as usize];
            requests.extend((0..pause).map(|_| GOOD));
            let length = [5, rng.below(30), rng.below(8 * rate)][rng.below(3) as usize];
            let outcome = [BAD, SLOW][rng.below(2) as usize];
            requests.extend((0..length).map(|_| outcome));
        }
        assert_eq!(scenario.first_removal(SECONDS, |number, _| requests[number as usize]), None, "{scenario:?}");
    }
}

#[test]
fn a_steady_share_of_bad_requests_removes_nothing() {
    for scenario in scenarios(&[1, 100]) {
        for (outcome, percent) in [(BAD, 30), (BAD, 70), (SLOW, 10), (SLOW, 50)] {
            let mut rng = Rng::new(scenario.seed);
            let requests =
                Vec::from_iter((0..100 * scenario.rate).map(|_| if rng.below(100) < percent { outcome } else { GOOD }));
            let removed = scenario.first_removal(100, |number, _| requests[number as usize]);
            assert_eq!(removed, None, "{scenario:?}, {percent} % of {outcome:?}");
        }
    }
}

#[test]
fn an_instance_that_alone_fails_or_hangs_is_removed_within_30_seconds() {
    for scenario in scenarios(&[10, 1000]) {
        for fault in [BAD, SLOW] {
            let outcome = |number, port| if port == 3 && number > 10 * scenario.rate { fault } else { GOOD };
            assert_eq!(scenario.first_removal(10 + 30, outcome), Some(3), "{scenario:?}, {fault:?}");
        }
    }
}

#[test]
fn an_instance_that_does_not_recover_from_a_common_outage_is_removed() {
    for scenario in scenarios(&[10]) {
        let outcome = |number, port| if port == 3 || number < 30 * scenario.rate { BAD } else { GOOD };
        assert_eq!(scenario.first_removal(30 + 60, outcome), Some(3), "{scenario:?}");
    }
}
