//! Builds rustls's acceptors and connectors from the settings and certificates.

use super::acceptor::Acceptor;
use super::cluster::ClusterTrust;
use super::files::{OwnCertificate, PortFiles, TlsError, expires_soon};
use super::server_cas::ServerCas;
use lictor_api::ca::agents::validity;
use lictor_api::ca::identity::Identity;
use lictor_api::http::wire::rfc3339;
use lictor_config::{ListenerTls, TlsConfig};
use lictor_dispatch::port::Peer;
use lictor_pki::{ClientTrust, ServerTrust, TrustStore, verify_name};
use rustls::client::{KeyShareSelection, KeyShareSelector, PostQuantumAndClassical};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, ClientConfig, Error, ServerConfig, SupportedProtocolVersion};
use std::path::PathBuf;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

pub(super) type ClientVerifier = Arc<dyn ClientCertVerifier>;

/// The acceptors and connectors in use. A reload replaces them all at once.
pub(super) struct TlsContexts {
    /// The acceptors of the three kinds of port. Each is `None` without a certificate.
    pub(super) https: Option<Acceptor>,
    pub(super) rpc: Option<Acceptor>,
    pub(super) grpc: Option<Acceptor>,
    /// The connectors to servers. `None` if outgoing connections use no TLS.
    pub(super) connectors: Option<ServerConnectors>,
    /// The client verifiers of the three kinds of port. Each is `None` without `verify_incoming`.
    pub(super) https_clients: Option<ClientVerifier>,
    pub(super) rpc_clients: Option<ClientVerifier>,
    pub(super) grpc_clients: Option<ClientVerifier>,
    /// The name that a certificate must have to be a server's; `None` if any will do.
    pub(super) server_name: Option<ServerName<'static>>,
    /// The servers' name, if `verify_server_hostname` is off but this server's own certificate has that name.
    pub(super) own_server_name: Option<ServerName<'static>>,
    /// When the first of the agent's certificates expires, in seconds since 1970.
    pub(super) earliest_expiry: Option<u64>,
}

impl TlsContexts {
    /// As [`Self::server_name`], in another datacenter. `None` also if that makes no valid name.
    pub(super) fn server_name_in(&self, datacenter: &str) -> Option<ServerName<'static>> {
        let own = self.server_name.as_ref()?.to_str();
        let labels: Vec<_> =
            own.split('.').enumerate().map(|(at, label)| if at == 1 { datacenter } else { label }).collect();
        ServerName::try_from(labels.join(".")).ok()
    }

    /// The kind of peer at the other end of the server port, by the certificate that the handshake has verified.
    pub(super) fn peer(&self, certificate: Option<&CertificateDer<'_>>) -> Peer {
        if self.rpc_clients.is_none() {
            return Peer::Server;
        }
        let Some(certificate) = certificate else { return Peer::Unverified };
        let has_name = |name| verify_name(certificate, name).is_ok();
        // Check the identity before the name: the cluster's own CA signs any name that a client agent asks for.
        match Identity::of(certificate) {
            Identity::Agent(agent) => Peer::Agent(agent),
            Identity::Service | Identity::Root => Peer::Unverified,
            Identity::External if self.server_name.as_ref().is_none_or(has_name) => Peer::Server,
            Identity::External => Peer::Client,
        }
    }
}

/// The TLS connectors for connections to servers.
pub(super) struct ServerConnectors {
    /// For ordinary connections: presents the agent's certificate, if it has one.
    pub(super) with_certificate: TlsConnector,
    /// For enrolment: without a certificate, and always verified.
    pub(super) for_enrolment: TlsConnector,
    /// Whether a server without TLS is refused.
    pub(super) required: bool,
}

/// The settings, the files that they name, and what came from servers.
#[derive(Clone)]
pub(super) struct TlsMaterial {
    config: TlsConfig,
    https: PortFiles,
    pub(super) rpc: PortFiles,
    /// `None` until `tls.grpc` has been read.
    pub(super) grpc: Option<(ListenerTls, PortFiles)>,
    /// The roots of the cluster's own authority, where it signs for agents.
    pub(super) roots: Vec<CertificateDer<'static>>,
    /// The certificate that servers gave to this agent.
    pub(super) issued: Option<OwnCertificate>,
    pub(super) server_cas: ServerCas,
}

impl TlsMaterial {
    pub(super) fn read(config: &TlsConfig) -> Result<Self, TlsError> {
        if let Some(reason) = &config.incomplete {
            return Err(TlsError::Incomplete(reason.clone()));
        }
        let https = PortFiles::read(&config.https)?;
        let rpc = PortFiles::read(&config.rpc)?;
        Ok(Self {
            config: config.clone(),
            https,
            rpc,
            grpc: None,
            roots: Vec::new(),
            issued: None,
            server_cas: ServerCas::default(),
        })
    }

    /// The certificates that the agent presents.
    fn presented(&self) -> impl Iterator<Item = &OwnCertificate> {
        [&self.https, &self.rpc].into_iter().filter_map(|files| self.own(files))
    }

    pub(super) fn https_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.own(&self.https)?.key.cert.first()
    }

    fn own<'a>(&'a self, files: &'a PortFiles) -> Option<&'a OwnCertificate> {
        files.own.as_ref().or(self.issued.as_ref())
    }

    /// The CAs that verify the server port of servers.
    pub(super) fn server_authorities(&self) -> Vec<CertificateDer<'static>> {
        self.server_cas.in_place_of(&self.rpc.authorities)
    }

    /// The configured CAs that verify servers, and the certificate that is presented to them.
    pub(super) fn as_client(&self) -> (Vec<CertificateDer<'static>>, Option<Arc<SingleCertAndKey>>) {
        let own = self.own(&self.rpc).map(|own| Arc::new(SingleCertAndKey::from(Arc::clone(&own.key))));
        (self.rpc.authorities.clone(), own)
    }

    /// The certificates that others do not accept at this time.
    pub(super) fn invalid(&self, unix_s: u64) -> impl Iterator<Item = TlsError> {
        self.presented().filter_map(move |own| own.invalid(unix_s))
    }

    /// The defects for which peers will refuse the certificates in files.
    pub(super) fn defects(&self, unix_s: u64) -> Vec<TlsError> {
        let mut defects: Vec<_> =
            [&self.https, &self.rpc].into_iter().filter_map(|files| files.defect(unix_s)).collect();
        defects.dedup_by_key(|error| error.to_string());
        defects
    }

    /// The certificates in files that are about to expire.
    pub(super) fn expiring(&self, unix_s: u64) -> Vec<TlsError> {
        let files = [&self.https, &self.rpc].into_iter().filter_map(|files| files.own.as_ref());
        let mut expiring: Vec<TlsError> = files.filter_map(|own| own.expiring(unix_s)).collect();
        // The HTTPS and server ports often use the same file.
        expiring.dedup_by_key(|error| error.to_string());
        expiring
    }

    /// The validity of the last CA for servers to expire, in Unix seconds. There are several during a rotation.
    pub(super) fn authority_validity(&self) -> Option<(u64, u64)> {
        self.server_authorities().iter().filter_map(|authority| validity(authority)).max_by_key(|(_, end)| *end)
    }

    /// An error if the CA that verifies servers has expired, or will soon.
    pub(super) fn authority_expiry(&self, unix_s: u64) -> Option<TlsError> {
        let valid = self.authority_validity()?;
        let at = rfc3339(valid.1.saturating_mul(1000));
        match unix_s >= valid.1 {
            true => Some(TlsError::AuthorityExpired { at }),
            false => expires_soon(valid, unix_s).then_some(TlsError::AuthorityExpiring { at }),
        }
    }

    /// How many of the certificates in files and the CA have expired, or are expiring and have less than `limit_s` left.
    pub(super) fn count_expiring(&self, unix_s: u64, limit_s: u64) -> usize {
        let files = [&self.https, &self.rpc].into_iter().filter_map(|files| files.own.as_ref());
        let mut periods: Vec<_> = files.map(|own| (own.not_before, own.not_after)).collect();
        // The HTTPS and server ports often use the same file.
        periods.dedup();
        periods.extend(self.authority_validity());
        let is_due = |&(start, end): &(u64, u64)| {
            end <= unix_s || (expires_soon((start, end), unix_s) && end - unix_s < limit_s)
        };
        periods.into_iter().filter(is_due).count()
    }

    /// A copy without the certificates that `old` presents too, which leaves only the new ones.
    pub(super) fn without(&self, old: &Self) -> Self {
        let mut new = self.clone();
        for files in [&mut new.https, &mut new.rpc] {
            files.own.take_if(|own| old.presented().any(|old| old.key.cert == own.key.cert));
        }
        new
    }

    pub(super) fn contexts(&self) -> Result<TlsContexts, TlsError> {
        let server_name = self.config.server_name.clone().and_then(|name| ServerName::try_from(name).ok());
        let https_clients = client_verifier(&self.config.https, &self.https.authorities, false)?;

        // An agent without a certificate completes the handshake, so that it can enrol or gets a clear refusal.
        let extended = client_verifier(&self.config.rpc, self.rpc.authorities.iter().chain(&self.roots), true)?;
        let rpc_clients = extended.map(|extended| -> ClientVerifier {
            let configured = Arc::new(ClientTrust { store: TrustStore::new(&self.rpc.authorities), optional: true });
            Arc::new(ClusterTrust { configured, extended })
        });

        let grpc_clients = match &self.grpc {
            Some((port_config, files)) => client_verifier(port_config, &files.authorities, false)?,
            None => None,
        };

        Ok(TlsContexts {
            grpc: self.grpc(grpc_clients.clone())?,
            grpc_clients,
            https: self.https(https_clients.clone())?,
            rpc: self.rpc(rpc_clients.clone())?,
            connectors: self.connectors(server_name.is_some())?,
            https_clients,
            rpc_clients,
            server_name,
            own_server_name: self.own_server_name(),
            earliest_expiry: self.presented().map(|own| own.not_after).min(),
        })
    }

    fn own_server_name(&self) -> Option<ServerName<'static>> {
        let name = ServerName::try_from(self.config.unverified_server_name.clone()?).ok()?;
        verify_name(self.rpc.own.as_ref()?.key.cert.first()?, &name).is_ok().then_some(name)
    }

    fn https(&self, clients: Option<ClientVerifier>) -> Result<Option<Acceptor>, TlsError> {
        let Some(own) = self.own(&self.https) else { return Ok(None) };
        // `dot` is the ALPN name of DNS over TLS (RFC 7858), whose port uses this acceptor too.
        acceptor(&self.config.https, own, clients, &["h2", "http/1.1", "dot"]).map(Some)
    }

    fn grpc(&self, clients: Option<ClientVerifier>) -> Result<Option<Acceptor>, TlsError> {
        let Some((port_config, files)) = &self.grpc else { return Ok(None) };
        let Some(own) = self.own(files) else { return Ok(None) };
        acceptor(port_config, own, clients, &["h2"]).map(Some)
    }

    fn rpc(&self, clients: Option<ClientVerifier>) -> Result<Option<Acceptor>, TlsError> {
        let Some(own) = self.own(&self.rpc) else { return Ok(None) };
        acceptor(&self.config.rpc, own, clients, &[]).map(Some)
    }

    fn connectors(&self, verify_name: bool) -> Result<Option<ServerConnectors>, TlsError> {
        let port_config = &self.config.rpc;
        let required = self.config.verify_outgoing || self.config.auto_encrypt.take;
        if !port_config.has_authorities() && !self.config.auto_encrypt.take {
            return Ok(None);
        }

        let provider = Arc::new(restricted(lictor_pki::peer_provider(), port_config));
        let client = |verified| {
            let verifier = Arc::new(match (verified, verify_name) {
                (true, true) => ServerTrust::Named(TrustStore::new(&self.server_authorities())),
                (true, false) => ServerTrust::AnyName(TrustStore::new(&self.server_authorities())),
                (false, _) => ServerTrust::Anyone,
            });
            let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
            let builder = builder.with_protocol_versions(&versions(port_config)).map_err(unusable(port_config))?;
            Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
        };

        let for_enrolment = connector(client(true)?.with_no_client_auth());
        let with_certificate = connector(match self.as_client().1 {
            Some(own) => client(required)?.with_client_cert_resolver(own),
            None => client(required)?.with_no_client_auth(),
        });
        Ok(Some(ServerConnectors { with_certificate, for_enrolment, required }))
    }
}

pub(super) fn connector(mut config: ClientConfig) -> TlsConnector {
    config.kx_selector = &BothKeyShares;
    TlsConnector::from(Arc::new(config))
}

/// Always sends a post-quantum and a classical key share. By default, rustls sends only the one that a server of the
/// same name last chose, but all servers have one name, and different releases choose differently.
#[derive(Debug)]
struct BothKeyShares;

impl KeyShareSelector for BothKeyShares {
    fn select_key_shares(&self, _hint: Option<usize>, groups: &[&'static dyn SupportedKxGroup]) -> KeyShareSelection {
        PostQuantumAndClassical.select_key_shares(None, groups)
    }
}

/// For `map_err`: an error of TLS, with the file that is most likely its cause.
fn unusable(port_config: &ListenerTls) -> impl FnOnce(Error) -> TlsError {
    let own = port_config.own.as_ref().map(|(certificate, _)| certificate);
    let path = port_config
        .ca_file
        .as_ref()
        .or(port_config.ca_path.as_ref())
        .or(own)
        .cloned()
        .unwrap_or_else(|| PathBuf::from("tls"));
    |source| TlsError::Unusable { path, source }
}

/// The verifier of a port's clients; `None` without `verify_incoming`. `optional`: a client may send no certificate.
fn client_verifier<'a>(
    port_config: &ListenerTls,
    authorities: impl IntoIterator<Item = &'a CertificateDer<'static>>,
    optional: bool,
) -> Result<Option<ClientVerifier>, TlsError> {
    if !port_config.verify_incoming {
        return Ok(None);
    }
    let store = TrustStore::new(authorities);
    if store.is_empty() {
        return Err(unusable(port_config)(Error::General(
            "holds no CA certificate, which verify_incoming needs".to_owned(),
        )));
    }
    Ok(Some(Arc::new(ClientTrust { store, optional })))
}

/// Builds the TLS acceptor of a port, which offers `protocols` by ALPN.
fn acceptor(
    port_config: &ListenerTls,
    own: &OwnCertificate,
    clients: Option<ClientVerifier>,
    protocols: &[&str],
) -> Result<Acceptor, TlsError> {
    Acceptor::new(restricted(lictor_pki::provider(), port_config), |provider| {
        let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions(port_config));
        let builder = builder.map_err(unusable(port_config))?;
        let builder = match &clients {
            Some(clients) => builder.with_client_cert_verifier(Arc::clone(clients)),
            None => builder.with_no_client_auth(),
        };

        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&own.key))));
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        Ok(config)
    })
}

fn versions(port_config: &ListenerTls) -> Vec<&'static SupportedProtocolVersion> {
    if port_config.newest_only { vec![&TLS13] } else { vec![&TLS12, &TLS13] }
}

/// Restricts `provider` to the configured cipher suites. Those of TLS 1.3 are always allowed.
fn restricted(mut provider: CryptoProvider, port_config: &ListenerTls) -> CryptoProvider {
    let is_allowed =
        |suite: CipherSuite| suite.as_str().is_some_and(|name| port_config.ciphers.iter().any(|cipher| cipher == name));
    if !port_config.ciphers.is_empty() {
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || is_allowed(suite.suite()));
    }
    provider
}
