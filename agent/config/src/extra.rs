//! Settings that have no field in [`Resolved`], because a new field would break programs that build or destructure it.
//!
//! They are parsed from its rendering in [`Resolved::debug`], so read them once, at the start.

use super::{GrpcConfig, Resolved};
use lictor_gossip::Plaintext;
use lictor_local::PortRanges;
use serde::Deserialize;
use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::sync::Arc;

thread_local! {
    /// The last result of [`Resolved::mesh`], with the text that it was parsed from.
    static MESH: RefCell<Option<(Arc<str>, MeshOptions)>> = const { RefCell::new(None) };
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Extra {
    #[serde(rename = "HTTPVerifyBrowserHost")]
    verify_browser_host: Option<bool>,
    #[serde(rename = "StaticRuntimeConfig")]
    gossip: Gossip,
    #[serde(rename = "DNSRecursors")]
    recursors: Vec<String>,
    #[serde(rename = "ConnectSidecarMinPort")]
    sidecar_min_port: Option<i64>,
    #[serde(rename = "ConnectSidecarMaxPort")]
    sidecar_max_port: Option<i64>,
    #[serde(rename = "ExposeMinPort")]
    expose_min_port: Option<i64>,
    #[serde(rename = "ExposeMaxPort")]
    expose_max_port: Option<i64>,
    #[serde(rename = "EnableCentralServiceConfig")]
    central_defaults: Option<bool>,
    #[serde(rename = "DefaultIntentionPolicy")]
    intention_policy: Option<String>,
}

/// An agent's settings for the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshOptions {
    /// `ports.sidecar_min_port`, `ports.expose_min_port`, and their maximums.
    pub ports: PortRanges,
    /// `enable_central_service_config`
    pub central_defaults: bool,
    /// `default_intention_policy`, if it is set. Any word but `allow` denies.
    pub intentions_allow: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Gossip {
    encrypt_verify_incoming: Option<bool>,
    encrypt_verify_outgoing: Option<bool>,
}

impl Resolved {
    fn extra(&self) -> Extra {
        serde_json::from_str(&self.debug).unwrap_or_default()
    }

    /// `recursors`, with their templates expanded.
    pub(crate) fn recursor_entries(&self) -> Vec<String> {
        self.extra().recursors
    }

    /// The settings of the gRPC ports.
    #[doc(hidden)]
    pub fn grpc(&self) -> GrpcConfig {
        serde_json::from_str(&self.debug).unwrap_or_default()
    }

    /// Request handlers need these, so each thread parses them only once.
    #[doc(hidden)]
    pub fn mesh(&self) -> MeshOptions {
        MESH.with_borrow_mut(|last| {
            last.take_if(|(text, _)| !Arc::ptr_eq(text, &self.debug));
            last.get_or_insert_with(|| (Arc::clone(&self.debug), self.parse_mesh())).1.clone()
        })
    }

    fn parse_mesh(&self) -> MeshOptions {
        let (extra, defaults) = (self.extra(), PortRanges::default());
        let port = |port: Option<i64>, default: &u16| port.map_or(*default, |port| u16::try_from(port).unwrap_or(0));
        let range = |min, max, default: RangeInclusive<u16>| port(min, default.start())..=port(max, default.end());
        MeshOptions {
            ports: PortRanges {
                sidecars: range(extra.sidecar_min_port, extra.sidecar_max_port, defaults.sidecars),
                checks: range(extra.expose_min_port, extra.expose_max_port, defaults.checks),
            },
            central_defaults: extra.central_defaults != Some(false),
            intentions_allow: extra.intention_policy.filter(|word| !word.is_empty()).map(|word| word == "allow"),
        }
    }

    /// `http_config.verify_browser_host`
    #[doc(hidden)]
    pub fn verify_browser_host(&self) -> bool {
        self.extra().verify_browser_host.unwrap_or(self.dev)
    }

    /// What `encrypt_verify_incoming` and `encrypt_verify_outgoing` allow.
    #[doc(hidden)]
    pub fn gossip_plaintext(&self) -> Plaintext {
        let Gossip { encrypt_verify_incoming, encrypt_verify_outgoing } = self.extra().gossip;
        Plaintext { incoming: encrypt_verify_incoming == Some(false), outgoing: encrypt_verify_outgoing == Some(false) }
    }
}
