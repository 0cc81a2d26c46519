//! The Kubernetes objects that the watches have reported, and the Services that must be converted again as a result.

use super::Settings;
use super::annotations::Annotations;
use super::instances::{Nodes, convert, is_excluded};
use super::mirror::Mirror;
use super::objects::{Decoded, Node, Service, ServiceType, Slice};
use lictor_cloud::k8s::{Event, Key};
use std::collections::{BTreeMap, BTreeSet};

/// The scope of a watch that covers all namespaces. Any other scope is the name of a namespace.
pub(super) const ALL: &str = "";

fn covers(scope: &str, (namespace, _): &Key) -> bool {
    scope == ALL || scope == namespace
}

struct Collection<T> {
    objects: BTreeMap<Key, T>,
    /// For each scope that has been listed or has failed: whether its objects are current, or why not.
    states: BTreeMap<String, Result<(), String>>,
}

impl<T> Default for Collection<T> {
    fn default() -> Self {
        Self { objects: BTreeMap::new(), states: BTreeMap::new() }
    }
}

impl<T: PartialEq> Collection<T> {
    /// Applies a watch event. Calls `changed` with the old and with the new version of each object that differs.
    fn apply(&mut self, kind: &str, scope: &str, event: Event<T>, mut changed: impl FnMut(&Key, &T)) {
        match event {
            Event::Listed(mut objects) => {
                let former: BTreeMap<_, _> = self.objects.extract_if(.., |key, _| covers(scope, key)).collect();
                for (side, other) in [(&objects, &former), (&former, &objects)] {
                    let different = side.iter().filter(|(key, object)| other.get(*key) != Some(object));
                    different.for_each(|(key, object)| changed(key, object));
                }
                self.objects.append(&mut objects);
                self.states.insert(scope.to_owned(), Ok(()));
            }
            Event::Changed(key, new) if self.objects.get(&key) == new.as_ref() => {}
            Event::Changed(key, new) => {
                self.objects.remove(&key).iter().chain(&new).for_each(|object| changed(&key, object));
                self.objects.extend(new.map(|object| (key, object)));
            }
            Event::Failed(error) => {
                self.states.insert(scope.to_owned(), Err(format!("cannot watch {kind}: {error}")));
            }
        }
    }

    fn error(&self, scope: &str) -> Option<&str> {
        self.states.get(scope)?.as_ref().err().map(String::as_str)
    }
}

#[derive(Default)]
pub(super) struct Source {
    /// The scopes in which Services and slices are watched: one for all namespaces, or one for each allowed namespace.
    scopes: Vec<String>,
    may_read_nodes: bool,
    services: Collection<Decoded<Service>>,
    slices: Collection<Slice>,
    nodes: Collection<Node>,
    /// The `NodePort` Services, which need `nodes`, as of the last [`Self::update`].
    node_ports: BTreeSet<Key>,
    changed: BTreeSet<Key>,
    /// How many full lists the watches have received. Any may come from a cluster that was rebuilt at the same address.
    pub(super) lists: u64,
}

impl Source {
    pub(super) fn new(scopes: Vec<String>, may_read_nodes: bool) -> Self {
        Self { scopes, may_read_nodes, ..Self::default() }
    }

    pub(super) fn apply_service(&mut self, scope: &str, event: Event<Decoded<Service>>) {
        self.lists += u64::from(matches!(event, Event::Listed(_)));
        self.services.apply("services", scope, event, |key, _| _ = self.changed.insert(key.clone()));
    }

    pub(super) fn apply_slice(&mut self, scope: &str, event: Event<Slice>) {
        self.lists += u64::from(matches!(event, Event::Listed(_)));
        self.slices.apply("endpointslices", scope, event, |key, slice| self.changed.extend(owner(key, slice)));
    }

    pub(super) fn apply_node(&mut self, event: Event<Node>) {
        if !matches!(event, Event::Changed(..)) {
            self.changed.extend(self.node_ports.iter().cloned());
        }
        let mut names = BTreeSet::new();
        self.nodes.apply("nodes", ALL, event, |(_, name), _| _ = names.insert(name.clone()));
        for (key, slice) in self.slices.objects.iter().take_while(|_| !names.is_empty()) {
            let mut endpoints = slice.content.iter().flat_map(|content| &content.endpoints);
            if endpoints.any(|endpoint| names.contains(&endpoint.node_name)) {
                self.changed.extend(owner(key, slice));
            }
        }
    }

    /// Whether to watch the Nodes: if that is permitted, or if a `NodePort` Service must report the denial.
    pub(super) fn needs_nodes(&self) -> bool {
        self.may_read_nodes || !self.node_ports.is_empty()
    }

    /// The error of a watch, if every scope has failed. A failure of the Nodes or of some namespaces is not returned.
    pub(super) fn error(&self) -> Option<&str> {
        self.scopes.iter().map(|scope| self.scope_error(scope)).reduce(Option::and)?
    }

    fn scope_error(&self, scope: &str) -> Option<&str> {
        self.services.error(scope).or_else(|| self.slices.error(scope))
    }

    /// The UID of the API server's own Service.
    pub(super) fn own_service(&self) -> Option<&str> {
        own_service(&self.services.objects)
    }

    /// Passes the changed Services to the mirror. Returns whether writes may begin, which needs every initial list.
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

        let is_listed = [&self.services.states, &self.slices.states].iter().all(|all| all.len() == self.scopes.len());
        if !is_listed || self.error().is_some() || (self.needs_nodes() && self.nodes.states.is_empty()) {
            return false;
        }

        let failed = self.scopes.iter().filter_map(|scope| Some((scope.clone(), self.scope_error(scope)?.to_owned())));
        let failed: BTreeMap<_, _> = failed.collect();
        let changed: Vec<_> = self.changed.extract_if(.., |(namespace, _)| !failed.contains_key(namespace)).collect();
        mirror.set_unknown(failed);

        let mut slices: BTreeMap<(&str, &str), Vec<_>> =
            changed.iter().map(|key| ((&*key.0, &*key.1), Vec::new())).collect();
        for ((namespace, _), slice) in self.slices.objects.iter().take_while(|_| !changed.is_empty()) {
            if let Some(list) = slice.service.as_deref().and_then(|name| slices.get_mut(&(namespace.as_str(), name))) {
                list.push(&slice.content);
            }
        }

        let nodes = Nodes { objects: &self.nodes.objects, error: self.nodes.error(ALL) };
        for (key, slices) in changed.iter().zip(slices.values()) {
            let service = if settings.includes(&key.0) { self.services.objects.get(key) } else { None };
            let converted = service.map(|service| convert(settings, key, service, slices, nodes));
            mirror.set_service(key, converted.unwrap_or(Ok(Vec::new())));

            let annotations = service.and_then(|service| Some(Annotations::of(settings, service.as_ref().ok()?)));
            let is_alias =
                matches!(service, Some(Ok(service)) if matches!(service.spec.r#type, ServiceType::ExternalName));
            let has_default_name =
                !is_alias && annotations.as_ref().is_some_and(|found| found.is_synced && found.name.is_none());
            // If names have no namespace suffix, Services of different namespaces are meant to share a name.
            mirror.default_names.set(key, has_default_name && !settings.no_suffix);
            mirror.set_ignored(key, annotations.map(|annotations| annotations.errors).unwrap_or_default());
        }
        true
    }
}

fn owner((namespace, _): &Key, slice: &Slice) -> Option<Key> {
    Some((namespace.clone(), slice.service.clone()?))
}

pub(super) fn own_service(services: &BTreeMap<Key, Decoded<Service>>) -> Option<&str> {
    Some(&services.get(&("default".to_owned(), "kubernetes".to_owned()))?.as_ref().ok()?.metadata.uid)
}
