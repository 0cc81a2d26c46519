//! Copies bytes between two streams. Unlike `tokio::io::copy_bidirectional`, it keeps no buffers while it is idle.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const CHUNK_SIZE: usize = 32 << 10;

/// Runs until both directions have ended, or a stream cannot be read.
pub(super) async fn relay<S: AsyncRead + AsyncWrite + Unpin>(mut a: S, mut b: S) {
    let (mut forward, mut backward) = (Direction::default(), Direction::default());
    std::future::poll_fn(|context| {
        let results = [forward.poll(context, &mut a, &mut b), backward.poll(context, &mut b, &mut a)];
        let failed = results.iter().any(|result| matches!(result, Poll::Ready(Err(_))));
        if failed || (forward.destination_closed && backward.destination_closed) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

#[derive(Default)]
struct Direction {
    /// What the destination has not accepted yet.
    unsent: bytes::Bytes,
    /// TLS may have accepted bytes that the socket has not.
    needs_flush: bool,
    source_ended: bool,
    /// The destination may still have a response to read, so this does not end the other direction. Input is discarded
    /// meanwhile, since its sender may not read before it has written everything.
    destination_closed: bool,
}

impl Direction {
    fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        source: &mut S,
        destination: &mut S,
    ) -> Poll<io::Result<()>> {
        while !self.source_ended {
            if !self.unsent.is_empty() {
                let unsent = std::mem::take(&mut self.unsent);
                let written = self.write(context, destination, &unsent);
                self.unsent = unsent.slice(written..);
                if !self.unsent.is_empty() {
                    return Poll::Pending;
                }
            }
            let mut storage = [MaybeUninit::uninit(); CHUNK_SIZE];
            let mut chunk = ReadBuf::uninit(&mut storage);
            if Pin::new(&mut *source).poll_read(context, &mut chunk)?.is_pending() {
                // An error shows at the next write.
                self.needs_flush = self.needs_flush && Pin::new(destination).poll_flush(context).is_pending();
                return Poll::Pending;
            }
            let chunk = chunk.filled();
            self.source_ended = chunk.is_empty();
            let written = self.write(context, destination, chunk);
            if written < chunk.len() {
                self.unsent = chunk[written..].to_vec().into();
                return Poll::Pending;
            }
        }
        if !self.destination_closed {
            // An error means that it is closed already.
            let _ = ready!(Pin::new(destination).poll_shutdown(context));
            self.destination_closed = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Returns how many bytes are done with. If that is not all, the task is woken when more can be written.
    fn write(&mut self, context: &mut Context<'_>, destination: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> usize {
        let mut written = 0;
        while written < bytes.len() && !self.destination_closed {
            match Pin::new(&mut *destination).poll_write(context, &bytes[written..]) {
                Poll::Ready(Ok(0) | Err(_)) => self.destination_closed = true,
                Poll::Ready(Ok(count)) => (written, self.needs_flush) = (written + count, true),
                Poll::Pending => return written,
            }
        }
        bytes.len()
    }
}
