//! A client of the Consul cluster that this one is moving from.

use crate::acl::digest;
use crate::call::{Call, Method, Params, Reply};
use crate::host::{Host, await_store, sleep, unless};
use crate::http::acl::FILTERED;
use crate::http::bridge::Connection;
use crate::state::bridge::{BridgeState, SendError};
use lictor_catalog::Store;
use lictor_catalog::bridge::Bridge;
use lictor_catalog::model::AclPolicy;
use serde_json::Value;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Longer than Consul holds a request during an election.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a blocking query of the bridge waits.
const WAIT: Duration = Duration::from_secs(30);
/// How long a request waits for the copy of a new row.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum ConsulError {
    #[error("Consul does not respond: {0}")]
    Unreachable(#[from] SendError),
    #[error("Consul responds with {0} to {1}: {2:.300}")]
    Status(u16, String, String),
    #[error("Consul's response to {0} is not understood")]
    Malformed(String),
    #[error(
        "the bridge's token may not see everything: it must exist in Consul, and have only the policy global-management"
    )]
    Token,
    #[error("ACLs must be enabled in both clusters, or in neither")]
    Acls,
    #[error("Consul's index has fallen, so it has lost its data or is another cluster")]
    Replaced,
}

pub struct Consul<'a, H> {
    host: &'a H,
    state: &'a BridgeState,
    connection: Connection,
}

impl<'a, H: Host> Consul<'a, H> {
    pub(crate) fn new(host: &'a H, connection: Connection) -> Option<Self> {
        Some(Self { host, state: host.state()?.bridge()?, connection })
    }

    /// `None` once the bridge has stopped.
    pub fn of(host: &'a H, bridge: &Bridge) -> Option<Self> {
        Self::new(host, serde_json::from_str(bridge.connection().reveal()).ok()?)
    }

    /// Tries each address, unless a write may have arrived.
    ///
    /// # Errors
    /// That of the last attempt.
    pub async fn send(&self, call: &Call, timeout: Duration) -> Result<Reply, SendError> {
        let (addresses, first) = (&self.connection.addresses, self.state.turn.load(Relaxed));
        let mut error = SendError::NotSent("it has no address".to_owned());
        for turn in first..first + addresses.len() {
            let sent = self.state.transport.send(&self.connection, &addresses[turn % addresses.len()], call);
            let result = unless(sleep(self.host, timeout), sent).await;
            // A server without a leader responds, but is of no use.
            if !matches!(&result, Some(Ok(reply)) if reply.status != 500 || !reply.body.ends_with(b"No cluster leader"))
            {
                self.state.turn.fetch_max(turn + 1, Relaxed);
            }
            match result.ok_or_else(|| SendError::Lost("the request has timed out".to_owned()))? {
                Err(cause) if matches!(cause, SendError::NotSent(_)) || call.method == Method::Get => error = cause,
                result => return result,
            }
        }
        Err(error)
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

    /// As [`Self::send`].
    ///
    /// # Errors
    /// Also if the response is no success, or is filtered.
    pub async fn expect(&self, call: &Call, timeout: Duration) -> Result<Reply, ConsulError> {
        let reply = self.send(call, timeout).await?;
        match reply.status {
            _ if reply.status == 403 || reply.header(FILTERED) == Some("true") => Err(ConsulError::Token),
            200 => Ok(reply),
            status => Err(ConsulError::Status(
                status,
                call.path.clone(),
                String::from_utf8_lossy(&reply.body).trim().to_owned(),
            )),
        }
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
        let (mut call, mut timeout) = (self.call(Method::Get, target, &Value::Null), TIMEOUT);
        call.params.push("consistent", "");
        if index > 0 {
            call.params.push("index", index.to_string());
            call.params.push("wait", format!("{}s", WAIT.as_secs()));
            timeout += WAIT;
        }
        let reply = self.expect(&call, timeout).await?;
        let value = self.compute(|| serde_json::from_slice(&reply.body)).or(Err(ConsulError::Malformed(call.path)))?;
        Ok((value, reply.index().unwrap_or(0)))
    }

    /// As [`Self::get`], for a list that is certainly complete. Before 1.11, Consul filters without saying so.
    ///
    /// # Errors
    /// Also if the token is narrow, or has changed meanwhile.
    pub async fn list(&self, target: &str, index: u64) -> Result<(Vec<Value>, u64), ConsulError> {
        let before = self.verify_access().await?;
        let (rows, index) = self.get(target, index).await?;
        match rows {
            _ if self.verify_access().await? != before => Err(ConsulError::Token),
            Value::Array(rows) => Ok((rows, index)),
            Value::Null => Ok((Vec::new(), index)),
            _ => Err(ConsulError::Malformed(target.to_owned())),
        }
    }

    /// An index that does not fall while Consul keeps its data.
    pub(crate) async fn index(&self) -> Result<u64, ConsulError> {
        Ok(self.get("health/state/warning", 0).await?.1)
    }

    /// Checks that this is the same Consul, and that all of it is visible. Returns the version of the token.
    pub(crate) async fn verify_access(&self) -> Result<Option<u64>, ConsulError> {
        let token = match (self.get("acl/token/self", 0).await, self.host.speakers().enabled()) {
            (Err(ConsulError::Status(401, ..)), false) if self.index().await? < self.connection.index => {
                return Err(ConsulError::Replaced);
            }
            (Err(ConsulError::Status(401, ..)), false) => return Ok(None),
            (Err(ConsulError::Status(401, ..)), true) | (Ok(_) | Err(ConsulError::Token), false) => {
                return Err(ConsulError::Acls);
            }
            (result, _) => result?.0,
        };
        let is_management = token["Policies"][0]["ID"] == AclPolicy::MANAGEMENT.to_string();
        // Any other rule can be more specific, and take permissions away.
        let grants = ["Policies", "Roles", "ServiceIdentities", "NodeIdentities", "TemplatedPolicies"];
        let count: usize = grants.iter().filter_map(|field| token[field].as_array()).map(Vec::len).sum();
        if is_management && count == 1 { Ok(token["ModifyIndex"].as_u64()) } else { Err(ConsulError::Token) }
    }

    /// Runs long work without delaying other tasks.
    pub fn compute<T>(&self, mut work: impl FnMut() -> T) -> T {
        let mut result = None;
        self.state.transport.compute(&mut || result = Some(work()));
        result.unwrap_or_else(work)
    }
}

/// Waits for the copy of a token that only Consul knows yet. Returns whether it has arrived.
pub(crate) async fn await_token<H: Host>(host: &H, secret: &str) -> bool {
    let Some(consul) = host.view().store.bridge().and_then(|bridge| Consul::of(host, bridge)) else { return false };
    let call = Call { token: secret.to_owned(), ..consul.call(Method::Get, "acl/token/self", &Value::Null) };
    let is_copied = |store: &Store| store.acl().token_by(&digest(secret)).is_some();
    let response = unless(sleep(host, COPY_TIMEOUT), consul.expect(&call, TIMEOUT)).await;
    matches!(response, Some(Ok(_))) && await_store(host, COPY_TIMEOUT, is_copied).await
}
