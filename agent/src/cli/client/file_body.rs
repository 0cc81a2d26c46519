//! A file as the body of a request.

use crate::cli::progress::Progress;
use hyper::body::{Frame, SizeHint};
use std::io::Read;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A request body that is read from a file in chunks.
pub(super) struct FileBody {
    pub(super) file: Box<dyn Read + Send + Sync>,
    pub(super) left: u64,
    pub(super) progress: Progress,
}

/// Maximum number of bytes read in one piece.
const CHUNK_SIZE: u64 = 256 << 10;

impl hyper::body::Body for FileBody {
    type Data = bytes::Bytes;
    type Error = std::io::Error;

    /// Reads synchronously: this program has nothing else to do meanwhile.
    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<std::io::Result<Frame<bytes::Bytes>>>> {
        if self.left == 0 {
            return Poll::Ready(None);
        }
        let mut chunk = vec![0; usize::try_from(self.left.min(CHUNK_SIZE)).unwrap_or_default()];
        let read = self.file.read_exact(&mut chunk);
        self.left -= chunk.len() as u64;
        self.progress.inc(chunk.len() as u64);
        Poll::Ready(Some(read.map(|()| Frame::data(chunk.into()))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}
