//! Whom a verified certificate identifies.

use super::agents::validity;
use lictor_catalog::Store;
use lictor_catalog::model::Token;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// The prefix of a cluster root's common name. The trust domain follows it.
pub(super) const ROOT_NAME: &str = "lictor ";

/// The kind of peer that a certificate identifies. Reading it verifies nothing: the certificate must be verified
/// already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    Agent(AgentIdentity),
    /// A cluster's own CA.
    Root,
    /// Any other certificate of a cluster's own CA, or an unreadable one.
    Service,
    /// Any other certificate of the operator's CA.
    External,
}

/// A client agent with a certificate of the cluster's own CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentIdentity {
    pub node: String,
    pub token: Option<TokenBinding>,
}

/// The token whose deletion revokes a certificate. It is written as the subject's organizational unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenBinding {
    accessor: Uuid,
    /// When the token was created, in Unix ms. It keeps a lagging server from mistaking a new token for a deleted one.
    created_ms: u64,
}

impl TokenBinding {
    pub const fn new(token: &Token) -> Self {
        Self { accessor: token.accessor, created_ms: token.created_ms }
    }

    fn parse(text: &str) -> Option<Self> {
        let (accessor, created_ms) = text.strip_prefix("token ")?.split_once(' ')?;
        Some(Self { accessor: accessor.parse().ok()?, created_ms: created_ms.parse().ok()? })
    }
}

impl fmt::Display for TokenBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token {} {}", self.accessor, self.created_ms)
    }
}

impl AgentIdentity {
    /// Whether the certificate's token was deleted. `as_of_ms`: the Unix time at which a leader last confirmed `store`.
    pub fn is_revoked(&self, store: &Store, as_of_ms: u64) -> bool {
        self.token.is_some_and(|token| token.created_ms < as_of_ms && store.acl().token(token.accessor).is_none())
    }

    fn read(certificate: &X509Certificate<'_>) -> Option<Self> {
        let (_, path) = uris(certificate).next()?.strip_prefix("spiffe://")?.split_once('/')?;
        let (_, node) = path.strip_prefix("agent/client/")?.rsplit_once('/')?;
        let mut units = certificate.subject().iter_organizational_unit();
        let token = units.find_map(|unit| TokenBinding::parse(unit.as_str().ok()?));
        Some(Self { node: percent_decode_str(node).decode_utf8().ok()?.into_owned(), token })
    }
}

impl Identity {
    /// Reads a certificate in DER.
    pub fn of(certificate: &[u8]) -> Self {
        let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return Self::Service };
        let issuer = certificate.issuer().iter_common_name().find_map(|name| name.as_str().ok());
        let is_of_lictor = issuer.and_then(|issuer| issuer.strip_prefix(ROOT_NAME)?.parse::<Uuid>().ok()).is_some();
        // A root that was imported from Consul has any name, but all that it signs has one of Consul's URIs.
        let is_of_cluster = is_of_lictor || uris(&certificate).any(is_of_consul);
        match AgentIdentity::read(&certificate) {
            Some(agent) => Self::Agent(agent),
            None if is_of_cluster && certificate.is_ca() => Self::Root,
            None if is_of_cluster => Self::Service,
            None => Self::External,
        }
    }
}

fn uris<'a>(certificate: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a str> {
    let names = certificate.subject_alternative_name().ok().flatten().into_iter();
    let names = names.flat_map(|names| &names.value.general_names);
    names.filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
}

/// Whether Consul signs this SPIFFE URI: one in a trust domain `<uuid>.consul`, or an agent's in any domain.
fn is_of_consul(uri: &str) -> bool {
    let uri = percent_decode_str(uri).decode_utf8_lossy().to_lowercase();
    let Some(rest) = uri.strip_prefix("spiffe:") else { return false };
    let authority = rest.trim_start_matches('/').split(['/', '?', '#']).next().unwrap_or_default();
    let cluster = authority.rsplit('@').next().and_then(|host| host.strip_suffix(".consul"));
    cluster.is_some_and(|id| id.parse::<Uuid>().is_ok()) || rest.contains("/agent/client/")
}

/// When a certificate in DER expires, in seconds since 1970.
pub fn expiry(certificate: &[u8]) -> u64 {
    validity(certificate).map_or(0, |(_, until)| until)
}

#[cfg(test)]
mod tests {
    use super::is_of_consul;

    #[test]
    fn uris_that_consul_signs_are_told_from_others() {
        let domain = "A60E33E7-f953-ac53-5448-e64c5b239958.consul";
        for path in ["", "/ns/default/dc/dc1/svc/web", "/gateway/mesh/dc/dc1"] {
            assert!(is_of_consul(&format!("spiffe://{domain}{path}")), "{path}");
        }
        assert!(is_of_consul(&format!("SPIFFE://user@{domain}/ns/default/dc/dc1/svc/web")));
        assert!(is_of_consul("spiffe://x/ap/default/agent/%63lient/dc/dc1/id/n"));
        assert!(!is_of_consul("spiffe://example.org/ns/infra/sa/consul"));
        assert!(!is_of_consul(&format!("https://{domain}/")));
    }
}
