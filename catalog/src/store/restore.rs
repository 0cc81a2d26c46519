//! Decodes a store from bytes that come in pieces of any size, without trusting them.

use super::Store;
use super::rows::one;
use super::snapshot::{FORMAT, FRAME_HEAD_LEN, Kind, MAGIC, PROLOGUE_LEN};
use super::staging::Staging;
use super::tables::TABLES;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Maximum number of bytes that are buffered before they are searched for whole frames, so that little is held beside
/// the current frame.
const PIECE_LEN: usize = 64 * 1024;

/// Builds a store out of [`Store::chunks`]. The store is only given out once the whole snapshot has been verified.
pub struct Restore {
    builder: Builder,
    buffer: Vec<u8>,
    /// CRC32C of every byte that has left the buffer; `None` before the prologue was read.
    checksum: Option<u32>,
    census: Census,
    /// Damage that was found stays: what follows it must not pass for a snapshot.
    damaged: Option<Damaged>,
}

/// A store being built of payloads.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Builder {
    pub(super) store: Store,
    /// The kind of the last payload, with its place in the order; `None` before the first.
    at: Option<(usize, Kind)>,
}

/// What a snapshot is made of: for each kind of row its name, how many there are, and their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Census([(u64, u64); Kind::COUNT]);

// Deriving it would limit the kinds to 32.
impl Default for Census {
    fn default() -> Self {
        Self([(0, 0); Kind::COUNT])
    }
}

impl Census {
    /// The kinds of which there are any. Names as Consul has them, where it has such rows.
    pub fn rows(&self) -> impl Iterator<Item = (&'static str, u64, u64)> + use<'_> {
        let all = Kind::all().zip(self.0);
        all.filter(|(_, (rows, _))| *rows > 0).map(|(kind, (rows, bytes))| (kind.name(), rows, bytes))
    }
}

/// Why bytes are not a valid snapshot. The store being built is lost; fetch the snapshot again, from another server or
/// backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Damaged {
    /// It does not begin as a snapshot does.
    Magic,
    /// It has a format that this release does not read.
    Format(u32),
    /// A frame's or the whole snapshot's bytes are not those that were written.
    Checksum,
    /// A frame is longer than any can be, of no known kind, or out of order.
    Frame,
    /// A row does not decode.
    Row,
    /// There are not as many rows as there were.
    Count,
    /// It ends too early.
    Truncated,
    /// Something follows its end.
    Trailing,
    /// It holds a part of a catalog only.
    Partial,
    /// Its index is beyond what any log reaches.
    Index,
}

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self {
            Self::Magic => "it does not begin as a snapshot of the catalog does",
            Self::Format(format) => {
                return write!(
                    f,
                    "the snapshot has format {format}, this release reads formats up to {FORMAT}: upgrade this server to the release of the others"
                );
            }
            Self::Checksum => "its bytes are not those that were written",
            Self::Frame => "a frame is too long, of no known kind, or out of order",
            Self::Row => "a row does not decode",
            Self::Count => "it does not have as many rows as were written",
            Self::Truncated => "it ends too early",
            Self::Trailing => "something follows its end",
            Self::Partial => "it holds a part of a catalog only",
            Self::Index => "its index is beyond what any log reaches",
        };
        write!(f, "the snapshot is damaged: {cause}; fetch it again from another server or backup")
    }
}

impl std::error::Error for Damaged {}

impl Default for Restore {
    fn default() -> Self {
        Self::new()
    }
}

impl Restore {
    /// Begins with an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self {
            builder: Builder::default(),
            buffer: Vec::new(),
            checksum: None,
            census: Census::default(),
            damaged: None,
        }
    }

    /// The store of a whole snapshot.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn whole(bytes: &[u8]) -> Result<Store, Damaged> {
        let mut restore = Self::new();
        restore.feed(bytes)?;
        restore.finish()
    }

    /// Takes the next bytes, split anywhere. At most one frame is held back.
    ///
    /// # Errors
    /// [`Damaged`]: this restore can no longer be used.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), Damaged> {
        for piece in bytes.chunks(PIECE_LEN) {
            if let Some(damaged) = self.damaged {
                return Err(damaged);
            }
            self.buffer.extend_from_slice(piece);
            // Taken out so that rows can be read from it while the store is written.
            let mut buffer = std::mem::take(&mut self.buffer);
            let used = self.digest(&buffer).inspect_err(|damaged| self.damaged = Some(*damaged))?;
            buffer.drain(..used);
            self.buffer = buffer;
        }
        Ok(())
    }

    /// Returns the store, once all bytes have been fed.
    ///
    /// # Errors
    /// [`Damaged`] when the snapshot is not whole.
    pub fn finish(self) -> Result<Store, Damaged> {
        match (self.damaged, self.builder.at) {
            (Some(damaged), _) => Err(damaged),
            (None, Some((_, Kind::Trailer))) => Ok(self.builder.store),
            (None, _) => Err(Damaged::Truncated),
        }
    }

    /// What has been read so far.
    #[must_use]
    pub const fn census(&self) -> Census {
        self.census
    }

    /// Reads all whole frames in `bytes`. Returns how many bytes were used.
    fn digest(&mut self, bytes: &[u8]) -> Result<usize, Damaged> {
        let mut used = 0;
        let mut checksum = match self.checksum {
            Some(checksum) => checksum,
            None => {
                let Some(prologue) = bytes.first_chunk::<PROLOGUE_LEN>() else { return Ok(0) };
                used = PROLOGUE_LEN;
                begin(prologue)?
            }
        };
        loop {
            self.checksum = Some(checksum);
            let rest = &bytes[used..];
            if matches!(self.builder.at, Some((_, Kind::Trailer))) && !rest.is_empty() {
                return Err(Damaged::Trailing);
            }
            let Some(payload) = whole_frame(rest)? else { return Ok(used) };
            let rows = self.builder.take(payload, checksum)?;
            if let Some((place, _)) = self.builder.at {
                let (all, bytes) = &mut self.census.0[place];
                (*all, *bytes) = (*all + rows, *bytes + payload.len() as u64);
            }
            let len = FRAME_HEAD_LEN + payload.len();
            checksum = crc32c::crc32c_append(checksum, &rest[..len]);
            used += len;
        }
    }
}

/// The checksum of a sound prologue.
fn begin(prologue: &[u8; PROLOGUE_LEN]) -> Result<u32, Damaged> {
    if !prologue.starts_with(&MAGIC) {
        return Err(Damaged::Magic);
    }
    match number(prologue, MAGIC.len()) {
        1..=FORMAT => Ok(crc32c::crc32c(prologue)),
        format => Err(Damaged::Format(format)),
    }
}

impl Builder {
    pub(super) const fn begun(&self) -> bool {
        self.at.is_some()
    }

    /// Takes one of [`Store::tables`]. After an error this builder can no longer be used.
    pub(super) fn stage(&mut self, payload: &[u8]) -> Result<(), Damaged> {
        let kind = payload.first().and_then(|number| Kind::of(*number));
        if matches!(kind, Some((_, Kind::Staging | Kind::Staged | Kind::Trailer))) {
            return Err(Damaged::Frame);
        }
        self.take(payload, 0).map(drop)
    }

    /// Takes a payload that comes after bytes with this checksum, and says how many rows it had.
    fn take(&mut self, payload: &[u8], checksum: u32) -> Result<u64, Damaged> {
        let (&number, rows) = payload.split_first().ok_or(Damaged::Frame)?;
        let (place, kind) = Kind::of(number).ok_or(Damaged::Frame)?;
        let in_order = match self.at {
            Some((last, _)) => kind != Kind::Header && place >= last,
            None => kind == Kind::Header,
        };
        if !in_order || rows.is_empty() {
            return Err(Damaged::Frame);
        }
        self.at = Some((place, kind));
        match kind {
            Kind::Header => self.store.decode_header(rows).map(|()| 1),
            Kind::Table(table) => (TABLES[table].decode)(&mut self.store, rows),
            Kind::Staging => {
                self.store.staging = Some(Arc::new(Staging::resumed(&one(rows)?)));
                Ok(1)
            }
            Kind::Staged => {
                let staging = self.store.staging.as_mut().ok_or(Damaged::Frame)?;
                Arc::make_mut(staging).builder.stage(rows).map(|()| 1)
            }
            Kind::Trailer => self.store.verify_trailer(rows, checksum).map(|()| 1),
        }
    }
}

/// The payload of the frame that `bytes` begin with, once all of it is there.
fn whole_frame(bytes: &[u8]) -> Result<Option<&[u8]>, Damaged> {
    let Some((head, rest)) = bytes.split_first_chunk::<FRAME_HEAD_LEN>() else { return Ok(None) };
    // The length has its own checksum: with a damaged one, the caller would wait for bytes that never come.
    if crc32c::crc32c(&head[..8]) != number(head, 8) {
        return Err(Damaged::Checksum);
    }
    // Earlier releases wrote rows of any length. Memory is used only for the bytes that have arrived.
    let len = usize::try_from(number(head, 0)).or(Err(Damaged::Frame))?;
    let Some(payload) = rest.get(..len) else { return Ok(None) };
    if crc32c::crc32c(payload) != number(head, 4) {
        return Err(Damaged::Checksum);
    }
    Ok(Some(payload))
}

fn number(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes were cut out"))
}
