//! The messages between agents and servers on the server port (8300), without the transport.
//!
//! The transport is HTTP/2 (`runtime/rpc`). A connection begins with [`Hello`]; a caller from another datacenter or
//! cluster is refused with the reason, and nothing else that it sends is read. A path with one plain message in each
//! direction is described by its [`request::Request`]. The others are:
//!
//! | path | body | answer |
//! |---|---|---|
//! | `/hello` | [`Hello`] | 200 with [`Paths`], or 403 with the reason as text |
//! | `/call` | [`Forwarded`] | [`Answered`] |
//! | `/calls` | framed [`Forwarded`] that do not block | for each, in any order, a frame with its position in one byte and [`Answered`] |
//! | `/submit/2` | [`Submission`] and its token | [`Submitted`] |
//! | `/part/3` | [`RowsRequest`] | the chunks of a partial store, as far as its token may see it, or nothing if the caller knows its fingerprint |
//! | `/part/current` | [`RowsRequest`] | the same, once the server holds all that was committed before |
//! | `/view/2` | a `ViewRequest` | an `Update` and its rows |
//! | `/subscribe/5` | a framed secret of a token, then an endless stream of framed `Request` | an endless stream of framed `Update` with their rows; a large response to another request on this connection is replaced by 413 |
//! | `/save/2` | [`BackupRequest`] and the secret of a token | a framed `Result` of [`Saved`] or [`Unserved`], then the archive |
//! | `/letters` | a framed [`Signature`], then an endless stream of framed Raft messages | at the end |
//! | `/state` | a framed [`Signature`] and Raft message, then the chunks of a store | 200 when it was handled |
//! | `/bootstrap` | one bootstrap message | 200 |
//! | `/replica` | a `ReplicaReport` | 200 |
//! | `/settings` | [`SettingsRequest`], also without [`Hello`] | a configuration in JSON, or 403 or 503 with the reason as text |
//! | `/certificate` | [`CertificateRequest`], also without [`Hello`] | the certificate in DER, or 403 or 503 with the reason as text |
//! | `/refresh` | a `RefreshRequest`, also without [`Hello`] | a `RefreshResponse`, or 403 or 503 with the reason as text |
//!
//! [`credentials`] describes how a caller proves the gossip key. The paths for other datacenters are in [`wan`].
//! `port` decides which caller may use which path.
//!
//! A message never changes: a new format gets a new path. An agent uses it if the answer to `/hello` lists it, and that
//! of the latest release otherwise, so that servers can be upgraded in any order.
//!
//! This module opens no socket, and no term or ballot passes through it in the clear.

mod answered;
mod bounded;
pub mod credentials;
pub mod leader;
pub mod monitor;
pub mod operator;
pub mod refresh;
pub mod request;
pub mod restore;
pub mod servers;
pub mod settings;
pub mod status;
pub mod transport;
pub mod views;
pub mod wan;

pub use answered::{Message, decode_answered};
pub use bounded::decode_request;

use crate::acl::{ResolvedToken, TokenError};
use crate::call::{Call, Consistency, Reply};
use bytes::Bytes;
use lictor_catalog::model::NodeName;
use lictor_catalog::store::Scope;
use lictor_catalog::{Command, Index, Outcome, Restore, Store};
use lictor_consensus::{COMMAND_BYTES_MAX, EngineId};
use lictor_core::server::lineage;
use lictor_core::unserved::Unserved;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;
use uuid::Uuid;

/// The version of all formats in this module. The previous release must be able to work with this one.
pub const VERSION: u16 = 1;
/// The path for the commands that agents submit.
pub const SUBMIT: &str = "/submit/2";
/// The path for rows outside the client cache.
pub const PART: &str = "/part/3";
/// The same, from a state that a quorum has confirmed.
pub const CURRENT_PART: &str = "/part/current";
/// The path for a backup.
pub const SAVE: &str = "/save/2";
/// The path for batches of calls.
pub const CALLS: &str = "/calls";
/// The path for reports about a server's replica.
pub const REPLICA: &str = "/replica";
/// Maximum size of a framed Raft message: a command, and room for the rest.
pub const ENVELOPE_MAX: usize = COMMAND_BYTES_MAX + (1 << 20);
/// Maximum size of one forwarded call or answer in bytes.
pub const CALL_MAX: usize = 256 << 20;
/// Maximum size of a request or a response on a shared connection. On a slow link, a larger one would delay the
/// subscription's heartbeats, or keep it from opening.
pub const SHARED_BODY_MAX: usize = 32 << 10;
/// Returns the body of the request.
pub const ECHO: &str = "/echo";
/// The optional header of `/hello` that names the cluster of a client agent.
pub const LINEAGE: &str = "x-lictor-lineage";
/// The header of `/hello` that marks a [shared connection](transport::ConnectionKind::Shared).
pub const SHARED: &str = "x-lictor-shared";
/// The header of `/settings` by which a machine is recognized when it retries: a random id.
pub const MACHINE: &str = "x-lictor-machine";
/// The optional header of responses that names the server's leader, by the address of its server port.
pub const LEADER: &str = "x-lictor-leader";
/// The optional header of responses by which an overloaded server delays the agent's retries, in ms.
pub const RETRY_AFTER: &str = "x-lictor-retry-after";
/// Maximum number of times that a call may be forwarded inside a datacenter.
pub const HOPS_MAX: u8 = 2;

/// The agent that opens a connection, and its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub version: u16,
    pub datacenter: String,
    /// Absent for client agents, and for servers that are not part of a cluster yet.
    pub cluster: Option<Uuid>,
    pub node: Uuid,
    pub name: String,
}

/// Why a connection was refused; the text is the body of the answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("this server speaks RPC version {VERSION}, {name} speaks {theirs}: upgrade the older of the two")]
    Version { name: String, theirs: u16 },
    #[error(
        "this server is of datacenter {ours:?}, {name} is of {theirs:?}: point {name} at servers of its own datacenter"
    )]
    Datacenter { name: String, ours: String, theirs: String },
    #[error("this server is of cluster {ours}, {name} is of cluster {theirs}: {}", cluster_advice(*.ours, *.theirs))]
    Cluster { name: String, ours: Uuid, theirs: Uuid },
}

fn cluster_advice(ours: Uuid, theirs: Uuid) -> &'static str {
    if theirs.is_nil() {
        "this is expected while a server joins"
    } else if lineage::supersedes(ours, theirs) || lineage::supersedes(theirs, ours) {
        "this is expected after a recovery"
    } else {
        "they were bootstrapped apart, and each keeps its data; correct retry_join"
    }
}

impl Hello {
    /// Whether a caller with this greeting may use the connection.
    ///
    /// # Errors
    /// [`Refusal`], naming the caller and the remedy.
    pub fn admit(&self, theirs: &Self) -> Result<(), Refusal> {
        let name = format!("{:?}", theirs.name);
        if theirs.version != self.version {
            return Err(Refusal::Version { name, theirs: theirs.version });
        }
        if theirs.datacenter != self.datacenter {
            let (ours, theirs) = (self.datacenter.clone(), theirs.datacenter.clone());
            return Err(Refusal::Datacenter { name, ours, theirs });
        }
        match (self.cluster, theirs.cluster) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(Refusal::Cluster { name, ours, theirs }),
            _ => Ok(()),
        }
    }
}

/// The paths that a server serves: its answer to [`Hello`], one per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths(String);

impl Paths {
    pub fn new(paths: &[&str]) -> Self {
        Self(paths.join("\n"))
    }

    /// Parses an answer to `/hello`.
    #[must_use]
    pub fn read(answer: &[u8]) -> Self {
        Self(String::from_utf8_lossy(answer).into_owned())
    }

    #[must_use]
    pub fn serve(&self, path: &str) -> bool {
        self.0.lines().any(|served| served == path)
    }
}

impl From<Paths> for Bytes {
    fn from(paths: Paths) -> Self {
        paths.0.into()
    }
}

/// First frame of every stream of Raft messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    pub from: EngineId,
    pub to: EngineId,
}

/// A forwarded call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarded {
    pub call: Call,
    /// How often the call was forwarded, including this time.
    pub hops: u8,
    /// Time left until the caller's deadline.
    pub budget_ms: u64,
}

impl Forwarded {
    /// The call as `agent` forwards it. The first agent to do so is stored as the one that the client asked.
    #[must_use]
    pub fn of(call: &Call, agent: &NodeName, hops: u8, budget_ms: u64) -> Self {
        let mut call = call.clone();
        call.agent.get_or_insert_with(|| agent.clone());
        Self { call, hops, budget_ms }
    }
}

/// The result of a forwarded call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answered {
    Reply(Reply),
    /// It surely had no effect; the origin may retry, here or at another server.
    Unserved(Unserved),
}

/// A write of anti-entropy for the leader: what an agent owns, as a command instead of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    pub command: Command,
    pub hops: u8,
    pub budget_ms: u64,
    /// The secret with which it is submitted. It follows the rest in a message of its own format.
    #[serde(skip)]
    pub token: String,
}

/// The result of a token's look-up at a server.
pub type TokenResolution = Result<ResolvedToken, TokenError>;

/// The result of a [`Submission`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Submitted {
    Applied(Outcome),
    Unserved(Unserved),
    /// It was proposed, but its outcome is unknown.
    Unknown,
}

/// Requests a backup of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRequest {
    pub consistency: Consistency,
    pub hops: u8,
    pub budget_ms: u64,
}

/// The state of the catalog in a backup; the archive follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub index: Index,
    pub known_leader: bool,
    pub last_contact_ms: u64,
}

/// Why another agent gave no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failed {
    /// The request surely did not arrive.
    NotSent,
    /// The server refuses this agent or this request; the reason is the server's own.
    Refused(String),
    /// The request may have arrived.
    Lost,
}

/// Which part of the catalog an agent needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsRequest {
    pub scope: Scope,
    /// The fingerprint of the part that it has.
    pub known: Option<u64>,
    /// The secret of the token that it is for.
    pub token: String,
    /// Whether it must hold all that was committed before. The path says so.
    #[serde(skip)]
    pub current: bool,
}

/// A part of the catalog that an agent wants to be kept up to date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedView {
    pub scope: Scope,
    /// The fingerprint of what the agent has, and its last change.
    pub known: Option<(u64, Index)>,
}

/// How often an agent hears from the server that it follows, unless that server sets another interval.
pub const BEAT: Duration = Duration::from_secs(2);

/// A message, followed by the chunks of a store.
pub fn encode_with_rows(message: &impl Serialize, rows: &[u8]) -> Bytes {
    [&encode(message), rows].concat().into()
}

/// The reverse of `encode_with_rows`.
pub fn decode_with_rows<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Store), Malformed> {
    let (message, rows) = postcard::take_from_bytes(bytes).or(Err(Malformed))?;
    if rows.is_empty() {
        return Ok((message, Store::default()));
    }
    Ok((message, Restore::whole(rows).or(Err(Malformed))?))
}

/// A part of the catalog as it is sent: nothing if the caller knows it by this fingerprint.
#[must_use]
pub fn write_part(part: &Store, known: Option<u64>) -> Bytes {
    if known.is_some() && part.fingerprint() == known {
        return Bytes::new();
    }
    part.chunks().flatten().collect()
}

/// The reverse of [`write_part`]: `None` if the part is the known one.
///
/// # Errors
/// [`Failed::Lost`] if it does not decode.
pub fn read_part(bytes: &[u8], known: Option<u64>) -> Result<Option<Store>, Failed> {
    if bytes.is_empty() && known.is_some() {
        return Ok(None);
    }
    Restore::whole(bytes).map(Some).or(Err(Failed::Lost))
}

/// A client agent without a certificate asks for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    pub datacenter: String,
    pub node: NodeName,
    /// Its public key: a point on P-256, uncompressed.
    pub key: Vec<u8>,
    /// What it is valid for beside the agent's own machine.
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// The secret of the agent's token.
    pub token: String,
}

/// A client agent that knows only servers asks for its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsRequest {
    pub datacenter: String,
    pub node: NodeName,
    /// The JWT that proves that it is this node.
    pub token: String,
    /// Whether a server that does not lead has passed it on.
    pub passed: bool,
}

/// A message that does not decode: damaged, or written by another release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an RPC message does not decode: it is damaged, or from a release that this one cannot work beside")]
pub struct Malformed;

#[must_use]
pub fn encode(message: &impl Serialize) -> Bytes {
    // Growing the buffer costs more than a pass that only counts.
    let mut encoded = vec![0; postcard::serialized_size(message).unwrap_or_default()];
    postcard::to_slice(message, &mut encoded).expect("a message is a plain value and memory is the only sink");
    encoded.into()
}

/// # Errors
/// [`Malformed`]; trailing bytes count as damage.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    postcard::from_bytes_exact(bytes).or(Err(Malformed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(datacenter: &str, cluster: Option<u128>) -> Hello {
        Hello {
            version: VERSION,
            datacenter: datacenter.to_owned(),
            cluster: cluster.map(Uuid::from_u128),
            node: Uuid::nil(),
            name: "n2".to_owned(),
        }
    }

    #[test]
    fn strangers_are_refused_by_name() {
        let ours = hello("dc1", Some(1));
        assert_eq!(ours.admit(&hello("dc1", Some(1))), Ok(()));
        assert_eq!(ours.admit(&hello("dc1", None)), Ok(()));
        let text = |theirs| ours.admit(&theirs).expect_err("a stranger").to_string();
        assert!(text(hello("dc2", Some(1))).contains("\"n2\" is of \"dc2\""));
        assert!(text(hello("dc1", Some(2))).contains("bootstrapped apart"));
        for related in [0, lineage::next(Uuid::from_u128(1), Uuid::max()).as_u128()] {
            assert!(text(hello("dc1", Some(related))).contains("this is expected"));
        }
        assert!(text(Hello { version: 9, ..hello("dc1", None) }).contains("speaks 9"));
    }

    #[test]
    fn a_server_lists_whole_paths() {
        let paths = Paths::read(&Bytes::from(Paths::new(&["/call", SUBMIT])));
        assert!(paths.serve("/call") && paths.serve(SUBMIT) && !paths.serve("/submit") && !paths.serve("/ca"));
        assert!(Paths::read(b"/call\n/of-a-later-release").serve("/of-a-later-release"));
    }

    #[test]
    fn trailing_bytes_are_damage() {
        let mut bytes = encode(&Unserved::Busy).to_vec();
        assert_eq!(decode::<Unserved>(&bytes), Ok(Unserved::Busy));
        bytes.push(0);
        assert_eq!(decode::<Unserved>(&bytes), Err(Malformed));
    }
}
