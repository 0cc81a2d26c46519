//! A store as bytes: on disk, and on the way to a server that lags.
//!
//! ```text
//! magic (8) | format u32 | frame*
//! frame   = length u32 | CRC32C of the payload u32 | CRC32C of the eight bytes before u32 | payload
//! payload = kind u8 | postcard: the header, or rows one after the other, or the trailer
//! header  = log position and scope | fields of format 1 | next key number | autopilot | fields of later formats
//! trailer = row counts of format 1 | CRC32C of every byte before its frame | row counts of later formats
//! ```
//! Numbers are little-endian. Frames come in the order of [`Kind::all`], fields and counts in that of [`TABLES`].
//! Encoding is lazy, a frame at a time, over a clone of the store, so it may run while the store moves on.
//!
//! Each format adds tables to the one before. A store is written in the oldest format that has all the tables it uses,
//! so that older releases can read it.

use super::rows::{encode, next};
use super::table::{Field, Table};
use super::tables::TABLES;
use super::{Damaged, Store};
use std::ops::RangeInclusive;

pub(super) const MAGIC: [u8; 8] = *b"lictorSN";
/// The newest format that this release reads.
pub(super) const FORMAT: u32 = TABLES[TABLES.len() - 1].format;
pub(super) const PROLOGUE_LEN: usize = MAGIC.len() + size_of::<u32>();
pub(super) const FRAME_HEAD_LEN: usize = 3 * size_of::<u32>();

/// Maximum index that is accepted: no log reaches so far, and sums of smaller indexes do not overflow.
pub(super) const INDEX_MAX: u64 = 1 << 62;

/// What a frame holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Header,
    /// Rows of the table at this position in [`TABLES`].
    Table(usize),
    /// The progress of an unfinished restore.
    Staging,
    /// A payload that this restore has staged.
    Staged,
    Trailer,
}

impl Kind {
    pub(super) const COUNT: usize = TABLES.len() + 4;

    /// Every kind, in snapshot order.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let tables = (0..TABLES.len()).map(Self::Table);
        std::iter::once(Self::Header).chain(tables).chain([Self::Staging, Self::Staged, Self::Trailer])
    }

    /// The kind with this number, and its place in the order.
    pub(super) fn of(number: u8) -> Option<(usize, Self)> {
        Self::all().enumerate().find(|(_, kind)| kind.number() == number)
    }

    /// The first byte of a payload. It never changes.
    const fn number(self) -> u8 {
        match self {
            Self::Header => 0,
            Self::Table(table) => TABLES[table].number,
            Self::Staging => 12,
            Self::Staged => 13,
            Self::Trailer => 14,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Header => "Header",
            Self::Table(table) => TABLES[table].name,
            Self::Staging => "Restore",
            Self::Staged => "RestoreStaged",
            Self::Trailer => "Trailer",
        }
    }
}

impl Store {
    /// The store as bytes, lazily, in pieces of about 64 KiB (a larger row makes a larger piece).
    pub fn chunks(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let mut prologue = MAGIC.to_vec();
        prologue.extend(self.format().to_le_bytes());
        let staging = self.staging.iter().map(|staging| encode(vec![Kind::Staging.number()], &staging.progress()));
        let staged = self.staging.clone().into_iter().flat_map(|staging| {
            staging.tables().map(|payload| [&[Kind::Staged.number()], payload.as_slice()].concat())
        });
        let payloads = self.tables().chain(staging.collect::<Vec<_>>()).chain(staged);
        let mut chunks = std::iter::once(prologue).chain(payloads.map(|payload| frame(&payload)));
        let mut checksum = 0;
        let mut store = Some(self.clone());
        std::iter::from_fn(move || {
            let chunk = chunks.next().or_else(|| Some(frame(&store.take()?.encode_trailer(checksum))))?;
            checksum = crc32c::crc32c_append(checksum, &chunk);
            Some(chunk)
        })
    }

    /// The payloads of the header and of the tables, as [`RestoreCommand::Stage`](crate::RestoreCommand::Stage) takes them.
    pub fn tables(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let used = TABLES.iter().filter(|table| (table.len)(self) > 0);
        let payloads = used.map(|table| {
            let mut fill = (table.encode)(self);
            std::iter::from_fn(move || fill(vec![table.number]))
        });
        std::iter::once(self.encode_header()).chain(payloads.collect::<Vec<_>>().into_iter().flatten())
    }

    /// A hash of everything in the store: FNV-1a over its encoded bytes. Servers that applied the same log agree on it.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let bytes = self.chunks().flatten();
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
    }

    /// The oldest format that holds everything in this store.
    fn format(&self) -> u32 {
        TABLES.iter().rfind(|table| table.is_used(self)).map_or(1, |table| table.format)
    }

    fn encode_header(&self) -> Vec<u8> {
        let append = |out, field: &Field| encode(out, &(field.get)(self));
        let position = (self.index, self.time_ms, self.feature_level, self.lift, self.restored, &self.scope);
        let out = encode(vec![Kind::Header.number()], &position);
        let out = fields(1..=1).fold(out, append);
        let out = encode(out, &(self.kv.next_number, &self.autopilot));
        fields(2..=self.format()).fold(out, append)
    }

    /// The feature level is set only if the whole header is valid.
    pub(super) fn decode_header(&mut self, mut bytes: &[u8]) -> Result<(), Damaged> {
        let feature_level;
        (self.index, self.time_ms, feature_level, self.lift, self.restored, self.scope) = next(&mut bytes)?;
        for format in 1..=FORMAT {
            for field in fields(format..=format) {
                (field.set)(self, next(&mut bytes)?);
            }
            if format == 1 {
                (self.kv.next_number, self.autopilot) = next(&mut bytes)?;
            }
            // A staged header has no prologue: only its length shows its format.
            if bytes.is_empty() {
                break;
            }
        }
        if !bytes.is_empty() {
            return Err(Damaged::Row);
        }
        if self.index.0.saturating_add(self.lift) > INDEX_MAX {
            return Err(Damaged::Index);
        }
        self.feature_level = feature_level;
        Ok(())
    }

    fn encode_trailer(&self, checksum: u32) -> Vec<u8> {
        let append = |out, table: &Table| encode(out, &(table.len)(self));
        let out = added_in(1..=1).fold(vec![Kind::Trailer.number()], append);
        added_in(2..=self.format()).fold(encode(out, &checksum), append)
    }

    /// Checks that this store, decoded from bytes with this checksum, is the one that was written.
    pub(super) fn verify_trailer(&self, mut bytes: &[u8], checksum: u32) -> Result<(), Damaged> {
        let mut complete = true;
        for format in 1..=FORMAT {
            let present = !bytes.is_empty();
            for table in added_in(format..=format) {
                let count: usize = if present { next(&mut bytes)? } else { 0 };
                complete &= count == (table.len)(self);
            }
            if format == 1 && next::<u32>(&mut bytes)? != checksum {
                return Err(Damaged::Checksum);
            }
        }
        if !bytes.is_empty() {
            return Err(Damaged::Row);
        }
        if complete { Ok(()) } else { Err(Damaged::Count) }
    }
}

/// The tables that these formats added.
fn added_in(formats: RangeInclusive<u32>) -> impl Iterator<Item = &'static Table> {
    TABLES.iter().filter(move |table| formats.contains(&table.format))
}

/// The header fields that these formats added.
fn fields(formats: RangeInclusive<u32>) -> impl Iterator<Item = &'static Field> {
    added_in(formats).flat_map(|table| table.header)
}

fn frame(payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("a row came through the log, whose entries are far below 4 GiB");
    let mut frame = Vec::with_capacity(FRAME_HEAD_LEN + payload.len());
    frame.extend(len.to_le_bytes());
    frame.extend(crc32c::crc32c(payload).to_le_bytes());
    frame.extend(crc32c::crc32c(&frame).to_le_bytes());
    frame.extend(payload);
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_unique_and_tables_are_sorted_by_format() {
        for (position, kind) in Kind::all().enumerate() {
            assert_eq!(Kind::of(kind.number()), Some((position, kind)), "{} reuses a number", kind.name());
        }
        assert_eq!(Kind::all().count(), Kind::COUNT);
        assert!(TABLES.is_sorted_by_key(|table| table.format));
    }

    #[test]
    fn an_empty_table_keeps_its_header_fields() {
        for table in TABLES {
            for field in table.header {
                let mut store = Store::default();
                (field.set)(&mut store, 300);
                assert_eq!(store.format(), table.format, "{}", table.name);
                let bytes: Vec<u8> = store.chunks().flatten().collect();
                assert_eq!(crate::Restore::whole(&bytes), Ok(store), "{}", table.name);
            }
        }
    }
}
