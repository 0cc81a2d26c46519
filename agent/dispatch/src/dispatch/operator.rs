//! An operator's requests in which every server takes part: the search of the audit logs, and the test of
//! notifications. Each server checks the token itself. Neither request needs a leader.

use crate::authorize::{AccessError, require_write};
use crate::forward::RequestContext;
use crate::host::Host;
use crate::notify;
use crate::servers::{Link, Traffic, Urgency};
use futures_util::future::{join, join_all};
use lictor_api::call::Reply;
use lictor_api::http::audit::{Findings, Report, Search, SearchError};
use lictor_api::http::operator::NotificationTest;
use lictor_api::http::{self, wire};
use lictor_api::rpc::operator::{AuditRequest, NotificationTestRequest, TestedBlock};
use lictor_api::rpc::request::Request;
use lictor_api::rpc::transport::RpcError;
use lictor_catalog::acl::Resource;
use std::collections::BTreeMap;
use std::time::Duration;

const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a test: that of one delivery, and of the request between the servers.
const TEST_TIMEOUT: Duration = notify::state::DELIVERY_TIMEOUT.saturating_add(Duration::from_secs(3));

/// The result of each server, by its name.
type Results<T> = Vec<(String, Result<T, RpcError>)>;

/// Searches the audit logs of all servers.
pub(super) async fn search_all<H: Host>(host: &H, request: &RequestContext<'_>) -> Reply {
    let query = match Search::of(request.call) {
        Ok(search) => AuditRequest(request.secret.clone().into(), search),
        Err(refusal) => return refusal,
    };
    let results = ask_all(host, &query, search(host, &query), SEARCH_TIMEOUT).await;
    let results = results
        .into_iter()
        .map(|(node, result)| (node, result.unwrap_or_else(|error| Err(SearchError::Request(error.to_string())))));
    let mut report = Report::of(&query.1, results.collect(), host.unix_ms());
    let config = &host.facts().config;
    if config.primary_datacenter != config.datacenter {
        report.primary.clone_from(&config.primary_datacenter);
    }
    Reply::json(wire::shown(&report, http::pretty(host.facts(), request.call)))
}

/// Searches this server's audit log.
pub(crate) async fn search<H: Host>(
    host: &H,
    AuditRequest(token, search): &AuditRequest,
) -> Result<Result<Findings, SearchError>, AccessError> {
    require_write(host, &host.view(), token.reveal(), Resource::Acl, "")?;
    Ok(host.search_audit_log(search.clone()).await)
}

/// Tests the `notify` blocks of all servers.
pub(super) async fn test_all<H: Host>(host: &H, request: &RequestContext<'_>) -> Reply {
    let query = NotificationTestRequest(request.secret.clone().into());
    let results = ask_all(host, &query, test(host, &query), TEST_TIMEOUT).await;
    Reply::json(wire::shown(&compare(&results), http::pretty(host.facts(), request.call)))
}

/// Tests this server's `notify` blocks.
pub(crate) async fn test<H: Host>(
    host: &H,
    NotificationTestRequest(token): &NotificationTestRequest,
) -> Result<Vec<TestedBlock>, AccessError> {
    require_write(host, &host.view(), token.reveal(), Resource::Operator, "")?;
    Ok(notify::test(host).await)
}

/// One row for each server and each block that any server has.
fn compare(results: &Results<Vec<TestedBlock>>) -> Vec<NotificationTest> {
    let mut first_seen = BTreeMap::new();
    for (node, result) in results {
        for block in result.iter().flatten() {
            first_seen.entry(&block.name).or_insert((node, block.checksum));
        }
    }

    let mut rows = Vec::new();
    for (node, result) in results {
        let row = |block: &str, error| NotificationTest { node: node.clone(), block: block.to_owned(), error };
        match result {
            Err(error) => rows.push(row("", error.to_string())),
            Ok(_) if first_seen.is_empty() => rows.push(row("", "the server has no notify block".to_owned())),
            Ok(blocks) => rows.extend(first_seen.iter().map(|(name, (other, checksum))| {
                let error = match blocks.iter().find(|block| block.name == **name) {
                    None => format!("the server lacks this block of {other}: add it, and reload"),
                    Some(TestedBlock { failure: Some(failure), .. }) => failure.clone(),
                    Some(block) if block.checksum != *checksum => format!("the block differs from that of {other}"),
                    Some(_) => String::new(),
                };
                row(name, error)
            })),
        }
    }
    rows
}

/// Sends a request to all other servers at once. `own` is this server's part.
async fn ask_all<H: Host, R: Request>(
    host: &H,
    request: &R,
    own: impl Future<Output = Result<R::Response, AccessError>>,
    timeout: Duration,
) -> Results<R::Response> {
    let servers = host.view().servers.clone();
    let others = servers.iter().filter(|server| server.id != host.facts().node_id).map(|server| async move {
        let result = match server.address.parse() {
            Ok(address) => Link::to(host, address, Traffic::Bulk, Urgency::Caller).send(request, timeout).await,
            Err(_) => Err(RpcError::NotSent),
        };
        (server.label(), result)
    });

    let (own, mut results) = join(own, join_all(others)).await;
    results.push((host.facts().node_name.to_string(), own.map_err(|error| RpcError::Denied(error.to_string()))));
    results.sort_by(|(first, _), (second, _)| first.cmp(second));
    results
}
