//! What joins and dead members cost in lists of members.

use super::world::{World, address};
use crate::budget::SHORT_LIST_BYTES;
use crate::seal::Kind;
use crate::wire::{self, Numbered, Request, Response};
use crate::{Gossip, JoinKind, MemberStatus, Output};

/// Enough members for a long list.
const MEMBERS: u16 = 100;

fn has_joined(world: &World, n: u16) -> bool {
    world.reports(n).iter().any(|output| matches!(output, Output::Joined { .. }))
}

/// The response to a request without trailers.
fn respond(world: &mut World, n: u16, request: impl FnOnce(&Gossip) -> Request) -> Response {
    let now = world.now;
    let payload = wire::write(&Numbered { number: 7, content: request(world.gossip(n)) });
    world.with(address(1), |gossip| {
        let body = gossip.seal.wrap(Kind::Request, &payload);
        let response = gossip.request(now, &body);
        let payload = gossip.seal.open(Kind::Response, &response).unwrap();
        let Numbered { number, content } = wire::read(&payload).unwrap();
        assert_eq!(number, 7);
        content
    })
}

/// Uses up the budget of member 1 for 2 s.
fn keep_busy(world: &mut World) {
    let now = world.now;
    world.with(address(1), |gossip| gossip.charge(now, 25_000_000, 0));
}

#[test]
fn a_start_costs_one_list_however_many_addresses_it_tries() {
    let mut world = World::cluster(1, MEMBERS);
    world.run(35);
    world.kill(9);
    world.start(9);
    world.long_responses = 0;
    let now = world.now;
    world.with(address(9), |gossip| {
        gossip.join_as(now, (1..=3).map(address).collect(), 1, JoinKind::Configured);
        gossip.join_as(now, (3..=6).map(address).collect(), 2, JoinKind::Remembered);
    });
    world.run_ms(10);
    let joined = [Output::Joined { ticket: 1, reached: 3 }, Output::Joined { ticket: 2, reached: 4 }];
    assert!(joined.iter().all(|output| world.reports(9).contains(&output)), "{:?}", world.reports(9));
    assert_eq!((world.long_responses, world.gossip(9).members().len()), (1, MEMBERS.into()));

    // The first member to make an offer ends before it is asked for the list.
    world.start(101);
    world.join(101, 2);
    while world.gossip(101).step_of(1, address(2)) == wire::JoinStep::Inquiry {
        world.run_us(100);
    }
    world.kill(2);
    let now = world.now;
    world.with(address(101), |gossip| gossip.join(now, vec![address(3)], 2));
    world.run_ms(10);
    assert!(world.reports(101).contains(&&Output::Joined { ticket: 2, reached: 1 }));
}

#[test]
fn a_busy_member_defers_lists_and_every_joiner_gets_in() {
    let mut world = World::cluster(1, MEMBERS);
    let now = world.now;
    world.start(101);
    let join = |gossip: &Gossip| Request::Join { name: gossip.meta.name.clone(), state: gossip.own_row_state() };
    let target = world.gossip(1).me().id;
    let push_pull = |gossip: &Gossip| Request::PushPull { target, state: gossip.local_state(now) };
    assert!(wire::write(&push_pull(world.gossip(2))).len() > SHORT_LIST_BYTES);
    keep_busy(&mut world);
    assert_eq!([respond(&mut world, 101, join), respond(&mut world, 2, push_pull)], [Response::Wait, Response::Wait]);
    assert!(matches!(respond(&mut world, 2, |_| Request::Ping { target, suspected: None }), Response::Pong { .. }));
    assert_eq!(world.with(address(1), Gossip::take_deferred_count), 2);

    let joiners = 102..=111;
    for n in joiners.clone() {
        world.start(n);
        world.join(n, 1);
    }
    world.run_ms(1900);
    assert!(!joiners.clone().any(|n| has_joined(&world, n)));
    assert_eq!(world.with(address(1), Gossip::take_deferred_count), 10, "each waits as long as it was told");
    world.run_ms(200);
    assert!(joiners.clone().all(|n| has_joined(&world, n)));
    assert!(matches!(respond(&mut world, 101, join), Response::State(_)));

    keep_busy(&mut world);
    world.start(112);
    let now = world.now;
    world.with(address(112), |gossip| gossip.join(now, vec![address(1), address(2)], 1));
    world.run_ms(10);
    assert!(has_joined(&world, 112), "another member has time");
}

#[test]
fn the_fleet_pings_a_dead_member_at_a_constant_rate_and_finds_it_again() {
    for members in [8, 40] {
        let mut world = World::cluster(1, members);
        world.kill(5);
        world.run(90);
        world.record = Some(Vec::new());
        world.run(300);
        let requests = Vec::from_iter(world.record.take().unwrap().into_iter().filter(|(is_packet, _)| !is_packet));
        assert!((40..=80).contains(&requests.len()), "{} requests among {members}", requests.len());
        assert!(requests.iter().all(|(_, body)| body.len() < 64));
        // It knows no address.
        world.start(5);
        world.run(30);
        assert_eq!([world.status(1, 5), world.status(5, 1)], [Some(MemberStatus::Alive); 2]);
    }
}
