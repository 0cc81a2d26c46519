//! Released functions that have been replaced.

use crate::data_dir::{FileError, Folder};
use lictor_local::Write;

impl Folder {
    /// The first of [`Self::records`].
    pub fn convert(self, content: &[u8]) -> Result<Write, FileError> {
        self.records(content)?.into_iter().next().ok_or(FileError::NoId)
    }
}
