//! When the feature level rises after an upgrade. A server stands for the previous release by announcing its level.

use crate::scenarios::network::each_seed;
use crate::{SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_catalog::command::FEATURE_LEVEL;
use lictor_consensus::Algorithm;
use serde_json::{Value, json};

const PREVIOUS: u32 = 14;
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
        assert_eq!(
            [&status["FeatureLevel"], &status["EarlierReleases"]],
            [&json!(PREVIOUS), &json!(["aa29353", "9b0f703", "ea232a6"])]
        );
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
fn a_failed_voter_stays_while_it_keeps_the_log_in_the_format_of_its_release() {
    each_seed(1, |algorithm, seed| {
        let mut world = World::new(Setup::new(algorithm, seed, 5, 0));
        world.nodes[4].level = Some(4);
        (0..5).for_each(|server| world.start(server));
        world.run(20 * SECOND);
        world.crash(4, true);
        world.run(90 * SECOND);
        let view = &world.process(world.leader().unwrap()).unwrap().view;
        assert_eq!((view.servers.len(), view.store.feature_level()), (5, 6));
    });
}
