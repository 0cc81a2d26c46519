//! What DNS answers in a production cluster without servers.

use crate::production::Token;
use crate::scenarios::read::{CLIENT, STRICT_CLIENT, cluster};
use crate::{SECOND, Setup, World, dns};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use lictor_api::call::Method;
use lictor_catalog::Status;
use lictor_consensus::Algorithm;
use lictor_dispatch::host::{Clock as _, Host as _};
use serde_json::json;

impl World {
    /// The number of answers, or the error.
    fn dig(&mut self, node: usize, name: &str, kind: RecordType) -> Result<usize, ResponseCode> {
        let name = Name::from_ascii(name).unwrap();
        let (response, _) = self.finish(node, move |host| dns::query(host, name, kind));
        let code = response.metadata.response_code;
        if code == ResponseCode::NoError { Ok(response.answers.len()) } else { Err(code) }
    }

    fn addresses(&mut self, node: usize, name: &str) -> Result<usize, ResponseCode> {
        self.dig(node, &format!("{name}.consul."), RecordType::A)
    }

    pub(super) fn register_at(&mut self, node: usize, service: &str) {
        let body = json!({"Name": service, "Port": 80, "Check": {"TTL": "24h", "Status": "passing"}});
        self.put_as(service, node, "/v1/agent/service/register", &body.to_string());
        self.run(SECOND);
    }

    pub(super) fn stop_cleanly(&mut self, node: usize) {
        self.terminate(node);
        assert!(self.run_until(30 * SECOND, |world| world.process(node).is_none()));
    }
}

#[test]
fn the_views_of_other_names_answer_only_for_nodes() {
    let mut world = cluster(0);
    world.instance("mail", "b", "passing");
    world.instance("hidden", "c", "passing");
    world.manage(Method::Post, "/v1/query", &json!({"Name": "geo", "Service": {"Service": "hidden"}}).to_string());
    for name in ["web.service", "b.node", "geo.query"] {
        assert_eq!(world.addresses(CLIENT, name), Ok(1), "{name}");
    }
    world.stop_servers();
    for (name, expected) in [
        ("a.node.dc1", Ok(1)),
        ("c.node", Ok(1)),
        ("mail.service", Err(ResponseCode::ServFail)),
        ("hidden.service", Err(ResponseCode::ServFail)),
        ("d.node", Err(ResponseCode::ServFail)),
    ] {
        assert_eq!(world.addresses(CLIENT, name), expected, "{name}");
    }
    assert_eq!(world.dig(CLIENT, "1.0.9.10.in-addr.arpa.", RecordType::PTR), Ok(1));
}

#[test]
fn a_target_resolves_before_the_silence_of_the_servers_is_noticed() {
    let mut world = cluster(0);
    assert_eq!(world.addresses(CLIENT, "web.service"), Ok(1));
    (0..3).for_each(|server| world.pause(server, 60 * SECOND));
    let start = world.now;
    assert_eq!(world.addresses(CLIENT, "a.node"), Ok(1));
    assert!(world.now - start < SECOND);
    assert_eq!(world.addresses(CLIENT, "d.node"), Err(ResponseCode::ServFail));
}

#[test]
fn an_own_write_does_not_make_cached_names_wait_for_silent_servers() {
    let mut world = cluster(0);
    assert_eq!(world.addresses(CLIENT, "web.service"), Ok(1));
    world.run(5 * SECOND);
    world.put_with(Token::of_service("extra"), CLIENT, "/v1/agent/service/register", r#"{"Name": "extra"}"#);
    (0..3).for_each(|server| world.pause(server, 60 * SECOND));
    let start = world.now;
    assert_eq!(world.addresses(CLIENT, "web.service"), Ok(1));
    assert!(world.now - start < SECOND / 3);
}

#[test]
fn a_node_that_is_known_to_be_gone_leaves_an_older_view() {
    let mut world = cluster(1);
    world.instance("web", "b", "passing");
    assert_eq!(world.resolve(CLIENT, "web").0, Some(2));
    // The next update ends the subscription to an unused view.
    world.run(3700 * SECOND);
    world.instance("web", "c", "passing");
    world.run(SECOND);
    world.manage(Method::Put, "/v1/catalog/deregister", r#"{"Node": "b"}"#);
    world.run(SECOND);
    assert_eq!(world.addresses(CLIENT, "b.node"), Err(ResponseCode::NXDomain));
    world.stop_servers();
    assert_eq!(world.addresses(CLIENT, "b.node"), Err(ResponseCode::NXDomain));
    assert_eq!(world.resolve(CLIENT, "web").0, Some(2));
}

#[test]
fn own_instances_have_their_present_health_also_after_a_clean_restart() {
    let mut world = cluster(0);
    for node in [CLIENT, STRICT_CLIENT] {
        world.register_at(node, "web");
        world.register_at(node, "extra");
    }
    assert_eq!(["web", "absent"].map(|name| world.resolve(CLIENT, name).0), [Some(3), Some(0)]);
    world.stop_cleanly(CLIENT);
    world.stop_servers();
    world.start(CLIENT);
    world.run(SECOND);
    let own = format!("{}.node", world.nodes[CLIENT].name);
    assert_eq!(world.addresses(CLIENT, &own), Ok(1));
    for (status, expected) in
        [(Status::Passing, [Some(3), Some(1), Some(0)]), (Status::Critical, [Some(2), None, Some(0)])]
    {
        for service in ["web", "extra"] {
            let target = format!("/v1/agent/check/update/service:{service}");
            let body = json!({"Status": status.to_string()}).to_string();
            assert_eq!(world.put_with(Token::of_service(service), CLIENT, &target, &body), 200);
        }
        assert_eq!(["web", "extra", "absent"].map(|name| world.resolve(CLIENT, name).0), expected, "{status}");
    }
    assert_eq!(world.resolve(STRICT_CLIENT, "extra").0, None, "its down_policy is deny");
}

#[test]
fn own_instances_stay_hidden_from_a_token_that_may_not_read_them() {
    let mut world = cluster(0);
    world.register_at(CLIENT, "web");
    let host = &world.process(CLIENT).unwrap().host;
    host.resolver().set_tokens(|tokens| tokens.dns = Token::Expiring.secret().into());
    assert_eq!(world.resolve(CLIENT, "web").0, Some(0));
    world.run(5 * SECOND);
    world.stop_servers();
    assert_eq!(world.resolve(CLIENT, "web").0, Some(0));
}

#[test]
fn a_server_without_a_leader_leaves_out_its_own_failed_instance() {
    let mut world = cluster(0);
    world.register_at(1, "web");
    assert_eq!(world.resolve(1, "web").0, Some(2));
    world.net.partition(&[&[0], &[1], &[2]]);
    world.run(6 * SECOND);
    world.put_as("web", 1, "/v1/agent/check/fail/service:web", "");
    world.run(10 * SECOND);
    assert_eq!(world.resolve(1, "web").0, Some(1));
}

#[test]
fn targets_in_another_datacenter_resolve_while_it_is_unreachable() {
    let mut world = World::federated(Setup::new(Algorithm::Raft, 1, 3, 1), 2);
    world.run(30 * SECOND);
    let instance = json!({"Node": "a", "Address": "10.9.0.1", "Service": {"Service": "far"}});
    assert_eq!(
        world.answer(4, Method::Put, "/v1/catalog/register", &instance.to_string(), 5 * SECOND).unwrap().status,
        200
    );
    world.run(SECOND);
    assert_eq!(world.addresses(CLIENT, "far.service.dc2"), Ok(1));
    (4..7).for_each(|server| world.crash(server, false));
    world.run(20 * SECOND);
    assert_eq!(
        ["a.node.dc2", "b.node.dc2"].map(|name| world.addresses(CLIENT, name)),
        [Ok(1), Err(ResponseCode::ServFail)]
    );
}

#[test]
fn an_answer_that_may_lack_instances_has_no_ttl() {
    let mut world = cluster(0);
    world.register_at(CLIENT, "web");
    world.register_at(CLIENT, "extra");
    let alias = json!({"Name": "alias", "Address": "extra.service.consul"}).to_string();
    world.put_with(Token::Management, CLIENT, "/v1/agent/service/register", &alias);
    assert_eq!(world.addresses(CLIENT, "web.service"), Ok(2));
    world.stop_servers();
    for (service, expected) in [("web", vec![30; 2]), ("extra", vec![0])] {
        let name = Name::from_ascii(format!("{service}.service.consul.")).unwrap();
        let (response, _) = world.finish(CLIENT, move |host| dns::query(host, name, RecordType::A));
        assert_eq!(Vec::from_iter(response.answers.iter().map(|record| record.ttl)), expected);
    }
    assert_eq!(world.addresses(CLIENT, "v1.extra.service"), Err(ResponseCode::ServFail));
    assert_eq!(world.dig(CLIENT, "extra.service.consul.", RecordType::AAAA), Ok(0));
    assert_eq!(world.dig(CLIENT, "alias.service.consul.", RecordType::AAAA), Ok(1), "only the CNAME");
}

#[test]
fn an_unresolved_token_may_only_update_or_withdraw_what_it_registered() {
    let mut world = cluster(0);
    for node in [CLIENT, STRICT_CLIENT] {
        world.register_at(node, "web");
        world.register_at(node, "extra");
    }
    world.stop_servers();
    for node in [CLIENT, STRICT_CLIENT] {
        world.crash(node, false);
        world.start(node);
    }
    for (service, node, path, expected) in [
        ("web", CLIENT, "check/pass/service:web", 200),
        ("db", CLIENT, "check/warn/service:db:1", 200),
        ("web", CLIENT, "check/pass/service:extra", 403),
        ("web", CLIENT, "check/deregister/service:web", 403),
        ("web", STRICT_CLIENT, "check/pass/service:web", 403),
        ("web", STRICT_CLIENT, "service/deregister/web", 403),
        ("web", CLIENT, "service/deregister/extra", 403),
        ("web", CLIENT, "drain/service/extra", 403),
        ("web", CLIENT, "drain/node", 403),
        ("web", CLIENT, "drain/service/web", 200),
        ("web", CLIENT, "service/maintenance/web?enable=true", 200),
        ("web", CLIENT, "service/maintenance/web?enable=false", 403),
        ("web", CLIENT, "service/deregister/web", 200),
    ] {
        let status = world.put_with(Token::of_service(service), node, &format!("/v1/agent/{path}"), "");
        assert_eq!(status, expected, "{path} as {service}");
    }
}

#[test]
fn a_registration_at_a_starting_agent_waits_for_the_servers_decision() {
    for (token, expected) in
        [(Token::of_service("web"), 200), (Token::of_service("db"), 403), (Token::Temporary(0), 403)]
    {
        let mut world = cluster(0);
        world.crash(CLIENT, false);
        (0..3).for_each(|server| world.pause(server, SECOND));
        world.start(CLIENT);
        let start = world.now;
        assert_eq!(world.put_with(token, CLIENT, "/v1/agent/service/register", r#"{"Name": "web"}"#), expected);
        assert!(world.now - start < 4 * SECOND, "{token:?}");
    }
}

#[test]
fn a_token_that_is_known_to_be_gone_updates_nothing() {
    let token = Token::of_service("web");
    let heartbeat = |world: &mut World| world.put_with(token, CLIENT, "/v1/agent/check/pass/service:web", "");
    for restarts in [false, true] {
        let mut world = cluster(0);
        world.register_at(CLIENT, "web");
        assert_eq!(world.resolve(CLIENT, "web").0, Some(2));
        world.delete_token(token);
        if restarts {
            // The denial of this change is stored.
            world.put_with(Token::Management, CLIENT, "/v1/agent/check/fail/service:web", "");
        }
        world.run(5 * SECOND);
        assert_eq!(heartbeat(&mut world), 403);
        world.stop_servers();
        if restarts {
            assert_eq!(world.resolve(CLIENT, "web").0, Some(1), "the failure applies all the same");
            world.crash(CLIENT, false);
            world.start(CLIENT);
        }
        assert_eq!(heartbeat(&mut world), 403);
    }
}

#[test]
fn a_restarted_follower_serves_reads_as_soon_as_it_has_the_leaders_rows() {
    for seed in 0..6 {
        let mut world = cluster(seed);
        let leader = world.leader().unwrap();
        let follower = (leader + 1) % 3;
        world.crash(follower, false);
        world.instance("mail", "b", "passing");
        let written = world.process(leader).unwrap().view.applied;

        world.start(follower);
        assert!(world.run_until(10 * SECOND, |world| world.process(follower).unwrap().view.applied >= written));
        // Enough for a round trip, but less than a tick.
        world.run(10 * crate::MS);
        assert!(world.process(follower).unwrap().view.caught_up, "seed {seed}");
    }
}

#[test]
fn a_denied_registration_is_served_once_the_servers_accept_it() {
    let mut world = cluster(0);
    let token = Token::Temporary(0);
    world.add_file(CLIENT, &json!({"Name": "late", "Token": token.secret()}));
    world.add_file(CLIENT, &json!({"Name": "never"}));
    world.run(5 * SECOND);
    world.manage(
        Method::Put,
        "/v1/acl/token",
        &token.definition(json!({"ServiceIdentities": [{"ServiceName": "late"}]})),
    );
    world.run(5 * SECOND);
    world.stop_servers();
    assert_eq!(["late", "never"].map(|name| world.resolve(CLIENT, name).0), [Some(1), None]);
}

#[test]
fn an_own_instance_stays_hidden_after_the_dns_token_has_lost_it() {
    let mut world = cluster(0);
    world.register_at(CLIENT, "extra");
    assert_eq!(world.resolve(CLIENT, "extra").0, Some(1));
    let process = world.process(0).unwrap();
    let token = process.host.resolver().look_up(process.view.store.acl(), &Token::Dns.secret(), 0).unwrap();
    world.manage(Method::Put, &format!("/v1/acl/token/{}", token.accessor.unwrap()), "{}");
    // The server notices that at the next heartbeat.
    let is_hidden = (0..1000).any(|_| {
        // Renews the cached token, so that the outage begins before `acl.token_ttl` has passed.
        let token = Ok(token.clone());
        world.finish(CLIENT, async move |host| host.resolver().learn(&Token::Dns.secret(), token, host.now()).unwrap());
        world.run(10 * crate::MS);
        world.resolve(CLIENT, "extra").0 == Some(0)
    });
    assert!(is_hidden);
    world.run(2200 * crate::MS);
    world.stop_servers();
    assert_eq!(world.resolve(CLIENT, "extra").0, Some(0));
}
