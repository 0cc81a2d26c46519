//! The sidecar's proxy: the listeners of the upstreams, of `-http-proxy` and of the metrics, on their own threads.
//!
//! The module owns the connections of clients and those to instances. It never sends a request to the agent: the main
//! thread watches the catalog and updates each `Upstream`, whose `balancer` picks the instances.
//!
//! `connection` reads an HTTP request, `router` picks its upstream, `forward` tries instances, and `endpoint` pools
//! their connections. At `-http-proxy`, `names` finds the upstream by the name in the request. `headers`, `body` and
//! `trailers` pass the message on, `backlog` bounds its memory, `batch` joins HTTP/2 frames, and `exchange` reports how
//! it ended. For TCP, `tcp` connects to an instance and `relay` copies the bytes. A `stream` is plain, or uses the
//! mesh's mutual TLS (`tls`).
//!
//! `connections` tracks each connection until its last byte is delivered, so that an exit can wait for it. `idle`,
//! `keep_alive` and `link` end connections that are unused or dead, and `private` keeps an authenticated one from being
//! shared. `threads` runs the proxy, and `registry` lists the current upstreams.
//!
//! At a gateway, `visitors` bounds what clients can cost, and `dialing` keeps them from the ports of its machine.

mod backlog;
mod batch;
mod body;
mod connection;
mod connections;
mod dialing;
mod endpoint;
mod errors;
mod exchange;
mod forward;
pub(crate) mod headers;
mod idle;
mod keep_alive;
mod link;
pub(crate) mod names;
mod private;
mod registry;
mod relay;
mod router;
mod stream;
mod tcp;
#[cfg(test)]
mod tests;
mod threads;
mod time_limit;
mod tls;
mod trailers;
pub(crate) mod visitors;

pub(crate) use connection::serve as serve_http;
pub(crate) use connections::{Connections, Owner};
pub(crate) use dialing::{DialPolicy, LocalAgent};
pub(crate) use endpoint::{Connector, Endpoint, is_own_listener};
pub(crate) use exchange::UploadWait;
pub(crate) use keep_alive::KeepAlive;
pub(crate) use registry::Registry;
pub(crate) use router::{
    Destination, DirectRouter, ForwardingPolicy, HeaderChanges, Plan, Rejection, RetryPolicy, Router, record_not_http,
};
pub(crate) use stream::Stream;
pub(crate) use tcp::{serve as serve_tcp, serve_or_else as serve_tcp_or_else};
pub(crate) use tls::{Credentials, Identity, Parameters, Peer, TlsMaterial};

use crate::environment::{Environment, Inheritance};
use crate::error::Error;
use crate::readiness::Readiness;
use crate::settings::{Protocol, Settings};
use crate::upstream::Upstream;
use crate::{failover, metrics};
use body::Body;
use http::{Response, StatusCode};
use lictor_runtime::net::metrics_port;
use lictor_runtime::os::{clock, open_files};
use listenfd::ListenFd;
use names::{Names, TargetParser};
use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use threads::Workers;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use visitors::{VisitorLimits, Visitors};

const BACKLOG: u32 = 4096;
/// HTTP/1 connections per listener that keep their buffers between requests.
pub(crate) const BUFFERED_MAX: usize = 256;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

// The settings of HTTP/2.
pub(crate) const HEADER_BYTES_MAX: u32 = 64 << 10;
const CLIENT_STREAMS_MAX: u32 = 1000;
/// The HTTP/2 stream window, in bytes: the most that a stream buffers, or transfers in one round trip.
const STREAM_WINDOW: u32 = 256 << 10;
/// The HTTP/2 connection window, in bytes. It is the largest allowed, so that unread streams neither stall nor end the
/// others: h2 closes a connection whose unread frames, at 256 bytes each, exceed half of this.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

pub(crate) struct Proxy {
    pub(crate) environment: Environment,
    /// The upstreams outside the mesh.
    upstreams: Vec<Arc<DirectRouter>>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) readiness: Arc<Readiness>,
    zone: OnceLock<String>,
    /// The listeners of `upstreams`, in the same order.
    listeners: Vec<Arc<TcpListener>>,
    /// The listeners of `-http-proxy`, with their addresses. The program uses the last.
    name_listeners: Vec<(Arc<TcpListener>, SocketAddr)>,
    metrics: Option<Arc<TcpListener>>,
    /// The listening sockets that the service manager has passed to a gateway.
    pub(crate) inherited: Vec<Arc<TcpListener>>,
    pub(crate) runtime: Handle,
    pub(crate) connections: Arc<Connections>,
    /// Dropping them stops the threads.
    _stops: Vec<oneshot::Sender<()>>,
}

impl Proxy {
    /// Opens the ports. Connections wait in the backlog until [`Self::start`].
    pub(crate) fn bind(settings: &Settings, variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, Error> {
        // Taken before any thread starts, since this changes the environment.
        let passed = settings.gateway.is_some().then(ListenFd::from_env);
        let failed = || Error::system("start the proxy's threads");
        let (runtime, stop) = threads::start().map_err(failed())?;
        let threads = settings.threads.unwrap_or(NonZeroUsize::MIN);
        let visitors = settings.gateway.as_ref().map(|gateway| {
            // Each visitor may need a connection to an instance too.
            let connections = gateway.limits.connections.min(open_files::for_clients() / 2);
            Visitors::new(VisitorLimits { connections, ..gateway.limits }, settings.logs_access)
        });
        let mut stops = vec![stop];
        if let Some(visitors) = &visitors {
            // It has its own thread, since the limits matter most while the others are busy.
            let (runtime, stop) = threads::start().map_err(failed())?;
            runtime.spawn(Arc::clone(visitors).enforce());
            stops.push(stop);
        }
        let connections = Connections::new(Workers::start(threads).map_err(failed())?, visitors);

        // In the mesh, the configuration of the proxy names the upstreams.
        let specs = if settings.mesh.is_some() { &[][..] } else { &settings.upstreams };
        let mut upstreams = Vec::new();
        let mut listeners = Vec::new();
        for spec in specs {
            listeners.push(open(&runtime, format!("the upstream {:?}", spec.to_string()), spec.listen)?);
            let target = |target| {
                let mut upstream = Upstream::new(target, settings.options_for(spec), Arc::clone(&connections));
                upstream.caller = settings.service.as_ref().map(|service| service.name.clone());
                Arc::new(upstream)
            };
            upstreams.push(Arc::new(DirectRouter(spec.by_datacenter().map(target).collect())));
        }
        let metrics = settings.metrics.map(|address| open(&runtime, "-metrics".to_owned(), address)).transpose()?;

        let name_listeners = open_for_names(&runtime, settings)?;
        let addresses = Vec::from_iter(name_listeners.iter().map(|(_, listen)| *listen));
        let inheritance = Inheritance { read: variable, listeners: &addresses };
        let names = addresses.first().map(|listen| {
            let ports = addresses.iter().map(SocketAddr::port).collect();
            let parser = TargetParser::new(&settings.domains, ports, settings.mesh.is_some());
            parser
                .map(|parser| Names::new(*listen, parser, settings, inheritance.next_hops(), Arc::clone(&connections)))
        });

        let declared = upstreams.iter().flat_map(|direct| direct.0.clone()).collect();
        let registry = Arc::new(Registry::new(settings, declared, names.transpose()?.map(Arc::new)));
        Ok(Self {
            environment: inheritance.for_program(&settings.domains),
            upstreams,
            registry,
            readiness: Arc::new(Readiness::new(settings.service.as_ref())),
            zone: OnceLock::new(),
            listeners,
            name_listeners,
            metrics,
            inherited: inherit(&runtime, passed).map_err(Error::system("use a socket of the service manager"))?,
            runtime,
            connections,
            _stops: stops,
        })
    }

    /// The upstreams outside the mesh, once for each of their datacenters.
    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &Arc<Upstream>> {
        self.upstreams.iter().flat_map(|direct| &direct.0)
    }

    /// As [`Self::upstreams`], without the failover targets.
    pub(crate) fn preferred_upstreams(&self) -> Vec<Arc<Upstream>> {
        self.upstreams.iter().filter_map(|direct| direct.0.first().cloned()).collect()
    }

    pub(crate) fn name_addresses(&self) -> Vec<SocketAddr> {
        self.name_listeners.iter().map(|(_, listen)| *listen).collect()
    }

    /// The sidecar's zone; empty until it is known.
    pub(crate) fn zone(&self) -> &str {
        self.zone.get().map_or("", String::as_str)
    }

    pub(crate) fn set_zone(&self, zone: String) {
        let zone = self.zone.get_or_init(|| zone);
        self.registry.upstreams().iter().for_each(|upstream| upstream.set_zone(zone));
    }

    pub(crate) fn start(&self) {
        let runtime = &self.runtime;
        for (upstream, listener) in self.upstreams.iter().zip(&self.listeners) {
            runtime.spawn(serve_upstream(Arc::clone(listener), Arc::clone(upstream), &self.connections, BUFFERED_MAX));
        }
        if let Some(names) = &self.registry.names {
            for (listener, listen) in &self.name_listeners {
                runtime.spawn(Arc::clone(names).serve(Arc::clone(listener), *listen, &self.connections));
            }
        }
        runtime.spawn(sweep(Arc::clone(&self.registry), Arc::clone(&self.connections)));
        if let Some(listener) = &self.metrics {
            let registry = Arc::clone(&self.registry);
            let readiness = Arc::clone(&self.readiness);
            let visitors = self.connections.visitors.clone();
            runtime.spawn(serve_metrics(Arc::clone(listener), registry, visitors, readiness));
        }
    }
}

/// Opens a port for the proxy's threads.
pub(crate) fn open(runtime: &Handle, purpose: String, address: SocketAddr) -> Result<Arc<TcpListener>, Error> {
    let _context = runtime.enter();
    listen(address).map(Arc::new).map_err(|source| Error::Listen { purpose, address, source })
}

/// Takes the listening sockets that the service manager has passed.
fn inherit(runtime: &Handle, passed: Option<ListenFd>) -> io::Result<Vec<Arc<TcpListener>>> {
    let Some(mut passed) = passed else { return Ok(Vec::new()) };
    let _context = runtime.enter();
    let adopt = |listener: io::Result<std::net::TcpListener>| {
        let listener = listener?;
        endpoint::configure(&socket2::SockRef::from(&listener))?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener).map(Arc::new)
    };
    (0..passed.len()).filter_map(|position| passed.take_tcp_listener(position).transpose()).map(adopt).collect()
}

/// Opens the ports of `-http-proxy`. A program always gets one on loopback, since only that leads to other hosts.
fn open_for_names(runtime: &Handle, settings: &Settings) -> Result<Vec<(Arc<TcpListener>, SocketAddr)>, Error> {
    let mut addresses = Vec::from_iter(settings.http_proxy);
    if let Some(public) =
        settings.http_proxy.filter(|address| !settings.command.is_empty() && !names::is_loopback(*address))
    {
        // A wildcard listener has taken this port on loopback too, so use any free one.
        addresses.push((Ipv4Addr::LOCALHOST, if public.ip().is_unspecified() { 0 } else { public.port() }).into());
    }
    let open = |address| {
        let listener = open(runtime, "-http-proxy".to_owned(), address)?;
        let listen = listener.local_addr().map_err(Error::system("read the address of -http-proxy"))?;
        Ok((listener, listen))
    };
    addresses.into_iter().map(open).collect()
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    lictor_runtime::net::sockets::set_dual_stack(&socket2::SockRef::from(&socket), address)?;
    // Accepted connections inherit these socket options.
    endpoint::configure(&socket2::SockRef::from(&socket))?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn serve_upstream(
    listener: Arc<TcpListener>,
    direct: Arc<DirectRouter>,
    connections: &Arc<Connections>,
    buffered_max: usize,
) -> impl Future<Output = ()> + use<> {
    let buffers = Arc::new(Semaphore::new(buffered_max));
    connections.accept(listener, move |connections, client, _| {
        let Some(preferred) = direct.0.first() else { return };
        preferred.count(|counters| counters.connections += 1);
        if preferred.spec.protocol == Protocol::Http {
            let router = Arc::clone(&direct);
            let buffers = Arc::clone(&buffers);
            connections.spawn(client, |client, owner| connection::serve(Stream::plain(client), router, buffers, owner));
        } else if let Some((target, fallbacks)) = failover::choose(direct.0.iter()) {
            connections.spawn(client, |client, owner| tcp::serve(Stream::plain(client), target, fallbacks, owner));
        }
    })
}

/// Closes the connections that are idle, or whose peer is gone.
async fn sweep(registry: Arc<Registry>, connections: Arc<Connections>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let now = clock::now();
        if let Some(names) = &registry.names {
            names.sweep(now);
        }
        let upstreams = registry.upstreams();
        upstreams.iter().for_each(|upstream| upstream.close_idle());
        let mut overdue = HashMap::new();
        connections.links.sweep(|instance| {
            *overdue.entry(Arc::as_ptr(instance)).or_insert_with(|| instance.is_overdue(&upstreams, now))
        });
    }
}

async fn serve_metrics(
    listener: Arc<TcpListener>,
    registry: Arc<Registry>,
    visitors: Option<Arc<Visitors>>,
    readiness: Arc<Readiness>,
) -> Infallible {
    let page = move |path: &str| match path {
        "/metrics" => Some((
            StatusCode::OK,
            metrics::render(&registry) + &visitors.as_deref().map(metrics::of_visitors).unwrap_or_default(),
        )),
        "/ready" => Some(readiness.response()),
        _ => None,
    };
    metrics_port::serve(&listener, page).await
}

fn text(status: StatusCode, content_type: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    response
}
