//! Limits of a service's metadata and weights.

use lictor_catalog::model::Weights;
use std::collections::BTreeMap;

const PAIRS_MAX: usize = 64;
const KEY_MAX: usize = 128;
const VALUE_MAX: usize = 512;
/// The prefix of metadata keys that are reserved for Consul.
const RESERVED: &str = "consul-";

/// Why a service's metadata is refused. The messages are Consul's, which speak of a node even for a service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMeta {
    #[error("Node metadata cannot contain more than 64 key/value pairs")]
    TooMany,
    #[error("Couldn't load metadata pair ('{key}', '{value}'): {fault}")]
    Pair { key: String, value: String, fault: PairFault },
}

/// What is wrong with one key or value of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PairFault {
    #[error("Key cannot be blank")]
    Blank,
    #[error("Key contains invalid characters")]
    Characters,
    #[error("Key is too long (limit: 128 characters)")]
    KeyLong,
    #[error("Key prefix 'consul-' is reserved for internal use")]
    Reserved,
    #[error("Value is too long (limit: 512 characters)")]
    ValueLong,
}

/// Why a service's weights are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidWeights {
    #[error("Passing must be greater than 0")]
    Passing,
    #[error("Warning must be greater or equal than 0")]
    Warning,
    #[error("DNS Weight must be between 0 and 65535")]
    Range,
}

/// Why a service definition is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidService {
    #[error(
        "unknown Kind {0:?}; use connect-proxy, mesh-gateway, terminating-gateway, ingress-gateway, api-gateway, or leave it out"
    )]
    Kind(String),
    #[error("Proxy.DestinationServiceName must be non-empty for Connect proxy services")]
    NoDestination,
    #[error("Port or SocketPath must be set for a {0}")]
    NoPort(&'static str),
    #[error("Port must be non-zero for a {0}")]
    NoGatewayPort(&'static str),
    #[error("service {name} cannot have both socket path {path} and address/port")]
    TwoPlaces { name: String, path: String },
    /// A sidecar was requested. This error is no longer returned.
    #[error("this release does not register sidecar proxies; leave out Connect.SidecarService")]
    Sidecar,
    #[error("A SidecarService cannot specify an ID as this is managed by the agent")]
    SidecarId,
    #[error("A SidecarService cannot have a nested SidecarService")]
    NestedSidecar,
    #[error("{0}")]
    Proxy(String),
}

/// Validates metadata. `reserved` allows keys that start with `consul-`, as for mesh gateways and queries.
pub fn validate_meta(meta: &BTreeMap<String, String>, reserved: bool) -> Result<(), InvalidMeta> {
    if meta.len() > PAIRS_MAX {
        return Err(InvalidMeta::TooMany);
    }
    for (key, value) in meta {
        let fault = if key.is_empty() {
            PairFault::Blank
        } else if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-') {
            PairFault::Characters
        } else if key.len() > KEY_MAX {
            PairFault::KeyLong
        } else if key.starts_with(RESERVED) && !reserved {
            PairFault::Reserved
        } else if value.chars().count() > VALUE_MAX {
            PairFault::ValueLong
        } else {
            continue;
        };
        return Err(InvalidMeta::Pair { key: key.clone(), value: value.clone(), fault });
    }
    Ok(())
}

/// Validates a service's weights. They are `i64`, so that negative and oversized values get their own errors.
pub(super) fn validate_weights(passing: i64, warning: i64) -> Result<Weights, InvalidWeights> {
    if passing < 1 {
        return Err(InvalidWeights::Passing);
    }
    if warning < 0 {
        return Err(InvalidWeights::Warning);
    }
    match (u16::try_from(passing), u16::try_from(warning)) {
        (Ok(passing), Ok(warning)) => Ok(Weights { passing, warning }),
        _ => Err(InvalidWeights::Range),
    }
}
