//! Registration and removal of nodes, services and checks: how the rows change, and which indexes rise.
//!
//! Which readers see a change: a node's own row and its node checks are seen by readers of the node and of every
//! service on it; an instance and its checks by readers of the node and of that service.

use super::apply::Change;
use super::nodes::NodeRow;
use super::services::mesh_watch;
use super::{Refusal, Store, Watch};
use crate::command::{LIVENESS_LEVEL, Register};
use crate::model::{Check, CheckId, Event, Node, SERF_HEALTH, Service, ServiceId, ServiceName, Status, Turn, folded};
use crate::shared_node::is_shared_node;
use std::sync::Arc;
use uuid::Uuid;

impl Store {
    /// All or nothing: everything that can be refused is refused before the first change.
    pub(super) fn register(&mut self, register: &Register, change: &mut Change) -> Result<(), Refusal> {
        self.protect_shared_node(register)?;
        self.register_unprotected(register, change)
    }

    /// As [`Self::register`], for the shared node's own commands.
    pub(super) fn register_unprotected(&mut self, register: &Register, change: &mut Change) -> Result<(), Refusal> {
        let renamed = self.admit(register)?;
        if let Some(old) = renamed {
            self.remove_node(&old, change);
        }
        let node = self.put_node(register, change);
        if let Some(service) = &register.service {
            self.put_service(&node, service, change);
        }
        let mut node_checks_changed = false;
        for check in &register.checks {
            node_checks_changed |= self.put_check(&node, check, change);
        }
        if node_checks_changed {
            self.bump_services_of(&node.name.folded(), change);
        }
        Ok(())
    }

    /// A node of another store, without its ID if a different node has that here. Taking the ID would remove that node.
    pub(super) fn with_free_id(&self, node: &Node) -> Node {
        let is_free = |id: &Uuid| self.node_by_id(*id).is_none_or(|holder| holder.name.folded() == node.name.folded());
        Node { id: node.id.filter(is_free), ..node.clone() }
    }

    /// Writes the row of a node of another store, unless a live agent with another ID has its name.
    pub(super) fn copy_node(&mut self, node: &Node, change: &mut Change) {
        let _ = self.register_unprotected(&Register { node: self.with_free_id(node), ..Register::default() }, change);
    }

    /// Writes rows of another store, unless their node or the instance of a check is missing.
    pub(super) fn register_on(
        &mut self,
        node: &str,
        instance: Option<&Service>,
        checks: Vec<Check>,
        change: &mut Change,
    ) {
        let Some(node) = self.node(node).map(|node| Node::clone(node)) else { return };
        let register = Register { node, skip_node_update: true, service: instance.cloned(), checks };
        let _ = self.register_unprotected(&register, change);
    }

    /// Checks whether the registration is valid. If its node id moves here from another name, returns that name
    /// (folded).
    fn admit(&self, register: &Register) -> Result<Option<Arc<str>>, Refusal> {
        let key = folded(&register.node.name);
        let existing = self.nodes.get(&key).map(|row| &row.node);
        let mut renamed = None;
        if existing.is_none() || !register.skip_node_update {
            renamed = self.admit_id(&register.node, existing)?;
        }
        for check in register.checks.iter().filter(|check| !check.service_id.is_empty()) {
            let id = folded(&check.service_id);
            let along = register.service.as_ref().is_some_and(|service| folded(instance_id(service)) == id);
            if !along && self.services.get(&key, &id).is_none() {
                let service = check.service_id.as_str().to_owned();
                return Err(Refusal::MissingService { node: register.node.name.clone(), service });
            }
        }
        Ok(renamed)
    }

    /// Neither an id nor a name may be taken from a live node. Gossip settles such conflicts; this is the last line of
    /// defence.
    fn admit_id(&self, node: &Node, existing: Option<&Arc<Node>>) -> Result<Option<Arc<str>>, Refusal> {
        let Some(id) = node.id else { return Ok(None) };
        if let Some(&Node { id: Some(holder), ref name, .. }) = existing.map(|existing| &**existing)
            && holder != id
            && self.lives(&name.folded())
        {
            return Err(Refusal::NameTaken { node: node.name.clone(), holder });
        }
        let key = folded(&node.name);
        let other = self.nodes.by_id(id).map(|row| &row.node).filter(|other| *folded(&other.name) != *key);
        match other {
            Some(other) if self.lives(&other.name.folded()) => {
                Err(Refusal::IdTaken { id, node: node.name.clone(), holder: other.name.clone() })
            }
            other => Ok(other.map(|other| other.name.folded())),
        }
    }

    fn lives(&self, node: &str) -> bool {
        self.check(node, SERF_HEALTH).is_some_and(|check| check.status == Status::Passing)
    }

    /// Writes the node's row and returns it. A node keeps the spelling it came with, since every row on it repeats it,
    /// and keeps its id when registered by hand without one.
    fn put_node(&mut self, register: &Register, change: &mut Change) -> Arc<Node> {
        let key = register.node.name.folded();
        let old = self.nodes.get(&key).map(|row| Arc::clone(&row.node));
        let mut node = register.node.clone();
        (node.create_index, node.modify_index) = (change.index, change.index);
        let turn = if old.is_none() { Turn::Came } else { Turn::Changed };
        if let Some(old) = old {
            node.name = old.name.clone();
            node.id = node.id.or(old.id);
            (node.create_index, node.modify_index) = (old.create_index, old.modify_index);
            if register.skip_node_update || node == *old {
                return old;
            }
            node.modify_index = change.index;
        }
        let node = Arc::new(node);
        self.journal_event(change, || Event::Node { node: node.name.clone(), turn });
        self.insert_node(NodeRow { node: Arc::clone(&node), index: change.index });
        self.nodes.index = change.index;
        change.touch(Watch::Nodes);
        change.touch(Watch::Node(Arc::clone(&key)));
        self.bump_services_of(&key, change);
        node
    }

    fn put_service(&mut self, node: &Node, service: &Service, change: &mut Change) {
        let mut row = service.clone();
        row.node = node.name.clone();
        row.id = ServiceId::from(instance_id(service));
        row.name = self.services.shared(&row.name);
        (row.create_index, row.modify_index) = (change.index, change.index);
        let key = row.node.folded();
        let old = self.services.get(&key, &row.id.folded()).cloned();
        if let Some(old) = &old {
            (row.create_index, row.modify_index) = (old.create_index, old.modify_index);
            if row == **old {
                return;
            }
            row.modify_index = change.index;
        }
        let relabelled = old.as_deref().is_none_or(|old| old.name != row.name || old.tags != row.tags);
        let respelled = old.as_deref().is_some_and(|old| old.id != row.id);
        if relabelled {
            self.services.list_index = change.index;
        }
        change.touch(Watch::Services);
        self.journal_service(&row, if old.is_none() { Turn::Came } else { Turn::Changed }, change);
        let row = Arc::new(row);
        self.health_changed(&row.node, &row.id, &row.name, change);
        if let Some(old) = old.as_deref().filter(|old| old.name != row.name && self.feature_level >= LIVENESS_LEVEL) {
            self.health_changed(&row.node, &row.id, &old.name, change);
        }
        let spellings = self.spellings(old.iter().chain([&row]));
        if let Some((left, last)) = self.services.insert(Arc::clone(&row)) {
            self.bump_left(left, last, change);
        }
        self.notice_respelling(&spellings, change);
        self.services.index = change.index;
        self.bump_service(row.name.folded(), change);
        self.bump_node(&key, change);
        self.change_mesh_role(old.as_deref().and_then(mesh_watch), mesh_watch(&row), change);
        if old.is_some() && (relabelled || respelled) {
            self.relabel_checks(&key, &row, change);
        }
    }

    /// An instance has come, changed or gone. Its roles in the mesh are given as the watches that they touch.
    fn change_mesh_role(&mut self, old: Option<Watch>, new: Option<Watch>, change: &mut Change) {
        for watch in old.into_iter().chain(new) {
            if let Watch::Endpoints(served) = &watch {
                self.update_address(served, change);
            }
            change.touch(watch);
        }
    }

    /// Checks repeat the name and tags of their service.
    fn relabel_checks(&mut self, node: &str, service: &Service, change: &mut Change) {
        let checks = self.checks.of_instance(node, &service.id.folded()).to_vec();
        for check in checks {
            self.write_check(Check { modify_index: change.index, ..labelled(&check, service) }, change);
        }
    }

    /// Returns whether a node check came, changed or went, which readers of every service on the node see.
    fn put_check(&mut self, node: &Node, check: &Check, change: &mut Change) -> bool {
        let key = node.name.folded();
        let service = match check.service_id.is_empty() {
            true => None,
            false => self.services.get(&key, &folded(&check.service_id)).cloned(),
        };
        let mut row = match &service {
            Some(service) => labelled(check, service),
            None => Check {
                service_id: ServiceId::default(),
                service_name: ServiceName::default(),
                service_tags: Vec::new(),
                ..check.clone()
            },
        };
        row.node = node.name.clone();
        if row.id.is_empty() {
            row.id = CheckId::from(row.name.as_str());
        }
        (row.create_index, row.modify_index) = (change.index, change.index);
        let old = self.checks.get(&key, &row.id.folded()).cloned();
        if let Some(old) = &old {
            (row.create_index, row.modify_index) = (old.create_index, old.modify_index);
            if row == **old {
                return false;
            }
            row.modify_index = change.index;
        }
        // What earlier levels do with an entry never changes.
        if self.feature_level >= 2 && old.as_ref().is_none_or(|old| old.status != row.status) {
            self.history.record(&row, self.time_ms);
        }
        self.journal_check(old.as_deref(), &row, change);
        for check in old.as_deref().filter(|old| old.service_id != row.service_id).into_iter().chain([&row]) {
            self.health_changed(&key, &check.service_id, &check.service_name, change);
        }
        self.write_check(row, change);
        self.bump_node(&key, change);
        let spoke_of = old.map(|old| old.service_name.folded());
        let speaks_of = service.map_or_else(|| Arc::from(""), |service| service.name.folded());
        let mut of_node = false;
        for name in spoke_of.into_iter().chain([speaks_of]) {
            match name.is_empty() {
                true => of_node = true,
                false => self.bump_service(name, change),
            }
        }
        of_node
    }

    /// Writes a check of an existing node.
    pub(super) fn set_check(&mut self, check: &Check, change: &mut Change) {
        if let Some(node) = self.node(&check.node).cloned()
            && self.put_check(&node, check, change)
        {
            self.bump_services_of(&node.name.folded(), change);
        }
    }

    fn write_check(&mut self, check: Check, change: &mut Change) {
        let critical = (check.status == Status::Critical).then(|| (check.node.folded(), check.id.folded()));
        self.checks.insert(Arc::new(check));
        self.checks.index = change.index;
        change.touch(Watch::Checks);
        if let Some((node, id)) = critical {
            self.end_sessions_needing(&node, &id, change);
        }
    }

    /// Removes the node and everything on it.
    pub(super) fn remove_node(&mut self, key: &str, change: &mut Change) {
        let Some(row) = self.nodes.remove(key) else { return };
        self.journal_event(change, || Event::Node { node: row.node.name.clone(), turn: Turn::Went });
        self.nodes.index = change.index;
        change.touch(Watch::Nodes);
        change.touch(Watch::Node(Arc::from(key)));
        self.remove_coordinate(key, change);
        self.remove_dependencies(key, change);
        self.remove_conditions(key, change);
        self.end_sessions_of(key, change);
        let services: Vec<_> = self.services.of_node(key).map(|service| service.id.folded()).collect();
        for id in services {
            self.take_service(key, &id, change);
        }
        let checks: Vec<_> = self.checks.of_node(key).map(|check| check.id.folded()).collect();
        for id in checks {
            self.take_check(key, &id, change);
        }
    }

    /// Removes the instance and its checks.
    pub(super) fn remove_service(&mut self, node: &str, id: &str, change: &mut Change) {
        let Some(service) = self.take_service(node, id, change) else { return };
        self.journal_service(&service, Turn::Went, change);
        let checks: Vec<_> = self.checks.of_instance(node, id).iter().map(|check| check.id.folded()).collect();
        for id in checks {
            self.take_check(node, &id, change);
        }
        self.bump_node(node, change);
    }

    pub(super) fn remove_check(&mut self, node: &str, id: &str, change: &mut Change) {
        let Some(check) = self.take_check(node, id, change) else { return };
        self.journal_maintenance(&check, Status::Critical, Status::Passing, change);
        self.bump_node(node, change);
        match check.service_id.is_empty() {
            true => self.bump_services_of(node, change),
            false => self.bump_service(check.service_name.folded(), change),
        }
    }

    fn take_service(&mut self, node: &str, id: &str, change: &mut Change) -> Option<Arc<Service>> {
        let spellings = self.spellings(self.services.get(node, id));
        let (service, last) = self.services.remove(node, id)?;
        if is_shared_node(node) {
            self.shared_definitions.remove(id);
        }
        self.notice_respelling(&spellings, change);
        self.health_changed(node, id, &service.name, change);
        self.services.index = change.index;
        self.services.list_index = change.index;
        change.touch(Watch::Services);
        self.bump_left(service.name.folded(), last, change);
        self.change_mesh_role(mesh_watch(&service), None, change);
        Some(service)
    }

    fn take_check(&mut self, node: &str, id: &str, change: &mut Change) -> Option<Arc<Check>> {
        let check = self.checks.remove(node, id)?;
        self.history.forget(node, id);
        self.health_changed(node, &check.service_id, &check.service_name, change);
        self.checks.index = change.index;
        change.touch(Watch::Checks);
        self.end_sessions_needing(node, id, change);
        Some(check)
    }

    /// An instance left this service; if it was the last one, readers of any missing service learn a new index.
    fn bump_left(&mut self, name: Arc<str>, last: bool, change: &mut Change) {
        if last {
            self.services.extinct = change.index;
        }
        self.bump_service(name, change);
    }

    pub(super) fn bump_service(&mut self, name: Arc<str>, change: &mut Change) {
        self.services.bump(&name, change.index);
        self.services.mesh_watches(&name).for_each(|watch| change.touch(watch));
        change.touch(Watch::Service(name));
    }

    fn bump_services_of(&mut self, node: &str, change: &mut Change) {
        for name in self.services.names_of(node) {
            self.bump_service(name, change);
        }
    }

    pub(super) fn bump_node(&mut self, key: &str, change: &mut Change) {
        self.nodes.bump(key, change.index);
        change.touch(Watch::Node(Arc::from(key)));
    }
}

/// The check with the id, name and tags of its service.
fn labelled(check: &Check, service: &Service) -> Check {
    Check {
        service_id: service.id.clone(),
        service_name: service.name.clone(),
        service_tags: service.tags.clone(),
        ..check.clone()
    }
}

/// Callers set the id. If it is missing, the name takes its place, as in Consul.
pub(super) fn instance_id(service: &Service) -> &str {
    if service.id.is_empty() { &service.name } else { &service.id }
}
