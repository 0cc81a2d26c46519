//! The state of an upgrade, as operators see and change it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The lowest feature level at which this release writes. All other servers in its cluster must support it.
pub(crate) const LEVEL_MIN: u32 = 17;
/// The release to which a server can be rolled back while the cluster has `LEVEL_MIN`.
pub(crate) const PREVIOUS_RELEASE: &str = "0.4.0";

/// What an operator asks of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeOrder {
    Status,
    /// Keeps the feature level until [`Self::Finish`].
    Hold,
    /// On the leader: raises the feature level now.
    Finish,
}

/// The feature levels of a cluster and its servers.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpgradeStatus {
    pub feature_level: u32,
    /// The highest level that the responding server supports.
    pub supported_level: u32,
    /// The earlier releases that support the cluster's level, to which a server can be rolled back.
    pub earlier_releases: Vec<String>,
    /// Whether the level stays until the upgrade is finished by hand.
    pub held: bool,
    /// Seconds until the level rises automatically; null if that is not scheduled.
    pub rises_in_seconds: Option<u64>,
    pub servers: Vec<ServerLevel>,
}

/// A server, and the highest feature level that it supports.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServerLevel {
    #[serde(rename = "ID")]
    pub id: Uuid,
    /// The server's node name, or its ID if gossip does not know the server.
    pub name: String,
    pub alive: bool,
    /// Null if it is not known.
    pub level: Option<u32>,
}
