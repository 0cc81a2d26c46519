//! Values that many messages contain.

use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// `google.protobuf.Any`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Any {
    #[prost(string, tag = "1")]
    pub(crate) type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

/// `google.protobuf.Duration`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Duration {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(crate) nanos: i32,
}

/// `google.protobuf.Struct`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Struct {
    #[prost(btree_map = "string, message", tag = "1")]
    pub(crate) fields: BTreeMap<String, Value>,
}

/// `google.protobuf.Value`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Value {
    #[prost(string, optional, tag = "3")]
    pub(crate) string_value: Option<String>,
    #[prost(message, optional, tag = "5")]
    pub(crate) struct_value: Option<Struct>,
}

/// `envoy.config.core.v3.Address`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Address {
    #[prost(message, optional, tag = "1")]
    pub(crate) socket_address: Option<SocketAddress>,
    #[prost(message, optional, tag = "2")]
    pub(crate) pipe: Option<Pipe>,
}

/// `envoy.config.core.v3.SocketAddress`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SocketAddress {
    #[prost(string, tag = "2")]
    pub(crate) address: String,
    #[prost(uint32, optional, tag = "3")]
    pub(crate) port_value: Option<u32>,
    #[prost(bool, tag = "6")]
    pub(crate) ipv4_compat: bool,
}

/// `envoy.config.core.v3.Pipe`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Pipe {
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    #[prost(uint32, tag = "2")]
    pub(crate) mode: u32,
}

/// `envoy.config.core.v3.ConfigSource`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfigSource {
    #[prost(message, optional, tag = "2")]
    pub(crate) api_config_source: Option<ApiConfigSource>,
    #[prost(message, optional, tag = "3")]
    pub(crate) ads: Option<()>,
    #[prost(message, optional, tag = "4")]
    pub(crate) initial_fetch_timeout: Option<Duration>,
    #[prost(int32, tag = "6")]
    pub(crate) resource_api_version: i32,
}

/// `envoy.config.core.v3.ApiConfigSource`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ApiConfigSource {
    #[prost(int32, tag = "1")]
    pub(crate) api_type: i32,
    #[prost(message, repeated, tag = "4")]
    pub(crate) grpc_services: Vec<GrpcService>,
    #[prost(int32, tag = "8")]
    pub(crate) transport_api_version: i32,
}

/// `envoy.config.core.v3.GrpcService`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct GrpcService {
    #[prost(message, optional, tag = "1")]
    pub(crate) envoy_grpc: Option<EnvoyGrpc>,
    #[prost(message, optional, tag = "3")]
    pub(crate) timeout: Option<Duration>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) initial_metadata: Vec<HeaderValue>,
}

/// `envoy.config.core.v3.GrpcService.EnvoyGrpc`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EnvoyGrpc {
    #[prost(string, tag = "1")]
    pub(crate) cluster_name: String,
    #[prost(string, tag = "2")]
    pub(crate) authority: String,
}

/// `envoy.config.core.v3.DataSource`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DataSource {
    #[prost(string, optional, tag = "1")]
    pub(crate) filename: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub(crate) inline_string: Option<String>,
}

/// `envoy.type.matcher.v3.StringMatcher`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StringMatcher {
    #[prost(string, optional, tag = "1")]
    pub(crate) exact: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub(crate) prefix: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub(crate) suffix: Option<String>,
    #[prost(message, optional, tag = "5")]
    pub(crate) safe_regex: Option<RegexMatcher>,
    #[prost(bool, tag = "6")]
    pub(crate) ignore_case: bool,
    #[prost(string, optional, tag = "7")]
    pub(crate) contains: Option<String>,
}

/// `envoy.type.matcher.v3.RegexMatcher`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegexMatcher {
    #[prost(string, tag = "2")]
    pub(crate) regex: String,
}

/// `envoy.type.v3.Percent`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Percent {
    #[prost(double, tag = "1")]
    pub(crate) value: f64,
}

/// `envoy.config.core.v3.HeaderValue`
#[derive(Clone, PartialEq, Message, serde::Deserialize)]
#[serde(default)]
pub(crate) struct HeaderValue {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}
