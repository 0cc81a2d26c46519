//! Machines that come back with a new identity: with emptied data directories, or under new names.

use super::world::{World, address, id, name};
use crate::{MemberStatus, Output};
use std::collections::BTreeSet;

/// Whether every process lists exactly those that run, as alive.
fn agree(world: &World) -> bool {
    let running: BTreeSet<_> = world.processes.values().map(|process| process.gossip.me().id).collect();
    world.processes.values().all(|process| {
        let members = process.gossip.members();
        members.len() == running.len()
            && members.iter().all(|member| member.status == MemberStatus::Alive && running.contains(&member.id))
    })
}

/// Milliseconds until all lists agree.
fn settled(world: &mut World) -> u64 {
    let begun = world.now;
    while !agree(world) {
        assert!(world.now.since(begun).as_secs() < 60, "the lists do not agree");
        world.run_ms(10);
    }
    u64::try_from(world.now.since(begun).as_millis()).expect("less than a minute")
}

/// The first three of `n` agents are killed, `gap` ms apart, and restart with empty directories under their old names;
/// each joins the members that `to` returns. Returns the longest of 20 times until all lists agree.
fn emptied(n: u16, gap: u64, to: fn(u16, u16) -> Vec<u16>) -> u64 {
    let run = |seed| {
        let mut world = World::cluster(seed, n);
        world.run_ms(seed * 37);
        for member in 1..=3 {
            world.kill(member);
            world.start_as(id(100 + u128::from(member)), &name(member), address(member));
            let now = world.now;
            let to = to(member, n).into_iter().map(address).collect();
            world.with(address(member), |gossip| gossip.join(now, to, 1));
            world.run_ms(gap);
        }
        settled(&mut world)
    };
    (0..20).map(run).max().unwrap_or_default()
}

#[test]
fn emptied_machines_take_the_places_of_their_former_selves_at_once() {
    for n in [3, 4, 5, 7, 9] {
        for gap in [0, 5, 50] {
            let survivor = emptied(n, gap, |member, n| if member == n { vec![1, 2] } else { vec![n] });
            let others = emptied(n, gap, |member, _| (1..=3).filter(|other| *other != member).collect());
            let transmits = format!("{n} members, {gap} ms apart: {survivor} ms and {others} ms");
            assert!(survivor < 5000, "{transmits}");
            // Machines that joined only each other are found by the probes of the rest.
            assert!(others < 12_000, "{transmits}");
        }
    }
}

#[test]
fn a_name_passes_on_when_its_holder_is_silent_at_another_address() {
    let mut world = World::cluster(1, 6);
    world.kill(3);
    world.start_as(id(103), &name(3), address(33));
    world.join_at(address(33), address(1));
    let time = settled(&mut world);
    assert!(time < 2000, "{time} ms");
}

#[test]
fn a_new_name_is_known_at_once() {
    let mut world = World::cluster(1, 5);
    world.forget_events();
    world.kill(3);
    world.start_as(id(3), "renamed", address(3));
    world.join(3, 1);
    world.run_ms(500);
    assert!((1..=5).all(|n| world.member(n, "renamed").is_some() && world.member(n, &name(3)).is_none()));
    assert_eq!(world.failures(), []);
    // A name that another member has is refused.
    world.kill(3);
    world.start_as(id(3), &name(4), address(3));
    world.join(3, 1);
    world.run(30);
    assert!(matches!(world.reports(3)[..], [Output::JoinWaits { .. }]));
    assert_eq!(world.member(2, &name(4)).map(|member| member.address), Some(address(4)));
}

#[test]
fn dead_members_make_room_for_live_ones() {
    let mut world = World::new(1);
    world.setup = |config| config.members_max = 4;
    world.grow(3);
    for n in 4..12 {
        world.kill(n - 1);
        world.run(30);
        world.start(n);
        world.join(n, 1);
        world.run(5);
        assert_eq!([world.status(2, n), world.status(n, 2)], [Some(MemberStatus::Alive); 2], "{n}");
        assert!(world.gossip(1).table.metas.len() <= 4);
    }
    assert_eq!([world.status(1, 3), world.status(1, 10)], [None, Some(MemberStatus::Dead)]);
}

#[test]
fn a_member_whose_incarnation_is_used_up_starts_anew_without_failing() {
    let mut world = World::cluster(1, 3);
    let identity = world.gossip(3).me();
    for incarnation in [u16::MAX - 1, u16::MAX] {
        let now = world.now;
        world.with(address(1), |gossip| {
            gossip.suspect(now, identity, incarnation);
            gossip.update_suspicion(now, identity.id);
            gossip.flush(now);
        });
        world.run(60);
        assert!(agree(&world));
    }
    assert_eq!((world.gossip(3).me().counter, world.failures()), (identity.counter + 1, Vec::new()));
}
