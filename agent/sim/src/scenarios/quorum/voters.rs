//! No change of the servers costs the remaining ones their leader.

use super::cluster;
use crate::scenarios::network::each_seed;
use crate::{SECOND, World};
use lictor_api::call::Method;
use lictor_api::conditions::Source;
use lictor_catalog::Autopilot;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_core::event::{Event, Lane};
use std::time::Duration;

fn voters(world: &World) -> usize {
    let process = world.leader().and_then(|leader| world.process(leader));
    process.map_or(0, |process| process.view.servers.iter().filter(|server| server.voter).count())
}

fn await_voters(world: &mut World, count: usize) {
    assert!(world.run_until(60 * SECOND, |world| voters(world) == count), "{} voters", voters(world));
}

fn status(world: &mut World, server: usize, method: Method, target: &str) -> Option<u16> {
    world.answer(server, method, target, "", 20 * SECOND).map(|reply| reply.status)
}

fn reload(world: &mut World, server: usize, expect: u32, min_quorum: u32) {
    let autopilot = Box::new(Autopilot { min_quorum, ..Autopilot::default() });
    world.deliver(server, Lane::Consensus, Event::VoterSettings { expect, autopilot });
}

/// As the runtime does by the free space, before any write fails.
fn report_disk(world: &mut World, server: usize, is_full: bool) {
    let condition = is_full.then(|| Condition::new(ConditionKind::DiskFull, "no space"));
    let host = &world.process(server).unwrap().host;
    host.state.conditions().set(Source::Reload, condition, world.nodes[server].local_now(world.now));
}

fn is_reported(world: &mut World, text: &str) -> bool {
    world.run(20 * SECOND);
    world.troubles_at(world.leader().unwrap()).contains(text)
}

#[test]
fn a_server_that_the_others_need_neither_leaves_nor_is_removed() {
    each_seed(2, |algorithm, seed| {
        for (outage, distance) in
            ["noticed", "sudden", "disk", "reported"].into_iter().flat_map(|kind| [(kind, 0), (kind, 1)])
        {
            for is_leave in [true, false] {
                let mut world = cluster(algorithm, seed, 3);
                let leader = world.leader().unwrap();
                let [needed, failed] = [distance, 2].map(|distance| (leader + distance) % 3);
                if outage == "disk" {
                    world.nodes[failed].disk.fill(true);
                    world.write_keys(1);
                } else if outage == "reported" {
                    report_disk(&mut world, failed, true);
                    world.run(20 * SECOND);
                } else {
                    world.crash(failed, true);
                    world.run(if outage == "noticed" { 30 * SECOND } else { SECOND / 50 });
                }
                let removal = format!("/v1/operator/raft/peer?id={}", world.nodes[needed].id);
                let (method, target) =
                    if is_leave { (Method::Put, "/v1/agent/leave") } else { (Method::Delete, &*removal) };
                let case = format!("{target} at distance {distance}, {outage}");
                assert_eq!(status(&mut world, needed, method, target), Some(500), "{case}");
                assert_ne!(world.leader(), Some(failed), "{case}");
                world.run(10 * SECOND);
                assert!(world.elects() && voters(&world) == 3, "{case}");

                world.nodes[failed].disk.fill(false);
                world.start(failed);
                report_disk(&mut world, failed, false);
                world.run(15 * SECOND);
                assert_eq!(voters(&world), 3, "{case}: it has happened later");
                world.leave(needed);
                await_voters(&mut world, 2);
                assert!(world.elects(), "{case}");
            }
        }
    });
}

#[test]
fn a_signal_stops_a_needed_server_and_one_without_a_quorum_leaves() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        world.crash(2, true);
        world.run(30 * SECOND);
        world.terminate(1);
        assert!(world.run_until(16 * SECOND, |world| world.process(1).is_none()));
        world.leave(0);
        assert!(world.run_until(16 * SECOND, |world| world.process(0).is_none()));
    });
}

#[test]
fn failed_voters_stay_until_the_intended_size_is_lowered() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 5);
        (3..5).for_each(|server| world.stop(server));
        world.run(60 * SECOND);
        assert_eq!(voters(&world), 5);
        world.manage(Method::Put, "/v1/agent/force-leave/server-4?prune", "");
        await_voters(&mut world, 4);
        (0..3).for_each(|server| reload(&mut world, server, 3, 0));
        await_voters(&mut world, 3);
        assert!(is_reported(&mut world, "server-3"));
    });
}

#[test]
fn a_server_that_becomes_a_client_agent_is_no_voter_and_no_instance_of_consul() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 5);
        for server in 3..5 {
            world.stop(server);
            world.nodes[server].server = false;
            world.start(server);
        }
        await_voters(&mut world, 3);
        world.run(5 * SECOND);
        world.stop(2);
        assert!(world.elects());
        assert!(world.process(0).unwrap().view.store.service("server-4", "consul").is_none());
    });
}

#[test]
fn a_replacement_needs_the_feature_level_and_ends_the_trouble_of_the_failed_server() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        world.crash(2, true);
        let new = world.add(true);
        for level in [Some(13), None] {
            world.crash(new, false);
            world.nodes[new].level = level;
            world.start(new);
            world.run(20 * SECOND);
            assert_eq!(is_reported(&mut world, "server-outdated"), level.is_some());
            assert_eq!(is_reported(&mut world, "server-2"), level.is_some());
        }
        world.stop(1);
        assert!(world.elects());
    });
}

#[test]
fn a_voter_that_gossip_has_forgotten_stays_and_is_reported() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        world.nodes.iter_mut().for_each(|node| node.reconnect_timeout = Duration::from_secs(60));
        world.restart_only(&[0, 1]);
        assert!(world.elects());
        assert!(world.process(0).unwrap().view.servers.iter().any(|server| &*server.name == "server-2"));
        world.run(180 * SECOND);
        assert!(is_reported(&mut world, "voter-lost"));
        world.manage(Method::Delete, &format!("/v1/operator/raft/peer?id={}", world.nodes[2].id), "");
        assert!(!is_reported(&mut world, "voter-lost"));
    });
}

#[test]
fn a_configured_setting_that_a_stored_one_overrides_is_reported() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        world.manage(Method::Put, "/v1/operator/autopilot/configuration", r#"{"MaxTrailingLogs":500}"#);
        assert!(!is_reported(&mut world, "setting-overridden"));
        reload(&mut world, 1, 3, 5);
        assert!(is_reported(&mut world, "autopilot.min_quorum is configured as 5, but the cluster has stored 0"));
        world.manage(Method::Put, "/v1/operator/autopilot/configuration", r#"{"MinQuorum":5}"#);
        assert!(!is_reported(&mut world, "setting-overridden"));
    });
}

#[test]
fn a_cluster_that_has_shrunk_is_reported_until_its_size_is_stored() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        assert!(!is_reported(&mut world, "too-few-servers"));
        world.leave(world.leader().unwrap());
        await_voters(&mut world, 2);
        assert!(is_reported(&mut world, "2 of 3 servers vote"));
        let path = "/v1/operator/autopilot/configuration";
        let stored = world.answer(world.leader().unwrap(), Method::Put, path, r#"{"MinQuorum":2}"#, 20 * SECOND);
        assert_eq!(stored.unwrap().status, 200);
        assert!(!is_reported(&mut world, "too-few-servers"));
    });
}

#[test]
fn the_last_voter_leaves_only_after_a_new_server_votes() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        world.add(true);
        world.run(2 * SECOND);
        for server in 0..3 {
            // Each new leader measures the learner's ten seconds anew, so the last leave may be refused once.
            if status(&mut world, server, Method::Put, "/v1/agent/leave") == Some(500) {
                assert!(server == 2 && world.elects());
                world.leave(server);
            }
            assert!(world.run_until(16 * SECOND, |world| world.process(server).is_none()));
        }
        assert!(world.elects());
    });
}

#[test]
fn a_former_leader_with_a_full_disk_leaves_at_once() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        let full = world.leader().unwrap();
        world.nodes[full].disk.fill(true);
        assert!(world.elects());
        world.leave(full);
        assert!(world.run_until(5 * SECOND, |world| world.process(full).is_none()));
        await_voters(&mut world, 2);
    });
}
