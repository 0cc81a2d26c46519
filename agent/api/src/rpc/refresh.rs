//! The messages by which an agent catches up on the gossip keys and the servers' CAs.

use lictor_catalog::model::Secret;
use lictor_gossip::Key;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use uuid::Uuid;

pub const REFRESH: &str = "/refresh";

/// Who sends the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefreshRequest {
    /// A client agent, with the agent token from its enrolment.
    Agent { token: Secret },
    /// A server, whose certificate is its credential. A new one has no cluster yet.
    Server { cluster: Option<Uuid> },
}

/// The current gossip keys and CAs, for an agent that may have missed a change of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshResponse {
    /// The primary key first. Empty without encryption, or if the caller may not have them.
    pub keys: Vec<Key>,
    /// The gossip addresses of the live servers, which use these keys.
    pub servers: Vec<SocketAddr>,
    /// The CAs that verify servers, in DER.
    pub authorities: Vec<Vec<u8>>,
}
