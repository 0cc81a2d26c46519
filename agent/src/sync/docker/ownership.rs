//! Decides which container may use an ID, and which of the agent's instances have lost their container.

use super::Settings;
use super::checks::{Health, container_check_id, service_check_id};
use super::instances::{
    CONTAINER_KEY, Container, EXTERNAL_SOURCE, EXTERNAL_SOURCE_KEY, Instance, SOURCE_KEY, is_instance_id,
};
use super::inventory::{Inventory, Presence};
use super::objects::is_container_id;
use lictor_catalog::model::{CheckId, folded};
use lictor_client::rows::{Check, Service};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::rc::Rc;

/// The agent's services and checks, by their lower-case IDs.
#[derive(Default)]
pub(super) struct AgentState {
    pub(super) services: BTreeMap<String, Service>,
    pub(super) checks: BTreeMap<String, Check>,
    /// The node's address, if it is needed and the token may read it.
    pub(super) address: Option<IpAddr>,
}

impl AgentState {
    /// The IDs of the containers that this sync has registered.
    pub(super) fn containers(&self, settings: &Settings) -> impl Iterator<Item = &str> {
        self.services.values().filter_map(|service| container_of(service, settings))
    }

    fn is_in_maintenance(&self, instance: &str) -> bool {
        self.check(&CheckId::maintenance_of(instance)).is_some()
    }

    pub(super) fn check(&self, id: &str) -> Option<&Check> {
        self.checks.get(&*folded(id))
    }
}

/// The ID of a service's container, if it has the marks of this sync.
fn container_of<'a>(Service { id, meta, .. }: &'a Service, settings: &Settings) -> Option<&'a str> {
    let container = meta.get(CONTAINER_KEY)?;
    let is_marked = meta.get(EXTERNAL_SOURCE_KEY)? == EXTERNAL_SOURCE && *meta.get(SOURCE_KEY)? == settings.source;
    // Any client of the agent can write marks, and both IDs become parts of URLs.
    (is_marked && is_container_id(container) && is_instance_id(id)).then_some(container)
}

impl Instance {
    pub(super) fn equals(&self, service: &Service) -> bool {
        self.has_identity_of(service)
            && self.address_text() == service.address
            && self.tags == service.tags
            && self.meta == service.meta
    }

    fn has_identity_of(&self, service: &Service) -> bool {
        self.id == service.id && self.name == service.name && self.port == service.port && service.kind.is_empty()
    }

    /// Whether a service is this instance as registrator has left it, which often has a wrong address.
    pub(super) fn can_adopt(&self, service: &Service) -> bool {
        !service.meta.contains_key(EXTERNAL_SOURCE_KEY)
            && self.has_identity_of(service)
            && (!self.is_self_declared || self.address_text() == service.address)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ClaimError {
    #[error("the container {0} has this ID; omit SERVICE_ID, or make it unique for each container and port")]
    Duplicate(String),
    #[error("the agent has another service with this ID; change SERVICE_ID, or deregister that service")]
    ForeignService,
    #[error(
        "the agent has another instance with this ID, of -source={0:?}; use that source, or deregister the instance"
    )]
    ForeignSource(String),
    #[error("the agent has another check with the ID {0:?}; change SERVICE_ID")]
    ForeignCheck(String),
    #[error("its port is published only on loopback; publish it on an address that other nodes can reach")]
    Loopback,
    #[error("its check needs the node's address; start the sync with -ip, or give its token agent:read for this node")]
    NoNodeAddress,
}

/// An instance whose ID belongs to its container.
pub(super) struct Claim<'a> {
    pub(super) container: &'a Container,
    pub(super) instance: &'a Rc<Instance>,
    /// If not, only the health of an earlier registration is updated.
    pub(super) can_register: bool,
}

#[derive(Default)]
pub(super) struct Assignment<'a> {
    /// By lower-case ID.
    pub(super) claims: BTreeMap<String, Claim<'a>>,
    /// The IDs of the instances to deregister.
    pub(super) obsolete: Vec<&'a str>,
    /// Instances in maintenance whose container has stopped. They stay, since a restart must not end the maintenance.
    pub(super) stopped: Vec<&'a str>,
    pub(super) problems: Vec<String>,
}

pub(super) fn assign<'a>(settings: &Settings, inventory: &'a Inventory, agent: &'a AgentState) -> Assignment<'a> {
    let mut assignment = Assignment { problems: inventory.problems(), ..Assignment::default() };
    for (id, container) in inventory.containers() {
        assignment.problems.extend(container.errors.iter().map(|error| problem(container, error)));
        for instance in &container.instances {
            let claim = Claim { container, instance, can_register: true };
            let service = agent.services.get(&*folded(&instance.id));
            let rival = service.and_then(|service| container_of(service, settings)).filter(|owner| *owner != id);
            let result = match rival.map(|rival| inventory.get(rival)) {
                // The rival's inspection will decide.
                Some(Presence::Unknown) => continue,
                Some(Presence::Present(rival)) if defines(rival, &instance.id) => {
                    Err(ClaimError::Duplicate(rival.name.clone()))
                }
                // The former instance is removed first, so that neither it nor its statuses outlive their container.
                Some(_) if !agent.is_in_maintenance(&instance.id) => continue,
                _ => assignment.claim(settings, agent, claim),
            };
            if let Err(error) = result {
                assignment.problems.push(problem(container, format!("cannot register {:?}: {error}", instance.id)));
            }
        }
    }
    for (key, service) in &agent.services {
        if let Some(owner) = container_of(service, settings)
            && !assignment.claims.contains_key(key)
        {
            match inventory.get(owner) {
                Presence::Unknown => {}
                Presence::Present(container) if container.health == Health::Stopped && agent.is_in_maintenance(key) => {
                    assignment.stopped.push(&service.id);
                }
                Presence::Present(_) | Presence::Removed => assignment.obsolete.push(&service.id),
            }
        }
    }
    assignment
}

impl<'a> Assignment<'a> {
    fn claim(&mut self, settings: &Settings, agent: &AgentState, mut claim: Claim<'a>) -> Result<(), ClaimError> {
        let instance = claim.instance;
        let key = instance.id.to_lowercase();
        if let Some(earlier) = self.claims.get(&key) {
            return Err(ClaimError::Duplicate(earlier.container.name.clone()));
        }
        let service = agent.services.get(&key);
        if let Some(service) =
            service.filter(|service| container_of(service, settings).is_none() && !instance.can_adopt(service))
        {
            return Err(service
                .meta
                .get(SOURCE_KEY)
                .cloned()
                .map_or(ClaimError::ForeignService, ClaimError::ForeignSource));
        }
        // The ID `web:1` would take the first check of the service `web`.
        for id in [container_check_id(&key), service_check_id(&key)] {
            if agent.check(&id).is_some_and(|check| folded(&check.service) != key) {
                return Err(ClaimError::ForeignCheck(id));
            }
        }
        let result = match settings.ip.or(agent.address) {
            Some(node) if instance.is_on_loopback() && !node.is_loopback() => return Err(ClaimError::Loopback),
            None if instance.is_on_loopback() => Err(ClaimError::Loopback),
            None if instance.check_needs_node_address() => Err(ClaimError::NoNodeAddress),
            _ => Ok(()),
        };
        // That the node's address is unknown is no reason to remove a correct registration.
        claim.can_register = result.is_ok();
        if claim.can_register || service.is_some_and(|service| instance.equals(service)) {
            self.claims.insert(key, claim);
        }
        result
    }
}

pub(super) fn needs_node_address(settings: &Settings, inventory: &Inventory) -> bool {
    let mut instances = inventory.containers().flat_map(|(_, container)| &container.instances);
    settings.ip.is_none() && instances.any(|instance| instance.is_on_loopback() || instance.check_needs_node_address())
}

pub(super) fn problem(container: &Container, text: impl Display) -> String {
    format!("container {}: {text}", container.name)
}

fn defines(container: &Container, id: &str) -> bool {
    container.instances.iter().any(|instance| instance.id.eq_ignore_ascii_case(id))
}
