//! The delays that grow with the cluster. They keep the background work of all agents together within what the servers
//! can do. A handshake costs a server about 2 ms, as much as a minute of an idle connection.

use lictor_api::rpc::BEAT;
use lictor_api::rpc::transport::ConnectionKind;
use lictor_base::backoff::{SMALL_CLUSTER, stretch};
use std::time::Duration;

/// How long a server may take for one of the agent's own reads.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_millis(900);
/// The servers can take the handshakes or watches of this many agents at once.
const BURST: usize = 1024;

/// The delays for a cluster of some size. A *spread* is the upper bound of a random delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timing {
    members: usize,
    /// How many agents may do the same as this one at the same time. Servers are few, so it is 0 for them.
    peers: usize,
}

fn times(count: usize, duration: Duration) -> Duration {
    duration * u32::try_from(count).unwrap_or(u32::MAX)
}

impl Timing {
    pub(crate) const fn new(members: usize, is_server: bool) -> Self {
        Self { members, peers: if is_server { 0 } else { members } }
    }

    pub(crate) const fn members(self) -> usize {
        self.members
    }

    /// A delay of `each` for every peer beyond the first `free` ones.
    fn beyond(self, free: usize, each: Duration) -> Duration {
        times(self.peers.saturating_sub(free), each)
    }

    /// Scales a backoff's `delay`: it is added once more for each doubling of the cluster beyond `SMALL_CLUSTER`.
    pub(crate) fn stretched(self, delay: Duration) -> Duration {
        delay * stretch(self.peers)
    }

    /// The time added to request timeouts. Among many agents, a slow server is more likely busy than gone, and its work
    /// for those that give up is wasted. The extension does not delay a client's failover to the next server.
    pub fn timeout_extension(self) -> Duration {
        times(self.peers, Duration::from_micros(400))
    }

    /// How long a client agent keeps a connection without requests.
    pub fn idle_timeout(self, kind: ConnectionKind) -> Duration {
        match kind {
            // Short, since every agent opens one to each server when it requests their status.
            ConnectionKind::Shared => self.stretched(Duration::from_secs(6)),
            _ => Duration::from_secs(120),
        }
    }

    /// Maximum random delay before the next dial, after `attempts` without a subscription. It spreads the reconnections
    /// of all agents after an outage.
    pub(crate) fn dial_spread(self, attempts: u32) -> Duration {
        self.beyond(BURST, Duration::from_millis(1)) * attempts.saturating_sub(1).min(4)
    }

    /// Maximum random delay before connecting to a server other than the home server. If all agents of a slow server
    /// turned to the others at once, their handshakes would slow those too.
    pub(crate) fn failover_spread(self) -> Duration {
        self.beyond(SMALL_CLUSTER, Duration::from_millis(3))
    }

    /// The silence after which an agent without gossip has failed. It covers several changes of the agent's server.
    pub(crate) fn silence_limit(self) -> Duration {
        Duration::from_secs(30) + Self::new(self.members, false).failover_spread()
    }

    /// What an outage adds to `silence_limit`: two [`Self::dial_spread`]s, as the first server may still be down.
    pub(crate) fn reconnection_delay(self) -> Duration {
        Self::new(self.members, false).dial_spread(u32::MAX) * 2
    }

    /// Maximum random delay before subscribing again, since all subscribers of a failed server lose it at once.
    pub(crate) fn resubscribe_spread(self) -> Duration {
        times(self.peers, Duration::from_micros(500)).max(Duration::from_millis(250))
    }

    /// Maximum random delay before returning to the assigned server, which then gets about 70 agents a second.
    pub(crate) fn return_spread(self) -> Duration {
        times(self.peers, Duration::from_millis(5))
    }

    /// Maximum random delay before new watches after an update, so that the first agents do not delay it for others.
    pub(crate) fn watch_spread(self) -> Duration {
        self.beyond(BURST, Duration::from_micros(150))
    }

    /// The heartbeat interval that a server sets for its subscribers.
    pub(crate) fn heartbeat_interval(self) -> Duration {
        times(self.members, Duration::from_millis(60)).clamp(BEAT, Duration::from_secs(4))
    }

    /// How often the leader collects the contacts of all agents without gossip. Twice as long would count as a pause.
    pub(crate) fn collection_interval(self) -> Duration {
        times(self.members, Duration::from_micros(500)).clamp(Duration::from_secs(1), Duration::from_millis(2500))
    }

    /// How often an agent without heartbeats polls its registration. All together poll at most 500 times a second.
    pub(crate) fn poll_interval(self) -> Duration {
        times(self.peers, Duration::from_millis(2)).max(BEAT)
    }

    /// Maximum random delay before joining again after the loss of the servers, which all members notice together.
    pub(crate) fn rejoin_spread(self) -> Duration {
        times(self.members, Duration::from_millis(100)).max(Duration::from_secs(1))
    }

    /// Maximum random delay before requesting the gossip keys, which needs a handshake. All agents do after an outage.
    pub(crate) fn refresh_spread(self) -> Duration {
        self.beyond(SMALL_CLUSTER, Duration::from_millis(20))
    }

    /// How often an agent requests the status of the servers while they have a problem.
    pub(crate) fn examination_interval(self) -> Duration {
        times(self.members, Duration::from_millis(4)).max(BEAT)
    }

    /// How often an agent without heartbeats requests the status of servers that have no problem.
    pub(crate) fn quiet_interval(self) -> Duration {
        times(self.peers, Duration::from_millis(500)).min(Duration::from_secs(60))
    }

    /// How often an agent with heartbeats requests the status of healthy servers. All together do so at most every 2 s.
    pub(crate) fn routine_interval(self) -> Duration {
        times(self.members, Duration::from_secs(2)).max(Duration::from_secs(180))
    }

    /// Maximum random delay before requesting the servers' status after a server has joined.
    pub(crate) fn new_server_spread(self) -> Duration {
        self.beyond(SMALL_CLUSTER, Duration::from_millis(500))
    }

    /// Maximum random delay before requesting the servers' status after a connection has failed.
    pub(crate) fn failed_server_spread(self) -> Duration {
        self.beyond(BURST, Duration::from_millis(500))
    }

    /// Maximum random delay before reporting or rechecking a problem, which all agents may have found.
    pub(crate) fn report_spread(self) -> Duration {
        self.beyond(SMALL_CLUSTER, Duration::from_millis(20)).min(Duration::from_secs(60))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::state::Class;
    use crate::cache::state::STALE;

    #[test]
    fn heartbeats_keep_the_cache_fresh_and_the_connection_in_use_at_every_size() {
        for timing in [1, 5, 200, 5_000, 1_000_000].map(|members| Timing::new(members, false)) {
            assert!(timing.heartbeat_interval() < STALE);
            assert!(timing.heartbeat_interval() < timing.idle_timeout(ConnectionKind::Shared));
        }
    }

    #[test]
    fn a_server_refuses_a_queued_read_before_its_agent_gives_up() {
        assert!(Class::Subscription.wait_max().max(Class::Background.wait_max()) < READ_TIMEOUT);
    }

    #[test]
    fn servers_and_small_clusters_connect_without_a_delay() {
        for timing in [Timing::new(SMALL_CLUSTER, false), Timing::new(10_000, true)] {
            assert_eq!(timing.dial_spread(9) + timing.failover_spread(), Duration::ZERO);
        }
    }
}
