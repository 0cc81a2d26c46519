//! What client agents and servers do at rest, and how agents use their home servers.

use crate::production::Token;
use crate::{MS, SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_catalog::Status;
use lictor_consensus::Algorithm;
use lictor_dispatch::host::{Clock as _, Host as _, Transport as _};
use std::ops::Range;

const CLIENTS: Range<usize> = 3..15;

fn cluster(seed: u64) -> World {
    let algorithm = if seed.is_multiple_of(2) { Algorithm::Raft } else { Algorithm::Paxos };
    let mut world = World::production(Setup::new(algorithm, seed, 3, CLIENTS.len()));
    world.run(30 * SECOND);
    world
}

fn subscribers(world: &World, server: usize) -> usize {
    CLIENTS.filter(|client| world.subscribed_server(*client) == Some(server)).count()
}

#[test]
fn an_agent_at_rest_has_one_connection_and_renews_its_token_without_requests() {
    let mut world = cluster(0);
    for client in CLIENTS {
        assert_eq!(world.resolve(client, "db").0, Some(3 + CLIENTS.len()));
    }
    world.run(60 * SECOND);
    for _ in 0..30 {
        world.run(3 * SECOND);
        for client in CLIENTS {
            let host = &world.process(client).unwrap().host;
            let (_, is_fresh) = host.resolver().told(&Token::Dns.secret(), host.now(), host.unix_ms()).unwrap();
            assert!(is_fresh, "a request would follow only its expiry");
        }
        for client in CLIENTS {
            let host = &world.process(client).unwrap().host;
            let home = host.state.servers().lock().subscribed_server();
            assert_eq!(Vec::from_iter(host.connections().iter().map(|key| Some(key.server))), [home]);
        }
    }
}

#[test]
fn agents_spread_evenly_again_after_a_server_returns() {
    // The short outage ends before gossip notices it.
    for (seed, outage) in [(0, 30 * SECOND), (1, 30 * SECOND), (2, SECOND)] {
        let mut world = cluster(seed);
        let server = seed as usize;
        let before = subscribers(&world, server);
        world.crash(server, false);
        world.run(outage);
        assert_eq!(subscribers(&world, server), 0);
        world.start(server);
        world.run(30 * SECOND);
        let expected = if outage > SECOND { CLIENTS.len() / 3 } else { before };
        assert_eq!(subscribers(&world, server), expected, "seed {seed}");
        assert_eq!((0..3).map(|server| subscribers(&world, server)).sum::<usize>(), CLIENTS.len());
    }
}

#[test]
fn a_change_of_health_does_not_wait_for_a_frozen_home_server() {
    for seed in 0..4 {
        let mut world = cluster(seed);
        let leader = world.leader().unwrap();
        let client = CLIENTS.clone().find(|client| world.subscribed_server(*client) != Some(leader)).unwrap();
        world.pause(world.subscribed_server(client).unwrap(), 20 * SECOND);
        world.run(300 * MS);
        world.put_as("db", client, "/v1/agent/check/fail/service:db:1", "");
        let node = world.nodes[client].name.clone();
        let is_critical = |world: &World| {
            let check = world.process(leader).unwrap().view.store.check(&node, "service:db:1").cloned();
            check.unwrap().status == Status::Critical
        };
        // The caller's token and the probe before the write each wait briefly. A lost write would take seconds.
        assert!(world.run_until(1500 * MS, is_critical), "seed {seed}");
    }
}

#[test]
fn a_changed_policy_applies_to_open_watches_with_the_next_heartbeat() {
    let mut world = cluster(0);
    let client = CLIENTS.start;
    assert_eq!(world.resolve(client, "db").0, Some(3 + CLIENTS.len()));
    world.run(5 * SECOND);
    let tokens = world.read(0, Token::Management, "/v1/acl/tokens", "");
    let tokens: Vec<serde_json::Value> = serde_json::from_slice(&tokens.body).unwrap();
    let token = tokens.iter().find(|token| token["SecretID"] == Token::Dns.secret()).unwrap();
    let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
    world.manage(Method::Put, &path, "{}");
    world.run(3 * SECOND);
    assert_eq!(world.resolve(client, "db"), (Some(0), false));
}

#[test]
fn the_next_change_of_any_node_repairs_an_overwritten_serf_health() {
    let mut world = cluster(0);
    let node = world.nodes[CLIENTS.start].name.clone();
    let has_check = |world: &World| world.process(0).unwrap().view.store.check(&node, "serfHealth").is_some();
    world.manage(Method::Put, "/v1/catalog/deregister", &format!(r#"{{"Node": "{node}", "CheckID": "serfHealth"}}"#));
    assert!(world.run_until(SECOND, |world| !has_check(world)));
    world.manage(Method::Put, "/v1/catalog/register", r#"{"Node": "external", "Address": "10.9.0.1"}"#);
    assert!(world.run_until(3 * SECOND, has_check));
}

#[test]
fn idle_raft_servers_sleep_through_ticks() {
    let mut world = World::started(Setup::new(Algorithm::Raft, 1, 3, 0));
    world.run(30 * SECOND);
    let deadline = |world: &World, server| world.process(server).unwrap().agent.role().unwrap().deadline();
    let mut timer_wakes = [0; 3];
    for _ in 0..4_000 {
        let deadlines = [0, 1, 2].map(|server| deadline(&world, server));
        world.run(MS);
        for server in 0..3 {
            timer_wakes[server] += u32::from(world.nodes[server].local_now(world.now) >= deadlines[server]);
        }
    }
    timer_wakes.sort_unstable();
    // Every tick would be 80. The leader wakes for each heartbeat, and the heartbeats wake the followers.
    assert!(timer_wakes[1] < 15 && (38..55).contains(&timer_wakes[2]), "{timer_wakes:?}");
}
