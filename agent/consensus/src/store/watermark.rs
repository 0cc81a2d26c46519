//! A note of the last synced frame, outside its segment. It shows a loss that leaves no trace there: zeros in the place
//! of frames, or an older copy of the file. It is never synced itself, so it costs little, and may lag but never leads.

use super::{LogStore, record};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Watermark {
    #[serde(with = "postcard::fixint::le")]
    pub(super) segment: u64,
    /// The offsets at which the frame begins and ends.
    #[serde(with = "postcard::fixint::le")]
    pub(super) start: u64,
    #[serde(with = "postcard::fixint::le")]
    pub(super) end: u64,
}

impl LogStore {
    /// `None` if it is missing, damaged, or of another store.
    pub(super) fn watermark(&self) -> Option<Watermark> {
        let stored_bytes = self.options.directory.read_watermark().ok()?;
        postcard::from_bytes(record::verify(&self.engine.0.to_le_bytes(), &stored_bytes)?).ok()
    }

    pub(super) fn update_watermark(&self) {
        let Some(segments) = &self.segments else { return };
        let payload = postcard::to_allocvec(&segments.watermark()).expect("serializing to a Vec cannot fail");
        // A failure only leaves it behind.
        let _ = self.options.directory.write_watermark(&record::with_checksum(&self.engine.0.to_le_bytes(), &payload));
    }
}
