//! What the watches have reported, and which Services that has changed.

use super::Settings;
use super::instances::{convert, is_excluded};
use super::mirror::Mirror;
use super::objects::{Decoded, Service, ServiceType, Slice};
use lictor_cloud::k8s::{Event, Key};
use std::collections::{BTreeMap, BTreeSet};

struct Collection<T> {
    objects: BTreeMap<Key, T>,
    /// Whether `objects` is current, or why not; `None` before the first list.
    state: Option<Result<(), String>>,
}

impl<T> Default for Collection<T> {
    fn default() -> Self {
        Self { objects: BTreeMap::new(), state: None }
    }
}

impl<T: PartialEq> Collection<T> {
    /// Calls `changed` with the old and the new version of each object that differs.
    fn apply(&mut self, kind: &str, event: Event<T>, mut changed: impl FnMut(&Key, &T)) {
        match event {
            Event::Listed(objects) => {
                for (one, other) in [(&objects, &self.objects), (&self.objects, &objects)] {
                    let different = one.iter().filter(|(key, object)| other.get(*key) != Some(object));
                    different.for_each(|(key, object)| changed(key, object));
                }
                *self = Self { objects, state: Some(Ok(())) };
            }
            Event::Changed(key, new) if self.objects.get(&key) == new.as_ref() => {}
            Event::Changed(key, new) => {
                self.objects.remove(&key).iter().chain(&new).for_each(|object| changed(&key, object));
                self.objects.extend(new.map(|object| (key, object)));
            }
            Event::Failed(error) => self.state = Some(Err(format!("cannot watch {kind}: {error}"))),
        }
    }

    fn error(&self) -> Option<&str> {
        self.state.as_ref()?.as_ref().err().map(String::as_str)
    }
}

#[derive(Default)]
pub(super) struct Source {
    services: Collection<Decoded<Service>>,
    slices: Collection<Slice>,
    nodes: Collection<Option<String>>,
    /// The Services that need `nodes`, as of the last [`Self::update`].
    node_ports: BTreeSet<Key>,
    changed: BTreeSet<Key>,
}

impl Source {
    pub(super) fn apply_service(&mut self, event: Event<Decoded<Service>>) {
        self.services.apply("services", event, |key, _| _ = self.changed.insert(key.clone()));
    }

    pub(super) fn apply_slice(&mut self, event: Event<Slice>) {
        self.slices.apply("endpointslices", event, |key, slice| self.changed.extend(owner(key, slice)));
    }

    pub(super) fn apply_node(&mut self, event: Event<Option<String>>) {
        let mut has_changed = !matches!(event, Event::Changed(..));
        self.nodes.apply("nodes", event, |_, _| has_changed = true);
        if has_changed {
            self.changed.extend(self.node_ports.iter().cloned());
        }
    }

    pub(super) fn needs_nodes(&self) -> bool {
        !self.node_ports.is_empty()
    }

    /// Why nothing is known. Unknown Nodes concern only some Services.
    pub(super) fn error(&self) -> Option<&str> {
        self.services.error().or_else(|| self.slices.error())
    }

    pub(super) fn cluster_id(&self) -> Option<&str> {
        cluster_id(&self.services.objects)
    }

    /// Gives the mirror the changed Services. Returns whether it may write: not until every list is complete.
    pub(super) fn update(&mut self, settings: &Settings, mirror: &mut Mirror) -> bool {
        for key in &self.changed {
            let service = self.services.objects.get(key).filter(|service| !is_excluded(settings, key, service));
            match service {
                Some(Ok(service)) if service.spec.r#type == ServiceType::NodePort => {
                    self.node_ports.insert(key.clone())
                }
                _ => self.node_ports.remove(key),
            };
        }
        let is_current = self.services.state == Some(Ok(())) && self.slices.state == Some(Ok(()));
        if !is_current || (self.needs_nodes() && self.nodes.state.is_none()) {
            return false;
        }
        let changed = std::mem::take(&mut self.changed);
        let mut slices: BTreeMap<(&str, &str), Vec<_>> =
            changed.iter().map(|key| ((&*key.0, &*key.1), Vec::new())).collect();
        for ((namespace, _), slice) in self.slices.objects.iter().take_while(|_| !changed.is_empty()) {
            if let Some(list) = slice.service.as_deref().and_then(|name| slices.get_mut(&(namespace.as_str(), name))) {
                list.push(&slice.content);
            }
        }
        let nodes = self.nodes.error().map_or(Ok(&self.nodes.objects), Err);
        for (key, slices) in changed.iter().zip(slices.values()) {
            let converted =
                self.services.objects.get(key).map(|service| convert(settings, key, service, slices, nodes));
            mirror.set_service(key, converted.unwrap_or(Ok(Vec::new())));
        }
        true
    }
}

fn owner((namespace, _): &Key, slice: &Slice) -> Option<Key> {
    Some((namespace.clone(), slice.service.clone()?))
}

/// The UID of the API server's own Service identifies a cluster, and reading it needs no further permission.
pub(super) fn cluster_id(services: &BTreeMap<Key, Decoded<Service>>) -> Option<&str> {
    Some(&services.get(&("default".to_owned(), "kubernetes".to_owned()))?.as_ref().ok()?.metadata.uid)
}
