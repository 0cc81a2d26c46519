//! Finds what has been written to Consul since the move has finished, deletions included.

use super::Context;
use super::finish::names;
use super::mirror::{read_catalog, read_members};
use super::plan::ClusterState;
use lictor_api::call::Method;
use lictor_catalog::bridge::MIRROR;
use lictor_catalog::model::{SERF_HEALTH, folded};
use lictor_catalog::{Check, Index, Node};
use lictor_dispatch::bridge::consul::{ConsulError, TIMEOUT};
use lictor_dispatch::host::Host;
use serde_json::Value;
use std::collections::BTreeSet;

/// Lists whose index rises with each write to their table, and only then. All config entries have one table.
const LISTS: [(&str, &str); 5] = [
    ("keys", "kv/?keys&separator=/"),
    ("sessions", "session/list"),
    ("prepared queries", "query"),
    ("config entries or intentions", "config/service-defaults"),
    ("config entries or intentions", "connect/intentions"),
];
const ACL_LISTS: [(&str, &str); 4] = [
    ("policies", "acl/policies"),
    ("roles", "acl/roles"),
    ("auth methods", "acl/auth-methods"),
    ("binding rules", "acl/binding-rules"),
];
/// Maximum assumed difference between the clocks of the two clusters.
const CLOCK_SKEW_MS: u64 = 5 * 60 * 1000;

/// Describes what was written to Consul after `index`, its index at the time of the import.
pub(super) async fn find<H: Host>(
    context: &Context<'_, H>,
    lictor: &ClusterState,
    index: Index,
) -> Result<Vec<String>, ConsulError> {
    let consul = ClusterState { members: read_members(context).await?, ..read_catalog(context, 0).await?.0 };
    let mut written = changed_tables(context, index).await?;
    if context.host.resolver().enabled() && has_changed_tokens(context, lictor, index).await? {
        written.push("tokens".to_owned());
    }

    let (rows, _) = context.consul.list("catalog/nodes", 0).await?;
    let changed = rows.iter().filter(|row| is_later(&row["ModifyIndex"], index)).filter_map(|row| row["Node"].as_str());
    // Ignore the node rows of gossip members, which Consul's leader writes by itself.
    let mut nodes: BTreeSet<_> = changed.filter(|name| !consul.members.contains_key(&*folded(name))).collect();
    nodes.extend(consul.store.nodes().filter(|node| has_new_rows(node, &consul, index)).map(|node| &*node.name));
    // When the move finished. A new token raises the bridge's index, and a restore raises the restore index.
    let finished = context.bridge.index().min(lictor.store.restore_index());
    nodes.extend(
        lictor.store.nodes().filter(|node| has_lost_rows(node, &consul, lictor, finished)).map(|node| &*node.name),
    );
    written.extend((!nodes.is_empty()).then(|| format!("the catalog ({})", names(&nodes))));

    let agents: BTreeSet<_> = consul
        .members
        .values()
        .filter(|member| member.is_alive && !member.is_server)
        .map(|member| member.name.as_str())
        .collect();

    let written = (!written.is_empty())
        .then(|| format!("Consul has writes that lictor lacks, after the move has finished: {}", written.join(", ")));
    let agents = (!agents.is_empty())
        .then(|| format!("client agents have returned to Consul after the move has finished: {}", names(&agents)));
    Ok(written.into_iter().chain(agents).collect())
}

fn is_later(field: &Value, index: Index) -> bool {
    field.as_u64() > Some(index.0)
}

async fn changed_tables<H: Host>(context: &Context<'_, H>, index: Index) -> Result<Vec<String>, ConsulError> {
    let consul = &context.consul;
    // `None` if the mesh is disabled.
    let read = async |target: &str| {
        let reply = consul.send(&consul.call(Method::Get, target, &Value::Null), TIMEOUT).await?;
        let text = String::from_utf8_lossy(&reply.body);
        match reply.status {
            200 | 404 => Ok(Some(reply)),
            _ if text.contains("Connect must be enabled") => Ok(None),
            status => Err(ConsulError::Status(status, target.to_owned(), text.into_owned())),
        }
    };

    let mut names = Vec::new();
    let acl_lists: &[(&str, &str)] = if context.host.resolver().enabled() { &ACL_LISTS } else { &[] };
    for (name, target) in LISTS.iter().chain(acl_lists) {
        let Some(reply) = read(target).await? else { continue };
        if reply.index().ok_or_else(|| ConsulError::Malformed((*target).to_owned()))? > index.0 {
            names.push(*name);
        }
    }
    names.dedup();

    let roots: Value =
        read("connect/ca/roots").await?.and_then(|reply| serde_json::from_slice(&reply.body).ok()).unwrap_or_default();
    if roots["Roots"].as_array().into_iter().flatten().any(|root| is_later(&root["CreateIndex"], index)) {
        names.push("the CA");
    }
    if is_later(&consul.get("operator/autopilot/configuration", 0).await?.0["ModifyIndex"], index) {
        names.push("the autopilot settings");
    }

    Ok(names.into_iter().map(str::to_owned).collect())
}

/// Whether tokens in Consul were written or deleted after `index`. The list's index is no use: expiry raises it too.
async fn has_changed_tokens<H: Host>(
    context: &Context<'_, H>,
    lictor: &ClusterState,
    index: Index,
) -> Result<bool, ConsulError> {
    let (rows, _) = context.consul.list("acl/tokens", 0).await?;
    let listed: BTreeSet<uuid::Uuid> = rows.iter().filter_map(|row| row["AccessorID"].as_str()?.parse().ok()).collect();
    let soon_ms = context.host.unix_ms() + CLOCK_SKEW_MS;
    let mut imported = lictor.store.acl().tokens().filter(|token| token.create_index <= index);
    Ok(rows.iter().any(|row| is_later(&row["ModifyIndex"], index))
        || imported.any(|token| !listed.contains(&token.accessor) && token.expires_ms.is_none_or(|end| end > soon_ms)))
}

/// Whether a service or check on a node of Consul was written after `index`.
fn has_new_rows(node: &Node, consul: &ClusterState, index: Index) -> bool {
    let name = &node.name;
    // Count only the creation of a check that an agent runs, since the agent keeps writing its results.
    let has_agent = consul.members.contains_key(&name.folded());
    let written =
        |check: &Check| if has_agent && check.kind != "ttl" { check.create_index } else { check.modify_index };
    consul.store.services_of(name).any(|service| service.modify_index > index)
        || consul.store.checks_of(name).any(|check| !is_liveness(check) && written(check) > index)
}

/// Whether Consul lacks a row that lictor has adopted from it, at or before `finished`.
fn has_lost_rows(node: &Node, consul: &ClusterState, lictor: &ClusterState, finished: Index) -> bool {
    let name = &node.name;
    if node.create_index > finished || lictor.members.contains_key(&name.folded()) {
        return false;
    }
    match consul.store.node(name) {
        // A missing node counts only if it is external: an agent's node is removed when the agent leaves.
        None => lictor.store.check(name, SERF_HEALTH).is_none(),
        Some(node) if node.is_mirror() || consul.unreadable.contains_key(&name.folded()) => false,
        Some(_) => {
            let mut services = lictor.store.services_of(name).filter(|service| service.create_index <= finished);
            let mut checks = lictor.store.checks_of(name).filter(|check| check.create_index <= finished);
            services.any(|service| consul.store.service(name, &service.id).is_none())
                || checks.any(|check| !is_liveness(check) && consul.store.check(name, &check.id).is_none())
        }
    }
}

/// Whether a cluster or the bridge writes this check by itself.
fn is_liveness(check: &Check) -> bool {
    matches!(check.id.as_str(), SERF_HEALTH | MIRROR) || check.is_verdict()
}
