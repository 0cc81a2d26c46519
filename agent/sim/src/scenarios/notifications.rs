//! What a chat is told with the default times of a `notify` block.

use crate::{SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_catalog::Command;
use lictor_catalog::notification::Subject;
use lictor_consensus::Algorithm;
use serde_json::json;

const MINUTE: u64 = 60 * SECOND;

fn cluster(clients: usize) -> World {
    let mut world = World::new(Setup::new(Algorithm::Raft, 1, 3, clients));
    world.add_chat(2 * MINUTE, MINUTE);
    world.start_all();
    world.run(20 * SECOND);
    world
}

fn put(world: &mut World, node: usize, path: &str, body: &str) {
    let reply = world.answer(node, Method::Put, &format!("/v1/agent/{path}"), body, 20 * SECOND);
    assert_eq!(reply.map(|reply| reply.status), Some(200), "{path}");
}

/// Registers an instance of `web`, whose check has the ID `service:web`.
fn register(world: &mut World, node: usize, status: &str, is_in_mesh: bool) {
    let connect = is_in_mesh.then(|| json!({"SidecarService": {"Checks": [{"Name": "alias", "AliasService": "web"}]}}));
    let definition = json!({"Name": "web", "Port": 80, "Check": {"TTL": "9h", "Status": status}, "Connect": connect});
    put(world, node, "service/register", &definition.to_string());
}

/// The subjects that have arrived, each with whether it is firing.
fn notices(world: &World) -> Vec<(Subject, bool)> {
    world.chat().unwrap().notices.iter().map(|notice| (notice.subject.clone(), notice.is_firing)).collect()
}

fn web() -> Subject {
    Subject::Service("web".to_owned())
}

#[test]
fn an_outage_gives_two_messages_also_across_an_election() {
    for is_in_mesh in [false, true] {
        let mut world = cluster(1);
        register(&mut world, 3, "passing", is_in_mesh);
        world.run(MINUTE);
        put(&mut world, 3, "check/fail/service:web", "");
        world.run(3 * MINUTE);
        assert_eq!(notices(&world), [(web(), true)]);

        let leader = world.leader().unwrap();
        world.stop(leader);
        world.start(leader);
        world.run(3 * MINUTE);
        put(&mut world, 3, "check/pass/service:web", "");
        world.run(4 * MINUTE);
        assert_eq!(notices(&world), [(web(), true), (web(), false)]);
        assert!(world.process(leader).unwrap().view.store.announcements().is_empty());
    }
}

#[test]
fn deploys_restarts_and_maintenance_give_no_message_and_no_write() {
    let mut world = cluster(3);
    (3..6).for_each(|node| register(&mut world, node, "passing", false));
    for node in 3..6 {
        put(&mut world, node, "check/fail/service:web", "");
        world.run(3 * MINUTE);
        put(&mut world, node, "check/pass/service:web", "");
    }
    for node in 0..6 {
        world.crash(node, false);
        world.run(MINUTE);
        world.start(node);
        world.run(20 * SECOND);
    }
    put(&mut world, 3, "maintenance?enable=true", "");
    (4..6).for_each(|node| put(&mut world, node, "service/maintenance/web?enable=true", ""));
    world.run(10 * SECOND);
    world.crash(3, true);
    world.run(5 * MINUTE);

    assert_eq!(notices(&world), []);
    assert!(!world.logs.commands.iter().any(|agreed| matches!(agreed.command, Command::Announce { .. })));
}

#[test]
fn machines_that_fail_one_after_the_other_give_one_message_a_minute() {
    let mut world = cluster(30);
    for node in 3..18 {
        world.crash(node, true);
        world.run(10 * SECOND);
    }
    world.run(150 * SECOND);
    assert_eq!(world.chat().unwrap().attempts.len(), 3);
    world.run(2 * MINUTE);
    assert_eq!(notices(&world).len(), 15);
}

#[test]
fn the_last_server_says_that_it_has_no_leader_and_the_heartbeats_stop() {
    let mut world = cluster(0);
    world.run(10 * MINUTE);
    let heartbeats = world.chat().unwrap().heartbeats.len();
    assert_eq!(heartbeats, 11);

    let others = Vec::from_iter((0..3).filter(|node| Some(*node) != world.leader()));
    others.iter().for_each(|node| world.crash(*node, true));
    world.run(5 * MINUTE);
    assert_eq!(notices(&world), [(Subject::Cluster, true)]);
    assert_eq!(world.chat().unwrap().heartbeats.len(), heartbeats);

    others.iter().for_each(|node| world.start(*node));
    world.run(5 * MINUTE);
    assert_eq!(notices(&world), [(Subject::Cluster, true), (Subject::Cluster, false)]);
    assert!(world.chat().unwrap().heartbeats.len() > heartbeats);
}

#[test]
fn a_failing_receiver_is_a_trouble_and_then_gets_one_current_message() {
    let mut world = cluster(1);
    world.chat().unwrap().failures = 100;
    register(&mut world, 3, "passing", false);
    put(&mut world, 3, "check/fail/service:web", "");
    world.run(3 * MINUTE);
    let heartbeats = world.chat().unwrap().heartbeats.len();
    world.run(9 * MINUTE);

    let troubles = world.answer(3, Method::Get, "/v1/health/troubles", "", 10 * SECOND).unwrap().body;
    assert!(String::from_utf8_lossy(&troubles).contains("notification-failed"));
    assert!((9..=11).contains(&world.chat().unwrap().attempts.len()));
    assert_eq!(world.chat().unwrap().heartbeats.len(), heartbeats);

    world.chat().unwrap().failures = 0;
    world.run(5 * MINUTE);
    assert_eq!(notices(&world), [(web(), true)]);
    let troubles = world.answer(3, Method::Get, "/v1/health/troubles", "", 10 * SECOND).unwrap().body;
    assert!(!String::from_utf8_lossy(&troubles).contains("notification-failed"));
}
