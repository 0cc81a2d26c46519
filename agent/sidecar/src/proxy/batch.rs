//! Sends the frames of an HTTP/2 connection together.
//!
//! h2 flushes after each frame of data that is not tiny, which costs a system call for each stream. With TLS, the
//! frames instead wait in its buffer until h2 has no more.

use super::connection::Socket;
use lictor_base::sync::lock;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A socket that ignores h2's flushes. Its owner must call [`Self::poll_send`] after each poll of the connection.
#[derive(Clone, Copy)]
pub(super) struct BatchedSocket<'a>(pub(super) &'a Mutex<Socket>);

impl BatchedSocket<'_> {
    pub(super) fn poll_send(self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = lock(self.0);
        // A plain socket's flush succeeds at once, which would hide a write that waits.
        if socket.stream.has_tls() { Pin::new(&mut *socket).poll_flush(context) } else { Poll::Ready(Ok(())) }
    }
}

impl AsyncRead for BatchedSocket<'_> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(self.0)).poll_read(context, buffer)
    }
}

impl AsyncWrite for BatchedSocket<'_> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut socket = lock(self.0);
        let mut count = socket.stream.enqueue(slices);
        if count == 0 && socket.stream.has_tls() {
            ready!(Pin::new(&mut *socket).poll_flush(context))?;
            count = socket.stream.enqueue(slices);
        }
        if count > 0 { Poll::Ready(Ok(count)) } else { Pin::new(&mut *socket).poll_write_vectored(context, slices) }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(self.0)).poll_shutdown(context)
    }
}
