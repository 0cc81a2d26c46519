//! The thread that stores local state on disk. All queued writes go into one transaction, and are acknowledged when it
//! is synced.

use super::peers::{Peers, Writer};
use super::records::Records;
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::os::clock::{self, time_until};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_core::event::Event;
use lictor_gossip::Member;
use lictor_local::{RecordKey, Ticket, Write};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

/// The thread's queue. It holds one record of each name, and a newer record replaces the one that waits: while a disk
/// stalls, the queue is never longer than the number of services and checks.
#[derive(Debug, Default)]
struct PendingWrites {
    writes: BTreeMap<RecordKey, Write>,
    /// Requests that wait for these writes. Their number is limited by the local state.
    tickets: Vec<Ticket>,
    peers: Option<Peers>,
    wan_peers: Option<Vec<Member>>,
    /// No more writes will come.
    closed: bool,
}

impl PendingWrites {
    fn add(&mut self, ticket: Option<Ticket>, writes: Vec<Write>) {
        // All of them become one transaction, so their order does not matter.
        self.writes.extend(writes.into_iter().map(|write| (write.key().clone(), write)));
        self.tickets.extend(ticket);
    }

    fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.tickets.is_empty() && self.peers.is_none() && self.wan_peers.is_none()
    }
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<PendingWrites>,
    not_empty: Condvar,
}

impl Queue {
    fn put(&self, change: impl FnOnce(&mut PendingWrites)) {
        change(&mut lock(&self.waiting));
        self.not_empty.notify_one();
    }

    /// Takes all queued writes, and waits while there are none, up to a deadline. `None` at the end.
    fn take(&self, deadline: Option<Instant>) -> Option<PendingWrites> {
        let limit = deadline.map_or(Duration::MAX, time_until);
        let waiting = lock(&self.waiting);
        let (mut waiting, _) = self
            .not_empty
            .wait_timeout_while(waiting, limit, |waiting| waiting.is_empty() && !waiting.closed)
            .unwrap_or_else(PoisonError::into_inner);
        let taken = PendingWrites { closed: waiting.closed, ..std::mem::take(&mut *waiting) };
        waiting.closed = taken.closed;
        (!taken.is_empty() || !taken.closed).then_some(taken)
    }
}

/// Sends writes to the thread, which ends with this value once all is written.
#[derive(Debug)]
pub struct LocalWriter(Option<Arc<Queue>>);

/// What the thread writes to: the path of the data directory, and the records in it.
pub type LocalStore = (PathBuf, Records);

impl LocalWriter {
    /// Starts the thread; without a directory nothing is stored.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub fn start(store: Option<LocalStore>, handle: Arc<Handle>) -> io::Result<Self> {
        let Some((dir, mut records)) = store else { return Ok(Self(None)) };
        let queue = Arc::new(Queue::default());
        let thread_queue = Arc::clone(&queue);
        std::thread::Builder::new().name("files".to_owned()).spawn(move || {
            let mut peers_file = Writer::default();
            while let Some(PendingWrites { writes, tickets, peers, wan_peers, closed: _ }) =
                thread_queue.take(peers_file.due())
            {
                let failed = if writes.is_empty() { None } else { records.write(writes.values()).err() };
                if let Some(cause) = &failed {
                    tracing::warn!("registrations and the status of checks are not written: {cause}");
                }
                for ticket in tickets {
                    let failed = failed.clone();
                    let _ = handle.mailbox.push(Lane::Disk, Event::Persisted { ticket, failed });
                }
                let has_forgotten = lock(&handle.has_forgotten_peers);
                if *has_forgotten {
                    peers_file = Writer::default();
                    continue;
                }
                if let Err(error) = peers_file.update(&dir, peers, clock::now()) {
                    tracing::warn!("peers are not remembered in {}: {error}", dir.display());
                }
                if let Some(Err(error)) = wan_peers.map(|peers| super::wan_peers::write(&dir, peers)) {
                    tracing::warn!("other datacenters are not remembered in {}: {error}", dir.display());
                }
            }
        })?;
        Ok(Self(Some(queue)))
    }

    /// Queues writes. If there is a ticket, an [`Event::Persisted`] follows.
    pub fn persist(&self, ticket: Option<Ticket>, writes: Vec<Write>) {
        if let Some(queue) = &self.0 {
            queue.put(|waiting| waiting.add(ticket, writes));
        }
    }

    /// Stores the servers of other datacenters.
    pub(crate) fn persist_wan_peers(&self, peers: Vec<Member>) {
        if let Some(queue) = &self.0 {
            queue.put(|waiting| waiting.wan_peers = Some(peers));
        }
    }

    /// Stores the gossip addresses of members.
    pub fn keep_peers(&self, peers: Vec<SocketAddr>) {
        self.persist_cluster(Peers::without_cluster(peers));
    }

    pub(crate) fn persist_cluster(&self, peers: Peers) {
        if let Some(queue) = &self.0 {
            queue.put(|waiting| waiting.peers = Some(peers));
        }
    }
}

impl Drop for LocalWriter {
    fn drop(&mut self) {
        if let Some(queue) = &self.0 {
            queue.put(|waiting| waiting.closed = true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_local::RecordKind;

    fn put(id: &str, content: u8) -> Write {
        Write::Put { key: RecordKey::new(RecordKind::CheckState, id), content: vec![content] }
    }

    fn gone(id: &str) -> Write {
        Write::Remove(RecordKey::new(RecordKind::CheckState, id))
    }

    #[test]
    fn the_newest_record_of_a_name_takes_the_place_of_the_one_that_waits() {
        let queue = Queue::default();
        for beat in 0..=255 {
            queue.put(|waiting| waiting.add(None, vec![put("a", beat), gone("c")]));
        }
        queue.put(|waiting| waiting.add(Some(Ticket(1)), vec![put("b", 1), put("c", 2)]));
        queue.put(|waiting| waiting.add(Some(Ticket(2)), vec![gone("b")]));
        queue.put(|waiting| waiting.peers = Some(Peers::default()));
        let taken = queue.take(None).expect("something waits");
        assert_eq!(taken.writes.into_values().collect::<Vec<_>>(), [put("a", 255), gone("b"), put("c", 2)]);
        assert_eq!((taken.tickets, taken.peers), (vec![Ticket(1), Ticket(2)], Some(Peers::default())));
    }

    #[test]
    fn what_waits_at_the_end_is_still_taken() {
        let queue = Queue::default();
        assert!(queue.take(Some(clock::now())).is_some(), "a deadline is not the end");
        queue.put(|waiting| waiting.add(None, vec![put("a", 1)]));
        queue.put(|waiting| waiting.closed = true);
        assert!(queue.take(None).is_some());
        assert!(queue.take(None).is_none());
        assert!(queue.take(None).is_none());
    }
}
