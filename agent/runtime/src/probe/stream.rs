//! Connections of checks, with or without TLS.

use super::pool::{LIFETIME, Target, outlasts_sessions};
use super::{Execution, NotAllowed, failed};
use crate::net::dial;
use crate::net::lookup::lookup_address;
use crate::os::clock;
use crate::os::unix_socket::UnixStream;
use crate::tls::{Stream, Tls};
use lictor_base::time::Instant;
use lictor_config::dial::{unix_path, with_host};
use lictor_local::checks::monitored::Unsupported;
use lictor_local::checks::{Outcome, TlsOptions};
use lictor_pki::{ServerTrust, TrustStore, client};
use rustls::Error::InvalidCertificate;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, HandshakeKind};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A certificate with more days left than this is never reported as expiring, however long its lifetime.
const EXPIRY_DAYS_MAX: u64 = 30;

/// The `host:port` by which a server at this address is named in TLS and HTTP.
pub(super) fn authority(address: &str) -> String {
    if unix_path(address).is_some() { "localhost".to_owned() } else { with_host(address).into_owned() }
}

impl Execution<'_> {
    /// The addresses of `host:port` that this probe may connect to.
    pub(super) async fn resolve(&self, address: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
        self.allowed(lookup_address(address, limit).await?, true)
    }

    pub(super) fn allowed(&self, mut peers: Vec<SocketAddr>, has_port: bool) -> io::Result<Vec<SocketAddr>> {
        let Some((monitor, first)) = self.monitor.zip(peers.iter().min().copied()) else { return Ok(peers) };
        peers.retain(|peer| monitor.allows(peer.ip(), has_port.then(|| peer.port())));
        let not_allowed = || NotAllowed(if has_port { first.to_string() } else { first.ip().to_string() });
        self.is_allowed.fetch_or(!peers.is_empty(), Ordering::Relaxed);
        if peers.is_empty() { Err(io::Error::other(not_allowed())) } else { Ok(peers) }
    }

    /// Connects to `host:port` or a unix socket, and offers `protocols` over TLS. An error is the outcome of the check.
    pub(super) async fn dial(
        &self,
        address: &str,
        tls: Option<&TlsOptions>,
        protocols: &[&str],
        limit: Duration,
    ) -> Result<Box<dyn Stream>, Outcome> {
        let path = unix_path(address);
        if path.is_some() && self.monitor.is_some() {
            return Err(Outcome::Forbidden(Unsupported::Kind.to_string()));
        }

        let what = || path.map_or_else(|| format!("dial tcp {address}"), |path| format!("dial unix {path}"));
        let connect = async {
            Ok(match path {
                Some(path) => Box::new(UnixStream::connect(path).await?) as Box<dyn Stream>,
                None => Box::new(dial::any(&self.resolve(address, limit).await?).await?),
            })
        };
        let stream = connect.await.map_err(|error: io::Error| failed(&what(), ": connect", &error))?;

        let Some(tls) = tls else { return Ok(stream) };
        let authority = authority(address);
        let host = authority.rsplit_once(':').map_or(&*authority, |(host, _)| host);
        let stream = Box::pin(self.start_tls(stream, host, tls, self.tls_config(tls, protocols).into())).await;
        stream.map(|stream| Box::new(stream) as Box<dyn Stream>).map_err(|error| failed(&what(), "", &error))
    }

    /// Begins TLS for HTTP, by resuming a session where that is safe. Also returns until when later checks may rely on
    /// this handshake.
    pub(super) async fn start_https(
        &self,
        stream: TcpStream,
        host: &str,
        tls: &TlsOptions,
    ) -> io::Result<(TlsStream<TcpStream>, Option<Instant>)> {
        let sessions = &self.shared.sessions;
        let target = Target { address: stream.peer_addr()?, host: host.to_owned(), tls: Some(tls.clone()) };
        // After a resumed handshake of TLS 1.2, the request would wait for a delayed acknowledgement.
        stream.set_nodelay(true)?;

        let cached = sessions.take(&target, clock::now());
        let is_cached = cached.is_some();
        let (session, until) = cached.unwrap_or_else(|| {
            let mut config = self.tls_config(tls, client::HTTP);
            config.resumption = Resumption::in_memory_sessions(1);
            (config.into(), clock::now() + LIFETIME)
        });

        let result = self.start_tls(stream, host, tls, Arc::clone(&session)).await;
        let secured = match result.inspect_err(|_| sessions.clear(&target)) {
            // Some servers issue sessions, and abort the handshakes that offer them.
            Err(error) if is_cached && !matches!(lictor_pki::tls_error(&error), Some(InvalidCertificate(_))) => {
                let stream = dial::any(&[target.address]).await?;
                return Ok((self.start_tls(stream, host, tls, self.tls_config(tls, client::HTTP).into()).await?, None));
            }
            result => result?,
        };

        let (_, connection) = secured.get_ref();
        let is_lasting = connection.handshake_kind() == Some(HandshakeKind::Resumed)
            || connection.peer_certificates().is_some_and(|chain| outlasts_sessions(chain, clock::unix_ms()));
        // With `enable_agent_tls_for_checks`, reuse nothing: the agent's certificates can be reloaded or revoked.
        if !is_lasting || self.shared.agent_tls.is_some() {
            return Ok((secured, None));
        }
        sessions.put(target, session, until);
        Ok((secured, Some(until)))
    }

    pub(super) async fn start_tls<S: Stream>(
        &self,
        stream: S,
        host: &str,
        tls: &TlsOptions,
        config: Arc<ClientConfig>,
    ) -> io::Result<TlsStream<S>> {
        let name = if tls.server_name.is_empty() { host.trim_matches(['[', ']']) } else { &tls.server_name };
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        self.note_certificates(stream.get_ref().1.peer_certificates().unwrap_or_default());
        Ok(stream)
    }

    pub(super) fn note_certificates(&self, chain: &[CertificateDer<'_>]) {
        let now = clock::unix_ms() / 1000;
        let days_left = |(position, certificate): (usize, &CertificateDer<'_>)| {
            let dates @ (_, end) = lictor_pki::validity(certificate)?;
            // Report an expired leaf, but no expired intermediate: servers go on sending ones that no client uses.
            let is_expiring = if end <= now { position == 0 } else { crate::tls::expires_soon(dates, now) };
            is_expiring.then(|| end.saturating_sub(now).div_ceil(86_400))
        };
        if let Some(days) = chain.iter().enumerate().filter_map(days_left).min().filter(|days| *days <= EXPIRY_DAYS_MAX)
        {
            let _first_stays = self.expiring.set(days);
        }
    }

    /// A check's TLS configuration. With `enable_agent_tls_for_checks`, the agent's certificate is presented, and its
    /// CAs replace the machine's. A monitor presents no certificate.
    pub(super) fn tls_config(&self, tls: &TlsOptions, protocols: &[&str]) -> ClientConfig {
        let (authorities, identity) = self.shared.agent_tls.as_deref().map(Tls::as_client).unwrap_or_default();
        let trust = match (tls.skip_verify, authorities.is_empty()) {
            (true, _) => ServerTrust::Anyone,
            (false, true) => ServerTrust::System,
            (false, false) => ServerTrust::Named(TrustStore::new(&authorities)),
        };
        let identity = if self.monitor.is_none() { identity } else { None };
        client::config(trust, identity, protocols)
    }
}
