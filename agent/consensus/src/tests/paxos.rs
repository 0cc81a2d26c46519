//! Where Paxos differs from Raft.

use super::world::{World, members};
use super::{caught_up, cluster_with_leader, settled};
use crate::Algorithm::Paxos;

const FIVE: [u64; 5] = [1, 2, 3, 4, 5];

#[test]
fn the_living_server_with_the_highest_priority_is_elected() {
    for seed in 0..10 {
        let mut world = World::new(Paxos, 500 + seed, &FIVE, &[]);
        world.slow_disks = FIVE.map(|id| (id, seed % 2 * 500)).into();
        for (id, priority) in [(2, 30), (1, 20), (4, 10)] {
            world.config.priority = priority;
            world.crash(id);
            world.start(id);
        }
        for expected in [2, 1, 4] {
            assert!(world.run_until(5_000, settled));
            assert_eq!(world.leader(), Some(expected), "seed {seed}");
            world.run(1_000 + seed * 37);
            world.crash(expected);
        }
    }
}

#[test]
fn the_only_server_that_reaches_a_majority_is_elected_however_far_it_is_behind() {
    // What it lacks comes with the promises, in pieces before or after them, or as a state.
    for (count, length, compact_at) in [(10, 0, 5000), (1500, 0, 5000), (30, 100_000, 5000), (50, 0, 5)] {
        let (mut world, leader) = cluster_with_leader(Paxos, 520, &FIVE, &[]);
        world.compact_at = compact_at;
        let hub = leader % 5 + 1;
        world.partition(&[&[hub]]);
        for _ in 0..count {
            world.propose_long(leader, length).expect("led");
            world.run(4);
        }
        world.run(500);
        assert_eq!(world.acked.len(), count);
        world.crash(leader);
        world.partition(&[&[1], &[2], &[3], &[4], &[5]]);
        world.cut.retain(|(from, to)| *from != hub && *to != hub);
        assert!(world.run_until(2_500, settled), "{count} of {length} bytes");
        assert_eq!(world.leader(), Some(hub));
        assert!(world.largest_envelope <= 1 << 20 && world.states_sent <= 1, "it asks one peer, piece by piece");
        world.assert_survived(&[hub]);
    }
}

#[test]
fn the_leader_stays_while_the_voters_shrink_to_one_and_grow_again() {
    let (mut world, leader) = cluster_with_leader(Paxos, 540, &[1, 2, 3], &[]);
    let epoch = world.engine(leader).status().epoch;
    let other = leader % 3 + 1;
    for (voters, learners) in
        [(&[leader, other][..], &[][..]), (&[leader], &[]), (&[leader], &[other]), (&[1, 2, 3], &[])]
    {
        world.engine(leader).change(&members(voters, learners)).expect("led");
        world.run(500);
        let command = world.propose(leader).expect("the change is done");
        assert!(world.run_until(500, |world| world.acked.contains(&command)
            && caught_up(world, voters)
            && caught_up(world, learners)));
        assert_eq!((world.leader(), world.engine(leader).status().epoch), (Some(leader), epoch));
    }
    world.assert_survived(&[1, 2, 3]);
}

#[test]
fn a_leader_whose_disk_hangs_makes_way_unless_the_others_hang_too() {
    let (mut world, leader) = cluster_with_leader(Paxos, 560, &[1, 2, 3], &[]);
    world.slow_disks.insert(leader, 60_000);
    world.propose(leader).expect("led");
    assert!(world.run_until(5_000, |world| world.leader() != Some(leader) && settled(world)));
    let next = world.leader().expect("settled");
    world.slow_disks.insert(next, 60_000);
    world.propose(next).expect("led");
    world.run(10_000);
    assert_eq!(world.leader(), Some(next), "it can still answer reads");
}

#[test]
fn a_server_learns_new_members_from_a_peer_that_it_reaches() {
    for seed in 0..10 {
        let (mut world, leader) = cluster_with_leader(Paxos, 580 + seed, &[1, 2, 3], &[4]);
        let away = leader % 3 + 1;
        world.crash(away);
        world.engine(leader).change(&members(&[1, 2, 3], &[4])).expect("led");
        world.run(500);
        world.cut.extend((1..=4).map(|from| (from, leader)));
        world.start(away);
        assert!(world.run_until(5_000, |world| world.leader() != Some(leader) && settled(world)), "seed {seed}");
    }
}

#[test]
fn a_slow_voter_that_was_away_takes_part_again_under_load() {
    let (mut world, leader) = cluster_with_leader(Paxos, 600, &[1, 2, 3], &[]);
    let away = leader % 3 + 1;
    world.slow_disks.insert(away, 15);
    world.crash(away);
    for round in 0..50 {
        if round == 10 {
            world.start(away);
        }
        world.propose_long(leader, 600_000).expect("led");
        world.run(20);
    }
    world.crash(6 - leader - away);
    let last = world.propose(leader).expect("led");
    world.run(5);
    assert_eq!(world.engine(away).status().last, world.engine(leader).status().last, "it gets undecided entries");
    assert!(world.run_until(1_000, |world| world.acked.contains(&last)));
}

/// Leaders fail before their entries are decided, members change to any others, and old messages come back.
fn run_with_reconfigurations(seed: u64) {
    let mut world = World::new(Paxos, seed, &[1, 2, 3], &[4, 5]);
    world.loss_percent = seed % 3 * 4;
    world.repeat_percent = 10;
    world.fsync_ms = [2, 30, 150, 10][seed as usize % 4];
    world.compact_at = 12;
    for _ in 0..1500 {
        let pause = world.rng.below(40);
        let any = 1 + world.rng.below(5);
        let other = 1 + world.rng.below(5);
        world.run(pause);
        for id in FIVE {
            if world.servers[&id].engine.is_some() {
                // Some are so large that what a server lacks is cut into pieces.
                let length = if seed.is_multiple_of(5) && any == other { 300_000 } else { 0 };
                world.propose_long(id, length);
            }
        }
        match (world.rng.below(120), world.leader()) {
            (0..=3, Some(leader)) => {
                // Autopilot never replaces all voters at once.
                let (voters, learners): (Vec<u64>, Vec<u64>) =
                    FIVE.iter().partition(|id| **id == leader || world.rng.below(3) > 0);
                let _ = world.engine(leader).change(&members(&voters, &learners));
            }
            (4..=6, Some(leader)) => {
                let _ = world.engine(leader).transfer(crate::EngineId(any));
            }
            (7, Some(leader)) => world.partition(&[&[leader, any]]),
            (8, Some(leader)) => world.crash(leader),
            (9, _) => world.crash(any),
            (10..=15, _) => world.cut.extend([(any, other)]),
            (16..=17, _) => world.cut.clear(),
            (18..=25, _) => {
                for id in FIVE {
                    world.start(id);
                }
            }
            _ if world.servers[&any].engine.is_some() => {
                let _ = world.request_read_index(any);
            }
            _ => {}
        }
    }
    world.cut.clear();
    world.loss_percent = 0;
    for id in FIVE {
        world.start(id);
    }
    world.run(3_000);
    assert!(world.run_until(10_000, |world| settled(world) && caught_up(world, &FIVE)), "seed {seed}: no calm");
    world.assert_survived(&FIVE);
    assert!(!world.acked.is_empty(), "seed {seed}");
}

#[test]
fn what_was_decided_outlasts_turmoil() {
    let seeds = std::env::var("LICTOR_SEEDS").ok().and_then(|count| count.parse().ok());
    (0..seeds.unwrap_or(24)).for_each(run_with_reconfigurations);
}
