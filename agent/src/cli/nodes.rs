//! Requests about nodes that several commands send.

use super::client::{self, Client, ClientError};
use lictor_catalog::Status;
use lictor_catalog::model::{NO_GOSSIP_META, SERF_HEALTH};
use lictor_client::bodies::catalog::Deregistration;
use lictor_client::{Request, rows};
use std::collections::BTreeSet;

/// The visible nodes whose agents have `disable_gossip`, in lower case.
pub(super) fn without_gossip(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    let (key, value) = NO_GOSSIP_META;
    // The read is stale, so that it also works without a leader.
    let query = [("node-meta", format!("{key}:{value}")), ("stale", String::new())];
    let nodes: Vec<rows::Node> = client.get("/v1/catalog/nodes", &query)?;
    Ok(nodes.iter().map(|node| node.name.to_lowercase()).collect())
}

/// Whether the catalog shows that the node's agent has `disable_gossip`.
pub(super) fn is_without_gossip(client: &Client, node: &str) -> bool {
    without_gossip(client).is_ok_and(|nodes| nodes.contains(&node.to_lowercase()))
}

/// Whether the addressed agent has `disable_gossip`, and so lists only itself and the servers as members.
pub(super) fn lacks_members(client: &Client) -> bool {
    // Such an agent refuses to list events. Unlike reading its settings, this test needs no permission.
    matches!(client.send_ok(Request::get("/v1/event/list")), Err(ClientError::Status { status: 400, .. }))
}

/// The status of the node's agent in the catalog, if it has one.
pub(super) fn agent_status(client: &Client, node: &str) -> Result<Option<Status>, ClientError> {
    let checks: Vec<rows::Check> = client.get(&format!("/v1/health/node/{}", client::escape(node)), &[])?;
    Ok(checks.iter().find(|check| &*check.id == SERF_HEALTH).map(|check| check.status))
}

pub(super) fn deregister(client: &Client, node: &str) -> Result<(), ClientError> {
    let body = Deregistration { node: node.to_owned(), ..Deregistration::default() };
    client.send_ok(Request::put("/v1/catalog/deregister").json(&body)).map(drop)
}
