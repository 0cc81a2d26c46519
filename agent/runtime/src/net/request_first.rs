//! Some servers respond before they read, as a loop around `nc` does. hyper's client fails if it sees that response before it
//! has sent its request.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose data can be read only after the first write. Its end or an error shows at once.
pub struct RequestFirst<S> {
    stream: S,
    has_written: bool,
    /// The first byte of an early response, and the reader that waits for it.
    early: Option<(u8, Waker)>,
}

impl<S: Unpin> RequestFirst<S> {
    pub const fn new(stream: S) -> Self {
        Self { stream, has_written: false, early: None }
    }

    pub fn into_inner(self) -> S {
        self.stream
    }

    fn writer(&mut self) -> Pin<&mut S> {
        self.has_written = true;
        if let Some((_, reader)) = &self.early {
            reader.wake_by_ref();
        }
        Pin::new(&mut self.stream)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RequestFirst<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let byte = match self.early.take() {
            Some((byte, _)) => byte,
            None if self.has_written => return Pin::new(&mut self.stream).poll_read(context, buffer),
            None => {
                let mut storage = [0];
                let mut first = ReadBuf::new(&mut storage);
                ready!(Pin::new(&mut self.stream).poll_read(context, &mut first))?;
                let &[byte] = first.filled() else { return Poll::Ready(Ok(())) };
                byte
            }
        };
        if self.has_written && buffer.remaining() > 0 {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        self.early = Some((byte, context.waker().clone()));
        Poll::Pending
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RequestFirst<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
