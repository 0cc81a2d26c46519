//! TCP, and TLS where the agent has a certificate: each connection is a task that passes one message after the other to
//! the [`Handler`].
//!
//! hickory's own loop is not used: it has no connection limit, writes each response separately, and its `TimeoutStream`
//! counts the time that a client waits for a response as idle time.

use super::outbox::Outbox;
use super::{CurrentSettings, Handler, Shared};
use crate::source::Source;
use futures_util::future::{join, poll_immediate};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a client may be silent, or not read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of clients (BIND allows 150). Further connections are closed at once, so that they cannot use up
/// the file descriptors of the whole agent.
pub(crate) const TCP_MAX: usize = 256;
/// Backoff after a failed accept, usually for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A client's connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// Prepares an accepted connection, for example by a TLS handshake. `None` closes it.
pub trait Admit: Fn(TcpStream) -> <Self as Admit>::Admitted + Clone + Send + 'static {
    type Admitted: Future<Output = Option<Self::Stream>> + Send;
    type Stream: Stream;
}

impl<A, F, T> Admit for A
where
    A: Fn(TcpStream) -> F + Clone + Send + 'static,
    F: Future<Output = Option<T>> + Send,
    T: Stream,
{
    type Admitted = F;
    type Stream = T;
}

/// Accepts clients. Dropping it closes all their connections.
pub(super) async fn accept<S: Source, F: CurrentSettings>(
    listener: TcpListener,
    shared: Arc<Shared<S, F>>,
    admit: impl Admit,
) -> Infallible {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((stream, from)) if connections.len() < TCP_MAX => {
                let admit = admit.clone();
                let shared = Arc::clone(&shared);
                connections.spawn(async move {
                    if let Ok(Some(stream)) = timeout(IDLE_TIMEOUT, admit(stream)).await {
                        serve_connection(stream, from, &Handler(shared)).await;
                    }
                });
            }
            Ok(_one_too_many) => {}
            Err(error) => {
                tracing::debug!(%error, "a DNS client could not be accepted");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Answers the questions of one client until it disconnects, is silent for too long, does not read, or should reconnect.
async fn serve_connection<S: Source, F: CurrentSettings>(
    stream: impl Stream,
    from: SocketAddr,
    handler: &Handler<S, F>,
) {
    let mut stream = BufReader::new(stream);
    let mut query = Vec::new();
    let outbox = Outbox::default();
    let source = &handler.0.source;
    let opened = source.now_unix();
    loop {
        // The responses to pipelined queries share one write.
        let must_flush = outbox.is_full() || !holds_message(stream.buffer());
        if must_flush && !send(&mut stream, &outbox.take()).await {
            return;
        }
        let has_responded = !query.is_empty() && stream.buffer().is_empty();
        // Without any quorum every server does this, so a connection serves for a second at least.
        if has_responded && source.should_reconnect() && source.now_unix().abs_diff(opened) > 1 {
            let _ = timeout(IDLE_TIMEOUT, stream.shutdown()).await;
            return;
        }
        let read = async {
            let length = stream.read_u16().await?;
            query.resize(length.into(), 0);
            stream.read_exact(&mut query).await
        };
        let Ok(Ok(_)) = timeout(IDLE_TIMEOUT, read).await else { return };
        let mut handling = pin!(handler.handle_message(&query, from, outbox.clone()));
        if poll_immediate(&mut handling).await.is_none() {
            // Earlier responses must not wait for this one.
            let (sent, ()) = join(send(&mut stream, &outbox.take()), handling).await;
            if !sent {
                return;
            }
        }
    }
}

/// Sends these replies; `false`: the client does not read.
async fn send(stream: &mut (impl AsyncWrite + Unpin), replies: &[u8]) -> bool {
    let sent = async {
        stream.write_all(replies).await?;
        stream.flush().await
    };
    replies.is_empty() || matches!(timeout(IDLE_TIMEOUT, sent).await, Ok(Ok(())))
}

/// Whether a whole message has arrived.
fn holds_message(buffer: &[u8]) -> bool {
    let Some((length, rest)) = buffer.split_first_chunk() else { return false };
    rest.len() >= usize::from(u16::from_be_bytes(*length))
}
