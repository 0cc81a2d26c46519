//! The mesh in a production cluster of three servers and two client agents: root rotation, and intentions without a
//! leader.

use crate::replay;
use lictor_api::call::Method::{Get, Post, Put};
use lictor_sim::{SECOND, Setup, World};
use serde_json::{Value, json};

const SERVERS: [usize; 3] = [0, 1, 2];
const CLIENTS: [usize; 2] = [3, 4];

fn cluster(seed: u64) -> (World, usize) {
    let mut world = World::production(Setup::new(replay::algorithm(), seed, SERVERS.len(), CLIENTS.len()));
    world.run(10 * SECOND);
    let leader = world.leader().expect("a leader");
    (world, leader)
}

/// Checks every second that these servers accept the certificate of every client agent.
#[track_caller]
fn run_trusted(world: &mut World, seconds: u64, servers: &[usize]) {
    for second in 0..seconds {
        world.run(SECOND);
        for (&server, client) in servers.iter().flat_map(|server| CLIENTS.map(|client| (server, client))) {
            assert!(world.trusts(server, client), "server {server} refuses agent {client} after {second} s");
        }
    }
}

#[test]
fn agents_stay_trusted_while_roots_are_replaced_and_dropped() {
    replay::each(3, "mesh", |seed| {
        let (mut world, leader) = cluster(seed);
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        let first = world.trusted_roots(leader);

        // Of two rotations from the same root, one wins.
        world.rotate_root(leader);
        world.rotate_root(leader);
        run_trusted(&mut world, 10, &SERVERS);
        assert_eq!(world.trusted_roots(leader)[1..], first);

        // The next leader rotates again, and drops the roots that the first one has not seen replaced.
        world.crash(leader, true);
        run_trusted(&mut world, 10, &others);
        world.rotate_root(world.leader().expect("a new leader"));
        run_trusted(&mut world, 60, &others);
        let all = world.trusted_roots(others[0]);
        assert_eq!(all.len(), 3);
        run_trusted(&mut world, 45, &others);
        world.start(leader);
        world.run(10 * SECOND);
        run_trusted(&mut world, 5, &SERVERS);
        assert_eq!(SERVERS.map(|server| world.trusted_roots(server)), SERVERS.map(|_| all[..1].to_vec()));
    });
}

#[test]
fn a_leader_that_is_cut_off_replaces_no_root() {
    replay::each(3, "mesh", |seed| {
        let (mut world, leader) = cluster(seed);
        let roots = world.trusted_roots(leader);
        world.net.partition(&[&[leader], &[(leader + 1) % 3, (leader + 2) % 3]]);
        world.rotate_root(leader);
        run_trusted(&mut world, 15, &SERVERS);
        // An entry of the new leader takes the place of the rotation.
        assert_eq!(world.answer(CLIENTS[0], Put, "/v1/kv/a", "", 20 * SECOND).expect("a response").status, 200);
        world.net.heal();
        run_trusted(&mut world, 50, &SERVERS);
        assert_eq!(SERVERS.map(|server| world.trusted_roots(server)), SERVERS.map(|_| roots.clone()));
    });
}

#[test]
fn a_client_agent_authorizes_by_the_intentions_without_a_leader_and_never_without_a_server() {
    replay::each(2, "mesh", |seed| {
        let (mut world, leader) = cluster(seed);
        let target = "/v1/connect/intentions/exact?source=web&destination=db";
        let written = world.answer(CLIENTS[0], Put, target, r#"{"Action": "allow"}"#, 10 * SECOND);
        assert_eq!(written.expect("a response").status, 200);
        world.run(SECOND);
        let authorizes = |world: &mut World, source: &str| {
            let uri = format!("spiffe://any.consul/ns/default/dc/dc1/svc/{source}");
            let body = json!({"Target": "db", "ClientCertURI": uri}).to_string();
            let response = world.answer(CLIENTS[1], Post, "/v1/agent/connect/authorize", &body, 20 * SECOND);
            serde_json::from_slice::<Value>(&response.expect("a response").body).ok()?["Authorized"].as_bool()
        };
        assert_eq!(["web", "api"].map(|source| authorizes(&mut world, source)), [Some(true), Some(false)]);

        world.net.partition(&[&[leader], &[(leader + 1) % 3], &[(leader + 2) % 3]]);
        world.run(5 * SECOND);
        assert_eq!(["web", "api"].map(|source| authorizes(&mut world, source)), [Some(true), Some(false)]);
        let chain = world.answer(CLIENTS[1], Get, "/v1/discovery-chain/db?stale", "", 20 * SECOND);
        assert_eq!(chain.expect("a response").status, 200);

        for server in SERVERS {
            world.crash(server, false);
        }
        assert_ne!(authorizes(&mut world, "api"), Some(true));
    });
}
