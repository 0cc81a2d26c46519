//! The segments of an open store: appends to the newest one, and keeps track of what each one holds.

use super::failure::FailureRecorder;
use super::frame::{Frame, Origin, Suffix};
use super::watermark::Watermark;
use crate::{EngineId, Write};
use bytes::Bytes;
use redb::StorageBackend;
use serde::{Deserialize, Serialize};
use std::io;

/// Size in bytes of each write of zeros. For a larger write Linux caches a larger folio, which every later append would
/// mark as dirty in full.
const PAGE: u64 = 4096;
/// Maximum number of bytes that one step preallocates.
const PREALLOCATION_BYTES: u64 = 256 << 10;
/// Maximum size of the records that wait in memory for a sync.
const STAGED_BYTES_MAX: usize = 1 << 20;

/// Which segments belong to the store, and how many bytes of each are known to be synced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The number of the oldest one; the others follow without a gap.
    pub(super) first: u64,
    /// The synced length of each segment in bytes, oldest first. Never empty.
    pub(super) lengths: Vec<u64>,
}

impl Manifest {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("serializing to a Vec cannot fail")
    }

    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        let manifest: Self = postcard::from_bytes_exact(payload).ok()?;
        // Limit `first`, so that segment numbers cannot overflow while the store runs.
        (!manifest.lengths.is_empty() && manifest.first < u64::MAX / 2).then_some(manifest)
    }

    /// Encodes the row with the reserved length of the last segment's file. The row repeats the manifest, so that it is
    /// void once an earlier release, which shortens that file, has written a new manifest.
    pub(super) fn encode_reserved(&self, length: u64) -> Vec<u8> {
        [&self.encode()[..], &length.to_le_bytes()].concat()
    }

    pub(super) fn decode_reserved(&self, row: &[u8]) -> Option<u64> {
        row.strip_prefix(&self.encode()[..])?.try_into().ok().map(u64::from_le_bytes)
    }
}

/// What one segment holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extent {
    pub(super) length: u64,
    /// The index after the segment's last record that a later segment has not replaced.
    end: u64,
}

/// What all segments hold.
#[derive(Debug)]
pub(super) struct Extents {
    /// The number of the oldest segment.
    first: u64,
    sealed: Vec<Extent>,
    pub(super) active: Extent,
    /// The records in the database from this index on have been replaced.
    pub(super) replaced_from: u64,
}

impl Extents {
    pub(super) fn new(first: u64) -> Self {
        Self { first, sealed: Vec::new(), active: Extent::default(), replaced_from: u64::MAX }
    }

    /// The number of the active segment.
    pub(super) const fn last(&self) -> u64 {
        self.first + self.sealed.len() as u64
    }

    /// Records that `suffix` was written to the active segment.
    pub(super) fn add(&mut self, suffix: &Suffix) {
        self.replaced_from = self.replaced_from.min(suffix.from);
        for extent in &mut self.sealed {
            extent.end = extent.end.min(suffix.from);
        }
        self.active.end = suffix.end();
    }

    /// Closes the active segment, and starts an empty one.
    pub(super) fn seal(&mut self) {
        self.sealed.push(std::mem::take(&mut self.active));
    }

    /// Gives up the oldest segments that hold no record from this index on, and returns their numbers.
    pub(super) fn release(&mut self, before: u64) -> std::ops::Range<u64> {
        let count = self.sealed.iter().take_while(|extent| extent.end <= before).count();
        self.sealed.drain(..count);
        self.first += count as u64;
        self.first - count as u64..self.first
    }

    pub(super) fn manifest(&self) -> Manifest {
        let lengths = self.sealed.iter().chain([&self.active]).map(|extent| extent.length).collect();
        Manifest { first: self.first, lengths }
    }
}

/// The segments of an open store, with the frame that will be appended next.
pub(super) struct Segments {
    engine: EngineId,
    failures: FailureRecorder,
    pub(super) extents: Extents,
    /// The active segment.
    file: Box<dyn StorageBackend>,
    /// The offset up to which the file is preallocated with zeros.
    allocated: u64,
    /// The file is durably at least this long; 0 until [`Self::reserve`] has succeeded.
    pub(super) reserved: u64,
    /// Size of the last frame.
    last_bytes: u64,
    /// The frame that the next sync writes. It is not written earlier, so that only one frame is ever unsynced.
    staged: Frame,
    staged_bytes: usize,
    /// The newest vote, if it is not the one in the database.
    pub(super) vote: Option<Bytes>,
    /// Something was written or staged since the last checkpoint.
    pub(super) changed: bool,
}

impl Segments {
    /// Continues in `file`, the active segment, which must have only zeros after its last frame.
    pub(super) fn new(
        engine: EngineId,
        failures: FailureRecorder,
        extents: Extents,
        file: Box<dyn StorageBackend>,
    ) -> Self {
        Self {
            engine,
            failures,
            allocated: extents.active.length,
            extents,
            file,
            reserved: 0,
            last_bytes: 0,
            staged: Frame::default(),
            staged_bytes: 0,
            vote: None,
            changed: false,
        }
    }

    /// Adds what the write does to the log and the vote to the next frame.
    pub(super) fn stage(&mut self, write: &Write) {
        match write {
            Write::Append(records) => {
                let Some((from, _)) = records.first() else { return };
                self.staged_bytes += records.iter().map(|(_, record)| record.len()).sum::<usize>();
                self.stage_suffix(*from, records.iter().map(|(_, record)| record.clone()).collect());
            }
            Write::Truncate(from) => self.stage_suffix(*from, Vec::new()),
            Write::Install(_) => self.stage_suffix(0, Vec::new()),
            Write::Vote { record, .. } => {
                self.staged.vote = Some(record.clone());
                self.vote = Some(record.clone());
            }
            Write::Compact(_)
            | Write::Forget(_)
            | Write::Promise(_)
            | Write::Cluster(_)
            | Write::UseSegments
            | Write::Integrity(_) => return,
        }
        self.changed = true;
    }

    fn stage_suffix(&mut self, from: u64, records: Vec<Bytes>) {
        self.staged_bytes += size_of::<Suffix>();
        self.staged.suffixes.push(Suffix { from, records });
    }

    pub(super) const fn is_overfull(&self) -> bool {
        self.staged_bytes > STAGED_BYTES_MAX
    }

    /// Makes what is staged durable, with one write and one sync. A frame never spans segments: the file grows if
    /// necessary.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let frame = std::mem::take(&mut self.staged);
        self.staged_bytes = 0;
        if frame.vote.is_none() && frame.suffixes.is_empty() {
            return Ok(());
        }

        let origin = Origin { engine: self.engine, segment: self.extents.last() };
        let offset = self.extents.active.length;
        let bytes = origin.add_header(offset, &frame.encode()).ok_or(io::ErrorKind::FileTooLarge)?;
        if let Err(error) = self.failures.record("write", self.file.write(offset, &bytes)) {
            // Erase the partial frame, which would look like damage after a reboot. The zeros fit as far as it did.
            let _ = self.file.write(offset, &vec![0; bytes.len()]);
            return Err(error);
        }
        self.failures.record("sync", self.file.sync_data())?;

        for suffix in &frame.suffixes {
            self.extents.add(suffix);
        }
        self.last_bytes = bytes.len() as u64;
        self.extents.active.length += self.last_bytes;
        self.allocated = self.allocated.max(self.extents.active.length);
        Ok(())
    }

    /// As [`Self::flush`], before a checkpoint, which stores the vote instead. Returns whether a frame was written.
    pub(super) fn flush_provisionally(&mut self) -> io::Result<bool> {
        let has_frame = !self.staged.suffixes.is_empty();
        self.staged.provisional = true;
        self.staged.vote = None;
        self.flush()?;
        Ok(has_frame)
    }

    pub(super) const fn watermark(&self) -> Watermark {
        let end = self.extents.active.length;
        Watermark { segment: self.extents.last(), start: end.saturating_sub(self.last_bytes), end }
    }

    /// Seals the active segment, and makes the empty `file` the active one.
    pub(super) fn continue_in(&mut self, file: Box<dyn StorageBackend>) {
        self.extents.seal();
        self.file = file;
        self.allocated = 0;
        self.reserved = 0;
    }

    /// Gives the file its full length, without allocating it. No power failure shortens it after that, so a shorter one
    /// is damaged. Returns whether a checkpoint has to record that.
    pub(super) fn reserve(&mut self, segment_bytes: u64) -> io::Result<bool> {
        if self.reserved > 0 {
            return Ok(false);
        }
        let grown = self.file.set_len(segment_bytes.max(self.allocated));
        if self.failures.record_unless_exhausted("grow", grown)?.is_none() {
            return Ok(false);
        }
        self.failures.record("sync", self.file.sync_data())?;
        self.reserved = segment_bytes;
        Ok(true)
    }

    /// Writes zeros ahead of the frames, so that the sync of a frame has no metadata to write. On a full disk, frames
    /// use the remaining space.
    pub(super) fn preallocate(&mut self, segment_bytes: u64) -> io::Result<()> {
        let step = PREALLOCATION_BYTES.min(segment_bytes / 2);
        let length = self.extents.active.length;
        let margin = step / 4;
        // Skip this if enough is preallocated, or for large batches: writing their space twice would gain little.
        if self.allocated >= segment_bytes.min(length + margin) || self.last_bytes > margin {
            return Ok(());
        }
        let goal = segment_bytes.min(self.allocated + step);
        while self.allocated < goal {
            let count = PAGE - self.allocated % PAGE;
            let written = self.file.write(self.allocated, &[0; PAGE as usize][..count as usize]);
            if self.failures.record_unless_exhausted("write", written)?.is_none() {
                return Ok(());
            }
            self.allocated += count;
        }
        self.failures.record("sync", self.file.sync_data())
    }
}
