//! Many machines that fail at once.

use super::world::{Blocked, World, address, name};
use std::time::Duration;

const MEMBERS: u16 = 100;
/// Real IDs are random, so failed ones are rarely neighbours.
const LOST: [u16; 10] = [7, 18, 19, 33, 41, 56, 62, 75, 77, 94];

/// The time until the first member has seen a tenth of the others fail.
fn detection(seed: u64, fail: impl Fn(&mut World, u16)) -> Duration {
    let mut world = World::cluster(seed, MEMBERS);
    world.run(15);
    world.forget_events();
    let start = world.now;
    for n in LOST {
        fail(&mut world, n);
    }
    world.run(15);
    let transmits =
        Vec::from_iter(world.failures().into_iter().filter(|(_, at, _)| *at == address(1)).map(|(when, ..)| when));
    assert_eq!(transmits.len(), LOST.len());
    transmits.into_iter().max().unwrap().since(start)
}

fn drop_packets(world: &mut World, n: u16) {
    world.kill(n);
    world.firewalls.insert(address(n), Blocked::Everything);
}

#[test]
fn ended_processes_fail_sooner_than_silent_machines() {
    for seed in 0..3 {
        let ended = detection(seed, World::kill);
        let silent = detection(seed, drop_packets);
        eprintln!("ended {ended:?}, silent {silent:?}");
        assert!(ended < Duration::from_secs(7), "{ended:?}");
        assert!((6..11).contains(&silent.as_secs()), "{silent:?}");
    }
}

#[test]
fn refused_connections_alone_fail_nobody() {
    let mut world = World::cluster(1, 30);
    world.loss = 20;
    world.tcp = false;
    world.refuses_tcp = true;
    world.run(120);
    assert_eq!(world.failures(), []);
}

#[test]
fn a_firewall_between_two_of_three_racks_fails_only_the_members_that_have_ended() {
    for seed in 0..4 {
        let mut world = World::cluster(seed, 30);
        let rack = |first: u16| (first..=30).step_by(3).map(address);
        world.cuts = rack(1).flat_map(|a| rack(2).flat_map(move |b| [(a, b), (b, a)])).collect();
        world.refuses_tcp = seed % 2 == 0;
        for n in [3, 18] {
            world.kill(n);
        }
        world.run(60);
        let failed = std::collections::BTreeSet::from_iter(world.failures().into_iter().map(|(.., name)| name));
        assert_eq!(failed, [name(3), name(18)].into(), "seed {seed}");
    }
}
