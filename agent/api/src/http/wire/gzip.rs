//! Compression of bodies (RFC 1952): optimised for speed rather than size, since clients are waiting.

use bytes::Bytes;
use flate2::write::{DeflateEncoder, GzEncoder};
use flate2::{Compression, Crc};
use std::io::Write as _;
use std::ops::Range;

/// Deflate, no optional fields, unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// A stored block that is empty and ends the stream (RFC 1951 §3.2.4).
const LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];

#[must_use]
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
    // The first flush can stop at the end of a block that filled the encoder's buffer.
    let written = encoder.write_all(text).and_then(|()| encoder.flush()).and_then(|()| encoder.flush());
    written.expect("memory is the only sink");
    let mut checksum = Crc::new();
    checksum.update(text);
    Deflated { bytes: Bytes::copy_from_slice(encoder.get_ref()), checksum }
}

/// Puts a body together from pieces that are compressed already, or a plain one from plain pieces.
pub(super) struct Writer {
    body: Vec<u8>,
    /// `None` for a plain body.
    checksum: Option<Crc>,
}

impl Writer {
    pub(super) fn new(gzip: bool, capacity: usize) -> Self {
        let mut body = Vec::with_capacity(capacity);
        if gzip {
            body.extend(HEADER);
        }
        Self { body, checksum: gzip.then(Crc::new) }
    }

    /// Adds a few plain bytes.
    pub(super) fn push_text(&mut self, text: &[u8]) {
        let Some(checksum) = &mut self.checksum else { return self.body.extend(text) };
        checksum.update(text);
        // A stored block for each.
        self.body.extend(text.iter().flat_map(|byte| [0, 1, 0, !1, !0, *byte]));
    }

    /// Adds a piece in the body's encoding, and returns its place.
    pub(super) fn push_encoded(&mut self, piece: &[u8], checksum: &Crc) -> Range<usize> {
        self.checksum.iter_mut().for_each(|sum| sum.combine(checksum));
        self.body.extend_from_slice(piece);
        self.body.len() - piece.len()..self.body.len()
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        if let Some(checksum) = self.checksum {
            self.body.extend(LAST_BLOCK);
            self.body.extend([checksum.sum(), checksum.amount()].into_iter().flat_map(u32::to_le_bytes));
        }
        self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use lictor_base::rng::Rng;
    use std::io::Read as _;

    #[test]
    fn pieces_that_hardly_compress_are_complete_at_any_length() {
        let mut rng = Rng::new(1);
        let text: Vec<u8> = (0..130_000).map(|_| b' ' + rng.number().to_le_bytes()[0] % 95).collect();
        for length in (30_000..text.len()).step_by(1000) {
            let Deflated { bytes, checksum } = deflate(&text[..length]);
            let mut writer = Writer::new(true, 0);
            writer.push_encoded(&bytes, &checksum);
            writer.push_text(b"]");
            let mut decoded = Vec::new();
            GzDecoder::new(&writer.finish()[..]).read_to_end(&mut decoded).expect("valid gzip");
            assert!(decoded == [&text[..length], b"]"].concat(), "{length} bytes");
        }
    }
}
