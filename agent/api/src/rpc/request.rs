//! A request's type states its path and its response, for the agent that sends it and for the server that serves it.
//!
//! A server of the previous release lacks a new path, so its sender must handle [`RpcError::Unsupported`].

use super::monitor::{self, MONITOR};
use super::transport::RpcError;
use super::views::{Update, VIEW, ViewRequest};
use crate::rpc::{self, Answered, Forwarded, RowsRequest, Submission, Submitted};
use bytes::Bytes;
use lictor_catalog::Store;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A request that is a single message, and gets a single response. A unit struct is sent as an empty body.
pub trait Request: Serialize + Sync {
    const PATH: &'static str;
    type Response: Serialize + DeserializeOwned + Send;

    fn encode_response(response: &Self::Response) -> Bytes {
        rpc::encode(response)
    }
}

/// What can be sent to the server port: a [`Request`], or a message with an encoding of its own.
pub trait Exchange: Sync {
    type Response: Send;

    fn path(&self) -> &'static str;
    fn encode(&self) -> Bytes;
    fn decode(&self, body: Bytes) -> Result<Self::Response, RpcError>;
}

impl<R: Request> Exchange for R {
    type Response = <R as Request>::Response;

    fn path(&self) -> &'static str {
        R::PATH
    }

    fn encode(&self) -> Bytes {
        rpc::encode(self)
    }

    fn decode(&self, body: Bytes) -> Result<<R as Request>::Response, RpcError> {
        Ok(rpc::decode(&body)?)
    }
}

/// A request that its caller encodes and decodes.
pub struct EncodedRequest(pub &'static str, pub Bytes);

impl Exchange for EncodedRequest {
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

impl Exchange for Forwarded {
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

impl Exchange for Submission {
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

impl Exchange for RowsRequest {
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

impl Exchange for ViewRequest {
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

impl Exchange for monitor::Report {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::leader::{ContactsRequest, SuspectsRequest};
    use crate::rpc::restore::{RestoreTargetRequest, SaveBeforeRestoreRequest};
    use crate::rpc::views::{RegistrationRequest, TokenLookup};
    use lictor_catalog::model::Secret;
    use std::time::Duration;
    use uuid::Uuid;

    #[test]
    fn small_requests_keep_their_bytes() {
        let token = || Secret::from("ab".to_owned());
        assert_eq!(TokenLookup(token()).encode(), &b"\x02ab"[..]);
        assert_eq!(RestoreTargetRequest(token()).encode(), &b"\x02ab"[..]);
        assert_eq!(SaveBeforeRestoreRequest(token()).encode(), &b"\x02ab"[..]);
        assert!(RegistrationRequest.encode().is_empty());

        let node = Uuid::from_bytes([7; 16]);
        assert_eq!(ContactsRequest(vec![node]).encode(), [&[1, 16][..], &[7; 16]].concat());
        let suspects = SuspectsRequest(vec![(node, Duration::new(2, 3))]);
        assert_eq!(suspects.encode(), [&[1, 16][..], &[7; 16], &[2, 3]].concat());
    }
}
