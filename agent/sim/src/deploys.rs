//! Rolling deploys, which go on during all faults. Each takes an instance out only while its agent has another that passes.

use super::production::Token;
use super::world::{MS, World};
use lictor_base::rng::Rng;
use lictor_catalog::{Check, Service, Status, Store};
use lictor_core::view::LocalView;
use lictor_local::ServiceSpec;
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) const SERVICE: &str = "app";
/// Maximum time between two steps of a deploy, in ns, unless the first still waits for its response.
const INTERVAL_MAX: u64 = 600 * MS;

/// The deploys at one agent.
pub(super) struct Deployer {
    node: usize,
    /// Whether the deployer edits a file and reloads the agent, instead of sending requests.
    uses_files: bool,
    last_version: u16,
    last_request: Option<usize>,
    next_step: u64,
    rng: Rng,
}

fn is_available<'a>(id: &str, mut checks: impl Iterator<Item = &'a Arc<Check>>) -> bool {
    !checks.any(|check| *check.service_id == *id && check.status == Status::Critical)
}

/// Whether an agent has this instance, without a critical check.
pub(super) fn is_available_locally(local: &LocalView, id: &str) -> bool {
    local.services.contains_key(id) && is_available(id, local.checks.values())
}

/// The instances on a node that have no critical check of their own.
pub(super) fn available<'a>(store: &'a Store, node: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
    store.services_of(node).filter(move |service| is_available(&service.id, store.checks_of(node)))
}

impl Deployer {
    fn next_definition(&mut self, status: Status) -> Value {
        self.last_version += 1;
        let id = format!("{SERVICE}-{:04}", self.last_version);
        json!({
            "Name": SERVICE, "ID": id, "Port": self.last_version, "Token": Token::of_service(SERVICE).secret(),
            "Check": {"CheckID": id, "TTL": "1h", "Status": status.to_string()},
        })
    }

    /// The next step's path below `/v1/agent/`, and body. Derived from the agent's state, as a crash may undo a step.
    fn next_request(&mut self, local: &LocalView) -> (String, String) {
        let ids = local.services.values().filter(|service| *service.name == *SERVICE).map(|service| &*service.id);
        let (serving, idle): (Vec<&str>, Vec<&str>) = ids.partition(|id| is_available_locally(local, id));
        let path = match (&serving[..], idle.first(), self.rng.below(4)) {
            ([old, _, ..], _, 0) => format!("service/maintenance/{old}?enable=true"),
            ([old, _, ..], _, 1) => format!("drain/service/{old}?min-available={}", self.rng.below(2)),
            ([old, _, ..], ..) => format!("service/deregister/{old}"),
            (_, Some(new), _) if local.checks[*new].status == Status::Critical => format!("check/pass/{new}"),
            (_, Some(old), _) => format!("service/deregister/{old}"),
            (_, None, choice) => {
                let status = if choice == 0 { Status::Critical } else { Status::Passing };
                return ("service/register".to_owned(), self.next_definition(status).to_string());
            }
        };
        (path, String::new())
    }

    fn step(&mut self, world: &mut World) {
        let is_waiting = self.last_request.is_some_and(|request| world.history[request].ended.is_none());
        if is_waiting || world.now < self.next_step || !world.is_awake(&world.nodes[self.node]) {
            return;
        }
        self.next_step = world.now + self.rng.below(INTERVAL_MAX);
        if self.uses_files {
            let definition = ServiceSpec::parse(&self.next_definition(Status::Passing)).expect("a valid definition");
            world.nodes[self.node].services = vec![definition];
            world.reload(self.node);
        } else if let Some(process) = world.process(self.node) {
            let (path, body) = self.next_request(&process.local);
            self.last_request = Some(world.put_as(SERVICE, self.node, &format!("/v1/agent/{path}"), &body));
        }
    }
}

impl World {
    /// Starts the discovery workload with deploys: over HTTP at a server and a client agent, and from files at the next one.
    pub fn start_deploys(&mut self) {
        self.start_discovery();
        let client = self.setup.servers;
        let deployer = |node: usize| Deployer {
            node,
            uses_files: node > client,
            last_version: 0,
            last_request: None,
            next_step: self.now,
            rng: Rng::new(self.setup.seed ^ ((node as u64 + 1) << 32)),
        };
        let nodes = [0, client, client + 1].into_iter().filter(|node| *node < self.nodes.len());
        self.discovery.deployers = nodes.map(deployer).collect();
    }

    pub(super) fn tick_deploys(&mut self) {
        let mut deployers = std::mem::take(&mut self.discovery.deployers);
        for deployer in &mut deployers {
            deployer.step(self);
        }
        self.discovery.deployers = deployers;
    }
}
