//! Machines that restart under another name with their old data directory, like containers with a volume.

use crate::cluster::{everywhere, settled};
use crate::replay;
use lictor_api::call::Method;
use lictor_catalog::Status;
use lictor_sim::{MS, SECOND, Setup, World};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Selects a machine of a cluster.
type Machine = fn(&World) -> usize;

/// A cluster of three servers and two clients in which this machine owns a service.
fn cluster(seed: u64, node: impl Fn(&World) -> usize) -> (World, usize, String) {
    let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 2));
    let node = node(&world);
    let reply = world.answer(node, Method::Put, "/v1/agent/service/register", r#"{"Name":"web"}"#, 5 * SECOND);
    assert_eq!(reply.expect("an answer").status, 200);
    let name = world.nodes[node].name.clone();
    assert!(world.run_until(5 * SECOND, |world| everywhere(world, 3, &name, "web")));
    (world, node, name)
}

fn is_passing(world: &World, node: &str) -> bool {
    let leader = world.leader().and_then(|leader| world.process(leader));
    let health = leader.and_then(|leader| leader.view.store.check(node, "serfHealth"));
    health.is_some_and(|check| check.status == Status::Passing)
}

#[test]
fn a_renamed_machine_is_found_under_its_new_name_at_once() {
    let machines: [(&str, Machine); 3] = [
        ("a client", |_| 3),
        ("a follower", |world| (0..3).find(|at| Some(*at) != world.leader()).expect("two follow")),
        ("the leader", |world| world.leader().expect("it leads")),
    ];
    replay::each(5, "rename", |seed| {
        for (what, machine) in machines {
            let (mut world, node, name) = cluster(seed, machine);
            world.crash(node, false);
            world.run(seed * 100 * MS);
            world.rename(node, "host-two");
            world.start(node);
            let begun = world.now;
            let moved = |world: &World| {
                let view = |at: usize| &world.process(at).expect("it runs").view;
                everywhere(world, 3, "host-two", "web") && (0..3).all(|at| view(at).store.node(&name).is_none())
            };
            assert!(world.run_until(5 * SECOND, moved), "seed {seed}: {what}");
            println!("seed {seed}: {what}: {} ms", (world.now - begun) / MS);
        }
    });
}

#[test]
fn a_renamed_machine_that_dies_is_not_passing_under_any_name() {
    replay::each(5, "rename", |seed| {
        let (mut world, node, name) = cluster(seed, |_| 4);
        world.crash(node, false);
        world.rename(node, "host-two");
        world.start(node);
        world.run(seed * 5 * MS);
        world.crash(node, false);
        let dead = |world: &World| !is_passing(world, &name) && !is_passing(world, "host-two");
        assert!(world.run_until(30 * SECOND, dead), "seed {seed}");
    });
}

#[test]
fn emptied_machines_of_the_same_names_are_known_at_once() {
    replay::each(5, "rename", |seed| {
        let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 4));
        for node in 3..6 {
            world.crash(node, false);
            world.wipe(node);
            world.start(node);
        }
        let agree = |world: &World| {
            let ids: BTreeSet<Uuid> = world.nodes.iter().map(|node| node.id).collect();
            (0..7).all(|at| {
                let members = &world.process(at).expect("it runs").local.members;
                members
                    .iter()
                    .map(|member| member.id)
                    .eq(members.iter().map(|member| member.id).filter(|id| ids.contains(id)))
                    && members.len() == ids.len()
            })
        };
        assert!(world.run_until(2 * SECOND, agree), "seed {seed}");
    });
}
