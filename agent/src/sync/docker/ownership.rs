//! Decides which container may use an ID, and which of the agent's instances have lost their container.

use super::Settings;
use super::checks::{Health, container_check_id, service_check_id};
use super::instances::{Container, Instance, SOURCE_KEY};
use super::inventory::{Inventory, Presence};
use super::marks::{AgentState, MarkedService, Origin};
use super::ports::Listener;
use lictor_catalog::model::EXTERNAL_SOURCE_KEY;
use lictor_catalog::model::folded;
use lictor_client::rows::Service;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::SocketAddr;
use std::rc::Rc;

const UNKNOWN_FAMILY: &str = "its ports differ for IPv4 and IPv6, and IPv4 is assumed; start the sync with -ip, or give its token agent:read for this node";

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

    /// Whether `service` is registrator's registration of this instance. The address may differ, as it is often wrong.
    pub(super) fn can_adopt(&self, service: &Service) -> bool {
        !service.meta.contains_key(EXTERNAL_SOURCE_KEY)
            && self.has_identity_of(service)
            && (!self.is_self_declared || self.address_text() == service.address)
    }

    /// Whether this instance replaces a service with the same ID whose engine is different or unknown. Matching
    /// addresses and ports show that, since two engines cannot publish the same address and port.
    fn succeeds(&self, settings: &Settings, MarkedService { service, origin, .. }: &MarkedService<'_>) -> bool {
        self.name == service.name
            && self.address_text() == service.address
            && (origin.is_none() || (self.port == service.port && !settings.internal))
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
    #[error(
        "the agent has another instance with this ID, which may be of another engine; change SERVICE_ID, or deregister the instance"
    )]
    ForeignEngine,
    #[error("the agent has another check with the ID {0:?}; change SERVICE_ID")]
    ForeignCheck(String),
    #[error("its port is published only on loopback; publish it on an address that other nodes can reach")]
    Loopback,
    #[error("its port leads elsewhere at {0}; publish it for both IPv4 and IPv6")]
    OtherFamily(SocketAddr),
    #[error("its check needs the node's address; start the sync with -ip, or give its token agent:read for this node")]
    NoNodeAddress,
}

/// A container's claim to an instance ID, with the instance to register under that ID.
#[derive(Clone)]
pub(super) struct Claim<'a> {
    container_id: &'a str,
    pub(super) container: &'a Container,
    pub(super) instance: Rc<Instance>,
    pub(super) origin: Origin,
    /// Whether the check statuses at the agent are from an earlier start of the container, or from another container.
    pub(super) has_outdated_health: bool,
    /// Whether the instance may be registered. If not, only the health of its existing registration is updated.
    pub(super) can_register: bool,
}

#[derive(Default)]
pub(super) struct Assignment<'a> {
    /// The accepted claims, by lower-case instance ID.
    pub(super) claims: BTreeMap<String, Claim<'a>>,
    /// The IDs of the instances to deregister.
    pub(super) obsolete: Vec<&'a str>,
    /// Instances in maintenance that no container serves, each with the reason. They stay registered to keep that mode.
    pub(super) drained: Vec<(&'a str, Health)>,
    pub(super) problems: BTreeSet<String>,
}

pub(super) fn assign<'a>(
    settings: &Settings,
    engine: &str,
    inventory: &'a Inventory,
    agent: &'a AgentState,
) -> Assignment<'a> {
    let assignment = Assignment { problems: inventory.problems().into_iter().collect(), ..Assignment::default() };
    let marked = agent.marked(settings, engine, inventory);
    let mut assigner = Assigner { settings, inventory, agent, marked, listeners: listeners(inventory), assignment };
    for mut claim in assigner.candidates(engine) {
        let mut result = assigner.claim(claim.clone());
        // Retry with the container's ID as prefix: a renamed container or another engine's sync has this default ID.
        if let (Err(ClaimError::Duplicate(_) | ClaimError::ForeignEngine), Some(suffix)) =
            (&result, &claim.instance.id_suffix)
        {
            let id = format!("{:.12}:{}{suffix}", claim.container_id, claim.container.name);
            Rc::make_mut(&mut claim.instance).id = id;
            result = assigner.claim(claim.clone());
        }
        if let Err(error) = result {
            assigner
                .assignment
                .problems
                .insert(problem(claim.container, format!("cannot register {:?}: {error}", claim.instance.id)));
        }
    }
    assigner.finish()
}

struct Assigner<'s, 'a> {
    settings: &'s Settings,
    inventory: &'a Inventory,
    agent: &'a AgentState,
    marked: BTreeMap<&'a str, MarkedService<'a>>,
    listeners: BTreeSet<Listener>,
    assignment: Assignment<'a>,
}

impl<'a> Assigner<'_, 'a> {
    /// A claim for each instance of each container. Registered instances come first, so that they keep their IDs.
    fn candidates(&mut self, engine: &str) -> Vec<Claim<'a>> {
        let mut registered = BTreeMap::<_, Vec<_>>::new();
        for marked in self.marked.values().filter(|marked| marked.is_own) {
            registered.entry(marked.container).or_default().push(marked.service);
        }

        let mut known = Vec::new();
        let mut new = Vec::new();
        for (container_id, container) in self.inventory.containers() {
            self.assignment.problems.extend(container.errors.iter().map(|error| problem(container, error)));
            let services = registered.remove(container_id).unwrap_or_default();
            if self.settings.ip.or(self.agent.address).is_none() && depends_on_family(container, &self.listeners) {
                self.assignment.problems.insert(problem(container, UNKNOWN_FAMILY));
            }

            let is_ipv6 = self.agent.address.is_some_and(|address| address.is_ipv6());
            let instances = if is_ipv6 { &container.ipv6_instances } else { &container.instances };
            for instance in instances {
                let claim = |instance| Claim {
                    container_id,
                    container,
                    instance,
                    origin: Origin { engine: engine.to_owned(), started_at: container.started_at.clone() },
                    has_outdated_health: false,
                    can_register: true,
                };
                match as_registered(container, instance, &services) {
                    Some(instance) => known.push(claim(instance)),
                    None => new.push(claim(self.with_drained_id(container, instance))),
                }
            }
        }

        known.append(&mut new);
        known
    }

    /// Gives a new instance the ID of one in maintenance with the same container name and port, whatever the host name.
    fn with_drained_id(&self, container: &Container, instance: &Rc<Instance>) -> Rc<Instance> {
        let mut instance = Rc::clone(instance);
        if let Some(suffix) = &instance.id_suffix {
            let end = format!(":{}{suffix}", container.name);
            let mut ids = self.marked.values().filter(|marked| marked.is_own).map(|marked| &marked.service.id);
            if let Some(id) = ids.find(|id| id.ends_with(&end) && self.agent.is_in_maintenance(id)) {
                Rc::make_mut(&mut instance).id.clone_from(id);
            }
        }
        instance
    }

    /// Accepts or rejects a claim. Returns `Ok` without adding it if the decision must wait for a later reconciliation.
    fn claim(&mut self, mut claim: Claim<'a>) -> Result<(), ClaimError> {
        let key = claim.instance.id.to_lowercase();
        if let Some(earlier) = self.assignment.claims.get(&key) {
            // If two containers have the same name, one has been removed, which its next inspection will show.
            let is_replaced =
                earlier.container_id != claim.container_id && earlier.container.name == claim.container.name;
            return if is_replaced { Ok(()) } else { Err(ClaimError::Duplicate(earlier.container.name.clone())) };
        }
        if let Some(marked) = self.marked.get_mut(key.as_str()) {
            if *self.inventory.get(marked.container) == Presence::Unknown {
                return Ok(());
            }
            marked.is_own |= claim.instance.succeeds(self.settings, marked);
            if !marked.is_own {
                return Err(ClaimError::ForeignEngine);
            }
            let is_replacement = marked.container != claim.container_id;
            // Wait for the old instance's deregistration, so that neither it nor its checks outlive their container.
            if is_replacement && !self.agent.is_in_maintenance(&key) {
                return Ok(());
            }
            claim.has_outdated_health = is_replacement
                || marked.origin.as_ref().is_some_and(|origin| origin.started_at != claim.origin.started_at);
        }
        self.add(key, claim)
    }

    /// Adds a claim unless it conflicts with other services or with the node's address.
    fn add(&mut self, key: String, mut claim: Claim<'a>) -> Result<(), ClaimError> {
        let Self { settings, agent, .. } = *self;
        let instance = &claim.instance;
        let service = agent.services.get(&key);
        if let Some(service) = service
            && !self.marked.contains_key(key.as_str())
            && !instance.can_adopt(service)
        {
            return Err(service
                .meta
                .get(SOURCE_KEY)
                .cloned()
                .map_or(ClaimError::ForeignService, ClaimError::ForeignSource));
        }

        // Check IDs can collide: `service:web:1` is both the check of the instance `web:1` and the first one of `web`.
        for id in [container_check_id(&key), service_check_id(&key)] {
            if agent.check(&id).is_some_and(|check| folded(&check.service) != key) {
                return Err(ClaimError::ForeignCheck(id));
            }
        }
        if let Some((address, _)) = instance.rival.filter(|rival| self.listeners.contains(rival)) {
            return Err(ClaimError::OtherFamily(address));
        }

        let result = match settings.ip.or(agent.address) {
            Some(node) if instance.is_on_loopback() && !node.is_loopback() => return Err(ClaimError::Loopback),
            None if instance.is_on_loopback() => Err(ClaimError::Loopback),
            None if instance.check_needs_node_address() => Err(ClaimError::NoNodeAddress),
            _ => Ok(()),
        };
        // While the node's address is unknown, keep an existing registration that is correct.
        claim.can_register = result.is_ok();
        if claim.can_register || service.is_some_and(|service| instance.equals(service)) {
            self.assignment.claims.insert(key, claim);
        }
        result
    }

    /// Classifies each unclaimed instance as another engine's, drained or obsolete, and returns the assignment.
    fn finish(self) -> Assignment<'a> {
        let Self { inventory, agent, marked, mut assignment, .. } = self;
        for (key, MarkedService { service, container, origin, is_own }) in marked {
            let health = match inventory.get(container) {
                _ if assignment.claims.contains_key(key) => continue,
                Presence::Unknown => continue,
                Presence::Present(container) if container.health == Health::Stopped => Health::Stopped,
                Presence::Present(_) => Health::Unpublished,
                Presence::Removed => Health::Removed,
            };
            if !is_own {
                assignment.problems.insert(foreign_instance(&service.id, origin));
            } else if agent.is_in_maintenance(key) {
                assignment.drained.push((&service.id, health));
            } else {
                assignment.obsolete.push(&service.id);
            }
        }
        assignment
    }
}

/// If the instance is among its container's registered `services`, returns it with the ID and address it has there. The
/// defaults would change when the container or the host is renamed, or a network is added.
fn as_registered(container: &Container, instance: &Rc<Instance>, services: &[&Service]) -> Option<Rc<Instance>> {
    let has_former_id = |service: &Service| {
        instance.id_suffix.as_ref().is_some_and(|suffix| service.id.ends_with(suffix))
            && container.instances.iter().all(|other| other.id != service.id)
    };
    // Take the first match, so that two syncs with different host names keep the same service.
    let service = services.iter().find(|service| service.id == instance.id || has_former_id(service))?;
    let mut instance = Rc::clone(instance);
    if instance.id != service.id {
        Rc::make_mut(&mut instance).id.clone_from(&service.id);
    }
    let address = service.address.parse().ok();
    if instance.has_default_network
        && instance.address != address
        && container.addresses.values().any(|own| Some(*own) == address)
    {
        Rc::make_mut(&mut instance).address = address;
    }
    Some(instance)
}

/// The warning about an instance of another engine. If the engine is known, all its instances share one text.
fn foreign_instance(id: &str, origin: Option<Origin>) -> String {
    match origin {
        Some(Origin { engine, .. }) => format!(
            "the agent also has instances of the engine {engine:?}; if that is gone, remove them with lictor services deregister"
        ),
        None => format!(
            "instance {id:?} has no container at this engine; unless it is of another host, remove it with lictor services deregister"
        ),
    }
}

pub(super) fn needs_node_address(settings: &Settings, inventory: &Inventory) -> bool {
    let listeners = listeners(inventory);
    let needs_address = |instance: &Rc<Instance>| instance.is_on_loopback() || instance.check_needs_node_address();
    let mut containers = inventory.containers().map(|(_, container)| container);
    settings.ip.is_none()
        && containers
            .any(|container| container.instances.iter().any(needs_address) || depends_on_family(container, &listeners))
}

fn depends_on_family(container: &Container, listeners: &BTreeSet<Listener>) -> bool {
    container.instances.iter().zip(&container.ipv6_instances).any(|(ipv4, ipv6)| {
        (ipv4.address, ipv4.port, &ipv4.tags) != (ipv6.address, ipv6.port, &ipv6.tags)
            || ipv4.rival.iter().chain(&ipv6.rival).any(|rival| listeners.contains(rival))
    })
}

fn listeners(inventory: &Inventory) -> BTreeSet<Listener> {
    inventory.containers().flat_map(|(_, container)| container.listeners.iter().copied()).collect()
}

pub(super) fn problem(container: &Container, text: impl Display) -> String {
    format!("container {}: {text}", container.name)
}
