//! Bodies of HTTP messages, for the API and the server port alike: read whole, read in frames, or streamed.

pub mod channel;
pub(crate) mod slices;

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Body;

/// Why a body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyError {
    /// The body, or one of its frames, exceeds the limit.
    TooLong,
    /// The body broke off or is malformed.
    Broken,
}

/// Reads a whole body of at most `max` bytes.
pub(crate) async fn whole<B>(body: B, max: usize) -> Result<Bytes, BodyError>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    read_into(Vec::new(), body, max).await
}

/// As [`whole`], into a buffer that may have room for it already.
pub(crate) async fn read_into(
    mut bytes: Vec<u8>,
    body: impl Body<Data = Bytes>,
    max: usize,
) -> Result<Bytes, BodyError> {
    // Copy each frame as it arrives: keeping many tiny frames would take many times their size in memory.
    let mut body = std::pin::pin!(body);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.or(Err(BodyError::Broken))?.into_data() else { continue };
        if data.len() > max - bytes.len() {
            return Err(BodyError::TooLong);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.into_boxed_slice().into())
}

/// Reads length-prefixed frames from a body that arrives in pieces.
#[derive(Debug)]
pub struct FrameReader<B> {
    body: B,
    buffer: BytesMut,
    max: usize,
}

impl<B> FrameReader<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    pub fn new(body: B, max: usize) -> Self {
        Self { body, buffer: BytesMut::new(), max }
    }

    /// The next frame; `None` at a clean end.
    ///
    /// # Errors
    /// [`BodyError`] when the body breaks off inside a frame, or a frame is too long.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        loop {
            if let Some(head) = self.buffer.first_chunk::<4>() {
                let length = u32::from_be_bytes(*head) as usize;
                if length > self.max {
                    return Err(BodyError::TooLong);
                }
                if self.buffer.len() >= 4 + length {
                    self.buffer.advance(4);
                    return Ok(Some(self.buffer.split_to(length).freeze()));
                }
            }
            match self.more().await? {
                Some(data) => self.buffer.extend_from_slice(&data),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(BodyError::Broken),
            }
        }
    }

    /// The bytes after the frames, as they arrive: first the buffered ones, then the rest of the body.
    ///
    /// # Errors
    /// [`BodyError`] when the body breaks off.
    pub(crate) async fn rest(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.buffer.is_empty() { self.more().await } else { Ok(Some(self.buffer.split().freeze())) }
    }

    /// The number of bytes that have arrived and were not yet returned.
    pub(crate) fn buffered(&self) -> usize {
        self.buffer.len()
    }

    async fn more(&mut self) -> Result<Option<Bytes>, BodyError> {
        loop {
            match self.body.frame().await {
                None => return Ok(None),
                Some(Err(_)) => return Err(BodyError::Broken),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}

/// Prefixes the payload with its length.
pub fn frame(payload: &[u8]) -> Bytes {
    let mut framed = Vec::with_capacity(4 + payload.len());
    push_frame(&mut framed, &[payload]);
    framed.into()
}

/// Appends one frame, whose payload consists of these parts.
pub(crate) fn push_frame(frames: &mut Vec<u8>, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    frames.reserve(4 + length);
    frames.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    for part in parts {
        frames.extend_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::body::Frame;
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    /// A body that arrives in these pieces.
    struct ChannelBody(Vec<Bytes>);

    impl Body for ChannelBody {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            let next = if self.0.is_empty() { None } else { Some(self.0.remove(0)) };
            Poll::Ready(next.map(|bytes| Ok(Frame::data(bytes))))
        }
    }

    fn pieces(bytes: &[u8], size: usize) -> ChannelBody {
        ChannelBody(bytes.chunks(size).map(Bytes::copy_from_slice).collect())
    }

    #[tokio::test]
    async fn frames_come_out_however_the_body_is_cut() {
        let sent = [frame(b"one"), frame(b""), frame(b"three")].concat();
        for size in 1..=sent.len() {
            let mut frames = FrameReader::new(pieces(&sent, size), 5);
            for expected in ["one", "", "three"] {
                assert_eq!(frames.next().await.expect("whole").expect("there"), expected, "pieces of {size}");
            }
            assert_eq!(frames.next().await, Ok(None));
        }
    }

    #[tokio::test]
    async fn a_broken_or_oversized_frame_is_refused() {
        for cut in 1..7 {
            assert_eq!(
                FrameReader::new(pieces(&frame(b"one")[..cut], 2), 5).next().await,
                Err(BodyError::Broken),
                "cut at {cut}"
            );
        }
        assert_eq!(FrameReader::new(pieces(&frame(b"sixsix"), 3), 5).next().await, Err(BodyError::TooLong));
        assert_eq!(
            FrameReader::new(pieces(&[0xff; 4], 4), 5).next().await,
            Err(BodyError::TooLong),
            "the claimed length alone suffices"
        );
    }

    #[tokio::test]
    async fn what_follows_the_frames_comes_as_it_is() {
        let sent = [&frame(b"head")[..], b"the rest"].concat();
        let mut frames = FrameReader::new(pieces(&sent, 10), 5);
        assert_eq!(frames.next().await.expect("whole").expect("there"), "head");
        let mut rest = Vec::new();
        while let Some(bytes) = frames.rest().await.expect("whole") {
            rest.extend_from_slice(&bytes);
        }
        assert_eq!(rest, b"the rest");
    }

    #[tokio::test]
    async fn a_whole_body_has_a_limit() {
        assert_eq!(whole(pieces(b"12345", 2), 5).await.expect("fits"), "12345");
        assert_eq!(whole(pieces(b"123456", 2), 5).await, Err(BodyError::TooLong));
    }
}
