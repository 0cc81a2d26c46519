//! Fake certificates, because real cryptography is not deterministic. Each names only its root, its expiry and its
//! identity.

use super::federation;
use super::host::{SimHost, decoded};
use super::rpc::{CONNECT_TIMEOUT, Request};
use super::world::World;
use bytes::Bytes;
use lictor_api::ca::authority;
use lictor_api::ca::identity::AgentIdentity;
use lictor_api::call::{Certify, Reply};
use lictor_api::http::connect;
use lictor_api::rpc::wan::Greeting;
use lictor_api::rpc::{self, CertificateRequest, Failed, Hello, VERSION};
use lictor_base::sync::lock;
use lictor_catalog::command::{CaUpdate, Successor};
use lictor_catalog::model::Authority;
use lictor_catalog::{Command, MeshCommand};
use lictor_core::view::View;
use lictor_dispatch::host::{Clock as _, Machine as _, StateMachine as _};
use lictor_dispatch::port::enrol::{self, EnrolmentError};
use lictor_dispatch::port::{Peer, PeerConnection, Security};
use lictor_dispatch::tasks::enrol::AgentCertificate;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::task::{Poll, Waker};
use std::time::Duration;
use uuid::Uuid;

/// The lifetime of an agent's certificate. It is short, so that every run renews certificates.
const LIFE_MS: u64 = 45_000;

#[derive(Default, Serialize, Deserialize)]
struct Certificate {
    root: Bytes,
    expires_ms: u64,
    identity: AgentIdentity,
}

/// The TLS state of a process.
#[derive(Default)]
pub(super) struct Tls {
    /// The ids of the roots that a server trusts.
    pub(super) trusted: Vec<Bytes>,
    certificate: Certificate,
    rejected: bool,
    renewal: Option<Waker>,
}

pub(super) fn root(trust_domain: Uuid) -> Authority {
    Authority { trust_domain, id: Bytes::copy_from_slice(trust_domain.as_bytes()), ..Authority::default() }
}

/// Stands for the private key of an intermediate CA.
pub(super) const KEY: &[u8] = b"key";

/// A fake intermediate CA. It is short-lived, so that every run renews it.
pub(super) fn intermediate(parent: &Authority, id: Uuid, unix_ms: u64) -> Authority {
    let not_before = unix_ms / 1000 - 1;
    let not_after = (unix_ms + 3 * LIFE_MS) / 1000;
    Authority { trust_domain: parent.trust_domain, not_before, not_after, ..root(id) }
}

/// A service's certificate, whose serial number is the ID of the CA that signed it. It outlasts every run.
pub(super) fn leaf(request: &Certify, view: &View, unix_ms: u64) -> Option<Reply> {
    let certificate = authority::Certificate {
        service: request.service.clone(),
        uri: String::new(),
        serial: view.store.signer()?.id.to_vec(),
        der: Vec::new(),
        not_before: unix_ms / 1000 - 60,
        not_after: unix_ms / 1000 + 72 * 3600,
    };
    Some(connect::signed(&certificate, view.applied, Duration::from_secs(72 * 3600)))
}

pub(super) fn sign(server: &SimHost, request: &CertificateRequest) -> Result<Bytes, EnrolmentError> {
    let (root, identity) = enrol::issuer(server, request)?;
    Ok(rpc::encode(&Certificate { root: root.id.clone(), identity, expires_ms: server.unix_ms() + LIFE_MS }))
}

impl AgentCertificate for SimHost {
    async fn request(&self, server: SocketAddr, request: CertificateRequest) -> Result<(), Failed> {
        let response = self.send(server, Request::Certificate(request), Duration::from_nanos(CONNECT_TIMEOUT)).await?;
        lock(&self.tls).certificate = decoded(&response.body?)?;
        Ok(())
    }

    fn validity(&self) -> Duration {
        Duration::from_millis(lock(&self.tls).certificate.expires_ms.saturating_sub(self.unix_ms()))
    }

    async fn rejected(&self) {
        std::future::poll_fn(|context| {
            let mut tls = lock(&self.tls);
            tls.renewal = Some(context.waker().clone());
            if std::mem::take(&mut tls.rejected) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl World {
    /// Has a server propose a new root, as a request to configure the CA would.
    pub fn rotate_root(&mut self, server: usize) {
        self.spawn_own(server, async |host| {
            let Some(active) = host.view().store.authority().cloned() else { return };
            let successor = Successor {
                predecessor: active.id.clone(),
                root: Authority { trust_domain: active.trust_domain, ..root(host.secret()) },
                cross_signed: Bytes::new(),
                trust_predecessor_until_ms: host.unix_ms() + 2 * LIFE_MS,
            };
            let signing = active.signing.clone();
            let successor = Some(successor);
            let update = CaUpdate { signing, config: String::new(), forced: false, successor };
            let command = Command::Mesh(MeshCommand::ConfigureCa(Box::new(update)));
            let _ = host.write(command, host.now() + Duration::from_nanos(CONNECT_TIMEOUT)).await;
        });
    }

    /// The ids of the CAs that a running server trusts, the one that signs first.
    pub fn trusted_roots(&self, server: usize) -> Vec<Bytes> {
        self.process(server).map(|process| lock(&process.host.tls).trusted.clone()).unwrap_or_default()
    }

    /// An agent's connection as a server's port sees it. Even-numbered client agents count as sharing a certificate.
    pub(super) fn caller(&self, agent: usize, server: usize) -> PeerConnection {
        let process = self.process(agent);
        if let [Some(from), Some(to)] = [agent, server].map(|node| self.nodes[node].datacenter.map(federation::name))
            && from != to
        {
            let caller = PeerConnection::new(Peer::Client, Security::OtherName);
            let name = self.nodes[agent].name.clone();
            let from = Hello { version: VERSION, datacenter: from, cluster: None, node: Uuid::nil(), name };
            let _ = caller.greet_remote(&to.clone(), Greeting { from, to }, self.nodes[agent].server);
            return caller;
        }
        let peer = match process.filter(|process| process.facts.config.tls.auto_encrypt.take) {
            Some(_) if agent.is_multiple_of(2) => Peer::Client,
            Some(process) => Peer::Agent(lock(&process.host.tls).certificate.identity.clone()),
            None => Peer::Server,
        };
        // A request can arrive after its sender has crashed.
        let name = self.nodes[agent].name.clone();
        let crashed = Hello { version: VERSION, datacenter: String::new(), cluster: None, node: Uuid::nil(), name };
        let hello = process.map_or(&crashed, |process| &process.hello);
        let security = if peer == Peer::Server { Security::ServerName } else { Security::OtherName };
        let caller = PeerConnection::new(peer, security);
        if let Some(lineage) = self.nodes[agent].lineage.filter(|_| !self.nodes[agent].server) {
            caller.set_lineage(lineage);
        }
        // If this fails, so does the request.
        let _ = caller.greet(hello, hello.clone());
        caller
    }

    /// Whether a server would accept the certificate of an agent.
    pub fn trusts(&self, server: usize, agent: usize) -> bool {
        let now_ms = self.nodes[server].unix_ms(self.now);
        let (Some(server), Some(agent)) = (self.process(server), self.process(agent)) else { return true };
        if !agent.facts.config.tls.auto_encrypt.take {
            return true;
        }
        let trusted = lock(&server.host.tls).trusted.clone();
        let Certificate { root, expires_ms, .. } = &lock(&agent.host.tls).certificate;
        trusted.contains(root) && now_ms < *expires_ms
    }

    /// Checks an agent's certificate, and tells it of a rejection. Each request counts as a new connection.
    pub(super) fn handshake(&mut self, agent: usize, server: usize) -> bool {
        let trusted = self.trusts(server, agent);
        if let Some(process) = self.process(agent).filter(|_| !trusted) {
            let mut tls = lock(&process.host.tls);
            tls.rejected = true;
            if let Some(waker) = tls.renewal.take() {
                waker.wake();
            }
        }
        trusted
    }
}
