//! Keeps the database and the segments consistent with each other.
//!
//! A checkpoint is a two-phase transaction that stores the [`Manifest`](super::segments::Manifest) and the vote. It
//! is the commit point of everything that involves both: a guarded batch, the migration, a new segment and the removal
//! of old ones. A file is created before the checkpoint that names it, and removed after the one that no longer does.

use super::open::SEGMENTED_FORMAT;
use super::segments::{Extents, Segments};
use super::{LogStore, LogTable, MetaTable, States, is_guarded, put, row};
use crate::Write;
use redb::StorageBackend;
use std::io;

impl LogStore {
    /// Writes a batch to a store of format 2.
    pub(super) fn write_segmented(&mut self, batch: &[Write], states: &States, sync: bool) -> Result<(), redb::Error> {
        let Some(segments) = &mut self.segments else { return Ok(()) };
        for write in batch {
            segments.stage(write);
        }
        if batch.iter().any(is_guarded) {
            return self.checkpoint(batch, states);
        }
        // A snapshot must not become durable before the writes that precede it.
        if sync || segments.is_overfull() || batch.iter().any(|write| matches!(write, Write::Compact(_))) {
            segments.flush()?;
            self.write_watermark()?;
        }
        Ok(())
    }

    /// Commits what is staged, together with the part of `batch` that belongs in the database.
    fn checkpoint(&mut self, batch: &[Write], states: &States) -> Result<(), redb::Error> {
        let has_frame = self.segments.as_mut().map_or(Ok(false), Segments::flush_provisionally)?;
        self.commit_to_database(batch, states, true)?;
        self.write_watermark()?;
        if has_frame {
            self.sync_watermark()?;
        }
        if let Some(segments) = &mut self.segments {
            segments.vote = None;
            segments.changed = false;
        }
        Ok(())
    }

    /// Prepares the space for the next batches, so that none of them waits for it.
    pub(super) fn prepare_segment(&mut self) -> Result<(), redb::Error> {
        let segment_bytes = self.options.segment_bytes;
        let is_new = match &self.segments {
            None if std::mem::take(&mut self.migration_is_due) => self.migrate()?,
            Some(segments) if segments.extents.active.length >= segment_bytes => self.roll(segments.extents.last())?,
            _ => false,
        };
        let has_grown = self.segments.as_mut().map_or(Ok(false), |segments| segments.reserve(segment_bytes))?;
        if is_new || has_grown {
            self.checkpoint(&[], &States::new())?;
        }
        if let Some(segments) = &mut self.segments {
            segments.preallocate(segment_bytes)?;
        }
        Ok(())
    }

    /// Tries to start format 2. Existing records stay in the database until a compaction sweeps them.
    fn migrate(&mut self) -> io::Result<bool> {
        // Clear away segments that were left by an interrupted migration, or by a store that was moved away.
        let leftovers = self.options.directory.list();
        let cleared =
            leftovers.and_then(|numbers| numbers.into_iter().try_for_each(|number| self.remove_or_orphan(number)));
        if self.failures().record_unless_exhausted("remove", cleared)?.is_none() {
            return Ok(false);
        }
        let Some(file) = self.create(1)? else { return Ok(false) };
        self.segments = Some(Segments::new(self.engine, self.failures().clone(), Extents::new(1), file));
        Ok(true)
    }

    fn roll(&mut self, last: u64) -> io::Result<bool> {
        let Some(file) = self.create(last + 1)? else { return Ok(false) };
        let Some(segments) = &mut self.segments else { return Ok(false) };
        // Flush into the old segment: the new one must get no frame before the manifest names it.
        segments.flush()?;
        segments.continue_in(file);
        Ok(true)
    }

    /// Removes the segments that hold no record from this index on.
    pub(super) fn sweep_segments(&mut self, before: u64) -> Result<(), redb::Error> {
        let released = self.segments.as_mut().map_or(0..0, |segments| segments.extents.release(before));
        if !released.is_empty() {
            self.checkpoint(&[], &States::new())?;
            for number in released {
                // A full copy-on-write file system can refuse this. The next start tries again.
                self.failures().record_unless_exhausted("remove", self.options.directory.remove(number))?;
            }
        }
        Ok(())
    }

    /// Creates a segment. `None` if there is no disk space or no free file descriptor.
    fn create(&self, number: u64) -> io::Result<Option<Box<dyn StorageBackend>>> {
        self.failures().record_unless_exhausted("create", self.options.directory.create(number))
    }
}

/// Writes the rows of a checkpoint: the format, the manifest, the reserved length and the vote.
pub(super) fn record(segments: &Segments, meta: &mut MetaTable<'_>, log: &mut LogTable<'_>) -> Result<(), redb::Error> {
    put(meta, row::FORMAT, &[SEGMENTED_FORMAT])?;
    let manifest = segments.extents.manifest();
    put(meta, row::MANIFEST, &manifest.encode())?;
    put(meta, row::RESERVED, &manifest.encode_reserved(segments.reserved))?;
    if let Some(vote) = &segments.vote {
        put(meta, row::VOTE, vote)?;
    }
    // Delete the database's records that a segment has replaced, or they would reappear when that segment is removed.
    log.retain_in(segments.extents.replaced_from.., |_, _| false)?;
    Ok(())
}

impl Drop for LogStore {
    /// Writes a final checkpoint, so that later damage cannot be mistaken for a torn write.
    fn drop(&mut self) {
        let changed = self.segments.as_ref().is_some_and(|segments| segments.changed || segments.reserved > 0);
        if changed && !self.has_failed && !std::thread::panicking() {
            // Drop the reserved length: the manifest is exact now, and an earlier release would shorten the file.
            if let Some(segments) = &mut self.segments {
                segments.reserved = 0;
            }
            // If the checkpoint fails, the store is left as after a kill.
            let _ = self.checkpoint(&[], &States::new());
        }
    }
}
