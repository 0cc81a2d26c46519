//! Many agents fail in gossip at once. With the brake, those that still reach a server stay, and the others go.

use crate::cluster::settled;
use crate::conditions::conditions;
use crate::replay;
use lictor_api::call::Method;
use lictor_catalog::Status;
use lictor_catalog::model::SERF_HEALTH;
use lictor_sim::{SECOND, Setup, World};
use std::ops::Range;

const CLIENTS: Range<usize> = 3..15;
const LOST: Range<usize> = 3..9;
/// Gossip declares a single member dead within this time.
const DETECTION: u64 = 8 * SECOND;

fn fleet(seed: u64) -> World {
    let mut world = World::new(Setup::new(replay::algorithm(), seed, 3, CLIENTS.len()));
    world.mass_failure_brake = true;
    world.start_all();
    assert!(world.run_until(30 * SECOND, |world| world.leader().is_some()));
    world.run(12 * SECOND);
    world
}

/// The client agents that the leader shows as failed.
fn marked(world: &World) -> Vec<usize> {
    let Some(leader) = world.leader().and_then(|leader| world.process(leader)) else { return Vec::new() };
    let health = |node: &usize| leader.view.store.check(&world.nodes[*node].name, SERF_HEALTH);
    CLIENTS.filter(|node| health(node).is_none_or(|check| check.status == Status::Critical)).collect()
}

fn is_dead_in_gossip(world: &World, node: usize) -> bool {
    let leader = world.leader().and_then(|leader| world.process(leader)).expect("a leader");
    leader.local.members.iter().any(|member| member.id == world.nodes[node].id && !member.is_live())
}

#[track_caller]
fn assert_none_is_marked(world: &mut World, span: u64) {
    world.run_until(span, |world| !marked(world).is_empty());
    assert_eq!(marked(world), [0; 0]);
}

fn reports_brake(world: &mut World) -> bool {
    let leader = world.leader().expect("a leader");
    let expected = format!("{}/mass-failure", world.nodes[leader].name);
    conditions(world, CLIENTS.end - 1).contains(&expected)
}

#[test]
fn agents_that_lose_only_gossip_stay_until_they_die() {
    replay::each(2, "brake::agents_that_lose", |seed| {
        let mut world = fleet(seed);
        let session = world.answer(LOST.start, Method::Put, "/v1/session/create", "{}", SECOND).expect("a response");
        assert_eq!(session.status, 200);
        // This one talks through the heartbeats of a subscription.
        world.call(LOST.start, Method::Get, "/v1/health/service/consul?cached", "");
        LOST.for_each(|node| world.block_inbound(node, true));
        assert_none_is_marked(&mut world, 80 * SECOND);
        assert!(LOST.into_iter().all(|node| is_dead_in_gossip(&world, node)) && reports_brake(&mut world));
        let sessions = world.answer(0, Method::Get, "/v1/session/list", "", SECOND).expect("a response");
        assert!(String::from_utf8_lossy(&sessions.body).contains("client-3"));

        // Too few remain for a mass failure, and the next leader still protects them.
        (LOST.start + 2..LOST.end).for_each(|node| world.block_inbound(node, false));
        assert_none_is_marked(&mut world, 40 * SECOND);
        let leader = world.leader().expect("a leader");
        world.crash(leader, true);
        assert_none_is_marked(&mut world, 20 * SECOND);
        world.start(leader);

        let single = CLIENTS.end - 2;
        world.crash(single, true);
        assert!(world.run_until(3 * DETECTION, |world| is_dead_in_gossip(world, single)));
        assert!(world.run_until(SECOND / 5, |world| marked(world) == [single]), "a single failure does not wait");
        world.crash(LOST.start, true);
        assert!(world.run_until(13 * SECOND, |world| marked(world) == [LOST.start, single]));

        world.block_inbound(LOST.start + 1, false);
        world.run(45 * SECOND);
        assert_eq!((marked(&world), reports_brake(&mut world)), (vec![LOST.start, single], false));
    });
}

#[test]
fn machines_that_are_gone_are_marked_at_most_ten_seconds_later() {
    replay::each(2, "brake::machines_that_are_gone", |seed| {
        let mut world = fleet(seed);
        LOST.for_each(|node| world.crash(node, true));
        let mut deadlines = [u64::MAX; LOST.end];
        let all_are_marked = world.run_until(60 * SECOND, |world| {
            let marked = marked(world);
            for node in LOST.filter(|node| is_dead_in_gossip(world, *node) && !marked.contains(node)) {
                deadlines[node] = deadlines[node].min(world.now + 10 * SECOND);
                assert!(world.now < deadlines[node], "node {node}");
            }
            marked.into_iter().eq(LOST)
        });
        assert!(all_are_marked);
    });
}

#[test]
fn agents_that_were_marked_before_the_threshold_are_healed() {
    replay::each(2, "brake::agents_that_were_marked", |seed| {
        let mut world = fleet(seed);
        let first = LOST.start..LOST.start + 2;
        first.clone().for_each(|node| world.block_inbound(node, true));
        assert!(world.run_until(30 * SECOND, |world| marked(world).into_iter().eq(first.clone())));
        LOST.for_each(|node| world.block_inbound(node, true));
        assert!(world.run_until(20 * SECOND, |world| marked(world).is_empty()), "{:?}", marked(&world));
        assert_none_is_marked(&mut world, 20 * SECOND);
    });
}

#[test]
fn a_leader_that_has_never_seen_the_agents_in_gossip_protects_them() {
    replay::each(1, "brake::a_leader_that_has_never", |seed| {
        let mut world = fleet(seed);
        LOST.for_each(|node| world.block_inbound(node, true));
        assert_none_is_marked(&mut world, 30 * SECOND);
        for server in 0..3 {
            world.crash(server, false);
        }
        (0..3).for_each(|server| world.start(server));
        assert_none_is_marked(&mut world, 90 * SECOND);
    });
}

#[test]
fn by_default_machines_that_accept_no_traffic_are_marked() {
    replay::each(2, "brake::by_default", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, CLIENTS.len()));
        world.run(10 * SECOND);
        LOST.for_each(|node| world.block_inbound(node, true));
        let expected = Vec::from_iter(LOST);
        assert!(world.run_until(3 * DETECTION, |world| marked(world) == expected), "{:?}", marked(&world));
        assert!(!world.run_until(60 * SECOND, |world| marked(world) != expected), "{:?}", marked(&world));
    });
}
