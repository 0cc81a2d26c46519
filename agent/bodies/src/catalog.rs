//! The bodies of writes to the catalog.

use crate::service::{AddressGiven, ConnectGiven, Kind, LocalityGiven, PortGiven, WeightsGiven};
use crate::value::schema::{Datacenter, Status};
use crate::value::{Ignored, Pairs, Span};
use lictor_catalog::model::DIMENSIONS;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

bodies! {
    /// A node, with a service and checks.
    #[schemars(example = json!({"Node": "n1", "Address": "192.0.2.1", "Service": {"Service": "db", "Port": 5432},
                                "Check": {"Name": "up", "Status": "passing"}}))]
    struct Registration requires "Node" {
        #[schemars(with = "Datacenter")]
        datacenter: String,
        skip_node_update: bool,
        #[schemars(length(min = 1))]
        node: String,
        /// The node's address, which is required unless `SkipNodeUpdate` is set.
        address: String,
        tagged_addresses: Pairs,
        node_meta: Pairs,
        service: Option<ServiceGiven>,
        check: Option<CheckGiven>,
        checks: Vec<CheckGiven>,
        #[serde(rename = "ID")]
        #[schemars(with = "Uuid")]
        id: String,
        /// No effect.
        locality: Ignored<LocalityGiven>,
        /// No effect.
        token: Ignored<String>,
        create_index: Ignored<u64>,
        modify_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// A node in a transaction.
    struct NodeGiven {
        #[schemars(with = "Datacenter")]
        datacenter: String,
        /// The index that `cas` and `delete-cas` compare.
        modify_index: u64,
        #[serde(rename = "ID")]
        #[schemars(with = "Uuid")]
        id: String,
        node: String,
        address: String,
        tagged_addresses: Pairs,
        meta: Pairs,
        /// No effect.
        locality: Ignored<LocalityGiven>,
        create_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// A service in the catalog.
    struct ServiceGiven requires "Service" {
        /// The index that `cas` and `delete-cas` compare in a transaction.
        modify_index: u64,
        #[schemars(with = "Kind")]
        kind: String,
        weights: Option<WeightsGiven>,
        proxy: Option<Map<String, Value>>,
        connect: ConnectGiven,
        /// The instance's ID; by default the name.
        #[serde(rename = "ID")]
        id: String,
        #[schemars(length(min = 1))]
        service: String,
        tags: Vec<String>,
        address: String,
        port: u16,
        socket_path: String,
        tagged_addresses: BTreeMap<String, AddressGiven>,
        meta: Pairs,
        enable_tag_override: bool,
        locality: Option<LocalityGiven>,
        /// Several ports with names. One of them is the default, which `Port` shows.
        ports: Vec<PortGiven>,
        /// No effect.
        content_hash: Ignored<String>,
        /// No effect.
        #[schemars(with = "Datacenter")]
        datacenter: Ignored<String>,
        create_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// A check in the catalog. It needs a name or an ID.
    struct CheckGiven {
        /// The index that `cas` and `delete-cas` compare in a transaction.
        modify_index: u64,
        /// The check's status; critical by default.
        #[schemars(with = "Status")]
        status: String,
        definition: Option<Probe>,
        node: String,
        /// The check's ID; by default the name.
        #[serde(rename = "CheckID")]
        check_id: String,
        name: String,
        notes: String,
        output: String,
        #[serde(rename = "ServiceID")]
        service_id: String,
        service_name: String,
        service_tags: Vec<String>,
        r#type: String,
        interval: Span,
        timeout: Span,
        exposed_port: u16,
        create_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    // The fields of a `Probe` that Consul's catalog has too. A doc comment would become part of that type's description.
    #[schemars(!deny_unknown_fields)]
    struct ProbeTarget {
        #[schemars(with = "BTreeMap<String, Vec<String>>")]
        header: Option<Map<String, Value>>,
        #[serde(rename = "HTTP")]
        http: String,
        method: String,
        body: String,
        #[serde(rename = "TLSServerName")]
        tls_server_name: String,
        #[serde(rename = "TLSSkipVerify")]
        tls_skip_verify: bool,
        #[serde(rename = "TCP")]
        tcp: String,
        #[serde(rename = "TCPUseTLS")]
        tcp_use_tls: bool,
        #[serde(rename = "UDP")]
        udp: String,
        #[serde(rename = "GRPC")]
        grpc: String,
        #[serde(rename = "GRPCUseTLS")]
        grpc_use_tls: bool,
        #[serde(rename = "OSService")]
        os_service: String,
        interval: Span,
        timeout: Span,
        deregister_critical_service_after: Span,
    }

    // The other fields of a `Probe`. The catalog stores their JSON, so its form must not change.
    #[schemars(!deny_unknown_fields)]
    struct ProbeExtra {
        disable_redirects: bool,
        /// A regular expression for the HTTP body or the TCP greeting.
        expect: String,
        #[serde(rename = "H2PING")]
        h2ping: String,
        #[serde(rename = "H2PingUseTLS")]
        h2ping_use_tls: bool,
        output_max_size: u64,
        script_args: Vec<String>,
        #[serde(rename = "DockerContainerID")]
        docker_container_id: String,
        shell: String,
        alias_node: String,
        alias_service: String,
        /// A check of the type `session` passes while its node has a session of this name.
        session_name: String,
        /// The TTL in nanoseconds.
        #[serde(rename = "TTL", deserialize_with = "nanoseconds")]
        ttl: u64,
    }

    /// Removes the service if one is given, else the check, else the node with its services and checks.
    #[schemars(example = json!({"Node": "n1"}))]
    struct Deregistration requires "Node" {
        /// No effect.
        token: String,
        /// No effect.
        peer_name: String,
        /// No effect.
        address: String,
        #[schemars(with = "Datacenter")]
        datacenter: String,
        #[schemars(length(min = 1))]
        node: String,
        #[serde(rename = "ServiceID")]
        service_id: String,
        #[serde(rename = "CheckID")]
        check_id: String,
    }

    /// The network coordinate of a node.
    #[schemars(example = json!({"Node": "n1", "Coord": {"Vec": [0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0],
                                "Error": 1.5, "Adjustment": 0.0, "Height": 0.00001}}))]
    struct CoordinateUpdate requires "Node", "Coord" {
        #[schemars(with = "Datacenter")]
        datacenter: String,
        /// No effect.
        token: String,
        /// No effect, since there are no segments.
        segment: String,
        #[schemars(length(min = 1))]
        node: String,
        #[schemars(with = "CoordinateGiven")]
        coord: Option<CoordinateGiven>,
    }

    /// The coordinate in seconds: eight dimensions and a height.
    struct CoordinateGiven requires "Vec" {
        #[schemars(with = "[f64; DIMENSIONS]")]
        vec: Vec<Value>,
        #[schemars(with = "f64")]
        error: Value,
        #[schemars(with = "f64")]
        adjustment: Value,
        #[schemars(with = "f64")]
        height: Value,
    }
}

/// The definition of a check for an external monitor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct Probe {
    #[serde(flatten)]
    pub target: ProbeTarget,
    #[serde(flatten)]
    pub extra: ProbeExtra,
}

// The decoder does not support `flatten`, but reads each part of a tuple from the same object.
impl<'de> Deserialize<'de> for Probe {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(deserializer).map(|(target, extra)| Self { target, extra })
    }
}

fn nanoseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Span::deserialize(deserializer).map(|span| span.or_zero().as_nanos().try_into().unwrap_or_default())
}
