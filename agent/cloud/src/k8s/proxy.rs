//! A cluster's `proxy-url`. It may hold a password, so no message quotes it.

use super::kubeconfig::warn_ignored;
use crate::client::{Client, ClientError, Settings};
use lictor_pki::ServerTrust;
use reqwest::Url;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use std::sync::Arc;

pub(super) fn parse(text: &str) -> Option<Url> {
    // reqwest would silently connect directly if the proxy's URL failed these tests.
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https" | "socks5" | "socks5h")
            && url.has_host()
            && url.as_str().parse::<http::Uri>().is_ok()
    };
    let Some(mut url) = Url::parse(text).ok().filter(is_usable) else {
        warn_ignored("an invalid proxy-url", "use an http, https or socks5 URL, and percent-encode its password");
        return None;
    };
    // As with kubectl, the proxy resolves the server's name.
    if url.scheme() == "socks5" {
        url.set_scheme("socks5h").ok()?;
    }
    Some(url)
}

pub(super) fn client(
    proxy: Url,
    server: &Url,
    tls_name: Option<&str>,
    settings: &Settings,
) -> Result<Client, ClientError> {
    let name = |text: &str| ServerName::try_from(text.to_owned()).or(Err(ClientError::Invalid));
    let host = server.host_str().ok_or(ClientError::Invalid)?.trim_matches(['[', ']']);
    let verifier = Verifier { cluster: settings.trust(), host: name(host)?, tls_name: name(tls_name.unwrap_or(host))? };
    let mut tls = settings.tls()?;
    tls.dangerous().set_certificate_verifier(Arc::new(verifier));
    Client::through(proxy, tls)
}

/// Tells the API server from an HTTPS proxy by its host, since reqwest has one TLS configuration for both.
#[derive(Debug)]
struct Verifier {
    cluster: ServerTrust,
    /// The host of the API server.
    host: ServerName<'static>,
    /// The name in the API server's certificate.
    tls_name: ServerName<'static>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |trust: &ServerTrust, name| trust.verify_server_cert(certificate, intermediates, name, ocsp, now);
        if *host == self.host {
            return verify(&self.cluster, &self.tls_name);
        }
        verify(&self.cluster, host).or_else(|_| verify(&ServerTrust::System, host))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.cluster.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.cluster.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.cluster.supported_verify_schemes()
    }
}
