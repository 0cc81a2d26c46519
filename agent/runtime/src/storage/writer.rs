//! The thread that stores local state on disk. All queued writes go into one transaction, and are acknowledged when it
//! is synced.
//!
//! If that fails, the registrations are refused. What is in effect without waiting for the disk, such as a deregistration, a
//! status or a file in `deferred.rs`, is tried again until it is written.

use super::deferred;
use super::peers::{Peers, Writer};
use super::records::Records;
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::os::clock::{self, time_until};
use crate::os::throttle::throttled;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_core::event::Event;
use lictor_gossip::Member;
use lictor_local::{RecordKey, Ticket, Write};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The thread's queue. It holds one record of each name, and a newer record replaces the one that waits: while a disk
/// stalls, the queue is never longer than the number of services and checks.
#[derive(Debug, Default)]
struct PendingWrites {
    /// Changes that are in effect already.
    applied: BTreeMap<RecordKey, Write>,
    /// Changes that take effect only if they are written. They are newer than applied ones of the same name.
    requested: BTreeMap<RecordKey, Write>,
    /// The tickets of the requests that wait for `requested` to be written. The local state limits their number.
    tickets: Vec<Ticket>,
    peers: Option<Peers>,
    wan_peers: Option<Vec<Member>>,
    /// No more writes will come.
    closed: bool,
}

impl PendingWrites {
    fn add(&mut self, ticket: Option<Ticket>, writes: Vec<Write>) {
        for write in writes {
            self.requested.remove(write.key());
            let changes = if ticket.is_some() { &mut self.requested } else { &mut self.applied };
            changes.insert(write.key().clone(), write);
        }
        self.tickets.extend(ticket);
    }

    fn is_empty(&self) -> bool {
        self.applied.is_empty() && self.tickets.is_empty() && self.peers.is_none() && self.wan_peers.is_none()
    }
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<PendingWrites>,
    not_empty: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Queue {
    fn put(&self, change: impl FnOnce(&mut PendingWrites)) {
        change(&mut lock(&self.waiting));
        self.not_empty.notify_one();
    }

    /// Takes all queued writes, and waits while there are none, up to a deadline. `None` at the end.
    fn take(&self, deadline: Instant) -> Option<PendingWrites> {
        let limit = time_until(deadline);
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
pub(crate) type LocalStore = (PathBuf, Records);

impl LocalWriter {
    /// Starts the thread; without a directory nothing is stored.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub(crate) fn start(store: Option<LocalStore>, handle: Arc<Handle>) -> io::Result<Self> {
        let Some((dir, mut records)) = store else { return Ok(Self(None)) };
        let queue = Arc::new(Queue::default());
        let thread_queue = Arc::clone(&queue);

        let thread = std::thread::Builder::new().name("files".to_owned()).spawn(move || {
            let mut peers_file = Writer::default();
            let mut unwritten = BTreeMap::new();
            let mut retry_at = clock::now();
            while let Some(PendingWrites { applied, requested, tickets, peers, wan_peers, closed: _ }) =
                thread_queue.take(peers_file.due().map_or(retry_at, |due| due.min(retry_at)))
            {
                let is_known_to_fail = !unwritten.is_empty();
                unwritten.extend(applied);
                let mut writes = unwritten.values().chain(requested.values()).peekable();
                let failed = if writes.peek().is_none() { None } else { records.write(writes).err() };
                match &failed {
                    None => unwritten.clear(),
                    Some(_) if is_known_to_fail => {}
                    Some(cause) => throttled!(warn, "registrations and the status of checks are not written: {cause}"),
                }

                for ticket in tickets {
                    let failed = failed.clone();
                    let _ = handle.mailbox.push(Lane::Disk, Event::Persisted { ticket, failed });
                }

                let now = clock::now();
                if now >= retry_at {
                    retry_at = now + now.until_tick(RETRY_INTERVAL);
                    let unwritten_file = deferred::retry(&dir).err().map(|error| error.to_string());
                    handle.write_failure.store(unwritten_file.or(failed).map(Arc::new));
                }

                let has_forgotten = lock(&handle.has_forgotten_peers);
                if *has_forgotten {
                    peers_file = Writer::default();
                    continue;
                }
                if let Err(error) = peers_file.update(&dir, peers, now) {
                    tracing::warn!("peers are not remembered in {}: {error}", dir.display());
                }
                if let Some(Err(error)) = wan_peers.map(|peers| super::wan_peers::write(&dir, peers)) {
                    tracing::warn!("other datacenters are not remembered in {}: {error}", dir.display());
                }
            }

            // Try once more, since an operator may have freed disk space just before this stop.
            if !unwritten.is_empty()
                && let Err(cause) = records.write(unwritten.values())
            {
                tracing::warn!("the next start will undo the last deregistrations, maintenance and statuses: {cause}");
            }
        })?;

        *lock(&queue.thread) = Some(thread);
        Ok(Self(Some(queue)))
    }

    /// Queues writes. If there is a ticket, an [`Event::Persisted`] follows.
    pub(crate) fn persist(&self, ticket: Option<Ticket>, writes: Vec<Write>) {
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
            let thread = lock(&queue.thread).take();
            let _ = thread.map(JoinHandle::join);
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
        queue.put(|waiting| waiting.add(Some(Ticket(2)), vec![gone("b"), put("d", 3)]));
        queue.put(|waiting| waiting.add(None, vec![gone("d")]));
        queue.put(|waiting| waiting.peers = Some(Peers::default()));
        let taken = queue.take(clock::now()).expect("something waits");
        assert_eq!(Vec::from_iter(taken.applied.into_values()), [put("a", 255), gone("c"), gone("d")]);
        assert_eq!(Vec::from_iter(taken.requested.into_values()), [gone("b"), put("c", 2)]);
        assert_eq!((taken.tickets, taken.peers), (vec![Ticket(1), Ticket(2)], Some(Peers::default())));
    }

    #[test]
    fn what_waits_at_the_end_is_still_taken() {
        let queue = Queue::default();
        assert!(queue.take(clock::now()).is_some(), "a deadline is not the end");
        queue.put(|waiting| waiting.add(None, vec![put("a", 1)]));
        queue.put(|waiting| waiting.closed = true);
        assert!(queue.take(clock::now()).is_some());
        assert!(queue.take(clock::now()).is_none());
        assert!(queue.take(clock::now()).is_none());
    }
}
