//! The evidence by which the leader judges the agents without gossip.

use lictor_base::time::Instant;
use lictor_catalog::Node;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The agents that have no recent contact but have not failed yet, each with how long it has counted as silent.
pub type Suspects = Vec<(Uuid, Duration)>;

/// The last contacts of the agents without gossip, as collected from all servers at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilenceReport {
    pub(crate) collected_at: Instant,
    pub(crate) contacts: Vec<(Arc<Node>, Option<Instant>)>,
    pub(crate) limit: Option<Duration>,
    pub(crate) reconnection_delay: Duration,
    pub(crate) is_overloaded: bool,
    pub(crate) suspects: Suspects,
    pub(crate) suspected_at: Instant,
}

impl SilenceReport {
    /// `contacts` has every node without gossip, with its last contact that any server remembers. An agent fails after
    /// a silence of `limit`, which is `None` if the contacts of a working server are missing. A new leader allows
    /// `reconnection_delay` in addition, the longest that agents wait to reconnect after an outage.
    pub const fn new(
        collected_at: Instant,
        contacts: Vec<(Arc<Node>, Option<Instant>)>,
        limit: Option<Duration>,
        reconnection_delay: Duration,
    ) -> Self {
        Self {
            collected_at,
            contacts,
            limit,
            reconnection_delay,
            is_overloaded: false,
            suspects: Vec::new(),
            suspected_at: collected_at,
        }
    }

    /// Sets whether a server has recently been too busy to accept the connection of an agent.
    #[must_use]
    pub fn with_overload(self, is_overloaded: bool) -> Self {
        Self { is_overloaded, ..self }
    }

    /// Adds the suspects and the time of the previous collection, which another leader may have made.
    #[must_use]
    pub fn with_suspects(self, suspects: Suspects, suspected_at: Instant) -> Self {
        Self { suspects, suspected_at, ..self }
    }
}
