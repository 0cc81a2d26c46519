//! Parses the status and headers of a response, for the agent that forwarded the request.

use super::acl::{FILTERED, MISSING_RULE};
use crate::call::Reply;
use std::time::Duration;

pub const KNOWN_LEADER: &str = "x-consul-knownleader";
pub const LAST_CONTACT: &str = "x-consul-lastcontact";
/// The header of a deregistration's 404 that holds the number of other nodes that have the instance.
pub const OTHER_NODES: &str = "x-lictor-other-nodes";
/// The age of a server's state from which that server is suspected of being partitioned from its leader.
pub const CUT_OFF_AGE: Duration = Duration::from_millis(500);

/// The outcome of a forwarded request, as far as the status and headers of its response show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseKind {
    Success,
    NotFound,
    /// A 403 that names no missing rule.
    TokenError,
    /// The token lacks a rule, or a transaction exceeds the size limit for that token (413).
    Denial,
    ClientError,
    ServerError,
}

impl ResponseKind {
    pub fn of(reply: &Reply) -> Self {
        match reply.status {
            200 => Self::Success,
            _ if reply.header(MISSING_RULE).is_some() => Self::Denial,
            403 => Self::TokenError,
            404 => Self::NotFound,
            413 => Self::Denial,
            // A 429 is a server error: it reports overload, not a fault of the request.
            429 | 500.. => Self::ServerError,
            _ => Self::ClientError,
        }
    }
}

/// What the status and headers of a response report about its outcome, and about the state that it was read from.
#[derive(Clone, Copy, Debug)]
pub struct ResponseMeta {
    pub kind: ResponseKind,
    pub index: Option<u64>,
    pub known_leader: Option<bool>,
    /// Time since a leader confirmed the server's state.
    pub age: Duration,
    pub is_filtered: bool,
}

impl ResponseMeta {
    pub fn of(reply: &Reply) -> Self {
        Self {
            kind: ResponseKind::of(reply),
            index: reply.index(),
            known_leader: reply.header(KNOWN_LEADER).map(|word| word == "true"),
            age: Duration::from_millis(reply.header(LAST_CONTACT).and_then(|ms| ms.parse().ok()).unwrap_or(0)),
            is_filtered: reply.header(FILTERED).is_some(),
        }
    }

    /// Whether the request had no effect because of its token.
    pub const fn is_refusal(&self) -> bool {
        matches!(self.kind, ResponseKind::TokenError | ResponseKind::Denial)
    }

    pub fn is_outdated(&self) -> bool {
        self.age >= CUT_OFF_AGE
    }
}
