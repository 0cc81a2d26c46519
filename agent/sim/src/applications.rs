//! Applications without an agent. They register at the shared port of any server, as through a load balancer, and send
//! heartbeats. During the random faults they also die, and are replaced, often at the same address.

use super::client::call;
use super::production::Token;
use super::world::{SECOND, World};
use lictor_api::call::{Call, Method};
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_catalog::{Service, Status, Store};
use lictor_dispatch::dispatch;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

pub(super) const SERVICE: &str = "direct";
/// The IP address that all instances share. An SRV target with it belongs to the catalog's shared node.
pub(super) const ADDRESS: [u8; 4] = [10, 77, 0, 1];
pub(super) const TTL: u64 = 5 * SECOND;
/// The time between two requests of an application, in ns. Each request goes to the next server.
const INTERVAL: u64 = SECOND;
const COUNT: usize = 3;

/// A request whose response has not been seen yet.
struct Request {
    id: String,
    is_heartbeat: bool,
    begun: u64,
    status: Arc<Mutex<Option<u16>>>,
}

struct Application {
    id: String,
    /// The application's port. It is unique among the running ones, since all have the same address.
    port: u16,
    is_registered: bool,
    next_step: u64,
}

/// A heartbeat that got 200.
pub(super) struct Heartbeat {
    pub(super) id: String,
    pub(super) begun: u64,
    pub(super) acknowledged: u64,
}

pub(super) struct Applications {
    running: Vec<Application>,
    requests: Vec<Request>,
    pub(super) heartbeats: Vec<Heartbeat>,
    pub(super) are_replaced: bool,
    started: u16,
    next_server: usize,
    rng: Rng,
}

/// The instances on the shared node, which holds those without an agent, each with the status of its check.
pub(super) fn in_catalog(store: &Store) -> impl Iterator<Item = (&Arc<Service>, Status)> {
    let status = |instance: &Service| store.shared_checks(&instance.id).iter().map(|check| check.status).max();
    store.services_of(SHARED_NODE).map(move |instance| (instance, status(instance).unwrap_or(Status::Passing)))
}

impl Applications {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            running: Vec::new(),
            requests: Vec::new(),
            heartbeats: Vec::new(),
            are_replaced: true,
            started: 0,
            next_server: 0,
            rng: Rng::new(seed ^ 0x5a4e_d0c7),
        }
    }

    /// The ports of the running applications.
    pub(super) fn ports(&self) -> impl Iterator<Item = u16> {
        self.running.iter().map(|application| application.port)
    }

    pub(super) fn runs(&self, id: &str) -> bool {
        self.running.iter().any(|application| application.id == id)
    }

    /// The IDs of the instances whose status in the catalog is not the true one.
    pub(super) fn differences(&self, store: &Store) -> Vec<String> {
        let served = in_catalog(store).filter(|(_, status)| *status != Status::Critical);
        let served = BTreeSet::from_iter(served.map(|(instance, _)| instance.id.to_string()));
        let running = BTreeSet::from_iter(self.running.iter().map(|application| application.id.clone()));
        served.symmetric_difference(&running).cloned().collect()
    }

    fn step(&mut self, world: &mut World) {
        self.take_responses(world.now);
        while self.running.len() < COUNT {
            self.started += 1;
            let earlier = u16::try_from(1 + self.rng.below(2 * u64::from(self.started))).unwrap_or(u16::MAX);
            let is_free = earlier < self.started && self.ports().all(|port| port != earlier);
            let port = if is_free { earlier } else { self.started };
            let next_step = world.now + self.rng.below(INTERVAL);
            self.running.push(Application {
                id: format!("{SERVICE}-{}", self.started),
                port,
                is_registered: false,
                next_step,
            });
        }
        let Some(position) = self.running.iter().position(|application| application.next_step <= world.now) else {
            return;
        };
        self.running[position].next_step = world.now + INTERVAL;
        let Application { port, is_registered, .. } = self.running[position];
        let id = self.running[position].id.clone();
        match self.rng.below(40) {
            choice @ (0 | 1) if self.are_replaced => {
                self.running.remove(position);
                if choice == 0 {
                    self.send(world, &id, &format!("service/deregister/{id}"), "");
                }
            }
            choice if choice == 2 || !is_registered => {
                let address = std::net::Ipv4Addr::from(ADDRESS);
                let check = json!({"TTL": TTL});
                let body = json!({"Name": SERVICE, "ID": id, "Address": address, "Port": port, "Check": check});
                self.send(world, &id, "service/register", &body.to_string());
            }
            _ => self.send(world, &id, &format!("check/pass/service:{id}"), ""),
        }
    }

    /// Sends a request to the next server that runs.
    fn send(&mut self, world: &mut World, id: &str, path: &str, body: &str) {
        let is_up = |node: &usize| world.nodes[*node].server && world.is_awake(&world.nodes[*node]);
        let servers = Vec::from_iter((0..world.nodes.len()).filter(is_up));
        self.next_server += 1;
        let Some(server) = self.next_server.checked_rem(servers.len()).map(|at| servers[at]) else { return };
        let token = if world.production { Token::of_service(SERVICE).secret() } else { String::new() };
        let request = Call { token, ..call(Method::Put, &format!("/v1/agent/{path}"), body) };
        let status = Arc::default();
        let is_heartbeat = path.starts_with("check/");
        self.requests.push(Request { id: id.to_owned(), is_heartbeat, begun: world.now, status: Arc::clone(&status) });
        world.spawn_own(server, async move |host| {
            let (reply, _) = dispatch::serve_shared(&*host, &request).await;
            *lock(&status) = Some(reply.status);
        });
    }

    /// Records the responses that have arrived. After a 404, which follows a restore, an application registers again.
    fn take_responses(&mut self, now: u64) {
        for request in self.requests.extract_if(.., |request| Arc::strong_count(&request.status) == 1) {
            let Request { id, is_heartbeat, begun, status } = request;
            let status = *lock(&status);
            if is_heartbeat && status == Some(200) {
                self.heartbeats.push(Heartbeat { id: id.clone(), begun, acknowledged: now });
            }
            if let Some(application) = self.running.iter_mut().find(|application| application.id == id) {
                application.is_registered = status == Some(200) || (application.is_registered && status != Some(404));
            }
        }
    }
}

impl World {
    pub(super) fn tick_applications(&mut self) {
        if let Some(mut applications) = self.discovery.applications.take() {
            applications.step(self);
            self.discovery.applications = Some(applications);
        }
    }
}
