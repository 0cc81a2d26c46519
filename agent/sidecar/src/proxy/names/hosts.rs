//! Hosts outside the catalog. Each is an upstream with one instance, which lasts for one request or tunnel.

use crate::balancer::Address;
use crate::discovery::Listing;
use crate::options::UpstreamOptions;
use crate::proxy::connections::Connections;
use crate::proxy::router::DirectRouter;
use crate::settings::{Protocol, UpstreamSpec};
use crate::upstream::Upstream;
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) struct Hosts {
    options: UpstreamOptions,
    connections: Arc<Connections>,
}

impl Hosts {
    pub(super) fn new(options: UpstreamOptions, connections: Arc<Connections>) -> Self {
        Self { options, connections }
    }

    pub(super) fn get(&self, address: &Address, listen: SocketAddr) -> Arc<DirectRouter> {
        let spec = UpstreamSpec::new(address.host.clone(), listen, Protocol::Http);
        let upstream = Upstream::new(spec, self.options, Arc::clone(&self.connections));
        upstream.update(Listing::only(address.clone()));
        Arc::new(DirectRouter(vec![Arc::new(upstream)]))
    }
}
