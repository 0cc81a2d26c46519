//! A member as the others see it.

use super::lineage::Lineage;
use lictor_catalog::model::NodeName;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

/// Marks a member of another cluster.
pub(super) const FOREIGN_TAG: &str = "foreign";

/// A member and its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: Uuid,
    pub name: NodeName,
    /// Where it gossips; its other ports are in the tags.
    pub address: SocketAddr,
    pub status: MemberStatus,
    /// `role`, `dc`, `id`, `build`, `vsn`, …: Consul's keys (`Tags`).
    pub tags: Arc<BTreeMap<String, String>>,
}

impl Member {
    #[doc(hidden)]
    pub const fn is_live(&self) -> bool {
        matches!(self.status, MemberStatus::Alive | MemberStatus::Suspect)
    }

    #[must_use]
    pub fn is_server(&self) -> bool {
        is_server(&self.tags) && !self.is_foreign()
    }

    /// The clusters whose backups were restored into that of this server.
    #[doc(hidden)]
    pub fn predecessors(&self) -> impl Iterator<Item = Lineage> {
        Lineage::predecessors(&self.tags)
    }

    /// Whether it belongs to another cluster, and is only listed.
    #[doc(hidden)]
    pub fn is_foreign(&self) -> bool {
        self.tags.contains_key(FOREIGN_TAG)
    }
}

/// Runs over whole lists of members. Unlike a look-up, comparing the values rules most tags out by their length alone.
pub(super) fn is_server(tags: &BTreeMap<String, String>) -> bool {
    tags.iter().any(|(key, value)| value == "consul" && key == "role")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberStatus {
    Alive,
    /// Did not answer, but is not declared dead yet. Shown as alive.
    Suspect,
    /// Stopped without announcing it.
    Dead,
    /// Announced that it leaves, or was forced to (`force-leave`).
    Left,
}

impl MemberStatus {
    /// The number in `/v1/agent/members`: 1 alive, 3 left, 4 failed.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Alive | Self::Suspect => 1,
            Self::Left => 3,
            Self::Dead => 4,
        }
    }
}
