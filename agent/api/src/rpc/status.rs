//! The request by which an agent examines its servers.

use super::request::Request;
use lictor_catalog::model::Condition;
use serde::{Deserialize, Serialize};

/// Asks for a server's date, leader and record of the caller's conditions.
#[derive(Debug, Serialize, Deserialize)]
pub struct StatusRequest;

impl Request for StatusRequest {
    const PATH: &'static str = "/status";
    type Response = ServerStatus;
}

/// The response of a server. It needs no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    pub unix_ms: u64,
    pub has_leader: bool,
    /// The digest of the conditions that the catalog has for the caller's node. `None` if this server's state is
    /// outdated, or if none can be written because the node is missing.
    pub conditions: Option<Digest>,
}

/// Identifies a list of conditions without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest([u8; 32]);

impl Digest {
    pub fn of<'a>(conditions: impl IntoIterator<Item = &'a Condition>) -> Self {
        let mut context = ring::digest::Context::new(&ring::digest::SHA256);
        for condition in conditions {
            context.update(&super::encode(condition));
        }
        Self(context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}
