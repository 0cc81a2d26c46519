//! The bridge's work after a move from Consul has finished or was stopped.

use super::diff::{Rows, mirror_mark_removals, removal};
use super::finish::{RENEWAL_INTERVAL, renew_sessions};
use super::mirror::{execute, read_catalog, read_lictor, read_members};
use super::plan::{Action, Cluster, ClusterState};
use super::{BridgeError, Context, later_use};
use futures_util::future::join;
use lictor_catalog::bridge::{BridgeCommand, MIRROR, Phase};
use lictor_catalog::{Command, Index, Node};
use lictor_dispatch::bridge::consul::ConsulError;
use lictor_dispatch::host::{Host, sleep};

/// Reports what is still written to Consul after `index`.
pub(super) async fn watch<H: Host>(context: &Context<'_, H>, index: Index) -> Result<(), BridgeError> {
    adopt(context).await?;
    let lictor = read_lictor(context).await?;
    let (found, _) = join(later_use::find(context, &lictor, index), renew_sessions(context, index)).await;
    match found {
        // Not a problem: the operator is expected to stop Consul after the move.
        Err(ConsulError::Unreachable(_) | ConsulError::Status(500, ..)) => {}
        found => context.report("later use", found.map_err(Into::into)),
    }
    sleep(context.host, RENEWAL_INTERVAL).await;
    Ok(())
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
    write_to_mirrors(context, Cluster::Lictor, &side, writes).await
}

/// Removes the mirrors, and then forgets the credentials.
pub(super) async fn stop<H: Host>(context: &Context<'_, H>) -> Result<(), BridgeError> {
    let phase = context.bridge.phase();
    match phase {
        Phase::Closed => adopt(context).await?,
        _ => write_to_mirrors(context, Cluster::Lictor, &read_lictor(context).await?, removal).await?,
    }
    let in_consul = async {
        let side = ClusterState { members: read_members(context).await?, ..read_catalog(context, 0).await?.0 };
        write_to_mirrors(context, Cluster::Consul, &side, removal).await
    };
    // Continue after a failure in Consul, which may be gone for good.
    if let Err(error) = in_consul.await {
        tracing::warn!("the mirrors in Consul were not removed: {error}");
        context.state.findings().last_error =
            (phase == Phase::Stopped).then(|| format!("the mirrors in Consul were not removed: {error}"));
    } else {
        context.state.findings().last_error = None;
    }
    context.write_in_phase(BridgeCommand::Set(phase, String::new().into())).await
}

/// Applies `writes` to each mirrored node. A node that a live member has taken over only stops being a mirror.
async fn write_to_mirrors<H: Host>(
    context: &Context<'_, H>,
    cluster: Cluster,
    side: &ClusterState,
    writes: impl Fn(&Node) -> Vec<Command>,
) -> Result<(), BridgeError> {
    let action = |node: &Node| {
        let name = node.name.folded();
        let writes = match side.has_live_member(&name) {
            true => mirror_mark_removals(&side.store, node),
            false if node.is_mirror() => writes(node),
            false => Vec::new(),
        };
        (!writes.is_empty()).then_some((cluster, name, Action::Write(writes)))
    };
    let actions = side.store.nodes().filter_map(|node| action(node)).collect();
    execute(context, actions).await.1.pop().map_or(Ok(()), |error| Err(BridgeError::Blocked(error)))
}
