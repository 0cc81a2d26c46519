//! Autopilot: how the leader manages the servers automatically.

use super::Index;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Consul's autopilot settings, with its defaults. A catalog in which they were never set has the defaults, at index 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autopilot {
    /// Whether failed servers are removed from the Raft configuration, once they are replaced or after a delay.
    pub cleanup_dead_servers: bool,
    /// Maximum time since the leader heard from a healthy server.
    pub last_contact_threshold: Duration,
    /// Maximum number of entries that a healthy server's log may lag behind. A server that lags more does not become a
    /// voter.
    pub max_trailing_logs: u64,
    /// Minimum number of voters that are left when a failed one is removed; 0: the servers' `bootstrap_expect`. Three always stay.
    pub min_quorum: u32,
    /// How long a new server must have been healthy before it becomes a voter.
    pub server_stabilization_time: Duration,
    /// Stored and returned, but without effect, like the next two: Consul has redundancy zones and upgrades by
    /// migration only in its Enterprise release.
    pub redundancy_zone_tag: String,
    /// Stored and returned, but without effect.
    pub disable_upgrade_migration: bool,
    /// Stored and returned, but without effect.
    pub upgrade_version_tag: String,
    /// The entry of the log that set it first.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl Default for Autopilot {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(200),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Duration::from_secs(10),
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
            create_index: Index(0),
            modify_index: Index(0),
        }
    }
}
