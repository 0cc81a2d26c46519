//! Messages that carry the version and age of a server's state, for what client agents cache.
//!
//! Every [`Update`] responds to a request and echoes the time at which the client sent it. The client counts the age
//! from then, so a response that was delayed on the way never looks fresher than it is.

use super::status::ServerStatus;
use super::{Failed, TokenResolution, WatchedView};
use lictor_catalog::model::Secret;
use lictor_catalog::model::ServiceId;
use lictor_catalog::{Index, Scope};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

pub const VIEW: &str = "/view/2";
/// The path of a client agent's subscription. Heartbeats return a [`HomeStatus`]; small requests share the connection.
pub const SUBSCRIBE: &str = "/subscribe/5";

/// Resolves the token with this secret.
#[derive(Debug, Serialize, Deserialize)]
pub struct TokenLookup(pub Secret);

impl super::request::Request for TokenLookup {
    const PATH: &'static str = "/identify/2";
    /// The result, and the age of the server's state.
    type Response = (TokenResolution, Duration);
}

/// Asks for the caller's own node.
#[derive(Debug, Serialize, Deserialize)]
pub struct RegistrationRequest;

impl super::request::Request for RegistrationRequest {
    const PATH: &'static str = "/registration";
    type Response = Registration;
}

/// Identifies a sequence of catalog states. A new cluster, a recovery and a restore each start another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub cluster: Uuid,
    pub restore: Option<u64>,
}

/// The state from which a server responded. It has no history before it has joined a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub history: Option<History>,
    pub index: Option<Index>,
    /// Time since a leader last confirmed that state.
    pub age: Duration,
}

/// Fetches one view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewRequest {
    /// The client's clock, in ns.
    pub sent: u64,
    pub scope: Scope,
    pub token: Secret,
    /// A server with an older state tries to confirm it with a quorum first.
    pub max_age: Duration,
}

/// A message from a subscriber. `sent` is its clock in ns, and rises with each request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Requests one update, once the view differs at `min_index` or later. Replaces an earlier watch of the same scope.
    Watch { sent: u64, view: WatchedView, min_index: Index },
    /// Requests [`Content::Unchanged`].
    Heartbeat { sent: u64 },
}

/// A server's response to a [`ViewRequest`] or a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// The `sent` time of the request that this update responds to.
    pub request: u64,
    pub stamp: Stamp,
    /// Unix time in ms at which the client's token expires.
    pub token_expires_ms: Option<u64>,
    pub content: Content,
}

/// What an `Update` tells a client agent: the rows of a view, that nothing has changed, or why a view is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// No view with an open watch, sent before this request, has changed.
    Unchanged,
    /// Rows follow: the `whole` view, or the changes since the version that the watch named.
    Rows { scope: Scope, whole: bool, fingerprint: u64 },
    /// The server has no room for another watch.
    Overloaded(Scope),
    /// The token for this view, such as a prepared query's own, does not exist.
    Denied(Scope),
    /// The client's token does not exist.
    UnknownToken,
    /// Rows follow that replace everything on these nodes in the version that the watch named.
    Delta { scope: Scope, version: u64, nodes: Vec<Arc<str>> },
    /// Never sent. This placeholder keeps the wire number of the next variant stable.
    Unused,
    /// As [`Self::Unchanged`], with the status that an idle agent needs. Also sent if the agent's token does not exist.
    Home(Box<HomeStatus>),
}

/// What a home server tells an agent with each heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeStatus {
    /// The index at which the agent's node was created; `None` if it is not in the catalog.
    pub node: Option<Index>,
    pub leader: Option<SocketAddr>,
    /// The time until the agent's next heartbeat.
    pub interval_ms: u32,
    pub server: ServerStatus,
    /// The node's instances whose service is below its minimum; `None` if the server cannot tell.
    pub protected: Option<Vec<ServiceId>>,
    /// The node's services that have a minimum of available instances.
    pub minimums: Vec<lictor_catalog::model::ServiceName>,
    /// The index of the latest catalog change that the agent must read: see `Store::last_change_for_agent`.
    pub last_change: Option<Index>,
    /// The index of the last change of any token, policy or role.
    pub acl_index: Index,
    pub is_token_known: bool,
}

/// Identifies the catalog and the node row that an agent has synced to. When it changes, the agent's rows may be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub stamp: Stamp,
    /// The index at which the node was created; `None` if it is not in the catalog.
    pub node: Option<Index>,
}

/// One end of a stream that delivers messages in order until it fails. Dropping it closes the stream.
pub trait Duplex<Outgoing, Incoming>: Send {
    fn send(&mut self, message: Outgoing) -> impl Future<Output = Result<(), Failed>> + Send;

    /// Receives the next message. Must be cancel-safe: dropping the future may not lose a message.
    fn receive(&mut self) -> impl Future<Output = Result<Incoming, Failed>> + Send;

    /// How many bytes of the next message have arrived.
    fn buffered(&self) -> usize {
        0
    }
}
