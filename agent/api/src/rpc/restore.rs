//! What an agent must know of its cluster before it restores a backup.

use lictor_catalog::model::ServiceId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The path at which the secret of a token gets the [`RestoreTarget`].
pub const RESTORE_TARGET: &str = "/restore/target";

/// The cluster that a restore would change, from a state that a quorum has confirmed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RestoreTarget {
    /// The IDs of the cluster and its predecessors.
    pub clusters: Vec<Uuid>,
    /// The node IDs of its servers.
    pub servers: Vec<Uuid>,
    pub trust_domain: Option<Uuid>,
    pub feature_level: u32,
    /// The cluster is empty, or keeps its data only in memory.
    pub is_expendable: bool,
    pub trust_checksums: BTreeMap<String, u32>,
    pub shared_instances: BTreeSet<ServiceId>,
}
