//! Opening the segments of a store: verifies every frame, applies them to what the database holds, and cuts off a torn
//! write.

use super::directory::{WATERMARK, segment_name};
use super::frame::{self, Content, HEADER_BYTES, Origin};
use super::open::{DisplayPath, OpenError, io_error};
use super::segments::{Extents, Manifest, Segments};
use super::watermark::{Coverage, Watermark};
use super::{Integrity, LogStore, row};
use bytes::Bytes;
use redb::StorageBackend;
use std::io;
use std::path::PathBuf;

/// One verified segment.
struct Segment {
    file: Box<dyn StorageBackend>,
    bytes: Vec<u8>,
    content: Content,
}

/// The result of verifying and replaying the segments, before any file is repaired.
pub(super) struct Replayed {
    extents: Extents,
    file: Box<dyn StorageBackend>,
    /// The last frame with its offset, if it follows the checkpoint.
    tail: Option<(u64, Vec<u8>)>,
    /// Size in bytes of the incomplete write that follows the last frame.
    discarded: usize,
    /// Whether the discarded write is a whole provisional frame, or a frame with a sector that was never written.
    is_interrupted: bool,
    /// The length in bytes of the last segment's file.
    file_length: u64,
    /// The minimum length of that file, as the last checkpoint recorded it.
    reserved: u64,
    /// The last vote after the checkpoint.
    pub(super) vote: Option<Bytes>,
    /// Segments that the manifest does not name.
    leftovers: Vec<u64>,
}

impl LogStore {
    /// Applies all segments to `log`, which holds the records of the database.
    pub(super) fn replay(&self, log: &mut Vec<(u64, Bytes)>) -> Result<Replayed, OpenError> {
        let manifest = self.meta(row::MANIFEST)?.and_then(|payload| Manifest::decode(&payload));
        let manifest = manifest.ok_or_else(|| self.checksum_error("the list of segments"))?;
        let reserved = self.meta(row::RESERVED)?.and_then(|row| manifest.decode_reserved(&row)).unwrap_or(0);
        let Manifest { first, mut lengths } = manifest;
        let synced = lengths.pop().unwrap_or_default();

        let mut extents = Extents::new(first);
        for length in lengths {
            let Segment { content, .. } = self.segment(extents.last(), length)?;
            if content.length as u64 != length {
                return Err(self.segment_damaged(extents.last(), OUTDATED.to_owned()));
            }
            apply(content, &mut extents, log);
            extents.seal();
        }

        let Segment { file, bytes, content } = self.segment(extents.last(), synced)?;
        let mut recent = content.frames.iter().rev().take_while(|(offset, _)| *offset as u64 >= synced).peekable();
        let tail = recent.peek().map(|(offset, _)| (*offset as u64, bytes[*offset..content.length].to_vec()));
        let vote = recent.find_map(|(_, frame)| frame.vote.clone());
        let discarded = bytes[content.length..].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let origin = Origin { engine: self.engine, segment: extents.last() };
        let is_interrupted = (1..=content.provisional_bytes).contains(&discarded)
            || origin.lacks_sector(&bytes, content.length, reserved);

        apply(content, &mut extents, log);
        let leftovers = self.leftovers(first, extents.last())?;
        let file_length = bytes.len() as u64;
        Ok(Replayed { extents, file, tail, discarded, is_interrupted, file_length, reserved, vote, leftovers })
    }

    /// Judges the log's integrity from the end of the last segment, by the table in `mod.rs`. `has_peers`: whether
    /// other servers can replace what is missing.
    pub(super) fn check_tail(&self, replayed: &Replayed, has_peers: bool) -> Result<Integrity, OpenError> {
        let &Replayed { discarded, is_interrupted, file_length, reserved, .. } = replayed;
        let number = replayed.extents.last();
        let valid = replayed.extents.active.length;
        // No frame follows zeros, so a truncation after them has lost no frame.
        let ends_in_zeros = discarded == 0 && file_length >= valid + HEADER_BYTES as u64;
        // A watermark that covers only the invalid frame means a torn write, as a lagging watermark would.
        let is_ahead =
            |mark: &Watermark| (mark.segment, if discarded > 0 { mark.start } else { mark.end }) > (number, valid);
        let rules_out_loss = |(mark, coverage): (Watermark, Coverage)| match coverage {
            Coverage::AllFrames => (mark.segment, mark.end) == (number, valid),
            Coverage::ProvisionalFrames => is_interrupted && (mark.segment, mark.end) <= (number, valid),
            Coverage::Uncertain => false,
        };

        let watermark = self.watermark();
        let what = if file_length < reserved && !ends_in_zeros {
            format!("it was cut from {reserved} to {file_length} bytes")
        } else if watermark.as_ref().is_some_and(|(mark, _)| is_ahead(mark)) {
            format!(
                "it is valid up to byte {valid}, but by the file watermark more was synced; removing that file accepts the loss"
            )
        } else if discarded == 0 || watermark.is_some_and(rules_out_loss) {
            return Ok(Integrity::Intact);
        } else {
            return Ok(Integrity::Torn);
        };
        if has_peers { Ok(Integrity::Shortened) } else { Err(self.segment_damaged(number, what)) }
    }

    /// Fails if this format 1 database has its own frames beside it: it is then a copy from before the migration.
    pub(super) fn refuse_later_segments(&self) -> Result<(), OpenError> {
        if !self.options.migrate {
            return Ok(());
        }
        for number in self.options.directory.list().map_err(|cause| io_error(self.path(), cause))? {
            let bytes = self.options.directory.open(number).and_then(|file| read(&*file));
            let bytes = bytes.map_err(|cause| io_error(&self.segment_path(number), cause))?;
            if frame::next_valid(&bytes, Origin { engine: self.engine, segment: number }, 0).is_some() {
                return Err(OpenError::Outdated { path: DisplayPath(self.path().to_owned()) });
            }
        }
        Ok(())
    }

    /// Frees this segment number: removes the file if it holds only zeros, and otherwise renames it to `*.orphaned`.
    pub(super) fn remove_or_orphan(&self, number: u64) -> io::Result<()> {
        let directory = &self.options.directory;
        let is_blank = read(&*directory.open(number)?)?.iter().all(|byte| *byte == 0);
        if is_blank { directory.remove(number) } else { directory.orphan(number) }
    }

    /// Makes exactly what was replayed durable, and continues from there.
    pub(super) fn resume(&mut self, replayed: Replayed) -> Result<(), OpenError> {
        let Replayed { extents, file, tail, discarded, file_length, reserved, vote, leftovers, .. } = replayed;
        let repair = || -> io::Result<()> {
            // The rest of a torn frame must not end up between later ones.
            file.write(extents.active.length, &vec![0; discarded])?;
            // After a failed sync the kernel may show a frame that it will never write.
            if let Some((offset, frame)) = &tail {
                file.write(*offset, frame)?;
            }
            Ok(file.sync_data()?)
        };
        repair().map_err(|cause| io_error(&self.segment_path(extents.last()), cause))?;

        for number in leftovers {
            let is_covered = number < extents.last();
            let removed =
                if is_covered { self.options.directory.remove(number) } else { self.remove_or_orphan(number) };
            let removed = self.failures().record_unless_exhausted("remove", removed);
            removed.map_err(|cause| io_error(&self.segment_path(number), cause))?;
        }

        let mut segments = Segments::new(self.engine, self.failures().clone(), extents, file);
        segments.vote = vote;
        segments.changed = tail.is_some();
        segments.reserved = if file_length < reserved { 0 } else { reserved };
        self.segments = Some(segments);
        self.discarded = discarded;

        // Cover the last frame with the watermark: it can be acknowledged from now on, even if it was not before.
        let written = self.write_watermark().and_then(|()| self.sync_watermark());
        self.has_failed = written.is_err();
        written.map_err(|cause| io_error(&self.path().with_file_name(WATERMARK), cause))
    }

    fn segment(&self, number: u64, synced: u64) -> Result<Segment, OpenError> {
        let opened = self.options.directory.open(number).and_then(|file| Ok((read(&*file)?, file)));
        let (bytes, file) = opened.map_err(|cause| match cause.kind() {
            io::ErrorKind::NotFound => self.segment_damaged(number, "the file is missing".to_owned()),
            _ => io_error(&self.segment_path(number), cause),
        })?;
        let content = frame::scan(&bytes, Origin { engine: self.engine, segment: number }, synced);
        let content = content.map_err(|damage| self.segment_damaged(number, damage.to_string()))?;
        Ok(Segment { file, bytes, content })
    }

    /// Segments that were about to be removed or used when the process ended.
    fn leftovers(&self, first: u64, last: u64) -> Result<Vec<u64>, OpenError> {
        let mut numbers = self.options.directory.list().map_err(|cause| io_error(self.path(), cause))?;
        numbers.retain(|number| !(first..=last).contains(number));
        for number in numbers.iter().filter(|number| **number > last) {
            if self.segment(*number, 0)?.content.length > 0 {
                return Err(self.segment_damaged(*number, OUTDATED.to_owned()));
            }
        }
        Ok(numbers)
    }

    fn segment_path(&self, number: u64) -> PathBuf {
        self.path().with_file_name(segment_name(number))
    }

    fn segment_damaged(&self, number: u64, what: String) -> OpenError {
        OpenError::Segment { path: DisplayPath(self.segment_path(number)), what }
    }
}

const OUTDATED: &str = "it is newer than the list of segments";

fn read(file: &dyn StorageBackend) -> io::Result<Vec<u8>> {
    let length = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(length)?;
    bytes.resize(length, 0);
    file.read(0, &mut bytes)?;
    Ok(bytes)
}

fn apply(content: Content, extents: &mut Extents, log: &mut Vec<(u64, Bytes)>) {
    extents.active.length = content.length as u64;
    for suffix in content.frames.into_iter().flat_map(|(_, frame)| frame.suffixes) {
        extents.add(&suffix);
        suffix.apply(log);
    }
}
