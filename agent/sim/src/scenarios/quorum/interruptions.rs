//! One log store is stopped at each of its writes and syncs in turn. It must then elect with one other server of three.

use super::cluster;
use crate::disk::Space;
use crate::{SECOND, World};
use lictor_consensus::Algorithm;

/// Takes the world and the server whose store is interrupted.
type Step = fn(&mut World, usize);

/// `distance`: of that server from the leader. `calls_min`: how many calls `work` has at least.
fn interrupt_each_call(distance: usize, calls_min: u64, prepare: Step, work: Step) {
    for algorithm in [Algorithm::Raft, Algorithm::Paxos] {
        for space in [None, Some(Space::Full), Some(Space::Exhausted)] {
            for calls in 0.. {
                let mut world = cluster(algorithm, 1, 3);
                let leader = world.leader().unwrap();
                let victim = (leader + distance) % 3;
                let other = (0..3).find(|server| ![leader, victim].contains(server)).unwrap();
                prepare(&mut world, victim);
                world.nodes[victim].disk.interrupt(calls, space);
                work(&mut world, victim);
                if world.process(victim).is_some() && !world.nodes[victim].disk.is_full() {
                    assert!(calls >= calls_min, "{algorithm}: only {calls} calls");
                    break;
                }
                // Where files can be overwritten, a failed write leaves nothing for a later boot to doubt.
                if space == Some(Space::Exhausted) {
                    world.crash(victim, false);
                    world.nodes[victim].disk.reboot();
                }
                world.restart_only(&[victim, other]);
                assert!(world.elects(), "{algorithm}, {space:?} at call {calls}: {}", world.troubles_at(victim));
            }
        }
    }
}

#[test]
fn in_an_append() {
    for distance in [0, 1] {
        interrupt_each_call(distance, 3, |_, _| {}, |world, _| world.write_keys(1));
    }
}

#[test]
fn in_an_election() {
    let elect: Step = |world, _| {
        world.crash(world.leader().unwrap(), false);
        world.run_until(5 * SECOND, |world| world.leader().is_some());
    };
    for distance in [1, 2] {
        interrupt_each_call(distance, 8, |_, _| {}, elect);
    }
}

#[test]
fn in_a_compaction() {
    let begin: Step = |world, victim| {
        let before = world.logs.snapshot_index(victim);
        while world.logs.snapshot_index(victim) == before {
            world.put_new_key();
            // In small steps, so that the disk has not begun yet.
            for _ in 0..3000 {
                if world.logs.snapshot_index(victim) == before {
                    world.run(SECOND / 100_000);
                }
            }
        }
    };
    // The simulated disk does one step of a compaction after each batch.
    let finish: Step = |world, _| {
        for _ in 0..5 {
            world.put(world.leader().unwrap(), "key-small", "v");
            world.run(SECOND / 20);
        }
    };
    interrupt_each_call(1, 30, begin, finish);
}

#[test]
fn in_the_installation_of_a_snapshot() {
    let fall_behind: Step = |world, victim| {
        world.crash(victim, false);
        world.run(3 * SECOND);
        world.write_keys(8);
        world.start(victim);
        let leader = world.leader().unwrap();
        assert!(world.logs.snapshot_index(leader) > world.logs.snapshot_index(victim));
    };
    let catch_up: Step = |world, victim| {
        world.run_until(5 * SECOND, |world| world.process(victim).is_none_or(|process| process.view.caught_up));
    };
    interrupt_each_call(1, 12, fall_behind, catch_up);
}
