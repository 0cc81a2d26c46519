//! Lists that are compared by their digests.

use super::world::{World, address, id};
use crate::MemberStatus;

/// The number of requests over TCP in so many seconds.
fn dials(world: &mut World, seconds: u64) -> usize {
    world.record = Some(Vec::new());
    world.run(seconds);
    world.record.take().unwrap().iter().filter(|(is_packet, _)| !is_packet).count()
}

#[test]
fn equal_lists_are_not_exchanged() {
    let mut world = World::cluster(1, 12);
    let now = world.now;
    world.with(address(3), |gossip| gossip.leave(now));
    world.run(20);
    assert_eq!(dials(&mut world, 300), 0);
}

#[test]
fn a_change_that_gossip_has_lost_arrives_before_the_next_push_pull() {
    let mut world = World::new(1);
    world.setup = |config| config.push_pull_period *= 1000;
    world.grow(12);
    world.run(20);
    let now = world.now;
    let too_large = [("large".to_owned(), "x".repeat(2000))];
    world.with(address(3), |gossip| gossip.set_tags(now, too_large.into()));
    world.run(5);
    let knowing = (1..=12).filter(|n| world.gossip(*n).members().iter().any(|one| one.tags.contains_key("large")));
    assert!(knowing.count() > 1);
}

#[test]
fn a_difference_among_the_dead_is_still_repaired() {
    let mut world = World::cluster(1, 6);
    let now = world.now;
    world.with(address(3), |gossip| gossip.leave(now));
    world.run(20);
    let now = world.now;
    world.with(address(1), |gossip| gossip.remove_members(now, vec![id(3)]));
    world.run(40);
    assert_eq!(world.status(1, 3), Some(MemberStatus::Left));
}
