//! A check, as the endpoints for the catalog, health and agents return it.

use super::go::Span;
use super::is_false;
use lictor_base::date::rfc3339;
use lictor_catalog::model::{Check, CheckDefinition, Transition};
use lictor_local::checks::Placement;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::time::Duration;

/// A check. Its indexes are 0 if it comes from the agent's own state.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Check")]
#[serde(rename_all = "PascalCase")]
pub struct WireCheck<'a> {
    node: &'a str,
    #[serde(rename = "CheckID")]
    id: &'a str,
    name: &'a str,
    status: &'static str,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: Option<&'a [String]>,
    #[serde(rename = "Type")]
    kind: &'a str,
    interval: Timing<'a>,
    timeout: Timing<'a>,
    exposed_port: u16,
    definition: Definition<'a>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a Check> for WireCheck<'a> {
    fn from(check: &'a Check) -> Self {
        let Check {
            node,
            id,
            name,
            status,
            notes,
            output,
            service_id,
            service_name,
            service_tags,
            kind,
            interval,
            timeout,
            exposed_port,
            definition,
            create_index,
            modify_index,
        } = check;
        Self {
            node,
            id,
            name,
            status: status.as_str(),
            notes,
            output,
            service_id,
            service_name,
            service_tags: Some(service_tags),
            kind,
            interval: Timing { span: *interval, check },
            timeout: Timing { span: *timeout, check },
            exposed_port: *exposed_port,
            definition: Definition(definition.as_deref().filter(|_| !check.has_private_definition())),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

impl WireCheck<'_> {
    /// As in the answer to a transaction, where empty fields are `null`.
    pub(super) fn bare(self) -> Self {
        Self { service_tags: self.service_tags.filter(|tags| !tags.is_empty()), ..self }
    }
}

/// Where a check connects.
#[doc(hidden)]
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CheckEndpoint {
    host: String,
    port: u16,
}

impl CheckEndpoint {
    pub const fn new(host: String, port: u16) -> Self {
        Self { host, port }
    }
}

/// The interval or timeout of a check. If it is not set, a check that was registered alone has `0s`, one of a service
/// or of the servers an empty text.
struct Timing<'a> {
    span: Duration,
    check: &'a Check,
}

shown_as!(Timing<'_>, String);

impl Serialize for Timing<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.span.is_zero() && Placement::of(self.check) == Placement::Embedded {
            serializer.serialize_str("")
        } else {
            Span(self.span).serialize(serializer)
        }
    }
}

/// `{}`, or the definition for an external monitor, without zero fields.
struct Definition<'a>(Option<&'a CheckDefinition>);

shown_as!(Definition<'_>, WireDefinition<'_>);

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "ProbeShown")]
#[serde(rename_all = "PascalCase")]
struct WireDefinition<'a> {
    #[serde(skip_serializing_if = "Span::is_zero")]
    interval: Span,
    #[serde(skip_serializing_if = "Span::is_zero")]
    timeout: Span,
    #[serde(skip_serializing_if = "Span::is_zero")]
    deregister_critical_service_after: Span,
    #[serde(rename = "HTTP", skip_serializing_if = "str::is_empty")]
    http: &'a str,
    #[serde(rename = "TLSServerName", skip_serializing_if = "str::is_empty")]
    tls_server_name: &'a str,
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "is_false")]
    tls_skip_verify: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    header: BTreeMap<&'a String, &'a Vec<String>>,
    #[serde(skip_serializing_if = "str::is_empty")]
    method: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    body: &'a str,
    #[serde(rename = "TCP", skip_serializing_if = "str::is_empty")]
    tcp: &'a str,
    #[serde(rename = "TCPUseTLS", skip_serializing_if = "is_false")]
    tcp_use_tls: bool,
    #[serde(rename = "UDP", skip_serializing_if = "str::is_empty")]
    udp: &'a str,
    #[serde(rename = "OSService", skip_serializing_if = "str::is_empty")]
    os_service: &'a str,
    #[serde(rename = "GRPC", skip_serializing_if = "str::is_empty")]
    grpc: &'a str,
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "is_false")]
    grpc_use_tls: bool,
    #[serde(flatten)]
    #[schemars(with = "lictor_bodies::catalog::ProbeExtra")]
    extra: serde_json::Map<String, serde_json::Value>,
}

impl Serialize for Definition<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(definition) = self.0 else { return super::service::Empty {}.serialize(serializer) };
        let CheckDefinition {
            http,
            header,
            method,
            body,
            tls_server_name,
            tls_skip_verify,
            tcp,
            tcp_use_tls,
            udp,
            grpc,
            grpc_use_tls,
            os_service,
            interval,
            timeout,
            deregister_after,
        } = definition;
        WireDefinition {
            interval: Span(*interval),
            timeout: Span(*timeout),
            deregister_critical_service_after: Span(*deregister_after),
            http,
            tls_server_name,
            tls_skip_verify: *tls_skip_verify,
            header: header.iter().filter(|(name, _)| *name != lictor_catalog::health::EXTRA_HEADER).collect(),
            extra: definition.extra(),
            method,
            body,
            tcp,
            tcp_use_tls: *tcp_use_tls,
            udp,
            os_service,
            grpc,
            grpc_use_tls: *grpc_use_tls,
        }
        .serialize(serializer)
    }
}

/// A change of a check's status.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Transition")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireTransition<'a> {
    time: String,
    #[schemars(with = "String")]
    status: &'static str,
    /// The beginning of the output that came with it.
    output: &'a str,
}

impl<'a> From<&'a Transition> for WireTransition<'a> {
    fn from(transition: &'a Transition) -> Self {
        let Transition { unix_ms, status, output } = transition;
        Self { time: rfc3339(*unix_ms), status: status.as_str(), output }
    }
}
