//! Streamed responses that end when the client's token loses the permission.

use crate::driver::dispatch::Dispatcher;
use bytes::Bytes;
use hyper::body::{Body, Frame};
use lictor_api::call::Call;
use lictor_dispatch::dispatch;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// How often the request is authorized again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A body that ends once its request is no longer authorized.
pub(crate) struct AuthorizedBody<B> {
    body: B,
    refused: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl<B> AuthorizedBody<B> {
    /// Wraps `body`, and periodically authorizes `call`, the request that opened the stream.
    pub(crate) fn new(body: B, dispatcher: Arc<Dispatcher>, call: Box<Call>) -> Self {
        let refused = async move {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                if !dispatch::is_route_authorized(&*dispatcher, &call).await {
                    return;
                }
            }
        };
        Self { body, refused: Box::pin(refused) }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for AuthorizedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.refused.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}
