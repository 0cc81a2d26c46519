//! The identity of a cluster.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use uuid::Uuid;

/// The tag with the whole cluster ID, which only a server that has a log announces.
pub(crate) const CLUSTER_TAG: &str = "cluster";
/// The tag with the cluster's `Lineage`, which all other members announce.
pub(crate) const LINEAGE_TAG: &str = "lineage";
/// The tag of a restored cluster's servers: the lineages of the backups, separated by commas.
pub const PREDECESSORS_TAG: &str = "predecessors";
const TEXT_LENGTH: usize = 18;

/// Identifies a cluster in gossip: the first half of its ID, which neither a recovery nor a restore changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage([u8; 8]);

impl Lineage {
    pub const fn of(cluster: Uuid) -> Self {
        Self(cluster.as_u64_pair().0.to_be_bytes())
    }

    pub(crate) fn predecessors(tags: &BTreeMap<String, String>) -> impl Iterator<Item = Self> {
        tags.get(PREDECESSORS_TAG).into_iter().flat_map(|list| list.split(',')).filter_map(Self::parse)
    }

    /// Reads what [`fmt::Display`] writes, or a whole cluster ID.
    pub fn parse(text: &str) -> Option<Self> {
        let mut digits = text.get(..TEXT_LENGTH)?.chars().filter(|digit| *digit != '-');
        let number = digits.try_fold(0_u64, |number, digit| Some(number << 4 | u64::from(digit.to_digit(16)?)))?;
        Some(Self(number.to_be_bytes()))
    }

    pub(crate) fn of_tags(tags: &BTreeMap<String, String>) -> Option<Self> {
        Self::parse(tags.get(CLUSTER_TAG).or_else(|| tags.get(LINEAGE_TAG))?)
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Uuid::from_u64_pair(u64::from_be_bytes(self.0), 0).to_string()[..TEXT_LENGTH])
    }
}
