//! Whole clusters of engines under one seed.

/// Makes a test for each engine of each of these functions.
macro_rules! with_each_engine {
    ($($test:ident)*) => {
        $(mod $test {
            #[test]
            fn raft() {
                super::$test(super::Algorithm::Raft);
            }

            #[test]
            fn paxos() {
                super::$test(super::Algorithm::Paxos);
            }
        })*
    };
}

mod behind;
mod paxos;
mod world;

use crate::{Algorithm, EngineId, Refused};
use world::{World, members};

fn settled(world: &World) -> bool {
    world.leader().is_some_and(|id| world.servers[&id].engine.as_ref().is_some_and(|engine| engine.status().settled))
}

fn cluster_with_leader(algorithm: Algorithm, seed: u64, voters: &[u64], spares: &[u64]) -> (World, u64) {
    let mut world = World::new(algorithm, seed, voters, spares);
    assert!(world.run_until(10_000, settled), "no leader");
    let leader = world.leader().unwrap();
    (world, leader)
}

/// Every server in `ids` has applied as much as the leader.
fn caught_up(world: &World, ids: &[u64]) -> bool {
    let Some(leader) = world.leader() else { return false };
    ids.iter().all(|id| world.servers[id].applied == world.servers[&leader].applied)
}

fn a_single_server_leads_at_once(algorithm: Algorithm) {
    let mut world = World::new(algorithm, 1, &[1], &[]);
    assert!(world.run_until(100, settled), "within two ticks");
    let command = world.propose(1).expect("led");
    world.run(20);
    assert!(world.acked.contains(&command));
    world.crash(1);
    world.start(1);
    assert!(world.run_until(100, settled), "at once again after a restart");
    world.assert_survived(&[1]);
}

fn three_servers_survive_the_loss_of_their_leader(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 2, &[1, 2, 3], &[]);
    for _ in 0..10 {
        world.propose(leader).expect("led");
    }
    world.run(500);
    assert_eq!(world.acked.len(), 10);
    world.crash(leader);
    assert!(world.run_until(5_000, |world| world.leader().is_some_and(|new| new != leader) && settled(world)));
    let new = world.leader().unwrap();
    world.propose(new).expect("led");
    world.start(leader);
    assert!(world.run_until(5_000, |world| caught_up(world, &[1, 2, 3])));
    assert_eq!(world.acked.len(), 11);
    world.assert_survived(&[1, 2, 3]);
}

fn a_partitioned_leader_steps_down_and_answers_no_read(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 3, &[1, 2, 3], &[]);
    world.run(500);
    let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    world.partition(&[&[leader], &others]);
    world.run(20);
    let request_id = world.request_read_index(leader);
    let lost = world.propose(leader).expect("it does not know yet");
    assert!(world.run_until(5_000, |world| {
        !world.servers[&leader].engine.as_ref().unwrap().status().leading && settled(world)
    }));
    assert!(
        world.servers[&leader].reads.iter().all(|(answered, _)| *answered != request_id),
        "no read without a quorum"
    );
    assert!(matches!(world.engine(leader).read_index(u64::MAX), Err(Refused::NotLeader(None))));
    let new = world.leader().unwrap();
    let kept = world.propose(new).expect("led");
    world.run(200);
    let epoch = world.engine(new).status().epoch;
    world.cut.clear();
    assert!(world.run_until(5_000, |world| caught_up(world, &[1, 2, 3])));
    assert_eq!(world.engine(new).status().epoch, epoch, "the leader stays when the other comes back");
    assert!(world.acked.contains(&kept) && !world.acked.contains(&lost));
    world.assert_survived(&[1, 2, 3]);
}

fn reads_are_fresh_on_leader_and_follower(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 4, &[1, 2, 3], &[]);
    let follower = if leader == 1 { 2 } else { 1 };
    world.propose(leader).expect("led");
    world.run(200);
    for id in [leader, follower] {
        let request_id = world.request_read_index(id);
        assert!(
            world.run_until(500, |world| world.servers[&id].reads.iter().any(|(answered, _)| *answered == request_id))
        );
    }
    let status = world.engine(leader).status();
    assert!(world.servers.get_mut(&leader).unwrap().lease.until(&status).is_some(), "heartbeats renew the lease");
}

#[test]
fn an_idle_raft_leader_sends_one_round_of_heartbeats_at_a_time() {
    let (mut world, _) = cluster_with_leader(Algorithm::Raft, 4, &[1, 2, 3], &[]);
    world.run(1000);
    world.envelopes_sent = 0;
    world.run(10_000);
    assert!((380..=420).contains(&world.envelopes_sent), "{} for 100 rounds", world.envelopes_sent);
}

fn a_learner_is_added_promoted_and_replaces_a_voter(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 5, &[1, 2, 3], &[4, 5]);
    for _ in 0..20 {
        world.propose(leader).expect("led");
    }
    world.run(300);
    let done = |world: &World, voters: &[u64], learners: &[u64]| {
        let status = world.servers[&leader].engine.as_ref().unwrap().status();
        !status.changing && status.members == members(voters, learners)
    };
    let change = |world: &mut World, voters: &[u64], learners: &[u64]| {
        assert_eq!(world.engine(leader).change(&members(voters, learners)), Ok(()));
        assert_eq!(
            world.engine(leader).change(&members(&[leader], &[])),
            Err(Refused::ChangePending),
            "one change at a time"
        );
        assert!(world.run_until(5_000, |world| done(world, voters, learners)), "{voters:?} {learners:?}");
    };
    change(&mut world, &[1, 2, 3], &[4]);
    assert!(world.run_until(5_000, |world| caught_up(world, &[4])), "an empty server gets the snapshot");
    assert_eq!(world.servers[&4].state, world.servers[&leader].state);
    change(&mut world, &[1, 2, 3, 4], &[]);
    let gone = if leader == 1 { 2 } else { 1 };
    let rest: Vec<u64> = [1, 2, 3, 4, 5].into_iter().filter(|id| *id != gone).collect();
    change(&mut world, &rest, &[]);
    assert_eq!(world.engine(leader).change(&members(&rest, &[])), Err(Refused::Unchanged));
    assert_eq!(world.engine(leader).change(&members(&[], &[])), Err(Refused::Malformed));
    world.crash(gone);
    world.propose(leader).expect("led");
    assert!(world.run_until(5_000, |world| caught_up(world, &rest)));
    world.assert_survived(&rest);
}

fn leadership_is_handed_over_and_the_lease_ends(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 6, &[1, 2, 3], &[]);
    world.run(500);
    let to = if leader == 1 { 2 } else { 1 };
    assert_eq!(world.engine(leader).transfer(EngineId(9)), Err(Refused::Unsupported));
    let before = world.now;
    world.engine(leader).transfer(EngineId(to)).expect("led");
    let status = world.engine(leader).status();
    assert_eq!(world.servers.get_mut(&leader).unwrap().lease.until(&status), None, "no lease once it was begun");
    assert!(world.run_until(1_000, |world| world.leader() == Some(to) && settled(world)));
    assert!(world.now - before < 300, "without waiting for an election timeout");
    assert_eq!(world.engine(leader).propose("late".into()), Err(Refused::NotLeader(Some(EngineId(to)))));
}

fn a_leader_removes_itself_while_a_batch_is_being_written(algorithm: Algorithm) {
    for seed in 0..20 {
        let (mut world, leader) = cluster_with_leader(algorithm, 100 + seed, &[1, 2, 3], &[]);
        world.fsync_ms = 40;
        world.run(300);
        let rest: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
        world.engine(leader).change(&members(&rest, &[])).expect("led");
        for _ in 0..40 {
            if world.leader() == Some(leader) {
                world.propose(leader);
            }
            world.run(10);
        }
        assert!(world.run_until(10_000, |world| world.leader().is_some_and(|id| rest.contains(&id)) && settled(world)));
        let new = world.leader().unwrap();
        assert_eq!(world.engine(new).status().members, members(&rest, &[]));
        assert!(world.run_until(5_000, |world| caught_up(world, &rest)));
        world.assert_survived(&rest);
    }
}

fn the_only_voter_left_waits_for_its_disk(algorithm: Algorithm) {
    for seed in 0..20 {
        let (mut world, leader) = cluster_with_leader(algorithm, 200 + seed, &[1, 2], &[]);
        world.fsync_ms = 400;
        let rest = if leader == 1 { 2 } else { 1 };
        for _ in 0..200 {
            if world.leader() == Some(leader) {
                let _ = world.engine(leader).change(&members(&[rest], &[]));
                world.propose(leader);
            }
            world.run(100);
        }
        assert!(world.run_until(10_000, |world| world.leader() == Some(rest) && settled(world)));
        world.assert_survived(&[rest]);
    }
}

fn a_laggard_gets_the_snapshot_and_survives_an_election_after_it(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 7, &[1, 2, 3], &[]);
    world.compact_at = 20;
    let behind = if leader == 1 { 2 } else { 1 };
    world.crash(behind);
    for _ in 0..100 {
        world.propose(leader).expect("led");
        world.run(10);
    }
    world.start(behind);
    assert!(world.run_until(10_000, |world| caught_up(world, &[1, 2, 3])));
    world.engine(leader).transfer(EngineId(behind)).expect("led");
    assert!(world.run_until(5_000, |world| world.leader() == Some(behind) && settled(world)));
    world.crash(behind);
    world.start(behind);
    assert!(world.run_until(10_000, |world| settled(world) && caught_up(world, &[1, 2, 3])));
    world.assert_survived(&[1, 2, 3]);
}

fn a_restarted_server_elects_nobody_inside_a_lease_it_may_have_given(algorithm: Algorithm) {
    for seed in 0..10 {
        let (mut world, leader) = cluster_with_leader(algorithm, 300 + seed, &[1, 2, 3], &[]);
        world.run(1_000);
        let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
        // One has not heard from the leader for almost an election timeout; the other has just restarted and knows no
        // leader.
        world.partition(&[&[others[0]], &[leader, others[1]]]);
        world.run(450);
        world.crash(others[1]);
        world.start(others[1]);
        world.partition(&[&[leader], &others]);
        let restarted = world.now;
        assert!(world.run_until(10_000, |world| world.leader().is_some_and(|id| id != leader)));
        // Ten ticks, the first of which may come at once. Every event asserts that no server leads while another one's
        // lease runs.
        assert!(world.now - restarted >= 450, "seed {seed}: within one shortest election timeout");
    }
}

fn too_much_unagreed_is_refused(algorithm: Algorithm) {
    let (mut world, leader) = cluster_with_leader(algorithm, 9, &[1, 2, 3], &[]);
    world.partition(&[&[1], &[2], &[3]]);
    let command = bytes::Bytes::from(vec![7; 1 << 20]);
    let taken = (0..100).take_while(|_| world.engine(leader).propose(command.clone()).is_ok()).count();
    assert!((60..=66).contains(&taken), "{taken} MiB");
    assert_eq!(world.engine(leader).propose(command), Err(Refused::Busy));
    assert_eq!(world.engine(leader).propose(bytes::Bytes::new()), Err(Refused::Malformed));
}

/// Twenty seconds of all kinds of faults, then none: all servers must catch up and have every acknowledged command.
fn run_with_faults(algorithm: Algorithm, seed: u64) -> u64 {
    let mut world = World::new(algorithm, seed, &[1, 2, 3, 4, 5], &[6]);
    world.loss_percent = 5;
    world.repeat_percent = seed % 2 * 10;
    world.fsync_ms = 10;
    world.compact_at = 40;
    for step in 0..400 {
        world.run(50);
        let up: Vec<u64> = world.servers.iter().filter(|(_, s)| s.engine.is_some()).map(|(id, _)| *id).collect();
        let proposer = world.leader().filter(|_| step % 2 == 0);
        let any = up[usize::try_from(world.rng.below(up.len() as u64)).unwrap()];
        if let Some(leader) = proposer {
            world.propose(leader);
        }
        if let Some(leader) = world.leader() {
            match world.rng.below(60) {
                0 => {
                    let _ = world.engine(leader).transfer(EngineId(any));
                }
                1 => {
                    let mut voters: Vec<u64> = (1..=6).filter(|id| *id != any).collect();
                    let learner = voters.pop();
                    let learners: Vec<u64> = learner.into_iter().filter(|id| *id == 6).collect();
                    voters.extend(learner.filter(|id| *id != 6));
                    let _ = world.engine(leader).change(&members(&voters, &learners));
                }
                _ => {}
            }
        }
        match world.rng.below(40) {
            0 if up.len() > 4 => world.crash(any),
            1 | 2 => (1..=6).for_each(|id| world.start(id)),
            3 => {
                world.partition(&[&[any], &[1, 2, 3, 4, 5, 6].into_iter().filter(|id| *id != any).collect::<Vec<_>>()])
            }
            4 => world.partition(&[&[1, 3, 5], &[2, 4, 6]]),
            5 => {
                let other = 1 + world.rng.below(6);
                world.cut.insert((any, other));
            }
            6 | 7 => world.cut.clear(),
            _ => {}
        }
        if world.servers[&any].engine.is_some() {
            world.request_read_index(any);
        }
    }
    world.cut.clear();
    world.loss_percent = 0;
    (1..=6).for_each(|id| world.start(id));
    let all = |world: &World| {
        let Some(leader) = world.leader() else { return false };
        let status = world.servers[&leader].engine.as_ref().unwrap().status();
        let ids: Vec<u64> = status.members.all().map(|member| member.engine.0).collect();
        settled(world) && !status.changing && caught_up(world, &ids)
    };
    assert!(world.run_until(30_000, all), "seed {seed}: the cluster does not settle");
    let leader = world.leader().unwrap();
    let ids: Vec<u64> = world.engine(leader).status().members.all().map(|member| member.engine.0).collect();
    world.assert_survived(&ids);
    assert!(world.acked.len() > 20, "seed {seed}: only {} agreed", world.acked.len());
    world.trace_hash()
}

fn storms_leave_what_was_agreed_and_replay_alike(algorithm: Algorithm) {
    for seed in 0..20 {
        assert_eq!(run_with_faults(algorithm, seed), run_with_faults(algorithm, seed), "seed {seed} replays");
    }
}

#[test]
fn the_last_voter_waits_for_the_lease_of_a_removed_leader_after_a_restart_too() {
    let (mut world, leader) = cluster_with_leader(Algorithm::Raft, 6, &[1, 2], &[]);
    let last = 3 - leader;
    let wished = members(&[last], &[]);
    world.engine(leader).change(&wished).unwrap();
    let is_alone = |world: &World| world.servers[&last].engine.as_ref().unwrap().status().members == wished;
    assert!(world.run_until(5_000, is_alone));
    world.crash(last);
    world.start(last);
    assert!(!world.run_until(450, |world| world.leader() == Some(last)));
    assert!(world.run_until(5_000, |world| world.leader() == Some(last)));
}

with_each_engine! {
    a_single_server_leads_at_once
    three_servers_survive_the_loss_of_their_leader
    a_partitioned_leader_steps_down_and_answers_no_read
    reads_are_fresh_on_leader_and_follower
    a_learner_is_added_promoted_and_replaces_a_voter
    leadership_is_handed_over_and_the_lease_ends
    a_leader_removes_itself_while_a_batch_is_being_written
    the_only_voter_left_waits_for_its_disk
    a_laggard_gets_the_snapshot_and_survives_an_election_after_it
    a_restarted_server_elects_nobody_inside_a_lease_it_may_have_given
    too_much_unagreed_is_refused
    storms_leave_what_was_agreed_and_replay_alike
}
