//! Drains: the servers keep the minimum, whatever happens to their leader, and a deadline survives a restart.

use crate::cluster::settled;
use crate::replay;
use lictor_api::call::Method;
use lictor_catalog::Store;
use lictor_sim::{MS, SECOND, Setup, World};
use std::ops::Range;

const SERVERS: Range<usize> = 0..3;
const CLIENTS: Range<usize> = 3..8;
const WEB: &str = "/v1/agent/drain/service/web";
const NODE: &str = "/v1/agent/drain/node";

/// A cluster with an instance of `web` on each client agent.
fn cluster(seed: u64) -> World {
    let mut world = settled(Setup::new(replay::algorithm(), seed, SERVERS.len(), CLIENTS.len()));
    for node in CLIENTS {
        let reply = world.answer(node, Method::Put, "/v1/agent/service/register", r#"{"Name":"web"}"#, 5 * SECOND);
        assert_eq!(reply.expect("a response").status, 200);
    }
    assert!(world.run_until(10 * SECOND, |world| everywhere(world, &[])));
    world
}

fn stores(world: &World) -> impl Iterator<Item = &Store> {
    SERVERS.filter_map(|server| world.process(server)).map(|process| &process.view.store)
}

/// The client agents whose instance a store does not have, or has in maintenance.
fn drained(world: &World, store: &Store) -> Vec<usize> {
    let is_drained = |node: &str| {
        store.service(node, "web").is_none() || store.checks_of(node).any(|check| check.id.is_maintenance())
    };
    CLIENTS.filter(|node| is_drained(&world.nodes[*node].name)).collect()
}

/// Whether all running servers and the agents themselves have exactly these drained.
fn everywhere(world: &World, nodes: &[usize]) -> bool {
    let is_drained = |node: &usize| world.process(*node).is_some_and(|process| !process.local.checks.is_empty());
    stores(world).all(|store| drained(world, store) == nodes) && CLIENTS.filter(is_drained).eq(nodes.iter().copied())
}

fn status(world: &mut World, node: usize, method: Method, target: &str) -> u16 {
    world.answer(node, method, target, "", 30 * SECOND).expect("a response").status
}

#[test]
fn concurrent_drains_keep_the_minimum_while_the_leader_changes() {
    replay::each(24, "drain", |seed| {
        let mut world = cluster(seed);
        let leader = world.leader().expect("a leader");
        let target = |node: usize| format!("{}?min-available=3", if node.is_multiple_of(2) { WEB } else { NODE });
        let calls: Vec<_> = CLIENTS.map(|node| (node, world.call(node, Method::Put, &target(node), ""))).collect();
        // From before the first proposal until after the last response.
        world.run(seed % 24 * MS / 2);
        if seed.is_multiple_of(2) {
            world.crash(leader, false);
        } else {
            world.pause(leader, 4 * SECOND);
        }
        let broken = world.run_until(30 * SECOND, |world| stores(world).any(|store| drained(world, store).len() > 2));
        assert!(!broken, "seed {seed}: fewer than 3 instances remain");
        let status = |call: usize| world.history[call].reply.as_ref().expect("a response").status;
        let accepted: Vec<_> = calls.iter().filter(|(_, call)| status(*call) == 200).map(|(node, _)| *node).collect();
        assert_eq!(calls.iter().filter(|(_, call)| status(*call) == 409).count(), 3, "seed {seed}");
        assert!(accepted.len() == 2 && everywhere(&world, &accepted), "seed {seed}: {accepted:?}");
    });
}

#[test]
fn without_a_leader_only_a_drain_without_a_minimum_is_made() {
    replay::each(3, "drain", |seed| {
        let mut world = cluster(seed);
        SERVERS.for_each(|server| world.crash(server, false));
        assert_eq!(status(&mut world, 3, Method::Put, &format!("{WEB}?min-available=1")), 500);
        assert_eq!(status(&mut world, 4, Method::Put, WEB), 200);
        SERVERS.for_each(|server| world.start(server));
        assert!(world.run_until(60 * SECOND, |world| everywhere(world, &[4])), "seed {seed}");
    });
}

#[test]
fn an_undo_cancels_a_drain_that_waits_for_a_leader() {
    replay::each(3, "drain", |seed| {
        let mut world = cluster(seed);
        world.crash(world.leader().expect("a leader"), false);
        let waiting = world.answer(3, Method::Put, &format!("{WEB}?min-available=1"), "", SECOND / 10);
        assert!(waiting.is_none(), "seed {seed}: {waiting:?}");
        assert_eq!(status(&mut world, 3, Method::Delete, WEB), 200);
        world.run(10 * SECOND);
        assert!(world.run_until(120 * SECOND, |world| everywhere(world, &[])), "seed {seed}");
    });
}

#[test]
fn a_drain_expires_after_a_restart_of_its_agent() {
    replay::each(3, "drain", |seed| {
        let mut world = cluster(seed);
        assert_eq!(status(&mut world, 3, Method::Put, &format!("{WEB}?min-available=4&for=30s")), 200);
        world.run(10 * SECOND);
        world.crash(3, true);
        world.start(3);
        world.run(SECOND);
        assert!(!world.run_until(18 * SECOND, |world| !everywhere(world, &[3])), "seed {seed}: it ended early");
        assert!(world.run_until(3 * SECOND, |world| everywhere(world, &[])), "seed {seed}: it did not end");
    });
}
