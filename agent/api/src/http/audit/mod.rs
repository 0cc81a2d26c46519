//! The lines of the audit log. `subjects` finds what a request changes, and `search` selects and merges lines.
//!
//! A line holds no secret: tokens are named by their accessors, and values are left out.

mod search;
mod subjects;

pub use search::{Findings, Gap, Report, Search, SearchError};
pub(super) use subjects::Target;
pub use subjects::{Subjects, deleted_name, with_deleted_name};

use super::wire::read_rfc3339;
use lictor_base::escape;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::net::IpAddr;

/// The header by which a server says that it has logged a forwarded request. Clients do not get it.
pub const LOGGED: &str = "x-lictor-logged";

/// The line of one request.
#[derive(Clone, Debug, Default, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "AuditEntry")]
pub struct Entry {
    /// When the request began.
    pub time: String,
    /// The same as Unix time in ms; only in a server's log of changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unix_ms: Option<u64>,
    /// The accessor ID of the client's token, or a label such as `anonymous`.
    pub client: String,
    /// Who has logged in for the token; only at a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Author>,
    /// The description of a token without a holder; only in a server's log of changes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The agent that the client called; only in a server's log of changes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    pub method: Cow<'static, str>,
    pub path: String,
    /// The objects that the request changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<Subject>,
    /// The number of further objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<usize>,
    /// The client's address; null for a unix socket.
    pub from: Option<IpAddr>,
    /// The HTTP status; null if the client disconnected before the response.
    pub status: Option<u16>,
    pub allowed: Option<bool>,
    /// Whether the write may have been applied despite its status.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unknown_outcome: bool,
}

/// The holder of a token.
#[derive(Clone, Debug, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "AuditHolder")]
pub struct Author {
    /// The name to show, which the holder may have chosen.
    pub name: String,
    /// The ID that the issuer has for the holder.
    pub subject: String,
    /// The auth method.
    pub method: String,
}

/// What a request does to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "AuditAction")]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Write,
    Delete,
}

/// An object that a request changes.
#[derive(Clone, Debug, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "AuditSubject")]
pub struct Subject {
    pub action: Action,
    pub kind: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The node of an instance or a check; empty if the request's first subject is that node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
}

impl Entry {
    /// When the request began, as Unix time in ms.
    pub fn time_ms(&self) -> u64 {
        self.unix_ms.or_else(|| read_rfc3339(&self.time)).unwrap_or_default()
    }

    /// The entry as it stands in a file, without the line break.
    pub fn text(&self) -> String {
        encode(self)
    }
}

/// A value in JSON, without characters that could control a terminal.
fn encode(value: &impl Serialize) -> String {
    let mut bytes = Vec::with_capacity(512);
    serde_json::to_writer(&mut bytes, value).expect("a value with text for keys, in memory");
    // JSON has already escaped the control characters below U+007F.
    let is_plain = bytes.iter().fold(0, |highest, byte| highest.max(*byte)) < 0x7f;
    let text = String::from_utf8(bytes).expect("JSON is text");
    if is_plain { text } else { escape::line(&text) }
}
