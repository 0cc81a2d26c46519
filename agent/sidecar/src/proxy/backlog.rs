//! Bounds the memory of streamed bodies.
//!
//! hyper reads and queues up to 400 KiB at a time, however slow the recipient is, and its setting for that also limits the
//! size of a head. So the proxy limits each read itself, and gives hyper no more of a body until it has written that.

use super::connections::{Owner, Undelivered};
use super::visitors::{Hold, Meter};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::{Context, Poll};

/// The chunk size, in bytes, with many transfers. Below 16 KiB, since hyper doubles a buffer that a read fills.
const SMALL_CHUNK: usize = 15 << 10;
/// The minimum number of bytes charged for a chunk, since even a small one keeps a whole buffer allocated.
const CHUNK_WEIGHT_MIN: usize = 1024;
/// The smallest buffer of hyper, in bytes, which a chunk keeps allocated.
const BUFFER_SIZE_MIN: usize = 8 << 10;
/// The size, in bytes, from which a chunk counts as undelivered until it is written. Smaller ones are written at once.
const BULK_MIN: usize = 4096;

/// The number of bulk transfers in progress: streamed bodies that have passed at least [`SMALL_CHUNK`] bytes.
static TRANSFERS: AtomicUsize = AtomicUsize::new(0);

/// How many bytes one read may return, and one writer may hold, at present.
pub(super) fn chunk_max() -> usize {
    // Larger chunks need fewer system calls. Each tier takes at most about 2 MiB for its chunks.
    match TRANSFERS.load(Relaxed) {
        ..=4 => 400 << 10,
        5..=32 => 63 << 10,
        _ => SMALL_CHUNK,
    }
}

/// What hyper has taken of one streamed body, and has not written yet.
#[derive(Default)]
pub(super) struct Backlog {
    bytes: AtomicUsize,
    /// All bytes so far, including those already written. Counting stops at [`SMALL_CHUNK`].
    total: AtomicUsize,
    waker: AtomicWaker,
}

impl Backlog {
    pub(super) fn add(&self, weight: usize) {
        self.bytes.fetch_add(weight, SeqCst);
        if self.total.load(Relaxed) < SMALL_CHUNK && self.total.fetch_add(weight, Relaxed) + weight >= SMALL_CHUNK {
            TRANSFERS.fetch_add(1, Relaxed);
        }
    }

    /// Ready when hyper may have another chunk.
    pub(super) fn poll_capacity(&self, context: &Context<'_>) -> Poll<()> {
        let has_capacity = || self.bytes.load(SeqCst) < chunk_max();
        if has_capacity() {
            return Poll::Ready(());
        }
        self.waker.register(context.waker());
        if has_capacity() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        if *self.total.get_mut() >= SMALL_CHUNK {
            TRANSFERS.fetch_sub(1, Relaxed);
        }
    }
}

/// Makes a chunk count as undelivered, and toward its backlog and its visitor, until hyper has written and dropped it.
pub(super) fn track(data: Bytes, owner: &Owner, backlog: Option<&Arc<Backlog>>, meter: Option<&Meter>) -> Bytes {
    let is_undelivered = data.len() >= BULK_MIN;
    if !is_undelivered && backlog.is_none() && meter.is_none() {
        return data;
    }

    let _hold = meter.map(|meter| meter.hold_chunk(data.len().max(BUFFER_SIZE_MIN)));
    let chunk =
        TrackedChunk { data, backlog: backlog.cloned(), _hold, _undelivered: Undelivered::new(owner, is_undelivered) };
    if let Some(backlog) = backlog {
        backlog.add(chunk.weight());
    }
    Bytes::from_owner(chunk)
}

struct TrackedChunk {
    data: Bytes,
    backlog: Option<Arc<Backlog>>,
    _undelivered: Undelivered,
    _hold: Option<Hold>,
}

impl TrackedChunk {
    fn weight(&self) -> usize {
        self.data.len().max(CHUNK_WEIGHT_MIN)
    }
}

impl AsRef<[u8]> for TrackedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for TrackedChunk {
    fn drop(&mut self) {
        if let Some(backlog) = &self.backlog {
            backlog.bytes.fetch_sub(self.weight(), SeqCst);
            backlog.waker.wake();
        }
    }
}
