//! Tokens that end while their instances run, and new tokens while the servers are slow or away.

use crate::production::Token;
use crate::rpc::PortFault;
use crate::scenarios::read::{CLIENT, STRICT_CLIENT, cluster};
use crate::{SECOND, World, call};
use lictor_api::call::Method::{Get, Put};
use lictor_api::call::{Call, Method};
use lictor_base::sync::lock;
use lictor_catalog::model::ConditionKind;
use lictor_dispatch::dispatch;
use serde_json::json;
use std::time::Duration;

const REGISTER: &str = "/v1/agent/service/register";
/// The routine interval, the delays of the report, and some ticks.
const DETECTION_MAX: u64 = 280 * SECOND;

impl World {
    fn create_web_token(&mut self, number: usize, mut fields: serde_json::Value) -> Token {
        let token = Token::Temporary(number);
        fields["ServiceIdentities"] = json!([{"ServiceName": "web"}]);
        self.manage(Put, "/v1/acl/token", &token.definition(fields));
        self.run(SECOND);
        token
    }

    fn register_with(&mut self, token: Token, node: usize, id: &str) {
        assert_eq!(self.put_with(token, node, REGISTER, &json!({"Name": "web", "ID": id}).to_string()), 200);
    }

    /// The detail of a node's `registration-refused` in the catalog; empty without one.
    fn refusal(&self, node: usize) -> String {
        let conditions = self.process(0).unwrap().view.store.conditions_of(&self.nodes[node].name);
        let refusals = conditions.filter(|condition| condition.kind() == Some(ConditionKind::RegistrationRefused));
        refusals.map(|condition| condition.detail.clone()).collect()
    }

    /// The status of a request to the client agent, and the whole seconds that it took.
    fn timed(&mut self, token: Option<Token>, method: Method, path: &str) -> (u16, u64) {
        let token = token.map(Token::secret).unwrap_or_default();
        let request = Call { token, ..call(method, &format!("/v1/agent/{path}"), "") };
        let start = self.now;
        let status = self.finish(CLIENT, async move |host| dispatch::serve(&*host, &request).await.0.status);
        (status, (self.now - start) / SECOND)
    }
}

#[test]
fn a_token_that_has_ended_is_reported_before_its_instance_fails() {
    let mut world = cluster(0);
    let ids = ["deleted", "narrowed", "expired"];
    let deleted = world.create_web_token(0, json!({}));
    let narrowed = world.create_web_token(1, json!({}));
    let expired = world.create_web_token(2, json!({"ExpirationTTL": "1m"}));
    for node in [0, CLIENT] {
        for (token, id) in [deleted, narrowed, expired].into_iter().zip(ids) {
            world.register_with(token, node, id);
        }
    }
    world.delete_token(deleted);
    world.manage(Put, &format!("/v1/acl/token/{}", narrowed.accessor()), "{}");
    world.run(60 * SECOND + DETECTION_MAX);
    for node in [0, CLIENT] {
        let refusal = world.refusal(node);
        assert!(ids.iter().all(|id| refusal.contains(&format!("{id:?} of \"web\""))), "{refusal}");
        assert!(!refusal.contains("db"), "{refusal}");
        for id in ids {
            world.register_with(Token::of_service("web"), node, id);
        }
        assert!(world.run_until(15 * SECOND, |world| world.refusal(node).is_empty()));
    }
}

#[test]
fn a_task_that_outlives_its_token_for_a_moment_is_not_reported() {
    let mut world = cluster(1);
    // Together they last longer than the routine interval.
    for number in 0..7 {
        let token = world.create_web_token(number, json!({}));
        world.register_with(token, CLIENT, &format!("task{number}"));
        world.delete_token(token);
        assert!(!world.run_until(30 * SECOND, |world| !world.refusal(CLIENT).is_empty()));
        assert_eq!(world.timed(Some(Token::Management), Put, &format!("service/deregister/task{number}")).0, 200);
    }
}

#[test]
fn a_new_token_waits_for_servers_that_are_slow() {
    let pause: fn(&mut World, usize) = |world, server| world.pause(server, 4 * SECOND);
    let delay: fn(&mut World, usize) = |world, server| {
        let fault = PortFault { delay: Duration::from_millis(1500), ..PortFault::default() };
        *lock(&world.process(server).unwrap().host.port_fault) = fault;
    };
    for (seed, node, slow_down) in [(0, CLIENT, pause), (1, STRICT_CLIENT, pause), (2, CLIENT, delay)] {
        let mut world = cluster(seed);
        let [writer, reader] = [0, 1].map(|number| world.create_web_token(number, json!({})));
        (0..3).for_each(|server| slow_down(&mut world, server));
        world.register_with(writer, node, "task");
        world.run(15 * SECOND);
        (0..3).for_each(|server| slow_down(&mut world, server));
        let services = world.read(node, reader, "/v1/agent/services", "");
        assert!(String::from_utf8_lossy(&services.body).contains("task"), "seed {seed}: {services:?}");
    }
}

#[test]
fn a_read_at_a_starting_agent_waits_for_its_join() {
    let mut world = cluster(0);
    let token = Token::of_service("web");
    world.register_with(token, CLIENT, "task");
    world.crash(CLIENT, false);
    world.start(CLIENT);
    let services = world.read(CLIENT, token, "/v1/agent/services", "");
    assert!(String::from_utf8_lossy(&services.body).contains("task"), "{services:?}");
}

#[test]
fn only_a_new_token_waits_while_packets_are_dropped() {
    let [own, cached, new] = ["web", "db", "extra"].map(|service| Some(Token::of_service(service)));
    for (token, method, path, status, waits) in [
        (new, Put, "check/pass/service:web", 403, true),
        (new, Get, "health/service/id/web", 403, true),
        (cached, Put, "service/maintenance/db?enable=false", 200, false),
        (None, Get, "self", 403, false),
        (own, Put, "check/pass/service:web", 200, false),
        (own, Get, "health/service/id/web", 200, false),
        (own, Put, "service/deregister/web", 200, false),
    ] {
        let mut world = cluster(0);
        world.register_at(CLIENT, "web");
        world.crash(CLIENT, false);
        world.start(CLIENT);
        assert_eq!(world.timed(cached, Get, "services").0, 200);
        // Longer than the TTL of cached tokens.
        world.run(4 * SECOND);
        world.net.partition(&[&[0, 1, 2], &[CLIENT]]);
        let (found, seconds) = world.timed(token, method, path);
        assert_eq!((found, seconds >= 6), (status, waits), "{path} with {token:?} took {seconds} s");
        assert!(seconds < 8);
    }
}
