//! Slow links, restores, recoveries and promotions.

use super::*;

/// The time within which a revocation applies everywhere, or is a trouble at the primary.
const REVOCATION_TIME: u64 = 60 * SECOND;

impl Federation {
    /// Each datacenter has a service of its own name. A prepared query in each fails over to that of the next.
    fn with_services(seed: u64, datacenters: usize) -> Self {
        let mut all = Self::new(seed, datacenters);
        for datacenter in 0..datacenters {
            all.register(datacenter, &name(datacenter), 0, 0);
            let next = name((datacenter + 1) % datacenters);
            let query = json!({"Name": "next", "Service": {"Service": next, "Failover": {"Datacenters": [next]}}});
            all.must(datacenter, Method::Post, "/v1/query", &query);
        }
        // Until client agents know that their servers have joined.
        all.world.run(5 * SECOND);
        all
    }

    /// Repeats a request at any agent of a datacenter until it succeeds.
    #[track_caller]
    fn must(&mut self, datacenter: usize, method: Method, target: &str, body: &Value) -> Reply {
        let mut response = Reply::empty(0);
        for _ in 0..30 {
            let node = self.running_node(datacenter);
            response = self.request(node, method, target, body);
            if response.status == 200 {
                return response;
            }
            self.world.run(SECOND);
        }
        panic!("{target} in {}: {response:?}", name(datacenter));
    }

    fn register(&mut self, datacenter: usize, service: &str, number: usize, kilobytes: usize) {
        let tags = vec!["x".repeat(1000); kilobytes];
        let node = format!("{}-{service}{number}", name(datacenter));
        let body =
            json!({"Node": node, "Address": "192.0.2.1", "Service": {"Service": service, "Port": 80, "Tags": tags}});
        self.must(datacenter, Put, "/v1/catalog/register", &body);
    }

    fn servers(&self, datacenter: usize) -> Vec<usize> {
        self.world.nodes_of(datacenter)[..SERVERS].to_vec()
    }

    fn restart(&mut self, node: usize) {
        self.world.crash(node, false);
        self.world.start(node);
    }

    fn backup(&self) -> Store {
        self.stores(self.primary).max_by_key(|store| store.index()).expect("a server").without_staging()
    }

    /// No name that has had an instance throughout is answered without one.
    #[track_caller]
    fn assert_no_nxdomain(&mut self) {
        for from in 0..self.datacenters {
            let node = self.running_node(from);
            let to = name((from + 1 + self.pick(self.datacenters - 1)) % self.datacenters);
            for name in [format!("{to}.service.{to}.consul."), "next.query.consul.".to_owned()] {
                assert_ne!(self.world.look_up_nodes(node, name.clone()), Some(Vec::new()), "{name} at node {node}");
            }
        }
    }

    fn troubles(&mut self, datacenter: usize, kinds: &[&str]) -> String {
        let response = self.must(datacenter, Get, "/v1/health/troubles", &Value::Null);
        let troubles: Vec<Value> = serde_json::from_slice(&response.body).expect("JSON");
        let selected = troubles.iter().filter(|trouble| kinds.iter().any(|kind| trouble["Condition"] == *kind));
        selected.map(|trouble| trouble["Output"].to_string()).collect()
    }

    #[track_caller]
    fn await_trouble(&mut self, datacenter: usize, kind: &str, text: &str) {
        let deadline = self.world.now + REVOCATION_TIME;
        while !self.troubles(datacenter, &[kind]).contains(text) {
            assert!(self.world.now < deadline, "{} does not report {kind} with {text}", name(datacenter));
            self.world.run(2 * SECOND);
        }
    }

    /// Deletes a token. Each datacenter then drops it, or the primary names that datacenter.
    #[track_caller]
    fn assert_revocation(&mut self) {
        let token = self.tokens[0];
        let node = self.running_node(self.primary);
        self.delete_token(node);
        let deadline = self.world.now + REVOCATION_TIME;
        while self.deleted.contains(&token) {
            self.world.run(2 * SECOND);
            let troubles = self.troubles(self.primary, &["secondary-stalled", "two-primaries", "datacenter-lost"]);
            let is_dropped = |datacenter| {
                self.stores(datacenter).filter(|store| store.acl().token(accessor(token)).is_none()).count()
                    > self.stores(datacenter).count() / 2
            };
            let Some(unnoticed) =
                (0..self.datacenters).find(|other| !is_dropped(*other) && !troubles.contains(&name(*other)))
            else {
                return;
            };
            assert!(
                self.world.now < deadline,
                "token {token} works in {}, and the troubles are {troubles:?}",
                name(unnoticed)
            );
        }
    }

    fn saturate(&mut self) {
        self.world.set_bandwidth(Some(50_000));
        self.register(self.primary, "large", 0, 100);
        let target = format!("/v1/catalog/service/large?dc={}", name(self.primary));
        for _ in 0..10 {
            self.world.call(self.client((self.primary + 1) % self.datacenters), Get, &target, "");
        }
    }

    /// A token that was deleted after the backup is reported.
    fn restore_primary(&mut self) {
        let backup = self.backup();
        let token = self.tokens.remove(0);
        self.must(self.primary, Delete, &format!("/v1/acl/token/{}", accessor(token)), &Value::Null);
        self.settle();
        assert!(self.world.restore_backup(self.client(self.primary), backup));
        self.assert_no_nxdomain();
        let secondary = (self.primary + 1) % self.datacenters;
        self.await_trouble(secondary, "tokens-returned", &accessor(token).to_string());
        self.await_trouble(self.primary, "tokens-returned", &name(secondary));
    }

    fn recover(&mut self, datacenter: usize) {
        let servers = self.servers(datacenter);
        self.cut_off(datacenter);
        self.delete_token(self.client(self.primary));
        self.world.run(SECOND);
        servers[1..].iter().for_each(|server| self.world.crash(*server, true));
        self.world.run(20 * SECOND);
        self.assert_no_nxdomain();
        let response = crate::leave::recover(&mut self.world, servers[0]);
        assert_eq!(response.status, 200, "{response:?}");
        servers[1..].iter().for_each(|server| self.world.wipe_log(*server));
        self.world.net.heal();
    }

    /// The former primary returns with its old configuration, and is then made a secondary.
    fn promote(&mut self) {
        let old = self.primary;
        let new = (self.primary + 1) % self.datacenters;
        for server in self.servers(old) {
            self.world.crash(server, true);
        }
        self.primary = new;
        let others = (0..self.datacenters - 1).map(|step| (new + step) % self.datacenters).collect::<Vec<_>>();
        for datacenter in others {
            self.follow_primary(datacenter);
            self.must(datacenter, Delete, "/v1/operator/replication", &Value::Null);
        }
        self.world.run(5 * SECOND);
        self.repair();
        self.assert_revocation();
        self.await_trouble(old, "two-primaries", &name(new));
        self.await_trouble(new, "two-primaries", &name(old));
        self.follow_primary(old);
        self.await_trouble(new, "secondary-stalled", &name(old));
        self.must(old, Put, "/v1/operator/replication", &Value::Null);
    }

    fn follow_primary(&mut self, datacenter: usize) {
        for node in self.world.nodes_of(datacenter) {
            self.world.set_primary(node, self.primary);
            self.restart(node);
        }
        self.assert_no_nxdomain();
    }

    /// Until they restart.
    fn break_replication_token(&mut self, datacenter: usize) {
        for server in self.servers(datacenter) {
            let response = self.request(server, Put, "/v1/agent/token/replication", &json!({"Token": secret(0)}));
            assert_eq!(response.status, 200, "{response:?}");
        }
        self.world.run(3 * SECOND);
    }
}

#[test]
fn names_stay_and_revocations_arrive_or_are_reported() {
    replay::each(6, "disasters", |seed| {
        let mut all = Federation::with_services(seed, 2 + usize::from(seed % 5 == 0));
        (0..6).for_each(|_| all.create_token(0));
        for disaster in [seed % 6, all.rng.below(6)] {
            all.settle();
            all.assert_no_nxdomain();
            let datacenter = all.pick(all.datacenters);
            match disaster {
                0 => all.saturate(),
                1 => all.restore_primary(),
                2 => all.recover(datacenter),
                3 => all.promote(),
                4 => all.break_replication_token(datacenter),
                _ => all.inject_fault(),
            }
            if all.pick(2) == 0 {
                all.inject_fault();
                all.restart(all.client(datacenter));
            }
            all.assert_no_nxdomain();
            all.assert_revocation();
            all.assert_no_nxdomain();
            all.world.set_bandwidth(None);
            all.repair();
            if disaster == 4 {
                for server in all.servers(datacenter) {
                    all.restart(server);
                }
            }
            all.assert_no_nxdomain();
            all.world.run(20 * SECOND);
        }
        all.settle();
        all.assert_tokens_everywhere();
        all.world.run(10 * SECOND);
        assert_eq!(all.troubles(all.primary, &["secondary-stalled", "two-primaries", "duplicate-datacenter"]), "");
    });
}

#[test]
fn dns_follows_a_service_that_takes_longer_than_any_query() {
    let mut all = Federation::with_services(1, 2);
    all.world.set_bandwidth(Some(20_000));
    for count in 1..=2 {
        all.register(1, "large", count, 120);
        for node in [0, all.client(0)] {
            let is_current = (0..60).any(|_| {
                all.world.run(SECOND);
                all.world.look_up_remote(node, "large", 1).is_some_and(|nodes| nodes.len() == count)
            });
            assert!(is_current, "node {node} does not get {count} instances");
        }
    }
}

#[test]
fn a_lost_datacenter_stays_known_to_restarted_agents_and_to_a_new_server() {
    let mut all = Federation::with_services(1, 2);
    let client = all.client(0);
    let instances = all.world.look_up_remote(client, "dc2", 1).expect("an answer");
    all.cut_off(1);
    all.world.run(65 * SECOND);
    for node in all.world.nodes_of(0) {
        all.world.crash(node, true);
    }
    all.world.wipe(2);
    for node in all.world.nodes_of(0) {
        all.world.start(node);
    }
    all.world.run(20 * SECOND);
    assert_eq!(all.world.look_up_remote(2, "dc2", 1), None);
    assert_eq!(all.world.look_up_remote(2, "dc2", 7), Some(Vec::new()));
    (0..10).for_each(|_| assert_eq!(all.world.look_up_remote(client, "dc2", 1).as_ref(), Some(&instances)));
}

#[test]
fn a_server_without_its_leader_takes_no_name_back_in_time() {
    let mut all = Federation::with_services(1, 2);
    let local = all.world.nodes_of(0);
    let leader = all.world.leader_of(1).unwrap();
    let lagging = all.servers(1).into_iter().find(|server| *server != leader).unwrap();
    let majority = Vec::from_iter(all.world.nodes_of(1).into_iter().filter(|node| *node != lagging));
    all.world.net.partition(&[&[lagging], &majority]);
    all.register(1, "dc2", 1, 0);
    for _ in 0..2 {
        all.world.run(10 * SECOND);
        for node in [0, all.client(0)] {
            assert_eq!(all.world.look_up_remote(node, "dc2", 1).map(|nodes| nodes.len()), Some(2));
        }
        all.world.net.partition(&[&[&local[..], &[lagging]].concat(), &majority]);
    }
}

#[test]
fn an_unknown_datacenter_is_cached_for_a_second() {
    let mut all = Federation::with_services(1, 2);
    let client = all.client(0);
    let servers = all.servers(0);
    assert_eq!(all.world.look_up_remote(client, "a", 7), Some(Vec::new()));
    all.world.net.partition(&[&[client], &servers]);
    assert_eq!(all.world.look_up_remote(client, "b", 7), Some(Vec::new()));
    all.world.run(SECOND);
    assert_eq!(all.world.look_up_remote(client, "b", 7), None);
}

#[test]
fn a_client_agent_avoids_the_server_that_has_lost_its_link() {
    let mut all = Federation::with_services(1, 2);
    let remote = all.world.nodes_of(1);
    all.world.net.partition(&[&[0], &remote]);
    all.world.run(5 * SECOND);
    for method in [Put, Get].repeat(10) {
        assert_eq!(all.request(all.client(0), method, "/v1/kv/a?dc=dc2", &json!(1)).status, 200);
    }
}

#[test]
fn the_backup_of_a_secondary_does_not_make_the_same_primary() {
    let mut all = Federation::with_services(1, 2);
    all.create_token(0);
    all.settle();
    let backup = all.stores(1).max_by_key(|store| store.index()).expect("a server").without_staging();
    all.create_token(0);
    all.settle();
    assert!(all.world.restore_backup(all.client(0), backup));
    all.await_trouble(1, "replication-blocked", "global tokens");
    all.await_trouble(0, "secondary-stalled", "dc2");
    let later = accessor(all.tokens[1]);
    assert!(all.stores(1).all(|store| store.acl().token(later).is_some()));
}

#[test]
fn a_copy_that_is_interrupted_long_after_a_foreign_restore_is_resumed() {
    let mut all = Federation::with_services(1, 2);
    all.create_token(0);
    all.settle();
    let backup = all.stores(1).max_by_key(|store| store.index()).expect("a server").without_staging();
    assert!(all.world.restore_backup(all.client(0), backup));
    all.settle();
    all.world.run(10 * SECOND);

    all.must(0, Put, "/v1/config", &json!({"Kind": "service-defaults", "Name": "old"}));
    all.settle();
    all.cut_off(1);
    for number in 0..12 {
        let rules = format!("# {}", "x".repeat(300_000));
        all.must(0, Put, "/v1/acl/policy", &json!({"Name": format!("large-{number}"), "Rules": rules}));
    }
    all.repair();
    let is_incomplete = |world: &World, node| {
        let copy = world.process(node).and_then(|process| process.view.store.replication());
        copy.is_some_and(|copy| copy.version.is_none_or(|version| version.index.0 == 1))
    };
    let servers = all.servers(1);
    // The whole copy takes only a few milliseconds.
    let is_interrupted = (0..120_000).any(|_| {
        all.world.run(SECOND / 1000);
        servers.iter().any(|node| is_incomplete(&all.world, *node))
    });
    assert!(is_interrupted);
    servers.iter().for_each(|server| all.world.crash(*server, false));
    all.must(0, Delete, "/v1/config/service-defaults/old", &Value::Null);
    all.repair();
    all.settle();
}
