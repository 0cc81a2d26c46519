//! Rows of other datacenters, and the failover of prepared queries, at a server.

use super::{discovery_token, federated, send};
use crate::authorize::{self, Filtered};
use crate::forward::recent_view;
use crate::host::{Host, Operation};
use bytes::Bytes;
use lictor_api::acl::Permissions;
use lictor_api::call::{Consistency, Read, Subject};
use lictor_api::http::wire::{self, Encoded};
use lictor_api::rpc;
use lictor_api::rpc::wan::{PartRequest, Request, WanError};
use lictor_catalog::model::Failover;
use lictor_catalog::{AllowAll, Execution, PreparedQuery, Query, Scope, Store, query};
use lictor_core::unserved::Unserved;
use lictor_core::view::{OUTDATED_AFTER, View};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for fetching rows of another datacenter. It is below the time for which DNS resolvers wait.
pub(crate) const PART_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a prepared query waits for the start of one datacenter's response before it tries the next.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Rows that a token may see, and the datacenter that they are from.
pub(crate) struct Part {
    pub(crate) datacenter: String,
    pub(crate) rows: Filtered<Store>,
    /// The age of the state that they were read from.
    pub(crate) age: Duration,
}

pub(crate) fn encode(part: Result<Part, WanError>) -> Bytes {
    let (age, datacenter, rows) = match part {
        Ok(Part { datacenter, rows, age }) => (age, Ok(datacenter), rows.encode(None)),
        Err(error) => (Duration::ZERO, Err(error), Bytes::new()),
    };
    rpc::encode_with_rows(&(age, datacenter), &rows)
}

pub(crate) fn decode(response: &[u8]) -> Result<Part, WanError> {
    let ((age, datacenter), rows): ((_, Result<String, WanError>), _) =
        rpc::decode_with_rows(response).map_err(|error| WanError::Failed(error.to_string()))?;
    Ok(Part { datacenter: datacenter?, rows: Filtered::received(rows), age })
}

/// The rows of a scope in any datacenter.
pub(crate) async fn part<H: Host>(host: &H, datacenter: &str, request: PartRequest) -> Result<Part, WanError> {
    if datacenter == host.facts().config.datacenter {
        return own_part(host, &request).await;
    }
    let token = request.token;
    let request = Request::Part(PartRequest { token: discovery_token(host, token.reveal()).into(), ..request });
    let response = send(host, datacenter, Operation::Read, || (request.clone(), PART_TIMEOUT)).await;
    let view = host.view();
    // A server that is starting has not learnt of other datacenters yet.
    if response == Err(WanError::Unknown) && !view.caught_up {
        return Err(Unserved::NotCaughtUp.into());
    }
    // Check the token here, or the caller would keep serving its cached rows for a token that was deleted.
    if matches!(response, Err(WanError::Unreachable { .. })) && view.caught_up && view.age(host.now()) < OUTDATED_AFTER
    {
        authorize::identify_locally(host, &view, token.reveal())
            .map_err(|error| WanError::Denied(error.to_string()))?;
    }
    decode(&response?)
}

/// A view that is at most `max_age` old, and its age. One older than an election is first confirmed, if possible.
async fn view_within<H: Host>(host: &H, max_age: Duration) -> Result<(Arc<View>, Duration), WanError> {
    let (view, age) = recent_view(host, max_age.min(OUTDATED_AFTER)).await?;
    if age > max_age { Err(Unserved::NoLeader.into()) } else { Ok((view, age)) }
}

/// The rows of a scope in this datacenter. For a prepared query that finds nothing, those of the datacenter it fails
/// over to.
pub(crate) async fn own_part<H: Host>(host: &H, request: &PartRequest) -> Result<Part, WanError> {
    let PartRequest { scope, token, max_age } = request;
    let token = token.reveal();
    let (view, age) = view_within(host, *max_age).await?;
    let permissions = authorize::permissions_for_scope(host, &view, scope, token)
        .map_err(|error| WanError::Denied(error.to_string()))?;

    let own = Part {
        datacenter: host.facts().config.datacenter.clone(),
        rows: Filtered::rows(&view.store, scope, &permissions),
        age,
    };

    let Scope::Prepared(name) = scope else { return Ok(own) };
    let execution = Execution { name: name.clone(), ..Execution::default() };
    let Some(query) = query::failover(&view.store, &execution, &permissions) else { return Ok(own) };
    let retains = finds_any(&view.store, &execution, &permissions);
    drop(view);

    match fail_over(host, &execution, query, retains, token, *max_age).await.0 {
        // The decision to fail over is as old as this state.
        Ok(found) => Ok(found.map_or(own, |part| Part { age: part.age.max(age), ..part })),
        Err(missing) if missing.is_empty() => Err(WanError::Denied("another datacenter refuses the token".to_owned())),
        Err(_) => Err(Unserved::Unreachable.into()),
    }
}

/// The response to a prepared query that finds no instance here and fails over, with the datacenters that may have one;
/// `None` for any other read.
pub(crate) async fn failover_response<H: Host>(
    host: &H,
    view: &View,
    read: &Read,
    token: &str,
) -> Option<(Encoded, Vec<String>)> {
    let Subject::Catalog(Query::Execute(execution)) = &read.subject else { return None };
    let query = query::failover(&view.store, execution, &read.may)?;
    let max_age = if read.consistency == Consistency::Stale { Duration::MAX } else { Duration::ZERO };
    let (found, failovers) =
        fail_over(host, execution, query, finds_any(&view.store, execution, &read.may), token, max_age).await;
    let (executed, datacenter) = match &found {
        Ok(Some(part)) => (query::execute(&part.rows, execution, &AllowAll)?, &part.datacenter),
        // As in Consul, `Failovers` counts the datacenters that did not respond.
        Ok(None) | Err(_) => (query::execute(&view.store, execution, &read.may)?, &host.facts().config.datacenter),
    };
    let response = wire::failed_over(&executed, datacenter, failovers, read.encoding.pretty);
    Some((response, found.err().unwrap_or_default()))
}

/// The datacenters to try, in order and each once. Unknown ones and peers are left out.
fn candidates(failover: &Failover, by_distance: &[String]) -> Vec<String> {
    let nearest = by_distance.iter().take(failover.nearest as usize);
    let targets = failover.targets.iter().filter(|target| target.peer.is_empty()).map(|target| &target.datacenter);
    let mut candidates = Vec::new();
    for name in nearest.chain(&failover.datacenters).chain(targets) {
        if by_distance.contains(name) && !candidates.contains(name) {
            candidates.push(name.clone());
        }
    }
    candidates
}

fn finds_any(store: &Store, execution: &Execution, permissions: &dyn lictor_catalog::Authorizer) -> bool {
    query::execute(store, execution, permissions).is_some_and(|found| !found.instances.is_empty())
}

/// Tries the failover datacenters in order, and returns the rows of the first with a healthy instance, and how many
/// were tried. Without any, it returns the first with a retained instance (one that is served although it fails),
/// unless this datacenter `retains` one. If there is no instance at all, the error lists the datacenters that have not
/// responded. It is empty if one has refused the token instead.
async fn fail_over<H: Host>(
    host: &H,
    execution: &Execution,
    mut query: PreparedQuery,
    retains: bool,
    token: &str,
    max_age: Duration,
) -> (Result<Option<Part>, Vec<String>>, u32) {
    let known = federated(host).map(|federation| federation.by_distance()).unwrap_or_default();
    let datacenters = candidates(&query.service.failover, &known);
    let named = query.service.failover.datacenters.clone();

    let own_token = std::mem::take(&mut query.token);
    let token = discovery_token(host, if own_token.is_empty() { token } else { &own_token }).into();
    query.service.connect |= execution.connect;
    let request = Request::Failover { name: execution.name.clone(), query: Box::new(query), token, max_age };

    let mut tried = 0;
    let mut fallback = None;
    let mut missing = Vec::new();
    let mut is_denied = false;
    if super::is_unjoined(host) {
        missing
            .extend(named.into_iter().chain([host.facts().config.primary_datacenter.clone()]).collect::<BTreeSet<_>>());
    }

    for datacenter in datacenters {
        tried += 1;
        let deadline = host.now() + FAILOVER_TIMEOUT;
        let response = send(host, &datacenter, Operation::Read, || (request.clone(), deadline.since(host.now()))).await;
        let part = match response.and_then(|response| decode(&response)) {
            Ok(part) => part,
            Err(WanError::Denied(_)) => {
                is_denied = true;
                continue;
            }
            Err(_) => {
                missing.push(datacenter);
                continue;
            }
        };

        if query::finds_healthy(&part.rows, execution, &AllowAll) {
            return (Ok(Some(part)), tried);
        }
        if fallback.is_none() && !retains && finds_any(&part.rows, execution, &AllowAll) {
            fallback = Some(part);
        }
    }

    let has_failed = (is_denied || !missing.is_empty()) && !retains && fallback.is_none();
    (if has_failed { Err(missing) } else { Ok(fallback) }, tried)
}

/// The instances that another datacenter's prepared query selects here.
pub(crate) async fn serve_failover<H: Host>(
    host: &H,
    name: &str,
    query: PreparedQuery,
    token: &str,
    max_age: Duration,
) -> Result<Part, WanError> {
    let (view, age) = view_within(host, max_age).await?;
    let caller =
        authorize::identify_locally(host, &view, token).map_err(|error| WanError::Denied(error.to_string()))?;
    let permissions: &Permissions = &caller.may;
    let rows = Filtered::part(view.store.part_for_query(name, query), permissions);
    Ok(Part { datacenter: host.facts().config.datacenter.clone(), rows, age })
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::model::FailoverTarget;

    #[test]
    fn the_nearest_come_before_the_named_and_each_is_tried_once() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let known = names(&["near", "middle", "far"]);
        let failover = Failover { nearest: 1, datacenters: names(&["unknown", "far", "near"]), targets: Vec::new() };
        assert_eq!(candidates(&failover, &known), ["near", "far"]);
        let target = |peer: &str, datacenter: &str| FailoverTarget { peer: peer.into(), datacenter: datacenter.into() };
        let targets = vec![target("peer", "near"), target("", "middle")];
        assert_eq!(candidates(&Failover { targets, ..Failover::default() }, &known), ["middle"]);
    }
}
