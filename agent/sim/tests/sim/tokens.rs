//! Tokens and rules that a server has not heard of, in a production cluster of three servers and a client agent.

use crate::replay;
use lictor_api::call::Method::{self, Delete, Get, Put};
use lictor_sim::{SECOND, Setup, World};
use serde_json::json;

const CLIENT: usize = 3;
const OLD: &str = "aaaaaaaa-0000-0000-0000-000000000001";
const NEW: &str = "aaaaaaaa-0000-0000-0000-000000000002";
const STALE: &str = "/v1/kv/key?stale";
/// Enough requests for a client agent to start at each server.
const TRIES: usize = 12;

/// A cluster with the token `OLD` and a key, its leader, and its followers.
fn cluster(seed: u64) -> (World, [usize; 3]) {
    let mut world = World::production(Setup::new(replay::algorithm(), seed, 3, 1));
    world.run(5 * SECOND);
    let leader = world.leader().expect("a leader");
    let policy = json!({"Name": "keys", "Rules": r#"key_prefix "" { policy = "write" }"#});
    manage(&mut world, leader, Put, "/v1/acl/policy", &policy.to_string());
    manage(&mut world, leader, Put, "/v1/kv/key", "value");
    create(&mut world, leader, OLD);
    world.run(SECOND);
    (world, [leader, (leader + 1) % 3, (leader + 2) % 3])
}

#[track_caller]
fn manage(world: &mut World, node: usize, method: Method, target: &str, body: &str) {
    let response = world.answer(node, method, target, body, 10 * SECOND).expect("a response");
    assert_eq!(response.status, 200, "{target}: {response:?}");
}

fn accessor(secret: &str) -> String {
    secret.replace('a', "b")
}

fn create(world: &mut World, leader: usize, secret: &str) {
    let token = json!({"SecretID": secret, "AccessorID": accessor(secret), "Policies": [{"Name": "keys"}]});
    manage(world, leader, Put, "/v1/acl/token", &token.to_string());
}

fn status(world: &mut World, node: usize, method: Method, target: &str, secret: &str) -> u16 {
    let target = format!("{target}{}token={secret}", if target.contains('?') { '&' } else { '?' });
    world.answer(node, method, &target, "", 20 * SECOND).expect("a response").status
}

#[track_caller]
fn expect(world: &mut World, method: Method, target: &str, secret: &str, expected: u16) {
    let statuses = [(); TRIES].map(|()| status(world, CLIENT, method, target, secret));
    assert_eq!(statuses, [expected; TRIES], "{target} with {secret}");
}

#[test]
fn a_cut_off_server_neither_refuses_a_new_token_nor_accepts_a_deleted_one() {
    replay::each(2, "tokens", |seed| {
        let (mut world, [leader, second, cut_off]) = cluster(seed);
        world.net.partition(&[&[cut_off], &[leader, second]]);
        create(&mut world, leader, NEW);
        manage(&mut world, leader, Delete, &format!("/v1/acl/token/{}", accessor(OLD)), "");
        world.run(4 * SECOND);
        for target in [STALE, "/v1/kv/key", "/v1/catalog/services?cached", "/v1/kv/key?stale&index=1&wait=1s"] {
            expect(&mut world, Get, target, NEW, 200);
            expect(&mut world, Get, target, OLD, 403);
        }
        expect(&mut world, Put, "/v1/kv/other", NEW, 200);
        expect(&mut world, Put, "/v1/kv/other", OLD, 403);

        // Without a leader, the newest state decides.
        world.net.partition(&[&[leader], &[second]]);
        world.run(5 * SECOND);
        expect(&mut world, Get, STALE, NEW, 200);
        expect(&mut world, Get, STALE, OLD, 403);
        // Long enough for every server to hand it back once. Only two queries, since simulated certificates expire soon.
        let index = world.process(second).unwrap().view.store.index();
        let blocking = &format!("/v1/kv/key?stale&index={index}&wait=8s");
        assert_eq!([NEW, OLD].map(|secret| status(&mut world, CLIENT, Get, blocking, secret)), [200, 403]);
    });
}

#[test]
fn a_cut_off_server_does_not_refuse_a_new_rule() {
    replay::each(2, "tokens", |seed| {
        let (mut world, [leader, second, cut_off]) = cluster(seed);
        let mut token = json!({"SecretID": NEW, "AccessorID": accessor(NEW)});
        manage(&mut world, leader, Put, "/v1/acl/token", &token.to_string());
        world.run(SECOND);
        world.net.partition(&[&[cut_off], &[leader, second]]);
        token["Policies"] = json!([{"Name": "keys"}]);
        manage(&mut world, leader, Put, &format!("/v1/acl/token/{}", accessor(NEW)), &token.to_string());
        world.run(SECOND);
        expect(&mut world, Get, STALE, NEW, 200);
    });
}

#[test]
fn a_follower_catches_up_before_it_refuses() {
    replay::each(2, "tokens", |seed| {
        let (mut world, [leader, second, lagging]) = cluster(seed);
        world.net.partition(&[&[lagging], &[leader, second]]);
        create(&mut world, leader, NEW);
        world.net.heal();
        assert_eq!(status(&mut world, lagging, Get, STALE, NEW), 200);
    });
}

#[test]
fn a_stalled_leader_asks_the_other_servers() {
    replay::each(2, "tokens", |seed| {
        let (mut world, [stalled, ..]) = cluster(seed);
        world.pause(stalled, 60 * SECOND);
        assert!(world.run_until(10 * SECOND, |world| world.leader().is_some_and(|leader| leader != stalled)));
        let leader = world.leader().expect("a successor");
        create(&mut world, leader, NEW);
        manage(&mut world, leader, Delete, &format!("/v1/acl/token/{}", accessor(OLD)), "");
        world.run(2 * SECOND);
        // It serves requests again, but the next turn of its state machine stays postponed.
        world.nodes[stalled].paused_until = 0;
        assert_eq!([NEW, OLD].map(|secret| status(&mut world, stalled, Get, STALE, secret)), [200, 403]);
        expect(&mut world, Get, STALE, NEW, 200);
        expect(&mut world, Get, STALE, OLD, 403);
        assert!(world.process(stalled).is_some_and(|process| process.view.leading), "it has noticed nothing");
    });
}
