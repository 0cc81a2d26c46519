//! All servers lose power at once, again and again, with torn disks. Acknowledged writes must survive.

use crate::cluster::{first_acked, settled, value};
use crate::replay;
use lictor_api::call::Method;
use lictor_consensus::Algorithm;
use lictor_sim::{MS, OpKind, OpResult, SECOND, Setup, World, has_segments};
use std::collections::BTreeMap;

#[test]
fn acknowledged_writes_survive_a_crash_of_all_servers() {
    replay::each(6, "disk", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 0));
        for round in 0..4 {
            let first = world.history.len();
            for n in 0..20 {
                world.put(n % 3, &format!("k-{round}-{n}"), "kept");
                let pause = world.rng.below(8 * MS);
                world.run(pause);
            }
            for at in 0..3 {
                world.crash(at, true);
            }
            for at in 0..3 {
                world.start(at);
                assert!(world.process(at).is_some(), "seed {seed}: {:?}", world.seen.last());
            }
            assert!(first_acked(&mut world, 0, 30 * SECOND).is_some(), "writes go on");
            let acked: BTreeMap<String, String> = world.history[first..]
                .iter()
                .filter_map(|op| match (&op.kind, &op.ended) {
                    (OpKind::Put { key, value }, Some((_, OpResult::Acked(true)))) if key != "probe" => {
                        Some((key.clone(), value.clone()))
                    }
                    _ => None,
                })
                .collect();
            assert!(!acked.is_empty());
            for (key, expected) in acked {
                assert_eq!(value(&mut world, 1, &key), Some(expected), "{key}");
            }
        }
        assert!(world.nodes.iter().all(|node| has_segments(&node.disk)), "every server has migrated");
    });
}

/// The server hears the leader but stores nothing new, so with Raft its answers must not count as fresh. With
/// Paxos it applies what the others have decided.
#[test]
fn a_server_with_a_full_disk_says_how_old_its_answers_are() {
    replay::each(2, "disk::a_server_with", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 0));
        let leader = world.leader().expect("it leads");
        let full = (0..3).find(|at| *at != leader).expect("three servers");
        world.nodes[full].disk.fill(true);
        for n in 0..40 {
            world.put(leader, "key", &format!("v{n}"));
            world.run(SECOND / 4);
        }
        let age = |world: &mut World| {
            let reply = world.answer(full, Method::Get, "/v1/kv/key?stale", "", SECOND).expect("an answer");
            let header = reply.headers.iter().find(|(name, _)| name == "x-consul-lastcontact");
            header.and_then(|(_, value)| value.parse::<u64>().ok()).expect("an age in ms")
        };
        let old = age(&mut world);
        let shown = world.answer(full, Method::Get, "/v1/kv/key?stale&raw", "", SECOND).expect("an answer").body;
        match replay::algorithm() {
            Algorithm::Raft => assert!((8_000..11_000).contains(&old), "{old} ms"),
            // It goes on learning in most runs, such as that of seed 2, but can fall behind until it has space again.
            Algorithm::Paxos => {
                let missed = (0..40).rev().position(|n| shown == format!("v{n}")).expect("a value") as u64;
                assert!(old.abs_diff(250 * missed) < 500, "{shown:?} after {old} ms");
                assert!(missed == 0 || seed != 2, "{shown:?}");
            }
        }
        world.nodes[full].disk.fill(false);
        world.run(3 * SECOND);
        let young = age(&mut world);
        assert!(young < 500, "{young} ms");
    });
}

/// Promises are sent only after they are stored, but all other messages at once, so that servers with slow disks are
/// not taken for dead.
#[test]
fn servers_with_slow_disks_find_a_leader_and_keep_it() {
    replay::each(4, "disk::servers_with_slow_disks", |seed| {
        let mut world = World::new(Setup::new(replay::algorithm(), seed, 3, 0));
        for at in 0..3 {
            // Two syncs of 300 ms.
            world.nodes[at].disk.slow_down(600 * MS);
            world.start(at);
        }
        assert!(first_acked(&mut world, 0, 60 * SECOND).is_some(), "nothing is written within a minute");
        let leader = world.leader();
        world.run(20 * SECOND);
        assert!(leader.is_some() && world.leader() == leader, "{leader:?} does not lead on");
    });
}

#[test]
fn writes_go_on_with_one_server_away_and_one_slow_disk() {
    replay::each(4, "disk::writes_go_on", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 0));
        let leader = world.leader().expect("it leads");
        let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
        world.crash(others[0], false);
        world.nodes[others[1]].disk.slow_down(600 * MS);
        for _ in 0..10 {
            assert!(first_acked(&mut world, leader, 2 * SECOND).is_some());
        }
        assert_eq!(world.leader(), Some(leader));
    });
}
