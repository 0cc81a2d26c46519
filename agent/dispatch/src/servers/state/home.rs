//! A client agent's home server (the one to which it stays connected), and the state of its subscription there.

use lictor_api::rpc::views::{HomeStatus, Registration};
use lictor_base::time::Instant;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Home {
    /// The server that this agent should use, so that all have about the same number of agents.
    pub(crate) assigned: Option<SocketAddr>,
    /// The server to which the agent is subscribed, or has last tried to subscribe.
    pub(crate) current: Option<SocketAddr>,
    pub(crate) subscription: SubscriptionState,
    /// The last heartbeat; `None` when the subscription has ended, or its server has no leader.
    pub(crate) heartbeat: Option<Heartbeat>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SubscriptionState {
    #[default]
    Connecting,
    Open,
    /// No server has accepted the last attempt.
    Failed,
}

/// Whether a client agent can expect a server to send it rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Connectivity {
    Online,
    Offline,
    NoServers,
}

/// The response to a heartbeat, from a server that is in contact with a leader.
#[derive(Clone, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) server: SocketAddr,
    pub(crate) requested: Instant,
    pub(crate) registration: Registration,
    pub(crate) status: Arc<HomeStatus>,
    /// How far this machine's clock is ahead of the server's.
    pub(crate) ahead_ms: i128,
}

impl Home {
    /// Updates `assigned` after a change of the live servers; `rank` is this agent's position among all agents. The
    /// assignment changes only when that server fails, or when a new one appears and takes its share.
    pub(super) fn assign(&mut self, former: &[SocketAddr], sorted: &[SocketAddr], rank: usize) {
        let by_rank = rank.checked_rem(sorted.len()).map(|position| sorted[position]);
        let is_listed = self.assigned.is_some_and(|assigned| sorted.contains(&assigned));
        if !is_listed || by_rank.is_some_and(|server| !former.contains(&server)) {
            self.assigned = by_rank;
        }
        if former.is_empty() {
            self.forget_failure();
        }
    }

    /// Clears `Failed`, since servers have appeared or sent rows. The subscription notices only after its backoff.
    pub(crate) fn forget_failure(&mut self) {
        if self.subscription == SubscriptionState::Failed {
            self.subscription = SubscriptionState::Connecting;
        }
    }
}
