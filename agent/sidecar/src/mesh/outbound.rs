//! The listener of one upstream in the mesh.

use super::routes::{Destination, RouteTable};
use crate::failover;
use crate::proxy::{self, Owner, Plan, Rejection, Router, Stream};
use crate::upstream::Upstream;
use arc_swap::ArcSwap;
use http::request;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

pub(super) struct OutboundConfig {
    pub(super) is_http: bool,
    pub(super) table: RouteTable,
    /// One for each target of the chain.
    pub(super) targets: Vec<Arc<Upstream>>,
}

impl OutboundConfig {
    /// In order of preference.
    fn targets_of(&self, destination: &Destination) -> impl Iterator<Item = &Arc<Upstream>> {
        destination.targets.iter().filter_map(|position| self.targets.get(*position))
    }
}

pub(super) struct Outbound {
    pub(super) service: String,
    pub(super) config: ArcSwap<OutboundConfig>,
}

impl Outbound {
    pub(super) async fn serve(self: Arc<Self>, socket: TcpStream, buffers: Arc<Semaphore>, owner: Owner) {
        let config = self.config.load_full();
        let is_http = config.is_http;
        let stream = Stream::plain(socket);
        let target = if is_http {
            None
        } else {
            config.table.connect().and_then(|destination| failover::choose(config.targets_of(destination)))
        };
        // An HTTP connection belongs to no target, so the first counts it.
        if let Some(counted) = target.as_ref().map(|(target, _)| target).or_else(|| config.targets.first()) {
            counted.count(|counters| counters.connections += 1);
        }
        // A long connection must not keep targets alive that have left the chain.
        drop(config);
        if is_http {
            proxy::serve_http(stream, self, buffers, owner).await;
        } else if let Some((target, fallbacks)) = target {
            proxy::serve_tcp(stream, target, fallbacks, owner).await;
        }
    }
}

impl Router for Outbound {
    fn service(&self) -> &str {
        &self.service
    }

    fn route(&self, head: &mut request::Parts) -> Result<Plan, Rejection> {
        let config = self.config.load();
        let destination = config.table.route(head)?;
        Plan::with_targets(config.targets_of(destination), Some(Arc::clone(&destination.forwarding)))
    }
}
