//! The evidence by which the leader judges the agents without gossip.

use lictor_base::time::Instant;
use lictor_catalog::Node;
use std::sync::Arc;
use std::time::Duration;

/// One collection of contacts from the servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilenceReport {
    pub(crate) collected_at: Instant,
    pub(crate) contacts: Vec<(Arc<Node>, Option<Instant>)>,
    pub(crate) limit: Option<Duration>,
    pub(crate) reconnection_delay: Duration,
}

impl SilenceReport {
    /// `contacts` has every node without gossip, and its last contact that a server remembers. An agent fails after a
    /// silence of `limit`, which is `None` if the contacts of a working server are missing. After an outage, agents
    /// wait for up to `reconnection_delay`, so a new leader's first verdict comes that much later.
    pub const fn new(
        collected_at: Instant,
        contacts: Vec<(Arc<Node>, Option<Instant>)>,
        limit: Option<Duration>,
        reconnection_delay: Duration,
    ) -> Self {
        Self { collected_at, contacts, limit, reconnection_delay }
    }
}
