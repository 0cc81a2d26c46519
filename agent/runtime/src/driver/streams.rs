//! The open streams of `/v1/watch`, and the state of those whose clients may resume them.

use lictor_api::call::subscription::Subscription;
use lictor_api::http::watch::feed::Feed;
use lictor_base::sync::lock;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// Maximum number of open streams of one agent.
const STREAMS_MAX: usize = 256;
/// Maximum number of feeds (the resumable state of a stream) kept for disconnected clients.
const RESUMABLE_MAX: usize = 64;
/// Maximum number of rows in all feeds kept for disconnected clients.
const RESUMABLE_ROWS_MAX: usize = 1 << 20;
/// Maximum total size of the watches in resumable feeds, in bytes.
const RESUMABLE_BYTES_MAX: usize = 8 << 20;

/// Too many streams are open already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{STREAMS_MAX} streams are open at this agent already; end one of them, or watch more on one stream")]
pub struct TooManyStreams;

/// The feed of an open stream; `None` after another stream has taken it over.
pub(crate) type Slot = Arc<Mutex<Option<Feed>>>;

/// All streams of one agent.
#[derive(Debug, Default)]
pub struct WatchStreams(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    open: Vec<(u64, Slot)>,
    /// The feeds of disconnected clients, the oldest first.
    resumable: VecDeque<Feed>,
}

impl WatchStreams {
    /// Registers a new stream. It resumes the feed from which its client was disconnected, or else gets a new one.
    pub(crate) fn register(&self, stream: u64, subscription: Subscription) -> Result<Slot, TooManyStreams> {
        let mut inner = lock(&self.0);
        if inner.open.len() >= STREAMS_MAX {
            return Err(TooManyStreams);
        }
        let resumed = subscription.last.flatten().and_then(|position| {
            let mut feed = inner.take(position.stream)?;
            feed.resume(position, &subscription.watches).then_some(feed)
        });
        let feed = resumed.unwrap_or_else(|| Feed::new(stream, subscription));
        let id = feed.stream();
        let slot = Arc::new(Mutex::new(Some(feed)));
        inner.open.push((id, Arc::clone(&slot)));
        Ok(slot)
    }

    /// Removes a closed stream, and keeps its feed for a while, so that the client can resume it.
    pub(crate) fn unregister(&self, slot: &Slot) {
        let mut inner = lock(&self.0);
        inner.open.retain(|(_, other)| !Arc::ptr_eq(other, slot));
        inner.resumable.extend(lock(slot).take());
        while inner.resumable.len() > RESUMABLE_MAX
            || inner.resumable.iter().map(Feed::row_count).sum::<usize>() > RESUMABLE_ROWS_MAX
            || inner.resumable.iter().map(Feed::watches_size).sum::<usize>() > RESUMABLE_BYTES_MAX
        {
            inner.resumable.pop_front();
        }
    }
}

impl Inner {
    /// Takes over a feed, even from an open stream: a client may reconnect before its old connection is seen to be
    /// closed.
    fn take(&mut self, stream: u64) -> Option<Feed> {
        if let Some(at) = self.resumable.iter().position(|feed| feed.stream() == stream) {
            return self.resumable.remove(at);
        }
        self.open.iter().filter(|(id, _)| *id == stream).find_map(|(_, slot)| lock(slot).take())
    }
}
