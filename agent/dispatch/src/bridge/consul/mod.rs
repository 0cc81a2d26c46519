//! A client of the Consul cluster that this one is moving from.

mod probe;
mod watch;

pub(crate) use probe::connection_limit;

use super::state::{BridgeState, Link, SendError};
use crate::admission::state::{Class, Requester};
use crate::host::{Host, await_store, unless, with_timeout};
use futures_util::future::join_all;
use lictor_api::acl::digest;
use lictor_api::call::{Call, Method, Params, Reply};
use lictor_api::http::acl::FILTERED;
use lictor_api::http::bridge::Connection;
use lictor_api::http::properties::Property;
use lictor_api::http::routes;
use lictor_api::http::wire::read_rfc3339;
use lictor_catalog::Store;
use lictor_catalog::bridge::Bridge;
use lictor_catalog::model::AclPolicy;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The timeout of a request to Consul. It is longer than Consul holds a request during an election.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// How long one blocking query waits at Consul.
const WAIT: Duration = Duration::from_secs(30);
/// How long a request waits for the bridge to copy a new row from Consul.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request to Consul failed, or why the bridge cannot work with that cluster.
#[derive(Debug, thiserror::Error)]
pub enum ConsulError {
    #[error("Consul does not respond: {0}")]
    Unreachable(#[from] SendError),
    #[error("Consul responds with {0} to {1}: {2:.300}")]
    Status(u16, String, String),
    #[error("Consul's response to {0} is not understood")]
    Malformed(String),
    #[error(
        "the bridge's token may not see everything: it must exist in Consul, not have expired, and have only the policy global-management"
    )]
    Token,
    #[error("ACLs must be enabled in both clusters, or in neither")]
    Acls,
    #[error("Consul's index has fallen, so it has lost its data or is another cluster")]
    Replaced,
}

/// A client of Consul's HTTP API, for the bridge's own requests or for those of one of this cluster's clients.
pub struct Consul<'a, H> {
    host: &'a H,
    state: &'a BridgeState,
    link: &'a Link,
    connection: Connection,
    /// Set for a client's requests, which queue for a connection. The bridge's own requests use reserved connections.
    client: Option<(Class, Requester)>,
}

impl<'a, H: Host> Consul<'a, H> {
    /// A client with its own `link`, so that a connection can be tested apart from the running bridge's probes.
    pub(crate) fn trial(host: &'a H, connection: Connection, link: &'a Link) -> Option<Self> {
        Some(Self { host, state: host.state().bridge()?, link, connection, client: None })
    }

    /// A client for this bridge's Consul cluster; `None` once the bridge has stopped.
    pub fn of(host: &'a H, bridge: &Bridge) -> Option<Self> {
        let connection = serde_json::from_str(bridge.connection().reveal()).ok()?;
        Self::trial(host, connection, &host.state().bridge()?.link)
    }

    pub(crate) fn for_client(self, class: Class, requester: Requester) -> Self {
        Self { client: Some((class, requester)), ..self }
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.connection.addresses
    }

    /// Sends a request to one Consul server. If another server is better, gives up when this one goes silent, since
    /// other requests need the connection. A repeatable request also gives up when this server loses its leader.
    async fn attempt(&self, address: &str, call: &Call) -> Result<Reply, SendError> {
        const SILENT: &str = "a server is silent or has no leader";
        if let Some(cause) = self.outage(call).or_else(|| self.link.avoids(address).then(|| SILENT.to_owned())) {
            return Err(SendError::NotSent(cause));
        }
        let has_alternative = || self.link.avoids(address) && (is_repeatable(call) || self.link.is_silent(address));
        let is_left = || self.outage(call).is_some() || has_alternative();
        let sent = self.state.transport.send(&self.connection, address, call);
        let result = unless(self.await_probe(is_left), sent).await;
        result.unwrap_or_else(|| Err(SendError::Lost(self.outage(call).unwrap_or_else(|| SILENT.to_owned()))))
    }

    /// Waits for a connection if the request is a client's. Then tries each address, unless a write may have arrived.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub async fn send(&self, call: &Call, timeout: Duration) -> Result<Reply, SendError> {
        const BUSY: &str = "all connections to it are in use; raise limits.http_max_conns_per_client on its servers";
        let Some((class, requester)) = &self.client else { return self.try_each(call, timeout).await };
        let gate = &self.link.gate;
        let now = || self.host.now();
        if !gate.try_enter(*class, 1) {
            let queue = gate.enter(*class, 1, requester.clone(), now() + timeout, now);
            if with_timeout(self.host, timeout, queue).await != Some(true) {
                return Err(SendError::NotSent(BUSY.to_owned()));
            }
        }
        let _permit = gate.permit(1, now());
        self.try_each(call, timeout).await
    }

    async fn try_each(&self, call: &Call, timeout: Duration) -> Result<Reply, SendError> {
        let addresses = &self.connection.addresses;
        let first = self.link.turn.load(Relaxed);
        let mut call = Cow::Borrowed(call);
        let mut error = SendError::NotSent("it has no address".to_owned());

        for turn in first..first + addresses.len() {
            let result =
                with_timeout(self.host, timeout, self.attempt(&addresses[turn % addresses.len()], &call)).await;
            // Later requests start at the next address if this server has failed, or responds without a leader.
            if !matches!(&result, Some(Ok(reply)) if reply.status != 500 || !reply.body.ends_with(b"No cluster leader"))
            {
                self.link.turn.fetch_max(turn + 1, Relaxed);
            }

            match result.ok_or_else(timed_out)? {
                Err(cause @ SendError::NotSent(_)) => error = cause,
                Err(cause) if is_repeatable(&call) => {
                    // Retry without blocking: a second wait would exceed the caller's timeout.
                    call.to_mut().params = call.params.without("index");
                    error = cause;
                }
                result => return result,
            }
        }
        Err(error)
    }

    /// Sends a request to every server, and returns the results of those that respond.
    async fn broadcast(&self, call: &Call) -> Result<Vec<Result<Reply, ConsulError>>, SendError> {
        let addresses = self.connection.addresses.iter();
        let attempts = addresses.map(|address| with_timeout(self.host, TIMEOUT, self.attempt(address, call)));
        let mut replies = Vec::new();
        let mut error = timed_out();
        for result in join_all(attempts).await.into_iter().flatten() {
            match result {
                Ok(reply) => replies.push(success(call, reply)),
                Err(cause) => error = cause,
            }
        }
        if replies.is_empty() { Err(error) } else { Ok(replies) }
    }

    /// The gossip members of all Consul servers, concatenated with duplicates. The servers' lists can differ for days.
    ///
    /// # Errors
    /// As [`Self::list`], if no server gives its list.
    pub async fn members(&self) -> Result<Vec<Value>, ConsulError> {
        let call = self.call(Method::Get, "agent/members", &Value::Null);
        let mut members = Vec::new();
        let mut error = ConsulError::Malformed(call.path.clone());
        for reply in self.unfiltered(self.broadcast(&call)).await? {
            match reply.and_then(|reply| self.parse::<Vec<Value>>(&call, &reply)) {
                Ok(rows) => members.extend(rows),
                Err(cause) => error = cause,
            }
        }
        if members.is_empty() { Err(error) } else { Ok(members) }
    }

    /// Removes a former agent from the member list of every Consul server, since gossip would not reach all of them.
    ///
    /// # Errors
    /// If a server that knows the agent refuses, or none responds.
    pub async fn prune(&self, node: &str) -> Result<(), ConsulError> {
        let call = self.call(Method::Put, &format!("agent/force-leave/{}?prune", escape(node)), &Value::Null);
        self.broadcast(&call).await?.into_iter().try_for_each(|result| match result {
            Err(ConsulError::Status(_, _, text)) if text.contains("No node found") => Ok(()),
            result => result.map(drop),
        })
    }

    /// A request with the bridge's token. `target` is what follows `/v1/`.
    pub fn call(&self, method: Method, target: &str, body: &Value) -> Call {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let body = if body.is_null() { String::new() } else { body.to_string() }.into();
        Call {
            token: self.connection.token.clone(),
            body,
            ..Call::new(method, format!("/v1/{path}"), Params::parse(query))
        }
    }

    /// Sends a request like [`Self::send`], and requires a complete, successful response.
    ///
    /// # Errors
    /// Also if the response is no success, or is filtered.
    pub async fn expect(&self, call: &Call, timeout: Duration) -> Result<Reply, ConsulError> {
        success(call, self.send(call, timeout).await?)
    }

    fn parse<T: DeserializeOwned>(&self, call: &Call, reply: &Reply) -> Result<T, ConsulError> {
        self.compute(|| serde_json::from_slice(&reply.body))
            .map_err(|_may_quote_a_secret| ConsulError::Malformed(call.path.clone()))
    }

    /// # Errors
    /// As [`Self::expect`].
    pub async fn put(&self, target: &str, body: &Value) -> Result<(), ConsulError> {
        self.expect(&self.call(Method::Put, target, body), TIMEOUT).await.map(drop)
    }

    /// Reads consistently, after waiting for a change if `index` is not 0. Returns the new index too.
    ///
    /// # Errors
    /// As [`Self::expect`].
    pub async fn get(&self, target: &str, index: u64) -> Result<(Value, u64), ConsulError> {
        let mut call = self.call(Method::Get, target, &Value::Null);
        let mut timeout = TIMEOUT;
        call.params.push("consistent", "");
        if index > 0 {
            call.params.push("index", index.to_string());
            call.params.push("wait", format!("{}s", WAIT.as_secs()));
            timeout += WAIT;
        }
        let reply = self.expect(&call, timeout).await?;
        Ok((self.parse(&call, &reply)?, reply.index().unwrap_or(0)))
    }

    /// As [`Self::get`], for a list that is certainly complete.
    ///
    /// # Errors
    /// Also if the token may not read everything, or has changed meanwhile.
    pub async fn list(&self, target: &str, index: u64) -> Result<(Vec<Value>, u64), ConsulError> {
        let (rows, index) = self.unfiltered(self.get(target, index)).await?;
        match rows {
            Value::Array(rows) => Ok((rows, index)),
            Value::Null => Ok((Vec::new(), index)),
            _ => Err(ConsulError::Malformed(target.to_owned())),
        }
    }

    /// Runs a read, and checks before and after it that the token sees everything. Consul before 1.11 filters silently.
    async fn unfiltered<T, E>(&self, read: impl Future<Output = Result<T, E>>) -> Result<T, ConsulError>
    where
        ConsulError: From<E>,
    {
        let before = self.verify_access().await?;
        let result = read.await?;
        if self.verify_access().await? == before { Ok(result) } else { Err(ConsulError::Token) }
    }

    /// An index that does not fall while Consul keeps its data.
    pub(crate) async fn index(&self) -> Result<u64, ConsulError> {
        Ok(self.get("health/state/warning", 0).await?.1)
    }

    /// Checks that Consul is the same cluster as before, and that the token sees all of it. Returns its `ModifyIndex`.
    pub(crate) async fn verify_access(&self) -> Result<Option<u64>, ConsulError> {
        let token = match (self.get("acl/token/self", 0).await, self.host.resolver().enabled()) {
            (Err(ConsulError::Status(401, ..)), false) if self.index().await? < self.connection.index => {
                return Err(ConsulError::Replaced);
            }
            (Err(ConsulError::Status(401, ..)), false) => return Ok(None),
            (Err(ConsulError::Status(401, ..)), true) | (Ok(_) | Err(ConsulError::Token), false) => {
                return Err(ConsulError::Acls);
            }
            (result, _) => result?.0,
        };
        if is_management(&token) { Ok(token["ModifyIndex"].as_u64()) } else { Err(ConsulError::Token) }
    }

    /// When the bridge's token expires, in ms since 1970.
    ///
    /// # Errors
    /// As [`Self::expect`].
    pub async fn token_expiry_ms(&self) -> Result<Option<u64>, ConsulError> {
        if !self.host.resolver().enabled() {
            return Ok(None);
        }
        Ok(self.get("acl/token/self", 0).await?.0["ExpirationTime"].as_str().and_then(read_rfc3339))
    }

    /// Runs long work without delaying other tasks.
    pub fn compute<T>(&self, mut work: impl FnMut() -> T) -> T {
        let mut result = None;
        self.state.transport.compute(&mut || result = Some(work()));
        result.unwrap_or_else(work)
    }
}

/// Percent-encodes a segment of a path.
pub fn escape(name: &str) -> impl std::fmt::Display {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');
    utf8_percent_encode(name, RESERVED)
}

fn is_management(token: &Value) -> bool {
    // Any other rule can be more specific, and take permissions away.
    let grants = ["Policies", "Roles", "ServiceIdentities", "NodeIdentities", "TemplatedPolicies"];
    let count: usize = grants.iter().filter_map(|field| token[field].as_array()).map(Vec::len).sum();
    token["Policies"][0]["ID"] == AclPolicy::MANAGEMENT.to_string() && count == 1
}

fn is_repeatable(call: &Call) -> bool {
    call.method == Method::Get || routes::has_property(&call.path, Property::Repeatable)
}

fn timed_out() -> SendError {
    SendError::Lost("the request has timed out".to_owned())
}

fn success(call: &Call, reply: Reply) -> Result<Reply, ConsulError> {
    match reply.status {
        _ if reply.status == 403 || reply.header(FILTERED) == Some("true") => Err(ConsulError::Token),
        200 => Ok(reply),
        status => {
            Err(ConsulError::Status(status, call.path.clone(), String::from_utf8_lossy(&reply.body).trim().to_owned()))
        }
    }
}

/// Reads the token with this secret from Consul.
async fn find_token<H: Host>(host: &H, secret: &str) -> Option<Value> {
    let consul = Consul::of(host, host.view().store.bridge()?)?.for_client(Class::Read, Requester::default());
    let call = Call { token: secret.to_owned(), ..consul.call(Method::Get, "acl/token/self", &Value::Null) };
    let reply = with_timeout(host, COPY_TIMEOUT, consul.expect(&call, TIMEOUT)).await?.ok()?;
    serde_json::from_slice(&reply.body).ok()
}

/// Waits until the bridge has copied a token that so far only Consul knows. Returns whether it has arrived.
pub(crate) async fn await_token<H: Host>(host: &H, secret: &str) -> bool {
    let is_copied = |store: &Store| store.acl().token_by(&digest(secret)).is_some();
    find_token(host, secret).await.is_some() && await_store(host, COPY_TIMEOUT, is_copied).await
}

/// Whether Consul knows this secret as that of a management token.
pub(crate) async fn is_management_token<H: Host>(host: &H, secret: &str) -> bool {
    !secret.is_empty() && find_token(host, secret).await.is_some_and(|token| is_management(&token))
}
