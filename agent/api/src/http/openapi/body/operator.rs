//! Bodies of `/v1/operator/...`.

use super::common::{Octets, Returned, Span};
use schemars::JsonSchema;
use serde_json::json;

/// A gossip key.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Key": "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="}))]
pub struct GossipKey {
    key: Octets,
}

/// The settings of autopilot. Absent ones get their defaults.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"CleanupDeadServers": true, "LastContactThreshold": "200ms", "MaxTrailingLogs": 250}))]
pub struct AutopilotSettings {
    cleanup_dead_servers: Option<bool>,
    last_contact_threshold: Option<Span>,
    max_trailing_logs: Option<u64>,
    min_quorum: Option<u32>,
    server_stabilization_time: Option<Span>,
    redundancy_zone_tag: Option<String>,
    disable_upgrade_migration: Option<bool>,
    upgrade_version_tag: Option<String>,
    #[schemars(flatten)]
    returned: Returned,
}

/// Whether the operation succeeded.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
pub struct Success {
    success: bool,
}
