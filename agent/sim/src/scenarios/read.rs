//! Blocking queries, caches and certificates in a production cluster, in situations that random faults rarely reach.

use crate::host::SimHost;
use crate::production::Token;
use crate::{MS, SECOND, Setup, World, call, dns};
use lictor_api::call::{Call, Method, Reply};
use lictor_base::sync::lock;
use lictor_catalog::Scope;
use lictor_consensus::Algorithm;
use lictor_dispatch::cache::dns::DnsLookup;
use lictor_dispatch::host::{Clock as _, Host as _};
use lictor_dispatch::{dispatch, port};
use lictor_gossip::MemberStatus;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) const CLIENT: usize = 3;
/// The client agent whose `down_policy` is `deny`.
pub(super) const STRICT_CLIENT: usize = 5;
const WEB: &str = "/v1/health/service/web?passing";

/// Three servers, three client agents, and `web` on the external node `a`.
pub(super) fn cluster(seed: u64) -> World {
    let algorithm = if seed.is_multiple_of(2) { Algorithm::Raft } else { Algorithm::Paxos };
    let mut world = World::production(Setup::new(algorithm, seed, 3, 3));
    world.run(10 * SECOND);
    world.instance("web", "a", "passing");
    world.run(SECOND);
    world
}

impl World {
    pub(super) fn finish<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        node: usize,
        task: impl FnOnce(Arc<SimHost>) -> F,
    ) -> T {
        let output = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&output);
        self.spawn_own(node, |host| futures_util::FutureExt::map(task(host), move |value| *lock(&slot) = Some(value)));
        self.run_until(60 * SECOND, |_| lock(&output).is_some());
        lock(&output).take().expect("the task ends")
    }

    pub(super) fn read(&mut self, node: usize, token: Token, target: &str, cache_control: &str) -> Reply {
        let request =
            Call { token: token.secret(), cache_control: cache_control.into(), ..call(Method::Get, target, "") };
        self.finish(node, async move |host| dispatch::serve(&*host, &request).await.0)
    }

    pub(super) fn put_with(&mut self, token: Token, node: usize, target: &str, body: &str) -> u16 {
        let request = Call { token: token.secret(), ..call(Method::Put, target, body) };
        self.finish(node, async move |host| dispatch::serve(&*host, &request).await.0.status)
    }

    pub(super) fn delete_token(&mut self, token: Token) {
        self.manage(Method::Delete, &format!("/v1/acl/token/{}", token.accessor()), "");
    }

    pub(super) fn manage(&mut self, method: Method, target: &str, body: &str) {
        assert_eq!(self.answer(self.leader().unwrap(), method, target, body, SECOND).unwrap().status, 200);
    }

    pub(super) fn instance(&mut self, service: &str, node: &str, status: &str) {
        let check = json!({"Name": service, "ServiceID": service, "Status": status});
        let body = json!({"Node": node, "Address": "10.9.0.1", "Service": {"Service": service}, "Check": check});
        self.manage(Method::Put, "/v1/catalog/register", &body.to_string());
    }

    /// The number of instances, or `None` for SERVFAIL; and whether that took a request.
    pub(super) fn resolve(&mut self, node: usize, service: &str) -> (Option<usize>, bool) {
        let service = service.to_owned();
        self.finish(node, async move |host| {
            let start = host.now();
            (dns::look_up(Arc::clone(&host), &service).await.map(|found| found.len()), host.now() > start)
        })
    }

    pub(super) fn stop_servers(&mut self) {
        (0..3).for_each(|server| self.crash(server, false));
        self.run(20 * SECOND);
    }

    fn restore(&mut self, backup: lictor_catalog::Store) {
        let token = Token::Management.secret();
        self.finish(self.leader().unwrap(), async move |host| {
            port::restore::restore(&*host, &backup, &port::restore::Origin::default(), &token).await
        })
        .unwrap();
    }
}

fn rows(reply: &Reply) -> Option<usize> {
    serde_json::from_slice::<Vec<Value>>(&reply.body).ok().map(|rows| rows.len())
}

#[test]
fn watchers_hear_of_changes_that_undo_each_other() {
    for seed in 0..2 {
        let mut world = cluster(seed);
        world.start_discovery();
        for round in 0..8 {
            world.run(7 * SECOND);
            let leader = world.leader().unwrap();
            // This follower gets both changes in one batch.
            world.net.cut.insert((leader, (leader + 1 + round % 2) % 3));
            world.instance("web", "b", "passing");
            world.run(60 * MS);
            world.instance("web", "b", "critical");
            world.net.heal();
        }
        assert_eq!(world.discovery.watchers.violation, None);
    }
}

#[test]
fn an_index_from_before_a_restore_returns_once() {
    let mut world = cluster(0);
    world.manage(Method::Put, "/v1/kv/key", "old");
    let backup = world.process(world.leader().unwrap()).unwrap().view.store.without_staging();
    world.manage(Method::Put, "/v1/kv/key", "new");
    world.instance("web", "b", "passing");
    let before = [WEB, "/v1/kv/key?raw"].map(|target| (target, world.read(CLIENT, Token::Management, target, "")));
    world.restore(backup);
    for (target, old) in before {
        let mut wait = |on: &Reply| {
            let start = world.now;
            let reply =
                world.read(CLIENT, Token::Management, &format!("{target}&wait=9s&index={}", on.index().unwrap()), "");
            (reply, (world.now - start) / SECOND)
        };
        let (restored, seconds) = wait(&old);
        assert!(seconds == 0 && restored.body != old.body, "{target}");
        assert_eq!(wait(&restored).1, 9, "{target}");
    }
}

#[test]
fn only_an_index_above_the_leaders_gets_an_older_result() {
    let mut world = cluster(0);
    assert_eq!(rows(&world.read(CLIENT, Token::Management, &format!("{WEB}&stale&index=999999"), "")), Some(1));
    let leader = world.leader().unwrap();
    let follower = (leader + 1) % 3;
    world.net.partition(&[&[follower], &[leader, (leader + 2) % 3]]);
    world.instance("web", "b", "passing");
    let index = world.read(leader, Token::Management, WEB, "").index().unwrap();
    let target = format!("{WEB}&stale&wait=1s&index={index}");
    assert_eq!(world.read(follower, Token::Management, &target, "").status, 500);
    (0..6).for_each(|_| assert_eq!(rows(&world.read(CLIENT, Token::Management, &target, "")), Some(2)));
}

#[test]
fn a_cached_read_is_kept_current_and_outlasts_the_servers_within_its_limits() {
    let mut world = cluster(0);
    let token = Token::of_service("web");
    let target = format!("{WEB}&cached");
    for node in [CLIENT, STRICT_CLIENT] {
        assert_eq!(world.read(node, token, &target, "").header("x-cache"), Some("MISS"));
        assert_eq!(world.read(node, token, &target, "").header("x-cache"), Some("HIT"));
    }
    world.instance("web", "b", "passing");
    world.run(SECOND / 2);
    world.stop_servers();
    let last = world.read(CLIENT, token, &target, "");
    assert_eq!(
        (rows(&last), last.header("age"), last.header("x-consul-knownleader")),
        (Some(2), Some("20"), Some("false"))
    );
    for (node, token, query, header, expected) in [
        (CLIENT, token, "stale", "", Some(2)),
        (CLIENT, token, &format!("cached&wait=3s&index={}", last.index().unwrap()), "", Some(2)),
        (CLIENT, token, "cached", "max-age=2, stale-if-error=600", Some(2)),
        (CLIENT, token, "cached", "max-age=2, stale-if-error=10", None),
        (CLIENT, token, "stale&max_stale=10s", "", None),
        (CLIENT, token, "", "", None),
        (CLIENT, Token::of_service("db"), "cached", "", None),
        (STRICT_CLIENT, token, "cached", "", None),
    ] {
        assert_eq!(
            rows(&world.read(node, token, &format!("{WEB}&{query}"), header)),
            expected,
            "{node} {query} {header}"
        );
    }
}

#[test]
fn a_deleted_or_expired_token_gets_no_cached_response() {
    let mut world = cluster(1);
    let target = format!("{WEB}&cached");
    let tokens = [Token::of_service("web"), Token::Expiring];
    assert_eq!(tokens.map(|token| rows(&world.read(CLIENT, token, &target, ""))), [Some(1), Some(0)]);
    world.manage(Method::Delete, &format!("/v1/acl/token/{}", tokens[0].accessor()), "");
    world.run(3 * SECOND);
    world.stop_servers();
    assert_eq!(tokens.map(|token| rows(&world.read(CLIENT, token, &target, ""))), [None, Some(0)]);
    world.run(60 * SECOND);
    assert_eq!(rows(&world.read(CLIENT, Token::Expiring, &target, "")), None);
}

#[test]
fn a_missing_name_is_cached_until_it_is_registered() {
    let mut world = cluster(0);
    for name in ["new", "never"] {
        assert_eq!(world.resolve(CLIENT, name), (Some(0), true));
        world.run(20 * SECOND);
        assert_eq!(world.resolve(CLIENT, name), (Some(0), false));
    }
    world.instance("new", "a", "passing");
    world.run(100 * MS);
    assert_eq!(world.resolve(CLIENT, "new"), (Some(1), false));
    world.stop_servers();
    assert_eq!(["new", "never", "unasked"].map(|name| world.resolve(CLIENT, name).0), [Some(1), Some(0), None]);
}

#[test]
fn an_agent_reads_its_own_writes_without_a_fetch_for_each_name() {
    for seed in 0..4 {
        let mut world = cluster(seed);
        let names = Vec::from_iter((0..20).map(|number| format!("s{number}")));
        for name in &names {
            world.instance(name, "a", "passing");
        }
        for client in CLIENT..=STRICT_CLIENT {
            for name in &names {
                world.resolve(client, name);
            }
            let mut fetches = 0;
            for changed in &names {
                let body =
                    json!({"Node": format!("b{client}"), "Address": "10.9.0.2", "Service": {"Service": changed}});
                assert_eq!(world.put_with(Token::Management, client, "/v1/catalog/register", &body.to_string()), 200);
                for name in &names {
                    let (instances, is_fetched) = world.resolve(client, name);
                    assert!(
                        name != changed || instances == Some(2 + client - CLIENT),
                        "seed {seed}: {name} at {client}"
                    );
                    fetches += usize::from(is_fetched);
                }
            }
            assert!(fetches <= 4 * names.len(), "seed {seed}: {fetches} fetches at {client}");
        }
    }
}

#[test]
fn random_names_make_few_requests_and_keep_no_real_name_out() {
    let mut world = cluster(0);
    let (requests, real) = world.finish(CLIENT, async |host| {
        let mut requests = 0;
        for name in 0..5000 {
            let start = host.now();
            assert_eq!(dns::look_up(Arc::clone(&host), &format!("x{name}")).await.map(|found| found.len()), Some(0));
            requests += usize::from(host.now() > start);
        }
        (requests, dns::look_up(host, "web").await.map(|found| found.len()))
    });
    assert!(requests < 300, "{requests}");
    assert_eq!(real, Some(1));
}

#[test]
fn an_agent_that_gossip_has_cut_off_keeps_its_servers() {
    let mut world = cluster(0);
    (0..6).for_each(|node| world.block_inbound(node, true));
    let is_alone = |world: &World| {
        let members = &world.process(CLIENT).unwrap().local.members;
        members.iter().filter(|member| member.is_server()).all(|member| member.status == MemberStatus::Dead)
    };
    assert!(world.run_until(600 * SECOND, is_alone));
    world.run(SECOND);
    assert_eq!(rows(&world.read(CLIENT, Token::of_service("web"), WEB, "")), Some(1));
    assert_eq!(world.resolve(CLIENT, "web").0, Some(1));
}

#[test]
fn the_dns_of_a_server_honours_its_token_and_max_stale() {
    let mut world = cluster(0);
    assert_eq!([0, 1].map(|server| world.resolve(server, "web").0), [Some(1); 2]);
    world.net.partition(&[&[0], &[1], &[2]]);
    world.run(6 * SECOND);
    assert_eq!([0, 1].map(|server| world.resolve(server, "web").0), [None, Some(1)], "only the first has a max_stale");
    for (token, expected) in [(Token::Expiring, Some(0)), (Token::Temporary(0), None)] {
        world.process(1).unwrap().host.resolver().set_tokens(|tokens| tokens.dns = token.secret().into());
        assert_eq!(world.resolve(1, "web").0, expected);
    }
}

#[test]
fn the_certificate_of_a_service_is_replaced_after_a_rotation() {
    let mut world = cluster(1);
    let token = Token::of_service("web");
    let signer = |reply: &Reply| serde_json::from_slice::<Value>(&reply.body).unwrap()["SerialNumber"].clone();
    let old = world.read(CLIENT, token, "/v1/agent/connect/ca/leaf/web", "");
    world.rotate_root(world.leader().unwrap());
    let new =
        world.read(CLIENT, token, &format!("/v1/agent/connect/ca/leaf/web?wait=6s&index={}", old.index().unwrap()), "");
    assert_ne!(signer(&new), signer(&old));
}

#[test]
fn a_new_dns_token_changes_the_version_of_the_rows_at_a_server() {
    let mut world = World::production(Setup::new(Algorithm::Raft, 1, 1, 0));
    let version = |world: &mut World| {
        world.finish(0, async |host| {
            let lookup = DnsLookup::new(&*host, &host.state, Duration::MAX);
            lookup.fetch(&Scope::Service("consul".into())).await.unwrap().fresh_version().unwrap()
        })
    };
    let first = version(&mut world);
    assert_eq!(version(&mut world), first);
    world.process(0).unwrap().host.resolver().set_tokens(|tokens| tokens.dns = Token::Servers.secret().into());
    assert_ne!(version(&mut world), first);
}

#[test]
fn rows_of_another_datacenter_keep_the_age_of_their_server() {
    let mut world = World::federated(Setup::new(Algorithm::Raft, 1, 3, 1), 2);
    let is_fresh = |world: &mut World, node, max_age| {
        world.finish(node, async move |host| {
            let lookup = DnsLookup::new(&*host, &host.state, Duration::from_secs(max_age));
            Some(lookup.fetch_remote("dc2", &Scope::Service("consul".into())).await.ok()??.fresh_version().is_some())
        })
    };
    world.run(30 * SECOND);
    assert_eq!([0, CLIENT].map(|node| is_fresh(&mut world, node, 90)), [Some(true); 2]);
    world.crash(4, false);
    world.crash(5, false);
    world.run(60 * SECOND);
    assert_eq!([0, CLIENT].map(|node| is_fresh(&mut world, node, 90)), [Some(false); 2]);
    let shared = world.finish(CLIENT, async |host| {
        let succeeds = async |max_age| {
            let lookup = DnsLookup::new(&*host, &host.state, Duration::from_secs(max_age));
            lookup.fetch_remote("dc2", &Scope::Service("consul".into())).await.is_ok()
        };
        futures_util::future::join(succeeds(90), succeeds(30)).await
    });
    assert_eq!(shared, (true, false), "each query of a shared fetch has its own limit");
    world.crash(6, false);
    assert_eq!([90, 30].map(|max_age| is_fresh(&mut world, CLIENT, max_age)), [Some(false), None]);
}

#[test]
fn a_failover_that_finds_no_datacenter_does_not_replace_the_cached_response() {
    let mut world = World::federated(Setup::new(Algorithm::Raft, 1, 3, 1), 2);
    world.run(30 * SECOND);
    let instance = json!({"Node": "a", "Address": "10.9.0.1", "Service": {"Service": "far"}});
    let query = json!({"Name": "far", "Service": {"Service": "far", "Failover": {"Datacenters": ["dc2"]}}});
    for (node, method, path, body) in
        [(4, Method::Put, "/v1/catalog/register", instance), (0, Method::Post, "/v1/query", query)]
    {
        assert_eq!(world.answer(node, method, path, &body.to_string(), 5 * SECOND).unwrap().status, 200);
    }
    let nodes = |world: &mut World, mode: &str, header| {
        let reply = world.read(CLIENT, Token::Management, &format!("/v1/query/far/execute?{mode}"), header);
        serde_json::from_slice::<Value>(&reply.body).unwrap()["Nodes"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(nodes(&mut world, "cached", ""), 1);
    (4..7).for_each(|server| world.crash(server, false));
    world.run(20 * SECOND);
    for (mode, header, expected) in
        [("", "", 0), ("cached", "max-age=5, stale-if-error=9", 0), ("cached", "max-age=5, stale-if-error=600", 1)]
    {
        assert_eq!(nodes(&mut world, mode, header), expected, "{mode} {header}");
    }
    for (status, expected) in [("passing", 1), ("critical", 0)] {
        world.instance("far", "b", status);
        world.run(SECOND);
        assert_eq!(nodes(&mut world, "cached", ""), expected, "a local instance that is {status}");
    }
}
