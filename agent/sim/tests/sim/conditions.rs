//! Agents report their conditions while they last, and every agent lists them.

use crate::cluster::settled;
use crate::replay;
use lictor_api::call::Method;
use lictor_catalog::Command;
use lictor_sim::{SECOND, Setup, World};
use serde_json::Value;

const CLIENT: usize = 3;

/// The conditions in the troubles at this node, as `node/condition`.
pub(crate) fn conditions(world: &mut World, node: usize) -> Vec<String> {
    let op = world.call(node, Method::Get, "/v1/health/troubles", "");
    assert!(world.run_until(10 * SECOND, |world| world.history[op].ended.is_some()), "no response");
    let troubles: Vec<Value> =
        serde_json::from_slice(&world.history[op].reply.as_ref().expect("a reply").body).expect("a list");
    let text = |trouble: &Value, field: &str| trouble[field].as_str().expect("a text").to_owned();
    let named = troubles.iter().filter(|trouble| trouble["Condition"] != "");
    named.map(|trouble| format!("{}/{}", text(trouble, "Node"), text(trouble, "Condition"))).collect()
}

fn reports(world: &World) -> usize {
    world.logs.commands.iter().filter(|agreed| matches!(agreed.command, Command::Conditions { .. })).count()
}

#[test]
fn a_condition_is_written_when_it_begins_and_when_it_ends() {
    replay::each(2, "conditions::a_condition_is_written", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 1));
        let follower = (world.leader().unwrap() + 1) % 3;
        world.run(30 * SECOND);
        assert_eq!((conditions(&mut world, CLIENT), reports(&world)), (Vec::new(), 0));
        world.nodes[follower].disk.fill(true);
        world.put(CLIENT, "key", "value");
        world.run(60 * SECOND);
        let full = format!("{}/disk-full", world.nodes[follower].name);
        assert_eq!((conditions(&mut world, CLIENT), reports(&world)), (vec![full], 1));
        world.nodes[follower].disk.fill(false);
        // The new process does not know what the old one has reported.
        if seed % 2 == 0 {
            world.crash(follower, false);
            world.start(follower);
        }
        world.run(30 * SECOND);
        assert_eq!((conditions(&mut world, CLIENT), reports(&world)), (Vec::new(), 2));
    });
}

#[test]
fn a_disk_that_stops_all_writes_is_announced_by_gossip() {
    replay::each(2, "conditions::a_disk_that_stops", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 1, 1));
        world.nodes[0].disk.fill(true);
        world.put(1, "key", "value");
        world.run(15 * SECOND);
        assert_eq!(conditions(&mut world, 1), [format!("{}/disk-full", world.nodes[0].name)]);
        world.nodes[0].disk.fill(false);
        world.run(90 * SECOND);
        assert_eq!(conditions(&mut world, 1), [""; 0]);
    });
}

#[test]
fn an_agent_that_cannot_be_reached_says_why_it_has_failed() {
    replay::each(2, "conditions::an_agent_that_cannot", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 1));
        world.block_inbound(CLIENT, true);
        world.run(25 * SECOND);
        assert_eq!(conditions(&mut world, 0), [format!("{}/unreachable", world.nodes[CLIENT].name)]);
        world.block_inbound(CLIENT, false);
        world.run(30 * SECOND);
        assert_eq!(conditions(&mut world, 0), [""; 0]);
    });
}

#[test]
fn no_side_of_a_partition_reports_an_empty_list() {
    replay::each(2, "conditions::no_side", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 2));
        world.net.partition(&[&[0, CLIENT], &[1, 2], &[4]]);
        world.run(5 * SECOND);
        for node in [0, CLIENT, 4] {
            assert_ne!(conditions(&mut world, node), [""; 0], "node {node}");
        }
        world.run(20 * SECOND);
        for node in [0, CLIENT] {
            assert!(conditions(&mut world, node).contains(&"/no-leader".to_owned()), "node {node}");
        }
        assert_eq!(conditions(&mut world, 4).last().unwrap(), "/no-catalog");
        world.net.heal();
        world.run(90 * SECOND);
        for node in 0..5 {
            assert_eq!(conditions(&mut world, node), [""; 0], "node {node}");
        }
    });
}
