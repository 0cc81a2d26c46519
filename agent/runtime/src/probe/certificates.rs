//! Which servers checks over TLS trust: those whose certificate chain ends in a trusted one, or whose certificate is itself
//! trusted. The machine's certificates count, or with `enable_agent_tls_for_checks` the agent's authorities.

use crate::tls::Tls;
use crate::tls::verifier::{Shown, Trust, Verifier};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use std::sync::{Arc, OnceLock};

/// What is trusted. The machine's certificates are read when a server first presents one: checks without TLS need none.
#[derive(Debug)]
pub(super) struct Machine {
    provider: Arc<CryptoProvider>,
    trusted: OnceLock<Trusted>,
    /// Every certificate is accepted (`TLSSkipVerify`).
    anyone: bool,
}

#[derive(Debug)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    authorities: Arc<WebPkiServerVerifier>,
}

impl Machine {
    /// A TLS configuration that trusts what the machine trusts, or, with `anyone`, every server. `protocol` is
    /// offered in the handshake (ALPN), unless it is empty. With `agent` its certificate is shown, and its authorities
    /// count, if it has any.
    pub(super) fn client(anyone: bool, protocol: &[u8], agent: Option<&Tls>) -> ClientConfig {
        let provider = Arc::new(ring::default_provider());
        let (authorities, own) = agent.map(Tls::as_client).unwrap_or_default();
        let trusted = Trusted::new(authorities, &provider).map_or_else(OnceLock::new, OnceLock::from);
        let trust = Self { provider: Arc::clone(&provider), trusted, anyone };
        let machine = Arc::new(Verifier { trust, provider: Arc::clone(&provider) });
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.expect("ring has what each version needs").dangerous();
        let builder = builder.with_custom_certificate_verifier(machine);
        let mut client = match own {
            Some(own) => builder.with_client_cert_resolver(own),
            None => builder.with_no_client_auth(),
        };
        if !protocol.is_empty() {
            client.alpn_protocols = vec![protocol.to_vec()];
        }
        client
    }

    fn trusted(&self) -> Result<&Trusted, Error> {
        if let Some(trusted) = self.trusted.get() {
            return Ok(trusted);
        }
        let found = rustls_native_certs::load_native_certs();
        let trusted = Trusted::new(found.certs, &self.provider).ok_or_else(|| {
            let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
            Error::General(format!(
                "this machine trusts no certificates{cause}: install its ca-certificates, set SSL_CERT_FILE, or set TLSSkipVerify"
            ))
        })?;
        Ok(self.trusted.get_or_init(|| trusted))
    }
}

impl Trusted {
    /// `None` when no certificate is usable.
    fn new(certificates: Vec<CertificateDer<'static>>, provider: &Arc<CryptoProvider>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider)).build();
        Some(Self { certificates, authorities: authorities.ok()? })
    }

    fn verify(&self, shown: &Shown<'_>) -> Result<(), Error> {
        let Shown { certificate, intermediates, name, ocsp, now } = *shown;
        match self.authorities.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // `openssl req -x509` makes certificates that are their own authority. The verifier checks this last, so
            // the certificate is valid now; only its name is still unchecked.
            Err(refused) if is_own_authority(&refused) && self.certificates.contains(certificate) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
            }
            judged => judged.map(drop),
        }
    }
}

fn is_own_authority(refused: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = refused else { return false };
    matches!(other.0.downcast_ref::<webpki::Error>(), Some(webpki::Error::CaUsedAsEndEntity))
}

impl Trust for Machine {
    fn judge(&self, shown: &Shown<'_>, _: &CryptoProvider) -> Result<(), Error> {
        if self.anyone { Ok(()) } else { self.trusted()?.verify(shown) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::pki_types::{ServerName, UnixTime};
    use std::time::Duration;

    /// A self-signed certificate.
    fn own(name: &str, authority: bool) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        params.is_ca = if authority { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 1, 1));
        let key = KeyPair::generate().expect("randomness");
        params.self_signed(&key).expect("signed").der().clone()
    }

    #[test]
    fn a_trusted_certificate_is_good_for_its_own_name_and_time() {
        const IN_2020: u64 = 1_590_000_000;
        for authority in [true, false] {
            let (known, other) = (own("a.example", authority), own("a.example", authority));
            let trusted = Trusted::new(vec![known.clone()], &Arc::new(ring::default_provider())).expect("one");
            let verify = |shown: &CertificateDer<'_>, name: &str, at| {
                let (name, now) =
                    (ServerName::try_from(name).expect("a name"), UnixTime::since_unix_epoch(Duration::from_secs(at)));
                trusted.verify(&Shown { certificate: shown, intermediates: &[], name: &name, ocsp: &[], now }).is_ok()
            };
            assert!(verify(&known, "a.example", IN_2020), "{authority}");
            assert!(!verify(&known, "b.example", IN_2020), "another name");
            assert!(!verify(&known, "a.example", 2 * IN_2020), "it has expired");
            assert!(!verify(&known, "a.example", IN_2020 / 2), "it is not valid yet");
            assert!(!verify(&other, "a.example", IN_2020), "it is not trusted");
        }
    }

    #[test]
    fn a_machine_that_trusts_nothing_is_told_apart() {
        assert!(Trusted::new(Vec::new(), &Arc::new(ring::default_provider())).is_none());
    }
}
