//! What a restore changes.

use lictor_catalog::store::ChangeCount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to a restore or its preview. For a snapshot of Consul it also has `Notes`, on what was skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RestoreSummary {
    pub changes: Vec<RestoreChange>,
    /// Whether undoing the restore needs the option `beside-locks`, as it changes keys next to a held lock.
    pub undo_beside_locks: bool,
}

/// How many rows of one kind and folder the restore brings back, changes and removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RestoreChange {
    /// The kind of row, such as `keys` or `intentions`.
    pub kind: String,
    /// The KV folder; empty for other kinds. Folders after the first 100 are counted together as `(others)`.
    pub folder: String,
    pub returned: u64,
    pub changed: u64,
    pub removed: u64,
}

impl From<ChangeCount> for RestoreChange {
    fn from(count: ChangeCount) -> Self {
        let ChangeCount { kind, folder, returned, changed, removed } = count;
        Self { kind: kind.to_owned(), folder, returned, changed, removed }
    }
}
