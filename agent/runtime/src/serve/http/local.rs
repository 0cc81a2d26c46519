//! The HTTP API for the agent's own process. It needs no listener, so it works whatever the listeners demand of clients.
//! Requests are authorized by their token like any others.

use super::server;
use crate::driver::dispatch::Dispatcher;
use crate::os::task;
use hyper_util::rt::TokioIo;
use reqwest::{Body, Request, Response};
use std::io;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::runtime::Handle;

/// Size of the pipe in each direction, in bytes.
const BUFFER: usize = 64 << 10;

/// Sends requests to the running agent, from any thread and runtime.
#[derive(Clone, Debug)]
pub struct LocalApi {
    dispatcher: Arc<Dispatcher>,
    runtime: Handle,
}

impl LocalApi {
    /// Must be called on the agent's runtime.
    pub(crate) fn new(dispatcher: Arc<Dispatcher>) -> Self {
        Self { dispatcher, runtime: Handle::current() }
    }

    /// Sends a request to the agent. The scheme and the host of its URL are ignored.
    ///
    /// # Errors
    /// When the agent has stopped.
    pub async fn execute(&self, request: Request) -> io::Result<Response> {
        let request = http::Request::<Body>::try_from(request).map_err(io::Error::other)?;
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(self.connect())).await;
        let (mut sender, connection) = handshake.map_err(io::Error::other)?;
        task::spawn(connection);
        Ok(sender.send_request(request).await.map_err(io::Error::other)?.map(Body::wrap).into())
    }

    /// Opens an in-memory connection. Inside the `async fn`, this would compile the server again in each calling crate.
    fn connect(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(BUFFER);
        self.runtime.spawn(server::serve_local(server, Arc::clone(&self.dispatcher)));
        client
    }
}
