//! Large clusters: what one push/pull costs, counted in steps, and probing by samples.

use super::world::{World, address, id, name};
use crate::identity::{LOOKUPS, WireState};
use crate::merge::SLICE_ROWS;
use crate::seal::Kind;
use crate::wire::{self, Item, NodeMeta, Numbered, PushPull, Request, Response, Row};
use crate::{Gossip, GossipConfig, Identity, MemberEvent, MemberStatus, Output};
use bytes::Bytes;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const NOW: Instant = Instant(1_000_000_000_000);

fn test_identity(number: u32) -> Identity {
    let [_, b, c, d] = number.to_be_bytes();
    Identity { id: id(number.into()), counter: 1, address: ([10, b, c, d], 8301).into() }
}

fn row(number: u32) -> Row {
    let tags = ["role", "dc", "segment", "lictor", "vsn", "vsn_min", "vsn_max", "acls", "build"];
    let tags = Arc::new(tags.map(|key| (key.to_owned(), "node".to_owned())).into());
    let name = format!("node-{number}").as_str().into();
    let meta = NodeMeta { id: test_identity(number).id, counter: 1, version: 1, name, tags };
    let incarnation = 0;
    let state = WireState::Alive;
    let left = false;
    let pruned = false;
    let down_ms = 0;
    Row { identity: test_identity(number), incarnation, state, left, pruned, down_ms, meta: Some(meta) }
}

/// What a push/pull costs.
#[derive(Debug, Default)]
struct Cost {
    /// Members that foca looked at.
    looks: u64,
    turns: usize,
    /// How often the host was told that the list has changed.
    lists: usize,
    /// Maximum number of members that joined in one turn.
    most: usize,
}

impl Cost {
    fn count(&mut self, gossip: &mut Gossip) -> bool {
        let outputs = gossip.outputs();
        let joined = outputs.iter().filter(|output| matches!(output, Output::Event(MemberEvent::Joined(_)))).count();
        self.turns += 1;
        self.most = self.most.max(joined);
        self.lists += outputs.iter().filter(|output| matches!(output, Output::Changed)).count();
        outputs.iter().any(|output| matches!(output, Output::Joined { .. }))
    }
}

/// An agent that joined a cluster of `count` members, and the cost of that.
fn joined(count: u32) -> (Gossip, Cost) {
    let config = GossipConfig::lan("dc1", [0; 12]);
    let mut gossip =
        Gossip::new(config, test_identity(0), "new".into(), BTreeMap::new(), Rng::new(1), NOW).expect("no key");
    gossip.join(NOW, vec![test_identity(1).address], 1);
    let request = gossip.outputs().into_iter().find_map(|output| match output {
        Output::Dial { dial, body, .. } => Some((dial, body)),
        _ => None,
    });
    let (dial, body) = request.expect("a join dials");
    let payload = gossip.seal.open(Kind::Request, &body).expect("our own request");
    let number = wire::read::<Numbered<Request>>(&payload).expect("our own request").number;
    let state = PushPull {
        adds_list: false,
        datacenter: "dc1".to_owned(),
        label: String::new(),
        from: test_identity(1),
        rows: (1..=count).map(row).collect(),
        event_clock: 0,
        events: Vec::new(),
    };
    let answer = wire::write(&Numbered { number, content: Response::State(state) });
    let answer = Bytes::from(gossip.seal.wrap(Kind::Response, &answer));
    LOOKUPS.set(0);
    let mut cost = Cost::default();
    gossip.answered(NOW, dial, Ok(answer));
    while !cost.count(&mut gossip) {
        let due = gossip.deadline().expect("the next slice");
        gossip.timer(due);
    }
    cost.looks = LOOKUPS.get();
    (gossip, cost)
}

#[test]
fn joining_a_large_cluster_costs_each_member_the_same() {
    let small = joined(2000).1;
    let large = joined(16_000).1;
    eprintln!("{small:?}, {large:?}");
    assert!(large.looks < 3 * small.looks, "foca does not search through all members for each");
    assert!(large.most <= SLICE_ROWS && small.most <= SLICE_ROWS, "no turn is long");
    assert!(large.lists < 16, "the list is not made anew for each slice");
}

#[test]
fn a_push_pull_without_news_changes_nothing() {
    let (mut gossip, _) = joined(4000);
    let again = gossip.local_state(NOW);
    LOOKUPS.set(0);
    gossip.outputs();
    gossip.merge(NOW, again, None);
    gossip.flush(NOW);
    let changes = gossip.outputs().into_iter().filter(|output| matches!(output, Output::Changed | Output::Event(_)));
    assert_eq!((LOOKUPS.get(), changes.count()), (0, 0));
}

#[test]
fn a_large_cluster_is_probed_by_samples() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        world.setup = |config| config.probed_max = 8;
        world.grow(16);
        world.run(60);
        assert_eq!(world.failures(), [], "seed {seed}");
        world.assert_alive(&(1..=16).collect::<Vec<_>>());
        assert!((1..=16).all(|n| world.gossip(n).foca.num_members() == 8));
        world.kill(7);
        world.run(40);
        for n in (1..=16).filter(|n| *n != 7) {
            assert_eq!(world.status(n, 7), Some(MemberStatus::Dead), "seed {seed}: as {n} sees it");
            assert_eq!(world.gossip(n).foca.num_members(), 8);
        }
        assert!(world.failures().iter().all(|(_, _, failed)| *failed == name(7)));
        world.start(7);
        world.join_at(address(7), address(2));
        world.run(2);
        world.assert_alive(&(1..=16).collect::<Vec<_>>());
    }
}

#[test]
fn a_newcomer_does_not_gossip_the_list_that_it_was_given() {
    let (mut gossip, _) = joined(200);
    let mut metas = 0;
    for queue in [&mut gossip.broadcasts, &mut gossip.client_metas] {
        queue.fill(|_| {
            metas += 1;
            true
        });
    }
    assert_eq!(metas, 1, "only that of the member which let it in");
}

#[test]
fn changes_of_clients_share_a_report_and_those_of_servers_do_not_wait() {
    let (mut gossip, _) = joined(500);
    let mut change = |number, role: &str| {
        let tags = Arc::new(BTreeMap::from([("role".to_owned(), role.to_owned())]));
        gossip.handle_meta(NOW, &NodeMeta { version: 2, tags, ..row(number).meta.expect("a card") }, false);
        gossip.flush(NOW);
        gossip.outputs().contains(&Output::Changed)
    };
    assert_eq!([change(1, "node"), change(2, "consul"), change(3, "node")], [false, true, false]);
    gossip.timer(NOW + Duration::from_secs(2));
    assert!(gossip.outputs().contains(&Output::Changed), "the last change is not lost");
}

#[test]
fn only_known_cards_are_skipped_in_a_packet() {
    let meta = |version| Item::NodeMeta(NodeMeta { version, ..row(1).meta.expect("a card") });
    let ping = Item::Ping { nonce: 1, target: test_identity(1).id };
    let mut payload = vec![0, 0];
    for item in [&meta(1), &meta(2), &ping] {
        assert!(wire::append(&mut payload, &wire::write(item), 1400));
    }
    let (_, items) =
        wire::split(&payload, |id, revision| (id, revision) == (test_identity(1).id, (1, 1))).expect("a whole packet");
    assert_eq!(items, [meta(2), ping]);
}

#[test]
fn a_long_list_is_encoded_and_decoded_in_jobs_and_arrives_whole() {
    let (mut member, _) = joined(3000);
    member.force_leave(NOW, "node-7", false).expect("a member");
    member.apply_update(NOW, crate::table::MemberUpdate::down(test_identity(9)), false);
    member.fire(NOW, crate::EventRequest { name: "deploy".to_owned(), ..Default::default() }).expect("a small event");
    member.offload_lists();
    let now = NOW + Duration::from_secs(1);
    let config = GossipConfig::lan("dc1", [1; 12]);
    let mut other =
        Gossip::new(config, test_identity(5000), "other".into(), BTreeMap::new(), Rng::new(2), NOW).unwrap();
    other.offload_lists();
    let mut state = other.local_state(now);
    state.rows.push(row(1));
    let request = Request::PushPull { target: member.me().id, state };
    other.dial(now, member.me().address, crate::exchange::DialPurpose::Pull, request);
    let Some(Output::Dial { dial, body, .. }) = other.outputs().pop() else { panic!("a short request needs no job") };

    member.accept(now, 1, body);
    assert_eq!(member.take_responses(), []);
    let expected = member.local_state(now);
    let job = member.take_jobs().pop().expect("the encoding");
    // The job has the list as it was.
    member.apply_update(now, crate::table::MemberUpdate::down(test_identity(10)), false);
    member.finish_job(now, job.run());
    let (_, response) = member.take_responses().pop().expect("the response");
    let payload = other.seal.open(Kind::Response, &response).unwrap();
    assert_eq!(wire::read::<Numbered<Response>>(&payload).unwrap().content, Response::State(expected));

    other.answered(now, dial, Ok(response));
    assert_eq!(other.members().len(), 1);
    let job = other.take_jobs().pop().expect("the decoding");
    other.finish_job(now, job.run());
    while !other.merges.is_empty() {
        other.timer(other.deadline().expect("the next slice").max(now));
    }
    assert_eq!(other.members().len(), 3002);
}

#[test]
fn a_list_that_took_long_to_decode_is_merged() {
    let (mut member, _) = joined(100);
    member.offload_lists();
    let now = NOW + Duration::from_secs(1);
    let state = PushPull { from: test_identity(1), rows: (1..=3000).map(row).collect(), ..member.local_state(now) };
    let request = Request::PushPull { target: member.me().id, state };
    let body = member.seal.wrap(Kind::Request, &wire::write(&Numbered { number: 1, content: request }));
    member.accept(now, 1, body.into());
    let job = member.take_jobs().pop().expect("the decoding");
    member.finish_job(now + Duration::from_millis(50), job.run());
    assert!(member.members().len() > SLICE_ROWS);
}
