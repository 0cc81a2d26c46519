//! Two and three production datacenters under faults. Each has three servers and a client agent; the first is the primary.

mod disasters;

use crate::replay;
use lictor_api::call::Method::{self, Delete, Get, Put};
use lictor_api::call::Reply;
use lictor_base::rng::Rng;
use lictor_catalog::Store;
use lictor_sim::{SECOND, Setup, World};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use uuid::Uuid;

const SERVERS: usize = 3;
const ROUNDS: usize = 6;
const POLICY: &str = "keys";
/// `acl.token_ttl`, and the time for which a client agent trusts a server that has no leader.
const TOKEN_CACHE: u64 = 6 * SECOND;

struct Federation {
    world: World,
    rng: Rng,
    datacenters: usize,
    primary: usize,
    /// Makes names unique.
    counter: u64,
    /// The numbers of global tokens whose creation was acknowledged, and whose deletion was not requested.
    tokens: Vec<u64>,
    /// Those whose deletion was acknowledged.
    deleted: Vec<u64>,
    /// Acknowledged keys, each with its datacenter.
    keys: Vec<(usize, String)>,
}

fn name(datacenter: usize) -> String {
    format!("dc{}", datacenter + 1)
}

fn secret(token: u64) -> Uuid {
    Uuid::from_u64_pair(3 << 60, token)
}

fn accessor(token: u64) -> Uuid {
    Uuid::from_u64_pair(4 << 60, token)
}

impl Federation {
    fn new(seed: u64, datacenters: usize) -> Self {
        let world = World::federated(Setup::new(replay::algorithm(), seed, SERVERS, 1), datacenters);
        let mut all = Self {
            world,
            rng: Rng::new(seed),
            datacenters,
            primary: 0,
            counter: 0,
            tokens: vec![],
            deleted: vec![],
            keys: vec![],
        };
        let policy = json!({"Name": POLICY, "Rules": r#"key_prefix "" { policy = "write" }"#});
        assert_eq!(all.request(0, Put, "/v1/acl/policy", &policy).status, 200);
        all.settle();
        all
    }

    fn client(&self, datacenter: usize) -> usize {
        self.world.nodes_of(datacenter)[SERVERS]
    }

    fn pick(&mut self, below: usize) -> usize {
        usize::try_from(self.rng.below(below as u64)).expect("small")
    }

    fn running_node(&mut self, datacenter: usize) -> usize {
        let mut nodes = self.world.nodes_of(datacenter);
        nodes.retain(|node| self.world.process(*node).is_some());
        nodes[self.pick(nodes.len())]
    }

    /// The status is 0 if the agent gives no response.
    fn request(&mut self, node: usize, method: Method, target: &str, body: &Value) -> Reply {
        self.world.answer(node, method, target, &body.to_string(), 30 * SECOND).unwrap_or_else(|| Reply::empty(0))
    }

    fn stores(&self, datacenter: usize) -> impl Iterator<Item = &Store> {
        let servers = self.world.nodes_of(datacenter).into_iter().take(SERVERS);
        servers.filter_map(|node| Some(&self.world.process(node)?.view.store))
    }

    /// Sends a write to any agent, for any datacenter. Its rows have that datacenter in their names.
    fn write(&mut self) {
        let from = self.pick(self.datacenters);
        let to = self.pick(self.datacenters);
        let node = self.running_node(from);
        let dc = name(to);
        self.counter += 1;
        let number = self.counter;
        match self.pick(8) {
            0 => {
                let key = format!("{dc}/{number}");
                if self.request(node, Put, &format!("/v1/kv/{key}?dc={dc}"), &json!(1)).status == 200 {
                    self.keys.push((to, key));
                }
            }
            1 => {
                let body = json!({"Datacenter": dc, "Node": format!("{dc}-{number}"), "Address": "192.0.2.1"});
                self.request(node, Put, "/v1/catalog/register", &body);
            }
            2 => {
                let body = json!({"Description": dc, "Local": true});
                self.request(node, Put, &format!("/v1/acl/token?dc={dc}"), &body);
            }
            3 => {
                let protocol = ["tcp", "http"][self.pick(2)];
                let body =
                    json!({"Kind": "service-defaults", "Name": format!("s{}", number % 3), "Protocol": protocol});
                self.request(node, Put, "/v1/config", &body);
            }
            4 => {
                let body = json!({"Name": format!("role-{number}"), "Policies": [{"Name": POLICY}]});
                self.request(node, Put, &format!("/v1/acl/role?dc={dc}"), &body);
            }
            5 if !self.tokens.is_empty() => self.delete_token(node),
            _ => self.create_token(node),
        }
    }

    fn create_token(&mut self, node: usize) {
        self.counter += 1;
        let token = self.counter;
        let body = json!({"SecretID": secret(token), "AccessorID": accessor(token), "Policies": [{"Name": POLICY}]});
        if self.request(node, Put, "/v1/acl/token", &body).status == 200 {
            self.tokens.push(token);
        }
    }

    fn delete_token(&mut self, node: usize) {
        let token = self.tokens.remove(0);
        if self.request(node, Delete, &format!("/v1/acl/token/{}", accessor(token)), &Value::Null).status == 200 {
            self.deleted.push(token);
        }
    }

    fn status_with(&mut self, token: u64, node: usize) -> u16 {
        self.request(node, Put, &format!("/v1/kv/used?token={}", secret(token)), &json!(1)).status
    }

    fn cut_off(&mut self, datacenter: usize) {
        let inside = self.world.nodes_of(datacenter);
        let outside: Vec<_> = (0..self.world.nodes.len()).filter(|node| !inside.contains(node)).collect();
        self.world.net.partition(&[&inside, &outside]);
    }

    fn inject_fault(&mut self) {
        let datacenter = self.pick(self.datacenters);
        let nodes = self.world.nodes_of(datacenter);
        let leader = self.world.leader_of(datacenter).unwrap_or(nodes[0]);
        match self.pick(8) {
            0 => self.cut_off(datacenter),
            1 => self.world.crash(leader, true),
            2 => nodes[..SERVERS].iter().for_each(|server| self.world.crash(*server, true)),
            3 => nodes[..SERVERS].iter().for_each(|server| self.world.pause(*server, 12 * SECOND)),
            // Other datacenters still reach the deposed leader.
            4 => {
                let rest: Vec<_> = nodes.into_iter().filter(|node| *node != leader).collect();
                self.world.net.partition(&[&[leader], &rest]);
            }
            // Requests arrive, and their responses do not.
            5 => {
                let outside = (0..self.world.nodes.len()).filter(|node| !nodes.contains(node));
                self.world.net.cut.extend(outside.flat_map(|to| nodes.iter().map(move |from| (*from, to))));
            }
            6 => (self.world.net.loss, self.world.net.twice) = (5, 5),
            _ => {
                if let Some(leader) = self.world.leader_of(self.primary) {
                    self.world.rotate_root(leader);
                }
            }
        }
    }

    fn repair(&mut self) {
        self.world.net.heal();
        for node in 0..self.world.nodes.len() {
            if self.world.process(node).is_none() {
                self.world.start(node);
            }
        }
    }

    /// Waits until every server has the primary's shared rows and root, and every agent reaches every datacenter.
    #[track_caller]
    fn settle(&mut self) {
        let mut problem = None;
        for _ in 0..120 {
            self.world.run(SECOND);
            problem = self.difference().or_else(|| self.unreachable());
            if problem.is_none() {
                return;
            }
        }
        panic!("the datacenters do not converge: {problem:?}");
    }

    fn difference(&self) -> Option<String> {
        let Some(leader) = self.world.leader_of(self.primary) else {
            return Some("the primary has no leader".to_owned());
        };
        let primary = &self.world.process(leader)?.view.store;
        let root = |store: &Store| store.authority().map(|root| root.id.clone());
        (0..self.datacenters).find_map(|datacenter| {
            self.stores(datacenter).find_map(|store| {
                let changes = primary.shared_rows().changes_since(&store.shared_rows());
                let is_equal = changes.is_empty() && root(store) == root(primary);
                (!is_equal).then(|| format!("{} lacks the root, or {changes:?}", name(datacenter)))
            })
        })
    }

    fn unreachable(&mut self) -> Option<String> {
        let datacenters = self.datacenters;
        (0..self.world.nodes.len()).flat_map(|node| (0..datacenters).map(move |to| (node, to))).find_map(
            |(node, to)| {
                let response = self.request(node, Get, &format!("/v1/catalog/nodes?dc={}", name(to)), &Value::Null);
                (response.status != 200).then(|| format!("node {node} gets {response:?} from {}", name(to)))
            },
        )
    }

    /// No server has a node, a key or a local token of another datacenter.
    #[track_caller]
    fn assert_no_foreign_row(&self) {
        for datacenter in 0..self.datacenters {
            let own = name(datacenter);
            let machines: BTreeSet<_> =
                self.world.nodes_of(datacenter).into_iter().map(|node| self.world.nodes[node].name.as_str()).collect();
            for store in self.stores(datacenter) {
                let nodes = store.nodes().map(|node| &*node.name).filter(|node| !machines.contains(node));
                let keys = store.keys_under("dc").map(|row| row.key());
                let tokens = store.acl().tokens().filter(|token| token.local).map(|token| &*token.description);
                let foreign: Vec<_> = nodes.chain(keys).chain(tokens).filter(|row| !row.starts_with(&own)).collect();
                assert_eq!(foreign, [""; 0], "in {own}");
            }
        }
    }

    #[track_caller]
    fn assert_tokens_everywhere(&mut self) {
        self.world.run(TOKEN_CACHE);
        let valid = self.tokens.last().map(|token| (*token, 200));
        let expected: Vec<_> = self.deleted.iter().map(|token| (*token, 403)).chain(valid).collect();
        for node in 0..self.world.nodes.len() {
            for &(token, status) in &expected {
                assert_eq!(self.status_with(token, node), status, "token {token} at node {node}");
            }
        }
    }

    /// The time until a response, and its text.
    #[track_caller]
    fn refusal(&mut self, node: usize, method: Method, target: &str) -> (u64, String) {
        let begun = self.world.now;
        let response = self.request(node, method, target, &json!({"Name": "late"}));
        assert_eq!(response.status, 500, "{target}: {response:?}");
        (self.world.now - begun, String::from_utf8_lossy(&response.body).into_owned())
    }
}

#[test]
fn datacenters_keep_their_own_rows_and_converge_on_the_shared_ones() {
    replay::each(4, "wan", |seed| {
        let mut all = Federation::new(seed, 2 + usize::from(seed % 2 == 0));
        for _ in 0..ROUNDS {
            (0..=all.pick(2)).for_each(|_| all.inject_fault());
            for _ in 0..5 {
                all.write();
                let pause = all.rng.below(SECOND);
                all.world.run(pause);
                all.assert_no_foreign_row();
            }
            all.repair();
            let calm = all.rng.below(8 * SECOND);
            all.world.run(calm);
        }
        all.settle();
        all.assert_no_foreign_row();
        for (datacenter, key) in &all.keys {
            assert!(all.stores(*datacenter).all(|store| store.key(key).is_some()), "{key} is lost");
        }
        all.assert_tokens_everywhere();
    });
}

#[test]
fn a_cut_off_datacenter_serves_itself_and_catches_up() {
    replay::each(2, "wan", |seed| {
        let mut all = Federation::new(seed, 2 + usize::from(seed % 2 == 0));
        let lost = all.pick(all.datacenters);
        let other = (lost + 1) % all.datacenters;
        let client = all.client(lost);
        all.create_token(client);
        all.settle();
        let remote = all.world.look_up_remote(client, "db", other);
        assert_eq!(remote.as_ref().map(Vec::len), Some(SERVERS + 1));

        all.cut_off(lost);
        let target = format!("/v1/catalog/nodes?dc={}", name(other));
        let (in_flight, _) = all.refusal(client, Get, &target);
        assert!(in_flight < 5 * SECOND, "a call in flight took {in_flight} ns");
        all.world.run(SECOND);
        let (later, reason) = all.refusal(client, Get, &target);
        assert!(later < SECOND / 10 && reason.contains("the last contact was at"), "{reason} after {later} ns");

        // Also once gossip has given up the others, and after a power failure.
        all.world.run(60 * SECOND);
        let sorted = |nodes: Option<Vec<String>>| nodes.map(BTreeSet::from_iter);
        assert_eq!(sorted(all.world.look_up_remote(client, "db", other)), sorted(remote));
        for node in all.world.nodes_of(lost) {
            all.world.crash(node, true);
        }
        for node in all.world.nodes_of(lost) {
            all.world.start(node);
        }
        all.world.run(15 * SECOND);
        let (_, reason) = all.refusal(client, Get, &target);
        assert!(reason.contains("is unreachable"), "{reason}");
        for node in all.world.nodes_of(lost) {
            assert_eq!(all.status_with(all.tokens[0], node), 200, "at node {node}");
        }
        assert_eq!(
            all.request(client, Put, "/v1/acl/token", &json!({"Local": true, "Description": name(lost)})).status,
            200
        );
        if lost != 0 {
            all.refusal(client, Put, "/v1/acl/policy");
        }

        all.delete_token(all.client(0));
        assert_eq!(all.deleted.len(), 1);
        all.repair();
        all.settle();
        all.assert_tokens_everywhere();
        all.assert_no_foreign_row();
    });
}

#[test]
fn the_agents_of_a_secondary_stay_trusted_when_the_primary_replaces_its_root() {
    replay::each(2, "wan", |seed| {
        let mut all = Federation::new(seed, 2);
        let nodes = all.world.nodes_of(1);
        let client = all.client(1);
        all.world.run(10 * SECOND);
        let first = all.world.trusted_roots(0).remove(0);
        all.world.rotate_root(all.world.leader_of(0).expect("a leader"));
        for second in 0..150 {
            all.world.run(SECOND);
            for server in &nodes[..SERVERS] {
                assert!(all.world.trusts(*server, client), "server {server} refuses its agent after {second} s");
            }
        }
        let root = all.world.trusted_roots(0).remove(0);
        assert_ne!(root, first);
        assert!(all.stores(1).all(|store| store.intermediates().last().is_some_and(|newest| newest.root == root)));
    });
}
