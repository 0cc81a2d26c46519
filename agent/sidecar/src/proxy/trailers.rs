//! Sends the trailers of an HTTP/1 response, as its server would.
//!
//! hyper drops them unless the request had `TE: trailers` and the response has announced each one. So they bypass hyper, and
//! replace the last chunk that it writes.

use super::stream::Stream;
use bytes::{Buf as _, Bytes};
use http::HeaderMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite as _;

const LAST_CHUNK: &[u8] = b"0\r\n\r\n";

/// The part of a last chunk with trailers that has not been written yet.
#[derive(Default)]
pub(super) struct Trailers(Bytes);

impl Trailers {
    pub(super) fn new(fields: &HeaderMap) -> Self {
        let mut chunk = b"0\r\n".to_vec();
        for (name, value) in fields {
            chunk.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        chunk.extend(b"\r\n");
        Self(chunk.into())
    }

    /// Writes hyper's output. The last chunk is a slice of its own there, and nothing follows it until it has been written.
    pub(super) fn poll_write(
        &mut self,
        mut stream: Pin<&mut Stream>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let earlier = match slices {
            [earlier @ .., last] if !self.0.is_empty() && **last == *LAST_CHUNK => earlier,
            _ => return stream.poll_write_vectored(context, slices),
        };
        if earlier.iter().any(|slice| !slice.is_empty()) {
            return stream.poll_write_vectored(context, earlier);
        }
        while !self.0.is_empty() {
            match ready!(stream.as_mut().poll_write(context, &self.0))? {
                0 => return Poll::Ready(Ok(0)),
                written => self.0.advance(written),
            }
        }
        Poll::Ready(Ok(LAST_CHUNK.len()))
    }
}
