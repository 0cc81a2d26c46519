//! Reports of callers, which are lost at random while leaders fail.

use super::{CLIENTS, address, cluster};
use crate::production::Token;
use crate::scenarios::network::each_seed;
use crate::{SECOND, World};
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use serde_json::{Value, json};

/// A caller's node, the service of its token, and how many of its ten requests fail at the instance on each node.
type Caller = (usize, &'static str, fn(usize) -> u32);

impl World {
    fn configure_web(&mut self, meta: Value) {
        self.manage(
            Method::Put,
            "/v1/config",
            &json!({"Kind": "service-defaults", "Name": "web", "Meta": meta}).to_string(),
        );
    }

    /// Runs until `is_done`, and returns whether that came. Each caller reports on the offered instances while one fails.
    fn report(&mut self, rng: &mut Rng, callers: &[Caller], seconds: u64, is_done: impl Fn(usize) -> bool) -> bool {
        for _ in 0..seconds / 2 {
            let offered = self.offered();
            let instances = || CLIENTS.filter(|node| offered.contains(&address(*node)));
            for (node, service, failures) in callers {
                let results = |to| json!({"Address": format!("10.9.0.{to}"), "Port": 80, "Successes": 10 - failures(to), "Failures": failures(to), "Reason": "status 500"});
                let body = json!({"Service": "web", "Instances": Vec::from_iter(instances().map(results))});
                if instances().any(|to| failures(to) == 10) && rng.below(4) > 0 {
                    let target = format!("/v1/health/reports?token={}", Token::of_service(service).secret());
                    self.call(*node, Method::Put, &target, &body.to_string());
                }
            }
            if self.run_until(2 * SECOND, |world| is_done(world.offered().len())) {
                return true;
            }
        }
        false
    }

    fn troubles(&mut self) -> String {
        String::from_utf8_lossy(&self.read(3, Token::Management, "/v1/health/troubles", "").body).into_owned()
    }
}

fn last_fails(node: usize) -> u32 {
    if node == 8 { 10 } else { 0 }
}

#[test]
fn only_a_majority_of_served_and_listed_callers_removes_and_only_a_third() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, false);
        let mut rng = Rng::new(seed);
        let minimum = [1, 5][seed as usize % 2];
        let floor = minimum.max(4);
        world.configure_web(json!({"lictor-reporters": "db", "lictor-min-available": minimum.to_string()}));
        let session = world.answer(
            8,
            Method::Put,
            &format!("/v1/session/create?token={}", Token::Management.secret()),
            "",
            10 * SECOND,
        );
        assert_eq!(session.unwrap().status, 200);

        // Broken networks, bad requests, unlisted tokens, and one node that is right.
        let everywhere: fn(usize) -> u32 = |_| 10;
        let often: fn(usize) -> u32 = |node| last_fails(node).max(3);
        let innocent: [Caller; 8] = [
            (0, "db", everywhere),
            (3, "db", |node| if node == 3 { 0 } else { 10 }),
            (4, "db", often),
            (5, "db", often),
            (6, "web", last_fails),
            (7, "web", last_fails),
            (8, "db", last_fails),
            (8, "db", last_fails),
        ];
        assert!(!world.report(&mut rng, &innocent, 8, |count| count < 6));
        assert!(world.troubles().contains("fails for"), "{}", world.troubles());
        world.disturb_servers(&mut rng);
        assert!(!world.report(&mut rng, &innocent, 12, |count| count < 6));

        let half: fn(usize) -> u32 = |node| if node > 5 { 10 } else { 0 };
        let callers = [(3, "db", half), (4, "db", half), (5, "db", half), (6, "db", everywhere)];
        world.disturb_servers(&mut rng);
        assert!(world.report(&mut rng, &callers, 30, |count| count == floor), "{}", world.troubles());
        for _ in 0..3 {
            world.disturb_servers(&mut rng);
            assert!(!world.report(&mut rng, &callers, 12, |count| count < floor));
            assert!((3..6).all(|node| world.offered().contains(&address(node))));
        }
        world.net.heal();
        assert!(world.report(&mut rng, &callers, 30, |count| count == floor));
        assert_eq!(world.newest_store().sizes().sessions, 1);

        // The last votes may still remove an instance.
        world.run(20 * SECOND);
        assert!(world.run_until(150 * SECOND, |world| world.offered().len() == 6));
        world.run(SECOND);
        world.assert_steady();
        assert!(!world.troubles().contains("aller"), "{}", world.troubles());
    });
}

#[test]
fn a_removal_needs_the_setting_doubles_and_ends_when_other_instances_fail() {
    let mut world = cluster(lictor_consensus::Algorithm::Raft, 1, false);
    let rng = &mut Rng::new(1);
    let callers: [Caller; 2] = [(3, "db", last_fails), (4, "db", last_fails)];
    world.configure_web(json!({}));
    assert!(!world.report(rng, &callers, 10, |count| count < 6));
    let expected =
        "fails for 2 of 2 reporting nodes: status 500 (10 of 10 requests failed); it stays, as the service has no";
    assert!(world.troubles().contains(expected), "{}", world.troubles());

    world.configure_web(json!({"lictor-reporters": "api, db"}));
    for expected in [30, 60, 120, 240, 300] {
        assert!(world.report(rng, &callers, 30, |count| count == 5));
        let removed = world.now;
        assert!(world.report(rng, &callers, 400, |count| count == 6));
        // The leader's clock drifts.
        let length = world.now - removed;
        assert!(length.abs_diff(expected * SECOND) < 2 * SECOND, "{length} instead of {expected} s");
    }
    assert!(world.report(rng, &callers, 30, |count| count == 5));
    assert!(!world.newest_store().has_had_monitors());
    // Its agent must neither remove the verdict, nor need it to come back.
    world.crash(8, false);
    world.start(8);
    assert!(!world.run_until(20 * SECOND, |world| world.offered().contains(&address(8))));
    let listed = world.read(3, Token::Management, "/v1/health/reports?service=web", "").body;
    assert!(String::from_utf8_lossy(&listed).contains("is removed for another 2"), "{listed:?}");
    (3..8).for_each(|node| world.serve_web(node, crate::net::Endpoint::Status(500)));
    assert!(world.run_until(10 * SECOND, |world| world.offered() == [address(8)]));
}

#[test]
fn votes_and_removals_do_not_outlive_a_restart_or_a_move_of_their_instance() {
    let mut world = cluster(lictor_consensus::Algorithm::Raft, 1, false);
    let rng = &mut Rng::new(1);
    let callers: [Caller; 2] = [(3, "db", last_fails), (4, "db", last_fails)];
    world.configure_web(json!({"lictor-reporters": "db"}));
    assert!(!world.report(rng, &callers[..1], 6, |count| count < 6));
    for (endpoint, count) in [(crate::net::Endpoint::Refuses, 5), (crate::net::Endpoint::Open, 6)] {
        world.serve_web(8, endpoint);
        assert!(world.run_until(3 * SECOND, |world| world.offered().len() == count));
        world.run(SECOND);
    }
    assert!(!world.report(rng, &callers[1..], 6, |count| count < 6));

    assert!(world.report(rng, &callers, 10, |count| count == 5));
    world.run(SECOND);
    let moved = json!({"Name": "web", "Address": "10.9.0.8", "Port": 81}).to_string();
    world.answer(8, Method::Put, "/v1/agent/service/register", &moved, 10 * SECOND).unwrap();
    assert!(world.run_until(3 * SECOND, |world| world.offered().len() == 6));
}
