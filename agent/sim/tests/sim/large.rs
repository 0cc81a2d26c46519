//! The scenarios of a large cluster at a small size, and an agent that cannot be reached.

use crate::cluster::settled;
use crate::replay;
use lictor_api::call::Method;
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Command, Status};
use lictor_sim::large::{self, Scenario};
use lictor_sim::{SECOND, Setup, World};

#[test]
fn every_scenario_converges_with_work_in_proportion_to_the_agents() {
    const AGENTS: u64 = 33;
    replay::each(1, "large", |seed| {
        let mut measured = Vec::new();
        assert_eq!(large::run(replay::algorithm(), seed, AGENTS as usize, |one| measured.push(one)), Ok(()));
        assert!(measured.iter().map(|one| one.scenario).eq(Scenario::ALL));
        for one in measured {
            let entries = match one.scenario {
                Scenario::JoinWave | Scenario::RollingRestart => AGENTS..=8 * AGENTS,
                Scenario::Steady => 0..=0,
                Scenario::MassFailure => 2..=2,
                Scenario::ServerDeath => 1..=5,
            };
            assert!(entries.contains(&one.entries), "{one:?}");
            assert!((1..=12 * AGENTS).contains(&one.peak_requests), "{one:?}");
        }
    });
}

fn health(world: &World, node: &str) -> Option<Status> {
    let leader = world.process(world.leader()?)?;
    leader.view.store.check(node, SERF_HEALTH).map(|check| check.status)
}

#[test]
fn an_agent_that_can_only_send_is_written_as_failed_once() {
    replay::each(2, "large", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 3));
        world.call(4, Method::Put, "/v1/agent/service/register", r#"{"Name":"web","Port":80}"#);
        world.run(30 * SECOND);
        let first = world.logs.commands.len();
        let writes = |world: &World| {
            let written = world.logs.commands[first..].iter();
            let is_report = |command: &Command| matches!(command, Command::Coordinate(_) | Command::Conditions { .. });
            written.filter(|agreed| !is_report(&agreed.command)).count()
        };
        world.block_inbound(4, true);
        world.run(200 * SECOND);
        assert_eq!((health(&world, "client-4"), writes(&world)), (Some(Status::Critical), 1));
        world.block_inbound(4, false);
        world.run(3 * SECOND);
        assert_eq!((health(&world, "client-4"), writes(&world)), (Some(Status::Passing), 2));
    });
}

#[test]
fn a_restarted_agent_finds_the_one_remembered_member_that_still_runs() {
    replay::each(2, "large", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 1, 15));
        let survivor = 14;
        let restarted = 15;
        for node in (0..16).filter(|node| *node != survivor) {
            // Without a server that ought to run, the agent has no `retry_join`.
            world.nodes[node].wanted = node == restarted;
            world.crash(node, false);
        }
        world.start(restarted);
        world.run(SECOND / 20);
        assert_eq!(world.process(restarted).map(|process| process.local.members.len()), Some(16));
    });
}
