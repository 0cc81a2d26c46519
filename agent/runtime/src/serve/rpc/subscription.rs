//! Carries the frames of a subscription, the stream by which a server keeps a client agent's cache current.

use crate::body::channel::{ChannelBody, Chunk};
use crate::body::{BodyError, FrameReader, frame};
use crate::driver::dispatch::Dispatcher;
use crate::os::task;
use crate::rpc::subscription::QUEUE;
use bytes::Bytes;
use hyper::body::Incoming;
use lictor_api::rpc::views::{Content, Duplex, Request};
use lictor_api::rpc::{self, Failed};
use lictor_core::view::View;
use lictor_dispatch::cache::views;
use std::sync::Arc;
use tokio::sync::mpsc::{self, Sender};

/// Maximum size of a client's frame, in bytes: a token, or a name.
const REQUEST_MAX: usize = 1100;

struct ServerEnd {
    requests: FrameReader<Incoming>,
    responses: Sender<Chunk>,
}

impl ServerEnd {
    /// Returns the stream, the client's token, and the body of the response.
    async fn accept(body: Incoming) -> Result<(Self, String, ChannelBody), BodyError> {
        let mut requests = FrameReader::new(body, REQUEST_MAX);
        let first = requests.next().await?.ok_or(BodyError::Broken)?;
        let token = rpc::decode(&first).or(Err(BodyError::Broken))?;
        let (responses, queue) = mpsc::channel(QUEUE);
        Ok((Self { requests, responses }, token, ChannelBody::fed(queue)))
    }
}

impl Duplex<Bytes, Request> for ServerEnd {
    async fn send(&mut self, message: Bytes) -> Result<(), Failed> {
        self.responses.send(Ok(Some(frame(&message)))).await.or(Err(Failed::Lost))
    }

    async fn receive(&mut self) -> Result<Request, Failed> {
        let request = self.requests.next().await.ok().flatten().ok_or(Failed::Lost)?;
        rpc::decode(&request).or(Err(Failed::Lost))
    }
}

/// Serves a subscription in a task of its own, and returns the body of the response.
pub(super) async fn serve(
    body: Incoming,
    heartbeat: impl Fn(&View) -> Content + Send + 'static,
    dispatcher: &Arc<Dispatcher>,
) -> Result<ChannelBody, BodyError> {
    let (stream, token, response) = ServerEnd::accept(body).await?;
    let dispatcher = Arc::clone(dispatcher);
    // Cooperative scheduling would suspend watches that are ready, and let a heartbeat overtake them.
    task::spawn(tokio::task::unconstrained(async move {
        views::subscription(&*dispatcher, &token, heartbeat, stream).await
    }));
    Ok(response)
}
