//! The definition of an agent's service, and the parts that a service in the catalog has too.

use crate::check::CheckDefinition;
use crate::value::Pairs;
use lictor_catalog::model::{Locality, ServiceAddress, ServicePort};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

schemas! {
    pub(crate) Kind = {
        "description": "The role of a service in a mesh; empty for a typical service.",
        "type": "string",
        "enum": ["", "connect-proxy", "mesh-gateway", "terminating-gateway", "ingress-gateway", "api-gateway"],
    };
}

bodies! {
    /// A service of an agent.
    #[schemars(example = json!({"Name": "web", "ID": "web-1", "Port": 8080, "Tags": ["v1"], "Check": {"TTL": "30s"}}))]
    struct ServiceDefinition requires "Name" {
        #[schemars(length(min = 1))]
        name: String,
        /// The instance's ID; by default the name.
        #[serde(rename = "ID")]
        id: String,
        #[schemars(with = "Kind")]
        kind: String,
        locality: Option<LocalityGiven>,
        /// Several ports with names. One of them is the default, which `Port` shows.
        ports: Vec<PortGiven>,
        tags: Vec<String>,
        /// The instance's address; by default that of the node. `0.0.0.0` and `::` are refused.
        address: String,
        port: u16,
        /// A unix socket, instead of an address and a port.
        socket_path: String,
        tagged_addresses: BTreeMap<String, AddressGiven>,
        /// At most 64 pairs; keys of at most 128 characters, values of at most 512.
        meta: Pairs,
        weights: Option<WeightsGiven>,
        enable_tag_override: bool,
        /// The other spelling of `EnableTagOverride`. Some clients send both, one of them with its default.
        #[serde(rename = "enable_tag_override")]
        #[schemars(skip)]
        enable_tag_override_alias: bool,
        /// The settings of a proxy, which must name the service that it represents.
        proxy: Option<Map<String, Value>>,
        connect: ConnectGiven,
        token: String,
        check: Option<CheckDefinition>,
        checks: Vec<Option<CheckDefinition>>,
    }

    /// The weight of an instance in DNS answers, by its status.
    struct WeightsGiven requires "Passing" {
        #[schemars(with = "u16", range(min = 1))]
        passing: Value,
        #[schemars(with = "u16")]
        warning: Value,
    }

    struct AddressGiven {
        address: String,
        port: u16,
    }

    #[schemars(!deny_unknown_fields)]
    struct ConnectGiven {
        native: bool,
        /// A proxy that is registered with the service. It has the fields of a service, and none is required.
        #[schemars(with = "Map<String, Value>")]
        sidecar_service: Value,
    }

    struct LocalityGiven {
        region: String,
        zone: String,
    }

    struct PortGiven {
        name: String,
        port: u16,
        default: bool,
    }
}

impl From<AddressGiven> for ServiceAddress {
    fn from(AddressGiven { address, port }: AddressGiven) -> Self {
        Self { address, port }
    }
}

impl From<LocalityGiven> for Locality {
    fn from(LocalityGiven { region, zone }: LocalityGiven) -> Self {
        Self { region, zone }
    }
}

impl From<PortGiven> for ServicePort {
    fn from(PortGiven { name, port, default }: PortGiven) -> Self {
        Self { name, port, default }
    }
}
