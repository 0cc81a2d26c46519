//! A connection with or without TLS.

use super::backlog::chunk_max;
use super::connections::{Connections, ExitGuard};
use super::endpoint::Endpoint;
use super::link::Link;
use super::visitors::MeteredSocket;
use std::io::{self, ErrorKind, IoSlice, Write as _};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// The size, in bytes, up to which slices are joined for one `send`, which then costs less than `writev`.
const JOINED_MAX: usize = 2048;
/// The most output that rustls may buffer, in bytes. This is its default.
const TLS_BUFFER_MAX: usize = 64 << 10;

/// The most output that rustls may buffer at present, in bytes.
pub(super) fn tls_buffer_max() -> usize {
    chunk_max().min(TLS_BUFFER_MAX)
}

/// Applies the present limit to the buffer for output, and returns the writer into it.
fn limit_buffer(stream: &mut TlsStream<MeteredSocket>) -> rustls::Writer<'_> {
    fn limit<Side>(connection: &mut rustls::ConnectionCommon<Side>) -> rustls::Writer<'_> {
        connection.set_buffer_limit(Some(tls_buffer_max()));
        connection.writer()
    }
    match stream {
        TlsStream::Client(stream) => limit(stream.get_mut().1),
        TlsStream::Server(stream) => limit(stream.get_mut().1),
    }
}

pub(crate) struct Stream {
    transport: Transport,
    resets_on_close: bool,
    /// Whether to ignore writes to a closed peer. A server may respond and close before it has read the request, and
    /// hyper reads no response after a failed write.
    pub(super) ignores_write_errors: bool,
    /// Whether a write has seen a reset or a timeout. The system reports that only once, and reads must fail too.
    was_reset: bool,
    /// The state for detecting a dead peer. `None` for a connection from the local program.
    link: Option<Arc<Link>>,
    /// Delays the sidecar's exit while a write waits: hyper and TLS hold data then, even if their client has gone.
    blocked: Option<ExitGuard>,
}

enum Transport {
    Plain(MeteredSocket),
    /// Buffers writes, and so must be flushed.
    Tls(Box<TlsStream<MeteredSocket>>),
}

impl Stream {
    const fn new(transport: Transport) -> Self {
        Self {
            transport,
            resets_on_close: false,
            ignores_write_errors: false,
            was_reset: false,
            link: None,
            blocked: None,
        }
    }

    pub(crate) fn plain(stream: impl Into<MeteredSocket>) -> Self {
        Self::new(Transport::Plain(stream.into()))
    }

    /// As `plain`, for a socket that is already set to reset on close; see [`Self::set_reset_on_close`].
    pub(super) fn plain_with_reset(stream: TcpStream) -> Self {
        Self { resets_on_close: true, ..Self::plain(stream) }
    }

    pub(crate) fn tls(stream: impl Into<TlsStream<MeteredSocket>>) -> Self {
        Self::new(Transport::Tls(Box::new(stream.into())))
    }

    /// Makes the connection end if its peer vanishes, or if `instance` has been removed for `-removal-timeout`.
    pub(crate) fn watched(self, connections: &Arc<Connections>, instance: Weak<Endpoint>) -> Self {
        Self { link: Some(Link::new(connections, instance)), ..self }
    }

    /// Fails an operation that would wait, if the connection must end.
    fn checked<T>(&mut self, result: Poll<io::Result<T>>, context: &Context<'_>) -> Poll<io::Result<T>> {
        if result.is_pending()
            && let Some(link) = &self.link
            && let Err(error) = link.check(self.socket(), context)
        {
            self.was_reset = true;
            self.set_reset_on_close(true);
            return Poll::Ready(Err(error));
        }
        result
    }

    fn checked_write<T>(&mut self, result: Poll<io::Result<T>>, context: &Context<'_>) -> Poll<io::Result<T>> {
        let result = self.checked(result, context);
        let waiting = if result.is_pending() { self.link.as_ref() } else { None };
        self.blocked = waiting.map(|link| link.connections.exit_guard());
        result
    }

    pub(super) fn socket(&self) -> &TcpStream {
        match &self.transport {
            Transport::Plain(socket) => &socket.stream,
            Transport::Tls(stream) => &stream.get_ref().0.stream,
        }
    }

    pub(super) const fn has_tls(&self) -> bool {
        matches!(self.transport, Transport::Tls(_))
    }

    /// Whether the TLS handshake has selected HTTP/2.
    pub(super) fn has_negotiated_http2(&self) -> bool {
        matches!(&self.transport, Transport::Tls(stream) if stream.get_ref().1.alpn_protocol() == Some(b"h2"))
    }

    /// While this is set, closing without a shutdown resets the connection, also when the process is killed. Truncated
    /// data then does not look complete to the peer.
    pub(super) fn set_reset_on_close(&mut self, resets: bool) {
        if std::mem::replace(&mut self.resets_on_close, resets) != resets {
            // An error means that it is closed already.
            let _ = socket2::SockRef::from(self.socket()).set_linger(resets.then_some(std::time::Duration::ZERO));
        }
    }

    /// Adds data to the buffer of TLS, which the next flush sends. Returns how much has fitted, which is 0 without TLS.
    pub(super) fn enqueue(&mut self, slices: &[IoSlice<'_>]) -> usize {
        let Transport::Tls(stream) = &mut self.transport else { return 0 };
        self.link.iter().for_each(|link| link.note_write());
        // An ordinary write reports the same error.
        limit_buffer(stream).write_vectored(slices).unwrap_or(0)
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match &mut self.transport {
            Transport::Plain(stream) => Pin::new(stream),
            Transport::Tls(stream) => {
                limit_buffer(stream);
                Pin::new(&mut **stream)
            }
        }
    }

    fn written<T>(&mut self, result: Poll<io::Result<T>>, context: &Context<'_>, all: T) -> Poll<io::Result<T>> {
        let result = self.checked_write(result, context);
        let Poll::Ready(Err(error)) = &result else { return result };
        self.was_reset |= error.kind() != ErrorKind::BrokenPipe;
        let is_closed = matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe);
        if is_closed && self.ignores_write_errors { Poll::Ready(Ok(all)) } else { result }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let limit = chunk_max() as u64;
        let result = match &mut self.transport {
            Transport::Plain(stream) => Pin::new(&mut stream.take(limit)).poll_read(context, buffer),
            Transport::Tls(stream) => match Pin::new(&mut stream.take(limit)).poll_read(context, buffer) {
                // Treat a missing `close_notify` as an orderly end: many peers omit it, and plain TCP has none.
                Poll::Ready(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                result => result,
            },
        };
        ready!(self.checked(result, context))?;
        self.link.iter().for_each(|link| link.note_read());
        Poll::Ready(if self.was_reset && buffer.filled().len() == before {
            Err(ErrorKind::ConnectionReset.into())
        } else {
            Ok(())
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = self.writer().poll_write(context, bytes);
        self.link.iter().for_each(|link| link.note_write());
        self.written(result, context, bytes.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        if length <= JOINED_MAX {
            let mut storage = [MaybeUninit::uninit(); JOINED_MAX];
            let mut joined = ReadBuf::uninit(&mut storage);
            slices.iter().for_each(|slice| joined.put_slice(slice));
            return self.poll_write(context, joined.filled());
        }
        let result = self.writer().poll_write_vectored(context, slices);
        self.link.iter().for_each(|link| link.note_write());
        self.written(result, context, length)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A plain socket has nothing to flush, even while a write waits.
        let Transport::Tls(stream) = &mut self.transport else { return Poll::Ready(Ok(())) };
        let result = Pin::new(&mut **stream).poll_flush(context);
        self.written(result, context, ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // If the sidecar exits before TLS has written its buffer, the end must not look orderly.
        ready!(self.as_mut().poll_flush(context))?;
        if self.was_reset {
            return Poll::Ready(Err(ErrorKind::NotConnected.into()));
        }
        self.set_reset_on_close(false);
        let result = self.writer().poll_shutdown(context);
        self.checked_write(result, context)
    }
}
