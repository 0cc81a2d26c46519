//! The bodies of `/v1/operator/...`.

use crate::value::Span;
use crate::value::schema::Octets;
use lictor_catalog::{Autopilot, Index};
use serde_json::json;

bodies! {
    /// A gossip key.
    #[schemars(example = json!({"Key": "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="}))]
    struct GossipKey requires "Key" {
        #[schemars(with = "Octets")]
        key: String,
    }

    /// The settings of autopilot. Absent ones get their defaults.
    #[schemars(example = json!({"CleanupDeadServers": true, "LastContactThreshold": "200ms", "MaxTrailingLogs": 250}))]
    struct AutopilotSettings {
        create_index: u64,
        modify_index: u64,
        peer_name: String,
        min_quorum: Option<u32>,
        cleanup_dead_servers: Option<bool>,
        last_contact_threshold: Span,
        max_trailing_logs: Option<u64>,
        server_stabilization_time: Span,
        redundancy_zone_tag: String,
        disable_upgrade_migration: bool,
        upgrade_version_tag: String,
    }
}

/// The settings without their indexes, which the store assigns.
impl From<AutopilotSettings> for Autopilot {
    fn from(given: AutopilotSettings) -> Self {
        let default = Self::default();
        Self {
            cleanup_dead_servers: given.cleanup_dead_servers.unwrap_or(default.cleanup_dead_servers),
            last_contact_threshold: given.last_contact_threshold.get().unwrap_or(default.last_contact_threshold),
            max_trailing_logs: given.max_trailing_logs.unwrap_or(default.max_trailing_logs),
            min_quorum: given.min_quorum.unwrap_or(default.min_quorum),
            server_stabilization_time: given
                .server_stabilization_time
                .get()
                .unwrap_or(default.server_stabilization_time),
            redundancy_zone_tag: given.redundancy_zone_tag,
            disable_upgrade_migration: given.disable_upgrade_migration,
            upgrade_version_tag: given.upgrade_version_tag,
            create_index: Index(0),
            modify_index: Index(0),
        }
    }
}
