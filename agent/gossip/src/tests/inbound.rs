//! A member that can send, but whose inbound traffic is blocked.

use super::world::{Blocked, World, address, name};
use crate::{MemberEvent, MemberStatus};

const BLOCKED: u16 = 2;
/// Sizes of clusters, each with its number of seeds. The largest is probed by samples.
const CLUSTERS: [(u16, u64); 5] = [(2, 4), (3, 6), (4, 6), (7, 3), (22, 1)];

/// Runs a scenario on each cluster, from the moment at which the firewall closes.
fn with_firewall(blocked: Blocked, scenario: impl Fn(&mut World, u16, u64, &str)) {
    for (n, seeds) in CLUSTERS {
        for seed in 0..seeds {
            let mut world = World::new(seed);
            world.setup = |config| config.probed_max = 16;
            world.grow(n);
            world.run_ms(30_000 + seed * 370);
            world.forget_events();
            world.firewalls.insert(address(BLOCKED), blocked);
            scenario(&mut world, n, seed, &format!("{blocked:?}, {n} members, seed {seed}"));
        }
    }
}

fn others(n: u16) -> impl Iterator<Item = u16> {
    (1..=n).filter(|member| *member != BLOCKED)
}

/// The failures and joins that a member has reported.
fn changes(world: &World, of: u16) -> Vec<String> {
    let change = |(_, event): (_, &MemberEvent)| match event {
        MemberEvent::Failed(member) => Some(format!("{} failed", member.name)),
        MemberEvent::Joined(member) => Some(format!("{} joined", member.name)),
        _ => None,
    };
    world.events(of).filter_map(change).collect()
}

fn assert_changes(world: &World, n: u16, expected: &[&str], case: &str) {
    let expected: Vec<String> = expected.iter().map(|change| format!("{} {change}", name(BLOCKED))).collect();
    for member in others(n) {
        assert_eq!(changes(world, member), expected, "{case}: as {member} sees it");
    }
}

fn assert_returns(world: &mut World, n: u16, within: u64, case: &str) {
    world.run(within);
    let knows = |member: &u16| world.member(*member, &name(BLOCKED)).is_some_and(|blocked| blocked.is_live());
    // Gossip may miss a member, which then learns it from a probe.
    assert!(others(n).filter(knows).count() >= usize::from(n - 2).max(1), "{case}");
    world.run(20);
    world.assert_alive(&(1..=n).collect::<Vec<_>>());
}

#[test]
fn an_unreachable_member_fails_once_and_returns_when_it_is_reachable() {
    // One that gets no answers at all probes nine times less often.
    for (blocked, within) in [(Blocked::Streams, 3), (Blocked::Everything, 11)] {
        with_firewall(blocked, |world, n, _, case| {
            world.run(130);
            assert_changes(world, n, &["failed"], case);
            world.firewalls.clear();
            assert_returns(world, n, within, case);
            assert_changes(world, n, &["failed", "joined"], case);
        });
    }
}

#[test]
fn a_short_block_fails_no_other_member() {
    with_firewall(Blocked::Everything, |world, n, seed, case| {
        world.run_ms(2000 + seed * 2300);
        world.firewalls.clear();
        assert_returns(world, n, 15, case);
        let is_wrong = |(_, at, failed): &(_, _, String)| *at != address(BLOCKED) && *failed != name(BLOCKED);
        assert_eq!(world.failures().into_iter().find(is_wrong), None, "{case}");
    });
}

#[test]
fn a_member_that_answers_over_tcp_stays_alive() {
    with_firewall(Blocked::Datagrams, |world, _, _, case| {
        world.run(60);
        assert_eq!(world.failures(), [], "{case}");
    });
}

#[test]
fn tcp_alone_brings_a_member_back() {
    with_firewall(Blocked::Streams, |world, n, _, case| {
        world.run(70);
        world.firewalls.insert(address(BLOCKED), Blocked::Datagrams);
        assert_returns(world, n, 3, case);
        assert_changes(world, n, &["failed", "joined"], case);
    });
}

#[test]
fn udp_alone_brings_a_member_back() {
    with_firewall(Blocked::Streams, |world, n, _, case| {
        world.run(70);
        world.firewalls.clear();
        world.tcp = false;
        assert_returns(world, n, 3, case);
    });
}

#[test]
fn a_restart_does_not_bring_an_unreachable_member_back() {
    with_firewall(Blocked::Streams, |world, n, _, case| {
        world.run(30);
        world.kill(BLOCKED);
        world.start(BLOCKED);
        world.join(BLOCKED, 1);
        world.run(70);
        assert_changes(world, n, &["failed"], case);
        world.firewalls.clear();
        assert_returns(world, n, 3, case);
    });
}

#[test]
fn a_failed_member_that_restarts_is_back_within_a_few_round_trips() {
    for seed in 0..10 {
        let mut world = World::cluster(seed, 5);
        world.kill(BLOCKED);
        world.run(20);
        assert_eq!(world.status(1, BLOCKED), Some(MemberStatus::Dead));
        world.start(BLOCKED);
        world.join(BLOCKED, 1);
        world.run_ms(4);
        assert_eq!(world.status(1, BLOCKED), Some(MemberStatus::Alive), "seed {seed}");
    }
}

#[test]
fn members_that_take_each_other_for_dead_exchange_one_notice() {
    let mut world = World::cluster(1, 2);
    world.tcp = false;
    world.cuts.extend([(address(1), address(2)), (address(2), address(1))]);
    world.run(30);
    world.cuts.clear();
    let now = world.now;
    let other = world.gossip(2).me();
    let before = world.packets;
    world.with(address(1), |gossip| gossip.notify_down(now, other));
    world.run(1);
    assert_eq!(world.packets - before, 1);
}
