//! A connection to the server port, and the identity of its peer.

use super::PortError;
use super::credentials::Proof;
use crate::authorize::{self, Filtered};
use crate::forward::status;
use crate::host::Host;
use crate::monitors::leader;
use crate::servers;
use crate::sync::rows;
use lictor_api::acl::Permissions;
use lictor_api::ca::identity::AgentIdentity;
use lictor_api::rpc::views::{Content, HomeStatus};
use lictor_api::rpc::wan::Greeting;
use lictor_api::rpc::{Hello, RowsRequest};
use lictor_catalog::model::folded;
use lictor_catalog::{Scope, Store};
use lictor_core::view::View;
use lictor_gossip::Lineage;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Minimum time between two contacts that are recorded for a connection.
const CONTACT_INTERVAL: Duration = Duration::from_millis(250);

/// What a connection has proved in its handshake. It never grants access to data beyond the caller's own node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// No certificate, or that of a service.
    Unverified,
    /// A certificate that the cluster issued for one node.
    Agent(AgentIdentity),
    /// A client certificate of the operator's CA, which many machines may share.
    Client,
    /// A server's certificate. Without `verify_incoming`, anyone.
    Server,
}

/// How far TLS protects a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    Plain,
    /// No certificate of the peer was verified.
    Encrypted,
    /// The peer has a certificate. It needs no `server.<datacenter>.<domain>`, since this server's lacks that name too.
    Certified,
    /// The peer has a certificate with the name `server.<datacenter>.<domain>`.
    ServerName,
    /// The peer has a certificate without the name `server.<datacenter>.<domain>`, although this server's has it.
    OtherName,
}

/// The state of one connection.
#[derive(Debug)]
pub struct PeerConnection {
    pub peer: Peer,
    pub(super) security: Security,
    pub(super) proof: Proof,
    hello: OnceLock<Hello>,
    /// The cluster that a client agent expects at this address, once it has joined one.
    lineage: OnceLock<Lineage>,
    /// The greeting of a server of another datacenter.
    remote: OnceLock<Hello>,
    pub(super) subscribed: AtomicBool,
    /// The `Instant` from which the next contact is recorded.
    next_contact: AtomicU64,
}

impl PeerConnection {
    pub const fn new(peer: Peer, security: Security) -> Self {
        Self {
            peer,
            security,
            proof: Proof::new(),
            hello: OnceLock::new(),
            lineage: OnceLock::new(),
            remote: OnceLock::new(),
            subscribed: AtomicBool::new(false),
            next_contact: AtomicU64::new(0),
        }
    }

    pub fn hello(&self) -> Option<&Hello> {
        self.hello.get()
    }

    /// The node name in the greeting.
    pub fn name(&self) -> Option<&str> {
        Some(&self.hello()?.name)
    }

    /// Records the caller's greeting, if this server accepts it. The first one stays.
    pub fn greet(&self, ours: &Hello, theirs: Hello) -> Result<(), PortError> {
        ours.admit(&theirs)?;
        self.require_node(&theirs.name)?;
        let _ = self.hello.set(theirs);
        Ok(())
    }

    /// Allows another subscription, since the last one was refused before it began.
    pub fn cancel_subscription(&self) {
        self.subscribed.store(false, Ordering::Relaxed);
    }

    pub fn set_lineage(&self, lineage: Lineage) {
        let _ = self.lineage.set(lineage);
    }

    /// Fails if the peer expects another cluster. Runs per request: at the greeting, this server may have had none.
    pub fn check_cluster<H: Host>(&self, host: &H) -> Result<(), PortError> {
        match (host.cluster().map(Lineage::of), self.lineage.get()) {
            (Some(ours), Some(&theirs)) if ours != theirs => Err(PortError::OtherCluster { ours, theirs }),
            _ => Ok(()),
        }
    }

    /// Records the greeting of another datacenter. `is_server`: its certificate may be that of a server there.
    pub fn greet_remote(&self, datacenter: &str, greeting: Greeting, is_server: bool) -> Result<(), PortError> {
        let Greeting { from, to } = greeting;
        if to != datacenter || from.datacenter == datacenter {
            return Err(PortError::OtherDatacenter { ours: datacenter.to_owned(), meant: to });
        }
        if !is_server {
            return Err(PortError::NotRemoteServer(from.datacenter));
        }
        let _ = self.remote.set(from);
        Ok(())
    }

    /// The datacenter of a server that has greeted from another one.
    pub fn remote(&self) -> Option<&str> {
        Some(&self.remote.get()?.datacenter)
    }

    /// The node that the certificate names.
    pub(super) fn certified_node(&self) -> Option<&str> {
        if let Peer::Agent(agent) = &self.peer { Some(&agent.node) } else { None }
    }

    /// Fails if the certificate is for a different node.
    pub(super) fn require_node(&self, node: &str) -> Result<(), PortError> {
        match self.certified_node() {
            Some(certified) if folded(certified) != folded(node) => Err(PortError::OtherNode(certified.to_owned())),
            _ => Ok(()),
        }
    }

    /// Whether the certificate is bound to a token.
    pub(super) const fn is_enrolled(&self) -> bool {
        matches!(&self.peer, Peer::Agent(agent) if agent.token.is_some())
    }

    /// Whether [`Self::check_again`] may ever fail.
    pub fn is_revocable<H: Host>(&self, host: &H) -> bool {
        self.is_enrolled() || !self.has_lasting_credential(host)
    }

    /// Checks the credentials of an open connection again, since its streams may outlast them.
    pub fn check_again<H: Host>(&self, host: &H) -> Result<(), PortError> {
        self.check_revocation(host)?;
        // A peer that has not greeted is served nothing, so it needs no credential yet.
        let has_greeted = self.remote().is_some() || self.hello().is_some();
        if has_greeted { self.check_credential(host) } else { Ok(()) }
    }

    /// Refuses a certificate whose token was deleted.
    pub(super) fn check_revocation<H: Host>(&self, host: &H) -> Result<(), PortError> {
        let Peer::Agent(agent) = &self.peer else { return Ok(()) };
        let view = host.view();
        let age_ms = u64::try_from(view.age(host.now()).as_millis()).unwrap_or(u64::MAX);
        if view.caught_up && agent.is_revoked(&view.store, host.unix_ms().saturating_sub(age_ms)) {
            return Err(PortError::Revoked(agent.node.clone()));
        }
        Ok(())
    }

    /// Records that the caller is alive, if its greeting has the name and the ID of a node. The greeting was checked
    /// against the certificate.
    pub(super) fn note_contact<H: Host>(&self, host: &H) {
        let Some(hello) = self.hello() else { return };
        let now = host.now();
        if now.0 < self.next_contact.load(Ordering::Relaxed) {
            return;
        }
        // A request that has waited through a pause of this process does not show that its caller is still alive.
        if host.state().pause.has_backlog(now) {
            return;
        }
        self.next_contact.store((now + CONTACT_INTERVAL).0, Ordering::Relaxed);
        if host.view().store.node(&hello.name).is_some_and(|node| node.id == Some(hello.node)) {
            host.state().contacts.note(hello.node, now);
        }
    }

    /// The response to the peer's heartbeat.
    pub fn heartbeat<H: Host>(&self, host: &H, view: &View) -> Content {
        self.note_contact(host);
        let name = self.node(&view.store);
        Content::Home(Box::new(HomeStatus {
            node: name.and_then(|name| view.store.node(name)).map(|node| node.create_index),
            leader: view.leader.as_ref().map(|leader| leader.rpc),
            interval_ms: servers::timing(host).heartbeat_interval().as_millis() as u32,
            server: status::of(host, name),
            protected: leader::protected(host, name),
            minimums: name.map(|name| view.store.minimums_on(name)).unwrap_or_default(),
            last_change: name.and_then(|name| view.store.last_change_for_agent(name)),
            acl_index: view.store.acl().index(),
            is_token_known: true,
        }))
    }

    /// The caller's node: by its certificate, or else by a greeting that has the id of an agent's node.
    pub(super) fn node(&self, store: &Store) -> Option<&str> {
        let has_id = |hello: &&Hello| {
            store.node(&hello.name).is_some_and(|node| node.id == Some(hello.node) && store.is_agent(node))
        };
        self.certified_node().or_else(|| Some(&self.hello().filter(has_id)?.name))
    }

    /// The rows that the caller may see: by its token, and all of its own node, which anti-entropy needs.
    pub(super) fn rows<H: Host>(
        &self,
        host: &H,
        view: &View,
        request: &RowsRequest,
    ) -> Result<Filtered<Store>, PortError> {
        let RowsRequest { scope, token, .. } = request;
        let is_own = |node: &str| self.hello().is_some_and(|hello| folded(&hello.name) == folded(node));
        match scope {
            Scope::Node(node) if is_own(node) && self.owns(host, view, node, token) => {
                Ok(rows::of_own_node(view, node).without_reachability())
            }
            // The agent learns of an unknown token when it writes its node, and logs that.
            Scope::Node(node) if is_own(node) => Ok(rows::filtered(host, view, scope, token)
                .unwrap_or_else(|_unknown| Filtered::rows(&view.store, scope, &Permissions::nothing()))
                .without_reachability()),
            _ => Ok(rows::filtered(host, view, scope, token)?),
        }
    }

    /// Whether the node in the greeting is really the peer's. Anyone can learn node ids from gossip, so a peer with a
    /// shared certificate must also have a token for the node.
    fn owns<H: Host>(&self, host: &H, view: &View, node: &str, token: &str) -> bool {
        if self.peer != Peer::Client && self.node(&view.store).is_some() {
            return true;
        }
        authorize::authorize_node_write(host, view, token, node).is_ok()
    }
}
