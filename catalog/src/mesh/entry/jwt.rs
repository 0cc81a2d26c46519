//! `jwt-provider`. It is only validated and stored: proxies deny the requests that would need a JWT check.

use crate::mesh::document::count_set;
use crate::mesh::{Invalid, Meta, Named, NanoDuration};

/// The default of `ClockSkewSeconds`.
const CLOCK_SKEW_SECONDS: i64 = 30;

document! {
    /// An issuer of JSON web tokens.
    JwtProvider {
        name: String = "Name",
        key_set: Option<KeySet> = "JSONWebKeySet" omitempty,
        issuer: String = "Issuer" omitempty,
        audiences: Vec<String> = "Audiences" omitempty,
        locations: Vec<JwtLocation> = "Locations" omitempty,
        forwarding: Option<JwtForwarding> = "Forwarding" omitempty,
        clock_skew_seconds: i64 = "ClockSkewSeconds" omitempty,
        cache_config: Option<JwtCache> = "CacheConfig" omitempty,
        meta: Meta = "Meta" omitempty,
    }

    /// Where the issuer's keys are.
    KeySet {
        local: Option<LocalKeySet> = "Local" omitempty,
        remote: Option<RemoteKeySet> = "Remote" omitempty,
    }

    /// Keys in base64, or in a file of the proxy.
    LocalKeySet {
        jwks: String = "JWKS" omitempty,
        filename: String = "Filename" omitempty,
    }

    /// Keys that the proxy fetches.
    RemoteKeySet {
        uri: String = "URI" omitempty,
        request_timeout_ms: i64 = "RequestTimeoutMs" omitempty,
        cache_duration: NanoDuration = "CacheDuration" omitempty,
        fetch_asynchronously: bool = "FetchAsynchronously" omitempty,
        use_sni: bool = "UseSNI" omitempty,
        retry_policy: Option<KeySetRetries> = "RetryPolicy" omitempty,
        cluster: Option<KeySetCluster> = "JWKSCluster" omitempty,
    }

    /// Retries of a failed fetch.
    KeySetRetries {
        num_retries: i64 = "NumRetries" omitempty,
        backoff: Option<KeySetBackoff> = "RetryPolicyBackOff" omitempty,
    }

    /// The time between retries.
    KeySetBackoff {
        base_interval: NanoDuration = "BaseInterval" omitempty,
        max_interval: NanoDuration = "MaxInterval" omitempty,
    }

    /// How the proxy connects to the issuer.
    KeySetCluster {
        discovery_type: String = "DiscoveryType" omitempty,
        tls_certificates: Option<KeySetTls> = "TLSCertificates" omitempty,
        connect_timeout: NanoDuration = "ConnectTimeout" omitempty,
    }

    /// How the proxy verifies the issuer.
    KeySetTls {
        provider_instance: Option<CertificateProvider> = "CaCertificateProviderInstance" omitempty,
        trusted_ca: Option<TrustedCa> = "TrustedCA" omitempty,
    }

    /// A certificate provider of Envoy.
    CertificateProvider {
        instance_name: String = "InstanceName" omitempty,
        certificate_name: String = "CertificateName" omitempty,
    }

    /// One source of CA certificates.
    TrustedCa {
        filename: String = "Filename" omitempty,
        environment_variable: String = "EnvironmentVariable" omitempty,
        inline_string: String = "InlineString" omitempty,
        inline_bytes: String = "InlineBytes" omitempty,
    }

    /// Where a request carries its token.
    JwtLocation {
        header: Option<JwtHeader> = "Header" omitempty,
        query_param: Option<Named> = "QueryParam" omitempty,
        cookie: Option<Named> = "Cookie" omitempty,
    }

    /// A header with a token.
    JwtHeader {
        name: String = "Name" omitempty,
        value_prefix: String = "ValuePrefix" omitempty,
        forward: bool = "Forward" omitempty,
    }

    /// The header in which the service gets the claims.
    JwtForwarding {
        header_name: String = "HeaderName" omitempty,
        pad_forward_payload_header: bool = "PadForwardPayloadHeader",
    }

    /// The cache of verified tokens.
    JwtCache {
        size: i64 = "Size" omitempty,
    }
}

impl JwtProvider {
    pub(super) const fn normalize(&mut self) {
        if self.clock_skew_seconds == 0 {
            self.clock_skew_seconds = CLOCK_SKEW_SECONDS;
        }
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        match self.key_set.as_ref().ok_or_else(|| Invalid("JSONWebKeySet is required".to_owned()))? {
            KeySet { local: Some(local), remote: None } => local.validate()?,
            KeySet { local: None, remote: Some(remote) } => remote.validate()?,
            _ => return Err(Invalid("must specify exactly one of Local or Remote JSON Web key set".to_owned())),
        }
        let problems = self.locations.iter().filter_map(|location| location.validate().err()).map(|invalid| invalid.0);
        Invalid::unless_empty(&problems.collect::<Vec<_>>())?;
        ensure!(
            self.forwarding.as_ref().is_none_or(|forwarding| !forwarding.header_name.is_empty()),
            "Header name required for forwarding config"
        );
        Ok(())
    }
}

impl LocalKeySet {
    fn validate(&self) -> Result<(), Invalid> {
        ensure!(
            count_set(&[&self.jwks, &self.filename]) == 1,
            "must specify exactly one of String or filename for local keyset"
        );
        let text = self.jwks.replace(['\r', '\n'], "");
        let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
        ensure!(
            text.len().is_multiple_of(4) && text.trim_end_matches('=').bytes().all(is_digit),
            "JWKS must be valid base64 encoded string"
        );
        Ok(())
    }
}

impl RemoteKeySet {
    fn validate(&self) -> Result<(), Invalid> {
        let uri = &self.uri;
        ensure!(!uri.is_empty(), "Remote JWKS URI is required");
        ensure!(
            uri.contains("://") || uri.starts_with('/'),
            "Remote JWKS URI is invalid: parse {uri:?}: invalid URI for request, uri: {uri}"
        );
        if let Some(backoff) = self.retry_policy.as_ref().and_then(|retries| retries.backoff.as_ref()) {
            ensure!(
                backoff.max_interval.0 == 0 || backoff.base_interval.0 <= backoff.max_interval.0,
                "retry policy backoff's MaxInterval should be greater or equal to BaseInterval"
            );
        }
        self.cluster.as_ref().map_or(Ok(()), KeySetCluster::validate)
    }
}

impl KeySetCluster {
    fn validate(&self) -> Result<(), Invalid> {
        ensure!(
            matches!(&*self.discovery_type, "" | "STATIC" | "STRICT_DNS" | "LOGICAL_DNS" | "EDS" | "ORIGINAL_DST"),
            "unsupported jwks cluster discovery type: {:?}",
            self.discovery_type
        );
        let Some(KeySetTls { provider_instance, trusted_ca }) = &self.tls_certificates else { return Ok(()) };
        ensure!(
            provider_instance.is_some() != trusted_ca.is_some(),
            "must specify exactly one of: CaCertificateProviderInstance or TrustedCA for JKWS' TLSCertificates"
        );
        let sources =
            |ca: &TrustedCa| count_set(&[&ca.filename, &ca.environment_variable, &ca.inline_string, &ca.inline_bytes]);
        ensure!(
            trusted_ca.as_ref().is_none_or(|ca| sources(ca) == 1),
            "must specify exactly one of: Filename, EnvironmentVariable, InlineString or InlineBytes for JWKS' TrustedCA"
        );
        Ok(())
    }
}

impl JwtLocation {
    fn validate(&self) -> Result<(), Invalid> {
        let (place, name) = match (&self.header, &self.query_param, &self.cookie) {
            (Some(header), None, None) => ("header", &header.name),
            (None, Some(param), None) => ("query param", &param.name),
            (None, None, Some(cookie)) => ("cookie", &cookie.name),
            _ => return Err(Invalid("must set exactly one of: JWT location header, query param or cookie".to_owned())),
        };
        ensure!(!name.is_empty(), "JWT location {place} name must be specified");
        Ok(())
    }
}
