//! Many agents that start at once, and agents that lack CPU time.

use super::world::{World, address};
use crate::MemberStatus;
use std::time::Duration;

const MEMBERS: u16 = 200;

#[test]
fn a_fleet_that_starts_at_once_stays_within_its_budget_and_fetches_few_lists() {
    let mut world = World::cluster(1, 3);
    for n in 4..=MEMBERS {
        world.start(n);
        world.join(n, 1);
        world.run_ms(5);
    }
    let before = world.bytes;
    world.run(4);
    // The rate of 4 s, the burst of 2 s, and a full ping and ack each second.
    let budget = 6 * 5 * 3 * 1400 + 4 * 2 * 1400;
    assert!((world.bytes - before) / u64::from(MEMBERS) < budget);
    world.run(21);
    world.assert_alive(&Vec::from_iter(1..=MEMBERS));
    assert!(world.long_responses < 4 * usize::from(MEMBERS), "{} lists", world.long_responses);
}

#[test]
fn a_late_agent_blames_itself_first_and_keeps_probing() {
    let mut world = World::cluster(1, 4);
    let mut late = world.processes.remove(&address(1)).unwrap().gossip;
    let is_ping = |output: &crate::Output| matches!(output, crate::Output::Packet { .. });
    // Until it has sent a ping, whose ack it has no time to read.
    while !late.outputs().iter().any(is_ping) {
        world.now = late.deadline().unwrap();
        late.timer(world.now);
    }
    let suspects = |gossip: &crate::Gossip| gossip.members().iter().any(|member| member.status != MemberStatus::Alive);
    world.now = world.now + Duration::from_secs(5);
    late.timer(world.now);
    assert_eq!((suspects(&late), late.counts().unhealthy), (false, 1));
    // It is always late, and nothing responds.
    for _ in 0..60 {
        world.now = late.deadline().unwrap() + Duration::from_millis(400);
        late.timer(world.now);
    }
    assert!(suspects(&late));
}
