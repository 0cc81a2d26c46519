//! Keeps a connection from outliving the certificate that opened it.

use super::Tls;
use super::contexts::{ClientVerifier, TlsContexts};
use crate::os::clock;
use lictor_api::ca::identity;
use lictor_dispatch::port::{Peer, Security};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use std::time::Duration;

/// How often a connection's certificate expiry is checked against the wall clock, which may jump.
const DATE_INTERVAL: Duration = Duration::from_secs(30);
/// How long a connection outlasts a change of the trusted CAs, so that the restore which caused it gets its response.
const CHANGE_GRACE: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Https,
    Rpc,
    Grpc,
}

/// The result of a handshake.
pub(crate) struct Session {
    port: Port,
    encrypted: bool,
    /// The client's certificates; empty if it sent none.
    chain: Vec<CertificateDer<'static>>,
    /// When the client's certificate expires, in Unix ms.
    expires_ms: u64,
    /// The TLS configuration that accepted the handshake.
    contexts: Arc<TlsContexts>,
}

impl Session {
    pub(super) fn new(port: Port, contexts: Arc<TlsContexts>, tls: Option<&rustls::ServerConnection>) -> Self {
        let chain = tls.and_then(|tls| tls.peer_certificates()).unwrap_or_default().to_vec();
        let expires_ms = chain.first().map_or(u64::MAX, |leaf| identity::expiry(leaf).saturating_mul(1000));
        Self { port, encrypted: tls.is_some(), chain, expires_ms, contexts }
    }

    pub(crate) fn peer(&self) -> Peer {
        self.contexts.peer(self.chain.first())
    }

    pub(crate) fn security(&self) -> Security {
        let name = self.contexts.server_name.as_ref().or(self.contexts.own_server_name.as_ref());
        match (self.peer(), self.chain.first(), name) {
            _ if !self.encrypted => Security::Plain,
            (Peer::Unverified, ..) | (_, None, _) => Security::Encrypted,
            (_, Some(_), None) => Security::Certified,
            (Peer::Server, Some(leaf), Some(name)) if lictor_pki::verify_name(leaf, name).is_ok() => {
                Security::ServerName
            }
            (_, Some(_), Some(_)) => Security::OtherName,
        }
    }

    /// Whether the client has a trusted certificate with the name of this datacenter's servers.
    pub(crate) fn is_verified_server(&self) -> bool {
        !self.chain.is_empty() && self.contexts.server_name.is_some() && self.peer() == Peer::Server
    }

    /// Whether the client may be a server of this other datacenter.
    pub(crate) fn is_server_of(&self, datacenter: &str) -> bool {
        match (self.peer(), self.chain.first()) {
            (Peer::Unverified | Peer::Agent(_), _) => false,
            (_, Some(leaf)) if self.contexts.server_name.is_some() => self
                .contexts
                .server_name_in(datacenter)
                .is_some_and(|name| lictor_pki::verify_name(leaf, &name).is_ok()),
            _ => true,
        }
    }

    /// Time until the client's certificate expires.
    pub(crate) fn remaining(&self) -> Duration {
        Duration::from_millis(self.expires_ms.saturating_sub(clock::unix_ms()))
    }

    /// Completes when the certificate has expired, or a new configuration would not accept it as the same peer.
    pub(crate) async fn ended(&self, tls: &Tls) {
        let mut checked = Arc::clone(&self.contexts);
        let mut changes = tls.changes.subscribe();
        while !self.remaining().is_zero() {
            let current = tls.contexts.load_full();
            if !Arc::ptr_eq(&current, &checked) && !self.is_accepted_by(&current) {
                return;
            }
            checked = current;
            if tokio::time::timeout(self.remaining().min(DATE_INTERVAL), changes.changed()).await.is_ok() {
                tokio::time::sleep(self.remaining().min(CHANGE_GRACE)).await;
            }
        }
    }

    fn is_accepted_by(&self, contexts: &TlsContexts) -> bool {
        let verifies = |verifier: &ClientVerifier| match self.chain.split_first() {
            Some((leaf, intermediates)) => {
                let now = UnixTime::since_unix_epoch(Duration::from_millis(clock::unix_ms()));
                verifier.verify_client_cert(leaf, intermediates, now).is_ok()
            }
            None => !verifier.client_auth_mandatory(),
        };
        match self.port {
            Port::Https => contexts.https_clients.as_ref().is_none_or(verifies),
            Port::Grpc => contexts.grpc_clients.as_ref().is_none_or(verifies),
            Port::Rpc => {
                contexts.rpc_clients.as_ref().is_none_or(verifies) && contexts.peer(self.chain.first()) == self.peer()
            }
        }
    }
}
