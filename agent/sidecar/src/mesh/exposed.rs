//! A listener that passes the requests for one path to the service, without TLS and without intentions.

use super::inbound::{CLIENT_CERT, HttpSettings};
use crate::proxy::{ForwardingPolicy, Plan, Rejection, Router};
use crate::upstream::Upstream;
use arc_swap::ArcSwapOption;
use http::header::UPGRADE;
use http::{StatusCode, request};
use lictor_mesh::Network;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) struct ExposedConfig {
    pub(super) path: String,
    /// The networks that may connect; empty if any client may.
    pub(super) clients: Vec<Network>,
    pub(super) local: Arc<Upstream>,
    pub(super) forwarding: Arc<ForwardingPolicy>,
}

/// The state of an exposed path's listener. It becomes `None` on close, so that remaining connections get 404.
#[derive(Default)]
pub(super) struct Exposed(pub(super) ArcSwapOption<ExposedConfig>);

impl Exposed {
    pub(super) fn allows(&self, client: IpAddr) -> bool {
        let allows = |clients: &[Network]| clients.is_empty() || clients.iter().any(|network| network.contains(client));
        self.0.load().as_ref().is_some_and(|config| allows(&config.clients))
    }
}

impl Router for Exposed {
    fn service(&self) -> &'static str {
        "localhost"
    }

    fn route(&self, head: &mut request::Parts) -> Result<Plan, Rejection> {
        HttpSettings::default().normalize(head)?;
        let config = self.0.load_full().filter(|config| head.uri.path() == config.path);
        let config = config.ok_or_else(|| Rejection::new(StatusCode::NOT_FOUND, "this path is not exposed"))?;
        // Clients here are unauthenticated, so drop a claimed identity. An upgrade could reach other paths.
        head.headers.remove(CLIENT_CERT);
        head.headers.remove(UPGRADE);
        Plan::with_targets(std::iter::once(&config.local), Some(Arc::clone(&config.forwarding)))
    }
}
