//! A connected majority with undamaged disks elects a leader and has all acknowledged writes, although the other servers
//! never return.

mod interruptions;
mod voters;

use crate::disk::Space;
use crate::scenarios::network::each_seed;
use crate::{MS, OpKind, OpResult, SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_consensus::Algorithm;

/// A cluster whose logs are in segments, and are compacted after a few writes. Even seeds have ACLs and certificates.
fn cluster(algorithm: Algorithm, seed: u64, servers: usize) -> World {
    let mut setup = Setup::new(algorithm, seed, servers, 0);
    setup.consensus.log_bytes_max = 16 << 10;
    setup.consensus.trailing_entries = 0;
    let mut world = if seed.is_multiple_of(2) { World::production(setup) } else { World::started(setup) };
    // Some servers migrate only after a restart.
    for server in 0..servers {
        world.crash(server, false);
        world.start(server);
    }
    assert!(world.elects(), "the cluster forms");
    world.run(2 * SECOND);
    world
}

impl World {
    /// Begins a write of a new key that spans several sectors.
    fn put_new_key(&mut self) -> Option<usize> {
        let key = format!("key-{}", self.history.len());
        Some(self.put(self.leader()?, &key, &"v".repeat(5000)))
    }

    fn write_keys(&mut self, count: u64) {
        for _ in 0..count {
            self.put_new_key();
            self.run(30 * MS);
        }
    }

    /// Whether a write is acknowledged within half a minute. The leader must then have every acknowledged key.
    fn elects(&mut self) -> bool {
        let deadline = self.now + 30 * SECOND;
        let is_acked = |world: &Self, op: usize| matches!(world.history[op].ended, Some((_, OpResult::Acked(true))));
        while !self.put_new_key().is_some_and(|op| self.run_until(SECOND, |world| is_acked(world, op))) {
            if self.now > deadline {
                return false;
            }
            self.run(100 * MS);
        }
        let views = self.nodes.iter().filter_map(|node| Some(&node.process.as_ref()?.view));
        let store = &views.max_by_key(|view| view.applied).unwrap().store;
        for op in (0..self.history.len()).filter(|op| is_acked(self, *op)) {
            if let OpKind::Put { key, .. } = &self.history[op].kind {
                assert!(store.key(key).is_some(), "{key} is lost");
            }
        }
        true
    }

    /// Kills all servers, makes room on their disks, and starts only these.
    fn restart_only(&mut self, servers: &[usize]) {
        self.net.heal();
        for server in 0..self.nodes.len() {
            self.crash(server, false);
            self.nodes[server].disk.fill(false);
        }
        servers.iter().for_each(|server| self.start(*server));
    }

    fn troubles_at(&mut self, server: usize) -> String {
        let reply = self.answer(server, Method::Get, "/v1/health/troubles", "", 20 * SECOND).unwrap();
        String::from_utf8_lossy(&reply.body).into_owned()
    }

    /// A random majority of the servers, and the others.
    fn split(&mut self) -> (Vec<usize>, Vec<usize>) {
        let mut majority = Vec::from_iter(0..self.nodes.len());
        majority.sort_by_cached_key(|_| self.rng.number());
        let minority = majority.split_off(self.nodes.len() / 2 + 1);
        (majority, minority)
    }

    /// A minority is away for a while. Then, amid writes, an election or its return, disks fill and processes are killed.
    fn disturb(&mut self) {
        let (majority, minority) = self.split();
        if self.rng.below(2) == 0 {
            self.net.partition(&[&majority, &minority]);
        } else {
            for &server in &minority {
                self.crash(server, false);
                self.nodes[server].disk.reboot();
            }
        }
        let absence = [0, 3, 35][self.rng.below(3) as usize];
        self.run(absence * SECOND);
        self.write_keys(5);
        self.net.heal();
        minority.iter().for_each(|server| self.start(*server));
        for server in 0..self.nodes.len() {
            let space = [None, None, Some(Space::Full), Some(Space::Exhausted)][self.rng.below(4) as usize];
            self.nodes[server].disk.interrupt(self.rng.below(60), space);
        }
        let count = self.rng.below(10);
        self.write_keys(count);
        let wait = self.rng.below(4 * SECOND);
        self.run(wait);
    }
}

#[test]
fn any_majority_elects_after_kills_reboots_partitions_and_full_disks() {
    each_seed(8, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, if seed % 4 < 2 { 3 } else { 5 });
        for round in 0..4 {
            world.disturb();
            let (majority, minority) = world.split();
            world.restart_only(&majority);
            assert!(world.elects(), "round {round}: {}", world.troubles_at(majority[0]));
            minority.iter().for_each(|server| world.start(*server));
        }
    });
}

/// A torn write cannot be told from damage after a reboot.
#[test]
fn after_a_power_loss_a_majority_elects_or_says_that_it_waits_for_the_others() {
    each_seed(8, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        for server in 0..3 {
            world.nodes[server].disk.interrupt(world.rng.below(6), None);
        }
        world.write_keys(3);
        (0..3).for_each(|server| world.crash(server, true));
        world.restart_only(&[0, 1]);
        if !world.elects() {
            tracing::error!("{algorithm}, seed {seed}: the election waits");
            let troubles = world.troubles_at(0);
            assert!(troubles.contains("log-unconfirmed") && troubles.contains("operator raft recover"), "{troubles}");
            world.start(2);
            assert!(world.elects());
        }
    });
}

#[test]
fn a_server_that_starts_on_a_full_disk_counts_only_once_it_has_room() {
    each_seed(4, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        world.restart_only(&[0]);
        world.nodes[1].disk.fill(true);
        world.start(1);
        assert!(!world.elects() && world.leader().is_none());
        let troubles = world.troubles_at(1);
        assert!(troubles.contains("disk-full"), "{troubles}");
        world.start(2);
        assert!(world.elects());
        world.instance("web", "a", "passing");
        world.run(5 * SECOND);
        assert_eq!(world.resolve(1, "web").0, Some(1));
        world.crash(2, false);
        assert!(!world.elects());
        world.nodes[1].disk.fill(false);
        assert!(world.elects());
    });
}

#[test]
fn a_server_that_starts_on_a_full_disk_does_not_acknowledge_an_unsynced_frame() {
    each_seed(4, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, 3);
        let leader = world.leader().unwrap();
        let [victim, other] = [1, 2].map(|distance| (leader + distance) % 3);
        world.crash(other, false);
        world.nodes[victim].disk.fail_sync();
        let op = world.put_new_key().unwrap();
        assert!(world.run_until(SECOND, |world| world.process(victim).is_none()));
        world.nodes[victim].disk.fill(true);
        world.start(victim);
        world.run(10 * SECOND);
        assert!(!matches!(world.history[op].ended, Some((_, OpResult::Acked(_)))));
    });
}
