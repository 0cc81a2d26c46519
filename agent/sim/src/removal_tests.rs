//! Deregistration through any agent, in a production cluster.

use crate::production::Token;
use crate::read_tests::{CLIENT, cluster};
use crate::{SECOND, World, call};
use lictor_api::call::{Call, Method};
use lictor_api::dispatch;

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
