//! One server loses synced data while the others restart.

use crate::cluster::{first_acked, settled, value};
use crate::conditions::conditions;
use crate::leave::recover;
use crate::provoke::ScenarioResult;
use crate::replay;
use lictor_sim::{Bug, ByteDisk, MS, Observation, OpResult, SECOND, Setup, Simulation, World};

const CLIENT: usize = 3;
const KEY: &str = "acknowledged";

/// [`KEY`] is on `leader` and `victim`. The victim has been killed since, and `behind` before.
struct Scenario {
    world: World,
    leader: usize,
    victim: usize,
    behind: usize,
    /// The victim's disk before that write.
    copy: ByteDisk,
}

fn write(world: &mut World, node: usize, key: &str) {
    let op = world.put(node, key, "value");
    assert!(world.run_until(20 * SECOND, |world| matches!(world.history[op].ended, Some((_, OpResult::Acked(true))))));
}

fn has_key(world: &World, node: usize) -> bool {
    world.process(node).is_some_and(|process| process.view.store.key(KEY).is_some())
}

/// Three servers whose logs are in segments, and a client agent.
fn cluster(seed: u64, bug: Option<Bug>) -> World {
    let mut world = settled(Setup { bug, ..Setup::new(replay::algorithm(), seed, 3, 1) });
    for server in 0..3 {
        world.crash(server, false);
        world.start(server);
    }
    world.run(10 * SECOND);
    write(&mut world, CLIENT, "early");
    world.run(SECOND);
    world
}

fn scenario(seed: u64, bug: Option<Bug>) -> Scenario {
    let mut world = cluster(seed, bug);
    let leader = world.leader().expect("a leader");
    let victim = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    world.crash(behind, false);
    let copy = world.nodes[victim].disk.copy();
    write(&mut world, leader, KEY);
    // Until the leader's disk knows that it is committed.
    world.crash(victim, false);
    world.run(100 * MS);
    world.put(leader, "pending", "value");
    world.run(100 * MS);
    Scenario { world, leader, victim, behind, copy }
}

/// The leader is down, and the two servers without the write have run for a while.
fn without_the_write(seed: u64, bug: Option<Bug>, is_rolled_back: bool) -> Scenario {
    let mut scenario = scenario(seed, bug);
    let Scenario { world, leader, victim, behind, copy } = &mut scenario;
    if is_rolled_back {
        world.nodes[*victim].disk = copy.clone();
    } else {
        world.nodes[*victim].disk.damage_log_end(seed.is_multiple_of(2).then_some(20));
    }
    world.crash(*leader, false);
    // The first start removes the traces of the damage.
    world.start(*victim);
    world.crash(*victim, true);
    world.start(*victim);
    world.start(*behind);
    world.run(20 * SECOND);
    scenario
}

pub(crate) fn damaged_voter(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let Scenario { world, .. } = without_the_write(seed, bug, false);
    ScenarioResult {
        sim: Simulation::over(seed, world, vec!["the end of one log is damaged".to_owned()], 60 * SECOND),
        violated: None,
    }
}

/// Whether a server starts, and then stops because it differs.
fn is_outvoted(world: &mut World, node: usize) -> bool {
    world.start(node);
    world.run_until(20 * SECOND, |world| world.process(node).is_none());
    let last = world.seen.iter().rfind(|seen| seen.node == node);
    last.is_some_and(
        |seen| matches!(&seen.sight, Observation::Ended(why) if why.contains("differs from that of a majority")),
    )
}

pub(crate) fn older_copy(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let Scenario { mut world, leader, .. } = without_the_write(seed, bug, true);
    let has_stopped = is_outvoted(&mut world, leader);
    world.run(10 * SECOND);
    let found = conditions(&mut world, CLIENT);
    let is_reported = has_stopped && found.iter().filter(|one| one.ends_with("/replica-diverged")).count() == 2;
    let violated = (!is_reported).then(|| ("reported", format!("stopped: {has_stopped}, conditions: {found:?}")));
    ScenarioResult { sim: Simulation::over(seed, world, vec!["one server is an older copy".to_owned()], 0), violated }
}

#[test]
fn a_blocked_election_is_reported_and_can_be_recovered() {
    replay::each(2, "damage::a_blocked", |seed| {
        let Scenario { mut world, victim, behind, .. } = without_the_write(seed, None, false);
        assert_eq!(world.leader(), None);
        assert!(conditions(&mut world, CLIENT).contains(&format!("server-{victim}/log-unconfirmed")));
        assert!([victim, behind].into_iter().any(|server| recover(&mut world, server).status == 200));
        assert_eq!(value(&mut world, CLIENT, "early").as_deref(), Some("value"));
    });
}

#[test]
fn a_running_leader_repairs_a_damaged_log_and_an_older_copy() {
    replay::each(6, "damage::a_running", |seed| {
        let Scenario { mut world, victim, copy, .. } = scenario(seed, None);
        match seed % 3 {
            0 => world.nodes[victim].disk = copy,
            kind => world.nodes[victim].disk.damage_log_end((kind == 1).then_some(20)),
        }
        // Long enough for the leader to step down, or not.
        world.run(seed % 2 * 5 * SECOND);
        world.start(victim);
        assert!(world.run_until(20 * SECOND, |world| has_key(world, victim)));
        assert!(first_acked(&mut world, CLIENT, 10 * SECOND).is_some(), "the third server is still down");
    });
}

#[test]
fn servers_that_all_have_a_torn_log_elect_a_leader() {
    replay::each(3, "damage::servers_that_all", |seed| {
        let mut world = cluster(seed, None);
        write(&mut world, CLIENT, "torn");
        world.run(20 * MS);
        for server in 0..3 {
            world.crash(server, true);
            world.nodes[server].disk.damage_log_end(None);
            world.start(server);
        }
        assert_eq!(value(&mut world, CLIENT, "early").as_deref(), Some("value"));
    });
}

#[test]
fn the_surviving_copy_is_kept_and_can_be_recovered() {
    replay::each(2, "damage::the_surviving", |seed| {
        let Scenario { mut world, leader, victim, behind, .. } = without_the_write(seed, None, true);
        assert!(is_outvoted(&mut world, leader));
        // The others compact their logs, and would send a snapshot.
        for _ in 0..12 {
            world.put(CLIENT, "large", &"x".repeat(200_000));
            world.run(SECOND / 4);
        }
        assert!(is_outvoted(&mut world, leader));
        for server in [victim, behind] {
            world.crash(server, false);
            world.wipe_log(server);
            world.start(server);
        }
        world.start(leader);
        world.run(15 * SECOND);
        assert_eq!(recover(&mut world, leader).status, 200);
        assert!(world.run_until(30 * SECOND, |world| (0..3).all(|server| has_key(world, server))));
    });
}

#[test]
fn two_servers_that_differ_both_go_on_running() {
    replay::each(2, "damage::two_servers", |seed| {
        let Scenario { mut world, leader, victim, behind, .. } = without_the_write(seed, None, true);
        world.crash(behind, false);
        assert!(!is_outvoted(&mut world, leader));
        for server in [leader, victim] {
            assert!(conditions(&mut world, server).contains(&format!("server-{server}/replica-diverged")));
        }
    });
}

/// The logs are equal, so only the digest can show it.
#[test]
fn a_catalog_that_differs_is_found_with_and_without_load() {
    replay::each(2, "damage::a_catalog", |seed| {
        let mut setup = Setup { bug: Some(Bug::SnapshotOfEarlier), ..Setup::new(replay::algorithm(), seed, 3, 0) };
        setup.consensus.log_bytes_max = 8 << 10;
        let mut world = settled(setup);
        let leader = world.leader().unwrap();
        let victim = (leader + 1) % 3;
        (0..200).for_each(|number| write(&mut world, leader, &format!("key-{number}")));
        world.crash(victim, false);
        world.start(victim);
        for _ in 0..300 {
            if seed.is_multiple_of(2) {
                world.put(leader, "load", "value");
            }
            world.run(30 * MS);
        }
        assert_eq!((0..3).filter(|server| world.process(*server).is_none()).collect::<Vec<_>>(), [victim]);
    });
}

#[test]
fn a_server_that_has_lost_its_log_creates_no_second_cluster() {
    replay::each(2, "damage::a_server_that", |seed| {
        let mut world = cluster(seed, None);
        write(&mut world, CLIENT, KEY);
        world.run(SECOND);
        (0..3).for_each(|server| world.crash(server, false));
        world.wipe_log(0);
        world.nodes[0].expect = 1;
        world.start(0);
        world.run(20 * SECOND);
        assert_eq!(world.leader(), None);
        (1..3).for_each(|server| world.start(server));
        assert!(world.run_until(30 * SECOND, |world| has_key(world, 0)));
    });
}

#[test]
fn a_leader_that_stops_has_a_successor() {
    replay::each(3, "damage::a_leader_that", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 5, 0));
        let leader = world.leader().unwrap();
        // Gossip has not noticed this yet.
        world.crash((leader + 1 + seed as usize % 4) % 5, true);
        world.run(SECOND / 2);
        let begun = world.now;
        world.stop(leader);
        assert!(world.leader().is_some() && world.now - begun < 400 * MS, "sooner than an election timeout");
    });
}
