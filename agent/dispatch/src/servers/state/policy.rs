//! What a caller says about its request, so that the table can choose a server and a connection.

use std::net::SocketAddr;

/// The server to try first, unless it has a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prefer {
    Leader,
    /// The agent's home server. For a request that any server can serve.
    Home,
    /// The server assigned to this agent. The subscription prefers it, and so makes it the home server.
    Assigned,
}

/// Decides which connections can carry a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// A small request of the agent itself.
    Own,
    /// A small request of an application.
    Application,
    /// A request or response that may be large.
    Bulk,
    /// A request whose response may take long.
    Blocking,
}

/// Whether a client waits for a request. A client agent limits the connections that background requests open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// A client of this agent waits for the response.
    Caller,
    /// The agent repeats the request by itself, and so may all other agents at the same time.
    Background,
}

/// Whether a request may be retried after its response was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// The request changes nothing, so it is retried.
    Read,
    /// The request must not be applied twice, so it is not retried and its outcome stays unknown.
    Write,
    /// The request may be applied twice, so it is retried. If that fails too, the outcome stays unknown.
    Repeatable,
}

/// The properties of a request that decide which servers it tries, on which connections, and whether it is retried.
#[derive(Clone, Copy, Debug)]
pub struct Policy<'a> {
    pub prefer: Prefer,
    pub traffic: Traffic,
    pub urgency: Urgency,
    pub operation: Operation,
    /// The servers to try, in place of all that are alive.
    pub among: Option<&'a [SocketAddr]>,
}

impl Policy<'_> {
    /// The policy for a small read of the agent itself, which any server can serve.
    pub const fn read(urgency: Urgency) -> Self {
        Self { prefer: Prefer::Home, traffic: Traffic::Own, urgency, operation: Operation::Read, among: None }
    }

    /// Whether this is the look-up of a name or a token. Nothing retries one, so it must try every server.
    pub(crate) fn is_lookup(&self) -> bool {
        self.traffic == Traffic::Own && self.urgency == Urgency::Caller && self.operation == Operation::Read
    }

    /// Whether an open connection to any server is better than a handshake with the preferred one.
    pub(crate) fn avoids_handshakes(&self) -> bool {
        matches!(self.traffic, Traffic::Own | Traffic::Application) && self.prefer != Prefer::Assigned
    }
}
