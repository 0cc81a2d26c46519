//! Compression of bodies (RFC 1952): optimised for speed rather than size, since clients are waiting.

use bytes::Bytes;
use flate2::write::{DeflateEncoder, GzEncoder};
use flate2::{Compression, Crc};
use std::io::Write as _;

/// The gzip header: deflate, no optional fields, unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// A stored block that is empty and ends the stream (RFC 1951 §3.2.4).
const LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];

pub fn gzip(body: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4 + 64), Compression::fast());
    let written = encoder.write_all(body).and_then(|()| encoder.finish());
    written.expect("memory is the only sink").into()
}

/// Deflate blocks that refer to nothing before them and end at a byte boundary, so they fit anywhere in a stream.
pub(super) struct Deflated {
    pub(super) bytes: Bytes,
    pub(super) checksum: Crc,
}

pub(super) fn deflate(text: &[u8]) -> Deflated {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    // Flush twice: the first flush can stop at the end of a block that filled the encoder's buffer.
    let written = encoder.write_all(text).and_then(|()| encoder.flush()).and_then(|()| encoder.flush());
    written.expect("memory is the only sink");
    let mut checksum = Crc::new();
    checksum.update(text);
    Deflated { bytes: Bytes::copy_from_slice(encoder.get_ref()), checksum }
}

/// Encodes the text around and between the already encoded pieces of a body. Calls follow the body's order.
pub(super) struct Framing {
    /// The running checksum of a gzip body; `None` for an uncompressed body.
    checksum: Option<Crc>,
}

impl Framing {
    pub(super) fn new(gzip: bool) -> Self {
        Self { checksum: gzip.then(Crc::new) }
    }

    pub(super) fn opening(&mut self, text: &[u8]) -> Vec<u8> {
        let header = if self.checksum.is_some() { &HEADER[..] } else { &[] };
        [header, &self.text(text)].concat()
    }

    /// Encodes a few bytes.
    pub(super) fn text(&mut self, text: &[u8]) -> Vec<u8> {
        let Some(checksum) = &mut self.checksum else { return text.to_vec() };
        checksum.update(text);
        // Each byte becomes a stored block: its header, the length 1 and the complement of that, then the byte.
        text.iter().flat_map(|byte| [0, 1, 0, !1, !0, *byte]).collect()
    }

    /// Adds the checksum of an already encoded piece to that of the body.
    pub(super) fn add_checksum(&mut self, checksum: &Crc) {
        if let Some(sum) = &mut self.checksum {
            sum.combine(checksum);
        }
    }

    pub(super) fn closing(mut self, text: &[u8]) -> Vec<u8> {
        let mut closing = self.text(text);
        if let Some(checksum) = self.checksum {
            closing.extend(LAST_BLOCK);
            closing.extend([checksum.sum(), checksum.amount()].into_iter().flat_map(u32::to_le_bytes));
        }
        closing
    }
}
