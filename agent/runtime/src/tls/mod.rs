//! TLS for the HTTP API and between agents, with the certificates that the configuration names. They are read again with it:
//! new connections get the new ones, open ones go on while their client is trusted.
//! If a file cannot be used, the last good ones stay.

mod cluster;
mod faces;
mod files;
pub(super) mod session;

pub use faces::Trusted;
pub use files::{TlsError, files_below, identity};

pub(crate) use files::expires_soon;

use crate::limits::pacing;
use crate::net::{dial, linger};
use crate::os::clock;
use crate::os::throttle::throttled;
use arc_swap::ArcSwap;
use faces::{Faces, Parts, ToServers};
use files::{Found, Own};
use lictor_api::port::Peer;
use lictor_base::sync::lock;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::{TlsConfig, TlsFace};
use lictor_pki::explain;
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
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The first byte of every TLS connection (RFC 8446 §5.1). No request in plain text begins with it.
const HANDSHAKE: u8 = 22;

/// Maximum time until a client of DNS has begun TLS.
const HANDSHAKE_TIME: Duration = Duration::from_secs(5);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A connection, with TLS or without.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The agent's certificates, and whose it trusts.
pub struct Tls {
    faces: ArcSwap<Faces>,
    /// What they are made of.
    parts: Mutex<Parts>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads all files. A certificate that is not valid now is only warned of: the clock may not be set yet.
    pub fn new(config: &TlsConfig) -> Result<Self, TlsError> {
        let parts = Parts::read(config)?;
        let now = clock::unix_ms() / 1000;
        for invalid in parts.invalid(now).chain(parts.defects(now)) {
            tracing::warn!("TLS: {invalid}");
        }
        Ok(Self { faces: ArcSwap::from_pointee(parts.faces()?), parts: Mutex::new(parts) })
    }

    /// Reads all files again. A new certificate must be valid.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub fn reload(&self, config: &TlsConfig) -> Result<(), TlsError> {
        let mut read = Parts::read(config)?;
        let old = self.parts().clone();
        if let Some(invalid) = read.without(&old).invalid(clock::unix_ms() / 1000).next() {
            return Err(invalid);
        }
        for defect in read.defects(clock::unix_ms() / 1000) {
            tracing::warn!("TLS: {defect}");
        }
        self.change(|parts| {
            // These are in no file.
            read.roots = std::mem::take(&mut parts.roots);
            read.given = parts.given.take();
            read.grpc = parts.grpc.take();
            *parts = read;
        })
    }

    /// Reads the files of `tls.grpc`.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub(crate) fn configure_grpc(&self, face: &TlsFace) -> Result<(), TlsError> {
        let found = Found::read(face)?;
        self.change(|parts| parts.grpc = Some((face.clone(), found)))
    }

    /// Also trusts agents that have a certificate of this authority, in place of the one given before.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub fn trust(&self, root: &[u8]) -> Result<(), TlsError> {
        self.trust_all([root])
    }

    /// As [`Self::trust`], for several roots.
    pub(crate) fn trust_all<'a>(&self, roots: impl IntoIterator<Item = &'a [u8]>) -> Result<(), TlsError> {
        self.change(|parts| parts.roots = roots.into_iter().map(|root| CertificateDer::from(root.to_vec())).collect())
    }

    /// Shows this certificate where the configuration names none.
    ///
    /// # Errors
    /// [`TlsError`]; then nothing changes.
    pub fn show(&self, certificate: &[u8], key: &[u8]) -> Result<(), TlsError> {
        let given = Own::given(certificate, key)?;
        self.change(|parts| parts.given = Some(given))
    }

    fn parts(&self) -> MutexGuard<'_, Parts> {
        lock(&self.parts)
    }

    fn change(&self, change: impl FnOnce(&mut Parts)) -> Result<(), TlsError> {
        let mut parts = self.parts();
        let mut changed = parts.clone();
        change(&mut changed);
        self.faces.store(Arc::new(changed.faces()?));
        *parts = changed;
        Ok(())
    }

    /// In how many seconds the first of the agent's certificates expires.
    pub fn expires_in(&self) -> Option<u64> {
        self.faces.load().ends.map(|ends| ends.saturating_sub(clock::unix_ms() / 1000))
    }

    /// The certificates that are not valid now, or soon will not be.
    #[doc(hidden)]
    pub fn conditions(&self) -> Vec<Condition> {
        let parts = self.parts();
        let now = clock::unix_ms() / 1000;
        let problems = parts.invalid(now).chain(parts.waning(now)).chain(parts.authority_expiry(now));
        let condition = |problem: TlsError| match problem {
            TlsError::Waning { .. } | TlsError::AuthorityExpiring { .. } => {
                Condition::new(ConditionKind::CertificateExpiring, problem.to_string())
            }
            _ => Condition::new(ConditionKind::CertificateInvalid, problem.to_string()),
        };
        problems.map(condition).collect()
    }

    /// The authorities that the agent trusts, and the certificate that it shows to servers.
    pub fn as_client(&self) -> (Vec<CertificateDer<'static>>, Option<Arc<SingleCertAndKey>>) {
        self.parts().as_client()
    }

    pub(crate) fn is_given_valid(&self) -> bool {
        self.parts().given.as_ref().is_some_and(|given| given.invalid(clock::unix_ms() / 1000).is_none())
    }

    /// How long the certificate that servers gave is still valid.
    pub fn given_for(&self) -> Duration {
        let ends = self.parts().given.as_ref().map_or(0, |given| given.not_after);
        Duration::from_secs(ends.saturating_sub(clock::unix_ms() / 1000))
    }

    /// Begins TLS on a connection of a client of the HTTP API. `None`: it has failed, or there is no certificate.
    pub async fn accept(&self, stream: TcpStream, within: Duration) -> Option<TlsStream<TcpStream>> {
        self.accept_session(stream, within).await.map(|(stream, _)| stream)
    }

    /// As [`Tls::accept`], with the session that limits the connection's life.
    pub(super) async fn accept_session(
        &self,
        stream: TcpStream,
        within: Duration,
    ) -> Option<(TlsStream<TcpStream>, Session)> {
        let faces = self.faces.load_full();
        let peer = stream.peer_addr().ok()?;
        let begun = begin(faces.https.as_ref()?, stream, within).await;
        let stream = begun.inspect_err(|error| throttled!(debug, "no TLS with {peer}: {}", explain(error))).ok()?;
        let session = Session::new(Port::Https, faces, Some(stream.get_ref().1));
        (!session.remaining().is_zero()).then_some((stream, session))
    }

    /// As [`Tls::accept_session`], for a client of gRPC.
    pub(super) async fn accept_grpc(
        &self,
        stream: TcpStream,
        within: Duration,
    ) -> Option<(TlsStream<TcpStream>, Session)> {
        let faces = self.faces.load_full();
        let peer = stream.peer_addr().ok()?;
        let Some(acceptor) = &faces.grpc else {
            throttled!(warn, "{peer} connects to ports.grpc_tls, which has no certificate: set tls.grpc.cert_file");
            return None;
        };
        let begun = begin(acceptor, stream, within).await;
        let stream =
            begun.inspect_err(|error| throttled!(warn, "no TLS for gRPC with {peer}: {}", explain(error))).ok()?;
        let session = Session::new(Port::Grpc, faces, Some(stream.get_ref().1));
        (!session.remaining().is_zero()).then_some((stream, session))
    }

    /// Begins a connection of a client of DNS, with TLS if it does so.
    pub async fn admit_client(self: Arc<Self>, stream: TcpStream) -> Option<Box<dyn Stream>> {
        // No question in plain text is as long as one that begins with this byte.
        if begins_tls(&stream).await? {
            return Some(Box::new(self.accept(stream, HANDSHAKE_TIME).await?));
        }
        Some(Box::new(stream))
    }

    /// Begins a connection of an agent, with TLS if it does so, and says how far it is trusted.
    pub async fn admit(&self, stream: TcpStream, within: Duration) -> Option<(Box<dyn Stream>, Trusted)> {
        let (stream, session) = self.admit_session(stream, within).await?;
        let peer = session.peer();
        Some((
            stream,
            Trusted {
                is_secret: session.encrypted,
                as_agent: peer != Peer::Unverified,
                as_server: peer == Peer::Server,
            },
        ))
    }

    /// As [`Tls::admit`], with the session that identifies the agent and limits the connection's life.
    pub(super) async fn admit_session(
        &self,
        stream: TcpStream,
        within: Duration,
    ) -> Option<(Box<dyn Stream>, Session)> {
        let is_tls = timeout(within, begins_tls(&stream)).await.ok()??;
        let faces = self.faces.load_full();
        if !is_tls {
            return Some((Box::new(stream), Session::new(Port::Rpc, faces, None)));
        }
        let peer = stream.peer_addr().ok()?;
        let Some(acceptor) = faces.rpc.clone() else {
            throttled!(warn, "{peer} speaks TLS, and this server has no certificate: set tls.internal_rpc.cert_file");
            return None;
        };
        let begun = begin(&acceptor, stream, within).await;
        let stream =
            begun.inspect_err(|error| throttled!(warn, "no TLS with the agent at {peer}: {}", explain(error))).ok()?;
        let session = Session::new(Port::Rpc, faces, Some(stream.get_ref().1));
        // A resumed handshake does not verify the certificate again.
        (!session.remaining().is_zero()).then_some((Box::new(stream), session))
    }

    /// Opens a connection to a server. `unnamed`: for enrolment, so always over verified TLS, and without the agent's
    /// certificate, which may have expired.
    ///
    /// # Errors
    /// `Ok(None)` if there is no answer; a sentence if there is no trust.
    pub async fn connect(&self, to: SocketAddr, unnamed: bool) -> Result<Option<Box<dyn Stream>>, String> {
        self.connect_from(None, to, unnamed).await
    }

    /// As [`Tls::connect`], from this address where that works.
    #[doc(hidden)]
    pub async fn connect_from(
        &self,
        source: Option<IpAddr>,
        to: SocketAddr,
        unnamed: bool,
    ) -> Result<Option<Box<dyn Stream>>, String> {
        let faces = self.faces.load_full();
        Self::connect_as(&faces, faces.server_name.clone(), || dial::local_server(source, to), to, unnamed).await
    }

    /// As [`Tls::connect`], to a server of another datacenter, whose certificate must name that one.
    pub(crate) async fn connect_remote(
        &self,
        source: Option<IpAddr>,
        to: SocketAddr,
        datacenter: &str,
    ) -> Result<Option<Box<dyn Stream>>, String> {
        let faces = self.faces.load_full();
        let dial = || async move {
            dial::server(source, to).await.inspect(|stream| pacing::limit_unsent(&SockRef::from(stream)))
        };
        Self::connect_as(&faces, faces.server_name_in(datacenter), dial, to, false).await
    }

    async fn connect_as<F: Future<Output = io::Result<TcpStream>>>(
        faces: &Faces,
        name: Option<ServerName<'static>>,
        dial: impl Fn() -> F,
        to: SocketAddr,
        unnamed: bool,
    ) -> Result<Option<Box<dyn Stream>>, String> {
        let Ok(stream) = dial().await else { return Ok(None) };
        let Some(ToServers { named, unnamed: without, required }) = &faces.to_servers else {
            return match unnamed {
                true => Err(format!("the server at {to} cannot be verified: set tls.internal_rpc.ca_file")),
                false => Ok(Some(Box::new(stream))),
            };
        };
        let name = name.unwrap_or_else(|| ServerName::from(to.ip()));
        match if unnamed { without } else { named }.connect(name, stream).await {
            Ok(stream) => Ok(Some(Box::new(stream))),
            // A server without TLS closes the connection too, but goes on listening.
            Err(error) if error.kind() != io::ErrorKind::InvalidData && *required && dial().await.is_err() => Ok(None),
            Err(error) if *required || unnamed => Err(format!(
                "no TLS with the server at {to}: {}; see tls.internal_rpc of both agents: is TLS on there, and the \
                 authority the same?",
                explain(&error)
            )),
            Err(_no_tls) => Ok(dial().await.ok().map(|stream| Box::new(stream) as Box<dyn Stream>)),
        }
    }
}

/// Fails where [`Tls::new`] would, without its warnings.
pub(crate) fn check(config: &TlsConfig) -> Result<(), TlsError> {
    Parts::read(config)?.faces().map(drop)
}

/// What is wrong with the content of the configured files. Files that this machine lacks are no problem.
pub fn problems(config: &TlsConfig) -> Vec<TlsError> {
    match Parts::read(config) {
        Ok(parts) => parts.defects(clock::unix_ms() / 1000),
        Err(TlsError::Read { .. } | TlsError::Incomplete(_)) => Vec::new(),
        Err(error) => vec![error],
    }
}

/// Warns each day of a certificate in a file that is about to expire. Runs for ever. An agent logs [`Tls::conditions`] instead.
pub async fn remind(tls: Arc<Tls>) {
    loop {
        for waning in tls.parts().waning(clock::unix_ms() / 1000) {
            tracing::warn!("{waning}");
        }
        tokio::time::sleep(DAY).await;
    }
}

/// Whether a connection begins with TLS; `None` if it ends before.
pub async fn begins_tls(stream: &TcpStream) -> Option<bool> {
    let mut first = [0];
    (stream.peek(&mut first).await.ok()? == 1).then_some(first[0] == HANDSHAKE)
}

/// Begins TLS as a server. If that fails, the client learns why.
async fn begin(acceptor: &TlsAcceptor, stream: TcpStream, within: Duration) -> io::Result<TlsStream<TcpStream>> {
    match timeout(within, acceptor.accept(stream).into_fallible()).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err((error, stream))) => {
            linger::close(stream).await;
            Err(error)
        }
        Err(_late) => Err(io::ErrorKind::TimedOut.into()),
    }
}
