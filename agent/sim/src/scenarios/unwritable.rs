//! A production cluster whose leader stays, but cannot write.

use crate::production::Token;
use crate::scenarios::network::each_seed;
use crate::scenarios::read::{CLIENT, cluster};
use crate::{MS, OpResult, SECOND, Setup, World, dns};
use lictor_api::acl::Permissions;
use lictor_catalog::Scope;
use serde_json::json;

impl World {
    fn ports(&mut self, node: usize) -> Vec<u16> {
        let found = self.finish(node, |host| dns::look_up(host, "app"));
        found.unwrap().into_iter().map(|(_, port)| port).collect()
    }

    fn deploy(&mut self, node: usize, port: u16) {
        let body =
            json!({"Name": "app", "ID": port.to_string(), "Port": port, "Check": {"TTL": "1h", "Status": "passing"}});
        assert_eq!(self.put_with(Token::of_service("app"), node, "/v1/agent/service/register", &body.to_string()), 200);
    }
}

#[test]
fn an_agents_dns_follows_its_deploy_before_the_catalog_does() {
    for seed in 0..2 {
        for (withdrawal, expected) in [
            ("service/deregister/1", &[2][..]),
            ("check/fail/service:1", &[2]),
            ("drain/service/1", &[2]),
            ("maintenance?enable=true", &[]),
        ] {
            let mut world = cluster(seed);
            let node = if seed.is_multiple_of(2) { CLIENT } else { world.leader().unwrap() };
            world.deploy(node, 1);
            assert_eq!(world.ports(node), [1]);
            world.run(5 * SECOND);
            (0..3).for_each(|server| world.nodes[server].disk.slow_down(20 * SECOND));
            world.deploy(node, 2);
            world.put_with(Token::Management, node, &format!("/v1/agent/{withdrawal}"), "");
            assert_eq!(world.ports(CLIENT + 1), [1]);
            (0..3).for_each(|server| world.nodes[server].disk.slow_down(0));
            for _ in 0..300 {
                assert_eq!(world.ports(node), expected, "{withdrawal} at {} ms", world.now / MS);
                world.run(100 * MS);
            }
            assert_eq!(world.ports(CLIENT + 1), expected);
        }
    }
}

#[test]
fn a_new_instance_replaces_a_listed_one_before_the_dns_token_is_resolved() {
    let mut world = cluster(0);
    world.deploy(CLIENT, 1);
    let store = world.process(world.leader().unwrap()).unwrap().view.store.clone();
    world.deploy(CLIENT, 2);
    world.register_at(CLIENT, "extra");
    let local = &world.process(CLIENT).unwrap().local;
    let ports = |name: &str| {
        let scope = Scope::Service(name.to_owned());
        let services = local.services.values().filter(|service| service.port != 1);
        let denied = Default::default();
        let rows = store.with_own_rows(
            &scope,
            &local.node,
            services,
            local.checks.values(),
            &denied,
            &Permissions::nothing(),
        )?;
        Some(Vec::from_iter(dns::expected(&rows, name).into_iter().map(|(_, port)| port)))
    };
    assert_eq!([ports("app"), ports("extra")], [Some(vec![2]), None]);
}

#[test]
fn a_renewed_session_lasts_and_one_with_denied_renewals_ends() {
    type Fault = fn(&mut World, usize);
    const STALL: Fault = |world, server| world.nodes[server].disk.slow_down(40 * SECOND);
    const FULL: Fault = |world, server| world.nodes[server].disk.fill(true);
    const PAUSE: Fault = |world, server| world.pause(server, 40 * SECOND);
    each_seed(1, |algorithm, seed| {
        // The servers are given by their distance from the leader.
        let cases = [(STALL, 0..1), (FULL, 0..1), (PAUSE, 0..1), (STALL, 0..3), (STALL, 1..3), (FULL, 1..3)];
        for (case, (fault, failed)) in cases.into_iter().enumerate() {
            let servers = failed.end;
            let client = servers;
            let mut world =
                World::production(Setup { session_ttl_exact: true, ..Setup::new(algorithm, seed, servers, 1) });
            world.run(10 * SECOND);
            let request = world.open(client, r#"{"TTL": "10s", "NodeChecks": []}"#);
            world.run(SECOND);
            let Some((_, OpResult::Given(id))) = &world.history[request].ended else { panic!("no session") };
            let session = id.parse().unwrap();
            let leader = world.leader().unwrap();
            failed.for_each(|distance| fault(&mut world, (leader + distance) % servers));
            for round in 0..15 {
                world.renew(client, session);
                world.run(4 * SECOND);
                if round == 8 {
                    world.nodes.iter().for_each(|node| node.disk.fill(false));
                    world.nodes.iter().for_each(|node| node.disk.slow_down(0));
                }
            }
            let exists = |world: &World| world.process(leader).unwrap().view.store.session(session).is_some();
            assert!(exists(&world), "case {case}");
            for _ in 0..7 {
                world.put_as("web", client, &format!("/v1/session/renew/{session}"), "");
                world.run(SECOND);
            }
            assert!(!exists(&world), "case {case}");
        }
    });
}

#[test]
fn the_logs_time_of_day_is_corrected_after_short_pauses() {
    let mut world = World::started(Setup::new(lictor_consensus::Algorithm::Raft, 1, 1, 0));
    for _ in 0..3 {
        world.run(10 * SECOND);
        world.pause(0, 3 * SECOND);
    }
    world.run(5 * SECOND);
    world.manage(lictor_api::call::Method::Put, "/v1/kv/key", "");
    let store = &world.process(0).unwrap().view.store;
    let error_ms = (store.clock() + store.time_ms()).abs_diff(crate::node::unix_ms(world.now));
    assert!(error_ms <= 1100, "{error_ms} ms");
}
