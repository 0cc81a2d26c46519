//! The credentials that the server port requires, besides those of TLS itself.
//!
//! Where gossip requires a key, every caller needs that key, a certificate or a token. A token is not enough to act as a
//! server. Nor is a certificate that lacks the servers' name, if this server's own has it.

use super::{Peer, PeerConnection, PortError, Security};
use crate::authorize::{authorize_node_write, identify_locally};
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, perform, with_timeout};
use crate::servers::gossip;
use lictor_api::acl::Principal;
use lictor_api::call::AgentAction;
use lictor_api::rpc::CertificateRequest;
use lictor_api::rpc::credentials::{AdmissionRequest, Credentials, KEYS_WAIT, KeysRequest, KeysResponse};
use lictor_catalog::model::Secret;
use lictor_consensus::Member as Voter;
use lictor_core::server::tags::ServerTags;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use lictor_gossip::{KEYS_MAX, Key, Member};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use uuid::Uuid;

/// The credential that a peer has presented since the TLS handshake, and the roles that it has claimed.
#[derive(Debug)]
pub(super) struct Proof {
    challenge: OnceLock<Uuid>,
    credential: OnceLock<Credential>,
    /// The peer has used a path that only servers may use.
    acts_as_server: AtomicBool,
    /// The peer has begun to greet as a server of another datacenter.
    is_remote: AtomicBool,
}

#[derive(Debug)]
enum Credential {
    /// The peer has proved that it has a gossip key. That lasts for the connection, so a rotation interrupts nothing.
    GossipKey,
    /// The token is verified at each use, since it may be deleted.
    Token(Secret),
}

impl Proof {
    pub(super) const fn new() -> Self {
        Self {
            challenge: OnceLock::new(),
            credential: OnceLock::new(),
            acts_as_server: AtomicBool::new(false),
            is_remote: AtomicBool::new(false),
        }
    }

    pub(super) fn note_server_request(&self) {
        self.acts_as_server.store(true, Ordering::Relaxed);
    }

    pub(super) fn note_remote_greeting(&self) {
        self.is_remote.store(true, Ordering::Relaxed);
    }

    fn has_key(&self) -> bool {
        matches!(self.credential.get(), Some(Credential::GossipKey))
    }

    fn has_token<H: Host>(&self, host: &H) -> bool {
        matches!(self.credential.get(), Some(Credential::Token(token)) if is_token(host, &host.view(), token.reveal()))
    }
}

/// Whether `secret` belongs to a valid ACL token. Neither the default policy nor the anonymous token counts.
fn is_token<H: Host>(host: &H, view: &View, secret: &str) -> bool {
    !secret.is_empty()
        && identify_locally(host, view, secret).is_ok_and(|caller| matches!(caller.who, Principal::Token(_)))
}

impl PeerConnection {
    const fn is_certified(&self) -> bool {
        !matches!(self.security, Security::Plain | Security::Encrypted)
    }

    fn lacks_key<H: Host>(&self, host: &H) -> bool {
        host.facts().config.requires_gossip_key() && !self.proof.has_key() && !self.is_certified()
    }

    pub(super) fn has_lasting_credential<H: Host>(&self, host: &H) -> bool {
        let may_lack_name = self.peer == Peer::Server && self.security == Security::OtherName;
        !may_lack_name && !self.lacks_key(host)
    }

    /// Verifies the credentials in a request's header. Returns a challenge if the peer must still send them.
    pub fn authenticate<H: Host>(&self, host: &H, header: &[u8]) -> Option<Uuid> {
        if !self.lacks_key(host) {
            return None;
        }
        let (Some(&challenge), Some(Credentials { keys, token })) =
            (self.proof.challenge.get(), Credentials::from_header(header))
        else {
            return Some(*self.proof.challenge.get_or_init(|| host.secret()));
        };

        let is_proved = |own: &Key| keys.iter().take(KEYS_MAX).any(|proof| own.verifies(challenge, proof));
        let has_key = host.state().gossip_keys.borrow().iter().any(is_proved);
        let _ = self.proof.credential.set(if has_key { Credential::GossipKey } else { Credential::Token(token) });
        None
    }

    fn missing_credential<H: Host>(&self, host: &H) -> Option<PortError> {
        let acts_as_server = self.proof.acts_as_server.load(Ordering::Relaxed);
        if acts_as_server && self.security == Security::OtherName {
            return Some(PortError::NoServerName);
        }

        let needs_key = acts_as_server || self.proof.is_remote.load(Ordering::Relaxed);
        let is_missing = self.lacks_key(host) && (needs_key || !self.proof.has_token(host));
        is_missing.then_some(PortError::NoCredential)
    }

    pub(super) fn check_credential<H: Host>(&self, host: &H) -> Result<(), PortError> {
        self.missing_credential(host).map_or(Ok(()), |error| Err(refusal(host, error)))
    }

    /// Checks that an agent which requests a certificate has a credential. The request's own token counts as one.
    pub fn check_enrolment<H: Host>(&self, host: &H, request: &CertificateRequest) -> Result<(), PortError> {
        if self.lacks_key(host) && !is_token(host, &host.view(), &request.token) {
            return Err(refusal(host, PortError::NoCredential));
        }
        Ok(())
    }
}

/// The error for a caller without a credential. A starting server has it retry, since its log may yet bring the token.
fn refusal<H: Host>(host: &H, error: PortError) -> PortError {
    let is_starting = host.cluster().is_some() && !host.view().caught_up;
    if is_starting { Unserved::NotCaughtUp.into() } else { error }
}

/// Lets the leader add the server that has greeted, if it has the servers' name in its certificate or a token for its node.
pub(super) async fn admit_server<H: Host>(
    host: &H,
    connection: &PeerConnection,
    request: AdmissionRequest,
) -> Result<(), PortError> {
    let view = host.view();
    let hello = connection.hello().ok_or(PortError::NoHello)?;
    if !view.leading {
        return Err(Unserved::NoLeader.into());
    }

    let is_sender = |member: &&Member| member.id == hello.node && *member.name == *hello.name;
    let local = host.local();
    let sender = local.members.iter().find(is_sender).ok_or(Unserved::NotCaughtUp)?;
    let Some(ServerTags { engine: Some(engine), cluster, .. }) = ServerTags::of(sender) else {
        return Err(Unserved::NotCaughtUp.into());
    };

    let may_write_node =
        |secret| is_token(host, &view, secret) && authorize_node_write(host, &view, secret, &hello.name).is_ok();
    let has_token = request.tokens(sender, view.store.acl()).any(|token| may_write_node(token.secret.reveal()));
    if host.facts().config.admits_servers_by_token() && !has_token && connection.security != Security::ServerName {
        // A voter that has restarted needs no token, and will hear from this leader.
        let is_member = cluster.is_some() && view.servers.iter().any(|server| server.id == sender.id);
        return Err(if is_member { Unserved::Busy.into() } else { PortError::NoServerToken(hello.name.clone()) });
    }
    let action = AgentAction::AdmitServer(Voter { engine, node: hello.node });
    if perform(host, action, CALL_TIMEOUT).await { Ok(()) } else { Err(Unserved::NoLeader.into()) }
}

/// Waits until this server's gossip keys differ from the caller's, and seals them with one that both have.
pub(super) async fn changed_keys<H: Host>(host: &H, request: KeysRequest) -> Result<KeysResponse, PortError> {
    let differ = |keys: &Vec<Key>| !keys.iter().map(Key::fingerprint).eq(request.fingerprints.iter().cloned());
    let mut changes = host.state().gossip_keys.subscribe();
    let change = async { changes.wait_for(differ).await.map(|keys| keys.clone()) };
    let Some(Ok(keys)) = with_timeout(host, KEYS_WAIT, change).await else { return Ok(None) };

    // A server that gossip has isolated may have missed a key rotation itself.
    if gossip::is_isolated(host) {
        return Err(Unserved::NotCaughtUp.into());
    }
    let common = keys.iter().find(|key| request.fingerprints.contains(&key.fingerprint()));
    Ok(common.ok_or(PortError::OtherKeys)?.seal(&keys, request.id, host.secret()))
}
