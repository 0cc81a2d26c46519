//! A problem that many agents share does not make all of them gossip.

use crate::conditions::conditions;
use crate::replay;
use lictor_api::call::Method::{Delete, Get};
use lictor_sim::{SECOND, Setup, World};
use serde_json::Value;

const CLIENTS: usize = 11;
/// An agent at rest notices the loss only with its next write, or at its routine examination of the servers.
const DETECTION_MAX: u64 = 330 * SECOND;

fn tagged(world: &World) -> usize {
    let members = &world.process(0).expect("the server").local.members;
    members.iter().filter(|member| member.tags.contains_key("condition")).count()
}

/// Takes the permission to write its node from an agent. It can then neither sync nor renew its certificate.
fn delete_policy(world: &mut World, node: usize) {
    let target = format!("/v1/acl/policy/name/{}", world.nodes[node].name);
    let reply = world.answer(0, Get, &target, "", SECOND).expect("a response");
    let policy: Value = serde_json::from_slice(&reply.body).expect("a policy");
    world.call(0, Delete, &format!("/v1/acl/policy/{}", policy["ID"].as_str().expect("an ID")), "");
}

#[test]
fn only_a_few_agents_announce_a_condition_that_all_have() {
    replay::each(2, "storm", |seed| {
        let mut world = World::production(Setup::new(replay::algorithm(), seed, 1, CLIENTS));
        world.run(30 * SECOND);
        delete_policy(&mut world, 1);
        assert!(world.run_until(DETECTION_MAX, |world| tagged(world) == 1));
        let listed = conditions(&mut world, 0);
        let prefix = format!("{}/", world.nodes[1].name);
        assert!(listed.iter().any(|condition| condition.starts_with(&prefix)), "{listed:?}");
        for node in 2..=CLIENTS {
            delete_policy(&mut world, node);
        }
        world.run(DETECTION_MAX);
        assert!((3..CLIENTS).contains(&tagged(&world)), "{} agents have the tag", tagged(&world));
    });
}
