//! Envoy's bootstrap configuration. It equals Consul's key by key, so that tools which patch it keep working.

use super::endpoint::{self, Xds, socket};
use super::{Error, stats};
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::SocketAddr;

const AGENT: &str = "local_agent";
const ADMIN: &str = "self_admin";
const PROMETHEUS_BACKEND: &str = "prometheus_backend";
const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

/// The keys of `Proxy.Config` that concern the bootstrap.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    envoy_statsd_url: String,
    envoy_dogstatsd_url: String,
    envoy_stats_tags: Vec<String>,
    envoy_stats_flush_interval: String,
    envoy_prometheus_bind_addr: String,
    envoy_stats_bind_addr: String,
    envoy_extra_static_clusters_json: String,
    envoy_extra_static_listeners_json: String,
    envoy_extra_stats_sinks_json: String,
    envoy_stats_config_json: String,
    envoy_tracing_json: String,
    envoy_bootstrap_json_tpl: String,
}

pub(super) struct Bootstrap<'a> {
    pub(super) id: &'a str,
    pub(super) service: &'a str,
    pub(super) datacenter: &'a str,
    pub(super) token: &'a str,
    pub(super) xds: Xds,
    /// The address of the admin API.
    pub(super) admin: Value,
    pub(super) admin_log: String,
    pub(super) ready: Option<SocketAddr>,
    pub(super) scrape_path: String,
    pub(super) prometheus_backend: Option<SocketAddr>,
    pub(super) deprecated_tags: bool,
    pub(super) is_transparent: bool,
    pub(super) settings: Settings,
}

impl Bootstrap<'_> {
    /// Builds the bootstrap configuration. `env` looks up the variables in the addresses of metric sinks.
    pub(super) fn render(&self, env: fn(&str) -> Option<String>) -> Result<Value, Error> {
        let settings = &self.settings;
        if !settings.envoy_bootstrap_json_tpl.is_empty() {
            let problem = "templates are not supported; edit the output of -bootstrap -no-central-config".to_owned();
            return Err(Error::Setting { key: "envoy_bootstrap_json_tpl".to_owned(), problem });
        }

        let by_ads = json!({"ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3"});
        let mut document = json!({
            "admin": {
                "access_log": [{
                    "name": "envoy.access_loggers.file",
                    "typed_config": {"@type": type_url("envoy.extensions.access_loggers.file.v3.FileAccessLog"), "path": self.admin_log},
                }],
                "address": self.admin,
            },
            "node": {"cluster": self.service, "id": self.id, "metadata": {"namespace": "default", "partition": "default"}},
            "layered_runtime": {"layers": [{"name": "base", "static_layer": {"re2.max_program_size.error_level": 1 << 20}}]},
            "static_resources": self.static_resources()?,
            "dynamic_resources": {
                "lds_config": by_ads,
                "cds_config": by_ads,
                "ads_config": {
                    "api_type": "DELTA_GRPC",
                    "transport_api_version": "V3",
                    "grpc_services": {
                        "envoy_grpc": {"cluster_name": AGENT},
                        "initial_metadata": [{"key": "x-consul-token", "value": self.token}],
                    },
                },
            },
        });

        document["stats_config"] =
            objects("envoy_stats_config_json", &settings.envoy_stats_config_json)?.pop().unwrap_or_else(|| {
                let tags = stats::tags(&settings.envoy_stats_tags, self.service, self.datacenter, self.deprecated_tags);
                json!({"stats_tags": tags, "use_all_default_tags": true})
            });
        // Tag extraction dominates Envoy's cost of a new cluster, and a transparent proxy uses few of its clusters.
        if self.is_transparent {
            document["deferred_stat_options"] = json!({"enable_deferred_creation_stats": true});
        }

        let mut sinks = stats::sinks(&settings.envoy_statsd_url, &settings.envoy_dogstatsd_url, env)?;
        sinks.extend(objects("envoy_extra_stats_sinks_json", &settings.envoy_extra_stats_sinks_json)?);
        if !sinks.is_empty() {
            document["stats_sinks"] = sinks.into();
        }
        if !settings.envoy_stats_flush_interval.is_empty() {
            document["stats_flush_interval"] = json!(settings.envoy_stats_flush_interval);
        }

        if let Some(tracing) = objects("envoy_tracing_json", &settings.envoy_tracing_json)?.pop() {
            document["tracing"] = tracing;
        }
        Ok(document)
    }

    fn static_resources(&self) -> Result<Value, Error> {
        let settings = &self.settings;
        let mut agent = cluster(AGENT, &self.xds.address, "1s", "http2_protocol_options");
        if let Some(context) = &self.xds.tls {
            let name = type_url("envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext");
            agent["transport_socket"] =
                json!({"name": "tls", "typed_config": {"@type": name, "common_tls_context": context}});
        }
        let mut clusters = vec![agent];
        clusters.extend(objects("envoy_extra_static_clusters_json", &settings.envoy_extra_static_clusters_json)?);

        let local = |name, address: &Value| cluster(name, address, "5s", "http_protocol_options");
        let mut listeners = Vec::new();
        if !settings.envoy_prometheus_bind_addr.is_empty() {
            clusters.extend(self.prometheus_backend.map(|address| local(PROMETHEUS_BACKEND, &socket(address))));
            let backend = if self.prometheus_backend.is_some() { PROMETHEUS_BACKEND } else { ADMIN };
            let address = endpoint::resolve(&settings.envoy_prometheus_bind_addr)?;
            let path = json!({"path": self.scrape_path});
            listeners.push(listener("envoy_prometheus_metrics", address, &path, backend, "/stats/prometheus"));
        }
        if !settings.envoy_stats_bind_addr.is_empty() {
            let address = endpoint::resolve(&settings.envoy_stats_bind_addr)?;
            listeners.push(listener("envoy_metrics", address, &json!({"prefix": "/stats"}), ADMIN, "/stats"));
        }
        listeners.extend(
            self.ready.map(|address| listener("envoy_ready", address, &json!({"path": "/ready"}), ADMIN, "/ready")),
        );
        if !listeners.is_empty() {
            clusters.push(local(ADMIN, &self.admin));
        }

        listeners.extend(objects("envoy_extra_static_listeners_json", &settings.envoy_extra_static_listeners_json)?);
        Ok(if listeners.is_empty() {
            json!({"clusters": clusters})
        } else {
            json!({"clusters": clusters, "listeners": listeners})
        })
    }
}

pub(super) fn type_url(name: &str) -> String {
    format!("type.googleapis.com/{name}")
}

/// Parses JSON objects that are separated by commas.
fn objects(key: &str, text: &str) -> Result<Vec<Value>, Error> {
    let invalid = |error: serde_json::Error| Error::Setting { key: key.to_owned(), problem: error.to_string() };
    serde_json::from_str(&format!("[{text}]")).map_err(invalid)
}

fn cluster(name: &str, address: &Value, connect_timeout: &str, http_version: &str) -> Value {
    json!({
        "name": name,
        "type": "STATIC",
        "connect_timeout": connect_timeout,
        "ignore_health_on_host_removal": false,
        "typed_extension_protocol_options": {
            HTTP_OPTIONS: {"@type": type_url(HTTP_OPTIONS), "explicit_http_config": {http_version: {}}},
        },
        "loadAssignment": {"clusterName": name, "endpoints": [{"lbEndpoints": [{"endpoint": {"address": address}}]}]},
    })
}

/// An Envoy listener that exposes one path of the admin API, so that the rest of that API need not be reachable.
fn listener(name: &str, address: SocketAddr, matcher: &Value, cluster: &str, path: &str) -> Value {
    let routes = json!([
        {"match": matcher, "route": {"cluster": cluster, "prefix_rewrite": path}},
        {"match": {"prefix": "/"}, "direct_response": {"status": 404}},
    ]);
    let router = json!({"@type": type_url("envoy.extensions.filters.http.router.v3.Router")});
    let mut manager = json!({
        "@type": type_url("envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"),
        "stat_prefix": name,
        "codec_type": "HTTP1",
        "route_config": {"name": "self_admin_route", "virtual_hosts": [{"name": ADMIN, "domains": ["*"], "routes": routes}]},
        "http_filters": [{"name": "envoy.filters.http.router", "typedConfig": router}],
    });
    if matcher.get("prefix").is_some() {
        // Otherwise `/stats/../config_dump` would reveal the token.
        manager["normalize_path"] = true.into();
    }
    let filter = json!({"name": "envoy.filters.network.http_connection_manager", "typedConfig": manager});
    json!({"name": format!("{name}_listener"), "address": socket(address), "filter_chains": [{"filters": [filter]}]})
}
