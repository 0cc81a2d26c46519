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

/// The path for a [`Request`] from another datacenter.
pub const REQUEST: &str = "/wan";
/// As `REQUEST`, for the requests whose response has catalog rows.
pub const ROWS: &str = "/wan/2";
/// The path for the [`Greeting`] that opens a connection.
pub const HELLO: &str = "/wan/hello";
/// The path at which another datacenter requests a backup, as `/save/2` is within one.
pub const SAVE: &str = "/wan/save";
/// The path at which a client agent has a [`PartRequest`] relayed to a named datacenter, as a [`Request::Part`].
pub const RELAY_PART: &str = "/relay/part/2";
/// The path at which a client agent has a backup request relayed: as `/save/2`, with the datacenter after the token.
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
    /// Tests the connection. The response is whether the server is the leader.
    Probe,
    /// Forwards an API call. The response is an [`Answered`](super::Answered), with `SHARED_INDEX` if `shared` is set.
    Call { call: Box<Call>, budget_ms: u64, shared: bool },
    /// Reads the rows of a scope. The response is the state's age, a `Result` with the rows' datacenter, and the rows.
    Part(PartRequest),
    /// As [`Self::Part`], for a prepared query of the caller's datacenter, which does not fail over again.
    Failover { name: String, query: Box<PreparedQuery>, token: Secret, max_age: Duration },
    /// Runs a keyring operation. The response is a `Result` with the [`Keys`] of each member.
    Keys { order: KeyringOperation, token: Secret },
    /// Waits briefly for replicated rows newer than `known`. The response is a `Result` with a [`SharedUpdate`].
    Shared { known: Option<SharedVersion>, token: Secret },
    /// Requests an intermediate CA for this P-256 public key. The response is a `Result` with a keyless `Intermediate`.
    Intermediate { key: Vec<u8>, token: Secret },
    /// As `Intermediate`, with a signing request in PEM. Only a primary that uses Vault is sent this variant.
    VaultIntermediate { request: String, token: Secret },
}

/// The header of a write's response with a `Store::shared_index` that includes the write.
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

/// An update of the rows that the primary datacenter replicates to the secondaries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedUpdate {
    pub version: SharedVersion,
    /// Whether `changes` hold all rows, instead of the changes since the known version.
    pub is_full: bool,
    pub changes: Vec<SharedChange>,
    pub roots: Option<Roots>,
    /// Whether the primary datacenter has `acl.enabled`.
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
    /// The token lacks permission for the request.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Unserved(#[from] Unserved),
}
