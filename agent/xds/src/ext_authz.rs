//! The extension `builtin/ext-authz`, with Consul's arguments. If its server fails, traffic is denied.

use crate::clusters::{STATIC, STRICT_DNS, is_ip};
use crate::generator::{Generator, non_default};
use crate::proto::cluster::{Cluster, Endpoint, LbEndpoint};
use crate::proto::core::{Address, EnvoyGrpc, GrpcService, HeaderValue, RegexMatcher, StringMatcher};
use crate::proto::ext_authz::{
    AuthorizationRequest, AuthorizationResponse, BufferSettings, HttpFilter, HttpService, HttpStatus, HttpUri,
    NetworkFilter, Patterns,
};
use crate::proto::listener::Filter;
use crate::proto::{API_V3, Named as _};
use crate::routes::only_cluster;
use lictor_catalog::mesh::{Named, TextDuration, or};
use lictor_mesh::{EXT_AUTHZ, Role};
use lictor_notation::weak;
use serde::Deserialize;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(1);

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

/// The fields for both protocols.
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

impl Generator<'_> {
    /// Adds a sidecar's filters for this `ListenerType`. The last of `filters`, which passes traffic on, stays last.
    pub(crate) fn add_authorization(
        &mut self,
        filters: &mut Vec<Filter>,
        listener_type: &str,
        is_http: bool,
    ) -> Result<(), ExtensionError> {
        let is_sidecar = matches!(self.snapshot.role, Role::Sidecar(_));
        let extensions = self.snapshot.registration.proxy.envoy_extensions.iter();
        for (number, extension) in extensions.filter(|one| is_sidecar && one.name == EXT_AUTHZ).enumerate() {
            let arguments: Arguments = weak::decode(&extension.arguments.clone().into_iter().collect())?.0;
            match (&*arguments.proxy_type, or(&arguments.listener_type, "inbound")) {
                ("" | "connect-proxy", own) if own == listener_type => {}
                ("" | "connect-proxy", "inbound" | "outbound") => continue,
                _ => return Err(ExtensionError::Listener),
            }
            let InsertOptions { location, filter_name } = &arguments.insert_options;
            let position = match filters.iter().position(|filter| filter.name.starts_with(filter_name)) {
                _ if location == "First" => 0,
                Some(position) if location.ends_with("Match") => position + usize::from(location.starts_with("After")),
                _ => usize::MAX,
            };
            filters
                .insert(position.min(filters.len() - 1), self.authorization_filter(arguments.config, number, is_http)?);
        }
        Ok(())
    }

    fn authorization_filter(&mut self, config: Config, number: usize, is_http: bool) -> Result<Filter, ExtensionError> {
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
            return Ok(Filter::new("network.ext_authz", filter.pack()));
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
            allowed_headers: patterns(request.allowed_headers).filter(|_| !is_grpc),
            with_request_body: non_default(config.with_request_body),
            clear_route_cache: config.clear_route_cache,
            status_on_error: config.status_on_error.map(|code| HttpStatus { code }),
            metadata_context_namespaces: config.metadata_context_namespaces,
            bootstrap_metadata_labels_key: config.bootstrap_metadata_labels_key,
        };
        Ok(Filter::new("http.ext_authz", filter.pack()))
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
        // The connection has no TLS.
        let Some((host @ ("localhost" | "127.0.0.1" | "::1"), Ok(port))) = address else {
            return Err(ExtensionError::Target);
        };
        let suffix = non_default(number).map(|number| format!("_{number}")).unwrap_or_default();
        let mut cluster = Cluster::new(format!("local_ext_authz{suffix}"), timeout.get());
        let endpoint = Some(Endpoint { address: Some(Address::socket(host, port)) });
        cluster.assign(
            if is_ip(host) { STATIC } else { STRICT_DNS },
            vec![LbEndpoint { endpoint, ..LbEndpoint::default() }],
        );
        cluster.set_protocol(if is_grpc { "grpc" } else { "http" });
        self.add_cluster(&cluster);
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
