//! Changes of the keys of a whole cluster.

use super::world::{World, address};
use crate::seal::{Kind, Seal};
use crate::wire::{self, Numbered, Request};
use crate::{Key, KeyringOperation, Output, Plaintext};
use std::collections::BTreeSet;

fn key(byte: u8) -> Key {
    vec![byte; 16].into()
}

#[test]
fn two_changes_at_the_same_time_leave_all_members_with_one_key() {
    for seed in 0..10 {
        let mut world = World::new(seed);
        world.setup = |config| config.keys = [1, 2, 3].map(key).to_vec();
        world.grow(5);
        let now = world.now;
        for (n, other) in [(1, 2), (4, 3)] {
            world.with(address(n), |gossip| gossip.rekey(now, 90, KeyringOperation::Use(key(other))));
        }
        world.run(15);
        let now = world.now;
        world.with(address(2), |gossip| gossip.rekey(now, 91, KeyringOperation::List));
        world.run(5);
        let responses = |n: u16, wanted: u64| {
            let mut all = world.reports(n).into_iter();
            all.find_map(|output| match output {
                Output::Keys { ticket, told, .. } if *ticket == wanted => Some(told.clone()),
                _ => None,
            })
        };
        let listed = responses(2, 91).expect("an answer");
        let first: BTreeSet<Vec<u8>> =
            listed.iter().map(|one| one.keys.as_ref().expect("its keys")[0].reveal().to_vec()).collect();
        assert_eq!((listed.len(), first.len()), (5, 1), "seed {seed}: {listed:?}");
        let failed = |n: u16| responses(n, 90).expect("an answer").iter().any(|one| one.keys.is_err());
        assert!(failed(1) || failed(4), "seed {seed}: both changes were carried out");
    }
}

#[test]
fn keys_never_travel_in_plain_text() {
    let mut world = World::new(0);
    world.setup = |config| config.keys = vec![key(7)];
    world.start(1);
    let now = world.now;
    let has_key = |bytes: &[u8]| bytes.windows(16).any(|part| part == key(7).reveal());
    world.with(address(1), |gossip| {
        gossip.allow_plaintext(Plaintext { incoming: true, outgoing: true });
        let id = gossip.me().id;
        let request = wire::write(&Numbered {
            number: 1,
            content: Request::Keys { target: id, by: id, order: KeyringOperation::List, dry_run: false },
        });
        for keys in [vec![], vec![key(7)]] {
            let mut peer = Seal::new(&keys, "dc1", "", [1; 12]).expect("valid keys");
            let response = gossip.request(now, &peer.wrap(Kind::Request, &request));
            assert!(!has_key(&response));
            assert_eq!(has_key(&peer.open(Kind::Response, &response).expect("readable")), !keys.is_empty());
        }
    });
}
