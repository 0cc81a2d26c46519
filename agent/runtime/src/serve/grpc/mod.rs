//! The gRPC ports, on which Envoy proxies and gRPC clients get their configuration.
//!
//! [`Listeners`] binds and serves the ports. Each xDS stream (`stream` in the mesh, `discovery` outside it) reads the HTTP
//! API with its own token, through watches that streams with the same token share (`watches`). Proxies that may read the
//! whole catalog also share the watches of their upstreams (`pool`).

mod connection;
mod discovery;
mod pool;
mod quota;
mod status;
mod stream;
mod watches;

use crate::driver::dispatch::Dispatcher;
use crate::net::sockets::{self, BindError};
use crate::os::unix_socket::{self, UnixListener};
use crate::tls::Tls;
use arc_swap::ArcSwap;
use connection::Server;
use lictor_config::{GrpcConfig, HttpAddr, Ports, Resolved};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Why an address is not served.
#[derive(Debug, thiserror::Error)]
enum ListenError {
    #[error(transparent)]
    Port(#[from] BindError),
    #[error("gRPC cannot use its socket: {0}")]
    Unusable(#[from] io::Error),
    #[error("gRPC cannot listen on unix socket {path}: {cause}; choose another addresses.grpc")]
    Unix { path: PathBuf, cause: io::Error },
    #[error("gRPC with TLS cannot listen on unix socket {0}; use addresses.grpc")]
    UnixWithTls(PathBuf),
}

enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    fn bind(address: HttpAddr, encrypted: bool, config: &Resolved) -> Result<Self, ListenError> {
        match address {
            HttpAddr::Tcp(address) => Ok(Self::Tcp(TcpListener::from_std(sockets::grpc(address, encrypted)?)?)),
            HttpAddr::Unix(path) if encrypted => Err(ListenError::UnixWithTls(path)),
            HttpAddr::Unix(path) => {
                let bound = unix_socket::bind(&path).and_then(|bound| config.unix_sockets.apply(&path).map(|()| bound));
                let bound = bound.map_err(|cause| ListenError::Unix { path, cause })?;
                Ok(Self::Unix(UnixListener::from_std(bound)?))
            }
        }
    }
}

/// The sockets of gRPC that could be opened.
pub(crate) struct Listeners {
    config: GrpcConfig,
    plain: Vec<Listener>,
    encrypted: Vec<Listener>,
}

impl Listeners {
    /// Binds the gRPC addresses. A failure is only a warning, since an agent works without gRPC.
    pub(crate) fn bind(resolved: &Resolved, config: GrpcConfig) -> Self {
        let bind = |addresses: Vec<HttpAddr>, encrypted| {
            let bound = addresses.into_iter().map(|address| Listener::bind(address, encrypted, resolved));
            let warn = |error: &ListenError| tracing::warn!("{error}. The agent runs without this listener");
            bound.filter_map(|bound| bound.inspect_err(warn).ok()).collect()
        };
        Self { plain: bind(config.plain_addresses(), false), encrypted: bind(config.tls_addresses(), true), config }
    }

    /// Removes from `ports` the gRPC ports that are not bound: schedulers place proxies where `agent/self` names one.
    pub(crate) fn remove_closed_ports(&self, ports: &mut Ports) {
        if self.plain.is_empty() {
            ports.grpc = None;
        }
        if self.encrypted.is_empty() {
            ports.grpc_tls = None;
        }
    }

    pub(crate) fn serve(
        self,
        tasks: &mut JoinSet<()>,
        dispatcher: &Arc<Dispatcher>,
        tls: &Arc<Tls>,
        dns: &Arc<ArcSwap<lictor_dns::Settings>>,
    ) {
        let started = &dispatcher.handle.facts.config;
        configure_tls(started, &self.config, tls);
        let server = Arc::new(Server::new(Arc::clone(dispatcher), Arc::clone(dns), &self.config));
        let encrypted = self.encrypted.into_iter().map(|listener| (listener, Some(Arc::clone(tls))));
        for (listener, tls) in self.plain.into_iter().map(|listener| (listener, None)).chain(encrypted) {
            match listener {
                Listener::Tcp(listener) => tasks.spawn(Arc::clone(&server).serve_tcp(listener, tls)),
                Listener::Unix(listener) => tasks.spawn(Arc::clone(&server).serve_unix(listener)),
            };
        }
    }
}

/// Reads the certificates of `config`, if the port for them was opened at the start. A failure affects only gRPC.
pub(crate) fn configure_tls(started: &Resolved, config: &GrpcConfig, tls: &Tls) {
    if started.ports.grpc_tls.is_some()
        && let Err(error) = tls.configure_grpc(&config.tls)
    {
        tracing::warn!("tls.grpc is not applied: {error}");
    }
}
