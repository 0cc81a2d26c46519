//! Streams of changes (`/v1/watch`): for each watch a task that repeats a blocking read, as any client would, and one
//! body that turns the responses into events when its client is ready for them.
//!
//! The queue for a slow client is short. A task that finds it full drops its response, waits for space and reads again, so
//! that the client gets the newest state. When a body is dropped, its feed is kept for a while, for the client to
//! resume. `http/watch/feed.rs` decides which events a client gets.

use crate::driver::dispatch::Dispatcher;
use crate::driver::streams::{Slot, TooManyStreams, WatchStreams};
use crate::os::clock;
use bytes::Bytes;
use hyper::body::{Body, Frame};
use lictor_api::call::subscription::{Subscription, Watch};
use lictor_api::call::{Call, Reply};
use lictor_base::backoff::Backoff;
use lictor_base::sync::lock;
use lictor_dispatch::forward::retry_delay;
use lictor_dispatch::host::Machine as _;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};

/// Maximum number of queued responses for one stream.
const QUEUE_MAX: usize = 8;
/// Time between two reads of a watch that supports no blocking query.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two reads of the whole catalog: short enough for a change to arrive within a second.
const BROAD_INTERVAL: Duration = Duration::from_millis(500);
/// For each multiple of this size in a response, the next read waits one more interval, up to `INTERVALS_MAX`. A large
/// response takes much work to encode and to compare.
const BYTES_PER_INTERVAL: usize = 1 << 20;
const INTERVALS_MAX: usize = 20;
/// How long a leader may take to report the servers' health.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without events after which an SSE comment is sent as a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// First backoff after a failed read.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const RETRY: Backoff = Backoff::new(BACKOFF_MIN, Duration::from_secs(30));

/// What a task reports to the stream.
#[derive(Debug)]
enum WatchUpdate {
    Answer(usize, Reply),
    /// A watch cannot be read for now.
    Unavailable(String),
}

pub(crate) fn open(dispatcher: &Arc<Dispatcher>, subscription: Subscription) -> Result<EventStream, TooManyStreams> {
    let watches = subscription.watches.clone();
    let slot = dispatcher.streams.register(dispatcher.rng().number(), subscription)?;

    let (sender, updates) = mpsc::channel(QUEUE_MAX);
    let mut tasks = JoinSet::new();
    for (number, watch) in watches.into_iter().enumerate() {
        let dispatcher = Arc::clone(dispatcher);
        let sender = sender.clone();
        match watch.shape.is_polled() {
            true => tasks.spawn(poll(dispatcher, number, watch, sender)),
            false => tasks.spawn(watch_blocking(dispatcher, number, watch, sender)),
        };
    }

    let mut heartbeat = tokio::time::interval(HEARTBEAT);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    Ok(EventStream { slot, streams: Arc::clone(&dispatcher.streams), updates, heartbeat, _tasks: tasks })
}

/// Waits for the next multiple of `span` on the agent's clock, so that all streams read at the same moment and share the
/// response.
async fn wait_for_tick(span: Duration) {
    tokio::time::sleep(clock::now().until_tick(span)).await;
}

/// Polls a watch that supports no blocking query, as long as its stream is open.
async fn poll(dispatcher: Arc<Dispatcher>, number: usize, watch: Watch, stream: Sender<WatchUpdate>) {
    let fresh = watch.fresh();
    let mut last = None;
    loop {
        let Ok(permit) = stream.reserve().await else { return };
        // If the leader does not respond, a stale read is better than none.
        let reply = match tokio::time::timeout(LEADER_TIMEOUT, dispatcher.serve(fresh.clone())).await {
            Ok(reply) if reply.status == 200 => reply,
            _ => dispatcher.serve(watch.read.clone()).await,
        };
        let intervals = (1 + reply.body.len() / BYTES_PER_INTERVAL).min(INTERVALS_MAX);
        if reply.status != 200 {
            permit.send(unavailable(&watch, &reply));
        } else if last.as_ref() != Some(&reply.body) {
            last = Some(reply.body.clone());
            permit.send(WatchUpdate::Answer(number, reply));
        }
        wait_for_tick(POLL_INTERVAL * intervals as u32).await;
    }
}

/// Reads a watch as long as its stream is open.
async fn watch_blocking(dispatcher: Arc<Dispatcher>, number: usize, watch: Watch, stream: Sender<WatchUpdate>) {
    // Changes of the whole catalog are read from the leader while there is one, since a follower may lag.
    let next = if watch.shape.is_broad() { watch.fresh() } else { watch.read.clone() };
    let mut backoff = RETRY;
    let secret = || dispatcher.speakers.secret_for(watch.read.secret());

    loop {
        let Ok(permit) = stream.reserve().await else { return };
        let first_secret = secret();
        let mut index = match read(&dispatcher, &watch.read, None).await {
            Ok((index, reply)) => {
                permit.send(WatchUpdate::Answer(number, reply));
                index
            }
            Err(refusal) => {
                permit.send(unavailable(&watch, &refusal));
                let delay = retry_delay(&*dispatcher, backoff.delay(&mut dispatcher.rng()));
                tokio::time::sleep(delay).await;
                continue;
            }
        };
        backoff = RETRY;

        // Start over if the client is too slow, a read fails, or the default token changes and may see other rows.
        while secret() == first_secret {
            let Ok((new_index, reply)) = read(&dispatcher, &next, Some(index)).await else {
                tokio::time::sleep(BACKOFF_MIN).await;
                break;
            };
            let Ok(permit) = stream.try_reserve() else { break };
            let size = reply.body.len();
            permit.send(WatchUpdate::Answer(number, reply));
            index = new_index;
            if watch.shape.is_broad() {
                wait_for_tick(BROAD_INTERVAL * (1 + size / BYTES_PER_INTERVAL).min(INTERVALS_MAX) as u32).await;
            }
        }
    }
}

/// Reads once. Returns the response with the index to wait on next, or the refusal.
async fn read(dispatcher: &Dispatcher, call: &Call, index: Option<u64>) -> Result<(u64, Reply), Reply> {
    let mut call = call.clone();
    call.params.push("index", index.unwrap_or_default().to_string());
    let reply = dispatcher.serve(call).await;
    match reply.index() {
        Some(index) if matches!(reply.status, 200 | 404) => Ok((index, reply)),
        _ => Err(reply),
    }
}

fn unavailable(watch: &Watch, refusal: &Reply) -> WatchUpdate {
    WatchUpdate::Unavailable(format!("{}: {} {}", watch.name, refusal.status, String::from_utf8_lossy(&refusal.body)))
}

/// The events of one stream, as the body of a response.
#[derive(Debug)]
pub struct EventStream {
    slot: Slot,
    streams: Arc<WatchStreams>,
    updates: Receiver<WatchUpdate>,
    heartbeat: Interval,
    _tasks: JoinSet<()>,
}

impl Drop for EventStream {
    fn drop(&mut self) {
        self.streams.unregister(&self.slot);
    }
}

impl EventStream {
    /// The text to send for an update; `None` when another stream has taken over the feed.
    fn format_update(&self, update: WatchUpdate) -> Option<String> {
        let mut slot = lock(&self.slot);
        let feed = slot.as_mut()?;
        Some(match update {
            WatchUpdate::Answer(watch, reply) => {
                feed.answered(watch, &reply).unwrap_or_else(|error| comment(&error.to_string()))
            }
            WatchUpdate::Unavailable(text) => comment(&text),
        })
    }
}

fn comment(text: &str) -> String {
    format!(": {}\n\n", text.replace(['\n', '\r'], " "))
}

impl Body for EventStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        loop {
            let text = match self.updates.poll_recv(context) {
                Poll::Ready(Some(update)) => match self.format_update(update) {
                    Some(text) => text,
                    None => return Poll::Ready(None),
                },
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => {
                    // The first tick comes at once, so that a client sees that it is connected.
                    ready!(self.heartbeat.poll_tick(context));
                    if lock(&self.slot).is_none() {
                        return Poll::Ready(None);
                    }
                    ":\n\n".to_owned()
                }
            };
            if !text.is_empty() {
                self.heartbeat.reset();
                return Poll::Ready(Some(Ok(Frame::data(text.into()))));
            }
        }
    }
}
