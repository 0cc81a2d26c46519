//! A machine.

use super::{Index, NodeName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The metadata of a node whose agent has `disable_gossip`. The agent writes it, so it grants nothing.
#[doc(hidden)]
pub const NO_GOSSIP_META: (&str, &str) = ("lictor-gossip", "off");
/// The key of the metadata that every agent registers.
pub const VERSION_META: &str = "consul-version";
/// The key of the metadata in which an agent without gossip lists the fingerprints of its gossip keys.
pub const GOSSIP_KEYS_META: &str = "lictor-gossip-keys";
/// The key of the metadata with the host name of a group's machine, whose node name comes from the servers.
#[doc(hidden)]
pub const HOST_NAME_META: &str = "lictor-hostname";
/// The key of the metadata that names the system that has registered a node or an instance.
pub const EXTERNAL_SOURCE_KEY: &str = "external-source";

/// A machine, or what stands for one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Absent for nodes registered by hand without one.
    pub id: Option<Uuid>,
    /// Unique in its datacenter.
    pub name: NodeName,
    /// An IP address or a host name.
    pub address: String,
    /// `lan`, `wan`, `lan_ipv4`, …
    pub tagged_addresses: BTreeMap<String, String>,
    /// Metadata from its operator.
    pub meta: BTreeMap<String, String>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl Node {
    /// Whether it is a machine of a group, which is expected to lose and replace its machines.
    #[doc(hidden)]
    pub fn is_of_group(&self) -> bool {
        self.meta.contains_key(HOST_NAME_META)
    }

    /// Whether its agent has `disable_gossip`.
    #[doc(hidden)]
    pub fn is_without_gossip(&self) -> bool {
        let (key, value) = NO_GOSSIP_META;
        self.id.is_some() && self.meta.get(key).is_some_and(|own| own == value)
    }

    #[doc(hidden)]
    pub fn set_without_gossip(&mut self, is_without: bool) {
        let (key, value) = NO_GOSSIP_META;
        if is_without {
            self.meta.insert(key.to_owned(), value.to_owned());
        } else if self.is_without_gossip() {
            self.meta.remove(key);
        }
    }
}
