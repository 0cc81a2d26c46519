//! The versions of the replicated rows (ACLs, config entries, CA roots) that a primary has sent.

use lictor_base::sync::lock;
use lictor_catalog::replication::{SharedRows, SharedVersion};
use std::collections::VecDeque;
use std::sync::Mutex;

/// Maximum number of versions that are remembered. They share most of their memory.
const VERSIONS_MAX: usize = 64;

/// The versions that this server has sent last, from which secondaries will ask for changes.
#[derive(Debug, Default)]
pub(crate) struct SentRows(Mutex<VecDeque<(SharedVersion, SharedRows)>>);
impl SentRows {
    pub(crate) fn get(&self, version: SharedVersion) -> Option<SharedRows> {
        let sent = lock(&self.0);
        sent.iter().find(|(known, _)| *known == version).map(|(_, rows)| rows.clone())
    }

    pub(crate) fn insert(&self, version: SharedVersion, rows: SharedRows) {
        let mut sent = lock(&self.0);
        if sent.iter().all(|(known, _)| *known != version) {
            sent.truncate(VERSIONS_MAX - 1);
            sent.push_front((version, rows));
        }
    }
}
