//! Bodies that a thread writes or reads while they are transferred: the bridge between blocking code and hyper, with a
//! bounded queue in between.

use super::{BodyError, FrameReader};
use crate::os::task;
use bytes::{Buf as _, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming};
use std::io::{self, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::mpsc::{self, Receiver, Sender};

/// Maximum number of queued chunks.
const QUEUE: usize = 8;
/// Size of the chunks in which written bytes are sent.
const CHUNK_SIZE: usize = 64 << 10;
/// Maximum time without progress before a body is given up.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A piece of a body, or `None` for its end. If the queue closes before that, the body was truncated.
pub(crate) type Chunk = io::Result<Option<Bytes>>;

/// A body fed from a queue. If its source fails, it ends with an error, which closes the connection.
#[derive(Debug)]
pub struct ChannelBody {
    first: Option<Bytes>,
    queue: Receiver<Chunk>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl ChannelBody {
    /// A body of everything that `write` writes, on its own thread.
    pub(crate) fn written(write: impl FnOnce(&mut Writer) -> io::Result<()> + Send + 'static) -> Self {
        let (sender, queue) = mpsc::channel(QUEUE);
        let runtime = Handle::current();
        tokio::task::spawn_blocking(move || {
            let mut writer = Writer { sender, buffer: Vec::with_capacity(CHUNK_SIZE), runtime };
            let end = write(&mut writer).and_then(|()| writer.flush()).map(|()| None);
            // The receiver may be gone.
            let _ = writer.send(end);
        });
        Self { first: None, queue, _permit: None }
    }

    /// A body that yields the chunks from `queue`.
    pub(crate) const fn fed(queue: Receiver<Chunk>) -> Self {
        Self { first: None, queue, _permit: None }
    }

    /// A body that relays the bytes which `frames` has not consumed yet.
    pub(crate) fn relayed(mut frames: FrameReader<Incoming>) -> Self {
        let (sender, queue) = mpsc::channel(QUEUE);
        task::spawn(async move {
            loop {
                let chunk = match tokio::time::timeout(IDLE_TIMEOUT, frames.rest()).await {
                    Ok(Ok(chunk)) => Ok(chunk),
                    Ok(Err(BodyError::Broken | BodyError::TooLong)) => Err(io::ErrorKind::UnexpectedEof.into()),
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                };
                let last = !matches!(chunk, Ok(Some(_)));
                if sender.send(chunk).await.is_err() || last {
                    return;
                }
            }
        });
        Self { first: None, queue, _permit: None }
    }

    /// The same body, holding a permit until it is dropped.
    #[must_use]
    pub(crate) fn with_permit(self, permit: OwnedSemaphorePermit) -> Self {
        Self { _permit: Some(permit), ..self }
    }

    /// The same body, preceded by `first`.
    #[must_use]
    pub(crate) fn after(self, first: Bytes) -> Self {
        Self { first: Some(first), ..self }
    }
}

impl Body for ChannelBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        self.queue
            .poll_recv(context)
            .map(|chunk| chunk.unwrap_or_else(truncated).map(|chunk| chunk.map(Frame::data)).transpose())
    }
}

/// Writes into a body.
#[derive(Debug)]
pub struct Writer {
    sender: Sender<Chunk>,
    buffer: Vec<u8>,
    runtime: Handle,
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK_SIZE {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_SIZE));
        self.send(Ok(Some(chunk.into())))
    }
}

impl Writer {
    /// Queues a chunk. It times out, so that a client that stops reading cannot block the thread for ever.
    fn send(&self, chunk: Chunk) -> io::Result<()> {
        match self.runtime.block_on(self.sender.send_timeout(chunk, IDLE_TIMEOUT)) {
            Ok(()) => Ok(()),
            Err(SendTimeoutError::Timeout(_)) => Err(io::ErrorKind::TimedOut.into()),
            Err(SendTimeoutError::Closed(_)) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

fn truncated() -> Chunk {
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// Passes a body of at most `max` bytes to a thread that reads it, and returns the result of `take`.
///
/// # Errors
/// When the thread panicked.
pub(crate) async fn read<T: Send + 'static>(
    body: impl Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + Unpin + 'static,
    max: u64,
    take: impl FnOnce(Reader) -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, queue) = mpsc::channel(QUEUE);
    let result = tokio::task::spawn_blocking(move || take(Reader { queue, chunk: Bytes::new(), ended: false }));
    task::spawn(feed(body, max, sender));
    result.await.map_err(io::Error::other)
}

async fn feed(mut body: impl Body<Data = Bytes, Error: Into<BoxError>> + Unpin, max: u64, sender: Sender<Chunk>) {
    let mut remaining = max;
    loop {
        let chunk = match tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => Err(io::Error::other(error)),
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        };
        let chunk = chunk.and_then(|chunk| {
            let len = chunk.as_ref().map_or(0, Bytes::len) as u64;
            remaining = remaining.checked_sub(len).ok_or(io::ErrorKind::FileTooLarge)?;
            Ok(chunk)
        });
        let last = !matches!(chunk, Ok(Some(_)));
        if sender.send(chunk).await.is_err() || last {
            return;
        }
    }
}

/// Reads a body as it arrives.
#[derive(Debug)]
pub struct Reader {
    queue: Receiver<Chunk>,
    chunk: Bytes,
    ended: bool,
}

impl Read for Reader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            if self.ended {
                return Ok(0);
            }
            match self.queue.blocking_recv().unwrap_or_else(truncated)? {
                None => {
                    self.ended = true;
                    return Ok(0);
                }
                Some(chunk) => self.chunk = chunk,
            }
        }
        let len = self.chunk.len().min(into.len());
        self.chunk.copy_to_slice(&mut into[..len]);
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_a_thread_writes_comes_whole_or_not_at_all() {
        let written =
            ChannelBody::written(|writer| (0..100_000u32).try_for_each(|n| writer.write_all(&n.to_be_bytes())));
        let whole = written.after(Bytes::from_static(b"head")).collect().await.expect("whole").to_bytes();
        assert_eq!(whole.len(), 400_004);
        assert_eq!((&whole[..4], &whole[400_000..]), (&b"head"[..], &99_999u32.to_be_bytes()[..]));

        let failed =
            ChannelBody::written(|writer| writer.write_all(b"half").and_then(|()| Err(io::ErrorKind::Other.into())));
        assert!(failed.collect().await.is_err());
        let panicked = ChannelBody::written(|_| panic!("a bug of the writer"));
        assert!(panicked.collect().await.is_err());
    }
}
