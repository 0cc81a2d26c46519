//! The server port without its transport: which caller may use which path, and the requests with one response.
//!
//! The runtime and the simulator call [`admit`] for every request, and [`serve`] for an [`Endpoint::Unary`]. A
//! certificate only opens the port. The token is checked where the request is executed, as for HTTP. This module never
//! reads a socket: TLS, framing and the streams of the other endpoints belong to the host.
//!
//! `admit` maps the path to an `Endpoint`, and checks it against the peer's identity and greeting, which `connection`
//! holds. `serve` decodes the body, and passes the request on. A forwarded HTTP request goes to `crate::dispatch`, and
//! a request for a view to `crate::cache::views`. The other submodules have these subjects:
//!
//! - `credentials`: the gossip key or token that a caller needs, the admission of new servers, and the keys for agents
//!   without gossip.
//! - `submission`: the commands that agents submit.
//! - `restore`: the sending side of a backup's restore, which passes through the log in steps. Steps that arrive at the
//!   port go to `submission`. `restore_plan` decides beforehand what a restore may replace.
//! - `enrol`: certificates and settings for new agents, and the current gossip keys and CAs for enrolled ones.
//!   The host calls it, not `serve`. Its paths need TLS, but no client certificate and no greeting.
//! - `servers`: the list of servers.
//! - `wan`: the requests of other datacenters.

mod connection;
mod credentials;
pub mod enrol;
pub mod restore;
pub mod restore_plan;
mod servers;
mod submission;
mod wan;

pub use connection::{Peer, PeerConnection, Security};

use crate::admission;
use crate::admission::state::Class;
use crate::authorize::AccessError;
use crate::cache::views;
use crate::dispatch::{operator, serve_forwarded};
use crate::forward::{confirmed_view, promptness, status};
use crate::host::Host;
use crate::monitors::leader;
use crate::wan::rows;
use bytes::Bytes;
use lictor_api::acl::{PERMISSION_DENIED, TokenError};
use lictor_api::call::Method;
use lictor_api::http::registration;
use lictor_api::rpc::credentials::{AdmissionRequest, KeysRequest};
use lictor_api::rpc::leader::{ContactsRequest, PromptnessRequest, SuspectsRequest};
use lictor_api::rpc::monitor::ProtectedRequest;
use lictor_api::rpc::operator::{AuditRequest, NotificationTestRequest};
use lictor_api::rpc::request::Request as _;
use lictor_api::rpc::restore::{RestoreTargetRequest, SaveBeforeRestoreRequest};
use lictor_api::rpc::servers::ServersRequest;
use lictor_api::rpc::status::StatusRequest;
use lictor_api::rpc::views::{RegistrationRequest, SUBSCRIBE, TokenLookup, VIEW};
use lictor_api::rpc::{
    self, Answered, Forwarded, Malformed, Message, Paths, RowsRequest, Submission, Submitted, decode_request,
    wan as remote,
};
use lictor_consensus::COMMAND_BYTES_MAX;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use lictor_gossip::Lineage;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Maximum size of a message that holds neither an HTTP request nor a command, in bytes.
pub const MESSAGE_MAX: usize = 4096;
/// Maximum size of a forwarded request without its body: the head of an HTTP request, and room for the encoding.
const HEAD_MAX: usize = 128 << 10;
/// Maximum time to confirm the commit index with a quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(800);

/// What a path does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Certificate,
    Settings,
    Refresh,
    Hello,
    Unary(Unary),
    /// A batch of [`Unary::BatchedCall`] requests.
    Calls,
    /// The subscription of a client cache.
    Subscribe,
    /// Saves a backup.
    Save,
    /// A stream of consensus messages.
    Letters,
    /// A snapshot for a server that lags behind the log.
    State,
    Bootstrap,
    /// The greeting of another datacenter.
    RemoteHello,
    /// Saves a backup of another datacenter, through this server.
    RelaySave,
    Replica,
    /// Saves a backup on this server, before a restore.
    SaveBeforeRestore,
    /// Uploads a backup for this server to restore.
    Restore,
}

/// A request with one response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unary {
    Call,
    /// A request that is not served if it would block or its result is large.
    BatchedCall,
    Submit,
    Identify,
    /// Reads the rows of a scope. With `current`, they come from a state that a quorum has confirmed.
    Part {
        current: bool,
    },
    View,
    Registration,
    Servers,
    Status,
    Echo,
    Monitor,
    RelayedMonitor,
    Protected,
    /// Asks when the listed agents last contacted this server.
    Contacts,
    Promptness,
    /// A request from another datacenter.
    Remote,
    /// Reads the rows of a scope in another datacenter, through this server.
    RelayPart,
    /// The leader's list of the agents without gossip that it has not heard from.
    Suspects,
    /// A new server asks the leader to add it.
    Admission,
    /// An agent without gossip waits for the gossip keys to change.
    Keys,
    /// Describes the cluster that a restore would change, for a client agent that plans one.
    RestoreTarget,
    /// Searches this server's audit log.
    Audit,
    NotificationTest,
}

/// Every path of this release.
const ENDPOINTS: &[(&str, Endpoint)] = &[
    ("/hello", Endpoint::Hello),
    ("/call", Endpoint::Unary(Unary::Call)),
    ("/letters", Endpoint::Letters),
    ("/state", Endpoint::State),
    ("/bootstrap", Endpoint::Bootstrap),
    ("/certificate", Endpoint::Certificate),
    ("/settings", Endpoint::Settings),
    (rpc::SUBMIT, Endpoint::Unary(Unary::Submit)),
    (rpc::PART, Endpoint::Unary(Unary::Part { current: false })),
    (rpc::CURRENT_PART, Endpoint::Unary(Unary::Part { current: true })),
    (rpc::SAVE, Endpoint::Save),
    (SaveBeforeRestoreRequest::PATH, Endpoint::SaveBeforeRestore),
    (rpc::restore::RESTORE, Endpoint::Restore),
    (rpc::CALLS, Endpoint::Calls),
    (rpc::REPLICA, Endpoint::Replica),
    (rpc::ECHO, Endpoint::Unary(Unary::Echo)),
    (ContactsRequest::PATH, Endpoint::Unary(Unary::Contacts)),
    (SuspectsRequest::PATH, Endpoint::Unary(Unary::Suspects)),
    (PromptnessRequest::PATH, Endpoint::Unary(Unary::Promptness)),
    (AdmissionRequest::PATH, Endpoint::Unary(Unary::Admission)),
    (KeysRequest::PATH, Endpoint::Unary(Unary::Keys)),
    (rpc::refresh::REFRESH, Endpoint::Refresh),
    (RestoreTargetRequest::PATH, Endpoint::Unary(Unary::RestoreTarget)),
    (ServersRequest::PATH, Endpoint::Unary(Unary::Servers)),
    (VIEW, Endpoint::Unary(Unary::View)),
    (SUBSCRIBE, Endpoint::Subscribe),
    (TokenLookup::PATH, Endpoint::Unary(Unary::Identify)),
    (RegistrationRequest::PATH, Endpoint::Unary(Unary::Registration)),
    (StatusRequest::PATH, Endpoint::Unary(Unary::Status)),
    (remote::REQUEST, Endpoint::Unary(Unary::Remote)),
    (remote::ROWS, Endpoint::Unary(Unary::Remote)),
    (remote::HELLO, Endpoint::RemoteHello),
    (remote::SAVE, Endpoint::Save),
    (remote::RELAY_PART, Endpoint::Unary(Unary::RelayPart)),
    (remote::RELAY_SAVE, Endpoint::RelaySave),
    (rpc::monitor::MONITOR, Endpoint::Unary(Unary::Monitor)),
    (rpc::monitor::RELAYED_MONITOR, Endpoint::Unary(Unary::RelayedMonitor)),
    (ProtectedRequest::PATH, Endpoint::Unary(Unary::Protected)),
    (AuditRequest::PATH, Endpoint::Unary(Unary::Audit)),
    (NotificationTestRequest::PATH, Endpoint::Unary(Unary::NotificationTest)),
];

/// The paths that this server serves, which are its response to a greeting.
pub fn paths() -> Paths {
    Paths::new(&Vec::from_iter(ENDPOINTS.iter().map(|(path, _)| *path)))
}

impl Unary {
    /// Maximum size of the request, in bytes.
    pub const fn body_max(self) -> usize {
        match self {
            Self::Call | Self::Submit | Self::Remote => COMMAND_BYTES_MAX,
            Self::Monitor => rpc::monitor::REPORT_MAX,
            Self::RelayedMonitor => rpc::monitor::REPORT_MAX + MESSAGE_MAX,
            Self::Contacts | Self::Suspects => rpc::leader::CONTACTS_MAX,
            _ => MESSAGE_MAX,
        }
    }

    /// The request's admission class; `None` if that depends on the body, or if serving costs less than refusing.
    const fn class(self) -> Option<Class> {
        match self {
            Self::Identify => Some(Class::Health),
            // Only a full sync of anti-entropy reads confirmed rows.
            Self::Part { current: true } => Some(Class::Background),
            Self::Part { .. } | Self::View | Self::RelayPart => Some(Class::Subscription),
            _ => None,
        }
    }

    /// Whether the request is safe to repeat on another connection if its response is too large for the shared one.
    pub fn may_move(self, body: &[u8]) -> bool {
        match self {
            // The method is the first field.
            Self::Call => matches!(postcard::take_from_bytes(body), Ok((Method::Get, _))),
            _ => matches!(self, Self::Identify | Self::Part { .. } | Self::View | Self::Protected),
        }
    }

    /// The response to a request that this server has no room for.
    pub fn busy(self) -> Result<Bytes, PortError> {
        match self {
            Self::Call => Ok(rpc::encode(&Answered::Unserved(Unserved::Busy))),
            Self::Submit => Ok(rpc::encode(&Submitted::Unserved(Unserved::Busy))),
            _ => Err(Unserved::Busy.into()),
        }
    }
}

/// Why a request was not served. The text is the body of the response.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    #[error("this server's release does not serve {0}: upgrade the older of the two agents")]
    Path(String),
    #[error(
        "certificates and settings are given over TLS only: set ca_file on this agent, and cert_file on the servers"
    )]
    PlainText,
    #[error(
        "this server accepts only agents that have a certificate of its CA: set cert_file, key_file and \
         verify_outgoing in tls.internal_rpc, or auto_encrypt.tls"
    )]
    Unverified,
    #[error("only servers take part in consensus, and the certificate of this agent does not name one")]
    NotServer,
    #[error("this server's certificate has the name server.<datacenter>.<domain>, so every server's must have it")]
    NoServerName,
    #[error(
        "gossip is encrypted here, so the server port requires a credential: set encrypt to the cluster's \
         gossip key, also with disable_gossip, and after a missed rotation remove serf/ from the data directory. A \
         client agent may have a valid token in acl.tokens.agent instead. Upgrade an agent of 0.3.0 or earlier"
    )]
    NoCredential,
    #[error("a new server of this cluster needs a token with 'node:write' on {0:?}: set it in acl.tokens.agent")]
    NoServerToken(String),
    #[error("this agent has none of the servers' gossip keys: set encrypt, and remove serf/ from its data directory")]
    OtherKeys,
    #[error("this server is of datacenter {ours:?}, and the caller meant {meant:?}: correct advertise_addr_wan there")]
    OtherDatacenter { ours: String, meant: String },
    #[error(
        "the caller's certificate is not that of a server of datacenter {0:?}: it needs the name server.{0}.<domain>"
    )]
    NotRemoteServer(String),
    #[error("the server at this address is of cluster {ours}, and this agent of cluster {theirs}: check retry_join")]
    OtherCluster { ours: Lineage, theirs: Lineage },
    #[error("say hello first: this is lictor's internal RPC port")]
    NoHello,
    #[error(transparent)]
    Hello(#[from] rpc::Refusal),
    #[error("{PERMISSION_DENIED}: the agent's certificate is valid only for node {0:?}")]
    OtherNode(String),
    #[error("the certificate of node {0:?} is revoked, because its token no longer exists: invite the machine again")]
    Revoked(String),
    #[error("{PERMISSION_DENIED}: agents do not submit this command; use the HTTP API")]
    Command,
    #[error("the registration is too large: it may have {command} bytes, and each name or id {name}")]
    TooLarge { command: usize, name: usize },
    #[error(transparent)]
    Registration(#[from] registration::Bad),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(transparent)]
    Unserved(#[from] Unserved),
}

/// Decides whether a caller may use a path, before the body is read.
pub fn admit<H: Host>(host: &H, connection: &PeerConnection, path: &str) -> Result<Endpoint, PortError> {
    let Some(&(_, endpoint)) = ENDPOINTS.iter().find(|(known, _)| *known == path) else {
        return Err(PortError::Path(path.to_owned()));
    };

    match endpoint {
        // Enrolment and refresh requests carry their own credential.
        Endpoint::Certificate | Endpoint::Settings | Endpoint::Refresh => {
            return if connection.security == Security::Plain { Err(PortError::PlainText) } else { Ok(endpoint) };
        }
        _ if connection.peer == Peer::Unverified => return Err(PortError::Unverified),
        Endpoint::Letters
        | Endpoint::State
        | Endpoint::Bootstrap
        | Endpoint::Replica
        | Endpoint::Unary(
            Unary::Contacts
            | Unary::Suspects
            | Unary::Promptness
            | Unary::RelayedMonitor
            | Unary::Admission
            | Unary::Audit
            | Unary::NotificationTest,
        ) => {
            if connection.peer != Peer::Server {
                return Err(PortError::NotServer);
            }
            connection.proof.note_server_request();
        }
        // No check of the cluster: this request is how an agent learns that its cluster has a successor.
        Endpoint::Unary(Unary::Servers) => connection.check_revocation(host)?,
        Endpoint::Hello
        | Endpoint::RemoteHello
        | Endpoint::RelaySave
        | Endpoint::SaveBeforeRestore
        | Endpoint::Restore
        | Endpoint::Unary(_)
        | Endpoint::Calls
        | Endpoint::Subscribe
        | Endpoint::Save => {
            connection.check_cluster(host)?;
            connection.check_revocation(host)?;
            connection.note_contact(host);
        }
    }
    if endpoint == Endpoint::RemoteHello {
        connection.proof.note_remote_greeting();
    }
    connection.check_credential(host)?;

    // Agents open a connection for each subscription, so a second one on the same connection is refused.
    if endpoint == Endpoint::Subscribe && connection.subscribed.swap(true, Ordering::Relaxed) {
        return Err(Unserved::Busy.into());
    }
    let has_greeted =
        if remote::is_remote(path) { connection.remote().is_some() } else { connection.hello().is_some() };
    let is_greeting = matches!(endpoint, Endpoint::Hello | Endpoint::RemoteHello);
    if has_greeted || is_greeting { Ok(endpoint) } else { Err(PortError::NoHello) }
}

/// Serves a request that [`admit`] has accepted, and encodes the response.
pub async fn serve<H: Host>(
    host: &H,
    connection: &PeerConnection,
    request: Unary,
    body: Bytes,
) -> Result<Message, PortError> {
    if let Some(class) = request.class() {
        admission::start(host, class, connection.name()).await?;
    }

    let response = match request {
        Unary::Call | Unary::BatchedCall => {
            let batched = request == Unary::BatchedCall;
            return Ok(serve_forwarded(host, forwarded(connection, body)?, batched).await.into());
        }
        Unary::Submit => {
            let (submission, token) = decode_request(&body)?;
            let size = body.len();
            drop(body);
            rpc::encode(&Box::pin(submission::submit(host, connection, Submission { token, ..submission }, size)).await)
        }
        Unary::Identify => {
            let TokenLookup(secret) = decode_request(&body)?;
            TokenLookup::encode_response(&views::identify(host, secret.reveal()).await?)
        }
        Unary::Part { current } => part(host, connection, RowsRequest { current, ..decode_request(&body)? }).await?,
        Unary::Remote => {
            let from = connection.remote().ok_or(PortError::NoHello)?;
            let request = decode_request(&body)?;
            drop(body);
            return Ok(Box::pin(wan::serve(host, from, request)).await);
        }
        Unary::RelayPart => {
            let (datacenter, request): (String, _) = decode_request(&body)?;
            rows::encode(Box::pin(rows::part(host, &datacenter, request)).await)
        }
        Unary::View => views::fetch(host, decode_request(&body)?).await?,
        Unary::Registration => {
            RegistrationRequest::encode_response(&views::registration(host, connection.node(&host.view().store))?)
        }
        Unary::Servers => ServersRequest::encode_response(&servers::list(host, connection)?),
        Unary::Echo => body,
        Unary::Admission => {
            Box::pin(credentials::admit_server(host, connection, decode_request(&body)?)).await?;
            AdmissionRequest::encode_response(&())
        }
        Unary::Keys => {
            KeysRequest::encode_response(&Box::pin(credentials::changed_keys(host, decode_request(&body)?)).await?)
        }
        Unary::RestoreTarget => {
            let RestoreTargetRequest(token) = decode_request(&body)?;
            RestoreTargetRequest::encode_response(&Box::pin(restore_plan::own_target(host, token.reveal())).await?)
        }
        Unary::Audit => {
            AuditRequest::encode_response(&Box::pin(operator::search(host, &decode_request(&body)?)).await?)
        }
        Unary::NotificationTest => {
            NotificationTestRequest::encode_response(&Box::pin(operator::test(host, &decode_request(&body)?)).await?)
        }
        Unary::Promptness => PromptnessRequest::encode_response(&Box::pin(promptness(host)).await),
        Unary::Contacts => {
            let ContactsRequest(nodes) = decode_request(&body)?;
            ContactsRequest::encode_response(&host.state().contacts.ages(&nodes, host.now()))
        }
        Unary::Suspects => {
            let SuspectsRequest(suspects) = decode_request(&body)?;
            host.state().contacts.set_suspects(suspects, host.now());
            SuspectsRequest::encode_response(&host.state().contacts.is_overloaded(host.now()))
        }
        Unary::Monitor => {
            let report = rpc::monitor::Report::decode(&body)?;
            let node = connection.node(&host.view().store);
            let is_trusted = connection.peer == Peer::Server;
            Box::pin(leader::receive_or_relay(host, node, is_trusted, report)).await.encode()
        }
        Unary::RelayedMonitor => {
            let (node, report): (String, Bytes) = rpc::decode(&body)?;
            leader::receive(host, Some(&node), false, rpc::monitor::Report::decode(&report)?).encode()
        }
        Unary::Protected => {
            ProtectedRequest::encode_response(&leader::protected(host, connection.node(&host.view().store)))
        }
        Unary::Status => StatusRequest::encode_response(&status::of(host, connection.node(&host.view().store))),
    };
    Ok(response.into())
}

fn forwarded(connection: &PeerConnection, body: Bytes) -> Result<Forwarded, Malformed> {
    let mut forwarded: Forwarded = decode_request(&body)?;
    if body.len() - forwarded.call.body.len() > HEAD_MAX {
        return Err(Malformed);
    }
    // A blocking query must not hold the encoded copy.
    drop(body);
    if let Some(node) = connection.certified_node() {
        forwarded.call.agent = Some(node.into());
    }
    Ok(forwarded)
}

fn caught_up(view: Arc<View>) -> Result<Arc<View>, Unserved> {
    if view.caught_up { Ok(view) } else { Err(Unserved::NotCaughtUp) }
}

async fn part<H: Host>(host: &H, connection: &PeerConnection, request: RowsRequest) -> Result<Bytes, PortError> {
    let view = if request.current { confirmed_view(host, host.now() + QUORUM_TIMEOUT).await? } else { host.view() };
    let rows = connection.rows(host, &*caught_up(view)?, &request)?;
    Ok(rows.encode(request.known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_keeps_its_paths() {
        let expected = "/hello /call /letters /state /bootstrap /certificate /settings /submit/2 /part/3 /part/current \
            /save/2 /save/before-restore /calls /replica /echo /contacts /suspects /promptness /admission /keys \
            /refresh /restore/target /servers /view/2 /subscribe/5 /identify/2 /registration /status /wan /wan/2 \
            /wan/hello /wan/save /relay/part/2 /relay/save /monitor/2 /monitor/relayed /protected";
        let listed = Bytes::from(paths());
        for path in expected.split(' ') {
            assert!(listed.split(|byte| *byte == b'\n').any(|line| line == path.as_bytes()), "{path}");
        }
    }
}
