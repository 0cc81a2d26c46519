//! Authorization of connections and requests.

use super::Named;
use super::core::StringMatcher;
use super::route::HeaderMatcher;
use prost::Message;
use std::collections::BTreeMap;

/// `envoy.extensions.filters.network.rbac.v3.RBAC`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct NetworkRbac {
    #[prost(message, optional, tag = "1")]
    pub(crate) rules: Option<Rules>,
    #[prost(string, tag = "3")]
    pub(crate) stat_prefix: String,
}

impl Named for NetworkRbac {
    const NAME: &str = "envoy.extensions.filters.network.rbac.v3.RBAC";
}

/// `envoy.extensions.filters.http.rbac.v3.RBAC`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpRbac {
    #[prost(message, optional, tag = "1")]
    pub(crate) rules: Option<Rules>,
}

impl Named for HttpRbac {
    const NAME: &str = "envoy.extensions.filters.http.rbac.v3.RBAC";
}

/// `envoy.config.rbac.v3.RBAC`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Rules {
    #[prost(int32, tag = "1")]
    pub(crate) action: i32,
    #[prost(btree_map = "string, message", tag = "2")]
    pub(crate) policies: BTreeMap<String, Policy>,
}

/// `envoy.config.rbac.v3.Policy`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Policy {
    #[prost(message, repeated, tag = "1")]
    pub(crate) permissions: Vec<Permission>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) principals: Vec<Principal>,
}

/// `envoy.config.rbac.v3.Permission`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Permission {
    #[prost(message, optional, tag = "1")]
    pub(crate) and_rules: Option<PermissionSet>,
    #[prost(message, optional, tag = "2")]
    pub(crate) or_rules: Option<PermissionSet>,
    #[prost(bool, optional, tag = "3")]
    pub(crate) any: Option<bool>,
    #[prost(message, optional, tag = "4")]
    pub(crate) header: Option<HeaderMatcher>,
    #[prost(message, optional, boxed, tag = "8")]
    pub(crate) not_rule: Option<Box<Self>>,
    #[prost(message, optional, tag = "10")]
    pub(crate) url_path: Option<PathMatcher>,
}

/// `envoy.config.rbac.v3.Permission.Set`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PermissionSet {
    #[prost(message, repeated, tag = "1")]
    pub(crate) rules: Vec<Permission>,
}

/// `envoy.type.matcher.v3.PathMatcher`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PathMatcher {
    #[prost(message, optional, tag = "1")]
    pub(crate) path: Option<StringMatcher>,
}

/// `envoy.config.rbac.v3.Principal`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Principal {
    #[prost(message, optional, tag = "1")]
    pub(crate) and_ids: Option<PrincipalSet>,
    #[prost(message, optional, tag = "4")]
    pub(crate) authenticated: Option<Authenticated>,
    #[prost(message, optional, boxed, tag = "8")]
    pub(crate) not_id: Option<Box<Self>>,
}

/// `envoy.config.rbac.v3.Principal.Set`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PrincipalSet {
    #[prost(message, repeated, tag = "1")]
    pub(crate) ids: Vec<Principal>,
}

/// `envoy.config.rbac.v3.Principal.Authenticated`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Authenticated {
    #[prost(message, optional, tag = "2")]
    pub(crate) principal_name: Option<StringMatcher>,
}
