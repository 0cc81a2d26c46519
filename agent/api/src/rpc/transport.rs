//! One request on the server port and its result, as the runtime and the simulator carry them.

use super::{Failed, Malformed};
use bytes::Bytes;
use lictor_core::unserved::Unserved;
use std::net::SocketAddr;
use std::time::Duration;

/// The purpose of a connection. An agent has several to one server, so that small requests do not queue behind others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionKind {
    /// A client agent's small requests, and at its home server also its subscription.
    Shared,
    /// Large or frequent requests that do not block, and those of servers.
    Bulk,
    Blocking,
    /// To another datacenter. Probes and requests share it, so that a probe shows whether requests get through.
    Remote,
    /// For probes while an upload delays those on the `Remote` connection.
    RemoteProbe,
    /// A candidate to replace the `Shared` connection, since a load balancer may lead it to a better server.
    Spare,
}

impl ConnectionKind {
    pub const fn is_remote(self) -> bool {
        matches!(self, Self::Remote | Self::RemoteProbe)
    }
}

/// Identifies a connection, whether or not it is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionKey {
    pub server: SocketAddr,
    pub kind: ConnectionKind,
}

/// An encoded request to a path of the server port, with the connection to send it on.
#[derive(Clone)]
pub struct RpcRequest {
    pub to: ConnectionKey,
    pub path: &'static str,
    pub body: Bytes,
    /// The timeout, from when the connection is open. For another datacenter, it lasts only until the response begins.
    pub timeout: Duration,
}

/// A server's response or refusal, with hints on where and when to send the next request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RpcResponse<B = Bytes> {
    /// The leader that the server knows; `None` in a refusal.
    pub leader: Option<SocketAddr>,
    /// The delay that an overloaded server sets for retries.
    pub retry_after: Option<Duration>,
    /// `Err` if the server has refused the request.
    pub body: Result<B, RpcError>,
}

/// Why a request has no result. It had no effect, unless it was `Lost`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    #[error("cannot connect to the server")]
    NotSent,
    #[error("the server has not responded")]
    Lost,
    /// The server is overloaded, has no leader, or has not caught up.
    #[error(transparent)]
    Unserved(#[from] Unserved),
    /// TLS has failed, or the server refuses this agent or this request.
    #[error("{0}")]
    Denied(String),
    #[error("the server at {server} is of an older release without {path}: upgrade it")]
    Unsupported { server: SocketAddr, path: &'static str },
    /// The request would delay the subscription on a shared connection, or wait behind one of its updates.
    #[error("the request needs a separate connection")]
    NotShareable,
}

impl RpcError {
    /// The error for a response with another HTTP status than 200.
    pub fn of_refusal(status: u16, reason: String) -> Self {
        // Every release reports the cause of a 503 only in the text.
        let causes = [Unserved::NoLeader, Unserved::NotCaughtUp, Unserved::Unreachable];
        match status {
            413 => Self::NotShareable,
            503 => causes.into_iter().find(|cause| cause.to_string() == reason).unwrap_or(Unserved::Busy).into(),
            _ => Self::Denied(reason),
        }
    }
}

/// A response that does not decode leaves the outcome unknown.
impl From<Malformed> for RpcError {
    fn from(_: Malformed) -> Self {
        Self::Lost
    }
}

impl From<Failed> for RpcError {
    fn from(failed: Failed) -> Self {
        match failed {
            Failed::NotSent => Self::NotSent,
            Failed::Lost => Self::Lost,
            Failed::Refused(reason) => Self::Denied(reason),
        }
    }
}

impl From<RpcError> for Failed {
    fn from(error: RpcError) -> Self {
        match error {
            RpcError::NotSent | RpcError::NotShareable => Self::NotSent,
            RpcError::Lost => Self::Lost,
            refusal => Self::Refused(refusal.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_released_servers_keep_their_cause() {
        for (status, reason, expected) in [
            (503, "No cluster leader", Unserved::NoLeader.into()),
            (503, "this server has not caught up with its cluster yet", Unserved::NotCaughtUp.into()),
            (503, "this server has too much to do; try again later", Unserved::Busy.into()),
            (403, "ACL not found", RpcError::Denied("ACL not found".to_owned())),
        ] {
            assert_eq!(RpcError::of_refusal(status, reason.to_owned()), expected);
        }
    }
}
