//! A body in memory that is handed to hyper in slices. Given a large one at once, hyper's HTTP/1 would copy all of it.

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Maximum size of a slice, in bytes.
pub(crate) const SLICE_MAX: usize = 256 << 10;

/// A body of two buffers, which are sent one after the other in slices of at most `SLICE_MAX` bytes.
#[derive(Debug, Default)]
pub(crate) struct SlicedBody(pub(crate) [Bytes; 2]);

impl From<Bytes> for SlicedBody {
    fn from(body: Bytes) -> Self {
        Self([body, Bytes::new()])
    }
}

impl Body for SlicedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let part = self.0.iter_mut().find(|part| !part.is_empty());
        Poll::Ready(part.map(|part| Ok(Frame::data(part.split_to(part.len().min(SLICE_MAX))))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.iter().all(Bytes::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|part| part.len() as u64).sum())
    }
}
