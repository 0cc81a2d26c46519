//! The released requests of the RPC client, each to one server.

use crate::rpc::client::Client;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind};
use lictor_api::rpc::{self, Answered, AskedPart, Failed, Forwarded, Submission, Submitted, Told};
use lictor_catalog::Store;
use lictor_dispatch::servers::request::EncodedRequest;
use std::net::SocketAddr;
use std::time::Duration;

impl Client {
    /// Forwards a call.
    pub async fn call(&self, to: SocketAddr, forwarded: &Forwarded, blocking: bool) -> Result<Answered, Failed> {
        let kind = if blocking { ConnectionKind::Blocking } else { ConnectionKind::Bulk };
        self.request_on(ConnectionKey { server: to, kind }, forwarded, Duration::from_millis(forwarded.budget_ms)).await
    }

    /// Forwards a command.
    pub async fn submit(&self, to: SocketAddr, submission: &Submission) -> Result<Submitted, Failed> {
        self.request(to, submission, Duration::from_millis(submission.budget_ms)).await
    }

    /// Resolves a token at a server.
    pub async fn identify(&self, to: SocketAddr, secret: &str, timeout: Duration) -> Result<Told, Failed> {
        let response = self.request(to, &EncodedRequest("/identify", rpc::encode(&secret)), timeout).await?;
        rpc::decode(&response).or(Err(Failed::Lost))
    }

    /// Fetches a view of the catalog; `None` if it still has the fingerprint in the request.
    ///
    /// # Errors
    /// [`Failed`]; also when the view does not decode.
    pub async fn part(&self, to: SocketAddr, message: &AskedPart, timeout: Duration) -> Result<Option<Store>, Failed> {
        self.request(to, message, timeout).await
    }
}
