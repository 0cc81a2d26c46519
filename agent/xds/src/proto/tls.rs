//! TLS of listeners and clusters.

use super::Named;
use super::core::{Any, ConfigSource, DataSource, StringMatcher};
use prost::Message;

/// `envoy.config.core.v3.TransportSocket`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TransportSocket {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "3")]
    pub(crate) typed_config: Option<Any>,
}

/// `envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UpstreamTlsContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) common_tls_context: Option<CommonTlsContext>,
    #[prost(string, tag = "2")]
    pub(crate) sni: String,
}

impl Named for UpstreamTlsContext {
    const NAME: &str = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
}

/// `envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DownstreamTlsContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) common_tls_context: Option<CommonTlsContext>,
    #[prost(message, optional, tag = "2")]
    pub(crate) require_client_certificate: Option<bool>,
}

impl Named for DownstreamTlsContext {
    const NAME: &str = "envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext";
}

/// `envoy.extensions.transport_sockets.tls.v3.CommonTlsContext`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommonTlsContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) tls_params: Option<TlsParameters>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) tls_certificates: Vec<TlsCertificate>,
    #[prost(message, optional, tag = "3")]
    pub(crate) validation_context: Option<CertificateValidationContext>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) alpn_protocols: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) tls_certificate_sds_secret_configs: Vec<SdsSecretConfig>,
    #[prost(message, optional, tag = "8")]
    pub(crate) combined_validation_context: Option<CombinedValidationContext>,
}

/// `envoy.extensions.transport_sockets.tls.v3.TlsParameters`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TlsParameters {
    #[prost(int32, tag = "1")]
    pub(crate) tls_minimum_protocol_version: i32,
    #[prost(int32, tag = "2")]
    pub(crate) tls_maximum_protocol_version: i32,
    #[prost(string, repeated, tag = "3")]
    pub(crate) cipher_suites: Vec<String>,
}

/// `envoy.extensions.transport_sockets.tls.v3.TlsCertificate`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TlsCertificate {
    #[prost(message, optional, tag = "1")]
    pub(crate) certificate_chain: Option<DataSource>,
    #[prost(message, optional, tag = "2")]
    pub(crate) private_key: Option<DataSource>,
}

/// `envoy.extensions.transport_sockets.tls.v3.SdsSecretConfig`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SdsSecretConfig {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) sds_config: Option<ConfigSource>,
}

/// `envoy.extensions.transport_sockets.tls.v3.CertificateValidationContext`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CertificateValidationContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) trusted_ca: Option<DataSource>,
    #[prost(message, repeated, tag = "15")]
    pub(crate) match_typed_subject_alt_names: Vec<SubjectAltNameMatcher>,
}

/// `envoy.extensions.transport_sockets.tls.v3.SubjectAltNameMatcher`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SubjectAltNameMatcher {
    #[prost(int32, tag = "1")]
    pub(crate) san_type: i32,
    #[prost(message, optional, tag = "2")]
    pub(crate) matcher: Option<StringMatcher>,
}

/// `envoy.extensions.transport_sockets.tls.v3.CommonTlsContext.CombinedCertificateValidationContext`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CombinedValidationContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) default_validation_context: Option<CertificateValidationContext>,
    #[prost(message, optional, tag = "2")]
    pub(crate) validation_context_sds_secret_config: Option<SdsSecretConfig>,
}

/// `envoy.extensions.transport_sockets.tls.v3.Secret`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Secret {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) tls_certificate: Option<TlsCertificate>,
    #[prost(message, optional, tag = "4")]
    pub(crate) validation_context: Option<CertificateValidationContext>,
}

impl Named for Secret {
    const NAME: &str = "envoy.extensions.transport_sockets.tls.v3.Secret";
}
