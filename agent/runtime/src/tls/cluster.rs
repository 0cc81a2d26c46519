//! Verifies clients of the server port when the cluster's own CA signs for agents.

use lictor_api::ca::identity::Identity;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;

/// A client verifier that trusts the cluster's CA roots only for the cluster's own identities. An imported root may
/// have signed anything, and a certificate without such an identity could pass for a server's.
#[derive(Debug)]
pub(super) struct ClusterTrust {
    /// Trusts the CA of the configuration.
    pub(super) configured: Arc<dyn ClientCertVerifier>,
    /// Also trusts the cluster's roots.
    pub(super) extended: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClusterTrust {
    fn client_auth_mandatory(&self) -> bool {
        self.extended.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.extended.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let configured = || self.configured.verify_client_cert(certificate, intermediates, now);
        if Identity::of(certificate) == Identity::External {
            return configured();
        }
        // Ignore intermediates, or the agents of a secondary datacenter could pass for those of the primary.
        self.extended.verify_client_cert(certificate, &[], now).or_else(|error| configured().or(Err(error)))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.extended.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.extended.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.extended.supported_verify_schemes()
    }
}
