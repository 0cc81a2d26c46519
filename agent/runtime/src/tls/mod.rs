//! TLS for the HTTP API, gRPC, DNS and the connections between agents.
//!
//! `Tls` holds the agent's certificates and the CAs that it trusts, and performs the handshakes. The files that the
//! configuration names are read again at each reload. New connections get the new certificates, and open ones continue
//! while their client is trusted. If a file cannot be used, the last good certificates stay.
//!
//! `files` reads and checks the files, and `contexts` builds each `acceptor` and connector from them. `cluster`
//! verifies clients of the server port when the cluster's own CA signs for agents, and `server_cas` holds the CAs that
//! an invited agent has from the servers. `session` keeps a connection from outliving the certificate that opened it.
//! Certificates are not requested or renewed here, but in `background::enrol`.

mod acceptor;
mod cluster;
mod contexts;
mod files;
mod server_cas;
pub(super) mod session;

pub use acceptor::Acceptor;
pub use files::{TlsError, files_below, identity};
pub use server_cas::ServerCas;

pub(crate) use files::expires_soon;

use crate::limits::pacing;
use crate::net::{dial, linger};
use crate::os::clock;
use crate::os::throttle::throttled;
use arc_swap::ArcSwap;
use contexts::{TlsContexts, TlsMaterial};
use files::{OwnCertificate, PortFiles};
use futures_util::FutureExt as _;
use lictor_api::ca::agents::CertificateOptions;
use lictor_base::sync::lock;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::{ListenerTls, TlsConfig};
use lictor_pki::{explain, tls_error};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use session::{Port, Session};
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

/// The first byte of every TLS connection (RFC 8446 §5.1). No request in plain text begins with it.
const HANDSHAKE: u8 = 22;

/// Maximum time until a client of DNS has begun TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection, with TLS or without.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The agent's certificates, and the CAs that it trusts.
pub struct Tls {
    contexts: ArcSwap<TlsContexts>,
    /// Signals that `contexts` was replaced.
    changes: tokio::sync::watch::Sender<()>,
    /// The settings and certificates from which the contexts were built.
    material: Mutex<TlsMaterial>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads all files. A certificate that is not valid now is only warned of: the clock may not be set yet.
    pub fn new(config: &TlsConfig) -> Result<Self, TlsError> {
        let material = TlsMaterial::read(config)?;
        let now = clock::unix_ms() / 1000;
        for invalid in material.invalid(now).chain(material.defects(now)) {
            tracing::warn!("TLS: {invalid}");
        }
        let contexts = ArcSwap::from_pointee(material.contexts()?);
        Ok(Self { contexts, changes: tokio::sync::watch::Sender::new(()), material: Mutex::new(material) })
    }

    /// Reads all files again. A new certificate must be valid.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub(crate) fn reload(&self, config: &TlsConfig) -> Result<(), TlsError> {
        let mut read = TlsMaterial::read(config)?;
        let old = self.material().clone();
        if let Some(invalid) = read.without(&old).invalid(clock::unix_ms() / 1000).next() {
            return Err(invalid);
        }
        for defect in read.defects(clock::unix_ms() / 1000) {
            tracing::warn!("TLS: {defect}");
        }
        self.change(|material| {
            // Keep the parts that do not come from the files just read.
            read.roots = std::mem::take(&mut material.roots);
            read.issued = material.issued.take();
            read.grpc = material.grpc.take();
            read.server_cas = std::mem::take(&mut material.server_cas);
            *material = read;
        })
    }

    /// Reads the files of `tls.grpc`.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub(crate) fn configure_grpc(&self, port_config: &ListenerTls) -> Result<(), TlsError> {
        let found = PortFiles::read(port_config)?;
        self.change(|material| material.grpc = Some((port_config.clone(), found)))
    }

    /// Also trusts agents that have a certificate of one of these CAs, in place of those that were passed before.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub(crate) fn trust<'a>(&self, roots: impl IntoIterator<Item = &'a [u8]>) -> Result<(), TlsError> {
        self.change(|material| {
            material.roots = roots.into_iter().map(|root| CertificateDer::from(root.to_vec())).collect()
        })
    }

    /// Whether any root of the cluster's own CA is trusted.
    pub(crate) fn has_roots(&self) -> bool {
        !self.material().roots.is_empty()
    }

    pub(crate) async fn wait_for_roots(&self) {
        let mut changes = self.changes.subscribe();
        while !self.has_roots() && changes.changed().await.is_ok() {}
    }

    /// Presents this certificate, from the servers, where the configuration names none.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub(crate) fn show(&self, certificate: &[u8], key: &[u8]) -> Result<(), TlsError> {
        let issued = OwnCertificate::issued(certificate, key)?;
        self.change(|material| material.issued = Some(issued))
    }

    fn material(&self) -> MutexGuard<'_, TlsMaterial> {
        lock(&self.material)
    }

    fn change(&self, change: impl FnOnce(&mut TlsMaterial)) -> Result<(), TlsError> {
        let mut material = self.material();
        let mut changed = material.clone();
        change(&mut changed);
        self.contexts.store(Arc::new(changed.contexts()?));
        *material = changed;
        self.changes.send_replace(());
        Ok(())
    }

    /// Whether the HTTPS certificate lists this DNS name. A wildcard does not count: others may own names under it.
    pub(crate) fn has_https_name(&self, name: &str) -> bool {
        let mut listed = CertificateOptions::default();
        if let Some(certificate) = self.material().https_certificate() {
            listed.add_names_of_der(certificate);
        }
        listed.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// In how many seconds the first of the agent's certificates expires.
    pub(crate) fn expires_in(&self) -> Option<u64> {
        self.contexts
            .load()
            .earliest_expiry
            .map(|earliest_expiry| earliest_expiry.saturating_sub(clock::unix_ms() / 1000))
    }

    /// In how many seconds the CA of the servers expires.
    pub(crate) fn authority_expires_in(&self) -> Option<u64> {
        Some(self.material().authority_validity()?.1.saturating_sub(clock::unix_ms() / 1000))
    }

    pub(crate) fn verifies_server_name(&self) -> bool {
        self.contexts.load().server_name.is_some()
    }

    /// Whether this server's certificate has the servers' name, although `verify_server_hostname` is off.
    pub(crate) fn has_unverified_server_name(&self) -> bool {
        self.contexts.load().own_server_name.is_some()
    }

    /// How many certificates an operator must replace within a week.
    pub(crate) fn count_expiring(&self) -> usize {
        self.material().count_expiring(clock::unix_ms() / 1000, 7 * 24 * 3600)
    }

    /// The certificates that are not valid now, or soon will not be.
    pub fn conditions(&self) -> Vec<Condition> {
        let material = self.material();
        let now = clock::unix_ms() / 1000;
        let problems = material.invalid(now).chain(material.expiring(now)).chain(material.authority_expiry(now));
        let condition = |problem: TlsError| match problem {
            TlsError::Waning { .. } | TlsError::AuthorityExpiring { .. } => {
                Condition::new(ConditionKind::CertificateExpiring, problem.to_string())
            }
            _ => Condition::new(ConditionKind::CertificateInvalid, problem.to_string()),
        };
        problems.map(condition).collect()
    }

    /// The CAs that the agent trusts, and the certificate that it presents to servers.
    pub(crate) fn as_client(&self) -> (Vec<CertificateDer<'static>>, Option<Arc<SingleCertAndKey>>) {
        self.material().as_client()
    }

    pub(crate) fn is_issued_valid(&self) -> bool {
        self.material().issued.as_ref().is_some_and(|issued| issued.invalid(clock::unix_ms() / 1000).is_none())
    }

    /// The remaining validity of the certificate that the servers have issued to this agent.
    pub(crate) fn issued_validity(&self) -> Duration {
        let not_after = self.material().issued.as_ref().map_or(0, |issued| issued.not_after);
        Duration::from_secs(not_after.saturating_sub(clock::unix_ms() / 1000))
    }

    /// Begins TLS on a connection of a client of the HTTP API. `None`: it has failed, or there is no certificate.
    pub(crate) async fn accept(&self, stream: TcpStream, limit: Duration) -> Option<TlsStream<TcpStream>> {
        self.accept_session(stream, limit).await.map(|(stream, _)| stream)
    }

    /// As [`Tls::accept`], with the session that limits the connection's life.
    pub(super) async fn accept_session(
        &self,
        stream: TcpStream,
        limit: Duration,
    ) -> Option<(TlsStream<TcpStream>, Session)> {
        let contexts = self.contexts.load_full();
        let peer = stream.peer_addr().ok()?;
        let accepted = accept_handshake(contexts.https.as_ref()?, stream, limit).await;
        let stream = accepted.inspect_err(|error| throttled!(debug, "no TLS with {peer}: {}", explain(error))).ok()?;
        let session = Session::new(Port::Https, contexts, Some(stream.get_ref().1));
        (!session.remaining().is_zero()).then_some((stream, session))
    }

    /// As [`Tls::accept_session`], for a client of gRPC.
    pub(super) async fn accept_grpc(
        &self,
        stream: TcpStream,
        limit: Duration,
    ) -> Option<(TlsStream<TcpStream>, Session)> {
        let contexts = self.contexts.load_full();
        let peer = stream.peer_addr().ok()?;
        let Some(acceptor) = &contexts.grpc else {
            throttled!(warn, "{peer} connects to ports.grpc_tls, which has no certificate: set tls.grpc.cert_file");
            return None;
        };
        let accepted = accept_handshake(acceptor, stream, limit).await;
        let stream =
            accepted.inspect_err(|error| throttled!(warn, "no TLS for gRPC with {peer}: {}", explain(error))).ok()?;
        let session = Session::new(Port::Grpc, contexts, Some(stream.get_ref().1));
        (!session.remaining().is_zero()).then_some((stream, session))
    }

    /// Accepts a connection of a DNS client, with TLS if it starts a handshake.
    pub(crate) async fn admit_client(self: Arc<Self>, stream: TcpStream) -> Option<Box<dyn Stream>> {
        // In plain DNS, the first byte of a handshake would announce a query of more than 5,000 bytes, which no client sends.
        if begins_tls(&stream).await? {
            return Some(Box::new(self.accept(stream, HANDSHAKE_TIMEOUT).await?));
        }
        Some(Box::new(stream))
    }

    /// Accepts a connection of an agent, with TLS if it starts a handshake. The session identifies the agent and limits
    /// the connection's life.
    /// `awaits_roots`: this server may not have the root that signed the agent's certificate yet.
    pub(super) async fn admit(
        &self,
        stream: TcpStream,
        limit: Duration,
        awaits_roots: bool,
    ) -> Option<(Box<dyn Stream>, Session)> {
        let is_tls = timeout(limit, begins_tls(&stream)).await.ok()??;
        let contexts = self.contexts.load_full();
        if !is_tls {
            return Some((Box::new(stream), Session::new(Port::Rpc, contexts, None)));
        }

        let peer = stream.peer_addr().ok()?;
        let Some(acceptor) = contexts.rpc.clone() else {
            throttled!(warn, "{peer} speaks TLS, and this server has no certificate: set tls.internal_rpc.cert_file");
            return None;
        };

        let accepted = accept_handshake(&acceptor, stream, limit).await;
        let stream = accepted
            .inspect_err(|error| match tls_error(error) {
                Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) if awaits_roots => {
                    throttled!(info, "the agent at {peer} cannot be verified until this server has caught up");
                }
                _ => throttled!(warn, "no TLS with the agent at {peer}: {}", explain(error)),
            })
            .ok()?;

        let session = Session::new(Port::Rpc, contexts, Some(stream.get_ref().1));
        // Check the expiry here, since a resumed handshake does not verify the certificate again.
        (!session.remaining().is_zero()).then_some((Box::new(stream), session))
    }

    /// Opens a connection to a server of this datacenter, from `source` where that works.
    ///
    /// A connection `for_enrolment` is always verified, and is made without the agent's certificate, which may have expired.
    pub async fn connect_from(
        &self,
        source: Option<IpAddr>,
        to: SocketAddr,
        for_enrolment: bool,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        self.connect_local(source, to, for_enrolment, Duration::MAX).await
    }

    /// As [`Self::connect_from`]. Each handshake has the `timeout` for itself, since each takes a round trip.
    pub(crate) async fn connect_local(
        &self,
        source: Option<IpAddr>,
        to: SocketAddr,
        for_enrolment: bool,
        timeout: Duration,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let contexts = self.contexts.load_full();
        let dial = || dial::local_server(source, to);
        Self::connect_as(&contexts, contexts.server_name.clone(), dial, to, for_enrolment, timeout).await
    }

    /// Opens a connection to a server of another datacenter, whose certificate must name that one.
    pub(crate) async fn connect_remote(
        &self,
        source: Option<IpAddr>,
        to: SocketAddr,
        datacenter: &str,
        timeout: Duration,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let contexts = self.contexts.load_full();
        let dial = || async move {
            dial::server(source, to).await.inspect(|stream| pacing::limit_unsent(&SockRef::from(stream)))
        };
        Self::connect_as(&contexts, contexts.server_name_in(datacenter), dial, to, false, timeout).await
    }

    async fn connect_as<F: Future<Output = io::Result<TcpStream>>>(
        contexts: &TlsContexts,
        name: Option<ServerName<'static>>,
        dial: impl Fn() -> F,
        to: SocketAddr,
        for_enrolment: bool,
        timeout: Duration,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let dial = || tokio::time::timeout(timeout, dial()).map(|result| result?);
        let stream = dial().await.map_err(ConnectError::Unreachable)?;
        let Some(connectors) = &contexts.connectors else {
            return if for_enrolment { Err(ConnectError::NoAuthority { to }) } else { Ok(Box::new(stream)) };
        };

        let connector = if for_enrolment { &connectors.for_enrolment } else { &connectors.with_certificate };
        let name = name.unwrap_or_else(|| ServerName::from(to.ip()));
        let handshake = tokio::time::timeout(timeout, connector.connect(name, stream)).await;
        let cause = match handshake.map_err(|elapsed| ConnectError::Unreachable(elapsed.into()))? {
            Ok(stream) => return Ok(Box::new(stream)),
            Err(cause) => cause,
        };

        if connectors.required && cause.kind() != io::ErrorKind::InvalidData {
            // Dial again to tell a stopped server from one without TLS, which also closes but still listens.
            dial().await.map_err(ConnectError::Unreachable)?;
        }
        if connectors.required || for_enrolment {
            return Err(ConnectError::Handshake { to, cause });
        }
        // TLS is optional here, and the server may have none yet.
        Ok(Box::new(dial().await.map_err(ConnectError::Unreachable)?))
    }
}

/// Why there is no connection to a server.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(transparent)]
    Unreachable(io::Error),
    #[error("the server at {to} cannot be verified: set tls.internal_rpc.ca_file")]
    NoAuthority { to: SocketAddr },
    #[error(
        "no TLS with the server at {to}: {}; see tls.internal_rpc of both agents: is TLS on there, and the authority the same?{}",
        explain(cause),
        if cause.kind() == io::ErrorKind::UnexpectedEof { " A load balancer at that address may also lack a working server" } else { "" }
    )]
    Handshake { to: SocketAddr, cause: io::Error },
}

/// Fails where [`Tls::new`] would, without its warnings.
pub(crate) fn check(config: &TlsConfig) -> Result<(), TlsError> {
    TlsMaterial::read(config)?.contexts().map(drop)
}

/// What is wrong with the content of the configured files. Files that this machine lacks are no problem.
pub fn problems(config: &TlsConfig) -> Vec<TlsError> {
    match TlsMaterial::read(config) {
        Ok(material) => material.defects(clock::unix_ms() / 1000),
        Err(TlsError::Read { .. } | TlsError::Incomplete(_)) => Vec::new(),
        Err(error) => vec![error],
    }
}

/// Whether a connection begins with TLS; `None` if it ends before.
pub(crate) async fn begins_tls(stream: &TcpStream) -> Option<bool> {
    let mut first = [0];
    (stream.peek(&mut first).await.ok()? == 1).then_some(first[0] == HANDSHAKE)
}

/// Begins TLS as a server. If that fails, the client learns why.
async fn accept_handshake(acceptor: &Acceptor, stream: TcpStream, limit: Duration) -> io::Result<TlsStream<TcpStream>> {
    match timeout(limit, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err((error, stream))) => {
            if let Some(stream) = stream {
                linger::close(stream).await;
            }
            Err(error)
        }
        Err(_late) => Err(io::ErrorKind::TimedOut.into()),
    }
}
