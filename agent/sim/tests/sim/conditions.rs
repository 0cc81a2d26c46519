//! Agents report their conditions while they last, and every agent lists them.

use crate::cluster::settled;
use crate::replay;
use lictor_api::call::Method;
use lictor_catalog::Command;
use lictor_sim::{SECOND, Setup, World};
use serde_json::Value;

const CLIENT: usize = 3;

/// The conditions in the troubles at this node, as `node/condition`.
fn conditions(world: &mut World, node: usize) -> Vec<String> {
    let op = world.call(node, Method::Get, "/v1/health/troubles", "");
    assert!(world.run_until(10 * SECOND, |world| world.history[op].ended.is_some()), "no response");
    let troubles: Vec<Value> = serde_json::from_slice(&world.history[op].reply.as_ref().unwrap().body).unwrap();
    let text = |trouble: &Value, field: &str| trouble[field].as_str().unwrap().to_owned();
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
        world.run(10 * SECOND);
        for node in [0, CLIENT] {
            assert_eq!(conditions(&mut world, node).first().unwrap(), "/no-leader", "node {node}");
        }
        assert_eq!(conditions(&mut world, 4).last().unwrap(), "/no-catalog");
        world.net.heal();
        world.run(90 * SECOND);
        for node in 0..5 {
            assert_eq!(conditions(&mut world, node), [""; 0], "node {node}");
        }
    });
}
