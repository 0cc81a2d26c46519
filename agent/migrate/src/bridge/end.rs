//! What follows a finished or a stopped move.

use super::copy::List;
use super::diff::Rows;
use super::finish::{RENEWAL_INTERVAL, names, renew_sessions};
use super::mirror::{execute, read_catalog, read_lictor, read_members};
use super::plan::{Action, Cluster, ClusterState};
use super::{BridgeError, Context, LOG};
use futures_util::future::join;
use lictor_api::call::Method;
use lictor_api::forward::consul::{ConsulError, TIMEOUT};
use lictor_api::host::{Host, sleep};
use lictor_catalog::bridge::{BridgeCommand, MIRROR, Phase};
use lictor_catalog::{Command, Deregister, Index, Node};
use serde_json::Value;
use std::collections::BTreeSet;

/// Reports what is still written to Consul after `index`.
pub(super) async fn watch<H: Host>(context: &Context<'_, H>, index: Index) -> Result<(), BridgeError> {
    adopt(context).await?;
    let (found, _) = join(later_use(context, index), renew_sessions(context, index)).await;
    match found {
        // The operator is expected to stop Consul.
        Err(ConsulError::Unreachable(_)) => {}
        found => context.report("later use", found.map_err(Into::into)),
    }
    sleep(context.host, RENEWAL_INTERVAL).await;
    Ok(())
}

async fn later_use<H: Host>(context: &Context<'_, H>, index: Index) -> Result<Vec<String>, ConsulError> {
    let consul = &context.consul;
    let mut written = Vec::new();
    let members = read_members(context).await?;
    for (name, target) in [("keys", "kv/?keys&separator=/"), ("sessions", "session/list")] {
        let reply = consul.send(&consul.call(Method::Get, target, &Value::Null), TIMEOUT).await?;
        let last = reply.index().ok_or_else(|| ConsulError::Malformed(target.to_owned()))?;
        if last > index.0 {
            written.push(name.to_owned());
        }
    }
    // Judged by their rows and not by the list's index, which also rises when tokens expire.
    for list in List::all(context.host) {
        let mut rows = list.read(context, 0).await?.into_iter().flat_map(|(_, rows, _)| rows);
        if rows.any(|row| row["ModifyIndex"].as_u64() > Some(index.0)) {
            written.push(list.path());
        }
    }
    let agents: BTreeSet<_> =
        members.values().filter(|one| one.is_alive && !one.is_server).map(|one| one.name.as_str()).collect();
    let written = (!written.is_empty())
        .then(|| format!("Consul has writes that lictor lacks, after the move has finished: {}", written.join(", ")));
    let agents = (!agents.is_empty())
        .then(|| format!("client agents have returned to Consul after the move has finished: {}", names(&agents)));
    Ok(written.into_iter().chain(agents).collect())
}

/// Makes external nodes this cluster's own. The node of a Consul agent is removed, or turns critical if it has services.
async fn adopt<H: Host>(context: &Context<'_, H>) -> Result<(), BridgeError> {
    let side = read_lictor(context).await?;
    let store = &side.store;
    let writes = |node: &Node| match store.check(&node.name, MIRROR).is_some()
        && store.services_of(&node.name).next().is_none()
    {
        true => removal(node),
        false => Rows::adopted(store, node).writes(store, Cluster::Lictor),
    };
    for_mirrors(context, Cluster::Lictor, &side, writes).await
}

/// Removes the mirrors, and then forgets the credentials.
pub(super) async fn stop<H: Host>(context: &Context<'_, H>) -> Result<(), BridgeError> {
    let phase = context.bridge.phase();
    match phase {
        Phase::Closed => adopt(context).await?,
        _ => for_mirrors(context, Cluster::Lictor, &read_lictor(context).await?, removal).await?,
    }
    let in_consul = async {
        let side = ClusterState { members: read_members(context).await?, ..read_catalog(context, 0).await?.0 };
        for_mirrors(context, Cluster::Consul, &side, removal).await
    };
    // Consul may be gone for good.
    if let Err(error) = in_consul.await {
        tracing::warn!(target: LOG, "the mirrors in Consul were not removed: {error}");
        context.state.findings().last_error =
            (phase == Phase::Stopped).then(|| format!("the mirrors in Consul were not removed: {error}"));
    } else {
        context.state.findings().last_error = None;
    }
    context.write_in_phase(BridgeCommand::Set(phase, String::new().into())).await
}

fn removal(node: &Node) -> Vec<Command> {
    vec![Command::Deregister(Deregister::Node(node.name.clone()))]
}

/// Applies `writes` to each mirror, except those of live members: an agent that has just moved takes its node over by
/// itself.
async fn for_mirrors<H: Host>(
    context: &Context<'_, H>,
    cluster: Cluster,
    side: &ClusterState,
    writes: impl Fn(&Node) -> Vec<Command>,
) -> Result<(), BridgeError> {
    let mirrors = side.store.nodes().filter(|node| node.is_mirror() && !side.has_live_member(&node.name.folded()));
    let actions = mirrors.map(|node| (cluster, node.name.folded(), Action::Write(writes(node)))).collect();
    execute(context, actions).await.1.pop().map_or(Ok(()), |error| Err(BridgeError::Blocked(error)))
}
