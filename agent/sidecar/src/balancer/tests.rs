//! The policy against simulated instances, with seeded randomness.

use super::*;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const SEEDS: std::ops::Range<u64> = 0..10;

fn instance(port: u16) -> Instance {
    Instance { address: Address { host: "h".to_owned(), port }, weight: 1, zone: String::new(), slow_start: None }
}

/// Instances are named by their ports, from 0.
struct Simulation {
    balancer: Balancer<u16>,
    now: Instant,
    rng: Rng,
}

impl Simulation {
    fn new(seed: u64, instances: impl IntoIterator<Item = Instance>) -> Self {
        let balancer = Balancer::new(Duration::ZERO, Rng::new(seed));
        let mut simulation = Self { balancer, now: Instant(0) + 100 * SECOND, rng: Rng::new(!seed) };
        simulation.update(instances);
        simulation
    }

    fn update(&mut self, instances: impl IntoIterator<Item = Instance>) {
        self.balancer.update(self.now, instances.into_iter().collect(), |address| address.port);
    }

    /// Sends requests at a fixed rate, and returns each port's share. `latency` is the mean, or `None` for a failure.
    fn run(&mut self, rate: u32, seconds: u32, latency: impl Fn(u16) -> Option<Duration>) -> [f64; 10] {
        let mut shares = [0.0; 10];
        let mut pending = BinaryHeap::<Reverse<(Instant, MemberId, Option<Duration>)>>::new();
        for sent in 0.. {
            self.now = self.now + SECOND / rate;
            while let Some(&Reverse((end, id, latency))) = pending.peek().filter(|Reverse((end, ..))| *end <= self.now)
            {
                pending.pop();
                self.balancer.report(end, id, latency.map_or(Outcome::Failure(Fault::Broken), Outcome::Success));
                self.balancer.release(id);
            }
            if sent < rate * seconds {
                let (id, &port) = self.balancer.pick(self.now, &[]).unwrap();
                shares[usize::from(port)] += 1.0 / f64::from(rate * seconds);
                let latency = latency(port).map(|mean| mean / 2 + self.rng.span(mean));
                pending.push(Reverse((self.now + latency.unwrap_or_default(), id, latency)));
            } else if pending.is_empty() {
                break;
            }
        }
        shares
    }
}

#[track_caller]
fn assert_near(share: f64, expected: f64) {
    assert!((share - expected).abs() < 0.04, "{share} instead of {expected}");
}

#[test]
fn instances_get_traffic_by_weight() {
    for seed in SEEDS {
        for latency in [MS / 5, 100 * MS] {
            let mut simulation =
                Simulation::new(seed, [instance(0), instance(1), Instance { weight: 2, ..instance(2) }]);
            let shares = simulation.run(1000, 5, |_| Some(latency));
            [0.25, 0.25, 0.5].into_iter().zip(shares).for_each(|(expected, share)| assert_near(share, expected));
        }
    }
}

fn weighted(seed: u64, weights: &[u16]) -> Simulation {
    Simulation::new(seed, (0..).zip(weights).map(|(port, weight)| Instance { weight: *weight, ..instance(port) }))
}

#[test]
fn a_lighter_instance_gets_only_its_share_however_fast_it_is() {
    for seed in SEEDS {
        for (weights, share) in [(&[1, 9][..], 0.1), (&[1, 9, 9], 1.0 / 19.0), (&[1, 1, 8], 0.1)] {
            for (rate, latency) in [(20, 20 * MS), (1000, 20 * MS), (200, SECOND)] {
                let latency = |port| Some(if port == 0 { MS / 10 } else { latency });
                let shares = weighted(seed, weights).run(rate, 20_000 / rate, latency);
                assert!((shares[0] - share).abs() < 0.015, "seed {seed}, {weights:?} at {rate}/s: {shares:?}");
            }
        }
    }
}

#[test]
fn slow_hanging_and_failing_instances_are_avoided_whatever_their_weight() {
    for seed in SEEDS {
        for (weights, latency) in [
            (&[1, 9][..], Some(800 * MS)),
            (&[9, 9, 1], Some(800 * MS)),
            (&[4, 2, 2], Some(800 * MS)),
            (&[9, 1], Some(800 * MS)),
            (&[2, 1], Some(800 * MS)),
            (&[9, 1], Some(600 * SECOND)),
            (&[9, 1], None),
        ] {
            let mut simulation = weighted(seed, weights);
            simulation.run(200, 2, |_| Some(5 * MS));
            let shares = simulation.run(200, 30, |port| if port == 0 { latency } else { Some(5 * MS) });
            assert!(shares[0] < 0.03, "seed {seed}, {weights:?}, {latency:?}: {shares:?}");
        }
    }
}

#[test]
fn a_slow_instance_is_avoided_until_it_recovers() {
    for seed in SEEDS {
        for (rate, fast, slow) in [(1000, MS / 2, 10 * MS), (1000, 20 * MS, 200 * MS), (50, MS, 100 * MS)] {
            let mut simulation = Simulation::new(seed, (0..10).map(instance));
            simulation.run(rate, 2, |_| Some(fast));
            let shares = simulation.run(rate, 20, |port| Some(if port == 3 { slow } else { fast }));
            assert!(shares[3] <= 0.03, "seed {seed}, {rate}/s, {slow:?}: {shares:?}");
            simulation.run(rate, 4, |_| Some(fast));
            assert_near(simulation.run(rate, 20, |_| Some(fast))[3], 0.1);
        }
    }
}

#[test]
fn an_instance_that_does_not_respond_collects_few_requests() {
    for seed in SEEDS {
        let shares = Simulation::new(seed, (0..3).map(instance)).run(1000, 5, |port| match port {
            0 => Some(60 * SECOND),
            _ => Some(MS),
        });
        assert!(shares[0] < 0.002, "{shares:?}");
    }
}

#[test]
fn when_all_are_slow_none_is_ejected() {
    let mut simulation = Simulation::new(1, (0..4).map(instance));
    let shares = simulation.run(1000, 5, |_| Some(500 * MS));
    shares[..4].iter().for_each(|share| assert_near(*share, 0.25));
    assert_eq!(simulation.balancer.ejected(simulation.now), 0);
}

#[test]
fn a_failing_instance_is_ejected_for_longer_each_time_and_returns() {
    for seed in SEEDS {
        let mut simulation = Simulation::new(seed, (0..3).map(instance));
        let shares = simulation.run(100, 30, |port| (port != 0).then_some(MS));
        assert_eq!((shares[0] * 3000.0).round(), 15.0, "five failures each at 0 s, 5 s and 15 s");
        simulation.run(100, 10, |_| Some(MS));
        assert_near(simulation.run(100, 30, |_| Some(MS))[0], 1.0 / 3.0);
    }
}

#[test]
fn at_most_half_are_ejected() {
    for seed in SEEDS {
        let mut simulation = Simulation::new(seed, (0..9).map(instance));
        simulation.run(1000, 1, |_| None);
        for count in (1..=9).rev() {
            simulation.update((0..count).map(instance));
            assert!(simulation.balancer.ejected(simulation.now) <= usize::from(count / 2));
            simulation.run(1000, 1, |_| None);
            // An ejection may just have ended, and the next one takes five failures.
            let Simulation { balancer, now, .. } = &mut simulation;
            for number in 0..5 * count {
                balancer.report(*now, MemberId((number % count).into()), Outcome::Failure(Fault::Broken));
            }
            assert_eq!(balancer.ejected(*now), usize::from(count / 2));
        }
    }
}

#[test]
fn the_own_zone_comes_first_and_ejected_instances_last() {
    let zoned = |port, zone: &str| Instance { zone: zone.to_owned(), ..instance(port) };
    let mut simulation = Simulation::new(1, [zoned(0, "a"), zoned(1, "a"), zoned(2, "b"), zoned(3, "")]);
    simulation.balancer.set_zone("a");
    let shares = simulation.run(1000, 1, |_| Some(MS));
    assert_eq!(shares[2] + shares[3], 0.0);

    simulation.run(1000, 1, |port| (port != 0).then_some(MS));
    let mut tried = Vec::new();
    let mut order = Vec::new();
    while let Some((id, &port)) = simulation.balancer.pick(simulation.now, &tried) {
        tried.push(id);
        order.push(port);
    }
    assert!(order == [1, 2, 3, 0] || order == [1, 3, 2, 0], "{order:?}");
    assert_eq!(simulation.balancer.pick(simulation.now, &[]).unwrap().1, &1, "a retry does not affect other picks");
}

#[test]
fn a_new_instance_ramps_up() {
    for seed in SEEDS {
        for latency in [MS / 5, 20 * MS] {
            let ramping = |port| Instance { slow_start: Some(20 * SECOND), ..instance(port) };
            let mut simulation = Simulation::new(seed, [ramping(0)]);
            simulation.update([ramping(0), ramping(1)]);
            let mut share = |seconds| simulation.run(1000, seconds, |_| Some(latency))[1];
            assert_near(share(2), 0.1 / 1.1);
            assert_near(share(16), 0.32);
            share(2);
            assert_near(share(2), 0.5);
        }
    }
}

#[test]
fn an_outcome_of_a_removed_instance_does_not_reach_its_successor() {
    let mut simulation = Simulation::new(1, [instance(0)]);
    let (old, _) = simulation.balancer.pick(simulation.now, &[]).unwrap();
    simulation.update([]);
    assert!(simulation.balancer.pick(simulation.now, &[]).is_none());
    simulation.update([instance(0), instance(0), instance(1)]);
    assert_eq!(simulation.balancer.values().len(), 2, "an address is listed once");
    assert!((0..10).all(|_| !simulation.balancer.report(simulation.now, old, Outcome::Failure(Fault::Broken))));
    simulation.balancer.release(old);
}

#[test]
fn retries_add_a_fifth_to_the_load_of_a_failing_service() {
    let mut budget = RetryBudget::new(Instant(0));
    let mut retries = 0;
    for request in 1..=10_000 {
        budget.deposit(Instant(0) + MS * request);
        while budget.allows_retry() {
            budget.withdraw();
            retries += 1;
        }
    }
    assert!((2199..=2200).contains(&retries), "100 at first, 20 %, and 10 a second: {retries}");
}

#[test]
fn quick_errors_earn_no_traffic_and_hangs_eject() {
    for (outcome, range) in [
        (Outcome::Error, 450..560),
        (Outcome::Inconclusive, 450..560),
        (Outcome::Abandoned(SECOND), 1..4),
        (Outcome::Abandoned(150 * MS), 5..10),
    ] {
        let Simulation { mut balancer, now, .. } = Simulation::new(1, (0..2).map(instance));
        let mut count = 0;
        for _ in 0..1000 {
            // The healthy instance stays busy.
            let (id, &port) = balancer.pick(now, &[]).unwrap();
            balancer.report(now, id, if port == 0 { Outcome::Success(50 * MS) } else { outcome });
            if port == 1 {
                count += 1;
                balancer.release(id);
            }
        }
        assert!(range.contains(&count), "{outcome:?}: {count}");
    }
}

#[test]
fn endless_streams_and_past_outages_eject_nothing() {
    let Simulation { mut balancer, mut now, .. } = Simulation::new(1, (0..2).map(instance));
    // Both fail, and only one can be ejected.
    (0..20).for_each(|number| _ = balancer.report(now, MemberId(number % 2), Outcome::Failure(Fault::Broken)));
    for (outcome, pause) in
        [(Outcome::Stalled(SECOND), 10 * SECOND), (Outcome::Failure(Fault::Broken), 2 * OUTCOME_LIFETIME)]
    {
        for _ in 0..10 {
            now = now + pause;
            assert!(!balancer.report(now, MemberId(1), Outcome::Started(MS)));
            assert!(!balancer.report(now, MemberId(1), outcome));
        }
    }
}

#[test]
fn results_have_only_counts_from_after_the_first_ejection() {
    let counts = |simulation: &Simulation| {
        let results = simulation.balancer.results(simulation.now);
        Vec::from_iter(results.iter().map(|(address, results)| (address.port, results.successes, results.failures)))
    };
    for seed in SEEDS {
        let mut simulation = Simulation::new(seed, (0..3).map(instance));
        simulation.run(100, 20, |_| Some(MS));
        simulation.run(100, 4, |port| (port != 1).then_some(MS));
        assert_eq!(counts(&simulation), []);
        simulation.run(100, 5, |port| (port != 1).then_some(MS));
        assert!(matches!(counts(&simulation)[..], [(1, 0, 5), (0, 20..150, 0), (2, 20..150, 0)]));
        simulation.run(100, 15, |_| None);
        assert!(matches!(counts(&simulation)[..], [(0, 0, 5..), (1, 0, 5..), (2, 0, 5..)]));
        simulation.run(100, 1, |_| Some(MS));
        assert_eq!(counts(&simulation), []);
    }
}

#[test]
fn a_restart_of_a_few_seconds_is_not_reported() {
    let mut simulation = Simulation::new(1, (0..3).map(instance));
    for second in 0..60 {
        simulation.run(100, 1, |port| (port != second / 20 || second % 20 >= 4).then_some(MS));
        assert_eq!(simulation.balancer.results(simulation.now), []);
    }
}

#[test]
fn streams_that_start_and_then_fail_are_reported() {
    let Simulation { mut balancer, mut now, .. } = Simulation::new(1, (0..3).map(instance));
    for _ in 0..1000 {
        now = now + 10 * MS;
        let (id, &port) = balancer.pick(now, &[]).unwrap();
        balancer.report(now, id, Outcome::Started(MS));
        balancer.report_end(
            now,
            id,
            if port == 0 { Outcome::Failure(Fault::Grpc("INTERNAL")) } else { Outcome::Finished },
        );
        balancer.release(id);
    }
    assert_eq!(
        Vec::from_iter(balancer.results(now).iter().map(|(_, results)| results.successes > 0)),
        [false, true, true]
    );
}

#[test]
fn concurrent_or_alternating_bad_requests_fail_no_trial() {
    const BAD: Outcome = Outcome::Failure(Fault::Status(500));
    for seed in SEEDS {
        for (outcomes, pause) in [([BAD, BAD], Duration::ZERO), ([BAD, Outcome::Success(MS)], 100 * MS)] {
            let mut simulation =
                Simulation::new(seed, (0..3).map(|port| Instance { zone: port.to_string(), ..instance(port) }));
            simulation.balancer.set_zone("0");
            simulation.run(5, 1, |_| None);
            simulation.run(10, 4, |_| Some(MS));
            let Simulation { mut balancer, mut now, .. } = simulation;
            now = now + SECOND;
            let mut attempts = Vec::new();
            for outcome in outcomes.repeat(5) {
                now = now + pause;
                attempts.push((balancer.pick(now, &[]).unwrap().0, outcome));
            }
            // The own zone responds first.
            attempts.sort_by_key(|(id, _)| *id);
            for (id, outcome) in attempts {
                balancer.report(now, id, outcome);
                assert_eq!(balancer.results(now), []);
            }
        }
    }
}
