//! Two syncs at one agent. Their engines start, crash, rename and replace containers, lose events, and fail.

use super::super::inventory::Presence;
use super::super::marks::AgentState;
use super::fixture::Fixture;
use super::*;
use lictor_base::rng::Rng;
use lictor_catalog::Status;
use lictor_client::rows::Service;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const NAMES: u64 = 5;
/// Few, so that containers take each other's.
const PORTS: u16 = 6;

struct Process {
    name: u64,
    /// `None` while it is stopped.
    port: Option<u16>,
    starts: u32,
    /// Whether a check has passed since its start.
    is_checked: bool,
}

struct Host {
    sync: Fixture,
    ip: &'static str,
    containers: BTreeMap<String, Process>,
    is_engine_down: bool,
}

impl Host {
    fn new(ip: &'static str) -> Self {
        let sync = Fixture { engine: ip, settings: Settings { ip: ip.parse().ok(), ..settings() }, ..Fixture::new() };
        Self { sync, ip, containers: BTreeMap::new(), is_engine_down: false }
    }

    fn start(&mut self, rng: &mut Rng, id: &str) {
        self.containers.get_mut(id).unwrap().port = None;
        let mut free =
            Vec::from_iter((1..=PORTS).filter(|port| self.containers.values().all(|other| other.port != Some(*port))));
        rng.shuffle(&mut free);
        let process = self.containers.get_mut(id).unwrap();
        *process = Process { name: process.name, port: free.pop(), starts: process.starts + 1, is_checked: false };
    }

    /// Makes one random change. `drains` has the ID of each drained instance, and its container.
    fn disturb(&mut self, rng: &mut Rng, drains: &mut BTreeMap<String, String>) {
        let name = rng.below(NAMES);
        let found = self.containers.iter().find(|(_, process)| process.name == name).map(|(id, _)| id.clone());
        let id = found.unwrap_or_else(|| format!("{:016x}", rng.number()));
        let free_name = (0..NAMES).find(|name| self.containers.values().all(|process| process.name != *name));
        let process =
            self.containers.entry(id.clone()).or_insert(Process { name, port: None, starts: 0, is_checked: false });
        match rng.below(12) {
            0 => process.port = None,
            1 => process.name = free_name.unwrap_or(name),
            2 | 3 => {
                self.containers.remove(&id);
                drains.retain(|_, container| *container != id);
            }
            // Both syncs may get the same host name.
            4 => self.sync.restart(&format!("h{}", rng.below(2))),
            5 => self.is_engine_down = true,
            6 => {
                let instance =
                    self.instances().find(|(container, _)| *container == id).map(|(_, service)| service.id.clone());
                if let Some(instance) = instance {
                    self.sync.drain(&instance);
                    drains.insert(instance, id.clone());
                }
            }
            _ => self.start(rng, &id),
        }
        if rng.below(2) == 0 {
            let event = serde_json::from_value(json!({"Action": "die", "Actor": {"ID": id}})).unwrap();
            self.sync.inventory.apply_event(self.sync.now, &event);
        }
    }

    /// Its instances with the IDs of their containers.
    fn instances(&self) -> impl Iterator<Item = (&str, &Service)> {
        let services = self.sync.agent.services.values().filter(|service| service.address == self.ip);
        services.map(|service| (service.meta["docker-container"].as_str(), service))
    }

    fn inspect(&self, id: &str) -> Result<Presence, &'static str> {
        if self.is_engine_down {
            return Err("down");
        }
        let Some(process) = self.containers.get(id) else { return Ok(Presence::Removed) };
        let inspection = json!({
            "Id": id, "Name": format!("c{}", process.name), "Config": {"Labels": {"SERVICE_NAME": "web"}},
            "State": {"Status": process.port.map_or("exited", |_| "running"), "StartedAt": process.starts.to_string()},
            "NetworkSettings": {"Ports": {"80/tcp": [{"HostPort": process.port.unwrap_or(0).to_string()}]}},
        });
        Ok(Presence::Present(Box::new(convert(&self.sync.settings, &serde_json::from_value(inspection).unwrap()))))
    }

    /// Lists and inspects the containers, and applies one plan.
    fn compare(&mut self) -> String {
        let now = self.sync.now;
        if self.is_engine_down {
            self.sync.inventory.invalidate();
        } else {
            let running = self.containers.iter().filter(|(_, process)| process.port.is_some());
            let rows = running.map(|(id, process)| json!({"Id": id, "Names": [process.name.to_string()], "Ports": [{"PublicPort": process.port}]}));
            self.sync.inventory.apply_list(now, serde_json::from_value(rows.collect()).unwrap());
        }
        self.sync.inventory.set_registered(now, self.sync.agent.containers(&self.sync.settings));
        while let Some(id) = self.sync.inventory.start_inspection(now) {
            self.sync.inventory.finish_inspection(now, &id, self.inspect(&id));
        }
        self.sync.step(5)
    }

    /// The agent's TCP checks pass at any container that has the port.
    fn run_checks(&mut self) {
        for (id, port) in Vec::from_iter(self.instances().map(|(_, service)| (service.id.clone(), service.port))) {
            let Some(check) = self.sync.agent.checks.get_mut(&format!("service:{id}")) else { continue };
            let process = self.containers.values_mut().find(|process| process.port == Some(port));
            check.status = if process.is_some() { Status::Passing } else { Status::Critical };
            process.into_iter().for_each(|process| process.is_checked = true);
        }
    }

    fn is_passing(&self, id: &str) -> bool {
        self.sync.agent.checks.values().all(|check| check.service != id || check.status == Status::Passing)
    }

    fn foreign_ids(&self) -> BTreeSet<String> {
        self.sync
            .agent
            .services
            .values()
            .filter(|service| service.address != self.ip)
            .map(|service| service.id.clone())
            .collect()
    }
}

fn simulate(seed: u64) {
    let rng = &mut Rng::new(seed);
    let mut hosts = ["10.0.0.1", "10.0.0.2"].map(Host::new);
    let mut agent = AgentState::default();
    let mut drains = BTreeMap::new();
    for round in 0..200 {
        let host = &mut hosts[round % 2];
        host.sync.agent = agent;
        host.is_engine_down = false;
        if round < 180 {
            (0..rng.below(4)).for_each(|_| host.disturb(rng, &mut drains));
        }
        let foreign = host.foreign_ids();
        let writes = host.compare();
        let context = format!("seed {seed}, round {round}, after {writes:?}");
        assert_eq!(host.foreign_ids(), foreign, "{context}");
        assert!(drains.keys().all(|id| host.sync.agent.is_in_maintenance(id)), "a drain is lost: {context}");
        // A stopped container passes its drain to the next one with its ID.
        for (id, container) in &mut drains {
            container.clone_from(&host.sync.agent.services[id].meta["docker-container"]);
        }
        if !host.is_engine_down {
            for (container, service) in host.instances().filter(|(_, service)| host.is_passing(&service.id)) {
                let is_right = host
                    .containers
                    .get(container)
                    .is_some_and(|process| process.port == Some(service.port) && process.is_checked);
                assert!(is_right, "{} is passing: {context}", service.id);
            }
        }
        if round >= 180 || rng.below(2) == 0 {
            host.run_checks();
        }
        if round >= 198 {
            for (id, _) in host.containers.iter().filter(|(_, process)| process.port.is_some()) {
                let ids = Vec::from_iter(
                    host.instances().filter(|(container, _)| container == id).map(|(_, service)| &service.id),
                );
                assert!(
                    matches!(ids[..], [id] if host.is_passing(id) || host.sync.agent.is_in_maintenance(id)),
                    "{ids:?}: {context}"
                );
            }
            assert!(host.instances().all(|(container, _)| host.containers.contains_key(container)), "{context}");
        }
        agent = std::mem::take(&mut host.sync.agent);
    }
}

#[test]
fn no_instance_passes_at_another_container_and_no_drain_is_lost() {
    (0..100).for_each(simulate);
}
