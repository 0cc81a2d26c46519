//! Lets small messages overtake large ones on a slow connection.
//!
//! HTTP/2 and the kernel send bytes in the order in which they got them. So large bodies wait here, and are handed over
//! in slices as the connection takes them.

use crate::os::{self, task};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Size of a slice, and of what the kernel may hold unsent, in bytes.
pub(crate) const SLICE: usize = 16 << 10;
/// The lower bounds of the size classes, in bytes. A body waits only behind its own class; smaller ones never wait.
const CLASSES: [usize; 3] = [1 << 10, SLICE, 256 << 10];
const SLICES_PER_CLASS: usize = 2;
/// How long an unsent slice of a body delays bodies of its size once later slices are sent, which shows a stalled stream.
const STALL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of `STALL_INTERVAL`s for which a slice blocks its class while no later slice is written either.
const STALL_INTERVALS_MAX: usize = 30;

/// The queues of one connection, in one direction.
#[derive(Clone, Debug)]
pub(crate) struct Pacer(Arc<Queues>);

#[derive(Debug)]
struct Queues {
    classes: [Semaphore; CLASSES.len()],
    /// The sequence number of the next slice. `written` is the highest number that was written.
    next: AtomicU64,
    written: AtomicU64,
}

impl Default for Pacer {
    fn default() -> Self {
        Self(Arc::new(Queues {
            classes: CLASSES.map(|_| Semaphore::new(SLICES_PER_CLASS)),
            next: 0.into(),
            written: 0.into(),
        }))
    }
}

impl Pacer {
    pub(crate) fn pace(&self, parts: [Bytes; 2]) -> PacedBody {
        let remaining = parts.iter().map(Bytes::len).sum();
        let (sender, slices) = mpsc::unbounded_channel();
        match CLASSES.iter().rposition(|size| remaining >= *size) {
            Some(class) => _ = task::spawn(self.clone().feed(class, parts, sender)),
            None => _ = sender.send(self.slice(parts.concat().into(), None)),
        }
        PacedBody { slices, remaining }
    }

    fn slice(&self, bytes: Bytes, guard: Option<oneshot::Sender<()>>) -> Slice {
        Slice { bytes, number: self.0.next.fetch_add(1, Ordering::Relaxed), pacer: self.clone(), _guard: guard }
    }

    async fn feed(self, class: usize, parts: [Bytes; 2], sender: mpsc::UnboundedSender<Slice>) {
        for mut part in parts {
            while !part.is_empty() {
                let permit = self.0.classes[class].acquire().await;
                let (guard, mut written) = oneshot::channel();
                let slice = self.slice(part.split_to(part.len().min(SLICE)), Some(guard));
                let stall = self.stall(slice.number);
                if sender.send(slice).is_err() {
                    return;
                }
                tokio::select! {
                    _ = &mut written => {}
                    () = stall => {
                        drop(permit);
                        let _ = written.await;
                    }
                }
            }
        }
    }

    /// Completes once slice `number` is stalled: a later slice was written, so its stream is blocked and not the link.
    async fn stall(&self, number: u64) {
        for _ in 0..STALL_INTERVALS_MAX {
            tokio::time::sleep(STALL_INTERVAL).await;
            if self.0.written.load(Ordering::Relaxed) > number {
                return;
            }
        }
    }
}

/// A piece of a paced body. HTTP/2 drops it once it is written, which lets the next one go.
struct Slice {
    bytes: Bytes,
    number: u64,
    pacer: Pacer,
    _guard: Option<oneshot::Sender<()>>,
}

impl Drop for Slice {
    fn drop(&mut self) {
        self.pacer.0.written.fetch_max(self.number, Ordering::Relaxed);
    }
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[derive(Debug)]
pub(crate) struct PacedBody {
    /// The slices that are ready to be sent; at most one at a time.
    slices: mpsc::UnboundedReceiver<Slice>,
    remaining: usize,
}

impl Body for PacedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let slice = ready!(self.slices.poll_recv(context)).map(Bytes::from_owner);
        self.remaining -= slice.as_ref().map_or(0, Bytes::len);
        Poll::Ready(slice.map(|slice| Ok(Frame::data(slice))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining as u64)
    }
}

/// Limits the kernel's unsent bytes to one slice. Where that is unsupported, small messages only wait longer.
pub(crate) fn limit_unsent(socket: &socket2::Socket) {
    os::socket::limit_unsent(socket, SLICE as u32);
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use http_body_util::BodyExt;

    fn body(pacer: &Pacer, size: usize) -> PacedBody {
        pacer.pace(["head".into(), vec![7; size].into()])
    }

    #[tokio::test]
    async fn large_bodies_hand_over_few_slices_and_delay_no_smaller_one() {
        let pacer = Pacer::default();
        let mut large: Vec<_> = (0..40).map(|_| body(&pacer, 400_000)).collect();
        assert_eq!(crate::body::whole(body(&pacer, 50_000), usize::MAX).await.unwrap().len(), 50_004);
        let unwritten: Vec<_> = large.iter_mut().filter_map(|body| body.frame().now_or_never()).collect();
        assert!((SLICES_PER_CLASS..20).contains(&unwritten.len()), "{}", unwritten.len());
    }

    #[tokio::test]
    async fn streams_that_are_not_read_block_no_other() {
        let pacer = Pacer::default();
        let _unread: Vec<_> = (0..SLICES_PER_CLASS).map(|_| body(&pacer, 400_000)).collect();
        tokio::task::yield_now().await;
        crate::body::whole(body(&pacer, 0), usize::MAX).await.unwrap();
        let read = crate::body::whole(body(&pacer, 400_000), usize::MAX).await.unwrap();
        assert_eq!(read, [&b"head"[..], &vec![7; 400_000]].concat());
    }
}
