//! Clusters and their endpoints.

use super::Named;
use super::core::{Address, Any, ConfigSource, Duration, Percent};
use super::tls::TransportSocket;
use prost::Message;
use std::collections::BTreeMap;

/// `envoy.config.cluster.v3.Cluster`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Cluster {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(int32, optional, tag = "2")]
    pub(crate) discovery_type: Option<i32>,
    #[prost(message, optional, tag = "3")]
    pub(crate) eds_cluster_config: Option<EdsClusterConfig>,
    #[prost(message, optional, tag = "4")]
    pub(crate) connect_timeout: Option<Duration>,
    #[prost(int32, tag = "6")]
    pub(crate) lb_policy: i32,
    #[prost(message, repeated, tag = "8")]
    pub(crate) health_checks: Vec<HealthCheck>,
    #[prost(message, optional, tag = "10")]
    pub(crate) circuit_breakers: Option<CircuitBreakers>,
    #[prost(int32, tag = "17")]
    pub(crate) dns_lookup_family: i32,
    #[prost(message, optional, tag = "19")]
    pub(crate) outlier_detection: Option<OutlierDetection>,
    #[prost(message, optional, tag = "23")]
    pub(crate) ring_hash_lb_config: Option<RingHashLbConfig>,
    #[prost(message, optional, tag = "24")]
    pub(crate) transport_socket: Option<TransportSocket>,
    #[prost(message, optional, tag = "27")]
    pub(crate) common_lb_config: Option<CommonLbConfig>,
    #[prost(string, tag = "28")]
    pub(crate) alt_stat_name: String,
    #[prost(message, optional, tag = "30")]
    pub(crate) upstream_connection_options: Option<UpstreamConnectionOptions>,
    #[prost(bool, tag = "32")]
    pub(crate) ignore_health_on_host_removal: bool,
    #[prost(message, optional, tag = "33")]
    pub(crate) load_assignment: Option<ClusterLoadAssignment>,
    #[prost(btree_map = "string, message", tag = "36")]
    pub(crate) typed_extension_protocol_options: BTreeMap<String, Any>,
    #[prost(message, optional, tag = "37")]
    pub(crate) least_request_lb_config: Option<LeastRequestLbConfig>,
    #[prost(message, optional, tag = "38")]
    pub(crate) cluster_type: Option<CustomClusterType>,
}

impl Named for Cluster {
    const NAME: &str = "envoy.config.cluster.v3.Cluster";
}

/// `envoy.config.cluster.v3.Cluster.EdsClusterConfig`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EdsClusterConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) eds_config: Option<ConfigSource>,
}

/// `envoy.config.cluster.v3.Cluster.CustomClusterType`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CustomClusterType {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) typed_config: Option<Any>,
}

/// `envoy.config.cluster.v3.Cluster.CommonLbConfig`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommonLbConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) healthy_panic_threshold: Option<Percent>,
}

/// `envoy.config.cluster.v3.Cluster.RingHashLbConfig`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RingHashLbConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) minimum_ring_size: Option<u64>,
    #[prost(message, optional, tag = "4")]
    pub(crate) maximum_ring_size: Option<u64>,
}

/// `envoy.config.cluster.v3.Cluster.LeastRequestLbConfig`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeastRequestLbConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) choice_count: Option<u32>,
}

/// `envoy.config.cluster.v3.UpstreamConnectionOptions`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UpstreamConnectionOptions {
    #[prost(message, optional, tag = "1")]
    pub(crate) tcp_keepalive: Option<TcpKeepalive>,
}

/// `envoy.config.core.v3.TcpKeepalive`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TcpKeepalive {
    /// In seconds.
    #[prost(message, optional, tag = "2")]
    pub(crate) keepalive_time: Option<u32>,
}

/// `envoy.config.cluster.v3.CircuitBreakers`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CircuitBreakers {
    #[prost(message, repeated, tag = "1")]
    pub(crate) thresholds: Vec<Thresholds>,
}

/// `envoy.config.cluster.v3.CircuitBreakers.Thresholds`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Thresholds {
    #[prost(message, optional, tag = "2")]
    pub(crate) max_connections: Option<u32>,
    #[prost(message, optional, tag = "3")]
    pub(crate) max_pending_requests: Option<u32>,
    #[prost(message, optional, tag = "4")]
    pub(crate) max_requests: Option<u32>,
}

/// `envoy.config.core.v3.HealthCheck`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HealthCheck {
    #[prost(message, optional, tag = "1")]
    pub(crate) timeout: Option<Duration>,
    #[prost(message, optional, tag = "2")]
    pub(crate) interval: Option<Duration>,
    #[prost(message, optional, tag = "4")]
    pub(crate) unhealthy_threshold: Option<u32>,
    #[prost(message, optional, tag = "5")]
    pub(crate) healthy_threshold: Option<u32>,
    #[prost(message, optional, tag = "9")]
    pub(crate) tcp: Option<()>,
    #[prost(message, optional, tag = "12")]
    pub(crate) no_traffic_interval: Option<Duration>,
}

/// `envoy.config.cluster.v3.OutlierDetection`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OutlierDetection {
    #[prost(message, optional, tag = "1")]
    pub(crate) consecutive_5xx: Option<u32>,
    #[prost(message, optional, tag = "2")]
    pub(crate) interval: Option<Duration>,
    #[prost(message, optional, tag = "3")]
    pub(crate) base_ejection_time: Option<Duration>,
    #[prost(message, optional, tag = "4")]
    pub(crate) max_ejection_percent: Option<u32>,
    #[prost(message, optional, tag = "5")]
    pub(crate) enforcing_consecutive_5xx: Option<u32>,
    #[prost(message, optional, tag = "6")]
    pub(crate) enforcing_success_rate: Option<u32>,
    #[prost(message, optional, tag = "10")]
    pub(crate) consecutive_gateway_failure: Option<u32>,
    #[prost(message, optional, tag = "11")]
    pub(crate) enforcing_consecutive_gateway_failure: Option<u32>,
    #[prost(message, optional, tag = "17")]
    pub(crate) enforcing_failure_percentage: Option<u32>,
    #[prost(message, optional, tag = "19")]
    pub(crate) failure_percentage_minimum_hosts: Option<u32>,
    #[prost(message, optional, tag = "20")]
    pub(crate) failure_percentage_request_volume: Option<u32>,
    #[prost(message, optional, tag = "23")]
    pub(crate) successful_active_health_check_uneject_host: Option<bool>,
}

/// `envoy.extensions.clusters.aggregate.v3.ClusterConfig`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AggregateCluster {
    #[prost(string, repeated, tag = "1")]
    pub(crate) clusters: Vec<String>,
}

impl Named for AggregateCluster {
    const NAME: &str = "envoy.extensions.clusters.aggregate.v3.ClusterConfig";
}

/// `envoy.extensions.upstreams.http.v3.HttpProtocolOptions`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UpstreamHttpOptions {
    #[prost(message, optional, tag = "3")]
    pub(crate) explicit_http_config: Option<HttpVersions>,
    #[prost(message, optional, tag = "4")]
    pub(crate) use_downstream_protocol_config: Option<HttpVersions>,
}

impl Named for UpstreamHttpOptions {
    const NAME: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
}

/// `envoy.extensions.upstreams.http.v3.HttpProtocolOptions.ExplicitHttpConfig`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpVersions {
    #[prost(message, optional, tag = "1")]
    pub(crate) http_protocol_options: Option<()>,
    #[prost(message, optional, tag = "2")]
    pub(crate) http2_protocol_options: Option<()>,
}

/// `envoy.config.endpoint.v3.ClusterLoadAssignment`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClusterLoadAssignment {
    #[prost(string, tag = "1")]
    pub(crate) cluster_name: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) endpoints: Vec<LocalityLbEndpoints>,
}

impl Named for ClusterLoadAssignment {
    const NAME: &str = "envoy.config.endpoint.v3.ClusterLoadAssignment";
}

/// `envoy.config.endpoint.v3.LocalityLbEndpoints`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LocalityLbEndpoints {
    #[prost(message, optional, tag = "1")]
    pub(crate) locality: Option<Locality>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) lb_endpoints: Vec<LbEndpoint>,
    #[prost(message, optional, tag = "3")]
    pub(crate) load_balancing_weight: Option<u32>,
    #[prost(uint32, tag = "5")]
    pub(crate) priority: u32,
}

/// `envoy.config.endpoint.v3.LbEndpoint`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LbEndpoint {
    #[prost(message, optional, tag = "1")]
    pub(crate) endpoint: Option<Endpoint>,
    #[prost(int32, tag = "2")]
    pub(crate) health_status: i32,
    #[prost(message, optional, tag = "4")]
    pub(crate) load_balancing_weight: Option<u32>,
}

/// `envoy.config.endpoint.v3.Endpoint`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Endpoint {
    #[prost(message, optional, tag = "1")]
    pub(crate) address: Option<Address>,
}

/// `envoy.config.core.v3.Locality`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Locality {
    #[prost(string, tag = "1")]
    pub(crate) region: String,
    #[prost(string, tag = "2")]
    pub(crate) zone: String,
    #[prost(string, tag = "3")]
    pub(crate) sub_zone: String,
}
