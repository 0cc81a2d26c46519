//! All current upstreams and the service that calls them, for the metrics, the reports and the sweep.

use super::names::{Name, Names};
use crate::settings::{MeshProxy, Settings};
use crate::traffic::Refusals;
use crate::upstream::Upstream;
use arc_swap::ArcSwap;
use std::sync::{Arc, Mutex};

pub(crate) struct Registry {
    /// The upstreams that have a port of their own. In the mesh they change with the configuration.
    pub(crate) declared: ArcSwap<Vec<Arc<Upstream>>>,
    pub(crate) names: Option<Arc<Names>>,
    /// The name of the sidecar's service; empty if it has none. In the mesh, the proxy's configuration sets it.
    pub(crate) service: ArcSwap<String>,
    /// The ID of the registered instance or proxy.
    pub(crate) id: Option<String>,
    pub(crate) refusals: Arc<Mutex<Refusals>>,
}

impl Registry {
    pub(crate) fn new(settings: &Settings, declared: Vec<Arc<Upstream>>, names: Option<Arc<Names>>) -> Self {
        let (service, id) = match (&settings.service, &settings.mesh) {
            (Some(service), _) => (service.name.clone(), Some(service.id.clone())),
            (None, Some(MeshProxy::Registered(id))) => (String::new(), Some(id.clone())),
            (None, _) => (String::new(), None),
        };
        let declared = ArcSwap::from_pointee(declared);
        Self { declared, names, service: ArcSwap::from_pointee(service), id, refusals: Arc::default() }
    }

    pub(crate) fn upstreams(&self) -> Vec<Arc<Upstream>> {
        self.declared
            .load()
            .iter()
            .cloned()
            .chain(self.names.iter().flat_map(|names| names.table.upstreams()))
            .collect()
    }

    /// Whether the program can send any traffic through the proxy.
    pub(crate) fn has_ports(&self) -> bool {
        self.names.is_some() || !self.declared.load().is_empty()
    }

    /// Whether `[TAG.]NAME` has an instance. With `-http-proxy`, a name that is not declared is looked up.
    pub(crate) async fn has_instance(&self, name: &str) -> bool {
        let declared = self.declared.load_full();
        let mut named = declared.iter().filter(|upstream| upstream.spec.is_named(name)).peekable();
        match &self.names {
            Some(names) if named.peek().is_none() => names.has_instance(Name::of_upstream(name)).await,
            _ => named.any(|upstream| upstream.size() > 0),
        }
    }
}
