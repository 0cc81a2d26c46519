//! The definition of a check in the catalog, which monitors run.

use lictor_base::json::{BadField, decode_field};
use lictor_bodies::catalog::Probe;
use lictor_catalog::model::CheckDefinition;
use serde_json::Value;

pub(super) fn read(Probe { target, extra }: Probe) -> Result<CheckDefinition, BadField> {
    let header = target.header.iter().flatten().map(|(name, values)| Ok((name.clone(), decode_field(name, values)?)));
    let mut definition = CheckDefinition {
        http: target.http,
        header: header.collect::<Result<_, BadField>>()?,
        method: target.method,
        body: target.body,
        tls_server_name: target.tls_server_name,
        tls_skip_verify: target.tls_skip_verify,
        tcp: target.tcp,
        tcp_use_tls: target.tcp_use_tls,
        udp: target.udp,
        grpc: target.grpc,
        grpc_use_tls: target.grpc_use_tls,
        os_service: target.os_service,
        interval: target.interval.or_zero(),
        timeout: target.timeout.or_zero(),
        deregister_after: target.deregister_critical_service_after.or_zero(),
    };
    if let Value::Object(extra) = serde_json::json!(extra) {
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
