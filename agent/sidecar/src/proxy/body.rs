//! The body of a request or a response on its way through the proxy.

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Bodies of a known length up to this size are read before they are passed on. Such a request can be repeated, and such
/// a response can be replaced if the instance dies after its header.
const BUFFER_MAX: u64 = 64 << 10;
/// A body that takes longer is streamed.
const BUFFER_TIMEOUT: Duration = Duration::from_millis(100);

/// The part that was read already, followed by the rest.
#[derive(Default)]
pub(super) struct Body {
    data: Bytes,
    trailers: Option<Box<HeaderMap>>,
    rest: Option<Incoming>,
    /// Dropped with the body.
    guard: Option<Box<dyn Send>>,
}

impl From<String> for Body {
    fn from(text: String) -> Self {
        Self { data: text.into(), ..Self::default() }
    }
}

impl Body {
    /// Reads a short body, and streams any other.
    pub(super) async fn receive(incoming: Incoming) -> hyper::Result<Self> {
        if incoming.is_end_stream() {
            return Ok(Self::default());
        }
        let is_short = incoming.size_hint().exact().is_some_and(|length| length <= BUFFER_MAX);
        let mut body = Self { rest: Some(incoming), ..Self::default() };
        if is_short {
            tokio::time::timeout(BUFFER_TIMEOUT, body.read_rest()).await.unwrap_or(Ok(()))?;
        }
        Ok(body)
    }

    /// Also tries to read a body of unknown length, as that of gRPC, so that it can be repeated.
    pub(super) async fn receive_eagerly(incoming: Incoming) -> hyper::Result<Self> {
        if incoming.size_hint().exact().is_some() {
            return Self::receive(incoming).await;
        }
        let mut body = Self { rest: Some(incoming), ..Self::default() };
        tokio::time::timeout(BUFFER_TIMEOUT, body.read_rest()).await.unwrap_or(Ok(()))?;
        Ok(body)
    }

    async fn read_rest(&mut self) -> hyper::Result<()> {
        while let Some(rest) = self.rest.as_mut().filter(|rest| !rest.is_end_stream()) {
            if self.data.len() as u64 > BUFFER_MAX {
                return Ok(());
            }
            let frame = std::future::poll_fn(|context| Pin::new(&mut *rest).poll_frame(context)).await;
            let Some(frame) = frame.transpose()? else { break };
            match frame.into_data() {
                Ok(data) if self.data.is_empty() => self.data = data,
                Ok(data) => {
                    let mut joined = BytesMut::from(std::mem::take(&mut self.data));
                    joined.extend_from_slice(&data);
                    self.data = joined.freeze();
                }
                Err(frame) => self.trailers = frame.into_trailers().ok().map(Box::new),
            }
        }
        self.rest = None;
        Ok(())
    }

    /// Whether all of it was received.
    pub(super) const fn is_complete(&self) -> bool {
        self.rest.is_none()
    }

    pub(super) fn try_clone(&self) -> Option<Self> {
        self.is_complete().then(|| Self { data: self.data.clone(), trailers: self.trailers.clone(), ..Self::default() })
    }

    /// Keeps a value until the rest of the body has arrived or is no longer wanted.
    pub(super) fn hold(&mut self, guard: impl Send + 'static) {
        if !self.is_complete() {
            self.guard = Some(Box::new(guard));
        }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        if !self.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.data)))));
        }
        if let Some(trailers) = self.trailers.take() {
            return Poll::Ready(Some(Ok(Frame::trailers(*trailers))));
        }
        self.rest.as_mut().map_or(Poll::Ready(None), |rest| Pin::new(rest).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && self.trailers.is_none() && self.rest.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
        rest.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(rest + self.data.len() as u64))
    }
}
