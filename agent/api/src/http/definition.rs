//! The definition of a check in the catalog, which monitors run.

use lictor_base::json::{BadField, Object};
use lictor_catalog::model::CheckDefinition;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

// The fields of `CheckDefinition::extra`, unless they are zero.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Extra {
    #[serde(skip_serializing_if = "Option::is_none")]
    disable_redirects: Option<bool>,
    /// A regular expression for the HTTP body or the TCP greeting.
    #[serde(skip_serializing_if = "Option::is_none")]
    expect: Option<String>,
    #[serde(rename = "H2PING", skip_serializing_if = "Option::is_none")]
    h2ping: Option<String>,
    #[serde(rename = "H2PingUseTLS", skip_serializing_if = "Option::is_none")]
    h2ping_use_tls: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    output_max_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    script_args: Option<Vec<String>>,
    #[serde(rename = "DockerContainerID", skip_serializing_if = "Option::is_none")]
    docker_container_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shell: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alias_node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alias_service: Option<String>,
    /// A check of the type `session` passes while its node has a session of this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    session_name: Option<String>,
    /// In nanoseconds.
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<u64>,
}

fn non_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

fn read_extra(object: &Object<'_>) -> Result<Extra, BadField> {
    let text = |name| object.string(name).map(non_default);
    let flag = |name| object.boolean(name).map(non_default);
    Ok(Extra {
        disable_redirects: flag("DisableRedirects")?,
        expect: text("Expect")?,
        h2ping: text("H2PING")?,
        h2ping_use_tls: flag("H2PingUseTLS")?,
        output_max_size: object.number("OutputMaxSize", u64::MAX)?.and_then(non_default),
        script_args: non_default(object.strings("ScriptArgs")?),
        docker_container_id: text("DockerContainerID")?,
        shell: text("Shell")?,
        alias_node: text("AliasNode")?,
        alias_service: text("AliasService")?,
        session_name: text("SessionName")?,
        ttl: object.duration("TTL")?.and_then(|ttl| non_default(ttl.as_nanos().try_into().ok()?)),
    })
}

pub(super) fn read(object: &Object<'_>) -> Result<CheckDefinition, BadField> {
    let mut header = BTreeMap::new();
    if let Some(headers) = object.object("Header")? {
        for (name, _) in headers.iter() {
            header.insert(name.to_owned(), headers.strings(name)?);
        }
    }

    let mut definition = CheckDefinition {
        http: object.string("HTTP")?,
        header,
        method: object.string("Method")?,
        body: object.string("Body")?,
        tls_server_name: object.string("TLSServerName")?,
        tls_skip_verify: object.boolean("TLSSkipVerify")?,
        tcp: object.string("TCP")?,
        tcp_use_tls: object.boolean("TCPUseTLS")?,
        udp: object.string("UDP")?,
        grpc: object.string("GRPC")?,
        grpc_use_tls: object.boolean("GRPCUseTLS")?,
        os_service: object.string("OSService")?,
        interval: object.duration("Interval")?.unwrap_or_default(),
        timeout: object.duration("Timeout")?.unwrap_or_default(),
        deregister_after: object.duration("DeregisterCriticalServiceAfter")?.unwrap_or_default(),
    };
    if let Value::Object(extra) = serde_json::json!(read_extra(object)?) {
        definition.set_extra(extra);
    }
    Ok(definition)
}

/// The type of check that a definition describes; empty if it describes none.
pub(super) fn kind_of(definition: &CheckDefinition) -> &'static str {
    [
        (&definition.http, "http"),
        (&definition.tcp, "tcp"),
        (&definition.udp, "udp"),
        (&definition.grpc, "grpc"),
        (&definition.os_service, "os_service"),
    ]
    .into_iter()
    .find(|(target, _)| !target.is_empty())
    .map_or_else(|| if definition.extra().contains_key("H2PING") { "h2ping" } else { "" }, |(_, kind)| kind)
}
