//! The TLS configuration of a client. reqwest's own verifier refuses a self-signed certificate that is given as the CA.

use crate::client::Settings;
use lictor_pki::{TrustStore, Usage, certificates, handshake, verify_name};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::{Arc, LazyLock};

/// Read when a server first presents a certificate.
static SYSTEM: LazyLock<TrustStore> =
    LazyLock::new(|| TrustStore::new(&rustls_native_certs::load_native_certs().certs));

pub(crate) fn config(settings: &Settings) -> Result<ClientConfig, Error> {
    let trust = match &settings.ca {
        _ if settings.insecure => ServerTrust::Anyone,
        Some(ca) => ServerTrust::Named(TrustStore::new(&certificates(ca))),
        None => ServerTrust::System,
    };
    let builder = ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(trust));
    let Some(identity) = &settings.identity else { return Ok(builder.with_no_client_auth()) };
    let key = PrivateKeyDer::from_pem_slice(identity).ok().ok_or_else(|| Error::General("no key in PEM".to_owned()))?;
    builder.with_client_auth_cert(certificates(identity), key)
}

#[derive(Debug)]
enum ServerTrust {
    Anyone,
    System,
    Named(TrustStore),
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
            Self::System => &*SYSTEM,
            Self::Named(store) => store,
        };
        store.verify(certificate, intermediates, Usage::Server, now)?;
        verify_name(certificate, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        handshake::schemes()
    }
}
