//! Typed requests: the path and the encoding of each.

use super::monitor::{self, MONITOR};
use super::transport::RpcError;
use super::views::{IDENTIFY, Update, VIEW, ViewRequest};
use crate::rpc::{self, Answered, AskedPart, Forwarded, Submission, Submitted, Told};
use bytes::Bytes;
use lictor_catalog::Store;
use std::time::Duration;

/// A request to the server port.
pub trait Request: Sync {
    type Response: Send;

    fn path(&self) -> &'static str;
    fn encode(&self) -> Bytes;
    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError>;
}

/// A request that its caller encodes and decodes.
pub struct EncodedRequest(pub &'static str, pub Bytes);

impl Request for EncodedRequest {
    type Response = Bytes;

    fn path(&self) -> &'static str {
        self.0
    }

    fn encode(&self) -> Bytes {
        self.1.clone()
    }

    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(body)
    }
}

impl Request for Forwarded {
    type Response = Answered;

    fn path(&self) -> &'static str {
        "/call"
    }

    fn encode(&self) -> Bytes {
        rpc::encode(self)
    }

    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(rpc::decode_answered(&body)?)
    }
}

impl Request for Submission {
    type Response = Submitted;

    fn path(&self) -> &'static str {
        rpc::SUBMIT
    }

    fn encode(&self) -> Bytes {
        rpc::encode(&(self, &self.token))
    }

    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(rpc::decode(&body)?)
    }
}

/// Resolves the token with this secret.
pub struct TokenLookup<'a>(pub &'a str);

impl Request for TokenLookup<'_> {
    /// With the age of the server's state.
    type Response = (Told, Duration);

    fn path(&self) -> &'static str {
        IDENTIFY
    }

    fn encode(&self) -> Bytes {
        rpc::encode(&self.0)
    }

    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(rpc::decode(&body)?)
    }
}

impl Request for AskedPart {
    /// `None` if the rows still have the fingerprint in the request.
    type Response = Option<Store>;

    fn path(&self) -> &'static str {
        if self.current { rpc::CURRENT_PART } else { rpc::PART }
    }

    fn encode(&self) -> Bytes {
        rpc::encode(self)
    }

    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(rpc::read_part(&body, self.known)?)
    }
}

impl Request for ViewRequest {
    type Response = (Update, Store);

    fn path(&self) -> &'static str {
        VIEW
    }

    fn encode(&self) -> Bytes {
        rpc::encode(self)
    }

    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(rpc::decode_with_rows(&body)?)
    }
}

impl Request for monitor::Report {
    type Response = monitor::Response;

    fn path(&self) -> &'static str {
        MONITOR
    }

    fn encode(&self) -> Bytes {
        Self::encode(self)
    }

    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError> {
        Ok(monitor::Response::decode(&body)?)
    }
}
