//! One request and its response, on a connection of the pool.

use super::client::{Client, Payload, full, post, refusal};
use super::pool::PooledConnection;
use crate::body::read_into;
use crate::limits::pacing;
use crate::os::clock;
use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Incoming};
use lictor_api::hub::BULK;
use lictor_api::rpc::request::{EncodedRequest, Exchange};
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError, RpcRequest, RpcResponse};
use lictor_api::rpc::{self, CALL_MAX, Failed, wan};
use lictor_dispatch::wan::state::SILENCE_MAX;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Client {
    /// Sends a request to a server port, and opens its connection first if necessary. `Err`: no response has arrived.
    pub(crate) async fn exchange(self: &Arc<Self>, request: RpcRequest) -> Result<RpcResponse, RpcError> {
        // Held until the response is complete: its references count the requests on the connection.
        let pooled = self.pool.get(request.to);
        // Box the last two branches, since most requests of a busy agent are batched.
        if let Some(result) = self.try_batch(&pooled, &request).await {
            result
        } else if request.to.kind == ConnectionKind::Remote {
            Box::pin(self.exchange_remote(&pooled, request)).await
        } else {
            Box::pin(self.exchange_alone(&pooled, request)).await
        }
    }

    /// Sends a request to one server, outside the request path.
    pub(crate) async fn request<R: Exchange>(
        &self,
        server: SocketAddr,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, Failed> {
        self.request_on(ConnectionKey { server, kind: ConnectionKind::Bulk }, request, timeout).await
    }

    pub(crate) async fn request_on<R: Exchange>(
        &self,
        to: ConnectionKey,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, Failed> {
        let encoded = RpcRequest { to, path: request.path(), body: request.encode(), timeout };
        let body = self.exchange_alone(&self.pool.get(to), encoded).await?.body?;
        Ok(request.decode(body)?)
    }

    async fn exchange_alone(&self, pooled: &PooledConnection, request: RpcRequest) -> Result<RpcResponse, RpcError> {
        let is_call = request.path == "/call";
        let receive = |response: RpcResponse<Incoming>| async move {
            let body = match response.body {
                // Only clients' calls reserve memory: the agent's own requests must not wait for what its clients hold.
                Ok(body) => Ok(self.receive(if is_call { body.size_hint().lower() } else { 0 }, body).await?),
                Err(refusal) => Err(refusal),
            };
            Ok(RpcResponse { leader: response.leader, retry_after: response.retry_after, body })
        };
        self.send(pooled, request, receive).await
    }

    /// Sends a request, and has `receive` read the response within the timeout.
    pub(super) async fn send<T, F: Future<Output = Result<T, RpcError>>>(
        &self,
        pooled: &PooledConnection,
        request: RpcRequest,
        receive: impl FnOnce(RpcResponse<Incoming>) -> F,
    ) -> Result<T, RpcError> {
        let RpcRequest { to, path, body, timeout } = request;
        let connection = self.connected(pooled, to).await?;
        if !connection.paths.serve(path) {
            return Err(RpcError::Unsupported { server: to.server, path });
        }
        if connection.is_congested.load(Ordering::Relaxed) {
            return Err(RpcError::NotShareable);
        }

        let mut sender = connection.sender.clone();
        sender.ready().await.or(Err(RpcError::NotSent))?;
        let body = match &connection.pacer {
            Some(pacer) => Payload::new(pacer.pace([body, Bytes::new()])),
            None => full(body),
        };

        let exchange = async {
            let response = post(&mut sender, path, body).await.map_err(|error| failure(&error))?;
            let leader = header(&response, rpc::LEADER);
            let retry_after = header(&response, rpc::RETRY_AFTER).map(Duration::from_millis);
            let body = if response.status() == StatusCode::OK {
                Ok(response.into_body())
            } else {
                Err(refusal(response).await)
            };
            receive(RpcResponse { leader, retry_after, body }).await
        };

        let result = tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(RpcError::Lost));
        if matches!(result, Err(RpcError::Lost)) {
            self.response_lost.notify_one();
        }
        result
    }

    /// Reads the response to a call. A very large one first waits for memory, while flow control holds it at the server.
    async fn receive(&self, length: u64, body: impl Body<Data = Bytes>) -> Result<Bytes, RpcError> {
        let length = usize::try_from(length).ok().filter(|length| *length <= CALL_MAX);
        let length = length.ok_or(RpcError::Lost)?;
        let reservation = self.responses.reserve(if length < BULK { 0 } else { length }).await;
        let body = read_into(Vec::with_capacity(length), body, CALL_MAX).await.or(Err(RpcError::Lost))?;
        Ok(reservation.cover(body))
    }

    /// Sends a request to another datacenter. The response body has no timeout: the caller detects a silent server.
    async fn exchange_remote(&self, pooled: &PooledConnection, request: RpcRequest) -> Result<RpcResponse, RpcError> {
        let server = request.to.server;
        let is_upload = request.body.len() > pacing::SLICE;
        let body = tokio::select! {
            body = self.send(pooled, request, async |response| response.body) => body?,
            never = async { Box::pin(self.probe_separately(server)).await }, if is_upload => match never {},
        };
        let length = body.size_hint().lower();
        let body = body.map_frame(|frame| {
            self.received_from(server);
            frame
        });
        Ok(RpcResponse { leader: None, retry_after: None, body: Ok(self.receive(length, body).await?) })
    }

    fn received_from(&self, server: SocketAddr) {
        if let Some(state) = self.state.get() {
            state.federation().received_from(server, clock::now());
        }
    }

    /// Probes a server on a separate connection during an upload, which delays the usual probes and all responses.
    async fn probe_separately(&self, server: SocketAddr) -> Infallible {
        let to = ConnectionKey { server, kind: ConnectionKind::RemoteProbe };
        let probe = EncodedRequest(wan::REQUEST, rpc::encode(&wan::Request::Probe));
        loop {
            tokio::time::sleep(SILENCE_MAX / 6).await;
            if self.request_on(to, &probe, SILENCE_MAX).await.is_ok() {
                self.received_from(server);
            }
        }
    }
}

/// Decides whether a failed request may have had an effect. It had none if hyper cancelled it before sending, or if a
/// stopping server refused it with GOAWAY.
fn failure(error: &hyper::Error) -> RpcError {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    let is_unread =
        |cause: &h2::Error| cause.is_go_away() && cause.is_remote() && cause.reason() == Some(h2::Reason::NO_ERROR);
    if error.is_canceled() || cause.is_some_and(is_unread) { RpcError::NotSent } else { RpcError::Lost }
}

fn header<T: FromStr>(response: &Response<Incoming>, name: &str) -> Option<T> {
    response.headers().get(name)?.to_str().ok()?.parse().ok()
}
