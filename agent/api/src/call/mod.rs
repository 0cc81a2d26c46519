//! A request and its answer as plain values, and what a handler may ask for. `runtime/src/serve/http/server.rs` converts them from and
//! to hyper, the internal RPC carries them as they are, and tests build them by hand.

pub mod filter;
mod params;
pub mod subscription;

pub use lictor_core::act::AgentAction;
pub use params::Params;

use crate::acl::{KeySource, Permissions, oidc};
use bytes::Bytes;
use filter::Filter;
use lictor_catalog::model::{AuthMethod, NodeName, Secret};
use lictor_catalog::store::Folder;
use lictor_catalog::{Command, Index, Query, Scope, Store};
use lictor_config::LogLevel;
use lictor_local::Change;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use subscription::Subscription;
use uuid::Uuid;

/// The methods that any endpoint has, and one for all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Method {
    Get,
    Put,
    Post,
    Delete,
    Options,
    Head,
    Patch,
    Other,
}

impl Method {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
            Self::Options => "OPTIONS",
            Self::Head => "HEAD",
            Self::Patch => "PATCH",
            Self::Other => "OTHER",
        }
    }

    /// The method that the request line names; methods are case-sensitive (RFC 9110 §9.1).
    #[must_use]
    pub fn parse(word: &str) -> Self {
        [Self::Get, Self::Put, Self::Post, Self::Delete, Self::Options, Self::Head, Self::Patch]
            .into_iter()
            .find(|method| method.as_str() == word)
            .unwrap_or(Self::Other)
    }
}

/// A request of the HTTP API, from a client or another agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub method: Method,
    /// As sent: still percent-encoded, with the leading `/v1/`.
    pub path: String,
    pub params: Params,
    /// From `X-Consul-Token` or `Authorization: Bearer`; `?token=` is in `params`.
    pub token: String,
    /// The `Accept` and `Cache-Control` headers, empty when absent.
    pub accept: String,
    pub cache_control: String,
    /// The client accepts gzip.
    pub gzip: bool,
    pub body: Bytes,
    /// The address of the client; absent on a unix socket.
    pub source: Option<IpAddr>,
    /// The agent that the client called, if it forwarded the call.
    pub agent: Option<NodeName>,
}

impl Call {
    /// A call without headers and body.
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>, params: Params) -> Self {
        Self {
            method,
            path: path.into(),
            params,
            token: String::new(),
            accept: String::new(),
            cache_control: String::new(),
            gzip: false,
            body: Bytes::new(),
            source: None,
            agent: None,
        }
    }

    /// A text in its JSON body, unless that is empty or malformed.
    #[doc(hidden)]
    pub fn body_field(&self, name: &str) -> Option<String> {
        lictor_base::json::check_size(&self.body).ok()?;
        let value: serde_json::Value = serde_json::Deserializer::from_slice(&self.body).into_iter().next()?.ok()?;
        lictor_base::json::Object::of(&value).ok()?.string(name).ok().filter(|text| !text.is_empty())
    }

    /// Estimated memory in bytes of the path, parameters and headers.
    #[doc(hidden)]
    pub fn head_size(&self) -> usize {
        let params = self.params.iter().map(|(name, value)| size_of::<(String, String)>() + name.len() + value.len());
        self.path.len() + self.token.len() + self.accept.len() + self.cache_control.len() + params.sum::<usize>()
    }

    /// The secret of the token that the client gave, or an empty text: `?token=` comes before the headers.
    #[must_use]
    pub fn secret(&self) -> &str {
        self.params.get("token").filter(|token| !token.is_empty()).unwrap_or(&self.token)
    }
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    pub status: u16,
    /// Lower-case names.
    pub headers: Vec<(Cow<'static, str>, Cow<'static, str>)>,
    pub body: Bytes,
    /// What follows the body for as long as the client reads. Only on the agent that the client called: streams are
    /// never forwarded.
    #[serde(skip)]
    pub stream: Option<Source>,
}

impl Reply {
    /// An empty body.
    #[must_use]
    pub const fn empty(status: u16) -> Self {
        Self { status, headers: Vec::new(), body: Bytes::new(), stream: None }
    }

    /// An answer with encoded JSON.
    #[must_use]
    pub fn json(body: impl Into<Bytes>) -> Self {
        Self::empty(200).with("content-type", "application/json").body(body)
    }

    /// An answer that continues for as long as the client reads.
    #[must_use]
    pub fn stream(source: Source) -> Self {
        let reply = Self::empty(200);
        let reply = match source {
            // Several JSON objects in a row are not valid JSON.
            Source::Log { .. } | Source::Figures(_) => reply.with("content-type", "text/plain; charset=utf-8"),
            Source::Backup(..) | Source::RemoteBackup(..) => reply.with("content-type", "application/x-gzip"),
            Source::Restore(..) => reply,
            Source::Watch(_) => reply.with("content-type", "text/event-stream").with("cache-control", "no-cache"),
        };
        Self { stream: Some(source), ..reply }
    }

    /// Plain text, as all errors are: no newline at the end.
    #[must_use]
    pub fn text(status: u16, body: impl Into<String>) -> Self {
        Self::empty(status).with("content-type", "text/plain; charset=utf-8").body(body.into())
    }

    #[must_use]
    pub fn with(mut self, name: impl Into<Cow<'static, str>>, value: impl Into<Cow<'static, str>>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Removes the headers with these lower-case names.
    #[doc(hidden)]
    pub fn without(mut self, names: &[&str]) -> Self {
        self.headers.retain(|(name, _)| !names.contains(&&**name));
        self
    }

    /// The value of a header, by its lower-case name.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| &**value)
    }

    /// The index of a read.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        self.header("x-consul-index")?.parse().ok()
    }

    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }
}

/// How fresh an answer must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Consistency {
    /// The leader under its lease.
    #[default]
    Default,
    /// The leader after asking a quorum.
    Consistent,
    /// Any server that has caught up once.
    Stale,
}

impl Consistency {
    /// The word in `X-Consul-Effective-Consistency`.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Default => "leader",
            Self::Consistent => "consistent",
            Self::Stale => "stale",
        }
    }
}

/// Wait until the answer's index is above `min_index`, at most `wait` (already bounded, jitter not yet added).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blocking {
    pub min_index: Index,
    pub wait: Duration,
}

/// How rows are shown, for endpoints with more than one form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Form {
    #[default]
    Plain,
    /// The bare value of a key (`?raw`).
    Raw,
    /// A node's services as a list instead of a map (`catalog/node-services`).
    List,
    /// The names and tags of instances, on nodes whose meta says this (`catalog/services` with a filter).
    Names { meta: Vec<(String, String)> },
    /// The holder of the lock on a key (`lock/sequencer`), or on each key that has one (`internal/ui/locks`).
    Sequencer,
    /// A root as PEM (`?pem`).
    Pem,
    /// The settings of certificates (`connect/ca/configuration`).
    Configuration,
    /// A summary of the instances of each service (`internal/ui/services`).
    Services,
    /// The number of nodes, instances and checks in each state (`internal/ui/catalog-overview`).
    Overview,
    /// The clients of a service, and the services that it is a client of (`internal/ui/service-topology`).
    Topology { service: String, gateway: bool },
    /// With the last changes of status (`health/services`).
    History,
    /// The root, from an agent that has it cached (`agent/connect/ca/roots`).
    Kept,
    /// No longer used: [`MeshQuery::Chain`](lictor_catalog::MeshQuery::Chain) has replaced it.
    Chain { service: String, datacenter: String },
    /// An empty list, whatever the rows are.
    Absent,
    /// Whether an intention allows a connection, or else `default` (`connect/intentions/check`).
    Decision { default: bool },
    /// The instances that a sidecar with these tags lacks.
    Buckets(String),
    /// The routes of each listener of a gateway (`config/bound-api-gateway`).
    BoundGateway,
    /// What API gateways publish for this service (`internal/ui/publications`).
    Publications(String),
    /// With the holders of all logins, and not only of people (`?holder`).
    Holders,
}

/// How rows are encoded. Equal queries with equal encodings have equal bytes at the same index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Encoding {
    pub pretty: bool,
    pub form: Form,
    /// The node whose neighbours come first (`?near=`).
    pub near: Option<String>,
    /// Compressed, once for all clients that accept gzip.
    pub gzip: bool,
    /// Which rows are left out (`?filter=`).
    pub filter: Option<Arc<Filter>>,
}

/// The subject of a read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    /// The replicated catalog.
    Catalog(Query),
    /// The user events that this agent has received, by name or, if that is empty, all. No server knows more of them,
    /// so consistency has no meaning here. The index does not rise: it differs from the last one when there is
    /// something new.
    Events { name: String },
    /// A service that this agent owns. No server is asked. The index is the content hash, or 0 if there is no such
    /// service.
    Service { id: String },
    /// What has changed in a view of the client cache. `known`: its version, and the index of its last change. The index
    /// of the answer is the new version.
    #[doc(hidden)]
    View { scope: Scope, known: Option<(u64, Index)> },
    /// Nothing. It is answered after every wait for a [`Self::View`] that an earlier change has ended.
    #[doc(hidden)]
    Barrier,
}

impl Subject {
    /// Whether a newer state has a higher index.
    #[must_use]
    pub const fn index_rises(&self) -> bool {
        matches!(self, Self::Catalog(_))
    }

    /// Whether the index changes only together with the answer.
    #[must_use]
    pub(crate) fn shows_what_it_watches(&self) -> bool {
        match self {
            Self::Catalog(query) => query.shows_what_it_watches(),
            Self::Events { .. } | Self::Service { .. } | Self::View { .. } | Self::Barrier => true,
        }
    }

    /// See [`Query::estimate_size`]. The agent's own data counts as empty.
    #[doc(hidden)]
    pub fn estimate_size(&self, store: &Store) -> usize {
        match self {
            Self::Catalog(query) => query.estimate_size(store),
            Self::View { scope, .. } => scope.estimate_size(store),
            Self::Events { .. } | Self::Service { .. } | Self::Barrier => 0,
        }
    }

    /// Whether another agent waits for it, to update its cache.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_subscription(&self) -> bool {
        matches!(self, Self::View { .. })
    }
}

/// A read, which may block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    pub subject: Subject,
    pub encoding: Encoding,
    pub consistency: Consistency,
    pub blocking: Option<Blocking>,
    /// What the client may see. Handlers leave it out; it is added before the read is carried out.
    pub may: Permissions,
}

/// How a write is answered once it is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAnswer {
    /// `true`, or `false` when a compare-and-set did not match.
    Boolean,
    /// The id of the new object.
    Id,
    /// The session that was renewed, as a list of one, or the error that there is none with this id.
    Session(Uuid),
    /// The sequential key that was created.
    Key,
    /// The results of a transaction, or 409 with its failures.
    Results,
    /// The row of access control that was written.
    Acl(Shown),
    /// 200 without a body.
    Empty,
    /// `{}`.
    EmptyObject,
}

/// How a token is shown that was just made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    Plain,
    /// With its secret a second time, as `ID`.
    WithId,
}

/// The variants of a restore. A client agent sends them to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// Also in the same cluster, it takes the backup's trust and nodes. It also accepts another cluster's backup.
    pub is_whole: bool,
    /// It goes on if the former data cannot be saved.
    pub allows_unsaved: bool,
    pub allows_other_datacenter: bool,
    /// It may change the data in the top folder of a held lock.
    pub allows_locked_folders: bool,
    pub folder: Option<Folder>,
    pub is_dry_run: bool,
    /// The response counts the changes, where Consul's is empty.
    pub has_summary: bool,
}

/// A stream that accompanies the call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The agent's log from this level up, for as long as this call would be admitted.
    Log { level: LogLevel, json: bool, call: Box<Call> },
    /// The agent's metrics, one interval after the other, for as long as this call would be admitted.
    Figures(Box<Call>),
    /// Changes of the watched data, as server-sent events.
    Watch(Box<Subscription>),
    /// The catalog as an archive, for this token.
    Backup(Consistency, Secret),
    /// Restores the archive in the call's body, which is read as a stream, with this token. The reply follows when it is
    /// done.
    Restore(Secret, Box<RestoreOptions>),
    /// As [`Self::Backup`], of another datacenter.
    RemoteBackup(String, Consistency, Secret),
}

/// The two reports on the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Report {
    /// A list; the status is 429 if a server is unhealthy.
    Health,
    /// Everything, by id.
    State,
}

/// Data that only the process around the agent has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survey {
    /// The agent's metrics.
    Metrics { prometheus: bool },
    /// The machine.
    Host,
    /// The servers, as this leader sees them.
    Servers(Report),
}

/// A read of a service's certificate, which the agent itself stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeafRead {
    pub service: String,
    pub blocking: Option<Blocking>,
    pub pretty: bool,
    /// The secret with which it is asked for.
    pub token: Secret,
}

/// A request to sign a certificate for a service with this key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certify {
    pub service: String,
    /// A point on P-256, uncompressed.
    pub key: Vec<u8>,
}

/// A request to exchange a bearer token for an ACL token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub method: Arc<AuthMethod>,
    pub bearer: Secret,
    pub meta: BTreeMap<String, String>,
}

/// A request that depends on a response from the issuer of an auth method.
#[derive(Clone, Debug, PartialEq)]
pub enum Verification {
    Login(Login),
    /// The first step of a sign-in by this method, which writes nothing.
    AuthUrl(Arc<AuthMethod>, oidc::Start),
    /// The second step of a sign-in.
    Callback(Arc<AuthMethod>, oidc::Callback),
    /// The command stores an auth method, if its keys can be fetched.
    Method(KeySource, Box<Command>),
}

/// A response that an agent makes from its own state and a read of the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Composite {
    /// A read of [`Subject::Service`], with the central defaults merged in. If they are `required`, it fails while they
    /// cannot be read.
    Proxy { read: Box<Read>, required: bool },
    /// Whether one service may connect to another.
    Authorization { source: String, destination: String },
    /// It needs the WAN pool, or other datacenters.
    Wan(WanTopic),
    /// New settings of the CA that take time, at the leader.
    Ca { settings: Box<lictor_config::signing::CaSettings>, forced: bool },
    /// The votes of monitors, at the leader.
    Votes,
    /// Records or lists the reports of callers, at the leader.
    Reports,
    /// Records or lists the traffic that sidecars report, at the leader.
    Traffic,
    /// Reads or changes the bridge to Consul, at the leader.
    Bridge,
    /// Deregisters this instance, also at its agent; at the leader.
    Removal(Arc<lictor_catalog::Service>),
    /// Searches the audit logs of all servers.
    Audit,
    /// Has every server send a test message for each of its `notify` blocks.
    NotificationTest,
}

/// A response about several datacenters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WanTopic {
    Members,
    /// `agent/self`
    Identity,
    Datacenters,
    Coordinates,
    Replication,
    Usage,
    Keys,
}

/// What a handler decides to do with a call.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// Sent as it is, without a check that this server is current.
    Answer(Reply),
    /// A read with the request's consistency and blocking. `options::read` makes one from a `Query`.
    Read(Read),
    Write(Command, WriteAnswer),
    /// A write that its handler has permitted: what a login gives, or the first token.
    Granted(Command, WriteAnswer),
    Act(AgentAction),
    Survey(Survey),
    Stream(Source),
    Leaf(LeafRead),
    /// On the leader, which has the newest root.
    Certify(Certify),
    /// Forward the call to the leader, which alone can answer it.
    Leader,
    /// On the leader, which caches the keys.
    Verify(Box<Verification>),
    /// All are authorized first. They are done in order, until one fails.
    Acts(Vec<AgentAction>),
    Composite(Box<Composite>),
    Readiness,
}

impl Plan {
    /// A change of the agent's own services and checks.
    #[must_use]
    pub(crate) fn local(change: Change) -> Self {
        Self::Act(AgentAction::Local(Box::new(change)))
    }
}
