//! Authorization by another server.

use super::Named;
use super::core::{Duration, GrpcService, HeaderValue, StringMatcher};
use prost::Message;

/// `envoy.extensions.filters.http.ext_authz.v3.ExtAuthz`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpFilter {
    #[prost(message, optional, tag = "1")]
    pub(crate) grpc_service: Option<GrpcService>,
    #[prost(message, optional, tag = "3")]
    pub(crate) http_service: Option<HttpService>,
    #[prost(message, optional, tag = "5")]
    pub(crate) with_request_body: Option<BufferSettings>,
    #[prost(bool, tag = "6")]
    pub(crate) clear_route_cache: bool,
    #[prost(message, optional, tag = "7")]
    pub(crate) status_on_error: Option<HttpStatus>,
    #[prost(string, repeated, tag = "8")]
    pub(crate) metadata_context_namespaces: Vec<String>,
    #[prost(bool, tag = "10")]
    pub(crate) include_peer_certificate: bool,
    #[prost(int32, tag = "12")]
    pub(crate) transport_api_version: i32,
    #[prost(string, tag = "13")]
    pub(crate) stat_prefix: String,
    #[prost(string, tag = "15")]
    pub(crate) bootstrap_metadata_labels_key: String,
    #[prost(message, optional, tag = "17")]
    pub(crate) allowed_headers: Option<Patterns>,
}

impl Named for HttpFilter {
    const NAME: &str = "envoy.extensions.filters.http.ext_authz.v3.ExtAuthz";
}

/// `envoy.extensions.filters.network.ext_authz.v3.ExtAuthz`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct NetworkFilter {
    #[prost(string, tag = "1")]
    pub(crate) stat_prefix: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) grpc_service: Option<GrpcService>,
    #[prost(bool, tag = "4")]
    pub(crate) include_peer_certificate: bool,
    #[prost(int32, tag = "5")]
    pub(crate) transport_api_version: i32,
}

impl Named for NetworkFilter {
    const NAME: &str = "envoy.extensions.filters.network.ext_authz.v3.ExtAuthz";
}

/// `envoy.extensions.filters.http.ext_authz.v3.BufferSettings`
#[derive(Clone, PartialEq, Message, serde::Deserialize)]
#[serde(default)]
pub(crate) struct BufferSettings {
    #[prost(uint32, tag = "1")]
    pub(crate) max_request_bytes: u32,
    #[prost(bool, tag = "2")]
    pub(crate) allow_partial_message: bool,
    #[prost(bool, tag = "3")]
    pub(crate) pack_as_bytes: bool,
}

/// `envoy.extensions.filters.http.ext_authz.v3.HttpService`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpService {
    #[prost(message, optional, tag = "1")]
    pub(crate) server_uri: Option<HttpUri>,
    #[prost(string, tag = "2")]
    pub(crate) path_prefix: String,
    #[prost(message, optional, tag = "7")]
    pub(crate) authorization_request: Option<AuthorizationRequest>,
    #[prost(message, optional, tag = "8")]
    pub(crate) authorization_response: Option<AuthorizationResponse>,
}

/// `envoy.extensions.filters.http.ext_authz.v3.AuthorizationRequest`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AuthorizationRequest {
    #[prost(message, repeated, tag = "2")]
    pub(crate) headers_to_add: Vec<HeaderValue>,
}

/// `envoy.extensions.filters.http.ext_authz.v3.AuthorizationResponse`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AuthorizationResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) allowed_upstream_headers: Option<Patterns>,
    #[prost(message, optional, tag = "2")]
    pub(crate) allowed_client_headers: Option<Patterns>,
    #[prost(message, optional, tag = "3")]
    pub(crate) allowed_upstream_headers_to_append: Option<Patterns>,
    #[prost(message, optional, tag = "4")]
    pub(crate) allowed_client_headers_on_success: Option<Patterns>,
    #[prost(message, optional, tag = "5")]
    pub(crate) dynamic_metadata_from_headers: Option<Patterns>,
}

/// `envoy.type.matcher.v3.ListStringMatcher`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Patterns {
    #[prost(message, repeated, tag = "1")]
    pub(crate) patterns: Vec<StringMatcher>,
}

/// `envoy.config.core.v3.HttpUri`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpUri {
    #[prost(string, tag = "1")]
    pub(crate) uri: String,
    #[prost(string, tag = "2")]
    pub(crate) cluster: String,
    #[prost(message, optional, tag = "3")]
    pub(crate) timeout: Option<Duration>,
}

/// `envoy.type.v3.HttpStatus`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpStatus {
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
}
