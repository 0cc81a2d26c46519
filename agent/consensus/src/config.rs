//! Timing and bounds, which are the same for every engine.

/// Number of ticks between a leader's heartbeats. The multiplier does not apply: followers may have a lower one.
pub(super) const HEARTBEAT_TICKS: u64 = 2;
/// Minimum number of ticks that a follower waits before it stands for election. It waits less than twice as many.
pub(super) const ELECTION_TICKS: u32 = 10;
/// Maximum of [`Config::multiplier`].
const MULTIPLIER_MAX: u32 = 100;
/// Maximum number of read-index requests that wait on a leader.
pub(super) const READ_INDEXES_MAX: usize = 4096;
/// Maximum number of servers in one configuration.
pub(super) const MEMBERS_MAX: usize = 256;
/// Maximum size of the entries that wait for a follower's disk. Beyond it further ones are dropped, and the leader sends
/// them again.
pub(super) const UNWRITTEN_BYTES_MAX: usize = 64 << 20;
/// Maximum size in bytes of the committed entries that one call of `Engine::ready` returns.
pub(super) const TURN_BYTES_MAX: usize = 4 << 20;

/// How an engine is set up.
#[derive(Clone, Debug)]
pub struct Config {
    /// Stretches election timeouts (Consul's `raft_multiplier`).
    pub multiplier: u32,
    /// Size of the log since the last snapshot, in bytes, beyond which it is compacted.
    pub log_bytes_max: usize,
    /// Maximum number of entries that a compaction leaves to peers that lag (Consul's `raft_trailing_logs`). They take at most
    /// half of `log_bytes_max`. More are kept for a peer that was sent a snapshot.
    pub trailing_entries: usize,
    /// Election priority, for Paxos only: among the eligible servers, the one with the highest priority is elected.
    pub priority: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self { multiplier: 1, log_bytes_max: 32 << 20, trailing_entries: 10_240, priority: 0 }
    }
}

impl Config {
    /// The shortest election timeout, in ticks.
    pub fn election_ticks(&self) -> u64 {
        u64::from(ELECTION_TICKS * self.multiplier.clamp(1, MULTIPLIER_MAX))
    }
}
