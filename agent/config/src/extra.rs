//! Settings that have no field in [`Resolved`], because a new field would break programs that build or destructure it.
//!
//! They are parsed from its rendering in [`Resolved::debug`], so read them once, at the start.

use super::{GrpcConfig, Resolved};
use lictor_gossip::Plaintext;
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Extra {
    #[serde(rename = "HTTPVerifyBrowserHost")]
    verify_browser_host: Option<bool>,
    #[serde(rename = "StaticRuntimeConfig")]
    gossip: Gossip,
    #[serde(rename = "DNSRecursors")]
    recursors: Vec<String>,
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
