//! The requests for a restore. A client agent delegates it to a server; only 0.4.0 clients use the other requests.

use super::request::Request;
use crate::call::RestoreOptions;
use lictor_catalog::model::{Secret, ServiceId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The body is a frame with a [`RestoreRequest`], and then the archive. The response is the client's [`Reply`](crate::call::Reply).
pub const RESTORE: &str = "/restore";

/// A restore with the token of the client.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreRequest {
    pub token: Secret,
    pub options: RestoreOptions,
}

/// Asks what a restore with this token would change.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreTargetRequest(pub Secret);

impl Request for RestoreTargetRequest {
    const PATH: &'static str = "/restore/target";
    type Response = RestoreTarget;
}

/// Has a server save a backup in its own data directory, with this token.
#[derive(Debug, Serialize, Deserialize)]
pub struct SaveBeforeRestoreRequest(pub Secret);

impl Request for SaveBeforeRestoreRequest {
    const PATH: &'static str = "/save/before-restore";
    type Response = SavedFile;
}

/// The node and the path of the file with the former data; `None` at a server without a data directory.
pub type SavedFile = Option<(String, String)>;

/// The cluster that a restore would change, from a state that a quorum has confirmed.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreTarget {
    /// The IDs of the cluster and its predecessors.
    pub clusters: Vec<Uuid>,
    /// The node IDs of its servers.
    pub servers: Vec<Uuid>,
    pub trust_domain: Option<Uuid>,
    /// The cluster's feature level. Only 0.4.0 reads it, to refuse a restore of the data below level 17.
    pub feature_level: u32,
    /// Whether a restore can destroy nothing of value: the cluster is empty, or keeps its data only in memory.
    pub is_expendable: bool,
    pub trust_checksums: BTreeMap<String, u32>,
    pub shared_instances: BTreeSet<ServiceId>,
}
