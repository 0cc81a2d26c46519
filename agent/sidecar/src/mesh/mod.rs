//! The sidecar as a proxy of the service mesh.
//!
//! [`Mesh`] follows the snapshots of `lictor_mesh` on the main thread, and `listeners` turns each into the configuration
//! of the listeners, which the proxy's threads read without a lock. `intentions`, `routes`, `matcher` and `path` make
//! the decisions, and have no I/O. `names` follows the upstreams that are requested at `-http-proxy`.

mod exposed;
#[cfg(test)]
mod fixtures;
mod inbound;
mod intentions;
mod listeners;
pub(crate) mod malformed;
mod matcher;
pub(crate) mod names;
mod outbound;
mod path;
mod routes;
mod snapshots;
mod targets;

use crate::error::Error;
use crate::proxy::{Credentials, Parameters, Proxy, TlsMaterial};
use crate::registration::ProxyStatus;
use crate::settings::{MeshProxy, Settings};
use futures_util::StreamExt as _;
use lictor_catalog::mesh::TlsParameters;
use lictor_client::{Agent, knows_leader};
use lictor_mesh::{Leaf, Role, Snapshot, SnapshotError};
use lictor_runtime::os::clock;
use listeners::Listeners;
use snapshots::Snapshots;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long the program's start waits for the first configuration, and for its ports.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The state shared by the mesh's listeners and the lookups of names at `-http-proxy`.
pub(crate) struct MeshContext<'a> {
    settings: &'a Settings,
    proxy: &'a Proxy,
    credentials: Arc<Credentials>,
    /// The snapshot that is in force.
    snapshot: watch::Sender<Option<Snapshot>>,
}

impl<'a> MeshContext<'a> {
    pub(crate) fn new(settings: &'a Settings, proxy: &'a Proxy) -> Self {
        Self { settings, proxy, credentials: Arc::default(), snapshot: watch::Sender::default() }
    }
}

pub(crate) struct Mesh<'a> {
    snapshots: Snapshots<'a>,
    listeners: Listeners<'a>,
    context: &'a MeshContext<'a>,
    material: Option<TlsMaterial>,
    /// The warnings of the last snapshot, so that each is logged once.
    warnings: BTreeSet<String>,
    status: &'a Cell<ProxyStatus>,
}

impl<'a> Mesh<'a> {
    pub(crate) fn new(
        agent: &'a impl Agent,
        source: &'a MeshProxy,
        context: &'a MeshContext<'a>,
        status: &'a Cell<ProxyStatus>,
    ) -> Self {
        Self {
            snapshots: snapshots::follow(agent, source),
            listeners: Listeners::new(context),
            context,
            material: None,
            warnings: BTreeSet::new(),
            status,
        }
    }

    /// Waits for the first configuration, and returns the errors that waiting would not fix.
    pub(crate) async fn start(&mut self, agent: &impl Agent) -> Result<(), Error> {
        let first = async {
            while let Some(next) = self.snapshots.next().await {
                match next {
                    Ok(snapshot) => return self.apply(&snapshot),
                    Err(error @ SnapshotError::Kind { .. }) => return Err(error.into()),
                    // An agent that reaches no leader denies valid tokens too.
                    Err(error @ SnapshotError::Refused { .. }) if knows_leader(agent).await => return Err(error.into()),
                    Err(error) => tracing::warn!("the proxy waits: {error}"),
                }
            }
            Ok(())
        };
        let deadline = clock::now() + START_TIMEOUT;
        let mut result = timeout(START_TIMEOUT, first).await.unwrap_or_else(|_elapsed| {
            tracing::warn!("the proxy has no configuration after {START_TIMEOUT:?}; its ports open when it has one");
            Ok(())
        });
        // The agent may reassign a port while the proxy that had it is still finishing its requests.
        while matches!(result, Err(Error::Listen { .. })) && clock::now() < deadline {
            sleep(BIND_RETRY_INTERVAL).await;
            result = self.open();
        }
        result
    }

    /// Applies each new snapshot, and retries closed ports. After an error, the last snapshot stays in force.
    pub(crate) async fn maintain(&mut self) -> Infallible {
        let mut logged = None;
        loop {
            let result = tokio::select! {
                Some(next) = self.snapshots.next() => next.map_err(Error::from).and_then(|snapshot| self.apply(&snapshot)),
                () = sleep(BIND_RETRY_INTERVAL), if self.listeners.has_closed_port() => self.open(),
            };
            let error = result.err().map(|error| error.to_string());
            if error != logged
                && let Some(error) = &error
            {
                tracing::warn!("{error}");
            }
            logged = error;
        }
    }

    fn apply(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let Role::Sidecar(sidecar) = &snapshot.role else {
            return Err(Error::Gateway(snapshot.registration.id.clone()));
        };
        let mut warnings = snapshot.warnings.to_vec();
        self.update_credentials(snapshot, &sidecar.inbound.leaf, &mut warnings);
        self.listeners.configure(snapshot, sidecar, &mut warnings);
        let warnings = BTreeSet::from_iter(warnings);
        for warning in warnings.difference(&self.warnings) {
            tracing::warn!("{warning}");
        }
        self.warnings = warnings;
        self.context.proxy.registry.service.store(Arc::new(snapshot.registration.identity().to_owned()));
        self.context.snapshot.send_replace(Some(snapshot.clone()));
        self.open()
    }

    fn open(&mut self) -> Result<(), Error> {
        let result = self.listeners.open();
        let is_reachable = self.listeners.is_reachable();
        let port = self.context.snapshot.borrow().as_ref().map(|snapshot| snapshot.registration.port);
        self.status.set(ProxyStatus { is_reachable, port: if is_reachable { port } else { None } });
        result
    }

    fn update_credentials(&mut self, snapshot: &Snapshot, leaf: &Leaf, warnings: &mut Vec<String>) {
        let tls = snapshot.mesh.tls.clone().unwrap_or_default();
        let parameters = |given: Option<TlsParameters>| {
            let TlsParameters { min_version, max_version, cipher_suites } = given.unwrap_or_default();
            Parameters { min_version, max_version, cipher_suites }
        };
        let material = TlsMaterial {
            trust_domain: snapshot.roots.trust_domain.clone(),
            roots: snapshot.roots.pem(),
            chain: leaf.certificate_pem.clone(),
            key: leaf.private_key_pem.reveal().to_owned(),
            incoming: parameters(tls.incoming),
            outgoing: parameters(tls.outgoing),
        };
        if self.material.as_ref() == Some(&material) {
            return;
        }
        match self.context.credentials.update(&material) {
            Ok(()) => {
                tracing::info!("loaded the certificate of {} and the roots", leaf.uri);
                self.material = Some(material);
            }
            Err(error) => warnings.push(error.to_string()),
        }
    }
}
