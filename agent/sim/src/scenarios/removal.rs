//! Deregistration through any agent, in a production cluster.

use crate::production::Token;
use crate::scenarios::read::{CLIENT, cluster};
use crate::{SECOND, World, call};
use lictor_api::call::{Call, Method};
use lictor_dispatch::dispatch;
use serde_json::json;

const OWNER: usize = CLIENT + 1;

impl World {
    fn remove(&mut self, token: Token, owner: usize) -> u16 {
        let target = format!("/v1/catalog/instances/extra?node={}", self.nodes[owner].name);
        let request = Call { token: token.secret(), ..call(Method::Delete, &target, "") };
        self.finish(CLIENT, async move |host| dispatch::serve(&*host, &request).await.0.status)
    }

    /// Whether the agent has the instance, and the number of its checks in the catalog.
    fn state_of(&self, owner: usize) -> (bool, usize) {
        let store = &self.process(self.leader().unwrap()).unwrap().view.store;
        let checks = store.checks_of(&self.nodes[owner].name).filter(|check| &*check.service_id == "extra");
        (self.process(owner).is_some_and(|process| process.local.services.contains_key("extra")), checks.count())
    }
}

#[test]
fn a_live_agent_drops_the_instance_for_good() {
    for (seed, owner) in [(0, OWNER), (1, 1), (2, CLIENT)] {
        let mut world = cluster(seed);
        world.register_at(owner, "extra");
        assert_eq!(world.remove(Token::of_service("web"), owner), 403);
        assert_eq!(world.state_of(owner), (true, 1));
        assert_eq!(world.remove(Token::of_service("extra"), owner), 200);
        assert_eq!(world.state_of(owner), (false, 0));
        world.crash(owner, true);
        world.start(owner);
        world.run(150 * SECOND);
        assert_eq!((world.state_of(owner), world.remove(Token::of_service("extra"), owner)), ((false, 0), 404));
    }
}

#[test]
fn the_instance_of_an_agent_that_has_just_died_is_removed() {
    let mut world = cluster(0);
    world.register_at(OWNER, "extra");
    world.crash(OWNER, true);
    assert_eq!((world.remove(Token::of_service("extra"), OWNER), world.state_of(OWNER)), (200, (false, 0)));
}

#[test]
fn a_request_outlives_its_leader() {
    let mut world = cluster(0);
    world.register_at(OWNER, "extra");
    world.pause(OWNER, 2 * SECOND);
    world.call(CLIENT, Method::Delete, &format!("/v1/catalog/instances/extra?node={}", world.nodes[OWNER].name), "");
    world.run(SECOND);
    assert_eq!(world.state_of(OWNER), (true, 2));
    world.crash(world.leader().unwrap(), true);
    world.run(20 * SECOND);
    assert_eq!(world.state_of(OWNER), (false, 0));
}

#[test]
fn a_later_registration_cancels_a_request() {
    // A changed registration needs no agreement between clocks.
    for (port, date_error_ms) in [(80, 500), (81, -30_000), (81, 30_000)] {
        let mut world = cluster(0);
        world.crash(OWNER, false);
        world.nodes[OWNER].date_error_ms = date_error_ms;
        world.start(OWNER);
        world.run(10 * SECOND);
        world.register_at(OWNER, "extra");
        let target = format!("/v1/catalog/instances/extra?node={}", world.nodes[OWNER].name);
        world.call(CLIENT, Method::Delete, &target, "");
        assert!(world.run_until(SECOND, |world| world.state_of(OWNER) == (true, 2)), "the request is open");
        world.put_as("extra", OWNER, "/v1/agent/service/register", &json!({"Name": "extra", "Port": port}).to_string());
        world.run(10 * SECOND);
        assert_eq!(world.state_of(OWNER), (true, 1));
        assert_eq!(world.remove(Token::of_service("extra"), OWNER), 200);
    }
}

#[test]
fn the_sidecar_of_a_failed_agent_goes_with_its_instance() {
    let mut world = cluster(0);
    let body = json!({"Name": "extra", "Port": 80, "Connect": {"SidecarService": {}}});
    world.put_with(Token::of_service("extra"), OWNER, "/v1/agent/service/register", &body.to_string());
    world.crash(OWNER, true);
    world.run(20 * SECOND);
    let services = |world: &World| {
        world.process(world.leader().unwrap()).unwrap().view.store.services_of(&world.nodes[OWNER].name).count()
    };
    assert_eq!((world.remove(Token::of_service("web"), OWNER), services(&world)), (403, 3));
    assert_eq!((world.remove(Token::of_service("extra"), OWNER), services(&world)), (200, 1));
}

#[test]
fn an_instance_from_a_file_is_refused_also_without_its_token() {
    let mut world = cluster(0);
    let token = Token::of_service("extra");
    world.add_file(OWNER, &json!({"Name": "extra", "Token": token.secret()}));
    world.run(SECOND);
    world.delete_token(token);
    assert_eq!((world.remove(Token::Management, OWNER), world.state_of(OWNER)), (409, (true, 0)));
}
