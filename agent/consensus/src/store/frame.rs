//! The content of a segment: one frame for each synced batch, then zeros.
//!
//! ```text
//! format (1) | length of the payload (4) | CRC32C of the length (4) | CRC32C of the payload (4) | payload
//! ```
//!
//! Both checksums also cover the store, the segment and the offset, so a frame is valid only where it was written. A
//! frame is synced before the next one is written: an invalid frame that a valid one follows was not torn, but damaged.

use crate::EngineId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// First byte of every frame.
const FORMAT: u8 = 1;
pub(super) const HEADER_BYTES: usize = 13;
/// The smallest unit that a disk writes whole or not at all.
const SECTOR_BYTES: usize = 512;

/// The segment that a frame belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) engine: EngineId,
    pub(super) segment: u64,
}

impl Origin {
    fn checksum(self, offset: u64, bytes: &[u8]) -> [u8; 4] {
        let place = [self.engine.0, self.segment, offset].map(u64::to_le_bytes);
        crc32c::crc32c_append(crc32c::crc32c(place.as_flattened()), bytes).to_le_bytes()
    }

    /// Returns the payload with a frame header in front; `None` if the payload has 4 GiB or more.
    pub(super) fn add_header(self, offset: u64, payload: &[u8]) -> Option<Vec<u8>> {
        let length = u32::try_from(payload.len()).ok()?.to_le_bytes();
        Some(
            [&[FORMAT][..], &length, &self.checksum(offset, &length), &self.checksum(offset, payload), payload]
                .concat(),
        )
    }

    /// The end of the frame at this offset, if the length in its header is valid.
    fn end_of(self, segment: &[u8], offset: usize) -> Option<usize> {
        let header = segment.get(offset..)?.first_chunk::<HEADER_BYTES>()?;
        let length = header.strip_prefix(&[FORMAT])?.first_chunk::<4>()?;
        let end = (offset + HEADER_BYTES).checked_add(u32::from_le_bytes(*length) as usize)?;
        (header[5..9] == self.checksum(offset as u64, length)).then_some(end)
    }

    /// The payload of the frame at this offset, if there is a valid one.
    fn payload_at(self, segment: &[u8], offset: usize) -> Option<&[u8]> {
        let (header, payload) = segment.get(offset..self.end_of(segment, offset)?)?.split_at(HEADER_BYTES);
        (header[9..] == self.checksum(offset as u64, payload)).then_some(payload)
    }

    /// Whether the invalid frame at this offset has a sector that was never written, as a power loss would leave it.
    /// `reserved`: the length of the file before the write, in bytes.
    pub(super) fn lacks_sector(self, segment: &[u8], offset: usize, reserved: u64) -> bool {
        let is_blank = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        let known_end = self.end_of(segment, offset);
        let end = known_end.unwrap_or(offset + HEADER_BYTES);
        let Some(rest) = segment.get(end..) else {
            // A segment's last frame may grow the file, by whole sectors. Any other length means truncation.
            return (1..=segment.len() as u64).contains(&reserved) && segment.len().is_multiple_of(SECTOR_BYTES);
        };
        // Anything after the frame was written later, so the frame had been synced.
        if known_end.is_some() && !is_blank(rest) {
            return false;
        }
        let mut sectors = (offset - offset % SECTOR_BYTES..end).step_by(SECTOR_BYTES);
        // The first sector may begin with the previous frame.
        sectors.any(|start| is_blank(&segment[start.max(offset)..segment.len().min(start + SECTOR_BYTES)]))
    }
}

/// Records that replace the log from the index `from` on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Suffix {
    pub(super) from: u64,
    pub(super) records: Vec<Bytes>,
}

impl Suffix {
    /// The index after its last record.
    pub(super) const fn end(&self) -> u64 {
        self.from.saturating_add(self.records.len() as u64)
    }

    /// Replaces the end of `log`, which must be sorted by index, with this suffix.
    pub(super) fn apply(self, log: &mut Vec<(u64, Bytes)>) {
        log.truncate(log.partition_point(|(index, _)| *index < self.from));
        log.extend((self.from..self.end()).zip(self.records));
    }
}

/// The log changes and the vote that one sync makes durable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Frame {
    /// The rest of the batch is in the database: the frame applies only if a checkpoint includes it.
    pub(super) provisional: bool,
    pub(super) vote: Option<Bytes>,
    pub(super) suffixes: Vec<Suffix>,
}

impl Frame {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("serializing to a Vec cannot fail")
    }

    fn decode(payload: &[u8]) -> Option<Self> {
        postcard::from_bytes_exact(payload).ok()
    }
}

/// Damage to a segment that a torn write cannot explain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Damage {
    #[error("it is valid up to byte {valid}, but {synced} bytes were synced")]
    Short { valid: usize, synced: u64 },
    #[error("the batch at byte {invalid} is invalid, and a later one is at byte {later}")]
    Middle { invalid: usize, later: usize },
    #[error("the batch at byte {0} does not decode")]
    Undecodable(usize),
}

/// The valid beginning of a segment.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// Each frame with its offset.
    pub(super) frames: Vec<(usize, Frame)>,
    /// Length of the valid frames in bytes. What follows is zeros or a torn write.
    pub(super) length: usize,
    /// Size of the whole provisional frame that follows without its checkpoint; 0 if there is none.
    pub(super) provisional_bytes: usize,
}

/// Reads a segment, of which the last checkpoint includes `synced` bytes.
pub(super) fn scan(segment: &[u8], origin: Origin, synced: u64) -> Result<Content, Damage> {
    let mut content = Content::default();
    while let Some(payload) = origin.payload_at(segment, content.length) {
        let frame = Frame::decode(payload).ok_or(Damage::Undecodable(content.length))?;
        let end = content.length + HEADER_BYTES + payload.len();
        if frame.provisional && end as u64 > synced {
            content.provisional_bytes = end - content.length;
            break;
        }
        content.frames.push((content.length, frame));
        content.length = end;
    }
    let valid = content.length;
    if (valid as u64) < synced {
        return Err(Damage::Short { valid, synced });
    }
    match next_valid(segment, origin, valid + 1) {
        Some(later) => Err(Damage::Middle { invalid: valid, later }),
        None => Ok(content),
    }
}

/// The offset of the first valid frame at or after `from`.
pub(super) fn next_valid(segment: &[u8], origin: Origin, from: usize) -> Option<usize> {
    (from..segment.len()).find(|at| segment[*at] == FORMAT && origin.payload_at(segment, *at).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGIN: Origin = Origin { engine: EngineId(77), segment: 3 };

    fn frame(from: u64, provisional: bool) -> Frame {
        let suffixes = vec![Suffix { from, records: vec!["one".into(), "two".into()] }];
        Frame { provisional, vote: Some("vote".into()), suffixes }
    }

    /// The bytes, and the end of each frame.
    fn segment(frames: &[Frame]) -> (Vec<u8>, Vec<usize>) {
        let mut bytes = Vec::new();
        let mut ends = Vec::new();
        for frame in frames {
            bytes.extend(ORIGIN.add_header(bytes.len() as u64, &frame.encode()).unwrap());
            ends.push(bytes.len());
        }
        bytes.extend([0; 64]);
        (bytes, ends)
    }

    #[test]
    fn only_an_invalid_last_frame_after_the_checkpoint_is_a_torn_write() {
        let (bytes, ends) = segment(&[frame(5, false), frame(7, false), frame(9, false)]);
        for at in 0..ends[2] {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            let length = |synced: usize| scan(&damaged, ORIGIN, synced as u64).map(|content| content.length);
            assert!(matches!(length(ends[2]), Err(Damage::Short { .. })), "byte {at}");
            if at < ends[1] {
                assert!(matches!(length(0), Err(Damage::Middle { .. })), "byte {at}");
            } else {
                assert_eq!(length(0), Ok(ends[1]), "byte {at}");
            }
        }
    }

    #[test]
    fn any_unwritten_sector_is_told_from_a_flipped_bit_and_a_cut() {
        for offset in [0, 100, 505] {
            let frame = ORIGIN.add_header(offset as u64, &[7; 1600]).unwrap();
            let end = offset + frame.len();
            let whole = [vec![7; offset], frame, vec![0; 1024]].concat();
            for start in (0..end).step_by(SECTOR_BYTES) {
                let mut torn = whole.clone();
                torn[start.max(offset)..start + SECTOR_BYTES].fill(0);
                assert!(ORIGIN.lacks_sector(&torn, offset, 4096), "byte {start} of the frame at {offset}");
                torn[end] = FORMAT;
                assert_eq!(ORIGIN.lacks_sector(&torn, offset, 4096), start < offset + HEADER_BYTES);
            }
            assert!(ORIGIN.lacks_sector(&whole[..1024], offset, 1024), "the file has not grown");
            assert!(ORIGIN.lacks_sector(&whole[..1536], offset, 1024), "it has grown by one sector");
            assert!(!ORIGIN.lacks_sector(&whole[..1537], offset, 1024));
            assert!(!ORIGIN.lacks_sector(&whole[..1536], offset, 0), "its former length is unknown");
            for at in offset..end {
                let mut damaged = whole.clone();
                damaged[at] ^= 1;
                assert!(!ORIGIN.lacks_sector(&damaged, offset, 4096), "byte {at} of the frame at {offset}");
                assert!(!ORIGIN.lacks_sector(&whole[..at], offset, 4096), "cut at {at}");
            }
        }
    }

    #[test]
    fn a_frame_is_valid_only_where_it_was_written() {
        let (bytes, ends) = segment(&[frame(5, false), frame(7, false)]);
        assert_eq!(scan(&bytes, ORIGIN, 0).unwrap().frames, [(0, frame(5, false)), (ends[0], frame(7, false))]);
        assert_eq!(scan(&bytes, Origin { segment: 4, ..ORIGIN }, 0), Ok(Content::default()));
        assert_eq!(scan(&bytes, Origin { engine: EngineId(78), ..ORIGIN }, 0), Ok(Content::default()));
        assert_eq!(scan(&bytes[ends[0]..], ORIGIN, 0), Ok(Content::default()));
    }

    #[test]
    fn a_provisional_frame_needs_its_checkpoint() {
        let (bytes, ends) = segment(&[frame(5, false), frame(7, true), frame(9, false)]);
        assert_eq!(scan(&bytes[..ends[1]], ORIGIN, 0).unwrap().length, ends[0]);
        assert_eq!(scan(&bytes, ORIGIN, ends[1] as u64).unwrap().length, ends[2]);
        assert_eq!(scan(&bytes, ORIGIN, 0), Err(Damage::Middle { invalid: ends[0], later: ends[1] }));
    }
}
