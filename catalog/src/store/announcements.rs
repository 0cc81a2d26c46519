//! The table of [`Announcements`].

use super::Store;
use crate::notification::{Announcements, Subject, TroubleCause};
use imbl::OrdMap;

/// The announcements of each `notify` block that has any. No query reads them, so their changes wake none.
pub(super) type BlockAnnouncements = OrdMap<String, Announcements>;

impl Store {
    /// The announcements, by the name of their `notify` block.
    pub const fn announcements(&self) -> &OrdMap<String, Announcements> {
        &self.announcements
    }

    pub(super) fn announce(&mut self, block: &str, put: &[(Subject, Option<TroubleCause>)], delete: &[Subject]) {
        let mut rows = self.announcements.remove(block).unwrap_or_default();
        rows.extend(put.iter().cloned());
        for subject in delete {
            rows.remove(subject);
        }
        if !rows.is_empty() {
            self.announcements.insert(block.to_owned(), rows);
        }
    }

    /// Every announcement with the name of its block.
    pub(super) fn announcement_rows(&self) -> impl Iterator<Item = (String, Subject, Option<TroubleCause>)> + use<> {
        let blocks = self.announcements.clone().into_iter();
        blocks.flat_map(|(block, rows)| rows.into_iter().map(move |(subject, cause)| (block.clone(), subject, cause)))
    }
}
