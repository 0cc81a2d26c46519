//! Leaders that cannot write or are cut off, and servers with unequal timing.

use crate::cluster::{first_acked, settled, value};
use crate::{plain, replay};
use lictor_api::call::Method;
use lictor_consensus::Algorithm;
use lictor_sim::{MS, OpResult, ReadMode, SECOND, Setup, World};

const CLIENT: usize = 3;

/// Three servers and a client agent, with the leader and its followers.
fn cluster(seed: u64, multiplier: u32) -> (World, usize, [usize; 2]) {
    let mut setup = Setup::new(replay::algorithm(), seed, 3, 1);
    setup.consensus.multiplier = multiplier;
    let mut world = settled(setup);
    let leader = world.leader().expect("a leader");
    assert_eq!(put(&mut world, leader, "old"), "true");
    world.run(SECOND);
    (world, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

/// Writes the key, and returns the response, which must come within 5 s.
fn put(world: &mut World, node: usize, value: &str) -> String {
    let op = world.put(node, "key", value);
    assert!(world.run_until(5 * SECOND, |world| world.history[op].ended.is_some()), "no response for {value}");
    body(world, op)
}

fn body(world: &World, op: usize) -> String {
    world.history[op]
        .reply
        .as_ref()
        .map_or_else(|| "no response".into(), |reply| String::from_utf8_lossy(&reply.body).into())
}

/// Starts several blocking queries for the key at each node: a client agent picks a server at random.
fn watch(world: &mut World, nodes: &[usize], options: &str) -> Vec<usize> {
    let index = world.process(0).expect("it runs").view.applied;
    let target = format!("/v1/kv/key?raw&index={index}&{options}");
    nodes.repeat(8).into_iter().map(|node| world.call(node, Method::Get, &target, "")).collect()
}

#[track_caller]
fn assert_bodies(world: &World, ops: &[usize], expected: &str) {
    for op in ops {
        assert_eq!(body(world, *op), expected, "operation {op} at node {}", world.history[*op].node);
    }
}

/// The servers that autopilot counts as unhealthy.
fn unhealthy(world: &World) -> Vec<usize> {
    let view = &world.leader().and_then(|leader| world.process(leader)).expect("a leader").view;
    let servers = view.servers.iter().filter(|server| server.health.is_none_or(|health| !health.healthy));
    servers.filter_map(|server| world.nodes.iter().position(|node| node.id == server.id)).collect()
}

fn restart(world: &mut World, node: usize, multiplier: u32) {
    world.crash(node, false);
    world.nodes[node].consensus.multiplier = multiplier;
    world.start(node);
}

#[test]
fn a_leader_with_a_full_or_stalled_disk_is_replaced_and_rejoins() {
    replay::each(4, "failover::a_leader_with", |seed| {
        let (mut world, leader, [follower, _]) = cluster(seed, if seed > 2 { 10 } else { 1 });
        let disk = world.nodes[leader].disk.clone();
        let failed = world.now;
        if seed % 2 == 0 {
            disk.fill(true)
        } else {
            disk.slow_down(15 * SECOND)
        }
        let error = put(&mut world, CLIENT, "pending");
        assert!(error.starts_with(&format!("outcome unknown: the disk of server server-{leader} ")), "{error}");
        assert_eq!(put(&mut world, leader, "new"), "true");
        assert!(world.now < failed + 5 * SECOND);
        // Once for long enough to reach the limits of the queues.
        world.run(if seed == 2 { 400 * SECOND } else { 3 * SECOND });
        assert_eq!(unhealthy(&world), [leader]);
        assert_eq!(value(&mut world, leader, "key").as_deref(), Some("new"));
        disk.fill(false);
        disk.slow_down(0);
        assert!(world.run_until(15 * SECOND, |world| unhealthy(world).is_empty()));
        world.crash(follower, false);
        assert!(first_acked(&mut world, leader, 30 * SECOND).is_some(), "it votes again");
    });
}

#[test]
fn a_follower_with_a_full_disk_is_unhealthy() {
    replay::each(2, "failover::a_follower_with", |seed| {
        let (mut world, leader, [follower, _]) = cluster(seed, 1);
        world.nodes[follower].disk.fill(true);
        assert_eq!(put(&mut world, leader, "new"), "true");
        world.run(8 * SECOND);
        assert_eq!(unhealthy(&world), [follower]);
        let troubles = world.call(leader, Method::Get, "/v1/health/troubles", "");
        world.nodes[follower].disk.fill(false);
        assert!(world.run_until(3 * SECOND, |world| unhealthy(world).is_empty()));
        assert!(body(&world, troubles).contains(&world.nodes[follower].name));
    });
}

#[test]
fn a_leader_without_a_successor_serves_reads_and_names_its_disk() {
    replay::each(3, "failover::a_leader_without", |seed| {
        let servers = 1 + seed as usize % 3;
        let mut world = settled(Setup::new(replay::algorithm(), seed, servers, 1));
        let leader = world.leader().expect("a leader");
        let client = servers;
        assert_eq!(put(&mut world, client, "old"), "true");
        for full in [leader, (leader + 2) % servers] {
            world.nodes[full].disk.fill(true);
        }
        assert!(put(&mut world, client, "pending").contains("the disk of server"));
        assert!(put(&mut world, client, "refused").starts_with("the disk of server"));
        world.run(10 * SECOND);
        assert_eq!(value(&mut world, client, "key").as_deref(), Some("old"));
        assert!(unhealthy(&world).contains(&leader));
        world.nodes[leader].disk.fill(false);
        assert_eq!(put(&mut world, client, "new"), "true");
    });
}

#[test]
fn blocking_queries_leave_a_leader_whose_disk_is_full() {
    replay::each(2, "failover::blocking_queries_leave_a_leader_whose", |seed| {
        let (mut world, leader, [follower, _]) = cluster(seed, 1);
        let nodes = [leader, follower, CLIENT];
        let queries = ["", "consistent", "stale"].map(|mode| watch(&mut world, &nodes, mode)).concat();
        world.run(70 * SECOND);
        world.nodes[leader].disk.fill(true);
        world.put(leader, "other", "pending");
        world.run(3 * SECOND);
        assert_eq!(put(&mut world, follower, "new"), "true");
        world.run(100 * MS);
        assert_bodies(&world, &queries, "new");
    });
}

#[test]
fn blocking_queries_leave_a_leader_that_is_cut_off() {
    replay::each(3, "failover::blocking_queries_leave_a_leader_that", |seed| {
        let (mut world, leader, followers) = cluster(seed, 1);
        let nodes = [followers[0], followers[1], CLIENT];
        let queries = ["", "consistent", "stale"].map(|mode| watch(&mut world, &nodes, mode)).concat();
        let direct = watch(&mut world, &[leader], "");
        let short = watch(&mut world, &nodes, "wait=16s");
        world.run(10 * SECOND);
        world.net.partition(&[&[leader], &followers]);
        let pending = world.put(leader, "other", "pending");
        world.run(5 * SECOND);
        assert_bodies(&world, &short, "no response");
        world.run(5 * SECOND);
        assert_bodies(&world, &short, "old");
        assert_bodies(&world, &direct, "No cluster leader");
        assert!(matches!(world.history[pending].ended, Some((_, OpResult::Unknown))));
        assert_eq!(put(&mut world, followers[0], "new"), "true");
        world.run(100 * MS);
        assert_bodies(&world, &queries, "new");
    });
}

#[test]
fn stale_blocking_queries_outlast_the_loss_of_the_majority() {
    replay::each(2, "failover::stale_blocking", |seed| {
        let (mut world, leader, _) = cluster(seed, 1);
        let first = watch(&mut world, &[leader], "stale");
        world.net.partition(&[&[0], &[1], &[2]]);
        world.run(3 * SECOND);
        assert_bodies(&world, &first, "old");
        let queries = watch(&mut world, &[leader, CLIENT], "stale&wait=30s");
        world.run(29 * SECOND);
        assert_bodies(&world, &queries, "no response");
        world.run(4 * SECOND);
        assert_bodies(&world, &queries, "old");
    });
}

#[test]
fn a_lease_ends_before_voters_that_restart_with_a_lower_multiplier_elect() {
    replay::each(3, "failover::a_lease", |seed| {
        let (mut world, leader, followers) = cluster(seed, 10);
        world.net.partition(&[&[leader], &followers]);
        for follower in followers {
            restart(&mut world, follower, 1);
        }
        assert!(world.run_until(10 * SECOND, |world| world.leader().is_some_and(|next| next != leader)));
        assert_eq!(put(&mut world, followers[0], "new"), "true");
        world.run(MS);
        world.get(leader, "key", ReadMode::Default);
        world.run(SECOND);
        assert_eq!(plain::reads_are_fresh(&world), Ok(()));
    });
}

#[test]
fn a_follower_of_a_slow_leader_in_a_minority_reports_its_age() {
    replay::each(2, "failover::a_follower_of", |seed| {
        let mut setup = Setup::new(replay::algorithm(), seed, 5, 0);
        setup.consensus.multiplier = 10;
        let mut world = settled(setup);
        let leader = world.leader().expect("a leader");
        let servers = [0, 1, 2, 3, 4].map(|offset| (leader + offset) % 5);
        world.net.partition(&[&servers[..2], &servers[2..]]);
        world.run(4 * SECOND);
        let reply = world.answer(servers[1], Method::Get, "/v1/kv/key?stale", "", SECOND).expect("a response");
        let age = reply.header("x-consul-lastcontact").and_then(|ms| ms.parse::<u64>().ok());
        assert!(age >= Some(2_900), "{age:?} ms");
    });
}

/// The favourite reaches only a server with a full disk and a bridge, which the two others need for their majority.
#[test]
fn a_paxos_candidate_that_waits_for_a_full_disk_gives_up() {
    replay::each(2, "failover::a_paxos_candidate", |seed| {
        let mut world = settled(Setup::new(Algorithm::Paxos, seed, 5, 0));
        let leader = world.leader().expect("a leader");
        let [favourite, full, bridge, other] = [1, 2, 3, 4].map(|offset| (leader + offset) % 5);
        world.nodes[favourite].consensus.priority = 10;
        restart(&mut world, favourite, 1);
        world.run(3 * SECOND);
        world.net.partition(&[&[leader], &[bridge, other]]);
        world.net.partition(&[&[favourite, full], &[leader, other]]);
        world.nodes[full].disk.fill(true);
        world.run(2 * SECOND);
        world.net.heal();
        world.net.partition(&[&[favourite, full], &[leader, other]]);
        assert!(first_acked(&mut world, bridge, 10 * SECOND).is_some());
    });
}

#[test]
fn a_follower_stops_naming_a_silent_leader_before_its_election_timeout() {
    replay::each(2, "failover::a_follower_stops", |seed| {
        let (mut world, leader, [follower, _]) = cluster(seed, 10);
        world.pause(leader, 10 * SECOND);
        world.run(2_200 * MS);
        assert_eq!(world.process(follower).expect("it runs").view.leader, None, "DNS would wait for it");
    });
}
