//! `mesh` and `exported-services`, of which a datacenter has one each.

use crate::mesh::{DEFAULT, Invalid, Meta, WILDCARD};

document! {
    /// Settings of the whole mesh.
    MeshSettings {
        /// Always `NAME`, and never shown.
        #[serde(skip_serializing)]
        name: String = "Name",
        transparent_proxy: MeshTransparentProxy = "TransparentProxy",
        allow_enabling_permissive_mutual_tls: bool = "AllowEnablingPermissiveMutualTLS" omitempty,
        validate_clusters: bool = "ValidateClusters" omitempty,
        tls: Option<MeshTls> = "TLS" omitempty,
        http: Option<MeshHttp> = "HTTP" omitempty,
        peering: Option<MeshPeering> = "Peering" omitempty,
        meta: Meta = "Meta" omitempty,
    }

    /// Where transparent proxies may connect.
    MeshTransparentProxy {
        mesh_destinations_only: bool = "MeshDestinationsOnly",
    }

    /// TLS between proxies.
    MeshTls {
        incoming: Option<TlsParameters> = "Incoming" omitempty,
        outgoing: Option<TlsParameters> = "Outgoing" omitempty,
    }

    /// Versions and cipher suites; empty values mean the proxy's defaults.
    TlsParameters {
        min_version: String = "TLSMinVersion" omitempty,
        max_version: String = "TLSMaxVersion" omitempty,
        cipher_suites: Vec<String> = "CipherSuites" omitempty,
    }

    /// HTTP between proxies.
    MeshHttp {
        sanitize_x_forwarded_client_cert: bool = "SanitizeXForwardedClientCert",
        incoming: Option<IncomingHttp> = "Incoming" omitempty,
    }

    /// HTTP at a proxy's public listener.
    IncomingHttp {
        request_normalization: Option<RequestNormalization> = "RequestNormalization" omitempty,
    }

    /// How requests are normalized before intentions are applied.
    RequestNormalization {
        insecure_disable_path_normalization: bool = "InsecureDisablePathNormalization",
        merge_slashes: bool = "MergeSlashes",
        path_with_escaped_slashes_action: String = "PathWithEscapedSlashesAction",
        headers_with_underscores_action: String = "HeadersWithUnderscoresAction",
    }

    /// Stored for Consul's cluster peering.
    MeshPeering {
        peer_through_mesh_gateways: bool = "PeerThroughMeshGateways",
    }

    /// Stored for Consul's cluster peering.
    ExportedServices {
        name: String = "Name",
        services: Vec<ExportedService> = "Services" omitempty,
        meta: Meta = "Meta" omitempty,
    }

    /// A service that peers may use.
    ExportedService {
        name: String = "Name",
        consumers: Vec<Consumer> = "Consumers" omitempty,
    }

    /// A peer cluster.
    Consumer {
        peer: String = "Peer" omitempty,
    }
}

/// `TLS_AUTO`, which leaves the choice to the proxy, and then the TLS versions from oldest to newest.
const TLS_VERSIONS: [&str; 5] = ["TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

/// The cipher suites that Envoy supports, by their IANA names.
const CIPHER_SUITES: [&str; 14] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
];

impl MeshSettings {
    /// The name of the only entry of this kind.
    pub(crate) const NAME: &str = "mesh";

    /// The settings for incoming requests, if there are any.
    pub fn request_normalization(&self) -> Option<&RequestNormalization> {
        self.http.as_ref()?.incoming.as_ref()?.request_normalization.as_ref()
    }

    pub(super) fn normalize(&mut self) {
        Self::NAME.clone_into(&mut self.name);
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        let directions = self.tls.iter().flat_map(|tls| [("incoming", &tls.incoming), ("outgoing", &tls.outgoing)]);
        for (direction, tls) in directions.filter_map(|(direction, tls)| Some((direction, tls.as_ref()?))) {
            validate_tls(&tls.min_version, &tls.max_version, &tls.cipher_suites)
                .map_err(|e| e.after(format!("error in {direction} TLS configuration: ")))?;
        }
        let normalization = self.request_normalization().map_or(Ok(()), RequestNormalization::validate);
        normalization.map_err(|e| e.after("error in HTTP incoming request normalization configuration: "))
    }
}

impl RequestNormalization {
    fn validate(&self) -> Result<(), Invalid> {
        const SLASHES: [&str; 5] = [
            "IMPLEMENTATION_SPECIFIC_DEFAULT",
            "KEEP_UNCHANGED",
            "REJECT_REQUEST",
            "UNESCAPE_AND_REDIRECT",
            "UNESCAPE_AND_FORWARD",
        ];
        const UNDERSCORES: [&str; 3] = ["ALLOW", "REJECT_REQUEST", "DROP_HEADER"];
        position("PathWithEscapedSlashesAction value", &self.path_with_escaped_slashes_action, &SLASHES)?;
        position("HeadersWithUnderscoresAction value", &self.headers_with_underscores_action, &UNDERSCORES).map(drop)
    }
}

/// The position of a value among the allowed ones; 0 if it is empty.
fn position(what: &str, value: &str, allowed: &[&str]) -> Result<usize, Invalid> {
    allowed.iter().position(|known| *known == value || value.is_empty()).ok_or_else(|| {
        Invalid(format!("no matching {what} found for {value}, please specify one of [{}]", allowed.join(", ")))
    })
}

pub(super) fn validate_tls(min: &str, max: &str, suites: &[String]) -> Result<(), Invalid> {
    let lowest = position("TLS version", min, &TLS_VERSIONS)?;
    let highest = position("TLS version", max, &TLS_VERSIONS)?;
    ensure!(
        highest == 0 || lowest <= highest,
        "configuring max version {max} less than the configured min version {min} is invalid"
    );
    ensure!(
        suites.is_empty() || min != "TLSv1_3",
        "configuring CipherSuites is only applicable to connections negotiated with TLS 1.2 or earlier, TLSMinVersion is set to {min}"
    );
    let unknown: Vec<_> = suites.iter().map(String::as_str).filter(|suite| !CIPHER_SUITES.contains(suite)).collect();
    ensure!(unknown.is_empty(), "no matching Envoy TLS cipher suite found for {}", unknown.join(","));
    Ok(())
}

impl ExportedServices {
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        ensure!(self.name == DEFAULT, "exported-services Name must be {DEFAULT:?}");
        for (at, service) in self.services.iter().enumerate() {
            ensure!(!service.name.is_empty(), "Services[{at}]: service name cannot be empty");
            ensure!(!service.consumers.is_empty(), "Services[{at}]: must have at least one consumer");
            for (place, consumer) in service.consumers.iter().enumerate() {
                ensure!(
                    consumer.peer != WILDCARD,
                    "Services[{at}].Consumers[{place}]: exporting to all peers (wildcard) is not supported"
                );
            }
        }
        Ok(())
    }
}
