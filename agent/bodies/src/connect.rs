//! The bodies of `/v1/connect/ca/...` and `/v1/agent/connect/...`.

use crate::value::schema::Octets;
use crate::value::{Ignored, Pairs, Span};
use serde_json::{Value, json};

schemas! {
    Provider = {"type": "string", "enum": ["consul", "vault"]};
    // `lictor_config` reads these settings, since agents' files have them too.
    CertificateSpans(generator) = {
        "description": "With the provider `vault`, also its settings, such as `Address` and `Namespace`.",
        "type": "object",
        "properties": {
            "LeafCertTTL": generator.subschema_for::<Option<Span>>(),
            "IntermediateCertTTL": generator.subschema_for::<Option<Span>>(),
            "RootCertTTL": generator.subschema_for::<Option<Span>>(),
            "PrivateKeyType": {
                "description": "`ec` or `rsa`. Changing the key type or size rotates the root.",
                "type": ["string", "null"],
            },
            "PrivateKeyBits": generator.subschema_for::<Option<u32>>(),
        },
        "additionalProperties": true,
    };
}

bodies! {
    /// The settings of certificates. Absent ones get their defaults.
    #[schemars(example = json!({"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}))]
    struct CertificateSettings requires "Provider" {
        #[schemars(with = "Provider")]
        provider: String,
        create_index: u64,
        modify_index: u64,
        peer_name: String,
        /// A new root is not signed by the old one, so proxies refuse each other until all have it.
        force_without_cross_signing: bool,
        /// No effect.
        state: Pairs,
        #[schemars(with = "CertificateSpans")]
        config: Value,
    }

    /// A connection between two services.
    #[schemars(example = json!({"Target": "web", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/api"}))]
    struct Connection requires "Target", "ClientCertURI" {
        #[schemars(length(min = 1))]
        target: String,
        #[serde(rename = "ClientCertURI")]
        client_cert_uri: String,
        /// No effect.
        client_cert_serial: Ignored<String>,
    }

    /// A public key, and the service whose certificate is to be signed.
    #[schemars(!deny_unknown_fields)]
    struct SigningRequest requires "Service", "PublicKey" {
        #[schemars(length(min = 1, max = 255))]
        service: String,
        /// An uncompressed point on P-256.
        #[schemars(with = "Octets")]
        public_key: String,
    }
}
