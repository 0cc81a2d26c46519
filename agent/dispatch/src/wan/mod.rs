//! Requests to and from other datacenters.
//!
//! Only servers talk across datacenters; a client agent forwards to its own servers as always. The server there handles
//! a request as if its own client had made it, so it holds the request during an election, and authorizes it by its own
//! rules. [`Federation`] knows the servers.
//!
//! A second gossip pool finds them (`agent/core/src/wan.rs`), and `probes` decides whether they respond. Connections
//! between datacenters cannot carry consensus, and pace large bodies.
//!
//! A secondary's leader polls the primary for the shared rows (`replication`), and its store refuses other writes to
//! them. The primary polls the progress of its `secondaries`.

mod calls;
pub mod probes;
pub mod replication;
pub(crate) mod rows;
pub mod secondaries;
pub(crate) mod shared;
pub mod state;

pub use calls::*;

use crate::authorize::TokenPurpose;
use crate::host::{Host, Operation, sleep, unless};
use crate::wan::state::Federation;
use bytes::Bytes;
use lictor_api::acl::digest;
use lictor_api::rpc::request::EncodedRequest;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcRequest};
use lictor_api::rpc::wan::{REQUEST, ROWS, Request, WanError};
use lictor_api::rpc::{self, Failed};
use lictor_catalog::Store;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::time::Duration;

/// What this server knows about other datacenters, if it knows any.
pub(crate) fn federated<H: Host>(host: &H) -> Option<&Federation> {
    let federation = host.state().federation();
    federation.has_others().then_some(federation)
}

/// Whether this server is configured as a secondary and means to reach its primary. Earlier releases ignored
/// `primary_datacenter`, so that setting alone does not make one.
pub(crate) fn expects_primary<H: Host>(host: &H) -> bool {
    let config = &host.facts().config;
    let federation = host.state().federation();
    config.primary_datacenter != config.datacenter
        && (federation.joins() || federation.knows(&config.primary_datacenter))
}

/// Whether this server knows no other datacenter, although there should be one.
pub(crate) fn is_unjoined<H: Host>(host: &H) -> bool {
    (federated(host).is_none() && expects_primary(host)) || host.state().federation().has_lost_peers()
}

/// Whether this datacenter leaves writes of ACLs and config entries to its primary. One that has such rows of its own
/// keeps writing them until replication starts.
pub(crate) fn is_secondary<H: Host>(host: &H, store: &Store) -> bool {
    store.replication().is_some() || (expects_primary(host) && !store.has_shared_rows())
}

/// The secret to send to another datacenter. A token that is valid only here is withheld, so the request is anonymous.
pub fn outgoing_token<H: Host>(host: &H, secret: &str) -> String {
    let resolver = host.resolver();
    let is_recovery = resolver.enabled() && matches!(resolver.without_catalog(secret), Ok(Some(_)));
    let is_local = host.view().store.acl().token_by(&digest(secret)).is_some_and(|token| token.local);
    if is_recovery || is_local { String::new() } else { secret.to_owned() }
}

/// As [`outgoing_token`], for a look-up. An invited agent's tokens for DNS and for its services are local, and are replaced by
/// the servers' DNS token, which other datacenters know. Not for other requests, whose responses could reveal its secret.
fn discovery_token<H: Host>(host: &H, secret: &str) -> String {
    let view = host.view();
    let shared = host.resolver().tokens().dns;
    let find = |secret: &str| view.store.acl().token_by(&digest(secret));
    let is_replaced = find(secret).zip(find(shared.reveal())).is_some_and(|(token, original)| {
        let is_from_enrolment =
            token.local && matches!(TokenPurpose::of(token), Some(TokenPurpose::Dns | TokenPurpose::Service));
        // Do not replace a token that an operator has edited, perhaps to reduce its permissions.
        let is_unedited = token.create_index == token.modify_index || token.grants == original.grants;
        is_from_enrolment && is_unedited && !token.has_expired(host.unix_ms())
    });
    outgoing_token(host, if is_replaced { shared.reveal() } else { secret })
}

/// Sends a request to one server of another datacenter.
pub(crate) async fn send_to<H: Host>(
    host: &H,
    server: SocketAddr,
    EncodedRequest(path, body): EncodedRequest,
    timeout: Duration,
) -> Result<Bytes, Failed> {
    let to = ConnectionKey { server, kind: ConnectionKind::Remote };
    Ok(host.exchange(RpcRequest { to, path, body, timeout }).await?.body?)
}

/// The output of `future`, or `None` as soon as this server of another datacenter is silent.
pub async fn unless_silent<H: Host, T>(host: &H, server: SocketAddr, future: impl Future<Output = T>) -> Option<T> {
    let silence = async {
        while let silent_at = host.state().federation().silent_at(server)
            && host.now() < silent_at
        {
            sleep(host, silent_at.since(host.now())).await;
        }
    };
    unless(silence, future).await
}

/// Sends a request to the servers of a datacenter until one responds. `request` makes it for each attempt, with its
/// timeout.
async fn send<H: Host>(
    host: &H,
    datacenter: &str,
    operation: Operation,
    request: impl Fn() -> (Request, Duration),
) -> Result<Bytes, WanError> {
    let federation = host.state().federation();
    let mut tried = Vec::new();
    // The list is read again each time: when a whole datacenter freezes, its other servers are silent by now.
    while let Some(server) =
        federation.servers(datacenter, host.now())?.into_iter().find(|server| !tried.contains(server))
    {
        tried.push(server);
        let (request, timeout) = request();
        if timeout.is_zero() {
            break;
        }
        let path = if matches!(request, Request::Part(_) | Request::Failover { .. }) { ROWS } else { REQUEST };
        let sent = send_to(host, server, EncodedRequest(path, rpc::encode(&request)), timeout);
        drop(request);
        match unless_silent(host, server, sent).await {
            Some(Ok(response)) => return Ok(response),
            None | Some(Err(Failed::Lost)) if operation == Operation::Write => {
                return Err(WanError::Lost(datacenter.to_owned()));
            }
            None | Some(Err(_)) => {}
        }
    }
    Err(federation.unreachable(datacenter))
}

/// As [`send`], for a request that may be repeated and whose response is a `Result`.
pub(crate) async fn request<H: Host, T: DeserializeOwned>(
    host: &H,
    datacenter: &str,
    request: Request,
    timeout: Duration,
) -> Result<T, WanError> {
    let response = send(host, datacenter, Operation::Read, || (request.clone(), timeout)).await?;
    rpc::decode(&response).map_err(|error| WanError::Failed(error.to_string()))?
}
