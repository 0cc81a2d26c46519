//! Clusters whose servers are at 70 % load recover from faults by themselves. `LICTOR_AGENTS` sets their size.

use crate::replay;
use lictor_sim::large::recovery::{self, Fault, Report};

/// Enough that a third of the client agents is a mass failure.
const AGENTS: usize = 18;

fn check(fault: Fault, more: impl Fn(&Report)) {
    let agents = std::env::var("LICTOR_AGENTS").map_or(AGENTS, |agents| agents.parse().expect("a number of agents"));
    replay::each(1, "recovery", |seed| {
        let report =
            recovery::run(replay::algorithm(), seed, agents, fault).expect("a cluster that is well before the fault");
        println!("{fault:?}, {agents} agents, seed {seed}: {report:?}");
        assert!((60..=80).contains(&report.load));
        assert!(report.recovery.is_ok());
        more(&report);
    });
}

#[test]
fn from_the_death_of_the_leader() {
    check(Fault::LeaderDeath, |report| assert_eq!(report.instances_lost, 0));
}

#[test]
fn from_ten_minutes_without_servers() {
    check(Fault::ServerOutage, |report| assert!(report.handshakes > 0));
}

#[test]
fn from_ten_minutes_without_servers_and_without_gossip() {
    check(Fault::ServerOutageWithoutGossip, |report| assert_eq!(report.instances_lost, 0));
}

#[test]
fn from_a_third_of_the_fleet_losing_gossip() {
    check(Fault::GossipLoss, |report| assert_eq!((report.instances_lost, report.sessions_lost), (0, 0)));
}
