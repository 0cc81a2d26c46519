//! Which Kubernetes cluster the sync reads, and what its credentials may read there.

use super::Settings;
use super::objects::decode;
use super::source::{ALL, own_service};
use lictor_cloud::Error;
use lictor_cloud::k8s::Cluster;
use std::collections::BTreeMap;

pub(super) const NODES: &str = "api/v1/nodes";
/// A field selector that matches little but the API server's own Service, so that a list request is cheap.
const OWN: &str = "metadata.name=kubernetes";
/// The keys of a [`ClusterId`] in the metadata of the sync's node. Earlier releases know only `SERVICE_KEY`.
const NAMESPACE_KEY: &str = "external-k8s-cluster-uid";
const SERVICE_KEY: &str = "external-k8s-cluster";

#[derive(Debug, thiserror::Error)]
#[error("cannot watch {kind}: {cause}")]
pub(crate) struct ReadError {
    kind: &'static str,
    cause: Error,
}

pub(super) fn services(scope: &str) -> String {
    path("api/v1", scope, "services")
}

pub(super) fn slices(scope: &str) -> String {
    path("apis/discovery.k8s.io/v1", scope, "endpointslices")
}

fn path(group: &str, scope: &str, kind: &str) -> String {
    if scope == ALL { format!("{group}/{kind}") } else { format!("{group}/namespaces/{scope}/{kind}") }
}

/// The scopes to watch: `ALL` if RBAC permits that, or else each configured namespace. Fails if none can be read.
pub(super) async fn scopes(cluster: &Cluster, settings: &Settings) -> Result<Vec<String>, ReadError> {
    let mut error = match check_scope(cluster, ALL).await {
        Err(error) if error.cause.is_forbidden() => error,
        result => return result.map(|()| vec![ALL.to_owned()]),
    };
    let mut allowed: Vec<_> = settings.allowed.iter().filter(|name| settings.includes(name)).cloned().collect();
    allowed.sort_unstable();
    allowed.dedup();
    for namespace in &allowed {
        match check_scope(cluster, namespace).await {
            Ok(()) => return Ok(allowed),
            Err(latest) => error = latest,
        }
    }
    Err(error)
}

async fn check_scope(cluster: &Cluster, scope: &str) -> Result<(), ReadError> {
    for (kind, path) in [("services", services(scope)), ("endpointslices", slices(scope))] {
        cluster.select(&path, OWN, |_| ()).await.map_err(|cause| ReadError { kind, cause })?;
    }
    Ok(())
}

pub(super) async fn may_read_nodes(cluster: &Cluster) -> bool {
    // Only a 403 means no. After any other failure, the watch of the Nodes retries.
    !cluster.select(NODES, OWN, |_| ()).await.is_err_and(|error| error.is_forbidden())
}

/// The UIDs that identify a Kubernetes cluster. Each is `None` if the sync may not read it.
#[derive(Clone, Default, PartialEq)]
pub(super) struct ClusterId {
    /// The UID of the namespace `kube-system`, which cannot be deleted.
    namespace: Option<String>,
    /// The UID of the API server's own Service. The API server creates that Service anew if it is deleted.
    pub(super) service: Option<String>,
}

impl ClusterId {
    pub(super) async fn read(cluster: &Cluster) -> Result<Self, ReadError> {
        let namespace = if_permitted("kube-system", cluster.uid("api/v1/namespaces/kube-system").await)?;
        let services = if_permitted("services", cluster.select(&services("default"), OWN, decode).await)?;
        Ok(Self { namespace, service: services.as_ref().and_then(own_service).map(str::to_owned) })
    }

    pub(super) fn from_meta(meta: &BTreeMap<String, String>) -> Self {
        let [namespace, service] = [NAMESPACE_KEY, SERVICE_KEY].map(|key| meta.get(key).cloned());
        Self { namespace, service }
    }

    /// Writes the known UIDs into a node's metadata, and leaves the keys of unknown ones unchanged.
    pub(super) fn write_to(&self, meta: &mut BTreeMap<String, String>) {
        for (key, uid) in [(NAMESPACE_KEY, &self.namespace), (SERVICE_KEY, &self.service)] {
            if let Some(uid) = uid {
                meta.insert(key.to_owned(), uid.clone());
            }
        }
    }

    /// Whether `owner` is this cluster, or is empty. `None` if the two IDs have no kind of UID in common to compare.
    pub(super) fn matches(&self, owner: &Self) -> Option<bool> {
        let compare = |own: &Option<String>, other: &Option<String>| Some(own.as_ref()? == other.as_ref()?);
        let by_uid = compare(&self.namespace, &owner.namespace).or_else(|| compare(&self.service, &owner.service));
        by_uid.or_else(|| (*owner == Self::default()).then_some(true))
    }

    pub(super) const fn is_lasting(&self) -> bool {
        self.namespace.is_some()
    }
}

fn if_permitted<T>(kind: &'static str, result: Result<T, Error>) -> Result<Option<T>, ReadError> {
    match result {
        Err(error) if error.is_forbidden() => Ok(None),
        result => result.map(Some).map_err(|cause| ReadError { kind, cause }),
    }
}
