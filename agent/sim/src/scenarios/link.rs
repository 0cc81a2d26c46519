//! Each kind of request at a client agent, crossed with each fault of its home server, with the timing of a small and of
//! a large cluster. The leader and a majority stay well.

use crate::production::{TOKEN_TTL, Token};
use crate::rpc::PortFault;
use crate::scenarios::network::each_seed;
use crate::{MS, SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_api::rpc::transport::{ConnectionKind, RpcError};
use lictor_base::sync::lock;
use lictor_consensus::Algorithm;
use lictor_core::unserved::Unserved;
use lictor_dispatch::authorize;
use lictor_dispatch::host::{Host as _, StateMachine as _, Transport as _};
use serde_json::Value;
use std::ops::Range;
use std::time::Duration;

const CLIENTS: Range<usize> = 3..6;
const SIZES: [usize; 2] = [5, 5_000];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Silent,
    Slow,
    Stopped,
    Refusing,
    Overloaded,
    CutOff,
    /// At all servers.
    NoNewConnections,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Request {
    Dns,
    TokenLookup,
    Renewal,
    Read,
    StaleRead,
    Write,
    BlockingQuery,
    Registration,
}

struct Trial {
    world: World,
    session: String,
}

impl Trial {
    fn start(algorithm: Algorithm, seed: u64, members: usize) -> Self {
        let mut world = World::production(Setup::new(algorithm, seed, 3, CLIENTS.len()));
        world.run(20 * SECOND);
        for client in CLIENTS {
            world.process(client).unwrap().host.state.servers().lock().assume_members(members);
        }
        let session = world.answer(0, Method::Put, "/v1/session/create", r#"{"TTL": "24h", "NodeChecks": []}"#, SECOND);
        let session: Value = serde_json::from_slice(&session.unwrap().body).unwrap();
        Self { world, session: session["ID"].as_str().unwrap().to_owned() }
    }

    /// A client agent whose only connection is that to a follower, and that follower.
    fn agent_at_rest(&mut self) -> (usize, usize) {
        let find = |world: &World| {
            CLIENTS.filter_map(|client| Some((client, world.subscribed_server(client)?))).find(|(client, home)| {
                world.leader() != Some(*home) && world.process(*client).unwrap().host.connections().len() == 1
            })
        };
        assert!(self.world.run_until(600 * SECOND, |world| find(world).is_some()));
        find(&self.world).unwrap()
    }

    fn set_port_fault(&self, server: usize, fault: PortFault) {
        *lock(&self.world.process(server).unwrap().host.port_fault) = fault;
    }

    fn inject(&mut self, fault: Fault, server: usize) {
        let refusal =
            |error, ms| PortFault { refusal: Some((error, Duration::from_millis(ms))), ..PortFault::default() };
        match fault {
            Fault::Silent => self.world.pause(server, 30 * SECOND),
            Fault::Slow => {
                self.set_port_fault(server, PortFault { delay: Duration::from_millis(1700), ..PortFault::default() })
            }
            Fault::Stopped => self.world.crash(server, false),
            Fault::Refusing => self.set_port_fault(server, refusal(RpcError::Denied("no".to_owned()), 0)),
            Fault::Overloaded => self.set_port_fault(server, refusal(Unserved::Busy.into(), 700)),
            Fault::CutOff => self.world.net.partition(&[&[server], &[(server + 1) % 3, (server + 2) % 3]]),
            Fault::NoNewConnections => {
                for server in 0..3 {
                    self.set_port_fault(server, PortFault { drops_handshakes: true, ..PortFault::default() });
                }
            }
        }
    }

    fn heal(&mut self) {
        self.world.net.heal();
        for server in 0..3 {
            if self.world.process(server).is_none() {
                self.world.start(server);
            }
            self.set_port_fault(server, PortFault::default());
        }
        self.world.run(40 * SECOND);
    }

    /// Whether the request succeeds. No agent has cached `service`.
    fn send(&mut self, request: Request, client: usize, service: &str) -> bool {
        let world = &mut self.world;
        let mut read = |target| world.read(client, Token::Management, target, "").status == 200;
        match request {
            Request::Dns => world.resolve(client, service).0 == Some(1),
            Request::TokenLookup => world.finish(client, async |host| {
                matches!(authorize::resolve(&*host, &host.view(), &Token::Service(0).secret()).await, Ok(Some(_)))
            }),
            Request::Renewal => {
                world.put_with(Token::Management, client, &format!("/v1/session/renew/{}", self.session), "") == 200
            }
            Request::Read => read("/v1/catalog/nodes"),
            Request::StaleRead => read("/v1/catalog/nodes?stale"),
            Request::BlockingQuery => read("/v1/catalog/nodes?index=1"),
            Request::Write => world.put_with(Token::Management, client, "/v1/kv/key", service) == 200,
            Request::Registration => {
                world.call(client, Method::Put, "/v1/agent/service/register", &format!(r#"{{"Name": "{service}"}}"#));
                world.run_until(30 * SECOND, |world| {
                    let leader = world.process(world.leader().unwrap()).unwrap();
                    leader.view.store.service(&world.nodes[client].name, service).is_some()
                })
            }
        }
    }
}

/// Each request is the first after the fault. A second one must profit from what the first has found.
fn check(fault: Fault, algorithm: Algorithm, seed: u64) {
    use Request::*;
    for members in SIZES {
        let mut trial = Trial::start(algorithm, seed, members);
        for request in [Dns, TokenLookup, Renewal, Registration, StaleRead, Read, Write, BlockingQuery] {
            let services = ["a", "b"].map(|name| format!("{name}{}", request as u8));
            services.iter().for_each(|service| trial.world.instance(service, "external", "passing"));
            trial.world.run(TOKEN_TTL.as_secs() * SECOND);
            let (client, server) = trial.agent_at_rest();
            trial.inject(fault, server);
            // A write in the moment of the fault has an unknown outcome.
            let is_write = matches!(request, Write | Registration);
            trial.world.run(if is_write { 500 * MS } else { seed % 4 * 700 * MS });
            for (number, service) in services.iter().enumerate() {
                let begun = trial.world.now;
                let is_served = trial.send(request, client, service);
                let took_ms = (trial.world.now - begun) / MS;
                let context = format!("{request:?} {number} among {members} members took {took_ms} ms");
                assert_eq!(is_served, (request, fault) != (BlockingQuery, Fault::NoNewConnections), "{context}");
                let limit_ms = match (request, fault) {
                    (Registration, _) if members > 5 => 6_000,
                    (BlockingQuery, _) => 12_000,
                    // It holds a request for as long as an election takes.
                    (Renewal | Read | Write | Registration, Fault::CutOff) => 4_000,
                    (Registration, _) => 2_000,
                    (_, Fault::Silent | Fault::Stopped) if number > 0 => 50,
                    // A late heartbeat may arrive during the first probe.
                    (_, Fault::Slow) => 1_800,
                    _ => 1_000,
                };
                assert!(took_ms <= limit_ms, "{context}");
            }
            trial.heal();
        }
    }
}

#[test]
fn a_silent_server_fails_no_request() {
    each_seed(1, |algorithm, seed| check(Fault::Silent, algorithm, seed));
}

#[test]
fn a_slow_server_fails_no_request() {
    each_seed(1, |algorithm, seed| check(Fault::Slow, algorithm, seed));
}

#[test]
fn a_stopped_server_fails_no_request() {
    each_seed(1, |algorithm, seed| check(Fault::Stopped, algorithm, seed));
}

#[test]
fn a_refusing_server_fails_no_request() {
    each_seed(1, |algorithm, seed| check(Fault::Refusing, algorithm, seed));
}

#[test]
fn an_overloaded_server_fails_no_request() {
    each_seed(1, |algorithm, seed| check(Fault::Overloaded, algorithm, seed));
}

#[test]
fn a_server_that_is_cut_off_fails_no_request() {
    each_seed(1, |algorithm, seed| check(Fault::CutOff, algorithm, seed));
}

#[test]
fn small_requests_need_no_new_connection() {
    each_seed(1, |algorithm, seed| check(Fault::NoNewConnections, algorithm, seed));
}

#[test]
fn a_write_opens_a_connection_to_the_leader_and_renewals_open_none() {
    let mut trial = Trial::start(Algorithm::Raft, 1, 5);
    let (client, _) = trial.agent_at_rest();
    let direct = |world: &World| {
        let open = world.process(client).unwrap().host.connections().into_iter();
        Vec::from_iter(open.filter(|key| key.kind == ConnectionKind::Bulk).map(|key| world.node_at(key.server.ip())))
    };
    for _ in 0..5 {
        assert!(trial.send(Request::Renewal, client, ""));
        trial.world.run(10 * SECOND);
        assert_eq!(direct(&trial.world), []);
    }
    assert!(trial.send(Request::Write, client, ""));
    trial.world.run(60 * SECOND);
    assert_eq!(direct(&trial.world), [trial.world.leader()]);
    trial.world.run(70 * SECOND);
    assert_eq!(direct(&trial.world), []);
}

#[test]
fn requests_outlast_a_leader_that_freezes() {
    each_seed(2, |algorithm, seed| {
        for (request, delay) in [(Request::Renewal, 0), (Request::Read, 0), (Request::Write, 500 * MS)] {
            let mut trial = Trial::start(algorithm, seed, 5_000);
            let (client, _) = trial.agent_at_rest();
            if seed.is_multiple_of(2) {
                assert!(trial.send(Request::Write, client, ""));
                trial.world.run(SECOND);
            }
            trial.world.pause(trial.world.leader().unwrap(), 30 * SECOND);
            trial.world.run(delay);
            let begun = trial.world.now;
            assert!(trial.send(request, client, ""), "{request:?}");
            assert!(trial.world.now - begun < 4 * SECOND, "{request:?}: {} ns", trial.world.now - begun);
        }
    });
}

#[test]
fn an_agent_without_servers_says_that_it_cannot_connect() {
    let mut world = Trial::start(Algorithm::Raft, 1, 5).world;
    world.stop_servers();
    for (target, status, text) in
        [("/v1/kv/key", 500, "Cannot connect to a server"), ("/v1/agent/self", 403, "cannot resolve the token")]
    {
        let reply = world.read(CLIENTS.start, Token::Management, target, "");
        assert!(reply.status == status && String::from_utf8_lossy(&reply.body).contains(text), "{reply:?}");
    }
}

#[test]
fn a_subscription_leaves_a_server_that_responds_to_probes_but_is_overloaded() {
    each_seed(2, |algorithm, seed| {
        let mut trial = Trial::start(algorithm, seed, 5_000);
        let (client, server) = trial.agent_at_rest();
        trial.inject(Fault::Overloaded, server);
        // A new DNS token ends the subscription.
        let resolver = trial.world.process(client).unwrap().host.resolver();
        resolver.set_tokens(|tokens| tokens.dns = Token::Management.secret().into());
        assert!(
            trial
                .world
                .run_until(40 * SECOND, |world| world.subscribed_server(client).is_some_and(|home| home != server))
        );
    });
}

#[test]
fn distance_is_not_taken_for_silence() {
    let mut trial = Trial::start(Algorithm::Raft, 1, 5);
    let (client, _) = trial.agent_at_rest();
    let delay = Duration::from_millis(800);
    (0..3).for_each(|server| trial.set_port_fault(server, PortFault { delay, ..PortFault::default() }));
    trial.world.run(15 * SECOND);
    for _ in 0..5 {
        let begun = trial.world.now;
        assert!(trial.send(Request::Write, client, ""));
        assert!(trial.world.now - begun < 1700 * MS, "a probe and the write took {} ns", trial.world.now - begun);
        trial.world.run(2 * SECOND);
    }
}

#[test]
fn a_read_leaves_a_silent_connection_although_another_to_its_server_works() {
    let mut world = World::started(Setup::new(Algorithm::Raft, 1, 1, 1));
    world.run(200 * SECOND);
    *lock(&world.process(1).unwrap().host.silent_connections) = Some(ConnectionKind::Shared);
    // The heartbeats use that connection too.
    *lock(&world.process(0).unwrap().host.silent_connections) = Some(ConnectionKind::Shared);
    let mut reads = Vec::new();
    for _ in 0..20 {
        reads.push(world.call(1, Method::Get, "/v1/catalog/nodes", ""));
        world.run(100 * MS);
    }
    for read in reads {
        assert_eq!(world.history[read].reply.as_ref().map(|reply| reply.status), Some(200), "read {read}");
    }
}
