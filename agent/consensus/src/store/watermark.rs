//! The watermark: the position of the last synced frame, in a file of its own. It reveals losses that leave no trace in
//! the segment, such as zeros in place of frames. It also shows that an incomplete frame was never acknowledged.
//!
//! It is written before a frame is acknowledged, but synced only after a provisional one. So it costs little and never
//! leads, and lags only after a power loss.

use super::{LogStore, record};
use serde::{Deserialize, Serialize};
use std::io;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Watermark {
    #[serde(with = "postcard::fixint::le")]
    pub(super) segment: u64,
    /// The offsets at which the frame begins (`start`) and ends (`end`).
    #[serde(with = "postcard::fixint::le")]
    pub(super) start: u64,
    #[serde(with = "postcard::fixint::le")]
    pub(super) end: u64,
}

/// Which acknowledged frames a stored watermark is certain to cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// No frame is certain to be covered: the watermark has format 1, whose writers skipped it at times.
    Uncertain,
    /// The watermark is from another boot, or from an unknown one. It is synced only after provisional frames.
    ProvisionalFrames,
    AllFrames,
}

/// Format 2 appends this number and the boot's ID to format 1, whose readers ignore both.
const FORMAT: u8 = 2;

impl LogStore {
    /// Reads the stored watermark. `None` if it is missing, damaged, or of another store.
    pub(super) fn watermark(&self) -> Option<(Watermark, Coverage)> {
        let directory = &self.options.directory;
        let stored_bytes = directory.read_watermark().ok()?;
        let payload = record::verify(&self.engine.0.to_le_bytes(), &stored_bytes)?;
        let (watermark, rest) = postcard::take_from_bytes(payload).ok()?;
        let coverage = match postcard::from_bytes::<(u8, &str)>(rest) {
            Ok((FORMAT, boot)) if !boot.is_empty() && boot == directory.boot_id() => Coverage::AllFrames,
            Ok((FORMAT, _)) => Coverage::ProvisionalFrames,
            _ => Coverage::Uncertain,
        };
        Some((watermark, coverage))
    }

    /// Writes the watermark. On failure the last frame must not be acknowledged: the old watermark says it never was.
    pub(super) fn write_watermark(&self) -> io::Result<()> {
        let Some(segments) = &self.segments else { return Ok(()) };
        let directory = &self.options.directory;
        let payload = postcard::to_vec(&(segments.watermark(), FORMAT, directory.boot_id()));
        let payload = payload.expect("serializing to a Vec cannot fail");
        let content = record::with_checksum(&self.engine.0.to_le_bytes(), &payload);
        self.failures().record("write", directory.write_watermark(&content))
    }

    pub(super) fn sync_watermark(&self) -> io::Result<()> {
        self.failures().record("sync", self.options.directory.sync_watermark())
    }
}
