//! When the feature level rises after an upgrade. A server stands for the previous release by announcing its level.

use crate::scenarios::network::each_seed;
use crate::{SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_catalog::Command;
use lictor_catalog::command::FEATURE_LEVEL;
use lictor_consensus::Algorithm;
use serde_json::{Value, json};

const PREVIOUS: u32 = 17;
/// The level of a release before the previous one.
const OUTDATED: u32 = 16;
const HOUR: u64 = 3600 * SECOND;
const SERVERS: [usize; 3] = [0, 1, 2];
const CLIENT: usize = 3;

fn cluster(algorithm: Algorithm, seed: u64, level: Option<u32>) -> World {
    // With the usual drift, the day of one server is minutes longer than that of another.
    let mut world = World::new(Setup { drift: 100_000, ..Setup::new(algorithm, seed, SERVERS.len(), 1) });
    for node in 0..world.nodes.len() {
        world.nodes[node].level = level;
        world.start(node);
    }
    world.run(20 * SECOND);
    world
}

fn restart(world: &mut World, server: usize, level: Option<u32>) {
    world.crash(server, true);
    world.nodes[server].level = level;
    world.start(server);
    world.run(10 * SECOND);
}

fn upgraded(algorithm: Algorithm, seed: u64) -> World {
    let mut world = cluster(algorithm, seed, Some(PREVIOUS));
    for server in SERVERS {
        restart(&mut world, server, None);
    }
    world
}

/// Only the last minutes are simulated.
fn wait(world: &mut World, span: u64) {
    (0..world.nodes.len()).for_each(|node| world.pause(node, span));
    world.run(span + 150 * SECOND);
}

fn request(world: &mut World, method: Method, order: &str) -> Result<Value, String> {
    let target = format!("/v1/operator/upgrade{order}");
    let reply = world.answer(CLIENT, method, &target, "", 20 * SECOND).expect("a response");
    serde_json::from_slice(&reply.body).map_err(|_no_json| String::from_utf8_lossy(&reply.body).into_owned())
}

fn level(world: &mut World) -> Value {
    request(world, Method::Get, "").unwrap()["FeatureLevel"].clone()
}

/// Whether a write of this key is acknowledged.
fn writes(world: &mut World, key: &str) -> bool {
    let reply = world.answer(CLIENT, Method::Put, &format!("/v1/kv/{key}"), "value", 20 * SECOND);
    reply.is_some_and(|reply| reply.status == 200)
}

fn has_key(world: &World, server: usize, key: &str) -> bool {
    world.process(server).unwrap().view.store.key(key).is_some()
}

/// The troubles that a server knows without a leader.
fn troubles(world: &mut World, server: usize) -> String {
    let reply = world.answer(server, Method::Get, "/v1/health/troubles?stale", "", 20 * SECOND).unwrap();
    String::from_utf8_lossy(&reply.body).into_owned()
}

#[test]
fn a_new_cluster_starts_at_the_highest_level() {
    each_seed(3, |algorithm, seed| {
        let status = request(&mut cluster(algorithm, seed, None), Method::Put, "/hold").unwrap();
        assert_eq!(status["FeatureLevel"], FEATURE_LEVEL);
        assert_eq!([&status["Held"], &status["EarlierReleases"]], [&json!(false), &json!([])]);
    });
}

#[test]
fn the_level_rises_a_day_after_the_last_upgrade() {
    each_seed(1, |algorithm, seed| {
        let mut world = upgraded(algorithm, seed);
        wait(&mut world, 20 * HOUR);
        restart(&mut world, 1, Some(PREVIOUS));
        restart(&mut world, 1, None);
        wait(&mut world, 23 * HOUR);
        let status = request(&mut world, Method::Get, "").unwrap();
        assert_eq!([&status["FeatureLevel"], &status["EarlierReleases"]], [&json!(PREVIOUS), &json!(["0.4.0"])]);
        assert!((3000..3600).contains(&status["RisesInSeconds"].as_u64().unwrap()), "{status}");
        wait(&mut world, HOUR);
        assert_eq!(level(&mut world), FEATURE_LEVEL);
    });
}

#[test]
fn a_hold_outlasts_restarts_and_its_servers_until_the_upgrade_is_finished() {
    each_seed(1, |algorithm, seed| {
        let mut world = upgraded(algorithm, seed);
        assert_eq!(request(&mut world, Method::Put, "/hold").unwrap()["Held"], true);
        for server in SERVERS {
            world.crash(server, true);
        }
        for server in SERVERS {
            world.start(server);
        }
        for server in SERVERS {
            world.run(30 * SECOND);
            world.crash(server, true);
            world.wipe(server);
            world.start(server);
        }
        world.run(30 * SECOND);
        wait(&mut world, 25 * HOUR);
        assert_eq!(level(&mut world), PREVIOUS);
        assert_eq!(request(&mut world, Method::Put, "/finish").unwrap()["FeatureLevel"], FEATURE_LEVEL);
        world.run(SECOND);
        assert_eq!(SERVERS.map(|server| world.nodes[server].hold), [None; 3]);
    });
}

#[test]
fn a_server_of_the_previous_release_keeps_the_level_also_while_it_is_down() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, Some(PREVIOUS));
        restart(&mut world, 0, None);
        restart(&mut world, 1, None);
        world.crash(2, true);
        world.run(30 * SECOND);
        wait(&mut world, 25 * HOUR);
        let refusal = request(&mut world, Method::Put, "/finish").unwrap_err();
        assert!(refusal.contains(&world.nodes[2].name), "{refusal}");
        assert_eq!(level(&mut world), PREVIOUS);
        world.crash(1, true);
        world.run(30 * SECOND);
        assert_eq!(request(&mut world, Method::Get, "?stale").unwrap()["FeatureLevel"], PREVIOUS);
    });
}

#[test]
fn old_data_reaches_the_minimum_level_before_any_other_write_also_with_a_hold() {
    each_seed(3, |algorithm, seed| {
        for hold in [None, Some(OUTDATED)] {
            let mut world = cluster(algorithm, seed, Some(OUTDATED));
            assert!(writes(&mut world, "old"));
            world.run(SECOND);
            for server in SERVERS {
                world.crash(server, true);
            }
            let old_commands = world.logs.commands.len();

            for server in SERVERS {
                world.nodes[server].level = None;
                world.nodes[server].hold = hold;
                world.start(server);
            }
            assert!(writes(&mut world, "new"));
            assert!(matches!(world.logs.commands[old_commands].command, Command::FeatureLevel(PREVIOUS)));

            world.run(20 * SECOND);
            assert!(SERVERS.iter().all(|server| has_key(&world, *server, "old") && has_key(&world, *server, "new")));
            assert_eq!(SERVERS.map(|server| world.nodes[server].hold), [None; 3]);
        }
    });
}

#[test]
fn a_rolling_upgrade_that_skips_a_release_is_reported_and_can_be_undone() {
    each_seed(3, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, Some(OUTDATED));
        restart(&mut world, 0, None);
        assert!(writes(&mut world, "first"));

        restart(&mut world, 1, None);
        assert!(!writes(&mut world, "second"));
        for server in [0, 1] {
            let troubles = troubles(&mut world, server);
            assert!(troubles.contains("0.4.0 first") && troubles.contains("stop all servers"), "{troubles}");
            assert_eq!(world.process(server).unwrap().view.leader, None);
        }

        for server in [1, 0] {
            restart(&mut world, server, Some(OUTDATED));
        }
        assert!(writes(&mut world, "third"));
        assert_eq!(level(&mut world), OUTDATED);
        world.run(SECOND);
        assert!(SERVERS.iter().all(|server| has_key(&world, *server, "first")));
    });
}

#[test]
fn an_outdated_voter_gets_no_log_and_does_not_count() {
    each_seed(3, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, Some(OUTDATED));
        for server in SERVERS {
            world.crash(server, true);
        }
        for server in [0, 1] {
            restart(&mut world, server, None);
        }
        assert!(writes(&mut world, "first"));

        world.start(2);
        world.run(20 * SECOND);
        assert!(writes(&mut world, "second"));
        assert!(troubles(&mut world, 0).contains("server-outdated"));
        assert!(!has_key(&world, 2, "first"));

        world.crash(1, true);
        assert!(!writes(&mut world, "third"));
        restart(&mut world, 2, None);
        assert!(writes(&mut world, "fourth"));
        assert!(has_key(&world, 2, "second"));
    });
}
