//! TCP, and TLS where the agent has a certificate: each connection is a task that passes its messages to the [`Handler`].
//! A query that must wait gets a task of its own, so that later ones are answered before it (RFC 7766 §6.2.1.1).
//!
//! hickory's own loop is not used: it has no connection limit, writes each response separately, and its `TimeoutStream`
//! counts the time that a client waits for a response as idle time.

use super::outbox::Outbox;
use super::{CurrentSettings, Handler, Shared};
use crate::source::Source;
use futures_util::future::poll_immediate;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long a client may be silent, or not read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of clients (BIND allows 150). Further connections are closed at once, so that they cannot use up
/// the file descriptors of the whole agent.
pub(crate) const TCP_MAX: usize = 256;
/// Maximum number of waiting queries on one connection. Further ones are read when one of them has been answered.
const WAITING_MAX: usize = 64;
/// Minimum free space of the buffer for a read, in bytes.
const READ_SIZE: usize = 4096;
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
                        serve_connection(stream, from, &shared).await;
                    }
                });
            }
            Ok(_one_too_many) => {}
            Err(error) => {
                tracing::debug!(%error, "a DNS client could not be accepted");
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Answers the questions of one client until it disconnects, is silent for too long, does not read, or should reconnect.
async fn serve_connection<S: Source, F: CurrentSettings>(
    mut stream: impl Stream,
    from: SocketAddr,
    shared: &Arc<Shared<S, F>>,
) {
    let source = &shared.source;
    let opened = source.now_unix();
    let outbox = Outbox::default();
    let mut received = Vec::new();
    let mut waiting = JoinSet::new();
    let mut is_reading = true;
    let mut idle = pin!(sleep(IDLE_TIMEOUT));

    loop {
        while waiting.len() < WAITING_MAX
            && !outbox.is_full()
            && let Some(query) = take_message(&mut received)
        {
            let handler = Handler(Arc::clone(shared));
            let outbox = outbox.clone();
            let mut handling = Box::pin(async move { handler.handle_message(&query, from, outbox).await });
            if poll_immediate(&mut handling).await.is_none() {
                waiting.spawn(handling);
            }
        }

        // The responses to pipelined queries share one write.
        let responses = outbox.take();
        if !responses.is_empty() {
            if !send(&mut stream, &responses).await {
                return;
            }
            idle.set(sleep(IDLE_TIMEOUT));
            // Close a connection only after a second: without a quorum, every server asks its clients to reconnect.
            if received.is_empty() && source.should_reconnect() && source.now_unix().abs_diff(opened) > 1 {
                is_reading = false;
            }
            continue;
        }
        if !is_reading && waiting.is_empty() {
            let _ = timeout(IDLE_TIMEOUT, stream.shutdown()).await;
            return;
        }

        received.reserve(READ_SIZE);
        let may_read = is_reading && waiting.len() < WAITING_MAX;
        tokio::select! {
            read = stream.read_buf(&mut received), if may_read => is_reading = matches!(read, Ok(1..)),
            Some(_) = waiting.join_next() => {}
            () = &mut idle, if waiting.is_empty() => is_reading = false,
        }
    }
}

/// Sends these replies; `false`: the client does not read.
async fn send(stream: &mut (impl AsyncWrite + Unpin), replies: &[u8]) -> bool {
    let sent = async {
        stream.write_all(replies).await?;
        stream.flush().await
    };
    matches!(timeout(IDLE_TIMEOUT, sent).await, Ok(Ok(())))
}

/// Removes the first message, if all of it has arrived.
fn take_message(buffer: &mut Vec<u8>) -> Option<Vec<u8>> {
    let (length, rest) = buffer.split_first_chunk()?;
    let message = rest.get(..usize::from(u16::from_be_bytes(*length)))?.to_vec();
    buffer.drain(..size_of::<u16>() + message.len());
    Some(message)
}
