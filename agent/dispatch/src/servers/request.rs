//! Typed requests: the paths under which releases serve each, and its encoding there.

use bytes::Bytes;
use lictor_api::rpc::monitor::{self, LEGACY_MONITOR, MONITOR};
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::views::{IDENTIFY, LEGACY_VIEW, Update, VIEW, ViewRequest};
use lictor_api::rpc::{self, Answered, AskedPart, Forwarded, Submission, Submitted, Told};
use lictor_catalog::Store;
use std::time::Duration;

/// A request to the server port. Releases may serve it under different paths, so its encoding depends on the path.
pub trait Request: Sync {
    type Response: Send;

    /// Newest first. The first one that a server has is used.
    fn paths(&self) -> &[&'static str];
    fn encode(&self, path: &str) -> Bytes;
    fn decode(&self, path: &str, body: Bytes) -> Result<Self::Response, RpcError>;
}

/// A request with one path, which its caller encodes and decodes.
pub struct EncodedRequest(pub &'static str, pub Bytes);

impl Request for EncodedRequest {
    type Response = Bytes;

    fn paths(&self) -> &[&'static str] {
        std::slice::from_ref(&self.0)
    }

    fn encode(&self, _: &str) -> Bytes {
        self.1.clone()
    }

    fn decode(&self, _: &str, body: Bytes) -> Result<Bytes, RpcError> {
        Ok(body)
    }
}

impl Request for Forwarded {
    type Response = Answered;

    fn paths(&self) -> &[&'static str] {
        &["/call"]
    }

    fn encode(&self, _: &str) -> Bytes {
        rpc::encode(self)
    }

    fn decode(&self, _: &str, body: Bytes) -> Result<Answered, RpcError> {
        Ok(rpc::decode_answered(&body)?)
    }
}

impl Request for Submission {
    type Response = Submitted;

    fn paths(&self) -> &[&'static str] {
        &["/submit/2", "/submit"]
    }

    fn encode(&self, path: &str) -> Bytes {
        if path == "/submit" { rpc::encode(self) } else { rpc::encode(&(self, &self.token)) }
    }

    fn decode(&self, _: &str, body: Bytes) -> Result<Submitted, RpcError> {
        Ok(rpc::decode(&body)?)
    }
}

/// Resolves the token with this secret.
pub(crate) struct TokenLookup<'a>(pub(crate) &'a str);

impl Request for TokenLookup<'_> {
    /// With the age of the server's state. That of an earlier release counts as current.
    type Response = (Told, Duration);

    fn paths(&self) -> &[&'static str] {
        &[IDENTIFY, "/identify"]
    }

    fn encode(&self, _: &str) -> Bytes {
        rpc::encode(&self.0)
    }

    fn decode(&self, path: &str, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(if path == IDENTIFY { rpc::decode(&body)? } else { (rpc::decode(&body)?, Duration::ZERO) })
    }
}

impl Request for AskedPart {
    /// `None` if the rows still have the fingerprint in the request.
    type Response = Option<Store>;

    fn paths(&self) -> &[&'static str] {
        if self.current { &["/part/current", "/part/3", "/part"] } else { &["/part/3", "/part"] }
    }

    fn encode(&self, path: &str) -> Bytes {
        if path == "/part" { rpc::encode(&self.scope) } else { rpc::encode(self) }
    }

    fn decode(&self, _: &str, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(rpc::read_part(&body, self.known)?)
    }
}

impl Request for ViewRequest {
    type Response = (Update, Store);

    fn paths(&self) -> &[&'static str] {
        &[VIEW, LEGACY_VIEW]
    }

    fn encode(&self, _: &str) -> Bytes {
        rpc::encode(self)
    }

    fn decode(&self, _: &str, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(rpc::decode_with_rows(&body)?)
    }
}

impl Request for monitor::Report {
    type Response = monitor::Response;

    fn paths(&self) -> &[&'static str] {
        &[MONITOR, LEGACY_MONITOR]
    }

    fn encode(&self, path: &str) -> Bytes {
        Self::encode(self, path == LEGACY_MONITOR)
    }

    fn decode(&self, path: &str, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(monitor::Response::decode(&body, path == LEGACY_MONITOR)?)
    }
}

/// A request for the rows of another datacenter, with its path and that of earlier releases.
pub(crate) struct RemoteRowsRequest(pub(crate) [&'static str; 2], pub(crate) Bytes);

impl Request for RemoteRowsRequest {
    /// The encoded age and rows. Those of an earlier release count as current.
    type Response = Bytes;

    fn paths(&self) -> &[&'static str] {
        &self.0
    }

    fn encode(&self, _: &str) -> Bytes {
        self.1.clone()
    }

    fn decode(&self, path: &str, body: Bytes) -> Result<Bytes, RpcError> {
        Ok(if path == self.0[0] { body } else { rpc::encode_with_rows(&Duration::ZERO, &body) })
    }
}

/// Sends a request through `exchange`, on the newest path that the server has.
pub async fn negotiate<R: Request, F: Future<Output = Result<Bytes, RpcError>>>(
    request: &R,
    exchange: impl Fn(&'static str, Bytes) -> F,
) -> Result<R::Response, RpcError> {
    let mut error = RpcError::NotSent;
    for &path in request.paths() {
        match exchange(path, request.encode(path)).await {
            Err(unsupported @ RpcError::Unsupported { .. }) => error = unsupported,
            response => return request.decode(path, response?),
        }
    }
    Err(error)
}

/// `None` if the server's release lacks the request.
pub fn if_supported<T>(result: Result<T, RpcError>) -> Result<Option<T>, RpcError> {
    match result {
        Err(RpcError::Unsupported { .. }) => Ok(None),
        result => result.map(Some),
    }
}
