//! Hosts outside the catalog. Each is an upstream for one request or tunnel, whose only instance is the host or the next hop.

use super::next_hop::NextHops;
use super::table::Resolution;
use super::{gateway, target};
use crate::balancer::Address;
use crate::discovery::Listing;
use crate::options::UpstreamOptions;
use crate::proxy::KeepAlive;
use crate::proxy::connections::Connections;
use crate::proxy::router::{Destination, DirectRouter, Plan, Rejection, Router};
use crate::settings::{Protocol, UpstreamSpec};
use crate::upstream::Upstream;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderValue, Uri, request};
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) struct Hosts {
    pub(super) options: UpstreamOptions,
    pub(super) next_hops: NextHops,
    pub(super) connections: Arc<Connections>,
}

impl Hosts {
    /// The destination for a request to `host`. `head` must be as the client has sent it.
    pub(super) async fn get(
        &self,
        host: &Address,
        head: &request::Parts,
        listen: SocketAddr,
        is_for_visitor: bool,
    ) -> Resolution {
        if is_for_visitor && let Ok(ip) = host.host.parse() {
            gateway::check_address(ip)?;
        }
        let router = |peer, options| {
            let spec = UpstreamSpec::new(host.host.clone(), listen, Protocol::Http);
            let upstream = Upstream::new(spec, options, Arc::clone(&self.connections));
            upstream.update(Listing::only(peer));
            DirectRouter(vec![Arc::new(upstream)])
        };
        let Some(hop) = self.next_hops.select(host, head) else {
            target::check_scheme(&head.uri)?;
            return Ok(Arc::new(router(host.clone(), UpstreamOptions { is_for_visitor, ..self.options })));
        };
        if is_for_visitor {
            gateway::check_name(host.clone()).await?;
        }
        Ok(Arc::new(ProxiedHost {
            hop: router(hop.address, UpstreamOptions { keep_alive: KeepAlive::InheritedProxy, ..self.options }),
            target: head.uri.clone(),
            credentials: hop.credentials.or_else(|| head.headers.get(PROXY_AUTHORIZATION).cloned()),
        }))
    }
}

/// A host behind an inherited proxy.
struct ProxiedHost {
    hop: DirectRouter,
    target: Uri,
    credentials: Option<HeaderValue>,
}

impl Router for ProxiedHost {
    fn service(&self) -> &str {
        self.hop.service()
    }

    fn route(&self, head: &mut request::Parts) -> Result<Plan, Rejection> {
        head.uri = self.target.clone();
        if let Some(credentials) = &self.credentials {
            head.headers.insert(PROXY_AUTHORIZATION, credentials.clone());
        }
        self.route_connection()
    }
}

impl Destination for ProxiedHost {
    fn upstreams(&self) -> &[Arc<Upstream>] {
        self.hop.upstreams()
    }

    fn route_connection(&self) -> Result<Plan, Rejection> {
        self.hop.route_connection()
    }

    fn is_proxy(&self) -> bool {
        true
    }
}
