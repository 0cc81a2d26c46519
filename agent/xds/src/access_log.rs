//! Converts the `AccessLogs` setting of `proxy-defaults` to Envoy's access logs.

use crate::proto::Named as _;
use crate::proto::access_log::{
    AccessLog, AccessLogFilter, FileAccessLog, ResponseFlagFilter, StderrAccessLog, StdoutAccessLog,
    SubstitutionFormatString,
};
use crate::proto::core::{DataSource, Struct, Value};
use lictor_catalog::mesh::AccessLogs;
use serde_json::Map;

/// The keys that log pipelines expect from Consul's proxies, with Envoy's operator for each.
const DEFAULT_FORMAT: [(&str, &str); 24] = [
    ("authority", "%REQ(:AUTHORITY)%"),
    ("bytes_received", "%BYTES_RECEIVED%"),
    ("bytes_sent", "%BYTES_SENT%"),
    ("connection_termination_details", "%CONNECTION_TERMINATION_DETAILS%"),
    ("downstream_local_address", "%DOWNSTREAM_LOCAL_ADDRESS%"),
    ("downstream_remote_address", "%DOWNSTREAM_REMOTE_ADDRESS%"),
    ("duration", "%DURATION%"),
    ("method", "%REQ(:METHOD)%"),
    ("path", "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"),
    ("protocol", "%PROTOCOL%"),
    ("request_id", "%REQ(X-REQUEST-ID)%"),
    ("requested_server_name", "%REQUESTED_SERVER_NAME%"),
    ("response_code", "%RESPONSE_CODE%"),
    ("response_code_details", "%RESPONSE_CODE_DETAILS%"),
    ("response_flags", "%RESPONSE_FLAGS%"),
    ("route_name", "%ROUTE_NAME%"),
    ("start_time", "%START_TIME%"),
    ("upstream_cluster", "%UPSTREAM_CLUSTER%"),
    ("upstream_host", "%UPSTREAM_HOST%"),
    ("upstream_local_address", "%UPSTREAM_LOCAL_ADDRESS%"),
    ("upstream_service_time", "%RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)%"),
    ("upstream_transport_failure_reason", "%UPSTREAM_TRANSPORT_FAILURE_REASON%"),
    ("user_agent", "%REQ(USER-AGENT)%"),
    ("x_forwarded_for", "%REQ(X-FORWARDED-FOR)%"),
];

/// The log of connections or requests that reach a filter.
pub(crate) fn of_filter(settings: &AccessLogs) -> Vec<AccessLog> {
    if !settings.enabled {
        return Vec::new();
    }
    let log_format = Some(format(settings));
    let typed_config = Some(match &*settings.sink {
        "file" => FileAccessLog { path: settings.path.clone(), log_format }.pack(),
        "stderr" => StderrAccessLog { log_format }.pack(),
        _ => StdoutAccessLog { log_format }.pack(),
    });
    vec![AccessLog { name: "access_log".to_owned(), filter: None, typed_config }]
}

/// The log of connections that match no filter chain.
pub(crate) fn of_listener(settings: &AccessLogs) -> Vec<AccessLog> {
    let no_route =
        || AccessLogFilter { response_flag_filter: Some(ResponseFlagFilter { flags: vec!["NR".to_owned()] }) };
    let logs = if settings.disable_listener_logs { Vec::new() } else { of_filter(settings) };
    logs.into_iter().map(|log| AccessLog { filter: Some(no_route()), ..log }).collect()
}

fn format(settings: &AccessLogs) -> SubstitutionFormatString {
    if !settings.text_format.is_empty() {
        let line = format!("{}\n", settings.text_format.trim_end_matches('\n'));
        let text_format_source = Some(DataSource { inline_string: Some(line), filename: None });
        return SubstitutionFormatString { text_format_source, json_format: None };
    }
    let default = |_| DEFAULT_FORMAT.into_iter().map(|(key, operator)| (key.to_owned(), operator.into())).collect();
    let fields = serde_json::from_str(&settings.json_format).unwrap_or_else(default);
    SubstitutionFormatString { json_format: Some(structure(fields)), text_format_source: None }
}

fn structure(fields: Map<String, serde_json::Value>) -> Struct {
    let value = |value| match value {
        serde_json::Value::Object(fields) => Value { struct_value: Some(structure(fields)), string_value: None },
        serde_json::Value::String(text) => Value { string_value: Some(text), struct_value: None },
        other => Value { string_value: Some(other.to_string()), struct_value: None },
    };
    Struct { fields: fields.into_iter().map(|(key, field)| (key, value(field))).collect() }
}
