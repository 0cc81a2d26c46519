//! Client agents with `disable_gossip`, in a production cluster.

use crate::production::Token;
use crate::scenarios::network::each_seed;
use crate::world::new_node;
use crate::{SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_catalog::model::{ConditionKind, SERF_HEALTH};
use lictor_catalog::{Index, Status, Store};
use lictor_consensus::Algorithm;
use lictor_core::archive::{Meta, Server, Source};
use lictor_dispatch::admission;
use lictor_dispatch::port::restore;
use lictor_gossip::Lineage;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

const SERVERS: [usize; 3] = [0, 1, 2];
const AGENTS: [usize; 6] = [3, 4, 5, 6, 7, 8];
const AGENT: usize = AGENTS[0];
const DETECTION: u64 = 35 * SECOND;

fn cluster_with(algorithm: Algorithm, seed: u64, configure: impl FnOnce(&mut World)) -> World {
    let mut world = World::new(Setup::new(algorithm, seed, SERVERS.len(), AGENTS.len()));
    for agent in AGENTS {
        world.nodes[agent].gossips = false;
    }
    configure(&mut world);
    world.start_production();
    world.run(15 * SECOND);
    world
}

fn cluster(algorithm: Algorithm, seed: u64) -> World {
    let mut world = cluster_with(algorithm, seed, |_| {});
    expect(&mut world, &AGENTS, Some(Status::Passing), 0);
    world
}

fn store(world: &World) -> Option<&Store> {
    Some(&world.process(world.leader()?)?.view.store)
}

/// The status of an agent's own node, and the index of its last change.
fn health(world: &World, agent: usize) -> Option<(Status, Index)> {
    let store = store(world)?;
    let check = store.check(&store.node_by_id(world.nodes[agent].id)?.name, SERF_HEALTH)?;
    Some((check.status, check.modify_index))
}

#[track_caller]
fn expect(world: &mut World, agents: &[usize], status: Option<Status>, within: u64) {
    let all = |world: &World| Vec::from_iter(agents.iter().map(|agent| Some(health(world, *agent)?.0)));
    let is_reached = world.run_until(within, |world| all(world).iter().all(|found| *found == status));
    assert!(is_reached && world.leader().is_some(), "{:?}", all(world));
}

fn conditions(world: &World, agent: usize) -> Vec<ConditionKind> {
    let active = world.process(agent).unwrap().host.state.conditions().active(world.nodes[agent].local_now(world.now));
    active.iter().map(|active| active.kind).collect()
}

fn put(world: &mut World, node: usize, path: &str) -> Value {
    let reply = world.answer(node, Method::Put, path, "", 10 * SECOND).unwrap();
    assert_eq!(reply.status, 200, "{path}: {reply:?}");
    serde_json::from_slice(&reply.body).unwrap()
}

/// Replaces the servers by a new cluster at other addresses.
fn rebuild(world: &mut World) {
    for server in SERVERS {
        world.crash(server, true);
        world.wipe(server);
        world.move_to(server, IpAddr::V4(Ipv4Addr::new(10, 0, 9, 1 + server as u8)));
    }
    world.start_all();
    world.run(40 * SECOND);
}

#[test]
fn a_killed_agent_loses_its_lock_and_passes_on_its_return() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed);
        let session = put(&mut world, AGENT, "/v1/session/create");
        assert_eq!(put(&mut world, AGENT, &format!("/v1/kv/lock?acquire={}", session["ID"].as_str().unwrap())), true);
        let is_locked = |world: &World| store(world).unwrap().key("lock").unwrap().entry().session.is_some();
        world.crash(AGENT, true);
        world.run(25 * SECOND);
        assert!(is_locked(&world));
        expect(&mut world, &[AGENT], Some(Status::Critical), DETECTION - 25 * SECOND);
        assert!(!is_locked(&world));
        world.start(AGENT);
        expect(&mut world, &AGENTS, Some(Status::Passing), 5 * SECOND);

        world.crash(AGENT, true);
        world.run(20 * SECOND);
        world.crash(world.leader().unwrap(), true);
        assert!(world.run_until(10 * SECOND, |world| world.leader().is_some()));
        expect(&mut world, &[AGENT], Some(Status::Critical), DETECTION);
    });
}

#[test]
fn faults_of_the_servers_neither_fail_nor_revive_a_node() {
    fn restart_all(world: &mut World, downtime: u64) {
        for server in SERVERS {
            world.crash(server, true);
            world.start_later(server, downtime);
        }
        world.run(downtime);
    }
    let faults: [fn(&mut World, [usize; 3]); 7] = [
        |world, [leader, ..]| world.net.partition(&[&[leader], &AGENTS]),
        |world, [leader, a, b]| world.net.partition(&[&[leader], &[a, b]]),
        |world, [leader, a, b]| world.net.partition(&[&[a], &[leader, b]]),
        |world, [leader, ..]| world.pause(leader, 60 * SECOND),
        |world, servers| servers.into_iter().for_each(|server| world.pause(server, 60 * SECOND)),
        |world, _| restart_all(world, 45 * SECOND),
        |world, _| restart_all(world, 600 * SECOND),
    ];
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed);
        world.crash(AGENT, true);
        expect(&mut world, &[AGENT], Some(Status::Critical), DETECTION);
        let before = AGENTS.map(|agent| health(&world, agent));
        for (number, fault) in faults.iter().enumerate() {
            let leader = world.leader().unwrap();
            fault(&mut world, SERVERS.map(|offset| (leader + offset) % 3));
            world.run(60 * SECOND);
            world.net.heal();
            world.run(DETECTION);
            assert_eq!(AGENTS.map(|agent| health(&world, agent)), before, "after fault {number}");
        }
    });
}

#[test]
fn a_dead_agent_fails_although_no_leader_lasts_as_long_as_the_limit() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed);
        let before = AGENTS.map(|agent| health(&world, agent));
        world.crash(AGENT, true);
        for _ in 0..6 {
            world.run(10 * SECOND);
            let leader = world.leader().unwrap();
            world.crash(leader, true);
            world.start_later(leader, 3 * SECOND);
            assert!(world.run_until(10 * SECOND, |world| world.leader().is_some()));
        }
        expect(&mut world, &[AGENT], Some(Status::Critical), 2 * SECOND);
        assert_eq!(AGENTS.map(|agent| health(&world, agent))[1..], before[1..]);
    });
}

#[test]
fn agents_that_a_busy_follower_turns_away_stay_passing_and_a_dead_one_fails_later() {
    fn refuse_connections(world: &mut World, server: usize, seconds: u64) {
        for _ in 0..seconds {
            admission::note_refused_connection(&*world.process(server).unwrap().host);
            world.run(SECOND);
        }
    }
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed);
        let follower = (world.leader().unwrap() + 1) % SERVERS.len();
        let before = AGENTS.map(|agent| health(&world, agent));
        refuse_connections(&mut world, follower, 2);
        world.crash(AGENT, true);
        world.net.partition(&[&SERVERS, &AGENTS]);
        refuse_connections(&mut world, follower, 180);
        assert_eq!(AGENTS.map(|agent| health(&world, agent)), before);
        world.net.heal();
        refuse_connections(&mut world, follower, 130);
        expect(&mut world, &[AGENT], Some(Status::Critical), 0);
        assert_eq!(AGENTS.map(|agent| health(&world, agent))[1..], before[1..]);
    });
}

#[test]
fn a_heartbeat_that_has_waited_at_a_paused_server_revives_no_node() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed);
        let home = world.process(AGENT).unwrap().host.state.servers().lock().subscribed_server().unwrap();
        world.pause(world.node_at(home.ip()).unwrap(), 60 * SECOND);
        world.run(3 * SECOND);
        world.crash(AGENT, true);
        expect(&mut world, &[AGENT], Some(Status::Critical), DETECTION);
        let failure = health(&world, AGENT);
        world.run(40 * SECOND);
        assert_eq!(health(&world, AGENT), failure);
    });
}

#[test]
fn all_pass_soon_after_a_long_loss_of_the_path_and_a_dead_one_is_removed() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster_with(algorithm, seed, |world| {
            world.nodes.iter_mut().for_each(|node| node.reconnect_timeout = Duration::from_secs(150));
        });
        world.crash(AGENT, true);
        world.net.partition(&[&SERVERS, &AGENTS]);
        world.run(120 * SECOND);
        expect(&mut world, &AGENTS, Some(Status::Critical), 0);
        world.net.heal();
        expect(&mut world, &AGENTS[1..], Some(Status::Passing), 10 * SECOND);
        world.run(45 * SECOND);
        expect(&mut world, &[AGENT], Some(Status::Critical), 0);
        expect(&mut world, &[AGENT], None, 20 * SECOND);
    });
}

#[test]
fn agents_follow_servers_that_are_replaced_behind_their_name() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed);
        let before = AGENTS.map(|agent| health(&world, agent));
        for server in SERVERS {
            world.add(true);
            world.run(15 * SECOND);
            world.leave(server);
        }
        world.run(2 * DETECTION);
        assert!(SERVERS.iter().all(|server| world.process(*server).is_none()));
        assert_eq!(AGENTS.map(|agent| health(&world, agent)), before);
    });
}

#[test]
fn a_new_cluster_is_followed_only_after_the_restore() {
    each_seed(1, |algorithm, seed| {
        // Without certificates, only the agents' own judgement keeps them out.
        let open = || {
            let mut world = World::new(Setup::new(algorithm, seed, SERVERS.len(), AGENTS.len()));
            world.nodes.iter_mut().for_each(|node| node.gossips = node.server);
            world.start_all();
            world.run(15 * SECOND);
            world
        };
        for (mut world, names_cluster) in [(open(), true), (open(), false), (cluster(algorithm, seed), true)] {
            let backup = store(&world).unwrap().to_backup();
            let cluster = if names_cluster { world.process(0).unwrap().hello.cluster } else { None };
            let mut meta = Meta::default();
            meta.configuration.servers =
                SERVERS.map(|at| Server { id: world.nodes[at].id, ..Server::default() }).into();
            rebuild(&mut world);
            world.crash(AGENT, false);
            world.start(AGENT);
            world.run(20 * SECOND);
            expect(&mut world, &AGENTS, None, 0);
            assert!(world.production || conditions(&world, AGENT).contains(&ConditionKind::JoinRefused));

            let origin = restore::Origin::new(Source { cluster, ..Source::default() }, &meta);
            let token = Token::Management.secret();
            assert!(
                world.finish(0, async move |host| restore::restore(&*host, &backup, &origin, &token).await.is_ok())
            );
            expect(&mut world, &AGENTS, Some(Status::Passing), SECOND);
            let restored = AGENTS.map(|agent| health(&world, agent));
            world.run(2 * DETECTION);
            assert_eq!(AGENTS.map(|agent| health(&world, agent)), restored);
            assert_eq!(conditions(&world, AGENT), []);
        }
    });
}

#[test]
fn a_converted_agent_ends_passing_and_its_former_member_changes_nothing() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster_with(algorithm, seed, |world| {
            world.mass_failure_brake = true;
            world.nodes.iter_mut().for_each(|node| node.reconnect_timeout = Duration::from_secs(60));
        });
        for (gossips, leaves) in [(true, false), (false, false), (true, true), (false, true)] {
            for agent in AGENTS {
                if leaves {
                    world.terminate(agent);
                    assert!(world.run_until(5 * SECOND, |world| world.process(agent).is_none()));
                    expect(&mut world, &[agent], None, SECOND);
                }
                world.crash(agent, false);
                world.nodes[agent].gossips = gossips;
                world.start(agent);
            }
            world.run(10 * SECOND);
            expect(&mut world, &AGENTS, Some(Status::Passing), 0);
            let before = AGENTS.map(|agent| health(&world, agent));
            let brakes =
                |world: &World| conditions(world, world.leader().unwrap()).contains(&ConditionKind::MassFailure);
            assert!(!world.run_until(100 * SECOND, brakes));
            assert_eq!(AGENTS.map(|agent| health(&world, agent)), before);
            assert_eq!(store(&world).unwrap().nodes_without_gossip().count(), if gossips { 0 } else { AGENTS.len() });
        }
    });
}

#[test]
fn a_namesake_neither_takes_the_node_nor_removes_it_until_its_holder_fails() {
    each_seed(1, |algorithm, seed| {
        for gossips in [false, true] {
            // Without ACLs, nothing else protects the node.
            let mut world = World::new(Setup::new(algorithm, seed, SERVERS.len(), 1));
            world.nodes[AGENT].gossips = false;
            world.start_all();
            expect(&mut world, &[AGENT], Some(Status::Passing), 15 * SECOND);
            let before = health(&world, AGENT);
            let namesake = world.nodes.len();
            let mut node = new_node(&world.setup, namesake, false, 0, &mut world.rng);
            node.name.clone_from(&world.nodes[AGENT].name);
            node.gossips = gossips;
            world.nodes.push(node);
            world.start(namesake);
            world.run(DETECTION);
            assert_eq!(conditions(&world, namesake), [ConditionKind::NameConflict]);
            world.terminate(namesake);
            world.run(10 * SECOND);
            assert_eq!(health(&world, AGENT), before);

            world.start(namesake);
            world.crash(AGENT, true);
            expect(&mut world, &[namesake], Some(Status::Passing), DETECTION + 5 * SECOND);
        }
    });
}

#[test]
fn a_failed_lookup_keeps_the_addresses_and_a_provider_runs_only_without_servers() {
    each_seed(1, |algorithm, seed| {
        let names = ["name", "provider=cloud"].map(str::to_owned);
        let mut world = cluster_with(algorithm, seed, |world| {
            for (agent, name) in AGENTS.into_iter().zip(&names) {
                world.hosts.insert(name.clone(), SERVERS.map(|server| world.nodes[server].rpc_address()).to_vec());
                world.nodes[agent].retry_join = Some(vec![name.clone()]);
            }
        });
        let lookups = |world: &World| [0, 1].map(|position| world.nodes[AGENTS[position]].join_rounds.len());
        let before = lookups(&world);
        world.hosts.clear();
        world.run(100 * SECOND);
        assert!(lookups(&world)[0] >= before[0] + 3 && lookups(&world)[1] == before[1]);

        SERVERS.into_iter().for_each(|server| world.crash(server, true));
        world.run(100 * SECOND);
        assert!((3..15).contains(&(lookups(&world)[1] - before[1])));
        world.start_all();
        world.run(2 * DETECTION);
        expect(&mut world, &AGENTS, Some(Status::Passing), 0);
    });
}

#[test]
fn a_write_of_the_node_by_a_client_keeps_its_mark() {
    let mut world = cluster(Algorithm::Raft, 1);
    let node = json!({"Node": world.nodes[AGENT].name, "Address": "10.9.9.9"});
    let transaction = json!([{"Node": {"Verb": "set", "Node": node}}]);
    for (path, body) in [("/v1/catalog/register", node), ("/v1/txn", transaction)] {
        assert_eq!(world.answer(AGENT, Method::Put, path, &body.to_string(), 10 * SECOND).unwrap().status, 200);
        assert_eq!(store(&world).unwrap().nodes_without_gossip().count(), AGENTS.len(), "{path}");
    }
}

#[test]
fn only_changed_names_move_an_agent_to_an_unrelated_cluster() {
    let mut world = World::new(Setup::new(Algorithm::Raft, 1, 2, 1));
    for server in &mut world.nodes[..2] {
        server.expect = 1;
        server.retry_join = Some(Vec::new());
    }
    world.nodes[2].gossips = false;
    for (name, server, cluster) in [("a", 0, 0), ("a", 1, 0), ("b", 1, 1), ("b", 0, 1)] {
        world.hosts.insert(name.to_owned(), vec![world.nodes[server].rpc_address()]);
        world.crash(2, false);
        world.nodes[2].retry_join = Some(vec![name.to_owned()]);
        world.start_all();
        world.run(15 * SECOND);
        let expected = world.process(cluster).unwrap().hello.cluster.map(Lineage::of);
        assert_eq!(world.nodes[2].lineage, expected, "{name} leads to server {server}");
    }
}

#[test]
fn a_former_server_is_no_instance_of_the_servers() {
    let mut world = World::started(Setup::new(Algorithm::Raft, 1, 3, 0));
    expect(&mut world, &SERVERS, Some(Status::Passing), 15 * SECOND);
    world.crash(0, false);
    world.run(20 * SECOND);
    world.nodes[0].server = false;
    world.nodes[0].gossips = false;
    world.start(0);
    expect(&mut world, &SERVERS, Some(Status::Passing), 5 * SECOND);
    assert_eq!(store(&world).unwrap().services_of(&world.nodes[0].name).count(), 0);
}

fn writes(world: &mut World, agent: usize) -> bool {
    world.answer(agent, Method::Put, "/v1/kv/probe", "1", 10 * SECOND).is_some_and(|reply| reply.status == 200)
}

#[test]
fn all_connections_through_a_balancer_leave_a_server_that_is_cut_off() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster_with(algorithm, seed, |world| {
            world.nodes.iter_mut().for_each(|node| node.is_behind_balancer = true);
        });
        let before = AGENTS.map(|agent| health(&world, agent));
        for server in SERVERS {
            for agent in AGENTS {
                assert!(writes(&mut world, agent));
                world.wait(agent, "other", 1, 1);
            }
            world.run(3 * SECOND);
            world.net.partition(&[&[server], &[(server + 1) % 3, (server + 2) % 3]]);
            // Each new connection may lead there again.
            for _ in 0..DETECTION / SECOND {
                for agent in AGENTS {
                    world.put(agent, "probe", "1");
                }
                world.run(SECOND);
            }
            for agent in AGENTS {
                assert_ne!(world.subscribed_server(agent), Some(server));
                assert!(writes(&mut world, agent), "agent {agent}");
                let blocking = |_| world.answer(agent, Method::Get, "/v1/kv/probe?index=1", "", 10 * SECOND);
                assert!((0..3).filter_map(blocking).any(|reply| reply.status == 200), "agent {agent}");
            }
            world.net.heal();
            world.run(10 * SECOND);
        }
        assert_eq!(AGENTS.map(|agent| health(&world, agent)), before);
    });
}

#[test]
fn an_agent_uses_its_former_address_until_the_name_leads_to_a_server() {
    each_seed(1, |algorithm, seed| {
        let point_to = |world: &mut World, address| world.hosts.insert("name".to_owned(), vec![address]);
        let mut world = cluster_with(algorithm, seed, |world| {
            point_to(world, world.nodes[0].rpc_address());
            world.nodes[AGENT].retry_join = Some(vec!["name".to_owned()]);
        });
        let before = health(&world, AGENT);
        point_to(&mut world, ([10, 9, 9, 9], 8300).into());
        world.run(3 * DETECTION);
        assert!(writes(&mut world, AGENT));
        let check = r#"{"Name": "disk", "TTL": "1h"}"#;
        world.answer(AGENT, Method::Put, "/v1/agent/check/register", check, 5 * SECOND);
        assert!(store(&world).unwrap().check(&world.nodes[AGENT].name, "disk").is_some());

        let working = world.nodes[1].rpc_address();
        point_to(&mut world, working);
        assert!(world.run_until(15 * SECOND, |world| world.subscribed_server(AGENT) == Some(1)));
        world.run(150 * SECOND);
        let open = world.process(AGENT).unwrap().host.pool.open();
        assert!(open.iter().all(|key| key.server == working), "{open:?}");
        assert_eq!(health(&world, AGENT), before);
    });
}

#[test]
fn a_node_fails_while_its_address_is_lost() {
    let mut world = cluster(Algorithm::Raft, 1);
    world.nodes[AGENT].set_address_lost(true);
    expect(&mut world, &[AGENT], Some(Status::Critical), 15 * SECOND);
    let failure = health(&world, AGENT);
    world.crash(world.leader().unwrap(), true);
    world.run(2 * DETECTION);
    assert_eq!(health(&world, AGENT), failure);
    world.nodes[AGENT].set_address_lost(false);
    expect(&mut world, &AGENTS, Some(Status::Passing), 10 * SECOND);
}

#[test]
fn a_reboot_ends_the_earlier_sessions_that_depend_on_the_agent_and_nothing_else() {
    each_seed(2, |algorithm, seed| {
        let mut world = cluster(algorithm, seed);
        let open = |world: &mut World, body: &str| {
            let reply = world.answer(AGENT, Method::Put, "/v1/session/create", body, 10 * SECOND).unwrap();
            serde_json::from_slice::<Value>(&reply.body).unwrap()["ID"].as_str().unwrap().parse().unwrap()
        };
        let exists = |world: &World, session| store(world).unwrap().session(session).is_some();
        let before = health(&world, AGENT);
        let [dependent, independent] = ["", r#"{"NodeChecks": []}"#].map(|body| open(&mut world, body));
        let restart = |world: &mut World, is_reboot| {
            world.crash(AGENT, is_reboot);
            world.start(AGENT);
            world.run(SECOND);
        };
        restart(&mut world, false);
        world.run(5 * SECOND);
        assert!(exists(&world, dependent));

        // The agent is restarted before it reaches a server, and a client is waiting when it does.
        world.net.partition(&[&[AGENT], &SERVERS]);
        restart(&mut world, true);
        restart(&mut world, false);
        world.net.heal();
        world.run_until(5 * SECOND, |world| world.trusts(0, AGENT));
        let later = open(&mut world, "");
        restart(&mut world, false);
        world.run(10 * SECOND);
        assert_eq!([dependent, independent, later].map(|session| exists(&world, session)), [false, true, true]);
        assert_eq!(health(&world, AGENT), before);
    });
}
