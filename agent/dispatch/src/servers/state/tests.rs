//! The order of the servers after each kind of observation.

use super::*;
use crate::servers::state::record::PROBLEM_TTL;
use ConnectionKind::{Blocking, Bulk, Shared};

const START: Instant = Instant(1_000_000_000_000);
const READ: Policy<'_> = Policy::read(Urgency::Caller);
const AT_LEADER: Policy<'_> = Policy { prefer: Prefer::Leader, traffic: Traffic::Application, ..READ };
const HOME: &[(u16, ConnectionKind)] = &[(1, Shared)];
const BOTH: &[(u16, ConnectionKind)] = &[(1, Shared), (3, Bulk)];

fn server(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

const fn shared(server: SocketAddr) -> ConnectionKey {
    ConnectionKey { server, kind: Shared }
}

/// Three servers, of which 1 is the home server and 3 leads.
fn table(members: usize, seed: u64) -> ServerTable {
    let mut table = ServerTable { rng: Rng::new(seed), members_min: members, ..ServerTable::default() };
    table.set_live([1, 2, 3].map(server).into(), 0);
    table.live.sort_unstable();
    table.record(server(1), Observation::Response { leader: Some(server(3)) }, START);
    table
}

fn order(table: &mut ServerTable, policy: Policy<'_>, open: &[(u16, ConnectionKind)], now: Instant) -> Vec<u16> {
    let open = Vec::from_iter(open.iter().map(|&(port, kind)| ConnectionKey { server: server(port), kind }));
    let mut tried = Vec::new();
    while let Some(choice) = table.choose(&policy, &open, &tried, now) {
        tried.push(choice.key.server);
    }
    tried.iter().map(SocketAddr::port).collect()
}

#[test]
fn a_small_request_takes_an_open_connection_and_an_upload_its_own() {
    let table = &mut table(5, 0);
    assert_eq!(order(table, AT_LEADER, HOME, START), [1, 3, 2]);
    assert_eq!(order(table, AT_LEADER, BOTH, START), [3, 1, 2]);
    assert_eq!(order(table, READ, BOTH, START), [1, 3, 2]);
    assert_eq!(order(table, Policy { traffic: Traffic::Bulk, ..AT_LEADER }, HOME, START), [3, 1, 2]);
    assert_eq!(order(table, Policy { traffic: Traffic::Blocking, ..READ }, &[(3, Blocking)], START), [1, 3, 2]);
}

#[test]
fn the_leader_is_preferred_until_it_knows_none_itself() {
    let table = &mut table(5, 0);
    table.record(server(2), Observation::Response { leader: None }, START);
    assert_eq!(order(table, AT_LEADER, BOTH, START), [3, 1, 2]);
    table.record(server(3), Observation::Response { leader: None }, START);
    assert_eq!(order(table, AT_LEADER, BOTH, START)[0], 1);
    table.record(server(1), Observation::Response { leader: Some(server(9)) }, START);
    assert!(!order(table, AT_LEADER, BOTH, START).contains(&9), "it is no member");
}

#[test]
fn a_silent_server_comes_last_whatever_the_others_report() {
    let table = &mut table(5, 0);
    let late = START + SILENCE_MAX * 2;
    table.record(server(3), Observation::Request(Bulk), START);
    table.record(server(1), Observation::Response { leader: Some(server(3)) }, late);
    assert_eq!(order(table, AT_LEADER, BOTH, late), [1, 2, 3]);
    assert_eq!(order(table, AT_LEADER, BOTH, START + PROBLEM_TTL), [3, 1, 2]);
    table.record(server(3), Observation::Arrival(Bulk), late);
    assert_eq!(order(table, AT_LEADER, BOTH, late), [3, 1, 2]);
}

#[test]
fn servers_without_a_leader_take_turns_before_those_that_are_down() {
    let table = &mut table(5, 0);
    table.record(server(3), Observation::DialFailure, START);
    let mut now = START;
    for expected in [[1, 2, 3], [2, 1, 3], [1, 2, 3]] {
        now = now + Duration::from_secs(1);
        assert_eq!(order(table, READ, HOME, now), expected);
        table.record(server(expected[0]), Observation::Response { leader: None }, now);
    }
}

#[test]
fn a_server_that_is_down_is_dialled_about_once_a_second_for_any_number_of_callers() {
    let mut table = table(10_000, 1);
    let mut attempts = 0;
    for ms in 0..10_000 {
        let now = START + Duration::from_millis(ms);
        if table.try_dial(shared(server(1)), Urgency::Caller, now) {
            attempts += 1;
            (0..50).for_each(|_| table.record(server(1), Observation::DialFailure, now));
        }
        assert!(table.try_dial(shared(server(2)), Urgency::Caller, now));
    }
    assert!((14..=25).contains(&attempts), "{attempts}");
}

#[test]
fn a_large_cluster_delays_only_background_work() {
    let agents_that_leave = |members, urgency, seconds| {
        let leaves = |seed: &u64| {
            let table = &mut table(members, *seed);
            table.record(server(1), Observation::Problem(Problem::Silent), START);
            order(table, Policy::read(urgency), HOME, START);
            order(table, Policy::read(urgency), HOME, START + Duration::from_secs(seconds)).len() == 3
        };
        (0..100).filter(leaves).count()
    };
    assert_eq!(agents_that_leave(5, Urgency::Background, 0), 100);
    assert_eq!(agents_that_leave(10_000, Urgency::Caller, 0), 100);
    assert!((20..50).contains(&agents_that_leave(10_000, Urgency::Background, 10)));
    assert_eq!(agents_that_leave(10_000, Urgency::Background, 30), 100);
}

#[test]
fn a_large_cluster_spreads_its_dials_after_an_outage() {
    let dials_within = |failures, seconds| {
        let may_dial = |seed: &u64| {
            let mut table = table(10_000, *seed);
            let mut now = START;
            for _ in 0..failures {
                assert!(table.try_dial(shared(server(1)), Urgency::Background, now + Duration::from_secs(45)));
                now = now + Duration::from_secs(60);
                table.record(server(1), Observation::DialFailure, now);
            }
            table.try_dial(shared(server(2)), Urgency::Background, now + Duration::from_secs(seconds))
        };
        (0..100).filter(may_dial).count()
    };
    assert_eq!(dials_within(1, 0), 100, "one server has failed");
    assert!((10..45).contains(&dials_within(9, 10)));
    assert_eq!(dials_within(9, 40), 100);
}

#[test]
fn a_returning_server_takes_its_share_and_the_other_agents_stay() {
    let servers = [1, 2, 3].map(server);
    let mut tables = Vec::from_iter((0..12).map(|_| ServerTable::default()));
    let mut assign = |servers: &[SocketAddr]| {
        tables.iter_mut().enumerate().for_each(|(rank, table)| table.set_live(servers.to_vec(), rank));
        Vec::from_iter(tables.iter().filter_map(ServerTable::home_server))
    };
    let counts = |homes: &[SocketAddr]| servers.map(|server| homes.iter().filter(|home| **home == server).count());
    let first = assign(&servers);
    assert_eq!(counts(&first), [4, 4, 4]);
    let during = assign(&servers[1..]);
    assert_eq!(counts(&during), [0, 6, 6]);
    assert!(first.iter().zip(&during).all(|(before, after)| before == after || *before == servers[0]));
    assert_eq!(assign(&servers), first);
    assert_eq!(assign(&[]), []);
}

#[test]
fn failed_dials_do_not_demote_an_open_connection() {
    let table = &mut table(5, 0);
    for port in [2, 3, 1] {
        table.record(server(port), Observation::DialFailure, START);
    }
    assert_eq!(table.get(server(1)).problem(Some(Shared), SILENCE_MAX, START), None);
    assert_eq!(order(table, AT_LEADER, HOME, START)[0], 1);
}

#[test]
fn a_silent_connection_is_avoided_while_another_to_its_server_works() {
    let open = [Shared, Bulk].map(|kind| ConnectionKey { server: server(1), kind });
    for (traffic, silent, other) in [(Traffic::Application, Bulk, Shared), (Traffic::Own, Shared, Bulk)] {
        let mut table = table(5, 0);
        assert_eq!(table.connection(server(1), traffic, &open, START).key.kind, silent);
        table.record(server(1), Observation::Request(silent), START);
        table.record(server(1), Observation::Arrival(other), START + SILENCE_MAX);
        let choice = table.connection(server(1), traffic, &open, START + SILENCE_MAX);
        assert_eq!((choice.key.kind, choice.problem), (other, None));
    }
}

#[test]
fn without_gossip_only_a_subscription_ends_the_backoff_of_background_dials() {
    let mut table = table(10_000, 1);
    let dials_in_ten_minutes = |table: &mut ServerTable, start: Instant| {
        let mut dials = 0;
        for second in 0..600 {
            let now = start + Duration::from_secs(second);
            for server in [1, 2, 3].map(server) {
                if table.try_dial(shared(server), Urgency::Background, now) {
                    dials += 1;
                    assert!(table.try_dial(shared(server), Urgency::Background, now), "requests share a handshake");
                    table.record(server, Observation::Connection, now);
                    table.record(server, Observation::Response { leader: Some(server) }, now);
                }
            }
        }
        dials
    };
    assert_eq!(dials_in_ten_minutes(&mut table, START - Duration::from_secs(600)), 1800);
    table.dials = DialLimiter::without_gossip();
    let dials = dials_in_ten_minutes(&mut table, START);
    assert!((25..50).contains(&dials), "{dials}");
    table.set_subscribed(server(1));
    assert_eq!(dials_in_ten_minutes(&mut table, START + Duration::from_secs(600)), 1800);
}

#[test]
fn a_new_connection_restarts_the_wait_for_a_failover_only_without_a_subscription() {
    for is_subscribed in [false, true] {
        let mut table = table(10_000, 1);
        if is_subscribed {
            table.set_subscribed(server(1));
        }
        assert!(!table.may_fail_over(START));
        let later = START + table.timing().failover_spread();
        assert!(table.may_fail_over(later));
        // Behind a load balancer, the search for a better server dials the address of the subscription.
        table.record(server(1), Observation::Connection, later);
        assert_eq!(table.may_fail_over(later), is_subscribed);
    }
}

#[test]
fn with_gossip_all_servers_can_be_dialled_at_once() {
    let mut table = table(10_000, 1);
    assert_eq!([1, 2, 3].map(|port| table.try_dial(shared(server(port)), Urgency::Background, START)), [true; 3]);
}

#[test]
fn watchers_do_not_use_up_the_dials_of_the_subscription() {
    let mut table = ServerTable { dials: DialLimiter::without_gossip(), ..table(10_000, 1) };
    let dials = [1, 2, 3]
        .map(|port| table.try_dial(ConnectionKey { server: server(port), kind: Blocking }, Urgency::Background, START));
    assert_eq!(dials, [true, true, false]);
    assert!(table.try_dial(shared(server(3)), Urgency::Background, START));
}
