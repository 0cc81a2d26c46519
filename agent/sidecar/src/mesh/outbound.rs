//! The listener of one upstream in the mesh.

use super::routes::{Destination, RouteTable};
use crate::proxy::{self, Plan, Rejection, Router, Stream};
use crate::upstream::Upstream;
use arc_swap::ArcSwap;
use http::{StatusCode, request};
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
    /// The first target with a healthy instance; without any, the first, which will say why.
    fn target(&self, destination: &Destination) -> Option<Arc<Upstream>> {
        let mut targets = destination.targets.iter().filter_map(|position| self.targets.get(*position));
        let first = targets.next()?;
        if destination.targets.len() == 1 || first.size() > 0 {
            return Some(Arc::clone(first));
        }
        Some(Arc::clone(targets.find(|target| target.size() > 0).unwrap_or(first)))
    }
}

pub(super) struct Outbound {
    pub(super) service: String,
    pub(super) config: ArcSwap<OutboundConfig>,
}

impl Outbound {
    pub(super) async fn serve(self: Arc<Self>, socket: TcpStream, buffers: Arc<Semaphore>) {
        let config = self.config.load_full();
        let (is_http, stream) = (config.is_http, Stream::Plain(socket));
        let target =
            if is_http { None } else { config.table.connect().and_then(|destination| config.target(destination)) };
        // An HTTP connection belongs to no target, so the first counts it.
        target
            .iter()
            .chain(config.targets.first())
            .take(1)
            .for_each(|target| target.count(|counters| counters.connections += 1));
        // A long connection must not keep targets alive that have left the chain.
        drop(config);
        if is_http {
            proxy::serve_http(stream, self, buffers).await;
        } else if let Some(target) = target {
            proxy::serve_tcp(stream, target).await;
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
        let upstream = config.target(destination);
        let upstream =
            upstream.ok_or_else(|| Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "the route has no target"))?;
        Ok(Plan { upstream, handling: Some(Arc::clone(&destination.handling)) })
    }
}
