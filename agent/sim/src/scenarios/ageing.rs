//! A long life: machines are replaced, booted and paused all along, leaders change, and dates jump. `.ci/seeds` runs it
//! for 100 times `reconnect_timeout`.

use crate::production::Token;
use crate::scenarios::network::{each_seed, setting};
use crate::{SECOND, Setup, World, dns};
use lictor_api::call::Method;
use lictor_base::time::Instant;
use lictor_catalog::Store;
use lictor_consensus::Algorithm;
use lictor_core::event::{Event, Lane};
use serde_json::json;
use std::time::Duration;
use uuid::Uuid;

const TIMEOUT: u64 = 20 * SECOND;
const CLIENTS: usize = 4;
const DAY_MS: i64 = 86_400_000;
/// The time within which a dead machine must be forgotten. This is several timeouts, since the death must be detected
/// first, and a paused machine may bring the member back.
const FORGOTTEN_WITHIN: u64 = 8 * TIMEOUT;

impl World {
    fn ageing(algorithm: Algorithm, seed: u64, servers: usize) -> Self {
        let mut world =
            Self::new(Setup { hash_every: u64::MAX, drift: 100_000, ..Setup::new(algorithm, seed, servers, CLIENTS) });
        world.nodes.iter_mut().for_each(|node| node.reconnect_timeout = Duration::from_nanos(TIMEOUT));
        world.start_production();
        let lasting = Token::Temporary(0).definition(json!({"ExpirationTTL": "8h"}));
        assert_eq!(
            world.answer(0, Method::Put, "/v1/acl/token", &lasting, 10 * SECOND).expect("a response").status,
            200
        );
        world
    }

    fn boot(&mut self, node: usize) {
        self.crash(node, true);
        self.nodes[node].clock.set(self.now, Instant::BOOT);
        self.start(node);
    }

    fn set_date_error(&mut self, node: usize, error_ms: i64) {
        self.nodes[node].date_error_ms = error_ms;
        let unix_ms_at_zero = self.nodes[node].local_now(self.now).unix_ms_at_zero(self.nodes[node].unix_ms(self.now));
        self.deliver(node, Lane::Calls, Event::Dated { unix_ms_at_zero });
    }

    /// The boot clock of a virtual machine stands still, and its date does not.
    fn pause_machine(&mut self, node: usize, span: u64) {
        let shown = self.nodes[node].local_now(self.now);
        self.pause(node, span);
        self.run(span - 1);
        self.nodes[node].clock.set(self.now, shown);
        self.set_date_error(node, self.nodes[node].date_error_ms);
    }

    /// Returns the ID of the old machine.
    fn replace_machine(&mut self, node: usize, number: u32) -> Uuid {
        let old = self.nodes[node].id;
        if number.is_multiple_of(3) {
            self.terminate(node);
            self.run(2 * SECOND);
        }
        self.crash(node, true);
        self.wipe(node);
        self.rename(node, &format!("node-{node}-{number}"));
        self.move_to(node, std::net::Ipv4Addr::from_bits(0x0a01_0000 + number).into());
        self.boot(node);
        self.spawn_own(node, |host| dns::look_up(host, "db"));
        old
    }

    fn catalog(&mut self) -> Store {
        assert!(self.run_until(60 * SECOND, |world| world.leader().is_some()), "no leader");
        self.leader().and_then(|leader| self.process(leader)).expect("it runs").view.store.clone()
    }
}

fn live(algorithm: Algorithm, seed: u64, timeouts: u64) {
    let mut world = World::ageing(algorithm, seed, 3);
    let mut dead = Vec::new();
    let fleet = world.nodes.len();
    let context = format!("{algorithm}, seed {seed}");
    while world.now < timeouts * TIMEOUT {
        let client = 3 + world.rng.below(CLIENTS as u64) as usize;
        dead.push((world.replace_machine(client, dead.len() as u32), world.now));
        let any = world.rng.below(fleet as u64) as usize;
        let leader = world.leader().unwrap_or(0);
        world.call(any, Method::Put, "/v1/acl/token", r#"{"ExpirationTTL": "1m"}"#);
        world.run(5 * SECOND);
        match world.rng.below(16) {
            0 => world.pause_machine(any, TIMEOUT * if any < 3 { 1 } else { 3 } / 2),
            1 | 2 => world.set_date_error(leader, DAY_MS),
            3 => world.set_date_error(leader, -DAY_MS),
            _ => world.boot(leader),
        }
        world.run(5 * SECOND);
        world.set_date_error(leader, 0);
        let store = world.catalog();
        assert!(store.acl().token(Token::Temporary(0).accessor()).is_some(), "{context}: a token was deleted early");
        for (id, at) in dead.iter().filter(|(_, at)| at + FORGOTTEN_WITHIN < world.now) {
            let mut lists =
                (0..fleet).filter_map(|node| world.process(node)).flat_map(|process| process.local.members.iter());
            assert!(!lists.any(|member| member.id == *id), "{context}: gossip lists a machine that died at {at}");
            assert!(store.node_by_id(*id).is_none(), "{context}: the catalog has a machine that died at {at}");
        }
    }
    world.run(TIMEOUT);
    let store = world.catalog();
    assert!(world.nodes.iter().all(|node| store.node_by_id(node.id).is_some()), "{context}: a live machine is missing");
    let mut restore = lictor_catalog::Restore::new();
    store.chunks().for_each(|chunk| restore.feed(&chunk).expect("its own snapshot"));
    // The journal has a fixed size.
    for (table, rows, _) in restore.census().rows().filter(|(table, ..)| !table.ends_with("Journal")) {
        assert!(rows <= 8 * fleet as u64, "{context}: {table} has {rows} rows");
    }
}

#[test]
fn tables_stay_proportional_to_the_live_fleet() {
    each_seed(1, |algorithm, seed| live(algorithm, seed, setting("LICTOR_TIMEOUTS", 15)));
}

#[test]
fn one_wrong_date_deletes_no_token_and_no_trusted_root() {
    for (servers, reboots) in [(1, false), (1, true), (3, false)] {
        let mut world = World::ageing(Algorithm::Raft, 1, servers);
        let leader = world.leader().expect("elected");
        world.rotate_root(leader);
        world.run(SECOND);
        world.set_date_error(leader, DAY_MS);
        if reboots {
            world.boot(leader);
        }
        world.run(30 * SECOND);
        let store = world.catalog();
        assert!(store.acl().token(Token::Temporary(0).accessor()).is_some(), "{servers} servers");
        assert_eq!(store.rotation().expect("rotated").retired.len(), 1, "{servers} servers");
        assert_eq!(world.leader() == Some(leader), servers == 1, "it hands over");
    }
}
