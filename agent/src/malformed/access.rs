//! Fuzzes the decoders of credentials, ACL rules and selectors.

use super::Verdict;
use lictor_api::acl::jwt::{JwtValidator, Signer};
use lictor_api::acl::rules;
use lictor_api::ca::{agents, authority};
use lictor_api::call::filter::{Filter, shape};
use lictor_pki::{TrustStore, Usage};
use rustls::pki_types::{CertificateDer, UnixTime};
use serde_json::{Value, json};
use std::sync::LazyLock;

const NOW: u64 = 1_800_000_000;

static ISSUER: LazyLock<(Signer, JwtValidator)> = LazyLock::new(|| {
    let signer = Signer::new().expect("randomness");
    let config = json!({"JWTValidationPubKeys": [signer.public_pem()], "ClaimMappings": {"/a/0": "a"},
        "ListClaimMappings": {"groups": "groups"}});
    (signer, JwtValidator::read(&config).expect("a valid key"))
});

/// Fuzzes the parser of an ACL policy's rules.
pub(super) fn rules(bytes: &[u8]) -> Verdict {
    let rules = rules::parse(&String::from_utf8_lossy(bytes)).map_err(|error| error.to_string())?;
    assert!(rules.iter().all(|rule| rule.resource.has_names() || (rule.name.is_empty() && !rule.prefix)));
    Ok(())
}

/// Fuzzes JWT validation: the bytes must be refused as a token, and are then tried as the claims of a signed token.
pub(super) fn jwt(bytes: &[u8]) -> Verdict {
    let (signer, trust) = &*ISSUER;
    assert!(trust.claims(&String::from_utf8_lossy(bytes), NOW).is_err(), "a forged token");
    let claims: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    trust.claims(&signer.sign(&claims).expect("randomness"), NOW).map_err(|error| error.to_string())?;
    assert!(["iat", "nbf", "exp"].iter().filter_map(|name| claims.get(name)).all(Value::is_number));
    Ok(())
}

/// Fuzzes the configuration of a JWT auth method. An accepted one must refuse a token of another issuer.
pub(super) fn auth_method(bytes: &[u8]) -> Verdict {
    let config: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let trust = JwtValidator::read(&config).map_err(|error| error.to_string())?;
    let token = ISSUER.0.sign(&json!({"iat": NOW})).expect("randomness");
    assert!(trust.claims(&token, NOW).is_err(), "a token of another issuer");
    Ok(())
}

/// Fuzzes the parser of JSON Web Key Sets.
pub(super) fn jwks(bytes: &[u8]) -> Verdict {
    lictor_api::acl::keys::KeySet::from_jwks(bytes).map(drop).map_err(|error| error.to_string())
}

/// Fuzzes the selector of a binding rule, which is a filter expression.
pub(super) fn selector(bytes: &[u8]) -> Verdict {
    let filter = Filter::compile(&String::from_utf8_lossy(bytes), shape::LOGIN).map_err(|error| error.to_string())?;
    let _ = filter.keeps(&json!({"value": {"a": "web"}, "list": {"groups": ["dev"]}}));
    Ok(())
}

/// Fuzzes the parsing and verification of a peer's DER certificate.
pub(super) fn certificate(bytes: &[u8]) -> Verdict {
    let _ = (authority::holder(bytes), lictor_api::ca::identity::expiry(bytes));
    let certificate = CertificateDer::from(bytes);
    let now = UnixTime::since_unix_epoch(std::time::Duration::ZERO);
    let verified = TrustStore::default().verify(&certificate, std::slice::from_ref(&certificate), Usage::Client, now);
    assert!(verified.is_err(), "nothing is trusted");
    agents::validity(bytes).map(drop).ok_or_else(|| "no certificate".to_owned())
}
