//! Messages between datacenters, and those by which a client agent reaches them through its servers.
//!
//! A server opens a connection to another datacenter with [`HELLO`]. Such a connection admits only the paths under
//! [`REQUEST`], so it can never carry consensus. As on any other, only tokens grant access to data.

use super::Hello;
use crate::call::Call;
use lictor_catalog::model::Secret;
use lictor_catalog::replication::{Roots, SharedChange, SharedVersion};
use lictor_catalog::{PreparedQuery, Scope};
use lictor_core::unserved::Unserved;
use lictor_gossip::{Key, KeyringOperation};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Takes a [`Request`].
pub const REQUEST: &str = "/wan";
/// The same, for the requests whose response has rows.
pub const ROWS: &str = "/wan/2";
/// Takes a [`Greeting`].
pub const HELLO: &str = "/wan/hello";
/// As `/save/2`.
pub const SAVE: &str = "/wan/save";
/// From a client agent: takes the name of a datacenter and a [`PartRequest`], and is answered as [`Request::Part`].
pub const RELAY_PART: &str = "/relay/part/2";
/// From a client agent: as `/save/2`, with the name of a datacenter after the token.
pub const RELAY_SAVE: &str = "/relay/save";

/// Whether a path is for connections between datacenters.
pub fn is_remote(path: &str) -> bool {
    matches!(path, REQUEST | ROWS | HELLO | SAVE)
}

/// The request by which a server introduces itself to a server of another datacenter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    pub from: Hello,
    /// The datacenter that the caller expects at this address.
    pub to: String,
}

/// A request to a server of another datacenter. Each variant has its own type of response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The response is whether the server leads.
    Probe,
    /// The response is an [`Answered`](super::Answered). `shared`: with the header `SHARED_INDEX`.
    Call { call: Box<Call>, budget_ms: u64, shared: bool },
    /// The response is the age of the server's state, a `Result` of the datacenter that the rows are from, and the rows.
    Part(PartRequest),
    /// As [`Self::Part`], for a prepared query of the caller's datacenter, which does not fail over again.
    Failover { name: String, query: Box<PreparedQuery>, token: Secret, max_age: Duration },
    /// The response is a `Result` with the [`Keys`] of each member.
    Keys { order: KeyringOperation, token: Secret },
    /// Waits briefly for a change after `known`. The response is a `Result` with a [`SharedUpdate`].
    Shared { known: Option<SharedVersion>, token: Secret },
    /// Has the root sign this point on P-256. The response is a `Result` with an `Intermediate` without its key.
    Intermediate { key: Vec<u8>, token: Secret },
    /// The same with a signing request in PEM. It is sent only to a primary that uses Vault, and so knows it.
    VaultIntermediate { request: String, token: Secret },
}

/// On a response to a write: a `Store::shared_index` that includes it.
pub const SHARED_INDEX: &str = "x-lictor-shared-index";

/// A request for the rows of one scope in another datacenter, as far as the token may read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRequest {
    pub scope: Scope,
    pub token: Secret,
    /// A server with an older state confirms it with a quorum first.
    pub max_age: Duration,
}

/// A member of a datacenter, and its gossip keys or the reason why it has not reported them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub name: String,
    pub is_server: bool,
    pub keys: Result<Vec<Key>, String>,
}

/// The primary's shared rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedUpdate {
    pub version: SharedVersion,
    /// Whether `changes` hold all rows, instead of the changes since the known version.
    pub is_full: bool,
    pub changes: Vec<SharedChange>,
    pub roots: Option<Roots>,
    /// `acl.enabled`
    pub has_acls: bool,
}

/// Why another datacenter has not served a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum WanError {
    #[error("No path to datacenter")]
    Unknown,
    /// The request certainly did not arrive.
    #[error("datacenter {datacenter} is unreachable: {cause}")]
    Unreachable { datacenter: String, cause: String },
    /// The request may have arrived.
    #[error("datacenter {0} stopped responding")]
    Lost(String),
    /// The token does not allow it.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Unserved(#[from] Unserved),
}
