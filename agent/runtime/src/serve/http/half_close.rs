//! A client may close its sending side after a request, and still read the response (RFC 9112 §9.6). hyper either drops
//! that response, or never notices a client that has abandoned a blocking query. So the EOF is hidden from hyper until
//! no response is pending.
//!
//! hyper does not read while it has a further request. So while the current one waits, `poll_flush` reads ahead to detect
//! the end.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of bytes that are read ahead.
const AHEAD_MAX: usize = 32 << 10;

/// The state of the current request. Neither flag is set before its body has arrived.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Set while a response is computed. Writing that response wakes the reader, which may then return the EOF.
    owes_response: AtomicBool,
    /// Set instead of `owes_response` during a blocking query, which is cancelled if its client closes the connection.
    is_waiting: AtomicBool,
}

impl Progress {
    pub(super) fn begin(&self, may_wait: bool) {
        self.owes_response.store(!may_wait, Ordering::Relaxed);
        self.is_waiting.store(may_wait, Ordering::Relaxed);
    }

    pub(super) fn finish(&self) {
        self.owes_response.store(false, Ordering::Relaxed);
        self.is_waiting.store(false, Ordering::Relaxed);
    }
}

/// A connection that withholds the end of its input while a response is computed or written.
#[derive(Debug)]
pub(super) struct HalfClose<S> {
    stream: S,
    progress: Arc<Progress>,
    /// Input that [`Self::read_ahead`] has buffered.
    ahead: Vec<u8>,
    /// Whether hyper waits for input, and so notices the end itself.
    is_reading: bool,
    is_write_blocked: bool,
    has_ended: bool,
    /// Whether hyper has polled the connection once since the EOF, without writing anything.
    is_idle: bool,
}

impl<S> HalfClose<S> {
    pub(super) const fn new(stream: S, progress: Arc<Progress>) -> Self {
        Self {
            stream,
            progress,
            ahead: Vec::new(),
            is_reading: false,
            is_write_blocked: false,
            has_ended: false,
            is_idle: false,
        }
    }

    fn note_write(&mut self, cx: &Context<'_>, is_blocked: bool) {
        self.is_write_blocked = is_blocked;
        self.is_idle = false;
        if self.has_ended && !is_blocked {
            cx.waker().wake_by_ref();
        }
    }
}

impl<S: AsyncRead + Unpin> HalfClose<S> {
    /// Buffers the input that has arrived, and fails at EOF.
    fn read_ahead(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut scratch = [0; 1024];
        while self.ahead.len() < AHEAD_MAX {
            let mut read = ReadBuf::new(&mut scratch);
            match Pin::new(&mut self.stream).poll_read(cx, &mut read)? {
                Poll::Pending => break,
                Poll::Ready(()) if read.filled().is_empty() => return Err(io::ErrorKind::ConnectionAborted.into()),
                Poll::Ready(()) => self.ahead.extend_from_slice(read.filled()),
            }
        }
        Ok(())
    }

    fn poll_input(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.ahead.is_empty() {
            let rest = self.ahead.split_off(self.ahead.len().min(buffer.remaining()));
            buffer.put_slice(&std::mem::replace(&mut self.ahead, rest));
            return Poll::Ready(Ok(()));
        }
        if !self.has_ended {
            let space = buffer.remaining();
            ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
            if space == 0 || buffer.remaining() < space {
                return Poll::Ready(Ok(()));
            }
            self.has_ended = true;
        }

        if self.is_write_blocked || self.progress.owes_response.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        // Delay the EOF by one poll: hyper reads before it polls a new request, or the rest of a response.
        if !std::mem::replace(&mut self.is_idle, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClose<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = self.poll_input(cx, buffer);
        self.is_reading = read.is_pending();
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for HalfClose<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note_write(cx, written.is_pending());
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        // hyper also flushes when it has written nothing.
        if self.is_write_blocked || flushed.is_pending() {
            self.note_write(cx, flushed.is_pending());
        }
        if flushed.is_ready() && !self.is_reading && self.progress.is_waiting.load(Ordering::Relaxed) {
            self.read_ahead(cx)?;
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http_body_util::{BodyExt as _, Full};
    use hyper::body::Incoming;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    /// Far more than the connection buffers.
    const SIZE: usize = 1 << 20;

    /// All that a client receives until the server closes, after it has sent these requests and closed its side.
    async fn responses(requests: &str) -> String {
        let (mut client, server) = tokio::io::duplex(1024);
        let progress = Arc::new(Progress::default());
        let server = HalfClose::new(server, Arc::clone(&progress));
        let respond = async |request: http::Request<Incoming>| {
            if request.uri() == "/watch" {
                progress.begin(true);
                std::future::pending::<()>().await;
            }
            request.into_body().collect().await?;
            progress.begin(false);
            tokio::time::sleep(Duration::from_millis(1)).await;
            progress.finish();
            Ok::<_, hyper::Error>(http::Response::new(Full::new(Bytes::from(vec![b'#'; SIZE]))))
        };
        client.write_all(requests.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();

        let mut received = String::new();
        let serving =
            async { http1::Builder::new().serve_connection(TokioIo::new(server), service_fn(&respond)).await };
        let both = async { tokio::join!(serving, client.read_to_string(&mut received)) };
        tokio::time::timeout(Duration::from_secs(30), both).await.expect("the connection ends").1.unwrap();
        received
    }

    #[tokio::test]
    async fn complete_requests_get_their_responses_unless_they_wait() {
        let read = "GET / HTTP/1.1\r\n\r\n";
        let write = "PUT / HTTP/1.1\r\ncontent-length: 2\r\n\r\nab";
        let incomplete = write.trim_end_matches('b');
        let watch = "GET /watch HTTP/1.1\r\n\r\n";

        for (requests, count) in [(read, 1), (write, 1), (&[write, read].concat(), 2), (incomplete, 0), (watch, 0)] {
            assert_eq!(responses(requests).await.matches('#').count(), count * SIZE, "{requests}");
        }
        for (requests, count) in [([watch, watch, watch], 0), ([read, watch, read], 1)] {
            assert_eq!(responses(&requests.concat()).await.matches('#').count(), count * SIZE, "{requests:?}");
        }
    }

    #[tokio::test]
    async fn what_arrives_while_a_request_waits_is_read_afterwards() {
        let (mut client, server) = tokio::io::duplex(4 * AHEAD_MAX);
        let progress = Arc::new(Progress::default());
        let mut server = HalfClose::new(server, Arc::clone(&progress));
        let sent = Vec::from_iter((0..=250).cycle().take(2 * AHEAD_MAX));
        client.write_all(&sent).await.unwrap();

        progress.begin(true);
        server.flush().await.unwrap();
        assert_eq!(server.ahead.len(), AHEAD_MAX);

        progress.finish();
        drop(client);
        let mut received = Vec::new();
        server.read_to_end(&mut received).await.unwrap();
        assert!(received == sent);
    }
}
