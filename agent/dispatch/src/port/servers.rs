//! Tells an agent without gossip the cluster's ID, size and feature level, and which servers are alive.

use super::{PeerConnection, caught_up};
use crate::host::Host;
use crate::servers::{self, gossip};
use lictor_api::rpc::servers::{LiveServer, ServerList};
use lictor_core::unserved::Unserved;
use lictor_gossip::Lineage;

pub(super) fn list<H: Host>(host: &H, caller: &PeerConnection) -> Result<ServerList, Unserved> {
    Ok(ServerList {
        cluster: Lineage::of(host.cluster().ok_or(Unserved::NotCaughtUp)?),
        feature_level: caught_up(host.view())?.store.feature_level(),
        // The last server of a lost cluster must not take agents back from its successor.
        has_enrolled_caller: caller.is_enrolled() && !host.view().is_outdated(host.now()),
        servers: gossip::server_members(&host.local()).map(LiveServer::from).collect(),
        size: servers::timing(host).members(),
    })
}
