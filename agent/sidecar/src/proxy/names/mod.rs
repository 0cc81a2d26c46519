//! `-http-proxy`: one port at which each request names its destination.
//!
//! `target` reads the name. For a service, `table` has the main thread look it up, and keeps the result current. For another
//! host, `hosts` creates an upstream. Either gives a `Destination`, which is served like a declared upstream. `tunnel` handles
//! CONNECT.
//!
//! Only a listener on loopback connects to an address that is not in the catalog.

mod hosts;
#[cfg(feature = "malformed")]
pub(crate) mod malformed;
mod table;
mod target;
#[cfg(test)]
mod tests;
pub(super) mod tunnel;

pub(crate) use table::{Resolution, Resolutions};
pub(crate) use target::{Name, Port, TargetParser};

use super::BUFFERED_MAX;
use super::connection::{self, Socket};
use super::connections::Connections;
use super::router::{Rejection, Routing};
use super::stream::Stream;
use crate::options::UpstreamOptions;
use bytes::Bytes;
use hosts::Hosts;
use http::{StatusCode, header, request};
use lictor_base::time::Instant;
use std::net::SocketAddr;
use std::sync::Arc;
use table::NameTable;
use target::Target;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// What the listeners of `-http-proxy` share.
pub(crate) struct Names {
    pub(crate) listen: SocketAddr,
    pub(crate) table: NameTable,
    parser: TargetParser,
    hosts: Hosts,
    buffers: Arc<Semaphore>,
}

impl Names {
    /// `options` are those for other hosts.
    pub(super) fn new(
        listen: SocketAddr,
        parser: TargetParser,
        options: UpstreamOptions,
        connections: Arc<Connections>,
    ) -> Self {
        let hosts = Hosts::new(options, connections);
        Self { listen, table: NameTable::new(), parser, hosts, buffers: Arc::new(Semaphore::new(BUFFERED_MAX)) }
    }

    pub(super) fn sweep(&self, now: Instant) {
        self.table.sweep(now);
    }

    pub(super) fn serve(
        self: Arc<Self>,
        listener: Arc<TcpListener>,
        listen: SocketAddr,
        connections: &Arc<Connections>,
    ) -> impl Future<Output = ()> + use<> {
        let router = Arc::new(NameRouter { names: self, listen, tunnel: None });
        connections.accept(listener, move |connections, client, _| {
            let buffers = Arc::clone(&router.names.buffers);
            let routing = Routing::ByName(Arc::clone(&router));
            connections.spawn(client, |client, owner| {
                let client = Socket::new(Stream::plain(client), Bytes::new(), &owner);
                connection::serve_socket(client, routing, buffers, owner)
            });
        })
    }
}

pub(crate) const fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Finds the destinations for one listener, or for one of its tunnels.
pub(super) struct NameRouter {
    names: Arc<Names>,
    listen: SocketAddr,
    /// Resolved for each request, since its name may leave the table while the tunnel is idle.
    tunnel: Option<Target>,
}

impl NameRouter {
    /// Leaves the request as its client would have sent it without a proxy.
    pub(super) async fn select(&self, head: &mut request::Parts) -> Resolution {
        if let Some(target) = &self.tunnel {
            return self.resolve(target).await;
        }
        let target = self.names.parser.parse(head)?;
        target::to_origin_form(head);
        head.headers.remove(header::PROXY_AUTHORIZATION);
        self.resolve(&target).await
    }

    async fn resolve(&self, target: &Target) -> Resolution {
        let forbidden = |what: String| {
            Rejection::new(StatusCode::FORBIDDEN, format!("{what}; only an -http-proxy on loopback connects there"))
        };
        let (name, port) = match target {
            Target::Host(address) if is_loopback(self.listen) => return Ok(self.names.hosts.get(address, self.listen)),
            Target::Host(address) => return Err(forbidden(format!("{address} is not the name of a service"))),
            Target::Service(name, port) => (name, *port),
        };
        let service = self.names.table.resolve(name).await?;
        let Some(port) = port.filter(|port| !service.upstreams().iter().all(|one| one.is_only_at(*port))) else {
            return Ok(service);
        };
        let selection = if is_loopback(self.listen) { Port::Any(port) } else { Port::Registered(port) };
        let at_port = self.names.table.resolve(&Name { port: Some(selection), ..name.clone() }).await?;
        if !is_loopback(self.listen) && service.has_instances() && !at_port.has_instances() {
            return Err(forbidden(format!("no healthy instance of {name} has registered the port {port}")));
        }
        Ok(at_port)
    }
}
