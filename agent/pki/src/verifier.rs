//! rustls's verifiers of servers and of clients.

use crate::normalize::Normalized;
use crate::provider::ALGORITHMS;
use crate::{TrustStore, Usage, os, verify_name};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme, crypto};
use std::sync::OnceLock;

/// Which servers a client accepts. In every case the server must hold the key of its certificate.
#[derive(Debug)]
pub enum ServerTrust {
    Anyone,
    /// Servers whose certificate the machine trusts, and is valid for the requested name.
    System,
    /// Servers whose certificate this store trusts, and is valid for the requested name.
    Named(TrustStore),
    /// Servers whose certificate this store trusts, whatever name it has.
    AnyName(TrustStore),
}

/// The machine's certificates. They are read when a server first presents one, since many machines have none.
fn system() -> Result<&'static TrustStore, Error> {
    static STORE: OnceLock<TrustStore> = OnceLock::new();
    if let Some(store) = STORE.get() {
        return Ok(store);
    }
    let found = rustls_native_certs::load_native_certs();
    let store = TrustStore::new(found.certs.iter().chain(os::implied_roots()));
    if store.is_empty() {
        let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(Error::General(format!(
            "this machine trusts no certificates{cause}: install its ca-certificates, or set SSL_CERT_FILE"
        )));
    }
    Ok(STORE.get_or_init(|| store))
}

/// The methods that both traits share. They verify that a peer holds the key of its certificate.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls12_signature(message, &Normalized::key_only(certificate), signature, &ALGORITHMS)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, &Normalized::key_only(certificate), signature, &ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let store = match self {
            Self::Anyone => return Ok(ServerCertVerified::assertion()),
            Self::System => system()?,
            Self::Named(store) | Self::AnyName(store) => store,
        };
        store.verify(certificate, intermediates, Usage::Server, now)?;
        if !matches!(self, Self::AnyName(_)) {
            verify_name(certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

/// Which clients a listener accepts.
#[derive(Debug)]
pub struct ClientTrust {
    pub store: TrustStore,
    /// Whether a client without a certificate completes the handshake.
    pub optional: bool,
}

impl ClientCertVerifier for ClientTrust {
    fn client_auth_mandatory(&self) -> bool {
        !self.optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.store.subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.store.verify(certificate, intermediates, Usage::Client, now).map(|()| ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
