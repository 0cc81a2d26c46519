//! The gossip configuration and its defaults.

use super::keyring::Key;
use ipnet::IpNet;
use std::time::Duration;

/// How one agent gossips. The durations are those of Consul's LAN profile where it has them.
#[derive(Clone, Debug)]
pub struct GossipConfig {
    pub datacenter: String,
    /// Keeps two clusters in one datacenter apart; empty for none.
    pub label: String,
    /// Networks that members may come from (`serf_lan_allowed_cidrs`); all if empty.
    pub allowed: Vec<IpNet>,
    /// The gossip keys, the primary one first. 16, 24 or 32 bytes select AES-128, -192 or -256.
    pub keys: Vec<Key>,
    /// The first AES-GCM nonce. It must come from the operating system's RNG, and be new at each start.
    pub nonce_seed: [u8; 12],
    pub probe_period: Duration,
    /// How long to wait for an ack before the indirect probes and the TCP fallback start.
    pub probe_timeout: Duration,
    /// A suspect has at least this long to refute; more in larger clusters.
    pub suspicion_min: Duration,
    pub gossip_period: Duration,
    pub push_pull_period: Duration,
    /// How often an agent may dial one of the dead members, so that partitions heal.
    pub reconnect_period: Duration,
    /// A dead member is forgotten after this long (`reconnect_timeout`).
    pub reconnect_timeout: Duration,
    /// A member that left is forgotten after this long, or after `reconnect_timeout` if that is shorter.
    pub left_timeout: Duration,
    /// How soon a join that was refused for a name in use is tried again.
    pub join_retry: Duration,
    /// An unanswered dial is given up after this long.
    pub dial_timeout: Duration,
    /// Whether this agent computes its network coordinate and sends it to members that probe it.
    pub coordinates: bool,
    /// Maximum size of a UDP payload.
    pub packet_size_max: usize,
    /// Maximum size of a TCP body, in either direction.
    pub body_size_max: usize,
    /// Maximum number of members that this agent probes; in a larger cluster, a random sample of them.
    pub probed_max: usize,
    /// Maximum number of members that are remembered. Dead ones make room for live ones.
    pub members_max: usize,
    pub dials_max: usize,
}

impl GossipConfig {
    pub(crate) fn left_retention(&self) -> Duration {
        self.left_timeout.min(self.reconnect_timeout)
    }

    pub(crate) fn reap_period(&self) -> Duration {
        (self.reconnect_timeout / 8).clamp(Duration::from_secs(1), Duration::from_secs(60))
    }

    pub fn lan(datacenter: &str, nonce_seed: [u8; 12]) -> Self {
        Self {
            datacenter: datacenter.to_owned(),
            label: String::new(),
            allowed: Vec::new(),
            keys: Vec::new(),
            nonce_seed,
            probe_period: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            suspicion_min: Duration::from_secs(3),
            gossip_period: Duration::from_millis(200),
            push_pull_period: Duration::from_secs(30),
            reconnect_period: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(72 * 3600),
            left_timeout: Duration::from_secs(24 * 3600),
            join_retry: Duration::from_secs(3),
            dial_timeout: Duration::from_secs(5),
            coordinates: true,
            packet_size_max: 1400,
            body_size_max: 8 << 20,
            probed_max: 256,
            members_max: 20_480,
            dials_max: 128,
        }
    }
}
