//! Where a log store keeps its segments: files in production, a simulated disk in tests.

use redb::StorageBackend;
use std::io;

/// Size in bytes from which a segment is followed by the next one.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// The storage for a store's numbered segment files and its watermark. Only one store uses a directory at a time.
pub trait Directory: Send {
    /// The numbers of all segments, in any order.
    fn list(&self) -> io::Result<Vec<u64>>;

    /// # Errors
    /// The system's error; [`io::ErrorKind::NotFound`] if there is no such segment.
    fn open(&self, number: u64) -> io::Result<Box<dyn StorageBackend>>;

    /// Creates an empty segment in the place of any with that number. On return it survives a power failure.
    ///
    /// # Errors
    /// The system's error. The segment may exist.
    fn create(&self, number: u64) -> io::Result<Box<dyn StorageBackend>>;

    /// Removes a segment. A power failure may undo the removal.
    fn remove(&self, number: u64) -> io::Result<()>;

    fn read_watermark(&self) -> io::Result<Vec<u8>>;

    /// Overwrites the watermark, a small file beside the segments, without a sync.
    fn write_watermark(&self, content: &[u8]) -> io::Result<()>;

    /// Syncs the watermark file.
    fn sync_watermark(&self) -> io::Result<()>;

    /// An ID of the machine's current boot: it changes whenever unsynced writes may have been lost. Empty if unknown.
    fn boot_id(&self) -> &str;

    /// Takes a segment out of the list, and keeps its content for the operator.
    fn orphan(&self, number: u64) -> io::Result<()>;
}

/// How a store uses segments.
pub struct SegmentOptions {
    pub directory: Box<dyn Directory>,
    /// The size in bytes from which a segment is followed by the next one. See [`SEGMENT_BYTES`].
    pub segment_bytes: u64,
    /// Whether a store of format 1 follows [`Write::UseSegments`](crate::Write::UseSegments).
    pub migrate: bool,
}

/// The file name of the watermark.
pub(crate) const WATERMARK: &str = "watermark";

/// The file name of a segment.
pub(crate) fn segment_name(number: u64) -> String {
    format!("{number:010}.segment")
}
