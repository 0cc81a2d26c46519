//! Servers that lag, disks that are slow, and what is sent to them.

use super::world::World;
use super::{caught_up, cluster_with_leader, settled};
use crate::{Algorithm, EngineId, Index};

const ALL: [u64; 3] = [1, 2, 3];

fn followers(leader: u64) -> [u64; 2] {
    let mut others = ALL.into_iter().filter(|id| *id != leader);
    [(); 2].map(|()| others.next().expect("two others"))
}

fn write(world: &mut World, leader: u64, count: usize) {
    for _ in 0..count {
        world.propose(leader).expect("led");
        world.run(10);
    }
}

fn a_server_that_was_away_for_a_moment_is_sent_entries_and_no_state(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 400, &ALL, &[]);
    world.compact_at = 5;
    let [away, other] = followers(leader);
    write(&mut world, leader, 20);
    world.crash(away);
    write(&mut world, leader, 8);
    world.start(away);
    assert!(world.run_until(5_000, |world| caught_up(world, &ALL)));
    assert_eq!(world.states_sent, 0, "trailing entries suffice");

    // They are there after a restart too, and on whichever server leads then.
    world.run(100);
    world.crash(away);
    write(&mut world, leader, 6);
    for id in [leader, other] {
        world.crash(id);
        world.start(id);
    }
    assert!(world.run_until(10_000, settled));
    world.start(away);
    assert!(world.run_until(5_000, |world| caught_up(world, &ALL)));
    assert_eq!(world.states_sent, 0, "from the disk as well");

    let leader = world.leader().expect("it leads");
    let [away, _] = followers(leader);
    world.crash(away);
    write(&mut world, leader, 40);
    world.start(away);
    assert!(world.run_until(5_000, |world| caught_up(world, &ALL)));
    assert!(world.states_sent > 0, "only a limited number of entries is kept");
    world.assert_survived(&ALL);
}

fn one_state_is_enough_although_the_log_is_compacted_meanwhile(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 410, &ALL, &[]);
    world.compact_at = 5;
    world.install_ms = 3_000;
    let [away, _] = followers(leader);
    world.crash(away);
    write(&mut world, leader, 40);
    world.start(away);
    write(&mut world, leader, 100);
    for _ in 0..50 {
        world.propose_long(leader, 1 << 20).expect("led");
        world.run(20);
    }
    write(&mut world, leader, 800);
    assert_eq!(world.states_sent, 1);
    assert!(world.run_until(200, |world| caught_up(world, &ALL)));
    world.assert_survived(&ALL);
}

fn a_server_that_installs_a_state_survives_the_loss_of_its_leader(algorithm: Algorithm) {
    for seed in 0..10 {
        let (mut world, leader) = cluster_with_leader(algorithm, 420 + seed, &ALL, &[]);
        world.compact_at = 5;
        world.install_ms = 3_000;
        let [away, other] = followers(leader);
        world.crash(away);
        write(&mut world, leader, 40);
        world.start(away);
        assert!(world.run_until(5_000, |world| world.states_sent > 0));
        world.run(20);
        // Every call that may make it stand for election, or that reads its log.
        let epoch = world.engine(leader).status().epoch;
        world.engine(leader).transfer(EngineId(away)).expect("a voter");
        assert_eq!(world.engine(away).claim(&super::members(&[away], &[])).map(|claim| claim.snapshot.index), None);
        let applied = world.engine(away).status().applied;
        world.engine(away).compact(Index(applied.0));
        if seed % 2 == 0 {
            world.crash(leader);
        } else {
            world.partition(&[&[leader], &[away, other]]);
        }
        assert!(world.run_until(10_000, |world| {
            settled(world)
                && world.leader().is_some_and(|id| world.servers[&id].engine.as_ref().unwrap().status().epoch > epoch)
        }));
        world.cut.clear();
        world.start(leader);
        assert!(world.run_until(10_000, |world| settled(world) && caught_up(world, &ALL)));
        world.assert_survived(&ALL);
    }
}

fn slow_disks_elect_a_leader_and_keep_it(algorithm: Algorithm) {
    for seed in 0..10 {
        let mut world = World::new(algorithm, 440 + seed, &ALL, &[]);
        // Two syncs of 300 ms for a vote, and the same for entries.
        world.slow_disks = ALL.map(|id| (id, 600)).into();
        assert!(world.run_until(30_000, settled), "seed {seed}: no leader");
        let leader = world.leader().expect("settled");
        let epoch = world.engine(leader).status().epoch;
        write(&mut world, leader, 5);
        world.run(10_000);
        assert_eq!((world.leader(), world.engine(leader).status().epoch), (Some(leader), epoch));
        assert_eq!(world.acked.len(), 5);
    }
}

fn writes_go_on_with_one_slow_follower(algorithm: Algorithm) {
    for seed in 0..10 {
        let (mut world, leader) = cluster_with_leader(algorithm, 460 + seed, &ALL, &[]);
        let [away, slow] = followers(leader);
        world.slow_disks.insert(slow, 1_200);
        world.crash(away);
        // The leader itself has to be elected anew, by a vote that takes longer than an election timeout.
        world.crash(leader);
        world.start(leader);
        assert!(world.run_until(30_000, settled), "seed {seed}: no leader");
        let leader = world.leader().expect("settled");
        let before = world.acked.len();
        for _ in 0..10 {
            let command = world.propose(leader).expect("it leads on");
            assert!(world.run_until(3_000, |world| world.acked.contains(&command)), "seed {seed}");
        }
        assert_eq!((world.leader(), world.acked.len()), (Some(leader), before + 10));
    }
}

fn what_a_follower_missed_comes_in_envelopes_of_a_bounded_size(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 480, &ALL, &[]);
    let [away, _] = followers(leader);
    world.crash(away);
    for _ in 0..300 {
        world.propose_long(leader, 100_000).expect("led");
        world.run(5);
    }
    world.start(away);
    assert!(world.run_until(10_000, |world| caught_up(world, &ALL)));
    assert!(world.largest_envelope <= (1 << 20) + 4096, "{} bytes", world.largest_envelope);
    assert_eq!(world.states_sent, 0);

    // An entry that is larger than that gets through alone.
    let command = world.propose_long(leader, 5 << 20).expect("led");
    assert!(world.run_until(1_000, |world| world.acked.contains(&command) && caught_up(world, &ALL)));
    world.assert_survived(&ALL);
}

with_each_engine! {
    a_server_that_was_away_for_a_moment_is_sent_entries_and_no_state
    one_state_is_enough_although_the_log_is_compacted_meanwhile
    a_server_that_installs_a_state_survives_the_loss_of_its_leader
    slow_disks_elect_a_leader_and_keep_it
    writes_go_on_with_one_slow_follower
    what_a_follower_missed_comes_in_envelopes_of_a_bounded_size
}
