//! TLS errors in words, with the remedy. rustls displays most of them in their `Debug` form.

use crate::KeyError;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};
use std::sync::Arc;

const UNSUPPORTED_SIGNATURE: &str = "it is signed with an unsupported algorithm; have it signed with SHA-256, SHA-384 \
     or SHA-512 by an ECDSA, Ed25519 or RSA key, and with RSA-PSS use a salt as long as the hash";
const NOTHING_IN_COMMON: &str =
    "the two sides have no cipher suite, curve or signature algorithm in common; allow ECDHE with AES-GCM or ChaCha20";
const OLD_VERSION: &str = "the two sides have no TLS version in common; enable TLS 1.2 or 1.3 on both";

impl From<KeyError> for Error {
    fn from(error: KeyError) -> Self {
        Self::Other(OtherError(Arc::new(error)))
    }
}

/// Converts a webpki error. The chosen `CertificateError` variant decides which TLS alert the peer receives.
pub(crate) fn from_webpki(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// The TLS error among the causes of an error.
pub fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Error> {
    // `source` of an I/O error skips the wrapped error itself.
    let mut causes = std::iter::successors(Some(error), |error| {
        match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        }
    });
    causes.find_map(|error| error.downcast_ref())
}

/// [`describe`] if TLS is the cause, and the error's own text otherwise.
pub fn explain(error: &(dyn std::error::Error + 'static)) -> String {
    tls_error(error).map_or_else(|| error.to_string(), describe)
}

pub fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => format!("invalid certificate: {}", certificate(error)),
        Error::AlertReceived(description) => alert(*description),
        Error::InvalidMessage(_) => "the peer does not speak TLS; check the port and the scheme".to_owned(),
        Error::NoCertificatesPresented => "the peer presented no certificate; give it one".to_owned(),
        Error::NoApplicationProtocol => alert(AlertDescription::NoApplicationProtocol),
        Error::InconsistentKeys(_) => "the key is not that of the certificate".to_owned(),
        Error::PeerIncompatible(
            PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => OLD_VERSION.to_owned(),
        Error::PeerIncompatible(detail) => format!("{NOTHING_IN_COMMON} ({})", words(detail)),
        Error::PeerMisbehaved(detail) => format!("the peer violates the TLS protocol: {}", words(detail)),
        Error::General(text) => text.clone(),
        Error::Other(other) => other.0.to_string(),
        other => other.to_string(),
    }
}

fn certificate(error: &CertificateError) -> String {
    use CertificateError as E;
    let text = match error {
        E::UnknownIssuer => {
            "signed by an unknown authority; trust its CA, and have intermediate certificates sent with it"
        }
        E::Expired | E::ExpiredContext { .. } => "it has expired; renew it",
        E::NotValidYet | E::NotValidYetContext { .. } => "it is not valid yet; check the clocks",
        E::BadSignature => {
            "a signature does not verify; another CA of the same name made it, or an RSA key has fewer than 2048 bits"
        }
        E::BadEncoding => "it cannot be parsed; issue it again",
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "its extended key usage does not allow this use; servers need serverAuth, clients clientAuth, and agents both"
        }
        E::UnsupportedSignatureAlgorithmContext { .. } | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            UNSUPPORTED_SIGNATURE
        }
        E::NotValidForNameContext { expected, presented } => return other_name(&expected.to_str(), presented),
        E::Other(other) => return other.0.downcast_ref().map_or_else(|| other.0.to_string(), path),
        other => return words(other),
    };
    text.to_owned()
}

fn other_name(expected: &str, presented: &[String]) -> String {
    // webpki writes `DnsName("a")` and `IpAddress(10.0.0.1)`.
    let names = presented.iter().filter_map(|name| Some(name.split_once('(')?.1.trim_matches(['"', ')'])));
    match names.collect::<Vec<_>>().join(", ").as_str() {
        "" => format!("not valid for {expected}, as it has no subject alternative name; issue it with one"),
        names => format!("not valid for {expected}, only for {names}; use one of these names, or issue it again"),
    }
}

fn path(error: &webpki::Error) -> String {
    use webpki::Error as E;
    let text = match error {
        E::UnsupportedCriticalExtension => {
            "it or an intermediate certificate has an unsupported critical extension; issue it without that extension, or \
             with the extension not marked critical"
        }
        E::UnsupportedSignatureAlgorithmContext(_) | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            UNSUPPORTED_SIGNATURE
        }
        E::NameConstraintViolation | E::MalformedDnsIdentifier => {
            "the name constraints of its CA exclude one of its names, or restrict names other than DNS names and IP \
             addresses; issue it with permitted names only"
        }
        E::EndEntityUsedAsCa => "its issuer is not a CA; give the issuer basicConstraints CA:TRUE",
        E::PathLenConstraintViolated => "its chain is longer than a CA in it allows; have a higher CA sign it",
        E::BadDer | E::TrailingData(_) => "it cannot be parsed; issue it again",
        other => return words(other),
    };
    text.to_owned()
}

fn alert(description: AlertDescription) -> String {
    use AlertDescription as A;
    let text = match description {
        A::CertificateRequired => "the peer requires a client certificate; configure one",
        A::UnknownCA => "the peer does not trust the CA of the certificate that it was sent; add that CA there",
        A::CertificateExpired => "the peer says that the certificate it was sent has expired or is not valid yet",
        A::BadCertificate | A::CertificateUnknown | A::UnsupportedCertificate | A::DecryptError => {
            "the peer refused the certificate that it was sent; its log says why"
        }
        A::HandshakeFailure | A::InsufficientSecurity => {
            return format!("the peer refused the handshake: it requires a client certificate, or {NOTHING_IN_COMMON}");
        }
        A::ProtocolVersion => OLD_VERSION,
        A::NoApplicationProtocol => "the two sides have no application protocol (ALPN) in common; check the port",
        A::UnrecognisedName => "the peer does not serve this name; set the TLS server name",
        other => return format!("the peer ended the connection: {}", words(&other)),
    };
    text.to_owned()
}

/// The name of a rare variant as lower-case words.
fn words(variant: &impl std::fmt::Debug) -> String {
    let mut text = String::new();
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push(' ');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}
