//! What client agents send while the servers have no leader, and how soon they use a new one.

use crate::{MS, SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_consensus::Algorithm;

const CLIENT: usize = 3;

/// Three servers, and a client agent with a subscription. Returns the leader too.
fn cluster(seed: u64) -> (World, usize) {
    let algorithm = if seed.is_multiple_of(2) { Algorithm::Raft } else { Algorithm::Paxos };
    let mut world = World::started(Setup::new(algorithm, seed, 3, 1));
    world.run(15 * SECOND);
    let web = r#"{"Name": "web"}"#;
    assert_eq!(world.answer(CLIENT, Method::Put, "/v1/agent/service/register", web, 5 * SECOND).unwrap().status, 200);
    world.answer(CLIENT, Method::Get, "/v1/health/service/web?cached", "", SECOND).unwrap();
    world.run(5 * SECOND);
    let leader = world.leader().unwrap();
    (world, leader)
}

#[test]
fn without_a_leader_a_watcher_sends_less_than_one_request_a_second_and_the_subscription_stays() {
    for seed in 0..2 {
        let (mut world, _) = cluster(seed);
        world.net.partition(&[&[0], &[1], &[2]]);
        world.run(5 * SECOND);
        let subscribed = world.subscribed_server(CLIENT);
        let mut requests = |watchers| {
            let begun = world.now / SECOND;
            for _ in 0..3 {
                let ops: Vec<_> = (0..watchers).map(|_| world.wait(CLIENT, "key", 1, 60_000)).collect();
                world.run(10 * SECOND);
                assert!(ops.iter().all(|op| world.history[*op].reply.as_ref().unwrap().status == 500));
                assert_eq!(world.subscribed_server(CLIENT), subscribed);
            }
            world.traffic.range(begun..).map(|(_, requests)| requests).sum::<u64>()
        };
        let added = requests(100) - requests(0);
        assert!((300..2_000).contains(&added), "seed {seed}: {added} requests in 30 s");
    }
}

#[test]
fn a_held_write_is_served_as_soon_as_there_is_a_leader() {
    for seed in 0..8 {
        let (mut world, leader) = cluster(seed);
        let follower = (leader + 1) % 3;
        world.crash(leader, false);
        if seed >= 4 {
            // An election that outlasts several attempts.
            world.net.partition(&[&[follower], &[(leader + 2) % 3]]);
        }
        let op = world.put(CLIENT, "key", "value");
        if seed >= 4 {
            world.run(3 * SECOND);
            world.net.heal();
            // The write would wait for a dial that a background task has begun during the partition.
            world.disconnect(follower);
            world.disconnect((leader + 2) % 3);
        }
        assert!(world.run_until(5 * SECOND, |world| world.leader().is_some()));
        let elected = world.now;
        world.run(2 * SECOND);
        let delay = world.history[op].ended.as_ref().unwrap().0.saturating_sub(elected);
        assert!(delay < 200 * MS, "seed {seed}: {delay} ns");
        assert_eq!(world.history[op].reply.as_ref().unwrap().status, 200);
    }
}

#[test]
fn a_server_that_is_cut_off_holds_no_further_requests_and_loses_its_subscriber() {
    for seed in 0..4 {
        let (mut world, _) = cluster(seed);
        let isolated = world.subscribed_server(CLIENT).unwrap();
        world.net.partition(&[&[isolated], &[(isolated + 1) % 3, (isolated + 2) % 3]]);
        assert!(
            world.run_until(6 * SECOND, |world| world
                .subscribed_server(CLIENT)
                .is_some_and(|server| server != isolated))
        );
        for _ in 0..20 {
            let reply = world.answer(CLIENT, Method::Get, "/v1/catalog/nodes?index=1", "", 100 * MS);
            assert_eq!(reply.map(|reply| reply.status), Some(200), "seed {seed}");
        }
    }
}
