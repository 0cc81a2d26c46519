//! Two clusters on one network, with reused addresses and names, late links, and servers that move.
//!
//! Two invariants hold. No agent answers from, or writes to, a cluster that it was not told to join. And within two
//! retry intervals of `retry_join` leading to its servers, every agent is back. `.ci/seeds` runs more seeds.

use crate::{OpResult, ReadMode, SECOND, Setup, World, dns};
use lictor_api::call::Method;
use lictor_catalog::model::{ConditionKind, SERF_HEALTH};
use lictor_catalog::{Status, Store};
use lictor_consensus::Algorithm;
use lictor_core::archive::{self, Meta, Source};
use lictor_dispatch::port::restore;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

/// The default of `retry_interval`.
const INTERVAL: u64 = 30 * SECOND;
const NAMES: [&str; 2] = ["production", "staging"];
type Fault = fn(&mut Network);
const FAULTS: [(&str, Fault); 9] = [
    ("a client agent moves", Network::move_client),
    ("a name and address are reused", Network::reuse_machine),
    ("two machines swap addresses", Network::swap_machines),
    ("all servers swap addresses", Network::swap_servers),
    ("the servers move", Network::move_servers),
    ("the switch starts late", Network::delay_switch),
    ("two clusters are joined", Network::join_clusters),
    ("an address is reused in an outage", Network::reuse_in_outage),
    ("production is restored into staging", Network::copy_to_staging),
];

pub(super) fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Each seed with each engine. `LICTOR_SEED` is the first, `LICTOR_SEEDS` their number, and `LICTOR_LOG` a level.
/// With `LICTOR_BRIEF`, Paxos repeats only the first two seeds.
pub(super) fn each_seed(count: u64, run: impl Fn(Algorithm, u64) + std::panic::RefUnwindSafe) {
    if let Some(level) = std::env::var("LICTOR_LOG").ok().and_then(|level| level.parse::<tracing::Level>().ok()) {
        let _ = tracing_subscriber::fmt().with_max_level(level).without_time().with_test_writer().try_init();
    }

    let first = setting("LICTOR_SEED", 1);
    let is_brief = std::env::var_os("LICTOR_BRIEF").is_some();
    let runs = (first..first + setting("LICTOR_SEEDS", count))
        .flat_map(|seed| [(Algorithm::Raft, seed), (Algorithm::Paxos, seed)])
        .filter(|(algorithm, seed)| !is_brief || *algorithm == Algorithm::Raft || *seed < first + 2);
    let failed: Vec<_> =
        runs.filter(|&(algorithm, seed)| std::panic::catch_unwind(|| run(algorithm, seed)).is_err()).collect();
    assert_eq!(failed, []);
}

struct Network {
    world: World,
    /// The cluster that each machine is told to join.
    homes: Vec<usize>,
    /// A moved machine, until it has reached its new cluster.
    moving: Option<usize>,
    /// Reads with the cluster that must answer them.
    reads: Vec<(usize, usize)>,
    /// The same for DNS, with the ports found.
    lookups: Arc<Mutex<Vec<(usize, u16)>>>,
    context: String,
}

impl Network {
    fn new(algorithm: Algorithm, seed: u64, clusters: usize, clients: usize) -> Self {
        let mut world =
            World::new(Setup { hash_every: u64::MAX, ..Setup::new(algorithm, seed, 3 * clusters, clients) });
        world.nodes.iter_mut().for_each(|node| (node.expect, node.varies_dns) = (node.expect.min(3), false));
        let homes = (0..world.nodes.len()).map(|node| node % clusters).collect();
        let context = format!("{algorithm}, seed {seed}");
        let mut network = Self { world, homes, moving: None, reads: Vec::new(), lookups: Arc::default(), context };
        network.update_names();
        network.start_all();
        network.settle();
        network
    }

    fn machines(&self, cluster: usize) -> Vec<usize> {
        (0..self.homes.len()).filter(|node| self.homes[*node] == cluster).collect()
    }

    fn servers(&self, cluster: usize) -> Vec<usize> {
        self.machines(cluster).into_iter().filter(|node| self.world.nodes[*node].server).collect()
    }

    fn store(&self, cluster: usize) -> Option<&Store> {
        let mut views = self.servers(cluster).into_iter().filter_map(|node| Some(&self.world.process(node)?.view));
        views.find(|view| view.leading).map(|view| &view.store)
    }

    fn below(&mut self, count: usize) -> usize {
        self.world.rng.below(count as u64) as usize
    }

    fn any(&mut self, nodes: &[usize]) -> usize {
        nodes[self.below(nodes.len())]
    }

    fn update_names(&mut self) {
        for (cluster, name) in NAMES.into_iter().enumerate() {
            let addresses =
                self.servers(cluster).into_iter().map(|node| self.world.nodes[node].gossip_address()).collect();
            self.world.hosts.insert(name.to_owned(), addresses);
        }
    }

    fn start(&mut self, node: usize) {
        self.world.nodes[node].retry_join = Some(vec![NAMES[self.homes[node]].to_owned()]);
        self.world.start(node);
    }

    fn start_all(&mut self) {
        (0..self.homes.len()).for_each(|node| self.start(node));
    }

    fn look_up(&mut self, node: usize) {
        let lookups = Arc::clone(&self.lookups);
        let home = self.homes[node];
        self.world.spawn_own(node, async move |host| {
            let found = dns::look_up(host, "db").await.into_iter().flatten();
            lookups.lock().unwrap().extend(found.map(|(_, port)| (home, port)));
        });
    }

    /// Runs a few requests, and checks the first invariant.
    fn step(&mut self) {
        let node = self.below(self.homes.len());
        if self.moving != Some(node) {
            self.reads.push((self.world.get(node, "owner", ReadMode::Stale), self.homes[node]));
            self.world.put(node, NAMES[self.homes[node]], "");
            self.look_up(node);
        }
        self.world.run(SECOND / 4);
        let Self { world, context, .. } = &*self;
        for (read, home) in &self.reads {
            if let Some((_, OpResult::Found { value: Some(owner), .. })) = &world.history[*read].ended {
                assert_eq!(
                    owner, NAMES[*home],
                    "{context}: a read at {} is from another cluster",
                    world.history[*read].node
                );
            }
        }
        for (home, port) in self.lookups.lock().unwrap().drain(..) {
            assert_eq!(usize::from(port), 1 + home, "{context}: a DNS answer is from another cluster");
        }
        for cluster in 0..NAMES.len() {
            let foreign = self.store(cluster).and_then(|store| store.key(NAMES[1 - cluster]));
            assert!(foreign.is_none(), "{context}: a write went to another cluster");
        }
        self.reads.retain(|(read, _)| self.world.history[*read].ended.is_none());
    }

    fn run_up_to(&mut self, seconds: usize) {
        (0..self.below(4 * seconds)).for_each(|_| self.step());
    }

    /// A machine that lists other live servers than its own, or is not healthy in exactly its own catalog.
    fn absent(&self) -> Option<usize> {
        (0..self.homes.len()).find(|node| {
            let home = self.homes[*node];
            let id = self.world.nodes[*node].id;
            let members = self.world.process(*node).into_iter().flat_map(|process| process.local.members.iter());
            let listed: BTreeSet<_> =
                members.filter(|member| member.is_live() && member.is_server()).map(|member| member.address).collect();
            let health = |store: &Store| Some(store.check(&store.node_by_id(id)?.name, SERF_HEALTH)?.status);
            let passes = |cluster| self.store(cluster).and_then(health) == Some(Status::Passing);
            listed != self.world.hosts[NAMES[home]].iter().copied().collect() || !passes(home) || passes(1 - home)
        })
    }

    /// Checks the second invariant.
    fn settle(&mut self) {
        let deadline = self.world.now + 2 * INTERVAL;
        while let Some(node) = self.absent() {
            let members = self.world.process(node).into_iter().flat_map(|process| process.local.members.iter());
            let members: Vec<_> = members.map(|member| (&member.name, member.address, member.status)).collect();
            assert!(self.world.now < deadline, "{}: {node} is not back, and lists {members:?}", self.context);
            self.step();
        }
        self.moving = None;
        for cluster in self.homes.iter().copied().collect::<BTreeSet<_>>() {
            let db = json!({"Node": "db", "Address": "10.9.9.9", "Service": {"Service": "db", "Port": 1 + cluster}});
            self.world.call(cluster, Method::Put, "/v1/catalog/register", &db.to_string());
            self.world.put(cluster, "owner", NAMES[cluster]);
        }
        (0..40).for_each(|_| self.step());
    }

    /// Starts a machine in the other cluster, perhaps while it reaches only its old one.
    fn start_in_other_cluster(&mut self, node: usize) {
        self.run_up_to(20);
        self.homes[node] = 1 - self.homes[node];
        if self.below(2) == 0 {
            let others = self.machines(self.homes[node]);
            self.world.net.partition(&[&[node], &others]);
        }
        self.start(node);
        self.run_up_to(60);
    }

    fn move_client(&mut self) {
        let client = 6 + self.below(self.homes.len() - 6);
        if self.below(2) == 0 {
            self.world.terminate(client);
            self.world.run(3 * SECOND);
        }
        self.world.crash(client, false);
        self.moving = Some(client);
        self.start_in_other_cluster(client);
    }

    fn reuse_machine(&mut self) {
        let client = 6 + self.below(self.homes.len() - 6);
        self.world.crash(client, true);
        self.world.wipe(client);
        self.start_in_other_cluster(client);
    }

    fn swap(&mut self, first: usize, second: usize) {
        for (node, ip) in [(first, self.world.nodes[second].ip), (second, self.world.nodes[first].ip)] {
            self.world.crash(node, false);
            self.world.move_to(node, ip);
        }
    }

    fn swap_machines(&mut self) {
        let [first, second] = [0, 1].map(|cluster| self.any(&self.machines(cluster)));
        self.swap(first, second);
        self.start_all();
        self.run_up_to(40);
    }

    fn swap_servers(&mut self) {
        self.servers(0).into_iter().zip(self.servers(1)).for_each(|(first, second)| self.swap(first, second));
        self.update_names();
        self.run_up_to(10);
    }

    /// With their data or without, and to new addresses or not. They remember no member.
    fn move_servers(&mut self) {
        let cluster = self.below(2);
        let variant = self.below(3);
        for server in self.servers(cluster) {
            self.world.crash(server, true);
            self.world.nodes[server].peers.clear();
            if variant != 0 {
                self.world.wipe(server);
            }
            if variant != 1 {
                self.world.move_to(server, Ipv4Addr::new(10, 1, 0, server as u8).into());
            }
        }
        self.run_up_to(90);
    }

    fn delay_switch(&mut self) {
        let all: Vec<_> = (0..self.homes.len()).collect();
        all.iter().for_each(|node| self.world.crash(*node, true));
        self.world.net.partition(&[&all, &all]);
        self.start_all();
        self.run_up_to(120);
    }

    fn join_clusters(&mut self) {
        let ends = [self.any(&self.servers(0)), self.any(&self.machines(1))];
        let order = |network: &mut Self, node, path: String, is_linked| {
            let reply = network.world.answer(node, Method::Put, &path, "", 10 * SECOND).expect("a response");
            assert_eq!(reply.status, 200, "{}: {path}", network.context);
            (0..40).for_each(|_| network.step());
            for end in ends {
                let process = network.world.process(end).unwrap();
                let now = network.world.nodes[end].local_now(network.world.now);
                let is_reported = process
                    .host
                    .state
                    .conditions()
                    .active(now)
                    .iter()
                    .any(|active| active.kind == ConditionKind::OtherCluster);
                let is_listed = process.local.members.iter().any(|member| member.is_foreign());
                assert_eq!((is_reported, is_listed), (is_linked, is_linked), "{}: {path}", network.context);
            }
        };
        order(self, ends[0], format!("/v1/agent/join/{}", self.world.nodes[ends[1]].gossip_address()), true);
        order(self, ends[1], format!("/v1/agent/force-leave/{}", self.world.nodes[ends[0]].name), false);
    }

    /// Where a backup of this cluster says that it comes from. One of an earlier release names only the servers.
    fn origin(&self, cluster: usize, is_named: bool) -> restore::Origin {
        let servers = self.servers(cluster);
        let cluster = self.world.process(servers[0]).and_then(|process| process.hello.cluster).filter(|_| is_named);
        let mut meta = Meta::default();
        let server = |node: &usize| archive::Server { id: self.world.nodes[*node].id, ..Default::default() };
        meta.configuration.servers = servers.iter().map(server).collect();
        restore::Origin::new(Source { cluster, ..Source::default() }, &meta)
    }

    fn restore(&mut self, server: usize, backup: Store, origin: restore::Origin) {
        let task = async move |host: Arc<_>| restore::restore(&*host, &backup, &origin, "").await;
        let result = self.world.result(server, 60 * SECOND, task);
        assert!(matches!(&result, Some(Ok(restored)) if restored.warnings.is_empty()), "{}: {result:?}", self.context);
    }

    /// Staging keeps its own rows, by which the invariants tell the clusters apart.
    fn copy_to_staging(&mut self) {
        let backup = self.store(1).expect("a leader").to_backup();
        let is_named = self.below(2) == 0;
        self.restore(self.servers(1)[0], backup, self.origin(0, is_named));
        self.reuse_in_outage();
    }

    /// Replaces all servers by empty ones, and waits for their leader.
    fn rebuild(&mut self, at_new_addresses: bool) {
        let servers = self.servers(0);
        servers.iter().for_each(|server| self.world.crash(*server, true));
        self.run_up_to(40);
        for server in &servers {
            self.world.wipe(*server);
            if at_new_addresses {
                let subnet = 1 + self.below(250) as u8;
                self.world.move_to(*server, Ipv4Addr::new(10, 1, subnet, *server as u8).into());
            }
        }
        self.update_names();
        servers.iter().for_each(|server| self.start(*server));
        assert!(self.world.run_until(2 * INTERVAL, |world| world.leader().is_some()), "{}", self.context);
        self.world.run(10 * SECOND);
    }

    fn assert_reads_owner(&mut self, node: usize) {
        let read = self.world.get(node, "owner", ReadMode::Default);
        self.world.run(SECOND);
        let ended = &self.world.history[read].ended;
        assert!(matches!(ended, Some((_, OpResult::Found { value: Some(_), .. }))), "{}: {ended:?}", self.context);
    }

    /// `retry_join` leads to one machine of the other cluster, and to nothing else.
    fn reuse_in_outage(&mut self) {
        let [server, other] = [self.any(&self.servers(0)), self.any(&self.machines(1))];
        for server in self.servers(0) {
            self.world.crash(server, true);
        }
        self.swap(server, other);
        self.start(other);
        self.run_up_to(40);
        let restarted = self.any(&self.machines(0));
        if !self.world.nodes[restarted].server {
            self.world.crash(restarted, false);
            self.start(restarted);
        }
        self.run_up_to(90);
    }
}

#[test]
fn two_clusters_stay_apart_and_every_agent_returns() {
    each_seed(2, |algorithm, seed| {
        let mut network = Network::new(algorithm, seed, 2, 6);
        let mut faults = FAULTS;
        network.world.rng.shuffle(&mut faults);
        for (name, fault) in faults {
            network.context = format!("{algorithm}, seed {seed}, {name}");
            tracing::warn!("fault: {name}");
            fault(&mut network);
            network.world.net.heal();
            network.update_names();
            network.start_all();
            network.settle();
        }
    });
}

#[test]
fn a_client_agent_stays_with_its_servers_when_the_one_in_retry_join_has_founded_another_cluster() {
    each_seed(2, |algorithm, seed| {
        let mut network = Network::new(algorithm, seed, 1, 1);
        let world = &mut network.world;
        let first = 0;
        let client = 3;
        world.crash(first, true);
        world.wipe(first);
        world.net.partition(&[&[first], &[1, 2, client]]);
        world.nodes[first].expect = 1;
        world.hosts.insert(NAMES[0].to_owned(), vec![world.nodes[first].gossip_address()]);
        world.start(first);
        world.run(INTERVAL);
        assert!(world.process(first).is_some_and(|process| process.view.leading), "{}", network.context);
        if seed % 2 == 0 {
            let target = format!("/v1/agent/force-leave/{}?prune", world.nodes[first].name);
            world.call(1, Method::Put, &target, "");
            world.run(5 * SECOND);
        }
        world.net.heal();
        world.crash(client, false);
        world.start(client);
        world.run(3 * INTERVAL);
        network.assert_reads_owner(client);
    });
}

#[test]
fn client_agents_follow_a_restored_cluster_however_they_have_joined() {
    each_seed(4, |algorithm, seed| {
        let mut network = Network::new(algorithm, seed, 1, 2);
        let clients = [3, 4];
        let at_new_addresses = seed % 2 == 0;
        // Without names, only the remembered addresses lead anywhere.
        let old_addresses = network.world.hosts[NAMES[0]].iter().filter(|_| at_new_addresses);
        let mut names: Vec<_> = old_addresses.map(ToString::to_string).collect();
        for client in clients {
            network.world.crash(client, false);
            network.world.nodes[client].retry_join = Some(names.clone());
            network.world.start(client);
        }
        network.settle();
        let backup = network.store(0).expect("a leader").to_backup();
        let is_named = seed % 4 < 2;
        // The second rebuild is from the same backup, which does not name the cluster that is lost then.
        let origins = Vec::from_iter((0..1 + usize::from(is_named)).map(|_| network.origin(0, is_named)));
        for origin in origins {
            network.rebuild(at_new_addresses);
            names.extend(at_new_addresses.then(|| network.world.nodes[0].gossip_address().to_string()));
            // Without a change of `retry_join`, one agent keeps running.
            for client in clients.into_iter().skip(usize::from(!at_new_addresses)) {
                network.world.crash(client, false);
                network.world.nodes[client].retry_join = Some(names.clone());
                network.world.start(client);
            }
            network.restore(0, backup.clone(), origin);
            network.world.run(2 * INTERVAL);
            for client in clients {
                network.assert_reads_owner(client);
            }
        }
    });
}

#[test]
fn a_stale_entry_of_retry_join_leads_no_agent_into_a_copy_for_staging() {
    each_seed(1, |algorithm, seed| {
        let mut network = Network::new(algorithm, seed, 2, 2);
        let client = 6;
        let stale = network.world.hosts[NAMES[1]][0];
        network.world.hosts.entry(NAMES[0].to_owned()).or_default().push(stale);
        let backup = network.store(1).expect("a leader").to_backup();
        network.restore(1, backup, network.origin(0, true));
        for server in network.servers(0) {
            network.world.crash(server, true);
        }
        network.world.run(3 * INTERVAL);
        assert_eq!(network.world.nodes[client].lineage, network.world.nodes[0].lineage, "{}", network.context);
    });
}

#[test]
fn without_servers_dns_answers_and_agents_try_once_in_each_interval() {
    let clients = setting("LICTOR_AGENTS", 20) as usize;
    let mut network = Network::new(Algorithm::Raft, 1, 1, clients);
    let answers = |network: &mut Network| {
        (3..3 + clients).for_each(|client| network.look_up(client));
        network.world.run(5 * SECOND);
        network.lookups.lock().unwrap().drain(..).count()
    };
    assert_eq!(answers(&mut network), clients);
    (0..3).for_each(|server| network.world.crash(server, true));
    // Small clusters start with shorter delays.
    let start = network.world.now + if clients < 300 { 2 * INTERVAL } else { 0 };
    network.world.run_to(start + 4 * INTERVAL);
    assert_eq!(answers(&mut network), clients);
    for node in &network.world.nodes[3..] {
        let rounds: Vec<_> =
            node.join_rounds.iter().filter(|at| **at > start).map(|at| node.local_now(*at).0).collect();
        assert!(rounds.len() >= 2 && rounds.windows(2).all(|pair| pair[1] - pair[0] >= INTERVAL), "{rounds:?}");
    }
}
