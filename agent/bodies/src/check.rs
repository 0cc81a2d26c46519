//! The definition and the update of an agent's check.

use crate::value::schema::Status;
use crate::value::{Ignored, Span};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

schemas! {
    HeaderValues = {
        "description": "One value, or several.",
        "anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}],
    };
}

bodies! {
    /// A check of an agent: either something to probe and an interval, or a TTL.
    #[schemars(example = json!({"Name": "beat", "TTL": "30s", "Status": "passing"}))]
    struct CheckDefinition {
        /// The check's name, which is required unless the check is part of a service's definition.
        name: String,
        /// The status until the first result; critical by default.
        #[schemars(with = "Status")]
        status: String,
        interval: Span,
        #[serde(rename = "TTL")]
        ttl: Span,
        #[serde(rename = "TLSServerName")]
        tls_server_name: String,
        #[serde(rename = "TLSSkipVerify")]
        tls_skip_verify: bool,
        /// A program and its arguments.
        args: Option<Vec<String>>,
        /// Another name of `Args`.
        script_args: Option<Vec<String>>,
        alias_node: String,
        alias_service: String,
        #[serde(rename = "DockerContainerID")]
        docker_container_id: String,
        #[serde(rename = "HTTP")]
        http: String,
        #[serde(rename = "TCP")]
        tcp: String,
        #[serde(rename = "UDP")]
        udp: String,
        #[serde(rename = "GRPC")]
        grpc: String,
        #[serde(rename = "H2PING")]
        h2ping: String,
        #[serde(rename = "OSService")]
        os_service: String,
        method: String,
        body: String,
        shell: String,
        #[schemars(with = "BTreeMap<String, HeaderValues>")]
        header: Option<Map<String, Value>>,
        disable_redirects: bool,
        #[serde(rename = "TCPUseTLS")]
        tcp_use_tls: bool,
        #[serde(rename = "GRPCUseTLS")]
        grpc_use_tls: bool,
        /// Whether the HTTP/2 ping uses TLS; true by default.
        #[serde(rename = "H2PingUseTLS")]
        h2ping_use_tls: Option<bool>,
        /// A regular expression for the HTTP body or the TCP greeting.
        expect: String,
        #[schemars(with = "u64")]
        output_max_size: Value,
        failures_before_critical: u32,
        failures_before_warning: u32,
        /// The check's ID; by default the name.
        #[serde(rename = "CheckID")]
        check_id: String,
        /// Another name of `CheckID`.
        #[serde(rename = "ID")]
        id: String,
        /// How long the check's service may be critical before it is deregistered; at least a minute.
        deregister_critical_service_after: Span,
        notes: String,
        /// The service that is checked; without one, the node.
        #[serde(rename = "ServiceID")]
        service_id: String,
        token: String,
        timeout: Span,
        success_before_passing: u32,
        /// No effect.
        #[serde(rename = "ProxyHTTP")]
        proxy_http: Ignored<String>,
        /// No effect.
        #[serde(rename = "ProxyGRPC")]
        proxy_grpc: Ignored<String>,
    }

    /// The new status of a TTL check.
    #[schemars(example = json!({"Status": "passing", "Output": "all is well"}))]
    struct CheckUpdate requires "Status" {
        #[schemars(with = "Status")]
        status: String,
        output: String,
    }
}

impl CheckDefinition {
    /// Whether every field is absent, zero or false. Some clients send such a check with a service that has none.
    pub fn is_blank(&self) -> bool {
        let mut check = self.clone();
        for span in
            [&mut check.interval, &mut check.ttl, &mut check.timeout, &mut check.deregister_critical_service_after]
        {
            span.0.value = span.non_zero();
            span.0.numeric = false;
        }
        check.h2ping_use_tls.take_if(|uses_tls| !*uses_tls);
        if check.output_max_size == 0 {
            check.output_max_size = Value::Null;
        }
        check == Self::default()
    }
}
