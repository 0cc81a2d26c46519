//! What the request path needs from the agent.

mod attempt;
mod timing;

pub use crate::servers::state::Operation;
pub use attempt::Attempt;
pub(crate) use timing::await_store;
pub use timing::{sleep, unless, with_timeout};

use crate::notify::state::{Delivery, DeliveryError};
use crate::servers::state::Timing;
use crate::state::State;
use lictor_api::acl::TokenResolver;
use lictor_api::ca::authority::Key;
use lictor_api::ca::intermediate;
use lictor_api::call::{AgentAction, Call, Certify, Read, Reply, Survey};
use lictor_api::http::audit::{Findings, Search, SearchError};
use lictor_api::hub::{Found, Unheard};
use lictor_api::rpc::transport::{ConnectionKey, RpcError, RpcRequest, RpcResponse};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::{Authority, Command, Index, Outcome};
use lictor_config::facts::Facts;
use lictor_core::effect::{Answer, WriteError};
use lictor_core::unserved::Unserved;
use lictor_core::view::{LocalView, View};
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The environment of a request: threads and sockets in the real agent, a simulated process in tests. It does I/O, and
/// makes no decisions.
pub trait Host: Clock + StateMachine + Transport + Machine + Sized {
    /// The agent's configuration and identity.
    fn facts(&self) -> &Facts;

    /// The state that the agent keeps between requests.
    fn state(&self) -> &State;

    /// The resolver from tokens to callers, which also holds the agent's own tokens.
    fn resolver(&self) -> &TokenResolver;

    /// Counts a catalog request against the rate limit, and returns its refusal if the limit is exceeded.
    fn over_rate(&self, operation: Operation) -> Option<Reply>;

    /// Begins the audit line of a request that another agent has forwarded, unless this agent does not log it.
    fn begin_audit_line(&self, _: &Call) -> Option<Box<dyn AuditLine + '_>> {
        None
    }
}

/// The audit line of a forwarded request in progress. It is also written if it is dropped.
pub trait AuditLine: Send {
    /// Completes the line, and marks the response if this server has logged the request. `None`: it was not served.
    fn finish(self: Box<Self>, reply: Option<&mut Reply>);
}

/// The time, and waiting for it.
pub trait Clock: Sync {
    /// The monotonic clock.
    fn now(&self) -> Instant;

    /// The time of day as Unix time in ms.
    fn unix_ms(&self) -> u64;

    /// A counter that rises when the leader changes, this server becomes able to serve, or the servers in gossip
    /// change.
    fn leadership(&self) -> u64;

    /// Waits for `span`, or until [`Self::leadership`] differs from `seen`.
    fn pause(&self, span: Duration, seen: u64) -> impl Future<Output = ()> + Send;

    /// Waits for all of `duration`.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        async move {
            let deadline = self.now() + duration;
            while self.now() < deadline {
                self.pause(deadline.since(self.now()), self.leadership()).await;
            }
        }
    }

    /// Waits until the tasks that are ready now have run.
    fn yield_now(&self) -> impl Future<Output = ()> + Send;
}

/// This agent's state machine: its views, its log and its actions.
pub trait StateMachine {
    /// The latest snapshot of the catalog and of this server's role.
    fn view(&self) -> Arc<View>;

    /// The latest snapshot of this agent's services, checks and gossip members.
    fn local(&self) -> Arc<LocalView>;

    /// The cluster of this server's log; `None` on client agents, and before it has joined one. A recovery changes it.
    fn cluster(&self) -> Option<Uuid>;

    /// Proposes a command to this server's log.
    fn write(&self, command: Command, deadline: Instant) -> impl Future<Output = Result<Outcome, WriteError>> + Send;

    /// Asks a majority for the current commit index.
    fn read_index(&self, deadline: Instant) -> impl Future<Output = Result<Index, Unserved>> + Send;

    /// Has this agent perform an action.
    fn act(&self, act: AgentAction, deadline: Instant) -> impl Future<Output = Answer> + Send;

    /// Waits until [`Self::view`] has applied this index; `false` when the deadline comes first.
    fn reach(&self, index: Index, deadline: Instant) -> impl Future<Output = bool> + Send;

    /// Evaluates a read in `view`. The flag is `true` if the result of an equal read was cached for the same state.
    fn find(&self, view: &Arc<View>, read: &Read) -> (Found, bool);

    /// Waits until the response of a blocking read has changed, or until `until`.
    fn wait(&self, read: &Read, until: Instant) -> impl Future<Output = Result<Found, Unheard>> + Send;
}

/// The connections to server ports, and to the receivers of notifications.
pub trait Transport {
    /// Sends a message or a heartbeat of a `notify` block.
    fn deliver(&self, delivery: Delivery<'_>) -> impl Future<Output = Result<(), DeliveryError>> + Send;

    /// Sends a request to a server port, and opens its connection first if necessary. `Err`: no response has arrived.
    fn exchange(&self, request: RpcRequest) -> impl Future<Output = Result<RpcResponse, RpcError>> + Send;

    /// The open connections to server ports.
    fn connections(&self) -> Vec<ConnectionKey>;

    /// Closes the connections that have had no request for [`Timing::idle_timeout`].
    fn close_idle(&self, timing: Timing);

    /// Sends no further request on a connection. It closes once those in progress have their responses.
    fn close(&self, key: ConnectionKey);

    /// Makes the spare connection to this address the shared one, and closes the others to it.
    fn promote_spare(&self, server: SocketAddr);

    /// The address from which this machine connects to another.
    fn source_address(&self, _: IpAddr) -> Option<IpAddr> {
        None
    }
}

/// What only the process and its machine have: randomness, files, metrics and cryptography.
pub trait Machine: Clock {
    /// A random id that cannot be guessed.
    fn secret(&self) -> Uuid;

    fn rng(&self) -> Rng;

    /// The index in the ACL bootstrap reset file, if there is one. The file is removed if the index equals `last`.
    fn reset_file(&self, last: Index) -> Option<Index>;

    /// Serves a request for data of the process or its machine, rather than of the catalog.
    fn survey(&self, survey: Survey, call: &Call, view: &View) -> impl Future<Output = Reply> + Send;

    /// Searches this server's audit log.
    fn search_audit_log(&self, _: Search) -> impl Future<Output = Result<Findings, SearchError>> + Send {
        async { Err(SearchError::NoLog) }
    }

    /// Generates a private key. The simulator does so without cryptography.
    fn generate_key(&self) -> Result<Key, impl Display>;

    /// Signs a certificate with the cluster's root.
    fn certify(&self, request: &Certify, view: &View) -> Attempt<Reply>;

    /// Signs the CA of a secondary datacenter. The simulator does so without cryptography.
    fn sign_intermediate(&self, root: &Authority, datacenter: &str, key: &[u8]) -> Result<Authority, impl Display> {
        intermediate::sign(root, datacenter, key, self.unix_ms() / 1000)
    }
}

/// Has this agent perform an action without a result. Returns whether it is known to be done.
pub(crate) async fn perform<H: Host>(host: &H, action: AgentAction, timeout: Duration) -> bool {
    host.act(action, host.now() + timeout).await == Answer::Done
}
