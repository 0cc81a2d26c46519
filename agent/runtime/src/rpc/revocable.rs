//! Connections that can all be aborted at once, with their pending requests. They also record when data arrives.

use crate::os::clock;
use lictor_api::rpc::transport::ConnectionKey;
use lictor_dispatch::state::State;
use lictor_pki::{describe, tls_error};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The description of the TLS error that has ended a connection. With TLS 1.3, a server refuses a certificate only after the
/// client's handshake, and HTTP/2 does not pass that error on.
pub(super) type TlsFailure = Arc<OnceLock<String>>;

/// A stream that fails once `permit` is dropped. On an idle connection, the next keep-alive ping notices that.
pub(super) struct RevocableStream<S> {
    pub(super) stream: S,
    pub(super) permit: Weak<()>,
    /// Where to record the arrival of bytes, which shows that a server is alive while responses queue on a slow link.
    pub(super) observer: Option<(Arc<State>, ConnectionKey)>,
    pub(super) tls_failure: TlsFailure,
    /// Whether a write has yielded since the last flush.
    pub(super) has_yielded: bool,
}

impl<S: Unpin> RevocableStream<S> {
    fn stream(&mut self) -> io::Result<Pin<&mut S>> {
        if self.permit.strong_count() == 0 {
            Err(io::ErrorKind::ConnectionAborted.into())
        } else {
            Ok(Pin::new(&mut self.stream))
        }
    }

    /// Yields once before a write, so that hyper can queue a request's body and send it in one packet with the head.
    fn yield_once(&mut self, context: &Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RevocableStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        let result = self.stream()?.poll_read(context, buffer);
        if let Poll::Ready(Err(error)) = &result
            && let Some(error) = tls_error(error)
        {
            self.tls_failure.get_or_init(|| describe(error));
        }
        if let Some((state, key)) = &self.observer
            && buffer.filled().len() > filled
        {
            state.servers().note_arrival(*key, clock::now());
        }
        result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RevocableStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.yield_once(context));
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.yield_once(context));
        self.stream()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_yielded = false;
        self.stream()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}
