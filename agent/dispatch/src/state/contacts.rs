//! When each agent has last talked to this server.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use uuid::Uuid;

/// Far longer than the leader takes to collect a contact.
const RETENTION: Duration = Duration::from_secs(60);

/// Holds only nodes of the catalog, which bounds its size.
#[derive(Debug, Default)]
pub(crate) struct Contacts(Mutex<BTreeMap<Uuid, Instant>>);

impl Contacts {
    pub(crate) fn note(&self, node: Uuid, now: Instant) {
        lock(&self.0).insert(node, now);
    }

    /// The time since the last contact, for those of these nodes that had one.
    pub(crate) fn ages(&self, nodes: &[Uuid], now: Instant) -> Vec<(Uuid, Duration)> {
        let contacts = lock(&self.0);
        nodes.iter().filter_map(|node| Some((*node, now.since(*contacts.get(node)?)))).collect()
    }

    pub(crate) fn remove_expired(&self, now: Instant) {
        lock(&self.0).retain(|_, contact| now.since(*contact) < RETENTION);
    }
}
