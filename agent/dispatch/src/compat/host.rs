//! The released `Host`, and its adapter to the one that the agent uses.

use crate::cache::state::CachedRows;
use crate::host::{self, Attempt, Operation};
use crate::servers::state::Timing;
use crate::state::State;
use bytes::Bytes;
use lictor_api::acl::TokenResolver;
use lictor_api::call::{AgentAction, Call, Certify, LeafRead, Read, Reply, Survey};
use lictor_api::hub::{Found, Thresholds, Unheard};
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError, RpcRequest, RpcResponse};
use lictor_api::rpc::{self, Answered, AskedPart, Failed, Forwarded, Submission, Submitted, Told};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::{Command, Index, Scope, Store};
use lictor_config::Options;
use lictor_config::facts::Facts;
use lictor_core::effect::Answer;
use lictor_core::server::rpc_addresses;
use lictor_core::view::{LocalView, View};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use uuid::Uuid;

/// The environment of a request: threads and sockets in the real agent, a simulated process in tests. It does I/O, and
/// makes no decisions.
pub trait Host: Sync {
    /// The agent's configuration and identity.
    fn facts(&self) -> &Facts;
    /// The latest snapshot of the catalog and of this server's role.
    fn view(&self) -> Arc<View>;
    /// The latest snapshot of this agent's services, checks and gossip members.
    fn local(&self) -> Arc<LocalView>;
    /// The monotonic clock.
    fn now(&self) -> Instant;

    /// The time of day as Unix time in ms.
    fn unix_ms(&self) -> u64;

    /// The resolver from tokens to callers, which also holds the agent's own tokens.
    fn speakers(&self) -> &TokenResolver;

    /// A random id that cannot be guessed.
    fn secret(&self) -> Uuid;

    /// The index in the ACL bootstrap reset file, if there is one. The file is removed if the index equals `last`.
    fn reset_file(&self, last: Index) -> Option<Index>;

    /// Has a server resolve a token.
    fn identify(
        &self,
        server: SocketAddr,
        secret: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<Told, Failed>> + Send;

    fn rng(&self) -> Rng;

    /// How long a request is held while no server can serve it (`rpc_hold_timeout`).
    fn hold(&self) -> Duration;

    /// Counts a catalog request against the rate limit, and returns its refusal if the limit is exceeded.
    fn over_rate(&self, operation: Operation) -> Option<Reply>;

    /// A counter that rises when the leader changes, this server becomes able to serve, or the servers in gossip
    /// change.
    fn leadership(&self) -> u64;

    /// Waits for `span`, or until [`Host::leadership`] differs from `seen`.
    fn pause(&self, span: Duration, seen: u64) -> impl Future<Output = ()> + Send;

    /// Waits until the tasks that are ready now have run.
    #[doc(hidden)]
    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Proposes a command to this server's log.
    fn write(&self, command: Command, deadline: Instant) -> impl Future<Output = Answer> + Send;

    /// Asks a majority for the current commit index.
    fn read_index(&self, deadline: Instant) -> impl Future<Output = Answer> + Send;

    /// Has this agent perform an action.
    fn act(&self, act: AgentAction, deadline: Instant) -> impl Future<Output = Answer> + Send;

    /// Waits until [`Host::view`] has applied this index; `false` when the deadline comes first.
    fn reach(&self, index: Index, deadline: Instant) -> impl Future<Output = bool> + Send;

    /// Evaluates a read; `true` when an equal one was cached for the same state.
    fn find(&self, view: &Arc<View>, read: &Read) -> (Found, bool);

    /// Waits until the response of a blocking read has changed, or until `until`.
    fn wait(&self, read: &Read, until: Instant) -> impl Future<Output = Result<Found, Unheard>> + Send;

    /// Collects data that only the process and its machine have.
    fn survey(&self, survey: Survey, call: &Call, view: &View) -> impl Future<Output = Reply> + Send;

    /// Reads the certificate of a service, which this agent stores with its key. Boxed, as it makes requests of its
    /// own.
    fn leaf<'a>(&'a self, read: &'a LeafRead) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>>;

    /// Signs a certificate with the cluster's root.
    fn certify(&self, request: &Certify, view: &View) -> Attempt<Reply>;

    /// The state between requests. `None` for implementations that were written against an earlier release.
    #[doc(hidden)]
    fn state(&self) -> Option<&State> {
        None
    }

    /// Lets the agent's own host pass on what the released methods cannot, such as a server's leader.
    #[doc(hidden)]
    fn exchange_rpc(&self, request: RpcRequest) -> impl Future<Output = Result<RpcResponse, RpcError>> + Send {
        async { Ok(RpcResponse { leader: None, retry_after: None, body: Ok(send_typed(self, request).await?) }) }
    }

    /// Forwards a request. `waiting` is set for a blocking query, whose response may take long.
    fn forward_call(
        &self,
        to: SocketAddr,
        forwarded: &Forwarded,
        waiting: bool,
    ) -> impl Future<Output = Result<Answered, Failed>> + Send;

    /// Forwards a command.
    fn forward_command(
        &self,
        to: SocketAddr,
        submission: &Submission,
    ) -> impl Future<Output = Result<Submitted, Failed>> + Send;

    /// Sends an encoded request that is safe to repeat. `None` if the server, or this host, lacks the path: the caller
    /// then falls back to an older request. For another datacenter, the timeout ends when the response begins.
    fn request(
        &self,
        _server: SocketAddr,
        _path: &'static str,
        _body: Bytes,
        _timeout: Duration,
    ) -> impl Future<Output = Result<Option<Bytes>, Failed>> + Send {
        std::future::ready(Ok(None))
    }

    /// The rows of a scope from the client cache, if a subscription keeps them current. With `late`, also outdated ones.
    fn held(&self, scope: &Scope, late: bool) -> Option<CachedRows>;

    /// Subscribes the client cache to a view.
    fn want(&self, scope: Scope);

    /// Fetches the rows of a scope; `None` if they still have the fingerprint that the request names.
    fn fetch(
        &self,
        to: SocketAddr,
        request: &AskedPart,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Store>, Failed>> + Send;
}

/// Lets a released function run on a released [`Host`].
pub(super) struct Adapter<'a, H> {
    host: &'a H,
    /// For a host that has no state. It lasts for one call of a released function.
    state: OnceLock<Box<State>>,
}

impl<'a, H: Host> Adapter<'a, H> {
    pub(super) const fn new(host: &'a H) -> Self {
        Self { host, state: OnceLock::new() }
    }
}

impl<H: Host> host::Host for Adapter<'_, H> {
    fn state(&self) -> &State {
        let new = || Box::new(State::new(Options::from_debug(&self.host.facts().config), Thresholds::DEFAULT, None));
        self.host.state().unwrap_or_else(|| self.state.get_or_init(new))
    }

    fn facts(&self) -> &Facts {
        self.host.facts()
    }

    fn view(&self) -> Arc<View> {
        self.host.view()
    }

    fn local(&self) -> Arc<LocalView> {
        self.host.local()
    }

    fn now(&self) -> Instant {
        self.host.now()
    }

    fn unix_ms(&self) -> u64 {
        self.host.unix_ms()
    }

    fn resolver(&self) -> &TokenResolver {
        self.host.speakers()
    }

    fn secret(&self) -> Uuid {
        self.host.secret()
    }

    fn reset_file(&self, last: Index) -> Option<Index> {
        self.host.reset_file(last)
    }

    fn rng(&self) -> Rng {
        self.host.rng()
    }

    fn hold(&self) -> Duration {
        self.host.hold()
    }

    fn over_rate(&self, operation: Operation) -> Option<Reply> {
        self.host.over_rate(operation)
    }

    fn leadership(&self) -> u64 {
        self.host.leadership()
    }

    fn pause(&self, span: Duration, seen: u64) -> impl Future<Output = ()> + Send {
        self.host.pause(span, seen)
    }

    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        self.host.yield_now()
    }

    fn write(&self, command: Command, deadline: Instant) -> impl Future<Output = Answer> + Send {
        self.host.write(command, deadline)
    }

    fn read_index(&self, deadline: Instant) -> impl Future<Output = Answer> + Send {
        self.host.read_index(deadline)
    }

    fn act(&self, act: AgentAction, deadline: Instant) -> impl Future<Output = Answer> + Send {
        self.host.act(act, deadline)
    }

    fn reach(&self, index: Index, deadline: Instant) -> impl Future<Output = bool> + Send {
        self.host.reach(index, deadline)
    }

    fn find(&self, view: &Arc<View>, read: &Read) -> (Found, bool) {
        self.host.find(view, read)
    }

    fn wait(&self, read: &Read, until: Instant) -> impl Future<Output = Result<Found, Unheard>> + Send {
        self.host.wait(read, until)
    }

    fn survey(&self, survey: Survey, call: &Call, view: &View) -> impl Future<Output = Reply> + Send {
        self.host.survey(survey, call, view)
    }

    fn leaf<'a>(&'a self, read: &'a LeafRead) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
        self.host.leaf(read)
    }

    fn certify(&self, request: &Certify, view: &View) -> Attempt<Reply> {
        self.host.certify(request, view)
    }

    fn exchange(&self, request: RpcRequest) -> impl Future<Output = Result<RpcResponse, RpcError>> + Send {
        self.host.exchange_rpc(request)
    }

    /// A released host opens its connections by itself, so all count as open.
    fn connections(&self) -> Vec<ConnectionKey> {
        let servers = rpc_addresses(&self.host.local().members, &self.host.facts().config.datacenter);
        let keys = |server| [ConnectionKind::Bulk, ConnectionKind::Blocking].map(|kind| ConnectionKey { server, kind });
        servers.into_iter().flat_map(keys).collect()
    }

    /// A released host may not expect calls beside the request itself.
    fn supervises_requests(&self) -> bool {
        self.host.state().is_some()
    }

    fn close_idle(&self, _: Timing) {}

    fn cached_rows(&self, scope: &Scope, late: bool) -> Option<CachedRows> {
        self.host.held(scope, late)
    }

    fn cache_view(&self, scope: Scope) {
        self.host.want(scope);
    }
}

/// Sends an encoded request through the released method for its path.
async fn send_typed<H: Host + ?Sized>(host: &H, request: RpcRequest) -> Result<Bytes, RpcError> {
    let RpcRequest { to: ConnectionKey { server, kind }, path, body, timeout } = request;
    Ok(match path {
        "/call" => {
            rpc::encode(&host.forward_call(server, &rpc::decode(&body)?, kind == ConnectionKind::Blocking).await?)
        }
        "/submit/2" => {
            let (submission, token) = rpc::decode(&body)?;
            rpc::encode(&host.forward_command(server, &Submission { token, ..submission }).await?)
        }
        "/identify" => rpc::encode(&host.identify(server, &rpc::decode::<String>(&body)?, timeout).await?),
        "/part/current" | "/part/3" => {
            let request = AskedPart { current: path == "/part/current", ..rpc::decode(&body)? };
            host.fetch(server, &request, timeout).await?.map(|rows| rpc::write_part(&rows, None)).unwrap_or_default()
        }
        _ => host.request(server, path, body, timeout).await?.ok_or(RpcError::Unsupported { server, path })?,
    })
}
