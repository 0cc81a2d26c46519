use super::super::inventory::{Inventory, Presence};
use super::super::marks::AgentState;
use super::super::mirror::{Action, Mirror, Write};
use super::super::ownership::assign;
use super::*;
use lictor_base::time::Instant;
use serde_json::{Value, json};
use std::time::Duration;

/// A sync, and an agent that refuses the service `denied`.
#[derive(Default)]
pub(super) struct Fixture {
    pub(super) settings: Settings,
    pub(super) engine: &'static str,
    pub(super) now: Instant,
    pub(super) inventory: Inventory,
    pub(super) mirror: Mirror,
    pub(super) agent: AgentState,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self { settings: settings(), engine: "e1", now: Instant::BOOT, ..Self::default() }
    }

    /// With the container `m`, whose instance `web` is registered and passes.
    pub(super) fn with_web() -> Self {
        let mut fixture = Self::new();
        fixture.run("m", "healthy", "SERVICE_ID=web");
        assert_eq!(fixture.step(0), "register web");
        assert_eq!(fixture.step(0), "running web, check web");
        fixture.set_check("service:web", "web", "passing");
        fixture
    }

    pub(super) fn run(&mut self, name: &str, state: &str, labels: &str) {
        let inspection = Inspection { id: name.into(), name: name.into(), ..inspection("docker", state, labels) };
        self.observe(name, Presence::Present(Box::new(convert(&self.settings, &inspection))));
    }

    /// Runs the healthy container `id` with a changed inspection.
    pub(super) fn run_with(&mut self, id: &str, labels: &str, change: impl FnOnce(&mut Inspection)) {
        let mut inspection = Inspection { id: id.into(), name: id.into(), ..inspection("docker", "healthy", labels) };
        change(&mut inspection);
        self.observe(id, Presence::Present(Box::new(convert(&self.settings, &inspection))));
    }

    /// Starts a new process for the sync.
    pub(super) fn restart(&mut self, host_name: &str) {
        self.settings.host_name = host_name.to_owned();
        self.inventory = Inventory::default();
        self.mirror = Mirror::default();
    }

    pub(super) fn drain(&mut self, id: &str) {
        self.set_check(&format!("_service_maintenance:{id}"), id, "critical");
    }

    pub(super) fn observe(&mut self, id: &str, presence: Presence) {
        self.inventory.track(self.now, id);
        self.inventory.finish_inspection(self.now, id, Ok::<_, &str>(presence));
    }

    pub(super) fn set_check(&mut self, id: &str, service: &str, status: &str) {
        let check = self.agent.checks.entry(id.to_lowercase()).or_default();
        check.service = service.to_owned();
        check.status = lictor_catalog::Status::parse(status).unwrap();
    }

    pub(super) fn register(&mut self, mut body: Value) {
        body["Service"] = body["Name"].take();
        let id = body["ID"].as_str().unwrap();
        for check in body["Checks"].as_array().into_iter().flatten() {
            let check_id = check["CheckID"].as_str().unwrap();
            if self.agent.check(check_id).is_none() {
                self.set_check(check_id, id, check["Status"].as_str().unwrap_or("critical"));
            }
            self.agent.checks.get_mut(&check_id.to_lowercase()).unwrap().notes =
                check["Notes"].as_str().unwrap_or("").into();
        }
        self.agent.services.insert(id.to_lowercase(), serde_json::from_value(body).unwrap());
    }

    /// Lets some seconds pass, applies one plan, and describes its writes.
    pub(super) fn step(&mut self, seconds: u64) -> String {
        self.now = self.now + Duration::from_secs(seconds);
        self.inventory.set_registered(self.now, self.agent.containers(&self.settings));
        let assignment = assign(&self.settings, self.engine, &self.inventory, &self.agent);
        let mut texts = Vec::new();
        for write in self.mirror.plan(self.now, &self.settings, &assignment, &self.agent) {
            let result = self.apply(&write);
            texts.push(format!("{} {}", result.unwrap_or("refused"), write.id));
            self.mirror.complete(
                self.now,
                &write,
                result.map(drop).map_err(|text| lictor_client::ClientError::Invalid(text.to_owned())),
            );
        }
        texts.join(", ")
    }

    pub(super) fn apply(&mut self, Write { action, id }: &Write) -> Result<&'static str, &'static str> {
        match action {
            Action::Register(registration) if registration.instance.name == "denied" => Err("403"),
            Action::Register(registration) => {
                self.register(json!(registration.body(&self.settings)));
                Ok("register")
            }
            Action::SetHealth(health) => {
                self.set_check(&format!("container:{id}"), id, health.status().as_str());
                Ok(health.as_str())
            }
            Action::Deregister => {
                self.agent.services.remove(id);
                self.agent.checks.retain(|_, check| check.service != *id);
                Ok("deregister")
            }
            Action::RemoveCheck => self.agent.checks.remove(&format!("service:{id}")).map(|_| "uncheck").ok_or("404"),
            Action::RunCheck => Ok("check"),
        }
    }

    pub(super) fn problems(&self) -> String {
        self.mirror.problems(&assign(&self.settings, self.engine, &self.inventory, &self.agent)).join("\n")
    }
}
