//! The extension `builtin/ext-authz`, with Consul's arguments. If the authorization server fails, traffic is denied.
//!
//! Open connections keep the filters of their listener. So a sidecar's HTTP listeners always have *slots*: placeholder
//! filters whose content comes by ECDS. A slot without an extension allows everything.

use crate::clusters::{STATIC, STRICT_DNS, is_ip};
use crate::generator::{Generator, non_default};
use crate::proto::cluster::{Cluster, Endpoint, LbEndpoint};
use crate::proto::core::{Address, Any, EnvoyGrpc, GrpcService, HeaderValue, RegexMatcher, StringMatcher};
use crate::proto::ext_authz::{
    AuthorizationRequest, AuthorizationResponse, BufferSettings, HttpFilter, HttpService, HttpStatus, HttpUri,
    NetworkFilter, Patterns,
};
use crate::proto::listener::{Filter, TypedExtensionConfig};
use crate::proto::rbac::HttpRbac;
use crate::proto::{API_V3, Named as _};
use crate::resources::{EncodedResource, Kind};
use crate::routes::only_cluster;
use lictor_catalog::mesh::{Named, TextDuration, or};
use lictor_mesh::{EXT_AUTHZ, Role};
use lictor_notation::weak;
use serde::Deserialize;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum number of placeholder filters (slots) at each stage of a listener. Adding a slot replaces the listener.
const SLOTS_MIN: usize = 2;
/// Minimum number of slots at each stage whose content is sent. An older listener may have more than the current one.
const FILLED_SLOTS_MIN: usize = 8;

/// The position of an authorization filter in the path of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    BeforeIntentions,
    Inbound,
    Outbound,
}

impl Stage {
    const ALL: [Self; 3] = [Self::BeforeIntentions, Self::Inbound, Self::Outbound];

    /// The name of a slot's filter. Slot 0 of `Inbound` has the standard name, so that custom routes can disable it.
    fn slot_name(self, slot: usize) -> String {
        let stage = match self {
            Self::BeforeIntentions => ".first",
            Self::Inbound => "",
            Self::Outbound => ".outbound",
        };
        let number = non_default(slot).map(|slot| format!(".{slot}")).unwrap_or_default();
        format!("envoy.filters.http.ext_authz{stage}{number}")
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ExtensionError {
    #[error(transparent)]
    Field(#[from] weak::Error),
    #[error("ProxyType must be connect-proxy, and ListenerType inbound or outbound")]
    Listener,
    #[error("Config needs a GrpcService, or else for HTTP protocols an HttpService")]
    Server,
    #[error("Target needs either a Service, or a URI with a port on localhost, 127.0.0.1 or ::1")]
    Target,
    #[error("Target.Service {0:?} must be an upstream of this proxy")]
    Upstream(String),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Arguments {
    proxy_type: String,
    listener_type: String,
    insert_options: InsertOptions,
    config: Config,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct InsertOptions {
    location: String,
    filter_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    grpc_service: Option<Server>,
    http_service: Option<Server>,
    timeout: TextDuration,
    bootstrap_metadata_labels_key: String,
    clear_route_cache: bool,
    include_peer_certificate: bool,
    metadata_context_namespaces: Vec<String>,
    status_on_error: Option<i32>,
    stat_prefix: String,
    with_request_body: BufferSettings,
}

/// The arguments `GrpcService` and `HttpService`, which describe the authorization server.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Server {
    target: Target,
    authority: String,
    initial_metadata: Vec<HeaderValue>,
    path_prefix: String,
    authorization_request: RequestHeaders,
    authorization_response: ResponseHeaders,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Target {
    service: Named,
    uri: String,
    timeout: TextDuration,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RequestHeaders {
    allowed_headers: Vec<Pattern>,
    headers_to_add: Vec<HeaderValue>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResponseHeaders {
    allowed_upstream_headers: Vec<Pattern>,
    allowed_upstream_headers_to_append: Vec<Pattern>,
    allowed_client_headers: Vec<Pattern>,
    allowed_client_headers_on_success: Vec<Pattern>,
    dynamic_metadata_from_headers: Vec<Pattern>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pattern {
    exact: String,
    prefix: String,
    suffix: String,
    contains: String,
    safe_regex: String,
    ignore_case: bool,
}

impl Arguments {
    fn stage(&self, is_http: bool) -> Result<Stage, ExtensionError> {
        let InsertOptions { location, filter_name } = &self.insert_options;
        let names_intentions = filter_name.starts_with("envoy.filters.http.rbac");
        // The intentions of a TCP listener always come first.
        let is_first = is_http
            && (location == "First"
                || (location.starts_with("Before") && location.ends_with("Match") && names_intentions));
        match (&*self.proxy_type, or(&self.listener_type, "inbound")) {
            ("" | "connect-proxy", "inbound") if is_first => Ok(Stage::BeforeIntentions),
            ("" | "connect-proxy", "inbound") => Ok(Stage::Inbound),
            ("" | "connect-proxy", "outbound") => Ok(Stage::Outbound),
            _ => Err(ExtensionError::Listener),
        }
    }
}

impl Generator<'_> {
    /// Inserts a sidecar's authorization filters of one stage before the last of `filters`, which forwards the traffic.
    /// HTTP filters are inserted even for an invalid extension, and then deny everything.
    pub(crate) fn add_authorization(
        &mut self,
        filters: &mut Vec<Filter>,
        stage: Stage,
        is_http: bool,
    ) -> Result<(), ExtensionError> {
        if !matches!(self.snapshot.role, Role::Sidecar(_)) {
            return Ok(());
        }
        let configs = self.authorization_configs(stage, is_http);
        let added: Vec<_> = if is_http {
            let slots = 0..configs.as_ref().map_or(0, Vec::len).max(SLOTS_MIN);
            slots.map(|slot| Filter::discovered(stage.slot_name(slot), &[HttpFilter::default().pack()])).collect()
        } else {
            configs.iter().flatten().map(|config| Filter::new("network.ext_authz", config.clone())).collect()
        };
        let position = filters.len() - 1;
        filters.splice(position..position, added);
        configs.map(drop)
    }

    /// Adds the ECDS content of all slots, even unused ones: open connections may still use a removed listener.
    pub(crate) fn fill_authorization_slots(&mut self) {
        for stage in Stage::ALL {
            // Deny everything if the extension is invalid. The error is reported when the listeners are built.
            let mut configs = self.authorization_configs(stage, true).unwrap_or_else(|_| vec![HttpRbac::denial()]);
            configs.resize(configs.len().max(FILLED_SLOTS_MIN), HttpRbac::default().pack());
            for (slot, config) in configs.into_iter().enumerate() {
                let name = stage.slot_name(slot);
                let named = |config| TypedExtensionConfig { name: name.clone(), typed_config: Some(config) };
                let encoded = self.add(Kind::Filter, &name, EncodedResource::new(&named(config)));
                encoded.needs_clusters = true;
                encoded.fallbacks.push(("denies all requests", named(HttpRbac::denial()).pack()));
            }
        }
    }

    /// The configurations of a stage's authorization filters, in the order in which they run.
    fn authorization_configs(&mut self, stage: Stage, is_http: bool) -> Result<Vec<Any>, ExtensionError> {
        let extensions = self.snapshot.registration.proxy.envoy_extensions.iter();
        let mut configs = Vec::new();
        for (number, extension) in extensions.filter(|extension| extension.name == EXT_AUTHZ).enumerate() {
            let arguments: Arguments = weak::decode(&extension.arguments.clone().into_iter().collect())?.0;
            if arguments.stage(is_http)? == stage {
                let position = if arguments.insert_options.location == "First" { 0 } else { configs.len() };
                configs.insert(position, self.authorization_config(arguments.config, number, is_http)?);
            }
        }
        Ok(configs)
    }

    fn authorization_config(&mut self, config: Config, number: usize, is_http: bool) -> Result<Any, ExtensionError> {
        let (server, is_grpc) = match (config.grpc_service, config.http_service) {
            (Some(server), None) => (server, true),
            (None, Some(server)) if is_http => (server, false),
            _ => return Err(ExtensionError::Server),
        };

        let cluster = self.authorization_cluster(&server.target, number, is_grpc)?;
        let timeout = server.target.timeout.get().or_else(|| config.timeout.get()).unwrap_or(TIMEOUT);
        let grpc_service = is_grpc.then(|| GrpcService {
            envoy_grpc: Some(EnvoyGrpc { cluster_name: cluster.clone(), authority: server.authority }),
            timeout: Some(timeout.into()),
            initial_metadata: server.initial_metadata,
        });

        let stat_prefix = or(&config.stat_prefix, "response").to_owned();
        let include_peer_certificate = config.include_peer_certificate;
        if !is_http {
            let filter =
                NetworkFilter { stat_prefix, grpc_service, include_peer_certificate, transport_api_version: API_V3 };
            return Ok(filter.pack());
        }

        let request = server.authorization_request;
        let response = server.authorization_response;
        let http_service = (!is_grpc).then(|| HttpService {
            server_uri: Some(HttpUri { uri: cluster.clone(), cluster, timeout: Some(timeout.into()) }),
            path_prefix: server.path_prefix,
            authorization_request: non_default(AuthorizationRequest { headers_to_add: request.headers_to_add }),
            authorization_response: non_default(AuthorizationResponse {
                allowed_upstream_headers: patterns(response.allowed_upstream_headers),
                allowed_upstream_headers_to_append: patterns(response.allowed_upstream_headers_to_append),
                allowed_client_headers: patterns(response.allowed_client_headers),
                allowed_client_headers_on_success: patterns(response.allowed_client_headers_on_success),
                dynamic_metadata_from_headers: patterns(response.dynamic_metadata_from_headers),
            }),
        });

        let filter = HttpFilter {
            grpc_service,
            http_service,
            stat_prefix,
            include_peer_certificate,
            transport_api_version: API_V3,
            allowed_headers: if is_grpc { None } else { patterns(request.allowed_headers) },
            with_request_body: non_default(config.with_request_body),
            clear_route_cache: config.clear_route_cache,
            status_on_error: config.status_on_error.map(|code| HttpStatus { code }),
            metadata_context_namespaces: config.metadata_context_namespaces,
            bootstrap_metadata_labels_key: config.bootstrap_metadata_labels_key,
        };
        Ok(filter.pack())
    }

    /// Adds the cluster of the authorization server, unless it is an upstream, and returns its name.
    fn authorization_cluster(
        &mut self,
        target: &Target,
        number: usize,
        is_grpc: bool,
    ) -> Result<String, ExtensionError> {
        let Target { service: Named { name }, uri, timeout } = target;
        if name.is_empty() == uri.is_empty() {
            return Err(ExtensionError::Target);
        }
        if let (Role::Sidecar(sidecar), "") = (&self.snapshot.role, &**uri) {
            let upstream = sidecar.upstreams.iter().find(|(upstream, ..)| upstream.destination_name == *name);
            return upstream
                .and_then(|(.., outbound)| only_cluster(&outbound.chain))
                .ok_or_else(|| ExtensionError::Upstream(name.clone()));
        }

        let address = uri.split_once("://").map_or(&**uri, |(_, address)| address).rsplit_once(':');
        let address = address.map(|(host, port)| (or(host.trim_matches(['[', ']']), "localhost"), port.parse()));
        // Allow only loopback addresses, since the connection has no TLS.
        let Some((host @ ("localhost" | "127.0.0.1" | "::1"), Ok(port))) = address else {
            return Err(ExtensionError::Target);
        };

        let suffix = non_default(number).map(|number| format!("_{number}")).unwrap_or_default();
        let mut cluster = Cluster::new(format!("local_ext_authz{suffix}"), timeout.get());
        let endpoint = Some(Endpoint { address: Some(Address::socket(host, port)) });
        let discovery_type = if is_ip(host) { STATIC } else { STRICT_DNS };
        cluster.assign(discovery_type, vec![LbEndpoint { endpoint, ..LbEndpoint::default() }]);
        cluster.set_protocol(if is_grpc { "grpc" } else { "http" });

        self.add_cluster(&cluster);
        self.resources.delay_removal(&cluster.name);
        Ok(cluster.name)
    }
}

fn patterns(list: Vec<Pattern>) -> Option<Patterns> {
    let convert = |pattern: Pattern| StringMatcher {
        exact: non_default(pattern.exact),
        prefix: non_default(pattern.prefix),
        suffix: non_default(pattern.suffix),
        contains: non_default(pattern.contains),
        safe_regex: non_default(RegexMatcher { regex: pattern.safe_regex }),
        ignore_case: pattern.ignore_case,
    };
    non_default(Patterns { patterns: list.into_iter().map(convert).collect() })
}
