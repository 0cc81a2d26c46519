//! Compression of bodies (RFC 1952): optimised for speed rather than size, since clients are waiting.

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use std::io::Write as _;

#[must_use]
pub fn gzip(body: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4 + 64), Compression::fast());
    let written = encoder.write_all(body).and_then(|()| encoder.finish());
    written.expect("memory is the only sink").into()
}
