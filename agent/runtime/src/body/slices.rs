//! A body in memory that is handed to hyper in slices. Given a large one at once, hyper's HTTP/1 would copy all of it.

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Maximum size of a slice, in bytes.
pub(crate) const SLICE_MAX: usize = 256 << 10;

/// Two pieces, one after the other.
#[derive(Debug, Default)]
pub(crate) struct Slices(pub(crate) [Bytes; 2]);

impl From<Bytes> for Slices {
    fn from(body: Bytes) -> Self {
        Self([body, Bytes::new()])
    }
}

impl Body for Slices {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let piece = self.0.iter_mut().find(|piece| !piece.is_empty());
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece.split_to(piece.len().min(SLICE_MAX))))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.iter().all(Bytes::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|piece| piece.len() as u64).sum())
    }
}
