//! What a leader asks the other servers outside the log.

use super::request::Request;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use uuid::Uuid;

/// Maximum size of a [`ContactsRequest`] or a [`SuspectsRequest`], in bytes.
pub const CONTACTS_MAX: usize = 512 << 10;

/// Asks which of these nodes have talked to the server lately.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContactsRequest(pub Vec<Uuid>);

impl Request for ContactsRequest {
    const PATH: &'static str = "/contacts";
    /// The nodes that the server has heard from, each with the time since its last contact.
    type Response = Vec<(Uuid, Duration)>;
}

/// Sends a server the agents that the leader suspects have failed, and how long each was silent, for the next leader.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspectsRequest(pub Vec<(Uuid, Duration)>);

impl Request for SuspectsRequest {
    const PATH: &'static str = "/suspects";
    /// Whether the server is overloaded, that is, has recently refused an agent.
    type Response = bool;
}

/// Asks whether the server could take over from a leader that lacks CPU time.
#[derive(Debug, Serialize, Deserialize)]
pub struct PromptnessRequest;

impl Request for PromptnessRequest {
    const PATH: &'static str = "/promptness";
    type Response = Promptness;
}

/// What a leader that lacks CPU time needs to know of another server.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Promptness {
    pub is_prompt: bool,
    /// The time since it last gave leadership up for lack of CPU time.
    pub since_handover: Option<Duration>,
}
