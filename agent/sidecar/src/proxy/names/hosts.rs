//! Hosts outside the catalog. Each is an upstream with one instance, and is cached only to reuse its connections.

use crate::balancer::Address;
use crate::discovery::Listing;
use crate::options::UpstreamOptions;
use crate::proxy::connections::Connections;
use crate::proxy::router::DirectRouter;
use crate::settings::{Protocol, UpstreamSpec};
use crate::upstream::Upstream;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_runtime::os::clock;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// Further hosts get a new connection for each request.
const CACHED_MAX: usize = 256;

pub(super) struct Hosts {
    options: UpstreamOptions,
    connections: Arc<Connections>,
    /// With the time of their last use.
    cached: Mutex<BTreeMap<Address, (Arc<DirectRouter>, Instant)>>,
}

impl Hosts {
    pub(super) fn new(options: UpstreamOptions, connections: Arc<Connections>) -> Self {
        Self { options, connections, cached: Mutex::default() }
    }

    pub(super) fn get(&self, address: &Address, listen: SocketAddr) -> Arc<DirectRouter> {
        let mut cached = lock(&self.cached);
        if let Some((router, last_used)) = cached.get_mut(address) {
            *last_used = clock::now();
            return Arc::clone(router);
        }
        let spec = UpstreamSpec::new(address.host.clone(), listen, Protocol::Http);
        let upstream = Upstream::new(spec, self.options, Arc::clone(&self.connections));
        upstream.update(Listing::only(address.clone()));
        let router = Arc::new(DirectRouter(vec![Arc::new(upstream)]));
        if cached.len() < CACHED_MAX {
            cached.insert(address.clone(), (Arc::clone(&router), clock::now()));
        }
        router
    }

    pub(super) fn sweep(&self, now: Instant) {
        lock(&self.cached).retain(|_, (router, last_used)| {
            router.0.iter().for_each(|upstream| upstream.close_idle());
            now.since(*last_used) < self.options.keep_alive.idle_timeout()
                || router.0.iter().any(|upstream| upstream.is_active())
        });
    }
}
