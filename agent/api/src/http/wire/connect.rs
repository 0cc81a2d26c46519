//! Certificates, and the authority that signs them.

use super::{Encoded, go};
use crate::ca::authority::{Certificate, FIRST_SERIAL, trust_domain};
use crate::ca::pem;
use crate::call::{Encoding, Form};
use bytes::Bytes;
use lictor_base::date::rfc3339;
use lictor_base::time::format_duration;
use lictor_catalog::Authority;
use lictor_catalog::model::{Rotation, Signing};
use lictor_config::signing::{PROVIDER_KEY, VAULT};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;
use uuid::Uuid;

/// Consul's agents serve the roots from their cache, so these responses always report a hit.
const CACHE_HIT_HEADERS: &[(&str, &str)] = &[("x-cache", "HIT"), ("age", "0")];

/// The roots, or the settings of the CA.
pub(super) fn encode(authority: Option<&Authority>, rotation: Option<&Rotation>, encoding: &Encoding) -> Encoded {
    encode_with(authority, rotation, &[], encoding)
}

/// As [`encode`], with the intermediates of a secondary datacenter in DER.
pub(super) fn encode_with(
    authority: Option<&Authority>,
    rotation: Option<&Rotation>,
    intermediates: &[Bytes],
    encoding: &Encoding,
) -> Encoded {
    let pretty = encoding.pretty;
    let intermediates = intermediates.iter().map(|der| pem::certificate(der));
    match &encoding.form {
        Form::Pem => {
            let mut roots = WireRoots::of(authority, rotation).roots.into_iter().map(|root| root.root_cert);
            // The active root, the intermediates, then the retired roots.
            let text: String = roots.next().into_iter().chain(intermediates).chain(roots).collect();
            Encoded { content_type: Some("application/pem-certificate-chain"), ..Encoded::json(text.into_bytes()) }
        }
        Form::Configuration => Encoded::json(go::to_vec(&WireConfiguration::of(authority, rotation), pretty, 256)),
        form => {
            let headers: &[_] = if *form == Form::Kept { CACHE_HIT_HEADERS } else { &[] };
            let mut roots = WireRoots::of(authority, rotation);
            if intermediates.len() > 0
                && let Some(active) = roots.roots.first_mut()
            {
                active.intermediate_certs.get_or_insert_default().extend(intermediates);
            }
            Encoded { headers, ..Encoded::json(go::to_vec(&roots, pretty, 2048)) }
        }
    }
}

/// `agent/connect/ca/leaf`; the leader returns it without the private key.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Leaf {
    pub serial_number: String,
    #[serde(rename = "CertPEM")]
    pub cert_pem: String,
    #[serde(rename = "PrivateKeyPEM")]
    pub private_key_pem: String,
    pub service: String,
    #[serde(rename = "ServiceURI")]
    pub service_uri: String,
    pub valid_after: String,
    pub valid_before: String,
    pub create_index: u64,
    pub modify_index: u64,
}

impl Leaf {
    /// The response for a certificate. `index` is the catalog's index at the time of signing.
    pub(in crate::http) fn of(certificate: &Certificate, index: u64) -> Self {
        let Certificate { service, uri, serial, der, not_before, not_after } = certificate;
        Self {
            serial_number: colon_hex(serial),
            cert_pem: pem::certificate(der),
            private_key_pem: String::new(),
            service: service.clone(),
            service_uri: uri.clone(),
            valid_after: rfc3339(not_before * 1000),
            valid_before: rfc3339(not_after * 1000),
            create_index: index,
            modify_index: index,
        }
    }

    /// Adds the private key, for the client that asked this agent.
    pub fn with_key(self, sec1: &[u8]) -> Self {
        Self { private_key_pem: pem::key(sec1), ..self }
    }
}

/// `connect/ca/roots`.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Roots")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireRoots {
    #[serde(rename = "ActiveRootID")]
    active_root_id: String,
    trust_domain: String,
    roots: Vec<WireRoot>,
}

impl WireRoots {
    fn of(authority: Option<&Authority>, rotation: Option<&Rotation>) -> Self {
        let cross_signed = rotation.map_or(&[][..], |rotation| &rotation.cross_signed);
        let root = authority.map(|authority| WireRoot::of(authority, cross_signed, true));
        let retired = rotation.into_iter().flat_map(|rotation| &rotation.retired);
        Self {
            active_root_id: root.as_ref().map(|root| root.id.clone()).unwrap_or_default(),
            trust_domain: authority.map(|authority| trust_domain(authority.trust_domain)).unwrap_or_default(),
            roots: root
                .into_iter()
                .chain(retired.map(|old| WireRoot::of(&old.root, &old.cross_signed, false)))
                .collect(),
        }
    }
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Root")]
#[serde(rename_all = "PascalCase")]
struct WireRoot {
    #[serde(rename = "ID")]
    id: String,
    name: &'static str,
    serial_number: u64,
    #[serde(rename = "SigningKeyID")]
    signing_key_id: String,
    external_trust_domain: Uuid,
    not_before: String,
    not_after: String,
    #[serde(rename = "RootCert")]
    root_cert: String,
    intermediate_certs: Option<Vec<String>>,
    active: bool,
    private_key_type: &'static str,
    private_key_bits: u32,
    create_index: u64,
    modify_index: u64,
}

impl WireRoot {
    fn of(authority: &Authority, cross_signed: &[u8], active: bool) -> Self {
        let Authority {
            trust_domain,
            id,
            key_id,
            serial,
            not_before,
            not_after,
            certificate,
            key: _,
            signing: _,
            create_index,
            modify_index: _,
        } = authority;
        let (private_key_type, private_key_bits) = lictor_pki::key_kind(certificate).unwrap_or(("ec", 256));
        Self {
            id: colon_hex(id),
            name: if *serial < FIRST_SERIAL { "Consul CA Root Cert" } else { "Consul CA Primary Cert" },
            serial_number: *serial,
            signing_key_id: colon_hex(key_id),
            external_trust_domain: *trust_domain,
            not_before: rfc3339(not_before * 1000),
            not_after: rfc3339(not_after * 1000),
            root_cert: pem::certificate(certificate),
            intermediate_certs: (!cross_signed.is_empty()).then(|| vec![pem::certificate(cross_signed)]),
            active,
            private_key_type,
            private_key_bits,
            create_index: create_index.0,
            modify_index: create_index.0,
        }
    }
}

/// `connect/ca/configuration`: the settings of certificates.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "CertificateConfiguration")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireConfiguration {
    provider: &'static str,
    /// The provider's settings as they were written, without the private key.
    #[schemars(with = "Lifetimes")]
    config: Value,
    state: Option<BTreeMap<String, String>>,
    force_without_cross_signing: bool,
    create_index: u64,
    modify_index: u64,
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "CertificateLives")]
struct Lifetimes {
    #[serde(rename = "IntermediateCertTTL")]
    #[schemars(skip_serializing_if = "String::is_empty")]
    intermediate: String,
    #[serde(rename = "LeafCertTTL")]
    #[schemars(skip_serializing_if = "String::is_empty")]
    leaf: String,
    #[serde(rename = "RootCertTTL")]
    #[schemars(skip_serializing_if = "String::is_empty")]
    root: String,
}

impl WireConfiguration {
    fn of(authority: Option<&Authority>, rotation: Option<&Rotation>) -> Self {
        let Signing { leaf_life, intermediate_life, root_life, state } =
            authority.map_or_else(Signing::default, |authority| authority.signing.clone());
        let lifetimes = json!(Lifetimes {
            intermediate: format_lifetime(intermediate_life),
            leaf: format_lifetime(leaf_life),
            root: format_lifetime(root_life)
        });

        let written = rotation.and_then(|rotation| serde_json::from_str(&rotation.config).ok());
        let mut config: Value = written.unwrap_or_else(|| lifetimes.clone());
        // Durations are always shown as text.
        for (key, value) in config.as_object_mut().into_iter().flatten().filter(|(_, value)| !value.is_string()) {
            if let Some(text) = lifetimes.get(key) {
                value.clone_from(text);
            }
        }

        let provider = config.as_object_mut().and_then(|config| config.remove(PROVIDER_KEY));
        Self {
            provider: if provider.is_some() { VAULT } else { "consul" },
            config,
            state: Some(state).filter(|state| !state.is_empty()),
            force_without_cross_signing: rotation.is_some_and(|rotation| rotation.forced),
            create_index: authority.map_or(0, |authority| authority.create_index.0),
            modify_index: authority.map_or(0, |authority| authority.modify_index.0),
        }
    }
}

/// Whole hours are written as in Consul's defaults: `72h`, not `72h0m0s`.
fn format_lifetime(span: Duration) -> String {
    match (span.as_secs(), span.subsec_nanos()) {
        (seconds, 0) if seconds.is_multiple_of(3600) => format!("{}h", seconds / 3600),
        _ => format_duration(span),
    }
}

/// Serial numbers and fingerprints of certificates as they are shown: `0a:1b`.
fn colon_hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 3);
    for (at, byte) in bytes.iter().enumerate() {
        let _ = write!(text, "{}{byte:02x}", if at > 0 { ":" } else { "" });
    }
    text
}
