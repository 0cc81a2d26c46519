//! Bodies of `/v1/connect/...` and `/v1/agent/connect/...`.

use super::common::{Octets, Pairs, Returned, Span};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

/// The settings of certificates. Absent ones get their defaults.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}))]
pub struct CertificateSettings {
    provider: Provider,
    config: Option<CertificateSpans>,
    /// No effect.
    state: Option<Pairs>,
    /// A new root is not signed by the old one, so proxies refuse each other until all have it.
    force_without_cross_signing: Option<bool>,
    #[schemars(flatten)]
    returned: Returned,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Provider {
    Consul,
    Vault,
}

/// With the provider `vault`, also its settings, such as `Address` and `Namespace`.
#[derive(JsonSchema)]
#[schemars(extend("additionalProperties" = true))]
struct CertificateSpans {
    #[schemars(rename = "LeafCertTTL")]
    leaf: Option<Span>,
    #[schemars(rename = "IntermediateCertTTL")]
    intermediate: Option<Span>,
    #[schemars(rename = "RootCertTTL")]
    root: Option<Span>,
    /// `ec` or `rsa`. Changing the key type or size rotates the root.
    #[schemars(rename = "PrivateKeyType")]
    key_type: Option<String>,
    #[schemars(rename = "PrivateKeyBits")]
    key_bits: Option<u32>,
}

/// A connection between two services.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Target": "web", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/api"}))]
pub struct Connection {
    #[schemars(length(min = 1))]
    pub(crate) target: String,
    #[serde(rename = "ClientCertURI")]
    pub(crate) client_cert_uri: String,
    /// No effect.
    #[schemars(with = "Option<String>")]
    client_cert_serial: IgnoredAny,
}

/// A public key, and the service whose certificate is to be signed.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SigningRequest {
    #[schemars(length(min = 1, max = 255))]
    pub(crate) service: String,
    /// An uncompressed point on P-256.
    #[schemars(with = "Octets")]
    pub(crate) public_key: String,
}
