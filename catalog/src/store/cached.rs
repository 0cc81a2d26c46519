//! Edits that an agent makes to its copies of partial stores. None of them applies to the replicated catalog.

use super::nodes::NodeRow;
use super::{Scope, Store};
use crate::acl::Authorizer;
use crate::model::{Check, CheckDefinition, Node, SERF_HEALTH, Service, ServiceId, folded};
use crate::query::{self, HIDDEN};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Store {
    pub fn add_node(&mut self, node: &Arc<Node>) {
        self.insert_node(NodeRow { node: Arc::clone(node), index: node.modify_index });
    }

    /// Removes everything on the node with this folded name.
    pub fn drop_node(&mut self, node: &str) {
        let services: Vec<_> = self.services.of_node(node).map(|service| service.id.folded()).collect();
        for id in &services {
            self.services.remove(node, id);
        }
        let checks: Vec<_> = self.checks.of_node(node).map(|check| check.id.folded()).collect();
        for id in &checks {
            self.checks.remove(node, id);
        }
        self.nodes.remove(node);
        self.coordinates.remove(node);
    }

    fn drop_checks(&mut self, node: &str, service: &str, is_dropped: impl Fn(&Check) -> bool) {
        for check in self.checks.of_instance(node, service).to_vec().iter().filter(|check| is_dropped(check)) {
            self.checks.remove(node, &check.id.folded());
        }
    }

    /// Overlays this cached store with the agent's local state of its own node in `scope`; `None` if it has none there.
    /// `permissions` apply to names that the store does not show already. `denied` holds the folded IDs of instances
    /// whose registration is refused (`""`: the node); for these, only maintenance and failures of cached checks apply.
    pub fn with_own_rows<'a>(
        &self,
        scope: &Scope,
        node: &Arc<Node>,
        services: impl Iterator<Item = &'a Arc<Service>>,
        checks: impl Iterator<Item = &'a Arc<Check>>,
        denied: &BTreeSet<Arc<str>>,
        permissions: &dyn Authorizer,
    ) -> Option<Self> {
        let key = node.name.folded();
        if self.nodes.get(&key).is_none() && !permissions.node_read(&node.name) {
            return None;
        }
        let is_node = match scope {
            Scope::Node(name) => folded(name) == *key,
            Scope::Address(address) => node.address.parse() == Ok(*address),
            _ => false,
        };
        if is_node {
            let mut store = self.clone();
            store.add_node(node);
            return Some(store);
        }

        let is_selected = self.selector(scope)?;
        let is_accepted = |id: &ServiceId| !denied.contains(&id.folded());
        let visible = services.filter(|service| is_selected(service)).filter(|service| {
            permissions.service_read(&service.name)
                || self.services.of_name(&service.name.folded()).any(|shown| shown.name == service.name)
        });
        let own: Vec<_> = visible.filter(|service| is_accepted(&service.id)).collect();
        let listed: Vec<_> = self.services.of_node(&key).filter(|service| is_selected(service)).collect();
        if own.is_empty() && listed.is_empty() {
            return None;
        }

        let mut store = self.clone();
        store.add_node(node);
        // Drop the cached node checks, and always `serfHealth`: this agent is alive, whatever the servers recorded.
        store.drop_checks(&key, "", |check| is_accepted(&check.service_id) || *check.id == *SERF_HEALTH);
        for service in listed.iter().filter(|service| is_accepted(&service.id)) {
            store.services.remove(&key, &service.id.folded());
            // Keep retention markers and the verdicts of monitors and callers, which the agent cannot know locally.
            store.drop_checks(&key, &service.id.folded(), |check| !check.is_marker() && !check.is_verdict());
        }

        let ids: BTreeSet<_> = own.iter().chain(&listed).map(|service| &service.id).collect();
        for check in checks.filter(|check| check.service_id.is_empty() || ids.contains(&check.service_id)) {
            let is_worse = || self.check(&key, &check.id).is_some_and(|listed| check.status > listed.status);
            if is_accepted(&check.service_id) || check.id.is_maintenance() || is_worse() {
                store.checks.insert(Arc::clone(check));
            }
        }

        let selects_tags = matches!(scope, Scope::Prepared(name)
            if query::resolve(self, name).is_some_and(|query| !query.service.tags.is_empty()));
        for service in own {
            store.services.insert(match self.services.get(&key, &service.id.folded()) {
                _ if !service.enable_tag_override => Arc::clone(service),
                // With tag override, the catalog's tags apply. They may be why a query by tag omits the instance.
                Some(listed) => Arc::new(Service { tags: listed.tags.clone(), ..Service::clone(service) }),
                None if selects_tags => continue,
                None => Arc::clone(service),
            });
        }
        Some(store)
    }

    /// Whether `scope` has an instance on this node with one of these folded IDs. An empty ID matches any instance.
    pub fn lists_any(&self, scope: &Scope, node: &str, ids: &BTreeSet<Arc<str>>) -> bool {
        let Some(is_selected) = self.selector(scope) else { return false };
        let node = folded(node);
        if ids.contains("") {
            return self.services.of_node(&node).any(|service| is_selected(service));
        }
        ids.iter().filter_map(|id| self.services.get(&node, id)).any(|service| is_selected(service))
    }

    /// A predicate for the instances that belong to `scope`; `None` for scopes whose rows no agent registers.
    fn selector(&self, scope: &Scope) -> Option<impl Fn(&Service) -> bool + use<>> {
        let (name, is_mesh) = match scope {
            Scope::Service(name) => (name.clone(), false),
            Scope::Connect(name) => (name.clone(), true),
            Scope::Prepared(name) => {
                query::resolve(self, name).map(|query| (query.service.service, query.service.connect))?
            }
            Scope::Node(_) | Scope::Address(_) | Scope::Servers | Scope::Ingress(_) | Scope::Virtual(_) => return None,
        };
        let name = folded(&name).into_owned();
        (name != "consul").then_some(move |service: &Service| match is_mesh {
            true => service.mesh_name().is_some_and(|served| folded(&served) == name),
            false => folded(&service.name) == name,
        })
    }

    /// Removes from the definitions of checks everything that may be secret.
    pub fn hide_definitions(&mut self) {
        for check in self.checks.clone().iter() {
            // An empty definition only marks a standalone check.
            let Some(definition) =
                check.plain_definition().filter(|definition| **definition != CheckDefinition::default())
            else {
                continue;
            };
            let CheckDefinition { interval, timeout, deregister_after, .. } = *definition;
            let body = HIDDEN.to_owned();
            let hidden = CheckDefinition { interval, timeout, deregister_after, body, ..CheckDefinition::default() };
            self.checks.insert(Arc::new(Check { definition: Some(Box::new(hidden)), ..Check::clone(check) }));
        }
    }

    /// Whether [`Self::hide_definitions`] has removed anything.
    pub fn has_hidden_definitions(&self) -> bool {
        self.checks.iter().any(|check| check.definition.as_ref().is_some_and(|definition| definition.body == HIDDEN))
    }
}
