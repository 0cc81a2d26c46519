//! The definitions with which the Docker sync and the snapshot agent register services.

use lictor_catalog::Status;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceDefinition<'a> {
    #[serde(rename = "ID")]
    pub(crate) id: &'a str,
    pub(crate) name: &'a str,
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) tags: &'a [String],
    pub(crate) meta: Option<&'a BTreeMap<String, String>>,
    pub(crate) checks: Vec<CheckDefinition<'a>>,
}

/// The agent ignores fields that are null.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CheckDefinition<'a> {
    #[serde(rename = "CheckID")]
    pub(crate) id: String,
    pub(crate) name: Option<&'a str>,
    pub(crate) notes: Option<String>,
    pub(crate) status: Option<&'a str>,
    #[serde(rename = "TTL")]
    pub(crate) ttl: Option<String>,
    #[serde(rename = "TCP")]
    pub(crate) tcp: Option<SocketAddr>,
    #[serde(rename = "GRPC")]
    pub(crate) grpc: Option<SocketAddr>,
    #[serde(rename = "GRPCUseTLS")]
    pub(crate) grpc_use_tls: bool,
    #[serde(rename = "HTTP")]
    pub(crate) http: Option<String>,
    pub(crate) method: Option<&'a str>,
    pub(crate) disable_redirects: bool,
    #[serde(rename = "TLSSkipVerify")]
    pub(crate) tls_skip_verify: bool,
    pub(crate) interval: Option<&'a str>,
    pub(crate) timeout: Option<&'a str>,
    pub(crate) deregister_critical_service_after: Option<String>,
}

impl<'a> CheckDefinition<'a> {
    pub(crate) fn with_ttl(id: String, name: &'a str, ttl: String, status: Status) -> Self {
        Self { id, name: Some(name), ttl: Some(ttl), status: Some(status.as_str()), ..Self::default() }
    }
}
