//! Servers that get little CPU time, in pauses below the election timeout.

use crate::cluster::settled;
use crate::conditions::conditions;
use crate::replay;
use lictor_consensus::Algorithm;
use lictor_sim::{MS, SECOND, Setup, World};

const CLIENT: usize = 3;

fn cluster(algorithm: Algorithm, seed: u64) -> (World, usize) {
    let mut setup = Setup::new(algorithm, seed, 3, 1);
    setup.consensus.multiplier = 4;
    let world = settled(setup);
    let leader = world.leader().expect("a leader");
    (world, leader)
}

/// Lets these servers run for 4 ms after each pause, for 30 s. Returns the number of elections.
fn throttle(world: &mut World, pause: u64, servers: impl Fn(&World) -> Vec<usize>) -> usize {
    let elections = world.logs.elections.len();
    let end = world.now + 30 * SECOND;
    while world.now < end {
        for server in servers(world) {
            world.pause(server, pause);
        }
        world.run(pause + 4 * MS);
    }
    world.logs.elections.len() - elections
}

fn starved(world: &World, server: usize) -> String {
    format!("{}/cpu-starved", world.nodes[server].name)
}

#[test]
fn a_starved_leader_reports_that_and_hands_over() {
    replay::each(2, "starvation::a_starved_leader", |seed| {
        let (mut world, leader) = cluster(replay::algorithm(), seed);
        // A noisy neighbour, or a CPU quota.
        let pause = if seed % 2 == 0 { 400 * MS } else { 96 * MS };
        assert_eq!(throttle(&mut world, pause, |_| vec![leader]), 1);
        assert!(world.leader().is_some_and(|successor| successor != leader));
        assert_eq!(conditions(&mut world, CLIENT), [starved(&world, leader)]);
        world.run(20 * SECOND);
        assert_eq!(conditions(&mut world, CLIENT), [""; 0]);
    });
}

#[test]
fn a_leader_stays_if_the_others_are_slow_too() {
    replay::each(1, "starvation::a_leader_stays", |seed| {
        let (mut world, leader) = cluster(replay::algorithm(), seed);
        assert_eq!(throttle(&mut world, 96 * MS, |_| vec![0, 1, 2]), 0);
        assert!(conditions(&mut world, CLIENT).contains(&starved(&world, leader)));
    });
}

#[test]
fn a_single_pause_is_no_starvation() {
    replay::each(1, "starvation::a_single_pause", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 1, 0));
        world.pause(0, 60 * SECOND);
        world.run(63 * SECOND);
        assert_eq!(conditions(&mut world, 0), [""; 0]);
    });
}

#[test]
fn load_that_follows_the_leader_causes_one_handover() {
    replay::each(1, "starvation::load_that_follows", |seed| {
        let (mut world, _) = cluster(replay::algorithm(), seed);
        let elections = [(); 3].map(|()| throttle(&mut world, 96 * MS, |world| Vec::from_iter(world.leader())));
        assert_eq!(elections, [1, 0, 0]);
    });
}

#[test]
fn a_starved_server_with_the_highest_priority_does_not_lead_again() {
    replay::each(1, "starvation::a_starved_server", |seed| {
        let (mut world, first) = cluster(Algorithm::Paxos, seed);
        let favourite = (first + 1) % 3;
        world.crash(favourite, false);
        world.nodes[favourite].consensus.priority = 10;
        world.start(favourite);
        throttle(&mut world, 96 * MS, |_| vec![favourite]);
        world.crash(first, false);
        assert_eq!(throttle(&mut world, 96 * MS, |_| vec![favourite]), 2, "it is elected, and hands over");
        assert_eq!(throttle(&mut world, 96 * MS, |_| vec![favourite]), 0);
        assert_eq!(world.leader(), Some((first + 2) % 3));
    });
}
