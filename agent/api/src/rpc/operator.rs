//! The requests with which one server does its part of an operator's request. Each has the operator's token.

use super::request::Request;
use crate::http::audit::{Findings, Search, SearchError};
use lictor_catalog::model::Secret;
use serde::{Deserialize, Serialize};

/// Searches a server's audit log.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditRequest(pub Secret, pub Search);

impl Request for AuditRequest {
    const PATH: &'static str = "/audit";
    type Response = Result<Findings, SearchError>;
}

/// Has a server send a test message for each of its `notify` blocks.
#[derive(Debug, Serialize, Deserialize)]
pub struct NotificationTestRequest(pub Secret);

impl Request for NotificationTestRequest {
    const PATH: &'static str = "/notify/test";
    type Response = Vec<TestedBlock>;
}

/// The result of testing one `notify` block.
#[derive(Debug, Serialize, Deserialize)]
pub struct TestedBlock {
    pub name: String,
    /// A checksum of the block's settings.
    pub checksum: u32,
    pub failure: Option<String>,
}
