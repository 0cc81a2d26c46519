//! Two invariants of a production cluster, under seeded sequences of changes. `.ci/seeds` runs 300 seeds.
//!
//! - A restart or an unchanged reload changes no tag and no unexpired status, in either direction. An instance that has
//!   left the catalog loses only the tags that its definition lacks.
//! - The loss of the servers changes no records of a cached answer, apart from the agent's own instances.

use crate::production::Token;
use crate::scenarios::network::each_seed;
use crate::scenarios::read::CLIENT;
use crate::{SECOND, Setup, World, dns};
use hickory_proto::rr::{Name, RecordType};
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use lictor_catalog::Status;
use lictor_consensus::Algorithm;
use lictor_local::ServiceSpec;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const TTL: u64 = 30 * SECOND;
/// Around its deadline a check may have either status, since the agent's clock drifts.
const MARGIN: u64 = 2 * SECOND;
const STATUSES: [Status; 4] = [Status::Passing, Status::Passing, Status::Warning, Status::Critical];
const ROLES: [&str; 2] = ["primary", "replica"];
const NAMES: [&str; 6] =
    ["primaries.query", "extra.service", "primary.extra.service", "web.service", "none.service", "a.node"];

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

/// An instance of `extra`, as its program and the failover script have last described it.
#[derive(Debug)]
struct Instance {
    id: &'static str,
    port: u16,
    defined_role: &'static str,
    /// Empty without a tag.
    role: &'static str,
    status: Status,
    deadline: u64,
}

impl Instance {
    fn new(id: &'static str, port: u16, now: u64, rng: &mut Rng) -> Self {
        let role = pick(rng, &ROLES);
        Self { id, port, defined_role: role, role, status: pick(rng, &STATUSES), deadline: now + TTL }
    }

    /// The catalog has lost it.
    fn drop_added_role(&mut self) {
        if self.role != self.defined_role {
            self.role = "";
        }
    }

    fn definition(&self, ttl: u64) -> Value {
        json!({
            "Name": "extra", "ID": self.id, "Port": self.port, "Tags": [self.role], "EnableTagOverride": true,
            "Token": Token::of_service("extra").secret(),
            "Check": {"CheckID": self.id, "TTL": format!("{ttl}ns"), "Status": self.status.to_string()},
        })
    }

    fn allows(&self, status: Status, now: u64) -> bool {
        (status == self.status && now < self.deadline + MARGIN)
            || (status == Status::Critical && now + MARGIN > self.deadline)
    }
}

impl World {
    pub(super) fn add_file(&mut self, node: usize, definition: &Value) {
        self.nodes[node].services.push(ServiceSpec::parse(definition).unwrap());
        self.reload(node);
    }

    /// Gives an agent one instance from a file, and one over HTTP.
    fn add_instances(&mut self, node: usize, ttl: u64, rng: &mut Rng) -> [Instance; 2] {
        let from_file = Instance::new("file", 1, self.now, rng);
        self.add_file(node, &from_file.definition(ttl));
        let registered = Instance::new("http", 2, self.now, rng);
        self.put_as("extra", node, "/v1/agent/service/register", &registered.definition(ttl).to_string());
        self.run(SECOND);
        [from_file, registered]
    }

    fn report_status(&mut self, node: usize, instance: &mut Instance, status: Status) {
        instance.status = status;
        instance.deadline = self.now + TTL;
        let body = json!({"Status": status.to_string()}).to_string();
        let target = format!("/v1/agent/check/update/{}", instance.id);
        assert_eq!(self.put_with(Token::of_service("extra"), node, &target, &body), 200);
    }

    /// Changes the tag in the catalog alone.
    fn set_role(&mut self, node: usize, instance: &mut Instance, role: &'static str) {
        instance.role = role;
        let service = json!({"Service": "extra", "ID": instance.id, "Port": instance.port, "Tags": [role], "EnableTagOverride": true});
        let body = json!({"Node": self.nodes[node].name, "SkipNodeUpdate": true, "Service": service});
        self.manage(Method::Put, "/v1/catalog/register", &body.to_string());
    }

    /// Compares the agent's statuses and the catalog's tags all the time, and the catalog's statuses at the end.
    fn run_and_compare(&mut self, span: u64, node: usize, instances: &[Instance]) {
        let name = self.nodes[node].name.clone();
        self.run_until(span, |world| {
            let leader = world.leader().and_then(|leader| world.process(leader));
            for instance in instances {
                let status = world.process(node).unwrap().local.checks[instance.id].status;
                assert!(instance.allows(status, world.now), "{status} at {}: {instance:?}", world.now);
                let row = leader.and_then(|leader| leader.view.store.service(&name, instance.id));
                assert!(row.is_none_or(|row| row.tags.concat() == instance.role), "{row:?}: {instance:?}");
            }
            false
        });
        let store = &self.process(self.leader().unwrap()).unwrap().view.store;
        for instance in instances {
            let check = store.check(&name, instance.id);
            assert!(check.is_some_and(|check| instance.allows(check.status, self.now)), "{check:?}: {instance:?}");
        }
    }

    /// The response codes and the records of these names.
    fn answers(&mut self, names: &[&str]) -> BTreeSet<String> {
        let mut answers = BTreeSet::new();
        for prefix in names {
            let kind = if prefix.ends_with("node") { RecordType::A } else { RecordType::SRV };
            let name = Name::from_ascii(format!("{prefix}.consul.")).unwrap();
            let (response, _) = self.finish(CLIENT, move |host| dns::query(host, name, kind));
            answers.insert(format!("{prefix}: {}", response.metadata.response_code));
            answers.extend(response.answers.iter().map(ToString::to_string));
        }
        answers
    }
}

fn cluster(algorithm: Algorithm, seed: u64) -> World {
    let mut world = World::production(Setup::new(algorithm, seed, 3, 2));
    world.run(10 * SECOND);
    world
}

#[test]
fn a_restart_or_a_reload_changes_no_tag_and_no_unexpired_status() {
    each_seed(3, |algorithm, seed| {
        let mut rng = Rng::new(seed);
        let mut world = cluster(algorithm, seed);
        let node = pick(&mut rng, &[1, CLIENT, CLIENT]);
        let mut instances = world.add_instances(node, TTL, &mut rng);
        for _ in 0..16 {
            let instance = &mut instances[pick(&mut rng, &[0, 1])];
            match rng.below(7) {
                0 | 1 => world.report_status(node, instance, pick(&mut rng, &STATUSES)),
                2 | 3 => world.set_role(node, instance, pick(&mut rng, &ROLES)),
                4 => world.reload(node),
                5 => world.crash(node, pick(&mut rng, &[false, true])),
                _ if node == CLIENT => world.stop_cleanly(node),
                _ => world.stop(node),
            }
            let mut span = SECOND + rng.below(6 * SECOND);
            if world.process(node).is_none() {
                world.run(SECOND + rng.below(12 * SECOND));
                if world.process(0).unwrap().view.store.node(&world.nodes[node].name).is_none() {
                    instances.iter_mut().for_each(Instance::drop_added_role);
                }
                world.start(node);
                span += 8 * SECOND;
            }
            world.run_and_compare(span, node, &instances);
        }
    });
}

#[test]
fn a_reload_writes_tags_only_if_the_file_has_changed_them() {
    let mut world = cluster(Algorithm::Raft, 0);
    let mut instances = world.add_instances(CLIENT, TTL, &mut Rng::new(0));
    for (port, expected) in [(8, "demoted"), (9, "edited"), (10, "demoted")] {
        world.set_role(CLIENT, &mut instances[0], "demoted");
        instances[0].port = port;
        let file = &mut world.nodes[CLIENT].services[0].service;
        file.port = port;
        if expected == "edited" {
            file.tags = vec![expected.to_owned()];
        }
        world.reload(CLIENT);
        world.run(SECOND);
        let store = &world.process(0).unwrap().view.store;
        let row = store.service(&world.nodes[CLIENT].name, "file").unwrap();
        assert_eq!((row.port, &*row.tags.concat()), (port, expected));
    }
}

#[test]
fn a_request_states_the_tags_unless_only_its_token_has_changed() {
    for (field, value, is_repetition) in [
        ("/Port", json!(2), true),
        ("/Token", json!(Token::Management.secret()), true),
        ("/Port", json!(9), false),
        ("/Check/TTL", json!("1h"), false),
    ] {
        // Before and after the agent has adopted the tag.
        for delay in [0, 10 * SECOND] {
            let mut world = cluster(Algorithm::Raft, 0);
            let [_, mut instance] = world.add_instances(CLIENT, TTL, &mut Rng::new(0));
            let mut definition = instance.definition(TTL);
            *definition.pointer_mut(field).unwrap() = value.clone();
            world.set_role(CLIENT, &mut instance, "demoted");
            world.run(delay);
            world.put_with(Token::Management, CLIENT, "/v1/agent/service/register", &definition.to_string());
            world.run(10 * SECOND);
            let row = world.process(0).unwrap().view.store.service(&world.nodes[CLIENT].name, "http").unwrap();
            assert_eq!(row.tags, [if is_repetition { "demoted" } else { instance.defined_role }], "{field} = {value}");
        }
    }
}

#[test]
fn a_request_states_the_tags_again_after_its_agent_has_left() {
    // Before and after the agent has read the catalog.
    for delay in [0, 15 * SECOND] {
        let mut world = World::started(Setup::new(Algorithm::Raft, 0, 3, 1));
        world.run(10 * SECOND);
        let [_, mut instance] = world.add_instances(CLIENT, TTL, &mut Rng::new(0));
        let definition = instance.definition(TTL).to_string();
        world.set_role(CLIENT, &mut instance, "promoted");
        world.run(10 * SECOND);
        world.stop_cleanly(CLIENT);
        world.run(5 * SECOND);
        world.net.partition(&[&[0, 1, 2], &[CLIENT]]);
        world.start(CLIENT);
        if delay > 0 {
            world.net.heal();
            world.run(delay);
        }
        assert_eq!(world.put_with(Token::Management, CLIENT, "/v1/agent/service/register", &definition), 200);
        world.net.heal();
        world.run(40 * SECOND);
        let row = world.process(0).unwrap().view.store.service(&world.nodes[CLIENT].name, "http").unwrap();
        assert_eq!(row.tags, [instance.defined_role], "after {delay} ns");
    }
}

#[test]
fn a_demotion_outlasts_a_leave_without_a_quorum() {
    let mut world = cluster(Algorithm::Raft, 0);
    let mut instances = world.add_instances(CLIENT, TTL, &mut Rng::new(0));
    world.run(10 * SECOND);
    world.set_role(CLIENT, &mut instances[0], "demoted");
    world.run(3 * SECOND);
    (0..2).for_each(|server| world.crash(server, false));
    world.stop_cleanly(CLIENT);
    (0..2).for_each(|server| world.start(server));
    world.run(15 * SECOND);
    assert_eq!(world.process(2).unwrap().view.store.node(&world.nodes[CLIENT].name), None);
    instances[0].drop_added_role();
    world.start(CLIENT);
    world.run_and_compare(10 * SECOND, CLIENT, &instances);
}

#[test]
fn the_loss_of_the_servers_changes_no_cached_answer() {
    each_seed(4, |algorithm, seed| {
        let mut rng = Rng::new(seed);
        let mut world = cluster(algorithm, seed);
        let query = json!({"Name": "primaries", "Service": {"Service": "extra", "Tags": ["primary"]}});
        world.manage(Method::Post, "/v1/query", &query.to_string());
        // The servers deny it, since it has no token. The agent then reads the catalog's tags every few seconds.
        if seed.is_multiple_of(2) {
            world.add_file(CLIENT, &json!({"Name": "web", "Port": 3}));
        }
        let mut agents = [CLIENT, CLIENT + 1].map(|node| (node, world.add_instances(node, 3600 * SECOND, &mut rng)));
        world.answers(&NAMES);
        for _ in 0..10 {
            let (node, instances) = &mut agents[pick(&mut rng, &[0, 1])];
            let instance = &mut instances[pick(&mut rng, &[0, 1])];
            let status = pick(&mut rng, &STATUSES);
            let external = pick(&mut rng, &["a", "b"]);
            match rng.below(6) {
                0 => world.report_status(*node, instance, status),
                1 | 2 => world.set_role(*node, instance, pick(&mut rng, &ROLES)),
                3 | 4 => world.instance(pick(&mut rng, &["web", "extra"]), external, &status.to_string()),
                _ => world.manage(Method::Put, "/v1/catalog/deregister", &json!({"Node": external}).to_string()),
            }
            world.run(SECOND + rng.below(2 * SECOND));
        }

        let leaves = rng.below(4) == 0;
        // Once the agent has left, the query's rows cannot show which tags its instances had.
        let names = if leaves { &NAMES[1..] } else { &NAMES };
        let before = world.answers(names);
        if leaves {
            world.stop_cleanly(CLIENT);
        }
        match rng.below(4) {
            0 => (0..3).for_each(|server| world.crash(server, false)),
            1 => (0..2).for_each(|server| world.crash(server, true)),
            2 => (0..3).for_each(|server| world.pause(server, 3600 * SECOND)),
            _ => world.net.partition(&[&[0], &[1], &[2], &[CLIENT, CLIENT + 1]]),
        }
        for _ in 0..4 {
            if world.process(CLIENT).is_none() {
                // Until then, a server's state counts as current, and shows that the agent has left.
                world.run(6 * SECOND);
                world.start(CLIENT);
            }
            world.run(rng.below(15 * SECOND));
            assert_eq!(world.answers(names), before);
            if rng.below(3) == 0 {
                world.stop_cleanly(CLIENT);
            }
        }

        world.start(CLIENT);
        world.run(6 * SECOND);
        for instance in &mut agents[0].1 {
            world.report_status(CLIENT, instance, Status::Critical);
        }
        let own = world.nodes[CLIENT].name.clone();
        let records = |answers: BTreeSet<String>| answers.into_iter().filter(|line| line.contains(" IN "));
        let others = Vec::from_iter(records(before).filter(|record| !record.contains(&own)));
        assert_eq!(Vec::from_iter(records(world.answers(names))), others);
    });
}

#[test]
fn a_server_that_resumes_does_not_forward_an_abandoned_registration() {
    each_seed(2, |algorithm, seed| {
        let mut world = World::started(Setup::new(algorithm, seed, 3, 1));
        world.run(15 * SECOND);
        let put = |world: &mut World, path: &str, name: &str| {
            let body = json!({"Name": name}).to_string();
            assert_eq!(world.answer(CLIENT, Method::Put, path, &body, 10 * SECOND).unwrap().status, 200);
        };
        for server in 0..3 {
            // After a response, the next write is sent without a probe.
            put(&mut world, "/v1/agent/service/register", &format!("early{server}"));
            world.pause(server, 20 * SECOND);
            put(&mut world, "/v1/agent/service/register", "late");
            put(&mut world, "/v1/agent/service/deregister/late", "");
            world.run_to(world.nodes[server].paused_until - 1);
            let is_listed = |world: &World| {
                world.process((server + 1) % 3).unwrap().view.store.service(&world.nodes[CLIENT].name, "late").is_some()
            };
            for _ in 0..1000 {
                assert!(!is_listed(&world));
                world.run(SECOND / 100);
            }
        }
    });
}
