//! What this server knows about the silence of agents: when each has last talked to it, whether it could have heard all
//! of them, and which ones the leader suspects.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_core::contacts::Suspects;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use uuid::Uuid;

/// How long an agent's last contact is remembered: far longer than the leader takes to collect it.
const RETENTION: Duration = Duration::from_secs(60);
/// How long the leader's list of suspects applies: longer than an election, and shorter than an outage, after which
/// agents need all their time to reconnect.
const SUSPECTS_RETENTION: Duration = Duration::from_secs(10);
/// How long a refused connection marks this server as overloaded. It spans two of the leader's collections of contacts.
const REFUSAL_RETENTION: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Contacts {
    /// The last contact of each agent, by node ID. Only nodes of the catalog are added, which bounds the size.
    latest: Mutex<BTreeMap<Uuid, Instant>>,
    overloaded_until: Mutex<Instant>,
    /// The leader's last list of silent agents, and when it was made or received.
    suspects: Mutex<(Suspects, Instant)>,
}

impl Contacts {
    pub(crate) fn note(&self, node: Uuid, now: Instant) {
        lock(&self.latest).insert(node, now);
    }

    /// The time since the last contact, for those of these nodes that had one.
    pub(crate) fn ages(&self, nodes: &[Uuid], now: Instant) -> Vec<(Uuid, Duration)> {
        let contacts = lock(&self.latest);
        nodes.iter().filter_map(|node| Some((*node, now.since(*contacts.get(node)?)))).collect()
    }

    pub(crate) fn remove_expired(&self, now: Instant) {
        lock(&self.latest).retain(|_, contact| now.since(*contact) < RETENTION);
    }

    /// Records that this server was too busy for a connection, whose agent it therefore cannot hear.
    pub(crate) fn note_refusal(&self, now: Instant) {
        *lock(&self.overloaded_until) = now + REFUSAL_RETENTION;
    }

    pub(crate) fn is_overloaded(&self, now: Instant) -> bool {
        now < *lock(&self.overloaded_until)
    }

    pub(crate) fn set_suspects(&self, suspects: Suspects, now: Instant) {
        *lock(&self.suspects) = (suspects, now);
    }

    pub(crate) fn suspects(&self, now: Instant) -> (Suspects, Instant) {
        let (suspects, at) = &*lock(&self.suspects);
        (if now.since(*at) < SUSPECTS_RETENTION { suspects.clone() } else { Vec::new() }, *at)
    }
}
